//! The version that every replicated record carries.

use serde::{Deserialize, Serialize};

use quorate_base::causality::{Actor, Dot, HybridTime, Stamp, VersionVector};
use quorate_base::codec::{MapField, decode_message, map_fields};
use quorate_base::consensus::{Ballot, Lineage};
use quorate_base::types::{NodeId, SortSmall};

/// The maximum number of actors in a record's version vector. Beyond it, the actors from the oldest
/// boots are dropped. This is safe because last-write-wins records use the vector only to detect
/// concurrent writes that lost.
const ACTORS_MAX: usize = 24;

/// The milliseconds by which a write's timestamp may follow its request and still serve as its date.
const DATE_LEAD_MAX_MS: u64 = 30_000;

/// The sort key for writes to one row: bucket epoch, HLC timestamp and dot.
pub type VersionOrder = (u32, Stamp, Dot);

/// The position of a write among all writes to its key.
///
/// Records are ordered by `(era, stamp)`. `era` is the bucket epoch, which increases when the
/// bucket's consistency level changes. `stamp` is the write's HLC time and node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The bucket epoch at the time when the version was assigned.
    #[serde(rename = "e")]
    pub era: u32,
    /// The HLC time of the write and the node that assigned it.
    #[serde(rename = "s")]
    pub stamp: Stamp,
    /// The unique ID of the write.
    #[serde(rename = "d")]
    pub dot: Dot,
    /// The version vector of all writes to this key that this record has seen, including its own.
    #[serde(rename = "v")]
    pub seen: VersionVector,
    /// The original value of `seen`, if merges have extended it since. Only the original vector
    /// shows which writes the writer knew of.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub context: Option<VersionVector>,
    /// The dot of an earlier attempt of the same client request. That attempt lost to a newer
    /// write, which was missing on the replica that assigned the version.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<Dot>,
    /// The operations that produced the contents, if Paxos decided them. In that case `era`,
    /// `stamp` and `dot` encode the ballot.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    /// The ballot of the write that first stored the contents, if a later round rewrote them.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Ballot>,
}

impl Version {
    /// Returns a placeholder version, which a replica replaces under the row lock.
    #[must_use]
    pub fn unminted() -> Self {
        let node = NodeId::from_bytes([0; 16]);
        let actor = Actor { node, boot: 0, stint: 0 };
        Self {
            era: 0,
            stamp: Stamp { time: HybridTime::default(), node },
            dot: Dot { actor, counter: 0 },
            seen: VersionVector::default(),
            context: None,
            repeats: None,
            lineage: None,
            origin: None,
        }
    }

    /// Returns the time of the request, if this placeholder carries one and `assigned` is too far
    /// ahead to date the write. That happens when the write must supersede a future timestamp.
    pub(super) fn displaced_date(&self, assigned: &Self) -> Option<HybridTime> {
        let requested = self.stamp.time;
        let is_displaced = self.dot.counter == 0
            && requested != HybridTime::default()
            && assigned.written().millis().saturating_sub(requested.millis()) > DATE_LEAD_MAX_MS;
        is_displaced.then_some(requested)
    }

    /// Returns the version for a value written with `ballot`. `lineage` lists the operations that
    /// produced the contents. `origin` is the write that first stored them, if this round only
    /// rewrites them.
    #[must_use]
    pub fn decided(ballot: Ballot, lineage: Lineage, origin: Option<Ballot>) -> Self {
        let actor = Actor { node: ballot.node, boot: ballot.boot, stint: 0 };
        Self {
            era: ballot.era,
            stamp: Stamp { time: ballot.time, node: ballot.node },
            dot: Dot { actor, counter: ballot.serial },
            lineage: Some(lineage),
            origin: origin.filter(|origin| *origin != ballot),
            ..Self::unminted()
        }
    }

    /// Returns the ballot that decided this version. For a write from before the bucket became
    /// strong, returns an equivalent ballot.
    #[must_use]
    pub const fn ballot(&self) -> Ballot {
        Ballot::legacy(self.era, self.stamp, self.dot.actor.boot, self.dot.counter)
    }

    /// Returns the ballot of the write that first stored the contents. It does not change when a
    /// round rewrites them.
    #[must_use]
    pub fn origin(&self) -> Ballot {
        self.origin.unwrap_or_else(|| self.ballot())
    }

    /// Returns the [`Version::order`] of the write that first stored the contents. This identifies
    /// a write regardless of how often rounds have rewritten it.
    #[must_use]
    pub fn first_order(&self) -> VersionOrder {
        // Normalize last-write-wins versions too, because a round that rewrites one preserves only
        // its ballot.
        Self::decided(self.origin(), Lineage::EMPTY, None).order()
    }

    /// Returns whether Paxos decided this version.
    #[must_use]
    pub const fn is_decided(&self) -> bool {
        self.lineage.is_some()
    }

