//! The startup of the importer, and the inputs that a migration takes from a node and its configuration.

use quorate_migration::{Migrator, OPENER};
use quorate_registry::identities::Secret;
use quorate_sync::bucket_import::{ImportError, Importer};

use crate::config::InitialResources;
use crate::start::Node;

impl Node {
    /// Creates the importer and starts its scans. Call this before the listeners open.
    pub(crate) fn start_importer(&self) {
        let importer =
            self.importer.get_or_init(|| Importer::new(self.catalog.clone(), self.connector()));
        importer.open_directories_with(OPENER);
        self.workers.start([importer.worker()]);
    }

    /// Returns the components with which migrations start, once the importer exists.
    pub(crate) fn migrator(&self) -> Result<Migrator<'_>, ImportError> {
        let starting = || ImportError::Unavailable("this node is starting".to_owned());
        Ok(Migrator {
            catalog: &self.catalog,
            importer: self.importer.get().ok_or_else(starting)?,
            sites: self.placements.get().map(|placements| (self.sites(), &**placements)),
            connector: self.connector(),
            tasks: &self.environment().tasks,
        })
    }
}

impl InitialResources {
    /// Returns the configured root credential in the form that a takeover needs.
    #[must_use]
    pub fn minio_root(&self) -> Option<Secret> {
        let root = self.root.as_ref().filter(|root| root.is_given)?;
        Some(Secret(format!("{}:{}", root.access_key_id, root.secret_access_key.reveal())))
    }
}
