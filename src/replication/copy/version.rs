//! What every replicated record says about its own write.

use serde::{Deserialize, Serialize};

use crate::causality::{Actor, Dot, HybridTime, Stamp, VersionVector};
use crate::codec::{Named, decode_message, fields};
use crate::consensus::{Ballot, Lineage};
use crate::types::NodeId;

/// The most actors that a record's vector keeps. Beyond it the actors of the longest-gone boots
/// are dropped: in last-write-wins records the vector only tells concurrent losers apart.
const ACTORS_MAX: usize = 24;

/// What orders the writes of one key: era, stamp, dot.
pub type Order = (u32, Stamp, Dot);

/// One write's place among the writes of its key.
///
/// Records are ordered by (era, stamp): the era counts changes of the bucket's consistency
/// level, the stamp is the write's hybrid time and node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The bucket's era when the write was minted.
    #[serde(rename = "e")]
    pub era: u32,
    /// When and where it was minted.
    #[serde(rename = "s")]
    pub stamp: Stamp,
    /// Its name.
    #[serde(rename = "d")]
    pub dot: Dot,
    /// Every write of this key that this one has seen, itself included.
    #[serde(rename = "v")]
    pub seen: VersionVector,
    /// What `seen` was when the write was minted, if merges have added to it since: this alone
    /// tells which writes its writer knew of.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub context: Option<VersionVector>,
    /// The write that this one repeats, because that one met a newer write which its minter did
    /// not hold: both are one request of one client.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<Dot>,
    /// The operations that the contents are made of, if a round of ballots decided them: era, stamp
    /// and dot are then the round's ballot.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    /// The write that brought the contents, if a later round wrote them once more.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Ballot>,
}

impl Version {
    /// A version that no write has yet: an owner replaces it under the key's lock.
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

    /// The version of what the round `ballot` wrote: contents made of these operations, which came
    /// with the write `origin` if not with this one.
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

    /// The round that decided it; of a write from before its bucket was strong, what stands for
    /// one.
    #[must_use]
    pub const fn ballot(&self) -> Ballot {
        Ballot::legacy(self.era, self.stamp, self.dot.actor.boot, self.dot.counter)
    }

    /// The write that brought the contents: it stays when another round writes them again.
    #[must_use]
    pub fn origin(&self) -> Ballot {
        self.origin.unwrap_or_else(|| self.ballot())
    }

    /// As [`Version::order`], of the write that brought the contents: it tells one write from another,
    /// however often rounds wrote it again.
    #[must_use]
    pub fn first_order(&self) -> Order {
        // Of a plain write, too: a round that writes it again keeps no more of it than that.
        Self::decided(self.origin(), Lineage::EMPTY, None).order()
    }

    /// Whether a round decided it.
    #[must_use]
    pub const fn is_decided(&self) -> bool {
        self.lineage.is_some()
    }

    /// When the contents were written.
    #[must_use]
    pub fn written(&self) -> HybridTime {
        self.origin().time
    }

    /// As [`Version::written`], of an encoded version, of which no more is decoded; `None` if that cannot be read.
    #[must_use]
    pub fn written_in(encoded: &[u8]) -> Option<HybridTime> {
        let mut stamped = None;
        for field in fields(encoded) {
            match field? {
                Named { name: b"o", value, .. } => {
                    return decode_message(value).ok().map(|origin: Ballot| origin.time);
                }
                Named { name: b"s", value, .. } => stamped = Some(value),
                _ => {}
            }
        }
        decode_message(stamped?).ok().map(|stamp: Stamp| stamp.time)
    }

    /// The next version after `current`, minted by `actor` at `stamp`.
    ///
    /// An actor that this vector already knows counts on; any other starts at one.
    #[must_use]
    pub fn succeed(current: Option<&Self>, actor: Actor, stamp: Stamp, era: u32) -> Self {
        let mut seen = current.map(|version| version.seen.clone()).unwrap_or_default();
        let dot = Dot { actor, counter: seen.counter(actor).saturating_add(1) };
        seen.add(dot);
        Self { era, stamp, dot, seen: trimmed(seen, dot), ..Self::unminted() }
    }

    /// The version of a revision of this write. It sorts after this version and before every write with a later
    /// timestamp, and it keeps [`Version::written`] and [`Version::first_order`].
    #[must_use]
    pub fn revised(&self) -> Self {
        let dot = Dot { counter: self.dot.counter.saturating_add(1), ..self.dot };
        let origin = Some(self.origin());
        let mut revised = Self { dot, origin, lineage: None, repeats: None, ..self.clone() };
        revised.seen.add(dot);
        revised.context.iter_mut().for_each(|context| context.add(dot));
        revised
    }

    /// The dot of the client's write, which a revision does not change.
    fn client_dot(&self) -> Dot {
        let origin = self.origin.filter(|_| !self.is_decided());
        origin.map_or(self.dot, |origin| Dot { counter: origin.serial, ..self.dot })
    }

