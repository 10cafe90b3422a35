//! Commands for recorded histories. They check a history, render a report, or export the history to
//! other checkers.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

use crate::checker::progress::faults;
use crate::checker::suite::{self, Guarantee, Requirements, UnknownName, Workload};
use crate::checker::{Finding, Verdict};
use crate::export::{edn::edn, porcupine::logs};
use crate::history::{Entry, FINAL_READS, NEMESIS, parse};
use crate::report::page::page;
use crate::report::text::text;
use crate::report::{Report, write};

/// Assumed clock skew under clock faults. A node stops assigning timestamps once it detects a large
/// offset, and this bound includes the detection delay.
const SKEW_UNDER_CLOCK_FAULTS: Duration = Duration::from_secs(10);

/// Exit codes: the history is valid, it has a violation, or the result is unknown.
const EXIT_VALID: u8 = 0;
const EXIT_VIOLATED: u8 = 1;
const EXIT_UNKNOWN: u8 = 2;

/// Commands that operate on a recorded history.
#[derive(clap::Subcommand)]
pub enum InspectCommand {
    /// Check a history; exit with 0 if it is valid, 1 if it has a violation, or 2 if the result is
    /// unknown.
    Check(CheckArgs),
    /// Print a report on a history and optionally write it as HTML; exit codes are the same as for
    /// `check`.
    Report {
        /// The history and the checker options.
        #[command(flatten)]
        subject: CheckArgs,
        /// Write an HTML report to this file.
        #[arg(long)]
        html: Option<PathBuf>,
    },
    /// Export a history in the formats of other checkers.
    #[command(group(clap::ArgGroup::new("form").required(true).multiple(true)))]
    Export {
        /// Path of the history file (JSON lines).
        file: PathBuf,
        /// Write Jepsen operation maps in EDN, for Knossos, to this file.
        #[arg(long, group = "form")]
        edn: Option<PathBuf>,
        /// Write one Porcupine log per key to this directory.
        #[arg(long, group = "form")]
        porcupine: Option<PathBuf>,
    },
}

/// A history file and the guarantees to check.
#[derive(clap::Args)]
pub struct CheckArgs {
    /// Path of the history file (JSON lines).
    file: PathBuf,
    /// Workload of the history: register, cas-register, creators, delete-recreate, lww, list,
    /// multipart, set, siblings, kv-register, counter or versions (default: inferred from the
    /// history).
    #[arg(long)]
    workload: Option<NamedWorkload>,
    /// Consistency guarantee to check: strong, strict or eventual (default: eventual for lww;
    /// otherwise the weakest level in the history, or strict if it has none).
    #[arg(long)]
    promise: Option<Guarantee>,
    /// Maximum clock skew between nodes in milliseconds (default: 20, or 10000 with clock faults).
    #[arg(long)]
    skew_ms: Option<u64>,
    /// Seconds after the last fault by which all requests must succeed (default: 30, or the start
    /// of the final reads if that is earlier).
    #[arg(long)]
    progress_within: Option<u64>,
}

/// A workload and the guarantee that its name implies.
#[derive(Clone, Copy, Debug)]
struct NamedWorkload {
    workload: Workload,
    promise: Option<Guarantee>,
}

impl std::str::FromStr for NamedWorkload {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        let promise = (text == "lww").then_some(Guarantee::Converging);
        Ok(Self { workload: text.parse()?, promise })
    }
}

impl InspectCommand {
    /// Runs the command, prints the result, and returns the exit code. An unreadable history has an
    /// unknown result.
    #[must_use]
    pub fn run(&self) -> u8 {
        let result = match self {
            Self::Check(args) => args.check(),
            Self::Report { subject: args, html } => args.report(html.as_deref()),
            Self::Export { file, edn, porcupine } => {
                export(file, edn.as_deref(), porcupine.as_deref())
            }
        };
        result.unwrap_or_else(|error| {
            eprintln!("Error: {error:#}");
            EXIT_UNKNOWN
        })
    }
}

