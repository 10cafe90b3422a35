//! The operation history and its regular register checker.
//!
//! Each key is a multi-writer regular register. A read may return a concurrent write or the newest
//! completed write. It must not return an older write or miss the key. A write with an unknown
//! outcome may take effect at any time within `IN_FLIGHT_MAX`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use quorate_base::types::{Key, NodeId};

/// The time after which a write with an unknown outcome has either taken effect or never will.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(40);

/// The maximum number of history lines in a violation message.
const HISTORY_LINES_MAX: usize = 14;

/// The number of a write, starting at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::scenario) struct WriteId(pub(in crate::scenario) u64);

/// The state in which a write leaves its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// An object with this length in bytes.
    Object(usize),
    /// The key is deleted.
    Deleted,
}

/// The outcome of a write as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// The write was acknowledged.
    Acknowledged,
    /// The write definitely had no effect.
    Failed,
    /// The write may or may not have taken effect.
    Unknown,
}

/// A position in the global order of client events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogicalTime(u64);

#[derive(Clone, Debug)]
struct Write {
    id: WriteId,
    key: Key,
    content: Content,
    via: NodeId,
    invoked: LogicalTime,
    invoked_at: Duration,
    completed: Option<LogicalTime>,
    completed_at: Duration,
    outcome: WriteOutcome,
    detail: String,
}

/// The result of reading a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReadResult {
    /// The read returned this write.
    Write(WriteId),
    /// The key did not exist.
    Absent,
}

/// The interval during which a read was in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    /// A position before the request was sent.
    pub(super) from: LogicalTime,
    /// A position after the response was received.
    pub(super) to: LogicalTime,
}

/// The history of all client operations.
#[derive(Default)]
pub(super) struct History {
    clock: u64,
    writes: Vec<Write>,
    by_key: BTreeMap<Key, Vec<WriteId>>,
    seen: BTreeSet<WriteId>,
    /// The number of operations by outcome.
    pub(super) operations: BTreeMap<&'static str, u64>,
    /// The invariant violations.
    pub(super) violations: Vec<String>,
}

impl History {
    /// Advances the logical clock and returns its new value.
    pub(super) fn tick(&mut self) -> LogicalTime {
        self.clock += 1;
        LogicalTime(self.clock)
    }

    /// Records the start of a write. Its outcome is unknown until it ends.
    pub(super) fn begin(
        &mut self,
        key: &Key,
        content: Content,
        via: NodeId,
        at: Duration,
    ) -> WriteId {
        let id = WriteId(self.writes.len() as u64 + 1);
        let invoked = self.tick();
        self.writes.push(Write {
            id,
            key: key.clone(),
            content,
            via,
            invoked,
            invoked_at: at,
            completed: None,
            completed_at: Duration::MAX,
            outcome: WriteOutcome::Unknown,
            detail: String::new(),
        });
        self.by_key.entry(key.clone()).or_default().push(id);
        id
    }

    /// Moves the start of a prepared write to now, which is the earliest time that it can take
    /// effect.
    pub(super) fn invoke(&mut self, id: WriteId, content: Content, at: Duration) {
        let invoked = self.tick();
        if let Some(write) = self.write_mut(id) {
            (write.invoked, write.invoked_at, write.content) = (invoked, at, content);
        }
    }

    /// Records the outcome of a write.
    pub(super) fn end(&mut self, id: WriteId, outcome: WriteOutcome, at: Duration, detail: String) {
        let completed = self.tick();
        if let Some(write) = self.write_mut(id) {
            (write.outcome, write.detail) = (outcome, detail);
            (write.completed, write.completed_at) = (Some(completed), at);
        }
    }

    fn write_mut(&mut self, id: WriteId) -> Option<&mut Write> {
        self.writes.get_mut(usize::try_from(id.0).ok()?.checked_sub(1)?)
    }

    fn write(&self, id: WriteId) -> Option<&Write> {
        self.writes.get(usize::try_from(id.0).ok()?.checked_sub(1)?)
    }

    /// Returns the content of write `id`, if it was a write to `key`.
    pub(super) fn content(&self, key: &Key, id: WriteId) -> Option<Content> {
        self.write(id).filter(|write| write.key == *key).map(|write| write.content)
    }

    /// Returns all keys that were ever written, in order.
    pub(super) fn keys(&self) -> Vec<Key> {
        self.by_key.keys().cloned().collect()
    }

    fn writes_of(&self, key: &Key) -> impl Iterator<Item = &Write> {
        let ids = self.by_key.get(key).map(Vec::as_slice).unwrap_or_default();
        ids.iter().filter_map(|id| self.write(*id))
    }

    /// Checks that a read of `key` during `span` may return `seen`. The error explains the
    /// violation.
    pub(super) fn permits(&self, key: &Key, seen: ReadResult, span: Span) -> Result<(), String> {
        match seen {
            ReadResult::Write(id) => match self.write(id).filter(|write| write.key == *key) {
                None => Err(format!("I5: write {} was never issued for this key", id.0)),
                Some(write) => self.check_visible(write, span),
            },
            ReadResult::Absent => self.check_absence(key, span),
        }
    }

