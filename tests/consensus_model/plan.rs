//! Model configurations. A plan lists the operations, the failures, and at most one deliberately
//! broken rule.

use std::collections::BTreeSet;

use quorate_base::causality::HybridTime;
use quorate_base::consensus::rules::{
    AcceptorBallots, AttemptEvidence, OperationKind, ProductionRules, Rules, Verdict,
};
use quorate_base::consensus::{
    Ballot, BallotLookup, Change, Decision, HistoryCoverage, Intent, Lineage, PartitionVoteState,
    VoteMemory, VoterConfig, VoterConfigNumber,
};
use quorate_base::types::NodeId;

use crate::history::RegisterOperation;
use crate::world::ModelState;

/// The content of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Content(pub(crate) u8);

impl quorate_base::consensus::Content for Content {
    fn is_deleted(&self) -> bool {
        false
    }
}

/// A write that depends on the current value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Edit {
    /// A compare-and-swap from `from` to `to`.
    Swap { from: Option<Content>, to: Option<Content> },
    /// A new object version, which retains the current one.
    Version(Content),
}

impl Change<Content> for Edit {
    fn apply(&self, current: Option<&Content>) -> Decision<Content> {
        match *self {
            Self::Swap { from, to } if current.copied() == from => Decision::Write(to),
            Self::Swap { .. } => Decision::Mismatch,
            Self::Version(to) => Decision::Write(Some(to)),
        }
    }

    fn keeps_base(&self) -> bool {
        matches!(self, Self::Version(_))
    }
}

/// The first phase of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Start {
    /// A fast read, which falls back to a Paxos round if the replicas disagree.
    Read,
    /// An accept without a prepare.
    Blind,
    /// A prepare followed by an accept.
    Full,
    /// A prepare on this node, followed by an offer to the other nodes.
    Offer(u8),
}

/// One operation of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Op {
    pub(crate) intent: Intent<Content, Edit>,
    pub(crate) start: Start,
    /// The index of an operation that must finish before this one starts.
    pub(crate) after: Option<usize>,
    /// The inclusive range of times for the first ballot, which models clock skew.
    pub(crate) times: (u64, u64),
    /// The maximum number of attempts.
    pub(crate) tries: u8,
    /// Whether the coordinator may time out at any point.
    pub(crate) timeout_mode: TimeoutMode,
    /// A bit mask of the nodes that the requests can reach. Requests to other nodes are lost.
    pub(crate) reach: u8,
    /// The bucket epoch of the first attempt.
    pub(crate) era: u32,
    /// Whether further attempts withdraw the write in the next bucket epoch (R14).
    pub(crate) withdraws: bool,
}

/// The mask of all nodes.
pub(crate) const ALL_NODES: u8 = 0b1111;

/// The timeout behaviour of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TimeoutMode {
    Never,
    AnyTime,
}

impl Op {
    pub(crate) const fn register_operation(&self) -> RegisterOperation {
        match self.intent {
            Intent::Read | Intent::Renew => RegisterOperation::Read,
            Intent::Write(None) => RegisterOperation::Write(0),
            Intent::Write(Some(to)) => RegisterOperation::Write(to.0),
            Intent::Change(Edit::Version(to)) => RegisterOperation::Write(to.0),
            Intent::Change(Edit::Swap { from, to }) => {
                RegisterOperation::Swap { from: number(from), to: number(to) }
            }
        }
    }

    pub(crate) const fn after(self, earlier: usize) -> Self {
        Self { after: Some(earlier), ..self }
    }

    pub(crate) const fn at(self, times: (u64, u64)) -> Self {
        Self { times, ..self }
    }

    pub(crate) const fn reaching(self, reach: u8) -> Self {
        Self { reach, ..self }
    }

    pub(crate) const fn offered_by(self, name: u8) -> Self {
        Self { start: Start::Offer(name), ..self }
    }

    /// Makes a read give up if the replicas disagree.
    pub(crate) const fn without_round(self) -> Self {
        Self { tries: 0, ..self }
    }

    pub(crate) const fn in_next_epoch(self) -> Self {
        Self { era: self.era + 1, ..self }
    }

    pub(crate) const fn withdrawn(self) -> Self {
        Self { withdraws: true, ..self.with_timeout() }
    }

    pub(crate) const fn with_retry(self) -> Self {
        Self { tries: 2, ..self }
    }

    pub(crate) const fn with_timeout(self) -> Self {
        Self { tries: 2, timeout_mode: TimeoutMode::AnyTime, ..self }
    }
}

