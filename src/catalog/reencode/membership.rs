//! The catalog as the re-encoder for which a membership change waits.

use crate::Catalog;
use quorate_base::reconfiguration::{Protection, Reencoder};
use quorate_base::ring::DEFAULT_REPLICATION_FACTOR;
use quorate_base::ring::Layout;
use quorate_base::types::ReencodingProgress;
use quorate_registry::settings::StorageClass;

impl Reencoder for Catalog {
    fn progress(&self, layout: &Layout) -> ReencodingProgress {
        self.reencoding_progress(layout)
    }

    fn promised_disks(&self) -> usize {
        self.disks_survived(DEFAULT_REPLICATION_FACTOR)
    }

    fn protected_disks(&self) -> usize {
        if self.underprotected_objects() == Some(0) { self.promised_disks() } else { 0 }
    }

    fn standard_protection(&self, layout: &Layout, replicas: usize) -> Option<Protection> {
        Some(self.protection(layout, StorageClass::Standard, replicas))
    }

    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.reencoding_notes(layout, target)
    }
}
