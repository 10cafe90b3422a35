//! Construction of a node from its settings and its injected dependencies. The simulation calls the
//! same functions as production.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;

use quorate_admin::backend::{DEFAULT_REPLICATION_FACTOR, NodeParts, QueryServer};
use quorate_admin::object_health::ObjectMonitor;
use quorate_base::causality::HybridTime;
use quorate_base::env::{Clock, Entropy, Tasks, Workers, blocking, log};
use quorate_base::ring::Capacity;
use quorate_base::types::{ByteCount, Zone};
use quorate_blob::{BlobRepairSettings, Blobs, ExtentWriteHook};
use quorate_catalog::{
    BucketContents, Catalog, CatalogLimits, CatalogParts, ClassSettings, StorageClasses,
};
use quorate_cluster::membership::{
    ClusterClock, Gossip, Identity, IdentityError, LayoutHolder, Membership, MembershipEnvironment,
    MembershipState, OlderPeer, RefusingGossip, Witness, facts, initial_facts,
};
use quorate_cluster::tables::{
    Coordinator, CoordinatorParts, HYBRID_TIME_KEY, HintLimits, Hints, NodeContext, PeerView,
    Repair, RepairSettings, ReplicationError, ReplicationFactorRange, Timeouts,
};
use quorate_macros::boxed;
use quorate_maintenance::{GcSettings, PlanReencoder};
use quorate_network::http::Tls;
use quorate_network::net::{LargeCallServer, Transport};
use quorate_registry::Registry;
use quorate_store::{
    Disk, DiskDirectories, Disks, Family, MetaStore, Mounts, StoreError, note_boot,
};
use quorate_sync::bucket_import::Importer;
use quorate_sync::bucket_replication::Replicator;
use quorate_sync::events::WatchHub;
use quorate_topology::Topology;
use quorate_values::Values;

use super::cluster::older_peers::Refusing;
use super::cluster::peers::GossipPeerView;
use super::cluster::rpc_dispatcher::RpcDispatcher;
use super::cluster::upgrade::LocalRevision;
use super::disk_probe::DiskProbes;
use super::links::LinkMonitor;
use super::startup::directory_check::open_witness;
use super::startup::local_storage::LocalStorage;
use super::storage::media::MediaSettings;
use super::trace::{TracedHandler, Tracer};

/// The settings of a node, derived from its configuration.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The node's name, as shown in tables and logs.
    pub name: String,
    /// The node's failure domain.
    pub zone: Zone,
    /// The node's capacity, which determines its share of the partitions.
    pub capacity: ByteCount,
    /// Whether the node rejects new data once it reaches its capacity.
    pub capacity_is_limit: bool,
    /// The directories that store object data.
    pub disks: DiskDirectories,
    /// Key material from which the keys that encrypt stored secrets are derived.
    pub secret: [u8; 32],
    /// Size and concurrency limits of the catalog.
    pub limits: CatalogLimits,
    /// Total memory that all downloads may use for read-ahead.
    pub read_ahead: ByteCount,
    /// Maximum time for which the node authorizes requests from its local copy of the registry
    /// while it cannot reach a majority of the members.
    pub auth_stale_max: Duration,
    /// Timeouts of the request coordinator.
    pub timeouts: Timeouts,
    /// Size of a segment file. Small disks use a smaller size.
    pub segment_size: ByteCount,
    /// Limits on the hints that the node stores for unreachable replicas.
    pub hints: HintLimits,
    /// Settings of anti-entropy repair.
    pub repair: RepairSettings,
    /// The scrub interval and the rate limit for fetching missing data.
    pub upkeep: BlobRepairSettings,
    /// Settings of garbage collection for unreferenced object data.
    pub collection: GcSettings,
    /// The storage class settings from the configuration.
    pub classes: ClassSettings,
    /// The media of the disks and of the storage classes.
    pub media: MediaSettings,
}

impl NodeSettings {
    fn blobs(
        &self,
        coordinator: &Coordinator,
        disks: Disks,
        extents: Arc<ExtentWriteHook>,
    ) -> Blobs {
        Blobs::new(coordinator.clone(), disks, extents, self.upkeep, self.read_ahead)
    }
}

/// The injected dependencies that a node needs before it has an identity.
#[derive(Clone)]
pub struct NodeEnvironment {
    /// The source of wall-clock and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The executor for background and blocking tasks.
    pub tasks: Arc<dyn Tasks>,
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// The segment directory inside the data directory.
    pub segments: Arc<dyn Disk>,
    /// Access to the directories in `node.disks`.
    pub mounts: Arc<dyn Mounts>,
    /// The store for the metadata tables.
    pub meta: Arc<dyn MetaStore>,
}

