//! The stored record of a key with siblings: its concurrent values and the version vector of all
//! writes seen.
//!
//! # Invariants
//! 1. A value is removed only by a write whose causal context covers the value's *dot*, which is
//!    the unique ID of the write that stored the value. A merge never drops a concurrent value.
//! 2. The version vector is never pruned, so `Version::merge` and similar methods are not used
//!    here.
//! 3. A value's checksum is verified on decoding. A corrupt value makes the record unreadable on
//!    this replica, and another replica serves the read.

use std::collections::BTreeSet;

use prometheus::IntCounter;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use quorate_base::causality::{
    Actor, CausalContext, Dot, HybridTime, Siblings, Stamp, VersionVector,
};
use quorate_base::codec::{Field, Format, decode_message};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{PerNode, metrics, probe};
use quorate_base::types::BucketId;
use quorate_cluster::tables::{Record, TableId, Version};

use super::sibling_update::{SiblingUpdate, is_set_marker};
use super::value::{ATTRIBUTES_FORMAT, KvType, KvValue, MERGE_FORMAT};
use crate::changes::delivery_marks::{DeliveryMarks, StateDigest};

static REJECTED_WRITES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_kv_siblings_refused_total",
        "Writes rejected with status 409 because the key would have too many siblings.",
    )
});

static SIBLINGS_CREATED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_kv_siblings_made_total",
        "Writes that left a key with more than one sibling on the replica that assigned their \
         version.",
    )
});

/// The maximum number of siblings per key, including tombstones.
///
/// A replica rejects a write that would leave more siblings, even if the write supersedes some.
/// After a network partition, a merge may produce a larger set. No value is dropped then, and the
/// key accepts only writes that bring it back within the limit.
///
/// The limit therefore applies separately to each node that assigns versions: a replica that has
/// seen a node's latest write has also dropped the siblings that the node had dropped. Regardless
/// of client behavior, the number of siblings is at most this limit times the number of replicas.
/// Allowing partial resolutions above the limit would break that bound, because every network
/// partition and every race could add siblings.
///
/// Only nodes without any state for the key can add more siblings. An example is a fallback node
/// that takes a write while all replicas are unreachable. Their contribution is unbounded, so a row
/// of any size must be transferable ([`call_large`](quorate_network::net::call_large)). A row is always sent
/// in full, because the version vector of a partial row would cover writes whose successors are
/// missing.
pub(crate) const SIBLINGS_MAX: usize = 16;

/// The maximum total size of a key's values, in bytes. It is enforced like [`SIBLINGS_MAX`].
pub(crate) const SIBLING_BYTES_MAX: usize = 1 << 20;

/// The maximum number of members in a set.
pub const KV_SET_MEMBERS_MAX: usize = 2_000;
/// The maximum number of siblings of the counters and sets under one key. The gateway enforces the
/// lower limits that clients see, so only concurrent updates and retired actors can reach this one.
const TYPED_SIBLINGS_MAX: usize = 4 * KV_SET_MEMBERS_MAX;

/// One sibling: a write with its value, or with `None` for a deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvSibling<V = Option<KvValue>> {
    /// The write that stored the value.
    #[serde(rename = "d")]
    pub dot: Dot,
    /// The timestamp of that write.
    #[serde(rename = "s")]
    pub stamp: Stamp,
    /// The value.
    #[serde(rename = "v")]
    pub value: V,
    /// The time at which this cluster stored the sibling, if `stamp` is from another clock.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub arrived: Option<HybridTime>,
    /// Whether bucket replication stored the sibling.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replica: bool,
}

impl KvSibling {
    /// Creates a sibling, which is a tombstone if it has no value.
    pub const fn new(dot: Dot, stamp: Stamp, value: Option<KvValue>) -> Self {
        Self { dot, stamp, value, arrived: None, is_replica: false }
    }

    /// Returns the time with which purge watermarks are compared.
    fn stored_at(&self) -> HybridTime {
        self.arrived.unwrap_or(self.stamp.time)
    }
}

