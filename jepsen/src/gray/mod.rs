//! Gray failures, in which one node keeps running with a wrong clock, stale data, or a hung or slow
//! disk or link.
//!
//! # Invariants
//! 1. Only the last node is ever faulty, and each fault starts in a cluster that has recovered from
//!    the previous one. A failed request through another node is therefore a violation.
//! 2. A fault lasts until its effect was measured and the cluster has reacted, not for a fixed time.
//!    A busy machine therefore prolongs a run instead of changing its result.

mod clocks;
mod damage;
mod identity;
mod kind;
mod links;
mod machine;
mod probes;
mod stalls;
mod status;
mod zones;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context;
use quorate_base::env::{Clock, OsClock};
use serde_json::{Map, json};

pub(crate) use kind::GrayFault;
pub(crate) use machine::build_testbed;

use crate::checker::gateways::HEALTHY;
use crate::client::Client;
use crate::history::Phase;
use crate::nemesis::Effect;
use crate::node_location::NodeLocation;
use crate::testbed::Testbed;
use crate::workload::WorkloadContext;

/// Maximum time for the cluster to report a fault or to recover from it.
const REACTION_TIMEOUT: Duration = Duration::from_secs(90);

/// Timeout for a client request. It is as long as the check of a slow link allows.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(18);

/// Timeout for an admin request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The injection of one gray failure, with its checks.
struct Trial<'a> {
    fault: GrayFault,
    testbed: &'a mut Testbed,
    context: &'a WorkloadContext,
    clock: &'a Arc<OsClock>,
    admin: Client,
    locations: Vec<NodeLocation>,
    /// The faulty node.
    victim: usize,
    seed: u64,
    /// The number of keys that the trial has used.
    keys: AtomicU64,
}

/// Injects and heals `faults` one after another, and returns their effects. Violations are recorded
/// in `context`.
///
/// # Errors
/// Returns an error if a fault cannot be injected, or if the cluster does not recover from it.
pub(crate) async fn inject(
    faults: &[GrayFault],
    testbed: &mut Testbed,
    context: &WorkloadContext,
    clock: &Arc<OsClock>,
    seed: u64,
) -> anyhow::Result<Vec<Effect>> {
    probes::create_bucket(testbed)?;
    let mut effects = Vec::new();
    for &fault in faults {
        let locations = testbed.cluster().places();
        let admin = Client::administrator(Arc::clone(clock), QUERY_TIMEOUT)?;
        let (victim, keys) = (locations.len(), AtomicU64::new(0));
        let trial = Trial { fault, testbed, context, clock, admin, locations, victim, seed, keys };
        let effect = Box::pin(trial.run()).await.with_context(|| {
            format!("cannot complete fault {fault} (violations: {:?})", context.violations())
        })?;
        effects.push(effect);
    }
    Ok(effects)
}

impl Trial<'_> {
    async fn run(mut self) -> anyhow::Result<Effect> {
        self.await_recovery().await?;
        let name = self.fault.to_string();
        let node = (self.fault != GrayFault::ZoneLoss).then_some(self.victim);
        let began = self.clock.monotonic().0.as_secs_f64();
        self.context.ask(self.gateways());
        // A rollback is combined with the outage of a second replica, so requests may fail.
        let healthy = (self.fault != GrayFault::Rollback).then(|| self.gateways());
        self.context.history().fault(&name, Phase::Begin, node, json!({ HEALTHY: healthy }));
        let count = self.perform().await?;
        if count == 0 {
            self.violation("the requested fault never took effect");
        }
        for (node, exit) in self.testbed.cluster_mut().take_fallen() {
            self.violation(&exit);
            self.rebuild(node).await?;
        }
        let (what, about) = (self.fault.quantity(), Map::new());
        let effect = Effect { name: name.clone(), fault: name.clone(), what, count, about };
        self.context.history().fault(&name, Phase::End, node, effect.detail());
        self.context.ask((1..=self.victim).collect());
        println!("  {began:6.1} s to {:6.1} s  {name}", self.clock.monotonic().0.as_secs_f64());
        Ok(effect)
    }

    /// Injects, checks and heals the fault. Returns the measured effect.
    async fn perform(&mut self) -> anyhow::Result<u64> {
        match self.fault {
            GrayFault::ClockStep => self.step_clock().await,
            GrayFault::ClockAtBoot => self.boot_with_wrong_clock().await,
            GrayFault::ClockInIsolation => self.isolate_with_wrong_clock().await,
            GrayFault::Rollback => self.roll_back().await,
            GrayFault::StaleDisk => self.swap_in_stale_disk().await,
            GrayFault::MissingSegments => self.delete_segments().await,
            GrayFault::TruncatedSegments => self.truncate_segments().await,
            GrayFault::Clone => self.start_clone().await,
            GrayFault::HungMetadataDisk => self.hang_metadata_disk().await,
            GrayFault::HungDataDisk => self.hang_data_disk().await,
            GrayFault::SlowDisk => self.slow_down_disks().await,
            GrayFault::FullStderr => self.fill_stderr().await,
            GrayFault::SlowLink => Ok(self.limit_bandwidth().await),
            GrayFault::BlockedTcp => Ok(self.block_tcp().await),
            GrayFault::PartialPartition => Ok(self.cut_one_link().await),
            GrayFault::ZoneLoss => self.lose_zone().await,
        }
    }

    /// Returns the nodes that the fault does not affect.
    fn gateways(&self) -> Vec<usize> {
        match self.fault {
            GrayFault::ZoneLoss => vec![self.peer(), self.victim],
            _ => (1..self.victim).collect(),
        }
    }

    /// Returns the healthy node whose reports are checked.
    fn observer(&self) -> usize {
        self.gateways()[0]
    }

    /// Returns the second node of faults that involve two nodes.
    const fn peer(&self) -> usize {
        self.victim - 1
    }

    fn location(&self, node: usize) -> &NodeLocation {
        &self.locations[node - 1]
    }

    fn violation(&self, message: &str) {
        self.context.violation(format!("{}: {message}", self.fault));
    }

    /// Records a failed check as a violation. The fault is still healed afterwards.
    fn require(&self, check: anyhow::Result<()>) {
        if let Err(error) = check {
            self.violation(&format!("{error:#}"));
        }
    }

    /// Repeats `attempt` until it succeeds. Returns its last error after [`REACTION_TIMEOUT`].
    async fn eventually<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = self.clock.monotonic() + REACTION_TIMEOUT;
        loop {
            let result = Box::pin(attempt()).await;
            if result.is_ok() || self.clock.monotonic() >= deadline {
                return result.with_context(|| format!("after {REACTION_TIMEOUT:?}"));
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }
}
