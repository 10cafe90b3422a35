//! Automatic provisioning, which runs before a node reports ready. The node initializes the cluster
//! once `cluster.expect` nodes are up, and then creates the root credential and the initial
//! buckets, and applies the setup file.
//!
//! # Failure handling
//! - *All nodes start at once.* Every node requests the same changes, and the later nodes find them
//!   already made.
//! - *More nodes are up than expected.* No node initializes the cluster, because some nodes would
//!   be left out. Initialization waits briefly after the last expected node appears, so that an
//!   extra node is noticed.
//! - *A cluster already exists.* The node logs this once and waits until an operator adds it.
//! - *The other nodes are down when a node restarts.* If the node already stores the credential and
//!   the buckets, it does not need a peer to confirm them. `peer_readiness.rs` decides whether the
//!   node is ready.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::sync::oneshot;

use quorate_base::env::log;
use quorate_base::ring::LayoutVersion;
use quorate_base::types::ExponentialBackoff;
use quorate_cluster::membership::{Feature, Liveness, PeerState, facts};
use quorate_macros::boxed;
use quorate_migration::TakeOver;
use quorate_registry::settings::{KvMode, Ownership, Policy, PublicAccessBlock};
use quorate_registry::{
    BucketName, CreateBucket, OwnerId, Registry, RegistryError, RootChange, Target,
};
use quorate_setup::{PublicAccess, SetupError, SetupFile, Variables};
use quorate_store::{Batch, Family};

use crate::config::{HostPort, InitialResources, RootCredential};
use crate::process::control::NodeProcess;
use quorate_admin::backend::any_peer_has_layout;

/// The key of the local row with the ID of the root credential that this node last applied.
const ROOT_KEY: &[u8] = b"root";
/// The key of the local row that shows that no policy favors a name which an earlier release freed.
const NAMES_PINNED_KEY: &[u8] = b"names_pinned";

const PIN_DELAY_MAX: Duration = Duration::from_secs(60);
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the number of running nodes must equal `cluster.expect` before the cluster is
/// initialized.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Time that gossip needs after startup to discover an existing cluster.
const DISCOVERY_TIME: Duration = Duration::from_secs(3);
/// Maximum wait for other nodes after gossip has reported them as up.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of attempts to create the credential and the buckets before the node reports ready
/// without them.
const ATTEMPTS_BEFORE_READY: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The declarations that a node applies before it reports ready.
#[derive(Clone, Default)]
pub struct InitialSetup {
    /// The file of `--setup`.
    pub(crate) file: Option<Arc<SetupFile>>,
    /// The initial buckets that have access for anonymous clients.
    public_buckets: Vec<(BucketName, PublicAccess)>,
    /// The names of the webhooks that variables switch off.
    disabled_webhooks: Vec<String>,
}

