//! The membership service and cluster initialization. One node proposes the first layout, and
//! initialization succeeds only after all members have stored it durably.
//!
//! # Failure handling
//! A member may crash during initialization. The proposer stores the layout before it contacts any
//! member, so the next `cluster init` proposes the same layout. A member that has stored the layout
//! rejects any other first layout. A member that missed the layout learns through gossip which peer
//! has it, and fetches it from that peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use quorate_base::codec::{decode_format, decode_message, encode_format, encode_message};
use quorate_base::env::{Clock, Entropy, Monotonic, Tasks, blocking, deadline_in};
use quorate_base::ring::{Capacity, Layout, LayoutVersion, Member, PartitionCount};
use quorate_base::types::{ClusterId, NodeId, Zone};
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message, ServiceId, Transport, call_large};
use quorate_store::{Disk, StoreError};

use super::bootstrap_error::{BootstrapError, MEMBERS_MAX, MEMBERS_MAX_IPV6};
use super::cluster_clock::TimeVote;
use super::confirmation::Confirmation;
use super::conflicts::find_node_conflict;
use super::disk_sizes::first_members;
use super::facts;
use super::gossip::{Gossip, Liveness, PeerState};
use super::identity::Identity;
use super::layout_delta::LayoutDelta;
use super::layout_holder::LayoutHolder;
use super::layout_sync::LayoutPush;
pub(super) use super::messages::{MembershipReply, MembershipRequest};
use super::rebuild_approval::RebuildApprovals;
use super::state::MembershipState;
use super::timekeeping::Timekeeper;
use super::witness::Witness;

/// The RPC service ID for membership requests.
pub const MEMBERSHIP_SERVICE: ServiceId = ServiceId(1);

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time that a proposer waits for nodes to come up when it serves a forwarded
/// `cluster init`.
const PROPOSAL_TIMEOUT_MAX: Duration = Duration::from_secs(600);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The grace period for a name or address conflict. A stopped node briefly still appears up, and a
/// replacement may already have started.
const CONFLICT_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The injected dependencies of the membership service.
pub struct MembershipEnvironment {
    /// The monotonic and wall clocks.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The task spawner.
    pub tasks: Arc<dyn Tasks>,
    /// The RPC transport to peers.
    pub transport: Arc<dyn Transport>,
    /// The gossip service.
    pub gossip: Arc<dyn Gossip>,
    /// The data directory.
    pub disk: Arc<dyn Disk>,
}

/// The membership service of this node.
pub struct Membership {
    pub(super) env: MembershipEnvironment,
    pub(super) identity: Mutex<Identity>,
    pub(super) holder: Arc<LayoutHolder>,
    pub(super) state: MembershipState,
    pub(super) timekeeper: OnceLock<Timekeeper>,
    /// The reason why this node must stop, once one is found.
    pub(super) stop_reason: watch::Sender<Option<String>>,
    pub(super) witness: OnceLock<Arc<Witness>>,
    pub(super) confirmation: Mutex<Confirmation>,
    pub(super) confirmed: watch::Sender<bool>,
    /// Nodes of other clusters that have already been logged.
    pub(super) foreign_nodes: Mutex<BTreeSet<NodeId>>,
    /// Older peers that have already been logged.
    pub(super) refused_nodes: Mutex<BTreeSet<NodeId>>,
    /// A lock that serializes layout installations and identity changes.
    pub(super) install_lock: tokio::sync::Mutex<()>,
    /// The latest delta that this node computed or applied, for members that fetch it.
    pub(super) last_delta: Mutex<Option<LayoutDelta>>,
    /// A lock that serializes creation of the first layout, because all nodes may request the
    /// creation at once.
    init_lock: tokio::sync::Mutex<()>,
    /// Whether this node has joined an existing cluster and has not yet handled the join.
    joined_existing_cluster: AtomicBool,
    pub(super) rebuild_approvals: RebuildApprovals,
}

