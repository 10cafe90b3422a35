//! Batches of reads and writes, and the deletion of a prefix. Every key is authorized, charged and
//! answered like a request of its own.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use serde::{Deserialize, Serialize};

use quorate_base::env::{Monotonic, deadline_in};
use quorate_base::types::{Key, SortSmall};
use quorate_cluster::tables::{Outcome, ServiceLevel};
use quorate_network::signature::RequestParts;
use quorate_values::{
    KV_PAGE_BYTES_MAX, KV_VALUE_MAX, KvChange, KvConditions, KvListed, KvState, KvWrite, Values,
};

use super::call::Call;
use super::documents::{ContentsDocument, DataDocument, context_text};
use super::error::{Kind, KvError};
use super::response::{self, KvResponse};
use super::restrictions::ConditionTexts;
use super::route::Operation;
use super::scan::{self, ScanQuery};
use super::update::{Members, UpdateDocument};
use super::value::{self, KeySummary};
use super::{headers, metrics, request};

/// The maximum size of the body of a batch, in bytes.
pub(super) const BODY_BYTES_MAX: usize = 4 << 20;
/// The maximum number of operations in a batch.
const OPERATIONS_MAX: usize = 1_000;
/// The number of keys that a request works on concurrently.
const CONCURRENT_KEYS: usize = 16;
/// The time after which a request starts no further operation.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A batch of operations on the keys of one bucket.
#[derive(Deserialize)]
#[serde(rename = "Batch", deny_unknown_fields)]
pub(super) struct BatchDocument {
    /// Up to 1,000 operations. Operations on the same key run in order.
    operations: Vec<OperationDocument>,
}

/// The kind of an operation in a batch.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename = "BatchOperationKind", rename_all = "lowercase")]
enum OperationKind {
    /// Reads a key.
    Get,
    /// Writes a value.
    Put,
    /// Deletes a key.
    Delete,
    /// Updates a counter or a set.
    Update,
}

/// One operation of a batch.
#[derive(Deserialize)]
#[serde(rename = "BatchOperation", deny_unknown_fields)]
struct OperationDocument {
    /// The kind of operation.
    op: OperationKind,
    /// The key.
    key: String,
    /// The value of a `put`, encoded as Base64.
    value: Option<String>,
    /// The content type of a `put`.
    content_type: Option<String>,
    /// The TTL of a `put` or an `update`, in seconds.
    ttl: Option<u64>,
    /// The causal context of a write.
    context: Option<String>,
    /// A condition in the syntax of `If-Match`.
    if_match: Option<String>,
    /// A condition in the syntax of `If-None-Match`.
    if_none_match: Option<String>,
    /// The amount that an `update` adds to a counter.
    increment: Option<i64>,
    /// The amount that an `update` subtracts from a counter.
    decrement: Option<i64>,
    /// The members that an `update` adds to a set.
    add: Option<Members>,
    /// The members that an `update` removes from a set.
    remove: Option<Members>,
}

/// The results of a batch.
#[derive(Serialize)]
#[serde(rename = "BatchResults")]
pub(super) struct ResultsDocument {
    /// One result for each operation, in the same order.
    results: Vec<ResultDocument>,
}

/// The result of an operation on one key.
#[derive(Default, Serialize)]
#[serde(rename = "KeyResult")]
struct ResultDocument {
    /// The key.
    key: String,
    /// The HTTP status that a single request would have returned.
    status: u16,
    /// The number of values and deletions under the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    siblings: Option<usize>,
    /// The contents of the key.
    #[serde(flatten)]
    contents: ContentsDocument,
    /// The reason why the operation failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<FailureDocument>,
}

/// The failure of an operation on one key.
#[derive(Serialize)]
#[serde(rename = "KeyError")]
struct FailureDocument {
    /// The machine-readable error code.
    code: &'static str,
    /// A description of the failure.
    message: String,
    /// `none` if the operation did not take effect, or `unknown` if it may have.
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<&'static str>,
}

