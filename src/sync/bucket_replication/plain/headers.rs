//! The headers of a replica, including the user metadata that records its origin.

use std::collections::BTreeSet;

use http::header::CACHE_CONTROL;
use http::{HeaderMap, HeaderName, HeaderValue};
use ring::digest::{Context, SHA256};

use quorate_catalog::{ObjectRecord, VersionId};
use quorate_network::client::encode_component;
use quorate_network::client::s3::{ORIGIN_METADATA_PREFIX as ORIGIN_PREFIX, RemoteHead};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, ReplicationRule};

use super::keys::is_irregular_key;

const METADATA_PREFIX: &str = "x-amz-meta-";
const VERSION: &str = "x-amz-meta-quorate-source-version";
const SEQUENCER: &str = "x-amz-meta-quorate-source-sequencer";
const DIGEST: &str = "x-amz-meta-quorate-source-digest";
const KEY: &str = "x-amz-meta-quorate-source-key";
const TERM: &str = "x-amz-meta-quorate-source-term";

/// S3's limit on the user metadata of an object, in bytes.
const METADATA_BYTES_MAX: usize = 2048;

/// The source version and the change from which a replica was made.
pub(super) struct Origin<'a> {
    pub(super) version: &'a str,
    pub(super) sequencer: u64,
}

impl<'a> Origin<'a> {
    /// Returns the origin that `head` records, if any.
    pub(super) fn of(head: &'a RemoteHead) -> Option<Self> {
        let sequencer = u64::from_str_radix(head.header(SEQUENCER)?, 16).ok()?;
        Some(Self { version: head.header(VERSION)?, sequencer })
    }
}

/// Returns the term of `bucket` with the bucket's identity, if the bucket is placed at sites.
pub(super) fn term_of(bucket: &BucketRecord) -> Option<String> {
    let term = bucket.settings.placement.as_ref()?.term;
    (term > 0).then(|| format!("{}-{term}", bucket.created.0))
}

/// Returns whether another site of `bucket` stored the replica in a term that this site does not know.
pub(super) fn has_later_term(head: &RemoteHead, bucket: &BucketRecord) -> bool {
    let origin = format!("{}-", bucket.created.0);
    let term = head.header(TERM).and_then(|it| it.strip_prefix(&origin)?.parse::<u64>().ok());
    let has_sites = bucket.settings.subscriptions.of(Purpose::Site).next().is_some();
    has_sites && bucket.settings.placement.as_ref().is_some_and(|it| Some(it.term) < term)
}

fn key_digest(key: &str) -> String {
    hex::encode(&ring::digest::digest(&SHA256, key.as_bytes()).as_ref()[..12])
}

/// Returns whether `head` is a replica of the irregular key `key`.
pub(super) fn has_source_key(head: &RemoteHead, key: &str) -> bool {
    head.header(KEY) == Some(key_digest(key).as_str())
}

fn version_of(record: &ObjectRecord) -> String {
    record.version.unwrap_or(VersionId::Null).to_string()
}

/// Returns a value that identifies one write of an object. Tags and locks do not affect it.
pub(super) fn digest(record: &ObjectRecord) -> String {
    let mut context = Context::new(&SHA256);
    let (version, modified) = (version_of(record), record.modified.0.to_string());
    let headers = record.headers.iter().flat_map(|(name, value)| [name, value]);
    for field in [&version, &modified, &record.etag].into_iter().chain(headers) {
        context.update(field.as_bytes());
        context.update(b"\n");
    }
    hex::encode(&context.finish().as_ref()[..12])
}

/// Returns the headers that the writer of `record` supplied, as the bytes that it sent.
fn stored(record: &ObjectRecord) -> HeaderMap {
    let header = |(name, value): &(String, String)| {
        let latin1: Option<Vec<u8>> = value.chars().map(|it| u8::try_from(it).ok()).collect();
        let value = HeaderValue::from_bytes(latin1.as_deref().unwrap_or(value.as_bytes()));
        Some((HeaderName::try_from(name).ok()?, value.ok()?))
    };
    let own = record.headers.iter().filter(|(name, _)| !name.starts_with(ORIGIN_PREFIX));
    own.filter_map(header).collect()
}

/// Returns whether the remote object has the data and the headers of `record`, whatever its origin.
fn has_content_of(head: &RemoteHead, record: &ObjectRecord) -> bool {
    let is_user_metadata = |name: &&HeaderName| {
        name.as_str().starts_with(METADATA_PREFIX) && !name.as_str().starts_with(ORIGIN_PREFIX)
    };
    let own = stored(record);
    (head.size, &head.etag) == (record.size, &record.etag)
        && own
            .iter()
            .all(|(name, value)| *name == CACHE_CONTROL || head.headers.get(name) == Some(value))
        && !has_other_cache_control(head, record)
        && head.headers.keys().filter(is_user_metadata).all(|name| own.contains_key(name))
}

