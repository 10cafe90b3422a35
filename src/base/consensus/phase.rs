//! The state of a proposer's current round.

use std::collections::BTreeSet;

use crate::types::NodeId;

use super::ballot::Ballot;
use super::cell::RegisterValue;
use super::promises::Promises;

/// The purpose of an accept request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Purpose {
    /// The value includes the operation's write, either from this attempt or from an earlier one.
    Apply,
    /// The value is the result of a read, or the value that failed the condition.
    WriteBack,
    /// The value is the base for the operation's next round.
    CommitBase,
    /// The value supersedes the operation's failed attempts, so that they can never take effect.
    Supersede,
    /// The value includes a concurrent write that overwrites the operation's write (R12).
    Overwrite,
}

/// The phase of the current round.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Phase<V> {
    Idle,
    Preparing(Preparing<V>),
    Accepting(Accepting<V>),
    Finished,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Preparing<V> {
    pub(super) ballot: Ballot,
    pub(super) promises: Promises<V>,
    pub(super) refused: BTreeSet<NodeId>,
    /// Whether an acceptor rejected the prepare because of a later ballot. A retry can still obtain
    /// that acceptor's evidence.
    pub(super) was_preempted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Accepting<V> {
    pub(super) ballot: Ballot,
    pub(super) cell: RegisterValue<V>,
    pub(super) purpose: Purpose,
    pub(super) accepted: BTreeSet<NodeId>,
    pub(super) refused: BTreeSet<NodeId>,
}
