//! The backend of `quorate hints`: the hinted writes that each node stores for unreachable
//! replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;

use crate::admin::{HintsReport, KeptHints};
use crate::env::{deadline_in, timeout_at};
use crate::membership::Liveness;
use crate::node::start::Node;
use crate::types::{ByteCount, NodeId, name_of};

/// Timeout for one node's report of its hints.
const ANSWER_MAX: Duration = Duration::from_secs(1);

impl Node {
    /// Queries every node for the hints that it stores, and lists the nodes that did not respond.
    pub(super) async fn hints_report(&self) -> HintsReport {
        let peers = self.membership.gossip().peers();
        let names = self.names();
        let name = |node: NodeId| name_of(&names, node);
        let liveness = |node: NodeId| {
            let peer = peers.iter().find(|peer| peer.node == node);
            peer.map_or(Liveness::Down, |peer| peer.liveness)
        };
        let now = self.seams.clock.wall().0;
        // Include members that gossip no longer lists, so that the report shows their hints as
        // unknown.
        let layout = self.membership.holder().current();
        let members = layout.iter().flat_map(|layout| layout.members());
        let mut keepers: BTreeSet<NodeId> = members.map(|member| member.node).collect();
        // Skip non-members that are down: they may be former identities of nodes that lost their
        // data directories.
        let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
        keepers.extend(up.map(|peer| peer.node));
        let told = join_all(keepers.into_iter().map(|keeper| async move {
            let clock = &*self.seams.clock;
            let asked = self.coordinator.kept_by(keeper);
            let told = timeout_at(clock, deadline_in(clock, ANSWER_MAX), asked).await;
            (keeper, told.flatten())
        }));
        let (mut hints, mut unheard) = (Vec::new(), Vec::new());
        for (keeper, owners) in told.await {
            let Some(owners) = owners else {
                unheard.push(name(keeper));
                continue;
            };
            hints.extend(owners.into_iter().map(|(owner, figures)| KeptHints {
                kept_by: name(keeper),
                kept_for: name(owner),
                liveness: liveness(owner),
                rows: figures.rows,
                bytes: ByteCount(figures.bytes),
                oldest_seconds:
                    figures.oldest.map(|oldest| now.saturating_sub(oldest.millis()) / 1000),
                damaged: figures.damaged,
            }));
        }
        hints.sort_by(|a, b| (&a.kept_for, &a.kept_by).cmp(&(&b.kept_for, &b.kept_by)));
        HintsReport { hints, unheard }
    }
}
