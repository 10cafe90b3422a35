//! The stored progress of an import, and the status that is derived from it.
//!
//! The progress is a document of the registry, so every member can report and resume it. Only the
//! bucket's subscription decides whether an import is running.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_catalog::import_of;
use quorate_registry::BucketRecord;

use super::error::{ImportError, LossKind};
use super::importer::Importer;
use super::verification::{Verification, remaining_seconds};
use crate::bucket_replication::ListingCursor;

/// The prefix of the name of a progress document. The bucket ID follows it.
pub(super) const DOCUMENT_PREFIX: &str = "local/import:";
/// Maximum number of problems that a pass describes.
const PROBLEMS_MAX: usize = 20;
/// Maximum length of a reported key or reason, in characters.
pub(super) const TEXT_CHARS_MAX: usize = 1024;

/// The reason that a clean comparison with MinIO proves nothing about some keys.
pub(super) const HIDDEN_KEYS: &str = "MinIO lists no key such as 'report/page' while 'report' \
    exists or has versions; read each such key through this cluster, and then run 'quorate bucket \
    import finish'";

/// The operator's choices for an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportOptions {
    /// The limit on the background copy in bytes per second; `null` for no limit.
    pub bandwidth: Option<u64>,
    /// Whether the import waits for the operator instead of ending after a clean comparison.
    pub manual_finish: bool,
}

/// The phase of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImportPhase {
    /// The first pass over the origin is copying the objects.
    Copying,
    /// A later pass is comparing both sides, and copies the objects that are still missing.
    Comparing,
    /// The last comparison was clean, and the import waits for the operator to finish it.
    Ready,
    /// The import ended after a clean comparison.
    Finished,
    /// The operator ended the import early.
    Cancelled,
}

impl ImportPhase {
    /// Returns the name used in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Comparing => "comparing",
            Self::Ready => "ready",
            Self::Finished => "finished",
            Self::Cancelled => "cancelled",
        }
    }

    /// Returns whether the bucket no longer uses the origin.
    #[must_use]
    pub const fn has_ended(self) -> bool {
        matches!(self, Self::Finished | Self::Cancelled)
    }
}

/// A key that prevents an import from finishing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportProblem {
    /// The object key.
    pub key: String,
    /// The cause.
    pub reason: String,
}

/// The findings of one pass over the origin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassCounts {
    /// The number of objects in the origin that the pass has examined.
    pub objects: u64,
    /// The size of those objects, in bytes.
    pub bytes: u64,
    /// The number of objects that the pass has copied.
    pub copied: u64,
    /// The number of objects that could not be copied.
    pub failed: u64,
    /// The number of objects that are newer in the origin than in the bucket.
    pub newer_in_origin: u64,
    /// The first 20 objects that failed or are newer in the origin.
    pub problems: Vec<ImportProblem>,
}

impl PassCounts {
    /// Returns the number of objects that prevent the import from finishing.
    #[must_use]
    pub const fn unresolved(&self) -> u64 {
        self.failed.saturating_add(self.newer_in_origin)
    }

    /// Counts a key that has been examined.
    pub(super) const fn add(&mut self, bytes: u64) {
        (self.objects, self.bytes) = (self.objects + 1, self.bytes.saturating_add(bytes));
    }

    /// Counts a key that could not be copied, or differs.
    pub(super) fn report(&mut self, key: &[u8], error: &ImportError) {
        match error {
            ImportError::Conflict(_) => self.newer_in_origin += 1,
            _ => self.failed += 1,
        }
        let clipped = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect();
        if self.problems.len() < PROBLEMS_MAX {
            let key = clipped(&String::from_utf8_lossy(key));
            self.problems.push(ImportProblem { key, reason: clipped(&error.to_string()) });
        }
    }
}

