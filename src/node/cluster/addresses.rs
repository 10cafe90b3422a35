//! Resolution of the address that this node advertises, and of the addresses of its seed peers.
//!
//! # Failure handling
//! - *A name has both IPv4 and IPv6 addresses*, as `localhost` usually does. The peer port may
//!   support only one family, so the node picks an address that the port can reach. IPv4 is
//!   preferred if this machine has a route for it, because a peer may listen only on IPv4.
//! - *The host name resolves to a loopback address*, as on Debian (127.0.1.1 in `/etc/hosts`).
//!   Peers would then look for this node on their own machines, so the node does not start.
//! - *DNS is unavailable.* For example, DNS may be the last service to recover after a power
//!   failure, or may itself depend on this cluster. A node that has run before advertises its
//!   previous address.
//! - *No address is configured*, because a container gets a new address at every start. The node
//!   advertises the local address from which it reaches its peers. If there is no such address, the
//!   node advertises the address of its host name.
//! - *A peer is not in DNS yet, or has moved.* This node starts anyway. Either the peer connects to
//!   this node later, or `discovery.rs` finds the peer.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use rustix::system::uname;

use crate::config::{Config, HostPort};
use quorate_base::env::log;

/// Returns the address to advertise and the addresses of the configured peers that could be
/// resolved. `previous` is the address that the node advertised in its previous run.
///
/// # Errors
/// Returns an error if peers could not reach this node at the configured address.
pub(crate) async fn resolve_addresses(
    config: &Config,
    previous: Option<SocketAddr>,
) -> anyhow::Result<(SocketAddr, Vec<SocketAddr>)> {
    let listen = config.peer.listen;
    let mut peers = Vec::new();
    let lookups = join_all(config.cluster.peers.iter().map(|peer| resolve(peer, listen))).await;
    for (peer, lookup) in config.cluster.peers.iter().zip(lookups) {
        match lookup {
            Ok(address) => peers.push(address),
            // An unresolvable peer must not prevent this node from starting.
            Err(error) => log::warn!(%peer, %error, "failed to resolve a configured peer"),
        }
    }
    let local = match &config.peer.advertise {
        Some(host) => match (resolve(host, listen).await, previous) {
            (Err(error), Some(previous))
                if error.is::<std::io::Error>() && previous.port() == host.port =>
            {
                log::warn!(%host, %previous, %error, "failed to resolve peer.advertise; reused the previous address");
                previous
            }
            (found, _) => found?,
        },
        None if !listen.ip().is_unspecified() => listen,
        None => SocketAddr::new(detect_local_address(config, &peers).await?, listen.port()),
    };
    ensure!(
        !is_unreachable_loopback(local, &peers),
        "this node would advertise the loopback address {}, which peers on other machines cannot \
         reach: set peer.advertise to a reachable IP address, or correct /etc/hosts if it maps \
         this machine's name to 127.0.1.1",
        local.ip()
    );
    Ok((local, peers))
}

