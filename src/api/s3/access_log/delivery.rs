//! The observer that buffers access log records, and the worker that writes them as objects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec};
use tokio::sync::Notify;

use quorate_macros::boxed;

use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::kms;
use crate::s3::frontend::DEFAULT_REGION;
use crate::s3::request::to_key;
use quorate_access::audit::{Api, Event, Observer};
use quorate_base::codec::Md5;
use quorate_base::env::{
    Clock, Entropy, Monotonic, NextStep, PerNode, Step, UnixMillis, Worker, log, metrics,
};
use quorate_base::types::Key;
use quorate_catalog::{
    BodyError, BodyMd5, BodySource, Catalog, Encryption, KmsAttributes, NewEncryption, NewObject,
    VerifiedBody, WriteCondition,
};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{AccessLogging, DefaultKey};

use super::buffer::{Added, Batch, Buffer, Stream};
use super::permission::{self, LogWrite};
use super::record::{self, CopiedObject};

/// Number of log objects that are written concurrently.
const CONCURRENCY: usize = 4;
/// Delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Time after which a log object that cannot be written is dropped.
const RETRY_PERIOD: Duration = Duration::from_secs(3600);
/// Time for which the worker collects notifications before it runs.
const DEBOUNCE: Duration = Duration::from_millis(50);

static DELIVERED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_access_log_records_total",
        "Number of S3 server access log records delivered to their target buckets.",
    )
});

static DROPPED: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_access_log_records_dropped_total",
        "Number of S3 server access log records lost. The reason label is buffer_full, rejected \
         (the target bucket is missing or rejected the write) or unavailable.",
        &["reason"],
    )
});

/// The settings and dependencies of access logging.
pub struct AccessLogConfig {
    /// The configured region, which partitioned keys contain.
    pub region: Option<String>,
    /// Time for which the records of one log object are collected.
    pub interval: Duration,
    /// The clock that schedules deliveries.
    pub clock: Arc<dyn Clock>,
    /// The source of the unique part of each key.
    pub entropy: Arc<dyn Entropy>,
}

/// A log object that has not been written yet. A retry uses the same key, so that a write with an
/// unknown outcome does not duplicate records.
struct LogObject {
    batch: Batch,
    key: String,
    closed: Monotonic,
    next_attempt: Monotonic,
}

/// The access logs of all buckets on one node.
pub struct AccessLog {
    catalog: Catalog,
    config: AccessLogConfig,
    buffer: Mutex<Buffer>,
    /// The objects that await a retry. The lock is held during a delivery, because shutdown
    /// delivers objects as well.
    retries: tokio::sync::Mutex<Vec<LogObject>>,
    rescheduled: Arc<Notify>,
}

impl Observer for AccessLog {
    fn is_interested(&self, api: Api) -> bool {
        api != Api::Kv && self.catalog.registry().has_access_logging()
    }

    fn observe(&self, event: &Event) {
        if !matches!(event.api, Api::S3 | Api::Website) || !self.is_interested(event.api) {
            return;
        }
        if let Some(bucket) = event.bucket.as_deref() {
            self.add(bucket, event, |bucket| record::of_request(event, bucket));
        }
        if let Some(source) = CopiedObject::of(event) {
            self.add(&source.bucket, event, |bucket| vec![source.record(event, bucket)]);
        }
    }
}

impl AccessLog {
    /// Creates the access log. Its [`worker`](Self::worker) must be started.
    pub fn new(catalog: Catalog, config: AccessLogConfig) -> Arc<Self> {
        // An alert on the increase of a counter needs the series to exist before the first drop.
        for reason in ["buffer_full", "rejected", "unavailable"] {
            DROPPED.with_label_values(&[reason]).inc_by(0);
        }
        let (buffer, retries, rescheduled) = Default::default();
        Arc::new(Self { catalog, config, buffer, retries, rescheduled })
    }

    /// Buffers the records of `event` if the bucket called `name` has logging enabled.
    fn add(&self, name: &str, event: &Event, records: impl FnOnce(&BucketRecord) -> Vec<String>) {
        let Some(bucket) = self.catalog.registry().bucket(name) else { return };
        let Some(logging) = &bucket.settings.logging else { return };
        let now = self.config.clock.monotonic();
        for record in records(&bucket) {
            let stream =
                Stream::new((&bucket.name, &bucket.owner), logging, UnixMillis(event.time));
            let added = self.buffer.lock().add(stream, &record, now);
            match added {
                Added::Buffered => {}
                Added::Rescheduled => self.rescheduled.notify_one(),
                Added::Dropped => DROPPED.with_label_values(&["buffer_full"]).inc(),
            }
        }
    }

    /// Returns the worker that writes the log objects.
    pub fn worker(self: &Arc<Self>) -> Worker {
        let step: Step<Arc<Self>> = |log| {
            async move {
                let (retry, result) = log.deliver(log.config.interval).await;
                let oldest = log.buffer.lock().oldest();
                let due = oldest.map(|opened| opened + log.config.interval);
                let next = NextStep::called(&log.rescheduled).gathering(DEBOUNCE);
                let next = match due.into_iter().chain(retry).min() {
                    Some(time) => next.within(time.since(log.config.clock.monotonic())),
                    None => next,
                };
                Some(next.with_error_of(&result))
            }
            .boxed()
        };
        Worker::new("access logs", NextStep::called(&self.rescheduled), Arc::clone(self), step)
            .counting("records", || DELIVERED.get())
    }

    /// Writes all buffered records. The caller must limit the time that this takes.
    pub async fn flush(&self) {
        while let (Some(retry), _) = self.deliver(Duration::ZERO).await {
            self.config.clock.sleep_until(retry).await;
        }
    }

