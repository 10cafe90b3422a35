//! Client operations on one key, and their outcomes.

use super::ballot::Ballot;
use super::cell::RegisterValue;
use super::rules::OperationKind;

/// A write that depends on the current value, such as a conditional write or an object record that
/// retains its predecessor. It may be applied once per round, so its result must depend only on its
/// arguments.
pub trait Change<V> {
    /// Computes the change to `current`, which is `None` if the key is deleted or never existed.
    fn apply(&self, current: Option<&V>) -> Decision<V>;

    /// Returns whether the new value retains the value that it replaces, as the record of a
    /// versioned object retains the previous version (R7).
    fn keeps_base(&self) -> bool {
        false
    }
}

/// The result of applying a change to the current content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<V> {
    /// Replace the content. `None` deletes the key.
    Write(Option<V>),
    /// The condition does not hold.
    Mismatch,
}

/// An operation on a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Intent<V, C> {
    /// Returns the content.
    Read,
    /// Rewrites the current content so that diverging replicas adopt it, and then returns it.
    Renew,
    /// Writes unconditionally. `None` deletes the key.
    Write(Option<V>),
    /// Writes a value that depends on the current content.
    Change(C),
}

impl<V, C> Intent<V, C> {
    /// Returns the kind of operation, which determines the retry rules.
    #[must_use]
    pub const fn kind(&self) -> OperationKind {
        match self {
            Self::Read | Self::Renew => OperationKind::Read,
            Self::Write(_) => OperationKind::Write,
            Self::Change(_) => OperationKind::Change,
        }
    }
}

/// The final outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome<V> {
    /// The write took effect.
    Applied,
    /// The condition did not hold for this value, and nothing was written.
    Mismatch(ObservedValue<V>),
    /// The value that was read.
    Read(ObservedValue<V>),
    /// The write may have taken effect, may take effect later, or may never take effect (rule 7).
    Unknown,
    /// The write did not take effect and never will, or the read failed.
    NotBegun,
}

/// A value that a majority holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObservedValue<V> {
    /// The ballot at which the majority holds the value, or `None` if the key never existed or was
    /// purged.
    pub ballot: Option<Ballot>,
    /// The register value.
    pub cell: RegisterValue<V>,
}
