//! The public interface of the segment log.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use quorate_macros::boxed;

use super::compaction::CompactionState;
use super::deferred::DeferredChunks;
use super::files::SegmentFiles;
use super::headroom::{Headroom, Reserve, WriteSource};
use super::reader::{CheckedChunk, Reader};
use super::record::{HEADER_BYTES, PAYLOAD_BYTES_MAX};
use super::recovery::{RecoveryReport, recover};
use super::request::{Action, Reply, Request, Work};
use super::shared_index::LogGroup;
use super::unregistered::UnregisteredQueue;
use super::usage::UsageTracker;
use super::writer::Writer;
use super::{FragmentKey, SealedExtent, SegmentOptions, SegmentStats, rejection_error};
use crate::disk::{Disk, DiskSpace};
use crate::driver::{self, ActivityLink, QueuedWriter};
use crate::error::StoreError;
use crate::meta::{Batch, MetaStore};
use crate::metrics::SEGMENT_LATENCY;
use quorate_base::codec::Crc32c;
use quorate_base::env::timeline::{self, Resource};
use quorate_base::env::{TaskHandle, Tasks, blocking, log};
use quorate_base::types::{DiskId, ExtentId};

/// Maximum size of an extent record in bytes.
const RECORD_BYTES_MAX: usize = 1 << 20;
/// Maximum number of chunks in an extent.
const CHUNKS_MAX: u32 = 1 << 16;
/// The budget of a recount at startup. It suffices for a small store.
const STARTUP_RECOUNT_BUDGET: usize = 16;

/// The segment log of one disk. Clones share one writer, which stops when the last clone is
/// dropped.
#[derive(Clone)]
pub struct SegmentLog {
    pub(super) inner: Arc<Inner>,
    /// The origin of the writes made through this handle.
    source: WriteSource,
}

pub(super) struct Inner {
    write_queue: Arc<WriteQueue>,
    pub(super) reader: Arc<Reader>,
    pub(super) files: Arc<SegmentFiles>,
    pub(super) usage: Arc<UsageTracker>,
    pub(super) unregistered: Arc<UnregisteredQueue>,
    pub(super) headroom: Arc<Headroom>,
    pub(super) group: LogGroup,
    /// The size of a full segment in bytes.
    pub(super) segment_size: u64,
    /// The compaction state. The lock serializes compaction steps.
    pub(super) compaction: tokio::sync::Mutex<CompactionState>,
    tasks: Arc<dyn Tasks>,
    /// The most capacity that one request takes. Deferred chunks alone never block such a request.
    request_bytes_max: u32,
    _task: TaskHandle,
}

struct WriteQueue {
    queue: Mutex<Queue>,
    queue_capacity: Arc<Semaphore>,
    wake: Arc<Notify>,
    writer: Mutex<Writer>,
    activity: ActivityLink,
}

#[derive(Default)]
struct Queue {
    requests: VecDeque<Request>,
    deferred: DeferredChunks,
    running: bool,
    stopped: Option<StoreError>,
}

impl SegmentLog {
    /// Opens the log on `disk`, runs crash recovery and starts the writer.
    ///
    /// Corruption does not make this call fail. It is listed in the report, and reads of the
    /// affected extents return `Damaged`.
    ///
    /// # Errors
    /// Returns an error if the directory belongs to another disk or cannot be read, or if the
    /// metadata store fails.
    pub async fn open(
        disk: Arc<dyn Disk>,
        meta: Arc<dyn MetaStore>,
        tasks: Arc<dyn Tasks>,
        options: SegmentOptions,
    ) -> Result<(Self, RecoveryReport), StoreError> {
        let group = LogGroup::new(&meta, options.disk, 1);
        Self::open_in_group(disk, meta, tasks, options, group).await
    }

