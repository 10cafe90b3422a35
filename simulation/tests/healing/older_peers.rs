//! Tests of the refusal of peers that are older than the previous release. A node plays such a peer by
//! announcing the revision of version 0.3.0.

use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::membership::{Identity, facts};
use quorate_node::Node;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_topology::{DangerPolicy, StageRequest, StagedChange};

use super::{KEYS, id, with_cluster};

const OLDER: u32 = 12;
const STEP: &str = "stop all nodes, upgrade them all, then start them";

fn announce(node: &Node, revision: u32) {
    node.membership.gossip().publish(facts::REVISION, revision.to_string());
}

#[test]
fn older_member_is_refused_until_it_is_upgraded() {
    with_cluster(3, None, async |harness| {
        let responds =
            async |from, to| harness.node(from).coordinator.hint_stats_of(id(to)).await.is_some();
        announce(&harness.node(3), OLDER);
        harness.sleep(5).await;

        assert!(!harness.node(1).coordinator.is_live(id(3)));
        assert!(!responds(1, 3).await && !responds(3, 1).await);
        assert_eq!(harness.node(1).membership.gossip().refused()[0].node, id(3));
        assert!(harness.health_codes().await.contains(&"NODE_DOWN".to_owned()));
        harness.put(KEYS).await;
        harness.assert_readable(KEYS).await;

        harness.start(3).await;
        harness.sleep(5).await;

        assert!(harness.node(1).coordinator.is_live(id(3)));
        assert!(responds(1, 3).await && responds(3, 1).await);
    });
}

#[test]
fn older_node_is_neither_staged_nor_committed() {
    with_cluster(3, None, async |harness| {
        let set_revision = async |revision| {
            announce(&harness.node(4), revision);
            harness.sleep(5).await;
        };
        let topology = harness.node(1).topology.clone();
        let request = StageRequest { wishes: vec![StagedChange::Add { node: id(4).to_string() }] };
        harness.start(4).await;

        set_revision(OLDER).await;
        let refusal = topology.stage(&request).await.unwrap_err().to_string();
        assert!(refusal.contains(STEP), "{refusal}");

        set_revision(facts::CURRENT_REVISION).await;
        topology.stage(&request).await.unwrap();
        set_revision(OLDER).await;
        let refusal = topology.commit(DangerPolicy::Accepted).await.unwrap_err().to_string();
        assert!(refusal.contains(STEP), "{refusal}");

        set_revision(facts::CURRENT_REVISION).await;
        topology.commit(DangerPolicy::Refused).await.unwrap();
    });
}

#[test]
fn node_of_the_previous_release_cannot_join_once_new_formats_have_started() {
    with_cluster(3, None, async |harness| {
        let topology = harness.node(1).topology.clone();
        let request = StageRequest { wishes: vec![StagedChange::Add { node: id(4).to_string() }] };
        harness.start(4).await;
        harness.sleep(5).await;
        topology.stage(&request).await.unwrap();

        (1..=3).for_each(|it| announce(&harness.node(it), facts::CURRENT_REVISION + 1));
        harness.sleep(5).await;

        let refusal = topology.commit(DangerPolicy::Accepted).await.unwrap_err().to_string();
        assert!(refusal.contains("cannot read this cluster's data"), "{refusal}");
    });
}

#[test]
fn older_directory_opens_only_once_no_older_member_runs() {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ClusterOptions { nodes: 3, partitions: 8, ..ClusterOptions::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        let sleep = async || world.time().sleep(Duration::from_secs(20)).await;
        cluster.founders().iter().for_each(|node| cluster.start(*node));
        cluster.init().await.unwrap();
        for node in (1..=3).map(|it| cluster.node(id(it)).unwrap()) {
            let disk = Arc::clone(&node.environment().disk);
            Identity { format: 1, ..node.membership.identity() }.save(&disk).unwrap();
            announce(&node, OLDER);
        }
        sleep().await;

        // The second start would succeed if the first one had changed the directory's format.
        for attempts in 1..=2 {
            cluster.start(id(1));
            sleep().await;
            let failures = cluster.failures();
            assert!(cluster.node(id(1)).is_none() && failures.len() == attempts, "{failures:?}");
            assert!(failures.iter().all(|it| it.contains(STEP)), "{failures:?}");
        }

        // Node 3 stays down, and the others remember its revision.
        (1..=3).for_each(|it| cluster.crash(id(it)));
        (1..=2).for_each(|it| cluster.start(id(it)));
        sleep().await;

        let node = cluster.node(id(1)).unwrap();
        let stored = Identity::peek(&node.environment().disk).unwrap().unwrap();
        assert_eq!(u32::from(stored.format), facts::PREVIOUS_REVISION);
        assert_eq!(node.coordinator.member_below(facts::PREVIOUS_REVISION).unwrap(), None);
        assert!(node.coordinator.hint_stats_of(id(2)).await.is_some());
        drop(node);
        world.shut_down();
        cluster.clear();
    }))
    .unwrap();
}
