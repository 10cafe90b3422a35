//! The safety rules of the protocol, one function per decision. The model in
//! `tests/consensus_model/` replaces each rule with a faulty one and checks that it detects the
//! fault. The exception is [`Rules::acknowledges_again`], which affects only liveness.
//!
//! Rule numbers refer to `docs/internals/paxos.md`. R1 to R14 cover retried writes, and take
//! precedence where they differ from the other rules. The protocol is based on Rystsov, "CASPaxos:
//! Replicated State Machines without logs" (2018), and Lamport, "Paxos Made Simple" (2001).

use std::collections::BTreeSet;

use crate::causality::HybridTime;
use crate::types::NodeId;

use super::acceptor::{PartitionVoteState, VoteMemory};
use super::ballot::Ballot;
use super::cell::Lineage;
use super::history::{BallotLookup, HistoryCoverage};
use super::voter_config::{VoterConfig, VoterConfigNumber, majority};

/// The maximum number of operations in a value's lineage.
pub const LINEAGE_LENGTH_MAX: usize = 8;
/// The maximum number of entries in an acceptor's history.
pub const HISTORY_LENGTH_MAX: usize = 32;
/// The retention time of an acceptor's history, in milliseconds. It exceeds the lifetime of any
/// request.
pub const HISTORY_RETENTION_MILLIS: u64 = 60_000;

/// An acceptor's ballots at the time when a request arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptorBallots {
    /// The highest promised ballot.
    pub promised: Ballot,
    /// The highest accepted ballot, or [`Ballot::NONE`].
    pub accepted: Ballot,
}

/// The evidence about a write's earlier attempts, once a majority has promised its next ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptEvidence {
    /// The value with the highest ballot among the promises includes the write.
    pub in_highest: bool,
    /// A majority accepted a value that includes the write in a single round. The value may have
    /// been replaced since.
    pub chosen: bool,
    /// Each earlier attempt is denied by a majority.
    pub denied: bool,
    /// The evidence does not rule out that a majority accepted the write in another operation's
    /// round.
    pub adopted: bool,
}

/// The outcome of a write's earlier attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The write took effect, and later writes have replaced it.
    Applied,
    /// The latest value includes the write, which takes effect once a majority holds that value.
    Adopted,
    /// The write did not take effect and never will, so it is safe to send again.
    NotApplied,
    /// The evidence is inconclusive.
    Unclear,
}

/// The kind of an operation, which determines its retry rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationKind {
    /// A read, which changes nothing.
    Read,
    /// An unconditional write.
    Write,
    /// A write that depends on the current value.
    Change,
}

/// The protocol rules. The default methods are the production rules, and the model overrides one at
/// a time.
pub trait Rules {
    /// Returns whether `ballot` may be promised. It must exceed every promised and accepted ballot
    /// (rule 3).
    fn may_promise(&self, ballot: Ballot, position: AcceptorBallots) -> bool {
        ballot > position.promised && ballot > position.accepted
    }

    /// Returns whether `ballot` may be accepted. It must not break a promise or replace a later
    /// value, even if it comes from anti-entropy (rules 3 and 10).
    fn may_accept(&self, ballot: Ballot, position: AcceptorBallots) -> bool {
        ballot >= position.promised && ballot >= position.accepted
    }

    /// Returns whether an accept duplicates the accepted ballot. A duplicate is acknowledged again,
    /// even after a later promise (R5).
    fn acknowledges_again(&self, ballot: Ballot, accepted: Option<Ballot>) -> bool {
        accepted == Some(ballot)
    }

    /// Returns whether `ballot` is at or below the fence or the purge watermark. This applies to
    /// every key, including keys without a record (rule 11 and R9).
    fn is_fenced(&self, ballot: Ballot, partition_state: &PartitionVoteState) -> bool {
        ballot.time <= partition_state.fence.max(partition_state.purged)
    }

    /// Returns whether the request is for the acceptor's current voter configuration. An acceptor
    /// votes in no other configuration (rule 12).
    fn serves(&self, own: VoterConfigNumber, requested: VoterConfigNumber) -> bool {
        own == requested
    }

