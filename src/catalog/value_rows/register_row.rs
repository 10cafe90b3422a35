//! The stored record of a register, which is a key with a single value that is updated with Paxos.

use serde::{Deserialize, Serialize};

use quorate_base::causality::{Actor, CausalContext, Dot, Stamp, VersionVector};
use quorate_base::codec::Format;
use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_cluster::tables::{Record, TableId, Version};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{EventKind, SubscriptionId};

use super::key_record::LiveValue;
use super::value::{KvValue, MERGE_FORMAT};
use crate::rows::{ChangeStamp, Outbox, OutboxRow, PendingChange};

/// A register's value or tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterRow {
    /// The causal version of the row.
    #[serde(rename = "v")]
    pub version: Version,
    /// The bucket.
    #[serde(rename = "k")]
    pub bucket: BucketId,
    /// The epoch of the bucket record that the writer knew.
    #[serde(rename = "q")]
    pub bucket_epoch: u64,
    /// The value, or `None` after a deletion.
    #[serde(rename = "b")]
    pub value: Option<KvValue>,
    /// The stamp of the value or deletion, if the bucket exchanges entries with other clusters.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub stamped: Option<Box<RegisterStamp>>,
    /// The pending changes of the row.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub outbox: Option<Box<Outbox>>,
}

/// The position and the origin of a register's state among all clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterStamp {
    /// The position of the write among those of all clusters.
    #[serde(rename = "c")]
    pub order: ChangeStamp,
    /// The write in the cluster that accepted it. It preserves the entity tag, and with it a lease.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub write: Option<(Dot, Stamp)>,
    /// The creation time of the source bucket and the stamp there, if bucket replication stored the
    /// state.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub source: Option<(UnixMillis, ChangeStamp)>,
}

impl Format for RegisterRow {
    const NAME: &'static str = "register";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = MERGE_FORMAT;

    fn number(&self) -> u16 {
        if self.stamped.is_some() || self.outbox.is_some() {
            return MERGE_FORMAT;
        }
        self.value.as_ref().map_or(Self::NUMBER, KvValue::format)
    }
}

impl RegisterRow {
    /// Creates the row for a client's write, without a version.
    pub fn from_request((bucket, bucket_epoch): (BucketId, u64), value: Option<KvValue>) -> Self {
        Self {
            version: Version::unminted(),
            bucket,
            bucket_epoch,
            value,
            stamped: None,
            outbox: None,
        }
    }

    /// Returns the dot of the write that stored the value. The dot does not change when a later
    /// Paxos round rewrites the value.
    pub fn dot(&self) -> Dot {
        if let Some((dot, _)) = self.stamped.as_ref().and_then(|it| it.write) {
            return dot;
        }
        let origin = self.version.origin();
        let actor = Actor { node: origin.node, boot: origin.boot, stint: 0 };
        Dot { actor, counter: origin.serial }
    }

    /// Returns the HLC timestamp of the write that stored the value.
    pub fn stamp(&self) -> Stamp {
        if let Some((_, stamp)) = self.stamped.as_ref().and_then(|it| it.write) {
            return stamp;
        }
        let origin = self.version.origin();
        Stamp { time: origin.time, node: origin.node }
    }

    /// Returns the stamp. A value from before the bucket was replicated derives one in `term`.
    pub fn stamp_in(&self, term: u64) -> Option<RegisterStamp> {
        let order = ChangeStamp { term, time: self.stamp().time, salt: 0 };
        let derived =
            self.value.as_ref().map(|_| RegisterStamp { order, ..RegisterStamp::default() });
        self.stamped.as_deref().copied().or(derived)
    }

    /// Returns the latest change that `subscription` lacks, if a client made it.
    pub fn pending_write(&self, subscription: SubscriptionId) -> Option<PendingChange> {
        let latest = self.outbox.as_ref()?.pending(subscription).last()?.change()?;
        (latest.summary.kind == EventKind::Put).then_some(latest)
    }

    /// Returns the value, unless it is deleted or has expired at `now`.
    pub fn live(&self, now: UnixMillis) -> Option<LiveValue<'_>> {
        let value = self.value.as_ref().filter(|value| !value.is_expired(now))?;
        Some(LiveValue { dot: self.dot(), stamp: self.stamp(), value, expires: value.expires() })
    }

    /// Returns a causal context that covers only the write that stored the value, or `None` for a
    /// tombstone.
    pub fn context(&self) -> Option<CausalContext> {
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

    /// A deletion that a subscription still needs is not a tombstone, so that it is not purged.
    fn is_tombstone(&self) -> bool {
        self.is_hidden() && !Outbox::has_entries(self.outbox.as_deref())
    }

    fn brings_bytes(&self) -> bool {
        self.value.is_some()
    }

    fn is_hidden(&self) -> bool {
        self.value.is_none()
    }

    fn emptied(&self) -> Option<Self> {
        Some(Self { value: None, stamped: None, outbox: None, ..self.clone() })
    }

    fn abridged(mut self) -> Self {
        if let Some(value) = &mut self.value {
            value.bytes = None;
        }
        self
    }
}

impl OutboxRow for RegisterRow {
    fn blank(bucket: &BucketRecord) -> Self {
        Self::from_request((bucket.id, bucket.epoch), None)
    }

    fn outbox(&self) -> Option<&Outbox> {
        self.outbox.as_deref()
    }

    fn with_outbox(self, outbox: Outbox, epoch: u64) -> Self {
        Self { outbox: outbox.stored(), bucket_epoch: epoch, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::RegisterRow;
    use crate::value_rows::KvValue;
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
