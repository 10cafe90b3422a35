//! The account of a run: its items, its progress and its summary.

use std::fs::File;
use std::io;
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;

use quorate_base::env::{Clock as _, Monotonic, OsClock};
use quorate_values::KvItem;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The number of lost items that the summary retains as examples.
pub const EXAMPLES_MAX: usize = 10;

/// The result of reading an item.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// The item is intact, and no later write can be missing.
    Verified,
    /// The item is readable, but may be outdated or deleted.
    Uncertain,
    /// The item cannot be read completely.
    Lost,
}

/// The type of an item.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// An object, or one of its versions.
    Object,
    /// A delete marker in a versioned bucket.
    DeleteMarker,
    /// A key-value entry.
    Entry,
    /// Stored data that no readable metadata refers to.
    Unreferenced,
}

/// One line of the report.
#[derive(Clone, Serialize)]
pub struct Item {
    /// The result of reading the item.
    pub status: Status,
    /// The type of the item.
    pub kind: Kind,
    /// The name of the bucket, or a substitute if its record is lost.
    pub bucket: String,
    /// The key, with replacement characters for invalid UTF-8.
    pub key: String,
    /// The version ID, if the object has one.
    pub version: Option<String>,
    /// Whether the item is the current version of its key.
    pub current: bool,
    /// The size in bytes.
    pub size: u64,
    /// The time of the write, in Unix milliseconds.
    pub modified: u64,
    /// The hexadecimal digest of a body that was read completely.
    pub sha256: Option<String>,
    /// The file, relative to the destination.
    pub path: Option<String>,
    /// The reason why the item is uncertain or lost.
    pub reason: Option<String>,
    /// The headers, tags and other settings of an object.
    pub metadata: Option<serde_json::Value>,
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
}

/// The totals of a run.
#[derive(Default, Serialize)]
pub struct Summary {
    /// The number of verified items.
    pub verified: u64,
    /// The number of uncertain items.
    pub uncertain: u64,
    /// The number of lost items.
    pub lost: u64,
    /// The number of files that have a substitute name.
    pub renamed: u64,
    /// The number of bytes that were recovered.
    pub bytes: u64,
    /// The reasons why keys may exist that the report does not list.
    pub incomplete: Vec<String>,
    /// The faults of the inputs, for which other inputs may have compensated.
    pub warnings: Vec<String>,
    /// The first [`EXAMPLES_MAX`] lost items.
    #[serde(skip)]
    pub first_losses: Vec<Item>,
}

/// The position of a run in its current phase.
#[derive(Clone, Copy, Default)]
pub struct Progress {
    /// The description of the phase, such as `Reading objects`.
    pub phase: &'static str,
    /// The number of finished steps.
    pub done: u64,
    /// The number of all steps, if it is known.
    pub total: Option<u64>,
}

/// The formatting and the display of everything that a run reports.
pub trait Output {
    /// Shows a fault of the inputs.
    fn warn(&mut self, warning: &str);

    /// Shows the start of a phase.
    fn begin(&mut self, phase: &str);

    /// Shows the progress of a long phase. `summary` has the totals so far.
    fn show_progress(&mut self, progress: Progress, summary: &Summary);

    /// Redirects all later items to the report file of an export.
    fn write_items_to(&mut self, file: File);

    /// Writes one item.
    ///
    /// # Errors
    /// Returns the error of the write, which ends the run.
    fn write_item(&mut self, item: &Item) -> io::Result<()>;

    /// Writes the items that are still buffered.
    ///
    /// # Errors
    /// Returns the error of the write.
    fn flush(&mut self) -> io::Result<()>;

    /// Returns the line that represents a key-value entry in an export.
    ///
    /// # Errors
    /// Returns an error if a counter or a set is not valid JSON.
    fn entry_line(&self, key: &str, values: &[KvItem]) -> serde_json::Result<String>;
}

/// The counters of a run, which pass each event on to the [`Output`].
pub struct Ledger {
    pub(super) output: Box<dyn Output>,
    summary: Summary,
    progress: Progress,
    clock: OsClock,
    /// The time at which the progress was last shown.
    shown: Monotonic,
}

impl Ledger {
    /// Creates the ledger of a new run.
    #[must_use]
    pub fn new(output: Box<dyn Output>) -> Self {
        let clock = OsClock::new();
        let shown = clock.monotonic();
        Self { output, summary: Summary::default(), progress: Progress::default(), clock, shown }
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.output.warn(&warning);
        self.summary.warnings.push(warning);
    }

    /// Starts a phase of `total` steps.
    pub(super) fn begin(&mut self, phase: &'static str, total: Option<u64>) {
        self.progress = Progress { phase, done: 0, total };
        self.output.begin(phase);
    }

    pub(super) fn advance(&mut self) {
        self.progress.done += 1;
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
            self.output.show_progress(self.progress, &self.summary);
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
            summary.first_losses.push(item.clone());
        }
        self.output.write_item(item).context("cannot write the report")
    }

    pub(super) fn record_loss(&mut self, mut item: Item, reason: String) -> anyhow::Result<()> {
        item.lose(reason);
        self.record(&item)
    }

    pub(super) fn finish(mut self, incomplete: Vec<String>) -> anyhow::Result<Summary> {
        self.output.flush().context("cannot write the report")?;
        Ok(Summary { incomplete, ..self.summary })
    }
}
