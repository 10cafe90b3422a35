//! The adapter through which layout plans query the progress of the re-encoding job.

use quorate_base::ring::Layout;
use quorate_base::types::ReencodingProgress;
use quorate_catalog::Catalog;
use quorate_topology::Reencoder;

/// The catalog in its role as the re-encoder for which a membership change waits.
pub(crate) struct CatalogReencoder(pub(crate) Catalog);

impl Reencoder for CatalogReencoder {
    fn progress(&self, layout: &Layout) -> ReencodingProgress {
        self.0.reencoding_progress(layout)
    }

    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.0.reencoding_notes(layout, target)
    }
}
