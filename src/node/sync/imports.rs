//! The startup of the importer.

use quorate_sync::bucket_import::Importer;

use crate::start::Node;

impl Node {
    /// Creates the importer and starts its scans. Call this before the listeners open.
    pub(crate) fn start_importer(&self) {
        let importer =
            self.importer.get_or_init(|| Importer::new(self.catalog.clone(), self.connector()));
        importer.open_directories_with(crate::migration::OPENER);
        self.workers.start([importer.worker()]);
    }
}
