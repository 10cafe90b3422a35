//! The interface through which the dispatcher reaches targets.

use async_trait::async_trait;

use quorate_catalog::{DeliveryRequest, OverflowPolicy};
use quorate_values::EntryDelivery;

/// The reason that a change was not delivered. The text is shown to operators, and must not contain
/// a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryError {
    /// The change stays pending and is retried.
    #[error("{0}")]
    Retry(String),
    /// The target can never accept this change. The change is discarded, and the object gets the
    /// replication status `FAILED`.
    #[error("{0}")]
    Permanent(String),
}

/// The limit on the pending events of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogLimit {
    /// The number of pending events in the whole cluster at which `policy` applies.
    pub pending_max: u64,
    /// The treatment of further writes.
    pub policy: OverflowPolicy,
}

/// A component that delivers changes to targets.
#[async_trait]
pub trait Delivery: Send + Sync + 'static {
    /// Delivers one change, and returns once the target has stored it durably. The call must end
    /// within a bounded time if the target stops making progress. It may be cancelled, and it may be
    /// repeated for the same change.
    ///
    /// # Errors
    /// Returns an error if the target has not acknowledged the change.
    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError>;

    /// Works like [`Delivery::deliver`] for a key-value entry. Every error causes a retry.
    ///
    /// # Errors
    /// Returns an error if the target has not acknowledged the entry.
    async fn deliver_entry(&self, _request: &EntryDelivery<'_>) -> Result<(), DeliveryError> {
        Err(DeliveryError::Retry("this node cannot deliver key-value entries".to_owned()))
    }

    /// Returns the limit on the pending events of a notification target.
    fn backlog_limit(&self, _target: &str) -> Option<BacklogLimit> {
        None
    }
}
