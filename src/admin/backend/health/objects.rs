//! Health findings about degraded, unreadable and lost objects, and about unreadable key-value entries.

use std::collections::{BTreeMap, BTreeSet};

use std::time::Duration;

use futures_util::future::join;

use quorate_macros::boxed;

use crate::admin_api::{
    BucketLoss, ClusterStatus, Finding, LossReport, ObjectCounts, PossibleLoss,
};
use crate::backend::LocalNode;
use crate::backend::status::urgency;
use crate::object_health::{ClusterObjects, Evidence, ShardTally, Tally};
use quorate_base::env::{deadline_in, log, timeout_at};
use quorate_base::ring::Partition;
use quorate_base::types::{NodeId, SortSmall, counted};
use quorate_blob::Availability;
use quorate_catalog::PartHealth;
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{Inventory, Level};
use quorate_registry::{BucketRecord, ShardId};

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

/// The time for which a node with a hung disk waits for the state of repair.
const HUNG_TIMEOUT: Duration = Duration::from_secs(3);

const RETURN_ADVICE: &str = "bring back the nodes and disks that are down; 'quorate object list \
     --unreadable' lists the objects, which you must restore or delete if a disk is gone";
const FORMER_DISK_ADVICE: &str = "keep the former disk, which 'quorate salvage' may still read; upload \
     again or delete the objects in 'quorate object list --unreadable'";

/// The reason why objects are unreadable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outage {
    Down,
    /// Nothing is down, apart from a disk that the operator has given up.
    FormerDisk,
}

impl Outage {
    fn of(status: &ClusterStatus, tally: &Tally) -> Self {
        let has = |code: HealthCode| status.health.findings.iter().any(|it| it.code == code.name());
        let faults = [
            HealthCode::DiskFailed,
            HealthCode::DiskMissing,
            HealthCode::DiskHung,
            HealthCode::DiskStopped,
            HealthCode::DiskUnused,
            HealthCode::Rebuilding,
        ];
        let is_down = faults.into_iter().any(has)
            || tally.shards.values().any(|shard| shard.is_offline)
            || status.nodes.iter().any(|node| node.liveness == Liveness::Down);
        // A healthy disk that is being drained causes no damage.
        let is_given_up = has(HealthCode::DiskRetiring) && has(HealthCode::DataDamaged);
        if is_given_up && !is_down { Self::FormerDisk } else { Self::Down }
    }
}

impl dyn LocalNode {
    /// Returns the cluster status that `quorate status` shows.
    #[boxed]
    pub async fn status(&self, default_level: Level) -> ClusterStatus {
        let clock = &*self.clock;
        let gather = Box::pin(join(self.repair_health(), self.survey_replicas()));
        let gathered = match self.hang_reason() {
            None => Some(gather.await),
            // The state of repair is read from the disk, but the status must still report the hang.
            Some(_) => timeout_at(clock, deadline_in(clock, HUNG_TIMEOUT), gather).await,
        };
        let repair_health = gathered.and_then(|(repair_health, ())| repair_health);
        let (repair_health, objects) = repair_health.unzip();
        let mut status = self.cluster_status(default_level, repair_health.as_ref());
        if let Some(objects) = objects {
            self.add_object_health(&mut status, &objects);
        }
        self.name_unavailable_buckets(&mut status);
        status
    }

    /// Adds the buckets whose reads fail to the finding about partitions without a quorum.
    fn name_unavailable_buckets(&self, status: &mut ClusterStatus) {
        let is_about_quorums =
            |it: &&mut Finding| HealthCode::of(it) == Some(HealthCode::PartitionUnavailable);
        let finding = status.health.findings.iter_mut().find(is_about_quorums);
        let Some((finding, layout)) = finding.zip(self.membership.holder().current()) else {
            return;
        };
        let (unavailable, uncounted) =
            (&status.without_quorum.all.partitions, self.topology.uncounted(&layout));
        let lacks_quorum = |bucket: &BucketRecord, partition: Partition| {
            let counts = |node: NodeId| {
                self.coordinator.is_live(node)
                    && uncounted.get(&node).is_none_or(|it| !it.contains(&partition))
            };
            let fails = |level| {
                PartHealth::of_rows(&layout, partition, (bucket.n, level), &counts).is_ok_and(
                    |it| it.available == 0 || it.availability == Availability::Unreadable,
                )
            };
            unavailable.contains(&partition.as_u32())
                && (fails(bucket.level) || fails(bucket.settings.kv.default_level(bucket.level)))
        };
        let mut names = Vec::new();
        for bucket in self.registry.buckets() {
            let mut partitions =
                ShardId::all_of(&bucket).flat_map(|(_, shard)| layout.partitions_of_shard(&shard));
            if partitions.any(|partition| lacks_quorum(&bucket, partition)) {
                names.push(bucket.name.to_string());
            }
        }
        if names.is_empty() {
            return;
        }
        finding.summary.push_str(&format!("; affected buckets: {}", abbreviated_list(&names)));
        // The scans count the keys that lack a quorum because nodes are down.
        if uncounted.values().flatten().any(|it| unavailable.contains(&it.as_u32())) {
            finding.summary.push_str(" (the number of their unreadable keys is unknown)");
        }
    }

