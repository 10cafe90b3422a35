//! QUIC endpoint setup: the socket, TLS and flow control.
//!
//! Bulk throughput depends on these settings, in order of importance: segmentation offload (on by
//! default in quinn), packet size, socket buffers, and flow control windows (`purpose.rs`). The
//! constants below explain their values.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, Endpoint, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, ServerConfig,
    TransportConfig, VarInt,
};
use ring::hmac;
use rustls::crypto::{CryptoProvider, ring as ring_provider};
use rustls::server::WebPkiClientVerifier;
use socket2::{Domain, Protocol, Socket, Type};

use super::error::NetError;
use super::identity::PeerIdentity;
use super::purpose::ConnectionPurpose;
use super::runtime::QuinnRuntime;
use super::verify::{DiallerVerifier, PeerVerifier};
use quorate_base::env::{Entropy, Tasks};

/// Connection class, negotiated in the handshake. Each pair of nodes has one connection of each
/// class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionClass {
    /// Small requests and gossip.
    Control,
    /// Large messages and bulk transfers. They use a separate connection because all streams of a
    /// connection share its window and its driver task. A slow bulk reader would block control
    /// traffic, and a fast one would delay it.
    Bulk,
}

impl ConnectionClass {
    pub(super) const ALL: [Self; 2] = [Self::Control, Self::Bulk];

    /// Returns the ALPN protocol name of the class.
    pub(super) const fn protocol(self) -> &'static [u8] {
        match self {
            Self::Control => b"quorate-peer/1",
            Self::Bulk => b"quorate-bulk/1",
        }
    }

    /// Returns the class for a negotiated ALPN protocol name.
    pub(super) fn from_protocol(protocol: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.protocol() == protocol)
    }

    /// Spawns a detached task on the runtime for this class.
    pub(super) fn spawn(self, tasks: &dyn Tasks, name: &'static str, task: BoxFuture<'static, ()>) {
        match self {
            Self::Control => tasks.spawn(name, task).detach(),
            Self::Bulk => tasks.spawn_bulk(name, task).detach(),
        }
    }

    pub(super) const fn index(self) -> usize {
        match self {
            Self::Control => 0,
            Self::Bulk => 1,
        }
    }
}

/// Limits and timeouts of the peer transport.
#[derive(Clone, Copy, Debug)]
pub struct QuicLimits {
    /// Maximum duration of a handshake, after which the peer is considered unreachable.
    pub dial_timeout: Duration,
    /// Time without incoming packets after which a connection is closed.
    pub idle_timeout: Duration,
    /// Interval between keep-alive packets on an idle connection.
    pub keep_alive: Duration,
    /// Maximum number of concurrent requests from one peer. Further requests are rejected as busy.
    pub calls_per_peer: usize,
    /// Maximum number of concurrent bulk transfers from one peer. Further transfers are rejected as
    /// busy.
    pub bulk_per_peer: usize,
    /// Maximum number of bulk TCP connections across all peers. Zero disables the TCP listener.
    pub pipes: usize,
}

impl Default for QuicLimits {
    fn default() -> Self {
        Self {
            dial_timeout: Duration::from_millis(1_500),
            idle_timeout: Duration::from_secs(5),
            keep_alive: Duration::from_secs(1),
            // This is twice the number of requests that one gateway admits, so that the calls of a
            // fully loaded gateway are not rejected in the middle of an operation.
            calls_per_peer: 1024,
            bulk_per_peer: 512,
            pipes: 0,
        }
    }
}

/// The way in which a node takes its UDP port.
///
/// A killed process keeps its sockets while one of its threads waits for a hung disk. Linux lets two
/// UDP sockets share an address if both have `SO_REUSEADDR`, and delivers to the newer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortClaim {
    /// The port must be free, and no other socket can take it.
    Exclusive,
    /// The port must be free, but a successor can take it over.
    First,
    /// The port may still be held by a dead predecessor, which was not `Exclusive`.
    Successor,
}

/// Requested socket buffer size. The kernel may grant less. The kernel's default size causes packet
/// loss.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// Maximum packet size. A batch of ten segments stays below the kernel's limit of 65,507 bytes.
/// With larger packets, quinn's batches fail with EMSGSIZE and quinn falls back to 1,200 bytes.
const MTU_MAX: u16 = 6_500;
const CONTROL_WINDOW: u32 = 16 << 20;
/// Receive window of a bulk connection, in bytes. Unread streams consume this window. It has room
/// for 32 unread streams from a near (low-latency) peer, or 8 from a far peer, before other streams
/// are affected. A reader that may be slow must therefore request only as much data as it consumes
/// immediately.
const BULK_WINDOW: u32 = 64 << 20;
const BIDI_STREAMS_MAX: u32 = 768;
const UNI_STREAMS_MAX: u32 = 128;
const DATAGRAM_BUFFER_BYTES: usize = 1 << 20;
/// Initial RTT estimate, which determines how soon a lost first packet is retransmitted.
const INITIAL_RTT: Duration = Duration::from_millis(100);

