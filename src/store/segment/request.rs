//! The requests that a segment log sends to its writer.

use std::collections::BTreeSet;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::error::StoreError;
use quorate_base::codec::Crc32c;

use super::headroom::WriteSource;
use super::index::ChunkLocation;
use super::usage::Move;
use super::{FragmentKey, SegmentNumber};

pub(super) type Reply<T = ()> = oneshot::Sender<Result<T, StoreError>>;

/// A queued request with its queue permit, which is released once the request is written.
pub(super) struct Request {
    pub(super) work: Work,
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

pub(super) enum Work {
    /// An operation on an extent, with the origin of the write.
    Extent(FragmentKey, WriteSource, Action),
    /// Copies chunks of a sealed extent and returns their new locations. The copies are dead bytes
    /// until the index row is moved.
    Copy { key: FragmentKey, chunks: Vec<(u32, Crc32c, Bytes)>, reply: Reply<Vec<ChunkLocation>> },
    /// Makes copies durable, replaces the index rows and returns the number of moved rows.
    Move { moves: Vec<Move>, reply: Reply<u64> },
    /// Closes the active segment and starts a new one.
    Roll { reply: Reply },
    /// Makes all rows and the log position durable. Returns the members of `segments` to which no
    /// new index row can point.
    Checkpoint { segments: BTreeSet<SegmentNumber>, reply: Reply<BTreeSet<SegmentNumber>> },
}

pub(super) enum Action {
    Chunk { number: u32, crc: Crc32c, payload: Bytes },
    Seal { chunks: u32, record: Bytes, reply: Reply },
    Whole { chunks: Vec<(Crc32c, Bytes)>, record: Bytes, reply: Reply },
    Abandon,
}

impl Work {
    /// Fails the request with `error`. The reply is discarded if the caller was cancelled.
    pub(super) fn reject(self, error: &StoreError) {
        match self {
            Self::Extent(_, _, Action::Seal { reply, .. } | Action::Whole { reply, .. }) => {
                drop(reply.send(Err(error.clone())));
            }
            Self::Extent(_, _, Action::Chunk { .. } | Action::Abandon) => {}
            Self::Copy { reply, .. } => drop(reply.send(Err(error.clone()))),
            Self::Roll { reply } => drop(reply.send(Err(error.clone()))),
            Self::Move { reply, .. } => drop(reply.send(Err(error.clone()))),
            Self::Checkpoint { reply, .. } => drop(reply.send(Err(error.clone()))),
        }
    }
}
