//! The work of a pass on one page: the copy and the verification of each key, and the removal of its old
//! files.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use quorate_base::env::Monotonic;
use quorate_base::types::Key;
use quorate_catalog::{ImportState, is_migrating};
use quorate_macros::boxed;
use quorate_network::client::s3::ListQuery;
use quorate_registry::BucketRecord;

use super::copier::started;
use super::importer::CopyOutcome;
use super::pass::Examined;
use super::progress::Progress;
use super::scan::{CHECKPOINT_INTERVAL, Scan};
use super::source::SourceBucket;
use super::verification::{Amount, Verification};
use super::verify::{Scrutiny, Tally};
use super::{ImportError, Importer, PassCounts};

/// The maximum number of objects that the scans of one node copy concurrently.
pub(super) const CONCURRENT_COPIES: usize = 16;
/// The number of keys after which the free space is checked.
const BATCH_KEYS: usize = 128;
/// The size from which each copy checks the free space.
const SPACE_CHECK_BYTES: u64 = 1 << 20;
/// The largest size that one of the concurrent copies stands for. It bounds the space that copies need before
/// any old files are removed.
const PERMIT_BYTES: u64 = 64 << 20;
/// The concurrent copies of one node may take the inverse of this share of the spare space.
const SPARE_SHARES: u64 = 4;
/// The time at the bandwidth limit above which the listed size of an object is confirmed first.
const UNCONFIRMED_COST_MAX: Duration = Duration::from_secs(60);
/// The interval at which a scan that copies checks whether a server responds.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);

impl Importer {
    /// Fails if the source is a server that cannot list the bucket, twice in a row.
    #[boxed]
    async fn probe_server(&self, bucket: &BucketRecord) -> Result<(), ImportError> {
        if let Some(origin) = self.source_bucket(bucket).await?.remote() {
            let probe = || origin.0.list_objects(ListQuery { max_keys: Some(1), ..<_>::default() });
            if probe().await.is_err() {
                probe().await?;
            }
        }
        Ok(())
    }

    /// Waits until a server fails, on which clients depend even while the scan has no use for it.
    pub(super) async fn await_outage(
        &self,
        bucket: &BucketRecord,
        interval: Duration,
    ) -> ImportError {
        loop {
            self.clock().sleep(interval).await;
            if let Err(error) = self.probe_server(bucket).await {
                return error;
            }
        }
    }
}

/// The state that the keys of one batch share.
struct Batch<'a> {
    importer: &'a Importer,
    bucket: &'a BucketRecord,
    permits: &'a Semaphore,
    /// The size that one permit stands for, in bytes.
    permit_bytes: u64,
    state: &'a Verification,
    /// The bandwidth limit, in bytes per second.
    rate: Option<u64>,
    /// The time at which the limit has paid for all copies that were started.
    paced_until: Mutex<Monotonic>,
}

impl Batch<'_> {
    /// Waits until the bandwidth limit has paid for the bytes of a key.
    async fn pace(&self, source: &SourceBucket, (key, mut size): (&Key, u64)) {
        let Some(rate) = self.rate else { return };
        let cost = |size: u64| Duration::from_micros(size.saturating_mul(1_000_000) / rate);
        // A wrong size in a listing could delay the copy indefinitely.
        if matches!(source, SourceBucket::Unversioned(_)) && cost(size) > UNCONFIRMED_COST_MAX {
            size = source.history(key).await.map_or(size, |it| it.size());
        }
        let start = {
            let mut paced_until = self.paced_until.lock();
            *paced_until = paced_until.max(self.importer.clock().monotonic()) + cost(size);
            *paced_until
        };
        self.importer.clock().sleep_until(start).await;
    }

    #[boxed]
    async fn settle(&self, examined: &Examined) -> Result<(CopyOutcome, Tally), ImportError> {
        let (Self { importer, bucket, state, .. }, size) = (self, examined.history.size());
        let key =
            Key::new(examined.key.clone()).map_err(|it| ImportError::Invalid(it.to_string()))?;
        let source = importer.source_bucket(bucket).await?;
        let reads_bytes = state.needs_bytes(examined, started(bucket));
        if reads_bytes {
            self.pace(&source, (&key, size)).await;
        }
        let weight = if reads_bytes { size / self.permit_bytes + 1 } else { 1 };
        let _permits = self.permits.acquire_many(weight.min(CONCURRENT_COPIES as u64) as u32).await;
        let mut outcome = CopyOutcome::Superseded;
        if examined.state == ImportState::Missing {
            if size >= SPACE_CHECK_BYTES {
                importer.check_space(bucket, size).await?;
            }
            outcome = importer.copy_object(bucket, &key, Some(size)).await?;
        }
        if outcome == CopyOutcome::Absent {
            let reason = "the source listed or served the key but has no such object; if that \
                          persists, upload or delete the key in this bucket";
            return Err(ImportError::Invalid(reason.to_owned()));
        }
        if examined.state == ImportState::NewerInOrigin && !is_migrating(bucket) {
            return Err(ImportError::Conflict(
                "the origin has a newer object than the bucket".to_owned(),
            ));
        }
        // A missing version counts as deleted only in a key that the import has settled.
        if outcome != CopyOutcome::Copied
            && examined.state == ImportState::Missing
            && importer.catalog.origin_if_vacant(bucket, &key).await?.is_some()
        {
            return Err(ImportError::Unavailable("the key has not been copied".to_owned()));
        }
        let scrutiny = Scrutiny {
            reads_bytes,
            // The files of a key may be removed without another pass.
            reads_attributes: outcome != CopyOutcome::Copied || state.frees,
            has_source_changed: state.has_changed(&examined.key),
        };
        let tally = match importer.verify((bucket, &key), &examined.history, scrutiny).await {
            Ok(tally) if !examined.history.is_hidden => tally,
            // A listing can be outdated, or describe a key differently from a lookup.
            Ok(_) | Err(ImportError::Conflict(_)) => {
                importer.verify((bucket, &key), &source.history(&key).await?, scrutiny).await?
            }
            Err(error) => return Err(error),
        };
        if let SourceBucket::Directory { directory, caller, name } = source
            && state.frees
            && !state.is_abandoned(key.as_bytes())
            && importer.is_running(bucket)
        {
            caller.call(move || directory.free(&name, key.as_str())).await?;
        }
        Ok((outcome, tally))
    }
}