/// The maximum number of streams that one server may have open with one node of another server.
pub(super) const STREAMS_PER_NODE_MAX: u32 = 1_024;

/// The party whose traffic a transport carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Node,
    /// A server with this many nodes. Its limits are the sums of those that separate connections
    /// would have, so that the traffic to a hung disk cannot exhaust them.
    Server(u32),
}

impl Owner {
    /// Returns the number of nodes that share each connection.
    pub(super) const fn nodes(self) -> u32 {
        match self {
            Self::Node => 1,
            Self::Server(nodes) => nodes,
        }
    }

    const fn streams_max(self) -> u32 {
        match self {
            Self::Node => BIDI_STREAMS_MAX,
            Self::Server(nodes) => STREAMS_PER_NODE_MAX * nodes + BIDI_STREAMS_MAX,
        }
    }
}

/// Client and server configuration for each purpose, in the order of [`ConnectionPurpose::ALL`].
pub(super) struct ConnectionConfigs(Vec<(ClientConfig, Arc<ServerConfig>)>);

impl ConnectionConfigs {
    pub(super) fn new(
        identity: &PeerIdentity,
        limits: &QuicLimits,
        owner: Owner,
    ) -> Result<Self, NetError> {
        let server = server_config(identity)?;
        let configs_for = |purpose: ConnectionPurpose| {
            let window =
                if purpose == ConnectionPurpose::Control { CONTROL_WINDOW } else { BULK_WINDOW };
            let transport = Arc::new(transport_config(limits, owner, purpose, window)?);
            let dial_config = client_config(identity, purpose.class(), transport)?;
            // A peer that does not declare a purpose may still send bulk data. Accepting it with the
            // larger window is harmless, because a window is only an upper limit.
            let transport = transport_config(limits, owner, purpose, BULK_WINDOW)?;
            let mut accept_config = server.clone();
            accept_config.transport_config(Arc::new(transport));
            Ok((dial_config, Arc::new(accept_config)))
        };
        ConnectionPurpose::ALL.into_iter().map(configs_for).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn client_config(&self, purpose: ConnectionPurpose) -> ClientConfig {
        self.0[purpose as usize].0.clone()
    }

    pub(super) fn server_config(&self, purpose: ConnectionPurpose) -> Arc<ServerConfig> {
        Arc::clone(&self.0[purpose as usize].1)
    }
}

/// Binds the endpoint to `listen`.
pub(super) fn open(
    (listen, claim): (SocketAddr, PortClaim),
    identity: &PeerIdentity,
    entropy: Arc<dyn Entropy>,
    tasks: Arc<dyn Tasks>,
) -> Result<Endpoint, NetError> {
    let failed = |source| NetError::Listen { address: listen, source };
    let (server, config) = (server_config(identity)?, endpoint_config(identity, entropy)?);
    let socket = bind(listen, claim).map_err(failed)?;
    Endpoint::new(config, Some(server), socket, Arc::new(QuinnRuntime(tasks))).map_err(failed)
}

fn bind(listen: SocketAddr, claim: PortClaim) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(listen), Type::DGRAM, Some(Protocol::UDP))?;
    // Smaller buffers than requested are acceptable.
    drop(socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES));
    drop(socket.set_send_buffer_size(SOCKET_BUFFER_BYTES));
    if listen.is_ipv6() && listen.ip().is_unspecified() {
        // Make `[::]` accept IPv4 regardless of `net.ipv6.bindv6only`.
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(claim == PortClaim::Successor)?;
    socket.bind(&listen.into())?;
    socket.set_reuse_address(claim != PortClaim::Exclusive)?;
    Ok(socket.into())
}

fn endpoint_config(
    identity: &PeerIdentity,
    entropy: Arc<dyn Entropy>,
) -> Result<EndpointConfig, NetError> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &identity.reset_seed);
    let mut config = EndpointConfig::new(Arc::new(key));
    config.cid_generator(move || Box::new(RandomCidGenerator(Arc::clone(&entropy))));
    config
        .max_udp_payload_size(MTU_MAX)
        .map_err(|source| NetError::Limit { limit: "mtu", reason: source.to_string() })?;
    Ok(config)
}

