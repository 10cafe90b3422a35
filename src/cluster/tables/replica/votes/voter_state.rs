//! This node's voter state: the voter configuration in which it votes, and whether it still has its
//! past votes (rules 9 and 12).
//!
//! A voter configuration is the replica set of a partition together with a configuration number.
//! The number increases when a member that lost its data directory needs to vote again. The
//! promises that the member forgot apply only to the old number, so it can vote safely in the new
//! one.
//!
//! # Invariants
//! 1. All members know a configuration number before any node votes in that configuration. A node
//!    that is wiped later therefore rediscovers the number and never votes in it a second time.
//! 2. A node never returns to an earlier configuration, and it stores a configuration number before
//!    it votes in that configuration.
//! 3. A restarted node votes only after a majority and all reachable members have found no rollback
//!    of its data directory. It stops voting as soon as one member detects a rollback.
//! 4. A node that lost its data directory cannot vote until two steps are complete. First, all
//!    members switch to a configuration that was started after the loss. Then the node merges their
//!    data.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use quorate_macros::boxed;

use crate::membership::Witness;
use crate::tables::replica::error::ReplicationError;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::consensus::{VoteMemory, VoterConfigNumber};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{Clock, deadline_in, probe, timeout_at};
use quorate_base::types::invariant;
use quorate_store::{Batch, Family, Rows};

use super::message::VoterConfigRequest;

const KEY: &[u8] = b"electorate";

/// The persistent voter state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct VoterRow {
    /// The highest configuration number that this node has learned.
    #[serde(rename = "k")]
    known: VoterConfigNumber,
    /// The configuration number in which this node votes.
    #[serde(rename = "v")]
    voting: VoterConfigNumber,
    #[serde(rename = "m")]
    memory: VoteMemory,
}

impl Format for VoterRow {
    const NAME: &'static str = "electorate";
    const NUMBER: u16 = 1;
}

/// The initial configuration number. It stays in use until a node loses its data directory.
const FIRST: VoterConfigNumber = VoterConfigNumber(1);

/// The maximum time that a vote waits for the data directory to be confirmed as current.
const TRUST_TIMEOUT: Duration = Duration::from_secs(2);

/// This node's voter state.
pub struct VoterState {
    rows: Rows,
    voter: RwLock<VoterRow>,
    /// Serializes updates, so that concurrent updates cannot overwrite each other.
    update_lock: tokio::sync::Mutex<()>,
    /// Whether the data directory is known to contain every promise that this node has made.
    trusted: AtomicBool,
    /// Wakes waiting votes in arrival order. A `watch` channel would wake them in random order.
    trust_signal: Notify,
    witness: OnceLock<Arc<Witness>>,
    /// Whether the node is asking the members about a rollback for the first time since its start.
    is_inquiring: AtomicBool,
    inquiry_signal: Notify,
}

impl VoterState {
    /// Loads the voter state. If `memory` says that the votes were lost, it overrides the stored
    /// state. The node may have stored that state during an earlier start, before it learned its
    /// former identity.
    ///
    /// # Errors
    /// Returns an error if the state cannot be read or stored.
    #[boxed]
    pub async fn open(rows: Rows, memory: VoteMemory) -> Result<Self, ReplicationError> {
        let stored = rows.get(Family::Local, KEY)?;
        let stored = stored.map(|stored| decode_format::<VoterRow>(&stored)).transpose()?;
        let fresh = VoterRow { known: FIRST, voting: FIRST, memory };
        let voter = match (stored, memory) {
            (Some(stored), VoteMemory::Whole) => stored,
            (Some(stored), VoteMemory::Lost) => VoterRow { memory, ..stored },
            (None, _) => fresh,
        };
        let state = Self {
            rows,
            voter: RwLock::new(voter),
            update_lock: tokio::sync::Mutex::default(),
            trusted: AtomicBool::new(true),
            trust_signal: Notify::new(),
            witness: OnceLock::new(),
            is_inquiring: AtomicBool::new(false),
            inquiry_signal: Notify::new(),
        };
        if stored != Some(voter) {
            state.store(voter).await?;
        }
        Ok(state)
    }

    /// Allows this node to vote, because its data directory contains every promise that it has
    /// made.
    pub fn trust(&self) {
        self.trusted.store(true, Ordering::SeqCst);
        self.trust_signal.notify_waiters();
    }

