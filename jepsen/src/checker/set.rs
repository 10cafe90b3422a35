//! The set checker, modelled on Jepsen's `set-full`. It verifies that added elements appear in
//! reads, and measures how soon they appear.
//!
//! An element is *known* once its `add` is acknowledged or a read first returns it. The checker
//! classifies elements as follows:
//! - *Lost*: the last read that began after the element became known does not contain it.
//! - *Stale*: a read other than the last one began after the acknowledgement but omits the element.
//! - *Inversion*: a read omits a known element before the acknowledgement. `strict` allows this,
//!   but `strong` does not.
//! - *Recovered*: the `add` was never acknowledged, but the element is present.

use std::collections::BTreeMap;

use super::call::{Call, by_key, calls, numbers};
use super::regular::StalePolicy;
use super::{Verdict, Violation};
use crate::history::{Entry, Kind};

/// Checks that no set element is lost. An `add` has one number, and a `read` returns all numbers.
///
/// # Errors
/// Returns an error if a value is not a number or an array of numbers.
pub fn check(entries: &[Entry], stale: StalePolicy) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("set");
    let calls = calls(entries)?;
    let mut counts = Counts::default();
    for (key, calls) in by_key(&calls, &["add", "read"]) {
        Set::of(key, &calls)?.check(stale, &mut verdict, &mut counts);
    }
    if counts.acknowledged == 0 {
        verdict.doubt("no element was acknowledged");
    }
    if counts.never_read > 0 {
        verdict.doubt(format!("acknowledged elements without a later read: {}", counts.never_read));
    }
    counts.add_stats(&mut verdict);
    Ok(verdict)
}

#[derive(Default)]
struct Counts {
    acknowledged: usize,
    stable: usize,
    lost: usize,
    stale: usize,
    inversions: usize,
    recovered: usize,
    never_read: usize,
    unexpected: usize,
    /// For each element, the nanoseconds between becoming known and appearing in every later read.
    stable_after: Vec<u64>,
    /// Nanoseconds from when a lost element became known until the last read that contained it.
    lost_after: Vec<u64>,
}

impl Counts {
    fn add_stats(mut self, verdict: &mut Verdict) {
        for (name, count) in [
            ("acknowledged", self.acknowledged),
            ("stable", self.stable),
            ("stale", self.stale),
            ("inversions", self.inversions),
            ("lost", self.lost),
            ("recovered", self.recovered),
            ("never read", self.never_read),
            ("unexpected", self.unexpected),
        ] {
            verdict.figure(name, count);
        }
        for (name, times) in [
            ("ms until stable (p50, p99, max)", &mut self.stable_after),
            ("ms until lost (p50, p99, max)", &mut self.lost_after),
        ] {
            times.sort_unstable();
            let at = |percentile: usize| {
                times.get((times.len() * percentile / 100).min(times.len() - 1))
            };
            if !times.is_empty() {
                let millis = [50, 99, 100]
                    .map(|percentile| at(percentile).map_or(0, |time| time / 1_000_000));
                verdict.figure(name, format!("{}, {}, {}", millis[0], millis[1], millis[2]));
            }
        }
    }
}

struct Read<'a> {
    call: Call<'a>,
    /// Number of occurrences of each element in the response.
    elements: BTreeMap<u64, usize>,
}

struct Set<'a> {
    name: &'a str,
    adds: BTreeMap<u64, Call<'a>>,
    reads: Vec<Read<'a>>,
}

