//! The adapter through which layout plans query the progress of the re-encoding job.

use crate::catalog::Catalog;
use crate::ring::Layout;
use crate::topology::Reencoder;
use crate::types::ReencodingProgress;

impl Reencoder for Catalog {
    fn progress(&self, layout: &Layout) -> ReencodingProgress {
        self.reencoding_progress(layout)
    }

    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.reencoding_notes(layout, target)
    }
}