    /// Makes votes wait for [`VoterState::trust`], because the data directory may have been rolled
    /// back.
    pub fn doubt(&self) {
        self.trusted.store(false, Ordering::SeqCst);
    }

    /// Returns whether the data directory is known to contain everything that this node has
    /// promised and accepted.
    #[must_use]
    pub fn is_trusted(&self) -> bool {
        self.trusted.load(Ordering::SeqCst) && self.check_not_rolled_back().is_ok()
    }

    /// Makes votes and reads depend on `witness`. Reads wait until [`VoterState::end_inquiry`].
    pub fn begin_inquiry(&self, witness: Arc<Witness>) {
        self.witness.get_or_init(|| witness);
        self.is_inquiring.store(true, Ordering::SeqCst);
    }

    /// Records that every member has responded to the question about a rollback, or has timed out.
    pub fn end_inquiry(&self) {
        self.is_inquiring.store(false, Ordering::SeqCst);
        self.inquiry_signal.notify_waiters();
    }

    pub(in crate::tables) fn witness(&self) -> Option<&Witness> {
        self.witness.get().map(|witness| &**witness)
    }

    /// Checks that other nodes may rely on a copy that this node stores.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Busy`] if the data directory is about to be discarded.
    pub fn check_copies_count(&self) -> Result<(), ReplicationError> {
        if self.witness().is_some_and(Witness::is_disputed) {
            let reason = "the data directory was rolled back or cloned".to_owned();
            return Err(ReplicationError::Busy(reason));
        }
        Ok(())
    }

    fn check_not_rolled_back(&self) -> Result<(), ReplicationError> {
        let error = || ReplicationError::Busy("the data directory was rolled back".to_owned());
        self.witness().and_then(Witness::reporter).map_or(Ok(()), |_| Err(error()))
    }

    /// Waits for the end of the inquiry, and fails if a member has reported a rollback.
    pub(in crate::tables) async fn undisputed(&self) -> Result<(), ReplicationError> {
        let ended = self.inquiry_signal.notified();
        if self.is_inquiring.load(Ordering::SeqCst) {
            ended.await;
        }
        self.check_not_rolled_back()
    }

    /// Waits briefly for the data directory to be confirmed as current.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Busy`] on a timeout. No vote was cast.
    pub(in crate::tables) async fn trusted(
        &self,
        clock: &dyn Clock,
    ) -> Result<(), ReplicationError> {
        self.check_not_rolled_back()?;
        // Register before checking the flag, so that a notification in between is not lost.
        let notified = self.trust_signal.notified();
        if self.trusted.load(Ordering::SeqCst) {
            return Ok(());
        }
        match timeout_at(clock, deadline_in(clock, TRUST_TIMEOUT), notified).await {
            Some(()) => self.check_not_rolled_back(),
            None => {
                let reason = "this node is waiting for most members to confirm that its data \
                              directory was not rolled back";
                Err(ReplicationError::Busy(reason.to_owned()))
            }
        }
    }

    /// Returns the configuration number in which this node votes, and whether it still has its past
    /// votes.
    pub(in crate::tables) fn vote(&self) -> (VoterConfigNumber, VoteMemory) {
        let VoterRow { voting, memory, .. } = *self.voter.read();
        (voting, if has_bug("wiped-votes") { VoteMemory::Whole } else { memory })
    }

    /// Returns the configuration number in which this node votes.
    #[must_use]
    pub fn voting(&self) -> VoterConfigNumber {
        self.voter.read().voting
    }

    /// Returns the highest configuration number that this node has learned.
    #[must_use]
    pub fn known(&self) -> VoterConfigNumber {
        self.voter.read().known
    }

    /// Returns whether this node may vote.
    #[must_use]
    pub fn has_vote(&self) -> bool {
        self.voter.read().memory == VoteMemory::Whole
    }

    /// Records that the configuration `number` is about to start.
    ///
    /// # Errors
    /// Returns an error if the state cannot be stored.
    pub async fn learn(&self, number: VoterConfigNumber) -> Result<(), ReplicationError> {
        self.change(|current| VoterRow { known: current.known.max(number), ..current }).await
    }

