//! The refusal of peers that announce less than [`PREVIOUS_REVISION`]. Such a peer would misread the
//! messages and records of this release.
//!
//! # Failure handling
//! - *An operator starts a rolling upgrade from an older release.* The upgraded node sees the other
//!   members before it opens its tables, and does not start.
//! - *An older peer appears later.* It counts as down until it has been upgraded.
//! - *A member is down or out during the upgrade.* Its last revision blocks nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use quorate_base::env::{Clock, deadline_in};
use quorate_base::types::NodeId;
use quorate_macros::boxed;

use super::bootstrap::{POLL_INTERVAL, name_of};
use super::facts::{self, PREVIOUS_REVISION};
use super::gossip::{Gossip, Liveness, PeerState};

/// The number of gossip rounds after which a member that has not been heard counts as stopped.
const SEARCH_ROUNDS: u32 = 20;

/// A running peer that this node refuses. Its message ends with [`OlderPeer::REMEDY`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("{summary}; {}", Self::REMEDY)]
pub struct OlderPeer {
    /// The peer's ID.
    pub node: NodeId,
    /// The peer's name.
    pub name: String,
    /// The peer's server, if it is one of several disks.
    pub server: Option<String>,
    /// The reason for the refusal, which names the peer and its release.
    pub summary: String,
}

impl OlderPeer {
    /// The operator's next step.
    pub const REMEDY: &str = "stop all nodes, upgrade them all, then start them; if the nodes run \
        0.4.0 during a hold, you can instead run 'quorate upgrade finalize' on one of them first";

    fn of(peer: &PeerState) -> Option<Self> {
        let revision = facts::announced_revision(&peer.facts)?;
        (peer.liveness == Liveness::Up && revision < PREVIOUS_REVISION).then(|| {
            let (name, version) = (name_of(peer), peer.facts.get(facts::VERSION));
            let summary = format!(
                "node {name} runs version {} at feature revision {revision}, but this release \
                 needs revision {PREVIOUS_REVISION}",
                version.map_or("unknown", String::as_str)
            );
            Self { node: peer.node, name, server: peer.facts.get(facts::SERVER).cloned(), summary }
        })
    }
}

/// Listens to gossip until it has heard all `members`, or the others have had time to appear.
///
/// # Errors
/// Returns the first member that runs an older release.
#[boxed]
pub async fn check_member_releases(
    gossip: &dyn Gossip,
    clock: &dyn Clock,
    members: &[NodeId],
) -> Result<(), OlderPeer> {
    let deadline = deadline_in(clock, gossip.round_interval() * SEARCH_ROUNDS);
    loop {
        let mut heard = gossip.peers();
        heard.retain(|peer| {
            let has_revision = facts::announced_revision(&peer.facts).is_some();
            has_revision && peer.liveness == Liveness::Up && members.contains(&peer.node)
        });
        if let Some(older) = heard.iter().find_map(OlderPeer::of) {
            return Err(older);
        }
        if heard.len() == members.len() || clock.monotonic() >= deadline {
            return Ok(());
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

/// A view of gossip in which older peers are down.
pub struct RefusingGossip(pub Arc<dyn Gossip>);

impl Gossip for RefusingGossip {
    fn publish(&self, fact: &str, value: String) {
        self.0.publish(fact, value);
    }

    fn peers(&self) -> Vec<PeerState> {
        let mut peers = self.0.peers();
        for peer in peers.iter_mut().filter(|peer| OlderPeer::of(peer).is_some()) {
            peer.liveness = Liveness::Down;
        }
        peers
    }

    fn refused(&self) -> Vec<OlderPeer> {
        self.0.peers().iter().filter_map(OlderPeer::of).collect()
    }

    fn duplicate(&self) -> Option<SocketAddr> {
        self.0.duplicate()
    }

    fn round_interval(&self) -> Duration {
        self.0.round_interval()
    }

    fn withdraw(&self) {
        self.0.withdraw();
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes()
    }
}

#[cfg(test)]
mod tests {
    use super::{Liveness, NodeId, OlderPeer, PeerState, facts};

    fn refusal(liveness: Liveness, facts: &[(&str, &str)]) -> Option<OlderPeer> {
        OlderPeer::of(&PeerState {
            node: NodeId::from_bytes([1; 16]),
            boot: 1,
            peer_address: ([127, 0, 0, 1], 1).into(),
            liveness,
            facts: facts.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
        })
    }

    #[test]
    fn only_a_live_peer_that_announces_an_older_revision_is_refused() {
        let older = [(facts::NAME, "n2"), (facts::VERSION, "0.3.0"), (facts::REVISION, "12")];
        let previous = facts::PREVIOUS_REVISION.to_string();

        let message = refusal(Liveness::Up, &older).unwrap().to_string();

        assert!(message.starts_with("node n2 runs version 0.3.0 at feature revision 12"));
        assert!(message.contains("; stop all nodes, upgrade them all, then start them"));
        assert!(refusal(Liveness::Up, &[(facts::ZONE, "a")]).is_some(), "it predates revisions");
        assert!(refusal(Liveness::Up, &[(facts::NAME, "n2")]).is_none(), "it is still starting");
        assert!(refusal(Liveness::Up, &[(facts::REVISION, &previous)]).is_none());
        assert!(refusal(Liveness::Down, &older).is_none());
    }
}
