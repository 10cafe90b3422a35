//! The work that a migration adds to the passes of an import: a count of the keys, the verification of
//! each key, and the removal of its old files.
//!
//! The first pass verifies every key. A later pass verifies only the keys that it copies, that have
//! failed, or that the source has written since the start.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use quorate_base::codec::Crc32c;
use quorate_base::types::{Key, SortedSet};
use quorate_catalog::{ImportState, OriginEntry, OriginObject};
use quorate_macros::boxed;
use quorate_network::client::s3::ListQuery;
use quorate_registry::BucketRecord;

use super::copy::started;
use super::record::Stage;
use super::source::{History, SourceBucket};
use super::verify::Tally;
use crate::bucket_import::importer::CopyOutcome;
use crate::bucket_import::progress::Progress;
use crate::bucket_import::scan::{BATCH_BYTES, BATCH_OBJECTS, CONCURRENT_COPIES, Scan};
use crate::bucket_import::{ImportError, Importer, PassCounts};

/// The maximum number of failed keys that are remembered.
const FAILED_KEYS_MAX: usize = 5_000;
/// The largest size that one of the concurrent copies stands for. It bounds the space that copies need before
/// any old files are removed.
const PERMIT_BYTES: u64 = 64 << 20;
/// The concurrent copies of one node may take the inverse of this share of the spare space.
const SPARE_SHARES: u64 = 4;
/// The time at the bandwidth limit after which a batch ends, so that the progress stays current.
const PACED_BATCH_SECONDS: u64 = 2;
/// The interval at which a scan that waits checks whether clients can still reach a server.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);
const PREPARATION_POLL: Duration = Duration::from_millis(200);
/// The size from which each copy checks the free space.
const SPACE_CHECK_BYTES: u64 = 1 << 20;

/// A number of keys, and the size of all their versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Amount {
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

/// A bounded set of keys, by their hashes. A set that has overflowed contains every key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeySet {
    hashes: SortedSet<u32>,
    has_overflowed: bool,
}

impl KeySet {
    fn contains(&self, key: &[u8]) -> bool {
        self.has_overflowed || self.hashes.contains(&Crc32c::of(key).0)
    }

    fn insert(&mut self, key: &[u8]) {
        self.has_overflowed |= self.hashes.len() >= FAILED_KEYS_MAX;
        if !self.has_overflowed {
            self.hashes.insert(Crc32c::of(key).0);
        }
    }
}

/// The progress of one bucket's migration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::bucket_import) struct Verification {
    /// Whether the bucket was versioned at the source.
    pub(super) is_versioned: bool,
    /// Whether the old files of each verified key are removed.
    pub(super) frees: bool,
    /// The contents of the source, once they are counted.
    pub(super) total: Option<Amount>,
    /// The duration of the first pass so far, in milliseconds.
    pub(super) active_ms: u64,
    pub(super) tally: Tally,
    /// Whether a pass has found no key that it could not copy.
    pub(super) has_copied_all: bool,
    /// Whether a pass has found other keys in the source than were counted.
    has_source_changed: bool,
    /// The keys that the latest complete pass could not verify, or `None` before the first one.
    pub(super) unverified: Option<KeySet>,
    /// The keys that the current pass could not verify.
    failed: KeySet,
    /// The keys whose unreadable versions the operator has given up.
    pub(super) abandoned: Option<KeySet>,
}

impl Verification {
    pub(super) fn is_abandoned(&self, key: &[u8]) -> bool {
        self.abandoned.as_ref().is_some_and(|keys| keys.contains(key))
    }

    fn is_unverified(&self, key: &[u8]) -> bool {
        self.unverified.as_ref().is_none_or(|keys| keys.contains(key))
    }

    /// Notes that a key has failed. Returns `false` if that is known, or if the operator has accepted it.
    pub(super) fn note_failure(&mut self, key: &[u8]) -> bool {
        let is_new = !self.is_abandoned(key) && !self.failed.hashes.contains(&Crc32c::of(key).0);
        if is_new {
            self.failed.insert(key);
        }
        is_new
    }

    /// Returns whether others have changed the source, given the counts of a pass that has seen every key.
    pub(super) fn note_changes(&mut self, pass: &PassCounts) -> bool {
        let has_new_keys = self.unverified.is_some() && pass.copied > 0;
        self.has_source_changed |=
            has_new_keys || self.total != Some(Amount { keys: pass.objects, bytes: pass.bytes });
        self.has_source_changed && !self.frees
    }

    /// Abandons the keys that are known to have failed. An overflow never extends that to other keys.
    pub(super) fn abandon_failed(&mut self) {
        let (failed, keys) =
            (self.unverified.clone().unwrap_or_default(), self.abandoned.get_or_insert_default());
        keys.hashes.extend(failed.hashes);
    }

    /// Prepares a pass that verifies every key.
    pub(super) fn restart(&mut self) {
        (self.unverified, self.tally) = (None, Tally::default());
    }

