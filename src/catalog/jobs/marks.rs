//! The *marks* with which each replica tells a backup which versions and entries may have changed. The
//! write hook stores a mark in the batch of its row, so marks work at every consistency level.
//!
//! A mark's key is its *generation*, its bucket's ID and a [position](Position). A generation is named by
//! the time of its first mark, and ends when the backup collects it. A busy key therefore has one mark in
//! each generation, however long the backup is interrupted.
//!
//! # Invariants
//! 1. Only generations that have ended and are durable are collected, so a removed mark stands for no
//!    later change.
//! 2. A node that starts to mark, or whose clock was set back, first stores a mark for everything.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{UnixMillis, deadline_in};
use quorate_base::types::{BucketId, Key, NodeId, VersionName};
use quorate_cluster::tables::{NodeContext, ReplicationError, RowKey, TableId};
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message, call_large};
use quorate_registry::{REGISTRY_SERVICE, bucket_of};
use quorate_store::{Batch, Family, KeyRange, MetaStore};

use crate::error::CatalogError;
use crate::model::version_name::{parse_version_key, versions_of_key, versions_prefix};
use crate::rows::{ObjectRow, VersionState};
use crate::service::Catalog;

const MARKS: &[u8] = b"backup/mark/";
/// The key that exists while this node marks its changes.
const MARKING: &[u8] = b"backup/marking";
const PAGE_BYTES_MAX: usize = 2 << 20;
const REMOVED_AT_ONCE: usize = 2_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time within which a new generation may follow the end of a collection, in milliseconds.
const LEAD_MILLIS: u64 = 5_000;

/// The place of a version or an entry in its bucket. Encoded positions sort like listings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    /// A key-value entry.
    Entry(Key),
    /// A version or a delete marker. An unversioned object has the name [`VersionName::FIRST`].
    Version(Key, VersionName),
}

impl Position {
    /// The first byte of an entry's position, which its key follows.
    pub const ENTRIES: u8 = b'e';
    /// The first byte of a version's position, which the sort key of its row follows.
    pub const VERSIONS: u8 = b'o';

    /// Returns the encoded position of a version of `key`.
    #[must_use]
    pub fn of_version(key: &[u8], name: VersionName) -> Bytes {
        [&Self::of_key(key)[..], &name.to_bytes()].concat().into()
    }

    /// Returns the start of the positions of all versions of `key`.
    #[must_use]
    pub fn of_key(key: &[u8]) -> Bytes {
        [&[Self::VERSIONS][..], &versions_of_key(key)].concat().into()
    }

    /// Returns the starts of the positions of the entries and of the versions whose keys have `prefix`.
    #[must_use]
    pub fn of_prefix(prefix: &[u8]) -> [Bytes; 2] {
        let versions = [&[Self::VERSIONS][..], &versions_prefix(prefix)].concat();
        [[&[Self::ENTRIES], prefix].concat().into(), versions.into()]
    }

    /// Decodes a position.
    #[must_use]
    pub fn parse(encoded: &[u8]) -> Option<Self> {
        match encoded.split_first()? {
            (&Self::ENTRIES, key) => Key::new(Bytes::copy_from_slice(key)).ok().map(Self::Entry),
            (&Self::VERSIONS, sort) => {
                let (key, name) = parse_version_key(sort)?;
                Some(Self::Version(Key::new(key).ok()?, name))
            }
            _ => None,
        }
    }

    /// Returns the key.
    #[must_use]
    pub const fn key(&self) -> &Key {
        match self {
            Self::Entry(key) | Self::Version(key, _) => key,
        }
    }
}

/// The items that a mark stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Marked {
    /// Those of all buckets.
    Everything,
    /// The one at this position.
    Item(BucketId, Bytes),
    /// Those whose positions start with these bytes.
    Range(BucketId, Bytes),
}

const ITEM: u8 = 0;
const RANGE: u8 = 1;

/// The oldest marks of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MarkPage {
    keys: Vec<Bytes>,
    /// The time of the first generation with further marks, unless the page has all that were asked for.
    pub further: Option<UnixMillis>,
    /// Whether the node holds writes that it has yet to hand to their replicas.
    pub has_hints: bool,
}

