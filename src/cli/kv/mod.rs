//! The `quorate kv` command, which reads, writes, deletes and lists keys through the key-value API.

mod client;

use std::io::{Read as _, Write as _};
use std::path::PathBuf;

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::{Args, Subcommand};
use http::Method;
use serde::{Deserialize, Serialize};

use crate::client::{HttpResponse, KvPrecondition};
use crate::replication::Level;
use crate::types::counted;

use super::OutputFormat;
use super::report::{Exit, Report};
use super::table::{Table, format_time};

use client::{ClientArgs, KvApiError, KvClient, KvRequest};

/// Maximum number of entries requested per page of a listing.
const PAGE_SIZE: usize = 1_000;
/// Maximum number of characters shown for each sibling value.
const PREVIEW_CHARS: usize = 48;

#[derive(Subcommand, Debug)]
pub(super) enum KvCommand {
    /// Print a key's value, or a table of its siblings if it has concurrent values (exit code 3)
    Get {
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        reads: ReadArgs,
    },
    /// Write a value to a key
    Put {
        #[command(flatten)]
        key: KeyArgs,
        /// Value to write; read from stdin if omitted or "-"
        #[arg(conflicts_with = "file")]
        value: Option<String>,
        /// Read the value from this file
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Write only if the key does not exist (requires a bucket created with --kv strong)
        #[arg(long, conflicts_with = "context")]
        if_absent: bool,
        #[command(flatten)]
        writes: WriteArgs,
    },
    /// Delete the values that --context covers, or all current values if no context is given
    Delete {
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        writes: WriteArgs,
        /// Number of replicas that must respond to the read that precedes the delete [default: set
        /// by the bucket's level]
        #[arg(long, conflicts_with = "level")]
        r: Option<u8>,
    },
    /// List keys in sorted order
    List(ListArgs),
}

#[derive(Args, Debug)]
pub(super) struct KeyArgs {
    /// Bucket name
    bucket: String,
    /// Key name
    key: String,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Args, Debug)]
pub(super) struct ReadArgs {
    /// Consistency level: eventual, quorum, strict, all, or explicit quorums such as r=1,w=2
    /// [default: the bucket's level]
    #[arg(long)]
    level: Option<Level>,
    /// Number of replicas that must respond to the read [default: set by the bucket's level]
    #[arg(long, conflicts_with = "level")]
    r: Option<u8>,
}

#[derive(Args, Debug)]
pub(super) struct WriteArgs {
    /// Causal context from an earlier read or write; the operation supersedes the values that this
    /// context covers
    #[arg(long, allow_hyphen_values = true)]
    context: Option<String>,
    /// Consistency level: eventual, quorum, strict, all, or explicit quorums such as r=1,w=2
    /// [default: the bucket's level]
    #[arg(long)]
    level: Option<Level>,
    /// Number of replicas that must store the write durably [default: set by the bucket's level]
    #[arg(long, conflicts_with = "level")]
    w: Option<u8>,
}