/// The result of deleting one page of a prefix.
#[derive(Serialize)]
#[serde(rename = "PrefixDeletion")]
pub(super) struct DeletionDocument {
    /// The number of keys that were deleted.
    deleted: usize,
    /// The keys that were not deleted, or whose deletion has an unknown outcome.
    failed: Vec<ResultDocument>,
    /// The `token` for the next request; `null` if no keys remain to be visited.
    next: Option<String>,
}

impl ResultDocument {
    fn failed(key: String, error: KvError) -> Self {
        let failure = FailureDocument {
            code: error.kind.text(),
            message: error.message.into_owned(),
            outcome: error.outcome.map(Outcome::name),
        };
        let contents = ContentsDocument { context: error.context, ..ContentsDocument::default() };
        let status = error.kind.status().as_u16();
        Self { key, status, siblings: None, contents, error: Some(failure) }
    }
}

impl OperationDocument {
    const fn operation(&self) -> Operation {
        match self.op {
            OperationKind::Get => Operation::Get,
            OperationKind::Put => Operation::Put,
            OperationKind::Delete => Operation::Delete,
            OperationKind::Update => Operation::Update,
        }
    }

    /// Rejects the fields that do not belong to this kind of operation.
    fn check_fields(&self) -> Result<(), KvError> {
        let (is_put, is_update) = (self.op == OperationKind::Put, self.op == OperationKind::Update);
        let fields = [
            ("value", self.value.is_some(), is_put),
            ("content_type", self.content_type.is_some(), is_put),
            ("ttl", self.ttl.is_some(), is_put || is_update),
            ("context", self.context.is_some(), self.op != OperationKind::Get),
            ("increment", self.increment.is_some(), is_update),
            ("decrement", self.decrement.is_some(), is_update),
            ("add", self.add.is_some(), is_update),
            ("remove", self.remove.is_some(), is_update),
        ];
        let unsupported = fields.iter().find(|(_, is_set, is_allowed)| *is_set && !is_allowed);
        unsupported.map_or(Ok(()), |(name, ..)| {
            let operation = self.operation().name();
            Err(KvError::invalid(format!("{operation} does not support the field '{name}'")))
        })
    }

    /// Returns the change of a write, or `None` for a read.
    fn into_change(self) -> Result<Option<KvChange>, KvError> {
        let Self { op, value, content_type, increment, decrement, add, remove, .. } = self;
        Ok(Some(match op {
            OperationKind::Get => return Ok(None),
            OperationKind::Delete => KvChange::Delete,
            OperationKind::Update => {
                UpdateDocument { increment, decrement, add, remove, context: None }.into_change()?
            }
            OperationKind::Put => {
                let value = value.and_then(|value| STANDARD.decode(value).ok());
                let value = value.ok_or_else(|| KvError::invalid("put needs a Base64 'value'"))?;
                if value.len() > KV_VALUE_MAX.as_usize() {
                    return Err(KvError::value_too_large());
                }
                let content_type = headers::content_type(content_type.as_deref())?;
                KvChange::Put { value: value.into(), content_type }
            }
        }))
    }
}

/// The state that the operations of one request share.
struct Progress<'a> {
    call: Call<'a>,
    deadline: Monotonic,
    /// The size of the values in the response so far, in bytes.
    bytes: AtomicUsize,
    /// The number of operations that found a replica unavailable.
    degraded: AtomicUsize,
}

impl<'a> Progress<'a> {
    fn start(call: Call<'a>) -> Self {
        let (deadline, (bytes, degraded)) =
            (deadline_in(call.clock, START_TIMEOUT), <_>::default());
        Self { call, deadline, bytes, degraded }
    }

    fn admit(
        &self,
        operation: (Operation, &Key),
        conditions: ConditionTexts<'_>,
    ) -> Result<(), KvError> {
        if self.call.clock.monotonic() >= self.deadline {
            let message =
                "the request ran out of time before this operation started; send it again";
            return Err(KvError::new(Kind::SlowDown, message).outcome(Outcome::None));
        }
        self.call.admit(operation, conditions)
    }

