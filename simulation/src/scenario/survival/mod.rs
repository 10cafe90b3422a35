//! Servers lose as many disks as their status promises, at the moment of an acknowledgement (I21).
//!
//! A surviving disk may lag until then, and the power may fail at the same moment. Every acknowledged
//! write must be readable and listed afterwards, and again after a restart. Writes must continue if the
//! status says so. Some runs start with bodies that were written during a held upgrade, and some
//! with packs and a manifest. Three servers or more may lose a whole server instead.

mod changes;
mod ledger;

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::{Either, join, join_all, select};
use http::Method;
use quorate_admin::admin_api::{StorageReport, StorageSummary};
use quorate_catalog::AutomaticClasses;
use quorate_cluster::membership::facts;
use quorate_maintenance::Maintenance;
use quorate_node::Node;

use super::{Plan, Report, RunOptions};
use crate::cluster::server::{BUCKET, Mount, Server, ServerOptions, Servers};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::sites::Client;
use crate::world::{World, WorldOptions, simulate};
use ledger::{KINDS, Kind, Ledger};

/// A disk that lags for much longer counts as hung, and is one failure more than was promised.
const LAG_MILLIS_MAX: u64 = 6_000;

/// The size of a cluster, and the number of disks that its status must promise.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    servers: u8,
    disks: u8,
    promised: u32,
    /// The number of servers that the cluster starts with.
    founders: u8,
}

const fn shape(servers: u8, disks: u8, promised: u32) -> Shape {
    Shape { servers, disks, promised, founders: servers }
}

/// The shapes, of which a seed selects one by its remainder. The first ones have one of each code.
pub const SHAPES: [Shape; 28] = [
    shape(1, 3, 1),
    shape(1, 4, 2),
    shape(1, 12, 4),
    shape(1, 5, 2),
    shape(1, 6, 2),
    shape(1, 9, 3),
    shape(3, 2, 2),
    shape(2, 4, 2),
    shape(3, 4, 4),
    Shape { founders: 1, ..shape(3, 4, 2) },
    shape(1, 7, 2),
    shape(1, 8, 2),
    shape(1, 10, 3),
    shape(1, 11, 3),
    shape(1, 16, 4),
    shape(2, 12, 4),
    shape(3, 3, 3),
    shape(3, 12, 4),
    shape(4, 1, 1),
    shape(4, 4, 4),
    shape(5, 3, 4),
    shape(6, 12, 4),
    shape(3, 1, 1),
    shape(4, 2, 2),
    shape(4, 3, 4),
    shape(5, 1, 2),
    shape(5, 2, 3),
    shape(6, 1, 2),
];

/// The time within which a server must notice a disk that is gone.
const DETECTION_MILLIS: u64 = 2_000;

/// The number of small bodies without a code. Four random disks of twelve include all three
/// replicas of a body in one of 55 cases.
const OLD_BODIES: usize = 150;

fn shape_of(seed: Seed) -> Shape {
    SHAPES[(seed.0 % SHAPES.len() as u64) as usize]
}

pub(super) fn generate_plan(seed: Seed, _span: Duration) -> Plan {
    Plan::sized(seed, shape_of(seed).disks)
}

pub(super) fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(async {
        let world = World::new(seed, WorldOptions { text: options.text, ..<_>::default() });
        let shape @ Shape { servers, disks, founders, .. } = shape_of(seed);
        let blocking_max = Duration::from_millis(plan.blocking_millis);
        let options = ServerOptions { servers, disks, blocking_max };
        let servers = Servers::start_first(&world, options, founders).await?;
        let run = Run { seed, shape, servers, ledger: Ledger::default() };
        let failure =
            Box::pin(run.play()).await.err().map(|error| format!("I21: {shape:?}: {error:#}"));
        let violations = failure.into_iter().chain(run.servers.shut_down()).collect();
        let coverage = run.servers.cluster.coverage();
        Ok(Report {
            seed,
            trace: world.trace().summary(),
            operations: [("succeeded", run.ledger.count() as u64)].into(),
            passed: coverage.passed(),
            died: coverage.died(),
            violations,
            lines: world.trace().lines(),
        })
    }))?
}

struct Run {
    seed: Seed,
    shape: Shape,
    servers: Servers,
    ledger: Ledger,
}

