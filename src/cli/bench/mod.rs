//! The `quorate bench` command, which generates load on any S3 endpoint or on the key-value API,
//! verifies every byte that it reads, and measures performance.
//!
//! # Invariants
//! 1. An object's content is derived from its key, so a read can be verified without a record of
//!    the write.
//! 2. The client runs on one thread and reuses its connections. Its CPU time is reported separately
//!    from the servers' CPU time.
//! 3. Failed requests are counted by kind and are excluded from the latencies.
//!
//! The sustained workload has its own rules for content and failures, which `sustained.rs` lists.

mod client;
mod content;
mod kv;
mod load;
mod report;
mod stats;
mod sustained;
mod usage;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, ValueEnum};
use serde::Serialize;

use quorate_base::env::{OsClock, TokioTasks};
use quorate_base::types::{ByteCount, parse_duration};
use quorate_macros::boxed;

use super::OutputFormat;
use super::bucket::KvModeArg;
use super::report::{Exit, Report};
use super::signing::SigningArgs;
use super::value_parsers;

use client::BenchClient;
use load::{LoadGenerator, RunResults};
use report::BenchReport;
use sustained::Phase;
use usage::Usage;

/// Default number of keys for workloads that need existing objects.
const DEFAULT_KEYS: u64 = 1_000;

#[derive(Args, Debug)]
pub(super) struct BenchArgs {
    /// Workload to run
    #[arg(value_enum)]
    operation: Operation,
    /// API to send the requests to
    #[arg(long, value_enum, default_value = "s3")]
    api: Api,
    /// Key-value mode of the bucket, for --api kv [default: strong]
    #[arg(long, value_enum, value_name = "MODE")]
    kv: Option<KvModeArg>,
    /// URL of that API; repeat the flag to spread requests round-robin across several endpoints
    #[arg(
        long = "endpoint",
        env = "AWS_ENDPOINT_URL",
        value_parser = value_parsers::text,
        value_name = "URL",
        required = true
    )]
    endpoints: Vec<String>,
    /// Bucket to use; created if it does not exist
    #[arg(long)]
    bucket: String,
    /// Size of each object, such as 4KiB or 64MiB; in the sustained workload, 28% of the objects are
    /// 16 times as large, and 2% are 256 times as large
    #[arg(long, default_value = "4KiB")]
    size: ByteCount,
    /// Number of concurrent requests
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    concurrency: u32,
    /// Duration of the measurement, such as 10s or 5m
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// Prefix of the object keys
    #[arg(long, default_value = "bench/")]
    prefix: String,
    /// Number of distinct keys; the put workload cycles through them, while the create and delete
    /// workloads stop after the last key [default: unlimited for put and create, otherwise 1000]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    keys: Option<u64>,
    /// Percentage of requests that are reads in the mixed workload
    #[arg(long, default_value_t = 70, value_parser = clap::value_parser!(u8).range(0..=100))]
    reads: u8,
    /// Skip writing the initial objects, because an earlier run with the same prefix and size left
    /// them in place
    #[arg(long)]
    skip_fill: bool,
    /// Send one request for each key, in order, and stop after the last key or the duration; with
    /// the get workload, this measures first reads
    #[arg(long)]
    once: bool,
    /// Maximum number of requests per second, for the sustained and verify workloads [default:
    /// unlimited]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// File in which the sustained workload records its objects when it ends; the verify workload
    /// and --skip-fill read the file
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Process ID of a local server; its CPU time and memory are reported, summed over all given
    /// processes
    #[arg(long = "pid", value_name = "PID", num_args = 1..)]
    pids: Vec<u32>,
    #[command(flatten)]
    signing: SigningArgs,
}

/// The API that a benchmark uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Api {
    /// The S3 API of any store
    S3,
    /// Quorate's key-value API
    Kv,
}