impl NodeEnvironment {
    fn for_membership(
        &self,
        transport: Arc<dyn Transport>,
        gossip: Arc<dyn Gossip>,
    ) -> MembershipEnvironment {
        MembershipEnvironment {
            clock: Arc::clone(&self.clock),
            entropy: Arc::clone(&self.entropy),
            tasks: Arc::clone(&self.tasks),
            transport,
            gossip,
            disk: Arc::clone(&self.disk),
        }
    }
}

/// An error that prevented a node from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A disk operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The node's identity could not be read, validated or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The stored records could not be loaded.
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    /// A member runs a release that is too old for a rolling upgrade.
    #[error(transparent)]
    OlderMember(#[from] OlderPeer),
    /// Key derivation from the cluster secret failed.
    #[error("cannot derive keys from the cluster secret")]
    Secrets,
}

/// The identity and the stored state of a node, loaded before the node contacts any peer.
pub struct StoredState {
    /// The injected dependencies.
    pub environment: NodeEnvironment,
    /// The node's identity, with the boot count already incremented for this start.
    pub identity: Identity,
    /// The node context: the hybrid logical clock (HLC), the writer identities, and the state that
    /// is sent in frame headers.
    pub context: Arc<NodeContext>,
    /// The holder of the current layout.
    pub holder: Arc<LayoutHolder>,
    /// Membership state from earlier runs, such as the address book.
    pub membership: MembershipState,
    /// Key material like [`NodeSettings::secret`], but derived from the previous cluster secret. It
    /// is set only during a rotation.
    pub(super) previous_secret: Option<[u8; 32]>,
    /// The commits of this node and of its peers.
    pub(super) witness: Arc<Witness>,
    /// The request to hold an upgrade.
    pub(super) revision: LocalRevision,
}

impl StoredState {
    /// Reads or creates the node's identity, durably increments its boot count, and loads the
    /// stored layout.
    ///
    /// # Errors
    /// Returns [`StartError::Identity`] if the data directory is corrupt, full, read-only, or older
    /// than the one that the peers last saw.
    #[boxed]
    pub async fn load(mut environment: NodeEnvironment) -> Result<Self, StartError> {
        let (disk, entropy) = (Arc::clone(&environment.disk), Arc::clone(&environment.entropy));
        let identity = blocking(&environment.tasks, move || Identity::start(&disk, &*entropy))
            .await
            .unwrap_or(Err(IdentityError::Store(StoreError::Stopping)))?;
        let (meta, boot) = (Arc::clone(&environment.meta), u64::from(identity.boot));
        // A full disk must not prevent startup. The next start then recounts the segments.
        if let Some(Err(error)) =
            blocking(&environment.tasks, move || note_boot(&*meta, boot)).await
        {
            log::warn!(%error, "failed to record the boot count for the segment totals");
        }
        let holder = LayoutHolder::open(Arc::clone(&environment.meta))?;
        let time = ClusterClock::open(environment.clock, &*environment.meta, &holder)?;
        // From here on, no component can read the system clock by accident.
        environment.clock = Arc::clone(&time) as Arc<dyn Clock>;
        let highest = environment
            .meta
            .get(Family::Local, HYBRID_TIME_KEY)?
            .and_then(|bytes| Some(HybridTime(u64::from_le_bytes(bytes[..].try_into().ok()?))));
        // After a restart, the node may reuse an HLC timestamp that it assigned but did not store.
        // The two writes still have different dots (unique write identifiers).
        let initial_time = highest.unwrap_or_default();
        let context = NodeContext::with_time(
            identity.node,
            identity.boot,
            initial_time,
            (time, Arc::clone(&environment.entropy), Arc::clone(&environment.tasks)),
        );
        let membership_state = MembershipState::open(
            &environment.meta,
            &identity,
            &*environment.entropy,
            Arc::clone(&context.clocks),
        )?;
        Ok(Self {
            witness: open_witness(&environment, &identity, membership_state.startup).await?,
            environment,
            identity,
            context,
            holder,
            membership: membership_state,
            previous_secret: None,
            revision: LocalRevision::default(),
        })
    }
}

