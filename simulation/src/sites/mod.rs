//! Simulated deployments: whole clusters with their production frontends and background jobs, which
//! reach each other and their targets over a simulated HTTP network.
//!
//! Each cluster has its own [`World`], and all worlds share the thread's paused clock.

mod client;
mod internet;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;

use quorate_base::env::Clock;
use quorate_base::types::NodeId;
use quorate_node::config::{Config, Secret};
use quorate_node::{Node, Services};
use quorate_registry::{BucketName, CompressionMode};
use quorate_sync::sites::{AddSite, SiteAddress};

use crate::clock::{SimClock, WallClock, WorldTime};
use crate::cluster::{Cluster, ClusterOptions};
use crate::entropy::Seed;
use crate::world::{SimNode, World, WorldOptions};

pub use client::{ACCESS_KEY, Client, REGION, SECRET_KEY};
use internet::Uplink;
pub(crate) use internet::{ADMIN_PORT, KV_PORT, as_received};
pub use internet::{Internet, WEBHOOK};

/// The pause between two attempts of [`Deployment::eventually`].
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// One cluster of a deployment.
#[derive(Clone)]
pub struct Site {
    /// The name, which has no hyphen.
    pub name: &'static str,
    /// The machines.
    pub cluster: Arc<Cluster>,
    internet: Arc<Internet>,
    clock: Arc<dyn Clock>,
}

impl Site {
    /// Returns the host names of the current members.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        self.cluster.members().iter().map(|node| host_name(self.name, node.as_bytes()[0])).collect()
    }

    /// Returns the services of the first running member.
    ///
    /// # Errors
    /// Returns an error if no member is running.
    pub fn services(&self) -> anyhow::Result<Services> {
        let running = self.hosts().iter().find_map(|host| self.internet.services(host));
        running.with_context(|| format!("site {} is down", self.name))
    }

    /// Returns the first running member.
    ///
    /// # Errors
    /// Returns an error if no member is running.
    pub fn node(&self) -> anyhow::Result<Arc<Node>> {
        Ok(Arc::clone(self.services()?.node()))
    }

    /// Returns a client of the member with this index, modulo the number of members.
    #[must_use]
    pub fn client(&self, index: u64) -> Client {
        self.client_of(self.member(index))
    }

    /// Returns the member with this index, modulo the number of members.
    pub(crate) fn member(&self, index: u64) -> NodeId {
        let members = self.cluster.members();
        members[usize::try_from(index % members.len() as u64).unwrap_or(0)]
    }

    pub(crate) fn client_of(&self, node: NodeId) -> Client {
        let host = host_name(self.name, node.as_bytes()[0]);
        let uplink = Arc::new(Uplink { internet: Arc::clone(&self.internet), cluster: None });
        Client { uplink, clock: Arc::clone(&self.clock), host, access_key: ACCESS_KEY.to_owned() }
    }

    /// Runs an operator's command as a task of a member, so that it ends if that member crashes.
    ///
    /// # Errors
    /// Returns the error of the command, or an error if the member is down.
    pub async fn command<T, E, F>(&self, command: impl FnOnce(Arc<Node>) -> F) -> anyhow::Result<T>
    where
        T: Send + 'static,
        E: Into<anyhow::Error> + Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let (node, (sender, receiver)) = (self.node()?, tokio::sync::oneshot::channel());
        let work = Box::pin(command(Arc::clone(&node)));
        let task = Box::pin(async move { drop(sender.send(work.await)) });
        node.environment().tasks.spawn("command", task).detach();
        receiver.await.context("the node crashed")?.map_err(Into::into)
    }

    /// Creates an account with this access key and [`SECRET_KEY`].
    ///
    /// # Errors
    /// Returns an error if the registry rejects the change.
    pub async fn create_key(&self, access_key: &str) -> anyhow::Result<()> {
        let (name, key) =
            (access_key.to_lowercase(), (access_key.to_owned(), SECRET_KEY.to_owned()));
        self.command(
            |node| async move { node.registry().create_credential(&name, Some(key)).await },
        )
        .await
        .map(drop)
    }

    /// Sets the compression mode of a bucket.
    ///
    /// # Errors
    /// Returns an error if the registry rejects the change.
    pub async fn set_compression(&self, bucket: &str, mode: CompressionMode) -> anyhow::Result<()> {
        let name: BucketName = bucket.parse()?;
        self.command(|node| async move { node.registry().set_compression(&name, mode).await }).await
    }

    /// Crashes all nodes.
    pub fn kill(&self) {
        self.cluster.world().nodes().into_iter().for_each(|node| self.cluster.crash(node));
    }

    /// Starts the nodes that are down.
    pub fn start(&self) {
        let world = self.cluster.world();
        world
            .nodes()
            .into_iter()
            .filter(|it| !world.is_up(*it))
            .for_each(|it| self.cluster.start(it));
    }

    /// Starts and initializes the cluster.
    pub(crate) async fn boot(&self) -> anyhow::Result<()> {
        self.cluster.founders().into_iter().for_each(|node| self.cluster.start(node));
        self.cluster.init().await?;
        self.start();
        Ok(())
    }

    pub(crate) fn address(&self) -> SiteAddress {
        let nodes = self.cluster.world().nodes();
        let hosts = nodes.iter().map(|node| host_name(self.name, node.as_bytes()[0]));
        SiteAddress {
            name: self.name.to_owned(),
            endpoints: hosts.map(|host| format!("https://{host}")).collect(),
            ca: None,
        }
    }
}

