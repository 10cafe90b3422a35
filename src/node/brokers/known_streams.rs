//! The record of the NATS targets for which a JetStream stream has acknowledged a message.
//!
//! A leaf node that has lost its hub looks like a server without a stream. The record is in the
//! registry, so that no reconnection or restart makes a node stop waiting for the stream.

use std::collections::BTreeMap;

use quorate_base::env::log;
use quorate_catalog::Catalog;
use quorate_registry::{RegistryError, Target};

const DOCUMENT: &str = "local/nats-streams";

/// The subject of each target that has a stream, by the target's name.
type Subjects = BTreeMap<String, String>;

/// The access to the record of one target.
pub(super) struct KnownStream {
    catalog: Catalog,
    target: String,
    subject: String,
    /// The lock of the one task that writes the record.
    writer: tokio::sync::Mutex<()>,
}

impl KnownStream {
    pub(super) fn of(catalog: &Catalog, target: &Target) -> Self {
        Self {
            catalog: catalog.clone(),
            target: target.name.clone(),
            subject: target.url.resource(),
            writer: tokio::sync::Mutex::default(),
        }
    }

    /// Returns whether the target has had a stream, or the record is unreadable.
    pub(super) fn exists(&self) -> bool {
        match self.catalog.registry().document::<Subjects>(DOCUMENT) {
            Ok(stored) => stored.is_some_and(|it| it.get(&self.target) == Some(&self.subject)),
            Err(_) => true,
        }
    }

    /// Records that the target has a stream. After a failure, the next message tries again.
    pub(super) async fn record(&self) {
        let Ok(_writer) = self.writer.try_lock() else { return };
        if self.exists() {
            return;
        }
        let registry = self.catalog.registry();
        let change = |stored: &mut Option<Subjects>| {
            let subjects = stored.get_or_insert_default();
            subjects.retain(|name, _| registry.target(name).is_some());
            subjects.insert(self.target.clone(), self.subject.clone());
            Ok::<_, RegistryError>(())
        };
        if let Err(error) = Box::pin(registry.change_document(DOCUMENT, change)).await {
            log::warn!(%error, "failed to record that a NATS target has a stream");
        }
    }
}