    /// Behaves like [`SegmentLog::open`] for one of several logs that share a metadata store.
    #[boxed]
    pub(super) async fn open_in_group(
        disk: Arc<dyn Disk>,
        meta: Arc<dyn MetaStore>,
        tasks: Arc<dyn Tasks>,
        options: SegmentOptions,
        group: LogGroup,
    ) -> Result<(Self, RecoveryReport), StoreError> {
        let files = Arc::new(SegmentFiles::new(disk, group.logs));
        let LogGroup { shared_index, suspects, .. } = group.clone();
        let (recovering, rows) = (Arc::clone(&files), Arc::clone(&meta));
        let reserve = Reserve { segment: options.segment_size.0, metadata: meta.working_room() };
        let runner = Arc::clone(&tasks);
        let recovered = blocking(&tasks, move || {
            let usage = shared_index.attach(options.disk)?;
            let recovered = recover(&recovering, &*rows, &usage, &shared_index, &suspects)?;
            // The writer is created on an async thread, so its file must already be open.
            recovered.active.map(|it| recovering.get_or_open(it.segment)).transpose()?;
            Ok((recovered, usage, Arc::new(Headroom::open(recovering, reserve, runner)?)))
        });
        let (recovered, usage, headroom) = recovered.await.unwrap_or(Err(StoreError::Stopping))?;
        let unregistered = Arc::clone(&group.unregistered);
        let writer = Writer::new(
            options,
            Arc::clone(&meta),
            Arc::clone(&files),
            &recovered,
            Arc::clone(&usage),
            group.clone(),
            Arc::clone(&headroom),
        )?;
        let queue_bytes_max = u32::try_from(options.queue_bytes_max.0).unwrap_or(u32::MAX).max(1);
        let deferred_bytes_max = DeferredChunks::budget(queue_bytes_max, group.logs);
        let deferred = DeferredChunks::new(deferred_bytes_max as usize);
        let write_queue = Arc::new(WriteQueue {
            queue: Mutex::new(Queue { deferred, ..Queue::default() }),
            queue_capacity: Arc::new(Semaphore::new(usize::try_from(queue_bytes_max).unwrap_or(1))),
            wake: Arc::default(),
            writer: Mutex::new(writer),
            activity: group.activity.clone(),
        });
        let task = driver::start("segment writer", &write_queue, Arc::clone(&tasks));
        let locations = Arc::clone(&group.shared_index.locations);
        let reader = Arc::new(Reader::new(options.disk, locations, Arc::clone(&files)));
        let compaction = tokio::sync::Mutex::default();
        let inner = Inner {
            write_queue,
            reader,
            files,
            usage,
            unregistered,
            headroom,
            group,
            segment_size: options.segment_size.0,
            compaction,
            tasks,
            request_bytes_max: queue_bytes_max - deferred_bytes_max,
            _task: task,
        };
        let inner = Arc::new(inner);
        inner.resume_recount().await;
        Ok((Self { inner, source: WriteSource::Client }, recovered.report))
    }

    /// Returns a handle for repair writes, which may use part of the free space reserve.
    #[must_use]
    pub fn for_repairs(&self) -> Self {
        self.with_source(WriteSource::Repair)
    }

    pub(super) fn with_source(&self, source: WriteSource) -> Self {
        Self { inner: Arc::clone(&self.inner), source }
    }

    /// Returns the id of the log's disk.
    #[must_use]
    pub fn disk(&self) -> DiskId {
        self.inner.usage.disk()
    }

    /// Checks that the disk has free space beyond the reserve for compaction and deletion. It then
    /// counts `bytes`, which the caller writes outside the log, as used.
    ///
    /// # Errors
    /// Returns [`StoreError::Full`] if only reserved space is left.
    pub fn check_headroom(&self, bytes: u64) -> Result<(), StoreError> {
        self.inner.headroom.check(self.source)?;
        self.inner.headroom.record_written(bytes);
        Ok(())
    }

