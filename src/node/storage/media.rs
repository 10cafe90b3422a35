//! The media of this node: their settings, and the publication of their usage through gossip and
//! metrics.

use prometheus::IntGaugeVec;

use quorate_admin::admin_api::MediumUsage;
use quorate_admin::backend::normalized_path;
use quorate_admin::backend::published::{MEDIA_FACT, PublishedMedia};
use quorate_base::env::PerNode;
use quorate_base::env::metrics::gauges;
use quorate_base::types::{ByteCount, Medium};
use quorate_catalog::{AutomaticClasses, ClassMedia};
use quorate_cluster::membership::{Gossip, facts};
use quorate_store::DiskCondition;

use super::disks::set;
use crate::config::Config;
use crate::start::Node;

static MEDIUM_BYTES: PerNode<IntGaugeVec> = PerNode::new(|| {
    let help = "Space on this node's disks of each medium (fast or regular), in bytes. The kind label \
        is total, free, held (live extent data), or misplaced (data that belongs on this medium but \
        is stored on the other one).";
    gauges("quorate_disk_medium_bytes", help, &["medium", "kind"])
});

/// The location and the media of a node's disks, and the further settings of its storage classes.
#[derive(Clone, Debug, Default)]
pub struct MediaSettings {
    /// The entries of [`NodeSettings::disks`](crate::NodeSettings::disks) that are fast disks.
    pub fast_disks: Vec<String>,
    /// The medium of each storage class that sets one.
    pub classes: ClassMedia,
    /// The storage classes whose erasure code follows the layout.
    pub automatic: AutomaticClasses,
    /// The server that contains the disks.
    pub server: Option<String>,
}

impl MediaSettings {
    pub(crate) fn of(config: &Config) -> Self {
        let fast_disks = config.node.fast_disks.iter().map(|disk| normalized_path(disk)).collect();
        Self {
            fast_disks,
            classes: config.classes.media.clone(),
            automatic: config.classes.automatic.clone(),
            server: config.node.server.clone(),
        }
    }

    /// Publishes the settings. Call this before the zone is published, which makes peers use them.
    pub(crate) fn publish(&self, gossip: &dyn Gossip, data_dir: &str) {
        gossip.publish(ClassMedia::FACT, self.classes.to_string());
        if !self.automatic.0.is_empty() {
            gossip.publish(AutomaticClasses::FACT, self.automatic.to_string());
        }
        if let Some(server) = &self.server {
            gossip.publish(facts::SERVER, server.clone());
            let drive = crate::drive_of(std::path::Path::new(data_dir));
            gossip.publish(facts::DATA_DIR, drive.display().to_string());
        }
    }
}

impl Node {
    /// Returns the usage of each medium on this node.
    #[must_use]
    pub fn media_usage(&self) -> [MediumUsage; Medium::ALL.len()] {
        let disks = self.blobs.segments();
        let mut media = Medium::ALL.map(|medium| MediumUsage {
            medium,
            misplaced: ByteCount(disks.misplaced_bytes(medium)),
            is_counting: disks.is_counting_misplaced(),
            ..MediumUsage::default()
        });
        for usage in &mut media {
            let space = disks.space_on(usage.medium);
            (usage.total, usage.free) = (ByteCount(space.total), ByteCount(space.free));
        }
        for disk in disks.facts() {
            let stats = disk.figures.unwrap_or_default();
            let is_in_service = matches!(disk.condition, DiskCondition::Ok | DiskCondition::Full);
            media[disks.medium_in(&disk.folder) as usize].absorb(&MediumUsage {
                disks: u64::from(is_in_service),
                raw: ByteCount(stats.bytes),
                held: ByteCount(stats.live_bytes),
                ..MediumUsage::default()
            });
        }
        media
    }

    /// Publishes the usage of the media. `metadata` is the size of the metadata store in bytes.
    pub(crate) fn publish_media(&self, metadata: u64) {
        let (media, mut full) = (self.media_usage(), Vec::new());
        for MediumUsage { medium, total, free, held, misplaced, .. } in media {
            for (kind, bytes) in
                [("total", total), ("free", free), ("held", held), ("misplaced", misplaced)]
            {
                set(&MEDIUM_BYTES, &[medium.name(), kind], bytes.0);
            }
            let next_move = misplaced.0.min(quorate_blob::EXTENT_BYTES_MAX);
            if next_move > 0 && !self.blobs.segments().has_room_on(medium, next_move) {
                full.push(medium);
            }
        }
        self.membership
            .gossip()
            .publish(MEDIA_FACT, PublishedMedia { media, metadata, full }.encode());
    }
}
