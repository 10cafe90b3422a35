//! The `quorate encryption` command, which configures encryption at rest and manages its keys.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use serde::Serialize;

use quorate_admin::admin_api::{
    AdminError, EncryptionChange, EncryptionReport, ErrorKind, KeyUsage, KeyUsageQuery,
    KeyUsageReport, RetireRequest, RewrapRequest, endpoints,
};
use quorate_base::types::{SortedMap, counted};
use quorate_catalog::{Dependents, KeyGeneration, KeySource};
use quorate_macros::boxed;
use quorate_registry::KeyName;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::{Table, format_time};
use super::terminal::escape;

/// Timeout for a full usage count. A count reads every record on every node, and `retire` counts
/// twice.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);
/// Time limit, in seconds, for the usage count of `list` without `--full`.
const QUICK_COUNT_SECONDS: u32 = 5;
/// Maximum number of rewrap passes over one bucket. Each pass verifies the previous pass.
const MAX_PASSES: usize = 5;
/// Maximum number of failures listed in table output.
const MAX_FAILURES_SHOWN: usize = 20;

#[derive(Subcommand, Debug)]
pub(super) enum EncryptionCommand {
    /// List key generations and count the records that depend on each one
    List {
        /// Count all records instead of stopping after 5 seconds, and show counts per bucket (exit
        /// code 3 if the count is incomplete)
        #[arg(long)]
        full: bool,
    },
    /// Encrypt all new objects and values, at all sites, even if the client does not request it
    On,
    /// Encrypt new data only if the request or the bucket's settings require it
    Off,
    /// Create a named key that clients can select with SSE-KMS (aws:kms)
    Create {
        /// Name of the new key
        name: KeyName,
    },
    /// Create a new generation of a key; existing objects keep their generation until rewrapped
    Rotate {
        /// Name of the key
        #[arg(default_value = "default")]
        name: KeyName,
    },
    /// Rewrap the data keys of objects, versions, open uploads and values with the current key
    /// generation
    Rewrap {
        /// Rewrap only this bucket [default: all buckets]
        #[arg(long)]
        bucket: Option<String>,
    },
    /// Permanently delete a key generation; fails if any record still depends on it
    Retire {
        /// Name of the key
        name: KeyName,
        /// Number of the generation to delete
        generation: u32,
        /// Delete the generation even if records depend on it or the count is incomplete; those
        /// records become permanently unreadable
        #[arg(long)]
        lose_what_it_opens: bool,
    },
}

/// Totals of a rewrap.
#[derive(Debug, Default, Serialize)]
struct RewrapTotals {
    seen: u64,
    rewrapped: u64,
    left: BTreeSet<String>,
}

/// The output of `list`.
#[derive(Serialize)]
struct KeyListing {
    #[serde(flatten)]
    encryption: EncryptionReport,
    usage: KeyUsageReport,
}

/// Runs `quorate encryption`.
#[boxed]
pub(super) async fn run(
    admin: AdminClient,
    command: EncryptionCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let change = match command {
        EncryptionCommand::List { full } => {
            return list(admin, full.then_some(FullCount), output).await;
        }
        EncryptionCommand::Rewrap { bucket } => {
            let total = rewrap(&admin, bucket).await?;
            let exit = if total.left.is_empty() { Exit::Ok } else { Exit::Failed };
            return Ok(Report::formatted(output, &total, render_total)?.exit(exit));
        }
        EncryptionCommand::Retire { name, generation, lose_what_it_opens } => {
            let request = RetireRequest { name, generation, force: lose_what_it_opens };
            let admin = admin.with_timeout(COUNT_TIMEOUT);
            let report = admin.call(endpoints::RETIRE, [], &request).await?;
            return Report::formatted(output, &report, |report| {
                render_retired(&request, &report.lost)
            });
        }
        EncryptionCommand::On => EncryptionChange::EncryptAll(true),
        EncryptionCommand::Off => EncryptionChange::EncryptAll(false),
        EncryptionCommand::Create { name } => EncryptionChange::Create { name },
        EncryptionCommand::Rotate { name } => EncryptionChange::Rotate { name },
    };
    let report = admin.call(endpoints::CHANGE_ENCRYPTION, [], &change).await?;
    Report::formatted(output, &report, render)
}

/// Marker that is present if `list` was run with `--full`.
#[derive(Clone, Copy)]
struct FullCount;