impl<'a> Set<'a> {
    fn of(name: &'a str, calls: &[Call<'a>]) -> anyhow::Result<Self> {
        let (mut adds, mut reads) = (BTreeMap::new(), Vec::new());
        for &call in calls {
            if call.f() == "add" {
                for element in numbers(&call.begin.value)? {
                    adds.insert(element, call);
                }
            } else if call.outcome() == Kind::Ok {
                let mut elements = BTreeMap::new();
                for element in numbers(call.value())? {
                    *elements.entry(element).or_default() += 1;
                }
                reads.push(Read { call, elements });
            }
        }
        Ok(Self { name, adds, reads })
    }

    fn check(&self, stale: StalePolicy, verdict: &mut Verdict, counts: &mut Counts) {
        for read in &self.reads {
            for (element, times) in &read.elements {
                if let Some(violation) = self.check_returned(read, *element, *times) {
                    counts.unexpected += 1;
                    verdict.violate(violation);
                }
            }
        }
        for (element, add) in self.adds.iter().filter(|(_, add)| add.may_be()) {
            counts.acknowledged += usize::from(add.is_ok());
            if let Some(violation) = self.check_element(*element, add, stale, counts) {
                verdict.violate(violation);
            }
        }
    }

    fn check_returned(&self, read: &Read<'a>, element: u64, times: usize) -> Option<Violation> {
        let add = self.adds.get(&element);
        let message = match add {
            Some(add) if !add.may_be() => {
                format!("a read contains {element}, although its add definitely failed")
            }
            Some(add) if add.begins() < read.call.ends() => {
                if times == 1 {
                    return None;
                }
                format!("a read contains {element} {times} times")
            }
            _ => format!("a read contains {element}, which cannot have been added by then"),
        };
        Some(Violation::of(Some(self.name), message, add.into_iter().chain([&read.call])))
    }

    fn check_element(
        &self,
        element: u64,
        add: &Call<'a>,
        stale: StalePolicy,
        counts: &mut Counts,
    ) -> Option<Violation> {
        let contains = |read: &&Read<'_>| read.elements.contains_key(&element);
        let first = self.reads.iter().filter(contains).min_by_key(|read| read.call.ends());
        let acknowledged = add.is_ok().then_some(*add);
        let known =
            acknowledged.into_iter().chain(first.map(|read| read.call)).min_by_key(Call::ends)?;
        let present = self.reads.iter().filter(contains).max_by_key(|read| read.call.begins());
        let absent = self.reads.iter().filter(|read| !contains(read) && known.precedes(&read.call));
        let absent = absent.max_by_key(|read| read.call.begins());
        if !add.is_ok() {
            counts.recovered += 1;
        }
        let after = |read: &Read<'_>| read.call.begin.time.saturating_sub(end_time(&known));
        let Some(absent) = absent else {
            let confirmed = present.is_some_and(|read| known.begins() < read.call.begins());
            counts.stable += usize::from(confirmed);
            counts.never_read += usize::from(!confirmed && present.is_none());
            counts.stable_after.extend(confirmed.then_some(0));
            return None;
        };
        let is_lost = present.is_none_or(|present| present.call.begins() < absent.call.begins());
        if is_lost {
            counts.lost += 1;
            counts.lost_after.push(present.map_or(0, after));
            let message = format!(
                "element {element} is lost: it was known to be in the set, but the last read \
                 omits it"
            );
            return Some(Violation::of(Some(self.name), message, [add, &known, &absent.call]));
        }
        counts.stable += 1;
        counts.stable_after.push(after(absent));
        if !acknowledged.is_some_and(|add| add.precedes(&absent.call)) {
            // Both reads overlap the add. A regular set may return the element in the first read
            // and omit it in the second.
            counts.inversions += 1;
            let message =
                format!("element {element} was read during its add, but a later read omits it");
            return (stale == StalePolicy::Inversion)
                .then(|| Violation::of(Some(self.name), message, [add, &known, &absent.call]));
        }
        counts.stale += 1;
        let message =
            format!("element {element} was known to be in the set, but a later read omits it");
        stale
            .is_breach()
            .then(|| Violation::of(Some(self.name), message, [add, &known, &absent.call]))
    }
}

fn end_time(call: &Call<'_>) -> u64 {
    call.end.map_or(call.begin.time, |end| end.time)
}
