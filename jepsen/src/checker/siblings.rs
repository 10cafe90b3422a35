//! The siblings checker. It verifies two guarantees of the key-value API that apply at every level:
//! an acknowledged value is removed only by a write whose context covers it, and a replaced value
//! never reappears.
//!
//! The causal context from a read covers the values that were read. The context from a write covers
//! the written value. A delete without a context reads the key first. Such a delete may cover any
//! write that was invoked before the delete completed, but it may also cover none. An indeterminate
//! write counts as having replaced the values in its context only if there is evidence that it took
//! effect: its own value appears in a read or was itself replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::call::{Call, by_key, calls, final_reads_begin, numbers};
use super::{Verdict, Violation};
use crate::history::{Entry, Kind};

/// Checks that values are retained and replaced according to their contexts. A read may return at
/// most `siblings_max` siblings.
///
/// A read at `strict` or `all` must also reflect all earlier writes at those levels.
///
/// # Errors
/// Returns an error if a value is not a write number or an array of write numbers.
pub fn check(entries: &[Entry], siblings_max: usize) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("siblings");
    let calls = calls(entries)?;
    let marker = final_reads_begin(entries);
    let mut counts = Counts::default();
    for (key, calls) in by_key(&calls, &["read", "write", "delete"]) {
        let key = KeyHistory::of(key, &calls)?;
        let from = marker.unwrap_or_else(|| key.last_completion());
        for read in &key.reads {
            let visibility = Visibility::of(&read.call, from);
            key.check_read(read, visibility, siblings_max, &mut verdict);
            counts.max_siblings = counts.max_siblings.max(read.values.len());
        }
        key.check_final_reads(from, &mut verdict, &mut counts);
    }
    if counts.values == 0 {
        verdict.doubt("no value was acknowledged");
    }
    if counts.unread > 0 {
        let unread = counts.unread;
        verdict.doubt(format!("written keys without a final read: {unread}"));
    }
    verdict.figure("acknowledged values", counts.values);
    verdict.figure("maximum siblings per read", counts.max_siblings);
    verdict.figure("final siblings", counts.final_siblings);
    Ok(verdict)
}

#[derive(Default)]
struct Counts {
    values: usize,
    max_siblings: usize,
    final_siblings: usize,
    unread: usize,
}

/// The acknowledged writes that a read must reflect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Visibility {
    /// All writes, because the read is a final read.
    All,
    /// The writes at `strict` or `all`, because the read also used one of these levels.
    Strict,
    /// No particular write.
    None,
}

impl Visibility {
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
    AnyFound,
}

struct Read<'a> {
    call: Call<'a>,
    values: BTreeSet<u64>,
}

struct KeyHistory<'a> {
    name: &'a str,
    changes: Vec<Change<'a>>,
    reads: Vec<Read<'a>>,
    /// The index in `changes` of the write of each value.
    written: BTreeMap<u64, usize>,
    /// For each value, the indexes in `changes` of the writes whose contexts definitely cover it.
    covered: BTreeMap<u64, Vec<usize>>,
    failed: BTreeMap<u64, Call<'a>>,
}

