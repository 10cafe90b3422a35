//! The record that a verification found objects missing or different at a target.
//!
//! Each subscription has at most one registry document. It is removed when a verification finds no
//! such object, or when a repair or resync has queued them, so that the backlog shows them.

use serde::{Deserialize, Serialize};

use quorate_base::env::mutation::has_bug;
use quorate_base::types::counted;
use quorate_catalog::Catalog;
use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, RegistryError};

use super::reports::{ReplicaComparison, ReplicaMismatch};

/// The prefix of the names of the documents. They are local to a cluster.
pub(super) const DIFFERENCES_PREFIX: &str = "local/replica-differences:";

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Document {
    count: u64,
}

/// The access to the document of one subscription.
#[derive(Clone, Copy)]
pub(super) struct KnownDifferences<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) bucket: &'a BucketRecord,
    pub(super) subscription: &'a Subscription,
}

impl KnownDifferences<'_> {
    pub(super) fn document_name(self) -> String {
        format!("{DIFFERENCES_PREFIX}{}:{}", self.bucket.id, self.subscription.id)
    }

    /// Returns the message for the operator, if differences are known.
    pub(super) fn describe(self) -> Option<String> {
        let stored = self.catalog.registry().document::<Document>(&self.document_name()).ok()??;
        Some(format!(
            "a verification found {}; run 'quorate replication verify {} --repair'",
            counted(stored.count, "difference"),
            self.bucket.name
        ))
    }

    /// Stores the outcome of a comparison. A comparison that stopped early clears nothing.
    pub(super) async fn record(self, result: &ReplicaComparison) -> Result<(), RegistryError> {
        // Damage has its own condition, and an extra object is not a write that the target lacks.
        let damaged = result.data.as_ref().map_or(0, |it| it.damaged);
        let extra =
            result.differences.iter().filter(|it| it.kind == ReplicaMismatch::Extra).count();
        let count = result.differing.saturating_sub(damaged + extra as u64);
        let is_complete = result.error.is_none() || result.objects_only;
        if is_complete && (count == 0 || result.queued > 0) {
            return self.clear().await;
        }
        if count == 0 || !self.catalog.supports_data_checks() || has_bug("differences-forgotten") {
            return Ok(());
        }
        self.store(Some(Document { count })).await
    }

    pub(super) async fn clear(self) -> Result<(), RegistryError> {
        if self.describe().is_none() {
            return Ok(());
        }
        self.store(None).await
    }

    async fn store(self, document: Option<Document>) -> Result<(), RegistryError> {
        let name = self.document_name();
        let change = |stored: &mut Option<Document>| {
            *stored = document;
            Ok(())
        };
        Box::pin(self.catalog.registry().change_document(&name, change)).await
    }
}
