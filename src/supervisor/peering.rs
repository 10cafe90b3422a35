//! The peer addresses of a server's nodes, and the choice between initializing and joining a cluster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use anyhow::{Context, ensure};
use rustix::system::uname;

use quorate_node::config::{Config, HostPort};
use quorate_node::is_local_address;

use super::label::Stage;
use super::volumes::Volumes;

/// The gap after the first disk's peer port, which leaves room for the other default ports.
const PORT_GAP: u16 = 8;

/// The disks of another server that a new node dials besides the first.
const SPARE_DISKS: [u16; 2] = [2, 3];

/// An address that is reserved for documentation, so that only the default route covers it.
const ELSEWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);

/// Returns the peer port of the disk `number`, on a server whose first disk has the port `first`.
pub(super) fn peer_port(first: u16, number: u16) -> anyhow::Result<u16> {
    let offset = if number == 1 { 0 } else { PORT_GAP.saturating_add(number) };
    first.checked_add(offset).filter(|_| first != 0).with_context(|| {
        format!("the peer port {first} leaves no port for disk {number}; change peer.listen")
    })
}

pub(super) fn host_name() -> String {
    uname().nodename().to_string_lossy().into_owned()
}

fn resolve(host: &str, port: u16) -> impl Iterator<Item = SocketAddr> + use<> {
    (host, port).to_socket_addrs().unwrap_or_default()
}

/// Returns whether `endpoint` leads to a listener of this machine on `listen`.
pub(super) fn is_own_endpoint(endpoint: &HostPort, listen: SocketAddr) -> bool {
    if endpoint.port != listen.port() {
        return false;
    }
    let found: Vec<SocketAddr> = resolve(&endpoint.host, endpoint.port).collect();
    match listen.ip().is_unspecified() {
        // A container may start before its name is in DNS.
        _ if found.is_empty() => endpoint.host.split('.').next() == host_name().split('.').next(),
        true => found.iter().any(|address| is_local_address(address.ip())),
        false => found.contains(&listen),
    }
}

/// Returns the local address of the route to `remote`. No packet is sent.
fn source_address(remote: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if remote.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(remote).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The way in which the nodes of a server find each other and the other servers.
pub(super) struct Peering {
    /// The configured host at which peers reach this server.
    configured: Option<String>,
    /// The addresses whose routes determine `detected`, in order of preference.
    destinations: Vec<SocketAddr>,
    detected: IpAddr,
    has_seeds: bool,
    /// The seeds that the URLs of other servers add to `cluster.peers`.
    listed: Vec<HostPort>,
    /// Further disks of the servers that the seeds name, in case their first disks have failed.
    spare: Vec<HostPort>,
    /// The number of nodes that initialize the cluster, or 0 if the server waits to be added.
    pub(super) expect: u32,
}

impl Peering {
    /// Derives the settings from the configuration. This function may wait for DNS.
    pub(super) fn of(config: &Config, volumes: &Volumes) -> anyhow::Result<Self> {
        let (listen, advertise) = (config.peer.listen, config.peer.advertise.as_ref());
        let mut seeds = config.cluster.peers.clone();
        for other in &volumes.others {
            // Servers that share a host shift all of their ports by the same amount.
            let port = listen.port().wrapping_add(other.port).wrapping_sub(config.s3.listen.port());
            seeds.push(HostPort { host: other.host.clone(), port });
        }
        let is_own = |seed: &HostPort| Some(seed) == advertise || is_own_endpoint(seed, listen);
        let expect = match config.cluster.expect {
            _ if !volumes.others.is_empty() => volumes.total,
            0 if !seeds.is_empty() => 0,
            1 if !seeds.iter().all(is_own) => 0,
            servers => usize::try_from(servers.max(1))?.saturating_mul(volumes.local.len()),
        };
        let bound = (!listen.ip().is_unspecified()).then(|| listen.ip().to_string());
        let configured = advertise.map(|it| it.host.clone()).or(bound);
        let destinations =
            if configured.is_none() { destinations(&seeds, listen) } else { Vec::new() };
        let detected = detect(&destinations);
        ensure!(
            seeds.is_empty() || destinations.is_empty() || !detected.is_loopback(),
            "cannot detect the address at which other servers reach this one; set peer.advertise"
        );
        let mut spare = Vec::new();
        for seed in seeds.iter().filter(|_| expect != volumes.local.len()) {
            let ports = SPARE_DISKS.into_iter().filter_map(|disk| peer_port(seed.port, disk).ok());
            spare.extend(ports.map(|port| HostPort { host: seed.host.clone(), port }));
        }
        let has_seeds = !seeds.is_empty();
        let (listed, expect) =
            (seeds.split_off(config.cluster.peers.len()), u32::try_from(expect)?);
        Ok(Self { configured, destinations, detected, has_seeds, listed, spare, expect })
    }

    /// Returns the hosts and ports that a node dials besides `cluster.peers`. A member needs no
    /// spare seeds, because it remembers the addresses of the other members.
    pub(super) fn added_seeds(&self, stage: Stage) -> Vec<(String, u16)> {
        let spare = self.spare.iter().filter(|_| stage == Stage::New);
        self.listed.iter().chain(spare).map(|seed| (seed.host.clone(), seed.port)).collect()
    }

    /// Returns the host that the nodes advertise.
    pub(super) fn host(&self) -> String {
        self.configured.clone().unwrap_or_else(|| self.detected.to_string())
    }

    /// Detects the address again if the machine has lost it. Returns whether it has changed.
    /// Without a network, a server with seeds keeps its address, because a node does not start with
    /// a loopback address and remote seeds.
    pub(super) fn follow_address(&mut self) -> bool {
        let before = self.detected;
        if !self.destinations.is_empty() && (before.is_loopback() || !is_local_address(before)) {
            let found = detect(&self.destinations);
            if !found.is_loopback() || !self.has_seeds {
                self.detected = found;
            }
        }
        self.detected != before
    }
}

/// Returns the addresses that stand for other servers, or none if all seeds are on the loopback
/// interface. Even a sole server advertises a routable address, so that others can join it later.
fn destinations(seeds: &[HostPort], listen: SocketAddr) -> Vec<SocketAddr> {
    let usable = |host: &str| {
        let found = resolve(host, listen.port()).filter(|it| it.is_ipv4() || listen.is_ipv6());
        found.min_by_key(|it| (source_address(*it).is_none(), it.is_ipv6()))
    };
    let mut found: Vec<Option<SocketAddr>> = seeds.iter().map(|it| usable(&it.host)).collect();
    if !seeds.is_empty() && found.iter().all(|it| it.is_some_and(|it| it.ip().is_loopback())) {
        return Vec::new();
    }
    found.push(Some(ELSEWHERE.into()));
    if source_address(ELSEWHERE.into()).is_none() {
        found.push(usable(&host_name()));
    }
    found.into_iter().flatten().collect()
}

fn detect(destinations: &[SocketAddr]) -> IpAddr {
    let mut sources = destinations.iter().copied().filter_map(source_address);
    sources.find(|ip| !ip.is_loopback()).unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}
