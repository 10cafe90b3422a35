//! The receiver, which decodes a request, applies it to the catalog and encodes the response. It
//! does not depend on HTTP, so the S3 frontend, the site listener and the simulation all use it.

use bytes::Bytes;
use http::StatusCode;
use prometheus::IntCounterVec;

use quorate_base::codec::Crc32c;
use quorate_base::env::{PerNode, metrics};
use quorate_base::types::Key;
use quorate_catalog::{BodySource, ByteStream, Catalog, CatalogError, ObjectRecord};
use quorate_delivery::{
    ChangeDelivery, ReadCheck, ReplicaData, ReplicaError, ReplicaOutcome, ReplicaReceiver,
    ReplicaSender,
};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::ChangeSource;
use quorate_values::{ENTRY_BYTES_MAX, EntryOutcome, ReceivedEntry, Values};

use crate::bucket_replication::incarnation::Incarnation;

use super::exposure::Exposure;
use super::frame::{FrameReader, RequestToken, encode_response};
use super::messages::{DataLocation, DataRequest, Reply, Request, Response};
use super::sender::EAGER_BYTES_MAX;
use super::{entry_history, removals};

static RECEIVED: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_replication_received_total",
        "Changes that other Quorate clusters replicated to this node. The result is `applied`, \
         `ignored` for a duplicate or an outdated change, `conflict` for a change of an earlier \
         term, or `failed`.",
        &["result"],
    )
});

const NULL_IS_RETAINED: ReplicaError = ReplicaError::Invalid(
    "it would replace a null version, and the target's access key is denied s3:DeleteObjectVersion",
);

/// An encoded response. The sender needs only the body.
#[derive(Clone, Debug)]
pub struct ExactResponse {
    /// The HTTP status that describes the result in logs and metrics.
    pub status: StatusCode,
    /// The body.
    pub body: Bytes,
}

/// A sender's permission for key-value entries, which S3 permissions do not imply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryAccess {
    /// The request may concern entries.
    Allowed,
    /// The request may concern only objects.
    Denied,
}

/// An authenticated sender, and its permissions beyond the kind of its request.
#[derive(Clone, Copy)]
pub struct SenderAccess<'a> {
    /// The sender.
    pub sender: &'a ReplicaSender,
    /// The permission for key-value entries.
    pub entries: EntryAccess,
    /// The permission to read an object, whose data the sender needs to heal its own version.
    pub may_read: ReadCheck<'a>,
    /// Whether a policy forbids the sender to delete the versions of this versioned bucket.
    pub retains_versions: bool,
    /// The way in which the sender could erase the bucket's history, if one is known.
    pub exposure: Option<Exposure>,
}

impl<'a> SenderAccess<'a> {
    /// Returns the access of a sender that may read every object and change every entry, as a site may.
    #[must_use]
    pub fn unrestricted(sender: &'a ReplicaSender) -> Self {
        let (entries, may_read) = (EntryAccess::Allowed, &|_: &ObjectRecord| Ok(()));
        Self { sender, entries, may_read, retains_versions: false, exposure: None }
    }
}

/// Handles one request from an authenticated sender. The caller must have checked that the sender
/// may make requests of the token's kind in `bucket`. A failure is reported in the response.
#[boxed]
pub async fn receive(
    catalog: &Catalog,
    bucket: &BucketRecord,
    sender: SenderAccess<'_>,
    token: RequestToken,
    body: ByteStream,
) -> ExactResponse {
    let mut body = FrameReader::new(body);
    let (status, reply) = match Box::pin(handle(catalog, bucket, sender, token, &mut body)).await {
        Ok(reply) => (StatusCode::OK, reply),
        Err(error) => {
            body.discard(2 * EAGER_BYTES_MAX).await;
            let (status, is_permanent) = classify(&error);
            (status, Reply::Failed { reason: error.to_string(), is_permanent })
        }
    };
    let result = match reply {
        Reply::Applied(ReplicaOutcome::Applied) => Some("applied"),
        Reply::Applied(ReplicaOutcome::Ignored) => Some("ignored"),
        Reply::Applied(ReplicaOutcome::Conflict) => Some("conflict"),
        Reply::Failed { .. } if token.kind.is_write() => Some("failed"),
        _ => None,
    };
    result.iter().for_each(|result| RECEIVED.with_label_values(&[*result]).inc());
    let ticket = catalog.coordinator().context().now();
    let removals = match sender.sender {
        ReplicaSender::Bucket(_) => removals::stored(catalog, bucket),
        ReplicaSender::Site(_) => None,
    };
    let is_target = matches!(sender.sender, ReplicaSender::Bucket(_));
    let incarnation = is_target.then(|| Incarnation::of(bucket));
    match encode_response(&Response {
        incarnation,
        exposure: sender.exposure,
        removals,
        ticket,
        kv: Some(bucket.settings.kv),
        can_withdraw: true,
        damaged: Some(catalog.damaged_versions(bucket.id)),
        is_versioned: bucket.is_versioned(),
        reply,
    }) {
        Ok(body) => ExactResponse { status, body },
        Err(_) => ExactResponse { status: StatusCode::INTERNAL_SERVER_ERROR, body: Bytes::new() },
    }
}

