//! Connects the re-encoding job to layout plans and to the health report.

use crate::admin::{Finding, HealthLevel};
use crate::catalog::{Catalog, ClassFault};
use crate::membership::{Liveness, PeerState, facts};
use crate::ring::Layout;
use crate::topology::Reencoder;
use crate::types::{ReencodingProgress, counted};

use super::start::Node;

impl Reencoder for Catalog {
    fn progress(&self, layout: &Layout) -> ReencodingProgress {
        self.reencoding_progress(layout)
    }

    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.reencoding_notes(layout, target)
    }
}

impl Node {
    /// The warning about stored objects whose erasure code does not survive the loss of a zone.
    pub(super) fn zone_unsafe_finding(&self, peers: &[PeerState]) -> Option<Finding> {
        let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
        let counts = up.filter_map(|peer| peer.facts.get(facts::ZONE_UNSAFE)?.parse::<u64>().ok());
        let objects = counts.fold(0, u64::saturating_add);
        if objects == 0 {
            return None;
        }
        let faults = self.catalog.class_faults();
        let obstacle = faults.iter().find(|fault| !matches!(fault, ClassFault::TooWide { .. }));
        let next = match obstacle {
            Some(fault) => fault.remedy(),
            None if self.repair.progress().paused => {
                "quorate repair resume, because re-encoding is paused together with repair".to_owned()
            }
            None => "keep all nodes up while the objects are re-encoded in the background: quorate transfers"
                .to_owned(),
        };
        Some(Finding {
            code: "OBJECTS_ZONE_UNSAFE".to_owned(),
            level: HealthLevel::Warn,
            summary: format!(
                "{} would not survive the loss of a zone, because one zone holds too many fragments",
                counted(objects, "erasure-coded object")
            ),
            next,
        })
    }
}
