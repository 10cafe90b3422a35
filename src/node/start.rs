//! Builds a node from its settings and its seams. The simulation calls the same functions.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;

use crate::blob::{Blobs, ExtentCompanion, SmallBodies, UpkeepSettings};
use crate::catalog::{
    BucketContents, Catalog, CatalogLimits, CatalogParts, ClassSettings, Classes,
    CollectionSettings, HeadCompanion,
};
use crate::causality::HybridTime;
use crate::directory::{Directory, LocalCopy, SecretBox};
use crate::env::{Clock, Entropy, Tasks, Workers, blocking};
use crate::http::Tls;
use crate::membership::{
    Gossip, Identity, IdentityError, LayoutHolder, Membership, MembershipSeams, Memory, own_facts,
};
use crate::net::{LongCalls, Transport};
use crate::object_health::ObjectMonitor;
use crate::replication::{
    Companion, Coordinator, CoordinatorParts, CopiesInUse, Guard, HYBRID_TIME_KEY, HintLedger,
    HintLimits, Hints, OwnStandings, Patience, PeerView, Repair, RepairSettings, Replica,
    ReplicaParts, ReplicationError, Site, TableId,
};
use crate::ring::Capacity;
use crate::store::{
    CommitLimits, Disk, DiskFolders, Disks, DisksParts, Family, MetaStore, Mounts, Rows, StoreError,
};
use crate::topology::{LayoutRow, Topology};
use crate::types::{ByteCount, Zone};

use super::handler::Switchboard;
use super::peers::KnownPeers;
use super::sizes;

/// Copies of the rows of a bucket that says nothing else.
pub(super) const COPIES: usize = 3;

/// What a node is told.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The operator's name for it.
    pub name: String,
    /// Its failure domain.
    pub zone: Zone,
    /// What it may hold.
    pub capacity: ByteCount,
    /// Whether it refuses to hold more.
    pub capacity_is_limit: bool,
    /// Where it keeps bodies.
    pub disks: DiskFolders,
    /// From which keys for stored secrets are derived.
    pub secret: [u8; 32],
    /// Sizes and bounds of the catalogue.
    pub limits: CatalogLimits,
    /// What all downloads together read before their clients ask for it.
    pub read_ahead: ByteCount,
    /// How long it authorises requests from its own copies of buckets and credentials while it is cut off from
    /// most members.
    pub auth_stale_max: Duration,
    /// How long coordinators wait.
    pub patience: Patience,
    /// The size of a segment file, if the disk is not small.
    pub segment_size: ByteCount,
    /// How much it keeps for owners that are away.
    pub hints: HintLimits,
    /// How its copies are compared with others.
    pub repair: RepairSettings,
    /// How thoroughly it looks after its bytes.
    pub upkeep: UpkeepSettings,
    /// When it frees bytes that lost their name.
    pub collection: CollectionSettings,
    /// What its configuration says of storage classes.
    pub classes: ClassSettings,
}

impl NodeSettings {
    fn blobs(
        &self,
        coordinator: &Coordinator,
        disks: Disks,
        extents: Arc<ExtentCompanion>,
    ) -> Blobs {
        Blobs::new(coordinator.clone(), disks, extents, self.upkeep, self.read_ahead)
    }
}

/// The seams that a node needs before it has an identity.
#[derive(Clone)]
pub struct Seams {
    /// Clocks.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Tasks.
    pub tasks: Arc<dyn Tasks>,
    /// Its folder.
    pub disk: Arc<dyn Disk>,
    /// Its folder of segments.
    pub segments: Arc<dyn Disk>,
    /// The folders of its other disks.
    pub mounts: Arc<dyn Mounts>,
    /// Its tables.
    pub meta: Arc<dyn MetaStore>,
}

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its disk.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Its folder.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Its stored records.
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    /// Its keys.
    #[error("keys cannot be derived from the cluster secret")]
    Secrets,
}

/// Who a node is and what it has on disk, before it talks to anybody.
pub struct Foundation {
    /// Its seams.
    pub seams: Seams,
    /// Its identity, this start counted.
    pub identity: Identity,
    /// Its clock and actors; also what rides in the headers of frames.
    pub site: Arc<Site>,
    /// The layout in force.
    pub holder: Arc<LayoutHolder>,
    /// What it knows from earlier.
    pub memory: Memory,
    /// During a rotation, the counterpart of [`NodeSettings::secret`] for the previous cluster secret.
    pub(super) previous_secret: Option<[u8; 32]>,
}