/// The record of a key with siblings. In `version`, the vector covers every write seen, and the
/// timestamp and dot belong to the greatest write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvRow {
    /// The causal version of the row.
    #[serde(rename = "v")]
    pub version: Version,
    /// The bucket.
    #[serde(rename = "k")]
    pub bucket: BucketId,
    /// The epoch of the bucket record that the writer knew.
    #[serde(rename = "q")]
    pub bucket_epoch: u64,
    /// The siblings, ordered by dot.
    #[serde(rename = "b")]
    pub siblings: Vec<KvSibling>,
    /// The gateway's read, if this is the request for an update that is based on one.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub update: Option<Box<SiblingUpdate>>,
    /// The delivery state of each subscription.
    #[serde(rename = "m", default, skip_serializing_if = "DeliveryMarks::is_empty")]
    pub marks: DeliveryMarks,
    /// The actors of this cluster that were received from another bucket. They count their writes
    /// there, so they must not write here.
    #[serde(rename = "f", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub foreign: BTreeSet<Actor>,
    /// The writes that the source bucket has deleted under a rule that does not replicate deletions.
    #[serde(rename = "x", default, skip_serializing_if = "VersionVector::is_empty")]
    pub deferred: VersionVector,
    /// Whether this is a request to merge the row as it is, without adding a write.
    #[serde(rename = "j", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_merge: bool,
    /// Whether this is a request whose context includes all that the versioning replica has seen.
    #[serde(rename = "o", default, skip_serializing_if = "std::ops::Not::not")]
    pub overwrites: bool,
}

impl Format for KvRow {
    const NAME: &'static str = "key-value row";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = MERGE_FORMAT;

    fn number(&self) -> u16 {
        if self.is_merge
            || !self.marks.is_empty()
            || !self.foreign.is_empty()
            || self.has_arrivals()
        {
            return MERGE_FORMAT;
        }
        let formats = self.values().map(|(_, value)| value.format());
        formats.chain(self.update.as_ref().map(|_| ATTRIBUTES_FORMAT)).max().unwrap_or(Self::NUMBER)
    }
}

impl KvRow {
    /// Creates the row for a client's write. Until a version is assigned, `version` carries the
    /// client's causal context.
    pub fn from_request(
        (bucket, bucket_epoch): (BucketId, u64),
        context: CausalContext,
        value: Option<KvValue>,
    ) -> Self {
        let mut version = Version::unminted();
        version.seen = context.seen;
        version.stamp.time = context.time;
        let siblings = vec![KvSibling::new(version.dot, version.stamp, value)];
        let (marks, foreign, deferred) = <_>::default();
        Self {
            version,
            bucket,
            bucket_epoch,
            siblings,
            update: None,
            marks,
            foreign,
            deferred,
            is_merge: false,
            overwrites: false,
        }
    }

    /// Returns the causal context for a client that reads this row.
    pub fn context(&self) -> CausalContext {
        CausalContext { seen: self.version.seen.clone(), time: self.version.stamp.time }
    }

    /// Returns the siblings that are not tombstones.
    pub fn values(&self) -> impl Iterator<Item = (&KvSibling, &KvValue)> {
        self.siblings.iter().filter_map(|sibling| Some((sibling, sibling.value.as_ref()?)))
    }

    pub(super) fn has_sibling(&self, dot: Dot) -> bool {
        self.siblings.binary_search_by_key(&dot, |sibling| sibling.dot).is_ok()
    }

    /// Returns the number and the total size of the siblings that belong to a counter or a set.
    fn typed_size(&self) -> (usize, usize) {
        let typed = self.values().filter(|(_, value)| value.kind() != KvType::Bytes);
        typed.fold((0, 0), |(count, bytes), (_, it)| (count + 1, bytes + it.length as usize))
    }

    /// Returns the number and the total size of the other siblings, including tombstones.
    fn opaque_size(&self) -> (usize, usize) {
        let opaque = self.values().filter(|(_, value)| value.kind() == KvType::Bytes);
        let bytes = opaque.map(|(_, value)| value.plaintext_length() as usize).sum();
        (self.siblings.len() - self.typed_size().0, bytes)
    }

