//! Shrinking below the width of an erasure code: the plan keeps its leaving nodes until all objects are re-encoded.
//!
//! # Invariant
//! No preference list becomes shorter than a code that a bucket has used, unless every member that was not given up
//! reports, as of the current layout, that it does not block the plan. All other steps of the plan continue meanwhile,
//! so that replicated data regains its redundancy without waiting for the re-encoding.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::membership::facts;
use crate::ring::Layout;
use crate::types::{Code, NodeId, ReencodingProgress};

use super::service::{Answer, Topology};

/// The job that re-encodes stored objects, as plans see it.
pub trait Reencoder: Send + Sync {
    /// The work of this node, as of `layout`.
    fn progress(&self, layout: &Layout) -> ReencodingProgress;

    /// What a plan from `layout` to `target` means for erasure-coded objects.
    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String>;
}

impl Topology {
    /// Makes plans wait for `reencoder`. Only the first call has an effect.
    pub fn rely_on_reencoder(&self, reencoder: Arc<dyn Reencoder>) {
        self.reencoder.get_or_init(|| reencoder);
    }

    /// The widest code that any bucket has used, if `target` has too few storage nodes for it.
    fn code_too_wide_for(&self, target: &Layout) -> Option<Code> {
        let buckets = self.directory.buckets();
        let codes = buckets.iter().flat_map(|bucket| bucket.settings.codes.iter().copied());
        let widest = codes.max_by_key(|code| code.fragments());
        widest.filter(|code| code.fragments() > target.storage_nodes())
    }

    /// The re-encoding work of this node. A hinted write may name a wide extent that no replica has seen yet.
    pub(super) fn own_reencoding(&self, layout: &Layout) -> Option<ReencodingProgress> {
        let mut progress = self.reencoder.get()?.progress(layout);
        let is_awaited =
            |node: &NodeId| layout.member(*node).is_some() && !layout.course().lost.contains(node);
        let has_hints =
            self.hints.figures().iter().any(|(node, it)| it.rows > 0 && is_awaited(node));
        if has_hints && layout.is_shrinking() && self.code_too_wide_for(layout.target()).is_some() {
            progress.blocks_plan = true;
            progress.waits.push("hinted writes must be delivered first: quorate hints".to_owned());
        }
        Some(progress)
    }

    /// The length below which the next step must not shorten a preference list.
    pub(super) fn list_length_min(
        &self,
        layout: &Layout,
        answers: &BTreeMap<NodeId, Answer>,
    ) -> usize {
        let code = self.code_too_wide_for(layout.target()).filter(|_| layout.is_shrinking());
        let Some(code) = code else { return 0 };
        let is_finished = |node: NodeId| match answers.get(&node) {
            Some(Answer { told: Some(_), transfer }) => {
                transfer.reencoding.as_ref().is_some_and(|progress| !progress.blocks_plan)
            }
            _ => layout.course().lost.contains(&node),
        };
        let is_open = layout.members().iter().all(|member| is_finished(member.node));
        if is_open { 0 } else { code.fragments() }
    }

    /// The nodes that are up and whose re-encoding job is in that `state` of [`facts::REENCODING`].
    pub(super) fn reencoding_nodes(&self, state: &str) -> BTreeSet<NodeId> {
        let peers = self.membership.gossip().peers().into_iter();
        let found =
            peers.filter(|peer| peer.facts.get(facts::REENCODING).is_some_and(|it| it == state));
        found.map(|peer| peer.node).filter(|node| self.is_up(*node)).collect()
    }

    /// Whether the plan waits for a re-encoding job that makes progress. The rate of its partitions then predicts nothing.
    pub(super) fn awaits_reencoding(&self) -> bool {
        !self.reencoding_nodes(facts::REENCODING_ACTIVE).is_empty()
    }

    /// What `layout plan` shows about re-encoding.
    pub(super) fn reencoding_notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.reencoder.get().map(|reencoder| reencoder.notes(layout, target)).unwrap_or_default()
    }

    /// The danger of shrinking below the width of a code while a member is too old to re-encode objects.
    pub(super) fn reencoding_danger(
        &self,
        layout: &Layout,
        target: &Layout,
        lost: &BTreeSet<NodeId>,
    ) -> Option<String> {
        let shrinks = target.storage_nodes() < layout.storage_nodes();
        let code = self.code_too_wide_for(target).filter(|_| shrinks)?;
        let old = self.membership.gossip().peers().into_iter().find(|peer| {
            (layout.member(peer.node).is_some() || target.member(peer.node).is_some())
                && !lost.contains(&peer.node)
                && peer.facts.contains_key(facts::ZONE)
                && !peer.facts.contains_key(facts::ZONE_UNSAFE)
        })?;
        Some(format!(
            "objects stored as {code} need {} storage nodes, {} would remain, and node {} runs a release that \
             cannot re-encode them, so they could be lost. Upgrade all nodes first",
            code.fragments(),
            target.storage_nodes(),
            self.name(old.node)
        ))
    }
}
