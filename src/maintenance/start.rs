//! The construction of the workers, and the handler for peer requests.

use std::sync::Arc;

use crate::gc::GcSettings;
use crate::handles::{GarbageCollector, Maintenance};
use crate::messages::{JobReply, JobRequest};
use quorate_base::codec::decode_message;
use quorate_base::env::Worker;
use quorate_catalog::keys::KeyRequest;
use quorate_catalog::operations::encode_reply;
use quorate_catalog::{Catalog, PackSettings};
use quorate_cluster::tables::Repair;
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message};

impl GarbageCollector {
    /// Returns the workers for garbage collection, orphans, lifecycle rules and stranded extents.
    #[must_use]
    pub fn workers(&self, settings: GcSettings) -> [Worker; 4] {
        [
            self.collector_worker(settings),
            self.orphan_worker(settings.read_grace),
            self.lifecycle_worker(settings.lifecycle_day),
            self.reference_checker(),
        ]
    }

    /// Returns the workers that pack small objects and reclaim the space of packs. Pausing `repair`
    /// also pauses packing and repacking.
    #[must_use]
    pub fn packing_workers(
        &self,
        settings: PackSettings,
        collection: GcSettings,
        repair: &Arc<Repair>,
    ) -> Vec<Worker> {
        let collector = self.pack_collector((collection, settings), repair);
        let packer = settings.enabled.then(|| self.catalog.packs().packer(settings, repair));
        packer.into_iter().chain([collector]).collect()
    }
}

/// Handles a request from a peer. Returns `None` if the request is not for a job of this crate.
#[boxed]
pub async fn serve(catalog: &Catalog, request: &Message) -> Option<Result<Message, HandlerError>> {
    if let Ok(request) = decode_message::<KeyRequest>(&request.body) {
        return Some(encode_reply(Ok(catalog.key_rotation().serve_key_request(request).await)));
    }
    let reply = match decode_message(&request.body).ok()? {
        JobRequest::PurgeFloor { partition, bounds_changes } => {
            let floor = catalog.purge_watermark_as_of(partition.into(), bounds_changes);
            Ok(JobReply::PurgeFloor { floor })
        }
        JobRequest::Reencoding { bucket } => Ok(JobReply::Reencoding {
            left: catalog.reencode_backlog().census(Some(bucket)).pending(),
        }),
        JobRequest::Packing { bucket } => catalog
            .packs()
            .local_packing_status(bucket)
            .await
            .map(|status| JobReply::Packing { status }),
        JobRequest::References { queries } => {
            let extents = catalog.garbage_collector().local_references(queries).await;
            Ok(JobReply::References { extents })
        }
    };
    Some(encode_reply(reply))
}
