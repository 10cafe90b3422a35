//! The backend of `quorate disk replace`: the risks of rebuilding a member, and the progress of its
//! rebuild up to full redundancy.

use std::collections::BTreeSet;

use crate::admin_api::{AdminError, ClusterStatus, RebuildState, ServerDiskState};
use crate::backend::published::ability;
use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_cluster::membership::{Liveness, PeerState, facts};

use super::control::AdminBackend;
use super::health::availability::NodeAbility;
use super::health::node_checks::abbreviated_list;

/// The health findings that no rebuild resolves.
const LOSS_CODES: [&str; 3] = ["DATA_LOST", "OBJECTS_LOST", "WRITES_POSSIBLY_LOST"];

/// Returns the step of its rebuild that a node has not yet reported as finished.
fn unfinished_step(peer: Option<&PeerState>) -> Option<String> {
    let fact = |name: &str| Some(peer?.facts.get(name)?.as_str());
    match (fact(facts::REBUILDING).unwrap_or_default(), fact(facts::VOTES)) {
        (_, None) | ("0/0", _) => Some("the node has not started its rebuild".to_owned()),
        ("", Some("yes")) => None,
        ("", _) => Some("the node is regaining its vote".to_owned()),
        (progress, _) => Some(format!("{progress} partitions are restored")),
    }
}

impl AdminBackend {
    pub(super) async fn rebuild_state(&self, name: &str) -> Result<RebuildState, AdminError> {
        let node = self.member_to_rebuild(name)?;
        let (layout, peers) = (self.node.current_layout()?, self.node.peers());
        let peer = peers.iter().find(|it| it.node == node && it.liveness == Liveness::Up);
        let others = layout.members().iter().map(|it| it.node).filter(|it| *it != node);
        let gone = self.missing_local_disks();
        let is_down = |it: &NodeId| gone.contains(it) || ability(&peers, *it) == NodeAbility::Down;
        let down: BTreeSet<NodeId> = others.filter(is_down).collect();
        let waits_for = unfinished_step(peer);
        let mut state = RebuildState {
            boot: peer.map(|it| it.boot),
            is_in_progress: peer.is_some_and(|it| it.facts.contains_key(facts::REBUILDING))
                && (waits_for.is_some() || layout.rebalance().is_out(node)),
            is_provisional: !self.node.topology.view(&layout).unverified.is_empty()
                && !self.node.repair.progress().paused,
            dangers: self.node.topology.rebuild_losses(&layout, node, &down),
            waits_for,
            obstacle: None,
        };
        if self.node.registry.unready_locally().is_some() {
            let danger = "the list of buckets is not current, so any bucket may lose data";
            state.dangers.push(danger.to_owned());
        }
        if !down.is_empty() {
            let names = abbreviated_list(&self.node.sorted_names(&down));
            state.obstacle = Some(format!("these members must be started or replaced: {names}"));
        } else if state.waits_for.is_none() {
            let status = self.node.status(self.default_level).await;
            let mut findings = status.health.findings.iter();
            let loss = findings.find(|it| LOSS_CODES.contains(&it.code.as_str()));
            state.obstacle = loss.map(|it| it.summary.clone());
            state.waits_for = self.missing_redundancy(&layout, node, &status);
        }
        Ok(state)
    }

    /// Returns the members whose disks this server has lost. Gossip reports them seconds later.
    fn missing_local_disks(&self) -> BTreeSet<NodeId> {
        let running = [ServerDiskState::Ready, ServerDiskState::Unready];
        let disks = self.node.server_report().unwrap_or_default().disks.into_iter();
        let missing = disks.filter(|disk| !running.contains(&disk.state));
        missing.filter_map(|disk| self.member_to_rebuild(&disk.node).ok()).collect()
    }

    /// Returns the reason why redundancy is not complete although `node` is rebuilt.
    fn missing_redundancy(
        &self,
        layout: &Layout,
        node: NodeId,
        status: &ClusterStatus,
    ) -> Option<String> {
        if layout.rebalance().is_out(node) {
            return Some("the node has not been taken back in; see 'quorate node list'".to_owned());
        }
        if let Some(plan) = self.node.topology.progress(layout) {
            return Some(format!("{}/{} partitions have moved", plan.done, plan.partitions));
        }
        let codes = ["REBUILDING", "NO_VOTE", "OBJECTS_DEGRADED", "OBJECTS_UNREADABLE"];
        let mut findings = status.health.findings.iter();
        findings.find(|it| codes.contains(&it.code.as_str())).map(|it| it.summary.clone())
    }
}
