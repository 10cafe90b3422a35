//! Fast disks that sometimes fill up, a transition to regular disks, and the audit of both.

use anyhow::{Context, ensure};
use quorate_base::types::{Key, Medium};
use quorate_catalog::CatalogError;

use super::features::Feature;
use super::{BUCKET, Run};
use crate::disk::SimDisk;
use crate::entropy::Seed;
use crate::sites::Deployment;

/// Gives all machines a fast disk for `STANDARD`, before their nodes start.
pub(super) fn add_fast_disks(deployment: &Deployment) {
    for site in &deployment.clusters {
        for node in site.cluster.world().nodes() {
            site.cluster.set_media(node, Medium::Fast);
        }
    }
}

impl Run {
    /// Returns the lifecycle rule that moves versions off the fast disks, if the run has any.
    pub(super) fn transition_rule(&self) -> String {
        let rule = "<Rule><ID>cool</ID><Status>Enabled</Status>\
            <Filter><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></Filter>\
            <Transition><Days>1</Days><StorageClass>GLACIER_IR</StorageClass></Transition>\
            <NoncurrentVersionTransition><NoncurrentDays>1</NoncurrentDays>\
            <StorageClass>GLACIER_IR</StorageClass></NoncurrentVersionTransition></Rule>";
        if self.features.has(Feature::FastDisks) { rule.to_owned() } else { String::new() }
    }

    fn fast_disks(&self) -> Vec<SimDisk> {
        let mut disks = Vec::new();
        for site in
            self.deployment.clusters.iter().filter(|_| self.features.has(Feature::FastDisks))
        {
            let nodes = site.cluster.world().nodes();
            disks.extend(nodes.into_iter().filter_map(|node| site.cluster.disk_in_bay(node, 0)));
        }
        disks
    }

    /// Fills some of the fast disks, so that their extents spill.
    pub(super) fn fill_fast_disks(&self, seed: Seed) {
        for (number, disk) in (0..).zip(self.fast_disks()) {
            if seed.of("full fast disk").with(number).happens(400) {
                disk.fill_up();
            }
        }
    }

    pub(super) fn free_fast_disks(&self) {
        self.fast_disks().iter().for_each(SimDisk::make_room);
    }

    /// Checks that each extent is on its medium, and that this is the medium of its object's class.
    pub(super) async fn audit_media(&self) -> anyhow::Result<()> {
        for site in self.sites().iter().filter(|_| self.features.has(Feature::FastDisks)) {
            site.cluster.check_media().await?;
            let node = site.node()?;
            let bucket = node.registry().bucket(BUCKET).context("the bucket is missing")?;
            for key in self.keys() {
                let key = Key::new(key)?;
                let class = match Box::pin(node.catalog.head_object(&bucket, &key, None)).await {
                    Err(CatalogError::NoSuchKey | CatalogError::DeleteMarker { .. }) => continue,
                    found => found?.0.class,
                };
                let expected = if class.is_standard() { Medium::Fast } else { Medium::Regular };
                let extents = Box::pin(node.catalog.body_placement(&bucket, &key)).await?.extents;
                ensure!(
                    extents.iter().all(|it| Medium::of(it.extent.id) == expected),
                    "{key:?} is in {class} at {}, but not on {expected} disks",
                    site.name
                );
            }
        }
        Ok(())
    }
}
