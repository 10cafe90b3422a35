//! Membership changes that name a server, and therefore apply to all its disks.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_base::env::deadline_in;
use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_cluster::membership::{PeerState, facts};
use quorate_macros::boxed;

use super::plan::{StageRequest, StagedChange, has_startup_facts};
use super::proposal::TopologyError;
use super::service::Topology;

/// The time to wait for a new node to appear in gossip. Slow gossip extends it.
const NEW_NODE_TIMEOUT: Duration = Duration::from_secs(5);
const NEW_NODE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of gossip rounds without a further disk after which a new server counts as complete.
const SERVER_SETTLE_ROUNDS: u32 = 4;

impl Topology {
    /// Waits briefly for the nodes to add, because a node that just started takes a moment to
    /// appear in gossip.
    #[boxed]
    pub async fn await_joining_nodes(&self, request: &StageRequest) {
        let clock = &self.coordinator.context().clock;
        let settle_time = self.membership.gossip().round_interval() * SERVER_SETTLE_ROUNDS;
        let until = deadline_in(&**clock, NEW_NODE_TIMEOUT.max(settle_time * 3));
        let names = request.wishes.iter().filter_map(|requested| match requested {
            StagedChange::Add { node } | StagedChange::Replace { by: node, .. } => Some(node),
            StagedChange::Remove { .. } | StagedChange::Set { .. } => None,
        });
        let names: Vec<&String> = names.collect();
        let mut seen = 0;
        while clock.monotonic() < until {
            let disks: usize = names.iter().map(|name| self.running_disks(name).len()).sum();
            if std::mem::replace(&mut seen, disks) != disks {
                clock.sleep(settle_time).await;
            } else if names.iter().all(|name| self.is_running(name)) {
                return;
            } else {
                clock.sleep(NEW_NODE_POLL_INTERVAL).await;
            }
        }
    }

    fn is_running(&self, name: &str) -> bool {
        self.peer(name).is_ok() || !self.running_disks(name).is_empty()
    }

    fn running_disks(&self, server: &str) -> Vec<NodeId> {
        let is_of_server = |peer: &&PeerState| {
            has_startup_facts(peer) && peer.facts.get(facts::SERVER).is_some_and(|it| it == server)
        };
        self.membership.gossip().peers().iter().filter(is_of_server).map(|it| it.node).collect()
    }

    /// Returns the changes of single nodes that carry out `change`. The name of a node takes
    /// precedence over the name of a server.
    pub(super) fn node_changes(
        &self,
        layout: &Layout,
        change: &StagedChange,
    ) -> Result<Vec<StagedChange>, TopologyError> {
        let removals = |name: &str| -> Vec<StagedChange> {
            let members = self.member_names(layout, name).into_iter();
            members.map(|node| StagedChange::Remove { node }).collect()
        };
        Ok(match change {
            StagedChange::Add { node } => self.additions(layout, node)?,
            StagedChange::Remove { node } => removals(node),
            StagedChange::Replace { by, .. }
                if !layout.has_servers() && self.running_disks(by).is_empty() =>
            {
                vec![change.clone()]
            }
            // The removal comes first, because the new node may have the name of the old one.
            StagedChange::Replace { node, by } => {
                [removals(node), self.additions(layout, by)?].concat()
            }
            StagedChange::Set { node, capacity, zone } => {
                let set =
                    |node| StagedChange::Set { node, capacity: *capacity, zone: zone.clone() };
                self.member_names(layout, node).into_iter().map(set).collect()
            }
        })
    }

    /// Returns the IDs of the members of the server `name`, or otherwise the name itself.
    pub(super) fn member_names(&self, layout: &Layout, name: &str) -> Vec<String> {
        let disks = layout.members().iter().filter(|member| member.server() == Some(name));
        let disks: Vec<String> = disks.map(|member| member.node.to_string()).collect();
        match disks.is_empty() || self.member(layout.members(), name).is_ok() {
            true => vec![name.to_owned()],
            false => disks,
        }
    }

    fn additions(&self, layout: &Layout, name: &str) -> Result<Vec<StagedChange>, TopologyError> {
        let (target, peer) = (layout.target(), self.peer(name).ok());
        let server = peer.as_ref().and_then(|it| it.facts.get(facts::SERVER));
        let disks = self.running_disks(server.map_or(name, String::as_str));
        let mut changes = Vec::new();
        if peer.is_some() || disks.is_empty() {
            changes.push(StagedChange::Add { node: name.to_owned() });
        } else {
            let mut waiting = disks.clone();
            waiting.retain(|node| target.member(*node).is_none());
            waiting.sort_by_cached_key(|node| self.name(*node));
            changes.extend(waiting.iter().map(|it| StagedChange::Add { node: it.to_string() }));
        }
        // A member that joined before it named its server would count as a server of its own.
        let unassigned = disks.iter().filter_map(|node| target.member(*node));
        changes.extend(unassigned.filter(|it| it.server().is_none()).map(|member| {
            StagedChange::Set { node: member.node.to_string(), capacity: None, zone: None }
        }));
        if changes.is_empty() {
            let reason = format!("all running disks of server {name} are already members");
            return Err(TopologyError::Refused(reason));
        }
        Ok(changes)
    }

    /// Returns the disks that were replaced and rebuilt after they were marked out. They need not
    /// prove for `repair.in_after` that they stay up, because the faulty hardware is gone.
    pub(super) fn replaced_disks(&self, layout: &Layout) -> BTreeSet<NodeId> {
        let is_replaced = |peer: &PeerState| {
            let out = layout.rebalance().healing.out.get(&peer.node)?;
            layout.member(peer.node)?.server()?;
            // Only a process that has run a rebuild publishes its progress.
            let is_rebuilt = peer.facts.get(facts::REBUILDING)?.is_empty();
            let started: u64 = peer.facts.get("started")?.parse().ok()?;
            Some(is_rebuilt && started > out.since && peer.facts.get(facts::VOTES)? == "yes")
        };
        let peers = self.membership.gossip().peers().into_iter();
        peers.filter(|peer| is_replaced(peer) == Some(true)).map(|peer| peer.node).collect()
    }
}
