//! The output of a run: one line for each item, the progress on stderr, and the summary.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;

use crate::cli::OutputFormat;
use crate::cli::report::Exit;
use crate::cli::table::format_time;
use crate::cli::terminal::{escape, escape_json};
use quorate_base::env::{Clock as _, Monotonic, OsClock};
use quorate_base::types::{ByteCount, counted};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The number of losses, and of reasons for missing keys, that the text of the summary shows.
const EXAMPLES_MAX: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    Verified,
    Uncertain,
    Lost,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Object,
    DeleteMarker,
    Entry,
    Unreferenced,
}

/// One line of the report.
#[derive(Serialize)]
pub(super) struct Item {
    pub(super) status: Status,
    pub(super) kind: Kind,
    pub(super) bucket: String,
    pub(super) key: String,
    pub(super) version: Option<String>,
    pub(super) current: bool,
    pub(super) size: u64,
    /// The time of the write, in Unix milliseconds.
    pub(super) modified: u64,
    pub(super) sha256: Option<String>,
    /// The file, relative to the destination.
    pub(super) path: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) metadata: Option<serde_json::Value>,
}

impl Item {
    pub(super) fn new(kind: Kind, bucket: &str, key: &[u8]) -> Self {
        let (bucket, key) = (bucket.to_owned(), String::from_utf8_lossy(key).into_owned());
        Self {
            status: Status::Verified,
            kind,
            bucket,
            key,
            version: None,
            current: true,
            size: 0,
            modified: 0,
            sha256: None,
            path: None,
            reason: None,
            metadata: None,
        }
    }

    /// Makes the item uncertain if there is a reason.
    pub(super) fn doubt(&mut self, reason: Option<String>) {
        if reason.is_some() {
            (self.status, self.reason) = (Status::Uncertain, reason);
        }
    }

    pub(super) fn lose(&mut self, reason: String) {
        (self.status, self.reason) = (Status::Lost, Some(reason));
    }

    fn name_and_reason(&self) -> String {
        let version =
            self.version.as_ref().map(|id| format!(" (version {id})")).unwrap_or_default();
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        escape(&format!("{}/{}{version}{reason}", self.bucket, self.key))
    }

    fn render(&self) -> String {
        let status = match self.status {
            Status::Verified => "verified",
            Status::Uncertain => "uncertain",
            Status::Lost => "lost",
        };
        let kind = match self.kind {
            Kind::Object if self.current => "object",
            Kind::Object => "noncurrent",
            Kind::DeleteMarker => "delete marker",
            Kind::Entry => "entry",
            Kind::Unreferenced => "unreferenced",
        };
        let (size, time) = (ByteCount(self.size), format_time(self.modified));
        format!("{status:<9}  {kind:<13}  {size:>10}  {time}  {}", self.name_and_reason())
    }
}

#[derive(Default, Serialize)]
pub(super) struct Summary {
    verified: u64,
    uncertain: u64,
    lost: u64,
    /// The number of files that have a substitute name.
    renamed: u64,
    bytes: u64,
    /// The reasons why keys may exist that the report does not list.
    incomplete: Vec<String>,
    /// The faults of the inputs, for which other inputs may have compensated.
    warnings: Vec<String>,
    #[serde(skip)]
    first_losses: Vec<String>,
}

impl Summary {
    pub(super) fn exit(&self) -> Exit {
        match (self.lost, self.uncertain) {
            (0, 0) if self.incomplete.is_empty() => Exit::Ok,
            (0, _) => Exit::Warn,
            _ => Exit::Critical,
        }
    }

