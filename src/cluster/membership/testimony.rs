//! The commit numbers that two nodes exchange, and the rules for remembering them. The module
//! performs no I/O.
//!
//! A replica message carries a [`Testimony`] in front of its body:
//!
//! ```text
//! tag u8 | count of own commits u8 | count of witnessed commits u8 | commits, 16 bytes each
//! ```

use serde::{Deserialize, Serialize};

use quorate_store::CommitId;

/// A byte that never starts a MessagePack value.
const TAG: u8 = 0xc1;
/// The maximum number of starts that are remembered for one peer.
const STARTS_MAX: usize = 3;

/// The last known commit of each start of a peer, in the order in which the starts were seen. A new
/// start may follow a rollback, so it replaces the others only after it has checked them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WitnessedCommits([Option<CommitId>; STARTS_MAX]);

impl WitnessedCommits {
    pub(super) fn iter(self) -> impl Iterator<Item = CommitId> {
        self.0.into_iter().flatten()
    }

    /// Records a commit. If too many starts are known, it replaces the most recent one.
    pub(super) fn observe(&mut self, commit: CommitId) {
        let fits = |slot: &Option<CommitId>| slot.is_none_or(|known| known.has_start_of(commit));
        match self.0.iter().position(fits) {
            Some(at) => self.0[at] = self.0[at].max(Some(commit)),
            None => self.0[STARTS_MAX - 1] = Some(commit),
        }
    }

    /// Records that the peer, whose latest commit is `latest`, has the commits in `checked`.
    pub(super) fn supersede(&mut self, checked: Self, latest: CommitId) {
        // A start without commits leaves no trace that a later check could miss.
        if latest.number > 0 {
            let unchecked = self.iter().filter(|known| !checked.0.contains(&Some(*known)));
            *self = unchecked.chain([latest]).collect();
        }
    }
}

impl FromIterator<CommitId> for WitnessedCommits {
    fn from_iter<I: IntoIterator<Item = CommitId>>(commits: I) -> Self {
        let mut witnessed = Self::default();
        commits.into_iter().for_each(|commit| witnessed.observe(commit));
        witnessed
    }
}

/// The commits that the sender of a message knows, of itself and of the receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Testimony {
    /// The sender's latest durable commit. A possible clone and a rolled-back node omit it.
    #[serde(rename = "o")]
    pub(super) own: Option<CommitId>,
    /// The commits that the receiver has reported as durable.
    #[serde(rename = "w")]
    pub(super) witnessed: WitnessedCommits,
}

impl Testimony {
    /// Inserts the testimony in front of an encoded message.
    pub(crate) fn prepend_to(self, body: &mut Vec<u8>) {
        let length = body.len();
        body.extend([TAG, u8::from(self.own.is_some()), self.witnessed.iter().count() as u8]);
        for commit in self.own.into_iter().chain(self.witnessed.iter()) {
            body.extend_from_slice(&commit.encode());
        }
        body.rotate_left(length);
    }

    /// Splits a body into its testimony and its message. Returns `None` if it has no valid testimony.
    pub(crate) fn split(body: &[u8]) -> Option<(Self, &[u8])> {
        let [TAG, own, witnessed, rest @ ..] = body else { return None };
        let (own, rest) = rest.split_at_checked(usize::from(*own) * CommitId::BYTES)?;
        let (witnessed, rest) = rest.split_at_checked(usize::from(*witnessed) * CommitId::BYTES)?;
        let own = CommitId::decode_all(own).next();
        Some((Self { own, witnessed: CommitId::decode_all(witnessed).collect() }, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::{CommitId, Testimony, WitnessedCommits};

    const fn commit(boot: u32, number: u64) -> CommitId {
        CommitId { boot, incarnation: 7, number }
    }

    #[test]
    fn new_start_replaces_only_the_commits_that_it_checked() {
        let mut known = WitnessedCommits::from_iter([commit(1, 5), commit(1, 4)]);
        let checked = known;
        known.observe(commit(1, 6));

        known.supersede(checked, commit(2, 1));
        assert!(known.iter().eq([commit(1, 6), commit(2, 1)]));
        let checked = known;
        known.supersede(checked, commit(2, 3));
        assert!(known.iter().eq([commit(2, 3)]));
    }

    #[test]
    fn testimony_round_trips_and_a_truncated_one_is_rejected() {
        let witnessed = WitnessedCommits::from_iter([commit(1, 5), commit(2, 9)]);
        let (testimony, mut body) = (Testimony { own: Some(commit(3, 1)), witnessed }, vec![0x80]);

        testimony.prepend_to(&mut body);

        assert_eq!(Testimony::split(&body), Some((testimony, &[0x80_u8][..])));
        assert!((0..body.len() - 1).all(|end| Testimony::split(&body[..end]).is_none()));
    }
}
