//! The representation of records as Paxos values.

use bytes::Bytes;

use crate::tables::replica::table::{Presence, RecordInfo, Schema};
use crate::tables::replica::version::Version;
use quorate_base::codec::FormatError;
use quorate_base::consensus::{Accepted, Ballot, Content, Lineage, RegisterValue};

/// A record and its inline bytes. The round that writes the value replaces the record's version
/// with its own ballot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value {
    pub(crate) record: Bytes,
    /// The inline bytes. They are omitted if no round builds on the value.
    pub(crate) inline: Bytes,
    /// Whether the record is known to be a tombstone. Only an acceptor depends on this field.
    pub(crate) is_tombstone: bool,
    /// The ballot of the write that first stored the value, if it was written before.
    pub(crate) origin: Option<Ballot>,
}

impl Content for Value {
    fn is_deleted(&self) -> bool {
        self.is_tombstone
    }
}

impl Value {
    /// Creates a value from a record that no round has written yet.
    pub(crate) fn new(
        schema: &dyn Schema,
        record: Bytes,
        inline: Bytes,
    ) -> Result<Self, FormatError> {
        let is_tombstone = schema.record_info(&record)?.presence == Presence::Deleted;
        Ok(Self { record, inline, is_tombstone, origin: None })
    }

    /// Creates the value of an unconditional write for a proposer, which never inspects it. Each
    /// acceptor decodes and verifies the record.
    pub(crate) const fn undecoded(record: Bytes, inline: Bytes) -> Self {
        Self { record, inline, is_tombstone: false, origin: None }
    }

    /// Returns the record with the version for `ballot`.
    pub(crate) fn with_ballot(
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
pub(crate) fn decode_accepted(
    schema: &dyn Schema,
    record: Bytes,
    inline: Bytes,
) -> Result<Accepted<Value>, FormatError> {
    Ok(accepted_from_info(schema.record_info(&record)?, record, inline))
}

/// Converts like [`decode_accepted`], for a record whose properties are already decoded.
pub(crate) fn accepted_from_info(
    info: RecordInfo,
    record: Bytes,
    inline: Bytes,
) -> Accepted<Value> {
    let is_tombstone = info.presence == Presence::Deleted;
    let content = Value { record, inline, is_tombstone, origin: Some(info.origin) };
    // A record from before the bucket became strong has no lineage, because no Paxos operation
    // produced it.
    let lineage = info.lineage.unwrap_or(Lineage::EMPTY);
    Accepted { ballot: info.ballot, cell: RegisterValue { content: Some(content), lineage } }
}
