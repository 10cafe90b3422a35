//! The representation of records as Paxos values.

use bytes::Bytes;

use crate::codec::FormatError;
use crate::consensus::{Accepted, Ballot, Content, Lineage, RegisterValue};
use crate::replication::copy::table::{Presence, RecordFacts, Schema};
use crate::replication::copy::version::Version;

/// A record and its inline bytes. The round that writes the value replaces the record's version
/// with its own ballot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value {
    pub(crate) record: Bytes,
    /// The inline bytes. They are omitted if no round builds on the value.
    pub(crate) inline: Bytes,
    /// Whether the record is a tombstone.
    pub(crate) gone: bool,
    /// The ballot of the write that first stored the value, if it was written before.
    pub(crate) origin: Option<Ballot>,
}

impl Content for Value {
    fn is_deleted(&self) -> bool {
        self.gone
    }
}

impl Value {
    /// Creates a value from a record that no round has written yet.
    pub(crate) fn new(
        schema: &dyn Schema,
        record: Bytes,
        inline: Bytes,
    ) -> Result<Self, FormatError> {
        let gone = schema.facts(&record)?.presence == Presence::Gone;
        Ok(Self { record, inline, gone, origin: None })
    }

    /// Returns the record with the version for `ballot`.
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

/// Converts a stored record into the accepted value that it represents.
pub(crate) fn accepted(
    schema: &dyn Schema,
    record: Bytes,
    inline: Bytes,
) -> Result<Accepted<Value>, FormatError> {
    Ok(accepted_as(schema.facts(&record)?, record, inline))
}

/// Converts like [`accepted`], for a record whose properties are already decoded.
pub(crate) fn accepted_as(facts: RecordFacts, record: Bytes, inline: Bytes) -> Accepted<Value> {
    let gone = facts.presence == Presence::Gone;
    let content = Value { record, inline, gone, origin: Some(facts.origin) };
    // A record from before the bucket became strong has no lineage, because no Paxos operation
    // produced it.
    let lineage = facts.lineage.unwrap_or(Lineage::EMPTY);
    Accepted { ballot: facts.ballot, cell: RegisterValue { content: Some(content), lineage } }
}
