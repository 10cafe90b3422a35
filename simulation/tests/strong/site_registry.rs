//! Tests for the global registry. Each site is a simulated cluster of one node in its own world, and
//! the sites reach each other through a network that loses and replays calls.

mod control_plane;
mod releases;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use http::{Request, Response};
use parking_lot::Mutex;
use quorate_base::env::Workers;
use quorate_catalog::{NewObject, WriteCondition};
use quorate_cluster::tables::{Level, Outcome};
use quorate_macros::boxed;
use quorate_network::client::TransportError;
use quorate_network::client::outbound::{
    Connector, InvalidCa, Outbound, OutboundBody, full_body, read_body,
};
use quorate_node::Node;
use quorate_registry::settings::BucketSettings;
use quorate_registry::{CreateBucket, OwnerId, Registry, RegistryError};
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_sync::sites::{AddSite, Removal, SiteAddress, Sites};

use crate::strong::harness::{TextBody, id, key};

const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Default)]
struct Network {
    sites: Mutex<BTreeMap<String, (Sites, Arc<Node>)>>,
    /// The sites that can neither send nor receive.
    isolated: Mutex<BTreeSet<&'static str>>,
    /// The routes whose calls never arrive.
    blocked_routes: Mutex<BTreeSet<&'static str>>,
    /// Whether some requests are lost or sent twice, and some responses are lost.
    is_unreliable: AtomicBool,
    /// The body of the S3 error with which every site rejects `PATCH /`.
    method_error: Mutex<&'static str>,
    workers: Mutex<Vec<Workers>>,
}

/// The connection of one site to the network.
#[derive(Clone)]
struct Port(Arc<Network>, &'static str);

impl Connector for Port {
    fn outbound(&self, _: Option<&str>) -> Result<Arc<dyn Outbound>, InvalidCa> {
        Ok(Arc::new(self.clone()))
    }
}

#[boxed]
impl Outbound for Port {
    async fn send(
        &self,
        request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, TransportError> {
        let (Self(network, from), (head, body)) = (self, request.into_parts());
        let (to, route) = (head.uri.host().unwrap(), head.uri.path().rsplit('/').next().unwrap());
        match to {
            "refusing" => return Err(TransportError::Unreached("the port is closed".to_owned())),
            "silent" => return std::future::pending().await,
            _ => {}
        }
        if head.method == http::Method::PATCH {
            let body = full_body(network.method_error.lock().to_string());
            return Ok(Response::builder().status(405).body(body).unwrap());
        }
        let (site, node) = network.sites.lock()[to].clone();
        let is_unreliable = network.is_unreliable.load(Ordering::Relaxed);
        let fate = if is_unreliable { node.environment().entropy.below(12) } else { u64::MAX };
        let is_cut = network.isolated.lock().iter().any(|it| it == from || *it == to);
        if is_cut || fate == 0 || network.blocked_routes.lock().contains(route) {
            return Err(TransportError::Unreached("the link is down".to_owned()));
        }
        let body = read_body(body, usize::MAX).await?;
        let copy = || Request::from_parts(head.clone(), full_body(body.clone()));
        site.clock().sleep(Duration::from_millis(15)).await;
        let response = Box::pin(site.serve(copy())).await;
        if fate == 1 {
            assert_eq!(Box::pin(site.serve(copy())).await.status(), 403, "a replay was accepted");
        }
        site.clock().sleep(Duration::from_millis(15)).await;
        match fate {
            2 => Err(TransportError::BrokenOff("the response was lost".to_owned())),
            _ => Ok(response),
        }
    }
}

impl Network {
    fn site(&self, name: &str) -> Sites {
        self.sites.lock()[name].0.clone()
    }

    fn registry(&self, name: &str) -> Registry {
        self.site(name).registry().clone()
    }

    async fn sleep(&self, millis: u64) {
        self.site("a").clock().sleep(Duration::from_millis(millis)).await;
    }

    /// Starts the periodic synchronization. Without it, sites learn of changes only through calls.
    fn start_workers(&self) {
        for (site, node) in self.sites.lock().values() {
            let workers =
                Workers::new(node.environment().clock.clone(), node.environment().tasks.clone());
            workers.start([site.worker()]);
            self.workers.lock().push(workers);
        }
    }

    /// Adds `value` to a global set at one site.
    async fn insert(&self, site: &str, value: u32) -> Result<(), RegistryError> {
        let insert = |set: &mut Option<BTreeSet<u32>>| {
            set.get_or_insert_default().insert(value);
            Ok(())
        };
        Box::pin(self.registry(site).change_document("set", insert)).await
    }

    fn set(&self, site: &str) -> BTreeSet<u32> {
        let set = self.registry(site).document::<BTreeSet<u32>>("set").unwrap();
        set.as_deref().cloned().unwrap_or_default()
    }
}

fn address(name: &str) -> SiteAddress {
    SiteAddress { name: name.to_owned(), endpoints: vec![format!("http://{name}")], ca: None }
}

/// Runs `test` with three sites, of which `a` is the principal.
fn with_sites<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Arc<Network>) -> F) {
    let run = async move {
        let (network, mut clusters) = (Arc::new(Network::default()), Vec::new());
        let worlds = NAMES.map(|name| World::new(Seed(seed).of(name), WorldOptions::default()));
        for (name, world) in NAMES.into_iter().zip(&worlds) {
            let options = ClusterOptions { nodes: 1, partitions: 8, ..ClusterOptions::default() };
            let cluster = Cluster::new(world, options, Box::new(|_, _| {})).unwrap();
            cluster.start(id(1));
            cluster.init().await.unwrap();
            let node = cluster.node(id(1)).unwrap();
            let site = Sites::new(node.catalog.clone(), Arc::new(Port(network.clone(), name)));
            network.sites.lock().insert(name.to_owned(), (site, node));
            clusters.push(cluster);
        }
        network.sleep(5_000).await;
        for name in ["b", "c"] {
            let (invitation, _) = network.site(name).invite().await.unwrap();
            let request = AddSite { site: address(name), invitation, local: Some(address("a")) };
            Box::pin(network.site("a").add(request)).await.unwrap();
        }
        Box::pin(test(Arc::clone(&network))).await;
        network.workers.lock().clear();
        for cluster in clusters {
            cluster.world().shut_down();
            assert_eq!(cluster.world().panics(), Vec::<String>::new());
            cluster.clear();
        }
        network.sites.lock().clear();
    };
    simulate(Box::pin(run)).unwrap();
}

