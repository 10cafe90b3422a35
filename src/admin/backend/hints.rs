//! The backend of `quorate hints`: the hinted writes that each node stores for unreachable
//! replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;

use crate::admin_api::{HintsReport, StoredHints};
use crate::backend::LocalNode;
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{ByteCount, NodeId, SortSmall, name_of};
use quorate_cluster::membership::Liveness;

/// Timeout for one node's report of its hints.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl dyn LocalNode {
    /// Queries every node for the hints that it stores, and lists the nodes that did not respond.
    pub(super) async fn hints_report(&self) -> HintsReport {
        let peers = self.membership.gossip().peers();
        let names = self.names();
        let name = |node: NodeId| name_of(&names, node);
        let liveness = |node: NodeId| {
            let peer = peers.iter().find(|peer| peer.node == node);
            peer.map_or(Liveness::Down, |peer| peer.liveness)
        };
        let now = self.clock.wall().0;
        // Include members that gossip no longer lists, so that the report shows their hints as
        // unknown.
        let layout = self.membership.holder().current();
        let members = layout.iter().flat_map(|layout| layout.members());
        let mut nodes: BTreeSet<NodeId> = members.map(|member| member.node).collect();
        // Skip non-members that are down: they may be former identities of nodes that lost their
        // data directories.
        let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
        nodes.extend(up.map(|peer| peer.node));
        let responses = join_all(nodes.into_iter().map(|node| async move {
            let clock = &*self.clock;
            let request = self.coordinator.hint_stats_of(node);
            let responses = timeout_at(clock, deadline_in(clock, RESPONSE_TIMEOUT), request).await;
            (node, responses.flatten())
        }));
        let (mut hints, mut unresponsive) = (Vec::new(), Vec::new());
        for (node, targets) in responses.await {
            let Some(targets) = targets else {
                unresponsive.push(name(node));
                continue;
            };
            hints.extend(targets.into_iter().map(|(target, stats)| StoredHints {
                kept_by: name(node),
                kept_for: name(target),
                liveness: liveness(target),
                rows: stats.rows,
                bytes: ByteCount(stats.bytes),
                oldest_seconds:
                    stats.oldest.map(|oldest| now.saturating_sub(oldest.millis()) / 1000),
                damaged: stats.damaged,
            }));
        }
        hints.sort_small_by(|a, b| (&a.kept_for, &a.kept_by).cmp(&(&b.kept_for, &b.kept_by)));
        HintsReport { hints, unheard: unresponsive }
    }
}