    fn check_absence(&self, key: &Key, span: Span) -> Result<(), String> {
        let Err(newer) = self.check_not_superseded(key, LogicalTime(0), Duration::ZERO, span)
        else {
            return Ok(());
        };
        let mut last = format!("the key was not found, although {newer}");
        for write in self.writes_of(key).filter(|write| write.content == Content::Deleted) {
            match self.check_visible(write, span) {
                Ok(()) => return Ok(()),
                Err(reason) => {
                    last = format!(
                        "the key was not found, and the last delete does not explain this: {reason}"
                    )
                }
            }
        }
        Err(format!("I2: {last}"))
    }

    /// Checks that a read during `span` may return `write`.
    fn check_visible(&self, write: &Write, span: Span) -> Result<(), String> {
        let id = write.id.0;
        if write.outcome == WriteOutcome::Failed {
            return Err(format!("I9: write {id} is visible but was reported as failed"));
        }
        if write.invoked > span.to {
            return Err(format!("I9: write {id} was read before it was issued"));
        }
        let (ended, ended_at) = match (write.outcome, write.completed) {
            (WriteOutcome::Acknowledged, Some(completed)) => (completed, write.completed_at),
            _ => (LogicalTime(u64::MAX), write.invoked_at + IN_FLIGHT_MAX),
        };
        self.check_not_superseded(&write.key, ended, ended_at, span)
            .map_err(|newer| format!("I2: a read returned write {id}, although {newer}"))
    }

    /// Checks that no acknowledged write both started after `ended` and completed before the read
    /// started.
    fn check_not_superseded(
        &self,
        key: &Key,
        ended: LogicalTime,
        ended_at: Duration,
        span: Span,
    ) -> Result<(), String> {
        let newer = self.writes_of(key).find(|other| {
            let began_after = if ended == LogicalTime(u64::MAX) {
                other.invoked_at > ended_at
            } else {
                other.invoked > ended
            };
            let known = other.completed.is_some_and(|completed| completed < span.from);
            other.outcome == WriteOutcome::Acknowledged && known && began_after
        });
        match newer {
            None => Ok(()),
            Some(newer) => Err(format!(
                "the later write {} was acknowledged before the read started",
                newer.id.0
            )),
        }
    }

    /// Checks the result of a read, and records it for the final check.
    pub(super) fn check(&mut self, key: &Key, seen: ReadResult, span: Span, context: &str) {
        if let ReadResult::Write(id) = seen {
            self.seen.insert(id);
        }
        if let Err(reason) = self.permits(key, seen, span) {
            self.record_key_violation(
                key,
                &format!("{reason} ({context}, logical time {:?})", (span.from.0, span.to.0)),
            );
        }
    }

    /// Returns whether a read during `span` may find an object under `key`.
    pub(super) fn may_be_live(&self, key: &Key, span: Span) -> bool {
        let objects = self.writes_of(key).filter(|write| write.content != Content::Deleted);
        objects.into_iter().any(|write| self.check_visible(write, span).is_ok())
    }

    /// Records a violation together with the history of its key.
    pub(super) fn record_key_violation(&mut self, key: &Key, violation: &str) {
        let history = self.describe(key);
        self.violations.push(format!("key '{key}': {violation}\n{history}"));
    }

    /// Checks that no read returned a write that was reported as failed. The failure may have been
    /// reported before or after the read.
    pub(super) fn check_seen(&mut self) {
        let failed: Vec<(WriteId, Key)> = self
            .seen
            .iter()
            .filter_map(|id| self.write(*id))
            .filter(|write| write.outcome == WriteOutcome::Failed)
            .map(|write| (write.id, write.key.clone()))
            .collect();
        for (id, key) in failed {
            let violation = format!("I9: write {} was read but was reported as failed", id.0);
            self.record_key_violation(&key, &violation);
        }
    }

    /// Formats the most recent writes of a key.
    pub(super) fn describe(&self, key: &Key) -> String {
        let writes: Vec<&Write> = self.writes_of(key).collect();
        let skipped = writes.len().saturating_sub(HISTORY_LINES_MAX);
        let mut text = String::new();
        for write in &writes[skipped..] {
            let completed = write.completed.map_or(0, |completed| completed.0);
            let until = if write.completed.is_some() {
                format!("{:.3}", write.completed_at.as_secs_f64())
            } else {
                "no response".to_owned()
            };
            let _infallible = writeln!(
                text,
                "      write {} {:?} via {} logical time {}..{} at {:.3}..{until} s {:?} {}",
                write.id.0,
                write.content,
                write.via.short(),
                write.invoked.0,
                completed,
                write.invoked_at.as_secs_f64(),
                write.outcome,
                write.detail,
            );
        }
        text
    }
}
