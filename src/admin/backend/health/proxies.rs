//! The health finding about reverse proxies that are missing from `s3.trusted_proxies`.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_base::env::{Clock, log};
use quorate_cluster::membership::Gossip;

/// The gossip key for the address of an unlisted proxy and the time of its request.
const FACT: &str = "unlisted_proxy";
/// The shortest time between two reports of a node, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 60_000;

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
