//! The sender, which delivers one change of the outbox to a peer.
//!
//! A small object travels with its metadata. For a larger object the sender first offers the
//! metadata, so that a duplicate or a rejected object costs no transfer. An object above the chunk
//! size is staged at the receiver, and a later attempt sends only the missing chunks.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};

use quorate_macros::boxed;

use crate::bucket_replication::metrics::WITHDRAWALS;
use quorate_base::causality::HybridTime;
use quorate_base::types::UploadId;
use quorate_catalog::{Catalog, DeliveryRequest};
use quorate_delivery::{ChangeDelivery, OutgoingReplica, ReplicaOutcome};
use quorate_registry::settings::Purpose;

use super::messages::{DataLocation, Reply, Request};
use super::peer::{ExactError, ExactPeer};

/// The size up to which data is sent without an offer, in bytes.
pub(super) const EAGER_BYTES_MAX: u64 = 256 << 10;

/// The maximum number of chunks of one object.
pub(super) const CHUNKS_MAX: u16 = 10_000;

/// The number of chunks of one object that are in flight.
const CONCURRENT_CHUNKS: usize = 4;

/// The result of a delivered change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The peer has the change or a later state of the key, or the change no longer exists.
    Delivered,
    /// The peer set the change aside, because it has written the same key in a later term. This
    /// happens only between sites, after a forced failover.
    Conflict,
}

/// Sends the current state of the key or version that a change refers to.
///
/// # Errors
/// Returns an error if the peer has not acknowledged the change.
#[boxed]
pub async fn send_change(
    catalog: &Catalog,
    peer: &ExactPeer,
    request: DeliveryRequest<'_>,
) -> Result<Sent, ExactError> {
    let sender = Sender { catalog, peer, request };
    let (ticket, Some(replica)) = sender.read().await? else { return Ok(Sent::Delivered) };
    let is_withdrawal = request.withdrawn_version().is_some();
    if !peer.can_withdraw() {
        // An older site would assume that the sender had checked the version's locks.
        let ignores_locks = replica.change.is_blind_deletion()
            && request.bucket.lock.is_some()
            && request.subscription.purpose() == Purpose::Site;
        if ignores_locks || replica.change.needs_withdrawals() {
            let reason = "the destination's release cannot follow the deletion of this version; \
                          upgrade the destination";
            return Err(ExactError::Retry(reason.to_owned()));
        }
        if is_withdrawal {
            return Ok(Sent::Delivered);
        }
    }
    let length = replica.change.data_length();
    let is_eager = length <= EAGER_BYTES_MAX.min(peer.chunk_bytes)
        && !request.change.summary.kind.is_metadata_change()
        && !replica.change.is_deletion()
        && !is_withdrawal
        && request.change.summary.relayed_from().is_none();
    let mut outcome = match is_eager {
        true => ReplicaOutcome::NeedsData,
        false => sender.apply(&replica, ticket, DataLocation::Withheld).await?,
    };
    if outcome == ReplicaOutcome::NeedsData {
        if replica.is_decrypted() && !peer.transport.is_confidential() {
            let reason = "cannot send an encrypted object over plain HTTP; use an https URL";
            return Err(ExactError::Retry(reason.to_owned()));
        }
        outcome = match length <= peer.chunk_bytes {
            true => sender.apply(&replica, ticket, DataLocation::Attached).await?,
            false => Box::pin(sender.send_in_chunks(&replica)).await?,
        };
    }
    if is_withdrawal && outcome == ReplicaOutcome::Applied {
        WITHDRAWALS.with_label_values(&[request.subscription.target.as_str()]).inc();
    }
    match outcome {
        ReplicaOutcome::Applied | ReplicaOutcome::Ignored => Ok(Sent::Delivered),
        ReplicaOutcome::Conflict => Ok(Sent::Conflict),
        ReplicaOutcome::NeedsData => Err(ExactError::invalid_response()),
    }
}

struct Sender<'a> {
    catalog: &'a Catalog,
    peer: &'a ExactPeer,
    request: DeliveryRequest<'a>,
}

impl Sender<'_> {
    /// Obtains a ticket, and then reads the state to send. The order matters.
    async fn read(&self) -> Result<(HybridTime, Option<OutgoingReplica>), ExactError> {
        let ticket = self.peer.ticket(self.catalog, self.request.bucket).await?;
        Ok((ticket, self.catalog.exact_replication().read_replica(self.request).await?))
    }

    async fn apply(
        &self,
        replica: &OutgoingReplica,
        ticket: HybridTime,
        data: DataLocation,
    ) -> Result<ReplicaOutcome, ExactError> {
        let length = replica.change.data_length();
        let attached = (data == DataLocation::Attached).then(|| (replica.read(0..length), length));
        let request = Request::Apply { change: Box::new(replica.change.clone()), ticket, data };
        match self.peer.call(self.catalog, &request, attached).await? {
            Reply::Applied(outcome) => Ok(outcome),
            _ => Err(ExactError::invalid_response()),
        }
    }

    async fn send_in_chunks(
        &self,
        replica: &OutgoingReplica,
    ) -> Result<ReplicaOutcome, ExactError> {
        let length = replica.change.data_length();
        let chunk_bytes = self.peer.chunk_bytes.max(length.div_ceil(CHUNKS_MAX.into()));
        let stage = Request::Stage { change: Box::new(replica.change.clone()), chunk_bytes };
        let Reply::Staged(staged) = self.peer.call(self.catalog, &stage, None).await? else {
            return Err(ExactError::invalid_response());
        };
        let (upload, stored) = (staged.upload, BTreeSet::from_iter(staged.chunks));
        let count = u16::try_from(length.div_ceil(chunk_bytes)).unwrap_or(CHUNKS_MAX);
        let missing: Vec<u16> = (1..=count).filter(|number| !stored.contains(number)).collect();
        let transfers = stream::iter(missing)
            .map(|number| self.send_chunk(replica, (upload, number), chunk_bytes));
        let transferred: Result<(), ExactError> =
            transfers.buffer_unordered(CONCURRENT_CHUNKS).try_collect().await;
        // The transfer may have outlasted the ticket, and the key may have changed since.
        let (ticket, current) = self.read().await?;
        if let Some(current) = current.filter(|it| it.change.has_same_data(&replica.change)) {
            transferred?;
            return self.apply(&current, ticket, DataLocation::Staged(upload)).await;
        }
        let discard = Request::Discard { key: replica.change.key.clone(), upload };
        self.peer.call(self.catalog, &discard, None).await?;
        Err(ExactError::Retry("the object changed while it was being sent".to_owned()))
    }

    async fn send_chunk(
        &self,
        replica: &OutgoingReplica,
        (upload, number): (UploadId, u16),
        chunk_bytes: u64,
    ) -> Result<(), ExactError> {
        let start = u64::from(number - 1) * chunk_bytes;
        let length = chunk_bytes.min(replica.change.data_length() - start);
        let request = Request::Chunk { key: replica.change.key.clone(), upload, number, length };
        let data = (replica.read(start..start + length), length);
        self.peer.call(self.catalog, &request, Some(data)).await.map(drop)
    }
}