    /// Measures the free space again, because other writers also use the disk. Blocks for one
    /// system call.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    pub fn measure_headroom(&self) -> Result<(), StoreError> {
        self.inner.headroom.measure()
    }

    /// Queues one chunk of an extent, waiting for queue capacity if necessary. The chunk becomes
    /// durable with the extent's seal, which also reports any write error. Chunks are numbered from
    /// 0, and appending the same number again replaces the earlier chunk.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if `payload` does not match `crc`, and
    /// [`StoreError::Stopped`] if the log has stopped.
    pub async fn append(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunk: u32,
        crc: Crc32c,
        payload: Bytes,
    ) -> Result<(), StoreError> {
        let key = FragmentKey { extent, fragment };
        check_chunk(key, chunk, crc, &payload)?;
        self.queue_chunk(key, chunk, (crc, payload)).await
    }

    /// Behaves like [`SegmentLog::append`], but does not compute the checksum again.
    pub(super) async fn queue_chunk(
        &self,
        key: FragmentKey,
        chunk: u32,
        (crc, payload): CheckedChunk,
    ) -> Result<(), StoreError> {
        check_limits(key, chunk, &payload)?;
        let _wait = timeline::wait(Resource::DiskWrite(self.disk()));
        let permit = self.inner.queue_capacity(payload.len()).await?;
        let action = Action::Chunk { number: chunk, crc, payload };
        self.inner.write_queue.send(Work::Extent(key, self.source, action), Some(permit))
    }

    /// Makes the extent's chunks `0..chunks` durable together with `record`, which becomes the
    /// extent's row in `Family::Extents`. Concurrent seals share one sync.
    ///
    /// # Errors
    /// Returns [`StoreError::Full`] if the disk is full or only reserved space is left,
    /// [`StoreError::Stopped`] after a failed sync, and [`StoreError::Io`] if chunks are missing.
    /// The extent is then abandoned.
    pub async fn seal(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: u32,
        record: Bytes,
    ) -> Result<(), StoreError> {
        let key = FragmentKey { extent, fragment };
        check_seal(key, chunks, &record)?;
        let _wait = timeline::wait(Resource::DiskWrite(self.disk()));
        let permit = self.inner.queue_capacity(record.len()).await?;
        let (reply, receiver) = oneshot::channel();
        let action = Action::Seal { chunks, record, reply };
        self.inner.write_queue.send(Work::Extent(key, self.source, action), Some(permit))?;
        receiver.await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Writes the chunks and the seal of a small extent with one request and one sync.
    ///
    /// # Errors
    /// Returns the errors of [`SegmentLog::append`] and [`SegmentLog::seal`].
    pub async fn put_whole(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: Vec<(Crc32c, Bytes)>,
        record: Bytes,
    ) -> Result<(), StoreError> {
        let key = FragmentKey { extent, fragment };
        check_seal(key, u32::try_from(chunks.len()).unwrap_or(u32::MAX), &record)?;
        for (number, (crc, payload)) in (0..).zip(&chunks) {
            check_chunk(key, number, *crc, payload)?;
        }
        let bytes = chunks.iter().map(|(_, payload)| payload.len() + HEADER_BYTES).sum::<usize>();
        let _wait = timeline::wait(Resource::DiskWrite(self.disk()));
        let permit = self.inner.queue_capacity(bytes + record.len()).await?;
        let (reply, receiver) = oneshot::channel();
        let action = Action::Whole { chunks, record, reply };
        self.inner.write_queue.send(Work::Extent(key, self.source, action), Some(permit))?;
        receiver.await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Discards an unsealed extent whose writer was cancelled.
    pub fn abandon(&self, extent: ExtentId, fragment: u8) {
        let key = FragmentKey { extent, fragment };
        // The send fails only if the log has stopped, and a stopped log never seals the extent.
        drop(self.inner.write_queue.send(Work::Extent(key, self.source, Action::Abandon), None));
    }

    /// Adds the local deletion of a sealed extent to `batch`. Once the batch is committed, the
    /// extent's bytes are dead and compaction reclaims them. Nothing changes if the batch is
    /// dropped or fails. The caller must update the row in `Family::Extents` in the same batch.
    ///
    /// The caller must write this batch or a clone of it, because compaction cannot move the extent
    /// while the batch is pending.
    pub fn forget(&self, extent: ExtentId, fragment: u8, batch: &mut Batch) {
        // Recovery replays only seals whose rows were not yet durable. Once this batch is durable,
        // the rows derived from the extent's seal are also durable, so recovery cannot resurrect
        // the extent.
        self.inner.group.shared_index.delete(FragmentKey { extent, fragment }, batch);
    }

    /// Deletes the index row of an extent that may have been stored here but has no readable
    /// record. Returns false if the extent has a record or is being sealed, so a concurrent repair
    /// does not lose its data.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read or written.
    pub async fn forget_unsealed(
        &self,
        extent: ExtentId,
        fragment: u8,
    ) -> Result<bool, StoreError> {
        let index = Arc::clone(&self.inner.group.shared_index);
        let forget = move || index.delete_unsealed(FragmentKey { extent, fragment });
        self.inner.blocking(forget).await
    }

    /// Looks up a sealed extent.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the extent may have been stored here but its seal is
    /// unreadable.
    pub fn find(&self, extent: ExtentId, fragment: u8) -> Result<Option<SealedExtent>, StoreError> {
        let key = FragmentKey { extent, fragment };
        self.inner.usage.row(key)?.map_or(Ok(None), |row| self.inner.reader.describe(key, &row))
    }

    /// Reads and verifies the first chunks of a range in one call on a blocking thread. It returns
    /// up to 4 MiB, and at least one chunk if any exists. Call it again for the rest of the range.
    ///
    /// Returns `None` only if the extent is definitely not stored here. Returns fewer chunks if the
    /// extent is deleted during the read.
    ///
    /// # Errors
    /// The outer error means that the extent lookup failed. An inner error applies to one chunk:
    /// [`StoreError::Damaged`], or [`StoreError::TooManyFiles`] if its segment could not be opened.
    pub async fn read_many(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: Range<u32>,
    ) -> Result<Option<Vec<Result<CheckedChunk, StoreError>>>, StoreError> {
        let key = FragmentKey { extent, fragment };
        let reader = Arc::clone(&self.inner.reader);
        let read = move || {
            let runs = reader.runs(key)?;
            Ok(runs.map(|runs| reader.read_many(key, &runs, chunks)))
        };
        self.inner.blocking(read).await
    }

    /// Makes the derived rows durable, which shortens the next recovery. It is called periodically
    /// and at shutdown.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be synced.
    pub async fn checkpoint(&self) -> Result<(), StoreError> {
        let inner = Arc::clone(&self.inner);
        self.inner.blocking(move || inner.usage.save().and(inner.reader.meta().sync())).await
    }

    /// Returns the error that has stopped all writes until the node restarts, or `None` if the log
    /// is running.
    #[must_use]
    pub fn stopped(&self) -> Option<StoreError> {
        self.inner.write_queue.queue.lock().stopped.clone()
    }

    /// Returns size statistics for `/metrics`.
    #[must_use]
    pub fn stats(&self) -> SegmentStats {
        self.inner.usage.stats(self.inner.segment_size)
    }

    /// Returns the disk's size and free space, including the reserve.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    pub async fn space(&self) -> Result<DiskSpace, StoreError> {
        let files = Arc::clone(&self.inner.files);
        self.inner.blocking(move || files.disk().space()).await
    }
}