impl InitialSetup {
    /// Combines a file with the access that `environment` gives to initial buckets.
    #[must_use]
    pub fn new(
        file: Option<SetupFile>,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Self {
        let environment: Vec<(String, String)> = environment.collect();
        Self {
            file: file.map(Arc::new),
            disabled_webhooks: crate::config::disabled_webhooks(&environment),
            public_buckets: crate::config::public_buckets(environment.into_iter()),
        }
    }

    fn variables(
        &self,
        resources: &InitialResources,
        webhooks: &[Target],
        owner: OwnerId,
    ) -> Variables {
        Variables {
            owner,
            buckets: resources.buckets.iter().map(|it| (it.clone(), self.access_to(it))).collect(),
            webhooks: webhooks.to_vec(),
            disabled_webhooks: self.disabled_webhooks.clone(),
        }
    }

    fn access_to(&self, bucket: &BucketName) -> Option<PublicAccess> {
        self.public_buckets.iter().find(|it| it.0 == *bucket).map(|it| it.1)
    }
}

/// The resources to provision, and the channel that is notified when they exist.
pub(crate) struct ProvisioningTask {
    pub(crate) expect: u32,
    pub(crate) peers: Vec<HostPort>,
    pub(crate) resources: InitialResources,
    pub(crate) webhooks: Vec<Target>,
    pub(crate) take_over: Option<TakeOver>,
    pub(crate) setup: InitialSetup,
    pub(crate) ready: oneshot::Sender<()>,
}

/// The number of running nodes compared with `cluster.expect`. The sets hold the nodes' names and
/// addresses.
#[derive(Debug, PartialEq, Eq)]
enum NodeCount {
    TooFew(BTreeSet<String>),
    Complete(BTreeSet<String>),
    TooMany(BTreeSet<String>),
    /// A cluster already exists and does not include this node.
    ClusterExists,
}

fn count_nodes(peers: &[PeerState], expect: usize) -> NodeCount {
    if any_peer_has_layout(peers) {
        return NodeCount::ClusterExists;
    }
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    let names = up.filter(|peer| peer.facts.contains_key(facts::ZONE)).map(|peer| {
        let name = peer.facts.get(facts::NAME).map_or("?", String::as_str);
        format!("{name} ({})", peer.peer_address)
    });
    let names: BTreeSet<String> = names.collect();
    match names.len().cmp(&expect) {
        std::cmp::Ordering::Less => NodeCount::TooFew(names),
        std::cmp::Ordering::Equal => NodeCount::Complete(names),
        std::cmp::Ordering::Greater => NodeCount::TooMany(names),
    }
}

impl NodeProcess {
    /// Provisions the cluster, and retries until every requested resource exists.
    pub(crate) async fn provision(self: Arc<Self>, task: ProvisioningTask) {
        let ProvisioningTask { expect, peers, resources, webhooks, take_over, setup, ready } = task;
        let clock = Arc::clone(&self.node.environment().clock);
        if expect > 0 {
            self.initialize_when_complete(usize::try_from(expect).unwrap_or(usize::MAX), &peers)
                .await;
        }
        self.wait_to_serve().await;
        // A restarted node serves even if the next steps must wait for other nodes.
        let migrator = self.node.migrator().ok();
        if let Some(migrator) = &migrator {
            migrator.open_after_take_over(take_over.as_ref(), &self.node.awaits_take_over).await;
        }
        if resources.encrypts_all {
            self.turn_on_encryption().await;
        }
        let is_upgrading = self.is_upgrading();
        let mut attempts = 0;
        while let Err(error) = self.apply_variables(&resources, &webhooks, &setup).await {
            attempts += 1;
            if attempts == ATTEMPTS_BEFORE_READY {
                log::warn!(%error, "failed to create the root credential, an initial bucket or a webhook; retrying");
                self.is_provisioned.store(true, Ordering::Relaxed);
            }
            clock.sleep(RETRY_DELAY).await;
        }
        if let Some(migrator) = &migrator {
            migrator.take_over(take_over.as_ref(), &self.node.awaits_take_over).await;
        }
        if let Some(file) = &setup.file {
            self.node.setup().apply_at_startup(file, self.default_level).await;
            self.awaits_setup.store(false, Ordering::Relaxed);
        }
        self.is_provisioned.store(true, Ordering::Relaxed);
        let _receiver_may_be_gone = ready.send(());
        let migration = async {
            let Some(migrator) = &migrator else { return };
            let watch = migrator.watch_take_over(&self.node.awaits_take_over);
            join(migrator.update_take_over(take_over.as_ref()), watch).await;
        };
        let pins = async {
            while self.node.registry().pin_target_users().await.is_err() {
                clock.sleep(RETRY_DELAY).await;
            }
            self.pin_free_names_once().await;
        };
        let skipped = async {
            if is_upgrading {
                self.apply_after_upgrade(&resources, &webhooks, &setup).await;
            }
        };
        join(migration, join(pins, skipped)).await;
    }

    fn is_upgrading(&self) -> bool {
        self.node.registry().require(Feature::SafeDefaults, "").is_err()
    }

    /// Applies the declarations again once the upgrade has ended, because a target cannot be disabled
    /// before that.
    #[boxed]
    async fn apply_after_upgrade(
        &self,
        resources: &InitialResources,
        webhooks: &[Target],
        setup: &InitialSetup,
    ) {
        let variables = setup.variables(resources, webhooks, self.root_owner(resources));
        while self.is_upgrading() || self.node.setup().apply_variables(&variables).await.is_err() {
            self.node.environment().clock.sleep(UPGRADE_POLL_INTERVAL).await;
        }
        if let Some(file) = &setup.file {
            self.node.setup().apply_at_startup(file, self.default_level).await;
        }
    }

