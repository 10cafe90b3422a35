//! Where peers reach this node, and where it looks for them at first.
//!
//! # What can go wrong, and what answers it
//! - *A name has addresses of both families* (`localhost` has, mostly). The peer port may be of one:
//!   an address that it reaches is taken. IPv4 is preferred where this machine has a route for it, because
//!   earlier releases listen on IPv4 only by default.
//! - *The machine gives its own name to itself alone*, as Debian does (127.0.1.1 in `/etc/hosts`).
//!   Peers would look for this node on their own machines, so it does not start.
//! - *The DNS comes back last after a power cut, or needs this very cluster.* A node that was started
//!   before tells peers the address that it had then.
//! - *Nobody says where this node is*, for a container has another address at each start. It is where it
//!   reaches its peers from, or else where its machine's own name leads.
//! - *A peer is not in the DNS yet, or moves.* It does not keep this node from starting: it will
//!   call, or `discovery.rs` will find it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use rustix::system::uname;

use super::config::{Config, HostPort};

/// The address that peers are told, and those of the configured peers that have one. `before` is what
/// peers were told the last time.
///
/// # Errors
/// If peers could not reach this node where its configuration says.
pub(super) async fn addresses(
    config: &Config,
    before: Option<SocketAddr>,
) -> anyhow::Result<(SocketAddr, Vec<SocketAddr>)> {
    let listen = config.peer.listen;
    let mut peers = Vec::new();
    let lookups = join_all(config.cluster.peers.iter().map(|peer| resolve(peer, listen))).await;
    for (peer, lookup) in config.cluster.peers.iter().zip(lookups) {
        match lookup {
            Ok(address) => peers.push(address),
            // It must not keep the others from starting.
            Err(error) => tracing::warn!(%peer, %error, "a configured peer cannot be resolved"),
        }
    }
    let own = match &config.peer.advertise {
        Some(host) => match (resolve(host, listen).await, before) {
            (Err(error), Some(before))
                if error.is::<std::io::Error>() && before.port() == host.port =>
            {
                tracing::warn!(%host, %before, %error, "peers are told where this node was before");
                before
            }
            (found, _) => found?,
        },
        None if !listen.ip().is_unspecified() => listen,
        None => SocketAddr::new(own_address(config, &peers).await?, listen.port()),
    };
    ensure!(
        !is_hidden(own, &peers),
        "peers on other machines would be told that this node is at {}, which every machine takes \
         for itself: correct /etc/hosts, if it gives this machine's name to 127.0.1.1, or write an \
         IP address that they reach into peer.advertise",
        own.ip()
    );
    Ok((own, peers))
}

