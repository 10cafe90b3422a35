//! Object counts and data loss as `quorate status` and the admin API report them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join;

use crate::admin::{
    AdminError, BucketLoss, ClusterStatus, ErrorKind, Finding, HealthLevel, ListedObject,
    LossAction, LossReport, ObjectCounts, ObjectList, ObjectListQuery, ObjectPart, SkippedShard,
};
use crate::catalog::{ObjectAtRisk, WeakestPart};
use crate::directory::{BucketRecord, ShardId};
use crate::object_health::{ClusterObjects, Evidence, ListQuery, ShardTally, Tally};
use crate::replication::{Inventory, Level};
use crate::topology::Transfers;
use crate::types::counted;

use super::control::Control;
use super::findings::some_of;
use super::start::Node;
use super::status::urgency;

impl Node {
    /// The cluster's status as `quorate status` shows it.
    pub async fn status(&self, default_level: Level) -> ClusterStatus {
        let (proof, ()) = join(self.proof(), self.survey_replicas()).await;
        let (proof, objects) = proof.unzip();
        let mut status = self.cluster_status(default_level, proof.as_ref());
        if let Some(objects) = objects {
            self.add_object_health(&mut status, &objects);
        }
        status
    }

    /// Gathers the object counts, and marks the partitions of `inventory` in which objects lack bytes. Anti-entropy
    /// cannot see a fragment that no replica is assigned to, nor an extent whose every row was lost.
    pub(super) async fn check_objects(&self, inventory: &mut Inventory) -> ClusterObjects {
        let is_missing = inventory.partitions.iter().any(|partition| partition.rows_missing > 0);
        let evidence = if is_missing { Evidence::BytesMissing } else { Evidence::None };
        let objects = self.object_monitor.gather(evidence).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "object health could not be gathered");
            ClusterObjects { tally: Tally::unknown(), ..ClusterObjects::default() }
        });
        for partition in &mut inventory.partitions {
            if objects.tally.incomplete_partitions.contains(&partition.partition) {
                partition.rows_missing = partition.rows_missing.max(1);
            }
        }
        objects
    }

    /// Adds the counts and their findings to a status.
    pub(super) fn add_object_health(&self, status: &mut ClusterStatus, objects: &ClusterObjects) {
        let counts = counts_of(&objects.tally);
        status.objects = Some(counts);
        let health = &mut status.health;
        let states = [(counts.lost, "lost"), (counts.unreadable, "unreadable")];
        for (count, state) in states.into_iter().chain([(counts.degraded, "degraded")]) {
            if count > 0 {
                health.summary.push_str(&format!(" · {} {state}", objects_text(count, counts)));
            }
        }
        // Lost data comes first among the critical findings: starting nodes does not bring it back.
        health.findings.splice(0..0, data_lost(&self.loss_report(objects)));
        health.findings.extend(self.object_findings(&objects.tally, counts));
        health.findings.sort_by_key(urgency);
        if let Some(worst) = health.findings.first() {
            health.level = worst.level;
            status.next = Some(worst.next.clone());
        }
    }

    fn object_findings(&self, tally: &Tally, counts: ObjectCounts) -> Vec<Finding> {
        let buckets = |has: fn(&ShardTally) -> bool| {
            let shards = tally.shards.iter().filter(|(_, shard)| has(shard));
            let buckets = shards.filter_map(|(shard, _)| self.directory.bucket_by_id(shard.bucket));
            let names: BTreeSet<String> = buckets.map(|bucket| bucket.name.to_string()).collect();
            some_of(&names.into_iter().collect::<Vec<_>>())
        };
        let mut findings = Vec::new();
        let mut add = |code: &str, level, summary: String, next: &str| {
            findings.push(Finding { code: code.to_owned(), level, summary, next: next.to_owned() });
        };
        if counts.lost > 0 {
            let (objects, names) = (objects_text(counts.lost, counts), buckets(|it| it.lost > 0));
            let summary =
                format!("too few replicas or fragments remain to read {objects} in {names}");
            let next = "run quorate object list --lost, then upload each object again or delete it";
            add("OBJECTS_LOST", HealthLevel::Critical, summary, next);
        }
        let offline = tally.shards.values().filter(|shard| shard.is_offline).count() as u64;
        if counts.unreadable > 0 || offline > 0 {
            let mut affected = Vec::new();
            affected
                .extend((counts.unreadable > 0).then(|| objects_text(counts.unreadable, counts)));
            let shards = || format!("all keys of {}", counted(offline, "index shard"));
            affected.extend((offline > 0).then(shards));
            let names = buckets(|it| it.unreadable > 0 || it.is_offline);
            let summary = format!(
                "{} in {names} cannot be read because nodes or disks are down",
                affected.join(" and ")
            );
            let next = "bring back the nodes and disks that are down; quorate object list --unreadable \
                        names the objects";
            add("OBJECTS_UNREADABLE", HealthLevel::Critical, summary, next);
        }
        if counts.degraded > 0 {
            let objects = objects_text(counts.degraded, counts);
            let summary = format!("{objects} can be read but with reduced redundancy");
            let next = "bring back any node or disk that is down, and let repair finish; quorate object \
                        list --degraded names the objects";
            add("OBJECTS_DEGRADED", HealthLevel::Warn, summary, next);
        }
        findings
    }

    fn loss_report(&self, objects: &ClusterObjects) -> LossReport {
        let layout = self.membership.holder().current();
        let mut by_name: BTreeMap<String, BucketLoss> = BTreeMap::new();
        let mut update = |shard: ShardId, change: &dyn Fn(&mut BucketLoss, &BucketRecord)| {
            let Some(bucket) = self.directory.bucket_by_id(shard.bucket) else { return };
            let (name, shards) = (bucket.name.to_string(), bucket.index_shards.max(1));
            let new =
                BucketLoss { bucket: name.clone(), shards, acknowledged: true, ..<_>::default() };
            change(by_name.entry(name).or_insert(new), &bucket);
        };
        for (shard, detected) in objects.losses.unacknowledged() {
            update(shard, &|loss, bucket| {
                let routing = ShardId::all_of(bucket).find(|(id, _)| *id == shard);
                let partition = layout.as_ref().zip(routing);
                let partition =
                    partition.map(|(layout, (_, routing))| layout.partition_of(&routing));
                loss.partitions.extend(partition.map(|partition| partition.as_u32()));
                loss.partitions.sort_unstable();
                loss.partitions.dedup();
                loss.lost_shards = loss.lost_shards.saturating_add(1);
                loss.detected_unix_ms = loss.detected_unix_ms.max(Some(detected.millis()));
                loss.acknowledged = false;
            });
        }
        for (shard, tally) in objects.tally.shards.iter().filter(|(_, tally)| tally.lost > 0) {
            update(*shard, &|loss, _| {
                loss.lost_objects = loss.lost_objects.saturating_add(tally.lost);
                loss.acknowledged &= tally.lost <= objects.losses.acknowledged_objects(*shard);
            });
        }
        LossReport { buckets: by_name.into_values().collect(), complete: !objects.tally.is_partial }
    }
}

