//! Routing of bucket and credential changes to the member that coordinates them.
//!
//! A gateway coordinates its own changes, and Paxos orders concurrent ones. A forwarded change has an
//! unknown outcome if its coordinator fails, and a repetition could undo a later change. Only a gateway
//! without a working disk or without a majority therefore forwards it to the *change coordinator*.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::consensus::Backoff;
use quorate_base::env::{deadline_in, log, timeout_at};
use quorate_base::types::NodeId;
use quorate_cluster::tables::{Coordinator, Outcome, TableId, max_registry_staleness};
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message, PeerError, ServiceId, call_large};

use super::error::RegistryError;
use super::exchange::FullTable;
use super::messages::{RegistryReply, RegistryRequest};
use super::records::MAX_REPLICATION_FACTOR;
use super::rows::BucketState;
use super::service::Registry;

/// RPC service for registry requests. The object catalog uses the same service for its requests.
pub const REGISTRY_SERVICE: ServiceId = ServiceId(5);

/// Timeout for a response from a peer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a node coordinates a change itself, because the change coordinator is silent.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time within which a restarted peer resets a connection to its previous process.
const RESET_DELAY_MAX: Duration = Duration::from_secs(1);

/// Sends a registry or catalog request to `peer` and returns its response.
pub async fn call_peer<A: DeserializeOwned>(
    coordinator: &Coordinator,
    peer: NodeId,
    request: &(impl Serialize + Sync),
) -> Result<A, RegistryError> {
    let request = Message::from(encode_message(request)?);
    let response = send_request(coordinator, peer, request, RESPONSE_TIMEOUT).await?;
    Ok(decode_message(&response.body)?)
}

/// Sends an encoded request to `peer`, and returns the encoded response.
#[boxed]
async fn send_request(
    coordinator: &Coordinator,
    peer: NodeId,
    request: Message,
    timeout: Duration,
) -> Result<Message, RegistryError> {
    let (transport, clock) = (&**coordinator.transport(), &*coordinator.context().clock);
    let deadline = deadline_in(clock, timeout);
    // The row of a large layout does not fit in one frame.
    let result = call_large(transport, clock, (peer, REGISTRY_SERVICE), request, deadline).await;
    result.map_err(|error| RegistryError::Unavailable {
        outcome: if error.certainly_not_done() { Outcome::None } else { Outcome::Unknown },
        reason: format!("{}: {error}", coordinator.peers().name_of(peer)),
    })
}

impl Registry {
    /// Applies a change. If the coordinator restarts during the request, the change is repeated if that
    /// is safe. Only a success then settles the outcome.
    #[boxed]
    pub(super) async fn change(
        &self,
        request: RegistryRequest,
    ) -> Result<RegistryReply, RegistryError> {
        let clock = &*self.coordinator.context().clock;
        let duplicate = request.applies_at_most_once().then(|| request.clone());
        let repeat_until = deadline_in(clock, RESET_DELAY_MAX);
        match (self.route_unless_hung(request).await, duplicate) {
            (
                Err(error @ RegistryError::Unavailable { outcome: Outcome::Unknown, .. }),
                Some(again),
            ) if clock.monotonic() < repeat_until => {
                self.route_unless_hung(again).await.or(Err(error))
            }
            (result, _) => result,
        }
    }

