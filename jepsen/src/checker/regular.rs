//! The regular register checker. It verifies the guarantee of `strict` and `all`: reads observe
//! acknowledged writes.
//!
//! The model is Lamport's *regular* register ("On Interprocess Communication", 1986) with multiple
//! writers. A read may return a concurrent write, an indeterminate write, or any other write,
//! unless an acknowledged write definitely overwrote that write before the read began.
//!
//! This model is weaker than linearizability. While a write is in flight, one read may observe it
//! and a later read may not, because a read responds before it has repaired a majority. The checker
//! counts these inversions but does not report them as violations.

use super::call::by_key;
use super::register::{Access, FUNCTIONS, RegisterHistory, describe};
use super::{Verdict, Violation};
use crate::history::Entry;

/// The policy for stale reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StalePolicy {
    /// Stale reads and read inversions are violations, as at `strong`.
    Inversion,
    /// Stale reads are violations, as at `strict` and `all`.
    Violation,
    /// Stale reads are only counted, as at sloppy levels. A value that was never written is a
    /// violation at every level.
    Counted,
}

impl StalePolicy {
    /// Returns whether a stale read is a violation.
    #[must_use]
    pub const fn is_breach(self) -> bool {
        matches!(self, Self::Inversion | Self::Violation)
    }
}

/// Checks that reads observe acknowledged writes and never return a value that was not written.
///
/// # Errors
/// Returns an error if the history is not a valid register history.
pub fn check(entries: &[Entry], stale: StalePolicy) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("regular register");
    let calls = super::call::calls(entries)?;
    let mut counts = Counts::default();
    let keys = by_key(&calls, &FUNCTIONS);
    for (key, calls) in &keys {
        KeyChecker(RegisterHistory::of(key, calls)?).check(stale, &mut verdict, &mut counts);
    }
    if counts.reads == 0 {
        verdict.doubt("the history has no successful read");
    }
    verdict.figure("keys", keys.len());
    verdict.figure("reads", counts.reads);
    verdict.figure("stale reads", counts.stale);
    verdict.figure("read inversions", counts.inversions);
    verdict.figure("acknowledged writes without a later read", counts.unread);
    Ok(verdict)
}

#[derive(Default)]
struct Counts {
    reads: usize,
    stale: usize,
    inversions: usize,
    unread: usize,
}

struct KeyChecker<'a>(RegisterHistory<'a>);

impl<'a> KeyChecker<'a> {
    fn check(&self, stale: StalePolicy, verdict: &mut Verdict, counts: &mut Counts) {
        let acknowledged = KnownWrites::of(self.0.writes.iter().filter(|write| write.call.is_ok()));
        let seen = self.0.reads.iter().filter_map(|read| {
            let source = self.0.source(read)?;
            Some((read.call.ends(), source.call.begins(), source))
        });
        let seen = KnownWrites::new(seen.collect());
        for read in &self.0.reads {
            counts.reads += 1;
            if let Some(violation) = self.0.invented(read) {
                verdict.violate(violation);
                continue;
            }
            let source = self.0.source(read);
            let ends = source.map(|source| source.call.ends());
            if let Some(newer) = acknowledged.begun_after(ends, read.call.begins()) {
                counts.stale += 1;
                if stale.is_breach() {
                    verdict.violate(self.stale(read, source, newer));
                }
            } else if seen.begun_after(ends, read.call.begins()).is_some() {
                counts.inversions += 1;
            }
        }
        let last = self.0.reads.iter().map(|read| read.call.begins()).max().unwrap_or(0);
        let unread = |write: &&Access<'_>| write.call.is_ok() && write.call.ends() > last;
        counts.unread += self.0.writes.iter().filter(unread).count();
    }

    fn stale(
        &self,
        read: &Access<'a>,
        source: Option<&Access<'a>>,
        newer: &Access<'a>,
    ) -> Violation {
        let message = format!(
            "a read returned {}, although the later {} was acknowledged before the read began",
            describe(read.content),
            describe(newer.content),
        );
        let calls = source.map(|source| source.call).into_iter().chain([newer.call, read.call]);
        Violation::of(Some(self.0.key), message, &calls.collect::<Vec<_>>())
    }
}

/// An index of writes by the history line at which each write became known. A write becomes known
/// when it is acknowledged or when a read returns it. The index finds the most recently invoked
/// write that is known at a given line.
struct KnownWrites<'w, 'a> {
    /// One tuple per write, sorted by the line at which the write became known. A tuple holds that
    /// line, the latest invocation among all writes known by then, and the write with that
    /// invocation.
    known: Vec<(u64, u64, &'w Access<'a>)>,
}

impl<'w, 'a> KnownWrites<'w, 'a> {
    fn of(writes: impl Iterator<Item = &'w Access<'a>>) -> Self {
        Self::new(writes.map(|write| (write.call.ends(), write.call.begins(), write)).collect())
    }

    fn new(mut known: Vec<(u64, u64, &'w Access<'a>)>) -> Self {
        known.sort_by_key(|(ends, begins, _)| (*ends, *begins));
        let mut greatest: Option<(u64, &'w Access<'a>)> = None;
        for (_, begins, write) in &mut known {
            match greatest {
                Some((latest_begin, latest_write)) if latest_begin >= *begins => {
                    (*begins, *write) = (latest_begin, latest_write)
                }
                _ => greatest = Some((*begins, *write)),
            }
        }
        Self { known }
    }

    /// Returns a write that was known before `line` and invoked after line `ends`. If `ends` is
    /// `None`, any invocation qualifies.
    fn begun_after(&self, ends: Option<u64>, line: u64) -> Option<&'w Access<'a>> {
        let before = self.known.partition_point(|(known, _, _)| *known < line);
        let (_, begins, write) = self.known.get(before.checked_sub(1)?)?;
        ends.is_none_or(|ends| *begins > ends).then_some(*write)
    }
}