fn counts_of(tally: &Tally) -> ObjectCounts {
    ObjectCounts {
        examined: tally.examined,
        degraded: tally.degraded,
        unreadable: tally.unreadable(),
        lost: tally.lost(),
        complete: !tally.is_partial,
    }
}

/// A number of objects, marked as a lower bound if the scan is incomplete.
fn objects_text(count: u64, counts: ObjectCounts) -> String {
    format!("{}{}", if counts.complete { "" } else { "at least " }, counted(count, "object"))
}

/// The finding for losses that the operator has not acknowledged.
fn data_lost(report: &LossReport) -> Option<Finding> {
    let pending: Vec<&BucketLoss> = report.buckets.iter().filter(|it| !it.acknowledged).collect();
    if pending.is_empty() {
        return None;
    }
    let partitions: BTreeSet<u32> = pending.iter().flat_map(|it| &it.partitions).copied().collect();
    let partitions: Vec<String> = partitions.iter().map(u32::to_string).collect();
    let objects: u64 = pending.iter().map(|loss| loss.lost_objects).sum();
    let mut causes = Vec::new();
    if !partitions.is_empty() {
        causes.push(format!(
            "{} ({}) lost all replicas, so the keys that were stored there answer 404",
            counted(partitions.len() as u64, "partition"),
            some_of(&partitions)
        ));
    }
    if objects > 0 {
        causes.push(format!("the bytes of {} are lost", counted(objects, "object")));
    }
    let names: Vec<String> = pending.iter().map(|loss| loss.bucket.clone()).collect();
    Some(Finding {
        code: "DATA_LOST".to_owned(),
        level: HealthLevel::Critical,
        summary: format!("{}; affected buckets: {}", causes.join(", and "), some_of(&names)),
        next: "run quorate loss list, restore those buckets from a backup, then run quorate loss \
               acknowledge"
            .to_owned(),
    })
}

