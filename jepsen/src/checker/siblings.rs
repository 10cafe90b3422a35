//! The siblings checker. It verifies two guarantees of the key-value API that apply at every level:
//! an acknowledged value is removed only by a write whose context covers it, and a replaced value
//! never reappears.
//!
//! A context covers the values of the read that returned it, or the value of the write that
//! returned it. A delete without a context reads first, so it may cover any write invoked before
//! the delete completed, but it is not guaranteed to cover any. An indeterminate write counts as
//! having replaced the values in its context only if its own value appears or was itself replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::call::{Call, by_key, calls, final_reads_begin, numbers};
use super::{Verdict, Violation};
use crate::history::{Entry, Kind};

/// Checks that values are retained and replaced according to their contexts. A read may return at
/// most `shown_max` siblings.
///
/// A read at `strict` or `all` must also reflect all earlier writes at those levels.
///
/// # Errors
/// Returns an error if a value is not a write number or an array of write numbers.
pub fn check(entries: &[Entry], shown_max: usize) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("siblings");
    let calls = calls(entries)?;
    let marked = final_reads_begin(entries);
    let mut counts = Counts::default();
    for (key, calls) in by_key(&calls, &["read", "write", "delete"]) {
        let key = Key::of(key, &calls)?;
        let from = marked.unwrap_or_else(|| key.settled());
        for read in &key.reads {
            let demand = Demand::of(&read.call, from);
            key.check_read(read, demand, shown_max, &mut verdict);
            counts.widest = counts.widest.max(read.values.len());
        }
        key.check_end(from, &mut verdict, &mut counts);
    }
    if counts.values == 0 {
        verdict.doubt("no value was acknowledged");
    }
    if counts.unread > 0 {
        let unread = counts.unread;
        verdict.doubt(format!("written keys without a final read: {unread}"));
    }
    verdict.figure("acknowledged values", counts.values);
    verdict.figure("maximum siblings per read", counts.widest);
    verdict.figure("final siblings", counts.standing);
    Ok(verdict)
}

#[derive(Default)]
struct Counts {
    values: usize,
    widest: usize,
    standing: usize,
    unread: usize,
}

/// The acknowledged writes that a read must reflect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Demand {
    /// All writes, because the read is a final read.
    All,
    /// The writes at `strict` or `all`, because the read also used one of these levels.
    Strict,
    /// No particular write.
    None,
}

impl Demand {
    fn of(read: &Call<'_>, finals_from: u64) -> Self {
        if read.begins() > finals_from {
            Self::All
        } else if is_strict(read) {
            Self::Strict
        } else {
            Self::None
        }
    }

    fn includes(self, write: &Call<'_>) -> bool {
        match self {
            Self::All => true,
            Self::Strict => is_strict(write),
            Self::None => false,
        }
    }
}

fn is_strict(call: &Call<'_>) -> bool {
    matches!(call.level(), Some("strict" | "all"))
}

/// Returns the values that each returned context definitely covers.
fn contexts<'a>(calls: &[Call<'a>]) -> anyhow::Result<BTreeMap<&'a str, BTreeSet<u64>>> {
    let mut contexts: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.is_ok()) {
        if let Some(context) = call.end.and_then(|end| end.context.as_deref()) {
            let values = if call.f() == "read" { call.value() } else { &call.begin.value };
            contexts.entry(context).or_default().extend(numbers(values)?);
        }
    }
    Ok(contexts)
}

/// A write or delete that may have taken effect.
struct Change<'a> {
    call: Call<'a>,
    /// The written value, or `None` for a delete.
    value: Option<u64>,
    covers: Covers,
}

enum Covers {
    /// The values that the context covers.
    Values(BTreeSet<u64>),
    /// Any values that a delete without a context found.
    WhatItFound,
}

struct Read<'a> {
    call: Call<'a>,
    values: BTreeSet<u64>,
}

struct Key<'a> {
    name: &'a str,
    changes: Vec<Change<'a>>,
    reads: Vec<Read<'a>>,
    /// The index in `changes` of the write of each value.
    written: BTreeMap<u64, usize>,
    /// For each value, the indexes in `changes` of the writes whose contexts definitely cover it.
    covered: BTreeMap<u64, Vec<usize>>,
    denied: BTreeMap<u64, Call<'a>>,
}

