//! The backend of `quorate object list`, `quorate loss` and the cluster health probe.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::admin_api::{
    AdminError, ErrorKind, ListedObject, LossAction, LossReport, ObjectList, ObjectListQuery,
    ObjectPart, SkippedShard,
};
use crate::object_health::{Evidence, ListQuery};
use quorate_blob::Availability;
use quorate_catalog::{ObjectAtRisk, WeakestPart};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_topology::Transfers;

use super::control::AdminBackend;

fn listed_object((bucket, object): (String, ObjectAtRisk)) -> ListedObject {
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

impl AdminBackend {
    /// Returns whether the cluster serves clients. Unauthenticated health probes call this method.
    #[boxed]
    pub async fn is_cluster_served(&self) -> bool {
        // Anti-entropy findings are only warnings and cannot change the result, so they are not
        // gathered.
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
        self.node.current_layout()?;
        let cursor = query.cursor.as_deref().map(str::parse).transpose();
        let cursor = cursor.map_err(|error| self.admin_error(ErrorKind::Invalid, &error))?;
        let buckets: Vec<Arc<BucketRecord>> = match &query.bucket {
            Some(name) => vec![self.bucket_record(name)?],
            None => self.node.registry.buckets(),
        };
        let (at_least, cursor) = (query.state, cursor.unwrap_or_default());
        let page = self.node.object_monitor.list(ListQuery { buckets, at_least, cursor }).await;
        let mut unreadable_entries = BTreeMap::new();
        if page.next.is_none() && at_least != Availability::Lost {
            let objects = self.node.object_monitor.gather_cached().await;
            let objects = objects.map_err(|it| self.admin_error(ErrorKind::Unavailable, &it))?;
            unreadable_entries = self.node.unreadable_entries(&objects.tally);
            unreadable_entries.retain(|name, _| query.bucket.as_ref().is_none_or(|it| it == name));
        }
        let skipped = page.skipped.into_iter().map(|(bucket, shard, error)| SkippedShard {
            bucket,
            shard,
            reason: error.to_string(),
        });
        Ok(ObjectList {
            objects: page.objects.into_iter().map(listed_object).collect(),
            examined: page.examined,
            unreadable_omitted: page.unreadable_omitted,
            unreadable_entries,
            skipped: skipped.collect(),
            next: page.next.map(|cursor| cursor.to_string()),
        })
    }

    pub(super) async fn handle_losses(&self, action: LossAction) -> Result<LossReport, AdminError> {
        self.node.current_layout()?;
        let monitor = &self.node.object_monitor;
        let failed = |error| self.admin_error(ErrorKind::Unavailable, &error);
        let objects = monitor.gather(Evidence::None).await.map_err(failed)?;
        let mut report = self.node.loss_report(&objects);
        if action == LossAction::Acknowledge {
            monitor.acknowledge(&objects).await.map_err(failed)?;
            report.buckets.iter_mut().for_each(|loss| loss.acknowledged = true);
        }
        Ok(report)
    }

    /// Clears the "safe to power off" status of removed nodes while data is at risk, because their
    /// disks may hold the last replica of that data.
    pub(super) async fn withhold_power_off_advice(&self, transfers: &mut Transfers) {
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
