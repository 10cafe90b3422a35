//! The content checker. It verifies that every byte read is a byte that was written (I5).

use std::collections::BTreeMap;

use super::call::{Call, calls};
use super::{Verdict, Violation};
use crate::history::Entry;

/// Checks that each read returned the complete body of one write. The body itself identifies that
/// write.
///
/// # Errors
/// Returns an error if the history is malformed.
pub fn check(entries: &[Entry]) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("content");
    let calls = calls(entries)?;
    let writes: BTreeMap<u64, &Call<'_>> = calls
        .iter()
        .filter(|call| !matches!(call.f(), "read" | "list"))
        // The value of a cas is `[old, new]`.
        .filter_map(|call| {
            let value = &call.begin.value;
            Some((value.as_u64().or_else(|| value.get(1)?.as_u64())?, call))
        })
        .collect();
    let mut compared = 0;
    for call in calls.iter().filter(|call| call.is_ok()) {
        let Some(end) = call.end else { continue };
        if let Some(error) = &end.error {
            let message = format!("a response does not match any write: {error}");
            verdict.violate(Violation::of(call.key(), message, [call]));
            continue;
        }
        let Some(write) = end.value.as_u64().and_then(|number| writes.get(&number)) else {
            continue;
        };
        if call.f() == "read" {
            compared += 1;
            if differs(write.begin.bytes.as_ref(), end.bytes.as_ref())
                || differs(write.begin.sha.as_ref(), end.sha.as_ref())
            {
                let message = "the body of a read differs from the body of the corresponding write";
                verdict.violate(Violation::of(call.key(), message, [*write, call]));
            }
        }
    }
    verdict.figure("bodies compared", compared);
    Ok(verdict)
}

fn differs<T: PartialEq>(one: Option<&T>, other: Option<&T>) -> bool {
    matches!((one, other), (Some(one), Some(other)) if one != other)
}
