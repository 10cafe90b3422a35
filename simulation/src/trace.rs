//! Event trace: hashes all events of a run into one number, so that two runs can be compared for
//! determinism.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::codec::Crc32c;
use quorate_base::types::NodeId;
use quorate_network::net::Message;

use crate::clock::WorldTime;
use crate::entropy::{fnv1a, mix};

/// The number of events between hash checkpoints. Checkpoints locate the point at which two runs
/// diverge.
const CHECKPOINT_EVENTS: u64 = 1_000;

/// The maximum number of lines in the text log. Later events are only hashed and counted.
const LINES_MAX: usize = 200_000;

/// A digest of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest(pub u64);

impl Digest {
    /// The digest of an event without a payload.
    pub const NONE: Self = Self(0);

    /// Computes a digest from the length and CRC-32C of `bytes`.
    #[must_use]
    pub fn of(bytes: &Bytes) -> Self {
        Self(mix(bytes.len() as u64) ^ u64::from(Crc32c::of(bytes).0))
    }

    /// Computes the digest of a message's body and attachment.
    #[must_use]
    pub fn of_message(message: &Message) -> Self {
        Self(mix(Self::of(&message.body).0) ^ Self::of(&message.attachment).0)
    }
}

/// An event between two nodes. For an event on a single node, `from` equals `to`.
#[derive(Clone, Copy, Debug)]
pub struct Event {
    /// The source node.
    pub from: NodeId,
    /// The destination node.
    pub to: NodeId,
    /// The kind of event, such as `call`, `arrived`, `gossip` or `fault`. Scenarios define
    /// additional kinds.
    pub kind: &'static str,
    /// The requested service, or another number that distinguishes events of the same kind.
    pub number: u64,
    /// The digest of the payload.
    pub digest: Digest,
    /// The outcome of the event.
    pub outcome: &'static str,
}

impl Event {
    /// Creates an event that involves only `node`.
    #[must_use]
    pub const fn at(node: NodeId, kind: &'static str, number: u64, outcome: &'static str) -> Self {
        Self { from: node, to: node, kind, number, digest: Digest::NONE, outcome }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, kind, number, digest, outcome } = self;
        let (from, to) = (from.short(), to.short());
        write!(f, "{from} -> {to} {kind} {number} {:016x} {outcome}", digest.0)
    }
}

/// Whether the trace stores a line of text for each event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextLog {
    /// Only the hash and the counters are stored.
    Off,
    /// One line is stored per event, up to 200,000 lines.
    On,
}

struct State {
    hash: u64,
    events: u64,
    checkpoints: Vec<u64>,
    counts: BTreeMap<(&'static str, &'static str), u64>,
    lines: Vec<String>,
}

/// A rolling 64-bit hash over all events of a run and their times.
pub struct Trace {
    time: WorldTime,
    text: TextLog,
    state: Mutex<State>,
}

/// The comparable summary of a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceSummary {
    /// The hash over all events.
    pub hash: u64,
    /// The number of events.
    pub events: u64,
    /// The hash after every 1,000 events.
    pub checkpoints: Vec<u64>,
    /// The number of events for each pair of kind and outcome.
    pub counts: BTreeMap<(&'static str, &'static str), u64>,
    /// The simulated time at which the summary was taken.
    pub simulated: Duration,
}

impl Trace {
    /// Creates an empty trace.
    #[must_use]
    pub fn new(time: WorldTime, text: TextLog) -> Arc<Self> {
        let state = State {
            hash: 0,
            events: 0,
            checkpoints: Vec::new(),
            counts: BTreeMap::new(),
            lines: Vec::new(),
        };
        Arc::new(Self { time, text, state: Mutex::new(state) })
    }

    /// Records an event at the current simulated time.
    pub fn record(&self, event: Event) {
        let now = self.time.elapsed();
        let mut state = self.state.lock();
        let nanos = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let words = [
            nanos,
            fnv1a(event.from.as_bytes()),
            fnv1a(event.to.as_bytes()),
            fnv1a(event.kind.as_bytes()),
            event.number,
            event.digest.0,
            fnv1a(event.outcome.as_bytes()),
        ];
        state.hash = words.into_iter().fold(state.hash, |hash, word| mix(hash ^ word));
        state.events += 1;
        if state.events.is_multiple_of(CHECKPOINT_EVENTS) {
            let hash = state.hash;
            state.checkpoints.push(hash);
        }
        *state.counts.entry((event.kind, event.outcome)).or_default() += 1;
        if self.text == TextLog::On && state.lines.len() < LINES_MAX {
            state.lines.push(format!("{:>12.6} {event}", now.as_secs_f64()));
        }
    }

    /// Returns a summary of the events so far.
    #[must_use]
    pub fn summary(&self) -> TraceSummary {
        let state = self.state.lock();
        TraceSummary {
            hash: state.hash,
            events: state.events,
            checkpoints: state.checkpoints.clone(),
            counts: state.counts.clone(),
            simulated: self.time.elapsed(),
        }
    }

    /// Returns the text log, which is empty if text logging is off.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.state.lock().lines.clone()
    }
}
