//! The `quorate kv` subcommands for counters, sets, batches, prefixes and new buckets.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use clap::Args;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::OutputFormat;
use crate::bucket::KvModeArg;
use crate::report::{Exit, Report};
use crate::table::Table;
use quorate_base::types::counted;
use quorate_cluster::tables::Level;
use quorate_network::client::{HttpResponse, KvPrecondition};
use quorate_registry::settings::KvMode;

use super::client::{ClientArgs, KvClient, KvRequest};
use super::{KeyArgs, Page, Pairs, WriteArgs, level_query, preview, read_value};
use crate::terminal::escape;

/// The number of keys that the preview of a prefix deletion names.
const PREVIEW_KEYS: usize = 10;

/// The flags that make a read conditional or let it wait.
#[derive(Args, Debug, Default)]
pub(crate) struct WaitArgs {
    /// Wait up to this time (at most 300s) until the result differs from --if-none-match, or
    /// without that flag, until a key exists
    #[arg(long, value_name = "DURATION", value_parser = crate::value_parsers::seconds::<u64>)]
    wait: Option<u64>,
    /// Print nothing and exit with code 3 if the result has this entity tag
    #[arg(long, value_name = "ETAG")]
    if_none_match: Option<String>,
}

impl WaitArgs {
    /// Sends a read with these flags. Returns `None` if the result is not modified.
    pub(super) async fn read(
        &self,
        client: &ClientArgs,
        (bucket, key): (&str, &str),
        mut query: Pairs,
    ) -> anyhow::Result<Option<HttpResponse>> {
        query.extend(self.wait.map(|seconds| ("wait", seconds.to_string())));
        let request = KvRequest { key, ..bucket_request(Method::GET, bucket, query, Bytes::new()) };
        let headers = self.if_none_match.iter().map(|tag| ("if-none-match", tag.clone())).collect();
        let client = KvClient::waiting(client, Duration::from_secs(self.wait.unwrap_or(0)))?;
        let response = client.send_with(request, headers).await?;
        Ok((response.status != StatusCode::NOT_MODIFIED).then_some(response))
    }
}

#[derive(Args, Debug)]
pub(crate) struct MemberArgs {
    #[command(flatten)]
    pub(super) key: KeyArgs,
    /// Members of the set
    #[arg(required = true)]
    pub(super) members: Vec<String>,
    #[command(flatten)]
    pub(super) update: UpdateArgs,
}

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Bucket name
    bucket: String,
    /// Key name
    #[arg(required_unless_present_any = ["prefix", "all"])]
    #[arg(conflicts_with_all = ["prefix", "all", "force"])]
    key: Option<String>,
    /// Delete all keys that start with this prefix
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["all", "context", "if_match"])]
    prefix: Option<String>,
    /// Delete all keys of the bucket
    #[arg(long, conflicts_with_all = ["context", "if_match"])]
    all: bool,
    /// Confirm --prefix or --all, which otherwise only show the keys
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    writes: WriteArgs,
    /// Number of replicas that must respond to the read that precedes the delete [default: set by
    /// the bucket's level]
    #[arg(long, conflicts_with = "level")]
    r: Option<u8>,
    #[command(flatten)]
    client: ClientArgs,
}

/// The flags of an update of a counter or a set.
#[derive(Args, Debug)]
pub(crate) struct UpdateArgs {
    /// Lifetime of the key, such as 90s [default: the key keeps its expiry time]
    #[arg(long, value_name = "DURATION", value_parser = crate::value_parsers::seconds::<u64>)]
    ttl: Option<u64>,
    #[command(flatten)]
    writes: WriteArgs,
}

#[derive(Args, Debug)]
pub(crate) struct BatchArgs {
    /// Bucket name
    bucket: String,
    /// Read the JSON document with the operations from this file [default: stdin]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Consistency level of all operations [default: the bucket's level]
    #[arg(long)]
    level: Option<Level>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Args, Debug)]
pub(crate) struct CreateBucketArgs {
    /// Bucket name
    bucket: String,
    /// Handling of concurrent writes, which cannot be changed later [default: strong, unless the
    /// cluster's configured level is sloppy]
    #[arg(long, value_enum)]
    kv: Option<KvModeArg>,
    #[command(flatten)]
    client: ClientArgs,
}

