//! Resolution of the client address and scheme for requests that arrive through a proxy.
//!
//! # Invariants
//! 1. Only a trusted proxy can state who its client is.
//! 2. The address of any other proxy never stands for its clients. Their address is unknown, so a
//!    client that adds a forwarding header can only lose access.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::body::Body;
use http::{HeaderMap, HeaderName, Request};
use prometheus::IntCounter;

use quorate_base::env::{PerNode, metrics};
use quorate_base::types::Network;

use super::connection::Caller;
use super::tls_version::{TlsVersion, parse_tls_version};

const FORWARDED_FOR: &str = "x-forwarded-for";
const FORWARDED_PROTO: &str = "x-forwarded-proto";
const FORWARDED_TLS_VERSION: &str = "x-forwarded-tls-version";

/// Returns whether a header shows that a proxy has sent the request.
fn is_forwarding_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with("x-forwarded-")
        || matches!(name, "forwarded" | "via" | "x-real-ip" | "cf-connecting-ip" | "true-client-ip")
}

static RELAYED_REQUESTS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_http_unlisted_proxy_requests_total",
        "Number of HTTP requests whose client is unknown, because they came through a proxy that \
         s3.trusted_proxies does not list.",
    )
});

/// The networks of the trusted proxies. Forwarding headers from any other peer are not believed,
/// because a client can forge them.
#[derive(Clone)]
pub struct Proxies {
    networks: Arc<[Network]>,
    report: Arc<dyn Fn(IpAddr) + Send + Sync>,
}

impl Proxies {
    /// Trusts the proxies in `networks`.
    #[must_use]
    pub fn new(networks: &[Network]) -> Self {
        Self { networks: networks.into(), report: Arc::new(|_| ()) }
    }

    /// Calls `report` for each request through an unlisted proxy on an internal network. Anybody on the
    /// internet can send a forwarding header, so public addresses are only counted.
    #[must_use]
    pub fn reporting_to(self, report: impl Fn(IpAddr) + Send + Sync + 'static) -> Self {
        Self { report: Arc::new(report), ..self }
    }

    /// Wraps `service` so that the [`Caller`] of each request is the original client instead of the
    /// proxy.
    pub fn unveil<S, A>(&self, service: S) -> impl Fn(Request<Body>) -> A + Clone + use<S, A>
    where
        S: Fn(Request<Body>) -> A + Clone,
    {
        let proxies = self.clone();
        move |mut request| {
            if let Some(caller) = request.extensions().get::<Caller>().copied() {
                let client = proxies.client(caller, request.headers());
                if client != caller {
                    request.extensions_mut().insert(client);
                    adopt_tls_version(&mut request, client);
                }
                proxies.note_relay(client);
            }
            service(request)
        }
    }

    /// Counts a request that came through an unlisted proxy, and reports an internal proxy.
    fn note_relay(&self, client: Caller) {
        if let Some(proxy) = client.address.filter(|_| client.is_relayed) {
            RELAYED_REQUESTS.inc();
            if is_internal(proxy.ip()) {
                (self.report)(proxy.ip().to_canonical());
            }
        }
    }

    /// Returns the original client. Each proxy appends the address of its peer to
    /// `X-Forwarded-For`, so the client is the last entry that is not a trusted proxy. Earlier
    /// entries are untrusted, and show that an internal address is yet another proxy. If the entry is
    /// not a valid address, the client address is unknown.
    pub fn client(&self, caller: Caller, headers: &HeaderMap) -> Caller {
        if !headers.keys().any(is_forwarding_header) {
            return caller;
        }
        let mut seen = caller.address;
        let mut forwarded = false;
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        while seen.is_some_and(|address| self.is_trusted(address.ip())) {
            let Some(hop) = hops.next() else { break };
            forwarded = true;
            seen = address(hop);
        }
        let encrypted = headers.get(FORWARDED_PROTO).is_some_and(|scheme| scheme == "https");
        if !forwarded {
            return Caller { encrypted: encrypted && caller.encrypted, is_relayed: true, ..caller };
        }
        let is_relayed = hops.next().is_some() && seen.is_some_and(|it| is_internal(it.ip()));
        Caller { address: seen, encrypted, is_relayed }
    }