    /// Notes that the current pass cannot reach the remaining keys.
    pub(in crate::bucket_import) const fn abort_pass(&mut self) {
        self.failed.has_overflowed = true;
    }

    pub(in crate::bucket_import) fn end_pass(&mut self, pass: &PassCounts) {
        self.has_copied_all = pass.failed == 0;
        self.unverified = Some(std::mem::take(&mut self.failed));
    }

    /// Adds the time since the last checkpoint to the duration of the first pass.
    pub(in crate::bucket_import) fn add_time(&mut self, time: Duration) {
        if self.total.is_some() && self.unverified.is_none() {
            self.active_ms = self.active_ms.saturating_add(time.as_millis() as u64);
        }
    }
}

/// A key of a pass. Its size is that of all versions, and its date is the latest of theirs.
type Examined = (Bytes, OriginObject, ImportState);

impl Importer {
    /// Returns the keys of the next page of a pass, and the token of the following page.
    #[boxed]
    pub(in crate::bucket_import) async fn history_page(
        &self,
        bucket: &BucketRecord,
        position: &Progress,
    ) -> Result<(Vec<OriginEntry>, Option<String>), ImportError> {
        let page = self.source_bucket(bucket).await?.pass_page(position.cursor.token()).await?;
        let token = page.token();
        let summary = |history: History| {
            let newest = history.versions.first().and_then(|it| it.listed()).map(|it| it.etag);
            let modified = history.versions.iter().map(|it| it.modified).max().unwrap_or_default();
            OriginObject::listed(history.size(), newest.unwrap_or_default(), modified)
        };
        let entries = page
            .entries
            .into_iter()
            .map(|(position, it)| OriginEntry { position, object: it.map(summary) });
        Ok((entries.collect(), token))
    }

    /// Fails if the source is a server that cannot list the bucket.
    #[boxed]
    async fn probe_server(&self, bucket: &BucketRecord) -> Result<(), ImportError> {
        let Some(origin) = self.origin_of_migration(bucket)? else { return Ok(()) };
        origin.0.list_objects(ListQuery { max_keys: Some(1), ..<_>::default() }).await?;
        Ok(())
    }

    /// Waits until a server fails, on which clients depend even while the scan has no use for it.
    pub(in crate::bucket_import) async fn await_outage(
        &self,
        bucket: &BucketRecord,
    ) -> ImportError {
        loop {
            self.clock().sleep(PROBE_INTERVAL).await;
            if let Err(error) = self.probe_server(bucket).await {
                return error;
            }
        }
    }

    /// Verifies a key, and removes its old files if the migration does that.
    async fn verify_and_free(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        state: &Verification,
    ) -> Result<Tally, ImportError> {
        let source = self.source_bucket(bucket).await?;
        let history = source.history(bucket, key).await?;
        // A missing version counts as deleted only in a key that the import has settled.
        if self.catalog.origin_if_vacant(bucket, key).await?.is_some()
            && !history.versions.is_empty()
        {
            return Err(ImportError::Unavailable("the key has not been copied".to_owned()));
        }
        let tally = self.verify((bucket, key), &history).await?;
        if let SourceBucket::Directory { directory, caller, name } = source
            && state.frees
            && !state.is_abandoned(key.as_bytes())
            && self.is_running(bucket)
        {
            let key = key.clone();
            caller.call(move || directory.free(&name, key.as_str())).await?;
        }
        Ok(tally)
    }
}

impl Scan {
    /// Counts the keys of the source, unless that is done. The estimate of the remaining time needs them.
    #[boxed]
    pub(in crate::bucket_import) async fn count_source(
        &mut self,
        bucket: &BucketRecord,
    ) -> Result<(), ImportError> {
        // MinIO must keep its files until this server can serve clients.
        while self.progress.verification.frees
            && self.importer.existing_migration()?.stage == Stage::Preparing
        {
            self.importer.clock().sleep(PREPARATION_POLL).await;
        }
        if self.progress.verification.total.is_some() {
            return Ok(());
        }
        let source = self.importer.source_bucket(bucket).await?;
        let (mut total, mut cursor) =
            (Amount::default(), Some(crate::bucket_replication::ListingCursor::default()));
        while let Some(position) = cursor {
            let page = source.pass_page(position.token()).await?;
            for history in page.entries.iter().filter_map(|(_, history)| history.as_ref()) {
                (total.keys, total.bytes) =
                    (total.keys + 1, total.bytes.saturating_add(history.size()));
            }
            cursor = position.follow(page.token())?;
        }
        self.checkpoint().await?;
        self.progress.verification.total = Some(total);
        self.checkpoint().await
    }