/// Returns whether the remote object is a replica of this write of `record`.
pub(super) fn is_replica_of(head: &RemoteHead, record: &ObjectRecord) -> bool {
    // A local object that is itself a replica must not bounce back to its origin.
    let is_replica = record.headers.iter().any(|(name, _)| name == DIGEST);
    match head.header(DIGEST) {
        Some(theirs) if theirs == digest(record) => head.size == record.size,
        Some(_) => is_replica && has_content_of(head, record),
        None => has_content_of(head, record),
    }
}

/// Returns `value` with single spaces between its words, if that changes it.
fn with_single_spaces(value: &HeaderValue) -> Option<HeaderValue> {
    let words: Vec<&[u8]> =
        value.as_bytes().split(u8::is_ascii_whitespace).filter(|it| !it.is_empty()).collect();
    let merged = words.join(&b' ');
    HeaderValue::from_bytes(&merged).ok().filter(|_| merged != value.as_bytes().trim_ascii())
}

/// Merges the repeated spaces in `headers`, and returns whether there were any.
pub(super) fn merge_spaces(headers: &mut HeaderMap) -> bool {
    let mut has_changed = false;
    for value in headers.values_mut() {
        if let Some(merged) = with_single_spaces(value) {
            *value = merged;
            has_changed = true;
        }
    }
    has_changed
}

/// Removes the headers whose values are not ASCII, and returns whether there were any.
pub(super) fn remove_non_ascii(headers: &mut HeaderMap) -> bool {
    let others = headers.iter().filter(|(_, value)| !value.as_bytes().is_ascii());
    let names: Vec<HeaderName> = others.map(|(name, _)| name.clone()).collect();
    for name in &names {
        headers.remove(name);
    }
    !names.is_empty()
}

/// Returns whether [`merge_spaces`] or [`remove_non_ascii`] has changed the replica `head`.
pub(super) fn has_simplified_headers(head: &RemoteHead, record: &ObjectRecord) -> bool {
    stored(record).iter().any(|(name, value)| match head.headers.get(name) {
        Some(theirs) => with_single_spaces(value).as_ref() == Some(theirs),
        None => !value.as_bytes().is_ascii(),
    })
}

/// Returns the directives of a `Cache-Control` header, whose order, case and spacing have no meaning.
fn directives(value: &HeaderValue) -> BTreeSet<Vec<u8>> {
    value
        .as_bytes()
        .split(|it| *it == b',')
        .map(|it| it.trim_ascii().to_ascii_lowercase())
        .collect()
}

/// Returns whether the replica `head` has other caching directives than `record` specifies.
pub(super) fn has_other_cache_control(head: &RemoteHead, record: &ObjectRecord) -> bool {
    let ours = stored(record).get(CACHE_CONTROL).map(directives);
    ours.is_some() && ours != head.headers.get(CACHE_CONTROL).map(directives)
}

/// Sets a header, unless `value` is not valid in HTTP.
pub(super) fn set(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

/// Returns the headers that create a replica of `record`, except for its locks.
pub(super) fn of_object(
    record: &ObjectRecord,
    rule: &ReplicationRule,
    sequencer: u64,
    term: Option<&str>,
) -> HeaderMap {
    let mut headers = stored(record);
    set(&mut headers, VERSION, &version_of(record));
    set(&mut headers, SEQUENCER, &format!("{sequencer:016X}"));
    set(&mut headers, DIGEST, &digest(record));
    if is_irregular_key(record.key.as_str()) {
        set(&mut headers, KEY, &key_digest(record.key.as_str()));
    }
    term.into_iter().for_each(|term| set(&mut headers, TERM, term));
    // Some endpoints count the prefix of each name. The user's own metadata has priority.
    let metadata = headers.iter().filter(|(name, _)| name.as_str().starts_with(METADATA_PREFIX));
    let bytes: usize = metadata.map(|(name, value)| name.as_str().len() + value.len()).sum();
    if bytes > METADATA_BYTES_MAX {
        headers = stored(record);
    }
    let tag = |(name, value)| format!("{}={}", encode_component(name), encode_component(value));
    let tags: Vec<String> = record.settings.tags.iter().map(tag).collect();
    if !tags.is_empty() {
        set(&mut headers, "x-amz-tagging", &tags.join("&"));
    }
    if let Some(class) = rule.storage_class {
        set(&mut headers, "x-amz-storage-class", class.name());
    }
    match (&record.encryption, &rule.kms_key) {
        (None, _) => {}
        (Some(_), None) => set(&mut headers, "x-amz-server-side-encryption", "AES256"),
        (Some(_), Some(key)) => {
            set(&mut headers, "x-amz-server-side-encryption", "aws:kms");
            set(&mut headers, "x-amz-server-side-encryption-aws-kms-key-id", key);
        }
    }
    headers
}
