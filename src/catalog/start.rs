//! The rooms of the catalogue come together: its tables, its start, its answers to peers.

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

/// What the catalogue is made of.
pub struct CatalogParts {
    /// The way to rows.
    pub coordinator: Coordinator,
    /// Buckets and credentials.
    pub directory: Directory,
    /// The way to extents.
    pub blobs: Blobs,
    /// What accompanies changes of objects on this node.
    pub heads: Arc<HeadCompanion>,
    /// What storage classes mean.
    pub classes: Classes,
    /// Sizes and bounds.
    pub limits: CatalogLimits,
}

impl Catalog {
    /// The tables of the catalogue, of its extents and of the directory.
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

    /// The catalogue of these parts; it serves, and does nothing by itself without its workers.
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

    /// What goes on beside requests.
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

    /// Answers a peer.
    ///
    /// # Errors
    /// [`HandlerError`] for messages that cannot be read.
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