fn start_of(generation: HybridTime) -> Vec<u8> {
    [MARKS, &generation.0.to_be_bytes()].concat()
}

fn parse_mark(key: &Bytes) -> Option<(UnixMillis, Marked)> {
    let (generation, rest) = key.strip_prefix(MARKS)?.split_first_chunk::<8>()?;
    let time = UnixMillis(HybridTime(u64::from_be_bytes(*generation)).millis());
    let marked = match rest.split_first_chunk::<16>() {
        Some((id, [ITEM, at @ ..])) => Marked::Item(BucketId::from_bytes(*id), key.slice_ref(at)),
        Some((id, [RANGE, at @ ..])) => Marked::Range(BucketId::from_bytes(*id), key.slice_ref(at)),
        _ => Marked::Everything,
    };
    Some((time, marked))
}

impl MarkPage {
    /// Iterates over the marks, each with a time before which it was not written.
    pub fn marks(&self) -> impl Iterator<Item = (UnixMillis, Marked)> {
        self.keys.iter().filter_map(parse_mark)
    }

    /// Returns the request that removes the marks of this page, unless it is empty.
    #[must_use]
    pub fn removal(&self) -> Option<MarkRequest> {
        self.keys.last().cloned().map(|through| MarkRequest::RemoveMarks { through })
    }
}

/// A peer request about marks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum MarkRequest {
    /// Mark all changes from now on, end the generation, and return up to `max` marks.
    CollectMarks { max: usize },
    /// Return up to `max` marks, and change nothing.
    ShowMarks { max: usize },
    /// Remove the marks up to a collected one.
    RemoveMarks { through: Bytes },
    /// Wake the backup, because the sender has marks.
    AnnounceMarks { sender: NodeId },
}

#[derive(Default)]
struct MarkState {
    is_marking: bool,
    /// The generation that receives new marks, once it has one.
    generation: Option<HybridTime>,
    /// Whether all ended generations are known to be removed. An idle node then reads no disk.
    is_drained: bool,
    /// The key before which all marks are removed. Scans start there, to skip RocksDB's tombstones.
    floor: Bytes,
    /// The end of the last collection.
    collected: HybridTime,
    /// Whether a generation has begun before that end, where a scan or a removal may miss it.
    is_misplaced: bool,
}

/// The in-memory part of one node's marks.
#[derive(Default)]
pub(crate) struct Marks {
    state: Mutex<MarkState>,
    turn: tokio::sync::Mutex<()>,
}

impl Marks {
    pub(crate) fn open(&self, meta: &dyn MetaStore) {
        let is_marking = meta.get(Family::Local, MARKING).map_or(true, |it| it.is_some());
        *self.state.lock() = MarkState { is_marking, is_drained: !is_marking, ..<_>::default() };
    }

    /// Returns the key prefix for new marks, if this node marks.
    fn prefix(&self, context: &NodeContext) -> Option<Vec<u8>> {
        let mut state = self.state.lock();
        if !state.is_marking {
            return None;
        }
        let generation = *state.generation.get_or_insert_with(|| context.now());
        state.is_misplaced |= generation < state.collected;
        Some(start_of(generation))
    }

    /// Marks a changed row of a version or an entry.
    pub(crate) fn mark_row(&self, context: &NodeContext, row: &RowKey, batch: &mut Batch) {
        let Some((prefix, bucket)) = self.prefix(context).zip(bucket_of(&row.routing)) else {
            return;
        };
        let kind =
            if row.table == TableId::Versions { Position::VERSIONS } else { Position::ENTRIES };
        let key = [&prefix[..], bucket.as_bytes(), &[ITEM, kind], &row.sort].concat();
        batch.put(Family::Local, key, Bytes::new());
    }