impl Membership {
    /// Creates the membership service.
    #[must_use]
    pub fn new(
        env: MembershipEnvironment,
        identity: Identity,
        holder: Arc<LayoutHolder>,
        state: MembershipState,
    ) -> Arc<Self> {
        for record in state.book.all() {
            // Use the last known addresses until gossip reports current ones.
            env.transport.learn(record.node, record.address);
        }
        Arc::new(Self {
            env,
            identity: Mutex::new(identity),
            holder,
            state,
            timekeeper: OnceLock::new(),
            stop_reason: watch::channel(None).0,
            witness: OnceLock::new(),
            confirmation: Mutex::default(),
            confirmed: watch::channel(false).0,
            foreign_nodes: Mutex::default(),
            refused_nodes: Mutex::default(),
            install_lock: tokio::sync::Mutex::new(()),
            last_delta: Mutex::default(),
            init_lock: tokio::sync::Mutex::new(()),
            joined_existing_cluster: AtomicBool::new(false),
            rebuild_approvals: RebuildApprovals::default(),
        })
    }

    /// Returns this node's identity.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    /// Returns the stored state of this node and its peers.
    #[must_use]
    pub fn state(&self) -> &MembershipState {
        &self.state
    }

    /// Returns a receiver for the reason why this node must stop. The value is `None` until a
    /// reason is found.
    #[must_use]
    pub fn verdict(&self) -> watch::Receiver<Option<String>> {
        self.stop_reason.subscribe()
    }

    /// Returns a receiver that becomes true once a majority of members has confirmed that this
    /// node's data directory was not rolled back.
    #[must_use]
    pub fn confirmed(&self) -> watch::Receiver<bool> {
        self.confirmed.subscribe()
    }

    /// Returns the holder of the active layout.
    #[must_use]
    pub fn holder(&self) -> &Arc<LayoutHolder> {
        &self.holder
    }

    /// Returns the gossip service.
    #[must_use]
    pub fn gossip(&self) -> &Arc<dyn Gossip> {
        &self.env.gossip
    }

    /// Waits until `expected` nodes are up, creates layout version 1, and returns once all members
    /// have it on stable storage. If the cluster is already initialized, returns the existing
    /// layout.
    ///
    /// # Errors
    /// Returns [`BootstrapError`] if initialization does not complete. The call is safe to retry.
    #[boxed]
    pub async fn init(
        &self,
        expected: usize,
        partitions: PartitionCount,
        timeout: Duration,
    ) -> Result<Arc<Layout>, BootstrapError> {
        let layout = match self.holder.current() {
            Some(layout) => layout,
            None if expected > self.members_max() => {
                return Err(BootstrapError::TooLarge { expected, most: self.members_max() });
            }
            None => {
                let members = self.wait_for_nodes(expected, timeout).await?;
                let proposer = self.proposer(&members);
                if proposer != self.identity().node {
                    return self.forward_to_proposer(proposer, expected, partitions, timeout).await;
                }
                self.create_first_layout(members, partitions).await?
            }
        };
        let failures = self.bring_to_members(&layout).await;
        failures.into_iter().next().map_or(Ok(layout), Err)
    }

    /// Returns the maximum cluster size that gossip supports. The limit leaves room for two
    /// incarnations (starts) per node, because gossip lists that many after a restart of all nodes.
    pub fn members_max(&self) -> usize {
        let peers = self.env.gossip.peers();
        match peers.iter().any(|peer| peer.peer_address.is_ipv6()) {
            true => MEMBERS_MAX_IPV6,
            false => MEMBERS_MAX,
        }
    }

    /// Returns a node's configured name, or its short ID if the name is unknown.
    pub(super) fn name(&self, node: NodeId) -> String {
        let peers = self.env.gossip.peers();
        let published = peers.iter().find(|peer| peer.node == node).map(name_of);
        let record = || self.state.book.get(node).map(|record| record.name);
        published.or_else(record).unwrap_or_else(|| node.short())
    }

