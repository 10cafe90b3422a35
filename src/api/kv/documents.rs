//! The JSON documents that describe values, which reads, scans and batches share.

use serde::Serialize;

use quorate_base::causality::CausalContext;
use quorate_base::env::log;
use quorate_base::types::Key;
use quorate_registry::BucketRecord;
use quorate_registry::settings::KvMode;
use quorate_values::{KvData, KvItem, KvState, kv_context_scope};

use super::response;

/// Encodes the causal context of a key. In a strong bucket, a key that does not exist has the empty
/// context, so that a write which is based on its absence is a compare-and-swap too.
///
/// Returns `None` if the key's version vector is too long. The client can still delete the key
/// without a context, which supersedes all values that the deletion finds.
pub(super) fn context_text(
    (bucket, key): (&BucketRecord, &Key),
    context: Option<&CausalContext>,
) -> Option<String> {
    let absent = CausalContext::default();
    let context = context.or((bucket.settings.kv == KvMode::Strong).then_some(&absent))?;
    let encoded = context.encode(&kv_context_scope(bucket, key));
    encoded
        .inspect_err(|error| log::warn!(bucket = %bucket.name, %error, "failed to encode the causal context"))
        .ok()
}

/// The values of a key.
#[derive(Serialize)]
#[serde(rename = "Values")]
pub(super) struct ValuesDocument<'a> {
    /// The opaque causal context to send with a write that supersedes these values; `null` if the
    /// context is too long to encode.
    pub(super) context: Option<&'a str>,
    /// The concurrent values of the key.
    pub(super) siblings: Vec<SiblingDocument>,
    /// The number of deletions that are concurrent with the values.
    pub(super) deletions: usize,
}

/// One value of a key.
#[derive(Serialize)]
#[serde(rename = "Sibling")]
pub(super) struct SiblingDocument {
    /// The value, encoded as Base64.
    value: String,
    /// The size of the value in bytes.
    bytes: usize,
    /// The CRC-32C of the value, in hexadecimal.
    crc32c: String,
    /// The unique identifier of the write that stored the value.
    dot: String,
    /// The timestamp of the write: Unix milliseconds, a logical counter and the node ID.
    stamp: String,
    /// The content type, if the write had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// The expiry time in Unix milliseconds, if the value expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<u64>,
    /// `counter` or `set`, if the value is the JSON text of a counter or a set.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
}

impl SiblingDocument {
    pub(super) fn of(item: &KvItem) -> Self {
        let read = &item.read;
        Self {
            value: response::base64(&read.value),
            bytes: read.value.len(),
            crc32c: format!("{:08x}", read.crc.0),
            dot: response::format_dot(read.dot),
            stamp: response::format_timestamp(read.stamp),
            content_type: item.content_type.clone(),
            expires: item.expires.map(|expires| expires.0),
            kind: item.data.as_ref().map(|data| data.kind().name()),
        }
    }
}

/// The value of a counter or a set.
#[derive(Serialize)]
#[serde(rename = "Data", untagged)]
pub(super) enum DataDocument {
    /// The value of a counter.
    Counter(i64),
    /// The members of a set, in byte order.
    Set(Vec<String>),
}

impl DataDocument {
    pub(super) fn of(data: &KvData) -> Self {
        match data {
            KvData::Counter(value) => Self::Counter(*value),
            KvData::Set(members) => Self::Set(members.iter().cloned().collect()),
        }
    }
}

/// A counter or a set.
#[derive(Serialize)]
#[serde(rename = "TypedValue")]
pub(super) struct TypedDocument<'a> {
    /// `counter` or `set`.
    #[serde(rename = "type")]
    pub(super) kind: &'static str,
    /// The value.
    pub(super) value: DataDocument,
    /// The causal context; `null` if it is too long, or if the key has values of other types.
    pub(super) context: Option<&'a str>,
    /// The expiry time in Unix milliseconds, if the key expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires: Option<u64>,
}

/// The contents of a key in a scan or a batch.
#[derive(Default, Serialize)]
pub(super) struct ContentsDocument {
    /// The entity tag, including its quotes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) etag: Option<String>,
    /// The expiry time in Unix milliseconds, if all values of the key expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires: Option<u64>,
    /// `counter` or `set`, if the key holds one of them.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub(super) kind: Option<&'static str>,
    /// The key's causal context. A scan has it only with `values=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) context: Option<String>,
    /// The key's values, unless it is a counter or a set. A scan has them only with `values=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) values: Option<Vec<SiblingDocument>>,
    /// The value of a counter or a set. A scan has it only with `values=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<DataDocument>,
}

impl ContentsDocument {
    /// Describes a key that was read.
    pub(super) fn of(name: (&BucketRecord, &Key), state: &KvState) -> Self {
        let data = if let [only] = &state.items[..] { only.data.as_ref() } else { None };
        let has_values = data.is_none() && !state.items.is_empty();
        Self {
            etag: state.tag.map(super::headers::format_tag),
            expires: expiry_of(state),
            kind: data.map(|data| data.kind().name()),
            context: context_text(name, state.context.as_ref()),
            values: has_values.then(|| state.items.iter().map(SiblingDocument::of).collect()),
            value: data.map(DataDocument::of),
        }
    }
}

/// Returns the time in Unix milliseconds at which the last value of a key expires.
pub(super) fn expiry_of(state: &KvState) -> Option<u64> {
    let expiries = state.items.iter().map(|item| item.expires.map(|expires| expires.0));
    expiries.reduce(|one, other| Some(one?.max(other?)))?
}
