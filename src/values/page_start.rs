//! The estimate of the key at which the last page of a range starts, for scans in reverse.
//!
//! One replica of each index shard reads its last keys backward. That replica may be stale, so the
//! result only selects the part of the range that a quorum scan then reads.

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::handle::KvStore;
use quorate_base::codec::decode_message;
use quorate_base::ring::ScanRange;
use quorate_base::types::SortSmall;
use quorate_catalog::CatalogError;
use quorate_catalog::operations::encode_reply;
use quorate_cluster::tables::{LastKeys, Outcome, ReplicationError, ScanQuery, TableId};
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message};
use quorate_registry::{BucketRecord, call_peer};
use quorate_store::next_prefix;

use super::listing::{KV_PAGE_BYTES_MAX, KvListing};

/// The maximum number of keys that a replica returns.
const KEYS_MAX: usize = 2_000;

/// A request for the last keys of a range within one scan range.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LastKeysQuery {
    table: TableId,
    routing: Bytes,
    start: Bytes,
    end: Option<Bytes>,
    prefix: Bytes,
    delimiter: Option<Bytes>,
    max: usize,
}

/// A peer request about keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ValueRequest {
    /// Returns the last local keys of a range of the key-value API.
    LastKeys(LastKeysQuery),
}

/// The response to a [`ValueRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ValueReply {
    /// The response to [`ValueRequest::LastKeys`].
    LastKeys(LastKeys),
}

impl<'a> KvStore<'a> {
    /// Handles a request from a peer. Returns `None` if the request is not about keys.
    #[boxed('a)]
    pub async fn serve(self, request: &Message) -> Option<Result<Message, HandlerError>> {
        let ValueRequest::LastKeys(query) = decode_message(&request.body).ok()?;
        Some(encode_reply(self.local_last_keys(query).await))
    }

    /// Returns the key from which the range has about one page of entries, or `None` if the whole
    /// range has fewer.
    pub(crate) async fn estimate_page_start(
        self,
        bucket: &BucketRecord,
        query: &ScanQuery,
        listing: &KvListing,
    ) -> Result<Option<Bytes>, CatalogError> {
        let prefix_end = next_prefix(&query.prefix).map(Bytes::from);
        let end = listing.end.clone().into_iter().chain(prefix_end).min();
        let shards =
            query.slices.iter().map(|it| self.last_keys_of_shard(bucket, query, (it, &end)));
        let (mut keys, mut start) = (Vec::new(), None);
        for shard in try_join_all(shards).await? {
            keys.extend(shard.keys);
            start = start.max(shard.stopped_at);
        }
        keys.sort_small_by(|one, other| other.0.cmp(&one.0));
        keys.dedup_by(|one, other| one.0 == other.0);
        let mut bytes = 0;
        let is_last = |(index, (_, size)): &(usize, (Bytes, usize))| {
            bytes += size;
            index + 1 >= query.max || (listing.has_values && bytes > KV_PAGE_BYTES_MAX)
        };
        Ok(start.max(keys.into_iter().enumerate().find(is_last).map(|(_, (key, _))| key)))
    }

    async fn last_keys_of_shard(
        self,
        bucket: &BucketRecord,
        query: &ScanQuery,
        (routing, end): (&Bytes, &Option<Bytes>),
    ) -> Result<LastKeys, CatalogError> {
        let layout = self.coordinator.layout()?;
        let is_before_end = |it: &ScanRange| end.as_ref().is_none_or(|end| it.start < *end);
        let Some(scan_range) =
            layout.scan_ranges_of_shard(routing).into_iter().rfind(is_before_end)
        else {
            return Ok(LastKeys::default());
        };
        let request = LastKeysQuery {
            table: query.table,
            routing: routing.clone(),
            start: query.from.clone().max(scan_range.start.clone()),
            end: end.clone(),
            prefix: query.prefix.clone(),
            delimiter: query.delimiter.clone(),
            // Keys are spread evenly over the shards, but a common prefix can occur in all of them.
            max: if query.delimiter.is_some() { query.max } else { query.max / 8 + 8 },
        };
        let me = self.coordinator.context().node;
        let mut replicas = self.catalog.live_replicas(&layout, bucket, &scan_range);
        replicas.sort_small_by_key(|node| *node != me);
        for node in replicas {
            let reply = match node == me {
                true => self.local_last_keys(request.clone()).await.ok(),
                false => {
                    let request = ValueRequest::LastKeys(request.clone());
                    call_peer(self.coordinator, node, &request).await.ok()
                }
            };
            if let Some(ValueReply::LastKeys(mut last)) = reply {
                // The keys of earlier scan ranges are unknown.
                let boundary = (scan_range.start > query.from).then_some(scan_range.start);
                last.stopped_at = last.stopped_at.max(boundary);
                return Ok(last);
            }
        }
        let reason = "no replica of an index shard responded to a scan in reverse".to_owned();
        Err(CatalogError::Unavailable { outcome: Outcome::None, reason })
    }

    /// Reads the last keys of a range from the local replica.
    async fn local_last_keys(self, query: LastKeysQuery) -> Result<ValueReply, CatalogError> {
        let LastKeysQuery { table, routing, start, end, prefix, delimiter, max } = query;
        let scan_range = self.coordinator.layout()?.scan_range_of_key(&routing, &start);
        if self.coordinator.is_rebuilding(scan_range.partition) {
            return Err(ReplicationError::Moved.into());
        }
        let range = ScanRange { start, end, ..scan_range };
        let replica = self.coordinator.replica();
        let last = replica.last_keys(table, &range, (prefix, delimiter), max.min(KEYS_MAX)).await;
        Ok(ValueReply::LastKeys(last.map_err(ReplicationError::from)?))
    }
}