    /// Creates and installs the first layout, unless a concurrent request already did.
    async fn create_first_layout(
        &self,
        members: Vec<Member>,
        partitions: PartitionCount,
    ) -> Result<Arc<Layout>, BootstrapError> {
        let _guard = self.init_lock.lock().await;
        if let Some(layout) = self.holder.current() {
            return Ok(layout);
        }
        // After a crash, the identity file may contain a cluster ID although no layout was stored.
        let cluster = self
            .identity()
            .cluster
            .unwrap_or_else(|| ClusterId::from_bytes(self.env.entropy.next_id()));
        // Separate nodes may name their servers too, but replicate by default.
        let is_automatic = self.env.gossip.peers().iter().any(|peer| {
            let classes = peer.facts.get(facts::AUTOMATIC_CLASSES).map_or("", String::as_str);
            classes.split_whitespace().any(|it| it == "STANDARD=auto")
        });
        let widen = |it: Layout| match is_automatic || it.is_sole_server() {
            true => it.with_server_ranges(),
            false => Ok(it),
        };
        let layout = Layout::first(cluster, partitions, members)
            .and_then(widen)
            .map_err(|error| BootstrapError::Placement(error.describe(|node| self.name(node))))?;
        self.activate_layout(Arc::new(layout)).await
    }

    /// Sends `layout` to every other member, and returns an error for each member that did not
    /// install it. Those members fetch the layout when they learn about it.
    #[boxed]
    pub async fn bring_to_members(&self, layout: &Layout) -> Vec<BootstrapError> {
        let me = self.identity().node;
        let (push, mut failures) = (LayoutPush::new(layout, None), Vec::new());
        for node in layout.members().iter().map(|member| member.node).filter(|node| *node != me) {
            let to_error = |reason| BootstrapError::Member { name: self.name(node), reason };
            failures.extend(self.push_to(node, &push).await.err().map(to_error));
        }
        failures
    }

    /// Selects the node that creates the first layout. A node that has a cluster ID from an
    /// interrupted initialization is preferred. If there is none, the node with the lowest ID is
    /// selected. Concurrent `cluster init` commands on different nodes therefore create a single
    /// cluster.
    fn proposer(&self, members: &[Member]) -> NodeId {
        let me = self.identity();
        let with_cluster_id =
            self.env.gossip.peers().into_iter().find(|peer| {
                peer.facts.get(facts::CLUSTER).is_some_and(|cluster| !cluster.is_empty())
            });
        match (me.cluster, with_cluster_id) {
            (Some(_), _) => me.node,
            (None, Some(peer)) => peer.node,
            (None, None) => members.iter().map(|member| member.node).min().unwrap_or(me.node),
        }
    }

    async fn forward_to_proposer(
        &self,
        proposer: NodeId,
        expected: usize,
        partitions: PartitionCount,
        timeout: Duration,
    ) -> Result<Arc<Layout>, BootstrapError> {
        let to_error =
            |reason: String| BootstrapError::Proposer { name: self.name(proposer), reason };
        let request = MembershipRequest::Propose {
            expected: u32::try_from(expected).unwrap_or(u32::MAX),
            partitions: partitions.get(),
            patience_millis: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
        };
        let deadline = deadline_in(&*self.env.clock, timeout + REQUEST_TIMEOUT);
        match self.call_with_deadline(proposer, &request, deadline).await.map_err(to_error)? {
            MembershipReply::Proposed { layout } => decode_format::<Layout>(&layout)
                .map(Arc::new)
                .map_err(|error| to_error(error.to_string())),
            MembershipReply::Refused { reason } => Err(to_error(reason)),
            _ => Err(to_error("unexpected response".into())),
        }
    }

    async fn propose(&self, expected: u32, partitions: u32, timeout: Duration) -> MembershipReply {
        let partitions = match PartitionCount::new(partitions) {
            Ok(partitions) => partitions,
            Err(error) => return MembershipReply::Refused { reason: error.to_string() },
        };
        let expected = usize::try_from(expected).unwrap_or(usize::MAX);
        let result = self.init(expected, partitions, timeout).await;
        let encoded = result
            .map_err(|error| error.to_string())
            .and_then(|layout| encode_format(&*layout).map_err(|error| error.to_string()));
        match encoded {
            Ok(layout) => MembershipReply::Proposed { layout: layout.into() },
            Err(reason) => MembershipReply::Refused { reason },
        }
    }