/// Where others may find this machine, if nobody says it.
async fn own_address(config: &Config, peers: &[SocketAddr]) -> anyhow::Result<IpAddr> {
    let ways: Vec<IpAddr> = peers.iter().filter_map(|peer| way_to(*peer).ok()).collect();
    if let Some(own) = ways.iter().find(|own| !own.to_canonical().is_loopback()) {
        return Ok(*own);
    }
    let all_are_here = !ways.is_empty() && ways.len() == config.cluster.peers.len();
    if all_are_here || (config.cluster.expect == 1 && config.cluster.peers.is_empty()) {
        return Ok(ways.first().copied().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    }
    let machine = uname().nodename().to_string_lossy().into_owned();
    let listen = config.peer.listen;
    let found = tokio::net::lookup_host((machine.as_str(), listen.port())).await;
    let found = found.into_iter().flatten().filter(|own| !own.ip().to_canonical().is_loopback());
    preferred(found, listen).map(|own| own.ip()).with_context(|| {
        format!(
            "no peer can be resolved, and '{machine}' leads to no address of this machine: say \
                 where others reach it in peer.advertise (QUORATE_PEER__ADVERTISE=HOST:{})",
            listen.port()
        )
    })
}

/// The address of this machine from which packets to `peer` go. None is sent.
fn way_to(peer: SocketAddr) -> std::io::Result<IpAddr> {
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
        .with_context(|| format!("'{host}' cannot be resolved"))?;
    preferred(found, listen)
        .with_context(|| format!("'{host}' has no address that a port at {listen} reaches"))
}

/// Picks among the addresses of one name: a routable one before an unroutable one, and IPv4 before IPv6.
pub(super) fn preferred(
    found: impl Iterator<Item = SocketAddr>,
    listen: SocketAddr,
) -> Option<SocketAddr> {
    let usable = found.filter(|address| reaches(listen.ip(), address.ip()));
    usable.min_by_key(|address| (way_to(*address).is_err(), address.is_ipv6()))
}

/// Whether a socket that is bound to `from` can send to `to`, as far as families go.
fn reaches(from: IpAddr, to: IpAddr) -> bool {
    match from {
        IpAddr::V4(_) => to.is_ipv4(),
        // Bound to everything, it speaks IPv4 too.
        IpAddr::V6(own) => own.is_unspecified() || to.is_ipv6(),
    }
}

/// Whether `own` means another machine to some of `peers`.
fn is_hidden(own: SocketAddr, peers: &[SocketAddr]) -> bool {
    let is_local = |address: &SocketAddr| address.ip().to_canonical().is_loopback();
    is_local(&own) && !peers.iter().all(is_local)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, SocketAddr};

    use super::{addresses, is_hidden, reaches, resolve};
    use crate::node::config::Config;

    #[test]
    fn an_address_is_taken_only_if_the_peer_port_speaks_its_family() {
        let reaches = |from: &str, to: &str| {
            reaches(from.parse::<IpAddr>().unwrap(), to.parse::<IpAddr>().unwrap())
        };

        assert!(reaches("0.0.0.0", "127.0.0.1") && !reaches("0.0.0.0", "::1"));
        assert!(reaches("::", "127.0.0.1") && reaches("::", "::1"));
        assert!(reaches("2001:db8::1", "2001:db8::2") && !reaches("2001:db8::1", "192.0.2.1"));
    }

    #[tokio::test]
    async fn a_name_without_such_an_address_is_an_error_that_says_so() {
        let host = "[::1]:9002".parse().unwrap();

        let error = resolve(&host, "0.0.0.0:9002".parse().unwrap()).await.unwrap_err();

        assert!(error.to_string().contains("'[::1]:9002' has no address"), "{error}");
        let found = resolve(&host, "[::]:9002".parse().unwrap()).await.unwrap();
        assert_eq!(found, "[::1]:9002".parse::<SocketAddr>().unwrap());
    }

    #[tokio::test]
    async fn a_node_that_nobody_placed_is_where_it_reaches_its_peers_from() {
        let mut config = Config::default();
        config.cluster.peers = vec!["127.0.0.1:9012".parse().unwrap()];

        let (among_neighbours, _) = addresses(&config, None).await.unwrap();
        config.cluster.peers.clear();
        config.cluster.expect = 1;
        let (alone, _) = addresses(&config, None).await.unwrap();

        assert_eq!(among_neighbours.to_string(), "127.0.0.1:9002");
        assert_eq!(alone.to_string(), "127.0.0.1:9002");
    }

    #[test]
    fn a_node_that_only_its_own_machine_reaches_has_peers_there_alone() {
        let hidden = |own: &str, peers: &[&str]| {
            let peers: Vec<SocketAddr> = peers.iter().map(|peer| peer.parse().unwrap()).collect();
            is_hidden(own.parse().unwrap(), &peers)
        };

        assert!(hidden("127.0.1.1:9002", &["127.0.1.1:9002", "192.0.2.2:9002"]));
        assert!(hidden("[::1]:9002", &["[2001:db8::2]:9002"]));
        assert!(!hidden("127.0.0.1:9002", &["127.0.0.1:9012", "[::1]:9022"]));
        assert!(!hidden("127.0.0.1:9002", &[]));
        assert!(!hidden("192.0.2.1:9002", &["127.0.0.1:9002", "192.0.2.2:9002"]));
    }
}
