//! The paged search of the job index for the bodies to pack in one scan
//! range.
//!
//! A pack never spans two scan ranges. Reviewing a pack then needs only the replicas of one range,
//! and the scan that replaces a lost index does not cross unrelated ranges.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::future::try_join_all;

use crate::handles::Packs;
use quorate_base::ring::ScanRange;
use quorate_base::types::{Code, Medium, SortedMap};
use quorate_catalog::index::{RowForm, ShardWork};
use quorate_catalog::{CatalogError, PackSettings};
use quorate_cluster::tables::TableId;
use quorate_registry::settings::StorageClass;
use quorate_store::NEVER;

use super::batch::Batch;
use super::members::{CONCURRENT_MEMBERS, PackMember, RowVersion};

/// The code of new packs for each storage class of a bucket that is packed.
pub(super) type PackCodes = SortedMap<StorageClass, Code>;

/// Returns whether bodies of `form` should be packed.
pub(super) fn qualifies(codes: &PackCodes, form: RowForm) -> bool {
    codes.get(&form.class).is_some_and(|code| form.is_packable(*code))
}

/// A scan in progress.
pub(super) struct RangeScan {
    pub(super) scan_range: ScanRange,
    pub(super) work: ShardWork<PackCodes>,
    /// The table and the sort key of the next page, or `None` if no page remains.
    pub(super) cursor: Option<(TableId, Bytes)>,
    open: SortedMap<(Code, Medium), Batch>,
    /// The code and the members of each pack that the last page completed.
    pub(super) planned: VecDeque<(Code, Vec<PackMember>)>,
    /// The time at which the scan range needs another scan even without a write.
    pub(super) due: u64,
    pub(super) wait_reason: Option<String>,
    /// The number of packs that could not be written.
    pub(super) failures: u32,
}

impl RangeScan {
    pub(super) const fn new(scan_range: ScanRange, work: ShardWork<PackCodes>) -> Self {
        Self {
            scan_range,
            work,
            cursor: None,
            open: SortedMap::new(),
            planned: VecDeque::new(),
            due: NEVER,
            wait_reason: None,
            failures: 0,
        }
    }

    /// Ends the scan, and leaves the scan range to the next round.
    pub(super) fn postpone(&mut self) {
        (self.cursor, self.due) = (None, 0);
        self.planned.clear();
    }
}

impl Packs<'_> {
    /// Reads the next page of `scan`.
    pub(super) async fn scan_page(
        self,
        scan: &mut RangeScan,
        settings: &PackSettings,
    ) -> Result<(), CatalogError> {
        let Some((table, from)) = scan.cursor.take() else { return Ok(()) };
        let (bodies, next) =
            self.catalog.indexed_bodies(&scan.scan_range, &scan.work.forms, (table, &from)).await?;
        let now = self.catalog.coordinator().context().time_of_day().0;
        let age = u64::try_from(settings.age.as_millis()).unwrap_or(u64::MAX);
        let (old, young): (Vec<_>, Vec<_>) =
            bodies.into_iter().partition(|body| now.saturating_sub(body.written) >= age);
        scan.due = young.iter().map(|it| it.written.saturating_add(age)).fold(scan.due, u64::min);
        let mut records = Vec::with_capacity(old.len());
        for bodies in old.chunks(CONCURRENT_MEMBERS) {
            let reads: Vec<_> = bodies
                .iter()
                .map(|body| self.catalog.indexed_record(&body.row, &body.entry))
                .collect();
            records.extend(try_join_all(reads).await?);
        }
        for (body, record) in old.iter().zip(records) {
            let Some(record) = record else { continue };
            let Some(RowVersion { key, version, object }) =
                RowVersion::decode(table, &body.row.sort, &record)?
            else {
                continue;
            };
            let Some(&code) = scan.work.policy.get(&object.class) else { continue };
            let batch = scan.open.entry((code, self.catalog.medium_of(object.class))).or_default();
            let member = PackMember { key, version, class: object.class, body: object.body };
            scan.planned.extend(batch.push(member, code, settings.size).map(|pack| (code, pack)));
        }
        scan.cursor = next.map(|from| (table, from));
        if scan.cursor.is_none() {
            for ((code, _), mut batch) in std::mem::take(&mut scan.open) {
                scan.planned.extend(batch.take_pack(code).map(|pack| (code, pack)));
            }
            scan.cursor = (table == TableId::Objects).then(|| (TableId::Versions, Bytes::new()));
        }
        Ok(())
    }
}
