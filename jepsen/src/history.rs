//! The history of a run. Invocations and completions are stored as JSON lines in the form of
//! Jepsen's operation maps.

use std::io::Write;
use std::sync::Arc;

use anyhow::Context;
use parking_lot::Mutex;
use quorate_base::env::{Clock, OsClock};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

/// Error prefix of a `fail` whose precondition was not met. The store responded, and the current
/// value differed from the expected value.
pub const CONDITION: &str = "condition";

/// Error prefix of a `fail` that lost a race: another request ran between the precondition check
/// and the write. The store responded, but the response reveals nothing about the current value.
pub const RACE: &str = "race";

/// The type of a history entry: an invocation or one of three completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The operation was invoked.
    Invoke,
    /// The operation definitely took effect.
    Ok,
    /// The operation definitely did not take effect.
    Fail,
    /// The outcome is indeterminate. The operation may still take effect.
    Info,
}

/// Process name for the runner's own actions, most of which are faults.
pub const NEMESIS: &str = "nemesis";

/// Name of the nemesis entry that marks the start of the final reads. This entry is not a fault.
pub const FINAL_READS: &str = "final-reads";

/// One line of a history.
///
/// A field describes the request in an `invoke` entry and the response in a completion entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The 0-based line number.
    pub index: u64,
    /// Nanoseconds on the runner's monotonic clock.
    pub time: u64,
    /// The process: a client number, a client name, or [`NEMESIS`].
    #[serde(serialize_with = "write_process", deserialize_with = "read_process")]
    pub process: String,
    /// The entry type.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The function (`read`, `write`, `cas`, `delete`, `add`, `list`, `mpu-complete`, ...) or the
    /// name of the fault.
    pub f: String,
    /// The key, if the operation has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The value, whose form depends on the function:
    /// - A read or write has the write number of the body, or null if the key is absent.
    /// - A cas has `[old, new]`.
    /// - Siblings and sets have an array of numbers, and a list has an array of keys.
    /// - A nemesis entry has `{"phase": "begin"}` or `{"phase": "end"}`, plus details of the fault.
    #[serde(default)]
    pub value: Value,
    /// The 1-based number of the node that received the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<usize>,
    /// The consistency level that was requested or served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// The error message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The object's ETag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// The HLC timestamp of the write, as the store formats it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ts: Option<String>,
    /// The body length in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<usize>,
    /// The hex-encoded SHA-256 of the body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha: Option<String>,
    /// The causal context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// The object's version ID, in a versioned bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// One element in the value of a `versions` operation. The value lists versions newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedVersion {
    /// The version ID.
    pub id: String,
    /// Whether the store reports this version as current.
    pub latest: bool,
    /// Whether the version is a delete marker.
    pub marker: bool,
}

/// The fields of an entry that the client supplies. The history adds the index and the time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Operation {
    /// The process that performs the operation.
    pub process: String,
    /// The function name; see [`Entry::f`].
    pub f: String,
    /// The key, if the operation has one.
    pub key: Option<String>,
    /// The value; see [`Entry::value`].
    pub value: Value,
    /// The 1-based number of the node that receives the request.
    pub node: Option<usize>,
    /// The consistency level.
    pub mode: Option<String>,
    /// The object's ETag.
    pub etag: Option<String>,
    /// The HLC timestamp that the store assigned.
    pub ts: Option<String>,
    /// The body length in bytes.
    pub bytes: Option<usize>,
    /// The hex-encoded SHA-256 of the body.
    pub sha: Option<String>,
    /// The causal context.
    pub context: Option<String>,
    /// The object's version ID.
    pub version: Option<String>,
}

impl Operation {
    /// Builds the history entry with number `index` for this operation.
    #[must_use]
    pub fn entry(&self, index: u64, time: u64, kind: Kind, error: Option<String>) -> Entry {
        let operation = self.clone();
        Entry {
            index,
            time,
            process: operation.process,
            kind,
            f: operation.f,
            key: operation.key,
            value: operation.value,
            node: operation.node,
            mode: operation.mode,
            error,
            etag: operation.etag,
            ts: operation.ts,
            bytes: operation.bytes,
            sha: operation.sha,
            context: operation.context,
            version: operation.version,
        }
    }
}

/// The phase of a fault that a nemesis entry records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The fault starts.
    Begin,
    /// The fault ends.
    End,
}

impl Phase {
    /// Returns the name used in histories.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Begin => "begin",
            Self::End => "end",
        }
    }
}

// Jepsen identifies every process except the nemesis by a number.
fn write_process<S: Serializer>(process: &str, serializer: S) -> Result<S::Ok, S::Error> {
    match process.parse::<u64>() {
        Ok(number) => serializer.serialize_u64(number),
        Err(_) => serializer.serialize_str(process),
    }
}

fn read_process<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Number(number) => Ok(number.to_string()),
        Value::String(name) => Ok(name),
        other => {
            Err(D::Error::custom(format!("invalid process {other}: expected a number or a string")))
        }
    }
}

struct State {
    next: u64,
    out: Box<dyn Write + Send>,
    failure: Option<std::io::Error>,
}

/// An append-only history.
pub struct History {
    clock: Arc<OsClock>,
    state: Mutex<State>,
}