    async fn wait_for_nodes(
        &self,
        expected: usize,
        timeout: Duration,
    ) -> Result<Vec<Member>, BootstrapError> {
        let clock = &self.env.clock;
        let deadline = deadline_in(&**clock, timeout);
        let mut conflict_deadline = None;
        loop {
            let up: Vec<PeerState> = self
                .env
                .gossip
                .peers()
                .into_iter()
                .filter(|peer| {
                    peer.liveness == Liveness::Up && peer.facts.contains_key(facts::ZONE)
                })
                .collect();
            let names = || up.iter().map(name_of).collect::<Vec<_>>().join(", ");
            match find_node_conflict(&up) {
                Some(conflict) => {
                    let until =
                        *conflict_deadline.get_or_insert(clock.monotonic() + CONFLICT_GRACE_PERIOD);
                    if clock.monotonic() >= until.min(deadline) {
                        return Err(conflict.into());
                    }
                }
                None if up.len() == expected => return Ok(first_members(&up)),
                None if up.len() > expected => {
                    return Err(BootstrapError::TooMany {
                        seen: up.len(),
                        expected,
                        names: names(),
                    });
                }
                None => conflict_deadline = None,
            }
            if clock.monotonic() >= deadline {
                let too_few = BootstrapError::TooFew { seen: up.len(), expected, names: names() };
                return Err(self.env.gossip.refused().pop().map_or(too_few, BootstrapError::from));
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn call_with_deadline(
        &self,
        node: NodeId,
        request: &MembershipRequest,
        deadline: Monotonic,
    ) -> Result<MembershipReply, String> {
        let body = encode_message(request).map_err(|error| error.to_string())?;
        self.call_encoded(node, body.into(), deadline).await
    }

    pub(super) async fn call_encoded(
        &self,
        node: NodeId,
        body: Bytes,
        deadline: Monotonic,
    ) -> Result<MembershipReply, String> {
        let (transport, service) = (&*self.env.transport, (node, MEMBERSHIP_SERVICE));
        // A layout with many partitions does not fit in one frame.
        let request = Message { body, attachment: Bytes::new() };
        let response = call_large(transport, &*self.env.clock, service, request, deadline).await;
        decode_message(&response.map_err(|error| error.to_string())?.body)
            .map_err(|error| error.to_string())
    }

    /// Installs a layout in three steps: writes the cluster ID to the identity file, stores the
    /// layout durably, and activates it. A hung disk delays this call indefinitely.
    pub(super) async fn store_layout(
        &self,
        layout: Arc<Layout>,
    ) -> Result<Arc<Layout>, BootstrapError> {
        let _guard = self.install_lock.lock().await;
        if let Some(current) = self.holder.current() {
            if current.cluster() != layout.cluster() {
                return Err(BootstrapError::AlreadyMember(current.cluster()));
            }
            if current.version() >= layout.version() {
                return Ok(current);
            }
        }
        if self.holder.current().is_none() && layout.version() > LayoutVersion(1) {
            self.joined_existing_cluster.store(true, Ordering::Release);
        }
        let mut identity = self.identity();
        if let Some(cluster) = identity.cluster.filter(|cluster| *cluster != layout.cluster()) {
            return Err(BootstrapError::AlreadyMember(cluster));
        }
        identity.cluster = Some(layout.cluster());
        let (disk, holder, to_install) =
            (Arc::clone(&self.env.disk), Arc::clone(&self.holder), Arc::clone(&layout));
        let saved = identity.clone();
        let prepared = self.holder.prepare(&layout).await?;
        blocking(&self.env.tasks, move || {
            let _prepared = prepared;
            saved.save(&disk)?;
            holder.install(to_install)
        })
        .await
        .unwrap_or(Err(StoreError::Stopping))?;
        *self.identity.lock() = identity;
        self.publish(&layout);
        Ok(layout)
    }

    /// Returns whether this node has joined an existing cluster since it started.
    #[must_use]
    pub fn has_arrived_late(&self) -> bool {
        self.joined_existing_cluster.load(Ordering::Acquire)
    }

    /// Clears [`Self::has_arrived_late`] after the caller has handled the join.
    pub fn forget_arrival(&self) {
        self.joined_existing_cluster.store(false, Ordering::Release);
    }

    /// Publishes the cluster ID and the active layout version through gossip.
    pub fn publish(&self, layout: &Layout) {
        self.env.gossip.publish(facts::CLUSTER, layout.cluster().to_string());
        self.env.gossip.publish(facts::LAYOUT, layout.version().0.to_string());
    }

    /// Handles a membership request from a peer.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the request cannot be decoded or the response cannot be encoded.
    #[boxed]
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let request = decode_message(&request.body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        let reply = match request {
            MembershipRequest::Fetch => self.whole_layout(),
            MembershipRequest::FetchAfter { base } => self.layout_after(base),
            MembershipRequest::InstallDelta { delta } => self.install_delta(delta).await,
            MembershipRequest::Install { layout } => self.install(&layout).await,
            MembershipRequest::Propose { expected, partitions, patience_millis } => {
                let timeout = Duration::from_millis(patience_millis).min(PROPOSAL_TIMEOUT_MAX);
                self.propose(expected, partitions, timeout).await
            }
            MembershipRequest::Locate { node } => {
                MembershipReply::Located { address: Box::pin(self.locate(node)).await }
            }
            MembershipRequest::Clock { about, commits } => {
                let commits = commits.and_then(|query| self.commit_report(about, query));
                let TimeVote { system: wall, agreed: time, is_reset } = self.time_vote();
                let remembered = self.state.book.get(about).map(|record| record.incarnations);
                MembershipReply::Clock { wall, time, is_reset, remembered, commits }
            }
            MembershipRequest::WhoWas { name, address } => {
                MembershipReply::Was { recollection: self.look_up_member(&name, address) }
            }
            MembershipRequest::RebuildApproval { node, boot } => MembershipReply::RebuildApproval {
                is_approved: self.rebuild_approvals.covers(node, boot, self.env.clock.monotonic()),
            },
        };
        encode_message(&reply)
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }

    async fn install(&self, layout: &[u8]) -> MembershipReply {
        let layout = match decode_format::<Layout>(layout) {
            Ok(layout) => Arc::new(layout),
            Err(error) => return MembershipReply::Refused { reason: error.to_string() },
        };
        self.install_decoded(layout).await
    }

    pub(super) async fn install_decoded(&self, layout: Arc<Layout>) -> MembershipReply {
        match self.activate_layout(layout).await {
            Ok(_) => MembershipReply::Installed,
            Err(error) => MembershipReply::Refused { reason: error.to_string() },
        }
    }
}

/// Sends a membership request whose request and response each fit in one frame.
#[boxed]
pub(super) async fn call_member(
    transport: &dyn Transport,
    node: NodeId,
    request: &MembershipRequest,
    deadline: Monotonic,
) -> Result<MembershipReply, String> {
    let body = encode_message(request).map_err(|error| error.to_string())?;
    let response = transport
        .call(node, MEMBERSHIP_SERVICE, body.into(), deadline)
        .await
        .map_err(|error| error.to_string())?;
    decode_message(&response.body).map_err(|error| error.to_string())
}

pub(super) fn name_of(peer: &PeerState) -> String {
    peer.facts.get(facts::NAME).cloned().unwrap_or_else(|| peer.node.short())
}

/// Builds a layout member from the facts that a node publishes.
#[must_use]
pub fn member_of(peer: &PeerState) -> Member {
    let fact = |name: &str| peer.facts.get(name).cloned().unwrap_or_default();
    let member = Member {
        node: peer.node,
        zone: Zone::new(fact(facts::ZONE)),
        capacity: Capacity(fact(facts::CAPACITY).parse().unwrap_or(0)),
        tags: Vec::new(),
    };
    match peer.facts.get(facts::SERVER) {
        Some(server) => member.with_server(server),
        None => member,
    }
}

/// Returns the facts that a node publishes at startup.
#[must_use]
pub fn initial_facts(
    name: &str,
    zone: &Zone,
    capacity: Capacity,
) -> BTreeMap<&'static str, String> {
    BTreeMap::from([
        (facts::NAME, name.to_owned()),
        (facts::CAPACITY, capacity.0.to_string()),
        (facts::VERSION, env!("CARGO_PKG_VERSION").to_owned()),
        (facts::SUPPORTS_RECONFIGURATION, "1".to_owned()),
        (facts::SUPPORTS_STORAGE_FEATURES, "1".to_owned()),
        (facts::REVISION, facts::CURRENT_REVISION.to_string()),
        (facts::LAYOUT, "0".to_owned()),
        // Peers treat a node as present once its zone is known.
        (facts::ZONE, zone.to_string()),
    ])
}
