//! The `quorate kv import` command, which writes the records of an export to a bucket in batches.
//!
//! # Invariants
//! 1. A key that exists is left unchanged unless the user passes `--overwrite`. Either way,
//!    repeating an import never adds a counter to itself.
//! 2. The writes for one key run in separate batches, and each starts only after the previous one
//!    succeeded.
//! 3. A write is repeated only if the API reported that it had no effect.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::OutputFormat;
use crate::report::{Exit, Report};
use quorate_base::types::counted;
use quorate_macros::boxed;
use quorate_registry::settings::KvMode;

use super::client::{ClientArgs, KvClient};
use super::export::{ATTEMPTS_MAX, back_off, call_bucket, write_record};
use super::records::{Lines, Record, Write};
use super::source::RecordSource;

/// Maximum number of keys in a batch.
const BATCH_KEYS_MAX: usize = 250;
/// Total size of the lines above which a batch takes no further line, in bytes.
const BATCH_BYTES: usize = 768 << 10;

#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// Name of an existing bucket
    bucket: String,
    /// Read the records from this file [default: stdin]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Replace keys that exist [default: leave them unchanged and exit with code 3]
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The number of records with each outcome.
#[derive(Default, Serialize)]
struct Totals {
    imported: u64,
    existing: u64,
    expired: u64,
}

/// A record that has not been written completely.
struct Pending {
    line: u64,
    key: String,
    /// The remaining writes, in reverse order.
    writes: Vec<Write>,
}

#[derive(Deserialize)]
struct BucketMode {
    kv: KvMode,
}

#[derive(Deserialize)]
struct BatchResponse {
    results: Vec<OperationResult>,
}

#[derive(Default, Deserialize)]
struct OperationResult {
    status: u16,
    context: Option<String>,
    error: Option<OperationError>,
}

#[derive(Deserialize)]
struct OperationError {
    code: String,
    message: String,
    outcome: Option<String>,
}

impl OperationResult {
    fn is_retryable(&self) -> bool {
        let outcome = self.error.as_ref().and_then(|error| error.outcome.as_deref());
        self.status == 503 && outcome == Some("none")
    }

    fn failure(&self, record: &Pending) -> anyhow::Error {
        let cause = self.error.as_ref().map_or_else(
            || format!("status {}", self.status),
            |error| format!("{} ({})", error.message, error.code),
        );
        anyhow!("line {}: cannot import the key {:?}: {cause}", record.line, record.key)
    }
}

/// Returns the operation for `write`. Its TTL is the time that remains, rounded up to a second.
fn with_ttl(write: Write, now: u64) -> Json {
    let Write { mut operation, expires } = write;
    if let Some(expires) = expires {
        operation["ttl"] = json!(expires.saturating_sub(now).div_ceil(1_000).max(1));
    }
    operation
}

struct Importer<'a> {
    args: &'a ImportArgs,
    client: KvClient,
    mode: KvMode,
    /// Whether a key is deleted if its record is empty or has expired.
    deletes_expired: bool,
    batch: Vec<Pending>,
    batch_keys: BTreeSet<String>,
    batch_bytes: usize,
    totals: Totals,
}

