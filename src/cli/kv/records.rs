//! The JSON Lines format of `quorate kv export` and `quorate kv import`, which has one record for
//! each key. This module performs no I/O of its own.

use std::io::{BufRead, Read as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use quorate_base::types::SortSmall as _;

/// Maximum size of a line in bytes. It exceeds the size of any key that the API accepts.
const LINE_BYTES_MAX: u64 = 3 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The type of a value that merges by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MergedType {
    Counter,
    Set,
}

/// One key. It has either `values`, or `type` and `value`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Record {
    pub(crate) key: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) values: Vec<Sibling>,
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub(crate) merged_type: Option<MergedType>,
    /// The number of a counter, or the members of a set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<Json>,
    /// The expiry time of a counter or a set, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<u64>,
}

/// One of the concurrent values of a key.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sibling {
    /// The bytes, encoded as Base64. They are JSON if the sibling has a type.
    pub(crate) value: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) content_type: Option<String>,
    /// The expiry time, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<u64>,
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub(crate) merged_type: Option<MergedType>,
}

/// One write that restores a part of a record.
#[derive(Debug, PartialEq)]
pub(super) struct Write {
    /// The operation of a batch, without its TTL.
    pub(super) operation: Json,
    pub(super) expires: Option<u64>,
}

fn update(key: &str, merged_type: MergedType, value: &Json) -> Result<Json, String> {
    let is_list = value.as_array().is_some_and(|members| members.iter().all(Json::is_string));
    match merged_type {
        MergedType::Counter if value.is_i64() => {
            Ok(json!({ "op": "update", "key": key, "increment": value }))
        }
        MergedType::Set if is_list => Ok(json!({ "op": "update", "key": key, "add": value })),
        MergedType::Counter => Err("the value of a counter must be a signed 64-bit integer".into()),
        MergedType::Set => Err("the value of a set must be a list of strings".into()),
    }
}

impl Sibling {
    fn write(&self, key: &str) -> Result<Write, String> {
        let bytes = STANDARD
            .decode(&self.value)
            .map_err(|error| format!("a value is not valid Base64: {error}"))?;
        let mut operation = match self.merged_type {
            Some(kind) => update(key, kind, &serde_json::from_slice(&bytes).unwrap_or_default())?,
            None => json!({ "op": "put", "key": key, "value": self.value }),
        };
        if let (Some(content_type), None) = (&self.content_type, self.merged_type) {
            operation["content_type"] = json!(content_type);
        }
        Ok(Write { operation, expires: self.expires })
    }
}

impl Record {
    /// Parses one line. The error describes the fault without naming the line.
    pub(super) fn parse(line: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(line).map_err(|error| {
            // The parser's own line number is always 1.
            error.to_string().replace(" at line 1 column ", " at column ")
        })
    }

    /// Returns whether the record says that its key does not exist, as only a history can.
    pub(super) const fn is_empty(&self) -> bool {
        self.values.is_empty() && self.value.is_none()
    }

    /// Validates the record and returns the writes that restore it. An update comes first, because
    /// the API rejects an update of a key that has a plain value.
    pub(super) fn writes(&self) -> Result<Vec<Write>, String> {
        if !(1..=1_024).contains(&self.key.len()) {
            return Err("a key must have 1 to 1,024 bytes".into());
        }
        match (self.merged_type, &self.value, self.values.as_slice()) {
            (Some(kind), Some(value), []) => Ok(vec![Write {
                operation: update(&self.key, kind, value)?,
                expires: self.expires,
            }]),
            (None, None, [_, ..]) if self.expires.is_none() => {
                let mut siblings: Vec<&Sibling> = self.values.iter().collect();
                siblings.sort_small_by_key(|sibling| sibling.merged_type.is_none());
                siblings.into_iter().map(|sibling| sibling.write(&self.key)).collect()
            }
            _ => Err("a record needs either a non-empty list 'values', each with its own \
                      'expires', or the fields 'type' and 'value'"
                .into()),
        }
    }
}

/// A reader of lines that skips blank lines and byte order marks, and accepts CRLF.
pub(super) struct Lines<R> {
    input: R,
    /// The number of the line that was read last, starting at 1.
    pub(super) number: u64,
}

impl<R: BufRead> Lines<R> {
    pub(super) const fn new(input: R) -> Self {
        Self { input, number: 0 }
    }

    /// Returns the next line that is not blank, or `None` at the end of the input.
    pub(super) fn next_line(&mut self) -> Result<Option<Vec<u8>>, String> {
        loop {
            self.number += 1;
            let mut line = Vec::new();
            let read = self.input.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut line);
            match read.map_err(|error| format!("cannot read the input: {error}"))? as u64 {
                0 => return Ok(None),
                1..=LINE_BYTES_MAX => {}
                _ => return Err(format!("the line is longer than {} MiB", LINE_BYTES_MAX >> 20)),
            }
            if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
                return Err("the input is encoded as UTF-16; convert it to UTF-8".into());
            }
            // Files that were concatenated can have a mark at the start of any line.
            let text = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&line).trim_ascii_end();
            if !text.is_empty() {
                return Ok(Some(text.to_vec()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, any, proptest};
    use proptest::test_runner::RngSeed;

    use super::{Lines, Record};

    fn fault(line: &str) -> String {
        Record::parse(line.as_bytes()).and_then(|record| record.writes()).unwrap_err()
    }

    #[test]
    fn invalid_records_are_explained() {
        for (line, expected) in [
            (r#"{"key": "k""#, "at column 11"),
            (r#"{"key": "k", "vaules": []}"#, "unknown field `vaules`"),
            (r#"{"key": "k", "values": []}"#, "non-empty list"),
            (r#"{"key": "k", "values": [{"value": "YQ=="}], "expires": 1}"#, "its own 'expires'"),
            (r#"{"key": "k", "values": [{"value": "a b"}]}"#, "Base64"),
            (r#"{"key": "k", "type": "counter", "value": 1.5}"#, "64-bit integer"),
            (r#"{"key": "k", "type": "set", "value": [1]}"#, "list of strings"),
            (r#"{"key": "", "type": "set", "value": []}"#, "1 to 1,024 bytes"),
        ] {
            assert!(fault(line).contains(expected), "{line}: {}", fault(line));
        }
    }

    #[test]
    fn a_line_without_an_end_is_not_buffered_forever() {
        let mut lines = Lines::new(std::io::BufReader::new(std::io::repeat(b'x')));

        assert!(lines.next_line().unwrap_err().contains("longer than"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn blank_lines_marks_and_line_ends_do_not_change_records(
            keys in proptest::collection::vec((any::<String>(), 0..3_usize, "\u{feff}?", "\r?\n"), 0..8),
        ) {
            let (mut input, mut expected, mut number) = (String::new(), Vec::new(), 0);
            for (key, blanks, mark, end) in keys {
                let record = serde_json::json!({ "key": key, "type": "counter", "value": 1 });
                input.push_str(&format!("{}{mark}{record}{end}", format!(" {end}").repeat(blanks)));
                number += blanks as u64 + 1;
                expected.push((number, key));
            }

            let (mut lines, mut found) = (Lines::new(input.as_bytes()), Vec::new());
            while let Some(line) = lines.next_line().unwrap() {
                found.push((lines.number, Record::parse(&line).unwrap().key));
            }

            assert_eq!(found, expected);
        }
    }
}