    pub(super) fn render(&self) -> String {
        let Self { verified, uncertain, lost, .. } = self;
        let size = ByteCount(self.bytes);
        let mut lines =
            vec![format!("Read {size}: {verified} verified, {uncertain} uncertain, {lost} lost.")];
        lines.extend(self.first_losses.iter().map(|it| format!("Lost: {it}")));
        let reasons = self.incomplete.iter().take(EXAMPLES_MAX);
        lines.extend(reasons.map(|it| format!("Keys may be missing: {it}.")));
        if self.renamed > 0 {
            lines.push(format!(
                "{} cannot be used as a path; see the directory renamed/.",
                counted(self.renamed, "key")
            ));
        }
        if self.exit() != Exit::Ok {
            lines.push(
                "Keep the inputs, and name any further disks and metadata backups.".to_owned(),
            );
        }
        if !self.incomplete.is_empty() {
            lines.push("The flag --unreferenced reads data whose metadata is lost.".to_owned());
        }
        lines.join("\n") + "\n"
    }
}

pub(super) struct Ledger {
    items: Box<dyn Write>,
    format: OutputFormat,
    summary: Summary,
    clock: OsClock,
    /// The time of the last progress line.
    shown: Monotonic,
    phase: &'static str,
    done: u64,
    total: Option<u64>,
}

/// Writes a line to stderr. A closed terminal must not end an export.
fn show(line: &str) {
    drop(writeln!(std::io::stderr(), "{}", escape(line)));
}

impl Ledger {
    /// Creates a ledger that writes its items to stdout.
    pub(super) fn new(format: OutputFormat) -> Self {
        let (items, clock) = (Box::new(std::io::stdout()), OsClock::new());
        let (summary, shown) = (Summary::default(), clock.monotonic());
        Self { items, format, summary, clock, shown, phase: "", done: 0, total: None }
    }

    /// Redirects the items to `file`, as JSON Lines.
    pub(super) fn write_to(&mut self, file: File) {
        self.items = Box::new(BufWriter::new(file));
        self.format = OutputFormat::Json;
    }

    pub(super) fn warn(&mut self, warning: String) {
        show(&format!("warning: {warning}"));
        self.summary.warnings.push(warning);
    }

    /// Starts a phase of `total` steps.
    pub(super) fn begin(&mut self, phase: &'static str, total: Option<u64>) {
        (self.phase, self.done, self.total) = (phase, 0, total);
        show(&format!("{phase}..."));
    }

    pub(super) fn advance(&mut self) {
        self.done += 1;
        self.show_progress();
    }

    pub(super) fn count_bytes(&mut self, bytes: u64) {
        self.summary.bytes += bytes;
        self.show_progress();
    }

    fn show_progress(&mut self) {
        let now = self.clock.monotonic();
        if now.since(self.shown) >= PROGRESS_INTERVAL {
            self.shown = now;
            let total = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
            let (size, lost) = (ByteCount(self.summary.bytes), self.summary.lost);
            show(&format!("{}: {}{total} ({size} recovered, {lost} lost)", self.phase, self.done));
        }
    }

    pub(super) fn record(&mut self, item: &Item) -> anyhow::Result<()> {
        let summary = &mut self.summary;
        match item.status {
            Status::Verified => summary.verified += 1,
            Status::Uncertain => summary.uncertain += 1,
            Status::Lost => summary.lost += 1,
        }
        summary.renamed +=
            u64::from(item.path.as_ref().is_some_and(|it| it.starts_with("renamed/")));
        if item.status == Status::Lost && summary.first_losses.len() < EXAMPLES_MAX {
            summary.first_losses.push(item.name_and_reason());
        }
        let line = match self.format {
            OutputFormat::Table => item.render(),
            OutputFormat::Json => escape_json(&serde_json::to_string(item)?),
        };
        writeln!(self.items, "{line}").context("cannot write the report")
    }

    pub(super) fn record_loss(&mut self, mut item: Item, reason: String) -> anyhow::Result<()> {
        item.lose(reason);
        self.record(&item)
    }

    pub(super) fn finish(mut self, incomplete: Vec<String>) -> anyhow::Result<Summary> {
        self.items.flush().context("cannot write the report")?;
        Ok(Summary { incomplete, ..self.summary })
    }
}