/// A running node.
pub struct Node {
    /// The handles on the components that the admin backend uses.
    pub(super) parts: NodeParts,
    /// Membership and the layout.
    pub membership: Arc<Membership>,
    registry: Registry,
    /// The catalog of objects and key-value entries.
    pub catalog: Catalog,
    /// The store for extents.
    pub blobs: Blobs,
    /// The coordinator of quorum requests.
    pub coordinator: Coordinator,
    /// Hinted handoff for unreachable replicas.
    pub hints: Arc<Hints>,
    /// Anti-entropy repair.
    pub repair: Arc<Repair>,
    /// Membership changes and rebalancing.
    pub topology: Topology,
    environment: NodeEnvironment,
    /// The settings that the node was started with.
    pub settings: NodeSettings,
    /// The TLS certificate, which is set once the HTTPS listeners are open.
    pub(super) certificate: OnceLock<Tls>,
    /// Whether the S3 port is closed, because the buckets on MinIO's drives may not all exist yet.
    pub(super) awaits_take_over: Arc<std::sync::atomic::AtomicBool>,
    /// The source of outbound HTTP clients, which [`Node::connector`] returns.
    pub(super) connector: OnceLock<Arc<dyn quorate_network::client::outbound::Connector>>,
    /// The sender of event notifications, which is set before the dispatcher starts.
    pub(super) notifier: OnceLock<quorate_sync::events::Notifier>,
    /// The sites, which [`Node::sites`] creates.
    pub(super) sites: OnceLock<quorate_sync::sites::Sites>,
    /// The data plane of sites, which [`Node::placements`] creates.
    pub(super) placements: OnceLock<Arc<quorate_sync::sites::Placements>>,
    /// The replicator of buckets, which is set when the dispatcher starts.
    pub(super) replicator: OnceLock<Arc<Replicator>>,
    /// The monitor that counts degraded, unreadable and lost objects.
    pub object_monitor: Arc<ObjectMonitor>,
    /// The feed of changes for listeners and waiting reads.
    pub watch_hub: WatchHub,
    /// The component that imports buckets, which is set before the listeners open.
    pub(super) importer: OnceLock<Arc<Importer>>,
    /// The supervisor, which is set before the listeners open.
    pub(super) supervision: OnceLock<super::process::supervision::Supervision>,
    /// The sessions of request traces.
    pub(super) tracer: Arc<Tracer>,
    /// The state of the probes that detect hung and slow disks.
    pub(super) disk_probes: DiskProbes,
    /// The state of the links to the peers.
    pub(super) links: LinkMonitor,
    /// The background workers.
    pub(super) workers: Workers,
    /// The server of the administrative queries of peers.
    pub(super) peer_queries: QueryServer,
    /// The feature revision that this node announces.
    pub(super) revision: LocalRevision,
}

impl Node {
    /// Returns the registry of buckets and credentials.
    #[must_use]
    pub const fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns the injected dependencies.
    #[must_use]
    pub const fn environment(&self) -> &NodeEnvironment {
        &self.environment
    }

    /// Waits briefly for the time and the registry of the peers, so that the first clients of a
    /// restarted member neither depend on its system clock nor receive 503.
    pub(super) async fn await_peer_state(&self) {
        let time = self.coordinator.context().time();
        while time.is_starting() && self.membership.holder().current().is_some() {
            time.sleep(Duration::from_millis(20)).await;
        }
        self.registry().await_restart_sync().await;
    }

    /// Starts the worker that deletes the expired keys of the key-value API.
    pub fn start_key_expiry(&self) {
        self.workers.start([self.catalog.kv().expiry_worker()]);
    }

