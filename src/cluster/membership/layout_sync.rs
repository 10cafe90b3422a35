//! Distribution of decided layouts. A new layout is pushed to all members, and members that miss it
//! fetch it. Both transfers use a [delta](LayoutDelta) if the receiver has the preceding layout.
//!
//! # Failure handling
//! A delta is only an optimization. The whole layout is transferred instead in these cases:
//! - The receiver has no layout, or is behind by several versions.
//! - The result of a delta does not have the expected digest.
//! - The node that serves a fetch has restarted, or has itself received the whole layout.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join, join_all, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use prometheus::IntCounterVec;

use quorate_base::codec::{EncodeError, decode_format, encode_format, encode_message};
use quorate_base::env::{PerNode, blocking, deadline_in, log, metrics, timeout_at};
use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_macros::boxed;

use super::bootstrap::{
    Membership, MembershipReply, MembershipRequest, POLL_INTERVAL, REQUEST_TIMEOUT,
};
use super::bootstrap_error::BootstrapError;
use super::facts;
use super::gossip::Liveness;
use super::layout_delta::{LayoutDelta, LayoutId};

/// The time for which requests wait for the disk to store a layout, before they use it anyway. It is
/// a tenth of the time for which they retry.
const STORE_WAIT_MAX: Duration = Duration::from_millis(250);

/// The time without a fetched layout after which one more peer is asked.
const HEDGE_DELAY: Duration = Duration::from_millis(250);

/// The maximum number of concurrent fetches, each of which may transfer a whole layout.
const CONCURRENT_FETCHES_MAX: usize = 4;

// The node that starts a transfer counts it. The node that serves a fetch cannot, because it
// handles the request twice if the response does not fit in one frame.
static TRANSFER_BYTES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_layout_transfer_bytes_total",
        "Bytes of layouts that this node pushed to or fetched from other members, by direction \
         (push or fetch) and kind (delta or whole).",
        &["direction", "kind"],
    )
});

fn count_transfer(direction: &str, kind: &str, bytes: &[u8]) {
    TRANSFER_BYTES.with_label_values(&[direction, kind]).inc_by(bytes.len() as u64);
}

/// The encoded requests that install one layout. All members' calls share them, so the memory of a
/// push does not grow with the size of the cluster.
pub(super) struct LayoutPush<'a> {
    layout: &'a Layout,
    delta: Option<Bytes>,
    /// The request with the whole layout, which is encoded when the first member needs it.
    whole: OnceLock<Result<Bytes, EncodeError>>,
}

impl<'a> LayoutPush<'a> {
    pub(super) fn new(layout: &'a Layout, delta: Option<LayoutDelta>) -> Self {
        let request = delta.map(|delta| MembershipRequest::InstallDelta { delta });
        let delta = request.and_then(|request| encode_message(&request).ok()).map(Bytes::from);
        Self { layout, delta, whole: OnceLock::new() }
    }

    fn whole(&self) -> Result<Bytes, String> {
        let encode = || {
            let layout = encode_format(self.layout)?.into();
            encode_message(&MembershipRequest::Install { layout }).map(Bytes::from)
        };
        self.whole.get_or_init(encode).as_ref().cloned().map_err(ToString::to_string)
    }
}

impl Membership {
    /// Stores and activates a decided layout, unless the active one is at least as late. Returns the
    /// active layout.
    #[boxed]
    pub(super) async fn activate_layout(
        &self,
        layout: Arc<Layout>,
    ) -> Result<Arc<Layout>, BootstrapError> {
        let (clock, mut storing) = (&*self.env.clock, pin!(self.store_layout(Arc::clone(&layout))));
        let timely = timeout_at(clock, deadline_in(clock, STORE_WAIT_MAX), &mut storing).await;
        if !matches!(timely, Some(Ok(_))) {
            self.holder.anticipate(&layout);
        }
        match timely {
            Some(result) => result,
            None => storing.await,
        }
    }

    /// Installs a decided layout locally and sends it to the other members that are up. Members
    /// that miss it fetch it later.
    ///
    /// # Errors
    /// Returns an error if the layout cannot be installed locally.
    #[boxed]
    pub async fn follow(&self, layout: Arc<Layout>) -> Result<(), BootstrapError> {
        let before = self.holder.current();
        if let Some(base) = before.clone().filter(|base| base.version() < layout.version()) {
            self.compute_delta(base, Arc::clone(&layout)).await;
        }
        let (clock, mut activating) = (&*self.env.clock, self.activate_layout(Arc::clone(&layout)));
        // Send the layout to the other members even if the local disk fails or hangs, because this
        // node's requests then use the layout.
        match timeout_at(clock, deadline_in(clock, STORE_WAIT_MAX), &mut activating).await {
            Some(installed) => {
                self.push_to_members(before, installed.as_ref().map_or(layout, Arc::clone)).await;
                installed.map(drop)
            }
            None => join(activating, self.push_to_members(before, layout)).await.0.map(drop),
        }
    }

