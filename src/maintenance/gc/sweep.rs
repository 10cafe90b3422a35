//! The processing of one batch of due queue entries. It drops the entries of extents that are already
//! freed, checks the references to the other extents, and frees the unreferenced ones together.
//! [`collector`](super::collector) lists the failure cases.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};

use crate::handles::GarbageCollector;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::{PerNode, log, metrics, probe};
use quorate_base::types::ExtentId;
use quorate_blob::{ExtentRef, ExtentRow, ExtentState, ObjectName, extent_row};
use quorate_catalog::index::{ExtentRole, GcEntry, GcEntryKind, Referrers, upload_id};
use quorate_catalog::operations::{ReplicationParams, load_manifest};
use quorate_catalog::{CatalogError, VersionName};
use quorate_cluster::tables::{Level, ReadDetail, ReplicationError, RowBatch, RowKey};
use quorate_store::{Batch, Family, RowUpdate};

use super::collector::{BATCH_ENTRIES, Candidate, DueEntries, DueEntry};
use super::screening::Screening;

pub(super) static FREED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_extents_freed_total", "Unreferenced extents that this node freed.")
});

static FREED_BYTES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_freed_bytes_total",
        "Bytes of the extents that this node freed, counting each extent once regardless of its \
         replicas.",
    )
});

/// The number of keys or extents that are processed concurrently if no batched request covers them.
pub(super) const CONCURRENT_REQUESTS: usize = 64;

/// The number of keys with queued manifests that are processed concurrently. A manifest can take
/// megabytes.
const CONCURRENT_MANIFESTS: usize = 8;

/// The result of one batch.
pub(super) struct Swept {
    /// The keys that still have due entries.
    pub(super) unfinished: Vec<DueEntries>,
    /// Whether a replica failed or was slow.
    pub(super) is_delayed_by_peer: bool,
}

/// An extent, with the key that referenced it.
type KeyedExtent<'a> = (&'a DueEntries, Candidate);

/// Runs at most `limit` futures at once, and returns their results in order.
pub(super) async fn run_limited<F: Future>(futures: Vec<F>, limit: usize) -> Vec<F::Output> {
    stream::iter(futures).buffered(limit).collect().await
}

impl GarbageCollector {
    /// Processes due entries. Entries that fail remain in the queue.
    pub(super) async fn sweep(&self, mut due: Vec<DueEntries>) -> Swept {
        let (freed, was_delayed) = self.already_freed(&due).await;
        self.dequeue(&mut due, &freed).await;
        let screened = self.screen(&due).await;
        let mut checks = Vec::new();
        for (key, screening) in due.iter().zip(screened.keys) {
            checks.push(async move { Box::pin(self.process_key(key, screening)).await });
        }
        let has_manifests = due.iter().any(|key| key.manifests().next().is_some());
        let limit = if has_manifests { CONCURRENT_MANIFESTS } else { CONCURRENT_REQUESTS };
        let (mut garbage, mut settled) = (Vec::new(), BTreeSet::new());
        for (checked, key) in run_limited(checks, limit).await.into_iter().zip(&due) {
            match checked {
                Ok(Some(unreferenced)) => {
                    settled.extend(key.rows.iter().map(|it| ExtentId::from_bytes(it.id)));
                    garbage.extend(unreferenced.into_iter().map(|it| (key, it)));
                }
                Ok(None) => {}
                Err(error) => {
                    log::debug!(%error, "garbage collection of a key failed and will be retried");
                }
            }
        }
        let (failures, is_delayed) = self.free_all(&garbage).await;
        for (extent, error) in failures {
            log::debug!(%extent, %error, "freeing an extent failed and will be retried");
            settled.remove(&extent);
        }
        self.dequeue(&mut due, &settled).await;
        let is_delayed_by_peer = was_delayed || screened.is_delayed_by_peer || is_delayed;
        Swept { unfinished: due, is_delayed_by_peer }
    }

