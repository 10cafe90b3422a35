//! The handler for key rotation requests, both from peers and from this node.

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};

use crate::handles::KeyRotation;
use quorate_base::types::NodeId;
use quorate_catalog::CatalogError;
use quorate_catalog::index::RowCursor;
use quorate_catalog::keys::{KeyCallError, KeyReply, KeyRequest, send_key_request};
use quorate_cluster::tables::ReplicationError;

/// How long a node may take for one request. A page of a rewrap may wait for Vault and for other
/// replicas.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);

impl KeyRotation<'_> {
    /// Runs a request on `node`, which may be this node.
    pub(super) async fn run_key_request(
        &self,
        node: NodeId,
        request: KeyRequest,
    ) -> Result<KeyReply, KeyCallError> {
        match node == self.catalog.coordinator().context().node {
            true => self.serve_key_request(request).await.into_result(),
            false => {
                send_key_request(self.catalog.coordinator(), node, &request, REQUEST_TIMEOUT).await
            }
        }
    }

    /// Executes a request on this node.
    pub(crate) fn serve_key_request(&self, request: KeyRequest) -> BoxFuture<'_, KeyReply> {
        let served = self.try_key_request(request);
        served
            .map(|reply| reply.unwrap_or_else(|error| KeyReply::Failed(error.to_string())))
            .boxed()
    }

    async fn try_key_request(&self, request: KeyRequest) -> Result<KeyReply, CatalogError> {
        let (replica, now) = (
            self.catalog.coordinator().replica(),
            self.catalog.coordinator().context().clock.monotonic(),
        );
        match request {
            KeyRequest::CountKeyReferences { from } => {
                return self.count_local_page(from).await.map(KeyReply::Counted);
            }
            KeyRequest::RewrapRows { coordinator, bucket, from } => {
                if from == RowCursor::default() {
                    // A node that missed the rotation would consider all of its rows current.
                    self.catalog.registry().fetch_keys_from(coordinator).await?;
                }
                return self.rewrap_local_page(bucket, from).await.map(KeyReply::Rewrapped);
            }
            KeyRequest::ShareVaultKey { name, encrypted } => {
                return Ok(KeyReply::Shared(
                    self.catalog.kms_keys().share_key(&(name, encrypted), now),
                ));
            }
            KeyRequest::StoreRewrapped { revisions } => {
                let stored = join_all(revisions.iter().map(|revision| replica.revise(revision)));
                stored.await.into_iter().try_for_each(|stored| stored.map(drop))?;
            }
            KeyRequest::RefreshVaultKeys => self.catalog.kms().refresh_intermediate_keys().await?,
            KeyRequest::SetKeyFence { id, key } => {
                self.catalog.key_fences().set_fence(id, key, now);
                // The count reads only durable rows, and it must see every change that was accepted
                // before the fence.
                replica.flush().await.map_err(ReplicationError::from)?;
            }
            KeyRequest::ConfirmKeyFence { id } => {
                if !self.catalog.key_fences().confirm_fence(id, now) {
                    let reason = "the node restarted during the count, or the count took too long";
                    return Ok(KeyReply::Failed(reason.to_owned()));
                }
            }
            KeyRequest::LiftKeyFence { id } => self.catalog.key_fences().lift_fence(id),
        }
        Ok(KeyReply::Done)
    }
}