    /// Returns the time at which the contents were first written.
    #[must_use]
    pub fn written(&self) -> HybridTime {
        self.origin().time
    }

    /// Returns [`Version::written`] of an encoded version without decoding the other fields, or
    /// `None` if the version is malformed.
    #[must_use]
    pub fn written_in(encoded: &[u8]) -> Option<HybridTime> {
        let mut timestamp_field = None;
        for field in map_fields(encoded) {
            match field? {
                MapField { name: b"o", value, .. } => {
                    return decode_message(value).ok().map(|origin: Ballot| origin.time);
                }
                MapField { name: b"s", value, .. } => timestamp_field = Some(value),
                _ => {}
            }
        }
        decode_message(timestamp_field?).ok().map(|stamp: Stamp| stamp.time)
    }

    /// Returns the version that follows `current`, assigned by `actor` at `stamp`.
    ///
    /// If the vector already contains the actor, its counter is incremented. Otherwise the counter
    /// starts at one.
    #[must_use]
    pub fn succeed(current: Option<&Self>, actor: Actor, stamp: Stamp, era: u32) -> Self {
        let mut seen = current.map(|version| version.seen.clone()).unwrap_or_default();
        let dot = Dot { actor, counter: seen.counter(actor).saturating_add(1) };
        seen.add(dot);
        Self { era, stamp, dot, seen: trim_vector(seen, dot), ..Self::unminted() }
    }

    /// Returns the version for a revision of this write. It sorts after this version and before
    /// every write with a later timestamp, and it preserves [`Version::written`] and
    /// [`Version::first_order`].
    #[must_use]
    pub fn revised(&self) -> Self {
        let dot = Dot { counter: self.dot.counter.saturating_add(1), ..self.dot };
        let origin = Some(self.origin());
        let mut revised = Self { dot, origin, lineage: None, repeats: None, ..self.clone() };
        revised.seen.add(dot);
        revised.context.iter_mut().for_each(|context| context.add(dot));
        revised
    }

    /// Returns the dot of the client's write, which a revision does not change.
    fn client_dot(&self) -> Dot {
        let origin = self.origin.filter(|_| !self.is_decided());
        origin.map_or(self.dot, |origin| Dot { counter: origin.serial, ..self.dot })
    }

    /// Returns the key that orders writes to one row. A node may assign the same timestamp before
    /// and after a crash, and the dot distinguishes such writes.
    #[must_use]
    pub const fn order(&self) -> VersionOrder {
        (self.era, self.stamp, self.dot)
    }

    /// Merges the version vector of `other` into this version without changing the identity of the
    /// write.
    ///
    /// This does nothing if Paxos decided this version or if the bucket epochs differ. A later
    /// epoch supersedes everything before it, and the resulting version must be identical on all
    /// replicas.
    pub fn absorb(&mut self, other: &Self) {
        if self.is_decided() || self.era != other.era {
            return;
        }
        let context = self.context.take().unwrap_or_else(|| self.seen.clone());
        self.seen.merge(&other.seen);
        self.seen = trim_vector(std::mem::take(&mut self.seen), self.dot);
        self.context = (self.seen != context).then_some(context);
    }

    /// Returns whether neither writer knew of the other's write.
    #[must_use]
    pub fn is_concurrent_with(&self, other: &Self) -> bool {
        let (own, others) = (self.client_dot(), other.client_dot());
        own != others && !self.knew_of(others) && !other.knew_of(own)
    }

    /// Returns whether the writer knew of the write `dot`.
    #[must_use]
    pub fn knew_of(&self, dot: Dot) -> bool {
        self.context.as_ref().unwrap_or(&self.seen).contains(dot)
    }

    /// Merges two last-write-wins versions. The result is the greater version with both vectors
    /// combined.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let (mut winner, loser) =
            if self.order() >= other.order() { (self, other) } else { (other, self) };
        winner.absorb(&loser);
        winner
    }
}

/// Trims a vector that has too many actors. The write's own actor and those from the newest boots
/// are retained.
fn trim_vector(seen: VersionVector, own: Dot) -> VersionVector {
    if seen.len() <= ACTORS_MAX {
        return seen;
    }
    let mut entries: Vec<_> = seen.iter().collect();
    entries.sort_small_by_key(|(actor, _)| {
        std::cmp::Reverse((*actor == own.actor, actor.boot, actor.stint, actor.node))
    });
    entries.truncate(ACTORS_MAX);
    entries.into()
}

#[cfg(test)]
mod tests {
    use super::Version;
    use proptest::prelude::*;
    use quorate_base::causality::{Actor, HybridTime, Stamp};
    use quorate_base::consensus::{Ballot, Lineage};
    use quorate_base::types::NodeId;