    fn is_trusted(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.networks.iter().any(|network| network.has(address))
    }
}

/// Returns whether `address` cannot be reached from the internet.
const fn is_internal(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(it) => {
            let is_shared = matches!(it.octets(), [100, 64..=127, ..]);
            it.is_private() || it.is_loopback() || it.is_link_local() || is_shared
        }
        IpAddr::V6(it) => it.is_loopback() || it.is_unique_local() || it.is_unicast_link_local(),
    }
}

/// Replaces the TLS version of the proxy's connection with the one that the proxy reports.
fn adopt_tls_version(request: &mut Request<Body>, client: Caller) {
    let is_believed = client.encrypted && !client.is_relayed;
    let reported = request.headers().get(FORWARDED_TLS_VERSION).filter(|_| is_believed);
    let version = reported.and_then(|value| parse_tls_version(value.to_str().ok()?));
    request.extensions_mut().remove::<TlsVersion>();
    if let Some(version) = version {
        request.extensions_mut().insert(version);
    }
}

/// Parses an IP address with an optional port and optional brackets.
fn address(text: &[u8]) -> Option<SocketAddr> {
    let text = std::str::from_utf8(text).ok()?.trim();
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    let without_port = || bare.parse().ok().map(|ip: IpAddr| SocketAddr::new(ip, 0));
    text.parse().ok().or_else(without_port)
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::{Caller, Proxies};

    fn client(peer: &str, hops: &[&str], proto: Option<&'static str>) -> (String, bool) {
        let networks = ["10.0.0.0/8", "127.0.0.1", "fd00::/8"].map(|text| text.parse().unwrap());
        let mut headers = HeaderMap::new();
        for hop in hops {
            headers.append("x-forwarded-for", HeaderValue::from_str(hop).unwrap());
        }
        if let Some(proto) = proto {
            headers.append("x-forwarded-proto", HeaderValue::from_static(proto));
        }
        let caller = Caller { address: Some(peer.parse().unwrap()), ..Caller::default() };
        let client = Proxies::new(&networks).client(caller, &headers);
        (client.source_ip().map_or("unknown".to_owned(), |it| it.to_string()), client.encrypted)
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_a_trusted_proxy() {
        for (peer, hops, expected) in [
            ("192.0.2.1:1", &[][..], "192.0.2.1"),
            ("192.0.2.1:1", &["10.1.1.1"], "unknown"),
            ("10.0.0.1:1", &["192.0.2.7, 192.168.0.1"], "unknown"),
            ("10.0.0.1:1", &["192.168.0.1"], "192.168.0.1"),
            ("10.0.0.1:1", &[], "10.0.0.1"),
            ("10.0.0.1:1", &["192.0.2.7"], "192.0.2.7"),
            ("[::ffff:10.0.0.1]:1", &["192.0.2.7"], "192.0.2.7"),
            ("10.0.0.1:1", &["1.1.1.1, 192.0.2.7"], "192.0.2.7"),
            ("10.0.0.1:1", &["1.1.1.1", "192.0.2.7, 10.0.0.2"], "192.0.2.7"),
            ("10.0.0.1:1", &["192.0.2.7:4711"], "192.0.2.7"),
            ("10.0.0.1:1", &["[2001:db8::1]:4711"], "2001:db8::1"),
            ("10.0.0.1:1", &["[2001:db8::1]"], "2001:db8::1"),
            ("[fd00::1]:1", &["2001:db8::1"], "2001:db8::1"),
            ("10.0.0.1:1", &["10.0.0.9"], "10.0.0.9"),
            ("10.0.0.1:1", &["192.0.2.7, nobody"], "unknown"),
            ("10.0.0.1:1", &[""], "unknown"),
        ] {
            assert_eq!(client(peer, hops, None).0, expected, "{peer} {hops:?}");
        }
    }

    #[test]
    fn only_a_trusted_proxy_can_report_https() {
        for (peer, proto, expected) in [
            ("10.0.0.1:1", Some("https"), true),
            ("10.0.0.1:1", Some("http"), false),
            ("10.0.0.1:1", None, false),
            ("192.0.2.1:1", Some("https"), false),
        ] {
            assert_eq!(client(peer, &["192.0.2.7"], proto).1, expected, "{peer} {proto:?}");
        }
    }
}
