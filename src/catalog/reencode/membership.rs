//! The catalog as the re-encoder for which a membership change waits.

use crate::Catalog;
use quorate_base::reconfiguration::Reencoder;
use quorate_base::ring::Layout;
use quorate_base::types::ReencodingProgress;

impl Reencoder for Catalog {
    fn progress(&self, layout: &Layout) -> ReencodingProgress {
        self.reencoding_progress(layout)
    }

    fn notes(&self, layout: &Layout, target: &Layout) -> Vec<String> {
        self.reencoding_notes(layout, target)
    }
}
