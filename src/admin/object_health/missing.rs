//! The examination of the objects whose data a running node lacks, for example after a reboot.
//!
//! Each node sends the objects at the head of its fetch queue to the leaders of their shards, so an
//! object counts once however many nodes lack it. The names only direct the examination, which
//! probes all replicas again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;

use quorate_base::env::{Monotonic, log};
use quorate_base::ring::ScanRange;
use quorate_base::types::NodeId;
use quorate_blob::ObjectName;
use quorate_catalog::{Assignment, InspectedPage, WeakestPart};
use quorate_cluster::tables::ReplicaSet;
use quorate_registry::bucket_of;

use super::monitor::ObjectMonitor;

/// The number of queued extents up to which a node reports their objects. A node with a longer
/// queue also counts as impaired.
pub(super) const REPORTED_MAX: usize = 256;

/// The time after which a report is dropped. A node repeats its report while it lacks data.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);

/// The latest report of each node, with its time of arrival.
#[derive(Default)]
pub(super) struct MissingReports(BTreeMap<NodeId, (Monotonic, Vec<ObjectName>)>);

impl MissingReports {
    pub(super) fn insert(&mut self, node: NodeId, mut objects: Vec<ObjectName>, now: Monotonic) {
        // A report combines the fetch queue, the corrupt rows and two passes over the sloppy writes.
        objects.truncate(4 * REPORTED_MAX);
        self.0.insert(node, (now, objects));
    }

    /// Returns the objects in the reports that have not expired.
    pub(super) fn objects(&mut self, now: Monotonic) -> BTreeSet<ObjectName> {
        self.0.retain(|_, (at, _)| now.since(*at) < REPORT_LIFETIME);
        self.0.values().flat_map(|(_, objects)| objects).cloned().collect()
    }
}

/// The reported objects whose data is incomplete.
#[derive(Default)]
pub(super) struct MissingObjects {
    pub(super) by_scan_range: BTreeMap<ScanRange, InspectedPage>,
    /// Whether some reported objects or versions were not examined.
    pub(super) is_partial: bool,
}

impl ObjectMonitor {
    /// Sends each of `objects` to the leader of its shard.
    pub(super) async fn report_missing(
        &self,
        assignment: &Assignment,
        objects: BTreeSet<ObjectName>,
    ) {
        let (layout, me) = (assignment.layout(), self.local_node());
        let mut by_leader: BTreeMap<NodeId, Vec<ObjectName>> = BTreeMap::new();
        for object in objects {
            let nodes =
                ReplicaSet::of(layout, layout.partition_of_key(&object.routing, &object.sort));
            if let Some(leader) = nodes.all().iter().find(|it| !assignment.down().contains(*it)) {
                by_leader.entry(*leader).or_default().push(object);
            }
        }
        if let Some(own) = by_leader.remove(&me) {
            self.missing.lock().insert(me, own, self.clock().monotonic());
        }
        join_all(by_leader.into_iter().map(|(to, objects)| self.send_missing(to, objects))).await;
    }

    /// Examines those of `objects` that belong to the shards that this node leads.
    pub(super) async fn examine_missing(
        &self,
        assignment: &Assignment,
        objects: BTreeSet<ObjectName>,
    ) -> MissingObjects {
        let (mut missing, mut seen) = (MissingObjects::default(), BTreeSet::new());
        for object in objects {
            let scan_range = assignment.layout().scan_range_of_key(&object.routing, &object.sort);
            let id = bucket_of(&object.routing).filter(|_| assignment.leads(scan_range.partition));
            let Some(bucket) = id.and_then(|id| self.catalog.registry().bucket_by_id(id)) else {
                continue;
            };
            let mut page = match self.catalog.inspect_object(&bucket, &scan_range, &object).await {
                Ok(page) => page,
                Err(error) => {
                    log::debug!(bucket = %bucket.name, %error, "failed to examine an object");
                    missing.is_partial = true;
                    continue;
                }
            };
            // The key ranges of packs overlap.
            page.at_risk.retain(|it| {
                let version = it.version.as_ref().map(ToString::to_string);
                it.health.part != WeakestPart::Metadata
                    && seen.insert((bucket.id, it.key.clone(), version))
            });
            missing.is_partial |= page.next.is_some();
            let found = missing.by_scan_range.entry(scan_range).or_default();
            found.at_risk.append(&mut page.at_risk);
            found.incomplete_partitions.append(&mut page.incomplete_partitions);
        }
        missing
    }
}