    /// What orders two writes of one key. The dot tells writes apart that a node stamped alike
    /// before and after a crash.
    #[must_use]
    pub const fn order(&self) -> Order {
        (self.era, self.stamp, self.dot)
    }

    /// Takes in what `other` has seen, and stays the write that it is. What a round decided takes
    /// in nothing, nor does what comes after a change of the bucket's level: a later era supersedes
    /// whatever was before it, and must be the same on all owners.
    pub fn absorb(&mut self, other: &Self) {
        if self.is_decided() || self.era != other.era {
            return;
        }
        let context = self.context.take().unwrap_or_else(|| self.seen.clone());
        self.seen.merge(&other.seen);
        self.seen = trimmed(std::mem::take(&mut self.seen), self.dot);
        self.context = (self.seen != context).then_some(context);
    }

    /// Whether neither writer knew of the other's write.
    #[must_use]
    pub fn is_concurrent_with(&self, other: &Self) -> bool {
        let (own, others) = (self.client_dot(), other.client_dot());
        own != others && !self.knew_of(others) && !other.knew_of(own)
    }

    /// Whether its writer knew of that write.
    #[must_use]
    pub fn knew_of(&self, dot: Dot) -> bool {
        self.context.as_ref().unwrap_or(&self.seen).contains(dot)
    }

    /// The version of a last-write-wins merge: the greater write, with both vectors.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let (mut winner, loser) =
            if self.order() >= other.order() { (self, other) } else { (other, self) };
        winner.absorb(&loser);
        winner
    }
}

/// Keeps the newest boots when a vector has too many actors, and always the write's own.
fn trimmed(seen: VersionVector, own: Dot) -> VersionVector {
    if seen.len() <= ACTORS_MAX {
        return seen;
    }
    let mut entries: Vec<_> = seen.iter().collect();
    entries.sort_by_key(|(actor, _)| {
        std::cmp::Reverse((*actor == own.actor, actor.boot, actor.stint, actor.node))
    });
    entries.truncate(ACTORS_MAX);
    entries.into()
}

#[cfg(test)]
mod tests {
    use super::Version;
    use crate::causality::{Actor, HybridTime, Stamp};
    use crate::consensus::{Ballot, Lineage};
    use crate::types::NodeId;
    use proptest::prelude::*;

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
        fn what_rounds_decided_is_ordered_as_their_ballots_and_merges_unchanged(
            a in (0_u32..3, 0_u64..4, 0_u8..3, 0_u64..4), b in (0_u32..3, 0_u64..4, 0_u8..3, 0_u64..4),
        ) {
            let (a, b) = (ballot(a.0, a.1, a.2, a.3), ballot(b.0, b.1, b.2, b.3));
            let of = |ballot| Version::decided(ballot, Lineage::EMPTY, None);

            prop_assert_eq!(of(a).ballot(), a);
            prop_assert_eq!(of(a).order().cmp(&of(b).order()), a.cmp(&b));
            prop_assert_eq!(of(a).merge(of(b)), of(a.max(b)));
        }

        #[test]
        fn writes_of_several_eras_merge_alike_in_any_order(
            a in (0_u32..2, 0u8..3, 0u64..4), b in (0_u32..2, 0u8..3, 0u64..4),
            c in (0_u32..3, 0_u64..4, 0_u8..3, 0_u64..4),
        ) {
            let minted = |(era, node, time)| Version { era, ..version(node, time) };
            let (a, b) = (minted(a), minted(b));
            // Eras of rounds and of plain writes alternate.
            let c = Version::decided(ballot(c.0 + 2, c.1, c.2, c.3), Lineage::EMPTY, None);

            let one = a.clone().merge(b.clone()).merge(c.clone());
            prop_assert_eq!(&one, &a.clone().merge(b.clone().merge(c.clone())));
            prop_assert_eq!(one, c.merge(b).merge(a));
        }
    }

    #[test]
    fn contents_that_another_round_writes_again_keep_their_origin() {
        let (first, again) = (ballot(1, 5, 1, 1), ballot(1, 9, 2, 1));

        let carried = Version::decided(again, Lineage::EMPTY, Some(first));

        assert_eq!((carried.ballot(), carried.origin()), (again, first));
        assert_eq!(carried.written(), HybridTime(5));
        assert_eq!(Version::decided(first, Lineage::EMPTY, None).origin(), first);
    }

    #[test]
    fn that_two_writes_were_concurrent_is_still_seen_after_they_were_merged() {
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
    fn a_successor_has_seen_what_it_replaces() {
        let first = version(1, 5);

        let second = Version::succeed(Some(&first), first.dot.actor, first.stamp, 0);

        assert!(second.seen.contains(first.dot));
        assert_eq!(second.dot.counter, 2);
    }
}
