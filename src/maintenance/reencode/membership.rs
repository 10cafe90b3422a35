//! The re-encoder for which a membership change waits.

use crate::handles::Maintenance;
use quorate_base::reconfiguration::{Protection, Reencoder, StoredBodies};
use quorate_base::ring::Layout;
use quorate_base::types::{Code, ReencodingProgress};
use quorate_catalog::Catalog;
use quorate_registry::settings::StorageClass;

/// The view that membership plans have of the re-encoding of a catalog.
pub struct PlanReencoder(pub Catalog);

impl Reencoder for PlanReencoder {
    fn progress(&self, layout: &Layout) -> ReencodingProgress {
        self.0.reencoding().reencoding_progress(layout)
    }

    fn standard_parity(&self) -> usize {
        self.0.standard_parity()
    }

    fn is_standard_automatic(&self) -> bool {
        self.0.is_standard_automatic()
    }

    fn stored_bodies(&self, n: u8, codes: &[Code]) -> StoredBodies {
        self.0.reencoding().stored_bodies(n, codes)
    }

    fn standard_protection(&self, layout: &Layout, replicas: usize) -> Option<Protection> {
        Some(self.0.protection(layout, StorageClass::Standard, replicas))
    }

    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.0.reencoding().reencoding_notes(layout, target)
    }
}
