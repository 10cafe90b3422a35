//! Scenarios: the workloads that run in a simulated world, and the invariants that they check.
//!
//! A scenario generates a plan from a seed and then runs the plan. To add a scenario, write a
//! module with `generate_plan` and `run` functions like those in [`register`], and list it in
//! [`ALL`].

mod available;
pub mod buckets;
pub mod events;
pub mod healing;
pub mod health;
pub mod key_types;
pub mod members;
pub mod objects;
pub mod packs;
pub mod phases;
mod plan;
pub mod ranges;
pub mod register;
mod server;
pub mod set;
pub mod sites;
pub mod sloppy;
pub mod strong;
pub mod survival;
pub mod tombstones;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::coverage::Counts;
use crate::entropy::Seed;
use crate::trace::{TextLog, TraceSummary};

pub use plan::{Plan, key_in_first_shards};

/// Options that apply to every scenario.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// The duration of the fault and workload phase, in simulated time.
    pub span: Duration,
    /// Whether the trace stores a text log.
    pub text: TextLog,
}

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The seed of the run.
    pub seed: Seed,
    /// The trace's hash and counters.
    pub trace: TraceSummary,
    /// The number of operations by outcome.
    pub operations: Counts,
    /// The hit count of each coverage probe and crash point.
    pub passed: Counts,
    /// The number of crashes injected at each crash point.
    pub died: Counts,
    /// The invariant violations. The list is empty if the run passed.
    pub violations: Vec<String>,
    /// The text log, if it was enabled.
    pub lines: Vec<String>,
}

impl Report {
    /// Returns the number of injected faults of each kind.
    #[must_use]
    pub fn faults(&self) -> BTreeMap<&'static str, u64> {
        let faults = self.trace.counts.iter().filter(|((kind, _), _)| *kind == "fault");
        faults.map(|((_, outcome), count)| (*outcome, *count)).collect()
    }
}

/// A scenario that can be selected on the command line.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name used with `--scenario`.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Generates a plan from a seed.
    pub draw: fn(Seed, Duration) -> Plan,
    /// Runs a plan.
    pub run: fn(Seed, &Plan, RunOptions) -> anyhow::Result<Report>,
}

impl Scenario {
    /// Generates the plan for a seed and runs it.
    ///
    /// # Errors
    /// Returns an error if the run cannot complete. Invariant violations are returned in the
    /// report.
    pub fn run_seed(&self, seed: Seed, options: RunOptions) -> anyhow::Result<Report> {
        (self.run)(seed, &(self.draw)(seed, options.span), options)
    }
}

/// All scenarios.
pub const ALL: &[Scenario] = &[
    Scenario {
        name: "register",
        about: "three nodes exchange write, echo and stream requests under network and node faults",
        draw: register::generate_plan,
        run: register::run,
    },
    Scenario {
        name: "objects",
        about: "nodes serve objects under network, machine, disk and clock faults",
        draw: objects::generate_plan,
        run: objects::run,
    },
    Scenario {
        name: "coded",
        about: "like 'objects', with erasure coding for large objects",
        draw: objects::generate_erasure_plan,
        run: objects::run,
    },
    Scenario {
        name: "packs",
        about: "clients overwrite and delete small objects while the nodes pack and repack them",
        draw: packs::generate_plan,
        run: packs::run,
    },
    Scenario {
        name: "moved-packs",
        about: "like 'packs', while machines are added, removed, replaced and resized",
        draw: members::generate_packs_plan,
        run: packs::run,
    },
    Scenario {
        name: "disks",
        about: "like 'objects', on multi-disk machines whose disks fail, are lost or are retired",
        draw: objects::generate_multi_disk_plan,
        run: objects::run,
    },
    Scenario {
        name: "strong",
        about: "clients race on a few keys of a strong bucket, with and without preconditions",
        draw: strong::generate_plan,
        run: strong::run,
    },
    Scenario {
        name: "values",
        about: "clients race on the key-value entries and object versions of a strong bucket",
        draw: strong::values::generate_plan,
        run: strong::values::run,
    },
    Scenario {
        name: "events",
        about: "every write to a subscribed bucket reaches two failing targets, and no other event does",
        draw: events::generate_plan,
        run: events::run,
    },
    Scenario {
        name: "moved-events",
        about: "like 'events', while members change or shards are split",
        draw: events::generate_moving_plan,
        run: events::run,
    },
    Scenario {
        name: "sloppy",
        about: "sloppy buckets accept writes while replicas are down, and converge after they return",
        draw: sloppy::generate_plan,
        run: sloppy::run,
    },
    Scenario {
        name: "key-types",
        about: "counters and sets merge exactly, and expired keys stay absent, with sloppy quorums",
        draw: key_types::generate_plan,
        run: key_types::run,
    },
    Scenario {
        name: "strong-key-types",
        about: "like 'key-types', in a strong bucket",
        draw: key_types::generate_strong_plan,
        run: key_types::run,
    },
    Scenario {
        name: "graves",
        about: "deleted data does not reappear after its tombstones are purged and stale replicas \
             return",
        draw: tombstones::generate_plan,
        run: tombstones::run,
    },
    Scenario {
        name: "set",
        about: "clients add and list elements while one machine's disk is wiped or corrupted",
        draw: set::generate_plan,
        run: set::run,
    },
    Scenario {
        name: "buckets",
        about: "buckets are concurrently created, filled, emptied and deleted",
        draw: buckets::generate_plan,
        run: buckets::run,
    },
    Scenario {
        name: "members",
        about: "runs another scenario while machines are added, removed, replaced and resized",
        draw: members::generate_plan,
        run: members::run,
    },
    Scenario {
        name: "moved-fragments",
        about: "clients use erasure-coded objects while the nodes that store their fragments are \
             replaced",
        draw: members::generate_erasure_plan,
        run: members::run_coded,
    },
    Scenario {
        name: "successors",
        about: "replicas are replaced one after another while another replica misses writes",
        draw: members::generate_successors_plan,
        run: members::run_successors,
    },
    Scenario {
        name: "healing",
        about: "runs another scenario while members stay down, are marked out and are taken back in",
        draw: healing::generate_plan,
        run: healing::run,
    },
    Scenario {
        name: "ranges",
        about: "runs another scenario while shards are split, the ring doubles and metadata is widened",
        draw: ranges::generate_plan,
        run: ranges::run,
    },
    Scenario {
        name: "available",
        about: "no request through a healthy node fails while one node is frozen, dead, slow or cut off",
        draw: available::generate_plan,
        run: available::run,
    },
    Scenario {
        name: "server",
        about: "servers with several disks restart and crash, and their disks vanish, hang or are erased",
        draw: server::generate_plan,
        run: server::run,
    },
    Scenario {
        name: "survival",
        about: "servers lose as many disks as their status promises, directly after an acknowledgement",
        draw: survival::generate_plan,
        run: survival::run,
    },
    Scenario {
        name: "sites",
        about: "whole sites combine random features while operators switch, fail over and restore",
        draw: sites::generate_plan,
        run: sites::run,
    },
];

/// Looks up a scenario by name.
#[must_use]
pub fn find(name: &str) -> Option<Scenario> {
    ALL.iter().find(|scenario| scenario.name == name).copied()
}