impl<'a> KeyHistory<'a> {
    fn of(name: &'a str, calls: &[Call<'a>]) -> anyhow::Result<Self> {
        let contexts = contexts(calls)?;
        let mut key = Self {
            name,
            changes: Vec::new(),
            reads: Vec::new(),
            written: BTreeMap::new(),
            covered: BTreeMap::new(),
            failed: BTreeMap::new(),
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
                    key.failed.extend(value.map(|value| (value, call)));
                }
                _ => key.add_change(call, &contexts),
            }
        }
        Ok(key)
    }

    fn add_change(&mut self, call: Call<'a>, contexts: &BTreeMap<&str, BTreeSet<u64>>) {
        let index = self.changes.len();
        let covers = match &call.begin.context {
            Some(context) => {
                Covers::Values(contexts.get(context.as_str()).cloned().unwrap_or_default())
            }
            None if call.f() == "delete" => Covers::AnyFound,
            None => Covers::Values(BTreeSet::new()),
        };
        if let Covers::Values(values) = &covers {
            for &value in values {
                self.covered.entry(value).or_default().push(index);
            }
        }
        let value = if call.f() == "delete" { None } else { call.begin.value.as_u64() };
        self.written.extend(value.map(|value| (value, index)));
        self.changes.push(Change { call, value, covers });
    }

    /// Returns the index of the last completion among all changes.
    fn last_completion(&self) -> u64 {
        let line = |change: &Change<'_>| change.call.end.map_or(u64::MAX, |end| end.index);
        self.changes.iter().map(line).max().unwrap_or(0)
    }

    fn check_read(
        &self,
        read: &Read<'a>,
        visibility: Visibility,
        siblings_max: usize,
        verdict: &mut Verdict,
    ) {
        if read.values.len() > siblings_max {
            let message = format!("a read returned too many siblings: {}", read.values.len());
            verdict.violate(Violation::of(Some(self.name), message, [&read.call]));
        }
        for &value in &read.values {
            let anomaly = self
                .check_source(read, value)
                .or_else(|| self.check_successor(read, value))
                .or_else(|| self.check_resurrection(read, value, visibility));
            if let Some(violation) = anomaly {
                verdict.violate(violation);
            }
        }
        for violation in self.missing(read, visibility) {
            verdict.violate(violation);
        }
    }

    fn check_source(&self, read: &Read<'a>, value: u64) -> Option<Violation> {
        let write = self.written.get(&value).map(|index| &self.changes[*index]);
        if write.is_some_and(|write| write.call.begins() < read.call.ends()) {
            return None;
        }
        let failed = self.failed.get(&value);
        let message = match failed {
            Some(_) => {
                format!("a read returned value {value}, although its write definitely failed")
            }
            None => {
                format!("a read returned value {value}, which cannot have been written by then")
            }
        };
        Some(Violation::of(Some(self.name), message, failed.into_iter().chain([&read.call])))
    }

    /// Checks that a value is not a sibling of the write that replaced it. This rule applies at
    /// every level.
    fn check_successor(&self, read: &Read<'a>, value: u64) -> Option<Violation> {
        let successor = self.successors(value).find(|successor| {
            successor.value.is_some_and(|successor| read.values.contains(&successor))
        })?;
        let message = format!(
            "a read returned value {value} together with value {}, whose context covered it",
            successor.value.unwrap_or_default()
        );
        Some(self.violation(message, value, [&successor.call, &read.call]))
    }

    /// Checks that a value was not already replaced by a write that the read must reflect.
    fn check_resurrection(
        &self,
        read: &Read<'a>,
        value: u64,
        visibility: Visibility,
    ) -> Option<Violation> {
        let replaced = |successor: &&Change<'_>| {
            let call = &successor.call;
            call.is_ok() && call.precedes(&read.call) && visibility.includes(call)
        };
        let successor = self.successors(value).find(replaced)?;
        let message = format!(
            "a read returned value {value}, which an earlier write with a covering context had \
             replaced"
        );
        Some(self.violation(message, value, [&successor.call, &read.call]))
    }

    /// Returns a violation for each acknowledged value that the read wrongly omits.
    fn missing(&self, read: &Read<'a>, visibility: Visibility) -> Vec<Violation> {
        if visibility == Visibility::None {
            return Vec::new();
        }
        let omittable = self.may_be_omitted(read);
        let required = self.changes.iter().filter(|write| {
            write.call.is_ok()
                && write.call.precedes(&read.call)
                && visibility.includes(&write.call)
        });
        required
            .filter_map(|write| {
                let value = write.value?;
                if read.values.contains(&value) || omittable.contains(&value) {
                    return None;
                }
                let message = format!(
                    "value {value} is lost: it was acknowledged, and no write's context covered it"
                );
                Some(self.violation(message, value, [&read.call]))
            })
            .collect()
    }

    /// Returns the values that a read may omit. An indeterminate write whose value never appears
    /// has replaced nothing.
    fn may_be_omitted(&self, read: &Read<'_>) -> BTreeSet<u64> {
        let by_then = |change: &&Change<'_>| change.call.begins() < read.call.ends();
        let blind = |change: &&Change<'_>| matches!(change.covers, Covers::AnyFound);
        let blind = self.changes.iter().filter(by_then).filter(blind);
        let blind_deletes_end = blind.map(|change| change.call.ends()).max();
        let mut omittable: BTreeSet<u64> = BTreeSet::new();
        // A write is invoked after the values that it replaces. In reverse order, every possible
        // successor of a change is therefore processed before the change itself.
        for change in self.changes.iter().rev().filter(by_then) {
            if blind_deletes_end.is_some_and(|ends| ends > change.call.begins()) {
                omittable.extend(change.value);
            }
            let shows = |value: u64| read.values.contains(&value) || omittable.contains(&value);
            let took_effect = change.call.is_ok() || change.value.is_none_or(shows);
            if let (true, Covers::Values(values)) = (took_effect, &change.covers) {
                omittable.extend(values);
            }
        }
        omittable
    }

    fn successors(&self, value: u64) -> impl Iterator<Item = &Change<'a>> {
        let indexes = self.covered.get(&value).into_iter().flatten();
        indexes.map(|index| &self.changes[*index])
    }

    fn violation<'c>(
        &'c self,
        message: String,
        value: u64,
        calls: impl IntoIterator<Item = &'c Call<'c>>,
    ) -> Violation {
        let write = self.written.get(&value).map(|index| &self.changes[*index].call);
        Violation::of(Some(self.name), message, write.into_iter().chain(calls))
    }

    /// Checks that all final reads agree, except for differences that indeterminate operations
    /// explain.
    fn check_final_reads(&self, from: u64, verdict: &mut Verdict, counts: &mut Counts) {
        let acknowledged = self.changes.iter().filter(|change| change.call.is_ok());
        let acknowledged = acknowledged.filter(|change| change.value.is_some()).count();
        counts.values += acknowledged;
        let finals: Vec<&Read<'_>> =
            self.reads.iter().filter(|read| read.call.begins() > from).collect();
        let Some(last) = finals.last() else {
            counts.unread += usize::from(acknowledged > 0);
            return;
        };
        counts.final_siblings += last.values.len();
        for pair in finals.windows(2) {
            let (before, after) = (pair[0], pair[1]);
            let appeared = after.values.difference(&before.values);
            let disappeared = before.values.difference(&after.values);
            let explained = appeared.clone().all(|value| self.may_appear_late(*value))
                && disappeared.clone().all(|value| self.may_disappear_late(*value));
            if !explained {
                let values: Vec<u64> = appeared.chain(disappeared).copied().collect();
                let message = format!("two final reads differ in the values {values:?}");
                verdict.violate(Violation::of(
                    Some(self.name),
                    message,
                    [&before.call, &after.call],
                ));
            }
        }
    }

    fn may_appear_late(&self, value: u64) -> bool {
        let write = self.written.get(&value).map(|index| &self.changes[*index]);
        write.is_some_and(|write| write.call.ends() == u64::MAX)
    }

    fn may_disappear_late(&self, value: u64) -> bool {
        let unknown = |change: &Change<'_>| change.call.ends() == u64::MAX;
        self.successors(value).any(unknown)
            || self
                .changes
                .iter()
                .any(|change| unknown(change) && matches!(change.covers, Covers::AnyFound))
    }
}
