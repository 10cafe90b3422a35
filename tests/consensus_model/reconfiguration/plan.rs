//! Configurations of the reconfiguration model. A plan lists the replicas of each epoch, the
//! operations, and at most one deliberately broken rule.

use std::collections::BTreeSet;

use quorate_base::causality::HybridTime;
use quorate_base::consensus::rules::{ProductionRules, Rules};
use quorate_base::consensus::{Ballot, Lineage, VoterConfig, majority};
use quorate_base::reconfiguration::{ProposedReplica, ReplicaAssignments};
use quorate_base::ring::{Epoch, LayoutVersion};
use quorate_base::types::{DiskId, NodeId};

use crate::plan::{Op, node};

/// A flag on a node in [`Plan::replicas`], meaning that its disk is wiped before that epoch.
pub(crate) const WIPED: u8 = 0x80;

/// The production rules, with the acceptor history limited to the length that the plan needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ModelRules {
    history_length: usize,
    fault: Option<Fault>,
}

impl Rules for ModelRules {
    fn trail_bounds(&self, _: Ballot) -> (usize, HybridTime) {
        (self.history_length, HybridTime(0))
    }

    fn promises_without_vote(&self) -> bool {
        self.fault != Some(Fault::NewcomerBreaksPromise)
    }

    fn may_keep(&self, config: &VoterConfig, holders: &BTreeSet<NodeId>) -> bool {
        ProductionRules.may_keep(config, holders) || self.fault == Some(Fault::TiedWriteRepeated)
    }

    fn is_bypassed(&self, latest: &Lineage, first: Ballot) -> bool {
        ProductionRules.is_bypassed(latest, first) || self.fault == Some(Fault::HiddenWriteRepeated)
    }

    fn is_overwritten(&self, latest: &Lineage, horizon: Ballot) -> bool {
        ProductionRules.is_overwritten(latest, horizon)
            || self.fault == Some(Fault::LateWriteDropped)
    }
}

/// An operation, and the range of epochs in which its coordinator may start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedOperation {
    pub(crate) op: Op,
    pub(crate) epochs: (usize, usize),
    /// Whether the coordinator may learn the next epoch and continue in it.
    pub(crate) follows_epochs: bool,
}

impl PlannedOperation {
    pub(crate) const fn following_epochs(self) -> Self {
        Self { follows_epochs: true, ..self }
    }
}

/// Lets the operation start in any epoch.
pub(crate) const fn in_any_epoch(op: Op) -> PlannedOperation {
    PlannedOperation { op, epochs: (0, usize::MAX), follows_epochs: false }
}

/// Lets the operation start only in this epoch.
pub(crate) const fn during(epoch: usize, op: Op) -> PlannedOperation {
    PlannedOperation { op, epochs: (epoch, epoch), follows_epochs: false }
}

/// The background transfers that may happen in addition to the merges of joining replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BackgroundTransfers {
    Nothing,
    /// A former replica may hand off its value at any later time.
    Handoffs,
    /// Any node may send its value to any replica.
    All,
}

/// What happens to the replica that leaves in the first change, which is a member that is out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// In the next epoch, its replacement joins again and may use it as a source.
    SecondJoin,
    /// Purges do not wait for its handoff.
    WrittenOff,
}

/// The configuration of one model run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) name: &'static str,
    /// The replicas of each epoch, in order.
    pub(crate) replicas: Vec<Vec<u8>>,
    pub(crate) operations: Vec<PlannedOperation>,
    /// The possible sets of nodes that hold the initial value, as bit masks.
    pub(crate) initial_holders: Vec<u8>,
    /// Whether the remaining replicas also merge the state of the previous replicas. The next
    /// change may have to wait for those merges.
    pub(crate) settles: bool,
    pub(crate) transfers: BackgroundTransfers,
    /// Whether other steps may happen between reading a source replica and merging its state.
    pub(crate) slow: bool,
    /// Whether coordinators receive rejections.
    pub(crate) delivers_rejections: bool,
    /// Whether former replicas drop their data.
    pub(crate) drops: bool,
    /// Whether a single replica may have acknowledged the initial value. If so, reads need not see
    /// it.
    pub(crate) sloppy: bool,
    /// A bit mask of the nodes that never respond.
    pub(crate) dead: u8,
    /// A bit mask of the disks that every read takes for failed. Writes still reach them.
    pub(crate) failed_for_reads: u8,
    /// Whether a joining replica rewrites a contested value among the previous replicas.
    pub(crate) joiner_rewrites: bool,
    /// A bit mask of the nodes that serve clients, but hang during each rewrite.
    pub(crate) misses_rewrites: u8,
    /// The purge watermark, if the plan purges tombstones.
    pub(crate) watermark: Option<u64>,
    /// A competing replica set for the last epoch, which one metadata voter accepted but which was
    /// never decided.
    pub(crate) rival: Option<Vec<u8>>,
    pub(crate) absence: Option<Absence>,
    pub(crate) fault: Option<Fault>,
}

impl Plan {
    pub(crate) fn new(
        name: &'static str,
        replicas: &[&[u8]],
        operations: &[PlannedOperation],
    ) -> Self {
        Self {
            name,
            replicas: replicas.iter().map(|replicas| replicas.to_vec()).collect(),
            operations: operations.to_vec(),
            initial_holders: majorities(replicas[0].len()),
            settles: false,
            transfers: BackgroundTransfers::Nothing,
            slow: false,
            delivers_rejections: false,
            drops: false,
            sloppy: false,
            dead: 0,
            failed_for_reads: 0,
            joiner_rewrites: false,
            misses_rewrites: 0,
            watermark: None,
            rival: None,
            absence: None,
            fault: None,
        }
    }

