//! The access log records that await delivery. This module performs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::s3::dates;
use quorate_base::env::{Monotonic, UnixMillis};
use quorate_registry::settings::policy::AccountNumber;
use quorate_registry::settings::{AccessLogging, LogKeyFormat};
use quorate_registry::{BucketName, OwnerId};

/// Size at which a batch is delivered before its interval has passed.
const BATCH_BYTES: usize = 4 << 20;
/// Maximum size of the undelivered records of one source bucket.
const SOURCE_BYTES_MAX: usize = 16 << 20;
/// Maximum size of all undelivered records.
const TOTAL_BYTES_MAX: usize = 64 << 20;
const MILLIS_PER_DAY: u64 = 24 * 3_600_000;

/// The properties that all records of a log object share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stream {
    pub(super) source: BucketName,
    /// The account of the source bucket.
    pub(super) account: OwnerId,
    /// The setting at the time of the requests.
    pub(super) logging: AccessLogging,
    /// The start of the day on which the requests arrived.
    day: UnixMillis,
}

impl Stream {
    /// Returns the stream for a request that arrived at `time`.
    pub(super) fn new(
        (source, account): (&BucketName, &OwnerId),
        logging: &AccessLogging,
        time: UnixMillis,
    ) -> Self {
        let day = UnixMillis(time.0 - time.0 % MILLIS_PER_DAY);
        Self { source: source.clone(), account: account.clone(), logging: logging.clone(), day }
    }

    /// Returns the key of a log object that is delivered at `now`.
    pub(super) fn object_key(&self, region: &str, now: UnixMillis, unique: u64) -> String {
        let format = self.logging.key_format.unwrap_or(LogKeyFormat::Simple);
        // As in AWS, a key that is partitioned by event time has the time 00:00:00.
        let time = if format == LogKeyFormat::PartitionedByEventTime { self.day } else { now };
        let time = dates::iso(time);
        let stamp = time.get(..19).unwrap_or_default().replace(['T', ':'], "-");
        let partition = match format {
            LogKeyFormat::Simple => String::new(),
            LogKeyFormat::PartitionedByEventTime | LogKeyFormat::PartitionedByDeliveryTime => {
                let day = time.get(..10).unwrap_or_default().replace('-', "/");
                format!(
                    "{}/{region}/{}/{day}/",
                    AccountNumber::of(&self.account.0),
                    self.source.as_str()
                )
            }
        };
        format!("{}{partition}{stamp}-{unique:016X}", self.logging.target_prefix)
    }
}

/// The records of a log object that is still growing.
struct OpenBatch {
    text: String,
    records: u64,
    opened: Monotonic,
}

/// The complete contents of a log object.
pub(super) struct Batch {
    pub(super) stream: Stream,
    pub(super) body: Bytes,
    pub(super) records: u64,
}

/// The result of adding a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Added {
    /// The record joined a batch.
    Buffered,
    /// The record opened or filled a batch, so the delivery schedule has changed.
    Rescheduled,
    /// The record did not fit.
    Dropped,
}

/// The open batches, and the memory of all batches that have not been released.
#[derive(Default)]
pub(super) struct Buffer {
    open: BTreeMap<Stream, OpenBatch>,
    bytes_by_source: BTreeMap<BucketName, usize>,
    bytes: usize,
}

impl Buffer {
    /// Appends `record` to the batch of `stream`.
    pub(super) fn add(&mut self, stream: Stream, record: &str, now: Monotonic) -> Added {
        let of_source = self.bytes_by_source.get(&stream.source).copied().unwrap_or(0);
        if of_source + record.len() > SOURCE_BYTES_MAX
            || self.bytes + record.len() > TOTAL_BYTES_MAX
        {
            return Added::Dropped;
        }
        self.bytes += record.len();
        self.bytes_by_source.insert(stream.source.clone(), of_source + record.len());
        let empty = || OpenBatch { text: String::new(), records: 0, opened: now };
        let batch = self.open.entry(stream).or_insert_with(empty);
        batch.text.push_str(record);
        batch.records += 1;
        let is_urgent = batch.text.len() >= BATCH_BYTES || self.bytes >= TOTAL_BYTES_MAX / 2;
        if batch.records == 1 || is_urgent { Added::Rescheduled } else { Added::Buffered }
    }