impl Run {
    async fn play(&self) -> anyhow::Result<()> {
        let summary = self.summary().await?;
        let promised = summary.protection.as_ref().map_or(summary.requests.disks, |it| it.disks);
        ensure!(promised == self.shape.promised, "the status promises {promised} disks");
        Ledger::prepare(&self.client()).await?;
        if summary.protection.is_some() && self.seed.of("upgrade").happens(500) {
            self.write_replicated_bodies().await?;
        }
        if summary.protection.is_some() && self.seed.of("rare forms").happens(250) {
            self.write_rare_forms().await?;
        }

        let mut disks: Vec<usize> =
            (0..usize::from(self.shape.servers * self.shape.disks)).collect();
        disks.sort_by_key(|disk| self.seed.of("order").with(*disk as u64).between(0, 1 << 32));
        if self.shape.founders < self.shape.servers {
            return Box::pin(self.grow(&disks)).await;
        }
        let mut lost = promised as usize;
        match self.seed.of("loss").between(0, 3) {
            0 if summary.requests.servers > 0 => {
                // From five servers on, a further disk fails too.
                let (size, extra) = (usize::from(self.shape.disks), self.shape.servers >= 5);
                disks.sort_by_key(|disk| disk / size != 1);
                lost = size + usize::from(extra);
            }
            1 if summary.requests.disks > 1 => return Box::pin(self.rebuild(&disks, lost)).await,
            _ => {}
        }
        let (victims, survivors) = disks.split_at(lost);

        self.ledger.write_each_kind(&self.client()).await?;
        self.fail_after_acknowledgement(victims, survivors[0]).await?;
        for restarts in [self.loses_power(), true] {
            if restarts {
                self.restart(survivors).await?;
            }
            self.sleep(DETECTION_MILLIS).await;
            let moment = if restarts { "after a restart" } else { "after the failure" };
            self.ledger.audit(&self.client()).await.context(moment)?;
            if promised <= summary.requests.disks {
                self.ledger.complete_uploads(&self.client()).await.context(moment)?;
                self.ledger.write_each_kind(&self.client()).await.context(moment)?;
            }
        }
        if summary.protection.is_some() {
            self.check_health().await?;
        }
        Ok(())
    }

    /// Checks that the status counts the degraded objects, and calls nothing unreadable (I11).
    async fn check_health(&self) -> anyhow::Result<()> {
        for _ in 0..120 {
            self.sleep(1_000).await;
            let response = self.client().admin((Method::GET, "/v1/status"), "").await?;
            let status = String::from_utf8_lossy(&response.body);
            let alarm = ["OBJECTS_UNREADABLE", "OBJECTS_LOST", "PARTITION_UNAVAILABLE"]
                .into_iter()
                .find(|code| status.contains(code));
            ensure!(alarm.is_none(), "everything is readable, but the status reports {alarm:?}");
            if status.contains("OBJECTS_DEGRADED") {
                return Ok(());
            }
        }
        bail!("the status reports no degraded objects")
    }

    fn loses_power(&self) -> bool {
        self.seed.of("power").happens(500)
    }

    /// Writes all kinds of data at once, and unplugs `victims` as one of the writes returns.
    async fn fail_after_acknowledgement(
        &self,
        victims: &[usize],
        survivor: usize,
    ) -> anyhow::Result<()> {
        let is_over = &Cell::new(false);
        let writer = |kind| async move {
            // The failure interrupts some of these writes, and only the acknowledged ones count.
            while !is_over.get() && self.ledger.write(&self.client(), kind).await.is_ok() {
                self.sleep(500).await;
            }
        };
        let failure = async {
            if self.seed.of("lag").happens(700) {
                self.set_mount(survivor, Mount::Frozen);
            }
            self.sleep(self.seed.of("moment").between(0, 1_500)).await;
            let client = self.client();
            let last = pin!(self.ledger.write(&client, pick(self.seed.of("last"), &KINDS)));
            let written = match select(last, pin!(self.sleep(LAG_MILLIS_MAX))).await {
                Either::Left((written, _)) => written,
                Either::Right(((), last)) => {
                    self.set_mount(survivor, Mount::Healthy);
                    last.await
                }
            };
            for disk in victims {
                self.set_mount(*disk, Mount::Unplugged);
            }
            if self.loses_power() {
                self.servers.all.iter().for_each(|server| server.crash());
            }
            self.set_mount(survivor, Mount::Healthy);
            is_over.set(true);
            written
        };
        join(failure, join_all(KINDS.map(writer))).await.0
    }