impl<'a> Key<'a> {
    fn of(name: &'a str, calls: &[Call<'a>]) -> anyhow::Result<Self> {
        let contexts = contexts(calls)?;
        let mut key = Self {
            name,
            changes: Vec::new(),
            reads: Vec::new(),
            written: BTreeMap::new(),
            covered: BTreeMap::new(),
            denied: BTreeMap::new(),
        };
        for &call in calls {
            match (call.f(), call.outcome()) {
                ("read", Kind::Ok) => {
                    let values = numbers(call.value())?.into_iter().collect();
                    key.reads.push(Read { call, values });
                }
                ("read", _) => {}
                (_, Kind::Fail) => {
                    let value = call.begin.value.as_u64();
                    key.denied.extend(value.map(|value| (value, call)));
                }
                _ => key.take_in(call, &contexts),
            }
        }
        Ok(key)
    }

    fn take_in(&mut self, call: Call<'a>, contexts: &BTreeMap<&str, BTreeSet<u64>>) {
        let place = self.changes.len();
        let covers = match &call.begin.context {
            Some(context) => {
                Covers::Values(contexts.get(context.as_str()).cloned().unwrap_or_default())
            }
            None if call.f() == "delete" => Covers::WhatItFound,
            None => Covers::Values(BTreeSet::new()),
        };
        if let Covers::Values(values) = &covers {
            for &value in values {
                self.covered.entry(value).or_default().push(place);
            }
        }
        let value = if call.f() == "delete" { None } else { call.begin.value.as_u64() };
        self.written.extend(value.map(|value| (value, place)));
        self.changes.push(Change { call, value, covers });
    }

    /// Returns the index of the last completion among all changes.
    fn settled(&self) -> u64 {
        let line = |change: &Change<'_>| change.call.end.map_or(u64::MAX, |end| end.index);
        self.changes.iter().map(line).max().unwrap_or(0)
    }

    fn check_read(&self, read: &Read<'a>, demand: Demand, shown_max: usize, verdict: &mut Verdict) {
        if read.values.len() > shown_max {
            let what = format!("a read returned too many siblings: {}", read.values.len());
            verdict.violate(Violation::of(Some(self.name), what, [&read.call]));
        }
        for &value in &read.values {
            let wrong = self
                .invented(read, value)
                .or_else(|| self.beside_successor(read, value))
                .or_else(|| self.returned(read, value, demand));
            if let Some(violation) = wrong {
                verdict.violate(violation);
            }
        }
        for violation in self.missing(read, demand) {
            verdict.violate(violation);
        }
    }

    fn invented(&self, read: &Read<'a>, value: u64) -> Option<Violation> {
        let write = self.written.get(&value).map(|place| &self.changes[*place]);
        if write.is_some_and(|write| write.call.begins() < read.call.ends()) {
            return None;
        }
        let denied = self.denied.get(&value);
        let what = match denied {
            Some(_) => {
                format!("a read returned value {value}, although its write definitely failed")
            }
            None => {
                format!("a read returned value {value}, which cannot have been written by then")
            }
        };
        Some(Violation::of(Some(self.name), what, denied.into_iter().chain([&read.call])))
    }

    /// Checks that a value is not a sibling of the write that replaced it. This rule applies at
    /// every level.
    fn beside_successor(&self, read: &Read<'a>, value: u64) -> Option<Violation> {
        let successor = self.successors(value).find(|successor| {
            successor.value.is_some_and(|successor| read.values.contains(&successor))
        })?;
        let what = format!(
            "a read returned value {value} together with value {}, whose context covered it",
            successor.value.unwrap_or_default()
        );
        Some(self.violation(what, value, [&successor.call, &read.call]))
    }

    /// Checks that a value was not already replaced by a write that the read must reflect.
    fn returned(&self, read: &Read<'a>, value: u64, demand: Demand) -> Option<Violation> {
        let replaced = |successor: &&Change<'_>| {
            let call = &successor.call;
            call.is_ok() && call.precedes(&read.call) && demand.includes(call)
        };
        let successor = self.successors(value).find(replaced)?;
        let what = format!(
            "a read returned value {value}, which an earlier write with a covering context had \
             replaced"
        );
        Some(self.violation(what, value, [&successor.call, &read.call]))
    }

    /// Returns a violation for each acknowledged value that the read wrongly omits.
    fn missing(&self, read: &Read<'a>, demand: Demand) -> Vec<Violation> {
        if demand == Demand::None {
            return Vec::new();
        }
        let gone = self.rightly_gone(read);
        let due = self.changes.iter().filter(|write| {
            write.call.is_ok() && write.call.precedes(&read.call) && demand.includes(&write.call)
        });
        due.filter_map(|write| {
            let value = write.value?;
            if read.values.contains(&value) || gone.contains(&value) {
                return None;
            }
            let what = format!(
                "value {value} is lost: it was acknowledged, and no write's context covered it"
            );
            Some(self.violation(what, value, [&read.call]))
        })
        .collect()
    }

    /// Returns the values that a read may omit. An indeterminate write whose value never appears
    /// has replaced nothing.
    fn rightly_gone(&self, read: &Read<'_>) -> BTreeSet<u64> {
        let by_then = |change: &&Change<'_>| change.call.begins() < read.call.ends();
        let blind = |change: &&Change<'_>| matches!(change.covers, Covers::WhatItFound);
        let blind = self.changes.iter().filter(by_then).filter(blind);
        let taken_until = blind.map(|change| change.call.ends()).max();
        let mut gone: BTreeSet<u64> = BTreeSet::new();
        // A write is invoked after the values that it replaces. In reverse order, every possible
        // successor of a change is therefore processed before the change itself.
        for change in self.changes.iter().rev().filter(by_then) {
            if taken_until.is_some_and(|ends| ends > change.call.begins()) {
                gone.extend(change.value);
            }
            let shows = |value: u64| read.values.contains(&value) || gone.contains(&value);
            let took_effect = change.call.is_ok() || change.value.is_none_or(shows);
            if let (true, Covers::Values(values)) = (took_effect, &change.covers) {
                gone.extend(values);
            }
        }
        gone
    }

    fn successors(&self, value: u64) -> impl Iterator<Item = &Change<'a>> {
        let places = self.covered.get(&value).into_iter().flatten();
        places.map(|place| &self.changes[*place])
    }

    fn violation<'c>(
        &'c self,
        what: String,
        value: u64,
        calls: impl IntoIterator<Item = &'c Call<'c>>,
    ) -> Violation {
        let write = self.written.get(&value).map(|place| &self.changes[*place].call);
        Violation::of(Some(self.name), what, write.into_iter().chain(calls))
    }

    /// Checks that all final reads agree, except for differences that indeterminate operations
    /// explain.
    fn check_end(&self, from: u64, verdict: &mut Verdict, counts: &mut Counts) {
        let acknowledged = self.changes.iter().filter(|change| change.call.is_ok());
        let acknowledged = acknowledged.filter(|change| change.value.is_some()).count();
        counts.values += acknowledged;
        let finals: Vec<&Read<'_>> =
            self.reads.iter().filter(|read| read.call.begins() > from).collect();
        let Some(last) = finals.last() else {
            counts.unread += usize::from(acknowledged > 0);
            return;
        };
        counts.standing += last.values.len();
        for pair in finals.windows(2) {
            let (before, after) = (pair[0], pair[1]);
            let came = after.values.difference(&before.values);
            let went = before.values.difference(&after.values);
            let explained = came.clone().all(|value| self.may_come_late(*value))
                && went.clone().all(|value| self.may_go_late(*value));
            if !explained {
                let values: Vec<u64> = came.chain(went).copied().collect();
                let what = format!("two final reads differ in the values {values:?}");
                verdict.violate(Violation::of(Some(self.name), what, [&before.call, &after.call]));
            }
        }
    }

    fn may_come_late(&self, value: u64) -> bool {
        let write = self.written.get(&value).map(|place| &self.changes[*place]);
        write.is_some_and(|write| write.call.ends() == u64::MAX)
    }

    fn may_go_late(&self, value: u64) -> bool {
        let unknown = |change: &Change<'_>| change.call.ends() == u64::MAX;
        self.successors(value).any(unknown)
            || self
                .changes
                .iter()
                .any(|change| unknown(change) && matches!(change.covers, Covers::WhatItFound))
    }
}
