//! The chunks that wait for further chunks of their extent. Concurrent uploads would otherwise
//! alternate on disk, and a download would need a seek for each chunk. No caller waits for a chunk
//! before its seal, and one large write also costs much less than several small ones.
//!
//! # Invariants
//! 1. The requests for one extent reach the writer in their original order.
//! 2. The waiting chunks never exceed the budget. The oldest runs leave first, so stalled uploads
//!    cannot occupy the budget.

use std::collections::VecDeque;

use quorate_base::types::invariant;

use super::FragmentKey;
use super::record::HEADER_BYTES;
use super::request::{Action, Request, Work};

/// Size in bytes of a full chunk. A shorter chunk ends its extent, so deferring it gains nothing.
const FULL_CHUNK_BYTES: usize = 256 << 10;

/// Number of chunks in a full run. Runs end at multiples of it, like the reads of a whole fragment.
const RUN_CHUNKS: u32 = 8;

/// The bytes that are written beyond the excess over the budget, so that each write is large.
const OVERFLOW_BYTES: usize = 3 * FULL_CHUNK_BYTES;

/// The waiting chunks of one log, by extent. They keep their share of the queue's capacity.
#[derive(Default)]
pub(super) struct DeferredChunks {
    /// The runs, oldest first.
    runs: VecDeque<Run>,
    bytes: usize,
    bytes_max: usize,
}

struct Run {
    key: FragmentKey,
    chunks: Vec<Request>,
    bytes: usize,
}

impl DeferredChunks {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Returns the part of a queue that waiting chunks may occupy on a node with `logs` disks. With
    /// more disks, each disk receives fewer uploads at once.
    pub(super) fn budget(queue_bytes: u32, logs: usize) -> u32 {
        queue_bytes / u32::try_from(logs).unwrap_or(u32::MAX).clamp(2, 8)
    }

    /// Accepts a request, and appends all requests that may no longer wait to `due`.
    pub(super) fn push(&mut self, request: Request, due: &mut VecDeque<Request>) {
        let Work::Extent(key, _, action) = &request.work else { return due.push_back(request) };
        let (key, index) = (*key, self.runs.iter().position(|run| run.key == *key));
        let bytes = match action {
            Action::Chunk { number, payload, .. }
                if payload.len() >= FULL_CHUNK_BYTES && number % RUN_CHUNKS != RUN_CHUNKS - 1 =>
            {
                payload.len() + HEADER_BYTES
            }
            _ => {
                if let Some(index) = index {
                    self.release(index, due);
                }
                return due.push_back(request);
            }
        };
        match index.and_then(|index| self.runs.get_mut(index)) {
            Some(run) => {
                run.chunks.push(request);
                run.bytes += bytes;
            }
            None => self.runs.push_back(Run { key, chunks: vec![request], bytes }),
        }
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            while self.bytes > self.bytes_max.saturating_sub(OVERFLOW_BYTES) {
                self.release(0, due);
            }
        }
        invariant!(self.bytes <= self.bytes_max, "{} waiting bytes exceed the budget", self.bytes);
    }

    fn release(&mut self, index: usize, due: &mut VecDeque<Request>) {
        if let Some(run) = self.runs.remove(index) {
            self.bytes -= run.bytes;
            invariant!(self.runs.is_empty() == (self.bytes == 0), "waiting bytes were miscounted");
            due.extend(run.chunks);
        }
    }
}