impl Importer<'_> {
    /// Runs `operations`, which have different keys, and returns their results in order.
    async fn execute(&self, operations: &[Json]) -> anyhow::Result<Vec<OperationResult>> {
        let mut results: Vec<_> = operations.iter().map(|_| OperationResult::default()).collect();
        let mut open: Vec<_> = operations.iter().zip(&mut results).collect();
        for attempt in 1..=ATTEMPTS_MAX {
            let listed: Vec<&Json> = open.iter().map(|(operation, _)| *operation).collect();
            let body = Bytes::from(json!({ "operations": listed }).to_string());
            let response: BatchResponse =
                call_bucket(&self.client, &self.args.bucket, &[], body).await?;
            for ((_, slot), result) in open.iter_mut().zip(response.results) {
                **slot = result;
            }
            open.retain(|(_, result)| result.is_retryable());
            if open.is_empty() {
                break;
            }
            back_off(&self.client, attempt).await;
        }
        Ok(results)
    }

    /// Adapts the writes of `record` to the result of reading its key. Returns `false` if the key
    /// must remain unchanged.
    fn prepare(&self, record: &mut Pending, found: &OperationResult) -> anyhow::Result<bool> {
        let exists = match found.status {
            404 => false,
            // 413 means that the response had no room for the key's value.
            200 | 300 | 413 => true,
            _ => return Err(found.failure(record)),
        };
        let Some(Write { operation: first, .. }) = record.writes.last_mut() else {
            return Ok(false);
        };
        let is_put = first["op"] == "put";
        match (self.mode, &found.context) {
            _ if first["op"] == "delete" => return Ok(exists),
            _ if exists && !self.args.overwrite => return Ok(false),
            (KvMode::Strong, _) if !self.args.overwrite => first["if_none_match"] = json!("*"),
            (KvMode::Strong, _) if is_put => {}
            (KvMode::Siblings, Some(context)) if is_put => first["context"] = json!(context),
            _ if exists => {
                let operation = json!({ "op": "delete", "key": record.key });
                record.writes.push(Write { operation, expires: None });
            }
            _ => {}
        }
        Ok(true)
    }

    async fn write_batch(&mut self, batch: Vec<Pending>) -> anyhow::Result<()> {
        let reads: Vec<Json> =
            batch.iter().map(|it| json!({ "op": "get", "key": it.key })).collect();
        let mut open = Vec::new();
        for (mut record, found) in batch.into_iter().zip(self.execute(&reads).await?) {
            match self.prepare(&mut record, &found)? {
                true => open.push(record),
                false => self.totals.existing += 1,
            }
        }
        // After a failure, the other keys are still completed, so that a repeated import does not
        // skip a key that has only some of its siblings.
        let mut failure = None;
        while !open.is_empty() {
            let now = self.client.environment.clock.wall().0;
            let writes = open.iter_mut().filter_map(|record| record.writes.pop());
            let operations: Vec<Json> = writes.map(|write| with_ttl(write, now)).collect();
            let results = self.execute(&operations).await?;
            for (record, result) in std::mem::take(&mut open).into_iter().zip(results) {
                match result.status {
                    200..=300 if record.writes.is_empty() => self.totals.imported += 1,
                    200..=300 => open.push(record),
                    412 => self.totals.existing += 1,
                    _ => failure = failure.or_else(|| Some(result.failure(&record))),
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        (self.batch_keys, self.batch_bytes) = (BTreeSet::new(), 0);
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return Ok(()) };
        let (first, last) = (first.line, last.line);
        self.write_batch(batch)
            .await
            .with_context(|| format!("the import stopped in the batch of lines {first} to {last}"))
    }

    /// Parses a line, and returns its key and the writes that have not expired.
    fn parse(&self, line: &[u8]) -> Result<(String, Vec<Write>), String> {
        let record = Record::parse(line)?;
        let writes =
            if self.deletes_expired && record.is_empty() { Vec::new() } else { record.writes()? };
        let (mut writes, now) = (writes, self.client.environment.clock.wall().0);
        writes.retain(|write| write.expires.is_none_or(|expires| expires > now));
        if self.mode == KvMode::Strong && writes.len() > 1 {
            return Err(format!(
                "the key {:?} has {} siblings, but a strong bucket stores one value per key; merge \
                 them first, or import into a bucket that was created with --kv siblings",
                record.key,
                writes.len()
            ));
        }
        if writes.is_empty() && self.deletes_expired {
            let operation = json!({ "op": "delete", "key": record.key });
            writes.push(Write { operation, expires: None });
        }
        writes.reverse();
        Ok((record.key, writes))
    }

    async fn import(&mut self, mut lines: Lines<impl BufRead>) -> anyhow::Result<()> {
        while let Some(line) = lines.next_line().transpose() {
            let parsed = line.and_then(|line| Ok((line.len(), self.parse(&line)?)));
            let (bytes, (key, writes)) = match parsed {
                Ok(parsed) => parsed,
                Err(fault) => {
                    self.flush().await?;
                    bail!("line {}: {fault}; all earlier lines were processed", lines.number);
                }
            };
            if writes.is_empty() {
                self.totals.expired += 1;
                continue;
            }
            let is_full = self.batch.len() == BATCH_KEYS_MAX || self.batch_bytes > BATCH_BYTES;
            if is_full || self.batch_keys.contains(&key) {
                self.flush().await?;
            }
            self.batch_keys.insert(key.clone());
            self.batch_bytes += bytes;
            self.batch.push(Pending { line: lines.number, key, writes });
        }
        self.flush().await
    }
}

fn render(totals: &Totals) -> String {
    let mut text = format!("Imported {}.\n", counted(totals.imported, "key"));
    if totals.expired > 0 {
        text.push_str(&format!("Skipped {}.\n", counted(totals.expired, "expired key")));
    }
    if totals.existing > 0 {
        let existing = counted(totals.existing, "existing key");
        text.push_str(&format!("Left {existing} unchanged. To replace keys, add --overwrite.\n"));
    }
    text
}

async fn connect(args: &ImportArgs) -> anyhow::Result<Importer<'_>> {
    let client = KvClient::new(&args.client)?;
    let query = [("limit", "1".to_owned())];
    let BucketMode { kv } = call_bucket(&client, &args.bucket, &query, Bytes::new()).await?;
    Ok(Importer {
        args,
        client,
        mode: kv,
        deletes_expired: false,
        batch: Vec::new(),
        batch_keys: BTreeSet::new(),
        batch_bytes: 0,
        totals: Totals::default(),
    })
}

/// Gives each key in `source` the state of its record.
#[boxed]
pub(crate) async fn restore(
    mut source: RecordSource,
    bucket: &str,
    client: ClientArgs,
) -> anyhow::Result<()> {
    let args = ImportArgs { bucket: bucket.to_owned(), file: None, overwrite: true, client };
    let mut importer = Importer { deletes_expired: true, ..connect(&args).await? };
    while let Some(records) = source.next_records().await? {
        let mut lines = Vec::new();
        records.iter().try_for_each(|record| write_record(&mut lines, record))?;
        importer.import(Lines::new(lines.as_slice())).await?;
    }
    Ok(())
}

/// Runs `quorate kv import`.
#[boxed]
pub(super) async fn run(args: &ImportArgs, output: OutputFormat) -> anyhow::Result<Report> {
    let input: Box<dyn std::io::Read + Send> = match &args.file {
        Some(path) => {
            Box::new(File::open(path).with_context(|| format!("cannot read '{}'", path.display()))?)
        }
        None => Box::new(std::io::stdin()),
    };
    let mut importer = connect(args).await?;
    importer.import(Lines::new(BufReader::new(input))).await?;
    let exit = if importer.totals.existing > 0 { Exit::Warn } else { Exit::Ok };
    Ok(Report::formatted(output, &importer.totals, render)?.exit(exit))
}