    /// Returns the number of unreadable key-value entries of each bucket that has any.
    pub(crate) fn unreadable_entries(&self, tally: &Tally) -> BTreeMap<String, u64> {
        let mut by_name: BTreeMap<String, u64> = BTreeMap::new();
        for (shard, counts) in tally.shards.iter().filter(|(_, it)| it.unreadable_entries > 0) {
            let Some(bucket) = self.registry.bucket_by_id(shard.bucket) else { continue };
            let sum = by_name.entry(bucket.name.to_string()).or_default();
            *sum = sum.saturating_add(counts.unreadable_entries);
        }
        by_name
    }

    /// Gathers the object counts. Also marks each partition of `inventory` that contains objects
    /// with missing data, because anti-entropy misses two cases: a fragment without an assigned
    /// replica, and an extent whose rows were all lost.
    pub(crate) async fn check_objects(&self, inventory: &mut Inventory) -> ClusterObjects {
        // A replica that has restarted does not know what it missed until it is verified again.
        let is_missing = inventory
            .partitions
            .iter()
            .any(|it| it.rows_missing > 0 || (it.ever_proven && it.fully_proven_at.is_none()));
        let evidence = if is_missing { Evidence::BytesMissing } else { Evidence::None };
        let objects = self.object_monitor.gather(evidence).await.unwrap_or_else(|error| {
            log::warn!(%error, "failed to gather object health");
            ClusterObjects { tally: Tally::unknown(), ..ClusterObjects::default() }
        });
        for partition in &mut inventory.partitions {
            if objects.tally.incomplete_partitions.contains(&partition.partition) {
                partition.rows_missing = partition.rows_missing.max(1);
            }
        }
        objects
    }

    /// Adds the object counts and their findings to `status`.
    pub(crate) fn add_object_health(&self, status: &mut ClusterStatus, objects: &ClusterObjects) {
        let counts = counts_of(&objects.tally);
        status.objects = Some(counts);
        let cause = Outage::of(status, &objects.tally);
        let health = &mut status.health;
        let states = [(counts.lost, "lost"), (counts.unreadable, "unreadable")];
        for (count, state) in states.into_iter().chain([(counts.degraded, "degraded")]) {
            if count > 0 {
                health
                    .summary
                    .push_str(&format!(" · {} {state}", format_object_count(count, counts)));
            }
        }
        if let Some(entries) = format_entry_count(counts) {
            health.summary.push_str(&format!(" · {entries} unreadable"));
        }
        // Lost data comes first among the critical findings, because starting nodes does not
        // restore it.
        health.findings.splice(0..0, data_lost_finding(&self.loss_report(objects)));
        health.findings.extend(self.object_findings(&objects.tally, counts, cause));
        if cause == Outage::FormerDisk && counts.unreadable > 0 {
            let is_retiring =
                |it: &&mut Finding| HealthCode::of(it) == Some(HealthCode::DiskRetiring);
            for finding in health.findings.iter_mut().filter(is_retiring) {
                FORMER_DISK_ADVICE.clone_into(&mut finding.next);
            }
        }
        health.findings.extend(possible_loss_finding(self.possible_losses(objects)));
        health.findings.sort_small_by_key(urgency);
        if let Some(worst) = health.findings.first() {
            health.level = worst.level;
            status.next = Some(worst.next.clone());
        }
    }

    fn object_findings(&self, tally: &Tally, counts: ObjectCounts, cause: Outage) -> Vec<Finding> {
        let buckets = |has: fn(&ShardTally) -> bool| {
            let shards = tally.shards.iter().filter(|(_, shard)| has(shard));
            let buckets = shards.filter_map(|(shard, _)| self.registry.bucket_by_id(shard.bucket));
            let names: BTreeSet<String> = buckets.map(|bucket| bucket.name.to_string()).collect();
            abbreviated_list(&names.into_iter().collect::<Vec<_>>())
        };
        let mut findings = Vec::new();
        if counts.lost > 0 {
            let (objects, names) =
                (format_object_count(counts.lost, counts), buckets(|it| it.lost > 0));
            let summary =
                format!("too few replicas or fragments remain to read {objects} in {names}");
            let next =
                "run 'quorate object list --lost', then upload each object again or delete it";
            findings.push(HealthCode::ObjectsLost.finding(summary, next));
        }
        let offline = tally.shards.values().filter(|shard| shard.is_offline).count() as u64;
        if counts.unreadable > 0 || counts.unreadable_entries > 0 || offline > 0 {
            let mut affected = Vec::new();
            affected.extend(
                (counts.unreadable > 0).then(|| format_object_count(counts.unreadable, counts)),
            );
            affected.extend(format_entry_count(counts));
            let shards =
                || format!("an unknown number of keys of {}", counted(offline, "index shard"));
            affected.extend((offline > 0).then(shards));
            let names =
                buckets(|it| it.unreadable > 0 || it.unreadable_entries > 0 || it.is_offline);
            let (cause, next) = match cause {
                Outage::Down => ("nodes or disks are down", RETURN_ADVICE),
                Outage::FormerDisk => {
                    ("the data is on a disk that was replaced or retired", FORMER_DISK_ADVICE)
                }
            };
            let summary =
                format!("{} in {names} cannot be read because {cause}", affected.join(" and "));
            findings.push(HealthCode::ObjectsUnreadable.finding(summary, next));
        }
        if counts.degraded > 0 {
            let objects = format_object_count(counts.degraded, counts);
            let summary = format!("{objects} can be read, but with reduced redundancy");
            let next = "bring back any node or disk that is down, and let repair finish; 'quorate \
                 object list --degraded' lists the objects";
            findings.push(HealthCode::ObjectsDegraded.finding(summary, next));
        }
        findings
    }