/// The progress document of a bucket's latest import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    pub(super) target: String,
    pub(super) options: ImportOptions,
    /// A random number that changes with each of the operator's commands. A scan stores its
    /// progress only under the generation with which it started.
    pub(super) generation: u64,
    pub(super) started_unix_ms: u64,
    /// The number of complete passes.
    pub(super) passes: u64,
    /// The last key that the current pass has examined.
    pub(super) after: String,
    /// The page with which the current pass continues.
    pub(super) cursor: ListingCursor,
    /// Whether the origin is known not to list in byte order.
    pub(super) is_unsorted: bool,
    /// Whether the origin is known to omit keys that no request can discover.
    pub(super) hides_keys: bool,
    /// Whether the operator has asked for the end of the import.
    pub(super) is_confirmed: bool,
    /// The keys and sizes of objects that clients have read, and that the origin may not list.
    pub(super) unlisted: BTreeMap<String, u64>,
    pub(super) current: PassCounts,
    /// The same findings together with those of an unfinished page.
    pub(super) partial: Option<PassCounts>,
    /// The latest complete pass.
    pub(super) last: Option<PassCounts>,
    /// Whether that pass followed the cursor. The pass of an older release may have skipped keys.
    pub(super) last_used_cursor: bool,
    pub(super) copied_objects: u64,
    pub(super) copied_bytes: u64,
    /// The reason why the scan cannot continue.
    pub(super) error: Option<String>,
    /// The way in which the import ends, and the time. It is stored before the subscription is
    /// removed.
    pub(super) outcome: Option<(ImportPhase, UnixMillis)>,
    pub(super) verification: Verification,
}

impl Progress {
    /// Returns whether the latest complete pass was a comparison that found every key settled.
    pub(super) fn is_clean(&self) -> bool {
        self.passes >= 2
            && self.last_used_cursor
            && self.unlisted.is_empty()
            && (self.verification.was_thorough || !self.may_end())
            && self.last.as_ref().is_some_and(|it| it.copied + it.unresolved() == 0)
    }

    /// Returns whether a clean comparison would need no further request of the operator.
    pub(super) const fn may_end(&self) -> bool {
        self.is_confirmed || !(self.options.manual_finish || self.hides_keys)
    }

    /// Requests a new comparison, which gives up the `accepted` losses of the keys that have failed. A
    /// first pass continues.
    pub(super) fn compare_again(&mut self, generation: u64, accepted: &[LossKind]) {
        (self.generation, self.error, self.is_confirmed) = (generation, None, true);
        if self.passes > 0 && self.outcome.is_none() {
            if self.last.take().is_some_and(|it| it.unresolved() > 0) && !accepted.is_empty() {
                self.verification.accept(accepted);
            }
            self.rewind();
        }
    }

    /// Returns whether the latest complete pass left no key vacant.
    pub(super) fn has_copied_all(&self) -> bool {
        self.last_used_cursor && self.last.as_ref().is_some_and(|pass| pass.failed == 0)
    }

    /// Returns to the start of the origin's listing, and returns the findings up to here.
    pub(super) fn rewind(&mut self) -> PassCounts {
        (self.after, self.cursor, self.partial, self.verification.seen) = <_>::default();
        std::mem::take(&mut self.current)
    }
}

/// The state of a bucket's latest import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportStatus {
    /// The bucket name.
    pub bucket: String,
    /// The name of the target that is the origin.
    pub target: String,
    /// The phase.
    pub state: ImportPhase,
    /// The operator's choices.
    pub options: ImportOptions,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// The end time, in milliseconds since the Unix epoch; `null` while the import runs.
    pub ended_unix_ms: Option<u64>,
    /// The number of objects that the background scan copied. Copies for clients are not counted.
    pub copied_objects: u64,
    /// The size of those objects, in bytes.
    pub copied_bytes: u64,
    /// The number of objects in the origin; `null` while they are being counted.
    pub total_objects: Option<u64>,
    /// Their size, in bytes; `null` while they are being counted.
    pub total_bytes: Option<u64>,
    /// The number of objects that the first pass has handled.
    #[serde(default)]
    pub done_objects: u64,
    /// The number of bytes that it has handled.
    #[serde(default)]
    pub done_bytes: u64,
    /// The estimated duration of the rest of the first pass, in seconds; `null` if it is unknown.
    pub remaining_seconds: Option<u64>,
    /// The number of complete passes over the origin.
    pub passes: u64,
    /// The last key that the current pass has examined.
    pub position: String,
    /// The findings of the current pass.
    pub current_pass: PassCounts,
    /// The findings of the latest complete pass; `null` if there is none.
    pub last_pass: Option<PassCounts>,
    /// The reason why the import cannot continue; `null` if it can.
    pub error: Option<String>,
}

