//! The reader's side of fragment transfers. A download keeps one stream to each node, and each of
//! its windows extends the credit of those streams.
//!
//! # Invariants
//!
//! 1. A stream has credit only for requested windows, and its task reads those chunks as they
//!    arrive. A slow client therefore leaves no unread data in a connection.
//! 2. A window that its stream cannot serve gets a separate transfer, so the end of a stream fails
//!    at most the window that was being read.
//!
//! # Failure handling
//!
//! - *A node fails, or other nodes overtake it.* Its stream is closed.
//! - *The client is slow.* Idle streams are closed, which frees the buffers on the peers.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};

use crate::flow_control::CreditSender;
use crate::replica_stream::{Link, SourceError, failed};
use crate::wire::{BLOB_SERVICE, BlobRequest, FragmentHeader, PieceHeader, STALL_MAX};
use quorate_base::codec::{Crc32c, decode_message, encode_message};
use quorate_base::env::{Clock, TaskHandle, deadline_in, timeout_at};
use quorate_base::types::{ExtentId, NodeId, SortedMap};
use quorate_network::net::{BulkReceiver, BulkStream};

use super::source::{FragmentSource, LocalFragment, VerifiedChunk};
use super::stripes::Stripes;
use super::windows::WINDOWS_IN_FLIGHT_MAX;

/// How long a stream stays open without a request. A client that takes longer for one window causes
/// few seeks anyway.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// One node's fragment number and its chunks for a range of stripes.
pub(super) struct FragmentChunks {
    pub(super) fragment: u8,
    /// The checksums of all data chunks in these stripes.
    pub(super) checksums: Vec<Crc32c>,
    pub(super) chunks: Vec<VerifiedChunk>,
}

/// Whether the following windows are expected to need the same node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Lasting,
    /// The window opens no stream, because the node would read ahead in vain.
    Once,
}

type Response = Result<FragmentChunks, SourceError>;

/// The transfers of one read of an extent.
pub(super) struct FragmentStreams {
    extent: CodedExtent,
    download: Option<Download>,
}

struct Download {
    /// The first data chunk after the downloaded range.
    end: u32,
    streams: Mutex<SortedMap<NodeId, Stream>>,
    _permit: OwnedSemaphorePermit,
}

/// The handle of the task that reads one node's fragment.
struct Stream {
    unrequested: Range<u32>,
    requests: mpsc::Sender<WindowRequest>,
    credit: watch::Sender<u32>,
    _task: TaskHandle,
}

struct WindowRequest {
    stripes: Range<u32>,
    reply: oneshot::Sender<Response>,
}

#[derive(Clone)]
struct CodedExtent {
    source: FragmentSource,
    id: ExtentId,
    geometry: Stripes,
}

/// An open read of one node's fragment.
struct Transfer {
    /// The header, without the checksums of the stripes that were already returned.
    header: Option<FragmentHeader>,
    input: Input,
}

enum Input {
    Local(LocalFragment),
    Remote(Link, Box<dyn BulkReceiver>),
}

impl FragmentStreams {
    pub(super) const fn new(source: FragmentSource, id: ExtentId, geometry: Stripes) -> Self {
        Self { extent: CodedExtent { source, id, geometry }, download: None }
    }

    /// Keeps streams open up to the data chunk `end`, if the budget allows that.
    pub(super) fn keep_open(&mut self, end: u32) {
        let source = &self.extent.source;
        if let Ok(permit) = source.streamed_downloads.clone().try_acquire_owned() {
            self.download = Some(Download { end, streams: Mutex::default(), _permit: permit });
        }
    }

    /// Reads `stripes` of the fragment on `node`, which is expected to have the number `fragment`.
    pub(super) async fn read(
        &self,
        node: NodeId,
        fragment: Option<u8>,
        stripes: Range<u32>,
        need: Need,
    ) -> Response {
        if let Some(reply) = self.request(node, fragment, stripes.clone(), need)
            && let Ok(response) = reply.await
        {
            return response;
        }
        let (mut transfer, _credits) = self.extent.open(node, stripes.clone(), stripes.end).await?;
        transfer.receive(&self.extent, stripes).await
    }

    /// Passes a window to the stream of `node`. Returns `None` if no stream can serve the window.
    fn request(
        &self,
        node: NodeId,
        fragment: Option<u8>,
        stripes: Range<u32>,
        need: Need,
    ) -> Option<oneshot::Receiver<Response>> {
        let download = self.download.as_ref()?;
        let mut streams = download.streams.lock();
        let end = self.extent.geometry.stripes_before(download.end, fragment);
        let is_ahead = streams.get(&node).is_none_or(|it| it.unrequested.start < stripes.start);
        if is_ahead && stripes.end < end && need == Need::Lasting {
            streams.insert(node, self.extent.spawn_stream(node, stripes.start..end, stripes.end));
        }
        let stream = streams.get_mut(&node)?;
        if stripes.start != stream.unrequested.start || stripes.end > stream.unrequested.end {
            return None;
        }
        let (reply, receiver) = oneshot::channel();
        let sent = stream.requests.try_send(WindowRequest { stripes: stripes.clone(), reply });
        // A closed stream also advances, so that the following windows do not reopen it.
        if !matches!(sent, Err(mpsc::error::TrySendError::Full(_))) {
            stream.unrequested.start = stripes.end;
            stream.credit.send_replace(stripes.end);
        }
        sent.is_ok().then_some(receiver)
    }
}

