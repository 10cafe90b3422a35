//! The checker for active-active buckets, in which several sites accept writes of the same keys.
//!
//! Sites order changes by their clocks. A change therefore supersedes another one only if it began
//! after the other had completed, and, unless one site accepted both, by more than the clock skew.
//!
//! # Invariants
//! 1. A read returns only a write of its key that had begun and was not rejected.
//! 2. A read returns no state that was superseded by a change that its site knew. A site knows the
//!    changes that it has acknowledged and the writes that it has returned. In the final reads, it
//!    must know every acknowledged change.
//! 3. The final reads and version listings of a key are equal at all sites.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::call::{Call, by_key, calls, final_reads_begin};
use super::register::{Access, FUNCTIONS, RegisterHistory, describe};
use super::{Verdict, Violation};
use crate::history::{Entry, NEMESIS};
use crate::nemesis::Kind;

/// Checks the reads of an unversioned bucket at `sites`, each of which is a list of node numbers. The
/// clocks of the sites differ by at most `skew`.
///
/// # Errors
/// Returns an error if the history is not a valid register history.
pub fn check(entries: &[Entry], sites: &[&[usize]], skew: Duration) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("sites");
    let calls = calls(entries)?;
    let final_reads = final_reads_begin(entries).unwrap_or(u64::MAX);
    let skew = u64::try_from(skew.as_nanos()).unwrap_or(u64::MAX);
    let rules = Rules { sites, skew, final_reads };
    let partitions = partitions(entries);
    let (mut shared, mut deleted, mut behind) = (0, 0, 0);
    for (key, calls) in by_key(&calls, &FUNCTIONS) {
        let history = RegisterHistory::of(key, &calls)?;
        for read in &history.reads {
            if let Some(violation) = rules.check_read(&history, read) {
                verdict.violate(violation);
            }
            behind += usize::from(rules.is_behind(&history, read));
        }
        let writes = || history.writes.iter().filter(|write| write.call.is_ok());
        let within = |span| writes().map(|write| &write.call).filter(move |it| is_within(it, span));
        shared += usize::from(partitions.iter().any(|span| cover(sites, within(span))));
        let ends_absent = history.reads.last().is_some_and(|read| read.content.is_none());
        deleted += usize::from(ends_absent && writes().any(|write| write.content.is_some()));
    }
    for (name, count) in [
        ("keys that every site changed during one partition", shared),
        ("keys that stayed deleted", deleted),
        ("reads that were behind another site", behind),
    ] {
        verdict.figure(name, count);
        if count == 0 {
            verdict.doubt(format!("the history has no {name}"));
        }
    }
    Ok(verdict)
}

/// Checks that all `sites` give the same responses to the final reads and listings of each key.
///
/// # Errors
/// Returns an error if the history is malformed.
pub fn check_agreement(entries: &[Entry], sites: &[&[usize]]) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("agreement of the sites");
    let final_reads = final_reads_begin(entries).unwrap_or(u64::MAX);
    let keys = by_key(&calls(entries)?, &["write", "delete", "read", "versions"]);
    let mut compared = 0;
    for (key, calls) in &keys {
        let mut is_compared = false;
        for function in ["read", "versions"] {
            let is_final = |call: &&Call<'_>| {
                call.f() == function && call.is_ok() && call.begins() > final_reads
            };
            let finals: Vec<Call<'_>> = calls.iter().filter(is_final).copied().collect();
            is_compared |= cover(sites, finals.iter());
            if let Some(pair) = finals.windows(2).find(|it| result(&it[0]) != result(&it[1])) {
                let (one, other) = (pair[0].value(), pair[1].value());
                let message = format!("the sites did not converge: {one} differs from {other}");
                verdict.violate(Violation::of(Some(key), message, pair));
            }
        }
        compared += usize::from(is_compared);
    }
    verdict.figure("keys compared", compared);
    if compared == 0 || compared < keys.len() {
        verdict.doubt(format!("only {compared} of {} keys were read at every site", keys.len()));
    }
    Ok(verdict)
}

