//! The `quorate kv` command, which reads, writes, deletes and lists keys through the key-value API.

mod client;
mod documents;
mod export;
pub(super) mod history;
mod import;
mod operations;
pub(super) mod records;

pub(super) mod source;

pub(super) use client::ClientArgs;
pub(super) use import::restore;

use std::io::Read as _;
use std::path::PathBuf;

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::{Args, Subcommand};
use http::Method;
use serde_json::json;

use quorate_base::types::counted;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_network::client::{HttpResponse, KvPrecondition};

use super::OutputFormat;
use super::report::{Exit, Report};
use super::table::{Table, format_time};

use super::terminal::{self, escape, shell_quote};
use client::{KvApiError, KvClient, KvRequest};
use documents::{Entry, Page, Tagged, Values, WriteResult};
use operations::{BatchArgs, CreateBucketArgs, DeleteArgs, MemberArgs, UpdateArgs, WaitArgs};

/// Maximum number of entries requested per page of a listing.
const PAGE_SIZE: usize = 1_000;
/// Maximum number of characters shown for each sibling value.
const PREVIEW_CHARS: usize = 48;
const PARTIAL_NOTICE: &str = "Keys may be missing, because replicas are unreachable.\n";

/// The query parameters or the headers of a request.
type Pairs = Vec<(&'static str, String)>;

#[derive(Subcommand, Debug)]
pub(super) enum KvCommand {
    /// Print a key's value, or a table of its siblings if it has concurrent values (exit code 3)
    Get {
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        reads: ReadArgs,
        #[command(flatten)]
        waits: WaitArgs,
        /// Print only the latest of several concurrent values (last-write-wins)
        #[arg(long)]
        lww: bool,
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
        /// Replace all earlier values without a context (last-write-wins)
        #[arg(long)]
        lww: bool,
        /// Lifetime of the value, such as 90s [default: never]
        #[arg(long, value_name = "DURATION", value_parser = crate::value_parsers::seconds::<u64>)]
        ttl: Option<u64>,
        /// Content type that reads return [default: application/octet-stream]
        #[arg(long, value_name = "TYPE")]
        content_type: Option<String>,
        #[command(flatten)]
        writes: WriteArgs,
    },
    /// Delete a key, the values that --context covers, or all keys with a prefix
    Delete(DeleteArgs),
    /// Add an amount to a counter, and print the new value
    Increment {
        #[command(flatten)]
        key: KeyArgs,
        /// Amount to add, which may be negative
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        amount: i64,
        #[command(flatten)]
        update: UpdateArgs,
    },
    /// Add members to a set, and print the set
    Add(MemberArgs),
    /// Remove members from a set, and print the set
    Remove(MemberArgs),
    /// Run a batch of reads and writes from a JSON document (exit code 3 if one of them fails)
    Batch(BatchArgs),
    /// Create a bucket that belongs to the account of the access key
    CreateBucket(CreateBucketArgs),
    /// List keys in sorted order
    List(ListArgs),
    /// Write the keys of a bucket as JSON Lines, with their content types, expiry and siblings
    Export(export::ExportArgs),
    /// Write the records of an export to a bucket
    Import(import::ImportArgs),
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
    /// Write only if the key has this entity tag, or with "*", only if it exists; a bucket with
    /// siblings rejects this, so use --context there
    #[arg(long, value_name = "ETAG")]
    if_match: Option<String>,
    /// Consistency level: eventual, quorum, strict, all, or explicit quorums such as r=1,w=2
    /// [default: the bucket's level]
    #[arg(long)]
    level: Option<Level>,
    /// Number of replicas that must store the write durably [default: set by the bucket's level]
    #[arg(long, conflicts_with = "level")]
    w: Option<u8>,
}

impl WriteArgs {
    /// Returns the headers for the condition and for `ttl`.
    fn headers(&self, ttl: Option<u64>) -> Pairs {
        let ttl = ttl.map(|seconds| ("x-quorate-ttl", seconds.to_string()));
        self.if_match.iter().map(|tag| ("if-match", tag.clone())).chain(ttl).collect()
    }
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
    /// List only keys that sort before this key
    #[arg(long)]
    end: Option<String>,
    /// List the keys in descending order
    #[arg(long)]
    reverse: bool,
    /// List the reachable keys even if replicas are down (exit code 3 if keys may be missing)
    #[arg(long, conflicts_with = "reverse")]
    partial: bool,
    #[command(flatten)]
    waits: WaitArgs,
    /// Maximum number of entries to list
    #[arg(long, default_value_t = 10_000)]
    limit: usize,
    #[command(flatten)]
    reads: ReadArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// Runs `quorate kv`.
#[boxed]
pub(super) async fn run(command: KvCommand, output: OutputFormat) -> anyhow::Result<Report> {
    match command {
        KvCommand::Get { key, reads, waits, lww } => {
            let mut query = level_query(reads.level, reads.r, None);
            query.extend(lww.then(last_write_wins));
            get(&key, (query, &waits), output).await
        }
        KvCommand::Put { key, value, file, if_absent, lww, ttl, content_type, writes } => {
            let value = read_value(value, file)?;
            let mut query = level_query(writes.level, None, writes.w);
            query.extend(lww.then(last_write_wins));
            let precondition =
                if if_absent { KvPrecondition::Nothing } else { writes.context.as_deref().into() };
            let mut headers = writes.headers(ttl);
            headers.extend(content_type.map(|content_type| ("content-type", content_type)));
            write(&key, (Method::PUT, query, headers), precondition, value, output).await
        }
        KvCommand::Delete(args) => operations::delete(args, output).await,
        KvCommand::Increment { key, amount, update } => {
            operations::update(&key, &update, json!({ "increment": amount }), output).await
        }
        KvCommand::Add(MemberArgs { key, members, update }) => {
            operations::update(&key, &update, json!({ "add": members }), output).await
        }
        KvCommand::Remove(MemberArgs { key, members, update }) => {
            operations::update(&key, &update, json!({ "remove": members }), output).await
        }
        KvCommand::Batch(args) => operations::batch(args, output).await,
        KvCommand::CreateBucket(args) => operations::create_bucket(args, output).await,
        KvCommand::Export(args) => export::run(&args, output).await,
        KvCommand::Import(args) => import::run(&args, output).await,
        KvCommand::List(args) => list(&args, output).await,
    }
}

fn level_query(level: Option<Level>, r: Option<u8>, w: Option<u8>) -> Vec<(&'static str, String)> {
    let level = level.map(|level| ("level", level.to_string()));
    let r = r.map(|r| ("r", r.to_string()));
    let w = w.map(|w| ("w", w.to_string()));
    [level, r, w].into_iter().flatten().collect()
}

fn last_write_wins() -> (&'static str, String) {
    ("resolve", "lww".to_owned())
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

async fn get(
    key: &KeyArgs,
    (query, waits): (Pairs, &WaitArgs),
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let response = match waits.read(&key.client, (&key.bucket, &key.key), query).await {
        Ok(Some(response)) => response,
        Ok(None) => return Ok(Report::text("").exit(Exit::Warn)),
        Err(error) => return handle_read_error(error, output),
    };
    if response.header("x-quorate-type").is_some() {
        return operations::report_typed(&response, output);
    }
    let values: Values = serde_json::from_slice(&response.body)
        .context("cannot parse the response; the node may run a different release")?;
    let exit = if values.siblings.len() > 1 { Exit::Warn } else { Exit::Ok };
    match (output, values.siblings.as_slice()) {
        (OutputFormat::Table, [one]) => {
            // The value is written as raw bytes, because it may not be text.
            let bytes = STANDARD
                .decode(&one.value)
                .context("the value in the response is not valid base64")?;
            terminal::print(&bytes)?;
            Ok(Report::text(""))
        }
        _ => {
            let tagged = Tagged { document: &values, etag: response.header("etag") };
            Ok(Report::formatted(output, &tagged, |_| render_siblings(key, &values))?.exit(exit))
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
    (method, query, headers): (Method, Pairs, Pairs),
    precondition: KvPrecondition<'_>,
    value: Bytes,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (bucket, name) = (key.bucket.as_str(), key.key.as_str());
    let request = KvRequest { method, bucket, key: name, query, precondition, value };
    let response = KvClient::new(&key.client)?.send_with(request, headers).await?;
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
        etag: response.header("etag"),
        expires: response.header("x-quorate-expires").and_then(|text| text.parse().ok()),
        level: response.header("x-quorate-level"),
        degraded: response.header("x-quorate-degraded").is_some(),
    }
}

async fn list(args: &ListArgs, output: OutputFormat) -> anyhow::Result<Report> {
    let mut all =
        Page { bucket: args.bucket.clone(), entries: Vec::new(), next: None, partial: false };
    let (mut etag, no_wait) = (None, WaitArgs::default());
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
        let reverse = args.reverse.then(|| "true".to_owned());
        let options = [("delimiter", &args.delimiter), ("end", &args.end), ("token", &all.next)];
        let options = options.into_iter().chain([("after", &args.after), ("reverse", &reverse)]);
        query.extend(options.filter_map(|(name, value)| Some((name, value.clone()?))));
        query.extend(args.partial.then(|| ("partial", "true".to_owned())));
        query.retain(|(_, value)| !value.is_empty());
        let waits = if all.next.is_none() { &args.waits } else { &no_wait };
        let Some(response) = waits.read(&args.client, (&args.bucket, ""), query).await? else {
            return Ok(Report::text("").exit(Exit::Warn));
        };
        etag = etag.or(response.header("etag"));
        all.partial |= response.header("x-quorate-partial").is_some();
        let page: Page = serde_json::from_slice(&response.body)
            .context("cannot parse the response; the node may run a different release")?;
        all.entries.extend(page.entries);
        all.next = page.next;
        if all.next.is_none() {
            break;
        }
    }
    let text = || match all.partial {
        true if all.entries.is_empty() => PARTIAL_NOTICE.to_owned(),
        true => render(args, &all) + PARTIAL_NOTICE,
        false => render(args, &all),
    };
    let report = Report::formatted(output, &Tagged { document: &all, etag }, |_| text())?;
    Ok(report.exit(if all.partial { Exit::Warn } else { Exit::Ok }))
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
                table.row([prefix.clone()]);
            }
            Entry::Key { key, siblings, bytes, stamp, .. } => {
                last = key;
                let written = written_at(stamp);
                table.row([key.clone(), siblings.to_string(), bytes.to_string(), written]);
            }
        }
    }
    let more = match page.next {
        Some(_) if escape(last) != last => {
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
    let (after, end) = match args.reverse {
        true => (args.after.as_deref(), Some(last)),
        false => (Some(last), args.end.as_deref()),
    };
    let delimiter = args.delimiter.as_deref();
    let options = [("prefix", prefix), ("delimiter", delimiter), ("after", after), ("end", end)];
    let options = options.into_iter().filter_map(|(name, value)| {
        let value = value?.replace('\'', r"'\''");
        Some(format!(" --{name}='{value}'"))
    });
    let reverse = if args.reverse { " --reverse" } else { "" };
    format!("quorate kv list {}{}{reverse}", args.bucket, options.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::{
        Entry, KeyArgs, ListArgs, Page, Values, escape, preview, render, render_siblings,
        written_at,
    };
    use crate::kv::documents::Value;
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
            attributes: <_>::default(),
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
        let page = Page { bucket: "b".into(), entries, next: Some("token".into()), partial: false };

        let text = render(&args, &page);

        let next = r"kv list b --prefix='it'\''s/' --delimiter='/' --after='it'\''s/a/'";
        assert!(text.contains(next), "{text}");
    }

    #[test]
    fn keys_are_escaped_for_the_terminal() {
        assert_eq!(escape("a\u{1b}[2J\nb"), r"a\u{1b}[2J\nb");
        assert_eq!(escape("ü b"), "ü b");
    }

    #[test]
    fn unprintable_values_are_not_previewed() {
        assert_eq!(preview(&STANDARD.encode([0xff, 0xfe])), "(binary)");
        assert_eq!(preview(&STANDARD.encode("\x1b[31mred")), "(contains control characters)");
        assert_eq!(preview(&STANDARD.encode("x".repeat(60))).chars().count(), 49);
        assert_eq!(written_at("nonsense"), "");
    }
}