impl ImportStatus {
    /// Returns the reason why a running import cannot finish without the operator, if there is one.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        if self.state.has_ended() {
            return None;
        }
        // The first pass may meet transient failures, which the next pass retries at once.
        let last = self.last_pass.as_ref().filter(|pass| self.passes >= 2 && pass.unresolved() > 0);
        self.error.clone().or_else(|| {
            let PassCounts { failed, newer_in_origin, .. } = last?;
            Some(format!(
                "objects that cannot be copied: {failed}; objects that are newer in the origin: \
                 {newer_in_origin}"
            ))
        })
    }
}

pub(super) fn document_name(bucket: BucketId) -> String {
    format!("{DOCUMENT_PREFIX}{bucket}")
}

impl Importer {
    pub(super) fn progress(&self, bucket: BucketId) -> Option<Arc<Progress>> {
        self.registry().document(&document_name(bucket)).ok().flatten()
    }

    /// Applies `edit` to the progress of `bucket`, which starts empty if it does not exist.
    pub(super) async fn change_progress<T: Send>(
        &self,
        bucket: BucketId,
        edit: impl Fn(&mut Progress) -> Result<T, ImportError> + Send + Sync,
    ) -> Result<T, ImportError> {
        let change = |stored: &mut Option<Progress>| edit(stored.get_or_insert_default());
        self.registry().change_document(&document_name(bucket), change).await
    }

    /// Returns the state of the bucket's running or latest import, if it has had one.
    #[must_use]
    pub fn status(&self, bucket: &BucketRecord) -> Option<ImportStatus> {
        let progress = self.progress(bucket.id).as_deref().cloned().unwrap_or_default();
        let (state, ended) = match import_of(bucket) {
            None => progress.outcome.map(|(phase, time)| (phase, Some(time.0)))?,
            Some(_) if progress.passes == 0 => (ImportPhase::Copying, None),
            Some(_) if progress.options.manual_finish && progress.is_clean() => {
                (ImportPhase::Ready, None)
            }
            Some(_) => (ImportPhase::Comparing, None),
        };
        let is_held = state == ImportPhase::Comparing && progress.is_clean() && !progress.may_end();
        let (total, done) = (progress.verification.total, progress.verification.reached());
        Some(ImportStatus {
            bucket: bucket.name.to_string(),
            target: import_of(bucket).map_or(progress.target, |import| import.target.clone()),
            state,
            options: progress.options,
            started_unix_ms: progress.started_unix_ms,
            ended_unix_ms: ended,
            copied_objects: progress.copied_objects,
            copied_bytes: progress.copied_bytes,
            total_objects: total.map(|it| it.keys),
            total_bytes: total.map(|it| it.bytes),
            done_objects: done.keys,
            done_bytes: done.bytes,
            remaining_seconds: remaining_seconds(&[&progress.verification])
                .filter(|_| ended.is_none()),
            passes: progress.passes,
            position: progress.after,
            current_pass: progress.partial.unwrap_or(progress.current),
            last_pass: progress.last,
            error: progress.error.or_else(|| is_held.then(|| HIDDEN_KEYS.to_owned())),
        })
    }

    /// Returns the limits of the comparison with the origin, which remain after the import has ended.
    #[must_use]
    pub fn warnings(&self, bucket: &str) -> Vec<String> {
        let progress = self.registry().bucket(bucket).and_then(|it| self.progress(it.id));
        progress.iter().filter(|it| it.hides_keys).map(|_| HIDDEN_KEYS.to_owned()).collect()
    }

    /// Returns the states of the running and ended imports, sorted by bucket name.
    #[must_use]
    pub fn statuses(&self) -> Vec<ImportStatus> {
        self.registry().buckets().iter().filter_map(|bucket| self.status(bucket)).collect()
    }
}