impl Inner {
    /// Starts to complete the totals, if necessary. Compaction continues the recount, so a failure
    /// does not prevent startup.
    async fn resume_recount(self: &Arc<Self>) {
        if self.usage.totals().are_complete() {
            return;
        }
        let inner = Arc::clone(self);
        if let Err(error) = self.blocking(move || inner.recount(STARTUP_RECOUNT_BUDGET)).await {
            log::error!(%error, "failed to count the live bytes of the segments");
        }
    }

    /// Runs `work` on a blocking thread.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        blocking(&self.tasks, work).await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Queues a request of size `bytes` and waits for the writer's reply.
    pub(super) async fn submit<T>(
        &self,
        bytes: usize,
        work: impl FnOnce(Reply<T>) -> Work,
    ) -> Result<T, StoreError> {
        let permit = self.queue_capacity(bytes).await?;
        let (reply, receiver) = oneshot::channel();
        self.write_queue.send(work(reply), Some(permit))?;
        receiver.await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Stops the log, so that it rejects all further writes.
    pub(super) fn stop(&self, error: &StoreError) {
        self.write_queue.stop(error);
    }

    async fn queue_capacity(&self, bytes: usize) -> Result<OwnedSemaphorePermit, StoreError> {
        // A request that is larger than the queue must still be admitted.
        let bytes =
            u32::try_from(bytes + HEADER_BYTES).unwrap_or(u32::MAX).min(self.request_bytes_max);
        match Arc::clone(&self.write_queue.queue_capacity).acquire_many_owned(bytes).await {
            Ok(permit) => Ok(permit),
            Err(_closed) => Err(self.write_queue.stopped()),
        }
    }
}

impl WriteQueue {
    fn send(&self, work: Work, permit: Option<OwnedSemaphorePermit>) -> Result<(), StoreError> {
        let mut queue = self.queue.lock();
        if let Some(stopped) = &queue.stopped {
            return Err(stopped.clone());
        }
        let Queue { requests, deferred, running, .. } = &mut *queue;
        deferred.push(Request { work, permit }, requests);
        if !requests.is_empty() && !std::mem::replace(running, true) {
            self.wake.notify_one();
        }
        Ok(())
    }