    /// Switches to voting in `number`, unless this node already votes in a later configuration. The
    /// caller must have evidence that all members know `number`, such as another node voting in it.
    ///
    /// # Errors
    /// Returns an error if the state cannot be stored.
    pub async fn follow(&self, number: VoterConfigNumber) -> Result<(), ReplicationError> {
        if number <= self.voting() {
            return Ok(());
        }
        self.change(|current| VoterRow {
            known: current.known.max(number),
            voting: current.voting.max(number),
            ..current
        })
        .await
    }

    /// Restores this node's right to vote if it still votes in `number`, the configuration that was
    /// started for it.
    ///
    /// # Errors
    /// Returns an error if the state cannot be stored.
    #[boxed]
    pub async fn regain(&self, number: VoterConfigNumber) -> Result<(), ReplicationError> {
        self.change(|current| match current.voting == number {
            true => VoterRow { memory: VoteMemory::Whole, ..current },
            false => current,
        })
        .await?;
        if self.has_vote() {
            probe::sometimes("a wiped node votes again");
        }
        Ok(())
    }

    /// Applies a member's voter configuration request. Returns the highest number known before the
    /// request.
    pub(in crate::tables) async fn handle_request(
        &self,
        request: VoterConfigRequest,
    ) -> Result<VoterConfigNumber, ReplicationError> {
        let known = self.known();
        match request {
            VoterConfigRequest::Query => {}
            VoterConfigRequest::Learn(number) => self.learn(number).await?,
            VoterConfigRequest::Follow(number) => self.follow(number).await?,
        }
        Ok(known)
    }

    async fn change(
        &self,
        change: impl FnOnce(VoterRow) -> VoterRow + Send,
    ) -> Result<(), ReplicationError> {
        let _guard = self.update_lock.lock().await;
        let current = *self.voter.read();
        let changed = change(current);
        invariant!(
            changed.voting >= current.voting && changed.known >= current.known,
            "a voter returned to an earlier configuration"
        );
        if changed == current {
            return Ok(());
        }
        self.store(changed).await?;
        *self.voter.write() = changed;
        // Votes cast in the old configuration must be durable before any node learns that this node
        // votes in the new one.
        Ok(self.rows.barrier().await?)
    }

    #[boxed]
    async fn store(&self, voter: VoterRow) -> Result<(), ReplicationError> {
        let stored =
            encode_format(&voter).map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        let mut batch = Batch::new();
        batch.put(Family::Local, KEY, stored);
        Ok(self.rows.commit(batch).await?)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::VoterState;
    use crate::tables::replica::error::ReplicationError;
    use quorate_base::consensus::VoteMemory;
    use quorate_base::env::{Clock, OsClock, TokioTasks};
    use quorate_store::{CommitLimits, MetaOptions, RocksMeta, Rows};

    struct Voter {
        rows: Rows,
        clock: Arc<dyn Clock>,
    }

    impl Voter {
        fn on(directory: &tempfile::TempDir) -> Self {
            let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
            let tasks = Arc::new(TokioTasks::current());
            let rows = Rows::start(Arc::new(meta), tasks, CommitLimits::default());
            let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
            Self { rows, clock }
        }

        async fn start(&self, memory: VoteMemory) -> VoterState {
            VoterState::open(self.rows.clone(), memory).await.unwrap()
        }
    }

    #[tokio::test]
    async fn node_that_learns_of_data_loss_late_stops_voting() {
        let directory = tempfile::tempdir().unwrap();
        let voter = Voter::on(&directory);

        // The node first started as a new node, and learned of the data loss at its next start.
        assert!(voter.start(VoteMemory::Whole).await.has_vote());
        assert!(!voter.start(VoteMemory::Lost).await.has_vote());

        assert!(!voter.start(VoteMemory::Whole).await.has_vote());
    }

    #[tokio::test(start_paused = true)]
    async fn vote_waits_for_trust_and_is_rejected_on_timeout() {
        let directory = tempfile::tempdir().unwrap();
        let voter = Voter::on(&directory);
        let state = voter.start(VoteMemory::Whole).await;
        state.doubt();

        let rejected = state.trusted(&*voter.clock).await;
        assert!(matches!(rejected, Err(ReplicationError::Busy(_))), "{rejected:?}");

        let later = async {
            voter.clock.sleep(Duration::from_millis(100)).await;
            state.trust();
        };
        let (trusted, ()) = futures_util::join!(state.trusted(&*voter.clock), later);
        trusted.unwrap();
    }
}