/// Inserts distinct values at one site, and returns the result for each value.
async fn insert_many(network: &Network, number: u32) -> Vec<(u32, Result<(), RegistryError>)> {
    let mut results = Vec::new();
    for value in (0..15).map(|it| number * 100 + it) {
        results.push((value, network.insert(NAMES[number as usize], value).await));
        network.sleep(150).await;
    }
    results
}

async fn promote_in_turn(network: &Network) {
    for name in ["b", "c", "a", "b"] {
        network.sleep(700).await;
        drop(Box::pin(network.site("c").promote(name)).await);
    }
}

#[test]
fn acknowledged_changes_survive_lost_calls_and_planned_promotions() {
    for seed in 1..=6 {
        with_sites(seed, |network| async move {
            network.start_workers();
            network.is_unreliable.store(true, Ordering::Relaxed);
            let writers = join_all((0..3).map(|number| insert_many(&network, number)));
            let (results, ()) = join(writers, promote_in_turn(&network)).await;
            network.is_unreliable.store(false, Ordering::Relaxed);
            network.sleep(10_000).await;

            let set = network.set("a");
            assert!(set.len() >= 10, "seed {seed}: too few changes succeeded: {set:?}");
            assert!(NAMES.iter().all(|site| network.set(site) == set), "seed {seed}");
            for (value, result) in results.into_iter().flatten() {
                if !matches!(
                    result,
                    Err(RegistryError::Unavailable { outcome: Outcome::Unknown, .. })
                ) {
                    assert_eq!(
                        set.contains(&value),
                        result.is_ok(),
                        "seed {seed}: {value}: {result:?}"
                    );
                }
            }
        });
    }
}

#[test]
fn change_at_a_stale_site_keeps_the_earlier_change() {
    with_sites(1, |network| async move {
        network.blocked_routes.lock().insert("refresh");
        network.insert("b", 1).await.unwrap();
        assert!(network.set("c").is_empty());

        network.insert("c", 2).await.unwrap();

        assert_eq!(network.set("a"), [1, 2].into());
    });
}

#[test]
fn new_principal_has_the_last_change_of_its_predecessor() {
    // The delays cover every moment of the promotion, including those after its first copy.
    with_sites(1, |network| async move {
        network.blocked_routes.lock().insert("refresh");
        for (value, delay) in (0..30).map(|it| (it, u64::from(it) * 10)) {
            let (from, to) = if value % 2 == 0 { ("a", "b") } else { ("b", "a") };
            let site = network.site(from);
            let write = async {
                network.sleep(delay).await;
                network.insert(from, value).await
            };
            let (promoted, written) = join(Box::pin(site.promote(to)), write).await;

            promoted.unwrap();
            assert!(written.is_err() || network.set(to).contains(&value), "after {delay} ms");
        }
    });
}

#[test]
fn bucket_with_data_at_its_home_cannot_be_deleted_elsewhere() {
    with_sites(1, |network| async move {
        let (home, owner) = (network.site("b"), OwnerId("o".to_owned()));
        let request = CreateBucket::new("data".parse().unwrap(), owner, Level::Strong);
        let bucket = home.registry().create_bucket(request).await.unwrap();
        let (mut body, object) = (TextBody::new("text"), NewObject::default());
        let condition = WriteCondition::default();
        let put = home.catalog().put_object(&bucket, key("k"), object, condition, &mut body);
        Box::pin(put).await.unwrap();

        for registry in ["a", "c"].map(|site| network.registry(site)) {
            let deleted = registry.delete_bucket(&registry.bucket("data").unwrap()).await;
            assert_eq!(deleted, Err(RegistryError::BucketNotEmpty));
        }
    });
}