    /// Recovers the on-disk state, wires the components together, and starts serving peers. No
    /// background worker runs until the wiring is complete.
    ///
    /// # Errors
    /// Returns a [`StartError`] if the on-disk state cannot be recovered, or if this is the first start
    /// after an older release and a member still runs one.
    #[boxed]
    pub async fn start(
        settings: NodeSettings,
        mut stored_state: StoredState,
        transport: Arc<dyn Transport>,
        gossip: Arc<dyn Gossip>,
    ) -> Result<Arc<Self>, StartError> {
        // Peers that check the revisions of the members need not wait for this node's recovery.
        gossip.publish(facts::REVISION, facts::PREVIOUS_REVISION.to_string());
        stored_state.bar_older_releases(&*gossip).await?;
        let gossip: Arc<dyn Gossip> = Arc::new(RefusingGossip(gossip));
        let storage = LocalStorage::open(&settings, &stored_state).await?;
        settings.media.publish(&*gossip, &settings.disks.home);
        let StoredState { environment, identity, holder, membership: membership_state, .. } =
            stored_state;
        let sources = (Arc::clone(&gossip), Arc::clone(&membership_state.book));
        let (clock, tasks) = (Arc::clone(&environment.clock), &environment.tasks);
        let peers = GossipPeerView::follow(sources, Arc::clone(&transport), clock, tasks);
        let transport: Arc<dyn Transport> =
            Arc::new(Refusing { inner: transport, refused: Arc::clone(&peers.refused) });
        let coordinator = Coordinator::new(CoordinatorParts {
            replica: storage.replica,
            hint_ledger: storage.hint_ledger,
            layout: Arc::clone(&holder),
            transport: Arc::clone(&transport),
            peers: peers as Arc<dyn PeerView>,
            timeouts: settings.timeouts,
        });
        let blobs = settings.blobs(&coordinator, storage.segments, storage.extents);
        let contents = Arc::new(BucketContents::new(coordinator.clone()));
        let stale_max = settings.auth_stale_max;
        let registry = Registry::new(coordinator.clone(), storage.registry, contents, stale_max)?;
        let catalog = Catalog::new(CatalogParts {
            coordinator: coordinator.clone(),
            registry: registry.clone(),
            blobs: blobs.clone(),
            write_hook: storage.object_hook,
            classes: StorageClasses::new(Arc::clone(&gossip)),
            limits: settings.limits,
        });
        let hints = Hints::new(coordinator.clone(), Arc::new(blobs.clone()));
        let factors = replication_factor_range(registry.clone());
        let repair = Repair::open(coordinator.clone(), hints.clone(), settings.repair, factors)?;
        let for_membership = environment.for_membership(Arc::clone(&transport), gossip);
        let membership = Membership::new(for_membership, identity, holder, membership_state);
        let context = coordinator.context();
        membership.keep_time(context.time(), &environment.meta, context.idleness());
        membership.rely_on(stored_state.witness);
        registry.rely_on(&repair);
        let topology = Topology::new(&registry, &blobs, &repair, &hints, &membership);
        topology.rely_on_reencoder(Arc::new(PlanReencoder(catalog.clone())));
        let parts = NodeParts {
            name: settings.name.clone(),
            capacity_is_limit: settings.capacity_is_limit,
            clock: Arc::clone(&environment.clock),
            tasks: Arc::clone(&environment.tasks),
            object_monitor: ObjectMonitor::new(catalog.clone(), Arc::clone(membership.gossip())),
            membership,
            registry,
            catalog,
            blobs,
            coordinator,
            repair,
            topology,
        };
        let node = Self::of(parts, hints, environment, settings, stored_state.revision);
        Ok(node.serve_peers(&*transport))
    }

    fn of(
        parts: NodeParts,
        hints: Arc<Hints>,
        environment: NodeEnvironment,
        settings: NodeSettings,
        revision: LocalRevision,
    ) -> Arc<Self> {
        Arc::new(Self {
            object_monitor: Arc::clone(&parts.object_monitor),
            watch_hub: WatchHub::new(parts.coordinator.clone()),
            tracer: Tracer::new(&environment.clock),
            membership: Arc::clone(&parts.membership),
            registry: parts.registry.clone(),
            catalog: parts.catalog.clone(),
            blobs: parts.blobs.clone(),
            coordinator: parts.coordinator.clone(),
            hints,
            repair: Arc::clone(&parts.repair),
            topology: parts.topology.clone(),
            workers: Workers::new(Arc::clone(&environment.clock), Arc::clone(&environment.tasks))
                .resting_without(Arc::clone(parts.coordinator.context().activity())),
            parts,
            environment,
            settings,
            peer_queries: QueryServer::default(),
            disk_probes: DiskProbes::default(),
            links: LinkMonitor::default(),
            certificate: OnceLock::new(),
            connector: OnceLock::new(),
            notifier: OnceLock::new(),
            importer: OnceLock::new(),
            awaits_take_over: <_>::default(),
            supervision: OnceLock::new(),
            sites: OnceLock::new(),
            placements: OnceLock::new(),
            replicator: OnceLock::new(),
            revision,
        })
    }

    fn serve_peers(self: Arc<Self>, transport: &dyn Transport) -> Arc<Self> {
        self.warn_if_capacity_exceeds_disks();
        self.refresh_disk_state();
        transport.serve(Arc::new(TracedHandler::new(&self, self.rpc_dispatcher())));
        self.publish_and_start_tasks();
        self
    }

