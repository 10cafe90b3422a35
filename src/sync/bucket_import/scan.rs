//! The background scan of one bucket. It counts the source, and then makes passes over its listing.
//!
//! The first pass copies and verifies every key. A *thorough* pass compares the attributes of every
//! version again, and only such a pass can end the job. Any other pass visits only the keys that are
//! new, have failed, or were written at the source since the start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use tokio::sync::Semaphore;

use quorate_base::env::{Monotonic, log};
use quorate_base::types::{BucketId, ExponentialBackoff};
use quorate_catalog::is_migrating;
use quorate_macros::boxed;
use quorate_network::client::s3::RemoteError;
use quorate_registry::BucketRecord;
use quorate_registry::settings::SubscriptionId;

use super::copier::started;
use super::error::ImportError;
use super::importer::Importer;
use super::migration::Stage;
use super::progress::{ImportPhase, Progress};
use super::verification::{Amount, Fingerprint};
use crate::bucket_replication::ListingCursor;

/// Interval at which a scan stores its progress.
pub(super) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// Delay after the origin or the bucket could not be listed.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Number of consecutive failed attempts after which the error is reported.
const FAILURES_REPORTED: u32 = 2;
/// Delay before a comparison that follows one which could not end the import. It doubles with each
/// such comparison.
const PASS_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(600));
/// Interval at which a scan that waits checks whether clients can still reach a server.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);
const PREPARATION_POLL: Duration = Duration::from_millis(200);

/// The scan of one import.
pub(super) struct Scan {
    pub(super) importer: Arc<Importer>,
    pub(super) permits: Arc<Semaphore>,
    bucket: BucketId,
    import: SubscriptionId,
    pub(super) progress: Progress,
    last_checkpoint: Monotonic,
    pass_delay: Duration,
    count: Count,
}

/// The part of the source that is counted. It outlasts a failed request.
#[derive(Default)]
struct Count {
    cursor: ListingCursor,
    is_complete: bool,
    total: Amount,
    original: Fingerprint,
    spare: Option<u8>,
}

/// Returns whether a listing cannot continue, for example because its token has expired.
const fn ends_listing(error: &ImportError) -> bool {
    use RemoteError::{Malformed, Rejected};
    matches!(error, ImportError::Origin(Malformed(_) | Rejected { status: 400, .. }))
}

impl Scan {
    pub(super) fn new(
        importer: &Arc<Importer>,
        permits: &Arc<Semaphore>,
        (bucket, import): (BucketId, SubscriptionId),
        progress: &Progress,
    ) -> Self {
        Self {
            importer: Arc::clone(importer),
            permits: Arc::clone(permits),
            bucket,
            import,
            // Requests add to these keys, so only the stored progress has all of them.
            progress: Progress { unlisted: BTreeMap::new(), ..progress.clone() },
            last_checkpoint: importer.clock().monotonic(),
            pass_delay: PASS_BACKOFF.first(),
            count: Count::default(),
        }
    }

