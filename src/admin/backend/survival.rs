//! The failures that a bucket survives, computed from the placement of its metadata and bodies.
//!
//! Every figure is the worst case over all partitions and over all choices of failing nodes. A node
//! that is down, and a replica that does not count toward quorums, has already failed.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::admin_api::{
    AdminError, BucketPart, BucketRedundancy, BucketSurvival, ErrorKind, PartSurvival, Survival,
    Tolerance,
};
use crate::backend::LocalNode;
use crate::backend::published::ability;
use quorate_base::consensus::majority;
use quorate_base::ring::{FailuresSurvived, Layout, Partition};
use quorate_base::types::{Code, NodeId, SortedMap};
use quorate_blob::fragment_write_quorum;
use quorate_cluster::tables::{Level, METADATA_PARTITION, ReplicaSet};
use quorate_maintenance::Maintenance;
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketRecord, shards};
use quorate_topology::UncountedReplicas;

use super::DEFAULT_REPLICATION_FACTOR;
use super::health::availability::NodeAbility;
use super::health::ranges::{metadata_replicas, narrow_metadata, replicas_needed};

/// The name of the part that is listed only if it limits the bucket.
const VOTERS: &str = "metadata voters";

/// A layout with the failures that have already happened.
pub(super) struct ClusterView<'a> {
    pub(super) layout: &'a Layout,
    pub(super) down: BTreeSet<NodeId>,
    pub(super) uncounted: UncountedReplicas,
    /// The number of disks whose loss all bodies of a sole server survive, or else zero.
    pub(super) protected_disks: usize,
}

/// The figures of a [`Survival`], which also count servers.
#[derive(Clone, Copy)]
struct Margins {
    available: Option<FailuresSurvived>,
    durable: Option<FailuresSurvived>,
    recent_writes: Option<FailuresSurvived>,
}

impl Margins {
    fn in_nodes(self) -> Survival {
        // A preference list has at most 20 nodes.
        let convert =
            |it: FailuresSurvived| Tolerance { nodes: it.disks as u8, zones: it.zones as u8 };
        Survival {
            available: self.available.map(convert),
            durable: self.durable.map(convert),
            recent_writes: self.recent_writes.map(convert),
        }
    }
}

/// One way in which a bucket stores data.
struct Part {
    name: String,
    survives: Margins,
}

fn smaller(
    one: Option<FailuresSurvived>,
    other: Option<FailuresSurvived>,
) -> Option<FailuresSurvived> {
    Some(one?.weaker(other?))
}

fn weaker(one: Margins, other: Margins) -> Margins {
    Margins {
        available: smaller(one.available, other.available),
        durable: smaller(one.durable, other.durable),
        recent_writes: smaller(one.recent_writes, other.recent_writes),
    }
}