    /// Returns the due extents that are known to be freed, and whether a peer delayed the check.
    async fn already_freed(&self, due: &[DueEntries]) -> (BTreeSet<ExtentId>, bool) {
        let (mut freed, mut remote) = (BTreeSet::new(), Vec::new());
        for key in due {
            for candidate in key.rows.iter().filter_map(DueEntry::extent).collect::<Vec<_>>() {
                match self.local_record(&row_of(&key.object, &candidate)).await {
                    Ok(None) if key.is_late => remote.push((key, candidate)),
                    Ok(record) if is_gone(record.as_ref()) => freed.extend([candidate.extent.id]),
                    Ok(_) | Err(_) => {}
                }
            }
        }
        let (mut batch, mut reads) = (self.batch_of(&remote), Vec::new());
        let records = batch.read_nearest().await;
        for ((key, candidate), records) in remote.into_iter().zip(records) {
            if let Some(record) = records.first() {
                freed.extend(is_gone(record.as_ref()).then_some(candidate.extent.id));
                continue;
            }
            reads.push(async move {
                let is_freed = Box::pin(self.is_freed(key, &candidate)).await;
                is_freed.ok()?.then_some(candidate.extent.id)
            });
        }
        freed.extend(run_limited(reads, CONCURRENT_REQUESTS).await.into_iter().flatten());
        (freed, batch.is_delayed_by_peer)
    }

    /// Removes the entries with these IDs from `due`, and those of extents also from the queue.
    async fn dequeue(&self, due: &mut Vec<DueEntries>, ids: &BTreeSet<ExtentId>) {
        let mut removals = Vec::new();
        for key in due.iter_mut() {
            let done = key.rows.extract_if(.., |it| ids.contains(&ExtentId::from_bytes(it.id)));
            for entry in done.filter(|it| it.extent().is_some()) {
                removals.push(async move { self.update_entry(&entry, None).await });
            }
        }
        due.retain(|key| !key.rows.is_empty());
        let results = run_limited(removals, BATCH_ENTRIES).await;
        if let Some(error) = results.into_iter().find_map(Result::err) {
            log::debug!(%error, "removing a garbage collection entry failed and will be retried");
        }
    }

    /// Processes the uploads, versions and manifests of one key. Returns the due extents that can
    /// then be freed, or `None` if a quorum does not confirm the references.
    async fn process_key(
        &self,
        due: &DueEntries,
        screening: Screening,
    ) -> Result<Option<Vec<Candidate>>, CatalogError> {
        for entry in due.rows.iter().filter(|it| it.extent().is_none()).collect::<Vec<_>>() {
            Box::pin(self.clean_up(due, entry)).await?;
        }
        if due.extents().next().is_none() {
            return Ok(Some(Vec::new()));
        }
        let referenced = match screening {
            Screening::Unreferenced => Some(BTreeSet::new()),
            _ => Box::pin(self.referenced_by_rows(due, screening)).await?,
        };
        let Some(mut referenced) = referenced else { return Ok(None) };
        if !due.later_manifests.is_empty() {
            referenced.extend(Box::pin(self.extents_of_later_manifests(due)).await?);
        }
        // The listed extents must be freed before their manifest, or the list would be lost. A
        // manifest fits in one extent: even a 5 TB object has only 80,000 entries.
        let manifests: Vec<_> = due.manifests().filter(|it| !referenced.contains(&it.id)).collect();
        for manifest in manifests {
            let mut contents = Vec::new();
            for extent in Box::pin(self.contents_of(due, manifest)).await? {
                let candidate = Candidate { extent, role: ExtentRole::Standalone };
                if !referenced.contains(&extent.id)
                    && !Box::pin(self.is_freed(due, &candidate)).await?
                {
                    contents.push((due, candidate));
                }
            }
            if let Some((_, error)) = Box::pin(self.free_all(&contents)).await.0.pop() {
                return Err(error);
            }
        }
        Ok(Some(due.extents().filter(|it| !referenced.contains(&it.extent.id)).collect()))
    }