fn listed((bucket, object): (String, ObjectAtRisk)) -> ListedObject {
    let ObjectAtRisk { key, version, size, health } = object;
    ListedObject {
        bucket,
        key,
        version_id: version.map(|version| version.to_string()),
        size,
        state: health.availability,
        part: match health.part {
            WeakestPart::Metadata => ObjectPart::Metadata,
            WeakestPart::Replicas => ObjectPart::Replicas,
            WeakestPart::Fragments => ObjectPart::Fragments,
        },
        available: health.available,
        wanted: health.wanted,
    }
}

impl Control {
    /// Whether the cluster serves clients, for probes without credentials.
    pub(super) async fn is_cluster_served(&self) -> bool {
        // Anti-entropy raises only warnings, so its inventory is not gathered.
        let mut status = self.node.cluster_status(self.default_level, None);
        if let Ok(objects) = self.node.object_monitor.gather_cached().await {
            self.node.add_object_health(&mut status, &objects);
        }
        status.is_served()
    }

    pub(super) async fn list_objects_at_risk(
        &self,
        query: ObjectListQuery,
    ) -> Result<ObjectList, AdminError> {
        self.layout_in_force()?;
        let cursor = query.cursor.as_deref().map(str::parse).transpose();
        let cursor = cursor.map_err(|error| self.failure(ErrorKind::Invalid, &error))?;
        let buckets: Vec<Arc<BucketRecord>> = match &query.bucket {
            Some(name) => vec![self.bucket_record(name)?],
            None => self.node.directory.buckets(),
        };
        let query =
            ListQuery { buckets, at_least: query.state, cursor: cursor.unwrap_or_default() };
        let page = self.node.object_monitor.list(query).await;
        let skipped = page.skipped.into_iter().map(|(bucket, shard, error)| SkippedShard {
            bucket,
            shard,
            reason: self.node.catalog.with_names(&error.to_string()),
        });
        Ok(ObjectList {
            objects: page.objects.into_iter().map(listed).collect(),
            examined: page.examined,
            unreadable_omitted: page.unreadable_omitted,
            skipped: skipped.collect(),
            next: page.next.map(|cursor| cursor.to_string()),
        })
    }

    pub(super) async fn handle_losses(&self, action: LossAction) -> Result<LossReport, AdminError> {
        self.layout_in_force()?;
        let monitor = &self.node.object_monitor;
        let failed = |error| self.failure(ErrorKind::Unavailable, &error);
        let objects = monitor.gather(Evidence::None).await.map_err(failed)?;
        let mut report = self.node.loss_report(&objects);
        if action == LossAction::Acknowledge {
            monitor.acknowledge(&objects).await.map_err(failed)?;
            report.buckets.iter_mut().for_each(|loss| loss.acknowledged = true);
        }
        Ok(report)
    }

    /// Withdraws "safe to power off" while data is at risk: a removed node's disks may hold its last bytes.
    pub(super) async fn hold_removed_nodes(&self, transfers: &mut Transfers) {
        if !transfers.nodes.iter().any(|node| node.transfer.safe_to_power_off) {
            return;
        }
        let status = self.node.status(self.default_level).await;
        let Some(finding) = status.data_at_risk() else { return };
        for node in transfers.nodes.iter_mut().filter(|node| node.transfer.safe_to_power_off) {
            node.transfer.safe_to_power_off = false;
            node.transfer.keep_disks = Some(finding.summary.clone());
        }
    }
}
