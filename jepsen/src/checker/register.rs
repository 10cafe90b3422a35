//! The register model. It interprets the calls on one key as reads and writes of a register.

use std::collections::BTreeMap;

use anyhow::bail;
use serde_json::Value;

use super::Violation;
use super::call::Call;
use crate::history::Kind;

/// The value of a register: a write number, or `None` if the key is absent.
pub type Content = Option<u64>;

/// The function names of register operations.
pub const FUNCTIONS: [&str; 5] = ["read", "write", "cas", "delete", "mpu-complete"];

/// The effect or observation of a call on its register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// The call read this value.
    Read(Content),
    /// The call wrote this value.
    Write(Content),
    /// A successful compare-and-swap from the first value to the second.
    Swap(Content, Content),
    /// A failed compare-and-swap, which observed any value other than this one.
    Unlike(Content),
    /// A conditional delete that found either this value or no value, and left the key absent. S3
    /// returns the same response in both cases.
    Remove(Content),
}

impl Action {
    /// Returns the new value of a register that held `before`, or `None` if the action is
    /// impossible in that state.
    #[must_use]
    pub fn apply(self, before: Content) -> Option<Content> {
        match self {
            Self::Read(seen) => (seen == before).then_some(before),
            Self::Write(new) => Some(new),
            Self::Swap(old, new) => (old == before).then_some(new),
            Self::Unlike(other) => (other != before).then_some(before),
            Self::Remove(old) => (old == before || before.is_none()).then_some(None),
        }
    }

    /// Returns the value that the action writes, if any.
    #[must_use]
    pub const fn written(self) -> Option<Content> {
        match self {
            Self::Write(new) | Self::Swap(_, new) => Some(new),
            Self::Remove(_) => Some(None),
            Self::Read(_) | Self::Unlike(_) => None,
        }
    }

    /// Returns the value that the action compares the register with, if any.
    #[must_use]
    pub const fn asks_for(self) -> Option<Content> {
        match self {
            Self::Read(content)
            | Self::Swap(content, _)
            | Self::Unlike(content)
            | Self::Remove(content) => Some(content),
            Self::Write(_) => None,
        }
    }

    /// Returns the value that the action definitely observed, if any.
    #[must_use]
    pub const fn seen(self) -> Option<Content> {
        match self {
            Self::Read(seen) | Self::Swap(seen, _) => Some(seen),
            Self::Write(_) | Self::Unlike(_) | Self::Remove(_) => None,
        }
    }
}

/// Returns the action that a call performed or may have performed. Returns `None` if the call had
/// no effect and observed nothing.
///
/// # Errors
/// Returns an error if the call's value is not a valid register value.
pub fn action(call: &Call<'_>) -> anyhow::Result<Option<Action>> {
    let action = match (call.f(), call.outcome()) {
        ("read", Kind::Ok) if call.end.is_some_and(|end| end.error.is_some()) => return Ok(None),
        ("read", Kind::Ok) => Action::Read(content(call, call.value())?),
        ("cas", Kind::Fail) if call.missed_condition() => {
            Action::Unlike(swap(call, &call.begin.value)?.0)
        }
        ("read", _) | (_, Kind::Fail) => return Ok(None),
        ("delete", _) => Action::Write(None),
        ("cas", _) => {
            let (old, new) = swap(call, &call.begin.value)?;
            // A key-value delete with a context succeeds only if it deleted exactly that value.
            let is_exact = new.is_some() || call.begin.context.is_some();
            if is_exact { Action::Swap(old, new) } else { Action::Remove(old) }
        }
        _ => Action::Write(content(call, &call.begin.value)?),
    };
    Ok(Some(action))
}

fn content(call: &Call<'_>, value: &Value) -> anyhow::Result<Content> {
    match value {
        Value::Null => Ok(None),
        value => match value.as_u64() {
            Some(number) => Ok(Some(number)),
            None => bail!("line {}: {value} is not a valid register value", call.begins()),
        },
    }
}