/// Benchmark workload, or the type of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Operation {
    /// Write objects
    Put,
    /// Write objects only if they do not exist (If-None-Match: *)
    Create,
    /// Overwrite objects only if they are unchanged (If-Match with their ETag, or a key-value
    /// compare-and-swap); also called cas
    #[value(alias = "cas")]
    Replace,
    /// Read objects
    Get,
    /// Read and write objects in the ratio set by --reads
    Mixed,
    /// List pages of 1000 keys
    List,
    /// Delete each object once
    Delete,
    /// Read, overwrite, list, delete and create objects with hash-like keys, while the amount of
    /// live data stays constant
    Sustained,
    /// Read and verify every object that the sustained workload recorded in --state
    Verify,
}

impl Operation {
    /// Returns whether the workload needs existing objects.
    const fn needs_objects(self) -> bool {
        !matches!(self, Self::Put | Self::Create)
    }
}

/// Runs `quorate bench`.
#[boxed]
pub(super) async fn run(args: BenchArgs, output: OutputFormat) -> anyhow::Result<Report> {
    let clock = Arc::new(OsClock::new());
    let bucket = (args.api, args.bucket.as_str());
    let client = Arc::new(BenchClient::new(&args.endpoints, bucket, &args.signing, clock.clone())?);
    let is_sustained = matches!(args.operation, Operation::Sustained | Operation::Verify);
    if is_sustained && args.api == Api::Kv {
        bail!("the sustained and verify workloads require --api s3");
    }
    if !is_sustained && (args.rate.is_some() || args.state.is_some()) {
        bail!("--rate and --state require the sustained or verify workload");
    }
    let is_swap = args.api == Api::Kv && args.operation == Operation::Replace;
    if is_swap && args.keys.unwrap_or(DEFAULT_KEYS) < u64::from(args.concurrency) {
        bail!("--keys must be at least --concurrency, because each worker swaps its own keys");
    }
    match (args.api, args.kv) {
        (Api::S3, Some(_)) => bail!("--kv requires --api kv"),
        (Api::S3, None) => client.ensure_bucket().await?,
        (Api::Kv, mode) => client.ensure_kv_bucket(mode.unwrap_or(KvModeArg::Strong)).await?,
    }
    if is_sustained {
        return run_sustained(&client, &clock, &args, output).await;
    }
    let load = Arc::new(LoadGenerator::new(client, clock, &args));
    let tasks = TokioTasks::current();
    if args.operation.needs_objects() && !args.skip_fill {
        load.fill(&tasks).await?;
    }
    if is_swap {
        load.read_contexts(&tasks).await?;
    }
    let before = Usage::for_pids(&args.pids)?;
    let own_before = Usage::for_current_process()?;
    let results = load.measure(&tasks).await;
    let servers = Usage::for_pids(&args.pids)?.since(&before);
    let client = Usage::for_current_process()?.since(&own_before);
    summarize(&args, results, client, servers, output)
}

async fn run_sustained(
    client: &BenchClient,
    clock: &OsClock,
    args: &BenchArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let mut population = Phase::new(client, clock, args).prepare().await?;
    let before = Usage::for_pids(&args.pids)?;
    let own_before = Usage::for_current_process()?;
    let results = Phase::new(client, clock, args).measure(&mut population).await?;
    if let (Operation::Sustained, Some(path)) = (args.operation, &args.state) {
        population.save(path)?;
    }
    let servers = Usage::for_pids(&args.pids)?.since(&before);
    let own = Usage::for_current_process()?.since(&own_before);
    summarize(args, results, own, servers, output)
}

fn summarize(
    args: &BenchArgs,
    results: RunResults,
    client: Usage,
    servers: Usage,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let exit = match results.corruptions.is_empty() && results.operations() > 0 {
        true => Exit::Ok,
        false => Exit::Failed,
    };
    let report = BenchReport::new(args, results, client, servers);
    Ok(Report::formatted(output, &report, BenchReport::render)?.exit(exit))
}