async fn list(
    admin: AdminClient,
    full: Option<FullCount>,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let encryption = admin.get(endpoints::ENCRYPTION).await?;
    let usage = match full {
        Some(FullCount) => {
            let query = KeyUsageQuery { seconds: None };
            admin.with_timeout(COUNT_TIMEOUT).call(endpoints::KEY_USAGE, [], &query).await?
        }
        // The keys are still listed if the count fails.
        None => {
            let query = KeyUsageQuery { seconds: Some(QUICK_COUNT_SECONDS) };
            match admin.call(endpoints::KEY_USAGE, [], &query).await {
                Ok(usage) => usage,
                Err(error) => KeyUsageReport { in_use: Vec::new(), gaps: vec![error.to_string()] },
            }
        }
    };
    // A script that relies on a full count must be able to detect an incomplete count.
    let exit = if full.is_some() && !usage.gaps.is_empty() { Exit::Warn } else { Exit::Ok };
    let report = Report::formatted(output, &KeyListing { encryption, usage }, |listing| {
        render_listing(listing, full)
    })?;
    Ok(report.exit(exit))
}

async fn rewrap(admin: &AdminClient, bucket: Option<String>) -> anyhow::Result<RewrapTotals> {
    let is_for_all = bucket.is_none();
    let is_deleted = |error: &anyhow::Error| {
        error.downcast_ref::<AdminError>().is_some_and(|error| error.code == ErrorKind::NotFound)
    };
    let buckets = match bucket {
        Some(bucket) => vec![bucket],
        None => {
            let all = admin.get(endpoints::LIST_BUCKETS).await?;
            all.into_iter().map(|summary| summary.bucket.name).collect()
        }
    };
    let mut total = RewrapTotals::default();
    for bucket in buckets {
        let mut pass = RewrapTotals::default();
        for _ in 0..MAX_PASSES {
            pass = match rewrap_pass(admin, &bucket).await {
                Err(error) if is_for_all && is_deleted(&error) => RewrapTotals::default(),
                pass => pass?,
            };
            total.rewrapped += pass.rewrapped;
            if pass.rewrapped == 0 {
                break;
            }
        }
        if pass.rewrapped > 0 {
            pass.left
                .insert(format!("{bucket}/*: clients kept changing records during the rewrap"));
        }
        total.seen += pass.seen;
        total.left.append(&mut pass.left);
    }
    Ok(total)
}

async fn rewrap_pass(admin: &AdminClient, bucket: &str) -> anyhow::Result<RewrapTotals> {
    let (mut pass, mut after) = (RewrapTotals::default(), None);
    loop {
        let request = RewrapRequest { bucket: bucket.to_owned(), after };
        let page = admin.call_verbatim(endpoints::REWRAP, [], &request).await?;
        pass.seen += page.seen;
        pass.rewrapped += page.rewrapped;
        pass.left.extend(page.left.into_iter().map(|left| format!("{bucket}/{left}")));
        if page.next.is_none() {
            return Ok(pass);
        }
        after = page.next;
    }
}

fn indented(lines: impl Iterator<Item = impl AsRef<str>>) -> String {
    lines.map(|line| format!("  {}\n", escape(line.as_ref()))).collect()
}

fn render_total(total: &RewrapTotals) -> String {
    let RewrapTotals { seen, rewrapped, left } = total;
    let mut text = format!("Checked {} and rewrapped {rewrapped}.\n", counted(*seen, "record"));
    if left.is_empty() {
        return text + "Every checked record uses the current generation of its key.\n";
    }
    text.push_str("The rewrap is incomplete:\n");
    text.push_str(&indented(left.iter().take(MAX_FAILURES_SHOWN)));
    if left.len() > MAX_FAILURES_SHOWN {
        text.push_str(&format!(
            "  and {} more (use -o json to list all)\n",
            left.len() - MAX_FAILURES_SHOWN
        ));
    }
    text + "Next: fix these problems and run 'quorate encryption rewrap' again\n"
}

fn render_retired(request: &RetireRequest, lost: &KeyUsageReport) -> String {
    let mut text =
        format!("Retired generation {} of key '{}'.\n", request.generation, request.name);
    if !lost.in_use.is_empty() {
        text.push_str("These records can no longer be decrypted:\n");
        text.push_str(&indented(lost.in_use.iter().map(KeyUsage::summary)));
    } else if lost.gaps.is_empty() {
        text.push_str("No record depended on it.\n");
    }
    text + &render_gaps(lost)
}

