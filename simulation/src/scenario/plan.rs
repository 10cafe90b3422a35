//! The plan of a run. It is plain data, so it can be generated from a seed, shrunk after a failure,
//! and read from a file.

use std::time::Duration;

use quorate_base::codec::murmur128;
use quorate_base::types::{ByteCount, Code, Key, NodeId};
use quorate_blob::BlobRepairSettings;
use quorate_catalog::CatalogLimits;
use quorate_cluster::tables::{HintLimits, Level, RepairSettings, Timeouts};
use quorate_maintenance::GcSettings;
use quorate_topology::HealingSettings;
use serde::{Deserialize, Serialize};

use crate::cluster::{ClusterOptions, PowerMode};
use crate::entropy::Seed;
use crate::faults::{FaultMix, Kind, PlannedFault, pick, plan};
use crate::world::World;

/// The configuration and fault schedule of a run. Each scenario ignores the fields that it does not
/// need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The number of initial members.
    pub nodes: u8,
    /// The number of spare machines, which may become members.
    #[serde(default)]
    pub spares: u8,
    /// The number of disks per machine in addition to the disk of the data directory.
    #[serde(default)]
    pub bays: u8,
    /// The number of partitions in the ring.
    pub partitions: u32,
    /// The replication factor.
    pub copies: u8,
    /// The consistency level of the bucket.
    pub level: Level,
    /// The erasure code for large objects.
    #[serde(default)]
    pub code: Option<Code>,
    /// The number of clients per gateway.
    pub clients: u8,
    /// The number of keys that the clients share.
    pub keys: u8,
    /// The number of index shards that hold those keys, or zero for no limit. A shard needs several
    /// keys to be split.
    #[serde(default)]
    pub key_shards: u8,
    /// The response timeout of coordinators, in milliseconds.
    pub answer_millis: u64,
    /// The interval between repair rounds, in seconds.
    pub interval_seconds: u64,
    /// The age at which tombstones are purged, in seconds.
    pub lag_seconds: u64,
    /// The maximum duration of a blocking operation, in milliseconds.
    pub blocking_millis: u64,
    /// The size of a segment, in KiB.
    pub segment_kib: u64,
    /// The maximum age of a hint, in seconds.
    pub hint_seconds: u64,
    /// The delay before a member is marked out or taken back in, in seconds. Zero disables
    /// self-healing.
    #[serde(default)]
    pub healing_seconds: u64,
    /// Whether power can fail during storage operations.
    pub mains: PowerMode,
    /// The fault schedule.
    pub faults: Vec<PlannedFault>,
}

impl Plan {
    /// Generates a plan for `nodes` nodes without faults. Sizes and timeouts are derived from
    /// `seed`.
    #[must_use]
    pub fn sized(seed: Seed, nodes: u8) -> Self {
        let sample = |label: &str, low, high| seed.of(label).between(low, high);
        let small = |label: &str, low, high| u8::try_from(sample(label, low, high)).unwrap_or(1);
        let five_replicas = nodes >= 5 && sample("copies", 0, 3) == 0;
        // Frequent repair races with in-flight requests. Infrequent repair leaves convergence to
        // hints and read repair.
        let (interval_seconds, lag_seconds) = pick(seed.of("pace"), &REPAIR_SCHEDULES);
        Self {
            nodes,
            spares: 0,
            bays: 0,
            // Each repair round reads the Merkle trees of a partition. Plans with frequent repair
            // therefore use few partitions, which limits the cost.
            partitions: if interval_seconds < 60 {
                8
            } else {
                pick(seed.of("partitions"), &[8, 16, 32])
            },
            copies: if five_replicas { 5 } else { 3 },
            level: Level::Strict,
            code: None,
            clients: small("clients", 1, 3),
            keys: small("keys", 3, 16),
            key_shards: 0,
            answer_millis: sample("answer", 1_000, 10_000),
            interval_seconds,
            lag_seconds,
            blocking_millis: sample("blocking", 0, 8),
            segment_kib: pick(seed.of("segments"), &[64, 256, 1_024]),
            hint_seconds: 24 * 3_600,
            healing_seconds: 0,
            mains: pick(seed.of("mains"), &[PowerMode::Steady, PowerMode::Unsteady]),
            faults: Vec::new(),
        }
    }

