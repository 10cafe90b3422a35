//! Server side of a peer connection. It reads requests, dispatches them to the handler and sends
//! the responses.
//!
//! Requests that arrive together run concurrently in one task, so that their writes join one group
//! commit. A large batch is divided among tasks to use several cores. A request that waits for a
//! disk or a lock does not delay the others, and a panic fails only its own request.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{join_all, join3, select};
use futures_util::stream::try_unfold;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{Mutex, OwnedSemaphorePermit, mpsc};

use super::bulk::serve_bulk;
use super::call_group::GROUP_CALLS_MAX;
use super::connection::{LANE_BYTES_MAX, PeerConnection, build_frame};
use super::connection_manager::{GossipPacket, canonical_address};
use super::frame::{FRAME_BYTES_MAX, FrameKind, Header};
use super::metrics;
use super::pending_calls::CallOutcome;
use super::shared_attachment::LastAttachment;
use super::stream::{
    Frame, StreamReadError, StreamReader, StreamWriter, code, oversized_length, pack, wrap_stream,
};
use super::transport::{Handler, HandlerError, Message, RequestContext};

/// Maximum number of requests that share a task. A larger batch is divided, so that it can use
/// several cores.
pub(super) const BATCH_REQUESTS_MAX: usize = 16;
/// Maximum size of a small request, in bytes. Larger requests need a dedicated stream and count
/// against the peer's memory budget.
pub(super) const SMALL_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a gossip message, in bytes.
pub(super) const GOSSIP_BYTES_MAX: usize = 64 << 10;
/// Maximum size of an error message, in bytes. Longer messages are truncated.
const REASON_BYTES_MAX: usize = 1_024;

/// Serves a connection until it closes.
pub(super) async fn serve_connection(link: Arc<PeerConnection>) {
    let accepting = join3(accept_bidi(&link), accept_uni(&link), accept_datagrams(&link));
    select(pin!(accepting), pin!(link.pending.enforce_deadlines(&*link.manager.clock))).await;
    link.manager.on_connection_closed(&link);
}

async fn accept_bidi(link: &Arc<PeerConnection>) {
    while let Ok((send, receive)) = link.connection.accept_bi().await {
        let (writer, reader) = wrap_stream(link, send, receive);
        link.spawn("peer stream", serve_stream(Arc::clone(link), writer, reader));
    }
}

async fn accept_uni(link: &Arc<PeerConnection>) {
    while let Ok(receive) = link.connection.accept_uni().await {
        let serving = serve_uni(Arc::clone(link), StreamReader::new(receive));
        link.spawn("peer one-way stream", serving);
    }
}

async fn accept_datagrams(link: &Arc<PeerConnection>) {
    while let Ok(message) = link.connection.read_datagram().await {
        receive_gossip(link, message);
    }
}

fn receive_gossip(link: &PeerConnection, message: Bytes) {
    metrics::record_received(message.len());
    let (peer, address) = (link.node(), canonical_address(link.connection.remote_address()));
    // Drop the message if the queue is full. The next gossip round repeats the information.
    if link.manager.gossip.try_send(GossipPacket { peer, address, message }).is_err() {
        metrics::record_rejection("gossip");
    }
}

/// Serves a unidirectional stream, which carries a large response or a large gossip message.
async fn serve_uni(link: Arc<PeerConnection>, mut reader: StreamReader) {
    match read_uni(&link, &mut reader).await {
        Ok(()) => {}
        Err(StreamReadError::Frame(error)) => link.close_on_violation(&error),
        // The waiting caller fails at its deadline or when the connection closes.
        Err(StreamReadError::Truncated | StreamReadError::Stream(_) | StreamReadError::Tcp(_)) => {}
    }
}

async fn read_uni(link: &PeerConnection, reader: &mut StreamReader) -> Result<(), StreamReadError> {
    let Some(header) = reader.header().await? else {
        return Ok(());
    };
    link.observe_header(&header);
    match header.kind {
        FrameKind::Gossip if header.payload_length() <= GOSSIP_BYTES_MAX => {
            let message = reader.message(&header).await?;
            receive_gossip(link, message.body);
        }
        FrameKind::Response => {
            // Do not read the payload if the caller has stopped waiting.
            if link.pending.contains(header.id) {
                let message = reader.message(&header).await;
                let message =
                    message.inspect_err(|_| link.pending.complete(header.id, CallOutcome::Lost))?;
                link.pending.complete(header.id, CallOutcome::Response((header.kind, message)));
            }
        }
        _ => link
            .close_on_violation(&"unexpected frame type at the start of a unidirectional stream"),
    }
    Ok(())
}