    /// Returns the reason to reject an update of a counter or a set. An update that adds no sibling
    /// is always accepted.
    fn typed_refusal(&self, current: Option<&Self>) -> Option<String> {
        let (count, bytes) = self.typed_size();
        let is_too_large = count > TYPED_SIBLINGS_MAX || bytes > 2 * SIBLING_BYTES_MAX;
        (is_too_large && count > current.map_or(0, |it| it.typed_size().0) && self.brings_bytes())
            .then(|| {
                format!(
                    "the counter or set consists of {count} stored updates with {bytes} bytes, \
                     which is too many; remove members, or delete the key and create it again; \
                     expired updates count until all replicas of the key are reachable"
                )
            })
    }

    /// For each sibling in both rows, adopts the value from `other` if it uses a later key
    /// generation.
    fn adopt_rewrapped(&mut self, other: &Self) {
        for (theirs, value) in other.values().filter(|(_, value)| value.generation.is_some()) {
            let index = self.siblings.binary_search_by_key(&theirs.dot, |sibling| sibling.dot);
            let mine = index.ok().and_then(|index| self.siblings.get_mut(index)?.value.as_mut());
            if let Some(mine) = mine.filter(|mine| mine.generation < value.generation) {
                *mine = value.clone();
            }
        }
    }

    pub(super) fn has_arrivals(&self) -> bool {
        self.siblings.iter().any(|sibling| sibling.arrived.is_some())
    }

    /// Returns the digest by which a delivery mark names this state.
    pub fn state_digest(&self) -> StateDigest {
        StateDigest::of(&self.version.seen, self.siblings.iter().map(|sibling| sibling.dot))
    }

    /// Returns the row after a request to merge `self`. It gets a new timestamp, but no new dot.
    fn merged_into(mut self, current: Option<&Self>, version: Version) -> Self {
        self.is_merge = false;
        let requested = Some(self.version.stamp.time);
        for sibling in self.siblings.iter_mut().filter(|it| it.arrived == requested) {
            sibling.arrived = Some(version.stamp.time);
        }
        let mut row = current.cloned().into_iter().fold(self, Self::merge);
        (row.version.era, row.version.stamp) = (version.era, version.stamp);
        row.version.dot = row.siblings.last().map_or(row.version.dot, |sibling| sibling.dot);
        row
    }

    /// Takes over the replication state of `current`, and queues the subscriptions of the request.
    fn inherit(&mut self, current: &Self) {
        self.foreign.extend(&current.foreign);
        self.deferred.merge(&current.deferred);
        let requested = std::mem::replace(&mut self.marks, current.marks.clone());
        for (id, time) in requested.times() {
            self.marks.queue(id, current.state_digest(), time);
        }
    }

    /// Returns the siblings with their version vector.
    pub fn sibling_set(&self) -> Siblings<KvSibling> {
        Siblings::new(
            self.siblings.iter().map(|it| (it.dot, it.clone())),
            self.version.seen.clone(),
        )
    }

    /// Returns this row with the siblings and version vector of `sibling_set`, and the remaining
    /// fields of `version`.
    pub fn with_set(self, sibling_set: Siblings<KvSibling>, version: Version) -> Self {
        let (values, seen) = sibling_set.into_parts();
        let siblings = values.into_values().collect();
        Self { version: Version { seen, ..version }, siblings, ..self }
    }
}

impl Record for KvRow {
    const TABLE: TableId = TableId::Kv;
    const LISTED_ABRIDGED: bool = true;
    const HAS_SIBLINGS: bool = true;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn merge(mut self, other: Self) -> Self {
        self.adopt_rewrapped(&other);
        let mut sibling_set = self.sibling_set().merge(other.sibling_set());
        if sibling_set.len() > self.siblings.len().max(other.siblings.len()) {
            probe::sometimes("a merge combines concurrent values");
        }
        if has_bug("drop-siblings") {
            let (values, seen) = sibling_set.into_parts();
            sibling_set = Siblings::new(values.into_iter().take(1), seen);
        }
        let bucket_epoch = self.bucket_epoch.max(other.bucket_epoch);
        let (mut marks, foreign) =
            (std::mem::take(&mut self.marks), &self.foreign | &other.foreign);
        marks.merge(&other.marks);
        let mut deferred = std::mem::take(&mut self.deferred);
        deferred.merge(&other.deferred);
        let greater = if self.version.order() >= other.version.order() { self } else { other };
        let version = greater.version.clone();
        Self { bucket_epoch, marks, foreign, deferred, ..greater.with_set(sibling_set, version) }
    }

