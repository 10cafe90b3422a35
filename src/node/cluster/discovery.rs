//! Peer discovery: while members are missing, resolves the configured peers again and dials them.
//!
//! Gossip resolves names once a minute. That is too slow when all nodes restart with new addresses
//! and DNS follows a few seconds later, as in Kubernetes.
//!
//! # Invariants
//! 1. No DNS lookups are made while all members are up. While members are missing, each name backs
//!    off separately, and one slow lookup does not delay another.
//! 2. Discovery does not wait for the node to be ready, so an unready node still finds its peers
//!    and is found by them.
//! 3. A node that knows only its siblings sets no timer.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, join_all, pending, select};
use prometheus::{IntCounterVec, IntGauge};
use tokio::sync::mpsc;

use quorate_base::env::{Monotonic, PerNode, deadline_in, metrics};
use quorate_base::types::{ExponentialBackoff, NodeId, SortSmall};
use quorate_cluster::membership::Liveness;

use super::addresses::preferred_address;
use super::peer_readiness::{PeerReadiness, Visibility};
use crate::config::{Config, HostPort};
use crate::start::Node;

/// Interval between checks for missing members. It is also the first retry delay.
const TICK: Duration = Duration::from_millis(200);
/// Interval between updates of the metric of secret mismatches, while no lookup is needed.
const MISMATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The longest retry delay while the node cannot serve some partitions.
const URGENT_DELAY_MAX: Duration = Duration::from_secs(1);
/// The longest retry delay while a member is missing and all partitions are served.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Retry delay for a name that resolved only to running nodes. Such a name may gain addresses
/// later, as a Kubernetes headless service does.
const FOUND_DELAY: Duration = Duration::from_secs(30);
/// Maximum number of concurrent lookups. Each lookup occupies a thread until the resolver responds.
const LOOKUPS_MAX: usize = 16;
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

static LOOKUPS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_peer_lookups_total",
        "Number of DNS lookups of cluster.peers made while members were missing. The result \
         label is ok or failed.",
        &["result"],
    )
});

static MISMATCHES: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_peer_secret_mismatches",
        "Number of peers that this node cannot connect to because they have a different \
         cluster.secret.",
    )
});

/// One entry of `cluster.peers`.
struct Seed {
    host: HostPort,
    /// The result of the latest lookup.
    addresses: Vec<SocketAddr>,
    /// Start time of the latest attempt, or `None` if there has been no attempt since members went
    /// missing.
    last_attempt: Option<Monotonic>,
    attempts: u32,
    is_in_progress: bool,
}

impl Seed {
    fn is_due(&self, now: Monotonic, up: &BTreeSet<SocketAddr>, visibility: Visibility) -> bool {
        let is_found =
            !self.addresses.is_empty() && self.addresses.iter().all(|it| up.contains(it));
        let retries = self.attempts.saturating_sub(1);
        let delay = match visibility.lacks_quorums() {
            true => ExponentialBackoff::new(TICK, URGENT_DELAY_MAX).delay(retries),
            false if is_found => FOUND_DELAY,
            false => ExponentialBackoff::new(TICK, DELAY_MAX).delay(retries),
        };
        !self.is_in_progress
            && self.last_attempt.is_none_or(|last_attempt| now.since(last_attempt) >= delay)
    }
}

/// The function that starts a gossip round with the node at an address.
pub(super) type Contact = Arc<dyn Fn(SocketAddr) + Send + Sync>;

/// The background task that looks for missing members.
#[derive(Clone)]
pub(crate) struct Discovery {
    node: Arc<Node>,
    contact: Option<Contact>,
    /// The address of the peer port. Its address family determines which peer addresses are
    /// reachable.
    listen: SocketAddr,
}

impl Discovery {
    /// Starts the task, and returns the readiness state that it maintains. `hosts` has the entries
    /// of `cluster.peers` that are not siblings.
    pub(super) fn start(
        config: &Config,
        node: &Arc<Node>,
        hosts: Vec<HostPort>,
        contact: Option<Contact>,
    ) -> Arc<PeerReadiness> {
        let now = node.environment().clock.monotonic();
        let readiness = Arc::new(PeerReadiness::new(&config.cluster.peers, now));
        let discovery = Self { node: Arc::clone(node), contact, listen: config.peer.listen };
        node.environment()
            .tasks
            .spawn("peer discovery", discovery.run(hosts, Arc::clone(&readiness)).boxed())
            .detach();
        readiness
    }

