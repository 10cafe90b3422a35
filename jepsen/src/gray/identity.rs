//! Nodes that start from a snapshot: a rollback of a node, and a clone beside its original.

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use quorate_base::env::Clock;
use quorate_network::client::Condition;

use super::machine::{VOLUMES, configure, configure_disks, restore, volumes};
use super::probes::{STREAMED_BYTES, body, served};
use super::status::ROUNDS_MIN;
use super::{POLL_INTERVAL, REACTION_TIMEOUT, Trial};
use crate::node_location::NodeLocation;
use crate::operator::node_name;
use crate::testbed::clients_address;

/// Number of locks that are taken between a snapshot and the rollback to it.
const LOCKS: usize = 20;

impl Trial<'_> {
    /// Makes the faulty node forget locks that a second replica has missed. Together, the two would
    /// form a majority that grants the locks again.
    pub(super) async fn roll_back(&mut self) -> anyhow::Result<u64> {
        let (victim, peer) = (self.victim, self.peer());
        self.testbed.cluster_mut().kill(peer)?;
        let snapshot = self.snapshot().await?;
        let take_locks = async || {
            let paths: Vec<String> = (0..LOCKS).map(|_| self.new_path()).collect();
            let won = self.try_locks(self.observer(), &paths).await;
            ensure!(won == LOCKS, "only {won} of {LOCKS} free locks were granted");
            Ok(paths)
        };
        let locks = self.eventually(take_locks).await?;
        let bodies = self.store_bodies_and_kill().await?;
        volumes(self.location(victim)).iter().try_for_each(|volume| restore(volume, &snapshot))?;
        let removed = self.count_missing(&bodies)?;
        [peer, victim]
            .into_iter()
            .try_for_each(|node| self.testbed.cluster_mut().start_node(node))?;
        let mut won_twice = 0;
        let stopped = async || {
            won_twice += self.try_locks(peer, &locks).await + self.try_locks(victim, &locks).await;
            ensure!(self.testbed.cluster().has_exited(victim), "the rolled-back node still runs");
            Ok(())
        };
        self.require(self.eventually(stopped).await);
        self.testbed.cluster_mut().kill(victim)?;
        let log = std::fs::read_to_string(self.location(victim).log())?;
        if !log.contains("rolled back") {
            self.violation("the node did not log that it was rolled back");
        }
        self.rebuild(victim).await?;
        won_twice += self.try_locks(victim, &locks).await;
        if won_twice > 0 {
            self.violation(&format!("{won_twice} of {LOCKS} locks were won twice"));
        }
        Ok(removed)
    }

    /// Creates each object through `node` unless it exists, and returns the number created.
    async fn try_locks(&self, node: usize, paths: &[String]) -> usize {
        let (client, s3) = (self.testbed.client(), self.location(node).s3);
        let attempts = paths
            .iter()
            .map(|path| client.put_if(s3, path, body(&self.new_path(), 0), Condition::Absent));
        join_all(attempts).await.into_iter().flat_map(served).count()
    }

    /// Starts a copy of the faulty node on the host of the clients. The copy must stop, and the
    /// original must keep serving.
    pub(super) async fn start_clone(&mut self) -> anyhow::Result<u64> {
        let snapshot = self.snapshot().await?;
        self.await_recovery().await?;
        let (home, data) =
            (self.testbed.folder().path().join("clone"), snapshot.path().join(VOLUMES[0]));
        let mut location = NodeLocation::at(clients_address(), home, data, Vec::new());
        let peers: Vec<String> =
            self.gateways().iter().map(|node| self.location(*node).peer.to_string()).collect();
        configure(&mut location, "NODE__NAME", &node_name(self.victim));
        configure(&mut location, "CLUSTER__PEERS", &peers.join(","));
        configure_disks(&mut location);
        let before = self.testbed.switch().datagrams_to_clients();
        let clone = self.testbed.cluster().start_outsider(location)?;
        let deadline = self.clock.monotonic() + REACTION_TIMEOUT;
        let mut rounds_without_clone = 0;
        while rounds_without_clone < ROUNDS_MIN && !self.testbed.cluster().has_exited(self.victim) {
            if self.clock.monotonic() > deadline {
                self.violation(&format!("the clone still runs after {REACTION_TIMEOUT:?}"));
                break;
            }
            rounds_without_clone += u32::from(clone.has_exited(1));
            self.probe_gateways().await;
            let original = self.probe(self.victim, STREAMED_BYTES).await;
            self.require(original.context("the original stopped serving"));
            self.clock.sleep(POLL_INTERVAL).await;
        }
        Ok(self.testbed.switch().datagrams_to_clients() - before)
    }
}