    fn possible_losses(&self, objects: &ClusterObjects) -> Vec<PossibleLoss> {
        let mut by_name: BTreeMap<String, u64> = BTreeMap::new();
        for (shard, detected) in objects.losses.suspected() {
            let Some(bucket) = self.registry.bucket_by_id(shard.bucket) else { continue };
            let latest = by_name.entry(bucket.name.to_string()).or_default();
            *latest = detected.millis().max(*latest);
        }
        let loss = |(bucket, detected_unix_ms)| PossibleLoss { bucket, detected_unix_ms };
        by_name.into_iter().map(loss).collect()
    }

    pub(crate) fn loss_report(&self, objects: &ClusterObjects) -> LossReport {
        let layout = self.membership.holder().current();
        let mut by_name: BTreeMap<String, BucketLoss> = BTreeMap::new();
        let mut update = |shard: ShardId, change: &dyn Fn(&mut BucketLoss, &BucketRecord)| {
            let Some(bucket) = self.registry.bucket_by_id(shard.bucket) else { return };
            let (name, shards) = (bucket.name.to_string(), bucket.index_shards.max(1));
            let new =
                BucketLoss { bucket: name.clone(), shards, acknowledged: true, ..<_>::default() };
            change(by_name.entry(name).or_insert(new), &bucket);
        };
        for (shard, detected) in objects.losses.unacknowledged() {
            update(shard, &|loss, bucket| {
                let routing = ShardId::all_of(bucket).find(|(id, _)| *id == shard);
                let partition = layout.as_ref().zip(routing);
                // The record does not name the range, so every range of the shard is listed.
                let partitions =
                    partition.map(|(layout, (_, routing))| layout.partitions_of_shard(&routing));
                loss.partitions.extend(partitions.iter().flatten().map(|it| it.as_u32()));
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
        LossReport {
            buckets: by_name.into_values().collect(),
            complete: !objects.tally.is_partial,
            possible: self.possible_losses(objects),
        }
    }
}

fn counts_of(tally: &Tally) -> ObjectCounts {
    ObjectCounts {
        examined: tally.examined,
        degraded: tally.degraded,
        unreadable: tally.unreadable(),
        lost: tally.lost(),
        unreadable_entries: tally.unreadable_entries(),
        complete: !tally.is_partial,
    }
}

/// Formats a number of objects, marked as a lower bound if the scan is incomplete.
fn format_object_count(count: u64, counts: ObjectCounts) -> String {
    format!("{}{}", if counts.complete { "" } else { "at least " }, counted(count, "object"))
}

/// Formats the number of unreadable entries like [`format_object_count`], if there are any.
fn format_entry_count(counts: ObjectCounts) -> Option<String> {
    let (count, bound) =
        (counts.unreadable_entries, if counts.complete { "" } else { "at least " });
    let noun = if count == 1 { "entry" } else { "entries" };
    (count > 0).then(|| format!("{bound}{count} key-value {noun}"))
}

fn possible_loss_finding(losses: Vec<PossibleLoss>) -> Option<Finding> {
    let names: Vec<String> = losses.into_iter().map(|loss| loss.bucket).collect();
    let summary = format!(
        "recent writes to {} may be lost, because their copies were destroyed or corrupt",
        abbreviated_list(&names)
    );
    let next = "check the buckets in 'quorate loss list', then run 'quorate loss acknowledge'";
    (!names.is_empty()).then(|| HealthCode::WritesPossiblyLost.finding(summary, next))
}

/// Returns a finding for the losses that the operator has not acknowledged.
fn data_lost_finding(report: &LossReport) -> Option<Finding> {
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
            "{} ({}) lost all replicas, so the keys that were stored there return 404",
            counted(partitions.len() as u64, "partition"),
            abbreviated_list(&partitions)
        ));
    }
    if objects > 0 {
        causes.push(format!("the data of {} is lost", counted(objects, "object")));
    }
    let names: Vec<String> = pending.iter().map(|loss| loss.bucket.clone()).collect();
    Some(HealthCode::DataLost.finding(
        format!("{}; affected buckets: {}", causes.join(", and "), abbreviated_list(&names)),
        "run 'quorate loss list', restore those buckets from a backup, then run 'quorate loss \
         acknowledge'",
    ))
}