    fn version(node: u8, time: u64) -> Version {
        let node = NodeId::from_bytes([node; 16]);
        let actor = Actor { node, boot: 1, stint: time };
        Version::succeed(None, actor, Stamp { time: HybridTime(time), node }, 0)
    }

    proptest! {
        #[test]
        fn merging_versions_is_commutative_associative_and_idempotent(
            a in (0u8..4, 0u64..6), b in (0u8..4, 0u64..6), c in (0u8..4, 0u64..6),
        ) {
            let (a, b, c) = (version(a.0, a.1), version(b.0, b.1), version(c.0, c.1));

            prop_assert_eq!(a.clone().merge(b.clone()), b.clone().merge(a.clone()));
            prop_assert_eq!(
                a.clone().merge(b.clone()).merge(c.clone()),
                a.clone().merge(b.clone().merge(c.clone()))
            );
            prop_assert_eq!(a.clone().merge(a.clone()), a);
        }
    }

    fn ballot(era: u32, time: u64, node: u8, serial: u64) -> Ballot {
        let node = NodeId::from_bytes([node; 16]);
        Ballot { era, time: HybridTime(time), node, boot: 2, serial }
    }

    proptest! {
        #[test]
        fn paxos_versions_are_ordered_by_ballot_and_merge_unchanged(
            a in (0_u32..3, 0_u64..4, 0_u8..3, 0_u64..4), b in (0_u32..3, 0_u64..4, 0_u8..3, 0_u64..4),
        ) {
            let (a, b) = (ballot(a.0, a.1, a.2, a.3), ballot(b.0, b.1, b.2, b.3));
            let of = |ballot| Version::decided(ballot, Lineage::EMPTY, None);

            prop_assert_eq!(of(a).ballot(), a);
            prop_assert_eq!(of(a).order().cmp(&of(b).order()), a.cmp(&b));
            prop_assert_eq!(of(a).merge(of(b)), of(a.max(b)));
        }

        #[test]
        fn merge_across_bucket_epochs_is_order_independent(
            a in (0_u32..2, 0u8..3, 0u64..4), b in (0_u32..2, 0u8..3, 0u64..4),
            c in (0_u32..3, 0_u64..4, 0_u8..3, 0_u64..4),
        ) {
            let versioned = |(era, node, time)| Version { era, ..version(node, time) };
            let (a, b) = (versioned(a), versioned(b));
            // Paxos and last-write-wins never share a bucket epoch.
            let c = Version::decided(ballot(c.0 + 2, c.1, c.2, c.3), Lineage::EMPTY, None);

            let one = a.clone().merge(b.clone()).merge(c.clone());
            prop_assert_eq!(&one, &a.clone().merge(b.clone().merge(c.clone())));
            prop_assert_eq!(one, c.merge(b).merge(a));
        }
    }

    #[test]
    fn rewritten_contents_keep_their_origin() {
        let (first, again) = (ballot(1, 5, 1, 1), ballot(1, 9, 2, 1));

        let carried = Version::decided(again, Lineage::EMPTY, Some(first));

        assert_eq!((carried.ballot(), carried.origin()), (again, first));
        assert_eq!(carried.written(), HybridTime(5));
        assert_eq!(Version::decided(first, Lineage::EMPTY, None).origin(), first);
    }

    #[test]
    fn concurrency_is_detectable_after_a_merge() {
        let (one, other) = (version(1, 5), version(2, 7));

        let merged = one.clone().merge(other.clone());
        let later = Version::succeed(Some(&merged), one.dot.actor, one.stamp, 0);

        assert_eq!(merged.dot, other.dot);
        assert!(merged.is_concurrent_with(&one) && one.is_concurrent_with(&merged));
        assert!(!merged.is_concurrent_with(&other));
        assert!(!later.is_concurrent_with(&one) && !later.is_concurrent_with(&merged));
    }

    #[test]
    fn a_revision_replaces_its_write_and_loses_to_every_later_one() {
        let first = version(1, 5);
        let (other, stamp) = (version(0, 6).dot.actor, version(0, 6).stamp);
        let overwrite = Version::succeed(Some(&first), other, stamp, 0);

        let revised = first.revised().revised();

        assert!(
            first.order() < first.revised().order() && first.revised().order() < revised.order()
        );
        assert!(revised.order() < overwrite.order());
        assert_eq!(
            (revised.written(), revised.first_order()),
            (first.written(), first.first_order())
        );
        assert!(!revised.is_concurrent_with(&first) && !revised.is_concurrent_with(&overwrite));
        assert!(revised.is_concurrent_with(&version(2, 7)));
    }

    #[test]
    fn successor_covers_the_version_that_it_replaces() {
        let first = version(1, 5);

        let second = Version::succeed(Some(&first), first.dot.actor, first.stamp, 0);

        assert!(second.seen.contains(first.dot));
        assert_eq!(second.dot.counter, 2);
    }
}
