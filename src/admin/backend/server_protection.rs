//! The number of disks whose loss all data on servers survives, and the data that still lacks
//! that protection (I21).

use quorate_base::consensus::majority;
use quorate_base::ring::Layout;
use quorate_base::types::counted;
use quorate_maintenance::Maintenance;

use quorate_registry::BucketRecord;

use super::health::codes::HealthCode;
use super::{DEFAULT_REPLICATION_FACTOR, LocalNode};
use crate::admin_api::{Finding, ServerProtection};

/// Returns whether every acknowledged row of `bucket` can be read from `replicas` without `disks`.
fn survives(layout: &Layout, bucket: &BucketRecord, replicas: usize, disks: usize) -> bool {
    let level = bucket.level.widened(bucket.n.into(), replicas);
    usize::from(bucket.n) >= DEFAULT_REPLICATION_FACTOR
        && level.writes(replicas) > disks
        && level.reads_in(layout, replicas) + disks <= replicas
}

impl dyn LocalNode {
    /// Returns the promise of servers with an erasure code, or `None` for any other cluster.
    pub(super) fn server_protection(&self, layout: &Layout) -> Option<ServerProtection> {
        let disks = Some(self.catalog.promised_disks())
            .filter(|disks| *disks > 0 && self.catalog.do_all_writes_protect())?;
        let replicas = usize::from(layout.server_replicas()?).max(2 * disks + 1);
        let replicas = replicas.min(layout.target().slots());
        let disks = disks.min(replicas - layout.target().read_quorum(replicas));
        let buckets = self.buckets_with_too_few(layout, &|bucket, replicas| {
            !survives(layout, bucket, replicas, disks)
        });
        let voters = layout.voters();
        Some(ServerProtection {
            disks: disks as u32,
            weaker_objects: self.catalog.reencoding().underprotected_objects(),
            weaker_buckets: buckets.len() as u64,
            weaker_classes: self
                .catalog
                .reencoding()
                .weaker_classes(disks)
                .iter()
                .map(ToString::to_string)
                .collect(),
            is_registry_weaker: majority(voters.nodes.len()) <= disks
                || !voters.shift.before.is_empty(),
        })
    }

    pub(super) fn underprotected_finding(&self) -> Option<Finding> {
        let objects =
            self.catalog.reencoding().underprotected_objects().filter(|objects| *objects > 0)?;
        let disks = counted(self.catalog.promised_disks() as u64, "disk");
        Some(HealthCode::ObjectsUnderprotected.finding(
            format!("{} would not survive the loss of {disks} yet", counted(objects, "object")),
            "keep all disks running until they are rewritten; 'quorate transfers' shows the progress",
        ))
    }
}