    fn root_owner(&self, resources: &InitialResources) -> OwnerId {
        let root = resources.root.as_ref();
        let known = root.and_then(|it| self.node.registry().credential(it.access_key_id.as_str()));
        known.map_or_else(Registry::root_account, |it| it.owner.clone())
    }

    /// Ends the access of the names that were deleted before this node was upgraded. A later policy may
    /// name a user in advance.
    async fn pin_free_names_once(&self) {
        let (environment, coordinator) = (self.node.environment(), &self.node.coordinator);
        if !matches!(environment.meta.get(Family::Local, NAMES_PINNED_KEY), Ok(None)) {
            return;
        }
        let (backoff, mut delay) =
            (ExponentialBackoff::new(RETRY_DELAY, PIN_DELAY_MAX), RETRY_DELAY);
        while let Err(error) = self.node.registry().pin_free_names().await {
            log::debug!(%error, "failed to remove deleted users and roles from policies; retrying");
            environment.clock.sleep(delay).await;
            delay = backoff.after(delay);
        }
        let mut batch = Batch::new();
        batch.put(Family::Local, NAMES_PINNED_KEY, Vec::new());
        if let Err(error) = coordinator.replica().rows().commit(batch).await {
            log::warn!(%error, "could not record that the policies have been checked");
        }
    }

