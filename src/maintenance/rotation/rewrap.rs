//! Rewrapping of a bucket's object keys and values under the current generation of their master
//! key. Object bodies are not rewritten.
//!
//! The members take turns. Each member rewraps its local rows and sends the results to the other
//! replicas, so that replicas differ only briefly. A replica that misses a result rewraps the row
//! in its own turn.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::handles::KeyRotation;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{deadline_in, log};
use quorate_base::types::{BucketId, NodeId, SortedMap};
use quorate_catalog::index::RowCursor;
use quorate_catalog::keys::{
    EncryptedRecord, KeyCallError, KeyReply, KeyRequest, RewrapPage, TABLES, WrappedPart,
    client_key, send_key_request, storage_members,
};
use quorate_catalog::{CatalogError, VersionId};
use quorate_cluster::tables::{LocalRow, Outcome, ReplicaSet, Revision};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_values::Values;

/// How long a node rewraps before it returns a page.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// The number of failures after which a page ends, so that the page fits in one message.
const PAGE_FAILURES: usize = 512;
/// The number of rows that are rewrapped concurrently.
const BATCH_ROWS: usize = 64;
/// The maximum number of record bytes sent to one replica per batch.
const BATCH_BYTES: usize = 3 << 20;
/// How long another replica may take to store a batch.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of one page of a rewrap.
#[derive(Clone, Debug, Default)]
pub struct RewrapResult {
    /// The number of records that were checked.
    pub seen: u64,
    /// The number of records that were rewrapped.
    pub rewrapped: u64,
    /// `KEY: REASON` for each record that keeps an old generation, and `*: REASON` for each node
    /// that failed.
    pub left: Vec<String>,
    /// The opaque position of the next page, or `None` on the last page.
    pub next: Option<(Bytes, Option<VersionId>)>,
}

/// A position in the rewrap of a bucket. Members take turns in the order of their IDs.
#[derive(Serialize, Deserialize)]
struct RewrapPosition {
    node: NodeId,
    from: RowCursor,
}

impl RewrapPosition {
    fn start_of(node: NodeId) -> Self {
        Self { node, from: RowCursor::default() }
    }

    fn parse(token: &[u8]) -> Result<Self, CatalogError> {
        let position = hex::decode(token).ok().and_then(|bytes| decode_message(&bytes).ok());
        let reason =
            "invalid 'after' value; pass the 'next' value of an earlier response".to_owned();
        position.ok_or(CatalogError::Refused { reason })
    }

    fn into_token(self) -> Result<Bytes, CatalogError> {
        Ok(hex::encode(encode_message(&self)?).into())
    }
}

impl<'a> KeyRotation<'a> {
    /// Rewraps one page of a bucket's objects, versions, open uploads and values. `after` is empty
    /// for the first page, and [`RewrapResult::next`] for later pages.
    ///
    /// # Errors
    /// Returns [`CatalogError::Refused`] if `after` is invalid, or if a member runs a release that
    /// does not support rewrapping.
    #[boxed('a)]
    pub async fn rewrap(
        self,
        bucket: &BucketRecord,
        (after, _): (Bytes, Option<VersionId>),
    ) -> Result<RewrapResult, CatalogError> {
        let members = storage_members(self.catalog.coordinator())?;
        let mut done = RewrapResult::default();
        let next = if after.is_empty() {
            done.left = self.prepare_rewrap(&members).await;
            members.first().copied().map(RewrapPosition::start_of)
        } else {
            let RewrapPosition { node, from } = RewrapPosition::parse(&after)?;
            let page = self.rewrap_page_on(node, bucket.id, from).await;
            (done.seen, done.rewrapped, done.left) = (page.seen, page.rewrapped, page.left);
            let following = members.into_iter().find(|member| *member > node);
            page.next
                .map(|from| RewrapPosition { node, from })
                .or(following.map(RewrapPosition::start_of))
        };
        done.next = next.map(RewrapPosition::into_token).transpose()?.map(|token| (token, None));
        Ok(done)
    }

    /// Switches every member to the latest Vault key versions, so that no member uses an outdated
    /// version for a row that the rewrap has already passed. Returns one message per member that
    /// failed.
    async fn prepare_rewrap(&self, members: &[NodeId]) -> Vec<String> {
        let refresh = |node: &NodeId| self.run_key_request(*node, KeyRequest::RefreshVaultKeys);
        let mut failures = Vec::new();
        for (node, reply) in members.iter().zip(join_all(members.iter().map(refresh)).await) {
            match reply {
                // A member that is down is reported in its turn.
                Ok(_) | Err(KeyCallError::Down) => {}
                Err(error) => {
                    let name = self.catalog.coordinator().peers().name_of(*node);
                    failures.push(format!("*: {}", error.about_node(&name)));
                }
            }
        }
        failures
    }

    async fn rewrap_page_on(&self, node: NodeId, bucket: BucketId, from: RowCursor) -> RewrapPage {
        let request = KeyRequest::RewrapRows {
            coordinator: self.catalog.coordinator().context().node,
            bucket,
            from,
        };
        let error = match self.run_key_request(node, request).await {
            Ok(KeyReply::Rewrapped(page)) => return page,
            Ok(_) => KeyCallError::unexpected_reply(),
            Err(error) => error,
        };
        let name = self.catalog.coordinator().peers().name_of(node);
        let failure = format!("*: {}, so its replicas were not checked", error.about_node(&name));
        RewrapPage { left: vec![failure], ..RewrapPage::default() }
    }