/// Returns the indexes of the entries during each partition between the sites.
fn partitions(entries: &[Entry]) -> Vec<Range<u64>> {
    let name = Kind::Halves.to_string();
    let edges = entries.iter().filter(|entry| entry.process == NEMESIS && entry.f == name);
    let edges: Vec<u64> = edges.map(|entry| entry.index).collect();
    edges.chunks_exact(2).map(|pair| pair[0]..pair[1]).collect()
}

fn is_within(call: &Call<'_>, span: &Range<u64>) -> bool {
    span.contains(&call.begins()) && span.contains(&call.ends())
}

fn site_of(sites: &[&[usize]], call: &Call<'_>) -> Option<usize> {
    let node = call.begin.node?;
    sites.iter().position(|nodes| nodes.contains(&node))
}

/// Returns whether each of the `sites` received one of the `calls`.
fn cover<'a>(sites: &[&[usize]], calls: impl Iterator<Item = &'a Call<'a>>) -> bool {
    calls.filter_map(|call| site_of(sites, call)).collect::<BTreeSet<_>>().len() == sites.len()
}

struct Rules<'a> {
    sites: &'a [&'a [usize]],
    /// The maximum clock skew in nanoseconds.
    skew: u64,
    /// The index of the entry after which the sites must have converged.
    final_reads: u64,
}

impl Rules<'_> {
    fn is_same_site(&self, one: &Call<'_>, other: &Call<'_>) -> bool {
        site_of(self.sites, one) == site_of(self.sites, other)
    }

    fn supersedes(&self, newer: &Call<'_>, older: &Call<'_>) -> bool {
        let exceeds_skew = |end: &Entry| newer.begin.time > end.time.saturating_add(self.skew);
        older.precedes(newer)
            && (self.is_same_site(older, newer) || older.end.is_some_and(exceeds_skew))
    }

    /// Returns whether `change` supersedes every call that can explain the result of `read`. The
    /// initial absence of the key is superseded by any write.
    fn misses(
        &self,
        history: &RegisterHistory<'_>,
        read: &Access<'_>,
        change: &Access<'_>,
    ) -> bool {
        let mut sources = history.writes.iter().filter(|source| {
            source.content == read.content && source.call.begins() < read.call.ends()
        });
        change.content != read.content
            && sources.all(|source| self.supersedes(&change.call, &source.call))
    }

    /// Returns whether the site of `read` had to know `change` when the read began.
    fn knows(&self, history: &RegisterHistory<'_>, read: &Call<'_>, change: &Access<'_>) -> bool {
        let is_earlier = |call: &Call<'_>| call.precedes(read) && self.is_same_site(call, read);
        let returned =
            |other: &Access<'_>| other.content == change.content && is_earlier(&other.call);
        is_earlier(&change.call)
            || (change.call.is_ok() && read.begins() > self.final_reads)
            || (change.content.is_some() && history.reads.iter().any(returned))
    }

    fn check_read<'a>(
        &self,
        history: &RegisterHistory<'a>,
        read: &Access<'a>,
    ) -> Option<Violation> {
        if let Some(violation) = history.invented(read) {
            return Some(violation);
        }
        let change = history.writes.iter().find(|change| {
            self.misses(history, read, change) && self.knows(history, &read.call, change)
        })?;
        let found = describe(read.content);
        let message = match change.content {
            None => format!("a deleted object was revived: a read returned {found}"),
            Some(number) => format!("write {number} was lost: a read returned {found}"),
        };
        let source = history.source(read).map(|source| &source.call);
        let witness = source.into_iter().chain([&change.call, &read.call]);
        Some(Violation::of(Some(history.key), message, witness))
    }

    /// Returns whether `read` missed an acknowledged change, which shows that the sites diverged.
    fn is_behind(&self, history: &RegisterHistory<'_>, read: &Access<'_>) -> bool {
        let mut earlier = history.writes.iter().filter(|change| change.call.precedes(&read.call));
        earlier.any(|change| self.misses(history, read, change))
    }
}

/// Returns the parts of a response that must be equal at all sites.
fn result<'a>(call: &Call<'a>) -> Option<impl PartialEq + 'a> {
    call.end.map(|end| (&end.value, &end.etag, &end.version))
}
