//! The task that turns changes in gossip into [activity](Activity).

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::backend::published::MEDIA_FACT;
use quorate_base::env::{Activity, Clock};
use quorate_cluster::membership::{Gossip, Liveness, PeerState, facts};

/// The delay between a change and its report. It lets the peer view see the change first, and lets
/// one comparison cover a burst of changes.
const REPORT_DELAY: Duration = Duration::from_millis(200);

/// The time after a request in which every change counts. A comparison copies all facts of all nodes,
/// and a node that has clients is awake anyway.
const BUSY_PERIOD: Duration = Duration::from_secs(5);

/// The facts that create no work. They also change on an idle node, or because a node is not idle,
/// so the nodes would keep each other awake.
const MEASUREMENTS: [&str; 5] = [facts::ALIVE, "used", "free", MEDIA_FACT, "read_ms"];

fn digest(peers: &[PeerState]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for peer in peers {
        (peer.node, peer.boot, peer.peer_address, peer.liveness == Liveness::Up).hash(&mut hasher);
        let events = peer.facts.iter().filter(|(fact, _)| !MEASUREMENTS.contains(&fact.as_str()));
        events.for_each(|fact| fact.hash(&mut hasher));
    }
    hasher.finish()
}

/// Notes each change of any node's liveness or facts, until gossip ends.
pub(crate) async fn follow(
    gossip: Arc<dyn Gossip>,
    clock: Arc<dyn Clock>,
    activity: Arc<Activity>,
) {
    let (mut changes, mut last) = (gossip.changes(), None);
    let (mut requests, mut busy_until) = (0, clock.monotonic());
    loop {
        clock.sleep(REPORT_DELAY).await;
        changes.mark_unchanged();
        if std::mem::replace(&mut requests, activity.requests()) != requests {
            busy_until = clock.monotonic() + BUSY_PERIOD;
        }
        let current = (clock.monotonic() >= busy_until).then(|| digest(&gossip.peers()));
        if std::mem::replace(&mut last, current) != current || current.is_none() {
            activity.note();
            // The peer view may not have seen a change from the last moment yet.
            clock.sleep(REPORT_DELAY).await;
            activity.note();
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}