    /// Returns whether the acceptor may vote. It must not vote if it may have lost Paxos state
    /// (rule 9).
    fn votes(&self, memory: VoteMemory) -> bool {
        memory == VoteMemory::Whole
    }

    /// Returns whether a non-voting node keeps replaced values in its history. It must not, because
    /// it could later report them as votes and make a write without a majority appear applied (rule
    /// 9).
    fn remembers_without_vote(&self) -> bool {
        false
    }

    /// Returns whether the fence applies to a non-voting node. It does not, because the node must
    /// be able to recover values that were decided below the fence (rule 9).
    fn fences_without_vote(&self) -> bool {
        false
    }

    /// Returns whether a non-voting node rejects values below a promise that it has merged. It
    /// must, because that promise binds the node once it votes.
    fn promises_without_vote(&self) -> bool {
        true
    }

    /// Returns whether the acceptor may deny having accepted a ballot. Its history must cover the
    /// ballot and must not contain it (R3).
    fn denies(&self, lookup: BallotLookup) -> bool {
        let BallotLookup { present, past, dropped } = lookup;
        !present && !past && !dropped
    }

    /// Returns whether the acceptor may claim to have reported every round in which it accepted a
    /// write. Its history must be complete (R3).
    fn vouches(&self, coverage: HistoryCoverage) -> bool {
        coverage == HistoryCoverage::Whole
    }

    /// Returns whether an operation's absence from `lineage` proves that the value does not include
    /// it (R3).
    fn is_clear(&self, lineage: &Lineage, first: Ballot) -> bool {
        lineage.is_conclusive_for(first)
    }

    /// Returns the maximum number of operations in a value's lineage.
    fn lineage_bound(&self) -> usize {
        LINEAGE_LENGTH_MAX
    }

    /// Returns the maximum length of an acceptor's history, and the time up to which entries
    /// expire, given the latest accepted ballot.
    fn trail_bounds(&self, latest: Ballot) -> (usize, HybridTime) {
        let horizon = latest.time.millis().saturating_sub(HISTORY_RETENTION_MILLIS);
        (HISTORY_LENGTH_MAX, HybridTime::from_millis(horizon))
    }

    /// Returns whether `nodes` form a quorum for a prepare, an accept or a fast read (rules 5 and
    /// 12).
    fn are_enough(&self, config: &VoterConfig, nodes: &BTreeSet<NodeId>) -> bool {
        config.is_majority(nodes)
    }

    /// Returns whether the value at ballot `one` takes precedence over the value at `other` as the
    /// base of a round (rule 3).
    fn outranks(&self, one: Option<Ballot>, other: Option<Ballot>) -> bool {
        one > other
    }

    /// Returns whether a failed condition may be reported directly from the promises. A failed
    /// condition is a read, so a majority must hold the highest value. Otherwise, the value must be
    /// written back first (rule 6).
    fn may_tell_mismatch(&self, config: &VoterConfig, holders: &BTreeSet<NodeId>) -> bool {
        config.is_majority(holders)
    }

    /// Returns whether a new object version (R7) or a retry after a possible tie (R3) may build on the
    /// base value. A majority must hold that value. Otherwise, it must be written back first.
    fn may_keep(&self, config: &VoterConfig, holders: &BTreeSet<NodeId>) -> bool {
        config.is_majority(holders)
    }

    /// Returns whether a value may be offered, given the nodes that have promised and hold its base.
    /// Any further voter must complete a majority (rule 15).
    fn may_offer(&self, config: &VoterConfig, holders: &BTreeSet<NodeId>) -> bool {
        config.members().intersection(holders).count() + 1 >= majority(config.members().len())
    }

    /// Returns whether an acceptor whose value has the ballot `held` completes the majority of
    /// promises for an offer. It must vote, and it must hold exactly the base (rule 15 and R7).
    fn confirms_offer(
        &self,
        memory: VoteMemory,
        held: Option<Ballot>,
        base: Option<Ballot>,
    ) -> bool {
        self.votes(memory) && held == base
    }