    /// Returns the extents that an unreferenced manifest lists. If neither its data nor a row exists,
    /// another replica has freed it with those extents, and its tombstone has been purged since.
    async fn contents_of(
        &self,
        due: &DueEntries,
        extent: ExtentRef,
    ) -> Result<Vec<ExtentRef>, CatalogError> {
        let error = match load_manifest(self.catalog.blobs(), &[extent], due.n).await {
            Ok(contents) => return Ok(contents),
            Err(error) => error,
        };
        let row = row_of(&due.object, &Candidate { extent, role: ExtentRole::Manifest });
        let (coordinator, n) = (self.catalog.coordinator(), extent.owners(due.n));
        let read = coordinator.read(&row, n, Level::All, ReadDetail::Record).await?;
        if read.record.is_none() { Ok(Vec::new()) } else { Err(error) }
    }

    /// Processes an entry that names an upload or a version.
    async fn clean_up(&self, due: &DueEntries, entry: &DueEntry) -> Result<(), CatalogError> {
        let (object, upload) = (&due.object, upload_id(entry.id));
        match entry.row.kind {
            GcEntryKind::Extent { .. } => return Ok(()),
            GcEntryKind::Completing => {
                Box::pin(self.finish_completion(object, due.n, upload)).await?;
            }
            GcEntryKind::Parts => {
                self.delete_parts(object, due.n, upload).await?;
                return self.update_entry(entry, Some(GcEntryKind::Upload)).await;
            }
            GcEntryKind::Upload => self.delete_upload(object, due.n, upload).await?,
            GcEntryKind::Version => {
                self.delete_null_version(object, VersionName::from_bytes(entry.id)).await?;
            }
        }
        self.update_entry(entry, None).await
    }

    /// Returns the extents that the rows of one key reference, or `None` without a quorum.
    async fn referenced_by_rows(
        &self,
        due: &DueEntries,
        screening: Screening,
    ) -> Result<Option<BTreeSet<ExtentId>>, CatalogError> {
        let any_version = Referrers::Since(HybridTime::default());
        let referrers: Vec<_> = (due.rows.iter().filter(|it| it.extent().is_some()))
            .map(|it| it.row.referrers.unwrap_or(any_version))
            .collect();
        let params = ReplicationParams { n: due.n, level: due.level };
        let read = self.references_of_key(&due.object, params, referrers.into_iter(), screening);
        let Some(references) = read.await? else { return Ok(None) };
        let mut referenced = references.direct;
        let needs_manifests = due
            .extents()
            .any(|it| it.role == ExtentRole::Manifest || !referenced.contains(&it.extent.id));
        if needs_manifests {
            for manifest in &references.manifests {
                let extents = load_manifest(self.catalog.blobs(), manifest, due.n).await?;
                referenced.extend(extents.iter().map(|extent| extent.id));
            }
        }
        Ok(Some(referenced))
    }

    async fn local_record(&self, row: &RowKey) -> Result<Option<Bytes>, CatalogError> {
        let coordinator = self.catalog.coordinator();
        let partition = row.partition(&*coordinator.layout()?);
        Ok(coordinator.replica().fetch(row, partition, ReadDetail::Record).await?.record)
    }

    /// Returns whether an extent is already freed. Checks the local row, or queries the extent's
    /// replicas if there is no local row and another node may have freed the extent.
    pub(super) async fn is_freed(
        &self,
        due: &DueEntries,
        candidate: &Candidate,
    ) -> Result<bool, CatalogError> {
        let (row, n) = (row_of(&due.object, candidate), candidate.extent.owners(due.n));
        let mut record = self.local_record(&row).await?;
        if record.is_none() && due.is_late {
            let coordinator = self.catalog.coordinator();
            record = coordinator.read(&row, n, Level::Strict, ReadDetail::Record).await?.record;
        }
        Ok(is_gone(record.as_ref()))
    }