fn host_name(cluster: &str, machine: u8) -> String {
    format!("{cluster}-{machine}")
}

/// A set of clusters and the network between them.
pub struct Deployment {
    /// The network.
    pub internet: Arc<Internet>,
    /// The simulated time.
    pub time: WorldTime,
    /// A wall clock without skew.
    pub clock: Arc<dyn Clock>,
    wall: Arc<WallClock>,
    /// The clusters, in the order in which they were given.
    pub clusters: Vec<Site>,
}

impl Deployment {
    /// Starts and initializes separate clusters. The first cluster counts the coverage of all.
    ///
    /// # Errors
    /// Returns an error if a cluster does not start.
    pub async fn start(
        seed: Seed,
        clusters: &[(&'static str, ClusterOptions)],
        settings: (&Config, WorldOptions),
    ) -> anyhow::Result<Self> {
        let deployment = Self::new(seed, clusters, settings)?;
        deployment.boot(clusters.len()).await?;
        Ok(deployment)
    }

    /// Creates the clusters with all machines off.
    pub(crate) fn new(
        seed: Seed,
        clusters: &[(&'static str, ClusterOptions)],
        (config, options): (&Config, WorldOptions),
    ) -> anyhow::Result<Self> {
        let time = WorldTime::begin();
        let wall = Arc::new(WallClock::new(time));
        let clock = Arc::new(SimClock::boot(Arc::clone(&wall)));
        let internet = Internet::new(seed.of("internet"), time);
        let mut deployment = Self { internet, time, clock, wall, clusters: Vec::new() };
        // All worlds are created before time passes, so that their wall clocks agree.
        for (number, &(name, cluster)) in (0..u8::MAX).zip(clusters).rev() {
            let world = World::numbered(number, seed.of(name), options);
            let site = deployment.create_site(name, (&world, cluster), config.clone())?;
            deployment.clusters.insert(0, site);
        }
        Ok(deployment)
    }

    /// Starts and initializes the first `count` clusters.
    pub(crate) async fn boot(&self, count: usize) -> anyhow::Result<()> {
        for site in &self.clusters[..count] {
            site.boot().await?;
        }
        self.time.sleep(Duration::from_secs(3)).await;
        Ok(())
    }

    /// Cuts the power of all machines, and starts them again when `duration` has passed on every wall clock.
    pub fn skip(&self, duration: Duration) {
        let millis = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        self.wall.jump(millis);
        for site in &self.clusters {
            let world = site.cluster.world();
            site.kill();
            for wall in world.nodes().into_iter().filter_map(|node| world.wall(node)) {
                wall.jump(millis);
                wall.mark_synchronized();
            }
            site.start();
        }
    }

    fn create_site(
        &self,
        name: &'static str,
        (world, options): (&Arc<World>, ClusterOptions),
        mut config: Config,
    ) -> anyhow::Result<Site> {
        config.cluster.secret = Some(Secret::new(SECRET_KEY));
        config.admin.token = Some(Secret::new(SECRET_KEY));
        let uplink = Uplink { internet: Arc::clone(&self.internet), cluster: Some(name) };
        let started = move |node: &Arc<Node>, sim: &SimNode| {
            // A node whose services fail to start stays unreachable, which fails the run.
            if let Ok(services) = Services::start(node, &config, Arc::new(uplink.clone())) {
                let host = host_name(name, sim.node.as_bytes()[0]);
                uplink.internet.listen(host, services, Arc::clone(&sim.tasks));
            }
        };
        let cluster = Cluster::new(world, options, Box::new(started))?;
        Ok(Site {
            name,
            cluster,
            internet: Arc::clone(&self.internet),
            clock: Arc::clone(&self.clock),
        })
    }

    /// Makes the first `count` clusters sites, with the first one as the principal, and creates
    /// [`ACCESS_KEY`] in all running clusters.
    ///
    /// # Errors
    /// Returns an error if a cluster cannot join.
    pub async fn join(&self, count: usize) -> anyhow::Result<()> {
        let principal = &self.clusters[0];
        let others = self.clusters[count..].iter().filter(|site| site.node().is_ok());
        for site in others.chain([principal]) {
            site.create_key(ACCESS_KEY).await?;
        }
        for site in &self.clusters[1..count] {
            let (invitation, _) =
                site.command(|node| async move { node.sites().invite().await }).await?;
            let request =
                AddSite { site: site.address(), invitation, local: Some(principal.address()) };
            principal.command(|node| async move { node.sites().add(request).await }).await?;
        }
        Ok(())
    }

    /// Repeats `attempt` until it succeeds.
    ///
    /// # Errors
    /// Returns the last error once `timeout` has passed.
    pub async fn eventually<T>(
        &self,
        timeout: Duration,
        attempt: impl AsyncFn() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = self.time.elapsed() + timeout;
        loop {
            match Box::pin(attempt()).await {
                Err(_) if self.time.elapsed() < deadline => self.time.sleep(RETRY_PAUSE).await,
                result => return result,
            }
        }
    }

    /// Stops all clusters, and returns their panics and unexplained failures.
    #[must_use]
    pub fn shut_down(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for Site { name, cluster, .. } in &self.clusters {
            cluster.world().shut_down();
            failures.extend(cluster.failures());
            let panics = cluster.world().panics().into_iter();
            failures.extend(panics.map(|panic| format!("I7: panic at {name} in {panic}")));
            cluster.clear();
        }
        self.internet.clear();
        failures
    }
}
