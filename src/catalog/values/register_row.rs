//! The stored record of a register, which is a key with a single value that is updated with Paxos.

use serde::{Deserialize, Serialize};

use quorate_base::causality::{Actor, CausalContext, Dot, Stamp, VersionVector};
use quorate_base::codec::Format;
use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_cluster::tables::{Record, TableId, Version};

use super::state::LiveValue;
use super::value::{ATTRIBUTES_FORMAT, KvValue};

/// A register's value or tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RegisterRow {
    #[serde(rename = "v")]
    pub(crate) version: Version,
    #[serde(rename = "k")]
    pub(crate) bucket: BucketId,
    #[serde(rename = "q")]
    pub(crate) bucket_epoch: u64,
    /// The value, or `None` after a deletion.
    #[serde(rename = "b")]
    pub(crate) value: Option<KvValue>,
}

impl Format for RegisterRow {
    const NAME: &'static str = "register";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = ATTRIBUTES_FORMAT;

    fn number(&self) -> u16 {
        self.value.as_ref().map_or(Self::NUMBER, KvValue::format)
    }
}

impl RegisterRow {
    /// Creates the row for a client's write, without a version.
    pub(crate) fn from_request(
        (bucket, bucket_epoch): (BucketId, u64),
        value: Option<KvValue>,
    ) -> Self {
        Self { version: Version::unminted(), bucket, bucket_epoch, value }
    }

    /// Returns the dot of the write that stored the value. The dot does not change when a later
    /// Paxos round rewrites the value.
    pub(crate) fn dot(&self) -> Dot {
        let origin = self.version.origin();
        let actor = Actor { node: origin.node, boot: origin.boot, stint: 0 };
        Dot { actor, counter: origin.serial }
    }

    /// Returns the HLC timestamp of the write that stored the value.
    pub(crate) fn stamp(&self) -> Stamp {
        let origin = self.version.origin();
        Stamp { time: origin.time, node: origin.node }
    }

    /// Returns the value, unless it is deleted or has expired at `now`.
    pub(super) fn live(&self, now: UnixMillis) -> Option<LiveValue<'_>> {
        let value = self.value.as_ref().filter(|value| !value.is_expired(now))?;
        Some(LiveValue { dot: self.dot(), stamp: self.stamp(), value, expires: value.expires() })
    }

    /// Returns a causal context that covers only the write that stored the value, or `None` for a
    /// tombstone.
    pub(crate) fn context(&self) -> Option<CausalContext> {
        self.value.as_ref()?;
        let mut seen = VersionVector::default();
        seen.add(self.dot());
        Some(CausalContext { seen, time: self.version.written() })
    }
}

impl Record for RegisterRow {
    const TABLE: TableId = TableId::Registers;
    const LISTED_ABRIDGED: bool = true;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn revision(&self) -> u32 {
        self.value.as_ref().and_then(|value| value.generation).unwrap_or(0)
    }

    fn bucket_epoch(&self) -> Option<u64> {
        Some(self.bucket_epoch)
    }

    fn is_tombstone(&self) -> bool {
        self.value.is_none()
    }

    fn emptied(&self) -> Option<Self> {
        Some(Self { value: None, ..self.clone() })
    }

    fn abridged(mut self) -> Self {
        if let Some(value) = &mut self.value {
            value.bytes = None;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::RegisterRow;
    use crate::values::KvValue;
    use bytes::Bytes;
    use quorate_base::causality::HybridTime;
    use quorate_base::consensus::{Ballot, Lineage};
    use quorate_base::types::{BucketId, NodeId};
    use quorate_cluster::tables::{Record, Version};

    fn ballot(time: u64, serial: u64) -> Ballot {
        let node = NodeId::from_bytes([2; 16]);
        Ballot { era: 1, time: HybridTime(time), node, boot: 3, serial }
    }

    fn written(text: Option<&'static str>, ballot: Ballot, origin: Option<Ballot>) -> RegisterRow {
        let value = text.map(|text| KvValue::new(Bytes::from_static(text.as_bytes())));
        let mut row = RegisterRow::from_request((BucketId::from_bytes([1; 16]), 1), value);
        row.set_version(Version::decided(ballot, Lineage::EMPTY, origin));
        row
    }

    #[test]
    fn context_is_unchanged_when_a_round_rewrites_the_value() {
        let first = written(Some("a"), ballot(5, 1), None);
        let again = written(Some("a"), ballot(9, 4), Some(ballot(5, 1)));
        let replaced = written(Some("a"), ballot(9, 4), None);

        assert_eq!(again.context(), first.context());
        assert_ne!(replaced.context(), first.context());
    }

    #[test]
    fn tombstone_has_no_context() {
        assert_eq!(written(None, ballot(5, 1), None).context(), None);
    }

    #[test]
    fn later_ballot_wins_in_either_merge_order() {
        let (one, other) =
            (written(Some("a"), ballot(5, 1), None), written(None, ballot(6, 2), None));

        assert_eq!(one.clone().merge(other.clone()), other);
        assert_eq!(other.clone().merge(one), other);
    }
}