    /// Works like [`Scan::settle`] for a migration.
    #[boxed]
    pub(in crate::bucket_import) async fn settle_migrated(
        &mut self,
        bucket: &BucketRecord,
        keys: Vec<Examined>,
    ) -> Result<PassCounts, ImportError> {
        let (mut pass, mut tally) =
            (self.progress.current.clone(), self.progress.verification.tally);
        let mut due = Vec::new();
        for (key, object, state) in keys {
            (pass.objects, pass.bytes) = (pass.objects + 1, pass.bytes.saturating_add(object.size));
            let progress = &self.progress.verification;
            let is_suspect = state != ImportState::Settled || object.modified >= started(bucket);
            if is_suspect || progress.frees || progress.is_unverified(&key) {
                due.push((key, object, state));
            }
        }
        while !due.is_empty() {
            let mut bytes = 0_u64;
            let rate = self.progress.options.bandwidth.filter(|rate| *rate > 0);
            let is_open = |(index, (_, object, _)): &(usize, &Examined)| {
                let is_slow = rate.is_some_and(|rate| bytes / rate >= PACED_BATCH_SECONDS);
                let is_large = is_slow || (*index >= CONCURRENT_COPIES && bytes >= BATCH_BYTES);
                bytes = bytes.saturating_add(object.size);
                !is_large && *index < BATCH_OBJECTS
            };
            let length = due.iter().enumerate().take_while(is_open).count();
            let batch: Vec<Examined> = due.drain(..length).collect();
            self.checkpoint_if_due().await?;
            let spare = match batch.iter().any(|it| it.2 == ImportState::Missing) {
                true => self.importer.check_space(0).await?,
                false => u64::MAX,
            };
            let unit = (spare / SPARE_SHARES / CONCURRENT_COPIES as u64).clamp(1, PERMIT_BYTES);
            let work: Vec<_> =
                batch.iter().map(|key| self.migrate_key(bucket, key, unit).boxed()).collect();
            let copies = stream::iter(work).buffered(BATCH_OBJECTS).collect::<Vec<_>>();
            let results = match select(copies, self.importer.await_outage(bucket).boxed()).await {
                Either::Left((results, _)) => results,
                Either::Right((error, _)) => return Err(error),
            };
            // An outage must not mark keys as failed, or the status would suggest skipping them.
            if results.iter().any(|it| matches!(it, Err(ImportError::Origin(_)))) {
                self.importer.probe_server(bucket).await?;
            }
            for (key, result) in batch.iter().zip(results) {
                self.count_migrated((&mut pass, &mut tally), key, result);
            }
        }
        self.progress.verification.tally = tally;
        Ok(pass)
    }

    async fn migrate_key(
        &self,
        bucket: &BucketRecord,
        (key, OriginObject { size, .. }, state): &Examined,
        permit_bytes: u64,
    ) -> Result<(CopyOutcome, Tally), ImportError> {
        let key = Key::new(key.clone()).map_err(|error| ImportError::Invalid(error.to_string()))?;
        if let Some(rate) = self.progress.options.bandwidth.filter(|rate| *rate > 0) {
            self.pace(Duration::from_micros(size.saturating_mul(1_000_000) / rate)).await;
        }
        let weight = (size / permit_bytes + 1).min(CONCURRENT_COPIES as u64);
        let _permits = self.permits.acquire_many(weight as u32).await;
        let mut outcome = CopyOutcome::Superseded;
        if *state == ImportState::Missing {
            if *size >= SPACE_CHECK_BYTES {
                self.importer.check_space(*size).await?;
            }
            outcome = self.importer.copy_object(bucket, &key, Some(*size)).await?;
        }
        if outcome == CopyOutcome::Absent {
            return Err(ImportError::Invalid(
                "the source lists the key, but has no such object".to_owned(),
            ));
        }
        Ok((
            outcome,
            self.importer.verify_and_free(bucket, &key, &self.progress.verification).await?,
        ))
    }

    fn count_migrated(
        &mut self,
        (pass, tally): (&mut PassCounts, &mut Tally),
        (key, object, _): &Examined,
        result: Result<(CopyOutcome, Tally), ImportError>,
    ) {
        let progress = &mut self.progress;
        let error = match result {
            Ok((outcome, found)) => {
                if outcome == CopyOutcome::Copied {
                    (pass.copied, progress.copied_objects) =
                        (pass.copied + 1, progress.copied_objects + 1);
                    progress.copied_bytes = progress.copied_bytes.saturating_add(object.size);
                }
                // A key that is verified again has been counted.
                if outcome == CopyOutcome::Copied || progress.verification.is_unverified(key) {
                    (tally.verified, tally.superseded) =
                        (tally.verified + found.verified, tally.superseded + found.superseded);
                }
                return;
            }
            Err(error) => error,
        };
        if progress.verification.is_abandoned(key) && !matches!(error, ImportError::Unavailable(_))
        {
            return;
        }
        progress.verification.failed.insert(key);
        if let ImportError::Conflict(reason) = &error {
            pass.newer_in_origin += 1;
            pass.describe(key, reason);
        } else {
            pass.fail(key, &error.to_string());
        }
    }
}