    /// Marks the versions that a changed object record holds or selects.
    pub(crate) fn mark_object(
        &self,
        context: &NodeContext,
        row: &RowKey,
        (before, after): (Option<&ObjectRow>, &ObjectRow),
        batch: &mut Batch,
    ) {
        let Some(prefix) = self.prefix(context) else { return };
        let mut mark = |kind, position: Bytes| {
            let key = [&prefix[..], after.bucket.as_bytes(), &[kind], &position].concat();
            batch.put(Family::Local, key, Bytes::new());
        };
        let states = [before.and_then(VersionState::of), VersionState::of(after)];
        let names = states.iter().flatten().flat_map(|it| [Some(it.name), it.null()]).flatten();
        for name in names.collect::<BTreeSet<_>>() {
            mark(ITEM, Position::of_version(&row.sort, name));
        }
        // An import stores the older versions first, and they become visible only now.
        if matches!(states, [None, Some(state)] if state.has_others) {
            mark(RANGE, Position::of_key(&row.sort));
        }
    }
}

impl Catalog {
    /// Returns whether this node may have marks.
    #[must_use]
    pub fn has_marks(&self) -> bool {
        let state = self.marks.state.lock();
        state.generation.is_some() || !state.is_drained || state.is_misplaced
    }

    async fn commit_marks(&self, batch: Batch) -> Result<(), CatalogError> {
        Ok(self.coordinator.replica().rows().commit(batch).await.map_err(ReplicationError::from)?)
    }

    /// Returns the first `max` marks before the key `end`.
    async fn mark_page(&self, end: Option<Vec<u8>>, max: usize) -> Result<MarkPage, CatalogError> {
        let all = KeyRange::prefix(MARKS);
        let start = self.marks.state.lock().floor.to_vec().max(all.start);
        let end = end.or(all.end);
        if end.as_ref().is_some_and(|end| *end <= start) {
            return Ok(MarkPage::default());
        }
        let found = self.index_entries(KeyRange { start, end }, max.saturating_add(1)).await?;
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for (key, _) in found {
            if keys.len() >= max || bytes > PAGE_BYTES_MAX {
                let further = parse_mark(&key).map(|it| it.0);
                return Ok(MarkPage { keys, further, has_hints: false });
            }
            bytes += key.len();
            keys.push(key);
        }
        Ok(MarkPage { keys, ..MarkPage::default() })
    }