/// Returns the status of a failure, and whether the failure is permanent.
const fn classify(error: &ReplicaError) -> (StatusCode, bool) {
    match error {
        ReplicaError::Invalid(_) => (StatusCode::BAD_REQUEST, true),
        ReplicaError::Catalog(CatalogError::Locked) => (StatusCode::FORBIDDEN, true),
        ReplicaError::Denied(_) | ReplicaError::Catalog(CatalogError::QuotaExceeded { .. }) => {
            (StatusCode::FORBIDDEN, false)
        }
        ReplicaError::Unready(_) => (StatusCode::CONFLICT, false),
        ReplicaError::Catalog(CatalogError::Body(_) | CatalogError::NoSuchUpload) => {
            (StatusCode::BAD_REQUEST, false)
        }
        ReplicaError::Catalog(_) => (StatusCode::SERVICE_UNAVAILABLE, false),
    }
}

async fn handle(
    catalog: &Catalog,
    bucket: &BucketRecord,
    SenderAccess { sender, entries: access, may_read, retains_versions, .. }: SenderAccess<'_>,
    token: RequestToken,
    body: &mut FrameReader,
) -> Result<Reply, ReplicaError> {
    let request = body.read_message(token).await.map_err(CatalogError::from)?;
    if let Some(length) = request.attached_length() {
        body.expect_data(length);
    } else {
        body.next().await.map_err(CatalogError::from)?;
        body.verify().map_err(CatalogError::from)?;
    }
    let mut receiver = catalog.exact_replication().replica_receiver(bucket, sender)?;
    receiver.retains_versions = retains_versions;
    Ok(match request {
        Request::Hello => Reply::Done,
        Request::Removals(notices) => {
            Box::pin(removals::store(catalog, bucket, notices))
                .await
                .map_err(CatalogError::from)?;
            Reply::Done
        }
        Request::Data(request) => Box::pin(handle_data(&receiver, request, may_read, body)).await?,
        Request::ApplyEntry { .. } | Request::DigestEntries(_) | Request::InspectEntries { .. }
            if access == EntryAccess::Denied =>
        {
            body.discard(ENTRY_BYTES_MAX as u64).await;
            Reply::EntriesDenied
        }
        Request::ApplyEntry { key, ticket, is_deletion, is_encrypted, .. } => {
            let (source, _permit) = (entry_source(sender, &key)?, catalog.kv().reserve_body()?);
            let state = read_entry(body).await?;
            let entry = ReceivedEntry { source, ticket, is_deletion, is_encrypted, state };
            Reply::Applied(apply_entry(catalog, bucket, &key, entry).await?)
        }
        Request::DigestEntries(query) => {
            Box::pin(receiver.serve_entry_digests(&query)).await?.into()
        }
        Request::InspectEntries { scope, entries, known } => {
            let mut statuses = Box::pin(receiver.serve_entry_statuses(&scope, &entries)).await?;
            for (entry, status) in entries.iter().zip(&mut statuses) {
                if known.is_some() && status.digest.is_some() {
                    let limited = catalog.kv().digest_of_known(bucket, &entry.key, known.as_ref());
                    status.digest = Box::pin(limited).await?.map(|it| it.1);
                }
            }
            Reply::Inspected(statuses)
        }
        Request::Apply { change, ticket, data } => {
            let applied = receiver.apply_change(*change, ticket, data_at(data, body)).await;
            Reply::Applied(applied.map_err(|error| explain_lock(error, bucket, &receiver))?)
        }
        Request::Stage { change, chunk_bytes } => {
            Reply::Staged(Box::pin(receiver.stage(*change, chunk_bytes)).await?)
        }
        Request::Chunk { key, upload, number, .. } => {
            receiver.put_chunk(&key, (upload, number), body).await?;
            Reply::Done
        }
        Request::Discard { key, upload } => {
            receiver.discard_staged(&key, upload).await?;
            Reply::Done
        }
        Request::Digest(query) => Box::pin(receiver.serve_digests(&query)).await?.into(),
        Request::Inspect { scope, versions, omits_withdrawn } => {
            let mut statuses = Box::pin(receiver.serve_statuses(&scope, &versions)).await?;
            if omits_withdrawn {
                receiver.omit_withdrawn(&versions, &mut statuses).await?;
            }
            Reply::Inspected(statuses)
        }
    })
}