impl ClusterView<'_> {
    /// Returns the failures after which `needed` of `nodes` remain, or `None` if fewer remain now.
    fn tolerance(
        &self,
        partition: Partition,
        nodes: &[NodeId],
        needed: usize,
    ) -> Option<FailuresSurvived> {
        let is_live = |node: &&NodeId| {
            !self.down.contains(node)
                && self.uncounted.get(node).is_none_or(|it| !it.contains(&partition))
        };
        let live = nodes.iter().filter(is_live).filter_map(|node| self.layout.member(*node));
        FailuresSurvived::of(&live.collect::<Vec<_>>(), needed)
    }

    /// Returns whether a sole server acknowledges these bodies only with their full protection.
    fn is_protected(&self, n: usize, level: Level) -> bool {
        self.protected_disks > 0 && n >= DEFAULT_REPLICATION_FACTOR && level.writes(n) > 1
    }

    /// Evaluates replicated bodies.
    fn bodies(&self, partition: Partition, n: usize, level: Level) -> Margins {
        if self.is_protected(n, level) && n <= self.protected_disks + 1 {
            return self.replicas(partition, self.protected_disks + 1, Level::All);
        }
        self.replicas(partition, n, level)
    }

    /// Evaluates replicated data, which any one replica can serve.
    fn replicas(&self, partition: Partition, n: usize, level: Level) -> Margins {
        if n == 1 && self.layout.absences().sole_holders_of(partition).next().is_some() {
            return Margins { available: None, durable: None, recent_writes: None };
        }
        let set = ReplicaSet::of(self.layout, partition);
        let replicas = set.owners(n);
        let writers = if level.is_sloppy() { set.all() } else { replicas };
        let unwritten = writers.len().saturating_sub(level.writes(replicas.len()));
        let durable = self.tolerance(partition, replicas, 1);
        let recent_writes = smaller(durable, self.tolerance(partition, writers, unwritten + 1));
        Margins { available: durable, durable, recent_writes }
    }

    /// Evaluates records, which also need their read and write quorums.
    fn records(&self, partition: Partition, n: usize, level: Level) -> Margins {
        let set = ReplicaSet::of(self.layout, partition);
        let count = set.owners(n).len();
        let level = level.widened(n, count);
        let serving = if level.is_sloppy() { set.all() } else { set.owners(n) };
        let quorum =
            self.tolerance(partition, serving, level.reads(count).max(level.writes(count)));
        let stored = self.replicas(partition, n, level);
        Margins { available: smaller(stored.available, quorum), ..stored }
    }

    /// Evaluates the bodies in `code`. Returns `None` if the partition has too few nodes for it.
    fn fragments(
        &self,
        partition: Partition,
        code: Code,
        n: usize,
        level: Level,
    ) -> Option<Margins> {
        let set = ReplicaSet::of(self.layout, partition);
        let nodes = set.all().get(..code.fragments())?;
        // A write waits for all fragments if the loss of a zone would leave none to spare.
        let is_tight =
            self.layout.zone_load(partition, code) == code.parity() && level.writes(n) > 1;
        let is_protected = self.is_protected(n, level) && code.parity() <= self.protected_disks;
        let written =
            if is_tight || is_protected { nodes.len() } else { fragment_write_quorum(code, level) };
        let durable = self.tolerance(partition, nodes, code.data());
        let recent_writes = self.tolerance(partition, nodes, nodes.len() - written + code.data());
        Some(Margins { available: durable, durable, recent_writes })
    }

    /// Evaluates the object records and the key-value entries of a bucket.
    fn metadata(&self, bucket: &BucketRecord) -> Option<Margins> {
        let (n, level) = (usize::from(bucket.n), bucket.level);
        let kv_level = if bucket.settings.kv == KvMode::Strong { Level::Strong } else { level };
        let index = shards(bucket).into_iter().flat_map(|it| self.layout.partitions_of_shard(&it));
        index
            .flat_map(|it| [level, kv_level].map(|level| self.records(it, n, level)))
            .reduce(weaker)
    }

    /// Returns whether replicated bodies can be read and written, or bodies in `code` can be read.
    /// A write falls back to replicas if too few nodes are up for its code.
    fn serves_bodies(&self, n: usize, level: Level, code: Option<Code>) -> bool {
        self.layout.ring_partitions().all(|partition| {
            let Some(code) = code else {
                if self.is_protected(n, level) && level != Level::All {
                    return self.bodies(partition, n, level).recent_writes.is_some();
                }
                return self.records(partition, n, level).available.is_some();
            };
            let spare = match self.fragments(partition, code, n, level) {
                Some(survival) if level.writes(n) > 1 => survival.recent_writes,
                Some(survival) => survival.available,
                None => self.tolerance(
                    partition,
                    ReplicaSet::of(self.layout, partition).all(),
                    code.data(),
                ),
            };
            spare.is_some()
        })
    }

    /// Removes the buckets in which some requests fail, and returns their names.
    pub(super) fn take_unavailable(&self, buckets: &mut Vec<Arc<BucketRecord>>) -> Vec<String> {
        // Most buckets have the same settings, so the ring is visited only a few times.
        let mut served = SortedMap::new();
        let unavailable = buckets.extract_if(.., |bucket| {
            let (n, level) = (usize::from(bucket.n), bucket.level);
            let mut codes = bucket.settings.codes.iter().copied().map(Some).chain([None]);
            self.metadata(bucket).is_none_or(|it| it.available.is_none())
                || !codes.all(|code| {
                    *served
                        .entry((n, level, code))
                        .or_insert_with(|| self.serves_bodies(n, level, code))
                })
        });
        unavailable.map(|bucket| bucket.name.to_string()).collect()
    }

    /// Returns `data` with the tolerance of the metadata voters, if they tolerate less. Nodes serve
    /// requests without a majority of the voters only for `cluster.auth_stale_max`.
    fn limit_by_voters(&self, data: Margins) -> Option<Margins> {
        let voters = self.layout.voters().nodes;
        let available = self.tolerance(METADATA_PARTITION, &voters, majority(voters.len()));
        // Requests still succeed for a while after the majority is lost.
        let available = Some(available.unwrap_or_default());
        (smaller(data.available, available) != data.available)
            .then_some(Margins { available, ..data })
    }

    fn parts(&self, bucket: &BucketRecord) -> Vec<Part> {
        let (layout, n, level) = (self.layout, usize::from(bucket.n), bucket.level);
        let bodies = layout.ring_partitions().map(|it| self.bodies(it, n, level));
        let mut parts = vec![
            ("metadata".to_owned(), self.metadata(bucket)),
            ("replicated bodies".to_owned(), bodies.reduce(weaker)),
        ];
        for &code in bucket.settings.codes.iter() {
            let coded =
                layout.ring_partitions().filter_map(|it| self.fragments(it, code, n, level));
            parts.push((format!("{code} bodies"), coded.reduce(weaker)));
        }
        let data = parts.iter().filter_map(|(_, survives)| *survives).reduce(weaker);
        parts.push((VOTERS.to_owned(), data.and_then(|it| self.limit_by_voters(it))));
        let part = |(name, survives): (String, Option<_>)| Some(Part { name, survives: survives? });
        parts.into_iter().filter_map(part).collect()
    }
}

