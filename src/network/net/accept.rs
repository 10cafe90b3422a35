//! The listeners of a peer port, which complete the handshakes of incoming connections.

use std::sync::Arc;

use quinn::Incoming;
use tokio::sync::Semaphore;

use super::connection_manager::{ConnectionManager, canonical_address};
use super::endpoint::ConnectionClass;
use super::purpose::{Addressee, ConnectionPurpose};
use super::runtime::with_connection_class;
use super::stream::code;
use super::{metrics, tcp};
use quorate_base::env::{TaskHandle, log, timeout_at};

/// Maximum number of concurrent incoming handshakes. Further connections are refused.
const HANDSHAKES_MAX: usize = 64;

/// Starts the tasks that accept UDP and TCP connections.
pub(super) fn start_listeners(manager: &Arc<ConnectionManager>) -> Vec<TaskHandle> {
    let quic = manager.tasks.spawn("peer accept", Box::pin(accept(Arc::clone(manager))));
    [quic].into_iter().chain(start_tcp_listener(manager)).collect()
}

/// Starts the bulk TCP listener if possible. Without it, the node receives all data over QUIC.
fn start_tcp_listener(manager: &Arc<ConnectionManager>) -> Option<TaskHandle> {
    let address = manager.endpoint.local_addr().ok().filter(|_| manager.limits.pipes > 0)?;
    let listener = tcp::listen(address).inspect_err(|error| {
        log::warn!(%address, %error, "failed to bind the bulk TCP port; incoming bulk data will use QUIC, which needs \
             more CPU; free the port and restart the node or its server, or set peer.tcp = false");
    });
    Some(
        manager
            .tasks
            .spawn("pipe accept", Box::pin(tcp::accept(Arc::clone(manager), listener.ok()?))),
    )
}

/// Accepts connections until the endpoint closes.
async fn accept(manager: Arc<ConnectionManager>) {
    let permits = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Some(incoming) = manager.endpoint.accept().await {
        // Under load, require address validation first, so that spoofed packets cannot use up all
        // handshake permits.
        if permits.available_permits() < HANDSHAKES_MAX / 2 && incoming.may_retry() {
            drop(incoming.retry());
            continue;
        }
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            metrics::record_rejection("handshakes");
            incoming.refuse();
            continue;
        };
        let addressee = Addressee::from_initial_cid(&incoming.orig_dst_cid());
        let Some(acceptor) = manager.acceptor_for(addressee) else {
            incoming.refuse();
            continue;
        };
        let task_manager = Arc::clone(&acceptor);
        let handshake = async move {
            accept_connection(task_manager, incoming).await;
            drop(permit);
        };
        acceptor.tasks.spawn("peer handshake", Box::pin(handshake)).detach();
    }
}

async fn accept_connection(manager: Arc<ConnectionManager>, incoming: Incoming) {
    let address = canonical_address(incoming.remote_address());
    if let Some(peer) = manager.peer_at(address) {
        peer.record_inbound_attempt();
    }
    let deadline = manager.clock.monotonic() + manager.limits.idle_timeout;
    let purpose = ConnectionPurpose::from_initial_cid(&incoming.orig_dst_cid());
    let accepted = with_connection_class(purpose.class(), || {
        incoming.accept_with(manager.configs.server_config(purpose))
    });
    let connection = match timeout_at(&*manager.clock, deadline, async { accepted?.await }).await {
        Some(Ok(connection)) => connection,
        Some(Err(error)) => {
            manager.report_handshake_failure(address, &error);
            return;
        }
        None => return,
    };
    let class = connection
        .handshake_data()
        .and_then(|data| data.downcast::<quinn::crypto::rustls::HandshakeData>().ok())
        .and_then(|data| ConnectionClass::from_protocol(&data.protocol?));
    let Some(class) = class else {
        connection.close(code::VIOLATION, b"unknown protocol");
        return;
    };
    if let Err(reason) = manager.register_connection(connection, class) {
        log::warn!(%address, %reason, "peer connection rejected");
    }
}