/// Names the policy as the cause if it has protected a version in a bucket without object lock.
fn explain_lock(
    error: ReplicaError,
    bucket: &BucketRecord,
    receiver: &ReplicaReceiver<'_>,
) -> ReplicaError {
    let is_locked = matches!(error, ReplicaError::Catalog(CatalogError::Locked));
    if is_locked && receiver.retains_versions && bucket.lock.is_none() {
        NULL_IS_RETAINED
    } else {
        error
    }
}

fn data_at(location: DataLocation, body: &mut FrameReader) -> ReplicaData<'_> {
    match location {
        DataLocation::Withheld => ReplicaData::Withheld,
        DataLocation::Attached => ReplicaData::Attached(body),
        DataLocation::Staged(upload) => ReplicaData::Staged(upload),
    }
}

async fn handle_data(
    receiver: &ReplicaReceiver<'_>,
    request: DataRequest,
    may_read: ReadCheck<'_>,
    frame: &mut FrameReader,
) -> Result<Reply, ReplicaError> {
    Ok(match request {
        DataRequest::Check(query) => {
            Reply::Checked(Box::pin(receiver.serve_data_check(&query)).await?)
        }
        DataRequest::Fetch { body, offset } => {
            let piece = receiver.serve_body_piece(&body, offset, may_read).await?;
            piece.map_or(Reply::NoData, |data| Reply::Piece { crc: Crc32c::of(&data), data })
        }
        DataRequest::Stage { body, chunk_bytes } => {
            let staged = receiver.stage_healing(&body, chunk_bytes).await?;
            staged.map_or(Reply::Done, Reply::Staged)
        }
        DataRequest::Heal { body, data } => {
            receiver.heal_body(&body, data_at(data, frame)).await?;
            // The data of a version that needed no healing has not been read.
            frame.discard(body.length).await;
            Reply::Done
        }
    })
}

/// Returns the origin of an entry, after checking that the request was authorized for its key.
fn entry_source(sender: &ReplicaSender, key: &Key) -> Result<ChangeSource, ReplicaError> {
    match sender {
        ReplicaSender::Site(name) => Ok(ChangeSource::Site(name.clone())),
        ReplicaSender::Bucket(rights) if rights.key.as_ref() == Some(key) => {
            Ok(ChangeSource::Replication)
        }
        ReplicaSender::Bucket(_) => {
            Err(ReplicaError::Invalid("its key differs from the key of the request"))
        }
    }
}

async fn read_entry(body: &mut FrameReader) -> Result<Bytes, ReplicaError> {
    if body.length() > Some(ENTRY_BYTES_MAX as u64) {
        return Err(ReplicaError::Unready("the entry exceeds 16 MiB; resolve its siblings"));
    }
    let mut state = Vec::new();
    while let Some(piece) = body.next().await.map_err(CatalogError::from)? {
        state.extend_from_slice(&piece);
    }
    body.verify().map_err(CatalogError::from)?;
    Ok(state.into())
}

async fn apply_entry(
    catalog: &Catalog,
    bucket: &BucketRecord,
    key: &Key,
    entry: ReceivedEntry,
) -> Result<ReplicaOutcome, ReplicaError> {
    if entry.source == ChangeSource::Replication {
        entry_history::save(catalog, bucket, key).await?;
    }
    match catalog.kv().apply_entry(bucket, key, entry).await? {
        EntryOutcome::Applied => Ok(ReplicaOutcome::Applied),
        EntryOutcome::Ignored => Ok(ReplicaOutcome::Ignored),
        EntryOutcome::Conflict => Ok(ReplicaOutcome::Conflict),
        EntryOutcome::Deferred(reason) => Err(ReplicaError::Unready(reason)),
        EntryOutcome::Invalid => Err(ReplicaError::Invalid("the key-value entry is malformed")),
    }
}
