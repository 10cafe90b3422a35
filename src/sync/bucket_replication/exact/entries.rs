//! The sender of key-value entries.

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use quorate_catalog::Catalog;
use quorate_delivery::{DigestQuery, DigestScope, ReplicaOutcome};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{KvMode, ReplicationRule};
use quorate_values::{EntryDelivery, LostEntry, OutgoingEntry};

use super::frame::{decode_response, encode_request};
use super::messages::{Reply, Request};
use super::peer::{ExactError, ExactPeer, ExactRequest};

/// The reason that a destination cannot receive key-value entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum EntryObstacle {
    /// The destination receives plain S3 requests.
    #[error("the target receives plain S3 requests; back them up with 'quorate kv export'")]
    PlainTarget,
    /// A member of either cluster lacks the feature.
    #[error(
        "a node of the destination runs an older release; upgrade it, and finalize a held upgrade"
    )]
    OlderRelease,
    /// Only one of the buckets stores siblings.
    #[error("the destination bucket has another key-value mode; create it with the same --kv")]
    OtherMode,
    /// The target's access key has no access to the key-value API.
    #[error("the target's access key needs kv:PutValue, kv:DeleteValue and kv:ListKeys")]
    Denied,
}

impl EntryObstacle {
    /// Returns the text for reports.
    pub(crate) fn to_report(self) -> String {
        format!("key-value entries are left out, because {self}")
    }
}

/// The result of sending an entry.
pub enum SentEntry {
    /// The peer has this state or a later one, or there was nothing to send.
    Delivered,
    /// The peer has written the register in a later term, so this write must be set aside.
    Lost(LostEntry),
    /// The peer cannot receive entries.
    LeftOut(EntryObstacle),
}

/// Returns the reason that a peer cannot receive entries, without sending one.
pub(crate) async fn probe_entries(
    catalog: &Catalog,
    peer: &ExactPeer,
    bucket: &BucketRecord,
    scope: DigestScope,
) -> Result<Option<EntryObstacle>, ExactError> {
    if let Some(obstacle) = peer.entry_obstacle(catalog, bucket).await? {
        return Ok(Some(obstacle));
    }
    let request = Request::InspectEntries { scope, entries: Vec::new(), known: None };
    let reply = peer.call(catalog, &request, None).await?;
    Ok(matches!(reply, Reply::EntriesDenied).then_some(EntryObstacle::Denied))
}

/// Returns the key-value mode of a remote bucket, and whether the bucket has entries. The result is
/// `None` if the peer does not tell.
#[boxed]
pub async fn survey_entries(peer: &ExactPeer) -> Option<(KvMode, bool)> {
    let rules = Some(vec![ReplicationRule { enabled: true, ..ReplicationRule::default() }]);
    let scope = DigestScope { prefix: String::new(), rules };
    let mut query = DigestQuery { scope, after: None, leaves: Vec::new() };
    loop {
        let (token, body, length) =
            encode_request(&Request::DigestEntries(query.clone()), None).ok()?;
        let request = ExactRequest { token, key: None, length, body };
        let response = decode_response(&peer.transport.exchange(request).await.ok()?)?;
        let Reply::Digest { count, next, .. } = response.reply else { return None };
        if count > 0 || next.is_none() {
            return Some((response.kv?, count > 0));
        }
        // A cursor that does not advance would never end the scan.
        query.after = Some(next.filter(|it| Some(it) > query.after.as_ref())?);
    }
}

/// Sends the current state of an entry.
///
/// # Errors
/// Returns an error if the peer has not acknowledged the entry.
#[boxed]
pub async fn send_entry(
    catalog: &Catalog,
    peer: &ExactPeer,
    request: &EntryDelivery<'_>,
) -> Result<SentEntry, ExactError> {
    if let Some(obstacle) = peer.entry_obstacle(catalog, request.bucket).await? {
        return Ok(SentEntry::LeftOut(obstacle));
    }
    // The ticket must be older than the read.
    let ticket = peer.ticket(catalog, request.bucket).await?;
    let Some(entry) = request.read_outgoing().await? else { return Ok(SentEntry::Delivered) };
    let OutgoingEntry { state, is_deletion, is_encrypted, if_lost, .. } = entry;
    if is_encrypted && !peer.transport.is_confidential() {
        let reason = "cannot send an encrypted value over plain HTTP; use an https URL";
        return Err(ExactError::Retry(reason.to_owned()));
    }
    let (key, length) = (request.key.clone(), state.len() as u64);
    let apply = Request::ApplyEntry { key, ticket, is_deletion, is_encrypted, length };
    let data = (stream::iter([Ok(state)]).boxed(), length);
    match (peer.call(catalog, &apply, Some(data)).await?, if_lost) {
        (Reply::Applied(ReplicaOutcome::Applied | ReplicaOutcome::Ignored), _) => {
            Ok(SentEntry::Delivered)
        }
        (Reply::Applied(ReplicaOutcome::Conflict), Some(lost)) => Ok(SentEntry::Lost(lost)),
        (Reply::EntriesDenied, _) => Ok(SentEntry::LeftOut(EntryObstacle::Denied)),
        _ => Err(ExactError::invalid_response()),
    }
}