/// A counter or a set, as returned by the API and printed by `-o json`.
#[derive(Serialize, Deserialize)]
struct TypedValue {
    #[serde(rename = "type")]
    kind: String,
    value: Value,
    context: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires: Option<u64>,
    #[serde(default)]
    etag: Option<String>,
}

/// The result of deleting a prefix, or of one request for it.
#[derive(Default, Serialize, Deserialize)]
struct Deletion {
    deleted: u64,
    failed: Vec<Value>,
    #[serde(skip_serializing)]
    next: Option<String>,
}

fn parse<T: DeserializeOwned>(response: &HttpResponse) -> anyhow::Result<T> {
    serde_json::from_slice(&response.body)
        .context("cannot parse the response; the node may run a different release")
}

fn bucket_request(method: Method, bucket: &str, query: Pairs, value: Bytes) -> KvRequest<'_> {
    KvRequest { method, bucket, key: "", query, precondition: KvPrecondition::Anything, value }
}

/// Reports a counter as a number, and a set as one member per line.
pub(super) fn report_typed(
    response: &HttpResponse,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let typed = TypedValue { etag: response.header("etag"), ..parse(response)? };
    Report::formatted(output, &typed, |typed| match &typed.value {
        Value::Array(members) => {
            members.iter().filter_map(Value::as_str).map(|it| escape(it) + "\n").collect()
        }
        number => format!("{number}\n"),
    })
}

/// Updates a counter or a set, and reports its new value.
pub(super) async fn update(
    key: &KeyArgs,
    UpdateArgs { ttl, writes }: &UpdateArgs,
    update: Value,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    // The server would treat a request for an empty key as a batch.
    anyhow::ensure!(!key.key.is_empty(), "the key must not be empty");
    let request = KvRequest {
        method: Method::POST,
        bucket: &key.bucket,
        key: &key.key,
        query: level_query(writes.level, None, writes.w),
        precondition: writes.context.as_deref().into(),
        value: update.to_string().into(),
    };
    let response = KvClient::new(&key.client)?.send_with(request, writes.headers(*ttl)).await?;
    if response.status == StatusCode::NO_CONTENT {
        return Report::formatted(output, &super::write_result(&response), |_| {
            "Done.\n".to_owned()
        });
    }
    report_typed(&response, output)
}

/// Sends a batch. The exit code is 3 if an operation failed.
pub(super) async fn batch(args: BatchArgs, output: OutputFormat) -> anyhow::Result<Report> {
    let (query, document) = (level_query(args.level, None, None), read_value(None, args.file)?);
    let request = bucket_request(Method::POST, &args.bucket, query, document);
    let document: Value = parse(&KvClient::new(&args.client)?.send(request).await?)?;
    let results = document["results"].as_array().map_or(&[][..], Vec::as_slice);
    let has_failure = results.iter().any(|result| !result["error"].is_null());
    let report = Report::formatted(output, &document, |_| render_results(results))?;
    Ok(report.exit(if has_failure { Exit::Warn } else { Exit::Ok }))
}

fn render_results(results: &[Value]) -> String {
    let mut table = Table::new(&["Key", "Status", "Result"]);
    for result in results {
        let summary = match (result["error"]["message"].as_str(), result["values"].as_array()) {
            (Some(message), _) => message.to_owned(),
            (None, Some(values)) => {
                let values = values.iter().filter_map(|it| it["value"].as_str()).map(preview);
                values.collect::<Vec<_>>().join(" | ")
            }
            (None, None) => result.get("value").map(Value::to_string).unwrap_or_default(),
        };
        let key = escape(result["key"].as_str().unwrap_or_default());
        table.row([key, result["status"].to_string(), summary]);
    }
    table.render()
}