    pub(crate) fn rules(&self) -> ModelRules {
        let has_retries = self
            .operations
            .iter()
            .any(|operation| operation.op.tries > 1 || operation.follows_epochs);
        ModelRules { history_length: if has_retries { 8 } else { 0 }, fault: self.fault }
    }

    pub(crate) fn has_fault(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    /// Builds the proposal for an epoch with these replicas, given the previous assignments.
    pub(crate) fn proposed_replicas(
        &self,
        replicas: &[u8],
        before: &ReplicaAssignments,
    ) -> Vec<ProposedReplica> {
        let proposed_replica = |name: &u8| {
            let id = node(name & !WIPED);
            match before.assignment(id).is_some() && name & WIPED == 0 {
                true => ProposedReplica::Kept(id),
                false => ProposedReplica::Given { node: id, disk: disk(*name) },
            }
        };
        replicas.iter().map(proposed_replica).collect()
    }

    /// Returns the number of nodes in the plan.
    pub(crate) fn nodes(&self) -> u8 {
        let names = self.replicas.iter().chain(&self.rival).flatten().map(|name| name & !WIPED);
        let holders = self.initial_holders.iter().map(|set| 8 - set.leading_zeros() as u8);
        names.chain(holders).max().unwrap_or(0)
    }
}

/// Returns every minimal majority of this many replicas, as bit masks in which bit 0 is node 1.
pub(crate) fn majorities(replicas: usize) -> Vec<u8> {
    let is_minimal = |set: &u8| set.count_ones() as usize == majority(replicas);
    (0..1 << replicas).filter(is_minimal).collect()
}

/// Returns the ID of a node's first disk, or of its replacement if `name` includes [`WIPED`].
pub(crate) const fn disk(name: u8) -> DiskId {
    DiskId::from_bytes([name; 16])
}

/// The nonces of the regular proposer and of the competing proposer.
pub(crate) const PROPOSER_NONCES: [u8; 2] = [0x30, 0x31];

/// Returns the next epoch, with the nonce of the given proposer.
pub(crate) const fn epoch_after(assignments: &ReplicaAssignments, nonce: u8) -> Epoch {
    Epoch::of(LayoutVersion(assignments.epoch.version().0 + 1), nonce as u32)
}

/// Returns assignments that remove several replicas at once, bypassing the rules.
pub(crate) fn forced(before: &ReplicaAssignments, replicas: &[u8]) -> ReplicaAssignments {
    let epoch = epoch_after(before, PROPOSER_NONCES[0]);
    let assignment_of = |name: &u8| before.assignment(node(*name)).copied();
    ReplicaAssignments {
        epoch,
        owners: replicas.iter().filter_map(assignment_of).collect(),
        before: before.owners.clone(),
        leaving: before.leaving.clone(),
    }
}

/// Returns the assignments in which the replica that joined last joins again, with the same sources.
pub(crate) fn second_join(now: &ReplicaAssignments) -> ReplicaAssignments {
    let mut next =
        ReplicaAssignments { epoch: epoch_after(now, PROPOSER_NONCES[0]), ..now.clone() };
    for assignment in next.owners.iter_mut().filter(|it| it.since == now.epoch) {
        assignment.since = next.epoch;
    }
    next
}

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// A planted fault, which breaks one reconfiguration rule.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(crate) enum Fault {
            $($(#[$doc])* $name,)+
        }

        impl Fault {
            /// All faults.
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}
pub(crate) use faults;

faults! {
    /// A joining replica counts as soon as it is assigned.
    NewcomerCounts,
    /// A joining replica merges values but not promises.
    PromisesLeftBehind,
    /// A joining replica merges a value that another replica's promise may supersede.
    MergeOverPromise,
    /// A joining replica stores a value below a promise that it merged.
    NewcomerBreaksPromise,
    /// The rewrite that unblocks a merge has fewer than half of the replicas as voters.
    RewriteByOneVoter,
    /// Half of the replicas decide a write, and the other half serve reads.
    WriteByHalf,
    /// A merge source keeps serving the previous epoch.
    MergeBeforeFollow,
    /// A joining replica counts after merging a single source.
    MergeFromOne,
    /// A joining replica merges from a previous replica that never counted towards a quorum.
    MergeFromNewcomer,
    /// The next change does not wait until a majority has merged the state of the previous
    /// replicas.
    ChangeUnproven,
    /// A remaining replica merges values but not promises.
    PromisesUnproven,
    /// The next change does not wait for the joining replica.
    ChangeWhileJoining,
    /// Two replicas leave at once.
    SeveralLeave,
    /// A node serves requests of a superseded epoch.
    OldEpochServed,
    /// A returning replica counts towards a quorum immediately, because it still has old data.
    TenureOverlooked,
    /// A node with a wiped disk joins again in the current epoch.
    EmptiedJoinsAgain,
    /// A former replica drops its data as soon as it learns that it was removed.
    DropBeforeProof,
    /// Replicas purge while a replica is joining or a former replica still holds data.
    PurgeWhileMoving,
    /// Merges do not transfer the purge watermark.
    FloorLeftBehind,
    /// Nodes adopt assignments that only one metadata voter accepted.
    SeatFromAVote,
    /// A coordinator takes the number of replicas from the bucket's replication factor, although
    /// the range has been widened.
    BucketFactorUsed,
    /// A narrowed range lists only as many previous replicas as it has replicas now.
    PreviousReplicasTruncated,
    /// A replica discards its own state when it joins a second time.
    SecondJoinStartsEmpty,
    /// A write is repeated in a new epoch, although a blind write may have overwritten it (R11).
    HiddenWriteRepeated,
    /// A write counts as overwritten in a new epoch, although the other write preceded it (R12).
    LateWriteDropped,
    /// A write that half of the replicas may hold is repeated before a majority holds the base (R3).
    TiedWriteRepeated,
}