    fn minted(
        mut self,
        current: Option<&Self>,
        assign_version: &mut dyn FnMut(Option<&Version>) -> Version,
    ) -> Self {
        let update = self.update.take();
        if let (true, Some(current)) = (std::mem::take(&mut self.overwrites), current) {
            self.version.seen.merge(&current.version.seen);
        }
        if let Some(current) = current.filter(|_| !self.is_merge) {
            self.inherit(current);
        }
        let context = &self.version;
        // The new timestamp must exceed the client's context, even if this replica has not seen
        // those writes. The vector passed to `assign_version` is the replica's own, because it
        // determines the actor of the new dot.
        let mut base = current.map_or_else(Version::unminted, |current| current.version.clone());
        base.stamp.time = base.stamp.time.max(context.stamp.time);
        if !self.foreign.is_empty() {
            let own = base.seen.iter().filter(|(actor, _)| !self.foreign.contains(actor));
            base.seen = own.collect::<Vec<_>>().into();
        }
        let unseen = current.is_none() && context.stamp.time == HybridTime::default();
        let version = assign_version((!unseen).then_some(&base));
        if self.is_merge {
            return self.merged_into(current, version);
        }
        let bucket_epoch = current.map_or(0, |current| current.bucket_epoch).max(self.bucket_epoch);
        if let Some(update) = update {
            return Self { bucket_epoch, ..update.apply(self, current, version) };
        }
        let mut sibling_set = current.map(Self::sibling_set).unwrap_or_default();
        for sibling in &self.siblings {
            let written = KvSibling::new(version.dot, version.stamp, sibling.value.clone());
            sibling_set.write(&context.seen, version.dot, written);
        }
        // The new value replaces its copies. Its dot is new, so no earlier context can remove it.
        let (dot, new) = (version.dot, self.siblings.pop().and_then(|sibling| sibling.value));
        let mut row = Self { bucket_epoch, ..self.with_set(sibling_set, version) };
        row.siblings.retain(|sibling| match (&new, &sibling.value) {
            (Some(new), Some(old)) if sibling.dot != dot => {
                !(new.is_identical(old) && new.outlives(old))
            }
            _ => true,
        });
        row
    }

    fn refusal(&self, current: Option<&Self>) -> Option<String> {
        // A merge has no sibling of its own. It is never rejected, because its values are acknowledged.
        let Version { dot, stamp, .. } = self.version;
        let own = self
            .siblings
            .iter()
            .find(|it| it.dot == dot && it.stamp.node == stamp.node && it.stamp >= stamp)?;
        if own.value.as_ref().is_some_and(|value| value.kind() != KvType::Bytes) {
            return self.typed_refusal(current);
        }
        let (count, bytes) = self.opaque_size();
        if count <= SIBLINGS_MAX && bytes <= SIBLING_BYTES_MAX {
            SIBLINGS_CREATED.inc_by(u64::from(count > 1));
            return None;
        }
        REJECTED_WRITES.inc();
        let stored = current.map_or((0, 0), Self::opaque_size);
        Some(format!(
            "too many concurrent values (count: {}, total bytes: {}); a key may have at most \
             {SIBLINGS_MAX} values and {SIBLING_BYTES_MAX} bytes. Read the key and write with \
             the returned context",
            stored.0, stored.1
        ))
    }

    fn can_lose(&self) -> bool {
        false
    }