#[test]
fn isolated_principal_steps_down_and_reports_its_lost_change() {
    with_sites(1, |network| async move {
        network.start_workers();
        network.insert("a", 1).await.unwrap();
        network.isolated.lock().insert("a");
        Box::pin(network.site("c").force_promote("b")).await.unwrap();
        network.insert("a", 2).await.unwrap();
        network.insert("c", 3).await.unwrap();

        network.isolated.lock().clear();
        network.sleep(5_000).await;

        for site in NAMES {
            assert_eq!(network.site(site).principal().as_deref(), Some("b"));
            assert_eq!(network.set(site), [1, 3].into());
        }
        assert_eq!(
            network.site("a").report().sites[0].lost_changes,
            ["set was created or changed"]
        );
    });
}

#[test]
fn changes_of_the_new_principal_are_not_reported_as_lost() {
    with_sites(1, |network| async move {
        network.start_workers();
        network.insert("a", 1).await.unwrap();
        network.isolated.lock().insert("a");
        Box::pin(network.site("c").force_promote("b")).await.unwrap();
        network.insert("b", 2).await.unwrap();

        network.isolated.lock().clear();
        network.sleep(5_000).await;

        assert_eq!(network.set("a"), [1, 2].into());
        assert_eq!(network.site("a").report().sites[0].lost_changes, Vec::<String>::new());
    });
}

#[test]
fn new_principal_receives_a_placement_that_it_has_missed() {
    with_sites(1, |network| async move {
        network.start_workers();
        let (registry, owner) = (network.registry("c"), OwnerId("o".to_owned()));
        let request = CreateBucket::new("data".parse().unwrap(), owner, Level::Strong);
        let bucket = registry.create_bucket(request).await.unwrap();
        network.sleep(3_000).await;
        network.isolated.lock().insert("b");
        let next_term = |settings: &mut BucketSettings| {
            settings.placement.as_mut().unwrap().term += 1;
            Ok(())
        };
        Box::pin(registry.change_settings_fenced(&bucket, next_term)).await.unwrap();
        Box::pin(network.site("b").force_promote("b")).await.unwrap();

        network.isolated.lock().clear();
        network.sleep(5_000).await;

        let report = network.site("c").report();
        assert_eq!(report.principal.as_deref(), Some("b"));
        assert!(report.sites.iter().all(|site| site.unapplied.is_empty()), "{report:?}");
        for site in NAMES {
            let bucket = network.registry(site).bucket("data").unwrap();
            assert_eq!(bucket.settings.placement.as_ref().unwrap().term, 3, "{site}");
        }
    });
}

/// Returns the site key that `site` uses.
fn site_key(network: &Network, site: &str) -> serde_json::Value {
    serde_json::to_value(&*network.site(site).list().unwrap()).unwrap()["key"].clone()
}

#[test]
fn removal_replaces_the_site_key_at_a_site_that_was_down() {
    with_sites(1, |network| async move {
        network.start_workers();
        let exposed = site_key(&network, "c");
        network.isolated.lock().extend(["b", "c"]);
        Box::pin(network.site("a").remove("c", Removal::Safe)).await.unwrap();

        network.isolated.lock().clear();
        network.sleep(5_000).await;

        network.insert("b", 1).await.unwrap();
        assert_ne!(site_key(&network, "b"), exposed);
        assert!(!network.site("c").is_active());
    });
}

#[test]
fn new_site_key_reaches_a_site_with_a_dead_endpoint() {
    for dead in ["http://refusing", "http://silent"] {
        with_sites(1, |network| async move {
            let (exposed, mut address) = (site_key(&network, "c"), address("b"));
            address.endpoints.push(dead.to_owned());
            Box::pin(network.site("a").update(address)).await.unwrap();
            network.start_workers();
            network.sleep(8_000).await;

            Box::pin(network.site("a").remove("c", Removal::Safe)).await.unwrap();
            network.sleep(10_000).await;

            assert_ne!(site_key(&network, "b"), exposed, "{dead}");
            network.insert("b", 1).await.unwrap();
        });
    }
}

#[test]
fn sites_reconnect_after_both_have_replaced_the_site_key() {
    with_sites(1, |network| async move {
        network.start_workers();
        network.isolated.lock().extend(["b", "c"]);
        Box::pin(network.site("b").force_promote("b")).await.unwrap();
        for site in ["a", "b"] {
            network.site(site).remove("c", Removal::Safe).await.unwrap();
        }

        network.isolated.lock().remove("b");
        network.sleep(5_000).await;

        network.insert("a", 1).await.unwrap();
        assert_eq!(network.set("b"), [1].into());
    });
}

#[test]
fn loser_of_two_promotions_for_one_term_reports_its_lost_change() {
    with_sites(1, |network| async move {
        network.start_workers();
        network.isolated.lock().extend(["b", "c"]);
        for site in ["b", "c"] {
            Box::pin(network.site(site).force_promote(site)).await.unwrap();
        }
        network.insert("b", 1).await.unwrap();

        network.isolated.lock().clear();
        network.sleep(5_000).await;

        assert_eq!(
            network.site("b").report().sites[1].lost_changes,
            ["set was created or changed"]
        );
    });
}
