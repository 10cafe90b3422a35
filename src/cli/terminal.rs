//! The escaping of text that tenants and other servers choose, so that it cannot add lines to the
//! output, reorder it, or control a terminal.
//!
//! The admin client escapes the strings of its responses, tables escape their cells, and the log
//! escapes its fields. The final output of a command is escaped too, except for its line breaks.
//! Backslashes are kept, so escaping twice changes nothing.
//!
//! The module also provides the standard output of commands, which recognizes a closed pipe.

use std::borrow::Cow;
use std::fmt;
use std::io::{self, Write};

use serde_json::Value;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// The fields of the admin API that hold policy documents, which are printed line by line.
const DOCUMENT_FIELDS: [&str; 3] = ["document", "policy", "trust_policy"];

/// Returns whether a character is a control character, is invisible, or sets the text direction.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replace_unsafe(text: &str, replacement: impl Fn(char) -> String) -> String {
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        match is_unsafe(character) {
            true => safe.push_str(&replacement(character)),
            false => safe.push(character),
        }
    }
    safe
}

/// Escapes text that must stay on one line.
pub(super) fn escape(text: &str) -> String {
    replace_unsafe(text, |it| it.escape_default().to_string())
}

/// Escapes text, but keeps its line breaks and tabs.
pub(super) fn escape_lines(text: &str) -> String {
    replace_unsafe(text, |it| match it {
        '\n' | '\t' => it.to_string(),
        _ => it.escape_default().to_string(),
    })
}

/// Escapes a JSON document without changing its value.
pub(super) fn escape_json(json: &str) -> String {
    replace_unsafe(json, |it| match it {
        '\n' | '\t' => it.to_string(),
        '\r' => String::new(),
        _ => format!("\\u{:04x}", u32::from(it)),
    })
}

/// Quotes `text` as a single shell word.
pub(super) fn shell_quote(text: &str) -> Cow<'_, str> {
    // Quoting can fail only for a NUL character, which the output escapes anyway.
    shlex::Quoter::new().allow_nul(true).quote(text).unwrap_or_default()
}

/// Escapes the strings in a response of the admin API.
pub(super) fn escape_strings(value: &mut Value) {
    match value {
        Value::String(text) => *text = escape(text),
        Value::Array(items) => items.iter_mut().for_each(escape_strings),
        Value::Object(fields) => {
            let others = fields
                .iter_mut()
                .filter(|(name, it)| !(it.is_string() && DOCUMENT_FIELDS.contains(&name.as_str())));
            others.for_each(|(_, field)| escape_strings(field));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// The cause of a failed write to a pipe whose reader, such as `head`, has exited.
#[derive(Debug)]
struct ClosedPipe;

impl fmt::Display for ClosedPipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the reader has closed the pipe")
    }
}

impl std::error::Error for ClosedPipe {}

/// The standard output. [`is_closed_pipe`] tells its errors apart from those of sockets.
pub(super) struct StandardOutput;

fn mark_closed_pipe(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::BrokenPipe => io::Error::new(kind, ClosedPipe),
        _ => error,
    }
}

impl Write for StandardOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stdout().write(bytes).map_err(mark_closed_pipe)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush().map_err(mark_closed_pipe)
    }
}

/// Returns whether `error` arose because the reader of [`StandardOutput`] has exited.
pub(super) fn is_closed_pipe(error: &anyhow::Error) -> bool {
    let mut causes = error.chain().filter_map(|it| it.downcast_ref::<io::Error>()?.get_ref());
    causes.any(|cause| cause.is::<ClosedPipe>())
}

/// Writes `bytes` to the standard output, and flushes it.
pub(super) fn print(bytes: &[u8]) -> anyhow::Result<()> {
    let written = StandardOutput.write_all(bytes).and_then(|()| StandardOutput.flush());
    anyhow::Context::context(written, "cannot write to standard output")
}

/// Writes a line to the standard error. Unlike `eprintln!`, it does not panic if that is closed.
pub(super) fn print_notice(text: &str) {
    drop(writeln!(io::stderr(), "{}", escape_lines(text)));
}

/// The formatter of the fields of a text log.
pub(super) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape(&text))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{escape, escape_json, escape_strings, shell_quote};

    const KEY: &str = "ü \u{1b}[2J\n\u{9b}\u{202e}";
    const ESCAPED: &str = r"ü \u{1b}[2J\n\u{9b}\u{202e}";

    #[test]
    fn text_is_escaped_only_once() {
        assert_eq!([escape(KEY), escape(ESCAPED)], [ESCAPED; 2]);
    }

    #[test]
    fn every_string_of_a_response_is_escaped_except_for_policies() {
        let mut response = json!({ "findings": [{ "summary": KEY }], "document": "{\n}" });

        escape_strings(&mut response);

        assert_eq!(response, json!({ "findings": [{ "summary": ESCAPED }], "document": "{\n}" }));
    }

    #[test]
    fn any_text_is_quoted_as_one_shell_word() {
        assert_eq!(
            ["abc+/1.c", "", "a b;$(x)", "a;b's", "$x'"].map(shell_quote),
            ["abc+/1.c", "''", "'a b;$(x)'", r#""a;b's""#, r#"'$x'"'""#]
        );
    }

    #[test]
    fn json_keeps_its_value() {
        let text = escape_json(&json!(KEY).to_string());

        assert_eq!(escape(&text), text);
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), KEY);
    }
}
