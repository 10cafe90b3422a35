//! The segment log as its callers see it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use super::compaction::Compacting;
use super::files::SegmentFiles;
use super::fresh::FreshQueue;
use super::headroom::{Headroom, Reserve, Source};
use super::ledger::Ledger;
use super::neighbours::Company;
use super::reader::{CheckedChunk, Reader};
use super::record::{HEADER_BYTES, PAYLOAD_BYTES_MAX};
use super::recovery::{RecoveryReport, recover};
use super::writer::{Action, Reply, Request, Work, Writer};
use super::{FragmentKey, SealedExtent, SegmentFigures, SegmentOptions, refused};
use crate::codec::Crc32c;
use crate::env::{TaskHandle, Tasks, blocking};
use crate::store::disk::{Disk, DiskSpace};
use crate::store::driver::{self, Burst};
use crate::store::error::StoreError;
use crate::store::figures::SEGMENT_LATENCY;
use crate::store::meta::{Batch, MetaStore};
use crate::types::{DiskId, ExtentId};

/// The longest record of an extent.
const RECORD_BYTES_MAX: usize = 1 << 20;
/// The most chunks of an extent.
const CHUNKS_MAX: u32 = 1 << 16;

/// The chunks of one disk. Clones share one writer, which ends with the last of them.
#[derive(Clone)]
pub struct SegmentLog {
    pub(super) inner: Arc<Inner>,
    /// Who has the bytes that are written by this handle.
    source: Source,
}

pub(super) struct Inner {
    shared: Arc<Shared>,
    pub(super) reader: Arc<Reader>,
    pub(super) files: Arc<SegmentFiles>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) fresh: Arc<FreshQueue>,
    pub(super) headroom: Arc<Headroom>,
    /// Held by the one compaction that works.
    pub(super) compacting: tokio::sync::Mutex<Compacting>,
    tasks: Arc<dyn Tasks>,
    room_max: u32,
    _task: TaskHandle,
}

struct Shared {
    queue: Mutex<Queue>,
    room: Arc<Semaphore>,
    wake: Arc<Notify>,
    writer: Mutex<Writer>,
}

#[derive(Default)]
struct Queue {
    requests: VecDeque<Request>,
    running: bool,
    stopped: Option<StoreError>,
}

impl SegmentLog {
    /// Opens the log in `disk`, recovering what a crash left, and starts its writer.
    ///
    /// Damage is no error: it is in the report, and what it hit answers `Damaged`.
    ///
    /// # Errors
    /// If the folder belongs to another disk or cannot be read, or the tables fail.
    pub async fn open(
        disk: Arc<dyn Disk>,
        meta: Arc<dyn MetaStore>,
        tasks: Arc<dyn Tasks>,
        options: SegmentOptions,
    ) -> Result<(Self, RecoveryReport), StoreError> {
        Self::open_among(disk, meta, tasks, options, Company::none()).await
    }

