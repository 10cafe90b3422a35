//! The `quorate salvage` commands: their arguments, their output and their exit codes.
//!
//! The exit code is 0 only if every item is verified and no key can be missing.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};

use quorate_base::types::{ByteCount, counted};
use quorate_node::config::Config;
use quorate_salvage::{
    EXAMPLES_MAX, Inputs, Item, Job, KeyFiles, Keys, Kind, Ledger, Output, Progress, REPORT_FILE,
    Selection, Status, Summary,
};
use quorate_supervisor::{expand, relevant_variables};
use quorate_values::{KvData, KvItem};

use super::kv::records::{MergedType, Record as Line, Sibling};
use super::report::{Exit, Report};
use super::table::format_time;
use super::terminal::{StandardOutput, escape, escape_json, escape_lines};
use super::{OutputFormat, value_parsers};

#[derive(Subcommand, Debug)]
pub(super) enum SalvageCommand {
    /// Read and check everything, and print one line for each object, version and entry
    ///
    /// The exit code is 3 if an item is uncertain or keys may be missing, and 4 if an item is lost.
    List {
        #[command(flatten)]
        args: SalvageArgs,
        /// Directory for a temporary index [default: TMPDIR or /tmp]
        #[arg(long, value_name = "DIR")]
        scratch: Option<PathBuf>,
    },
    /// Write the objects, versions and entries to a directory, with a report of their metadata
    ///
    /// The exit code is 3 if an item is uncertain or keys may be missing, and 4 if an item is lost.
    Export {
        #[command(flatten)]
        args: SalvageArgs,
        /// New or empty directory that receives the decrypted data
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
    },
}

#[derive(Args, Debug)]
pub(super) struct SalvageArgs {
    /// Data directories, disks and metadata backups of one cluster, such as /mnt/d{1...4}
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<String>,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    keys: KeyArgs,
    /// Also read stored data that no readable metadata refers to, which includes deleted data
    #[arg(long)]
    unreferenced: bool,
}

#[derive(Args, Debug)]
struct SelectionArgs {
    /// Read only this bucket [default: all buckets]
    #[arg(long, value_name = "NAME")]
    bucket: Option<String>,
    /// Read only keys that start with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
}

#[derive(Args, Debug)]
struct KeyArgs {
    /// Configuration file from which to take the cluster secrets and the Vault settings
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", value_parser = value_parsers::path)]
    config: Option<PathBuf>,
    /// File with a current or former cluster secret; can be repeated [default: the secrets in the
    /// directories, the configuration and QUORATE_CLUSTER__SECRET]
    #[arg(long, value_name = "FILE")]
    secret_file: Vec<PathBuf>,
    /// File with one SSE-C key of 32 bytes, or with one Base64 key on each line; can be repeated
    #[arg(long, value_name = "FILE")]
    customer_key_file: Vec<PathBuf>,
}

/// Runs `quorate salvage`. It blocks, and must not run on an async runtime.
pub(super) fn run(command: &SalvageCommand, format: OutputFormat) -> anyhow::Result<Report> {
    quorate_store::raise_descriptor_limit();
    let (SalvageCommand::List { args, .. } | SalvageCommand::Export { args, .. }) = command;
    let mut ledger = Ledger::new(Box::new(Printer { items: Box::new(StandardOutput), format }));
    let inputs = find_inputs(&args.directories, &mut ledger)?;
    let KeyArgs { config, secret_file, customer_key_file } = &args.keys;
    let config = Config::load(config.as_deref(), relevant_variables(std::env::vars_os())?)?;
    let files = KeyFiles { secrets: secret_file, customer_keys: customer_key_file };
    let keys = Keys::new(&config, &files, &inputs, &mut ledger)?;
    let SelectionArgs { bucket, prefix } = &args.selection;
    let selection = Selection { bucket: bucket.clone(), prefix: prefix.clone() };
    let job = Job { inputs: &inputs, selection, unreferenced: args.unreferenced, keys, ledger };
    match command {
        SalvageCommand::List { scratch, .. } => {
            let summary = job.list(&scratch.clone().unwrap_or_else(std::env::temp_dir))?;
            drop(write!(io::stderr(), "{}", escape_lines(&render_summary(&summary))));
            Ok(Report::text("").exit(exit_of(&summary)))
        }
        SalvageCommand::Export { to, .. } => {
            let (summary, to) = job.export(to)?;
            let report = to.join(REPORT_FILE);
            let render = |it: &Summary| {
                format!("{}Every item is listed in {}.\n", render_summary(it), report.display())
            };
            Ok(Report::formatted(format, &summary, render)?.exit(exit_of(&summary)))
        }
    }
}

fn find_inputs(patterns: &[String], ledger: &mut Ledger) -> anyhow::Result<Inputs> {
    let mut inputs = Inputs::default();
    for pattern in patterns {
        for directory in expand(pattern)? {
            inputs.include(Path::new(&directory), ledger)?;
        }
    }
    ensure!(
        !inputs.is_empty(),
        "found no metadata and no segments in {}; name the data directories and disks of the nodes",
        patterns.join(", ")
    );
    Ok(inputs)
}

