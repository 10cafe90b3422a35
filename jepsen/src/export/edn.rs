//! Export to Jepsen operation maps for Knossos, with one EDN map per line.
//!
//! Register operations are mapped to the operations of the Knossos models. A delete becomes a write
//! of `:absent`, and a completed upload becomes a write. The original function name is stored in
//! `:was`. An absent key is `:absent` rather than `nil`, because a read of `nil` matches any
//! register value in Knossos. Check the export with `(knossos.model/cas-register :absent)`. Values
//! are `[key value]` tuples, as in `jepsen.independent`.

use serde_json::Value;

use super::ProcessNumbers;
use crate::checker::register::FUNCTIONS;
use crate::history::{Entry, Kind};

/// Formats the history as EDN.
#[must_use]
pub fn edn(entries: &[Entry]) -> String {
    let mut processes = ProcessNumbers::of(entries);
    entries.iter().map(|entry| line(entry, processes.number(entry)) + "\n").collect()
}

fn line(entry: &Entry, process: Option<u64>) -> String {
    let process = process.map_or_else(|| ":nemesis".to_owned(), |number| number.to_string());
    let kind = match entry.kind {
        Kind::Invoke => ":invoke",
        Kind::Ok => ":ok",
        Kind::Fail => ":fail",
        Kind::Info => ":info",
    };
    let f = match entry.f.as_str() {
        "delete" | "mpu-complete" => "write",
        name => name,
    };
    let mut fields = vec![
        format!(":process {process}"),
        format!(":type {kind}"),
        format!(":f {}", name(f)),
        format!(":value {}", entry_value(entry)),
        format!(":time {}", entry.time),
        format!(":index {}", entry.index),
    ];
    if f != entry.f {
        fields.push(format!(":was {}", name(&entry.f)));
    }
    if let Some(node) = entry.node {
        fields.push(format!(":node {}", string(&format!("n{node}"))));
    }
    for (field, text) in [(":mode", &entry.mode), (":error", &entry.error), (":ts", &entry.ts)] {
        fields.extend(text.as_ref().map(|text| format!("{field} {}", string(text))));
    }
    format!("{{{}}}", fields.join(", "))
}

fn entry_value(entry: &Entry) -> String {
    let is_register = FUNCTIONS.contains(&entry.f.as_str());
    let is_pending_read = entry.f == "read" && entry.kind != Kind::Ok;
    let value = match &entry.value {
        Value::Null if is_register && !is_pending_read => ":absent".to_owned(),
        Value::Array(pair) if entry.f == "cas" => {
            let content = |value: &Value| match value {
                Value::Null => ":absent".to_owned(),
                value => format_value(value),
            };
            format!("[{}]", pair.iter().map(content).collect::<Vec<_>>().join(" "))
        }
        value => format_value(value),
    };
    match &entry.key {
        Some(key) => format!("[{} {value}]", string(key)),
        None => value,
    }
}

/// Formats a JSON value as EDN.
fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => string(text),
        Value::Array(values) => {
            format!("[{}]", values.iter().map(format_value).collect::<Vec<_>>().join(" "))
        }
        Value::Object(fields) => {
            let field = |(field, value): (&String, &Value)| {
                format!("{} {}", name(field), format_value(value))
            };
            format!("{{{}}}", fields.iter().map(field).collect::<Vec<_>>().join(", "))
        }
    }
}

/// Formats `text` as a keyword if possible, and otherwise as a string.
fn name(text: &str) -> String {
    let is_letter = |character: char| character.is_ascii_alphanumeric() || "-_".contains(character);
    let begins = text.starts_with(|character: char| character.is_ascii_alphabetic());
    if begins && text.chars().all(is_letter) { format!(":{text}") } else { string(text) }
}

fn string(text: &str) -> String {
    let mut out = "\"".to_owned();
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            character if character.is_control() => {
                out.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            character => out.push(character),
        }
    }
    out.push('"');
    out
}