    async fn start_marking(&self) -> Result<(), CatalogError> {
        if std::mem::replace(&mut self.marks.state.lock().is_marking, true) {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Family::Local, MARKING, Bytes::new());
        if let Some(everything) = self.marks.prefix(self.coordinator.context()) {
            batch.put(Family::Local, everything, Bytes::new());
        }
        // The flag is cleared if this call fails or is cancelled.
        struct Undo<'a>(Option<&'a Marks>);
        impl Drop for Undo<'_> {
            fn drop(&mut self) {
                self.0.iter().for_each(|it| it.state.lock().is_marking = false);
            }
        }
        let mut undo = Undo(Some(&self.marks));
        self.commit_marks(batch).await?;
        undo.0 = None;
        Ok(())
    }

    /// Replaces the marks that a clock has dated before it was set back by one for everything.
    async fn replace_misdated_marks(&self) -> Result<(), CatalogError> {
        let context = self.coordinator.context();
        let start = start_of(HybridTime::from_millis(context.now().millis() + LEAD_MILLIS));
        let future = KeyRange { start, ..KeyRange::prefix(MARKS) };
        let mut found = self.index_entries(future.clone(), REMOVED_AT_ONCE).await?;
        {
            let mut state = self.marks.state.lock();
            if found.is_empty() && !state.is_misplaced {
                return Ok(());
            }
            *state = MarkState { is_marking: true, is_misplaced: true, ..MarkState::default() };
        }
        loop {
            let (is_last, mut batch) = (found.len() < REMOVED_AT_ONCE, Batch::new());
            found.into_iter().for_each(|(key, _)| batch.delete(Family::Local, key));
            if let Some(everything) = self.marks.prefix(context) {
                batch.put(Family::Local, everything, Bytes::new());
            }
            self.commit_marks(batch).await?;
            if is_last {
                self.marks.state.lock().is_misplaced = false;
                return Ok(());
            }
            found = self.index_entries(future.clone(), REMOVED_AT_ONCE).await?;
        }
    }

    async fn collect_marks(&self, max: usize) -> Result<MarkPage, CatalogError> {
        self.start_marking().await?;
        if self.has_marks() {
            self.replace_misdated_marks().await?;
        }
        let end = {
            let mut state = self.marks.state.lock();
            state.is_drained &= state.generation.take().is_none();
            if state.is_drained {
                return Ok(MarkPage::default());
            }
            let now = self.coordinator.context().now();
            state.is_misplaced |= now < state.collected;
            state.collected = now;
            start_of(now)
        };
        self.coordinator.replica().flush().await.map_err(ReplicationError::from)?;
        let page = self.mark_page(Some(end), max).await?;
        self.marks.state.lock().is_drained = page.keys.is_empty();
        Ok(page)
    }

    async fn remove_marks(&self, end: Option<Vec<u8>>) -> Result<(), CatalogError> {
        loop {
            let (page, mut batch) =
                (self.mark_page(end.clone(), REMOVED_AT_ONCE).await?, Batch::new());
            let Some(last) = page.keys.last().cloned() else { return Ok(()) };
            page.keys.into_iter().for_each(|key| batch.delete(Family::Local, key));
            self.commit_marks(batch).await?;
            self.marks.state.lock().floor = last;
        }
    }

    /// Stops marking, and removes all marks.
    ///
    /// # Errors
    /// Returns an error if the local store fails.
    #[boxed]
    pub async fn stop_marking(&self) -> Result<(), CatalogError> {
        let _turn = self.marks.turn.lock().await;
        if !self.marks.state.lock().is_marking {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.delete(Family::Local, MARKING);
        self.commit_marks(batch).await?;
        *self.marks.state.lock() = MarkState { is_drained: true, ..MarkState::default() };
        self.remove_marks(None).await
    }

    async fn answer_marks(&self, request: MarkRequest) -> Result<MarkPage, CatalogError> {
        let _turn = self.marks.turn.lock().await;
        let is_unknown = {
            let state = self.marks.state.lock();
            !state.is_marking || state.is_misplaced
        };
        let hints = self.coordinator.hint_ledger().stats();
        let has_hints = hints.values().any(|it| it.oldest.is_some());
        let mut page = MarkPage::default();
        match request {
            MarkRequest::CollectMarks { max } => page = self.collect_marks(max).await?,
            MarkRequest::ShowMarks { .. } if is_unknown => page.further = Some(UnixMillis(0)),
            MarkRequest::ShowMarks { max } if self.has_marks() => {
                page = self.mark_page(None, max).await?;
            }
            MarkRequest::ShowMarks { .. } => {}
            MarkRequest::RemoveMarks { through } => {
                self.remove_marks(Some([&through[..], &[0]].concat())).await?;
            }
            MarkRequest::AnnounceMarks { .. } => self.coordinator.context().activity().note(),
        }
        Ok(MarkPage { has_hints, ..page })
    }

    /// Answers a peer's request, or returns `None` if it is not about marks.
    pub(crate) async fn serve_marks(
        &self,
        request: &Message,
    ) -> Option<Result<Message, HandlerError>> {
        let request = decode_message::<MarkRequest>(&request.body).ok()?;
        let page = Box::pin(self.answer_marks(request)).await;
        let encoded = page.and_then(|page| Ok(encode_message(&page)?));
        Some(encoded.map(Message::from).map_err(|error| HandlerError::Failed(error.to_string())))
    }

    /// Runs `request` on `node`, which may be this node.
    ///
    /// # Errors
    /// Returns an error if the node does not respond, or if its store fails.
    #[boxed]
    pub async fn request_marks(
        &self,
        node: NodeId,
        request: MarkRequest,
    ) -> Result<MarkPage, CatalogError> {
        let context = self.coordinator.context();
        if node == context.node {
            return self.answer_marks(request).await;
        }
        let silent =
            |cause: String| CatalogError::SlowDown { reason: format!("node {node} {cause}") };
        if !self.coordinator.is_live(node) {
            return Err(silent("is down".to_owned()));
        }
        let (clock, message) = (&*context.clock, Message::from(encode_message(&request)?));
        let (transport, deadline) =
            (&**self.coordinator.transport(), deadline_in(clock, CALL_TIMEOUT));
        let reply = call_large(transport, clock, (node, REGISTRY_SERVICE), message, deadline).await;
        Ok(decode_message(&reply.map_err(|error| silent(format!("has failed: {error}")))?.body)?)
    }
}
