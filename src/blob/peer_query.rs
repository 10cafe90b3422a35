//! Queries that ask one node whether it stores an extent, and which fragment it stores.

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::deadline_in;
use quorate_base::types::{ExtentId, NodeId};
use quorate_network::net::Message;

use super::context::BlobContext;
use super::wire::{BLOB_SERVICE, BlobReply, BlobRequest, FragmentClaim, STALL_MAX};

/// Returns whether `node` stores the extent and knows of no corruption in it.
pub(super) async fn node_has_extent(
    context: &BlobContext,
    node: NodeId,
    extent: ExtentId,
) -> Result<bool, String> {
    if node == context.local_node() {
        return Ok(context.has_extent(extent));
    }
    let request = encode_message(&BlobRequest::Holds { extent });
    let message = Message::from(request.map_err(|error| error.to_string())?);
    let deadline = deadline_in(&*context.coordinator.context().clock, STALL_MAX);
    let transport = context.coordinator.transport();
    let response = transport.call(node, BLOB_SERVICE, message, deadline).await;
    let response = response.map_err(|error| error.to_string())?;
    let reply = decode_message(&response.body).map_err(|error| error.to_string())?;
    Ok(matches!(reply, BlobReply::Held))
}

/// Returns the number of the fragment that `node` stores, if any. If `rival` has the same fragment,
/// `node` may switch to another fragment.
pub(super) async fn query_fragment(
    context: &BlobContext,
    node: NodeId,
    extent: ExtentId,
    rival: Option<FragmentClaim>,
) -> Result<Option<u8>, String> {
    if node == context.local_node() {
        return Ok(context.local_fragment_record(extent).await.map(|(record, _)| record.fragment));
    }
    let request = encode_message(&BlobRequest::Which { extent, rival });
    let request = Message::from(request.map_err(|error| error.to_string())?);
    let deadline = deadline_in(&*context.coordinator.context().clock, STALL_MAX);
    let transport = context.coordinator.transport();
    let response = transport.call(node, BLOB_SERVICE, request, deadline).await;
    let response = response.map_err(|error| error.to_string())?;
    match decode_message(&response.body).map_err(|error| error.to_string())? {
        BlobReply::Keeps { fragment } => Ok(Some(fragment)),
        BlobReply::NotHeld => Ok(None),
        other => Err(format!("unexpected response {other:?}")),
    }
}
