//! The readings of the peers' clocks. A node has one set of them, which its
//! [`ClusterClock`](super::ClusterClock) owns. The agreement on the time and the offsets in the
//! status both come from that set.

use std::time::Duration;

use parking_lot::RwLock;

use quorate_base::env::{Monotonic, UnixMillis};
use quorate_base::types::{NodeId, SortedMap};

use super::cluster_clock::{TimeVote, millis, origin_of};
use super::time_agreement::{Reading, TOLERANCE_MS};

/// The largest difference between two clocks that agree.
pub const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(5);
/// The minimum number of peers needed to conclude that this node's clock is wrong.
pub(super) const PEERS_MIN: usize = 2;
/// The maximum age of a reading. Older readings are ignored, because the clocks may have been
/// adjusted since.
const READING_AGE_MAX: Duration = Duration::from_secs(30);

/// The largest change of the local clocks, in milliseconds, at which a reading may be used again.
const RENEWAL_TOLERANCE_MS: i64 = 50;

/// One response of a peer to a request for its time.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) reading: Reading,
    /// The milliseconds by which the peer's system clock was ahead of this node's.
    pub(super) ahead_ms: i64,
    pub(super) taken_at: Monotonic,
    /// Whether the reading counts as a vote in the current round.
    pub(super) is_vote: bool,
}

impl Sample {
    /// Converts the `vote` of another process, which was requested at this system time and instant.
    pub(super) fn of_peer(
        vote: TimeVote,
        (sent_time, sent): (UnixMillis, Monotonic),
        now: Monotonic,
    ) -> Self {
        let round_trip = now.since(sent);
        // Derive the receive time from the monotonic clock, in case the wall clock was adjusted
        // during the request.
        let received = UnixMillis(sent_time.0.saturating_add_signed(millis(round_trip)));
        let half = round_trip / 2;
        let reading = vote.reading(sent + half, millis(half));
        // The process may have been stopped or short of CPU time. Only the part of the offset that
        // such a delay cannot explain is then reported.
        let is_vote = 2 * reading.uncertainty < TOLERANCE_MS;
        let error = if is_vote { 0 } else { reading.uncertainty };
        let offset = clock_offset(sent_time, received, vote.system);
        Self { reading, ahead_ms: offset - offset.clamp(-error, error), taken_at: now, is_vote }
    }

    /// Converts the `vote` of a node in this process, whose system clock is this node's. The delay of
    /// the response thus does not matter, unless that clock has jumped between `sent` and `received`.
    pub(super) fn of_sibling(
        vote: TimeVote,
        sent: (UnixMillis, Monotonic),
        received: (UnixMillis, Monotonic),
    ) -> Self {
        let (system, theirs) = (origin_of(sent.0, sent.1), vote.reading(sent.1, 0));
        let agreed = theirs.agreed.map(|agreed| agreed - theirs.system + system);
        let is_vote = (origin_of(received.0, received.1) - system).abs() <= RENEWAL_TOLERANCE_MS;
        // A reading across a jump must not be renewed either.
        let reading = Reading { system, agreed: agreed.filter(|_| is_vote), ..theirs };
        Self { reading, ahead_ms: 0, taken_at: received.1, is_vote }
    }

    fn is_recent(&self, now: Monotonic) -> bool {
        now.since(self.taken_at) <= READING_AGE_MAX
    }
}

struct Peer {
    latest: Sample,
    /// Whether the peer voted in the last round, so that its reading may be renewed.
    has_voted: bool,
}

/// The latest reading of each peer's wall clock.
#[derive(Default)]
pub struct PeerClocks {
    peers: RwLock<SortedMap<NodeId, Peer>>,
}

impl PeerClocks {
    /// Replaces the reading of `peer`, and drops the readings that have no use any more.
    pub(super) fn record(&self, peer: NodeId, latest: Sample) {
        let mut peers = self.peers.write();
        peers.retain(|_, it| {
            it.latest.is_recent(latest.taken_at) || it.latest.is_vote || it.has_voted
        });
        let has_voted = peers.get(&peer).is_some_and(|it| it.has_voted);
        peers.insert(peer, Peer { latest, has_voted });
    }

