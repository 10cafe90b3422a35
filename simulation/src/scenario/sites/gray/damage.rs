//! Machines that lose acknowledged data without any error (I18). The simulator searches the segment
//! files for the bytes of known objects, so the judgement does not rely on any index of a node.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::{join, join_all};
use http::{Method, StatusCode};

use quorate_base::env::deadline_in;
use quorate_base::types::{Key, NodeId};
use quorate_cluster::membership::find_original;
use quorate_cluster::tables::{ReplicaSet, RowKey, TableId};
use quorate_network::client::s3::S3Request;
use quorate_registry::routing_of;

use super::requests::{STRONG, require};
use super::status::RECOVERY_TIMEOUT;
use super::{GrayFailure, GrayRound};
use crate::clock::SimClock;
use crate::faults::pick;
use crate::scenario::sites::features::Feature;
use crate::tasks::SimTasks;
use crate::world::World;

const REPLICAS: usize = 3;
/// The time within which a started node must have told its peers about its damage.
const REPORT_SECONDS: u64 = 5;

/// Returns a body that is stored as one chunk.
fn body_of(key: &str) -> String {
    format!("<{}>", key.repeat(200))
}

fn position_of(body: &str, file: &[u8]) -> Option<usize> {
    file.windows(body.len()).position(|it| it[0] == b'<' && it == body.as_bytes())
}

