//! The circumstances of a write that its outbox entry depends on: who requested it, and where it
//! came from.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_registry::settings::{ChangeSource, EventKind};

use crate::service::Catalog;

/// The request that made a change, as an event reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Requester {
    /// The access key ID, or an empty string for an anonymous request.
    #[serde(rename = "p")]
    pub principal: String,
    /// The client's IP address.
    #[serde(rename = "a")]
    pub address: String,
    /// The value of `x-amz-request-id`.
    #[serde(rename = "r")]
    pub request_id: String,
    /// The client's `User-Agent`, by which `mc mirror` recognizes its own writes.
    #[serde(rename = "u")]
    pub user_agent: String,
}

/// The circumstances of the writes that a [`Catalog`] makes.
#[derive(Clone, Debug, Default)]
pub struct WriteContext {
    /// The origin of the writes.
    pub source: ChangeSource,
    /// The kind of event that the request causes. The catalog infers the kind if it is `None`.
    pub kind: Option<EventKind>,
    /// The request, if a client made one.
    pub requester: Option<Requester>,
}

impl WriteContext {
    /// Returns whether the writes apply the changes of another cluster. Such writes preserve the
    /// stamps of deletions even in a bucket without subscriptions.
    pub(crate) const fn is_replica(&self) -> bool {
        matches!(self.source, ChangeSource::Replication | ChangeSource::Site(_))
    }

    /// Returns the context of background work with this origin.
    #[must_use]
    pub fn of(source: ChangeSource) -> Self {
        Self { source, ..Self::default() }
    }
}

impl Catalog {
    /// Returns a catalog whose writes have this context. A catalog without a context records its
    /// writes as those of an unknown client.
    #[must_use]
    pub fn with_context(&self, context: WriteContext) -> Self {
        Self { context: Some(Arc::new(context)), ..self.clone() }
    }
}
