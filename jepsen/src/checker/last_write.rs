//! The last-write-wins checker for sloppy consistency levels. In the final reads, every node must
//! return the same write, and no acknowledged write may be newer than that write.
//!
//! HLC timestamps order the writes. If the history has no timestamps, write A is definitely newer
//! than write B only if A was invoked after B completed, and the gap exceeds the maximum clock
//! skew.

use std::time::Duration;

use super::call::{Call, by_key, calls, final_reads_begin};
use super::register::{Access, FUNCTIONS, RegisterHistory, describe};
use super::{Verdict, Violation};
use crate::history::Entry;

/// Checks that every key converges to its last write, given a maximum clock skew of `skew`.
///
/// # Errors
/// Returns an error if the history is not a valid register history.
pub fn check(entries: &[Entry], skew: Duration) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("last write wins");
    let calls = calls(entries)?;
    let marker = final_reads_begin(entries);
    let (mut keys, mut unread, mut late, mut lost) = (0, 0, 0, 0);
    for (key, calls) in by_key(&calls, &FUNCTIONS) {
        let history = RegisterHistory::of(key, &calls)?;
        keys += 1;
        let finals = final_reads(&history, marker);
        if finals.is_empty() {
            unread += usize::from(history.writes.iter().any(|write| write.call.is_ok()));
            continue;
        }
        for read in &finals {
            if let Some(violation) = check_read(&history, read, skew) {
                verdict.violate(violation);
            }
        }
        late += check_final_reads_agree(&history, &finals, &mut verdict);
        lost += lost_to_concurrent(&history, &finals);
    }
    if keys == 0 {
        verdict.doubt("the history has no reads or writes");
    }
    if unread > 0 {
        verdict.doubt(format!("written keys without a final read: {unread}"));
    }
    verdict.figure("keys", keys);
    verdict.figure("keys that changed to an indeterminate write during the final reads", late);
    verdict.figure("acknowledged writes that lost to concurrent ones", lost);
    Ok(verdict)
}

/// Returns the reads after the final-reads marker. Without a marker, returns the reads after the
/// last write of the key.
fn final_reads<'a>(history: &RegisterHistory<'a>, marker: Option<u64>) -> Vec<Access<'a>> {
    let last_line = |write: &Access<'_>| write.call.end.map_or(u64::MAX, |end| end.index);
    let settled = history.writes.iter().map(last_line).max().unwrap_or(0);
    let from = marker.unwrap_or(settled);
    history.reads.iter().filter(|read| read.call.begins() > from).copied().collect()
}

fn check_read<'a>(
    history: &RegisterHistory<'a>,
    read: &Access<'a>,
    skew: Duration,
) -> Option<Violation> {
    if let Some(violation) = history.invented(read) {
        return Some(violation);
    }
    let source = history.source(read);
    let newer = history.writes.iter().find(|write| {
        write.call.is_ok()
            && write.content != read.content
            && source.is_none_or(|source| is_newer(write, source, skew))
    })?;
    let message = format!(
        "a final read returned {}, although {} was acknowledged and definitely has a later \
         timestamp",
        describe(read.content),
        describe(newer.content),
    );
    let calls: Vec<Call<'_>> =
        source.map(|source| source.call).into_iter().chain([newer.call, read.call]).collect();
    Some(Violation::of(Some(history.key), message, &calls))
}

/// Returns whether the acknowledged `write` definitely has a greater timestamp than `other`.
fn is_newer(write: &Access<'_>, other: &Access<'_>, skew: Duration) -> bool {
    if let (Some(one), Some(other)) = (timestamp(&write.call), timestamp(&other.call)) {
        return one > other;
    }
    let ended = other.call.is_ok().then_some(other.call.end).flatten().map(|end| end.time);
    let skew = u64::try_from(skew.as_nanos()).unwrap_or(u64::MAX);
    ended.is_some_and(|ended| write.call.begin.time > ended.saturating_add(skew))
}

/// Parses a timestamp of the form `milliseconds.count-node` into a comparable tuple.
fn timestamp<'a>(call: &Call<'a>) -> Option<(u64, u64, &'a str)> {
    let (time, node) = call.end?.ts.as_deref()?.split_once('-')?;
    let (millis, count) = time.split_once('.')?;
    Some((millis.parse().ok()?, count.parse().ok()?, node))
}

/// Checks that the final reads of one key agree. The value may change to the value of an
/// indeterminate write, because a read can complete such a write. Returns the number of these
/// changes.
fn check_final_reads_agree<'a>(
    history: &RegisterHistory<'a>,
    finals: &[Access<'a>],
    verdict: &mut Verdict,
) -> usize {
    let mut completed = 0;
    for pair in finals.windows(2).filter(|pair| pair[0].content != pair[1].content) {
        let [before, after] = pair else { continue };
        let is_indeterminate =
            history.source(after).is_some_and(|source| source.call.ends() == u64::MAX);
        if is_indeterminate {
            completed += 1;
            continue;
        }
        let message = format!(
            "the final reads disagree: one returned {} and another returned {}",
            describe(before.content),
            describe(after.content)
        );
        verdict.violate(Violation::of(Some(history.key), message, &[before.call, after.call]));
    }
    completed
}

fn lost_to_concurrent(history: &RegisterHistory<'_>, finals: &[Access<'_>]) -> usize {
    let Some(last) = finals.last() else { return 0 };
    let latest = history.writes.iter().filter(|write| write.call.is_ok());
    let latest = latest.map(|write| write.call.begins()).max().unwrap_or(0);
    let is_lost = |write: &&Access<'_>| {
        write.call.is_ok() && write.call.ends() > latest && write.content != last.content
    };
    history.writes.iter().filter(is_lost).count()
}
