//! The `quorate check` command, which tests the guarantees of any vendor's S3 endpoints.
//!
//! # Invariants
//! 1. A check passes only if it could have exposed a violation. If a lost response leaves the
//!    result open, the verdict is "unclear", never "holds".
//! 2. A write is retried only if it certainly had no effect, because a retried conditional write
//!    can fail against its own first attempt.
//! 3. An endpoint that does not respond is reported, and it is skipped as long as other endpoints
//!    respond.
//! 4. A check deletes the objects that it wrote when it finishes.

mod client;
mod finding;
mod races;
mod rules;

#[cfg(test)]
mod tests;

use std::io::Write;

use clap::{Args, Subcommand};
use serde::Serialize;

use quorate_base::env::{Entropy, OsEntropy};
use quorate_base::types::{SortedMap, with_causes};
use quorate_macros::boxed;
use quorate_store::raise_descriptor_limit;

use super::OutputFormat;
use super::report::{Exit, Report};
use super::signing::SigningArgs;
use super::table::Table;
use super::value_parsers;

use client::CheckClient;
use finding::{Finding, Verdict};

#[derive(Subcommand, Debug)]
pub(super) enum CheckCommand {
    /// Test whether conditional writes (If-None-Match, If-Match) are atomic across all endpoints
    S3Cas(CasArgs),
}

#[derive(Args, Debug)]
pub(super) struct CasArgs {
    /// S3 endpoint URLs of one store; requests are spread round-robin, so concurrent writes use all
    /// of them
    #[arg(value_name = "ENDPOINT", env = "AWS_ENDPOINT_URL", value_parser = value_parsers::text, required = true)]
    endpoints: Vec<String>,
    /// Existing bucket to use, which is kept afterwards [default: create and delete a temporary
    /// bucket]
    #[arg(long)]
    bucket: Option<String>,
    /// Number of keys in the concurrent creation test, and of increments in the counter test
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    keys: u32,
    /// Number of concurrent clients; the counter test uses at most 32
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(2..=1_024))]
    clients: u32,
    #[command(flatten)]
    signing: SigningArgs,
}

/// Output of `quorate check s3-cas`.
#[derive(Debug, Serialize)]
struct CasReport {
    endpoints: Vec<String>,
    bucket: String,
    /// Whether locks and commit protocols can safely be built on these endpoints.
    reliable: bool,
    /// Endpoints that were temporarily skipped because they did not respond, each with its first
    /// error.
    silent: SortedMap<String, String>,
    checks: Vec<Finding>,
}

/// Runs `quorate check`.
#[boxed]
pub(super) async fn run(command: CheckCommand, output: OutputFormat) -> anyhow::Result<Report> {
    let CheckCommand::S3Cas(args) = command;
    // Each client needs its own connection.
    raise_descriptor_limit();
    let nonce = format!("{:016x}", OsEntropy::new().next_u64());
    let is_temporary_bucket = args.bucket.is_none();
    let bucket = args.bucket.clone().unwrap_or_else(|| format!("quorate-check-{nonce}"));
    let client = CheckClient::new(&args.endpoints, &bucket, &nonce, &args.signing)?;
    if is_temporary_bucket {
        client.create_bucket(&args.signing.region).await?;
    }
    let checks = run_checks(&client, &args).await;
    let mut cleaned = client.remove_objects().await;
    if is_temporary_bucket && cleaned.is_ok() {
        cleaned = client.remove_bucket().await;
    }
    if let Err(error) = cleaned {
        let note = format!(
            "warning: cannot clean up bucket '{bucket}': {}\n",
            with_causes(error.as_ref())
        );
        drop(std::io::stderr().write_all(note.as_bytes()));
    }
    let reliable = checks.iter().all(Finding::is_acceptable);
    let exit = if reliable { Exit::Ok } else { Exit::Failed };
    let silent = client.failed_endpoints();
    let report = CasReport { endpoints: args.endpoints, bucket, reliable, silent, checks };
    Ok(Report::formatted(output, &report, render)?.exit(exit))
}

async fn run_checks(client: &CheckClient, args: &CasArgs) -> Vec<Finding> {
    let mut findings = rules::check_all(client).await;
    // The concurrency checks send many requests, so they are skipped if the store rejects or
    // ignores the most basic condition.
    if findings.first().is_some_and(|first| first.verdict == Verdict::Holds) {
        findings.push(races::check_concurrent_creates(client, args.keys, args.clients).await);
        findings.push(races::check_concurrent_increments(client, args.keys, args.clients).await);
    }
    findings
}

fn render(report: &CasReport) -> String {
    let mut table = Table::new(&["Verdict", "Check", "Observed"]);
    for Finding { name, verdict, seen, .. } in &report.checks {
        table.row([verdict.text().to_owned(), (*name).to_owned(), seen.clone()]);
    }
    let conclusion = match report.reliable {
        true => "Conditional writes are reliable: no check found a violation.",
        false => {
            "Do NOT build locks or commit protocols on the conditional writes of these endpoints."
        }
    };
    let skipped_line = |(endpoint, cause): (&String, &String)| {
        format!("{endpoint} was skipped at times because it did not respond: {cause}\n")
    };
    let silent: String = report.silent.iter().map(skipped_line).collect();
    format!("{}\n{silent}{conclusion}\n", table.render())
}
