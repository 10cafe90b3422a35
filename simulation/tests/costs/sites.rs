//! The cost of being one of several sites.

use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_node::config::Config;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::Deployment;
use quorate_simulation::world::{WorldOptions, simulate};

use super::{cost_of, options};

const SECOND: Duration = Duration::from_secs(1);

/// Runs `test` on two clusters that are not sites yet.
fn with_clusters<T>(test: impl AsyncFnOnce(&Deployment) -> T) -> T {
    simulate(Box::pin(async {
        let (clusters, config) = ([("east", options()), ("west", options())], Config::default());
        let start = Deployment::start(Seed(1), &clusters, (&config, WorldOptions::default()));
        let deployment = Box::pin(start).await.unwrap();
        let result = Box::pin(test(&deployment)).await;
        assert_eq!(deployment.shut_down(), Vec::<String>::new());
        result
    }))
    .unwrap()
}

/// Returns the messages within both sites while a restarted node makes its first `calls` at once.
async fn first_contact(deployment: &Deployment, calls: usize) -> u64 {
    let Deployment { internet, time, clusters, .. } = deployment;
    Box::pin(deployment.join(2)).await.unwrap();
    for host in clusters[1].hosts() {
        let services = internet.services(&host).unwrap();
        services.node().sites().add_route("ping", |_, _, (): ()| async { Ok(()) });
    }
    clusters[0].kill();
    internet.block_path("east", "/.quorate/site/v1/mark");
    clusters[0].start();
    time.sleep(5 * SECOND).await;
    internet.heal();

    let node = &clusters[0].node().unwrap();
    let ping = async || anyhow::Ok(node.sites().call::<(), ()>("west", "ping", &(), SECOND).await?);
    let pings =
        (0..calls).map(|_| async { deployment.eventually(5 * SECOND, &ping).await.unwrap() });
    let costs = cost_of(join(join_all(pings), time.sleep(5 * SECOND))).await;
    assert_eq!(node.registry().unready(), None);
    costs.total.messages
}

#[test]
fn concurrent_calls_after_a_restart_share_one_exchange_of_marks() {
    let [one, many] =
        [1, 100].map(|calls| with_clusters(async |it| first_contact(it, calls).await));

    assert!(many < one * 3 / 2, "the messages grow from {one} to {many}");
}

#[test]
fn idle_sites_do_not_visit_all_buckets() {
    with_clusters(async |deployment| {
        let count = || deployment.clusters[0].cluster.coverage().passed()["all buckets are listed"];
        let idle_listings = async || {
            deployment.time.sleep(10 * SECOND).await;
            let before = count();
            deployment.time.sleep(30 * SECOND).await;
            count() - before
        };

        let alone = idle_listings().await;
        Box::pin(deployment.join(2)).await.unwrap();
        let joined = idle_listings().await;

        assert!(joined < alone + 20, "the listings grow from {alone} to {joined}");
    });
}