impl CodedExtent {
    fn clock(&self) -> &dyn Clock {
        &*self.source.context.coordinator.context().clock
    }

    fn spawn_stream(&self, node: NodeId, stripes: Range<u32>, credit: u32) -> Stream {
        let (requests, queue) = mpsc::channel(WINDOWS_IN_FLIGHT_MAX);
        let (credit, granted) = watch::channel(credit);
        let work = self.clone().run_stream(node, stripes.clone(), queue, granted).boxed();
        let task = self.source.context.coordinator.context().tasks.spawn_bulk("stripes", work);
        Stream { unrequested: stripes, requests, credit, _task: task }
    }

    async fn run_stream(
        self,
        node: NodeId,
        stripes: Range<u32>,
        mut queue: mpsc::Receiver<WindowRequest>,
        mut granted: watch::Receiver<u32>,
    ) {
        let Some(first) = queue.recv().await else { return };
        let credit = *granted.borrow_and_update();
        let (transfer, mut credits) = match self.open(node, stripes, credit).await {
            Ok(opened) => opened,
            // The send fails only if the window was cancelled.
            Err(error) => return drop(first.reply.send(Err(error))),
        };
        let grant = async {
            while granted.changed().await.is_ok() {
                let until = *granted.borrow_and_update();
                if let Some(credits) = &mut credits {
                    credits.grant(until).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = grant => {}
            () = self.answer_windows(transfer, first, queue) => {}
        }
    }

    /// Answers requests until one fails, is cancelled or is overdue.
    async fn answer_windows(
        &self,
        mut transfer: Transfer,
        first: WindowRequest,
        mut queue: mpsc::Receiver<WindowRequest>,
    ) {
        let mut next = Some(first);
        while let Some(WindowRequest { stripes, mut reply }) = next {
            let response = tokio::select! {
                biased;
                () = reply.closed() => return,
                response = transfer.receive(self, stripes) => response,
            };
            let has_failed = response.is_err();
            if reply.send(response).is_err() || has_failed {
                return;
            }
            let deadline = deadline_in(self.clock(), IDLE_TIMEOUT);
            next = timeout_at(self.clock(), deadline, queue.recv()).await.flatten();
        }
    }

    /// Starts a transfer of `stripes`, of which `node` may send those below `credit`.
    async fn open(
        &self,
        node: NodeId,
        stripes: Range<u32>,
        credit: u32,
    ) -> Result<(Transfer, Option<CreditSender>), SourceError> {
        let context = &self.source.context;
        if node == context.local_node() {
            let opened = self.source.open_local(self.id, stripes, credit).await;
            let (header, local) = opened.ok_or(SourceError::Absent)?;
            return Ok((Transfer { header: Some(header), input: Input::Local(local) }, None));
        }
        let request = BlobRequest::Fragment {
            extent: self.id,
            stripes: (stripes.start, stripes.end),
            credit: (credit < stripes.end).then_some(credit),
        };
        let request = encode_message(&request).map_err(failed)?;
        let deadline = deadline_in(self.clock(), STALL_MAX);
        let transport = context.coordinator.transport();
        let opened = transport.open(node, BLOB_SERVICE, request.into(), deadline).await;
        let BulkStream { sender, receiver } = opened.map_err(failed)?;
        let credits = CreditSender::new(sender, credit..stripes.end).await;
        let input = Input::Remote(Link::to(context, node), receiver);
        Ok((Transfer { header: None, input }, Some(credits)))
    }
}

impl Transfer {
    /// Returns `stripes`, which must be the next stripes of the transfer.
    async fn receive(&mut self, extent: &CodedExtent, stripes: Range<u32>) -> Response {
        if let (None, Input::Remote(link, receiver)) = (&self.header, &mut self.input) {
            let piece = link.receive_piece(extent.clock(), &mut **receiver).await?;
            if PieceHeader::decode(&piece) == Some(PieceHeader::Damaged) {
                return Err(SourceError::Damaged("corrupt chunk".to_owned()));
            }
            self.header = Some(decode_message(&piece).map_err(failed)?);
        }
        let header = self.header.as_mut().filter(|header| header.fragment != 0);
        let header = header.ok_or(SourceError::Absent)?;
        let mut chunks = Vec::new();
        for number in stripes.start..stripes.end.min(extent.geometry.chunks(header.fragment)) {
            chunks.push(match &mut self.input {
                Input::Local(local) => local.next(stripes.end).await?,
                Input::Remote(link, peer) => {
                    link.receive_chunk(extent.clock(), &mut **peer, number).await?
                }
            });
        }
        let count = header.checksums.len().min(stripes.len() * extent.geometry.code.data());
        let checksums = header.checksums.drain(..count).collect();
        Ok(FragmentChunks { fragment: header.fragment, checksums, chunks })
    }
}
