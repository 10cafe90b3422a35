//! A check that repair never reports a replica as in sync while its machine is down.

use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::tables::OperatorCommand;

use super::State;
use crate::cluster::Cluster;
use crate::entropy::Seed;
use crate::faults::pick;
use crate::scenario::Plan;

/// Takes one machine down and checks that none of its partitions is verified as fully in sync.
pub(super) async fn check_down_replica_is_not_verified(
    cluster: &Arc<Cluster>,
    state: &State,
    seed: Seed,
    plan: &Plan,
) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let down_node = pick(seed.of("proofs"), &cluster.members());
    if cluster.members().len() == 1 {
        return Ok(());
    }
    cluster.crash(down_node);
    // Waits until repair rounds in progress have ended and peers have detected the failure.
    time.sleep(Duration::from_secs(20)).await;
    let others: Vec<_> = cluster.members().into_iter().filter(|node| *node != down_node).collect();
    let nodes = cluster.these_up(&others, Duration::from_secs(5)).await?;
    let Some(node) = nodes.first() else { return Ok(()) };
    let since = node.coordinator.context().now();
    node.repair.inventory(OperatorCommand::Start { partition: None, since }).await?;
    time.sleep(Duration::from_secs(3 * plan.interval_seconds + 10)).await;
    let layout = node.coordinator.layout()?;
    let inventory = node.repair.inventory(OperatorCommand::Tell).await?;
    for partition in &inventory.partitions {
        let list = layout.preference_list(partition.partition);
        let is_replica = list.owners(usize::from(plan.copies)).contains(&down_node);
        if is_replica && partition.fully_proven_at.is_some_and(|at| at > since) {
            let number = partition.partition.as_u32();
            state.record_violation(format!(
                "I3: partition {number} was verified as fully in sync while a replica was down"
            ));
        }
    }
    cluster.start(down_node);
    cluster.all_up(Duration::from_secs(30)).await.map(drop)
}