/// Generator of random connection ids that remain valid across restarts. Because the key for QUIC
/// stateless resets also survives restarts, a restarted node can reset its old connections, and
/// peers do not have to wait for the idle timeout.
struct RandomCidGenerator(Arc<dyn Entropy>);

impl quinn::ConnectionIdGenerator for RandomCidGenerator {
    fn generate_cid(&mut self) -> quinn::ConnectionId {
        quinn::ConnectionId::new(&self.0.next_u64().to_le_bytes())
    }

    fn cid_len(&self) -> usize {
        size_of::<u64>()
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

fn transport_config(
    limits: &QuicLimits,
    owner: Owner,
    purpose: ConnectionPurpose,
    window: u32,
) -> Result<TransportConfig, NetError> {
    let idle = IdleTimeout::try_from(limits.idle_timeout)
        .map_err(|source| NetError::Limit { limit: "idle_timeout", reason: source.to_string() })?;
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(MTU_MAX);
    let (mut config, nodes) = (TransportConfig::default(), owner.nodes());
    config
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(limits.keep_alive))
        .initial_rtt(INITIAL_RTT)
        .mtu_discovery_config(Some(discovery))
        .stream_receive_window(VarInt::from_u32(purpose.windows().stream))
        .receive_window(VarInt::from_u32(window.saturating_mul(nodes * nodes)))
        .send_window(purpose.windows().send * u64::from(nodes))
        .max_concurrent_bidi_streams(VarInt::from_u32(owner.streams_max()))
        .max_concurrent_uni_streams(VarInt::from_u32(UNI_STREAMS_MAX * nodes))
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_BYTES))
        .datagram_send_buffer_size(DATAGRAM_BUFFER_BYTES);
    Ok(config)
}

/// Returns a TLS 1.3 provider that prefers AES-128-GCM, the fastest secure cipher on CPUs with
/// AES-NI.
fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring_provider::default_provider();
    provider.cipher_suites = vec![
        ring_provider::cipher_suite::TLS13_AES_128_GCM_SHA256,
        ring_provider::cipher_suite::TLS13_AES_256_GCM_SHA384,
        ring_provider::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    Arc::new(provider)
}

fn identity_error(source: impl ToString) -> NetError {
    NetError::Identity { reason: source.to_string() }
}

fn server_config(identity: &PeerIdentity) -> Result<ServerConfig, NetError> {
    let provider = provider();
    let roots = Arc::clone(&identity.roots);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider))
        .build()
        .map_err(identity_error)?;
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(identity_error)?
        .with_client_cert_verifier(Arc::new(DiallerVerifier(verifier)))
        .with_single_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(identity_error)?;
    tls.alpn_protocols =
        ConnectionClass::ALL.iter().map(|class| class.protocol().to_vec()).collect();
    // Disable session resumption, which would skip certificate verification. A full handshake takes
    // about a millisecond.
    tls.send_tls13_tickets = 0;
    let crypto = QuicServerConfig::try_from(tls).map_err(identity_error)?;
    Ok(ServerConfig::with_crypto(Arc::new(crypto)))
}

fn client_config(
    identity: &PeerIdentity,
    class: ConnectionClass,
    transport: Arc<TransportConfig>,
) -> Result<ClientConfig, NetError> {
    let provider = provider();
    let verifier = PeerVerifier::new(Arc::clone(&identity.roots), &provider);
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(identity_error)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(identity_error)?;
    tls.alpn_protocols = vec![class.protocol().to_vec()];
    tls.resumption = rustls::client::Resumption::disabled();
    let crypto = QuicClientConfig::try_from(tls).map_err(identity_error)?;
    let mut config = ClientConfig::new(Arc::new(crypto));
    config.transport_config(transport);
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::{PortClaim, bind};

    #[test]
    fn only_a_successor_takes_over_a_port_and_then_receives_its_packets() {
        let any = "127.0.0.1:0".parse().unwrap();
        let (first, exclusive) =
            (bind(any, PortClaim::First).unwrap(), bind(any, PortClaim::Exclusive).unwrap());
        let address = first.local_addr().unwrap();

        assert!(bind(address, PortClaim::First).is_err());
        assert!(bind(exclusive.local_addr().unwrap(), PortClaim::Successor).is_err());
        let successor = bind(address, PortClaim::Successor).unwrap();
        successor.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        exclusive.send_to(b"ping", address).unwrap();

        assert_eq!(successor.recv(&mut [0; 8]).unwrap(), 4);
    }
}