    /// Applies a change on this node, unless it cannot store the change or reach a majority. The local row may be
    /// stale, so only a result that a Paxos round has confirmed counts.
    async fn apply_as_gateway(&self, request: &RegistryRequest) -> Option<RegistryReply> {
        // The root credential's change scans all credentials, and every starting node requests it.
        if matches!(request, RegistryRequest::KeepRoot { .. })
            || !self.is_writable()
            || self.coordinator.has_failed(self.coordinator.context().node)
            || self.cannot_store_change().await
        {
            return None;
        }
        let row = || self.cache.bucket_row(request.swapped_bucket()?.as_str());
        let mut refused = None;
        if row().is_some_and(|it| it.state == BucketState::Active) {
            match self.apply_detached(request.clone()).await {
                RegistryReply::Failed { error }
                    if !matches!(
                        error,
                        RegistryError::Unavailable { .. } | RegistryError::Internal { .. }
                    ) =>
                {
                    refused = Some((error, row()));
                }
                reply => return Some(reply),
            }
        }
        if !self.refresh_named_row(request).await {
            return None;
        }
        Some(match refused.filter(|it| it.1 == row()) {
            Some((error, _)) => RegistryReply::Failed { error },
            None => self.apply_detached(request.clone()).await,
        })
    }

    /// Returns whether this node now has the current row of `request`.
    async fn refresh_named_row(&self, request: &RegistryRequest) -> bool {
        match request.named_row() {
            Some((TableId::Buckets, name)) => match self.cache.bucket_row(&name) {
                Some(row) => self.refresh_row(&row).await.is_ok(),
                None => true,
            },
            Some((_, id)) => match self.cache.credential_row(&id) {
                Some(row) => self.refresh_row(&row).await.is_ok(),
                // The change coordinator may know the credential.
                None => matches!(request, RegistryRequest::CreateCredential { .. }),
            },
            None => true,
        }
    }

    /// Applies a change on this node if possible, and otherwise on the change coordinator.
    async fn route_change(&self, request: RegistryRequest) -> Result<RegistryReply, RegistryError> {
        let change_coordinator = self.change_coordinator()?;
        let is_local = change_coordinator == self.coordinator.context().node;
        let mut own_failure = None;
        if !is_local && let Some(reply) = self.apply_as_gateway(&request).await {
            match reply {
                failure @ RegistryReply::Failed {
                    error: RegistryError::Unavailable { outcome: Outcome::None, .. },
                } => own_failure = Some(failure),
                reply => return reply.into_result(),
            }
        }
        let forwarded = if is_local || !self.responds(change_coordinator).await {
            None
        } else {
            Some(self.forward_change(change_coordinator, &request).await)
        };
        let reply = match forwarded {
            // Any member may coordinate a change, so this node takes over if the request certainly
            // had no effect.
            None
            | Some(
                Err(RegistryError::Unavailable { outcome: Outcome::None, .. })
                | Ok(RegistryReply::Failed {
                    error: RegistryError::Unavailable { outcome: Outcome::None, .. },
                }),
            ) => match own_failure {
                Some(failure) => failure,
                None => self.apply_detached(request).await,
            },
            Some(Err(RegistryError::Unavailable { .. })) if request.is_repeatable() => {
                self.apply_detached(request).await
            }
            Some(result) => {
                let reply = result?;
                // The coordinator may consider this node down and not send it the change. This node
                // therefore fetches the change, so that its client sees the result.
                if let Err(error) =
                    self.fetch_change(change_coordinator, request.changed_row(&reply)).await
                {
                    log::debug!(%change_coordinator, %error, "failed to fetch a committed registry change");
                }
                reply
            }
        };
        reply.into_result()
    }

    /// Returns whether `peer` responds to a query. A change that is sent to a peer which has just
    /// restarted, frozen or died would end with an unknown outcome.
    async fn responds(&self, peer: NodeId) -> bool {
        let Ok(query) = encode_message(&RegistryRequest::LayoutVersion) else { return false };
        let deadline = deadline_in(&*self.coordinator.context().clock, PROBE_TIMEOUT);
        let call =
            self.coordinator.transport().call(peer, REGISTRY_SERVICE, query.into(), deadline);
        // The earliest releases reject this query.
        matches!(call.await, Ok(_) | Err(PeerError::Refused { .. }))
    }

