//! The selection of the bodies in the job index that may differ from their storage class.
//!
//! The index lists a manifest under the manifest's own form, which normally equals the form of its
//! extents. Each replica reads a new manifest once, and also lists it as mixed if the forms differ.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::handles::Reencoding;
use crate::pack::RowVersion;
use quorate_base::ring::ScanRange;
use quorate_catalog::index::{
    EncodingPolicy, ExtentForm, IndexCursor, IndexEntry, Mismatch, MismatchCounts, RowForm,
    RowKind, UNCHECKED_MANIFESTS, mixed_manifests, row_of_entry,
};
use quorate_catalog::operations::load_manifest;
use quorate_catalog::stored::BodyLocation;
use quorate_catalog::{CatalogError, Pace};
use quorate_cluster::tables::{RowKey, TableId};
use quorate_registry::bucket_of;
use quorate_registry::settings::StorageClass;
use quorate_store::{Family, KeyRange};

/// The number of manifests that one step reads.
const MANIFESTS_PER_STEP: usize = 32;
/// The value of a manifest that is listed as mixed only because it could not be read.
const UNREADABLE: &[u8] = &[1];

/// Returns whether a body of `form` may differ from `policy`.
pub(super) fn is_suspect(policy: &EncodingPolicy, form: RowForm) -> bool {
    let differs_from = |class| policy.classify(class, form.extent).is_some();
    match form.kind {
        RowKind::Small | RowKind::Padded | RowKind::Extents | RowKind::Packed => {
            differs_from(form.class)
        }
        // A part that suits any class is safe, so it can wait until its upload is completed.
        RowKind::Part => StorageClass::ALL.into_iter().all(differs_from),
        RowKind::Attached => policy.needs_wide_extents(),
        RowKind::MixedManifest => true,
        _ => false,
    }
}

impl Reencoding<'_> {
    /// Lists the unreadable manifests as unchecked again.
    pub(super) async fn retry_manifests(self) -> Result<(), CatalogError> {
        if self.catalog.reencode_backlog().has_no_unreadable.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut cursor = IndexCursor::new(KeyRange::prefix(mixed_manifests()), Pace::FULL);
        while let Some(page) = cursor.next_page(self.catalog).await? {
            let rows: Vec<RowKey> = page
                .iter()
                .filter(|it| it.1 == UNREADABLE)
                .filter_map(|it| row_of_entry(&it.0))
                .collect();
            let writes: Vec<_> = rows.iter().map(|row| self.mark_unchecked(row)).collect();
            join_all(writes).await.into_iter().collect::<Result<(), _>>()?;
        }
        self.catalog.reencode_backlog().has_no_unreadable.store(true, Ordering::Release);
        Ok(())
    }

    async fn mark_unchecked(self, row: &RowKey) -> Result<(), CatalogError> {
        self.catalog
            .edit_entries(row, &|entries, batch| {
                if let Some(entry) = entries.iter().find(|entry| entry.successor.is_some()) {
                    batch.put(Family::Local, entry.key.clone(), entry.value.clone());
                }
            })
            .await
    }

    /// Counts the bodies that may not be rewritten now from the totals, and removes their forms from
    /// `forms`. Such bodies can wait for a long time, and each write would otherwise reread them.
    pub(super) async fn count_waiting(
        self,
        scan_range: &ScanRange,
        (policy, min_urgency): (&EncodingPolicy, Option<Mismatch>),
        forms: &mut Vec<RowForm>,
    ) -> Result<MismatchCounts, CatalogError> {
        let (totals, mut counts) =
            (self.catalog.totals_of(scan_range).await?, MismatchCounts::default());
        forms.retain(|form| {
            let mismatch = policy.classify(form.class, form.extent);
            let waiting = mismatch.filter(|it| min_urgency.is_none_or(|min| *it < min));
            let amount = totals.of(|it| it == *form);
            let Some(mismatch) = waiting.filter(|_| amount.objects > 0) else { return true };
            counts.add(mismatch, amount);
            false
        });
        Ok(counts)
    }

    /// Reads some of the unchecked manifests. Returns whether more are waiting.
    pub(super) async fn check_manifests(self) -> Result<bool, CatalogError> {
        if !self.catalog.job_index().has_manifests.swap(false, Ordering::AcqRel) {
            return Ok(false);
        }
        let check = async {
            self.catalog.await_announced().await;
            let page = self
                .catalog
                .index_entries(KeyRange::prefix(UNCHECKED_MANIFESTS), MANIFESTS_PER_STEP)
                .await?;
            let checks: Vec<_> = page.iter().map(|it| Box::pin(self.check_manifest(it))).collect();
            let checked = join_all(checks).await.into_iter().collect::<Result<Vec<bool>, _>>()?;
            Ok::<_, CatalogError>(checked.len() == MANIFESTS_PER_STEP && checked.contains(&true))
        };
        // The removal of an entry sets the flag again.
        check
            .await
            .inspect_err(|_| self.catalog.job_index().has_manifests.store(true, Ordering::Release))
    }

    /// Reads the manifest that an entry names. Returns `false` if the row has no manifest.
    async fn check_manifest(self, (key, value): &IndexEntry) -> Result<bool, CatalogError> {
        let table = key.get(UNCHECKED_MANIFESTS.len()).copied().and_then(TableId::from_number);
        let row =
            table.and_then(|it| RowKey::parse(it, &key.slice(UNCHECKED_MANIFESTS.len() + 1..)));
        let Some(row) = row else { return Ok(false) };
        let Some(record) = self.catalog.indexed_record(&row, key).await? else { return Ok(false) };
        // The count reports a manifest that cannot be read.
        let is_uniform = self.is_uniform(&row, &record).await;
        self.catalog
            .edit_entries(&row, &|entries, batch| {
                let Some(entry) = entries.iter().find(|entry| entry.key == *key) else { return };
                let Some(mixed) = entry.successor.clone().filter(|_| entry.value == *value) else {
                    // Another manifest has replaced the one that was read.
                    return batch.put(Family::Local, key.clone(), entry.value.clone());
                };
                batch.delete(Family::Local, key.clone());
                match is_uniform {
                    Some(true) => batch.delete(Family::Local, mixed),
                    Some(false) => batch.put(Family::Local, mixed, Bytes::new()),
                    None => batch.put(Family::Local, mixed, UNREADABLE),
                }
            })
            .await?;
        self.catalog
            .reencode_backlog()
            .has_no_unreadable
            .fetch_and(is_uniform.is_some(), Ordering::AcqRel);
        Ok(true)
    }

    /// Returns whether a record's manifest and all its extents have one form.
    async fn is_uniform(self, row: &RowKey, record: &[u8]) -> Option<bool> {
        let bucket = self.catalog.registry().bucket_by_id(bucket_of(&row.routing)?)?;
        let body = RowVersion::decode(row.table, &row.sort, record).ok()??.object.body;
        let BodyLocation::Manifest(manifest) = body else { return None };
        let extents =
            load_manifest(self.catalog.blobs(), &manifest, usize::from(bucket.n)).await.ok()?;
        let mut forms =
            manifest.iter().chain(&extents).map(|it| ExtentForm::in_body(it, usize::MAX));
        let first = forms.next()?;
        Some(forms.all(|form| form == first))
    }
}