impl GrayRound<'_> {
    /// Returns the members whose files contain the body of `key`.
    fn holders(&self, key: &str) -> Vec<NodeId> {
        let (body, mut members) = (body_of(key), self.cluster.members());
        members.retain(|node| {
            let files = self.cluster.segment_files(*node);
            files.iter().rev().any(|(disk, name)| position_of(&body, &disk.bytes(name)).is_some())
        });
        members
    }

    /// Writes objects until the victim stores three of them, and returns the keys of those.
    async fn write_samples(&self) -> anyhow::Result<Vec<String>> {
        let mut keys = Vec::new();
        for number in 0..60 {
            let key = self.key(&format!("sample-{number}"));
            let put = S3Request::new(Method::PUT, &key).bytes(body_of(&key));
            require("a PUT", self.send(self.healthy[0], STRONG, put).await)?;
            self.run.pause(self.seed, 100..200).await;
            keys.extend(self.holders(&key).contains(&self.victim).then_some(key));
            if keys.len() == 3 {
                return Ok(keys);
            }
        }
        bail!("I1: a healthy node stores only {keys:?} of 60 objects")
    }

    pub(super) async fn damage_files(&self, failure: GrayFailure) -> anyhow::Result<()> {
        let snapshot = self.cluster.snapshot(self.victim).context("no such machine")?;
        let keys = self.write_samples().await?;
        self.cluster.crash(self.victim);
        for (disk, name) in self.cluster.segment_files(self.victim) {
            match (failure, position_of(&body_of(&keys[0]), &disk.bytes(&name))) {
                (GrayFailure::MissingFile, Some(_)) => disk.lose(&name),
                (GrayFailure::TruncatedFile, Some(at)) => {
                    disk.cut(&name, pick(self.seed.of("length"), &[0, at / 2, at + 100]));
                }
                _ => {}
            }
        }
        if failure == GrayFailure::StaleDisk {
            self.cluster.roll_back_volume(self.victim, self.data_volume(), &snapshot);
        }
        self.cluster.start(self.victim);
        self.under_load(self.await_repair(&keys)).await?;
        for key in &keys {
            let read = self.send(self.healthy[0], STRONG, S3Request::new(Method::GET, key)).await;
            ensure!(require("a GET", read)?.body == body_of(key), "I5: {key} has other data");
        }
        Ok(())
    }

    /// Waits until the disks hold all copies again, and checks that the site admits the gap so long.
    async fn await_repair(&self, keys: &[String]) -> anyhow::Result<()> {
        // Only one fragment of an erasure-coded pack contains a body literally.
        let may_be_coded = self.run.features.has(Feature::Packing) && self.run.plan.code.is_some();
        let deadline = self.run.now() + RECOVERY_TIMEOUT;
        self.sleep(REPORT_SECONDS).await;
        loop {
            let (findings, stop) =
                (self.findings().await?, self.stop_report(self.healthy[1]).await?);
            let degraded = keys.iter().find(|key| self.holders(key).len() < REPLICAS);
            let Some(key) = degraded else { return Ok(()) };
            if may_be_coded && self.is_coded(key).await? {
                return Ok(());
            }
            ensure!(
                !findings.is_empty(),
                "I18: the disks lack a copy of {key}, but the status is OK"
            );
            ensure!(
                !stop.is_ok,
                "I18: the disks lack a copy of {key}, but {:?} may stop",
                stop.nodes
            );
            ensure!(self.run.now() < deadline, "I18: {key} is not repaired: {findings:?}");
            self.sleep(2).await;
        }
    }

    async fn is_coded(&self, key: &str) -> anyhow::Result<bool> {
        let node = self.cluster.node(self.healthy[0]).context("a healthy node is down")?;
        let bucket = node.registry().bucket(&self.bucket(STRONG)).context("no bucket")?;
        let body =
            Box::pin(node.catalog.body_placement(&bucket, &Key::new(key.to_owned())?)).await?;
        Ok(body.extents.iter().any(|it| it.extent.code.is_some()))
    }

    /// Returns keys of which the victim is a replica. Otherwise its rollback might lose nothing.
    fn locks_on_victim(&self, via: NodeId) -> anyhow::Result<Vec<String>> {
        let node = self.cluster.node(via).context("the witness is down")?;
        let bucket = node.registry().bucket(&self.bucket(STRONG)).context("no such bucket")?;
        let layout = node.coordinator.layout()?;
        let is_on_victim = |name: &String| {
            Key::new(name.clone()).is_ok_and(|key| {
                let (routing, sort) = (routing_of(&bucket, &key), name.clone().into());
                let partition =
                    RowKey { table: TableId::Objects, routing, sort }.partition(&layout);
                ReplicaSet::of(&layout, partition).is_owner(self.victim, REPLICAS)
            })
        };
        let names = (0..1_000).map(|it| self.key(&format!("lock-{it}")));
        Ok(names.filter(is_on_victim).take(8).collect())
    }

    /// Takes locks, makes the victim forget them, and tries to take them again.
    pub(super) async fn roll_back(&self) -> anyhow::Result<()> {
        let [witness, absent] = self.healthy;
        if self.seed.of("absent").happens(600) {
            // Two replicas are now faulty, so requests may fail, but they must not be wrong.
            self.run.ledger.borrow_mut().calm_since = None;
            self.cluster.crash(absent);
            self.sleep(3).await;
        }
        let snapshot = self.cluster.snapshot(self.victim).context("no such machine")?;
        let locks = self.locks_on_victim(witness)?;
        self.run.note(&format!("the locks are {}", locks.join(", ")));
        let take = |key: &str, owner: &'static str| {
            S3Request::new(Method::PUT, key).header("if-none-match", "*").bytes(owner)
        };
        for key in &locks {
            require("a lock", self.send(witness, STRONG, take(key, "first")).await)?;
        }
        self.sleep(pick(self.seed.of("length"), &[0, 0, 2, 15])).await;
        self.cluster.roll_back(self.victim, &snapshot);
        self.site.start();
        let steal = async |(number, key): (u64, &String)| {
            self.run.pause(self.seed.with(number), 0..4_000).await;
            let gateway = pick(self.seed.with(number), &[absent, self.victim]);
            let response = self.send(gateway, STRONG, take(key, "second")).await;
            ensure!(
                !response.is_ok_and(|it| it.status == StatusCode::OK),
                "I2: {key} was won twice"
            );
            Ok(())
        };
        let (thefts, rebuilt) = join(join_all((0..).zip(&locks).map(steal)), self.rebuild()).await;
        thefts.into_iter().chain([rebuilt]).collect::<anyhow::Result<()>>()?;
        self.await_approval().await?;
        for key in &locks {
            let read = self.send(self.victim, STRONG, S3Request::new(Method::GET, key)).await;
            ensure!(require("a GET", read)?.body == "first", "I2: {key} has another owner");
        }
        Ok(())
    }

    /// Searches for the victim from a new machine, as its clone does under a temporary node ID.
    pub(super) async fn start_clone(&self) -> anyhow::Result<()> {
        let (world, clone) = (self.cluster.world(), World::node_id(u8::MAX));
        let (network, members) = (world.network(), self.cluster.members());
        let mut peers = network.addresses();
        peers.retain(|it| members.contains(&it.0));
        let original = *peers.iter().find(|it| it.0 == self.victim).context("no such machine")?;
        let clock = SimClock::boot(world.wall(self.victim).context("no such machine")?);
        network.place(clone, ([10, 0, 1, 1], original.1.port()).into());
        let transport = network.boot(clone, &clock, &SimTasks::new(self.seed, Duration::ZERO));
        let unreachable = pick(self.seed.of("unreachable"), &[self.victim, self.healthy[0]]);
        network.cut(clone, unreachable);
        // The original must keep serving its clients.
        self.run.ledger.borrow_mut().faulty = None;
        self.under_load(async {
            let (peers, deadline) = (
                peers.iter().map(|it| it.1).collect(),
                deadline_in(&clock, Duration::from_secs(2)),
            );
            let found = find_original(&*transport, original, peers, deadline).await;
            network.heal(clone, unreachable);
            network.stop(clone);
            ensure!(found == Some(original.1), "I17: a clone would start beside its original");
            Ok(())
        })
        .await
    }

    /// Waits until the victim demands a rebuild, and follows its instructions.
    async fn rebuild(&self) -> anyhow::Result<()> {
        let is_detected = async || {
            let verdict = self
                .cluster
                .node(self.victim)
                .and_then(|it| it.membership.verdict().borrow().clone());
            verdict.context("I18: the rollback is not detected")
        };
        self.run.deployment.eventually(Duration::from_secs(30), is_detected).await?;
        self.cluster.wipe(self.victim)?;
        self.sleep(3).await;
        self.cluster.start(self.victim);
        self.run.count("rebuilds");
        Ok(())
    }
}