impl Scan {
    /// Settles the keys of a page. Their findings join those of the pass only at the end, because an
    /// interrupted page is examined again.
    #[boxed]
    pub(super) async fn settle(
        &mut self,
        bucket: &BucketRecord,
        keys: &[Examined],
    ) -> Result<(), ImportError> {
        let (state, start) = (self.progress.verification.clone(), started(bucket));
        let (mut pass, mut tally) = (self.progress.current.clone(), state.tally);
        let (due, others): (Vec<_>, Vec<_>) = keys.iter().partition(|it| {
            state.is_thorough || it.state != ImportState::Settled || state.needs_bytes(it, start)
        });
        others.into_iter().for_each(|it| pass.add(it.history.size()));
        let settled = async {
            for batch in due.chunks(BATCH_KEYS) {
                self.settle_batch((bucket, &state), batch, (&mut pass, &mut tally)).await?;
            }
            Ok::<_, ImportError>(())
        };
        let settled = settled.await;
        self.progress.partial = None;
        settled?;
        let verification = &mut self.progress.verification;
        for it in keys.iter().filter(|_| is_migrating(bucket)) {
            verification.seen.add(&it.key, &it.history, start);
        }
        verification.advance(Amount { keys: pass.objects, bytes: pass.bytes });
        (verification.tally, self.progress.current) = (tally, pass);
        Ok(())
    }

    async fn settle_batch(
        &mut self,
        (bucket, state): (&BucketRecord, &Verification),
        keys: &[&Examined],
        (pass, tally): (&mut PassCounts, &mut Tally),
    ) -> Result<(), ImportError> {
        let (importer, permits) = (Arc::clone(&self.importer), Arc::clone(&self.permits));
        let spare = match keys.iter().any(|it| it.state == ImportState::Missing) {
            true => importer.check_space(bucket, 0).await?,
            false => u64::MAX,
        };
        let batch = Batch {
            importer: &importer,
            bucket,
            permits: &permits,
            permit_bytes: (spare / SPARE_SHARES / CONCURRENT_COPIES as u64).clamp(1, PERMIT_BYTES),
            state,
            rate: self.progress.options.bandwidth.filter(|rate| *rate > 0),
            paced_until: Mutex::new(importer.clock().monotonic()),
        };
        let work: Vec<_> =
            keys.iter().map(|key| batch.settle(key).map(move |it| (*key, it)).boxed()).collect();
        let mut results = stream::iter(work).buffer_unordered(2 * CONCURRENT_COPIES);
        let mut outage = pin!(importer.await_outage(bucket, PROBE_INTERVAL));
        loop {
            let interruption = select(&mut outage, importer.clock().sleep(CHECKPOINT_INTERVAL));
            match select(results.next(), interruption).await {
                Either::Left((None, _)) => return Ok(()),
                Either::Left((Some((key, result)), _)) => {
                    // An outage must not mark keys as failed, or the status would suggest skipping them.
                    if matches!(result, Err(ImportError::Origin(_))) {
                        importer.probe_server(bucket).await?;
                    }
                    self.count((pass, tally), key, result);
                }
                Either::Right((Either::Left((error, _)), _)) => return Err(error),
                Either::Right((Either::Right(_), _)) => {}
            }
            let bytes = pass.bytes.saturating_add(importer.received_bytes(bucket.id));
            self.progress.verification.advance(Amount { keys: pass.objects, bytes });
            self.progress.partial = Some(pass.clone());
            // A repetition of this page would not find the freed keys again.
            if state.frees {
                self.progress.verification.tally = *tally;
            }
            let is_shown = |stored: Arc<Progress>| {
                (stored.verification.done, &stored.partial)
                    == (self.progress.verification.done, &self.progress.partial)
            };
            if !importer.progress(bucket.id).is_some_and(is_shown) {
                self.checkpoint_if_due().await?;
            }
        }
    }

    fn count(
        &mut self,
        (pass, tally): (&mut PassCounts, &mut Tally),
        Examined { key, history, .. }: &Examined,
        result: Result<(CopyOutcome, Tally), ImportError>,
    ) {
        let progress = &mut self.progress;
        pass.add(history.size());
        match result {
            Ok((outcome, found)) => {
                if outcome == CopyOutcome::Copied {
                    (pass.copied, progress.copied_objects) =
                        (pass.copied + 1, progress.copied_objects + 1);
                    progress.copied_bytes = progress.copied_bytes.saturating_add(history.size());
                }
                // A key that is verified again has been counted.
                if outcome == CopyOutcome::Copied || progress.verification.is_unverified(key) {
                    (tally.verified, tally.superseded) =
                        (tally.verified + found.verified, tally.superseded + found.superseded);
                }
            }
            Err(error) if progress.verification.accepts(key, error.loss()) => {}
            Err(error) => {
                progress.verification.note_failure(key, error.loss());
                pass.report(key, &error);
            }
        }
    }
}