/// Deletes a key or a prefix.
pub(super) async fn delete(args: DeleteArgs, output: OutputFormat) -> anyhow::Result<Report> {
    let DeleteArgs { bucket, key, prefix, force, writes, r, client, all: _ } = args;
    let query = level_query(writes.level, r, writes.w);
    let Some(key) = key else {
        let (client, range) =
            (KvClient::new(&client)?, (&*bucket, prefix.as_deref().unwrap_or("")));
        return match force {
            true => delete_prefix(&client, range, query, output).await,
            false => preview_deletion(&client, range, output).await,
        };
    };
    let (request, context) =
        ((Method::DELETE, query, writes.headers(None)), writes.context.as_deref());
    super::write(&KeyArgs { bucket, key, client }, request, context.into(), Bytes::new(), output)
        .await
}

/// Fails with a list of the keys under `prefix`, unless there are none.
async fn preview_deletion(
    client: &KvClient,
    (bucket, prefix): (&str, &str),
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (mut count, mut names, mut token) = (0, Vec::new(), None);
    loop {
        let mut query = vec![("limit", super::PAGE_SIZE.to_string())];
        query.extend((!prefix.is_empty()).then(|| ("prefix", prefix.to_owned())));
        query.extend(token.map(|token| ("token", token)));
        let request = bucket_request(Method::GET, bucket, query, Bytes::new());
        let page: Page = parse(&client.send(request).await?)?;
        count += page.entries.len() as u64;
        let shown = page.entries.iter().take(PREVIEW_KEYS - names.len());
        names.extend(shown.map(|entry| format!("  {}\n", escape(entry.name()))));
        token = page.next;
        if token.is_none() {
            break;
        }
    }
    if count == 0 {
        return Report::formatted(output, &Deletion::default(), |_| "There are no keys.\n".into());
    }
    let more = if count > names.len() as u64 { "  …\n" } else { "" };
    bail!(
        "this would permanently delete {} of bucket '{bucket}':\n{}{more}\
         Nothing was deleted. To delete them, repeat the command with --force",
        counted(count, "key"),
        names.concat()
    )
}

/// Deletes all keys under `prefix`. The exit code is 1 if a key remains.
async fn delete_prefix(
    client: &KvClient,
    (bucket, prefix): (&str, &str),
    mut query: Pairs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    query.push(if prefix.is_empty() { ("all", "true".into()) } else { ("prefix", prefix.into()) });
    let mut total = Deletion::default();
    loop {
        let token = total.next.take().map(|token| ("token", token));
        let query = query.iter().cloned().chain(token).collect();
        let response =
            client.send(bucket_request(Method::DELETE, bucket, query, Bytes::new())).await;
        let progress = || format!("the deletion stopped after {}", counted(total.deleted, "key"));
        let page: Deletion = parse(&response.with_context(progress)?)?;
        total.deleted += page.deleted;
        total.failed.extend(page.failed);
        total.next = page.next;
        // Many failures have a common cause, which the remaining pages would only repeat.
        if total.next.is_none() || total.failed.len() >= super::PAGE_SIZE {
            break;
        }
    }
    let report = Report::formatted(output, &total, |total| {
        let deleted = format!("Deleted {}.\n", counted(total.deleted, "key"));
        match total.failed.len() {
            0 => deleted,
            failed => format!(
                "{deleted}The deletion failed for {}. Repeat the command to retry.\n{}",
                counted(failed as u64, "key"),
                render_results(&total.failed[..failed.min(PREVIEW_KEYS)])
            ),
        }
    })?;
    Ok(report.exit(if total.failed.is_empty() { Exit::Ok } else { Exit::Failed }))
}

/// Creates a bucket that belongs to the caller's account.
pub(super) async fn create_bucket(
    CreateBucketArgs { bucket, kv, client }: CreateBucketArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let mode = kv.map_or("auto", |kv| KvMode::from(kv).name());
    let request = bucket_request(Method::PUT, &bucket, vec![("kv", mode.to_owned())], Bytes::new());
    let response = KvClient::new(&client)?.send(request).await?;
    let created = response.status == StatusCode::CREATED;
    let mode = response.header("x-quorate-kv").unwrap_or_else(|| mode.to_owned());
    Report::formatted(output, &json!({ "bucket": bucket, "kv": mode, "created": created }), |_| {
        let state = if created { "was created" } else { "already exists" };
        format!("Bucket {bucket} {state} ({mode}).\nNext: quorate kv put {bucket} KEY VALUE\n")
    })
}
