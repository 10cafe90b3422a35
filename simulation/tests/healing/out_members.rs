//! Tests of how a member that is out affects feature gates and erasure codes.

use quorate_cluster::membership::facts;
use quorate_topology::StagedChange;

use super::{id, with_cluster};

#[test]
fn new_node_learns_the_revision_of_an_out_member_that_it_never_saw() {
    with_cluster(4, None, async |harness| {
        let revision = facts::CURRENT_REVISION - 1;
        harness.node(4).membership.gossip().publish(facts::REVISION, revision.to_string());
        harness.sleep(20).await;
        harness.lose(4).await;
        // Simulated gossip forgets a dead node only if all other nodes stop.
        (1..=3).for_each(|it| harness.cluster.crash(id(it)));
        harness.sleep(10).await;
        (1..=3).for_each(|it| harness.cluster.start(id(it)));
        harness.sleep(30).await;

        harness.start(5).await;
        harness.sleep(5).await;
        harness.change(vec![StagedChange::Add { node: id(5).to_string() }]).await;

        let node = harness.node(5);
        assert!(node.membership.gossip().peers().iter().all(|peer| peer.node != id(4)));
        assert_eq!(node.coordinator.member_below(revision).unwrap(), None);
        assert!(node.coordinator.member_below(revision + 1).unwrap().is_some());
    });
}