    /// Counts the last reading of `peer` as a vote again, if it equals the vote that `sibling`, a node
    /// of the same server, has cast in this round. Returns whether it does.
    pub(super) fn renew_from(&self, peer: NodeId, sibling: NodeId, now: Monotonic) -> bool {
        let sample = self.peers.read().get(&sibling).map(|it| it.latest);
        let vote = sample.filter(|it| it.is_vote && it.reading.uncertainty <= RENEWAL_TOLERANCE_MS);
        vote.is_some_and(|it| self.renew(peer, it.reading, now))
    }

    /// Counts the last reading of `peer` as a vote again, if it still equals the `current` clocks of
    /// another node on its machine. Returns whether it does.
    pub(super) fn renew(&self, peer: NodeId, current: Reading, now: Monotonic) -> bool {
        let is_near = |one: i64, other: i64| (one - other).abs() <= RENEWAL_TOLERANCE_MS;
        let mut peers = self.peers.write();
        let Some(Peer { latest, .. }) = peers.get_mut(&peer) else { return false };
        let Reading { system, agreed, uncertainty, .. } = latest.reading;
        let is_valid = is_near(system, current.system)
            && agreed.zip(current.agreed).is_some_and(|(theirs, ours)| is_near(theirs, ours))
            && latest.reading.is_reset == current.is_reset
            && uncertainty <= RENEWAL_TOLERANCE_MS;
        if is_valid {
            (latest.taken_at, latest.is_vote) = (now, true);
        }
        is_valid
    }

    /// Returns the votes of the current round.
    pub(super) fn votes(&self) -> Vec<(NodeId, Reading)> {
        let peers = self.peers.read();
        let voters = peers.iter().filter(|(_, it)| it.latest.is_vote);
        voters.map(|(peer, it)| (*peer, it.latest.reading)).collect()
    }

    /// Ends the current round, whose votes do not count again.
    pub(super) fn end_round(&self) {
        for it in self.peers.write().values_mut() {
            it.has_voted = std::mem::take(&mut it.latest.is_vote);
        }
    }

    /// Returns the readings that are recent at `now`.
    pub(super) fn recent(&self, now: Monotonic) -> Vec<Sample> {
        self.peers.read().values().map(|it| it.latest).filter(|it| it.is_recent(now)).collect()
    }

    /// Returns whether enough peers have a recent reading to overrule this node's clock.
    pub(crate) fn has_enough_readings(&self, now: Monotonic) -> bool {
        self.recent(now).len() >= PEERS_MIN
    }

    /// Returns how far the clock of `peer` is ahead in milliseconds, or `None` without a recent
    /// reading.
    #[must_use]
    pub fn ahead(&self, peer: NodeId, now: Monotonic) -> Option<i64> {
        let latest = self.peers.read().get(&peer)?.latest;
        latest.is_recent(now).then_some(latest.ahead_ms)
    }
}

