//! Tests with a peer that knows the cluster secret but violates the protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, ConnectionError};

use super::call_group::GROUP_CALLS_MAX;
use super::connection_manager::ConnectionManager;
use super::endpoint::ConnectionClass;
use super::frame::{FRAME_BYTES_MAX, FrameKind, HEADER_BYTES, Header};
use super::peer::DialTarget;
use super::stream::code;
use super::{
    ClusterSecret, FrameMetadata, PeerIdentity, QuicConfig, QuicLimits, QuicTransport, ServiceId,
};
use quorate_base::env::{OsClock, OsEntropy, TokioTasks, deadline_in, timeout_at};
use quorate_base::types::NodeId;

struct NoMetadata;

impl FrameMetadata for NoMetadata {
    fn outgoing(&self) -> (u64, u64) {
        (0, 0)
    }

    fn incoming(&self, _peer: NodeId, _layout_version: u64, _hybrid_time: u64) {}
}

fn node(number: u8) -> Arc<QuicTransport> {
    node_with_limits(number, QuicLimits::default())
}

pub(super) fn node_with_limits(number: u8, limits: QuicLimits) -> Arc<QuicTransport> {
    let secret = ClusterSecret::parse("a secret of the hostile peer").unwrap();
    let identity = PeerIdentity::derive(&secret, NodeId::from_bytes([number; 16])).unwrap();
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    QuicTransport::bind(
        QuicConfig { listen, identity, limits },
        Arc::new(OsClock::new()),
        Arc::new(OsEntropy::new()),
        Arc::new(TokioTasks::current()),
        Arc::new(NoMetadata),
    )
    .unwrap()
}

fn header(kind: FrameKind, length: u32) -> Header {
    Header {
        kind,
        service: ServiceId(1),
        id: 1,
        timeout: Duration::from_secs(1),
        layout_version: 0,
        hybrid_time: 0,
        body_length: length,
        attachment_length: 0,
    }
}

async fn connect(from: &QuicTransport, to: &QuicTransport) -> (Arc<ConnectionManager>, Connection) {
    let manager = Arc::clone(&from.manager);
    let target = DialTarget::AnyNode(to.local_address().unwrap());
    let connection =
        manager.dial(target, ConnectionClass::Control).await.unwrap().connection.clone();
    (manager, connection)
}

/// Writes `bytes` on a new stream and asserts that the other node closes the connection.
async fn expect_violation(bytes: &[u8], direction: StreamDirection) {
    let (hostile, victim) = (node(1), node(2));
    let (manager, connection) = connect(&hostile, &victim).await;

    let mut stream = match direction {
        StreamDirection::Bidirectional => connection.open_bi().await.unwrap().0,
        StreamDirection::Unidirectional => connection.open_uni().await.unwrap(),
    };
    stream.write_all(bytes).await.unwrap();

    let deadline = deadline_in(&*manager.clock, Duration::from_secs(3));
    let closed = timeout_at(&*manager.clock, deadline, connection.closed()).await;
    let Some(ConnectionError::ApplicationClosed(closed)) = closed else {
        panic!("{bytes:?} did not close the connection: {closed:?}");
    };
    assert_eq!(closed.error_code, code::VIOLATION);
}

#[derive(Clone, Copy)]
enum StreamDirection {
    Bidirectional,
    Unidirectional,
}

#[tokio::test]
async fn invalid_frame_closes_connection() {
    expect_violation(&[0; HEADER_BYTES], StreamDirection::Bidirectional).await;
    expect_violation(&[0xff; HEADER_BYTES], StreamDirection::Unidirectional).await;
}

#[tokio::test]
async fn oversized_frame_closes_connection() {
    let over = u32::try_from(FRAME_BYTES_MAX + 1).unwrap();
    for length in [over, u32::MAX] {
        expect_violation(
            &header(FrameKind::StreamRequest, length).encode(),
            StreamDirection::Bidirectional,
        )
        .await;
    }
}

#[tokio::test]
async fn unexpected_frame_type_closes_connection() {
    for kind in [FrameKind::Response, FrameKind::Rejected, FrameKind::Failed, FrameKind::Gossip] {
        expect_violation(&header(kind, 0).encode(), StreamDirection::Bidirectional).await;
    }
    for kind in [FrameKind::Request, FrameKind::StreamRequest, FrameKind::Bulk, FrameKind::Failed] {
        expect_violation(&header(kind, 0).encode(), StreamDirection::Unidirectional).await;
    }
}

#[tokio::test]
async fn large_request_on_lane_closes_connection() {
    expect_violation(&header(FrameKind::Request, 1 << 20).encode(), StreamDirection::Bidirectional)
        .await;
    expect_violation(&header(FrameKind::Bulk, 1 << 20).encode(), StreamDirection::Bidirectional)
        .await;
}

#[tokio::test]
async fn invalid_repeat_closes_connection() {
    let repeat = header(FrameKind::Repeat, 0).encode();
    let after = |kind| [header(kind, 0).encode(), repeat].concat();
    let endless = Header { id: GROUP_CALLS_MAX as u64, ..header(FrameKind::StreamRequest, 0) };

    for bytes in [
        &repeat[..],
        &after(FrameKind::Request),
        &after(FrameKind::StreamRequest),
        &endless.encode(),
    ] {
        expect_violation(bytes, StreamDirection::Bidirectional).await;
    }
}

#[tokio::test]
async fn unsolicited_responses_are_discarded() {
    let (hostile, victim) = (node(1), node(2));
    let (_manager, connection) = connect(&hostile, &victim).await;

    for _ in 0..300 {
        let mut stream = connection.open_uni().await.unwrap();
        stream.write_all(&header(FrameKind::Response, 4 << 20).encode()).await.unwrap();
        // The payload is never sent. The receiver must close the stream anyway.
    }

    assert!(connection.close_reason().is_none());
}

#[tokio::test]
async fn handshake_burst_does_not_block_peer() {
    let (first, second) = (node(1), node(2));
    let address = second.local_address().unwrap();
    // Start more concurrent handshakes than the node admits without address validation.
    let mut diallers = Vec::new();
    for number in 10..74 {
        let dialler = node(number);
        let config =
            dialler.manager.configs.client_config(super::purpose::ConnectionPurpose::Control);
        let dialing = dialler.manager.endpoint.connect_with(config, address, "any.node.quorate");
        diallers.push((dialler, dialing.unwrap()));
    }

    let (_manager, connection) = connect(&first, &second).await;

    assert!(connection.close_reason().is_none());
}