    /// Rewraps one page of this node's rows.
    pub(super) async fn rewrap_local_page(
        &self,
        bucket: BucketId,
        from: RowCursor,
    ) -> Result<RewrapPage, CatalogError> {
        let Some(bucket) = self.catalog.registry().bucket_by_id(bucket) else {
            let reason = "this node does not know the bucket".to_owned();
            return Err(CatalogError::Unavailable { outcome: Outcome::None, reason });
        };
        let clock = &*self.catalog.coordinator().context().clock;
        let until = deadline_in(clock, PAGE_TIME);

        let (mut done, mut next) = (RewrapPage::default(), Some(from));
        while let Some(cursor) = next.take() {
            let (rows, following) =
                self.catalog.local_rows_at(&TABLES, bucket.id.as_bytes(), &cursor).await?;
            for batch in rows.chunks(BATCH_ROWS) {
                let has_progress = done.seen + done.rewrapped > 0 || !done.left.is_empty();
                if has_progress && (clock.monotonic() >= until || done.left.len() >= PAGE_FAILURES)
                {
                    let key = batch.first().map(|first| first.row.stored(first.partition));
                    return Ok(RewrapPage {
                        next: key.map(|key| RowCursor { table: cursor.table, key }),
                        ..done
                    });
                }
                self.rewrap_batch(&bucket, batch, &mut done).await?;
            }
            next = following;
            if clock.monotonic() >= until {
                break;
            }
        }
        Ok(RewrapPage { next, ..done })
    }

    async fn rewrap_batch(
        &self,
        bucket: &BucketRecord,
        rows: &[LocalRow],
        done: &mut RewrapPage,
    ) -> Result<(), CatalogError> {
        let (layout, context) =
            (self.catalog.coordinator().layout()?, self.catalog.coordinator().context());
        let results = join_all(rows.iter().map(|row| self.rewrap_row(bucket, row))).await;
        let mut outgoing: SortedMap<NodeId, Vec<Revision>> = SortedMap::new();
        for (row, result) in rows.iter().zip(results) {
            let replica_set =
                ReplicaSet::of(&layout, row.row.partition_near(&layout, row.partition));
            let replicas = replica_set.owners(usize::from(row.n));
            done.seen += u64::from(replicas.first() == Some(&context.node));
            match result {
                Ok(None) => {}
                Ok(Some(revision)) => {
                    done.rewrapped += 1;
                    for peer in replicas.iter().filter(|node| **node != context.node) {
                        outgoing.entry(*peer).or_default().push(revision.clone());
                    }
                }
                Err(error) => {
                    let key = client_key(&row.row);
                    done.left
                        .push(format!("{}: {error}", key.as_ref().map_or("?", |key| key.as_str())));
                }
            }
        }
        join_all(outgoing.into_iter().map(|(peer, batch)| self.send_revisions(peer, batch))).await;
        self.catalog.yield_to_clients().await;
        Ok(())
    }

    async fn send_revisions(&self, peer: NodeId, mut revisions: Vec<Revision>) {
        let mut bytes = 0;
        revisions.retain(|revision| {
            bytes += revision.record.len();
            bytes <= BATCH_BYTES
        });
        let request = KeyRequest::StoreRewrapped { revisions };
        if let Err(error) =
            send_key_request(self.catalog.coordinator(), peer, &request, STORE_TIMEOUT).await
        {
            log::debug!(%peer, %error, "a replica did not store rewrapped records");
        }
    }

    /// Rewraps a row on this node. Returns `None` if the row is current.
    async fn rewrap_row(
        &self,
        bucket: &BucketRecord,
        row: &LocalRow,
    ) -> Result<Option<Revision>, CatalogError> {
        let Some(mut record) = EncryptedRecord::of(row.row.table, &row.record)? else {
            return Ok(None);
        };
        let invalid = || CatalogError::Internal { reason: "the row has an invalid key".to_owned() };
        let key = client_key(&row.row).ok_or_else(invalid)?;
        let (mut is_changed, mut failure) = (false, None);
        for part in record.wrapped_parts() {
            let rewrapped = match part {
                WrappedPart::Value(value) => self.catalog.kv().rewrap_value(bucket, &key, value),
                WrappedPart::ObjectKey(encryption) => {
                    self.catalog.rewrap_key(bucket, &key, encryption).await
                }
            };
            match rewrapped {
                Ok(changed) => is_changed |= changed,
                // Continue with the other siblings.
                Err(error) => failure = Some(error),
            }
        }
        let mut stored = None;
        if is_changed {
            let revision = row.revision(record.stored_bytes()?);
            // If a client changed the row meanwhile, it may still be outdated. It counts as
            // rewrapped either way, so that the caller runs another pass.
            self.catalog.coordinator().replica().revise(&revision).await?;
            stored = Some(revision);
        }
        failure.map_or(Ok(stored), Err)
    }
}