/// The output of a run: one line for each item, and the progress on stderr.
struct Printer {
    items: Box<dyn Write>,
    format: OutputFormat,
}

/// Writes a line to stderr. A closed terminal must not end an export.
fn show(line: &str) {
    drop(writeln!(io::stderr(), "{}", escape(line)));
}

impl Output for Printer {
    fn warn(&mut self, warning: &str) {
        show(&format!("warning: {warning}"));
    }

    fn begin(&mut self, phase: &str) {
        show(&format!("{phase}..."));
    }

    fn show_progress(&mut self, Progress { phase, done, total }: Progress, summary: &Summary) {
        let total = total.map(|total| format!(" of {total}")).unwrap_or_default();
        let (size, lost) = (ByteCount(summary.bytes), summary.lost);
        show(&format!("{phase}: {done}{total} ({size} recovered, {lost} lost)"));
    }

    fn write_items_to(&mut self, file: File) {
        *self = Self { items: Box::new(BufWriter::new(file)), format: OutputFormat::Json };
    }

    fn write_item(&mut self, item: &Item) -> io::Result<()> {
        let line = match self.format {
            OutputFormat::Table => render_item(item),
            OutputFormat::Json => escape_json(&serde_json::to_string(item)?),
        };
        writeln!(self.items, "{line}")
    }

    fn flush(&mut self) -> io::Result<()> {
        self.items.flush()
    }

    fn entry_line(&self, key: &str, values: &[KvItem]) -> serde_json::Result<String> {
        line_of(key.to_owned(), values)
    }
}

fn merged_type(item: &KvItem) -> Option<MergedType> {
    item.data.as_ref().map(|data| match data {
        KvData::Counter(_) => MergedType::Counter,
        KvData::Set(_) => MergedType::Set,
    })
}

/// Formats an entry for `quorate kv import`.
fn line_of(key: String, items: &[KvItem]) -> serde_json::Result<String> {
    let sibling = |item: &KvItem| Sibling {
        value: STANDARD.encode(&item.read.value),
        content_type: item.content_type.clone(),
        expires: item.expires.map(|time| time.0),
        merged_type: merged_type(item),
    };
    let mut line = Line { key, values: Vec::new(), merged_type: None, value: None, expires: None };
    match items {
        [item] if item.data.is_some() => {
            (line.merged_type, line.expires) = (merged_type(item), item.expires.map(|time| time.0));
            line.value = Some(serde_json::from_slice(&item.read.value)?);
        }
        _ => line.values = items.iter().map(sibling).collect(),
    }
    Ok(serde_json::to_string(&line)? + "\n")
}

fn name_and_reason(item: &Item) -> String {
    let version = item.version.as_ref().map(|id| format!(" (version {id})")).unwrap_or_default();
    let reason = item.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    escape(&format!("{}/{}{version}{reason}", item.bucket, item.key))
}

fn render_item(item: &Item) -> String {
    let status = match item.status {
        Status::Verified => "verified",
        Status::Uncertain => "uncertain",
        Status::Lost => "lost",
    };
    let kind = match item.kind {
        Kind::Object if item.current => "object",
        Kind::Object => "noncurrent",
        Kind::DeleteMarker => "delete marker",
        Kind::Entry => "entry",
        Kind::Unreferenced => "unreferenced",
    };
    let (size, time) = (ByteCount(item.size), format_time(item.modified));
    format!("{status:<9}  {kind:<13}  {size:>10}  {time}  {}", name_and_reason(item))
}

fn exit_of(summary: &Summary) -> Exit {
    match (summary.lost, summary.uncertain) {
        (0, 0) if summary.incomplete.is_empty() => Exit::Ok,
        (0, _) => Exit::Warn,
        _ => Exit::Critical,
    }
}

fn render_summary(summary: &Summary) -> String {
    let Summary { verified, uncertain, lost, .. } = summary;
    let size = ByteCount(summary.bytes);
    let mut lines =
        vec![format!("Read {size}: {verified} verified, {uncertain} uncertain, {lost} lost.")];
    lines.extend(summary.first_losses.iter().map(|it| format!("Lost: {}", name_and_reason(it))));
    let reasons = summary.incomplete.iter().take(EXAMPLES_MAX);
    lines.extend(reasons.map(|it| format!("Keys may be missing: {it}.")));
    if summary.renamed > 0 {
        lines.push(format!(
            "{} cannot be used as a path; see the directory renamed/.",
            counted(summary.renamed, "key")
        ));
    }
    if exit_of(summary) != Exit::Ok {
        lines.push("Keep the inputs, and name any further disks and metadata backups.".to_owned());
    }
    if !summary.incomplete.is_empty() {
        lines.push("The flag --unreferenced reads data whose metadata is lost.".to_owned());
    }
    lines.join("\n") + "\n"
}