    /// Writes the batches that are due or at least `age` old. Returns the time of the next retry,
    /// and the last error.
    #[boxed]
    async fn deliver(&self, age: Duration) -> (Option<Monotonic>, Result<(), String>) {
        let mut retries = self.retries.lock().await;
        let AccessLogConfig { region, clock, entropy, .. } = &self.config;
        let (region, now) = (region.as_deref().unwrap_or(DEFAULT_REGION), clock.monotonic());
        let mut due: Vec<LogObject> = retries.extract_if(.., |it| it.next_attempt <= now).collect();
        let batches = self.buffer.lock().take_due(now, age);
        for batch in batches {
            let key = batch.stream.object_key(region, clock.wall(), entropy.next_u64());
            due.push(LogObject { batch, key, closed: now, next_attempt: now });
        }
        let attempts: Vec<_> = due.into_iter().map(|object| self.attempt(object).boxed()).collect();
        let mut attempts = stream::iter(attempts).buffer_unordered(CONCURRENCY);
        let mut last_error = Ok(());
        while let Some((retry, result)) = attempts.next().await {
            retries.extend(retry);
            last_error = result.and(last_error);
        }
        (retries.iter().map(|object| object.next_attempt).min(), last_error)
    }

    /// Tries to write `object`, and returns it if it must be retried.
    async fn attempt(&self, object: LogObject) -> (Option<LogObject>, Result<(), String>) {
        let Err(error) = self.write(&object).await else {
            DELIVERED.inc_by(object.batch.records);
            self.buffer.lock().release(&object.batch);
            return (None, Ok(()));
        };
        let (batch, now) = (&object.batch, self.config.clock.monotonic());
        let source = batch.stream.source.as_str();
        let message = format!("cannot write the access log of bucket {source}: {}", error.message);
        let is_transient =
            matches!(error.code.status_number(), 500 | 503) || error.code == Code::OperationAborted;
        if is_transient && now.since(object.closed) < RETRY_PERIOD {
            return (Some(LogObject { next_attempt: now + RETRY_DELAY, ..object }), Err(message));
        }
        let reason = if is_transient { "unavailable" } else { "rejected" };
        DROPPED.with_label_values(&[reason]).inc_by(batch.records);
        log::warn!(
            source,
            records = batch.records,
            error = %error.message,
            "dropped access log records"
        );
        self.buffer.lock().release(batch);
        (None, Err(message))
    }

    async fn write(&self, LogObject { batch, key, .. }: &LogObject) -> Result<(), S3Error> {
        let (registry, stream) = (self.catalog.registry(), &batch.stream);
        if let Some(reason) = registry.unready() {
            return Err(S3Error::with(Code::ServiceUnavailable, reason));
        }
        let target = permission::find_target(registry, &stream.account, &stream.logging)?;
        LogWrite { stream, target: &target, key, now: self.config.clock.wall() }.authorize()?;
        let key = to_key(key)?;
        let object = NewObject {
            headers: vec![("content-type".to_owned(), "text/plain".to_owned())],
            encryption: self.encryption(&target, &key).await?,
            ..NewObject::default()
        };
        let mut body = MemoryBody { bytes: batch.body.clone(), sent: 0, md5: Md5::default() };
        let put =
            self.catalog.put_object(&target, key, object, WriteCondition::default(), &mut body);
        put.await?;
        Ok(())
    }

    /// Returns the encryption that the target bucket or the cluster applies by default.
    async fn encryption(
        &self,
        target: &BucketRecord,
        key: &Key,
    ) -> Result<Option<Box<Encryption>>, S3Error> {
        let mut attributes = KmsAttributes::default();
        let requested = match target.settings.encryption.as_ref().map(|rule| &rule.under) {
            Some(DefaultKey::Named(id)) => {
                attributes.key_id.clone_from(id);
                NewEncryption::Named(id.as_deref().map(kms::key_for_write).transpose()?.flatten())
            }
            None if !self.catalog.registry().encrypts_all() => return Ok(None),
            Some(DefaultKey::Cluster) | None => NewEncryption::Cluster,
        };
        let encryption = self.catalog.new_encryption(target, key, &requested).await?;
        Ok(Some(Box::new(encryption.with_kms_attributes(attributes)?)))
    }
}

/// Checks that the policy of `target` would allow a log object of `source` now.
///
/// # Errors
/// Returns `AccessDenied` with the statement that the policy lacks.
pub(in crate::s3) fn check_setting(
    call: &Call,
    source: &BucketRecord,
    target: &BucketRecord,
    logging: &AccessLogging,
) -> Result<(), S3Error> {
    let now = call.shared.clock.wall();
    let stream = Stream::new((&source.name, &source.owner), logging, now);
    let key = stream.object_key(&call.shared.region, now, 0);
    LogWrite { stream: &stream, target, key: &key, now }.authorize()
}

/// The body of a log object.
struct MemoryBody {
    bytes: Bytes,
    sent: usize,
    md5: Md5,
}

impl MemoryBody {
    /// Size of the pieces in which the body is hashed and passed on.
    const PIECE_BYTES: usize = 256 << 10;
}

#[boxed]
impl BodySource for MemoryBody {
    fn length(&self) -> Option<u64> {
        Some(self.bytes.len() as u64)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let piece =
            self.bytes.slice(self.sent..self.bytes.len().min(self.sent + Self::PIECE_BYTES));
        self.sent += piece.len();
        self.md5.update(&piece);
        Ok((!piece.is_empty()).then_some(piece))
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        let md5 = BodyMd5::Known(std::mem::take(&mut self.md5).finish());
        Ok(VerifiedBody { md5, checksums: Vec::new() })
    }
}
