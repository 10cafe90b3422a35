//! Shrinking a cluster below the width of an erasure code, which is the code's number of fragments.
//! The plan keeps its leaving nodes until all objects are re-encoded.
//!
//! # Invariant
//! A preference list must stay at least as long as the widest code that any bucket has used. This
//! limit is lifted only after every member has reported, for the current layout, that it does not
//! block the plan. Members that are abandoned or out need not report. All other steps of the plan continue
//! meanwhile, so that replicated data regains its redundancy without waiting for the re-encoding.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_base::reconfiguration::Reencoder;
use quorate_base::ring::Layout;
use quorate_base::types::{Code, NodeId, ReencodingProgress, SortedMap};
use quorate_cluster::membership::facts;

use super::service::{MemberProgress, Topology};

impl Topology {
    /// Makes plans wait for `reencoder`. Only the first call has an effect.
    pub fn rely_on_reencoder(&self, reencoder: Arc<dyn Reencoder>) {
        self.reencoder.get_or_init(|| reencoder);
    }

    /// Returns the widest code that any bucket has used, if `target` has too few storage nodes for
    /// it.
    fn code_too_wide_for(&self, target: &Layout) -> Option<Code> {
        let buckets = self.registry.buckets();
        let codes = buckets.iter().flat_map(|bucket| bucket.settings.codes.iter().copied());
        let widest = codes.max_by_key(|code| code.fragments());
        widest.filter(|code| code.fragments() > target.slots())
    }

    /// Returns this node's re-encoding progress. Pending hints also block the plan, because a
    /// hinted write may reference a wide extent that no replica has seen yet.
    pub(super) fn own_reencoding(&self, layout: &Layout) -> Option<ReencodingProgress> {
        let mut progress = self.reencoder.get()?.progress(layout);
        let is_awaited = |node: &NodeId| {
            layout.member(*node).is_some() && !layout.rebalance().lost.contains(node)
        };
        let has_hints = self.hints.stats().iter().any(|(node, it)| it.rows > 0 && is_awaited(node));
        if has_hints && layout.is_shrinking() && self.code_too_wide_for(layout.target()).is_some() {
            progress.blocks_plan = true;
            progress
                .waits
                .push("hinted writes must be delivered first; see 'quorate hints'".to_owned());
        }
        Some(progress)
    }

    /// Returns the length below which the next step must not shorten a preference list.
    pub(super) fn list_length_min(
        &self,
        layout: &Layout,
        responses: &SortedMap<NodeId, MemberProgress>,
    ) -> usize {
        let code = self.code_too_wide_for(layout.target()).filter(|_| layout.is_shrinking());
        let Some(code) = code else { return 0 };
        let is_finished = |node: NodeId| match responses.get(&node) {
            Some(MemberProgress { progress: Some(_), transfer, .. }) => {
                transfer.reencoding.as_ref().is_some_and(|progress| !progress.blocks_plan)
            }
            _ => layout.rebalance().lost.contains(&node) || layout.rebalance().is_out(node),
        };
        let may_shrink = layout.members().iter().all(|member| is_finished(member.node));
        if may_shrink { 0 } else { code.fragments() }
    }

    /// Returns the live nodes that publish `state` as their [`facts::REENCODING`].
    pub(super) fn reencoding_nodes(&self, state: &str) -> BTreeSet<NodeId> {
        let peers = self.membership.gossip().peers().into_iter();
        let found =
            peers.filter(|peer| peer.facts.get(facts::REENCODING).is_some_and(|it| it == state));
        found.map(|peer| peer.node).filter(|node| self.is_up(*node)).collect()
    }

    /// Returns whether the plan is waiting for an active re-encoding job. If so, the rate of
    /// partition moves does not predict the remaining time.
    pub(super) fn awaits_reencoding(&self) -> bool {
        !self.reencoding_nodes(facts::REENCODING_ACTIVE).is_empty()
    }

    /// Returns the re-encoding notes that `layout plan` shows.
    pub(super) fn reencoding_notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.reencoder.get().map(|reencoder| reencoder.notes(layout, target)).unwrap_or_default()
    }
}
