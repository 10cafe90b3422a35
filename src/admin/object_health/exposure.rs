//! The effect of an outage on the data of a bucket, derived from the layout without reading a row.
//!
//! An acknowledged extent is stored on at least a write quorum. It is therefore readable as long as
//! no partition has more impaired nodes than that quorum can spare. The exception is a write below
//! the current level of its bucket, which [`super::sloppy`] covers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;
use quorate_blob::{Availability, fragment_write_quorum};
use quorate_cluster::tables::{Level, ReplicaSet};
use quorate_registry::BucketRecord;

/// The impaired nodes under one layout. A node is impaired if it is down or lacks much of its data.
pub(super) struct Exposure {
    layout: Arc<Layout>,
    impaired: BTreeSet<NodeId>,
    /// Whether all replicas of some range are impaired.
    has_offline_range: bool,
    /// The results of [`Exposure::most_impaired`], by width.
    by_width: BTreeMap<usize, usize>,
}

impl Exposure {
    pub(super) fn new(layout: &Arc<Layout>, impaired: BTreeSet<NodeId>) -> Self {
        let is_offline = |range: Partition| {
            ReplicaSet::of(layout, range).owners(usize::MAX).iter().all(|it| impaired.contains(it))
        };
        let has_offline_range = !impaired.is_empty()
            && layout.all_partitions().filter(|it| it.is_range()).any(is_offline);
        Self { layout: Arc::clone(layout), impaired, has_offline_range, by_width: BTreeMap::new() }
    }

    /// Returns the highest number of impaired nodes among the current and former holders of any
    /// extent that is stored on `width` nodes.
    fn most_impaired(&mut self, width: usize) -> usize {
        let Self { layout, impaired, by_width, .. } = self;
        if impaired.is_empty() {
            return 0;
        }
        let count = |partition: Partition| {
            let replicas = ReplicaSet::of(layout, partition);
            let mut holders: BTreeSet<NodeId> = replicas.owners(width).iter().copied().collect();
            if let Some(moving) = layout.reassignment(partition).filter(|it| !it.is_over()) {
                holders.extend(moving.before.iter().take(width).map(|it| it.node));
                holders.extend(&moving.leaving);
            }
            holders.intersection(impaired).count()
        };
        *by_width
            .entry(width)
            .or_insert_with(|| layout.ring_partitions().map(count).max().unwrap_or(0))
    }

    /// Returns the worst state in which the outage can leave the data of `bucket`.
    pub(super) fn worst_case(&mut self, bucket: &BucketRecord) -> Availability {
        let nodes = self.layout.slots();
        let codes = &bucket.settings.codes;
        if self.has_offline_range {
            return Availability::Unreadable;
        }
        let state = |impaired: usize, spare: usize| match impaired {
            0 => Availability::Complete,
            _ if impaired <= spare => Availability::Degraded,
            _ => Availability::Unreadable,
        };
        let n = usize::from(bucket.n).min(nodes).max(1);
        // A request may lower the level `all`, and a sloppy write may have used any listed node.
        let copies = bucket.level.writes(n).min(Level::Strict.writes(n));
        let width = if bucket.level.is_sloppy() { nodes } else { n };
        let replicated = state(self.most_impaired(width), copies.saturating_sub(1));
        let coded = codes.iter().map(|code| {
            let spare = fragment_write_quorum(*code, Level::Strict).saturating_sub(code.data());
            match code.fragments() > nodes {
                // No fetch queue lists a fragment that has no node.
                true => Availability::Unreadable,
                false => state(self.most_impaired(code.fragments()), spare),
            }
        });
        coded.fold(replicated, Ord::max)
    }
}