    /// Returns whether the latest write itself adds data. The siblings of a deletion were already
    /// stored.
    fn brings_bytes(&self) -> bool {
        self.values().any(|(sibling, value)| match value.kind() {
            _ if sibling.stored_at() != self.version.stamp.time => false,
            _ if sibling.arrived.is_some() => true,
            // An update of a set has several dots, and its last sibling is the marker.
            KvType::Set => sibling.stamp == self.version.stamp && !is_set_marker(value),
            KvType::Bytes | KvType::Counter => sibling.dot == self.version.dot,
        })
    }

    fn bucket_epoch(&self) -> Option<u64> {
        Some(self.bucket_epoch)
    }

    fn oldest(&self) -> HybridTime {
        let written = self.siblings.iter().map(KvSibling::stored_at);
        written.min().unwrap_or(self.version.stamp.time)
    }

    fn above(mut self, stored: Option<&Self>, watermark: HybridTime) -> Self {
        let holds = |dot: Dot| stored.is_some_and(|stored| stored.has_sibling(dot));
        // Keep the version vector. It covers the omitted siblings, so replicas that merge this row
        // drop them too.
        self.siblings.retain(|sibling| sibling.stored_at() > watermark || holds(sibling.dot));
        self
    }

    fn stood_in(&self, corrupt: &[u8], watermark: HybridTime) -> bool {
        // The dots may still be readable even though a value is corrupt.
        let named = Field::of::<Self>(corrupt, "b")
            .and_then(|field| decode_message::<Vec<KvSibling<IgnoredAny>>>(field.value).ok())
            .unwrap_or_default();
        let mut old = self.siblings.iter().filter(|sibling| sibling.stored_at() <= watermark);
        old.all(|sibling| named.iter().any(|readable| readable.dot == sibling.dot))
    }

    /// A deletion that a subscription still needs is not a tombstone, so that it is not purged.
    fn is_tombstone(&self) -> bool {
        let is_pending = |(id, _)| self.marks.is_pending(id, self.state_digest());
        self.is_hidden() && !self.marks.times().any(is_pending)
    }

    fn is_hidden(&self) -> bool {
        self.siblings.iter().all(|sibling| sibling.value.is_none())
    }

