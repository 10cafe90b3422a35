//! The listing checker. A listing must contain each key that was acknowledged before the listing
//! began, exactly once and in sorted order. It must not contain a key that cannot exist.

use std::collections::BTreeMap;

use serde_json::Value;

use super::call::{Call, by_key, calls};
use super::regular::StalePolicy;
use super::{Verdict, Violation};
use crate::history::Entry;

const WRITES: [&str; 5] = ["write", "cas", "mpu-complete", "add", "delete"];

/// Checks every `list` operation. The key of the operation is the prefix, and its value is the
/// array of returned keys.
///
/// `stale` specifies whether a listing may be stale, as at sloppy levels. Duplicate keys and keys
/// that were never written are violations at every level.
///
/// # Errors
/// Returns an error if the value of a listing is not an array of keys.
pub fn check(entries: &[Entry], stale: StalePolicy) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("list after put");
    let calls = calls(entries)?;
    let keys: BTreeMap<&str, KeyHistory<'_>> = by_key(&calls, &WRITES)
        .into_iter()
        .map(|(name, calls)| (name, KeyHistory::of(name, calls)))
        .collect();
    let (mut lists, mut listed_keys, mut stale_count) = (0, 0, 0);
    for list in calls.iter().filter(|call| call.f() == "list" && call.is_ok()) {
        let listed = names(list)?;
        lists += 1;
        listed_keys += listed.len();
        check_order(list, &listed, &mut verdict);
        for name in &listed {
            let violation = match keys.get(name) {
                Some(key) => key.check_listed(list),
                None => Some(never_written(name, list, &[])),
            };
            record_anomaly(violation, stale, &mut verdict, &mut stale_count);
        }
        let prefix = list.key().unwrap_or_default();
        let sorted: std::collections::BTreeSet<&str> = listed.iter().copied().collect();
        let expected = keys.range(prefix..).take_while(|(name, _)| name.starts_with(prefix));
        for (_, key) in expected.filter(|(name, _)| !sorted.contains(*name)) {
            record_anomaly(key.check_omitted(list), stale, &mut verdict, &mut stale_count);
        }
    }
    if lists == 0 {
        verdict.doubt("the history has no successful listing");
    }
    verdict.figure("lists", lists);
    verdict.figure("keys listed", listed_keys);
    verdict.figure("stale", stale_count);
    Ok(verdict)
}

/// A key that a listing wrongly includes or omits.
struct Anomaly {
    violation: Violation,
    /// Whether staleness alone can explain the anomaly.
    is_stale: bool,
}

fn record_anomaly(
    anomaly: Option<Anomaly>,
    stale: StalePolicy,
    verdict: &mut Verdict,
    stale_count: &mut usize,
) {
    let Some(anomaly) = anomaly else { return };
    *stale_count += usize::from(anomaly.is_stale);
    if stale.is_breach() || !anomaly.is_stale {
        verdict.violate(anomaly.violation);
    }
}

fn names<'a>(list: &Call<'a>) -> anyhow::Result<Vec<&'a str>> {
    let invalid = || {
        anyhow::anyhow!("line {}: the value of a listing is not an array of keys", list.begins())
    };
    let listed = list.value().as_array().ok_or_else(invalid)?;
    listed.iter().map(|name| name.as_str().ok_or_else(invalid)).collect()
}

fn check_order(list: &Call<'_>, listed: &[&str], verdict: &mut Verdict) {
    let prefix = list.key().unwrap_or_default();
    for pair in listed.windows(2).filter(|pair| pair[0] >= pair[1]) {
        let message = if pair[0] == pair[1] {
            format!("a listing contains {} twice", pair[0])
        } else {
            format!("a listing is unsorted: {} comes before {}", pair[0], pair[1])
        };
        verdict.violate(Violation::of(Some(pair[1]), message, [list]));
    }
    for name in listed.iter().filter(|name| !name.starts_with(prefix)) {
        let message = format!("a listing of prefix {prefix} contains {name}");
        verdict.violate(Violation::of(Some(name), message, [list]));
    }
}

fn never_written(name: &str, list: &Call<'_>, calls: &[Call<'_>]) -> Anomaly {
    let message = format!("a listing contains {name}, which cannot have been written by then");
    let violation = Violation::of(Some(name), message, calls.iter().chain([list]));
    Anomaly { violation, is_stale: false }
}

/// Returns whether a call deletes its key.
fn deletes(call: &Call<'_>) -> bool {
    call.f() == "delete" || call.f() == "cas" && call.begin.value.get(1).is_some_and(Value::is_null)
}

/// The writes and deletes of one key.
struct KeyHistory<'a> {
    name: &'a str,
    puts: Vec<Call<'a>>,
    deletes: Vec<Call<'a>>,
    failed: Vec<Call<'a>>,
}

impl<'a> KeyHistory<'a> {
    fn of(name: &'a str, calls: Vec<Call<'a>>) -> Self {
        let (done, failed): (Vec<_>, Vec<_>) = calls.into_iter().partition(Call::may_be);
        let (deletes, puts) = done.into_iter().partition(deletes);
        Self { name, puts, deletes, failed }
    }

    /// Returns an anomaly if `list`, which omits this key, was required to contain it.
    fn check_omitted(&self, list: &Call<'a>) -> Option<Anomaly> {
        let acknowledged = self.puts.iter().filter(|put| put.is_ok() && put.precedes(list));
        let put = acknowledged.max_by_key(|put| put.begins())?;
        let may_undo = |delete: &Call<'_>| delete.begins() < list.ends() && !delete.precedes(put);
        if self.deletes.iter().any(may_undo) {
            return None;
        }
        let name = self.name;
        let message = format!(
            "a listing omits {name}, which was acknowledged before the listing began and was not \
             deleted since"
        );
        Some(Anomaly { violation: Violation::of(Some(name), message, [put, list]), is_stale: true })
    }

    /// Returns an anomaly if `list`, which contains this key, was required to omit it.
    fn check_listed(&self, list: &Call<'a>) -> Option<Anomaly> {
        let by_then = || self.puts.iter().filter(|put| put.begins() < list.ends());
        if by_then().next().is_none() {
            return Some(never_written(self.name, list, &self.failed));
        }
        let acknowledged =
            self.deletes.iter().filter(|delete| delete.is_ok() && delete.precedes(list));
        let delete = acknowledged.max_by_key(|delete| delete.begins())?;
        let last = by_then().max_by_key(|put| put.ends())?;
        if !last.precedes(delete) {
            return None;
        }
        let name = self.name;
        let message = format!(
            "a listing contains {name}, although its delete was acknowledged before the listing \
             began and it was not written again"
        );
        let violation = Violation::of(Some(name), message, [last, delete, list]);
        Some(Anomaly { violation, is_stale: true })
    }
}
