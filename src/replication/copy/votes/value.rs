//! Records as the values that rounds decide.

use bytes::Bytes;

use crate::codec::FormatError;
use crate::consensus::{Accepted, Ballot, Cell, Content, Lineage};
use crate::replication::copy::table::{Presence, RecordFacts, Schema};
use crate::replication::copy::version::Version;

/// A record with the bytes beside it. Whatever its version says, the round that writes it puts its
/// own ballot there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value {
    pub(crate) record: Bytes,
    /// Left out where nobody builds on them.
    pub(crate) inline: Bytes,
    /// Whether it says that its key is gone.
    pub(crate) gone: bool,
    /// The write that brought it, if it was written before.
    pub(crate) origin: Option<Ballot>,
}

impl Content for Value {
    fn is_deleted(&self) -> bool {
        self.gone
    }
}

impl Value {
    /// A record that no round has written yet.
    pub(crate) fn new(
        schema: &dyn Schema,
        record: Bytes,
        inline: Bytes,
    ) -> Result<Self, FormatError> {
        let gone = schema.facts(&record)?.presence == Presence::Gone;
        Ok(Self { record, inline, gone, origin: None })
    }

    /// The record as the round `ballot` writes it.
    pub(crate) fn written(
        &self,
        schema: &dyn Schema,
        ballot: Ballot,
        lineage: &Lineage,
    ) -> Result<Bytes, FormatError> {
        let version = Version::decided(ballot, lineage.clone(), self.origin);
        schema.versioned(&self.record, version)
    }
}

/// A stored record as the acceptance that it is.
pub(crate) fn accepted(
    schema: &dyn Schema,
    record: Bytes,
    inline: Bytes,
) -> Result<Accepted<Value>, FormatError> {
    Ok(accepted_as(schema.facts(&record)?, record, inline))
}

/// As [`accepted`], of a record whose facts are known.
pub(crate) fn accepted_as(facts: RecordFacts, record: Bytes, inline: Bytes) -> Accepted<Value> {
    let gone = facts.presence == Presence::Gone;
    let content = Value { record, inline, gone, origin: Some(facts.origin) };
    // What is from before its bucket was strong was made by no operation that anybody asks for.
    let lineage = facts.lineage.unwrap_or(Lineage::EMPTY);
    Accepted { ballot: facts.ballot, cell: Cell { content: Some(content), lineage } }
}
