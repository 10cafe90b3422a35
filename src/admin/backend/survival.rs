//! The reports of the failures that a bucket, or all stored data, survives now.

use crate::admin_api::{
    AdminError, BucketPart, BucketRedundancy, BucketSurvival, CurrentProtection, ErrorKind,
    PartSurvival, Survival, Tolerance,
};
use crate::backend::LocalNode;
use quorate_base::ring::{FailuresSurvived, Layout};
use quorate_base::types::SortedMap;
use quorate_registry::{BucketRecord, shards};
use quorate_topology::{ClusterView, Margin, Margins, Part, VOTERS_PART, smaller};

use super::health::node_checks::abbreviated_list;
use super::health::ranges::{metadata_replicas, narrow_metadata, replicas_needed};

fn in_nodes(margins: Margins) -> Survival {
    // A preference list has at most 20 nodes.
    let convert = |it: FailuresSurvived| Tolerance { nodes: it.disks as u8, zones: it.zones as u8 };
    Survival {
        available: margins.available.map(convert),
        durable: margins.durable.map(convert),
        recent_writes: margins.recent_writes.map(convert),
    }
}

/// Returns whether `part` is the reason why `all` is below `promised` in some respect.
fn is_weakest(part: Margin, all: Margin, promised: FailuresSurvived) -> bool {
    let (Some(part), Some(all)) = (part, all) else { return part.is_none() };
    let figures = |it: FailuresSurvived| [it.disks, it.servers, it.zones];
    let mut figures = figures(part).into_iter().zip(figures(all)).zip(figures(promised));
    figures.any(|((part, all), promised)| part == all && all < promised)
}

impl dyn LocalNode {
    /// Adds the objects that a takeover has not copied yet. They are on the drives of one server.
    fn with_uncopied(
        &self,
        mut parts: Vec<Part>,
        bucket: &BucketRecord,
        view: &ClusterView<'_>,
    ) -> Vec<Part> {
        let uncopied = self.importer().and_then(|it| it.uncopied_margin(bucket, view.down.len()));
        parts.extend(uncopied.map(|disks| {
            let disks = usize::try_from(disks).ok();
            let margin = disks.map(|disks| FailuresSurvived { disks, ..<_>::default() });
            Part {
                name: "uncopied objects".to_owned(),
                code: None,
                survives: Margins::of_copies(margin, margin),
            }
        }));
        parts
    }

    /// Returns the protection of the weakest stored data, and names the data that is below `promised`.
    pub(super) fn current_protection(
        &self,
        layout: &Layout,
        promised: FailuresSurvived,
    ) -> CurrentProtection {
        let (view, buckets) = (self.topology.view(layout), self.registry.buckets());
        let parts: Vec<_> = buckets
            .iter()
            .map(|it| (it, self.with_uncopied(view.stored_parts(it), it, &view)))
            .collect();
        let margins = parts.iter().flat_map(|it| &it.1).map(|part| part.survives.readable);
        let registry = view.voters().readable;
        let survives = margins.fold(registry, smaller);
        let mut names = SortedMap::<&str, Vec<String>>::new();
        for (bucket, parts) in &parts {
            for part in
                parts.iter().filter(|it| is_weakest(it.survives.readable, survives, promised))
            {
                names.entry(&part.name).or_default().push(bucket.name.to_string());
            }
        }
        let described =
            names.iter().map(|(part, buckets)| format!("{part} of {}", abbreviated_list(buckets)));
        let registry = is_weakest(registry, survives, promised)
            .then(|| "bucket settings and credentials".to_owned());
        CurrentProtection {
            survives: survives.map(Into::into),
            weakest: described.chain(registry).collect(),
            unverified_disks: view.unverified.len() as u32,
        }
    }

    /// Reports the failures of disks and servers that a bucket survives.
    pub(super) fn bucket_survival(&self, name: &str) -> Result<BucketSurvival, AdminError> {
        let missing =
            || AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' does not exist"));
        let bucket = self.registry.bucket(name).ok_or_else(missing)?;
        let Some(layout) = self.membership.holder().current().filter(|it| it.has_servers()) else {
            return Ok(BucketSurvival::default());
        };
        let view = self.topology.view(&layout);
        let parts = self.with_uncopied(view.parts(&bucket), &bucket, &view);
        let whole = parts.iter().map(|part| part.survives).reduce(Margins::weaker);
        let whole =
            whole.map(|survives| Part { name: "whole bucket".to_owned(), code: None, survives });
        let parts =
            whole.into_iter().chain(parts).map(|Part { name, survives, .. }| PartSurvival {
                name,
                available: survives.available.map(Into::into),
                durable: survives.durable.map(Into::into),
                recent_writes: survives.recent_writes.map(Into::into),
            });
        Ok(BucketSurvival { parts: parts.collect() })
    }

    /// Reports the redundancy of a bucket, or `None` if the bucket or the layout does not exist.
    pub(super) fn bucket_redundancy(&self, name: &str) -> Option<BucketRedundancy> {
        let (bucket, layout) = (self.registry.bucket(name)?, self.membership.holder().current()?);
        let view = self.topology.view(&layout);
        let parts = self.with_uncopied(view.parts(&bucket), &bucket, &view);
        let survives = parts.iter().map(|part| part.survives).reduce(Margins::weaker)?;
        let nodes = |survival: Margins| survival.available.map(|it| it.disks);
        let limits = parts
            .iter()
            .filter(|part| nodes(part.survives) == nodes(survives) || part.name == VOTERS_PART);
        let index = shards(&bucket).into_iter().flat_map(|it| layout.partitions_of_shard(&it));
        Some(BucketRedundancy {
            ranges: index.filter(|partition| partition.is_range()).count() as u32,
            metadata_replicas: metadata_replicas(&layout, &bucket) as u8,
            metadata_replicas_wanted: replicas_needed(&layout, &bucket) as u8,
            narrow_because: narrow_metadata(&layout, &bucket).map(|cause| cause.reason),
            nodes_down: view.down.len() as u32,
            survives: in_nodes(survives),
            limited_by: limits.map(|part| part.name.clone()).collect(),
            parts: parts
                .iter()
                .map(|it| BucketPart { name: it.name.clone(), survives: in_nodes(it.survives) })
                .collect(),
        })
    }
}