    /// Returns whether the response has room for the values of `state`.
    fn has_room_for(&self, state: &KvState) -> bool {
        let size: usize = state.items.iter().map(|item| item.read.value.len()).sum();
        let add =
            |used: usize| (used == 0 || used + size <= KV_PAGE_BYTES_MAX).then_some(used + size);
        self.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    fn observe(&self, state: KvState) -> KvState {
        self.degraded.fetch_add(state.served.degraded.into(), Ordering::Relaxed);
        state
    }

    fn respond(&self, document: &impl Serialize) -> KvResponse {
        let mut reply = response::json(StatusCode::OK, document);
        let degraded = self.degraded.load(Ordering::Relaxed) > 0;
        response::served(&mut reply, ServiceLevel { level: self.call.level, degraded });
        reply
    }

    /// Runs the operations on one key in order, and returns their results with their positions.
    async fn run_all(
        &self,
        operations: Vec<(usize, OperationDocument)>,
    ) -> Vec<(usize, ResultDocument)> {
        let mut results = Vec::with_capacity(operations.len());
        for (index, document) in operations {
            let (key, operation) = (document.key.clone(), document.operation());
            let result = match self.run(document).await {
                Ok(result) => ResultDocument { key, ..result },
                Err(error) => ResultDocument::failed(key, error),
            };
            metrics::count_batched(operation, result.status);
            results.push((index, result));
        }
        results
    }

    async fn run(&self, document: OperationDocument) -> Result<ResultDocument, KvError> {
        let (call, key) = (&self.call, request::key(&document.key)?);
        document.check_fields()?;
        let (if_match, if_none_match) =
            (document.if_match.as_deref(), document.if_none_match.as_deref());
        let texts = ConditionTexts { if_match, if_none_match, has_ttl: document.ttl.is_some() };
        self.admit((document.operation(), &key), texts)?;
        let conditions = headers::parse_conditions(if_match, if_none_match)?;
        let ttl = document.ttl.map(|seconds| headers::check_ttl(Some(seconds))).transpose()?;
        let context = document.context.as_deref();
        let base = context.map(|it| request::decode_context(it, call.bucket, &key)).transpose()?;
        let Some(change) = document.into_change()? else {
            return self.get(&key, &conditions).await;
        };
        let (kind, own_items) = (change.kind(), usize::from(change != KvChange::Delete));
        let mut write = KvWrite::new(change, call.level);
        (write.base, write.conditions, write.ttl) = (base.into(), conditions, ttl);
        write.overwrites = matches!(write.change, KvChange::Put { .. })
            && headers::is_last_write_wins(call.request)?;
        let state = self.observe(call.write(&key, write).await?);
        let KeySummary { siblings, context, etag, expires } =
            KeySummary::of_write((call.bucket, &key), &state, own_items);
        let is_shown = || call.authorize(Operation::Get, &key).is_ok() && self.has_room_for(&state);
        let data = state.data(kind).filter(|_| is_shown());
        let (kind, value) = data.map(|it| (it.kind().name(), DataDocument::of(it))).unzip();
        let contents = ContentsDocument { etag, expires, kind, context, values: None, value };
        let status = if data.is_some() { 200 } else { 204 };
        Ok(ResultDocument { status, siblings: Some(siblings), contents, ..<_>::default() })
    }

    async fn get(&self, key: &Key, conditions: &KvConditions) -> Result<ResultDocument, KvError> {
        let Call { catalog, bucket, level, .. } = self.call;
        let mut state = self.observe(catalog.kv().read(bucket, key, level).await?);
        if headers::is_last_write_wins(self.call.request)? {
            value::keep_latest(&mut state);
        }
        value::check_readable((bucket, key), &state)?;
        if value::is_unmodified(conditions, state.tag)? {
            let (etag, context) = (state.tag.map(headers::format_tag), state.context.as_ref());
            let context = context_text((bucket, key), context);
            let contents = ContentsDocument { etag, context, ..ContentsDocument::default() };
            return Ok(ResultDocument { status: 304, contents, ..<_>::default() });
        }
        if !self.has_room_for(&state) {
            let message = "the response has no room for this value; read it in another request";
            return Err(KvError::new(Kind::BatchTooLarge, message));
        }
        Ok(ResultDocument {
            status: if state.items.len() > 1 { 300 } else { 200 },
            siblings: Some(state.items.len() + state.deletions),
            contents: ContentsDocument::of((bucket, key), &state),
            ..<_>::default()
        })
    }

    async fn delete(&self, key: Key) -> Result<(), Box<ResultDocument>> {
        let deletion = async {
            self.admit((Operation::Delete, &key), ConditionTexts::default())?;
            let write = KvWrite::new(KvChange::Delete, self.call.level);
            self.call.write(&key, write).await.map(|state| drop(self.observe(state)))
        };
        let failed = deletion.await.err().map(|it| ResultDocument::failed(key.as_str().into(), it));
        metrics::count_batched(Operation::Delete, failed.as_ref().map_or(204, |it| it.status));
        failed.map_or(Ok(()), |failed| Err(Box::new(failed)))
    }
}

/// Runs a batch.
///
/// # Errors
/// Returns an error if the body is not a batch, in which case no operation has run.
pub(super) async fn run(call: Call<'_>, body: &[u8]) -> Result<KvResponse, KvError> {
    headers::is_last_write_wins(call.request)?;
    let BatchDocument { operations } = serde_json::from_slice(body)
        .map_err(|error| KvError::invalid(format!("cannot parse the batch: {error}")))?;
    if operations.len() > OPERATIONS_MAX {
        let message = format!("a batch can have at most {OPERATIONS_MAX} operations; split it");
        return Err(KvError::new(Kind::BatchTooLarge, message));
    }
    let mut by_key: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for (index, operation) in operations.into_iter().enumerate() {
        by_key.entry(operation.key.clone()).or_default().push((index, operation));
    }
    // The keys start in the order of the request, so a full response omits the last values.
    let mut groups: Vec<_> = by_key.into_values().collect();
    groups.sort_small_by_key(|group| group.first().map(|(index, _)| *index));
    let progress = Progress::start(call);
    let groups = stream::iter(groups).map(|group| progress.run_all(group).boxed());
    let mut results = groups.buffer_unordered(CONCURRENT_KEYS).concat().await;
    results.sort_small_by_key(|(index, _)| *index);
    let results = results.into_iter().map(|(_, result)| result).collect();
    Ok(progress.respond(&ResultsDocument { results }))
}

/// Deletes one page of the keys under a prefix.
///
/// # Errors
/// Returns an error if the keys cannot be listed, in which case nothing was deleted.
pub(super) async fn delete_prefix(
    call: Call<'_>,
    parts: &RequestParts,
) -> Result<KvResponse, KvError> {
    let mut listing = ScanQuery::parse(parts)?.listing();
    if !parts.query.has("limit") {
        listing.scan.max = scan::LIMIT_MAX;
    }
    let page = call.catalog.kv().list(call.bucket, call.level, listing).await?;
    let keys = page.entries.into_iter().filter_map(|entry| match entry {
        KvListed::Key(key, ..) => Some(key),
        KvListed::Prefix(_) => None,
    });
    let (progress, keys) = (Progress::start(call), keys.collect::<Vec<_>>());
    let count = keys.len();
    let deletions = stream::iter(keys).map(|key| progress.delete(key).boxed());
    let results: Vec<_> = deletions.buffered(CONCURRENT_KEYS).collect().await;
    let failed: Vec<_> = results.into_iter().filter_map(|result| Some(*result.err()?)).collect();
    let next = page.next.map(|next| scan::token(&next));
    Ok(progress.respond(&DeletionDocument { deleted: count - failed.len(), failed, next }))
}