    /// As [`SegmentLog::open`], for one of several logs with the same tables.
    pub(super) async fn open_among(
        disk: Arc<dyn Disk>,
        meta: Arc<dyn MetaStore>,
        tasks: Arc<dyn Tasks>,
        options: SegmentOptions,
        company: Company,
    ) -> Result<(Self, RecoveryReport), StoreError> {
        let files = Arc::new(SegmentFiles::new(disk, company.logs));
        let neighbours = company.neighbours.clone();
        let (recovering, rows) = (Arc::clone(&files), Arc::clone(&meta));
        let reserve = Reserve { segment: options.segment_size.0, tables: meta.working_room() };
        let recovered = blocking(&tasks, move || {
            let recovered = recover(&recovering, &*rows, options.disk, neighbours.as_deref())?;
            let ledger = Ledger::open(options.disk, rows, &recovered.lengths)?;
            Ok((recovered, Arc::new(ledger), Arc::new(Headroom::open(recovering, reserve)?)))
        });
        let (recovered, ledger, headroom) = recovered.await.unwrap_or(Err(StoreError::Stopping))?;
        if let Some(neighbours) = &company.neighbours {
            neighbours.enter(&ledger);
        }
        let fresh = Arc::clone(&company.fresh);
        let writer = Writer::new(
            options,
            Arc::clone(&meta),
            Arc::clone(&files),
            &recovered,
            Arc::clone(&ledger),
            company,
            Arc::clone(&headroom),
        )?;
        let room_max = u32::try_from(options.queue_bytes_max.0).unwrap_or(u32::MAX).max(1);
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue::default()),
            room: Arc::new(Semaphore::new(usize::try_from(room_max).unwrap_or(1))),
            wake: Arc::default(),
            writer: Mutex::new(writer),
        });
        let task = driver::start("segment writer", &shared, Arc::clone(&tasks));
        let reader = Arc::new(Reader::new(options.disk, meta, Arc::clone(&files)));
        let compacting = tokio::sync::Mutex::default();
        let inner = Inner {
            shared,
            reader,
            files,
            ledger,
            fresh,
            headroom,
            compacting,
            tasks,
            room_max,
            _task: task,
        };
        Ok((Self { inner: Arc::new(inner), source: Source::Client }, recovered.report))
    }

    /// The same log for bytes that other nodes have: these may use a part of the room that is kept
    /// from clients.
    #[must_use]
    pub fn for_repairs(&self) -> Self {
        self.writing_for(Source::Peers)
    }

    pub(super) fn writing_for(&self, source: Source) -> Self {
        Self { inner: Arc::clone(&self.inner), source }
    }

    pub(super) fn disk(&self) -> DiskId {
        self.inner.ledger.disk()
    }

    /// Whether there is room for more than compactions and deletions need. `bytes` are counted as
    /// written, by somebody else than the log.
    ///
    /// # Errors
    /// [`StoreError::Full`] if there is none.
    pub fn check_headroom(&self, bytes: u64) -> Result<(), StoreError> {
        self.inner.headroom.check(self.source)?;
        self.inner.headroom.used(bytes);
        Ok(())
    }

    /// Measures the free room now, which others use up too. Blocks for a system call.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn measure_headroom(&self) -> Result<(), StoreError> {
        self.inner.headroom.measure()
    }

    /// Queues one chunk of an extent and resolves once there is room for it; it is durable only
    /// with the extent's seal, which also reports if it could not be written. Chunks of one extent
    /// are numbered from 0; one that is appended again replaces the first.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if `payload` does not match `crc`; [`StoreError::Stopped`].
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
        let room = self.inner.room(payload.len()).await?;
        let action = Action::Chunk { number: chunk, crc, payload };
        self.inner.shared.send(Work::Extent(key, self.source, action), Some(room))
    }

    /// Makes the extent's chunks 0 to `chunks` durable together with `record`, which becomes its
    /// row in `Family::Extents`. Many seals share one sync.
    ///
    /// # Errors
    /// [`StoreError::Full`] if any of it found no room, or only such as is kept for compactions;
    /// [`StoreError::Stopped`] after a failed sync; [`StoreError::Io`] if chunks are missing. The
    /// extent is then abandoned.
    pub async fn seal(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: u32,
        record: Bytes,
    ) -> Result<(), StoreError> {
        let key = FragmentKey { extent, fragment };
        check_seal(key, chunks, &record)?;
        let room = self.inner.room(record.len()).await?;
        let (reply, answer) = oneshot::channel();
        let action = Action::Seal { chunks, record, reply };
        self.inner.shared.send(Work::Extent(key, self.source, action), Some(room))?;
        answer.await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Writes a small extent at once: its chunks and its seal, with one sync.
    ///
    /// # Errors
    /// As for [`SegmentLog::append`] and [`SegmentLog::seal`].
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
        let room = self.inner.room(bytes + record.len()).await?;
        let (reply, answer) = oneshot::channel();
        let action = Action::Whole { chunks, record, reply };
        self.inner.shared.send(Work::Extent(key, self.source, action), Some(room))?;
        answer.await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Forgets an extent that was appended to and not sealed: its writer went away.
    pub fn abandon(&self, extent: ExtentId, fragment: u8) {
        let key = FragmentKey { extent, fragment };
        // A log that has stopped has forgotten it already.
        drop(self.inner.shared.send(Work::Extent(key, self.source, Action::Abandon), None));
    }

    /// Adds to `batch` what forgets a sealed extent here: once it is committed, its bytes are
    /// dead, and a compaction gives their room back. If it is dropped or fails, nothing changes.
    /// The row in `Family::Extents` is the caller's to change in the same batch.
    ///
    /// The batch itself, or a copy of it, must be what is written: it keeps compactions from the
    /// extent until then.
    pub fn forget(&self, extent: ExtentId, fragment: u8, batch: &mut Batch) {
        // Replay begins behind the seals whose rows were durable before this batch, so it does
        // not bring the extent back.
        self.inner.ledger.forget(FragmentKey { extent, fragment }, batch);
    }

    /// Forgets an extent that may have been here and has no record that can be read; false if it
    /// has one, or is being sealed: whoever brings its bytes at the same time does not lose them.
    ///
    /// # Errors
    /// If rows cannot be read or written.
    pub async fn forget_unsealed(
        &self,
        extent: ExtentId,
        fragment: u8,
    ) -> Result<bool, StoreError> {
        let ledger = Arc::clone(&self.inner.ledger);
        let forget = move || ledger.forget_unsealed(FragmentKey { extent, fragment });
        self.inner.blocking(forget).await
    }

    /// What is durable of an extent.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if it may have been here and its seal cannot be read.
    pub fn find(&self, extent: ExtentId, fragment: u8) -> Result<Option<SealedExtent>, StoreError> {
        self.inner.reader.find(FragmentKey { extent, fragment })
    }

    /// The first chunks of a range, in one hop off the async threads: as many as lie within
    /// 4 MiB, at least one if there is one; ask again from where it ended. Each is checked by
    /// itself. `None` only if the extent is certainly not here; fewer than asked for if it is
    /// forgotten meanwhile.
    ///
    /// # Errors
    /// Outside, if the extent cannot be found; inside, for that chunk: [`StoreError::Damaged`], or
    /// [`StoreError::TooManyFiles`] if it could not be looked at.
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

    /// Makes the derived rows durable, which shortens the next recovery. Called now and then, and
    /// at the node's stop.
    ///
    /// # Errors
    /// Those of the tables.
    pub async fn checkpoint(&self) -> Result<(), StoreError> {
        let reader = Arc::clone(&self.inner.reader);
        self.inner.blocking(move || reader.meta().sync()).await
    }

    /// Why nothing more is written until the node is started again; `None` while the log goes on.
    #[must_use]
    pub fn stopped(&self) -> Option<StoreError> {
        self.inner.shared.queue.lock().stopped.clone()
    }

    /// Sizes for `/metrics`.
    #[must_use]
    pub fn figures(&self) -> SegmentFigures {
        self.inner.ledger.figures()
    }

    /// Room on the disk, the reserve that is kept from clients included.
    ///
    /// # Errors
    /// If the system does not tell.
    pub async fn space(&self) -> Result<DiskSpace, StoreError> {
        let files = Arc::clone(&self.inner.files);
        self.inner.blocking(move || files.disk().space()).await
    }
}