    /// Runs until the import has ended. The scheduler cancels the scan if it moves to another node.
    pub(super) async fn run(mut self) {
        let mut failures = 0;
        while let Some(bucket) = self.importer.registry().bucket_by_id(self.bucket)
            && bucket.settings.subscriptions.get(self.import).is_some()
        {
            let Err(error) = Box::pin(self.advance(&bucket)).await else {
                failures = 0;
                continue;
            };
            failures += 1;
            if failures == FAILURES_REPORTED {
                log::warn!(bucket = %bucket.name, %error, "import scan failed and will be retried");
            }
            let error = Some(error.to_string());
            if failures >= FAILURES_REPORTED && self.progress.error != error {
                let reported = std::mem::replace(&mut self.progress.error, error);
                if self.checkpoint().await.is_err() {
                    self.progress.error = reported;
                }
            }
            // A search for deletions reads the whole bucket, and only the operator can remove them.
            match self.progress.verification.has_deleted && self.progress.error.is_some() {
                true => self.rest().await,
                false => self.importer.clock().sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn rest(&mut self) {
        self.importer.clock().sleep(self.pass_delay).await;
        self.pass_delay = PASS_BACKOFF.after(self.pass_delay);
    }

    /// Processes one page, or ends the import.
    async fn advance(&mut self, bucket: &BucketRecord) -> Result<(), ImportError> {
        if self.progress.outcome.is_some() {
            return self.end_import(bucket).await;
        }
        self.count_source(bucket).await?;
        let is_first_page = self.progress.cursor.token().is_none();
        if is_first_page {
            self.begin_pass(bucket).await?;
        }
        let page = match self.importer.examine_page(bucket, &self.progress).await {
            Err(error) if ends_listing(&error) && !is_first_page => {
                let Progress { current, after, verification, .. } = &mut self.progress;
                verification.abort_pass();
                let reason = format!("cannot list the following keys: {error}");
                current.report(after.as_bytes(), &ImportError::Invalid(reason));
                return self.end_pass(bucket).await;
            }
            page => page?,
        };
        let was_unsorted = self.progress.is_unsorted;
        self.progress.is_unsorted |= page.is_unsorted;
        if self.progress.error.take().is_some() || self.progress.is_unsorted != was_unsorted {
            self.checkpoint().await?;
        }
        self.settle(bucket, &page.keys).await?;
        self.importer
            .release_settled(bucket, &page, &self.progress.verification)
            .await
            // The keys of this page are counted, so a failure must repeat the whole pass.
            .inspect_err(|_| drop(self.progress.rewind()))?;
        let Some(next) = page.next else {
            let found = self.find_leftovers(bucket).await;
            found.inspect_err(|_| drop(self.progress.rewind()))?;
            return self.end_pass(bucket).await;
        };
        (self.progress.cursor, self.progress.after) = (next, page.last_key);
        self.checkpoint_if_due().await
    }

    /// Counts the source, unless that is done.
    #[boxed]
    async fn count_source(&mut self, bucket: &BucketRecord) -> Result<(), ImportError> {
        // MinIO must keep its files until this server can serve clients.
        while self.progress.verification.frees
            && self.importer.existing_migration()?.stage == Stage::Preparing
        {
            self.importer.clock().sleep(PREPARATION_POLL).await;
        }
        let state = &self.progress.verification;
        if state.original.is_some() && !state.awaits_recount {
            return Ok(());
        }
        let source = self.importer.source_bucket(bucket).await?;
        let Count { cursor, is_complete, total, original, spare } = &mut self.count;
        while !*is_complete {
            let page = match source.pass_page(cursor.token()).await {
                // The first pass reports this.
                Err(error) if ends_listing(&error) && cursor.token().is_some() => break,
                page => page?,
            };
            for (key, history) in page.histories() {
                (total.keys, total.bytes) =
                    (total.keys + 1, total.bytes.saturating_add(history.size()));
                *spare = Some(history.spare.min(spare.unwrap_or(u8::MAX)));
                if is_migrating(bucket) {
                    original.add(key, history, started(bucket));
                }
            }
            match cursor.follow(page.token()).unwrap_or_default() {
                Some(next) => *cursor = next,
                None => *is_complete = true,
            }
        }
        self.find_early_changes(bucket).await?;
        self.checkpoint().await?;
        let Count { total, original, spare, .. } = &self.count;
        self.progress.verification.count(*total, original.clone(), spare.unwrap_or(u8::MAX));
        // A pass that an earlier release began has no fingerprint.
        if self.progress.passes > 0 {
            self.progress.rewind();
        }
        let is_recount = self.progress.verification.awaits_recount;
        if is_recount {
            self.check_deletions(bucket).await?;
        }
        self.progress.verification.awaits_recount = false;
        // No file may be freed while another scan would count again.
        self.checkpoint()
            .await
            .inspect_err(|_| self.progress.verification.awaits_recount = is_recount)
    }

    async fn begin_pass(&mut self, bucket: &BucketRecord) -> Result<(), ImportError> {
        let progress = &mut self.progress;
        // An older release stores a key instead of a cursor, and may have skipped earlier keys.
        progress.rewind();
        if let Some(origin) = self.importer.source_bucket(bucket).await?.remote()
            && progress.passes > 0
            && !progress.hides_keys
        {
            progress.hides_keys = origin.hides_keys().await?;
        }
        let may_be_last = progress.last.as_ref().is_none_or(|last| {
            last.unresolved() == 0 && (last.copied == 0 || progress.passes == 1)
        });
        progress.verification.is_thorough =
            progress.passes > 0 && may_be_last && progress.may_end();
        // The removal also sees the drives that have been mounted since the source was opened.
        if progress.verification.is_thorough && progress.verification.rereads {
            self.importer.close_source();
        }
        Ok(())
    }

    async fn end_pass(&mut self, bucket: &BucketRecord) -> Result<(), ImportError> {
        let progress = &mut self.progress;
        progress.verification.end_pass(&progress.current);
        let pass = progress.rewind();
        let is_stuck = pass.unresolved() > 0 && progress.passes > 0;
        (progress.passes, progress.last) = (progress.passes + 1, Some(pass));
        progress.last_used_cursor = true;
        if progress.is_clean() && !progress.options.manual_finish && progress.may_end() {
            progress.outcome = Some((ImportPhase::Finished, self.importer.clock().wall()));
            return Ok(());
        }
        self.checkpoint().await?;
        // A migration can wait for weeks. The operator's next command replaces this scan.
        let importer = &self.importer;
        let ready = async {
            while is_migrating(bucket)
                && importer.progress(self.bucket).is_some_and(|it| it.is_clean())
            {
                importer.clock().sleep(PASS_BACKOFF.first()).await;
            }
        };
        let outage = importer.await_outage(bucket, PROBE_INTERVAL);
        if let Either::Right((error, _)) = select(ready.boxed(), outage.boxed()).await {
            return Err(error);
        }
        if is_stuck || self.progress.is_clean() {
            self.rest().await;
        }
        Ok(())
    }

    async fn end_import(&mut self, bucket: &BucketRecord) -> Result<(), ImportError> {
        // The checkpoint fails if the operator has given another command in the meantime.
        self.checkpoint().await?;
        match self.progress.outcome {
            Some(_) => self.importer.unsubscribe(bucket).await,
            None => Ok(()),
        }
    }

    pub(super) async fn checkpoint_if_due(&mut self) -> Result<(), ImportError> {
        if self.importer.clock().monotonic().since(self.last_checkpoint) >= CHECKPOINT_INTERVAL {
            self.checkpoint().await?;
        }
        Ok(())
    }

    /// Stores the progress, unless the operator has changed the import since this scan started.
    pub(super) async fn checkpoint(&mut self) -> Result<(), ImportError> {
        let now = self.importer.clock().monotonic();
        self.progress
            .verification
            .add_time(now.since(std::mem::replace(&mut self.last_checkpoint, now)));
        let own = &self.progress;
        let store = |stored: &mut Progress| {
            if stored.generation != own.generation {
                return Err(ImportError::Conflict("the operator changed the import".to_owned()));
            }
            // Another node's scan may already have decided the outcome. A key that a client has read
            // since the last page needs another pass.
            let (unlisted, outcome) = (std::mem::take(&mut stored.unlisted), stored.outcome);
            let outcome = outcome.or_else(|| own.outcome.filter(|_| unlisted.is_empty()));
            *stored = Progress { unlisted, outcome, ..own.clone() };
            Ok(outcome)
        };
        self.progress.outcome = self.importer.change_progress(self.bucket, store).await?;
        Ok(())
    }
}