    /// Closes and returns the batches that are full or at least `age` old. It closes all batches if
    /// the open ones use half of the memory.
    pub(super) fn take_due(&mut self, now: Monotonic, age: Duration) -> Vec<Batch> {
        let open_bytes: usize = self.open.values().map(|batch| batch.text.len()).sum();
        let is_due = |_: &Stream, batch: &mut OpenBatch| {
            open_bytes >= TOTAL_BYTES_MAX / 2
                || batch.text.len() >= BATCH_BYTES
                || now.since(batch.opened) >= age
        };
        let close = |(stream, batch): (Stream, OpenBatch)| Batch {
            stream,
            body: Bytes::from(batch.text.into_bytes().into_boxed_slice()),
            records: batch.records,
        };
        self.open.extract_if(.., is_due).map(close).collect()
    }

    /// Returns the time at which the oldest open batch received its first record.
    pub(super) fn oldest(&self) -> Option<Monotonic> {
        self.open.values().map(|batch| batch.opened).min()
    }

    /// Frees the memory budget of a batch that was delivered or dropped.
    pub(super) fn release(&mut self, batch: &Batch) {
        self.bytes -= batch.body.len();
        let source = &batch.stream.source;
        let remaining = self.bytes_by_source.remove(source).unwrap_or(0) - batch.body.len();
        if remaining > 0 {
            self.bytes_by_source.insert(source.clone(), remaining);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{AccountNumber, Added, BATCH_BYTES, Buffer, Stream};
    use quorate_base::env::{Monotonic, UnixMillis};
    use quorate_registry::settings::{AccessLogging, LogKeyFormat};
    use quorate_registry::{BucketName, OwnerId};

    const START: Monotonic = Monotonic(Duration::ZERO);
    const MINUTE: Duration = Duration::from_secs(60);
    /// 2019-02-06T00:00:38Z.
    const TIME: UnixMillis = UnixMillis(1_549_411_238_000);

    fn stream(source: &str, key_format: Option<LogKeyFormat>) -> Stream {
        let (target_bucket, target_prefix) = ("logs".parse().unwrap(), "p/".to_owned());
        let logging = AccessLogging { target_bucket, target_prefix, key_format };
        let source: BucketName = source.parse().unwrap();
        Stream::new((&source, &OwnerId("o".to_owned())), &logging, TIME)
    }

    #[test]
    fn keys_have_the_formats_of_aws() {
        let next_day = UnixMillis(TIME.0 + 86_400_000);
        let key = |format| stream("src", format).object_key("eu", next_day, 0xAB);

        let account = AccountNumber::of("o");
        assert_eq!(key(None), "p/2019-02-07-00-00-38-00000000000000AB");
        assert_eq!(
            key(Some(LogKeyFormat::PartitionedByDeliveryTime)),
            format!("p/{account}/eu/src/2019/02/07/2019-02-07-00-00-38-00000000000000AB")
        );
        assert_eq!(
            key(Some(LogKeyFormat::PartitionedByEventTime)),
            format!("p/{account}/eu/src/2019/02/06/2019-02-06-00-00-00-00000000000000AB")
        );
    }

    #[test]
    fn small_batch_is_due_after_the_interval() {
        let mut buffer = Buffer::default();
        assert_eq!(buffer.add(stream("src", None), "a\n", START), Added::Rescheduled);
        assert_eq!(buffer.add(stream("src", None), "b\n", START), Added::Buffered);

        assert!(buffer.take_due(START, MINUTE).is_empty());
        let due = buffer.take_due(START + MINUTE, MINUTE);

        assert_eq!((due.len(), &due[0].body[..], due[0].records), (1, &b"a\nb\n"[..], 2));
    }

    #[test]
    fn bucket_with_an_unavailable_target_leaves_memory_for_other_buckets() {
        let (mut buffer, record) = (Buffer::default(), "a".repeat(BATCH_BYTES));
        for _ in 0..4 {
            assert_eq!(buffer.add(stream("busy", None), &record, START), Added::Rescheduled);
        }
        let undelivered = buffer.take_due(START, MINUTE);

        assert_eq!(buffer.add(stream("busy", None), "a", START), Added::Dropped);
        assert_eq!(buffer.add(stream("quiet", None), "a", START), Added::Rescheduled);
        buffer.release(&undelivered[0]);
        assert_eq!(buffer.add(stream("busy", None), "a", START), Added::Rescheduled);
    }
}