impl Foundation {
    /// Reads or makes the identity and counts this start durably.
    ///
    /// # Errors
    /// [`StartError::Identity`] if the folder is damaged, full or read-only, or older than peers
    /// remember.
    pub async fn lay(seams: Seams) -> Result<Self, StartError> {
        let (disk, entropy) = (Arc::clone(&seams.disk), Arc::clone(&seams.entropy));
        let identity = blocking(&seams.tasks, move || Identity::start(&disk, &*entropy))
            .await
            .unwrap_or(Err(IdentityError::Store(StoreError::Stopping)))?;
        let holder = LayoutHolder::open(Arc::clone(&seams.meta))?;
        let highest = seams
            .meta
            .get(Family::Local, HYBRID_TIME_KEY)?
            .and_then(|bytes| Some(HybridTime(u64::from_le_bytes(bytes[..].try_into().ok()?))));
        // A stamp that was minted and not stored may be minted again: its dot tells them apart.
        let floor = highest.unwrap_or_default();
        let site = Site::new(
            identity.node,
            identity.boot,
            floor,
            (Arc::clone(&seams.clock), Arc::clone(&seams.entropy), Arc::clone(&seams.tasks)),
        );
        let memory =
            Memory::open(&seams.meta, &identity, &*seams.entropy, Arc::clone(&site.clocks))?;
        Ok(Self { seams, identity, site, holder, memory, previous_secret: None })
    }
}

/// A running node.
pub struct Node {
    /// Membership and the layout.
    pub membership: Arc<Membership>,
    /// Buckets and credentials.
    pub directory: Directory,
    /// Objects and values.
    pub catalog: Catalog,
    /// Extents.
    pub blobs: Blobs,
    /// Quorum requests.
    pub coordinator: Coordinator,
    /// What it keeps for owners that are away.
    pub hints: Arc<Hints>,
    /// What compares its copies with others.
    pub repair: Arc<Repair>,
    /// Members that come and go.
    pub topology: Topology,
    /// Its seams.
    pub seams: Seams,
    /// What it was told.
    pub settings: NodeSettings,
    /// What its HTTPS ports show, once they are open.
    pub(super) certificate: OnceLock<Tls>,
    /// Counts degraded, unreadable and lost objects.
    pub object_monitor: Arc<ObjectMonitor>,
    /// What goes on beside requests.
    pub(super) workers: Workers,
}

impl Node {
    /// Recovers what is on disk, wires the parts, and serves peers from then on. Nothing works in the
    /// background before all is wired.
    ///
    /// # Errors
    /// [`StartError`] if the disk cannot be recovered.
    pub async fn start(
        settings: NodeSettings,
        foundation: Foundation,
        transport: Arc<dyn Transport>,
        gossip: Arc<dyn Gossip>,
    ) -> Result<Arc<Self>, StartError> {
        let copies = OwnCopies::open(&settings, &foundation).await?;
        let Foundation { seams, identity, holder, memory, .. } = foundation;
        let peers = KnownPeers::follow(
            (Arc::clone(&gossip), Arc::clone(&memory.book)),
            Arc::clone(&transport),
            Arc::clone(&seams.clock),
            &seams.tasks,
        );
        let coordinator = Coordinator::new(CoordinatorParts {
            replica: copies.replica,
            kept: copies.kept,
            layout: Arc::clone(&holder),
            transport: Arc::clone(&transport),
            peers: peers as Arc<dyn PeerView>,
            patience: settings.patience,
        });
        let blobs = settings.blobs(&coordinator, copies.segments, copies.extents);
        let contents = Arc::new(BucketContents::new(coordinator.clone()));
        let stale_max = settings.auth_stale_max;
        let directory = Directory::new(coordinator.clone(), copies.directory, contents, stale_max)?;
        let catalog = Catalog::new(CatalogParts {
            coordinator: coordinator.clone(),
            directory: directory.clone(),
            blobs: blobs.clone(),
            heads: copies.heads,
            classes: Classes::new(Arc::clone(&gossip)),
            limits: settings.limits,
        });
        let hints = Hints::new(coordinator.clone(), Arc::new(blobs.clone()));
        let copies_in_use = copies_in_use(directory.clone());
        let repair =
            Repair::open(coordinator.clone(), Arc::clone(&hints), settings.repair, copies_in_use)?;
        let membership = Membership::new(
            MembershipSeams {
                clock: Arc::clone(&seams.clock),
                entropy: Arc::clone(&seams.entropy),
                tasks: Arc::clone(&seams.tasks),
                transport: Arc::clone(&transport),
                gossip,
                disk: Arc::clone(&seams.disk),
            },
            identity,
            holder,
            memory,
        );
        directory.rely_on(&repair);
        let topology = Topology::new(&directory, &blobs, &repair, &hints, &membership);
        topology.rely_on_reencoder(Arc::new(catalog.clone()));
        let node = Arc::new(Self {
            object_monitor: ObjectMonitor::new(catalog.clone(), Arc::clone(membership.gossip())),
            membership,
            directory,
            catalog,
            blobs,
            coordinator,
            hints,
            repair,
            topology,
            workers: Workers::new(Arc::clone(&seams.clock), Arc::clone(&seams.tasks)),
            seams,
            settings,
            certificate: OnceLock::new(),
        });
        node.warn_of_capacity();
        node.look_at_disks();
        transport.serve(Arc::new(node.switchboard()));
        node.begin_to_speak();
        Ok(node)
    }

