//! The media of this node: their settings, and the publication of their usage through gossip and
//! metrics.

use std::sync::LazyLock;

use prometheus::IntGaugeVec;

use quorate_admin::admin_api::MediumUsage;
use quorate_base::env::metrics::gauges;
use quorate_base::types::{ByteCount, Medium};
use quorate_catalog::{AutomaticClasses, ClassMedia};
use quorate_cluster::membership::{Gossip, PeerState, facts};
use quorate_store::DiskCondition;

use super::disks::{normalized_path, set};
use crate::config::Config;
use crate::start::Node;

/// The gossip key of a node's [`PublishedMedia`].
const MEDIA_FACT: &str = "media";

static MEDIUM_BYTES: LazyLock<IntGaugeVec> = LazyLock::new(|| {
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
            gossip.publish(facts::DATA_DIR, data_dir.to_owned());
        }
    }
}

/// The usage that a node gossips.
#[derive(Debug, PartialEq)]
pub(crate) struct PublishedMedia {
    pub(crate) media: [MediumUsage; Medium::ALL.len()],
    /// The size of the metadata store, in bytes.
    pub(crate) metadata: u64,
    /// The media that lack the space to take back their misplaced extents.
    pub(crate) full: Vec<Medium>,
}

/// The JSON form of [`PublishedMedia`]. It has no field names, because a gossip value is limited to
/// [`facts::VALUE_BYTES_MAX`].
type Compact = ([[u64; 7]; Medium::ALL.len()], u64, Vec<Medium>);

impl PublishedMedia {
    /// Returns the usage of `peer`, or `None` if the peer is starting or runs an earlier release.
    pub(crate) fn of(peer: &PeerState) -> Option<Self> {
        Self::decode(peer.facts.get(MEDIA_FACT)?)
    }

    fn encode(&self) -> String {
        let amounts = self.media.map(|it| {
            [
                it.disks,
                it.is_counting.into(),
                it.total.0,
                it.free.0,
                it.raw.0,
                it.held.0,
                it.misplaced.0,
            ]
        });
        let compact: Compact = (amounts, self.metadata, self.full.clone());
        serde_json::to_string(&compact).unwrap_or_default()
    }

    fn decode(text: &str) -> Option<Self> {
        let (amounts, metadata, full): Compact = serde_json::from_str(text).ok()?;
        let media = Medium::ALL.map(|medium| {
            let [disks, counting, bytes @ ..] = amounts[medium as usize];
            let [total, free, raw, held, misplaced] = bytes.map(ByteCount);
            MediumUsage {
                medium,
                disks,
                total,
                free,
                raw,
                held,
                misplaced,
                is_counting: counting > 0,
            }
        });
        Some(Self { media, metadata, full })
    }
}

impl Node {
    /// Returns the usage of each medium on this node.
    #[doc(hidden)]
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

#[cfg(test)]
mod tests {
    use super::{ByteCount, Medium, MediumUsage, PublishedMedia};

    #[test]
    fn the_usage_of_a_node_with_petabytes_fits_into_a_gossip_value() {
        let [total, free, raw, held, misplaced] =
            [50, 40, 30, 20, 10].map(|it| ByteCount(it << 50));
        let usage = |medium| MediumUsage {
            medium,
            disks: 999,
            total,
            free,
            raw,
            held,
            misplaced,
            is_counting: true,
        };
        let published = PublishedMedia {
            media: Medium::ALL.map(usage),
            metadata: 1 << 50,
            full: Medium::ALL.into(),
        };

        let text = published.encode();
        assert!(text.len() <= quorate_cluster::membership::facts::VALUE_BYTES_MAX, "{text}");
        assert_eq!(PublishedMedia::decode(&text), Some(published));
    }
}