impl History {
    /// Creates a history that writes to `out` and takes its times from `clock`.
    #[must_use]
    pub fn new(clock: Arc<OsClock>, out: Box<dyn Write + Send>) -> Self {
        Self { clock, state: Mutex::new(State { next: 0, out, failure: None }) }
    }

    /// Appends an entry. Write errors are reported by [`History::finish`].
    pub fn append(&self, operation: &Operation, kind: Kind, error: Option<String>) {
        let mut state = self.state.lock();
        let time = u64::try_from(self.clock.monotonic().0.as_nanos()).unwrap_or(u64::MAX);
        let entry = operation.entry(state.next, time, kind, error);
        state.next += 1;
        let line = serde_json::to_string(&entry).map_err(std::io::Error::from);
        if let Err(error) = line.and_then(|line| writeln!(state.out, "{line}")) {
            state.failure.get_or_insert(error);
        }
    }

    /// Appends an instantaneous nemesis action on `node`, or on all nodes if `node` is `None`.
    pub fn nemesis(&self, f: &str, node: Option<usize>) {
        self.append(&nemesis(f, node, Value::Null), Kind::Info, None);
    }

    /// Appends the start or end of a fault. `details` holds the details as an object, or is null. A
    /// start and an end are paired by fault name and node.
    pub fn fault(&self, f: &str, phase: Phase, node: Option<usize>, details: Value) {
        let mut value = match details {
            Value::Object(fields) => fields,
            Value::Null => Map::new(),
            other => Map::from_iter([("about".to_owned(), other)]),
        };
        value.insert("phase".to_owned(), phase.name().into());
        self.append(&nemesis(f, node, value.into()), Kind::Info, None);
    }

    /// Marks the start of the final reads through `members`. At this point all faults have ended
    /// and the replicas have had time to converge.
    pub fn begin_final_reads(&self, members: &[usize]) {
        self.fault(FINAL_READS, Phase::Begin, None, json!({ "members": members }));
    }

    /// Flushes the history and returns the number of entries.
    ///
    /// # Errors
    /// Returns an error if an entry could not be written.
    pub fn finish(&self) -> anyhow::Result<u64> {
        let mut state = self.state.lock();
        if let Some(error) = state.failure.take() {
            return Err(error).context("the history is incomplete");
        }
        state.out.flush().context("cannot flush the history")?;
        Ok(state.next)
    }
}

fn nemesis(f: &str, node: Option<usize>, value: Value) -> Operation {
    Operation { process: NEMESIS.to_owned(), f: f.to_owned(), value, node, ..Operation::default() }
}

/// Parses a history for the checkers.
///
/// # Errors
/// Returns an error that names the first invalid line.
pub fn parse(text: &str) -> anyhow::Result<Vec<Entry>> {
    text.lines()
        .enumerate()
        .map(|(number, line)| {
            serde_json::from_str(line)
                .with_context(|| format!("line {} is not a valid history entry", number + 1))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Arc;

    use parking_lot::Mutex;
    use quorate_base::env::OsClock;

    use serde_json::json;

    use super::{History, Kind, Operation, Phase, parse};

    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn history_round_trips() {
        let out = Shared::default();
        let history = History::new(Arc::new(OsClock::new()), Box::new(out.clone()));
        let write = Operation {
            process: "3".to_owned(),
            f: "write".to_owned(),
            key: Some("c3/k1".to_owned()),
            value: 17.into(),
            node: Some(2),
            bytes: Some(100),
            ..Operation::default()
        };

        history.append(&write, Kind::Invoke, None);
        history.append(&write, Kind::Info, Some("timed out".to_owned()));
        history.fault("kill", Phase::Begin, Some(1), json!({"signal": 9}));
        let text = String::from_utf8(out.0.lock().clone()).unwrap();
        let entries = parse(&text).unwrap();

        assert_eq!(history.finish().unwrap(), 3);
        assert_eq!(entries.iter().map(|entry| entry.index).collect::<Vec<_>>(), [0, 1, 2]);
        assert!(text.contains(r#""type":"info""#));
        assert_eq!(entries[1].error.as_deref(), Some("timed out"));
        assert_eq!(entries[2].process, "nemesis");
        assert_eq!(entries[2].value, json!({"signal": 9, "phase": "begin"}));
        assert!(entries[0].time <= entries[1].time);
    }

    #[test]
    fn processes_serialize_as_numbers_or_names() {
        let line = |process: &str| {
            let operation = Operation { process: process.to_owned(), ..Operation::default() };
            serde_json::to_string(&operation.entry(0, 0, Kind::Invoke, None)).unwrap()
        };

        assert!(line("12").contains(r#""process":12"#));
        assert!(line("audit").contains(r#""process":"audit""#));
        let both = parse(&format!("{}\n{}\n", line("12"), line("audit"))).unwrap();
        assert_eq!([both[0].process.as_str(), both[1].process.as_str()], ["12", "audit"]);
    }

    #[test]
    fn parse_error_names_the_invalid_line() {
        let error = parse("{}\n").unwrap_err();

        assert!(error.to_string().contains("line 1"), "{error}");
    }
}