    fn switchboard(&self) -> Switchboard {
        Switchboard {
            membership: Arc::clone(&self.membership),
            coordinator: self.coordinator.clone(),
            blobs: self.blobs.clone(),
            catalog: self.catalog.clone(),
            repair: Arc::clone(&self.repair),
            topology: self.topology.clone(),
            object_monitor: Arc::clone(&self.object_monitor),
            long_calls: LongCalls::default(),
        }
    }

    /// Publishes who this node is, and starts what runs beside requests.
    fn begin_to_speak(self: &Arc<Self>) {
        let gossip = self.membership.gossip();
        let gib = u32::try_from(self.settings.capacity.0.div_ceil(1 << 30)).unwrap_or(u32::MAX);
        if let Some(layout) = self.membership.holder().current() {
            self.membership.publish(&layout);
        }
        let cluster = self.membership.identity().cluster;
        gossip.publish(
            crate::membership::facts::CLUSTER,
            cluster.map(|cluster| cluster.to_string()).unwrap_or_default(),
        );
        if self.coordinator.replica().standings().rebuilt.is_under_way() {
            // At once: until it is known how much there is, that it has nothing yet.
            gossip.publish(crate::membership::facts::REBUILDING, "0/0".to_owned());
        }
        let started = self.seams.clock.wall().0.to_string();
        gossip.publish("started", started);
        gossip.publish(crate::membership::facts::CLASSES, self.settings.classes.to_string());
        gossip.publish(crate::membership::facts::ZONE_UNSAFE, "0".to_owned());
        for (fact, value) in own_facts(&self.settings.name, &self.settings.zone, Capacity(gib)) {
            let is_layout = fact == crate::membership::facts::LAYOUT;
            if !is_layout || self.membership.holder().current().is_none() {
                gossip.publish(fact, value);
            }
        }
        let tasks = &self.seams.tasks;
        let membership = Arc::clone(&self.membership);
        tasks.spawn("follow layout", membership.follow_layout().boxed()).detach();
        tasks.spawn("layout version", Arc::clone(self).follow_version().boxed()).detach();
        tasks.spawn("trust in the folder", Arc::clone(self).judge_votes().boxed()).detach();
        self.start_workers();
    }

    /// Lets this node vote once its folder is known to be whole, and no more once it is not.
    async fn judge_votes(self: Arc<Self>) {
        let (mut confirmed, mut verdict) = (self.membership.confirmed(), self.membership.verdict());
        let standings = Arc::clone(self.coordinator.replica().standings());
        drop(self);
        if confirmed.wait_for(|confirmed| *confirmed).await.is_ok() {
            standings.electorates.trust();
        }
        if verdict.wait_for(Option::is_some).await.is_ok() {
            standings.electorates.doubt();
        }
    }

