//! The paged scan of this node's rows of one bucket for bodies to pack.
//!
//! The scan packs the rows of the [segments](crate::scan_ranges) for which this node is
//! responsible, and ends each pack at the end of its segment. Reviewing a pack then needs only the
//! replicas of one range, and the scan that replaces a lost index does not cross unrelated ranges.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::pack_state::{PackSettings, PackingStatus};
use crate::rows::BodyLocation;
use crate::service::Catalog;
use quorate_base::ring::{Layout, ShardSegment};
use quorate_base::types::{BucketId, Code, Medium};
use quorate_cluster::tables::{LocalRow, ReplicaSet, RowKey, TableId};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{StorageAmount, StorageClass};

use super::batch::{Batch, qualifies};
use super::members::{PackMember, RowVersion};

/// The members of one pack that is ready to be written.
pub(super) struct PlannedPack {
    pub(super) shard: Bytes,
    pub(super) code: Code,
    pub(super) members: Vec<PackMember>,
}

/// A scan in progress.
pub(super) struct BucketScan {
    pub(super) bucket: BucketId,
    pub(super) codes: BTreeMap<StorageClass, Code>,
    /// The table and the stored key of the next page, or `None` after the last page.
    pub(super) cursor: Option<(TableId, Bytes)>,
    /// The segment to which the open batches belong.
    segment: Option<ShardSegment>,
    open: BTreeMap<(Code, Medium), Batch>,
    /// The packs that the last page completed.
    pub(super) planned: VecDeque<PlannedPack>,
    pub(super) status: PackingStatus,
    /// Whether any local row is packed or qualifies, regardless of the responsible node.
    pub(super) has_small_bodies: bool,
    /// The number of packs that could not be written.
    pub(super) failures: u32,
}

impl BucketScan {
    pub(super) fn new(bucket: BucketId, codes: BTreeMap<StorageClass, Code>) -> Self {
        Self {
            bucket,
            codes,
            cursor: Some((TableId::Objects, Bytes::new())),
            segment: None,
            open: BTreeMap::new(),
            planned: VecDeque::new(),
            status: PackingStatus::default(),
            has_small_bodies: false,
            failures: 0,
        }
    }

    fn close_segment(&mut self) {
        let Some(segment) = self.segment.take() else { return };
        for ((code, _), mut batch) in std::mem::take(&mut self.open) {
            if let Some(members) = batch.take_pack(code) {
                self.planned.push_back(PlannedPack {
                    shard: segment.routing.clone(),
                    code,
                    members,
                });
            }
        }
    }

    fn add(
        &mut self,
        (layout, shard): (&Layout, &Bytes),
        (code, medium): (Code, Medium),
        member: PackMember,
        settings: &PackSettings,
    ) {
        let key = member.key.as_bytes();
        if !self.segment.as_ref().is_some_and(|it| it.routing == *shard && it.contains(key)) {
            self.close_segment();
            self.segment = Some(layout.segment_of_key(shard, key));
        }
        if let Some(members) =
            self.open.entry((code, medium)).or_default().push(member, code, settings.size)
        {
            self.planned.push_back(PlannedPack { shard: shard.clone(), code, members });
        }
    }
}

impl Catalog {
    /// Returns the number of live replicas of `row` that precede this node. For a node that is not
    /// a replica, this is the number of all live replicas, and at least one.
    pub(crate) fn rank_for_row(&self, layout: &Layout, row: &RowKey, n: usize) -> u32 {
        let (replicas, me) =
            (ReplicaSet::of(layout, row.partition(layout)), self.coordinator.context().node);
        let live = || replicas.owners(n).iter().filter(|node| self.appears_up(**node));
        let rank = live().position(|node| *node == me).unwrap_or_else(|| live().count().max(1));
        u32::try_from(rank).unwrap_or(u32::MAX)
    }

    /// Reads the next page of `scan`.
    pub(super) async fn scan_page(
        &self,
        scan: &mut BucketScan,
        bucket: &BucketRecord,
        settings: &PackSettings,
    ) -> Result<(), CatalogError> {
        let Some((table, from)) = scan.cursor.take() else { return Ok(()) };
        let routing = Bytes::copy_from_slice(bucket.id.as_bytes());
        let page = self.coordinator.replica().local_page(table, routing, &from).await?;
        let (layout, now) =
            (self.coordinator.layout()?, self.coordinator.context().time_of_day().0);
        for LocalRow { row, record, .. } in &page.rows {
            // Repair restores a corrupt row, and a later scan finds it.
            let Ok(Some(found)) = RowVersion::decode(table, &row.sort, record) else { continue };
            let RowVersion { key, version, written, object } = found;
            let code = scan.codes.get(&object.class).copied();
            let code = code.filter(|code| qualifies(&object, *code, self.limits.attached_max));
            if code.is_none() && !matches!(object.body, BodyLocation::Packed(_)) {
                continue;
            }
            scan.has_small_bodies = true;
            if self.rank_for_row(&layout, row, usize::from(bucket.n)) > 0 {
                continue;
            }
            let member = PackMember { key, version, class: object.class, body: object.body };
            let Some(code) = code else {
                scan.status.packed += StorageAmount::one(member.length());
                continue;
            };
            scan.status.pending += StorageAmount::one(member.length());
            if Duration::from_millis(now.saturating_sub(written.millis())) >= settings.age {
                scan.add(
                    (&layout, &row.routing),
                    (code, self.medium_of(member.class)),
                    member,
                    settings,
                );
            }
        }
        scan.cursor = page.next.map(|from| (table, from));
        if scan.cursor.is_none() {
            scan.close_segment();
            let has_versions_left = table == TableId::Objects && bucket.is_versioned();
            scan.cursor = has_versions_left.then(|| (TableId::Versions, Bytes::new()));
        }
        Ok(())
    }
}