/// Detects the IP address to advertise when none is configured.
async fn detect_local_address(config: &Config, peers: &[SocketAddr]) -> anyhow::Result<IpAddr> {
    let sources: Vec<IpAddr> =
        peers.iter().filter_map(|peer| source_address_for(*peer).ok()).collect();
    if let Some(local) = sources.iter().find(|local| !local.to_canonical().is_loopback()) {
        return Ok(*local);
    }
    let all_peers_are_local = !sources.is_empty() && sources.len() == config.cluster.peers.len();
    if all_peers_are_local || (config.cluster.expect == 1 && config.cluster.peers.is_empty()) {
        return Ok(sources.first().copied().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    }
    let host_name = uname().nodename().to_string_lossy().into_owned();
    let listen = config.peer.listen;
    let found = tokio::net::lookup_host((host_name.as_str(), listen.port())).await;
    let found =
        found.into_iter().flatten().filter(|local| !local.ip().to_canonical().is_loopback());
    preferred_address(found, listen).map(|local| local.ip()).with_context(|| {
        format!(
            "cannot detect this node's address: no peer can be resolved, and '{host_name}' does \
             not resolve to a usable address; set peer.advertise \
             (QUORATE_PEER__ADVERTISE=HOST:{})",
            listen.port()
        )
    })
}

/// Returns whether `ip` is an address of this machine. No packet is sent.
///
/// With `ip_nonlocal_bind`, a socket can bind any address. However, IPv4 finds no route from a foreign
/// address, and IPv6 chooses an own address as the source for reaching itself.
#[must_use]
pub fn is_local_address(ip: IpAddr) -> bool {
    let own = SocketAddr::new(ip.to_canonical(), 9);
    match own.ip() {
        ip if ip.is_unspecified() => true,
        IpAddr::V4(ip) => UdpSocket::bind((ip, 0)).and_then(|it| it.connect(own)).is_ok(),
        IpAddr::V6(_) => source_address_for(own).is_ok_and(|it| it == ip),
    }
}

/// Returns the source address that this machine would use to reach `peer`. No packet is sent.
fn source_address_for(peer: SocketAddr) -> std::io::Result<IpAddr> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

async fn resolve(host: &HostPort, listen: SocketAddr) -> anyhow::Result<SocketAddr> {
    let found = tokio::net::lookup_host(host.to_string())
        .await
        .with_context(|| format!("cannot resolve '{host}'"))?;
    preferred_address(found, listen).with_context(|| {
        format!("'{host}' has no address that is reachable from the peer port at {listen}")
    })
}

/// Picks one of a name's addresses. Routable addresses are preferred, and then IPv4 is preferred
/// over IPv6.
pub(crate) fn preferred_address(
    found: impl Iterator<Item = SocketAddr>,
    listen: SocketAddr,
) -> Option<SocketAddr> {
    let usable = found.filter(|address| supports_family(listen.ip(), address.ip()));
    usable.min_by_key(|address| (source_address_for(*address).is_err(), address.is_ipv6()))
}

/// Returns whether a socket bound to `from` supports the address family of `to`.
fn supports_family(from: IpAddr, to: IpAddr) -> bool {
    match from {
        IpAddr::V4(_) => to.is_ipv4(),
        // A socket bound to the IPv6 wildcard address also supports IPv4.
        IpAddr::V6(local) => local.is_unspecified() || to.is_ipv6(),
    }
}

/// Returns whether `local` is a loopback address while some of `peers` are on other machines.
fn is_unreachable_loopback(local: SocketAddr, peers: &[SocketAddr]) -> bool {
    let is_local = |address: &SocketAddr| address.ip().to_canonical().is_loopback();
    is_local(&local) && !peers.iter().all(is_local)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, SocketAddr};

    use super::{is_unreachable_loopback, resolve, resolve_addresses, supports_family};
    use crate::config::Config;

    #[test]
    fn address_is_usable_only_if_the_peer_port_supports_its_family() {
        let supports_family = |from: &str, to: &str| {
            supports_family(from.parse::<IpAddr>().unwrap(), to.parse::<IpAddr>().unwrap())
        };

        assert!(supports_family("0.0.0.0", "127.0.0.1") && !supports_family("0.0.0.0", "::1"));
        assert!(supports_family("::", "127.0.0.1") && supports_family("::", "::1"));
        assert!(
            supports_family("2001:db8::1", "2001:db8::2")
                && !supports_family("2001:db8::1", "192.0.2.1")
        );
    }

    #[tokio::test]
    async fn name_without_a_usable_address_is_an_error() {
        let host = "[::1]:9002".parse().unwrap();

        let error = resolve(&host, "0.0.0.0:9002".parse().unwrap()).await.unwrap_err();

        assert!(error.to_string().contains("'[::1]:9002' has no address"), "{error}");
        let found = resolve(&host, "[::]:9002".parse().unwrap()).await.unwrap();
        assert_eq!(found, "[::1]:9002".parse::<SocketAddr>().unwrap());
    }

    #[tokio::test]
    async fn default_address_is_the_source_of_the_route_to_peers() {
        let mut config = Config::default();
        config.cluster.peers = vec!["127.0.0.1:9012".parse().unwrap()];

        let (with_local_peer, _) = resolve_addresses(&config, None).await.unwrap();
        config.cluster.peers.clear();
        config.cluster.expect = 1;
        let (alone, _) = resolve_addresses(&config, None).await.unwrap();

        assert_eq!(with_local_peer.to_string(), "127.0.0.1:9002");
        assert_eq!(alone.to_string(), "127.0.0.1:9002");
    }

    #[test]
    fn loopback_address_is_allowed_only_with_local_peers() {
        let is_unreachable = |local: &str, peers: &[&str]| {
            let peers: Vec<SocketAddr> = peers.iter().map(|peer| peer.parse().unwrap()).collect();
            is_unreachable_loopback(local.parse().unwrap(), &peers)
        };

        assert!(is_unreachable("127.0.1.1:9002", &["127.0.1.1:9002", "192.0.2.2:9002"]));
        assert!(is_unreachable("[::1]:9002", &["[2001:db8::2]:9002"]));
        assert!(!is_unreachable("127.0.0.1:9002", &["127.0.0.1:9012", "[::1]:9022"]));
        assert!(!is_unreachable("127.0.0.1:9002", &[]));
        assert!(!is_unreachable("192.0.2.1:9002", &["127.0.0.1:9002", "192.0.2.2:9002"]));
    }
}
