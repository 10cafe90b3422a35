//! The record that a target has permanently rejected changes, which no backlog shows afterwards.
//!
//! Each subscription has at most one registry document, which names one example. Further rejections
//! cause no write.
//!
//! # Invariants
//! 1. A rejected change leaves the outbox only after the document exists.
//! 2. Only a verification that found no difference and overlapped with no rejection removes it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, Registry, RegistryError};

/// The prefix of the names of the documents. They are local to a cluster.
pub(super) const REJECTIONS_PREFIX: &str = "local/rejections:";

#[derive(Serialize, Deserialize)]
struct Document {
    key: String,
    reason: String,
    /// The ID of a verification that started after the latest rejection.
    verification: Option<u64>,
}

/// The access to the document of one subscription.
pub(super) struct Rejections<'a> {
    registry: &'a Registry,
    pub(super) name: String,
}

impl<'a> Rejections<'a> {
    pub(super) fn of(
        registry: &'a Registry,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Self {
        Self { registry, name: format!("{REJECTIONS_PREFIX}{}:{}", bucket.id, subscription.id) }
    }

    fn stored(&self) -> Option<Arc<Document>> {
        self.registry.document(&self.name).ok().flatten()
    }

    pub(super) fn exist(&self) -> bool {
        self.stored().is_some()
    }

    /// Records that a change of `key` is about to be discarded.
    pub(super) async fn record(&self, key: &str, reason: &str) -> Result<(), RegistryError> {
        if self.stored().is_some_and(|it| it.verification.is_none()) {
            return Ok(());
        }
        let change = |stored: &mut Option<Document>| {
            *stored = Some(Document { key: key.into(), reason: reason.into(), verification: None });
            Ok(())
        };
        self.registry.change_document(&self.name, change).await
    }

    /// Records the start of the verification `id`.
    pub(super) async fn start_verification(&self, id: u64) -> Result<(), RegistryError> {
        let change = |stored: &mut Option<Document>| {
            stored.iter_mut().for_each(|document| document.verification = Some(id));
            Ok(())
        };
        self.registry.change_document(&self.name, change).await
    }

    /// Removes the document, unless a change was rejected after the verification `id` started.
    pub(super) async fn clear(&self, id: u64) -> Result<(), RegistryError> {
        let change = |stored: &mut Option<Document>| {
            drop(stored.take_if(|document| document.verification == Some(id)));
            Ok(())
        };
        self.registry.change_document(&self.name, change).await
    }
}

/// Returns the message for a subscription whose target has rejected changes, if it has.
#[must_use]
pub fn describe_rejections(
    registry: &Registry,
    bucket: &BucketRecord,
    subscription: &Subscription,
) -> Option<String> {
    let example = Rejections::of(registry, bucket, subscription).stored()?;
    Some(format!(
        "some changes are left out, such as one of the key {:?}: {}. 'quorate replication verify \
         {}' lists the objects, and clears this message once nothing differs",
        example.key, example.reason, bucket.name
    ))
}
