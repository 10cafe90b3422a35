//! The health finding about reverse proxies that are missing from `s3.trusted_proxies`.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_base::env::{Clock, UnixMillis, log};
use quorate_cluster::membership::{Gossip, Liveness, PeerState};

use super::codes::HealthCode;
use crate::admin_api::Finding;
use crate::backend::status::name_of;

/// The gossip key for the address of an unlisted proxy and the time of its request.
const FACT: &str = "unlisted_proxy";
/// The shortest time between two reports of a node, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 60_000;
/// The time for which a report counts, in milliseconds.
const REPORT_LIFETIME_MS: u64 = 600_000;

/// Returns the function with which a node reports a request through an unlisted proxy.
pub fn proxy_reporter(
    gossip: Arc<dyn Gossip>,
    clock: Arc<dyn Clock>,
) -> impl Fn(IpAddr) + Send + Sync + 'static {
    let reported = AtomicU64::new(0);
    move |proxy| {
        let now = clock.wall().0;
        let if_due = |last: u64| (last.abs_diff(now) >= REPORT_INTERVAL_MS).then_some(now);
        if reported.fetch_update(Ordering::Relaxed, Ordering::Relaxed, if_due).is_ok() {
            log::warn!(%proxy, "received a forwarded request from outside s3.trusted_proxies");
            gossip.publish(FACT, format!("{proxy} {now}"));
        }
    }
}

/// Returns a finding if a running node has recently reported an unlisted proxy.
pub(super) fn finding(peers: &[PeerState], now: UnixMillis) -> Option<Finding> {
    peers.iter().filter(|peer| peer.liveness == Liveness::Up).find_map(|peer| {
        let (proxy, time) = peer.facts.get(FACT)?.split_once(' ')?;
        (now.0.abs_diff(time.parse().ok()?) < REPORT_LIFETIME_MS).then(|| {
            HealthCode::UnlistedProxy.finding(
                format!(
                    "node {} cannot tell the clients behind the proxy {proxy} apart, so policies \
                     that depend on their address or transport deny them",
                    name_of(peer)
                ),
                format!(
                    "if {proxy} is your proxy, add it to s3.trusted_proxies on every node, make it \
                     set X-Forwarded-For, and restart the nodes"
                ),
            )
        })
    })
}
