//! The marks of all members at one moment, and the time up to which they show every change.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use quorate_base::env::UnixMillis;
use quorate_base::types::NodeId;
use quorate_catalog::keys::storage_members;
use quorate_catalog::{Catalog, CatalogError, MarkPage, MarkRequest, Marked};
use quorate_cluster::tables::{Level, ReplicaSet};
use quorate_macros::boxed;
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketRecord, shards};

use crate::archive::{Commit, item_key};

/// The problem of a bucket that a collection does not cover.
pub(super) const UNSEEN: &str =
    "a change may be only on a node that is unreachable, or has yet to hand it over";
/// The limits on the marks of all members, and of one.
const MARKS_MAX: usize = 200_000;
const PAGE_MARKS: (usize, usize) = (1_000, 20_000);

#[derive(Default)]
pub(super) struct Collection {
    /// The time before the first request.
    pub(super) time: UnixMillis,
    pages: Vec<(NodeId, MarkPage)>,
    silent: BTreeSet<NodeId>,
}

impl Collection {
    /// Sends the result of `request` for a number of marks to every member.
    #[boxed]
    pub(super) async fn of(
        catalog: &Catalog,
        request: fn(usize) -> MarkRequest,
    ) -> Result<Self, CatalogError> {
        let (members, time) =
            (storage_members(catalog.coordinator())?, catalog.coordinator().context().clock.wall());
        let max = (MARKS_MAX / members.len().max(1)).clamp(PAGE_MARKS.0, PAGE_MARKS.1);
        let replies =
            join_all(members.iter().map(|node| catalog.request_marks(*node, request(max)))).await;
        let mut collection = Self { time, ..Self::default() };
        for (node, reply) in members.into_iter().zip(replies) {
            match reply {
                Ok(page) => collection.pages.push((node, page)),
                Err(_) => drop(collection.silent.insert(node)),
            }
        }
        Ok(collection)
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = (UnixMillis, Marked)> {
        self.pages.iter().flat_map(|it| it.1.marks())
    }

    /// Returns the time of the oldest marks that did not fit, if there are any.
    pub(super) fn further(&self) -> Option<UnixMillis> {
        self.pages.iter().filter_map(|it| it.1.further).min()
    }

    fn covers_all(&self) -> bool {
        self.silent.is_empty() && !self.pages.iter().any(|it| it.1.has_hints)
    }

    /// Returns the slots that `head` has and `next` lacks, each with the time before which `head` has every change.
    pub(super) fn dropped_between(&self, head: &Commit, next: &Commit) -> Vec<(u32, UnixMillis)> {
        let is_queued = |slot| head.queue.iter().any(|it| it.0.starts_with(&item_key(slot, &[])));
        let dropped =
            head.buckets.iter().filter(|it| next.index_of(it.slot).is_none() && self.covers_all());
        let whole =
            dropped.filter(|it| it.scan.is_none() && it.problem.is_none() && !is_queued(it.slot));
        let seen = self.further().unwrap_or(self.time).min(self.time);
        let mut times = BTreeMap::from_iter(whole.map(|it| (it.id, (it.slot, seen))));
        for (since, marked) in self.marks() {
            let (Marked::Item(id, _) | Marked::Range(id, _)) = marked else { return Vec::new() };
            times.entry(id).and_modify(|it| it.1 = it.1.min(since));
        }
        times.into_values().collect()
    }

    /// Returns whether every acknowledged write of `bucket` is on a replica that has responded.
    pub(super) fn covers(&self, catalog: &Catalog, bucket: &BucketRecord) -> bool {
        // Any node can hold the only copy of a sloppy write.
        if bucket.level.is_sloppy() || bucket.settings.kv == KvMode::Siblings {
            return self.covers_all();
        } else if self.silent.is_empty() {
            return true;
        }
        let (Ok(layout), n) = (catalog.coordinator().layout(), usize::from(bucket.n)) else {
            return false;
        };
        let mut partitions =
            shards(bucket).into_iter().flat_map(|it| layout.partitions_of_shard(&it));
        partitions.all(|partition| {
            let set = ReplicaSet::of(&layout, partition);
            let replicas = set.owners(n);
            let written = [bucket.level.widened(n, replicas.len()), Level::Strict]
                .map(|it| it.writes(replicas.len()));
            let silent = replicas.iter().filter(|it| self.silent.contains(it)).count();
            written.iter().all(|it| silent < *it)
        })
    }

    /// Removes the collected marks. Those that stay are collected again.
    #[boxed]
    pub(super) async fn remove(&self, catalog: &Catalog) {
        let requests = self.pages.iter().filter_map(|(node, page)| Some((*node, page.removal()?)));
        join_all(requests.map(|(node, request)| catalog.request_marks(node, request))).await;
    }
}