    fn abridged(mut self) -> Self {
        for value in self.siblings.iter_mut().filter_map(|sibling| sibling.value.as_mut()) {
            value.bytes = None;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::{KvRow, KvValue, SIBLING_BYTES_MAX, SIBLINGS_MAX};
    use bytes::Bytes;
    use proptest::prelude::*;

    use crate::service::Catalog;
    use quorate_base::causality::{Actor, CausalContext, HybridTime, Stamp};
    use quorate_base::codec::{decode_format, encode_format};
    use quorate_base::types::{BucketId, NodeId};
    use quorate_cluster::tables::{Record, TableId, Version};

    const BUCKET: (BucketId, u64) = (BucketId::from_bytes([9; 16]), 1);

    /// Returns a version generator for a replica with a single actor and its own clock.
    fn version_generator(node: u8, wall: u64) -> impl FnMut(Option<&Version>) -> Version {
        move |current| {
            let node = NodeId::from_bytes([node; 16]);
            let seen = current.map_or(0, |current| current.stamp.time.0);
            let stamp = Stamp { time: HybridTime(wall.max(seen + 1)), node };
            Version::succeed(current, Actor { node, boot: 1, stint: 0 }, stamp, 0)
        }
    }

    fn put(stored: Option<&KvRow>, node: u8, context: CausalContext, value: &str) -> KvRow {
        let value = Some(KvValue::new(Bytes::copy_from_slice(value.as_bytes())));
        KvRow::from_request(BUCKET, context, value).minted(stored, &mut version_generator(node, 1))
    }

    fn values(row: &KvRow) -> Vec<String> {
        let text = |bytes: &Option<Bytes>| {
            String::from_utf8(bytes.clone().unwrap_or_default().to_vec()).unwrap()
        };
        row.values().map(|(_, value)| text(&value.bytes)).collect()
    }

    #[test]
    fn a_rewrapped_value_survives_a_merge_with_a_later_row_that_has_the_old_wrapping() {
        let wrapped =
            |text, generation| Some(KvValue::encrypted(Bytes::from_static(text), generation));
        let from_request =
            KvRow::from_request(BUCKET, CausalContext::default(), wrapped(&b"old"[..], 1));
        let first = from_request.minted(None, &mut version_generator(1, 1));
        let mut rewrapped = first.clone();
        rewrapped.siblings[0].value = wrapped(&b"new"[..], 2);
        let later = put(Some(&first), 2, CausalContext::default(), "sibling");

        let merged = later.clone().merge(rewrapped.clone());

        assert_eq!(values(&merged), ["new", "sibling"]);
        assert_eq!(merged, rewrapped.merge(later));
    }

    #[test]
    fn deletion_adds_no_data_even_with_siblings() {
        let first = put(None, 1, CausalContext::default(), "a");
        let both = put(Some(&first), 1, CausalContext::default(), "b");

        let deletion = KvRow::from_request(BUCKET, first.context(), None);
        let deleted = deletion.clone().minted(Some(&both), &mut version_generator(1, 9));

        assert_eq!(values(&deleted), ["b"]);
        assert!(both.brings_bytes());
        assert!(!deletion.brings_bytes() && !deleted.brings_bytes());
    }

    /// Generates the rows of three replicas. Each step writes to one replica, blindly or with
    /// another replica's context, or merges one replica's row into another.
    fn rows() -> impl Strategy<Value = Vec<KvRow>> {
        prop::collection::vec((0usize..3, 0usize..3, 0u8..4), 1..12).prop_map(|steps| {
            let mut replicas: Vec<Option<KvRow>> = vec![None; 3];
            for (number, (at, other, kind)) in steps.into_iter().enumerate() {
                let seen = replicas[other].as_ref().map(KvRow::context).unwrap_or_default();
                let node = u8::try_from(at).unwrap();
                replicas[at] = match (kind, replicas[at].take(), replicas[other].clone()) {
                    (0, Some(stored), Some(received)) => Some(stored.merge(received)),
                    (0, stored, received) => stored.or(received),
                    (1, stored, _) => Some(
                        KvRow::from_request(BUCKET, seen, None)
                            .minted(stored.as_ref(), &mut version_generator(node, number as u64)),
                    ),
                    (2, stored, _) => Some(put(stored.as_ref(), node, seen, &number.to_string())),
                    (_, stored, _) => {
                        let blind = CausalContext::default();
                        Some(put(stored.as_ref(), node, blind, &number.to_string()))
                    }
                };
            }
            let first = put(None, 7, CausalContext::default(), "first");
            replicas.into_iter().map(|row| row.unwrap_or_else(|| first.clone())).collect()
        })
    }

    #[test]
    fn value_below_the_watermark_is_accepted_only_if_already_stored() {
        let context = CausalContext::default();
        let deleted = put(None, 1, context.clone(), "deleted and purged since");
        let rewritten = KvRow::from_request(
            BUCKET,
            context.clone(),
            Some(KvValue::new(Bytes::from_static(b"anew"))),
        )
        .minted(None, &mut version_generator(2, 100));
        let late =
            KvRow::from_request(BUCKET, context, Some(KvValue::new(Bytes::from_static(b"late"))))
                .minted(Some(&deleted), &mut version_generator(3, 200));
        let watermark = HybridTime(50);

        let entering = late.clone().above(Some(&rewritten), watermark);
        assert_eq!(values(&entering), ["late"]);
        let merged = rewritten.clone().merge(entering);
        assert_eq!(values(&merged), ["anew", "late"]);
        // The node that sent the purged value drops it when it receives the merged row.
        assert_eq!(values(&late.clone().merge(merged)), ["anew", "late"]);
        // A value that the replica already holds is retained at any age.
        let stored = deleted.clone().merge(rewritten);
        assert_eq!(late.clone().above(Some(&stored), watermark), late);
    }

    #[test]
    fn row_is_reencoded_only_if_a_value_is_below_the_watermark() {
        let row = encode_format(&put(None, 1, CausalContext::default(), "a")).unwrap();
        let tables = Catalog::tables();
        let schema = tables.schema(TableId::Kv).unwrap();

        assert_eq!(schema.above(None, &row, HybridTime(0)).unwrap(), None);
        assert!(schema.above(None, &row, HybridTime(1_000)).unwrap().is_some());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn merge_is_commutative_associative_and_idempotent(rows in rows()) {
            let [a, b, c] = [&rows[0], &rows[1], &rows[2]];
            let merged = |a: &KvRow, b: &KvRow| a.clone().merge(b.clone());

            let left = merged(&merged(a, b), c);
            let right = merged(a, &merged(c, b));

            prop_assert_eq!(merged(a, b), merged(b, a));
            prop_assert_eq!(encode_format(&left).unwrap(), encode_format(&right).unwrap());
            prop_assert_eq!(merged(a, a), a.clone());
            prop_assert_eq!(merged(&left, b), left);
        }
    }

    #[test]
    fn write_timestamp_exceeds_its_context() {
        let far = KvRow::from_request(
            BUCKET,
            CausalContext::default(),
            Some(KvValue::new(Bytes::from_static(b"a"))),
        )
        .minted(None, &mut version_generator(1, 1_000));

        // This replica has no state for the key and has a slow clock.
        let next = put(None, 2, far.context(), "b");
        let merged = far.merge(next.clone());

        assert!(next.version.stamp.time > HybridTime(1_000));
        assert_eq!(values(&merged), ["b"]);
        assert_eq!(merged.version.stamp, next.version.stamp);
    }

    #[test]
    fn large_version_vector_is_not_pruned() {
        let mut row = put(None, 0, CausalContext::default(), "a");
        for node in 1..200 {
            row = put(Some(&row), node, row.context(), "b");
        }

        assert_eq!(row.version.seen.len(), 200);
        assert_eq!(values(&row), ["b"]);
        assert_eq!(row.clone().merge(row.clone()), row);
    }

    #[test]
    fn deletion_retains_concurrent_values() {
        let seen = put(None, 1, CausalContext::default(), "seen");
        let both = put(Some(&seen), 2, CausalContext::default(), "unseen");

        let deleted = KvRow::from_request(BUCKET, seen.context(), None)
            .minted(Some(&both), &mut version_generator(1, 5));
        let all = KvRow::from_request(BUCKET, deleted.context(), None)
            .minted(Some(&deleted), &mut version_generator(1, 6));

        assert_eq!(values(&deleted), ["unseen"]);
        assert!(!deleted.is_tombstone());
        assert!(all.is_tombstone());
        assert_eq!(all.siblings.len(), 1, "one tombstone replaces all siblings in its context");
    }

    #[test]
    fn sibling_limit_rejects_blind_writes_but_not_resolving_writes() {
        let blind = CausalContext::default;
        let mut row = put(None, 1, blind(), "0");
        for number in 1..SIBLINGS_MAX {
            let next = put(Some(&row), 1, blind(), &number.to_string());
            assert_eq!(next.refusal(Some(&row)), None, "{number}");
            row = next;
        }

        let refused = put(Some(&row), 1, blind(), "one more").refusal(Some(&row));
        let resolved = put(Some(&row), 1, row.context(), "resolved");

        assert!(refused.unwrap().contains("count: 16"));
        assert_eq!(resolved.refusal(Some(&row)), None);
        assert_eq!(values(&resolved), ["resolved"]);
    }

    /// Returns a row with the maximum number of siblings, all written blindly on one replica.
    fn full(node: u8) -> KvRow {
        let first = put(None, node, CausalContext::default(), "0");
        (1..SIBLINGS_MAX).fold(first, |row, number| {
            put(Some(&row), node, CausalContext::default(), &number.to_string())
        })
    }

    #[test]
    fn key_above_the_limit_accepts_only_writes_that_restore_it() {
        let (left, right) = (full(1), full(2));
        let seen = left.context();
        let merged = left.merge(right);

        let half = put(Some(&merged), 1, seen, "half resolved");
        let whole = put(Some(&merged), 1, merged.context(), "resolved");

        assert_eq!(merged.siblings.len(), 2 * SIBLINGS_MAX);
        assert_eq!(half.siblings.len(), SIBLINGS_MAX + 1);
        assert!(half.refusal(Some(&merged)).is_some());
        assert_eq!(whole.refusal(Some(&merged)), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(300))]

        /// Replicas merge occasionally and accept writes whose contexts cover few siblings.
        #[test]
        fn siblings_never_exceed_the_limit_times_the_replicas(
            steps in prop::collection::vec((0_usize..3, 0_usize..3, 0_usize..3, 1_u64..3), 0..80),
        ) {
            let mut replicas = [full(0), full(1), full(2)];
            let actors = replicas.clone().map(|replica| replica.version.dot.actor);
            for (at, other, seen, count) in steps {
                let stored = replicas[at].clone();
                replicas[at] = if at == other {
                    let seen = vec![(actors[seen], count)].into();
                    let context = CausalContext { seen, time: HybridTime(1) };
                    let written = put(Some(&stored), u8::try_from(at).unwrap(), context, "value");
                    if written.refusal(Some(&stored)).is_none() { written } else { stored }
                } else {
                    stored.merge(replicas[other].clone())
                };
                prop_assert!(replicas[at].siblings.len() <= 3 * SIBLINGS_MAX);
            }
        }
    }

    #[test]
    fn large_siblings_are_bounded_together() {
        let quarter = |letter: &str| letter.repeat(SIBLING_BYTES_MAX / 4);
        let mut row = put(None, 1, CausalContext::default(), &quarter("a"));
        for letter in ["b", "c", "d"] {
            row = put(Some(&row), 1, CausalContext::default(), &quarter(letter));
        }

        assert_eq!(row.refusal(None), None);
        assert!(put(Some(&row), 1, CausalContext::default(), "x").refusal(Some(&row)).is_some());
    }

    #[test]
    fn flipped_bit_in_a_value_is_detected() {
        let row = put(None, 1, CausalContext::default(), "some value");
        let stored = encode_format(&row).unwrap();
        let at = stored.windows(4).position(|window| window == b"some").unwrap();
        let mut flipped = stored.clone();
        flipped[at] ^= 1;

        assert_eq!(decode_format::<KvRow>(&stored).unwrap(), row);
        assert!(decode_format::<KvRow>(&flipped).is_err());
        assert!(Catalog::tables().upgraded(TableId::Kv, &flipped).unwrap().is_err());
    }

    #[test]
    fn corrupt_row_is_covered_by_a_row_that_has_seen_all_its_writes() {
        let first = put(None, 1, CausalContext::default(), "first value");
        let next = put(Some(&first), 2, first.context(), "next");
        let unaware = put(None, 3, CausalContext::default(), "unaware");
        let mut corrupt = encode_format(&first).unwrap();
        let at = corrupt.windows(5).position(|window| window == b"first").unwrap();
        corrupt[at] ^= 1;
        let tables = Catalog::tables();
        let schema = tables.schema(TableId::Kv).unwrap();

        let covers = |row: &KvRow| schema.covers(&encode_format(row).unwrap(), &corrupt);

        assert!(covers(&first) && covers(&next));
        assert!(!covers(&unaware));
        assert!(!schema.covers(&encode_format(&next).unwrap(), b"no row at all"));
    }

    #[test]
    fn row_encoding_matches_its_fixture() {
        let fixture = include_str!("../../../tests/fixtures/format-1/kv.hex");
        let value = put(None, 1, CausalContext::default(), "value");
        let deletion = KvRow::from_request(BUCKET, CausalContext::default(), None)
            .minted(None, &mut version_generator(2, 5));

        let row = value.merge(deletion);

        assert_eq!(hex::encode(encode_format(&row).unwrap()), fixture.trim());
    }

    #[test]
    fn a_listing_shows_sizes_and_no_bytes() {
        let row = put(None, 1, CausalContext::default(), "some value");

        let shown = decode_format::<KvRow>(&encode_format(&row.clone().abridged()).unwrap());

        let shown = shown.unwrap();
        assert_eq!(shown.values().next().unwrap().1.length, 10);
        assert_eq!(shown.values().next().unwrap().1.bytes, None);
        assert_eq!(shown.context(), row.context());
    }
}