async fn serve_stream(link: Arc<PeerConnection>, writer: StreamWriter, mut reader: StreamReader) {
    let result = match reader.header().await {
        Ok(Some(header)) => serve_first(&link, header, writer, reader).await,
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    if let Err(StreamReadError::Frame(error)) = result {
        link.close_on_violation(&error);
    }
}

async fn serve_first(
    link: &Arc<PeerConnection>,
    header: Header,
    writer: StreamWriter,
    reader: StreamReader,
) -> Result<(), StreamReadError> {
    link.observe_header(&header);
    match header.kind {
        FrameKind::Request => serve_lane(link, header, writer, reader).await,
        FrameKind::StreamRequest => serve_stream_request(link, header, writer, reader).await,
        FrameKind::Bulk => serve_bulk(link, header, writer, reader).await,
        FrameKind::Response
        | FrameKind::Rejected
        | FrameKind::Failed
        | FrameKind::Gossip
        | FrameKind::Repeat => {
            link.close_on_violation(&"unexpected frame type at the start of a stream");
            Ok(())
        }
    }
}

/// Serves a lane, whose first header has been read. Requests that arrive together form a batch.
async fn serve_lane(
    link: &Arc<PeerConnection>,
    first: Header,
    writer: StreamWriter,
    reader: StreamReader,
) -> Result<(), StreamReadError> {
    writer.prioritize();
    let responses = link.writer.add_lane(writer).await;
    let start = (Some(first), reader, LastAttachment::default());
    let requests = try_unfold(start, |(first, mut reader, mut last)| async move {
        let request = read_lane_request(link, first, &mut reader, &mut last).await;
        request.map(|request| request.map(|request| (request, (None, reader, last))))
    });
    let mut batches = Box::pin(requests.ready_chunks(BATCH_REQUESTS_MAX));
    while let Some(batch) = batches.next().await {
        let mut admitted = Vec::with_capacity(batch.len());
        for request in batch {
            let (header, message) = request?;
            match admit(link, header, message) {
                Ok(request) => admitted.push(request),
                Err(reason) => reject(link, &header, reason, Responder::Lane(&responses)).await,
            }
        }
        spawn_batch(link, admitted, &responses);
    }
    Ok(())
}

/// Reads a request, or only its payload if `header` is given. Returns `None` if the lane has ended.
async fn read_lane_request(
    link: &PeerConnection,
    mut header: Option<Header>,
    reader: &mut StreamReader,
    last: &mut LastAttachment,
) -> Result<Option<(Header, Message)>, StreamReadError> {
    if header.is_none() {
        header = reader.header().await?.inspect(|header| link.observe_header(header));
    }
    let Some(header) = header else { return Ok(None) };
    if header.kind == FrameKind::Repeat {
        last.check_repeat(&header)?;
    } else if header.kind != FrameKind::Request || header.payload_length() > SMALL_BYTES_MAX {
        link.close_on_violation(&"a lane received a frame that is not a small request");
        return Ok(None);
    }
    Ok(Some((header, last.restore(&header, reader.message(&header).await?))))
}

/// Runs the requests concurrently, and sends each response as soon as it is ready. Each service
/// gets its own task, so that a client's request does not wait for the computation of a report.
fn spawn_batch(
    link: &Arc<PeerConnection>,
    mut batch: Vec<AdmittedRequest>,
    responses: &mpsc::Sender<Frame>,
) {
    while let Some(service) = batch.first().map(|request| request.header.service) {
        let others = batch.extract_if(.., |request| request.header.service != service).collect();
        let requests = std::mem::replace(&mut batch, others);
        let (task_link, responses) = (Arc::clone(link), responses.clone());
        link.spawn("peer requests", async move {
            let serve = |request| serve_request(&task_link, request, Responder::Lane(&responses));
            join_all(requests.into_iter().map(serve)).await;
        });
    }
}

/// Serves a large request and its repeats, and sends each response as soon as it is ready.
async fn serve_stream_request(
    link: &Arc<PeerConnection>,
    first: Header,
    writer: StreamWriter,
    mut reader: StreamReader,
) -> Result<(), StreamReadError> {
    if first.id >= GROUP_CALLS_MAX as u64 {
        link.close_on_violation(&"a request announced too many repeats");
        return Ok(());
    }
    let (writer, mut memory_permit) = (Mutex::new(writer), None);
    let length = first.payload_length();
    if length > SMALL_BYTES_MAX {
        let kib = u32::try_from(length.div_ceil(1024)).unwrap_or(u32::MAX);
        match Arc::clone(&link.peer.request_kib).try_acquire_many_owned(kib) {
            Ok(permit) => memory_permit = Some(permit),
            Err(_) => {
                // Reject instead of waiting, because a peer's large requests could otherwise starve
                // each other.
                reader.stop(code::REJECTED);
                for id in 0..=first.id {
                    reject(link, &Header { id, ..first }, "busy", Responder::Stream(&writer)).await;
                }
                writer.into_inner().finish();
                return Ok(());
            }
        }
    }
    let mut last = LastAttachment::default();
    let mut requests = vec![(first, last.restore(&first, reader.message(&first).await?))];
    for _ in 0..first.id {
        let header = reader.header().await?.ok_or(StreamReadError::Truncated)?;
        link.observe_header(&header);
        last.check_repeat(&header)?;
        requests.push((header, last.restore(&header, reader.message(&header).await?)));
    }
    let task_link = Arc::clone(link);
    link.spawn("peer request", async move {
        let serve = |request| admit_and_serve(&task_link, request, Responder::Stream(&writer));
        join_all(requests.into_iter().map(serve)).await;
        writer.into_inner().finish();
        drop(memory_permit);
    });
    Ok(())
}

async fn admit_and_serve(
    link: &PeerConnection,
    (header, message): (Header, Message),
    responder: Responder<'_>,
) {
    match admit(link, header, message) {
        Ok(request) => serve_request(link, request, responder).await,
        Err(reason) => reject(link, &header, reason, responder).await,
    }
}

/// Destination of a response.
enum Responder<'a> {
    Lane(&'a mpsc::Sender<Frame>),
    Stream(&'a Mutex<StreamWriter>),
}

/// A request that counts against its peer's limit.
struct AdmittedRequest {
    header: Header,
    message: Message,
    context: RequestContext,
    handler: Arc<dyn Handler>,
    permit: OwnedSemaphorePermit,
}

/// Admits a request, or returns the reason to reject it.
fn admit(
    link: &PeerConnection,
    header: Header,
    message: Message,
) -> Result<AdmittedRequest, &'static str> {
    let permit = Arc::clone(&link.peer.calls).try_acquire_owned().map_err(|_| "busy")?;
    let handler = link.manager.handler.read().clone().ok_or("not serving yet")?;
    Ok(AdmittedRequest {
        header,
        message,
        context: request_context(link, &header),
        handler,
        permit,
    })
}

/// Runs the handler and sends its response. A panic fails only this request.
async fn serve_request(link: &PeerConnection, request: AdmittedRequest, responder: Responder<'_>) {
    let AdmittedRequest { header, message, context, handler, permit } = request;
    let call = async { handler.call(context, header.service, message).await };
    let result = checked_response(AssertUnwindSafe(call).catch_unwind().await);
    send_response(link, &header, result, responder).await;
    drop(permit);
}

/// Turns a handler's panic, or a response that does not fit in a frame, into a failure.
pub(super) fn checked_response(
    outcome: std::thread::Result<Result<Message, HandlerError>>,
) -> Result<Message, HandlerError> {
    let panicked = |_| HandlerError::Failed("internal error; see the log of that node".to_owned());
    let response = outcome.map_err(panicked)??;
    match oversized_length(&response) {
        None => Ok(response),
        Some(length) => Err(HandlerError::Failed(format!(
            "response of {length} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes"
        ))),
    }
}

pub(super) fn request_context(link: &PeerConnection, header: &Header) -> RequestContext {
    let deadline = link.manager.clock.monotonic() + header.timeout;
    RequestContext { peer: link.node(), deadline }
}

async fn reject(
    link: &PeerConnection,
    header: &Header,
    reason: &'static str,
    responder: Responder<'_>,
) {
    metrics::record_rejection(reason);
    send_response(link, header, Err(HandlerError::Refused(reason.to_owned())), responder).await;
}

async fn send_response(
    link: &PeerConnection,
    header: &Header,
    result: Result<Message, HandlerError>,
    responder: Responder<'_>,
) {
    let (kind, message) = match result {
        Ok(message) => (FrameKind::Response, message),
        Err(HandlerError::Refused(reason)) => (FrameKind::Rejected, error_payload(&reason)),
        Err(HandlerError::Failed(reason)) => (FrameKind::Failed, error_payload(&reason)),
    };
    let large = message.body.len() + message.attachment.len() > LANE_BYTES_MAX;
    let frame =
        build_frame(&link.manager, kind, header.service, header.id, header.timeout, message);
    // Ignore send errors. The caller is notified when its connection closes.
    match responder {
        Responder::Lane(_) if large => {
            if let Ok(send) = link.connection.open_uni().await {
                Box::pin(StreamWriter::new(send).finish_with([frame])).await;
            }
        }
        Responder::Lane(responses) => {
            drop(responses.send(frame).await);
            link.writer.schedule();
        }
        Responder::Stream(writer) => {
            drop(Box::pin(async { writer.lock().await.write(&mut pack([frame])).await }).await);
        }
    }
}

/// Converts an error message to a frame payload, truncating it to `REASON_BYTES_MAX`.
pub(super) fn error_payload(reason: &str) -> Message {
    let end = reason.floor_char_boundary(reason.len().min(REASON_BYTES_MAX));
    reason.as_bytes()[..end].to_vec().into()
}