    fn rpc_dispatcher(self: &Arc<Self>) -> RpcDispatcher {
        RpcDispatcher {
            membership: Arc::clone(&self.membership),
            coordinator: self.coordinator.clone(),
            blobs: self.blobs.clone(),
            catalog: self.catalog.clone(),
            repair: Arc::clone(&self.repair),
            topology: self.topology.clone(),
            object_monitor: Arc::clone(&self.object_monitor),
            watch_hub: self.watch_hub.clone(),
            peer_queries: self.peer_queries.clone(),
            node: Arc::downgrade(self),
            large_calls: LargeCallServer::default(),
        }
    }

    /// Publishes this node's state through gossip and starts its background tasks.
    fn publish_and_start_tasks(self: &Arc<Self>) {
        let gossip = self.membership.gossip();
        let gib = u32::try_from(self.settings.capacity.0.div_ceil(1 << 30)).unwrap_or(u32::MAX);
        if let Some(layout) = self.membership.holder().current() {
            self.membership.publish(&layout);
        }
        let cluster = self.membership.identity().cluster;
        gossip.publish(
            facts::CLUSTER,
            cluster.map(|cluster| cluster.to_string()).unwrap_or_default(),
        );
        if self.coordinator.replica().local_status().rebuilt.is_under_way() {
            // Publish the rebuild immediately, before the partition count is known, so that peers
            // do not rely on this node's data.
            gossip.publish(facts::REBUILDING, "0/0".to_owned());
        }
        let started = self.environment().clock.wall().0.to_string();
        gossip.publish("started", started);
        gossip.publish(facts::CLASSES, self.settings.classes.to_string());
        gossip.publish(facts::ZONE_UNSAFE, "0".to_owned());
        let mut initial = initial_facts(&self.settings.name, &self.settings.zone, Capacity(gib));
        // Peers store the revision once they know the name, so the final one must arrive first.
        initial.remove(facts::REVISION);
        gossip.publish(facts::REVISION, self.choose_first_revision().to_string());
        for (fact, value) in initial {
            let is_layout = fact == facts::LAYOUT;
            if !is_layout || self.membership.holder().current().is_none() {
                gossip.publish(fact, value);
            }
        }
        let tasks = &self.environment().tasks;
        let membership = Arc::clone(&self.membership);
        tasks.spawn("follow layout", membership.follow_layout().boxed()).detach();
        tasks.spawn("layout version", Arc::clone(self).follow_layout_version().boxed()).detach();
        tasks
            .spawn(
                "data directory confirmation",
                Arc::clone(self).follow_directory_confirmation().boxed(),
            )
            .detach();
        self.start_workers();
    }

    async fn follow_layout_version(self: Arc<Self>) {
        let mut versions = self.membership.holder().versions();
        loop {
            let version = *versions.borrow_and_update();
            self.coordinator.context().set_layout_version(version);
            self.topology.heed_layout();
            self.coordinator.context().activity().note();
            if versions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Flushes pending commits and checkpoints the segment logs. Call this after the listeners have
    /// stopped.
    #[boxed]
    pub async fn stop(&self) {
        if let Err(error) = self.coordinator.replica().flush().await {
            log::error!(%error, "failed to flush pending commits during shutdown");
        }
        if let Err(error) = self.coordinator.replica().store_damage().await {
            log::error!(%error, "failed to store the list of corrupt rows during shutdown");
        }
        self.membership.flush_witness().await;
        self.membership.flush_time().await;
        if let Err(error) = self.blobs.segments().checkpoint().await {
            log::error!(%error, "failed to checkpoint the segments during shutdown");
        }
    }
}

/// Returns a function that computes the range of replication factors in use.
///
/// The range always includes the default factor, which a new bucket may use. While the registry is
/// not ready, an unknown bucket could have any factor, so the minimum is 1. The maximum includes
/// deleted buckets, because their tombstones are still stored on all of their replicas.
fn replication_factor_range(
    registry: Registry,
) -> Box<dyn Fn() -> ReplicationFactorRange + Send + Sync> {
    Box::new(move || {
        let smallest_live = registry.smallest_replication_factor().map(usize::from);
        let unknown = registry.unready().map(|_| 1);
        let largest_ever = registry.copies_ever().into_iter().map(usize::from).max();
        ReplicationFactorRange {
            least: smallest_live
                .into_iter()
                .chain(unknown)
                .fold(DEFAULT_REPLICATION_FACTOR, usize::min),
            most: largest_ever
                .map_or(DEFAULT_REPLICATION_FACTOR, |most| most.max(DEFAULT_REPLICATION_FACTOR)),
        }
    })
}
