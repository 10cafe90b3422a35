//! The event checker, which compares the writes in a history with the events that a target received.
//!
//! It verifies that every acknowledged or observed write has an event, that no rejected write has
//! one, that sequencers agree with real time, and that the last event describes the final state.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::call::{Call, by_key, calls, final_reads_begin};
use super::{Verdict, Violation};
use crate::history::Entry;

/// An event that a target received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The object key.
    pub key: String,
    /// The sequencer, which has a fixed number of hexadecimal digits.
    pub sequencer: String,
    /// The ETag of the new object without quotes, or `None` for a deletion.
    pub etag: Option<String>,
}

/// Returns the number of the body that a call stores, if it stores one.
fn written(call: &Call<'_>) -> Option<u64> {
    match (call.f(), &call.begin.value) {
        ("write", value) => value.as_u64(),
        ("cas", Value::Array(pair)) => pair.get(1)?.as_u64(),
        _ => None,
    }
}

/// Checks the events of the keys that start with `prefix`. `etag_of` returns the ETag of the body
/// with a given write number.
///
/// # Errors
/// Returns an error if the history is malformed.
pub fn check(
    entries: &[Entry],
    (prefix, events): (&str, &[Event]),
    etag_of: &dyn Fn(u64) -> String,
) -> anyhow::Result<Verdict> {
    let (mut verdict, calls) = (Verdict::new("events"), calls(entries)?);
    let final_reads = final_reads_begin(entries).unwrap_or(u64::MAX);
    let mut distinct = 0;
    let mut unclaimed: BTreeSet<&str> = events.iter().map(|event| &*event.key).collect();
    for (key, calls) in by_key(&calls, &["read", "write", "cas", "delete"]) {
        // The history names a key together with its bucket.
        let object = key.split_once('/').map_or(key, |(_, object)| object);
        if object.starts_with(prefix) {
            unclaimed.remove(object);
            let own = events.iter().filter(|event| event.key == object);
            let events: BTreeSet<_> = own.map(|it| (&*it.sequencer, it.etag.as_deref())).collect();
            distinct += events.len();
            let events: Vec<Option<&str>> = events.into_iter().map(|(_, etag)| etag).collect();
            let history = KeyHistory { key, calls: &calls, events: &events, etag_of };
            history.check_writes(&mut verdict);
            history.check_reads(final_reads, &mut verdict);
        }
    }
    for key in unclaimed {
        verdict.violate(Violation::of(Some(key), "an event names a key that no client used", []));
    }
    verdict.figure("events", distinct);
    verdict.figure("duplicates", events.len().saturating_sub(distinct));
    if verdict.violated == 0 && distinct == 0 {
        verdict.doubt("no event was received");
    }
    Ok(verdict)
}

/// The calls on one key, and its distinct events in sequencer order.
struct KeyHistory<'a> {
    key: &'a str,
    calls: &'a [Call<'a>],
    events: &'a [Option<&'a str>],
    etag_of: &'a dyn Fn(u64) -> String,
}

impl KeyHistory<'_> {
    fn check_writes(&self, verdict: &mut Verdict) {
        let mut violate = |what: &str, calls: &[&Call<'_>]| {
            verdict.violate(Violation::of(Some(self.key), what, calls.iter().copied()));
        };
        let by_etag = |call| Some(((self.etag_of)(written(call)?), call));
        let mut writes: BTreeMap<String, &Call<'_>> =
            self.calls.iter().filter_map(by_etag).collect();
        let mut latest: Option<&Call<'_>> = None;
        for etag in self.events.iter().flatten() {
            match writes.remove(*etag) {
                None => violate("an event belongs to no write, or a write has two sequencers", &[]),
                Some(call) if !call.may_be() => violate("a rejected write has an event", &[call]),
                Some(call) => match latest {
                    Some(later) if call.precedes(later) => {
                        violate(
                            "a write has a greater sequencer than a later write",
                            &[call, later],
                        );
                    }
                    Some(later) if later.begins() > call.begins() => {}
                    _ => latest = Some(call),
                },
            }
        }
        for call in writes.into_values().filter(|call| call.is_ok()) {
            violate("an acknowledged write has no event", &[call]);
        }
        // An unconditional deletion has no event if the key was missing.
        let deletions = self.calls.iter().filter(|it| it.f() != "read" && written(it).is_none());
        let least = deletions.clone().filter(|call| call.f() == "cas" && call.is_ok()).count();
        let most = deletions.filter(|call| call.may_be()).count();
        let count = self.events.iter().filter(|etag| etag.is_none()).count();
        if !(least..=most).contains(&count) {
            violate(&format!("{count} deletions have events, instead of {least} to {most}"), &[]);
        }
    }

    fn check_reads(&self, final_reads: u64, verdict: &mut Verdict) {
        let last = self.events.last().copied().flatten();
        let reads = self.calls.iter().filter(|call| call.f() == "read" && call.is_ok());
        let (mut etags, mut final_read) = (BTreeMap::new(), None);
        for read in reads {
            let number = read.value().as_u64();
            let etag =
                number.map(|it| etags.entry(it).or_insert_with(|| (self.etag_of)(it)).clone());
            if etag.is_some() && !self.events.contains(&etag.as_deref()) {
                verdict.violate(Violation::of(
                    Some(self.key),
                    "an observed write has no event",
                    [read],
                ));
            }
            if read.begins() > final_reads {
                final_read = Some((read, etag));
            }
        }
        if let Some((read, _)) = final_read.filter(|(_, etag)| etag.as_deref() != last) {
            let what = "the last event does not describe the final state";
            verdict.violate(Violation::of(Some(self.key), what, [read]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Entry, Event, check};
    use crate::history::{Kind, Operation};

    /// Returns the violations for three consecutive writes, of which the last one was rejected.
    fn violations(events: &[(u8, &str)]) -> Vec<String> {
        let mut entries: Vec<Entry> = Vec::new();
        for (number, outcome) in [(1, Kind::Ok), (2, Kind::Ok), (3, Kind::Fail)] {
            let (f, key) = ("write".to_owned(), Some("bucket/s".to_owned()));
            let operation = Operation { f, key, value: number.into(), ..Operation::default() };
            for kind in [Kind::Invoke, outcome] {
                entries.push(operation.entry(entries.len() as u64, 0, kind, None));
            }
        }
        let event = |(sequencer, etag): &(u8, &str)| Event {
            key: "s".to_owned(),
            sequencer: sequencer.to_string(),
            etag: Some((*etag).to_owned()),
        };
        let events: Vec<Event> = events.iter().map(event).collect();
        let verdict = check(&entries, ("s", &events), &|number| number.to_string()).unwrap();
        verdict.violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn event_of_an_unused_key_is_found() {
        let event = Event { key: "s9".to_owned(), sequencer: "1".to_owned(), etag: None };

        let verdict = check(&[], ("s", &[event]), &|number| number.to_string()).unwrap();

        assert_eq!(verdict.violations[0].what, "an event names a key that no client used");
    }

    #[test]
    fn lost_invented_and_misordered_events_are_found() {
        assert!(violations(&[(5, "1"), (6, "2"), (5, "1")]).is_empty());
        assert_eq!(violations(&[(6, "2")]), ["an acknowledged write has no event"]);
        assert_eq!(violations(&[(5, "1"), (6, "2"), (7, "3")]), ["a rejected write has an event"]);
        assert_eq!(
            violations(&[(6, "1"), (5, "2")]),
            ["a write has a greater sequencer than a later write"]
        );
    }
}
