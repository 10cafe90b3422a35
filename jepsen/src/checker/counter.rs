//! The counter checker, for counters that are updated with a read and a conditional write. Each
//! read must lie between the sum of the definite additions and the sum of all possible additions at
//! that time.

use super::call::{Call, by_key};
use super::{Verdict, Violation};
use crate::history::Entry;

/// Checks that every `read` lies within the bounds set by the `add` operations.
///
/// # Errors
/// Returns an error if a value is not a number.
pub fn check(entries: &[Entry]) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("counter");
    let calls = super::call::calls(entries)?;
    let mut reads = 0;
    for (key, calls) in by_key(&calls, &["add", "read"]) {
        for read in calls.iter().filter(|call| call.f() == "read" && call.is_ok()) {
            reads += 1;
            let seen = if read.value().is_null() { 0 } else { amount(read, read.value())? };
            let (lower, upper) = bounds(&calls, read)?;
            if !(lower..=upper).contains(&seen) {
                let message = format!(
                    "a read returned {seen}, but the additions so far allow only {lower} to {upper}"
                );
                verdict.violate(Violation::of(Some(key), message, [read]));
            }
        }
    }
    if reads == 0 {
        verdict.doubt("no counter was read");
    }
    verdict.figure("reads", reads);
    Ok(verdict)
}

fn bounds(calls: &[Call<'_>], read: &Call<'_>) -> anyhow::Result<(i64, i64)> {
    let (mut lower, mut upper) = (0, 0);
    for add in calls.iter().filter(|call| call.f() == "add" && call.may_be()) {
        let added = amount(add, &add.begin.value)?;
        if add.is_ok() && add.precedes(read) {
            lower += added;
            upper += added;
        } else if add.begins() < read.ends() {
            lower += added.min(0);
            upper += added.max(0);
        }
    }
    Ok((lower, upper))
}

fn amount(call: &Call<'_>, value: &serde_json::Value) -> anyhow::Result<i64> {
    let amount = value.as_i64();
    amount.ok_or_else(|| anyhow::anyhow!("line {}: {value} is not a number", call.begins()))
}