    fn batch_of(&self, extents: &[KeyedExtent<'_>]) -> RowBatch<'_> {
        let row = |(key, it): &KeyedExtent<'_>| (row_of(&key.object, it), it.extent.owners(key.n));
        self.catalog.coordinator().batch(extents.iter().map(row).collect())
    }

    /// Frees extents. Returns those that failed, and whether a peer delayed the writes.
    async fn free_all(&self, extents: &[KeyedExtent<'_>]) -> (Vec<(ExtentId, CatalogError)>, bool) {
        let (mut failed, mut is_delayed) = (Vec::new(), false);
        for extents in extents.chunks(2 * BATCH_ENTRIES) {
            let (mut batch, mut rest) = (self.batch_of(extents), Vec::new());
            let records: Option<Vec<_>> = extents.iter().map(tombstone_of).collect();
            let written = match records {
                Some(records) => batch.write(records).await,
                None => vec![false; extents.len()],
            };
            is_delayed |= batch.is_delayed_by_peer;
            for ((key, candidate), is_written) in extents.iter().zip(written) {
                if is_written {
                    count_freed(candidate);
                    continue;
                }
                rest.push(async move {
                    let error = Box::pin(self.free(&key.object, key.n, candidate)).await.err()?;
                    Some((candidate.extent.id, error))
                });
            }
            failed.extend(run_limited(rest, CONCURRENT_REQUESTS).await.into_iter().flatten());
        }
        (failed, is_delayed)
    }

    /// Frees one extent.
    pub(super) async fn free(
        &self,
        object: &ObjectName,
        n: usize,
        candidate: &Candidate,
    ) -> Result<(), CatalogError> {
        self.catalog
            .blobs()
            .free(&row_of(object, candidate), candidate.extent, (object, n))
            .await?;
        count_freed(candidate);
        Ok(())
    }

    /// Changes the kind of a queue entry or removes it, unless it has changed since it was read.
    async fn update_entry(
        &self,
        DueEntry { key, row: expected, .. }: &DueEntry,
        next: Option<GcEntryKind>,
    ) -> Result<(), CatalogError> {
        let next = next.map(|kind| encode_format(&GcEntry { kind, ..*expected })).transpose()?;
        let rows = self.catalog.coordinator().replica().rows();
        let changed = rows.update(Family::Unrefs, key.clone(), |value| {
            let mut batch = Batch::new();
            let same = value.is_some_and(|value| {
                decode_format::<GcEntry>(value).is_ok_and(|row| row == *expected)
            });
            match next {
                Some(next) if same => batch.put(Family::Unrefs, key.clone(), next),
                None if same => {
                    batch.delete(Family::Unrefs, key.clone());
                    self.catalog.job_index().garbage.count_change(key, -1);
                }
                Some(_) | None => {}
            }
            Ok::<_, CatalogError>(RowUpdate { batch, outcome: () })
        });
        changed.await.map_err(ReplicationError::from)?
    }
}

fn count_freed(candidate: &Candidate) {
    FREED.inc();
    probe::sometimes("an extent is freed");
    probe::crash_point("extent freed, queue entry not removed");
    FREED_BYTES.inc_by(candidate.extent.length);
    log::debug!(extent = %candidate.extent.id, "freed an unreferenced extent");
}

fn is_gone(record: Option<&Bytes>) -> bool {
    let row = record.and_then(|record| decode_format::<ExtentRow>(record).ok());
    row.is_some_and(|row| row.state == ExtentState::Gone)
}

fn tombstone_of((key, candidate): &KeyedExtent<'_>) -> Option<Bytes> {
    let n = u8::try_from(key.n).ok()?;
    let row = ExtentRow::gone(candidate.extent.length, n, Some(key.object.clone()));
    encode_format(&row).ok().map(Bytes::from)
}

/// Returns the row key of an extent that `object` referenced.
fn row_of(object: &ObjectName, candidate: &Candidate) -> RowKey {
    let id = candidate.extent.id;
    match candidate.role {
        ExtentRole::Attached => extent_row(object.routing.clone(), id),
        ExtentRole::Standalone | ExtentRole::Manifest | ExtentRole::Pack(_) => {
            extent_row(Bytes::copy_from_slice(id.as_bytes()), id)
        }
    }
}