/// Returns the register value for a content, or 0 if it is absent.
pub(crate) const fn number(content: Option<Content>) -> u8 {
    match content {
        None => 0,
        Some(content) => content.0,
    }
}

const fn op(intent: Intent<Content, Edit>, start: Start) -> Op {
    let (timeout_mode, reach) = (TimeoutMode::Never, ALL_NODES);
    let (era, withdraws) = (1, false);
    Op { intent, start, after: None, times: (1, 1), tries: 1, timeout_mode, reach, era, withdraws }
}

pub(crate) const fn blind(to: u8) -> Op {
    op(Intent::Write(Some(Content(to))), Start::Blind)
}

pub(crate) const fn put(to: u8) -> Op {
    op(Intent::Write(Some(Content(to))), Start::Full)
}

pub(crate) const fn delete() -> Op {
    op(Intent::Write(None), Start::Blind)
}

pub(crate) const fn swap(from: u8, to: u8) -> Op {
    let (from, to) = (Some(Content(from)), Some(Content(to)));
    op(Intent::Change(Edit::Swap { from, to }), Start::Full)
}

/// Returns a put of an object version that retains the previous version.
pub(crate) const fn version(to: u8) -> Op {
    op(Intent::Change(Edit::Version(Content(to))), Start::Full)
}

pub(crate) const fn create(to: u8) -> Op {
    op(Intent::Change(Edit::Swap { from: None, to: Some(Content(to)) }), Start::Full)
}

pub(crate) const fn read() -> Op {
    op(Intent::Read, Start::Read)
}

/// Returns a read that always writes its result back, even if a majority already holds it.
pub(crate) const fn renewal() -> Op {
    op(Intent::Renew, Start::Full)
}

/// A named predicate that some reachable state must satisfy.
pub(crate) type ExpectedState = (&'static str, fn(&Plan, &ModelState) -> bool);

/// The configuration of one model run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) name: &'static str,
    pub(crate) ops: Vec<Op>,
    /// The maximum ballot time.
    pub(crate) time_max: u64,
    /// Whether any message may be duplicated.
    pub(crate) duplicates: bool,
    /// Whether responses may be delayed. Otherwise, they arrive immediately or never.
    pub(crate) delayed: bool,
    /// Whether any response may be lost. Otherwise, only responses to accepts are lost.
    pub(crate) lossy: bool,
    /// The number of times that anti-entropy may copy a value between nodes.
    pub(crate) replays: u8,
    /// The maximum length of a value's lineage.
    pub(crate) lineage: usize,
    /// The maximum length of an acceptor's history.
    pub(crate) history_length: usize,
    /// The purge watermark, if the plan purges tombstones.
    pub(crate) watermark: Option<u64>,
    /// Whether node 1 loses its disk once. It is rebuilt in a later voter configuration with the
    /// same replicas.
    pub(crate) wiped: bool,
    /// The operation that must finish before the disk loss, or `None` for any time.
    pub(crate) wiped_after: Option<usize>,
    /// Whether contents are object versions, and nodes keep replaced versions in separate rows.
    pub(crate) versioned: bool,
    /// Whether the first operation finished before the bucket switched to strong consistency.
    pub(crate) legacy: bool,
    /// States that must be reachable, so that the plan does not pass vacuously.
    pub(crate) sometimes: Vec<ExpectedState>,
    /// Whether node 1 watches for observers of the first operation's blind write (R13).
    pub(crate) watched: bool,
    pub(crate) mutation: Option<Mutation>,
}

impl Plan {
    pub(crate) fn new(name: &'static str, ops: &[Op]) -> Self {
        Self {
            name,
            ops: ops.to_vec(),
            time_max: 3,
            duplicates: false,
            delayed: false,
            lossy: false,
            replays: 0,
            lineage: 8,
            history_length: 8,
            watermark: None,
            wiped: false,
            wiped_after: None,
            versioned: false,
            legacy: false,
            watched: false,
            sometimes: Vec::new(),
            mutation: None,
        }
    }

    pub(crate) const fn rules(&self) -> FaultyRules {
        FaultyRules {
            mutation: self.mutation,
            lineage: self.lineage,
            history_length: self.history_length,
        }
    }

    pub(crate) fn has_fault(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }
}

