//! Export to the log format of Jepsen's `etcd` test, which Porcupine's own tests read. The format
//! describes one register, so each key has its own file.
//!
//! The format supports only numbers and has no delete. The value 0 therefore represents an absent
//! key. The first two lines of a log write 0, and a delete is exported as a write of 0. Failed
//! reads and definitely failed writes are omitted, except for a `cas` whose precondition was not
//! met. An indeterminate write has no completion line, so Porcupine lets it complete at any time.

use std::collections::BTreeMap;

use anyhow::bail;

use super::ProcessNumbers;
use crate::checker::call::{Call, by_key, calls};
use crate::checker::linearizable::operations_of;
use crate::checker::register::{Action, Content, FUNCTIONS};
use crate::history::Entry;

/// Returns the log of each key.
///
/// # Errors
/// Returns an error if the history is not a valid register history or a write has the number 0.
pub fn logs(entries: &[Entry]) -> anyhow::Result<BTreeMap<String, String>> {
    let calls = calls(entries)?;
    let mut logs = BTreeMap::new();
    for (key, calls) in by_key(&calls, &FUNCTIONS) {
        logs.insert(key.to_owned(), log(entries, &calls)?);
    }
    Ok(logs)
}

fn log(entries: &[Entry], calls: &[Call<'_>]) -> anyhow::Result<String> {
    let (relevant_calls, operations) = operations_of(calls)?;
    let mut lines = Vec::new();
    for (call, operation) in relevant_calls.iter().zip(&operations) {
        let action = format_action(call, operation.action)?;
        let request = if call.f() == "read" { ":read\tnil" } else { action.as_str() };
        lines.push((call.begin, format!(":invoke\t{request}")));
        let missed = matches!(operation.action, Action::Unlike(_));
        let text = match (operation.is_certain(), missed) {
            (true, true) => format!(":fail\t{action}"),
            (true, false) => format!(":ok\t{action}"),
            // No line is written, but the entry still retires the process number.
            (false, _) => String::new(),
        };
        lines.extend(call.end.map(|end| (end, text)));
    }
    lines.sort_by_key(|(entry, _)| entry.index);
    let mut processes = ProcessNumbers::of(entries);
    let first = processes.fresh();
    let mut out = String::new();
    for word in [":invoke", ":ok"] {
        out += &format!("INFO  jepsen.util - {first}\t{word}\t:write\t0\n");
    }
    for (entry, text) in lines {
        let number = processes.number(entry).unwrap_or_default();
        if !text.is_empty() {
            out += &format!("INFO  jepsen.util - {number}\t{text}\n");
        }
    }
    Ok(out)
}

/// Formats the action that a call performed, or would have performed if its precondition had been
/// met.
fn format_action(call: &Call<'_>, action: Action) -> anyhow::Result<String> {
    Ok(match action {
        Action::Read(seen) => format!(":read\t{}", number(seen)?),
        Action::Write(new) => format!(":write\t{}", number(new)?),
        Action::Swap(old, new) => format!(":cas\t[{} {}]", number(old)?, number(new)?),
        // The model has no operation with two possible effects, so export a weaker unconditional
        // write.
        Action::Remove(_) => format!(":write\t{}", number(None)?),
        Action::Unlike(old) => {
            let new = call.begin.value.get(1).and_then(serde_json::Value::as_u64);
            format!(":cas\t[{} {}]", number(old)?, number(new)?)
        }
    })
}

fn number(content: Content) -> anyhow::Result<u64> {
    match content {
        Some(0) => bail!("cannot export write number 0, which represents an absent key"),
        Some(number) => Ok(number),
        None => Ok(0),
    }
}