fn swap(call: &Call<'_>, value: &Value) -> anyhow::Result<(Content, Content)> {
    match value.as_array().map(Vec::as_slice) {
        Some([old, new]) => Ok((content(call, old)?, content(call, new)?)),
        _ => bail!("line {}: {value} is not a valid [old, new] pair for a cas", call.begins()),
    }
}

/// A call and the value that it wrote or read.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    /// The call.
    pub call: Call<'a>,
    /// The value written or read.
    pub content: Content,
}

/// The history of one key, indexed so that checkers can find the write that a read observed.
#[derive(Debug)]
pub struct RegisterHistory<'a> {
    /// The key.
    pub key: &'a str,
    /// Successful and indeterminate writes, in invocation order.
    pub writes: Vec<Access<'a>>,
    /// Successful reads, in invocation order.
    pub reads: Vec<Access<'a>>,
    /// Writes that definitely failed.
    pub denied: Vec<Access<'a>>,
    /// The writes of each value, in invocation order. Each element holds a write's invocation index
    /// and a position in `writes`. The position identifies the write that completed last among the
    /// elements up to and including this one.
    sources: BTreeMap<Content, Vec<(u64, usize)>>,
}

impl<'a> RegisterHistory<'a> {
    /// Builds the history of `key` from its calls.
    ///
    /// # Errors
    /// Returns an error if a value is not a valid register value.
    pub fn of(key: &'a str, calls: &[Call<'a>]) -> anyhow::Result<Self> {
        let (mut writes, mut reads, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for &call in calls {
            match action(&call)? {
                Some(Action::Read(content)) => reads.push(Access { call, content }),
                Some(Action::Write(content) | Action::Swap(_, content)) => {
                    writes.push(Access { call, content });
                }
                Some(Action::Remove(_)) => writes.push(Access { call, content: None }),
                None if call.outcome() == Kind::Fail && call.begin.value.is_u64() => {
                    failed.push(Access { call, content: call.begin.value.as_u64() });
                }
                Some(Action::Unlike(_)) | None => {}
            }
        }
        let mut sources: BTreeMap<Content, Vec<(u64, usize)>> = BTreeMap::new();
        for (index, write) in writes.iter().enumerate() {
            let same = sources.entry(write.content).or_default();
            let last = same.last().map(|(_, last)| *last);
            let last = last.filter(|last| writes[*last].call.ends() >= write.call.ends());
            same.push((write.call.begins(), last.unwrap_or(index)));
        }
        Ok(Self { key, writes, reads, denied: failed, sources })
    }

    /// Returns the write that `read` observed. Among several candidates, returns the write that
    /// completed last. Returns `None` if no write of that value was invoked before the read
    /// completed. For a read of an absent key, `None` means that the read observed the initial
    /// state.
    #[must_use]
    pub fn source(&self, read: &Access<'_>) -> Option<&Access<'a>> {
        let same = self.sources.get(&read.content)?;
        let begun = same.partition_point(|(begins, _)| *begins < read.call.ends());
        let (_, last) = same.get(begun.checked_sub(1)?)?;
        self.writes.get(*last)
    }

    /// Returns a violation if no write can explain the value of `read`.
    #[must_use]
    pub fn invented(&self, read: &Access<'a>) -> Option<Violation> {
        read.content?;
        if self.source(read).is_some() {
            return None;
        }
        let same = |write: &&Access<'_>| write.content == read.content;
        let value = describe(read.content);
        let (message, other) = if let Some(failed) = self.denied.iter().find(same) {
            (format!("a read returned {value}, but its write was reported as failed"), Some(failed))
        } else if let Some(later) = self.writes.iter().find(same) {
            (format!("a read returned {value} before that write was invoked"), Some(later))
        } else {
            (format!("a read returned {value}, which was never written to this key"), None)
        };
        let calls: Vec<Call<'_>> =
            other.map(|other| other.call).into_iter().chain([read.call]).collect();
        Some(Violation::of(Some(self.key), message, &calls))
    }
}

/// Formats a register value for messages.
#[must_use]
pub fn describe(content: Content) -> String {
    content.map_or_else(|| "nothing".to_owned(), |number| format!("write {number}"))
}