    /// Enables encryption of all new objects, and retries indefinitely. This step runs before the
    /// root credential is created and before the node reports ready. Clients therefore never reach
    /// a node that would store their objects unencrypted.
    async fn turn_on_encryption(&self) {
        let registry = self.node.registry();
        let mut attempts = 0_u32;
        while !registry.encrypts_all() {
            let Err(error) = registry.encrypt_all().await else {
                log::info!("turned on encryption for all new objects");
                return;
            };
            attempts = attempts.wrapping_add(1);
            if attempts.is_multiple_of(ATTEMPTS_BEFORE_READY) {
                log::warn!(%error, "failed to turn on encryption; the node is not ready");
            }
            self.node.environment().clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Waits until this node can serve requests. If the node is not a member, logs the remedy once.
    async fn wait_to_serve(&self) {
        let clock = &self.node.environment().clock;
        let (started, mut last_logged) = (clock.monotonic(), None);
        while self.unavailable_reason().is_some() {
            clock.sleep(POLL_INTERVAL).await;
            let has_discovered = clock.monotonic().since(started) >= DISCOVERY_TIME;
            if let Some(reason) = self.node.admin().non_member_reason().filter(|_| has_discovered)
                && last_logged.as_ref() != Some(&reason)
            {
                log::info!("{reason}");
                last_logged = Some(reason);
            }
        }
    }

    /// Initializes the cluster once all expected nodes are up. Returns early if another node
    /// initializes it, or if a cluster exists without this node.
    async fn initialize_when_complete(&self, expect: usize, peers: &[HostPort]) {
        let (membership, clock) = (&self.node.membership, &self.node.environment().clock);
        let (mut previous, mut since) = (NodeCount::TooFew(BTreeSet::new()), clock.monotonic());
        let mut last_logged = String::new();
        while membership.holder().current().is_none() {
            let current = count_nodes(&membership.gossip().peers(), expect);
            if current != previous {
                self.log_node_count(&current, expect, peers).await;
                (previous, since) = (current, clock.monotonic());
            }
            let elapsed = clock.monotonic().since(since);
            match &previous {
                // If several nodes share these settings, only the node listed in `cluster.peers`
                // may create a single-node cluster.
                NodeCount::Complete(_)
                    if expect == 1 && !self.missing_peers(peers).await.is_empty() =>
                {
                    if elapsed >= DISCOVERY_TIME && last_logged.is_empty() {
                        last_logged = "waiting for the node in cluster.peers to initialize \
                                       the cluster"
                            .to_owned();
                        log::info!("{last_logged}");
                    }
                    clock.sleep(RETRY_DELAY).await;
                }
                NodeCount::Complete(_) if expect == 1 || elapsed >= SETTLE_TIME => {
                    let result = membership.init(expect, self.partitions, PEER_TIMEOUT).await;
                    let problem = result.err().map(|error| error.to_string()).unwrap_or_default();
                    if !problem.is_empty() && problem != last_logged {
                        log::warn!("failed to initialize the cluster; retrying: {problem}");
                        last_logged = problem;
                    }
                }
                // A member may learn that a layout exists before it receives the layout.
                NodeCount::ClusterExists if elapsed >= PEER_TIMEOUT => return,
                _ => {}
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        // Compare only the first layout, because later layouts may have added or removed members.
        let first = membership.holder().current().filter(|it| it.version() == LayoutVersion(1));
        let members = first.map_or(expect, |layout| layout.members().len());
        if members != expect {
            log::warn!(
                "ignored cluster.expect = {expect}, because the cluster is already initialized \
                 with a node count of {members}"
            );
        }
    }

    async fn log_node_count(&self, count: &NodeCount, expect: usize, peers: &[HostPort]) {
        let list = |names: &BTreeSet<String>| {
            names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
        };
        match count {
            NodeCount::TooFew(up) if expect > 1 => {
                let missing = self.missing_peers(peers).await;
                let missing_peers = match missing.is_empty() {
                    true => String::new(),
                    false => format!("; no response from: {}", missing.join(", ")),
                };
                log::info!(
                    "waiting for nodes ({} of {expect} up): {}{missing_peers}",
                    up.len(),
                    list(up)
                );
            }
            NodeCount::Complete(up) if expect > 1 => {
                log::info!("all {expect} nodes are up: {}", list(up));
            }
            NodeCount::TooMany(up) => log::error!(
                "cannot initialize the cluster, because {} nodes are up but cluster.expect is \
                 {expect}: {}",
                up.len(),
                list(up)
            ),
            _ => {}
        }
    }

    /// Returns the configured peers that do not resolve to the address of a running node.
    async fn missing_peers(&self, peers: &[HostPort]) -> Vec<String> {
        let known = self.node.membership.gossip().peers();
        let up: BTreeSet<SocketAddr> = known
            .iter()
            .filter(|peer| peer.liveness == Liveness::Up)
            .map(|peer| peer.peer_address)
            .collect();
        let looked_up = join_all(peers.iter().map(|peer| async {
            let found = tokio::net::lookup_host(peer.to_string()).await;
            let is_up = found.is_ok_and(|mut found| found.any(|address| up.contains(&address)));
            (!is_up).then(|| peer.to_string())
        }));
        looked_up.await.into_iter().flatten().collect()
    }

    /// Creates the root credential, and applies the variables for buckets and webhooks.
    async fn apply_variables(
        &self,
        resources: &InitialResources,
        webhooks: &[Target],
        setup: &InitialSetup,
    ) -> Result<(), SetupError> {
        let mut owner = Registry::root_account();
        if let Some(root) = &resources.root {
            owner = self.ensure_root_credential(root).await?;
            self.create_buckets(&owner, resources, setup).await?;
        }
        self.node.setup().apply_variables(&setup.variables(resources, webhooks, owner)).await?;
        if setup.file.is_none() {
            self.node.setup().start_without_file().await?;
        }
        Ok(())
    }

    /// Creates the initial buckets that do not exist.
    async fn create_buckets(
        &self,
        owner: &OwnerId,
        resources: &InitialResources,
        setup: &InitialSetup,
    ) -> Result<(), RegistryError> {
        let registry = self.node.registry();
        for name in &resources.buckets {
            if registry.bucket(name.as_str()).is_some() {
                continue;
            }
            let mut creation = CreateBucket::new(name.clone(), owner.clone(), self.default_level);
            Arc::make_mut(&mut creation.settings).kv = KvMode::for_level(self.default_level);
            let public = setup.access_to(name);
            if let Some(access) = public {
                let settings = Arc::make_mut(&mut creation.settings);
                settings.policy = Policy::parse(&access.policy(name.as_str()), name.as_str()).ok();
                settings.ownership = access.writes().then_some(Ownership::BucketOwnerEnforced);
                // The cluster may give new buckets a block that would override the policy.
                settings.public_access = Some(PublicAccessBlock::default());
            }
            match registry.create_bucket(creation).await {
                Ok(_) if public == Some(PublicAccess::All) => log::warn!(
                    bucket = %name,
                    "created an initial bucket in which anyone may read, write and delete objects; \
                     NAME:download allows only reading"
                ),
                Ok(_) => {
                    log::info!(bucket = %name, public = public.map(PublicAccess::name), "created an initial bucket")
                }
                // Another node created the bucket first.
                Err(RegistryError::BucketOwned | RegistryError::BucketTaken) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Creates or updates the root credential, and returns its owner id.
    async fn ensure_root_credential(
        &self,
        root: &RootCredential,
    ) -> Result<OwnerId, RegistryError> {
        let (registry, id) = (self.node.registry(), root.access_key_id.as_str());
        match registry.keep_root(id, root.secret_access_key.reveal()).await? {
            RootChange::None => {}
            RootChange::Created => {
                log::info!(access_key_id = id, "created the root credential")
            }
            RootChange::Secret => {
                log::warn!(access_key_id = id, "changed the secret of the root credential");
            }
        }
        // Only a configured credential deletes earlier root credentials. A credential derived from
        // the cluster secret does not, because the operator may merely have omitted the setting
        // when starting this node.
        let stored = self.node.environment().meta.get(Family::Local, ROOT_KEY).ok().flatten();
        let replaced = stored.map(|bytes| String::from_utf8_lossy(&bytes[..]).into_owned());
        if root.is_given {
            for former in registry.end_former_roots(id, replaced.as_deref()).await? {
                log::warn!(access_key_id = former, "deleted a former root credential");
            }
        }
        if replaced.is_none_or(|replaced| root.is_given && replaced != id) {
            let mut batch = Batch::new();
            batch.put(Family::Local, ROOT_KEY, id.as_bytes().to_vec());
            // A node with a full disk must still start, and the next start tries again.
            if let Err(error) = self.node.coordinator.replica().rows().commit(batch).await {
                log::warn!(%error, "could not record the ID of the root credential");
            }
        }
        let known = registry.credential(id).ok_or(RegistryError::NoSuchCredential)?;
        Ok(known.owner.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{NodeCount, count_nodes};
    use quorate_base::types::NodeId;
    use quorate_cluster::membership::{Liveness, PeerState};

    fn peer(number: u8, liveness: Liveness, layout: &str) -> PeerState {
        let facts =
            [("name", format!("q{number}")), ("zone", "a".into()), ("layout", layout.into())];
        PeerState {
            node: NodeId::from_bytes([number; 16]),
            boot: 1,
            peer_address: "192.0.2.1:9002".parse().unwrap(),
            liveness,
            facts: facts.into_iter().map(|(fact, value)| (fact.to_owned(), value)).collect(),
        }
    }

    #[test]
    fn cluster_is_initialized_only_with_exactly_the_expected_nodes() {
        let up = |number| peer(number, Liveness::Up, "0");
        let names = |numbers: &[u8]| -> BTreeSet<String> {
            numbers.iter().map(|number| format!("q{number} (192.0.2.1:9002)")).collect()
        };
        let starting = PeerState { facts: <_>::default(), ..up(3) };

        assert_eq!(count_nodes(&[up(1), up(2)], 3), NodeCount::TooFew(names(&[1, 2])));
        assert_eq!(count_nodes(&[up(1), up(2), starting], 3), NodeCount::TooFew(names(&[1, 2])));
        assert_eq!(count_nodes(&[up(1), up(2), up(3)], 3), NodeCount::Complete(names(&[1, 2, 3])));
        let down = peer(4, Liveness::Down, "0");
        assert_eq!(count_nodes(&[up(1), up(2), down], 2), NodeCount::Complete(names(&[1, 2])));
        assert_eq!(count_nodes(&[up(1), up(2), up(3)], 2), NodeCount::TooMany(names(&[1, 2, 3])));
    }

    #[test]
    fn non_member_does_not_initialize_a_second_cluster() {
        let peers = [peer(1, Liveness::Up, "0"), peer(2, Liveness::Up, "1")];

        assert_eq!(count_nodes(&peers, 2), NodeCount::ClusterExists);
    }
}