macro_rules! faults {
    ($($name:ident,)+) => {
        /// A planted fault, which breaks one rule.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(crate) enum Mutation {
            $($name,)+
        }

        impl Mutation {
            /// All faults.
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

faults! {
    BallotComesTwice,
    PromiseGoesBack,
    AcceptIgnoresPromise,
    PromiseNotStored,
    AcceptNotStored,
    ReadShowsWhatIsNotStored,
    BuildsOnLeast,
    FastReadOfTheGreatest,
    OneIsEnough,
    MismatchFromMinority,
    UnknownToldAsNotBegun,
    ReplayIgnoresPromise,
    BlindAgainAfterMajority,
    FullAgainRegardless,
    FullAgainUnlessInHighest,
    AdoptionOverlooked,
    DroppedTrailDenied,
    ChangeTriedAgain,
    PresentDenied,
    PastDenied,
    FloorRaisedAlone,
    ProofBeforeFence,
    PurgeWithoutProof,
    FenceForgotten,
    OldElectorateServed,
    WipedVotes,
    RebuiltByFence,
    RebuiltTooSoon,
    RebuiltFromOne,
    RebuiltWithoutFloor,
    FenceKeepsOutMerge,
    RememberedWithoutVote,
    VersionBuiltOnMinority,
    EraOverlooked,
    SilenceTakenForUnsent,
    DeniedUnburied,
    BuriedByMinority,
    BuriedByEarlier,
    AdoptionRuledOutByOne,
    ChosenByOne,
    ForgottenAdoptionDenied,
    ForgottenEffectDenied,
    BlindWriteOverlooked,
    OverwrittenByEarlier,
    OverwrittenByChange,
    ObserverOverlooked,
    WithdrawnThroughLaterValue,
    OfferWithoutPromise,
    OfferIgnoresBase,
    OfferOverOlderValue,
    OfferStoredWithoutVote,
    OfferReleasedEarly,
}

/// The production rules with at most one planted fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FaultyRules {
    mutation: Option<Mutation>,
    lineage: usize,
    history_length: usize,
}

impl FaultyRules {
    /// Returns the rules with a different fault planted.
    pub(crate) const fn with(self, mutation: Mutation) -> Self {
        Self { mutation: Some(mutation), ..self }
    }

    fn is(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }
}

/// Returns the ID of a storage node or a coordinator.
pub(crate) const fn node(name: u8) -> NodeId {
    NodeId::from_bytes([name; 16])
}

impl Rules for FaultyRules {
    fn may_promise(&self, ballot: Ballot, position: AcceptorBallots) -> bool {
        ProductionRules.may_promise(ballot, position) || self.is(Mutation::PromiseGoesBack)
    }

    fn may_accept(&self, ballot: Ballot, position: AcceptorBallots) -> bool {
        let promise = ballot >= position.promised || self.is(Mutation::AcceptIgnoresPromise);
        promise && ballot >= position.accepted
    }

    fn is_fenced(&self, ballot: Ballot, partition_state: &PartitionVoteState) -> bool {
        let forgotten = self.is(Mutation::FenceForgotten) && partition_state.purged > HybridTime(0);
        ProductionRules.is_fenced(ballot, partition_state) && !forgotten
    }

    fn serves(&self, own: VoterConfigNumber, requested: VoterConfigNumber) -> bool {
        own == requested || requested < own && self.is(Mutation::OldElectorateServed)
    }

    fn may_keep(&self, config: &VoterConfig, holders: &BTreeSet<NodeId>) -> bool {
        ProductionRules.may_keep(config, holders) || self.is(Mutation::VersionBuiltOnMinority)
    }

    fn confirms_offer(
        &self,
        memory: VoteMemory,
        held: Option<Ballot>,
        base: Option<Ballot>,
    ) -> bool {
        match self.mutation {
            Some(Mutation::OfferIgnoresBase) => true,
            Some(Mutation::OfferOverOlderValue) => held <= base,
            Some(Mutation::OfferStoredWithoutVote) => held == base,
            _ => ProductionRules.confirms_offer(memory, held, base),
        }
    }

    fn is_offer_confirmed(&self, acceptances: usize) -> bool {
        ProductionRules.is_offer_confirmed(acceptances) || self.is(Mutation::OfferReleasedEarly)
    }

    fn remembers_without_vote(&self) -> bool {
        self.is(Mutation::RememberedWithoutVote)
    }

    fn fences_without_vote(&self) -> bool {
        self.is(Mutation::FenceKeepsOutMerge)
    }

    fn is_buried(
        &self,
        config: &VoterConfig,
        holders: &BTreeSet<NodeId>,
        last_attempt: Option<Ballot>,
        base_ballot: Option<Ballot>,
    ) -> bool {
        match self.mutation {
            Some(Mutation::DeniedUnburied) => true,
            Some(Mutation::BuriedByMinority) => base_ballot > last_attempt,
            Some(Mutation::BuriedByEarlier) => config.is_majority(holders),
            _ => ProductionRules.is_buried(config, holders, last_attempt, base_ballot),
        }
    }

    fn rule_out(&self, config: &VoterConfig, nodes: &BTreeSet<NodeId>) -> bool {
        let one = self.is(Mutation::AdoptionRuledOutByOne) && !nodes.is_empty();
        one || ProductionRules.rule_out(config, nodes)
    }

    fn was_chosen(&self, config: &VoterConfig, nodes: &BTreeSet<NodeId>) -> bool {
        let one = self.is(Mutation::ChosenByOne) && !nodes.is_empty();
        one || ProductionRules.was_chosen(config, nodes)
    }

    fn vouches(&self, coverage: HistoryCoverage) -> bool {
        ProductionRules.vouches(coverage) || self.is(Mutation::ForgottenAdoptionDenied)
    }

    fn is_clear(&self, lineage: &Lineage, first: Ballot) -> bool {
        ProductionRules.is_clear(lineage, first) || self.is(Mutation::ForgottenEffectDenied)
    }

    fn denies(&self, lookup: BallotLookup) -> bool {
        let BallotLookup { present, past, dropped } = lookup;
        let present = present && !self.is(Mutation::PresentDenied);
        let past = past && !self.is(Mutation::PastDenied);
        let dropped = dropped && !self.is(Mutation::DroppedTrailDenied);
        !present && !past && !dropped
    }

    fn lineage_bound(&self) -> usize {
        self.lineage
    }

    fn trail_bounds(&self, _: Ballot) -> (usize, HybridTime) {
        (self.history_length, HybridTime(0))
    }

    fn are_enough(&self, config: &VoterConfig, nodes: &BTreeSet<NodeId>) -> bool {
        match self.is(Mutation::OneIsEnough) {
            true => !nodes.is_empty(),
            false => ProductionRules.are_enough(config, nodes),
        }
    }

    fn outranks(&self, one: Option<Ballot>, other: Option<Ballot>) -> bool {
        let time = |ballot: Option<Ballot>| ballot.map(|ballot| (ballot.time, ballot));
        match self.mutation {
            Some(Mutation::BuildsOnLeast) => one < other,
            Some(Mutation::EraOverlooked) => time(one) > time(other),
            _ => ProductionRules.outranks(one, other),
        }
    }

    fn may_tell_mismatch(&self, config: &VoterConfig, holders: &BTreeSet<NodeId>) -> bool {
        ProductionRules.may_tell_mismatch(config, holders)
            || self.is(Mutation::MismatchFromMinority)
    }

    fn never_was(
        &self,
        config: &VoterConfig,
        denied: &BTreeSet<NodeId>,
        untouched: &BTreeSet<NodeId>,
    ) -> bool {
        match self.is(Mutation::BlindAgainAfterMajority) {
            true => config.is_majority(denied),
            false => ProductionRules.never_was(config, denied, untouched),
        }
    }

    fn may_try_again(&self, kind: OperationKind) -> bool {
        ProductionRules.may_try_again(kind) || self.is(Mutation::ChangeTriedAgain)
    }

    fn is_bypassed(&self, latest: &Lineage, first: Ballot) -> bool {
        ProductionRules.is_bypassed(latest, first) || self.is(Mutation::BlindWriteOverlooked)
    }

    fn is_overwritten(&self, latest: &Lineage, horizon: Ballot) -> bool {
        let time =
            if self.is(Mutation::OverwrittenByEarlier) { HybridTime(0) } else { horizon.time };
        ProductionRules.is_overwritten(latest, Ballot { time, ..horizon })
    }

    fn helps_withdrawal(&self, held: Option<Ballot>, first: Ballot) -> bool {
        ProductionRules.helps_withdrawal(held, first)
            || self.is(Mutation::WithdrawnThroughLaterValue)
    }

    fn judge(&self, evidence: AttemptEvidence) -> Verdict {
        match self.mutation {
            Some(Mutation::FullAgainRegardless) => Verdict::NotApplied,
            Some(Mutation::ChangeTriedAgain) => Verdict::NotApplied,
            Some(Mutation::FullAgainUnlessInHighest) if !evidence.in_highest => Verdict::NotApplied,
            Some(Mutation::AdoptionOverlooked) => {
                ProductionRules.judge(AttemptEvidence { adopted: false, ..evidence })
            }
            _ => ProductionRules.judge(evidence),
        }
    }

    fn is_uncertain(&self, tries: usize) -> bool {
        ProductionRules.is_uncertain(tries) && !self.is(Mutation::UnknownToldAsNotBegun)
    }
}