    /// Sends `layout` to the live members of that layout and of the one `before` it.
    #[boxed]
    async fn push_to_members(&self, before: Option<Arc<Layout>>, layout: Arc<Layout>) {
        let members = before.iter().chain([&layout]).flat_map(|layout| layout.members());
        let me = self.identity().node;
        let up = self.env.gossip.peers().into_iter();
        let up = up.filter(|peer| peer.liveness == Liveness::Up && peer.node != me);
        let members: BTreeSet<NodeId> = members.map(|member| member.node).collect();
        let up: Vec<NodeId> =
            up.map(|peer| peer.node).filter(|node| members.contains(node)).collect();
        let push = LayoutPush::new(&layout, self.delta_to(&layout));
        let installing = up.iter().map(|node| self.push_to(*node, &push));
        for (node, result) in up.iter().zip(join_all(installing).await) {
            let Err(reason) = result else { continue };
            log::debug!(%node, %reason, "failed to push the layout to a member, which will fetch it later");
        }
    }

    /// Runs a loop that fetches the layout whenever a peer has a later version. A member that
    /// missed a layout catches up in this way.
    #[boxed]
    pub async fn follow_layout(self: Arc<Self>) {
        let (mut changes, mut reported_versions) =
            (self.env.gossip.changes(), self.holder.watch_highest_known());
        loop {
            let version = |layout: Arc<Layout>| layout.version().0;
            let own = self.holder.current().map_or(0, version);
            self.fetch_after(own).await;
            if self.holder.current().map_or(0, version) > own {
                continue;
            }
            if *reported_versions.borrow_and_update() > own {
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

    /// Asks the peers in turn until a layout after version `own` is active. A peer that does not
    /// respond, for example behind a broken link, delays the next one only briefly (I17).
    async fn fetch_after(&self, own: u64) {
        let mut untried = self.peer_layout_versions().into_iter().filter(|it| it.1 > own);
        let (clock, mut fetches) = (&*self.env.clock, FuturesUnordered::new());
        while self.holder.current().is_none_or(|active| active.version().0 <= own) {
            if fetches.len() < CONCURRENT_FETCHES_MAX
                && let Some((node, _)) = untried.next()
            {
                fetches.push(async move { (node, self.fetch_layout(node).await) }.boxed());
            }
            match timeout_at(clock, deadline_in(clock, HEDGE_DELAY), fetches.next()).await {
                Some(Some((node, Some(layout)))) => self.install_fetched(node, layout).await,
                Some(None) => return,
                Some(Some((_, None))) | None => {}
            }
        }
    }

    /// Installs the layout of `node`, if that layout is later than the active one.
    async fn install_fetched(&self, node: NodeId, layout: Layout) {
        if layout.member(self.identity().node).is_none() && self.holder.current().is_none() {
            return log::debug!(%node, "ignored a peer's layout that does not include this node");
        }
        let (activating, following) =
            (pin!(self.activate_layout(Arc::new(layout))), Box::pin(self.follow_without_disk()));
        if let Either::Left((Err(error), _)) = select(activating, following).await {
            log::warn!(%error, "failed to install a layout fetched from a peer");
        }
    }

    /// Supplies requests with later layouts while the disk is still storing an earlier one.
    async fn follow_without_disk(&self) -> Infallible {
        loop {
            self.env.clock.sleep(STORE_WAIT_MAX).await;
            for (node, version) in self.peer_layout_versions() {
                if self.holder.unstored().is_some_and(|known| known.version().0 < version)
                    && let Some(layout) = self.fetch_layout(node).await
                {
                    self.holder.anticipate(&Arc::new(layout));
                }
            }
        }
    }

    async fn fetch_layout(&self, node: NodeId) -> Option<Layout> {
        let deadline = deadline_in(&*self.env.clock, REQUEST_TIMEOUT);
        if let Some(base) = self.holder.current() {
            let request = MembershipRequest::FetchAfter { base: LayoutId::of(&base) };
            match self.call_with_deadline(node, &request, deadline).await {
                Ok(MembershipReply::Layout { layout }) => return decode_fetched(node, &layout?),
                Ok(MembershipReply::Delta { delta }) => {
                    count_transfer("fetch", "delta", &delta.bytes);
                    if let Ok(layout) = self.apply_delta(base, delta).await {
                        return Some(layout);
                    }
                }
                Err(_) if self.env.clock.monotonic() >= deadline => return None,
                Ok(_) | Err(_) => {}
            }
        }
        match self.call_with_deadline(node, &MembershipRequest::Fetch, deadline).await {
            Ok(MembershipReply::Layout { layout }) => decode_fetched(node, &layout?),
            _ => None,
        }
    }

    /// Installs a layout on `node`, and sends the whole layout if the node does not accept the
    /// delta. Both requests share one deadline, so an unresponsive member causes only one timeout.
    pub(super) async fn push_to(&self, node: NodeId, push: &LayoutPush<'_>) -> Result<(), String> {
        let deadline = deadline_in(&*self.env.clock, REQUEST_TIMEOUT);
        let send = |kind: &'static str, body: Bytes| async move {
            let reply = self.call_encoded(node, body.clone(), deadline).await?;
            count_transfer("push", kind, &body);
            match reply {
                MembershipReply::Installed => Ok(()),
                MembershipReply::Refused { reason } => Err(reason),
                _ => Err("unexpected response".to_owned()),
            }
        };
        if let Some(delta) = &push.delta {
            let sent = send("delta", delta.clone()).await;
            if sent.is_ok() || self.env.clock.monotonic() >= deadline {
                return sent;
            }
        }
        send("whole", push.whole()?).await
    }

    /// Handles [`MembershipRequest::Fetch`].
    pub(super) fn whole_layout(&self) -> MembershipReply {
        let encoded = self.holder.current().and_then(|layout| encode_format(&*layout).ok());
        MembershipReply::Layout { layout: encoded.map(Bytes::from) }
    }

    /// Handles [`MembershipRequest::FetchAfter`].
    pub(super) fn layout_after(&self, base: LayoutId) -> MembershipReply {
        let later = self.holder.current().filter(|active| active.version() > base.version);
        let Some(active) = later else { return MembershipReply::Layout { layout: None } };
        match self.delta_to(&active).filter(|delta| delta.base == base) {
            Some(delta) => MembershipReply::Delta { delta },
            None => self.whole_layout(),
        }
    }

    /// Handles [`MembershipRequest::InstallDelta`].
    pub(super) async fn install_delta(&self, delta: LayoutDelta) -> MembershipReply {
        let Some(active) = self.holder.current() else {
            return MembershipReply::Refused { reason: "this node has no layout yet".to_owned() };
        };
        if active.version() >= delta.result.version {
            // A fetch or a later push was faster.
            return MembershipReply::Installed;
        }
        match self.apply_delta(active, delta).await {
            Ok(layout) => self.install_decoded(Arc::new(layout)).await,
            Err(reason) => MembershipReply::Refused { reason },
        }
    }

    /// Returns the retained delta if it produces `layout`.
    fn delta_to(&self, layout: &Layout) -> Option<LayoutDelta> {
        self.last_delta.lock().clone().filter(|delta| delta.result == LayoutId::of(layout))
    }

    /// Computes and retains the delta from `base` to `layout`. A large layout takes too long for an
    /// async thread.
    async fn compute_delta(&self, base: Arc<Layout>, layout: Arc<Layout>) {
        let compute = move || LayoutDelta::between(&base, &layout);
        if let Some(Ok(delta)) = blocking(&self.env.tasks, compute).await {
            self.retain_delta(delta);
        }
    }

    /// Returns the layout that `delta` produces from `base`, and retains the delta.
    async fn apply_delta(&self, base: Arc<Layout>, delta: LayoutDelta) -> Result<Layout, String> {
        let retained = delta.clone();
        let applied = blocking(&self.env.tasks, move || delta.apply(&base)).await;
        let layout = applied.ok_or("this node is stopping")?.map_err(|error| {
            log::debug!(%error, "failed to apply a layout delta; the whole layout is needed");
            error.to_string()
        })?;
        self.retain_delta(retained);
        Ok(layout)
    }

    /// Retains a delta for fetches. This precedes the activation of its layout, because other
    /// members start to fetch as soon as they see the new version.
    fn retain_delta(&self, delta: LayoutDelta) {
        let mut last = self.last_delta.lock();
        if last.as_ref().is_none_or(|last| last.result.version <= delta.result.version) {
            *last = Some(delta);
        }
    }
}

fn decode_fetched(node: NodeId, bytes: &[u8]) -> Option<Layout> {
    count_transfer("fetch", "whole", bytes);
    decode_format(bytes)
        .inspect_err(|error| log::warn!(%node, %error, "failed to decode a peer's layout"))
        .ok()
}