    async fn run(self, hosts: Vec<HostPort>, readiness: Arc<PeerReadiness>) {
        let seed = |host| Seed {
            host,
            addresses: Vec::new(),
            last_attempt: None,
            attempts: 0,
            is_in_progress: false,
        };
        let mut seeds: Vec<Seed> = hosts.into_iter().map(seed).collect();
        let (finished, mut results) = mpsc::channel::<(usize, Vec<SocketAddr>)>(LOOKUPS_MAX);
        let (clock, mut changes) =
            (&self.node.environment().clock, self.node.membership.gossip().changes());
        let mut versions = self.node.membership.holder().versions();
        let (mut up, mut visibility) = (BTreeSet::new(), Visibility::default());
        let (mut has_changed, mut has_remote_peer) = (true, false);
        loop {
            while let Ok((index, addresses)) = results.try_recv() {
                seeds[index].addresses = addresses;
                seeds[index].is_in_progress = false;
            }
            if has_changed {
                let (layout, mut peers) =
                    (self.node.membership.holder().current(), self.node.peers());
                let members = layout.iter().flat_map(|it| it.members()).map(|it| it.node);
                let mut known = members.chain(peers.iter().map(|peer| peer.node));
                has_remote_peer = known.any(|node| self.node.is_remote(node));
                peers.retain(|peer| peer.liveness == Liveness::Up);
                let nodes: BTreeSet<NodeId> = peers.iter().map(|peer| peer.node).collect();
                up = peers.iter().map(|peer| peer.peer_address).collect();
                visibility = Visibility::of(layout.as_deref(), &nodes);
            }
            readiness.observe(visibility, clock.monotonic());
            let mismatches = self.node.coordinator.transport().secret_mismatches().len();
            MISMATCHES.set(i64::try_from(mismatches).unwrap_or(i64::MAX));
            if visibility.is_complete() {
                seeds.iter_mut().for_each(|seed| (seed.last_attempt, seed.attempts) = (None, 0));
            } else {
                self.start_attempts(&mut seeds, &up, visibility, &finished);
            }
            let pause = match (seeds.is_empty(), visibility.is_complete()) {
                (false, false) => clock.sleep(TICK),
                (true, _) if !has_remote_peer => pending().boxed(),
                _ => clock.sleep(MISMATCH_INTERVAL),
            };
            let (gossip, layout) = (pin!(changes.changed()), pin!(versions.changed()));
            let event = select(gossip, layout).map(|event| event.factor_first().0);
            has_changed = match select(event, pause).await {
                Either::Left((Err(_), _)) => return,
                Either::Left(_) => true,
                Either::Right(_) => false,
            };
        }
    }

    /// Starts an attempt for each seed that is due, beginning with the seed that has waited
    /// longest.
    fn start_attempts(
        &self,
        seeds: &mut [Seed],
        up: &BTreeSet<SocketAddr>,
        visibility: Visibility,
        finished: &mpsc::Sender<(usize, Vec<SocketAddr>)>,
    ) {
        let now = self.node.environment().clock.monotonic();
        let in_progress = seeds.iter().filter(|seed| seed.is_in_progress).count();
        let mut due: Vec<_> = seeds
            .iter_mut()
            .enumerate()
            .filter(|(_, seed)| seed.is_due(now, up, visibility))
            .collect();
        due.sort_small_by_key(|(_, seed)| seed.last_attempt);
        for (index, seed) in due.into_iter().take(LOOKUPS_MAX.saturating_sub(in_progress)) {
            (seed.last_attempt, seed.attempts, seed.is_in_progress) =
                (Some(now), seed.attempts.saturating_add(1), true);
            let (discovery, host, up, finished) =
                (self.clone(), seed.host.clone(), up.clone(), finished.clone());
            let attempt = async move {
                let addresses = discovery.find(&host, &up).await;
                drop(finished.send((index, addresses)).await);
            };
            self.node.environment().tasks.spawn("peer lookup", attempt.boxed()).detach();
        }
    }

    /// Resolves `host`, introduces this node to each resolved address that is not in `up`, and
    /// returns the resolved addresses.
    async fn find(&self, host: &HostPort, up: &BTreeSet<SocketAddr>) -> Vec<SocketAddr> {
        let found = tokio::net::lookup_host(host.to_string()).await;
        LOOKUPS.with_label_values(&[if found.is_ok() { "ok" } else { "failed" }]).inc();
        let mut addresses: Vec<SocketAddr> = found.into_iter().flatten().collect();
        // A dual-stack peer is dialed through only one address family.
        let family =
            preferred_address(addresses.iter().copied(), self.listen).map(|it| it.is_ipv4());
        addresses.retain(|address| Some(address.is_ipv4()) == family);
        let missing = addresses.iter().filter(|address| !up.contains(address));
        join_all(missing.map(|address| self.introduce(*address)).collect::<Vec<_>>()).await;
        addresses
    }

    /// Connects to `address` and then contacts it through gossip. The connection comes first,
    /// because gossip drops messages to unconnected peers.
    async fn introduce(&self, address: SocketAddr) {
        let (coordinator, clock) = (&self.node.coordinator, &*self.node.environment().clock);
        let peer =
            coordinator.transport().identify(address, deadline_in(clock, DIAL_TIMEOUT)).await;
        if let Some(contact) = &self.contact
            && peer.is_ok_and(|peer| self.node.is_remote(peer))
        {
            contact(address);
        }
    }
}
