//! Turns, which keep the gateways that compete for one key from preempting each other.
//!
//! A gateway that loses a round to another gateway marks the key as *contended*, and tells its rival
//! to do the same. While a key is contended, a gateway waits for a turn from the key's first live
//! replica before it runs an operation. Uncontended keys need no additional message.
//!
//! # Invariant
//! A turn is only a preference. Safety depends on ballots alone, so an operation proceeds without a
//! turn if none is granted in time.
//!
//! # Failure handling
//! - *A gateway crashes during its turn.* The turn expires.
//! - *The first replica crashes.* Gateways ask the next replica for a while.
//! - *Only one gateway cannot reach the first replica.* It tells its rival to skip that replica too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use quorate_macros::boxed;

use crate::membership::Liveness;
use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::quorum::row_locks::RowLocks;
use crate::tables::replica::message::WireRowKey;
use crate::tables::replica::row_key::RowKey;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Monotonic, PerNode, deadline_in, metrics, probe, timeout_at};
use quorate_base::types::{NodeId, SortedMap};
use quorate_network::net::{HandlerError, Message, ServiceId};

use super::Coordinator;

/// The service ID for turns.
pub const TURN_SERVICE: ServiceId = ServiceId(16);

/// The time for which a key counts as contended after the last sign of contention.
const CONTENTION_PERIOD: Duration = Duration::from_secs(2);
/// The time for which a node expects further races after a race on any key.
const RACE_MEMORY: Duration = Duration::from_secs(600);
/// The maximum number of keys that a node remembers as contended.
const CONTENDED_KEYS_MAX: usize = 4_096;
/// The ratio of the request timeout to the longest wait for a turn, and to the longest turn.
const WAIT_DIVISOR: u32 = 8;
const TURN_DIVISOR: u32 = 16;
/// The time for which a node that failed to grant a turn is not asked again.
const FAILURE_PERIOD: Duration = Duration::from_secs(3);

static TURNS: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_strong_turns_total",
        "Number of turns that this node obtained for Paxos operations on contended keys.",
    )
});

#[derive(Debug, Serialize, Deserialize)]
enum TurnRequest {
    /// Waits until no other gateway has a turn for the row. `token` identifies the new turn.
    Acquire { row: WireRowKey, token: u64 },
    /// Ends a turn.
    Release { token: u64 },
    /// Reports that the receiver's round preempted the sender's round. The sender cannot get turns
    /// from the replicas in `silent`.
    Contended {
        row: WireRowKey,
        #[serde(default)]
        silent: Vec<NodeId>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
enum TurnReply {
    /// The turn has begun. `waited` tells whether another gateway had a turn.
    Granted { waited: bool },
    /// No turn was granted, or the request needs no result.
    Done,
}

/// The state of turns on one node, both as a gateway and as a replica.
#[derive(Default)]
pub(super) struct TurnState {
    /// The contended keys, with the time at which they stop being contended.
    contended: Mutex<BTreeMap<RowKey, Monotonic>>,
    /// The replicas that failed to grant a turn, with the time at which they may be asked again.
    failed: Mutex<SortedMap<NodeId, Monotonic>>,
    last_race: Mutex<Option<Monotonic>>,
    queues: RowLocks,
    /// The granted turns by token. Dropping the sender ends the turn.
    granted: Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
}

/// A gateway's turn on one row. Dropping it ends the turn.
pub(super) struct Turn {
    coordinator: Coordinator,
    replica: NodeId,
    token: u64,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.coordinator.notify_turn(self.replica, TurnRequest::Release { token: self.token });
    }
}

impl Coordinator {
    /// Returns whether another gateway has recently competed for a row.
    pub(super) fn is_contended(&self, row: &RowKey) -> bool {
        let mut contended = self.paxos_state.turns.contended.lock();
        let Some(&until) = contended.get(row) else { return false };
        let is_contended = self.context.clock.monotonic() < until;
        if !is_contended {
            contended.remove(row);
        }
        is_contended
    }

    /// Returns whether this node's clients have recently competed with other gateways for any key.
    pub(super) fn expects_races(&self) -> bool {
        let last_race = *self.paxos_state.turns.last_race.lock();
        last_race.is_some_and(|at| self.context.clock.monotonic().since(at) < RACE_MEMORY)
    }

    fn mark_contended(&self, row: &RowKey) {
        let (mut contended, now) =
            (self.paxos_state.turns.contended.lock(), self.context.clock.monotonic());
        *self.paxos_state.turns.last_race.lock() = Some(now);
        if contended.len() >= CONTENDED_KEYS_MAX {
            contended.retain(|_, until| now < *until);
        }
        if contended.len() < CONTENDED_KEYS_MAX {
            contended.insert(row.clone(), now + CONTENTION_PERIOD);
        }
    }

    /// Records that a round of `rival` preempted this node's round. The rival is told as well,
    /// because the gateway that wins every race would never notice the contention.
    pub(super) fn report_contention(&self, row: &RowKey, rival: NodeId, silent: Vec<NodeId>) {
        self.mark_contended(row);
        if self.peers.liveness(rival) == Liveness::Up {
            self.notify_turn(rival, TurnRequest::Contended { row: WireRowKey::of(row), silent });
        }
    }