    /// Returns whether an offered value may be sent as an ordinary accept. Only an acceptance
    /// proves that a majority has promised and reported the base (rule 15).
    fn is_offer_confirmed(&self, acceptances: usize) -> bool {
        acceptances > 0
    }

    /// Returns whether an attempt provably had no effect, because no voter stored it or ever will
    /// (R2). The nodes in `denied` never accepted it and never will. The nodes in `untouched` did
    /// not store the single request sent to them.
    fn never_was(
        &self,
        config: &VoterConfig,
        denied: &BTreeSet<NodeId>,
        untouched: &BTreeSet<NodeId>,
    ) -> bool {
        config.is_everybody(&denied.union(untouched).copied().collect())
    }

    /// Returns whether an operation may be retried after its attempts were proven not to have taken
    /// effect. Reads and unconditional writes may be retried. A write that depends on the current
    /// value is reported as not applied instead (R4).
    fn may_try_again(&self, kind: OperationKind) -> bool {
        kind != OperationKind::Change
    }

    /// Returns whether a round's value can never be chosen, given that `nodes` never accepted it
    /// and never will (R3). Requiring a majority would leave a tie open even if all voters respond.
    fn rule_out(&self, config: &VoterConfig, nodes: &BTreeSet<NodeId>) -> bool {
        config.is_blocked_by(nodes)
    }

    /// Returns whether a round's value was chosen, given that `nodes` accepted it at some point
    /// (R3).
    fn was_chosen(&self, config: &VoterConfig, nodes: &BTreeSet<NodeId>) -> bool {
        config.is_majority(nodes)
    }

    /// Returns whether a failed change may be reported as not applied without another round (R4).
    ///
    /// A minority may still hold the change, and a later round could build on it. Two conditions
    /// together rule that out. First, `base_ballot` is later than `last_attempt`, the change's last
    /// ballot. Second, `holders`, the nodes that accepted `base_ballot`, are a majority. Otherwise,
    /// the base value must be written back first.
    fn is_buried(
        &self,
        config: &VoterConfig,
        holders: &BTreeSet<NodeId>,
        last_attempt: Option<Ballot>,
        base_ballot: Option<Ballot>,
    ) -> bool {
        base_ballot > last_attempt && config.is_majority(holders)
    }

    /// Returns whether the latest value proves that a write that it lacks was never chosen. Every
    /// value after a chosen one derives from it, unless a blind write intervenes (R11).
    fn is_bypassed(&self, latest: &Lineage, first: Ballot) -> bool {
        !latest.may_start_blindly_after(first)
    }

    /// Returns whether an unconditional write may count as applied and overwritten, once a majority
    /// holds the latest value. No ballot from the time of `horizon` onward was chosen before the
    /// write began, so the write can be ordered directly before such an unconditional write (R12).
    fn is_overwritten(&self, latest: &Lineage, horizon: Ballot) -> bool {
        latest.has_write_since(horizon)
    }

    /// Returns whether a promise with the value at `held` counts for the withdrawal of a write that
    /// was first sent at `first`. Only older values prove in any bucket epoch that the write was
    /// never chosen (R14).
    fn helps_withdrawal(&self, held: Option<Ballot>, first: Ballot) -> bool {
        held < Some(first)
    }

    /// Determines whether an earlier attempt took effect (R3).
    fn judge(&self, evidence: AttemptEvidence) -> Verdict {
        match evidence {
            // Check this case first. The current value may carry the version of an earlier attempt,
            // and the client must receive exactly that version.
            AttemptEvidence { in_highest: true, .. } => Verdict::Adopted,
            AttemptEvidence { chosen: true, .. } => Verdict::Applied,
            AttemptEvidence { denied: true, adopted: false, .. } => Verdict::NotApplied,
            _ => Verdict::Unclear,
        }
    }

    /// Returns whether the outcome is unknown. A write that was sent but not acknowledged is never
    /// reported as failed (rule 7).
    fn is_uncertain(&self, attempts: usize) -> bool {
        attempts > 0
    }
}

/// The production rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ProductionRules;

impl Rules for ProductionRules {}
