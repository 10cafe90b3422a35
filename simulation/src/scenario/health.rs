//! The health property (I11) for a cluster that has healed: its status must not be critical.
//!
//! Scenarios run this check after they have read every acknowledged object. `tests/health.rs`
//! covers faults that do not heal: it checks that the status is critical if reads fail, and that
//! the status raises no false alarm.

use std::time::Duration;

use anyhow::bail;
use quorate_admin::admin_api::HealthLevel;
use quorate_cluster::tables::Level;

use crate::cluster::Cluster;

/// The time in which gossip and the background scans must reflect the healed cluster.
const SETTLE_TIME: Duration = Duration::from_secs(60);

/// Waits until no member reports a critical status.
///
/// # Errors
/// Returns an error if a member still reports a critical status after [`SETTLE_TIME`].
pub async fn is_not_critical(cluster: &Cluster) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let deadline = time.elapsed() + SETTLE_TIME;
    for node in cluster.all_up(SETTLE_TIME).await? {
        loop {
            let health = node.status(Level::Strong).await.health;
            if health.level != HealthLevel::Critical {
                break;
            }
            if time.elapsed() >= deadline {
                bail!(
                    "I11: every object is readable, but status is critical: {:?}",
                    health.findings
                );
            }
            time.sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
}