impl Inner {
    /// Runs `work` off the async threads.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        blocking(&self.tasks, work).await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Queues work of `bytes` and waits for its answer.
    pub(super) async fn ask<T>(
        &self,
        bytes: usize,
        work: impl FnOnce(Reply<T>) -> Work,
    ) -> Result<T, StoreError> {
        let room = self.room(bytes).await?;
        let (reply, answer) = oneshot::channel();
        self.shared.send(work(reply), Some(room))?;
        answer.await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Nothing more is written.
    pub(super) fn stop(&self, error: &StoreError) {
        self.shared.stop(error);
    }

    async fn room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, StoreError> {
        // A request that is larger than the whole queue gets the queue for itself.
        let bytes = u32::try_from(bytes + HEADER_BYTES).unwrap_or(u32::MAX).min(self.room_max);
        match Arc::clone(&self.shared.room).acquire_many_owned(bytes).await {
            Ok(room) => Ok(room),
            Err(_closed) => Err(self.shared.stopped()),
        }
    }
}

impl Shared {
    fn send(&self, work: Work, room: Option<OwnedSemaphorePermit>) -> Result<(), StoreError> {
        let mut queue = self.queue.lock();
        if let Some(stopped) = &queue.stopped {
            return Err(stopped.clone());
        }
        queue.requests.push_back(Request { work, room });
        if !std::mem::replace(&mut queue.running, true) {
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
        let refused = {
            let mut queue = self.queue.lock();
            queue.stopped.get_or_insert_with(|| error.clone());
            std::mem::take(&mut queue.requests)
        };
        self.room.close();
        for request in refused {
            request.work.refuse(error);
        }
    }
}

impl Burst for Shared {
    fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    fn run(&self) {
        let mut writer = self.writer.lock();
        while let Some(group) = self.next_group() {
            let timer = SEGMENT_LATENCY.start_timer();
            writer.write(group);
            timer.observe_duration();
            if let Some(error) = writer.stopped() {
                self.stop(error);
            }
        }
    }

    fn refuse(&self) {
        self.stop(&StoreError::Stopping);
    }
}

fn check_chunk(
    key: FragmentKey,
    chunk: u32,
    crc: Crc32c,
    payload: &Bytes,
) -> Result<(), StoreError> {
    if payload.len() > PAYLOAD_BYTES_MAX || chunk >= CHUNKS_MAX {
        let reason = format!("chunk {chunk} of {} bytes is out of bounds", payload.len());
        return Err(refused("append", key, reason));
    }
    if !crc.matches(payload) {
        return Err(StoreError::Damaged {
            path: std::path::PathBuf::from(format!("extent {}", key.extent)),
            reason: format!("chunk {chunk} was damaged on its way here"),
        });
    }
    Ok(())
}

fn check_seal(key: FragmentKey, chunks: u32, record: &Bytes) -> Result<(), StoreError> {
    if chunks > CHUNKS_MAX || record.len() > RECORD_BYTES_MAX {
        let reason =
            format!("{chunks} chunks and a record of {} bytes are out of bounds", record.len());
        return Err(refused("seal", key, reason));
    }
    Ok(())
}
