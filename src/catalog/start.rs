//! Construction of the catalog, its tables and background workers, and the handler for peer
//! requests.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::Worker;
use quorate_blob::{Blobs, ExtentRow};
use quorate_cluster::tables::{Coordinator, Repair, Tables};
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message};
use quorate_registry::Registry;

use super::body::limiter::BodyLimiter;
use super::classes::StorageClasses;
use super::classes::pack_state::PackSettings;
use super::encryption::key_messages::KeyRequest;
use super::gc::GcSettings;
use super::messages::{CatalogReply, CatalogRequest};
use super::rows::{ObjectRow, UploadRow, VersionRow};
use super::service::{Catalog, CatalogLimits};
use super::usage::{CountResult, CountedKeys};
use super::values::{KvRow, RegisterRow};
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

    /// Returns the background workers for lost writes, garbage collection, orphans and lifecycle
    /// rules.
    #[must_use]
    pub fn workers(&self, settings: GcSettings) -> [Worker; 4] {
        let gc = self.garbage_collector();
        [
            self.lost_write_worker(),
            gc.collector_worker(settings),
            gc.orphan_worker(settings.read_grace),
            gc.lifecycle_worker(settings.lifecycle_day),
        ]
    }

    /// Returns the background workers that pack small objects and reclaim the space of packs.
    /// Pausing `repair` also pauses packing and repacking.
    #[must_use]
    pub fn packing_workers(
        &self,
        settings: PackSettings,
        collection: GcSettings,
        repair: &Arc<Repair>,
    ) -> Vec<Worker> {
        let collector = self.garbage_collector().pack_collector((collection, settings), repair);
        let packer = settings.enabled.then(|| self.packer(settings, repair));
        packer.into_iter().chain([collector]).collect()
    }

    /// Handles a request from a peer.
    ///
    /// # Errors
    /// Returns a [`HandlerError`] if the request cannot be decoded or the response cannot be
    /// encoded.
    #[boxed]
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        if let Ok(key_request) = decode_message::<KeyRequest>(&request.body) {
            let reply = encode_message(&self.key_rotation().serve_key_request(key_request).await);
            return reply
                .map(Message::from)
                .map_err(|error| HandlerError::Failed(error.to_string()));
        }
        let Ok(catalog_request) = decode_message::<CatalogRequest>(&request.body) else {
            return self.registry.serve(request).await;
        };
        let response = match catalog_request {
            CatalogRequest::PurgeFloor { partition, bounds_changes } => {
                let floor = self.purge_watermark_as_of(partition.into(), bounds_changes);
                Ok(CatalogReply::PurgeFloor { floor })
            }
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
            CatalogRequest::Reencoding { bucket } => {
                Ok(CatalogReply::Reencoding { left: self.backlog.census(Some(bucket)).pending() })
            }
            CatalogRequest::Packing { bucket } => self
                .local_packing_status(bucket)
                .await
                .map(|status| CatalogReply::Packing { status }),
            CatalogRequest::References { queries } => {
                let extents = self.garbage_collector().local_references(queries).await;
                Ok(CatalogReply::References { extents })
            }
            CatalogRequest::OldestPending => self.oldest_pending().await,
            request @ (CatalogRequest::Backlogs { .. }
            | CatalogRequest::PendingKeys { .. }
            | CatalogRequest::OverdueRows { .. }) => self.serve_outbox_request(request).await,
            CatalogRequest::LastKeys(query) => self.local_last_keys(query).await,
            CatalogRequest::Lost { routing, sort } => {
                self.local_lost_writes(routing, sort).map(|lost| CatalogReply::Lost { lost })
            }
            CatalogRequest::TakeLost { key, lost } => {
                self.lost_writes.accept_report(key, lost).await.map(|()| CatalogReply::Done)
            }
        };
        encode_message(&response.unwrap_or_else(CatalogReply::failed))
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }
}
