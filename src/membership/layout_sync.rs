//! Distribution of decided layouts. A new layout is pushed to all members, and members that miss it
//! fetch it.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, join_all, select};

use crate::codec::decode_format;
use crate::ring::Layout;
use crate::types::NodeId;

use super::bootstrap::{Membership, MembershipReply, MembershipRequest, POLL_INTERVAL};
use super::bootstrap_error::BootstrapError;
use super::facts;
use super::gossip::Liveness;

impl Membership {
    /// Installs a decided layout locally and sends it to the other members that are up. Members
    /// that miss it fetch it later.
    ///
    /// # Errors
    /// Returns an error if the layout cannot be installed locally.
    pub async fn follow(&self, layout: Arc<Layout>) -> Result<(), BootstrapError> {
        let before = self.holder.current();
        let installed = self.activate_layout(Arc::clone(&layout)).await;
        // Send the layout to the other members even if the local installation failed.
        let layout = installed.as_ref().map_or(layout, Arc::clone);
        let members = before.iter().chain([&layout]).flat_map(|layout| layout.members());
        let me = self.identity().node;
        let up = self.env.gossip.peers().into_iter();
        let up = up.filter(|peer| peer.liveness == Liveness::Up && peer.node != me);
        let members: BTreeSet<NodeId> = members.map(|member| member.node).collect();
        let up: Vec<NodeId> =
            up.map(|peer| peer.node).filter(|node| members.contains(node)).collect();
        let installing = up.iter().map(|node| self.install_on(*node, &layout));
        for missed in join_all(installing).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%missed, "failed to push the layout to a member, which will fetch it later");
        }
        installed.map(drop)
    }

    /// Runs a loop that fetches the layout whenever a peer has a later version. A member that
    /// missed a layout catches up in this way.
    pub async fn follow_layout(self: Arc<Self>) {
        let (mut changes, mut reported_versions) =
            (self.env.gossip.changes(), self.holder.watch_highest_known());
        loop {
            let version = |layout: Arc<Layout>| layout.version().0;
            let own = self.holder.current().map_or(0, version);
            for (node, peer_version) in self.peer_layout_versions() {
                if peer_version > self.holder.current().map_or(0, version) {
                    self.fetch_from(node).await;
                }
            }
            let is_later =
                *reported_versions.borrow_and_update() > self.holder.current().map_or(0, version);
            if is_later && self.holder.current().map_or(0, version) == own {
                // No live peer supplied that version. Forget it until it is reported again.
                self.holder.reset_highest_known();
                self.env.clock.sleep(POLL_INTERVAL).await;
                continue;
            }
            let (changed, reported) = (pin!(changes.changed()), pin!(reported_versions.changed()));
            if let Either::Left((Err(_), _)) = select(changed, reported).await {
                return;
            }
        }
    }

    /// Returns the layout version that each live peer may have. This node may have seen a version
    /// in a request before gossip reports who has it. Any initialized peer may have that version.
    fn peer_layout_versions(&self) -> Vec<(NodeId, u64)> {
        let (me, reported) = (self.identity().node, *self.holder.watch_highest_known().borrow());
        let peers = self.env.gossip.peers().into_iter();
        let up = peers.filter(|peer| peer.liveness == Liveness::Up && peer.node != me);
        let versions = up.filter_map(|peer| {
            let version = peer.facts.get(facts::LAYOUT)?.parse::<u64>().ok()?;
            Some((peer.node, if version > 0 { version.max(reported) } else { 0 }))
        });
        versions.collect()
    }

    async fn fetch_from(&self, node: NodeId) {
        let Ok(MembershipReply::Layout { layout: Some(bytes) }) =
            self.call(node, &MembershipRequest::Fetch).await
        else {
            return;
        };
        let me = self.identity().node;
        match decode_format::<Layout>(&bytes) {
            Ok(layout) if layout.member(me).is_some() || self.holder.current().is_some() => {
                if let Err(error) = self.activate_layout(Arc::new(layout)).await {
                    tracing::warn!(%error, "failed to install a layout fetched from a peer");
                }
            }
            Ok(_) => {
                tracing::debug!(%node, "ignored a peer's layout that does not include this node")
            }
            Err(error) => tracing::warn!(%node, %error, "failed to decode a peer's layout"),
        }
    }
}