    /// Waits for a turn on a row. Returns `None` if none is granted in time.
    pub(super) fn acquire_turn(&self, row: &RowKey, n: usize) -> BoxFuture<'static, Option<Turn>> {
        let (coordinator, row) = (self.clone(), row.clone());
        async move {
            let (context, state) = (&coordinator.context, &coordinator.paxos_state.turns);
            let plan = ReplicaPlan::for_row(&coordinator.layout, &row, n, Level::Strong).ok()?;
            let now = context.clock.monotonic();
            let replica = plan.owners.iter().copied().find(|node| {
                !coordinator.is_silent(*node)
                    && state.failed.lock().get(node).is_none_or(|until| *until <= now)
            })?;
            // The turn exists before the request, so that a cancelled request releases it too.
            let token = context.entropy.next_u64();
            let turn = Turn { coordinator: coordinator.clone(), replica, token };
            let request = TurnRequest::Acquire { row: WireRowKey::of(&row), token };
            let (reply, silence) = (
                coordinator.call_turn(replica, request),
                coordinator.await_silence(&plan, replica),
            );
            let reply = match select(Box::pin(reply), Box::pin(silence)).await {
                Either::Left((reply, _)) => reply,
                Either::Right(_) => None,
            };
            match reply {
                Some(TurnReply::Granted { waited }) => {
                    if waited {
                        probe::sometimes("a gateway waits for its turn");
                        coordinator.mark_contended(&row);
                    }
                    TURNS.inc();
                    Some(turn)
                }
                Some(TurnReply::Done) => None,
                None => {
                    state.failed.lock().insert(replica, context.clock.monotonic() + FAILURE_PERIOD);
                    None
                }
            }
        }
        .boxed()
    }

    /// Completes once other requests have shown that `replica` no longer responds.
    async fn await_silence(&self, plan: &ReplicaPlan, replica: NodeId) {
        while !self.is_silent(replica) {
            self.context.clock.sleep(self.write_timeout(&plan.owners) / 4).await;
        }
    }

    /// Sends a request without waiting for its response.
    fn notify_turn(&self, node: NodeId, request: TurnRequest) {
        let coordinator = self.clone();
        let send = async move { coordinator.call_turn(node, request).map(|_reply| ()).await };
        self.context.tasks.spawn("turn notice", send.boxed()).detach();
    }

    async fn call_turn(&self, node: NodeId, request: TurnRequest) -> Option<TurnReply> {
        if node == self.context.node {
            return Some(self.handle_turn_request(request).await);
        }
        let timeout = self.timeouts.answer / WAIT_DIVISOR + self.timeouts.hedge;
        let deadline = deadline_in(&*self.context.clock, timeout);
        let request = Message::from(encode_message(&request).ok()?);
        decode_message(&self.transport.call(node, TURN_SERVICE, request, deadline).await.ok()?.body)
            .ok()
    }

    /// Handles a request about turns from a peer.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the request cannot be decoded or the response cannot be encoded.
    #[boxed]
    pub async fn serve_turn(&self, request: Message) -> Result<Message, HandlerError> {
        let request = decode_message(&request.body);
        let request = request.map_err(|error| HandlerError::Refused(error.to_string()))?;
        let reply = encode_message(&self.handle_turn_request(request).await);
        reply.map(Message::from).map_err(|error| HandlerError::Failed(error.to_string()))
    }

    async fn handle_turn_request(&self, request: TurnRequest) -> TurnReply {
        match request {
            TurnRequest::Acquire { row, token } => return self.grant_turn(&row.key(), token).await,
            TurnRequest::Release { token } => {
                drop(self.paxos_state.turns.granted.lock().remove(&token))
            }
            TurnRequest::Contended { row, mut silent } => {
                self.mark_contended(&row.key());
                silent.retain(|node| self.is_live(*node));
                let until = deadline_in(&*self.context.clock, FAILURE_PERIOD);
                self.paxos_state.turns.failed.lock().extend(silent.iter().map(|it| (*it, until)));
            }
        }
        TurnReply::Done
    }

    /// Grants turns in the order of their requests.
    async fn grant_turn(&self, row: &RowKey, token: u64) -> TurnReply {
        let (state, clock) = (Arc::clone(&self.paxos_state), Arc::clone(&self.context.clock));
        let waited = state.turns.queues.is_taken(row);
        let until = deadline_in(&*clock, self.timeouts.answer / WAIT_DIVISOR);
        let Some(guard) = state.turns.queues.wait_until(row, &*clock, until).await else {
            return TurnReply::Done;
        };
        let (sender, released) = oneshot::channel();
        state.turns.granted.lock().insert(token, sender);
        let until = deadline_in(&*clock, self.timeouts.answer / TURN_DIVISOR);
        let hold = async move {
            let _released_or_expired = timeout_at(&*clock, until, released).await;
            state.turns.granted.lock().remove(&token);
            drop(guard);
        };
        self.context.tasks.spawn("turn", hold.boxed()).detach();
        TurnReply::Granted { waited }
    }
}