#[derive(Args, Debug)]
pub(super) struct ListArgs {
    /// Bucket name
    bucket: String,
    /// List only keys that start with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Group keys that are identical up to the first occurrence of this delimiter after the prefix
    #[arg(long)]
    delimiter: Option<String>,
    /// List only keys that sort after this key
    #[arg(long)]
    after: Option<String>,
    /// Maximum number of entries to list
    #[arg(long, default_value_t = 10_000)]
    limit: usize,
    #[command(flatten)]
    reads: ReadArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// Values of a key, as returned by the API and printed by `-o json`.
#[derive(Serialize, Deserialize)]
struct Values {
    context: Option<String>,
    siblings: Vec<Value>,
    deletions: usize,
}

#[derive(Serialize, Deserialize)]
struct Value {
    value: String,
    bytes: u64,
    crc32c: String,
    dot: String,
    stamp: String,
}

/// Result of a write.
#[derive(Serialize)]
struct WriteResult {
    siblings: u64,
    context: Option<String>,
    level: Option<String>,
    degraded: bool,
}

/// One page of keys.
#[derive(Serialize, Deserialize)]
struct Page {
    bucket: String,
    entries: Vec<Entry>,
    next: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Entry {
    Key { key: String, siblings: u64, bytes: u64, stamp: String },
    Prefix { prefix: String },
}

/// Runs `quorate kv`.
pub(super) async fn run(command: KvCommand, output: OutputFormat) -> anyhow::Result<Report> {
    match command {
        KvCommand::Get { key, reads } => get(&key, &reads, output).await,
        KvCommand::Put { key, value, file, if_absent, writes } => {
            let value = read_value(value, file)?;
            let query = level_query(writes.level, None, writes.w);
            let precondition =
                if if_absent { KvPrecondition::Nothing } else { writes.context.as_deref().into() };
            write(&key, (Method::PUT, query), precondition, value, output).await
        }
        KvCommand::Delete { key, writes, r } => {
            let query = level_query(writes.level, r, writes.w);
            let precondition = writes.context.as_deref().into();
            write(&key, (Method::DELETE, query), precondition, Bytes::new(), output).await
        }
        KvCommand::List(args) => list(&args, output).await,
    }
}

fn level_query(level: Option<Level>, r: Option<u8>, w: Option<u8>) -> Vec<(&'static str, String)> {
    let level = level.map(|level| ("level", level.to_string()));
    let r = r.map(|r| ("r", r.to_string()));
    let w = w.map(|w| ("w", w.to_string()));
    [level, r, w].into_iter().flatten().collect()
}

fn read_value(value: Option<String>, file: Option<PathBuf>) -> anyhow::Result<Bytes> {
    if let Some(file) = file {
        let read = std::fs::read(&file);
        return Ok(read.with_context(|| format!("cannot read '{}'", file.display()))?.into());
    }
    match value {
        Some(value) if value != "-" => Ok(value.into_bytes().into()),
        _ => {
            let mut bytes = Vec::new();
            let read = std::io::stdin().read_to_end(&mut bytes);
            read.context("cannot read the value from stdin")?;
            Ok(bytes.into())
        }
    }
}

async fn get(key: &KeyArgs, reads: &ReadArgs, output: OutputFormat) -> anyhow::Result<Report> {
    let client = KvClient::new(&key.client)?;
    let request = KvRequest {
        method: Method::GET,
        bucket: &key.bucket,
        key: &key.key,
        query: level_query(reads.level, reads.r, None),
        precondition: KvPrecondition::Anything,
        value: Bytes::new(),
    };
    let response = match client.send(request).await {
        Ok(response) => response,
        Err(error) => return handle_read_error(error, output),
    };
    let values: Values = serde_json::from_slice(&response.body)
        .context("cannot parse the response; the node may run a different release")?;
    let exit = if values.siblings.len() > 1 { Exit::Warn } else { Exit::Ok };
    match (output, values.siblings.as_slice()) {
        (OutputFormat::Table, [one]) => {
            // The value is written as raw bytes, because it may not be text.
            let bytes = STANDARD
                .decode(&one.value)
                .context("the value in the response is not valid base64")?;
            std::io::stdout().write_all(&bytes).context("cannot write to stdout")?;
            Ok(Report::text(""))
        }
        _ => {
            Ok(Report::formatted(output, &values, |values| render_siblings(key, values))?
                .exit(exit))
        }
    }
}

/// Handles a failed read. With JSON output, a missing key is reported as an empty value list with
/// the context of its deletion.
fn handle_read_error(error: anyhow::Error, output: OutputFormat) -> anyhow::Result<Report> {
    match error.downcast_ref::<KvApiError>() {
        Some(api_error) if api_error.code == "no_such_key" && output == OutputFormat::Json => {
            let context = api_error.context.clone();
            let values = Values { context, siblings: Vec::new(), deletions: 0 };
            Ok(Report::formatted(output, &values, |_| String::new())?.exit(Exit::Failed))
        }
        _ => Err(error),
    }
}

fn render_siblings(key: &KeyArgs, values: &Values) -> String {
    let mut table = Table::new(&["Value", ">Bytes", "Written", "Dot"]);
    for value in &values.siblings {
        table.row([
            preview(&value.value),
            value.bytes.to_string(),
            written_at(&value.stamp),
            value.dot.clone(),
        ]);
    }
    format!(
        "{} values of '{}' were written concurrently:\n\
         {}Context: {}\n\
         Next: merge them and write the result with: quorate kv put {} {} VALUE --context \
         CONTEXT\n",
        values.siblings.len(),
        key.key,
        table.render(),
        values
            .context
            .as_deref()
            .unwrap_or("unavailable because it is too long; delete the key first"),
        key.bucket,
        shell_quote(&key.key),
    )
}

/// Quotes `text` as a single shell word.
fn shell_quote(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte);
    match text.bytes().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// Escapes control characters in `key`, because a key written by another client could contain
/// terminal escape sequences.
fn escape_key(key: &str) -> String {
    match key.chars().any(char::is_control) {
        true => key.escape_debug().to_string(),
        false => key.to_owned(),
    }
}

/// Returns the start of a base64-encoded value, or a placeholder if the value is not printable
/// text.
fn preview(value: &str) -> String {
    let bytes = STANDARD.decode(value).unwrap_or_default();
    let Ok(text) = std::str::from_utf8(&bytes) else { return "(binary)".into() };
    if text.chars().any(char::is_control) {
        return "(contains control characters)".into();
    }
    match text.char_indices().nth(PREVIEW_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Formats the time of an HLC timestamp, whose first component is in Unix milliseconds.
fn written_at(stamp: &str) -> String {
    let millis = stamp.split('.').next().and_then(|millis| millis.parse().ok());
    millis.map(format_time).unwrap_or_default()
}

async fn write(
    key: &KeyArgs,
    (method, query): (Method, Vec<(&'static str, String)>),
    precondition: KvPrecondition<'_>,
    value: Bytes,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (bucket, name) = (key.bucket.as_str(), key.key.as_str());
    let request = KvRequest { method, bucket, key: name, query, precondition, value };
    let response = KvClient::new(&key.client)?.send(request).await?;
    let write_result = write_result(&response);
    Report::formatted(output, &write_result, |write_result| {
        // If the response has a context, the new value is the only live value. Any other siblings
        // are tombstones.
        let others = match write_result.context {
            Some(_) => 0,
            None => write_result.siblings.saturating_sub(1),
        };
        match others {
            0 => "Done.\n".to_owned(),
            _ => format!(
                "Done. The key also has {}.\n\
                 Next: quorate kv get {bucket} {}\n",
                counted(others, "concurrent value"),
                shell_quote(name)
            ),
        }
    })
}

fn write_result(response: &HttpResponse) -> WriteResult {
    let siblings = response.header("x-quorate-siblings").and_then(|text| text.parse().ok());
    WriteResult {
        siblings: siblings.unwrap_or(1),
        context: response.header("x-quorate-context"),
        level: response.header("x-quorate-level"),
        degraded: response.header("x-quorate-degraded").is_some(),
    }
}

async fn list(args: &ListArgs, output: OutputFormat) -> anyhow::Result<Report> {
    let client = KvClient::new(&args.client)?;
    let mut all = Page { bucket: args.bucket.clone(), entries: Vec::new(), next: None };
    let mut start = args.after.clone().map(|after| ("after", after));
    if args.limit == 0 {
        bail!("--limit must be at least 1");
    }
    while all.entries.len() < args.limit {
        let remaining = args.limit - all.entries.len();
        let mut query = level_query(args.reads.level, args.reads.r, None);
        query.extend([
            ("prefix", args.prefix.clone()),
            ("limit", remaining.min(PAGE_SIZE).to_string()),
        ]);
        query.extend(args.delimiter.clone().map(|delimiter| ("delimiter", delimiter)));
        query.extend(start.take());
        query.retain(|(_, value)| !value.is_empty());
        let request = KvRequest {
            method: Method::GET,
            bucket: &args.bucket,
            key: "",
            query,
            precondition: KvPrecondition::Anything,
            value: Bytes::new(),
        };
        let response = client.send(request).await?;
        let page: Page = serde_json::from_slice(&response.body)
            .context("cannot parse the response; the node may run a different release")?;
        all.entries.extend(page.entries);
        all.next.clone_from(&page.next);
        match page.next {
            Some(next) => start = Some(("token", next)),
            None => break,
        }
    }
    Report::formatted(output, &all, |all| render(args, all))
}

fn render(args: &ListArgs, page: &Page) -> String {
    if page.entries.is_empty() {
        let bucket = &args.bucket;
        return format!("There are no keys.\nNext: quorate kv put {bucket} KEY VALUE\n");
    }
    let mut table = Table::new(&["Key", ">Values", ">Bytes", "Written"]);
    let mut last = "";
    for entry in &page.entries {
        match entry {
            Entry::Prefix { prefix } => {
                last = prefix;
                table.row([escape_key(prefix)]);
            }
            Entry::Key { key, siblings, bytes, stamp } => {
                last = key;
                let written = written_at(stamp);
                table.row([escape_key(key), siblings.to_string(), bytes.to_string(), written]);
            }
        }
    }
    let more = match page.next {
        Some(_) if escape_key(last) != last => {
            "More keys exist. Increase --limit to list them.\n".to_owned()
        }
        Some(_) => format!("More keys exist. Next: {}\n", list_after(args, last)),
        None => String::new(),
    };
    table.render() + &more
}

/// Returns the shell command that continues the listing after `last`.
fn list_after(args: &ListArgs, last: &str) -> String {
    let prefix = Some(args.prefix.as_str()).filter(|prefix| !prefix.is_empty());
    let options =
        [("prefix", prefix), ("delimiter", args.delimiter.as_deref()), ("after", Some(last))];
    let options = options.into_iter().filter_map(|(name, value)| {
        let value = value?.replace('\'', r"'\''");
        Some(format!(" --{name}='{value}'"))
    });
    format!("quorate kv list {}{}", args.bucket, options.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::{
        Entry, KeyArgs, ListArgs, Page, Value, Values, escape_key, preview, render,
        render_siblings, shell_quote, written_at,
    };
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use clap::{Args as _, Command, FromArgMatches as _};

    fn key() -> KeyArgs {
        let command = KeyArgs::augment_args(Command::new("test"));
        let line = "test b k --access-key-id i --secret-access-key s";
        KeyArgs::from_arg_matches(&command.get_matches_from(line.split(' '))).unwrap()
    }

    #[test]
    fn siblings_are_shown_with_the_next_step() {
        let value = |text: &str| Value {
            value: STANDARD.encode(text),
            bytes: 4,
            crc32c: String::new(),
            dot: "n.1.0:1".into(),
            stamp: "1445412480123.0-n".into(),
        };
        let values = Values {
            context: Some("CTX".into()),
            siblings: vec![value("left"), value("right")],
            deletions: 0,
        };

        let text = render_siblings(&key(), &values);

        for part in ["2 values of 'k'", "left", "right", "2015-10-21", "CTX", "quorate kv put b k"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn next_page_command_keeps_the_list_options() {
        let command = ListArgs::augment_args(Command::new("test"));
        let line = "test b --prefix it's/ --delimiter / --access-key-id i --secret-access-key s";
        let args = ListArgs::from_arg_matches(&command.get_matches_from(line.split(' '))).unwrap();
        let entries = vec![Entry::Prefix { prefix: "it's/a/".into() }];
        let page = Page { bucket: "b".into(), entries, next: Some("token".into()) };

        let text = render(&args, &page);

        let next = r"kv list b --prefix='it'\''s/' --delimiter='/' --after='it'\''s/a/'";
        assert!(text.contains(next), "{text}");
    }

    #[test]
    fn keys_are_escaped_for_terminal_and_shell() {
        assert_eq!(escape_key("a\u{1b}[2J\nb"), r"a\u{1b}[2J\nb");
        assert_eq!(escape_key("ü b"), "ü b");
        assert_eq!(shell_quote("a;b's"), r"'a;b'\''s'");
        assert_eq!(shell_quote("a/b.c"), "a/b.c");
    }

    #[test]
    fn unprintable_values_are_not_previewed() {
        assert_eq!(preview(&STANDARD.encode([0xff, 0xfe])), "(binary)");
        assert_eq!(preview(&STANDARD.encode("\x1b[31mred")), "(contains control characters)");
        assert_eq!(preview(&STANDARD.encode("x".repeat(60))).chars().count(), 49);
        assert_eq!(written_at("nonsense"), "");
    }
}
