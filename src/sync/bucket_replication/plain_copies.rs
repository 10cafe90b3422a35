//! The record that a subscription has delivered plain copies, which matters if its mode becomes exact.
//!
//! A plain copy is not the version that an exact destination must have, so the backfill worker sends
//! those versions again. The copy has a later date and can hide them, so the replication also counts
//! as incomplete until a verification finds no difference.
//!
//! # Invariants
//! 1. A plain delivery is acknowledged only after the document exists, except during an upgrade.
//! 2. Only a scan that overlapped with no plain delivery removes the document.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_catalog::Catalog;
use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, Registry, RegistryError};

use super::backfill::BackfillProgress;
use super::rejections::Rejections;

/// The prefix of the names of the documents. They are local to a cluster.
pub(super) const PLAIN_COPIES_PREFIX: &str = "local/plain-copies:";

const REASON: &str = "it was sent before the mode became exact, and its plain copy can hide the \
                      exact replica until you delete that copy";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Document {
    /// The key of one plain copy.
    key: String,
    /// The checkpoint of the scan, once the mode is exact.
    resend: Option<BackfillProgress>,
}

/// The access to the document of one subscription.
pub(super) struct PlainCopies<'a> {
    pub(super) registry: &'a Registry,
    pub(super) bucket: &'a BucketRecord,
    pub(super) subscription: &'a Subscription,
}

impl PlainCopies<'_> {
    pub(super) fn document_name(&self) -> String {
        format!("{PLAIN_COPIES_PREFIX}{}:{}", self.bucket.id, self.subscription.id)
    }

    fn stored(&self) -> Option<Arc<Document>> {
        self.registry.document(&self.document_name()).ok().flatten()
    }

    /// Applies `edit`. Concurrent deliveries make the same edit, so one without effect is not written.
    async fn change(
        &self,
        edit: impl Fn(&mut Option<Document>) + Send + Sync,
    ) -> Result<(), RegistryError> {
        let name = self.document_name();
        let change = |stored: &mut Option<Document>| {
            let before = stored.clone();
            edit(stored);
            if *stored == before { Err(None::<RegistryError>) } else { Ok(()) }
        };
        match self.registry.change_document(&name, change).await {
            Ok(()) | Err(None) => Ok(()),
            Err(Some(error)) => Err(error),
        }
    }

    /// Records that `key` has a plain copy. Further copies cause no write.
    pub(super) async fn record(&self, key: &str) -> Result<(), RegistryError> {
        if self.stored().is_some_and(|it| it.resend.is_none()) {
            return Ok(());
        }
        let first = || Document { key: key.to_owned(), resend: None };
        self.change(|stored| stored.get_or_insert_with(first).resend = None).await
    }

    /// Requests the scan, if there are plain copies. The caller has seen that the mode is exact.
    pub(super) async fn start_resend(&self, catalog: &Catalog) -> Result<(), RegistryError> {
        let Some(example) = self.stored().filter(|it| it.resend.is_none()) else { return Ok(()) };
        let rejections = Rejections::of(self.registry, self.bucket, self.subscription);
        rejections.record(&example.key, REASON).await?;
        let requested_unix_ms = catalog.coordinator().context().clock.wall().0;
        let start = BackfillProgress { requested_unix_ms, ..BackfillProgress::default() };
        self.change(|stored| {
            if let Some(document) = stored.as_mut().filter(|it| it.resend.is_none()) {
                document.resend = Some(start.clone());
            }
        })
        .await
    }

    /// Returns the checkpoint of the scan, if one has been requested.
    pub(super) fn resend(&self) -> Option<BackfillProgress> {
        self.stored()?.resend.clone()
    }

    /// Saves a checkpoint, unless its scan is outdated.
    pub(super) async fn save(&self, progress: &BackfillProgress) -> Result<(), RegistryError> {
        self.change(|stored| {
            if let Some(document) = stored.as_mut().filter(|it| it.awaits(progress)) {
                document.resend = Some(progress.clone());
            }
        })
        .await
    }

    /// Removes the document, unless the finished scan is outdated.
    pub(super) async fn finish(&self, progress: &BackfillProgress) -> Result<(), RegistryError> {
        self.change(|stored| drop(stored.take_if(|it| it.awaits(progress)))).await
    }
}

impl Document {
    fn awaits(&self, scan: &BackfillProgress) -> bool {
        self.resend.as_ref().is_some_and(|it| it.requested_unix_ms == scan.requested_unix_ms)
    }
}
