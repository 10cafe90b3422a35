//! Construction of the catalog and its tables, and the handler for peer requests.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::codec::decode_message;
use quorate_blob::{Blobs, ExtentRow};
use quorate_cluster::tables::{Coordinator, Tables};
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message};
use quorate_registry::Registry;

use super::body::limiter::BodyLimiter;
use super::classes::StorageClasses;
use super::messages::{CatalogReply, CatalogRequest, encode_reply};
use super::rows::{ObjectRow, UploadRow, VersionRow};
use super::service::{Catalog, CatalogLimits};
use super::usage::{CountResult, CountedKeys};
use super::value_rows::{KvRow, RegisterRow};
use super::write_hook::CatalogWriteHook;

/// The dependencies of a [`Catalog`].
pub struct CatalogParts {
    /// The coordinator of replicated rows.
    pub coordinator: Coordinator,
    /// The registry of buckets and credentials.
    pub registry: Registry,
    /// The extent store.
    pub blobs: Blobs,
    /// The write hook that is installed on the local replica.
    pub write_hook: Arc<CatalogWriteHook>,
    /// The storage class settings.
    pub classes: StorageClasses,
    /// The size thresholds and concurrency limits.
    pub limits: CatalogLimits,
}

impl Catalog {
    /// Returns the replicated tables of the catalog, the extent store and the registry.
    #[must_use]
    pub fn tables() -> Tables {
        Registry::tables()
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
        let CatalogParts { coordinator, registry, blobs, write_hook, classes, limits } = parts;
        write_hook.jobs.open(
            &**coordinator.replica().rows().meta(),
            coordinator.context(),
            limits.attached_max,
        );
        write_hook.marks.open(&**coordinator.replica().rows().meta());
        Self {
            coordinator,
            registry,
            blobs,
            limits,
            bodies: Arc::new(BodyLimiter::new(limits.bodies_max, limits.attached_max.0)),
            lost_writes: Arc::clone(&write_hook.lost_writes),
            key_locks: Arc::default(),
            classes: Arc::new(classes),
            backlog: Arc::clone(&write_hook.backlog),
            packing: Arc::default(),
            jobs: Arc::clone(&write_hook.jobs),
            marks: Arc::clone(&write_hook.marks),
            usage_cache: Arc::default(),
            assignment: Arc::default(),
            known_damage: Arc::default(),
            quotas: Arc::default(),
            kms_keys: Arc::default(),
            key_fences: Arc::clone(&write_hook.key_fences),
            outbox: Arc::clone(&write_hook.outbox),
            origin: Arc::default(),
            context: None,
        }
    }

    /// Handles a request from a peer.
    ///
    /// # Errors
    /// Returns a [`HandlerError`] if the request cannot be decoded or the response cannot be
    /// encoded.
    #[boxed]
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let Ok(catalog_request) = decode_message::<CatalogRequest>(&request.body) else {
            return match self.serve_marks(&request).await {
                Some(response) => response,
                None => self.registry.serve(request).await,
            };
        };
        let response = match catalog_request {
            CatalogRequest::Count { shards, age_max_millis } => {
                let segments = shards.into_iter().map(CountedKeys::of_shard).collect();
                let age_max = Duration::from_millis(age_max_millis);
                let all = self.usage_cache.count_local(self, segments, age_max).await;
                let counted = all.into_iter().map_while(CountResult::counted).collect();
                Ok(CatalogReply::Counted { counted })
            }
            CatalogRequest::CountSegments { segments, age_max_millis } => {
                let age_max = Duration::from_millis(age_max_millis);
                let counted = self.usage_cache.count_local(self, segments, age_max).await;
                Ok(CatalogReply::CountedSegments { counted })
            }
            CatalogRequest::OldestPending => self.oldest_pending().await,
            CatalogRequest::Lost { routing, sort } => {
                self.local_lost_writes(routing, sort).map(|lost| CatalogReply::Lost { lost })
            }
            CatalogRequest::TakeLost { key, lost } => {
                self.lost_writes.accept_report(key, lost).await.map(|()| CatalogReply::Done)
            }
        };
        encode_reply(response)
    }
}