/// Returns how far a peer's clock is ahead, in milliseconds. The peer reported `peer_time` in
/// response to a request that was sent at `sent` and completed at `received`.
fn clock_offset(sent: UnixMillis, received: UnixMillis, peer_time: UnixMillis) -> i64 {
    let midpoint = sent.0 / 2 + received.0 / 2;
    i64::try_from(i128::from(peer_time.0) - i128::from(midpoint)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{PeerClocks, Reading, Sample, TimeVote, clock_offset};
    use quorate_base::env::{Monotonic, UnixMillis};
    use quorate_base::types::NodeId;

    const NOW: Monotonic = Monotonic(Duration::from_secs(100));

    fn vote(agreed: Option<i64>) -> Sample {
        let reading = Reading { system: 9_000, agreed, uncertainty: 1, is_reset: false };
        Sample { reading, ahead_ms: 8_000, taken_at: NOW, is_vote: true }
    }

    #[test]
    fn one_reading_gives_an_offset_and_a_vote_in_one_round() {
        let clocks = PeerClocks::default();
        let peers = [1, 2, 3].map(|number| NodeId::from_bytes([number; 16]));
        let [current, starting, slow] = peers;
        clocks.record(current, vote(Some(1_005)));
        clocks.record(starting, vote(None));
        clocks.record(slow, Sample { is_vote: false, ..vote(Some(1_005)) });

        assert_eq!(clocks.votes().len(), 2);
        clocks.end_round();

        assert!(clocks.votes().is_empty());
        assert_eq!(peers.map(|it| clocks.ahead(it, NOW)), [Some(8_000); 3]);
    }

    #[test]
    fn reading_is_renewed_only_while_it_equals_the_own_clocks() {
        let (clocks, peer) = (PeerClocks::default(), NodeId::from_bytes([1; 16]));
        let (own, later) = (vote(Some(1_005)).reading, NOW + Duration::from_secs(60));
        clocks.record(peer, vote(Some(1_005)));
        clocks.end_round();

        assert!(!clocks.renew(peer, Reading { system: 12_000, ..own }, later));
        assert!(!clocks.renew(peer, Reading { agreed: Some(2_000), ..own }, later));
        assert!(clocks.votes().is_empty());

        assert!(clocks.renew(peer, own, later));
        assert_eq!((clocks.votes().len(), clocks.ahead(peer, later)), (1, Some(8_000)));
    }

    #[test]
    fn remote_reading_is_renewed_only_by_an_equal_vote_of_the_same_round() {
        let clocks = PeerClocks::default();
        let [peer, sibling] = [1, 2].map(|number| NodeId::from_bytes([number; 16]));
        let same = vote(Some(1_005));
        clocks.record(peer, same);
        clocks.record(sibling, same);
        clocks.end_round();
        assert!(!clocks.renew_from(peer, sibling, NOW), "the sibling has not responded");

        let jumped = Reading { system: 12_000, ..same.reading };
        for reading in [jumped, Reading { uncertainty: 900, ..same.reading }] {
            clocks.record(sibling, Sample { reading, ..same });
            assert!(!clocks.renew_from(peer, sibling, NOW));
        }

        clocks.record(sibling, same);
        assert!(clocks.renew_from(peer, sibling, NOW));
        assert_eq!(clocks.votes().len(), 2);
    }

    /// Returns the time of a correct system clock and the instant, `seconds` after [`NOW`].
    fn after(seconds: u64) -> (UnixMillis, Monotonic) {
        (UnixMillis(1_000_000 + 1_000 * seconds), NOW + Duration::from_secs(seconds))
    }

    #[test]
    fn late_response_of_a_sibling_is_an_exact_vote_without_skew() {
        let (system, agreed) = (after(1).0, Some(UnixMillis(after(1).0.0 - 60_000)));
        let vote = TimeVote { system, agreed, is_reset: false };

        let Sample { reading, ahead_ms, is_vote, .. } =
            Sample::of_sibling(vote, after(0), after(30));

        assert_eq!((ahead_ms, is_vote), (0, true));
        assert_eq!((reading.system, reading.agreed), (900_000, Some(840_000)));
        let across_a_jump = Sample::of_sibling(vote, after(0), (after(90).0, after(30).1));
        assert_eq!((across_a_jump.ahead_ms, across_a_jump.is_vote), (0, false));
    }

    #[test]
    fn late_response_of_a_peer_shows_only_the_skew_that_its_delay_cannot_explain() {
        let ahead = |seconds| {
            let vote = TimeVote { system: after(seconds).0, agreed: None, is_reset: false };
            Sample::of_peer(vote, after(0), after(30).1).ahead_ms
        };

        assert_eq!([0, 1, 30, 90].map(ahead), [0, 0, 0, 60_000]);
    }

    #[test]
    fn offset_is_measured_at_the_round_trip_midpoint() {
        assert_eq!(clock_offset(UnixMillis(1_000), UnixMillis(1_200), UnixMillis(1_150)), 50);
        assert_eq!(clock_offset(UnixMillis(1_000), UnixMillis(1_200), UnixMillis(900)), -200);
    }
}