    fn stopped(&self) -> StoreError {
        self.queue.lock().stopped.clone().unwrap_or(StoreError::Stopping)
    }

    fn next_group(&self) -> Option<Vec<Request>> {
        let mut queue = self.queue.lock();
        if queue.requests.is_empty() {
            queue.running = false;
            return None;
        }
        Some(queue.requests.drain(..).collect())
    }

    fn stop(&self, error: &StoreError) {
        let rejected = {
            let mut queue = self.queue.lock();
            queue.stopped.get_or_insert_with(|| error.clone());
            queue.deferred = DeferredChunks::default();
            std::mem::take(&mut queue.requests)
        };
        self.queue_capacity.close();
        self.activity.note();
        for request in rejected {
            request.work.reject(error);
        }
    }
}

impl QueuedWriter for WriteQueue {
    fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    fn run(&self) {
        let mut writer = self.writer.lock();
        while let Some(group) = self.next_group() {
            let timer = SEGMENT_LATENCY.start_timer();
            writer.write(group);
            timer.observe_duration();
            self.activity.note();
            if let Some(error) = writer.stopped() {
                self.stop(error);
            }
        }
    }

    fn reject_all(&self) {
        self.stop(&StoreError::Stopping);
    }
}

fn check_limits(key: FragmentKey, chunk: u32, payload: &Bytes) -> Result<(), StoreError> {
    if payload.len() > PAYLOAD_BYTES_MAX || chunk >= CHUNKS_MAX {
        let reason = format!(
            "chunk {chunk} ({} bytes) exceeds the limit on chunk number or size",
            payload.len()
        );
        return Err(rejection_error("append", key, reason));
    }
    Ok(())
}

fn check_chunk(
    key: FragmentKey,
    chunk: u32,
    crc: Crc32c,
    payload: &Bytes,
) -> Result<(), StoreError> {
    check_limits(key, chunk, payload)?;
    if !crc.matches(payload) {
        return Err(StoreError::Damaged {
            path: std::path::PathBuf::from(format!("extent {}", key.extent)),
            reason: format!("chunk {chunk} was corrupted in transit"),
        });
    }
    Ok(())
}

fn check_seal(key: FragmentKey, chunks: u32, record: &Bytes) -> Result<(), StoreError> {
    if chunks > CHUNKS_MAX || record.len() > RECORD_BYTES_MAX {
        let reason = format!(
            "the chunk count ({chunks}) or the record size ({} bytes) exceeds its limit",
            record.len()
        );
        return Err(rejection_error("seal", key, reason));
    }
    Ok(())
}