impl dyn LocalNode {
    fn cluster_view<'a>(&self, layout: &'a Layout) -> ClusterView<'a> {
        let (peers, members) = (self.peers(), layout.members().iter().map(|member| member.node));
        // A server keeps the nodes of failed disks running once half of them have failed.
        let has_failed = |node| layout.has_servers() && self.coordinator.has_failed(node);
        let down = members
            .filter(|it| ability(&peers, *it) == NodeAbility::Down || has_failed(*it))
            .collect();
        ClusterView {
            layout,
            down,
            uncounted: self.topology.uncounted(layout),
            protected_disks: self.catalog.reencoding().protected_disks(),
        }
    }

    /// Reports the failures of disks and servers that a bucket survives.
    pub(super) fn bucket_survival(&self, name: &str) -> Result<BucketSurvival, AdminError> {
        let missing =
            || AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' does not exist"));
        let bucket = self.registry.bucket(name).ok_or_else(missing)?;
        let Some(layout) = self.membership.holder().current().filter(|it| it.has_servers()) else {
            return Ok(BucketSurvival::default());
        };
        let parts = self.cluster_view(&layout).parts(&bucket);
        let whole = parts.iter().map(|part| part.survives).reduce(weaker);
        let whole = whole.map(|survives| Part { name: "whole bucket".to_owned(), survives });
        let parts = whole.into_iter().chain(parts).map(|Part { name, survives }| PartSurvival {
            name,
            available: survives.available.map(Into::into),
            durable: survives.durable.map(Into::into),
            recent_writes: survives.recent_writes.map(Into::into),
        });
        Ok(BucketSurvival { parts: parts.collect() })
    }

    /// Reports the redundancy of a bucket, or `None` if the bucket or the layout does not exist.
    pub(super) fn bucket_redundancy(&self, name: &str) -> Option<BucketRedundancy> {
        let (bucket, layout) = (self.registry.bucket(name)?, self.membership.holder().current()?);
        let view = self.cluster_view(&layout);
        let parts = view.parts(&bucket);
        let survives = parts.iter().map(|part| part.survives).reduce(weaker)?;
        let nodes = |survival: Margins| survival.available.map(|it| it.disks);
        let limits = parts
            .iter()
            .filter(|part| nodes(part.survives) == nodes(survives) || part.name == VOTERS);
        let index = shards(&bucket).into_iter().flat_map(|it| layout.partitions_of_shard(&it));
        Some(BucketRedundancy {
            ranges: index.filter(|partition| partition.is_range()).count() as u32,
            metadata_replicas: metadata_replicas(&layout, &bucket) as u8,
            metadata_replicas_wanted: replicas_needed(&layout, &bucket) as u8,
            narrow_because: narrow_metadata(&layout, &bucket).map(|cause| cause.reason),
            nodes_down: view.down.len() as u32,
            survives: survives.in_nodes(),
            limited_by: limits.map(|part| part.name.clone()).collect(),
            parts: parts
                .iter()
                .map(|it| BucketPart { name: it.name.clone(), survives: it.survives.in_nodes() })
                .collect(),
        })
    }
}