    async fn follow_version(self: Arc<Self>) {
        let mut versions = self.membership.holder().versions();
        loop {
            let version = *versions.borrow_and_update();
            self.coordinator.site().set_layout_version(version);
            self.topology.heed_layout();
            if versions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Makes everything durable that is derived, after the listeners were stopped.
    pub async fn stop(&self) {
        if let Err(error) = self.coordinator.replica().flush().await {
            tracing::error!(%error, "the last commits failed");
        }
        if let Err(error) = self.blobs.segments().checkpoint().await {
            tracing::error!(%error, "the last checkpoint failed");
        }
    }
}

/// What a node holds itself, and what guards and accompanies that, before the node knows of peers.
struct OwnCopies {
    replica: Arc<Replica>,
    segments: Disks,
    directory: Arc<LocalCopy>,
    heads: Arc<HeadCompanion>,
    extents: Arc<ExtentCompanion>,
    kept: Arc<HintLedger>,
}

impl OwnCopies {
    async fn open(settings: &NodeSettings, foundation: &Foundation) -> Result<Self, StartError> {
        let Foundation { seams, identity, site, holder, .. } = foundation;
        let (meta, tasks) = (Arc::clone(&seams.meta), Arc::clone(&seams.tasks));
        let rows = Rows::start(meta, tasks, CommitLimits::default());
        let segments = open_segments(settings, seams, identity).await?;
        let standings = OwnStandings::open(&rows, site, identity.folder(), holder).await?;
        let mut secrets = SecretBox::new(&settings.secret).map_err(|_| StartError::Secrets)?;
        if let Some(previous) = &foundation.previous_secret {
            secrets = secrets.with_previous(previous).map_err(|_| StartError::Secrets)?;
        }
        let directory = LocalCopy::open(&rows, secrets)?;
        let heads = HeadCompanion::new(rows.clone(), Arc::clone(site), Arc::clone(&directory));
        let extents = ExtentCompanion::open(segments.clone(), rows.clone())?;
        let kept = HintLedger::new(Arc::clone(site), settings.hints);
        let mut companions = heads.by_table();
        companions.insert(TableId::Extents, Arc::clone(&extents) as Arc<dyn Companion>);
        let replica = Replica::new(ReplicaParts {
            rows,
            tables: Catalog::tables().with::<LayoutRow>(),
            site: Arc::clone(site),
            guards: vec![
                Arc::clone(&directory) as Arc<dyn Guard>,
                Arc::clone(&standings) as Arc<dyn Guard>,
                SmallBodies::beside(&segments),
                // Last, for it counts what the others let in.
                Arc::clone(&kept) as Arc<dyn Guard>,
            ],
            companions,
            watchers: directory.watchers(),
            standings,
        });
        Ok(Self { replica, segments, directory, heads, extents, kept })
    }
}

/// How many copies rows of the buckets are to have; a new bucket may have the usual number, and one that this
/// node has not heard of any. Tombstones of deleted buckets still lie on as many owners as those had.
fn copies_in_use(directory: Directory) -> Box<dyn Fn() -> CopiesInUse + Send + Sync> {
    Box::new(move || {
        let living = directory.buckets().iter().map(|bucket| usize::from(bucket.n)).min();
        let unheard = directory.unready().map(|_| 1);
        let ever = directory.copies_ever().into_iter().map(usize::from).max();
        CopiesInUse {
            least: living.into_iter().chain(unheard).fold(COPIES, usize::min),
            most: ever.map_or(COPIES, |most| most.max(COPIES)),
        }
    })
}

async fn open_segments(
    settings: &NodeSettings,
    seams: &Seams,
    identity: &Identity,
) -> Result<Disks, StartError> {
    let configured = settings.segment_size;
    let parts = DisksParts {
        folders: settings.disks.clone(),
        home: Arc::clone(&seams.segments),
        home_id: identity.disk,
        mounts: Arc::clone(&seams.mounts),
        meta: Arc::clone(&seams.meta),
        tasks: Arc::clone(&seams.tasks),
        entropy: Arc::clone(&seams.entropy),
        segment_size: Box::new(move |total| sizes::segment_size(configured, total)),
    };
    Ok(Disks::open(parts).await?)
}
