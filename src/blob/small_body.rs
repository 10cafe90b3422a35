//! Writes of small bodies: one message and one sync per replica.
//!
//! The body is stored as one extent. The extent's own id selects its replicas, so that the bodies
//! of a bucket spread over all nodes. Earlier releases *attached* the extent to its object record:
//! they used the object's routing key to select the replicas. Attached bodies are still read,
//! repaired and garbage collected.
//!
//! The body is replicated in the same way as a record ([`Fanout`]). At strict consistency
//! levels, the write skips a replica that is down, rejects the write or does not respond, provided
//! that a quorum remains. Repair soon informs a replica of any body that it missed.
//!
//! Servers need all replicas before the acknowledgement ([`Placement::protected`]).
//!
//! Storing bodies of up to 64 KiB inline instead would save a sync, but no CPU time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;

use quorate_base::codec::{Crc32c, encode_format, encode_message};
use quorate_base::env::deadline_in;
use quorate_base::env::mutation::has_bug;
use quorate_base::types::{ExtentId, NodeId};
use quorate_cluster::tables::{Fanout, Payload, WriteAnswer, WriteResponse};
use quorate_macros::boxed;
use quorate_network::net::Message;

use super::context::BlobContext;
use super::error::BlobError;
use super::extent::{BlobWriteParams, CHUNK_BYTES, ExtentRecord, ExtentRef, LOCAL_SLOT};
use super::lane::{LaneError, check_may_acknowledge, lane_result, quorum_error};
use super::placement::{Placement, is_in_one_domain};
use super::wire::{BLOB_SERVICE, BlobRequest, STALL_MAX};

/// How long a replica may be silent before a fallback node takes its place.
const FALLBACK_DELAY: Duration = Duration::from_millis(500);
/// The same time for the disk of a server, where every write waits for the slowest replica.
const DISK_FALLBACK_DELAY: Duration = Duration::from_millis(100);

/// A small body that is being sent to its replicas.
struct SmallBody {
    context: Arc<BlobContext>,
    id: ExtentId,
    /// The key that selects the partition of the extent.
    routing: Bytes,
    params: BlobWriteParams,
    body: Bytes,
    checksums: Vec<Crc32c>,
}

impl Payload for SmallBody {
    type Remark = LaneError;

    const HEARS_ALL: bool = false;

    fn bring(
        &self,
        node: NodeId,
        hinted_for: Option<NodeId>,
    ) -> BoxFuture<'static, WriteResponse<LaneError>> {
        let record = self.context.record(self.body.len() as u64, &self.routing, &self.params);
        let record = encode_format(&ExtentRecord { hinted_for, ..record });
        let (context, extent, body) = (Arc::clone(&self.context), self.id, self.body.clone());
        let checksums = self.checksums.clone();
        async move {
            let stored = match record {
                Err(error) => Err(LaneError::Failed(error.to_string())),
                Ok(record) if node == context.local_node() => {
                    store_small_body(&context, extent, &checksums, &body, record.into()).await
                }
                Ok(record) => {
                    let record = record.into();
                    let request = BlobRequest::PutWhole { extent, checksums, record };
                    send_small_body(&context, node, request, body).await
                }
            };
            let outcome = match &stored {
                Ok(()) => WriteAnswer::Durable,
                Err(LaneError::Full(_)) => WriteAnswer::NotDone,
                // The node may have stored the body. Its row then stays live until garbage
                // collection identifies it as an orphan.
                Err(LaneError::Failed(_)) => WriteAnswer::Uncertain,
            };
            WriteResponse { node, answer: outcome, remark: stored.err() }
        }
        .boxed()
    }
}

/// Writes a small body as one extent.
///
/// # Errors
/// Returns an error if fewer replicas stored the body than the consistency level requires.
#[boxed]
pub(super) async fn put_small_body(
    context: &Arc<BlobContext>,
    late_permits: &Arc<Semaphore>,
    params: BlobWriteParams,
    body: Bytes,
) -> Result<ExtentRef, BlobError> {
    let Placement { id, plan } =
        Placement::new(context, &params, None)?.protected(context, &params)?;
    let needs_two_domains = params.needs_two_domains();
    let routing = Bytes::copy_from_slice(id.as_bytes());
    let (length, is_protected) = (body.len() as u64, params.awaits_protection());
    let delay = if is_protected { DISK_FALLBACK_DELAY } else { FALLBACK_DELAY };
    let checksums = body.chunks(CHUNK_BYTES).map(Crc32c::of).collect();
    let body = SmallBody { context: Arc::clone(context), id, routing, params, body, checksums };
    let mut write = Fanout::begin(&context.coordinator, &plan, body, delay);
    let is_spread =
        |stored: &[NodeId]| !needs_two_domains || !is_in_one_domain(context, &plan, stored);
    let skips_wait = has_bug("head-before-bytes");
    if !(skips_wait || write.reached().await && write.until(&is_spread).await) {
        let failure = write.refused();
        let errors = failure
            .answers
            .into_iter()
            .filter_map(|answer| Some((answer.node, answer.remark?.into())))
            .collect();
        return Err(quorum_error(context, &plan, plan.writes(), errors));
    }
    if is_protected {
        for node in write.replaced() {
            context.stragglers.avoid(node, context.clock().monotonic());
        }
    }
    // Each pending message to a slow replica retains the whole body, so `late_permits` limits the
    // number of writes that continue in the background.
    write.continue_in_background(late_permits);
    Ok(ExtentRef { id, length, code: None })
}

pub(super) async fn store_small_body(
    context: &BlobContext,
    extent: ExtentId,
    checksums: &[Crc32c],
    body: &Bytes,
    record: Bytes,
) -> Result<(), LaneError> {
    check_may_acknowledge(context)?;
    let chunks: Vec<(Crc32c, Bytes)> = checksums
        .iter()
        .enumerate()
        .map(|(index, crc)| {
            let start = index * CHUNK_BYTES;
            (*crc, body.slice(start..body.len().min(start + CHUNK_BYTES)))
        })
        .collect();
    Ok(context.segments.put_whole(extent, LOCAL_SLOT, chunks, record).await?)
}

async fn send_small_body(
    context: &BlobContext,
    node: NodeId,
    request: BlobRequest,
    body: Bytes,
) -> Result<(), LaneError> {
    let failed = |reason: String| LaneError::Failed(reason);
    let header = encode_message(&request).map_err(|error| failed(error.to_string()))?;
    let site = context.coordinator.context();
    // The message reports no progress, so it gets at least the time of any other replica request.
    let timeout = context.coordinator.timeouts().answer.max(STALL_MAX * 2);
    let deadline = deadline_in(&*site.clock, timeout);
    let message = Message { body: header.into(), attachment: body };
    let response = context
        .coordinator
        .transport()
        .call(node, BLOB_SERVICE, message, deadline)
        .await
        .map_err(|error| failed(error.to_string()))?;
    lane_result(&response.body)
}
