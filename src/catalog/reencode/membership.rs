//! The catalog as the re-encoder for which a membership change waits.

use crate::Catalog;
use quorate_base::reconfiguration::{Protection, Reencoder};
use quorate_base::ring::Layout;
use quorate_base::types::ReencodingProgress;
use quorate_registry::settings::StorageClass;

impl Reencoder for Catalog {
    fn progress(&self, layout: &Layout) -> ReencodingProgress {
        self.reencoding_progress(layout)
    }

    fn standard_protection(&self, layout: &Layout, replicas: usize) -> Option<Protection> {
        Some(self.protection(layout, StorageClass::Standard, replicas))
    }

    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.reencoding_notes(layout, target)
    }
}