fn render_gaps(usage: &KeyUsageReport) -> String {
    match usage.gaps.is_empty() {
        true => String::new(),
        false => format!("The count is incomplete:\n{}", indented(usage.gaps.iter())),
    }
}

fn render_mode(report: &EncryptionReport) -> String {
    let mut text = match report.encrypts_all {
        true => "All new objects and values are encrypted.\n".to_owned(),
        false => {
            "New objects are encrypted only if the request or the bucket's settings require it.\n"
                .to_owned()
        }
    };
    if report.keys.is_empty() {
        text.push_str(
            "The cluster has no encryption key yet. A key is created when the first object needs \
             one.\n",
        );
    }
    text
}

fn render(report: &EncryptionReport) -> String {
    let mut text = render_mode(report);
    if report.keys.is_empty() {
        return text;
    }
    let mut table = Table::new(&["Key", ">Generation", "Created", "Current"]);
    for key in &report.keys {
        let newest = if key.is_newest { "yes" } else { "no" };
        table.row([
            key.name.to_string(),
            key.generation.to_string(),
            format_time(key.created_unix_ms),
            newest.to_owned(),
        ]);
    }
    text.push_str(&format!("\n{}", table.render()));
    text
}

/// One row of the key listing.
struct GenerationRow {
    created: String,
    state: &'static str,
    dependents: Dependents,
}

/// Returns a row for each of the cluster's key generations, and for every other generation that
/// records depend on.
fn generation_rows(
    KeyListing { encryption, usage }: &KeyListing,
) -> SortedMap<KeyGeneration, GenerationRow> {
    let mut rows = SortedMap::new();
    for key in &encryption.keys {
        let state = if key.is_newest { "current" } else { "old" };
        let row = GenerationRow {
            created: format_time(key.created_unix_ms),
            state,
            dependents: <_>::default(),
        };
        rows.insert(KeyGeneration::of_cluster(key.name.clone(), key.generation), row);
    }
    for used in &usage.in_use {
        let state = match used.key.source {
            KeySource::Cluster => "UNREADABLE",
            KeySource::Vault => "in Vault",
        };
        let unlisted = GenerationRow { created: "-".to_owned(), state, dependents: <_>::default() };
        let row = rows.entry(used.key.clone()).or_insert(unlisted);
        row.dependents = row.dependents.summed_with(used.dependents);
    }
    rows
}

fn render_listing(listing: &KeyListing, full: Option<FullCount>) -> String {
    let (rows, usage) = (generation_rows(listing), &listing.usage);
    let mut text = render_mode(&listing.encryption);
    let mut table = Table::new(&[
        "Key",
        ">Generation",
        "Created",
        "State",
        ">Objects",
        ">Versions",
        ">Uploads",
        ">Values",
    ]);
    let lower_bound_mark = if usage.gaps.is_empty() { "" } else { "+" };
    for (key, GenerationRow { created, state, dependents }) in &rows {
        let Dependents { objects, versions, uploads, values } = dependents;
        let counts =
            [objects, versions, uploads, values].map(|count| format!("{count}{lower_bound_mark}"));
        let cells = [
            key.name.to_string(),
            key.generation.to_string(),
            created.clone(),
            (*state).to_owned(),
        ];
        table.row(cells.into_iter().chain(counts));
    }
    if !rows.is_empty() {
        text.push_str(&format!("\n{}", table.render()));
    }
    if full.is_some() && !usage.in_use.is_empty() {
        let buckets = usage.in_use.iter().map(|used| format!("{} in {}", used.key, used.summary()));
        text.push_str(&format!("\nBy bucket:\n{}", indented(buckets)));
    }
    text.push_str(&render_gaps(usage));
    let old = || rows.iter().filter(|(_, row)| row.state == "old");
    if old().any(|(_, row)| row.dependents != Dependents::default()) {
        text.push_str("Next: quorate encryption rewrap\n");
    } else if let Some((key, _)) = old().next().filter(|_| usage.gaps.is_empty()) {
        text.push_str(&format!(
            "Next: quorate encryption retire {} {}\n",
            key.name, key.generation
        ));
    }
    text
}
