//! Calls, which pair the invocation of an operation with its completion.

use std::collections::BTreeMap;

use anyhow::bail;
use serde_json::Value;

use crate::history::{CONDITION, Entry, Kind, NEMESIS, RACE};

/// One operation of a client.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The invocation entry.
    pub begin: &'a Entry,
    /// The completion entry, or `None` if the history ends first.
    pub end: Option<&'a Entry>,
}

impl<'a> Call<'a> {
    /// Returns the function name.
    #[must_use]
    pub fn f(&self) -> &'a str {
        &self.begin.f
    }

    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> Option<&'a str> {
        self.begin.key.as_deref()
    }

    /// Returns the outcome. A call without a completion is indeterminate.
    #[must_use]
    pub fn outcome(&self) -> Kind {
        self.end.map_or(Kind::Info, |end| end.kind)
    }

    /// Returns whether the call definitely took effect.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.outcome() == Kind::Ok
    }

    /// Returns whether the call took effect or may still take effect.
    #[must_use]
    pub fn may_be(&self) -> bool {
        self.outcome() != Kind::Fail
    }

    /// Returns whether the store gave a valid response: success, a failed precondition, or a lost
    /// race.
    #[must_use]
    pub fn was_served(&self) -> bool {
        self.is_ok() || self.failed_as(CONDITION) || self.failed_as(RACE)
    }

    /// Returns whether the call failed because its precondition was not met.
    #[must_use]
    pub fn missed_condition(&self) -> bool {
        self.failed_as(CONDITION)
    }

    fn failed_as(&self, prefix: &str) -> bool {
        let error = self.end.and_then(|end| end.error.as_deref());
        self.outcome() == Kind::Fail && error.is_some_and(|error| error.starts_with(prefix))
    }

    /// Returns the value of the response if the call succeeded, and otherwise the value of the
    /// request.
    #[must_use]
    pub fn value(&self) -> &'a Value {
        match self.end {
            Some(end) if end.kind == Kind::Ok => &end.value,
            _ => &self.begin.value,
        }
    }

    /// Returns the index of the invocation.
    #[must_use]
    pub fn begins(&self) -> u64 {
        self.begin.index
    }

    /// Returns the index after which the call cannot take effect, or `u64::MAX` if the call is
    /// indeterminate.
    #[must_use]
    pub fn ends(&self) -> u64 {
        match self.end {
            Some(end) if end.kind != Kind::Info => end.index,
            _ => u64::MAX,
        }
    }

    /// Returns whether this call definitely completed before `other` was invoked.
    #[must_use]
    pub fn precedes(&self, other: &Self) -> bool {
        self.ends() < other.begins()
    }

    /// Returns the consistency level that the response reports, or the requested level if the
    /// response reports none.
    #[must_use]
    pub fn level(&self) -> Option<&'a str> {
        self.end.and_then(|end| end.mode.as_deref()).or(self.begin.mode.as_deref())
    }

    /// Returns the history entries of this call.
    #[must_use]
    pub fn lines(&self) -> Vec<Entry> {
        [Some(self.begin), self.end].into_iter().flatten().cloned().collect()
    }
}

/// Returns all calls of a history in invocation order.
///
/// # Errors
/// Returns an error that names the line if a completion has no matching invocation, or if a process
/// invokes an operation before its previous operation has completed.
pub fn calls(entries: &[Entry]) -> anyhow::Result<Vec<Call<'_>>> {
    let mut found: Vec<Call<'_>> = Vec::new();
    let mut open: BTreeMap<&str, usize> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| entry.process != NEMESIS) {
        let (process, line) = (entry.process.as_str(), entry.index);
        if entry.kind == Kind::Invoke {
            if let Some(index) = open.insert(process, found.len()) {
                let begun = found[index].begin.index;
                bail!(
                    "line {line}: process {process} invoked an operation while line {begun} was \
                     still pending"
                );
            }
            found.push(Call { begin: entry, end: None });
            continue;
        }
        let Some(index) = open.remove(process) else {
            bail!("line {line}: process {process} has a completion without an invocation");
        };
        let call = &mut found[index];
        if call.begin.f != entry.f || call.begin.key != entry.key {
            bail!("line {line}: the completion of process {process} does not match its invocation");
        }
        call.end = Some(entry);
    }
    Ok(found)
}

/// Groups the calls whose function is in `functions` by key, in invocation order.
#[must_use]
pub fn by_key<'a>(calls: &[Call<'a>], functions: &[&str]) -> BTreeMap<&'a str, Vec<Call<'a>>> {
    let mut keys: BTreeMap<&str, Vec<Call<'_>>> = BTreeMap::new();
    for call in calls.iter().filter(|call| functions.contains(&call.f())) {
        if let Some(key) = call.key() {
            keys.entry(key).or_default().push(*call);
        }
    }
    keys
}

/// Returns the index of the entry that marks the start of the final reads, if there is one.
#[must_use]
pub fn final_reads_begin(entries: &[Entry]) -> Option<u64> {
    let is_marker =
        |entry: &&Entry| entry.process == NEMESIS && entry.f == crate::history::FINAL_READS;
    entries.iter().find(is_marker).map(|entry| entry.index)
}

/// Returns the write numbers in a value, which may be null, a number, or an array of numbers.
///
/// # Errors
/// Returns an error if the value has any other form.
pub fn numbers(value: &Value) -> anyhow::Result<Vec<u64>> {
    let number = |value: &Value| match value.as_u64() {
        Some(number) => Ok(number),
        None => bail!("{value} is not a valid write number"),
    };
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Array(values) => values.iter().map(number).collect(),
        value => Ok(vec![number(value)?]),
    }
}