    async fn forward_change(
        &self,
        change_coordinator: NodeId,
        request: &RegistryRequest,
    ) -> Result<RegistryReply, RegistryError> {
        // Members that missed the change may keep using their stale registry for a limited time.
        // The coordinator may have to wait for that time to pass.
        let timeout =
            RESPONSE_TIMEOUT + max_registry_staleness(usize::from(MAX_REPLICATION_FACTOR));
        let request = Message::from(encode_message(request)?);
        let response =
            send_request(&self.coordinator, change_coordinator, request, timeout).await?;
        Ok(decode_message(&response.body)?)
    }

    /// Fetches and merges the row that `change_coordinator` changed. Falls back to a full exchange
    /// if that node's release cannot serve a single row.
    async fn fetch_change(
        &self,
        change_coordinator: NodeId,
        row: Option<(TableId, String)>,
    ) -> Result<bool, RegistryError> {
        if let Some((table, sort)) = row
            && let Ok(true) = self.exchange_row(change_coordinator, table, sort).await
        {
            return Ok(true);
        }
        self.exchange_all(change_coordinator).await
    }

    /// Applies a change in a detached task, so that a client that disconnects cannot leave a bucket
    /// half deleted.
    fn apply_detached(&self, request: RegistryRequest) -> BoxFuture<'_, RegistryReply> {
        Box::pin(async move {
            let (sender, receiver) = oneshot::channel();
            let registry = self.clone();
            let work = async move { drop(sender.send(registry.apply_with_retries(request).await)) };
            self.coordinator.context().tasks.spawn("catalogue change", work.boxed()).detach();
            receiver.await.unwrap_or_else(|_| {
                let (outcome, reason) = (Outcome::Unknown, "this node is shutting down".to_owned());
                RegistryReply::Failed { error: RegistryError::Unavailable { outcome, reason } }
            })
        })
    }

    /// Pauses before another attempt, or returns false if none remains.
    pub(super) async fn back_off(&self, backoff: &mut Backoff) -> bool {
        let context = self.coordinator.context();
        let Some(pause) = backoff.pause(context.entropy.next_u64()) else { return false };
        context.clock.sleep(pause).await;
        true
    }

    /// Applies a change, and retries it if a concurrent change wins.
    async fn apply_with_retries(&self, request: RegistryRequest) -> RegistryReply {
        let mut backoff = Backoff::default();
        loop {
            match self.apply_once(request.clone()).await {
                Ok(reply) => return reply,
                Err(RegistryError::Superseded | RegistryError::Overtaken) => {}
                Err(error) => return RegistryReply::Failed { error },
            }
            if !self.back_off(&mut backoff).await {
                break;
            }
        }
        // No attempt had any effect. A deletion that has already fenced its bucket never reaches
        // this point, because it waits for the outcome instead of retrying.
        let reason =
            "the change repeatedly conflicted with concurrent changes to the same row".to_owned();
        let error = RegistryError::Unavailable { outcome: Outcome::None, reason };
        RegistryReply::Failed { error }
    }

    async fn apply_once(&self, request: RegistryRequest) -> Result<RegistryReply, RegistryError> {
        match request {
            RegistryRequest::CreateBucket(params) => self.apply_create_bucket(params).await?,
            RegistryRequest::SetBucket { name, id, level } => {
                self.apply_level(&name, id, level).await?;
            }
            RegistryRequest::SetVersioning { name, id, versioning } => {
                self.apply_versioning(&name, id, versioning).await?;
            }
            RegistryRequest::SetLock { name, id, rule } => {
                self.apply_lock_rule(&name, id, rule).await?;
            }
            RegistryRequest::ChangeSettings { name, id, change } => {
                self.apply_settings(&name, id, change).await?;
            }
            RegistryRequest::DeleteBucket { name, id } => {
                self.apply_delete_bucket(&name, id).await?;
            }
            RegistryRequest::CreateCredential { name, given } => {
                let access_key_id = self.apply_create_credential(name, given).await?;
                return Ok(RegistryReply::Credential { access_key_id });
            }
            RegistryRequest::DeleteCredential { access_key_id } => {
                self.apply_delete_credential(&access_key_id).await?;
            }
            RegistryRequest::SetQuota { access_key_id, quota } => {
                self.apply_quota(&access_key_id, quota).await?;
            }
            RegistryRequest::ChangeRateLimits { access_key_id, change } => {
                self.apply_rate_limits(&access_key_id, change).await?;
            }
            RegistryRequest::SetSecret { access_key_id, secret } => {
                self.apply_secret(&access_key_id, &secret).await?;
            }
            RegistryRequest::KeepRoot { access_key_id, secret } => {
                self.apply_root_credential(access_key_id, secret).await?;
            }
            RegistryRequest::EraseOldSecrets => self.erase_old_secrets().await?,
            RegistryRequest::SecretState => {
                return Ok(RegistryReply::SecretState { state: self.secret_state() });
            }
            RegistryRequest::StoredValues { id, epoch } => {
                let values = self.local_values(id, epoch).await;
                return Ok(RegistryReply::StoredValues { values });
            }
            RegistryRequest::Silence { members } => {
                return Ok(RegistryReply::Silence { times: self.silence_of(&members) });
            }
            RegistryRequest::LayoutVersion => {
                let version = self.coordinator.layout()?.version();
                return Ok(RegistryReply::LayoutVersion { version });
            }
            RegistryRequest::Digest { table } => {
                let digest = self.table_summary(table).await?.digest;
                return Ok(RegistryReply::Digest { digest: digest.to_le_bytes().to_vec() });
            }
            RegistryRequest::Rows { table, after, known } => {
                // The peer has found a difference, so this node's exchange must not rest.
                self.coordinator.context().activity().note();
                let page = move |contents: FullTable| contents.differing_from(&known).page(&after);
                let rows = self.full_table(table, page).await?;
                return Ok(RegistryReply::Rows { rows });
            }
            RegistryRequest::Row { table, sort } => {
                let rows = self.read_row(table, sort).await?.page(&Bytes::new());
                return Ok(RegistryReply::Rows { rows });
            }
        }
        Ok(RegistryReply::Done)
    }

    /// Returns whether the local disk would delay a change. The disks of a server may rest for hours, so
    /// only a probe can tell.
    async fn cannot_store_change(&self) -> bool {
        match self.coordinator.transport().is_local(self.coordinator.context().node) {
            true => !self.coordinator.does_disk_commit().await,
            false => self.coordinator.is_disk_stalled().await,
        }
    }

    /// Works like [`Self::route_change`], but ends once the local disk is declared hung. The change needs
    /// that disk for its response.
    async fn route_unless_hung(
        &self,
        request: RegistryRequest,
    ) -> Result<RegistryReply, RegistryError> {
        let (context, mut change) =
            (self.coordinator.context(), Box::pin(self.route_change(request)));
        loop {
            let until = deadline_in(&*context.clock, RESPONSE_TIMEOUT / 2);
            if let Some(result) = timeout_at(&*context.clock, until, &mut change).await {
                return result;
            }
            if self.is_writable() && self.coordinator.has_failed(context.node) {
                let reason = "the disk of this node does not respond; retry the request".to_owned();
                return Err(RegistryError::Unavailable { outcome: Outcome::Unknown, reason });
            }
        }
    }

    /// Handles a request from a peer.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the request cannot be decoded or the response cannot be encoded.
    #[boxed]
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let request = decode_message::<RegistryRequest>(&request.body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        // A change that this node cannot store would end with an unknown outcome. The sender takes
        // over a change that has not begun.
        let reply = if !request.is_query() && self.cannot_store_change().await {
            let reason = "the disk of the change coordinator does not respond".to_owned();
            let error = RegistryError::Unavailable { outcome: Outcome::None, reason };
            RegistryReply::Failed { error }
        } else {
            self.apply_detached(request).await
        };
        encode_message(&reply)
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }
}
