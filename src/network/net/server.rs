//! Server side of a peer connection. It reads requests, dispatches them to the handler and sends
//! the responses.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::bulk::serve_bulk;
use super::connection::{LANE_BYTES_MAX, PeerConnection, build_frame};
use super::connection_manager::{GossipPacket, canonical_address};
use super::frame::{FRAME_BYTES_MAX, FrameKind, Header};
use super::metrics;
use super::stream::{
    Frame, StreamReadError, StreamReader, StreamWriter, code, oversized_length, pack, wrap_stream,
};
use super::transport::{HandlerError, Message, RequestContext};

/// Maximum size of a small request, in bytes. Larger requests need a dedicated stream and count
/// against the peer's memory budget.
pub(super) const SMALL_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a gossip message, in bytes.
pub(super) const GOSSIP_BYTES_MAX: usize = 64 << 10;
/// Maximum size of an error message, in bytes. Longer messages are truncated.
const REASON_BYTES_MAX: usize = 1_024;

/// Serves a connection until it closes.
pub(super) async fn serve_connection(link: Arc<PeerConnection>) {
    futures_util::future::join3(accept_bidi(&link), accept_uni(&link), accept_datagrams(&link))
        .await;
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
            if let Some(waiter) = link.take_pending(header.id) {
                drop(waiter.send((header.kind, reader.message(&header).await?)));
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
        FrameKind::Response | FrameKind::Rejected | FrameKind::Failed | FrameKind::Gossip => {
            link.close_on_violation(&"unexpected frame type at the start of a stream");
            Ok(())
        }
    }
}

async fn serve_lane(
    link: &Arc<PeerConnection>,
    mut header: Header,
    writer: StreamWriter,
    mut reader: StreamReader,
) -> Result<(), StreamReadError> {
    writer.prioritize();
    let responses = link.writer.add_lane(writer).await;
    loop {
        if header.kind != FrameKind::Request || header.payload_length() > SMALL_BYTES_MAX {
            link.close_on_violation(&"a lane received a frame that is not a small request");
            return Ok(());
        }
        let request = reader.message(&header).await?;
        let responder = Responder::Lane(responses.clone());
        dispatch(link, header, request, responder, None).await;
        match reader.header().await? {
            Some(next) => header = next,
            None => return Ok(()),
        }
        link.observe_header(&header);
    }
}

async fn serve_stream_request(
    link: &Arc<PeerConnection>,
    header: Header,
    writer: StreamWriter,
    mut reader: StreamReader,
) -> Result<(), StreamReadError> {
    let mut memory_permit = None;
    let length = header.payload_length();
    if length > SMALL_BYTES_MAX {
        let kib = u32::try_from(length.div_ceil(1024)).unwrap_or(u32::MAX);
        match Arc::clone(&link.peer.request_kib).try_acquire_many_owned(kib) {
            Ok(permit) => memory_permit = Some(permit),
            Err(_) => {
                // Reject instead of waiting, because a peer's large requests could otherwise starve
                // each other.
                reader.stop(code::REJECTED);
                reject(link, &header, "busy", Responder::Stream(writer)).await;
                return Ok(());
            }
        }
    }
    let request = reader.message(&header).await?;
    dispatch(link, header, request, Responder::Stream(writer), memory_permit).await;
    Ok(())
}

/// Destination of a response.
enum Responder {
    Lane(mpsc::Sender<Frame>),
    Stream(StreamWriter),
}

/// Runs the handler in a new task, or rejects the request immediately.
async fn dispatch(
    link: &Arc<PeerConnection>,
    header: Header,
    request: Message,
    responder: Responder,
    memory_permit: Option<OwnedSemaphorePermit>,
) {
    let Ok(permit) = Arc::clone(&link.peer.calls).try_acquire_owned() else {
        return reject(link, &header, "busy", responder).await;
    };
    let Some(handler) = link.manager.handler.read().clone() else {
        return reject(link, &header, "not serving yet", responder).await;
    };
    let context = request_context(link, &header);
    let task_link = Arc::clone(link);
    let task = async move {
        let result = handler.call(context, header.service, request).await;
        send_response(&task_link, &header, result, responder).await;
        drop((permit, memory_permit));
    };
    link.spawn("peer request", task);
}

pub(super) fn request_context(link: &PeerConnection, header: &Header) -> RequestContext {
    let deadline = link.manager.clock.monotonic() + header.timeout;
    RequestContext { peer: link.node(), deadline }
}

async fn reject(
    link: &PeerConnection,
    header: &Header,
    reason: &'static str,
    responder: Responder,
) {
    metrics::record_rejection(reason);
    send_response(link, header, Err(HandlerError::Refused(reason.to_owned())), responder).await;
}

async fn send_response(
    link: &PeerConnection,
    header: &Header,
    result: Result<Message, HandlerError>,
    responder: Responder,
) {
    let (kind, message) = match result {
        Ok(message) => match oversized_length(&message) {
            None => (FrameKind::Response, message),
            Some(length) => {
                let reason = format!(
                    "response of {length} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes"
                );
                (FrameKind::Failed, reason.into_bytes().into())
            }
        },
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
                write_and_finish(StreamWriter::new(send), frame).await;
            }
        }
        Responder::Lane(responses) => {
            drop(responses.send(frame).await);
            link.writer.schedule();
        }
        Responder::Stream(writer) => write_and_finish(writer, frame).await,
    }
}

/// Writes one frame and finishes the stream.
pub(super) async fn write_and_finish(mut writer: StreamWriter, frame: Frame) {
    if writer.write(&mut pack([frame])).await.is_ok() {
        writer.finish();
    }
}

/// Converts an error message to a frame payload, truncating it to `REASON_BYTES_MAX`.
pub(super) fn error_payload(reason: &str) -> Message {
    let end = reason.floor_char_boundary(reason.len().min(REASON_BYTES_MAX));
    reason.as_bytes()[..end].to_vec().into()
}