impl CheckArgs {
    fn check(&self) -> anyhow::Result<u8> {
        let entries = read(&self.file)?;
        let requirements = self.requirements(&entries);
        let verdicts = suite::check(&entries, &requirements)?;
        println!("checked against: {}", requirements.told());
        for verdict in &verdicts {
            print_verdict(verdict);
        }
        Ok(exit_code(suite::worst(&verdicts)))
    }

    fn report(&self, html: Option<&Path>) -> anyhow::Result<u8> {
        let entries = read(&self.file)?;
        let requirements = self.requirements(&entries);
        let verdicts = suite::check(&entries, &requirements)?;
        let title = self.file.display().to_string();
        let mut report = Report::of(&title, &entries, verdicts)?;
        report.promised = requirements.told();
        print!("{}", text(&report));
        if let Some(html) = html {
            write(html, &page(&report))?;
        }
        Ok(exit_code(report.finding()))
    }

    fn requirements(&self, entries: &[Entry]) -> Requirements {
        let workload =
            self.workload.map_or_else(|| Workload::of_history(entries), |named| named.workload);
        let promise = self.promise.or(self.workload.and_then(|named| named.promise));
        let promise = promise.unwrap_or_else(|| Guarantee::of_history(entries));
        let mut requirements = Requirements::usual(workload, promise);
        let faults = faults(entries);
        if faults.iter().any(|fault| fault.name == "clock") {
            requirements.skew = SKEW_UNDER_CLOCK_FAULTS;
        }
        if let Some(millis) = self.skew_ms {
            requirements.skew = Duration::from_millis(millis);
        }
        let last_fault_end = faults.iter().filter_map(|fault| fault.ends).max().unwrap_or(0);
        let is_final = |entry: &&Entry| entry.process == NEMESIS && entry.f == FINAL_READS;
        if let Some(finals) = entries.iter().find(is_final) {
            let after = Duration::from_nanos(finals.time.saturating_sub(last_fault_end));
            requirements.progress_within = requirements.progress_within.min(after);
        }
        if let Some(seconds) = self.progress_within {
            requirements.progress_within = Duration::from_secs(seconds);
        }
        requirements
    }
}

fn print_verdict(verdict: &Verdict) {
    let stats = verdict.figures.iter().map(|(name, value)| format!("{name} {value}"));
    let stats = stats.collect::<Vec<_>>().join(", ");
    println!("{} {}: {stats}", crate::report::finding_label(verdict.finding), verdict.checker);
    for reason in &verdict.doubts {
        println!("  inconclusive: {}", crate::report::markup::plain(reason));
    }
    for violation in &verdict.violations {
        let key = violation.key.as_deref().unwrap_or_default();
        let message = crate::report::markup::plain(&format!("{key}: {}", violation.what));
        println!("  VIOLATION {message}");
        for entry in &violation.witness {
            println!("    {}", serde_json::to_string(entry).unwrap_or_default());
        }
    }
}

const fn exit_code(finding: Finding) -> u8 {
    match finding {
        Finding::Holds => EXIT_VALID,
        Finding::Violated => EXIT_VIOLATED,
        Finding::Unknown => EXIT_UNKNOWN,
    }
}

fn export(file: &Path, to_edn: Option<&Path>, directory: Option<&Path>) -> anyhow::Result<u8> {
    let entries = read(file)?;
    if let Some(path) = to_edn {
        write(path, &edn(&entries))?;
    }
    let Some(directory) = directory else { return Ok(EXIT_VALID) };
    fs::create_dir_all(directory)
        .with_context(|| format!("cannot create directory {}", directory.display()))?;
    for (number, (key, log)) in logs(&entries)?.iter().enumerate() {
        let name = format!("{number:05}.log");
        write(&directory.join(&name), log)?;
        println!("{name} {}", crate::report::markup::plain(key));
    }
    Ok(EXIT_VALID)
}

fn read(path: &Path) -> anyhow::Result<Vec<Entry>> {
    let text = fs::read_to_string(path);
    let text = text.with_context(|| format!("cannot read {}", path.display()))?;
    parse(&text).with_context(|| format!("{} is not a valid history", path.display()))
}