    /// Writes bodies without a code, and waits until the status says that all data is protected.
    async fn write_replicated_bodies(&self) -> anyhow::Result<()> {
        let node = self.servers.all[0].gateway_nodes().pop().context("the server has no node")?;
        let gossip = node.membership.gossip();
        let own = gossip.peers().into_iter().find(|it| it.node == node.coordinator.context().node);
        let own = own.context("the node does not gossip")?;
        // While one node disagrees about the class, all nodes replicate their bodies.
        gossip.publish(facts::CLASSES, "STANDARD=copies".to_owned());
        gossip.publish(AutomaticClasses::FACT, String::new());
        self.sleep(10_000).await;
        ensure!(self.summary().await?.protection.is_none(), "replicated bodies make the promise");
        for _ in 0..3 {
            self.ledger.write_each_kind(&self.client()).await?;
        }
        for _ in 0..OLD_BODIES {
            self.ledger.write(&self.client(), Kind::Object(20_000)).await?;
        }
        for fact in [facts::CLASSES, AutomaticClasses::FACT] {
            gossip.publish(fact, own.facts.get(fact).cloned().unwrap_or_default());
        }
        self.sleep(5_000).await;
        self.await_margin(self.shape.promised, 0).await
    }

    /// Writes small objects and waits until some are packed, and then writes an object with a manifest.
    async fn write_rare_forms(&self) -> anyhow::Result<()> {
        let node = self.servers.all[0].gateway_nodes().pop().context("the server has no node")?;
        let bucket = node.registry().bucket(BUCKET).context("the bucket does not exist")?;
        for round in 0..20 {
            // A pack of 8+4 needs 18 of these bodies in one of 16 shards, or it would waste parity.
            let bodies = [40, 260][round / 10] * usize::from(round % 10 == 0);
            for _ in 0..bodies {
                self.ledger.write(&self.client(), Kind::Object(200_000)).await?;
            }
            self.sleep(600_000).await;
            if node.catalog.packs().packing_status(&bucket).await.packed != <_>::default() {
                return self.ledger.write(&self.client(), Kind::Manifest).await;
            }
        }
        bail!("nothing is packed: {:?}", node.catalog.packs().packing_status(&bucket).await)
    }

    async fn restart(&self, survivors: &[usize]) -> anyhow::Result<()> {
        let disks = usize::from(self.shape.disks);
        let count = |index| survivors.iter().filter(|disk| *disk / disks == index).count();
        let servers = || self.servers.all.iter().enumerate().filter(|(index, _)| count(*index) > 0);
        for (_, server) in servers() {
            server.crash();
            server.start()?;
        }
        for (index, server) in servers() {
            server.await_gateways(count(index), Duration::from_secs(60)).await?;
        }
        Ok(())
    }

    async fn summary(&self) -> anyhow::Result<StorageSummary> {
        let response = self.client().admin((Method::GET, "/v1/storage"), "").await?;
        let report: StorageReport = serde_json::from_slice(&response.body)?;
        report.summary.context("the status has no summary")
    }

    /// Returns a client of the first server that has the most working disks.
    fn client(&self) -> Client {
        let servers = self.servers.all[..].iter().rev();
        let working = |server: &&Arc<Server>| {
            let nodes = server.gateway_nodes();
            let has_power = |it: &&Arc<Node>| it.coordinator.replica().rows().stopped().is_none();
            nodes.iter().filter(has_power).count()
        };
        servers.max_by_key(working).unwrap_or(&self.servers.all[0]).client()
    }

    /// Returns the server and the number of a disk, which is numbered from 0 across all servers.
    fn locate(&self, disk: usize) -> (&Arc<Server>, usize) {
        let disks = usize::from(self.shape.disks);
        (&self.servers.all[disk / disks], disk % disks + 1)
    }

    fn set_mount(&self, disk: usize, mount: Mount) {
        let (server, number) = self.locate(disk);
        server.set_mount(number, mount);
    }

    async fn sleep(&self, millis: u64) {
        self.servers.cluster.world().time().sleep(Duration::from_millis(millis)).await;
    }
}
