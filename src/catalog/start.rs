//! Construction of the catalog, its tables and background workers, and the handler for peer
//! requests.

use std::sync::Arc;
use std::time::Duration;

use crate::blob::{Blobs, ExtentRow};
use crate::codec::{decode_message, encode_message};
use crate::directory::Directory;
use crate::env::Worker;
use crate::net::{HandlerError, Message};
use crate::replication::{Coordinator, Tables};

use super::classes::Classes;
use super::companion::HeadCompanion;
use super::key_messages::KeyRequest;
use super::reclaim::CollectionSettings;
use super::remote::{CatalogReply, CatalogRequest};
use super::rows::{ObjectRow, UploadRow, VersionRow};
use super::service::{BodyLimiter, Catalog, CatalogLimits};
use super::values::{KvRow, RegisterRow};

/// The dependencies of a [`Catalog`].
pub struct CatalogParts {
    /// The coordinator of replicated rows.
    pub coordinator: Coordinator,
    /// The registry of buckets and credentials.
    pub directory: Directory,
    /// The extent store.
    pub blobs: Blobs,
    /// The write hook that is installed on the local replica.
    pub heads: Arc<HeadCompanion>,
    /// The storage class settings.
    pub classes: Classes,
    /// The size thresholds and concurrency limits.
    pub limits: CatalogLimits,
}

impl Catalog {
    /// Returns the replicated tables of the catalog, the extent store and the registry.
    #[must_use]
    pub fn tables() -> Tables {
        Directory::tables()
            .with::<ObjectRow>()
            .with::<UploadRow>()
            .with::<KvRow>()
            .with::<ExtentRow>()
            .with::<VersionRow>()
            .with::<RegisterRow>()
    }

    /// Creates a catalog that is ready to serve requests. Background work runs only after its
    /// workers are started.
    #[must_use]
    pub fn new(parts: CatalogParts) -> Self {
        let CatalogParts { coordinator, directory, blobs, heads, classes, limits } = parts;
        Self {
            coordinator,
            directory,
            blobs,
            limits,
            bodies: Arc::new(BodyLimiter::new(limits.bodies_max)),
            lost_writes: Arc::clone(&heads.lost_writes),
            turns: Arc::default(),
            classes: Arc::new(classes),
            backlog: Arc::clone(&heads.backlog),
            counts: Arc::default(),
            quotas: Arc::default(),
            outer_keys: Arc::default(),
            key_fences: Arc::clone(&heads.key_fences),
        }
    }

    /// Returns the background workers for lost writes, garbage collection, orphans and lifecycle
    /// rules.
    #[must_use]
    pub fn workers(&self, settings: CollectionSettings) -> [Worker; 4] {
        let gc = self.garbage_collector();
        [
            self.loss_teller(),
            gc.collector(settings),
            gc.orphanage(settings.read_grace),
            gc.lifecycle(settings.lifecycle_day),
        ]
    }

    /// Handles a request from a peer.
    ///
    /// # Errors
    /// Returns a [`HandlerError`] if the request cannot be decoded or the response cannot be
    /// encoded.
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        if let Ok(about_keys) = decode_message::<KeyRequest>(&request.body) {
            let reply = encode_message(&self.key_rotation().serve_key_request(about_keys).await);
            return reply
                .map(Message::from)
                .map_err(|error| HandlerError::Failed(error.to_string()));
        }
        let Ok(about_objects) = decode_message::<CatalogRequest>(&request.body) else {
            return self.directory.serve(request).await;
        };
        let answer = match about_objects {
            CatalogRequest::PurgeFloor { partition } => {
                Ok(CatalogReply::PurgeFloor { floor: self.own_floor(partition.into()) })
            }
            CatalogRequest::Count { shards, age_max_millis } => {
                let age_max = Duration::from_millis(age_max_millis);
                let counted = self.counts.count_here(&self.coordinator, shards, age_max).await;
                counted.map(|counted| CatalogReply::Counted { counted })
            }
            CatalogRequest::Reencoding { bucket } => {
                Ok(CatalogReply::Reencoding { left: self.backlog.census(Some(bucket)).pending() })
            }
            CatalogRequest::Lost { routing, sort } => {
                self.lost_here(routing, sort).map(|lost| CatalogReply::Lost { lost })
            }
            CatalogRequest::TakeLost { key, lost } => {
                self.lost_writes.take_told(key, lost).await.map(|()| CatalogReply::Done)
            }
        };
        encode_message(&answer.unwrap_or_else(CatalogReply::failed))
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }
}