    /// Generates the fault schedule from a random subset of the `allowed` kinds.
    #[must_use]
    pub fn with_swarm(mut self, seed: Seed, span: Duration, allowed: &[&[Kind]]) -> Self {
        let mix = FaultMix::swarm(seed.of("mix"), allowed);
        self.faults = plan(seed.of("faults"), &self.machine_ids(), span, &mix);
        self
    }

    /// Returns the IDs of the initial members.
    #[must_use]
    pub fn node_ids(&self) -> Vec<NodeId> {
        (1..=self.nodes).map(World::node_id).collect()
    }

    /// Returns the IDs of all machines, including spares.
    #[must_use]
    pub fn machine_ids(&self) -> Vec<NodeId> {
        (1..=self.nodes + self.spares).map(World::node_id).collect()
    }

    /// Returns whether the membership can change during the run.
    #[must_use]
    pub const fn changes_members(&self) -> bool {
        self.spares > 0
    }

    /// Returns whether the schedule contains a fault of one of these kinds.
    #[must_use]
    pub fn strikes(&self, kinds: &[Kind]) -> bool {
        self.faults.iter().any(|planned| kinds.contains(&planned.fault.kind))
    }

    /// Returns the keys for the run, which are spread over several prefixes.
    #[must_use]
    pub fn key_names(&self) -> Vec<Key> {
        let name = |number: u8| match number % 4 {
            0 => format!("a/{number:02}"),
            1 => format!("b/c/{number:02}"),
            2 => format!("b/{number:02}"),
            _ => format!("key-{number:02}"),
        };
        (0..self.keys).filter_map(|number| self.key(&name(number))).collect()
    }

    /// Returns the key `name`, with a suffix if the plan limits the index shards of its keys.
    #[must_use]
    pub fn key(&self, name: &str) -> Option<Key> {
        match self.key_shards {
            0 => Key::new(name.to_owned()).ok(),
            shards => key_in_first_shards(name, shards),
        }
    }

    /// Returns the response timeout of coordinators.
    #[must_use]
    pub const fn answer(&self) -> Duration {
        Duration::from_millis(self.answer_millis)
    }

    /// Returns the delays of self-healing.
    #[must_use]
    pub const fn healing(&self) -> HealingSettings {
        let delay = Duration::from_secs(self.healing_seconds);
        HealingSettings { out_after: delay, in_after: delay }
    }

    /// Returns the cluster configuration for this plan.
    #[must_use]
    pub fn cluster(&self) -> ClusterOptions {
        let limits = CatalogLimits {
            inline_max: ByteCount(512),
            attached_max: ByteCount::kib(4),
            bodies_max: 64,
        };
        let timeout = self.answer();
        ClusterOptions {
            nodes: self.nodes,
            gateways: 0,
            spares: self.spares,
            bays: self.bays,
            partitions: self.partitions,
            limits,
            code: self.code,
            timeouts: Timeouts { answer: timeout, ..Timeouts::default() },
            segment_size: ByteCount::kib(self.segment_kib),
            repair: RepairSettings {
                interval: Duration::from_secs(self.interval_seconds),
                purge_lag: Duration::from_secs(self.lag_seconds),
            },
            hints: HintLimits {
                age_max: Duration::from_secs(self.hint_seconds),
                ..HintLimits::default()
            },
            upkeep: BlobRepairSettings {
                scrub_interval: Duration::from_secs(60),
                ..<_>::default()
            },
            collection: GcSettings {
                // Twice the maximum request duration under this configuration.
                read_grace: timeout * 6,
                read_grace_min: timeout * 6,
                uploads_kept: timeout * 9,
                ..GcSettings::default()
            },
        }
    }
}

/// Appends a suffix to `name` so that the key belongs to one of the first `shards` index shards.
#[must_use]
pub fn key_in_first_shards(name: &str, shards: u8) -> Option<Key> {
    let mut names = (0..u16::MAX).map(|suffix| format!("{name}-{suffix}"));
    let name = names.find(|name| murmur128(name.as_bytes()) % INDEX_SHARDS < u128::from(shards))?;
    Key::new(name).ok()
}

/// The number of index shards of a bucket.
const INDEX_SHARDS: u128 = 16;

/// Pairs of repair interval and tombstone purge lag, in seconds.
const REPAIR_SCHEDULES: [(u64, u64); 4] = [(600, 3_600), (600, 3_600), (20, 60), (5, 15)];
