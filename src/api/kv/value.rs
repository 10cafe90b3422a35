//! The read, write and delete operations on a single key.

use bytes::Bytes;
use http::StatusCode;
use ring::digest::{Context, SHA256};

use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::{Catalog, KvTag, KvType};
use quorate_cluster::tables::Level;
use quorate_network::signature::RequestParts;
use quorate_registry::BucketRecord;
use quorate_values::{
    KvBase, KvChange, KvConditions, KvItem, KvState, KvWrite, KvWriteReceipt, Values,
};

use super::call::Call;
use super::documents::{
    DataDocument, SiblingDocument, TypedDocument, ValuesDocument, context_text, expiry_of,
};
use super::error::{Kind, KvError};
use super::headers::{self, Accepted, DEFAULT_CONTENT_TYPE, TTL, format_tag};
use super::request;
use super::response::{self, CONTEXT, KvResponse, SIBLINGS};
use super::route::Operation;
use super::update::UpdateDocument;
use super::waiting::Observation;

/// The catalog, the bucket and the consistency level of a read.
pub(super) type ReadTarget<'a> = (&'a Catalog, &'a BucketRecord, Level);

/// Reads a key, and evaluates the conditions of the request.
///
/// # Errors
/// Returns the errors of [`check_readable`] and [`is_unmodified`].
pub(super) async fn get(
    call: Call<'_>,
    key: &Key,
    parts: &RequestParts,
) -> Result<KvResponse, KvError> {
    let (conditions, accepted) = (headers::conditions(&parts.headers)?, Accepted::of(parts)?);
    let Observation { tag, response, .. } =
        observe((call.catalog, call.bucket, call.level), key, &accepted).await?;
    let reply = response?;
    Ok(if is_unmodified(&conditions, tag)? { response::not_modified(&reply) } else { reply })
}

/// Reads a key and builds the response for an unconditional request.
///
/// # Errors
/// Returns an error if the state of the key cannot be determined.
pub(super) async fn observe(
    (catalog, bucket, level): ReadTarget<'_>,
    key: &Key,
    accepted: &Accepted,
) -> Result<Observation, KvError> {
    let mut state = catalog.kv().read(bucket, key, level).await?;
    let next_expiry = state.items.iter().filter_map(|item| item.expires).min();
    if accepted.latest {
        keep_latest(&mut state);
    }
    let response = check_readable((bucket, key), &state).map(|()| {
        let summary = KeySummary::of_read((bucket, key), &state);
        let mut reply = render(&state, summary.context.as_deref(), accepted);
        summary.set_headers(&mut reply, &state, catalog.kv().now());
        response::set_header(&mut reply, "vary", "accept");
        reply
    });
    Ok(Observation { tag: state.tag, exists: state.tag.is_some(), next_expiry, response })
}

/// Resolves siblings by last-write-wins. A value wins over a deletion, because the removal of an expired
/// sibling leaves a deletion too. The context still covers all siblings.
pub(super) fn keep_latest(state: &mut KvState) {
    let items = std::mem::take(&mut state.items).into_iter();
    state.items.extend(items.max_by_key(|item| (item.read.stamp, item.read.dot)));
    state.deletions = 0;
}

/// Checks that a key has values and that all of them are readable.
///
/// # Errors
/// Returns a 404 error with the key's context if the key has no values. Returns a 500 error with the
/// context and the readable values if a value cannot be decrypted.
pub(super) fn check_readable(name: (&BucketRecord, &Key), state: &KvState) -> Result<(), KvError> {
    let error = match &state.undecryptable {
        Some(cause) => KvError::undecryptable(name.1, cause),
        None if state.items.is_empty() => KvError::new(Kind::NoSuchKey, "the key does not exist"),
        None => return Ok(()),
    };
    let context = context_text(name, state.context.as_ref());
    Err(KvError { context, readable: state.items.clone().into(), ..error })
}

/// Returns whether a read of a key with this tag is answered with 304.
///
/// # Errors
/// Returns a 412 error if `If-Match` does not hold.
pub(super) fn is_unmodified(
    conditions: &KvConditions,
    tag: Option<KvTag>,
) -> Result<bool, KvError> {
    if conditions.if_match.as_ref().is_some_and(|tags| !tags.matches(tag)) {
        return Err(KvError::new(Kind::ConditionFailed, "the entity tag does not match if-match"));
    }
    Ok(conditions.if_none_match.as_ref().is_some_and(|tags| tags.matches(tag)))
}

fn content_type(item: &KvItem) -> &str {
    item.content_type.as_deref().unwrap_or(DEFAULT_CONTENT_TYPE)
}

fn render(state: &KvState, context: Option<&str>, accepted: &Accepted) -> KvResponse {
    let status = match state.items.as_slice() {
        [one] => match typed_response(one, context) {
            Some(reply) => return reply,
            None if accepted.document => StatusCode::OK,
            None => return raw_response(one),
        },
        several if accepted.multipart => return multipart(several),
        _ => StatusCode::MULTIPLE_CHOICES,
    };
    let siblings = state.items.iter().map(SiblingDocument::of).collect();
    response::json(status, &ValuesDocument { context, siblings, deletions: state.deletions })
}

fn raw_response(item: &KvItem) -> KvResponse {
    let read = &item.read;
    let mut reply =
        response::with_content_type(StatusCode::OK, DEFAULT_CONTENT_TYPE, read.value.clone());
    if let Some(content_type) = &item.content_type {
        response::set_header(&mut reply, "content-type", content_type);
        // Cookies are shared between the ports of a host, so a stored page must not run scripts.
        response::set_header(&mut reply, "content-security-policy", "sandbox");
        response::set_header(&mut reply, "x-content-type-options", "nosniff");
    }
    response::set_header(&mut reply, "x-quorate-stamp", &response::format_timestamp(read.stamp));
    response::set_header(&mut reply, "x-quorate-crc32c", &format!("{:08x}", read.crc.0));
    reply
}

/// Builds the response for a counter or a set. Returns `None` for an opaque value.
fn typed_response(item: &KvItem, context: Option<&str>) -> Option<KvResponse> {
    let data = item.data.as_ref()?;
    let (kind, expires) = (data.kind().name(), item.expires.map(|expires| expires.0));
    let document = TypedDocument { kind, value: DataDocument::of(data), context, expires };
    let mut reply = response::json(StatusCode::OK, &document);
    response::set_header(&mut reply, "x-quorate-type", kind);
    Some(reply)
}

/// Builds a `multipart/mixed` response with one part per value. The boundary is the SHA-256 hash of
/// all values, so a client cannot construct a value that contains the boundary.
fn multipart(items: &[KvItem]) -> KvResponse {
    let mut digest = Context::new(&SHA256);
    for item in items {
        digest.update(content_type(item).as_bytes());
        digest.update(&item.read.value);
    }
    let boundary = hex::encode(digest.finish());
    let mut body = Vec::new();
    for item in items {
        let value = &item.read;
        let expires = item.expires.map(|it| format!("x-quorate-expires: {}\r\n", it.0));
        let kind = item.data.as_ref().map(|it| format!("x-quorate-type: {}\r\n", it.kind().name()));
        let part_headers = format!(
            "--{boundary}\r\ncontent-type: {}\r\ncontent-length: {}\r\nx-quorate-dot: {}\r\n\
             x-quorate-stamp: {}\r\nx-quorate-crc32c: {:08x}\r\n{}{}\r\n",
            content_type(item),
            value.value.len(),
            response::format_dot(value.dot),
            response::format_timestamp(value.stamp),
            value.crc.0,
            expires.unwrap_or_default(),
            kind.unwrap_or_default(),
        );
        body.extend_from_slice(part_headers.as_bytes());
        body.extend_from_slice(&value.value);
        body.extend_from_slice(b"\r\n");
    }
    body.extend_from_slice(format!("--{boundary}--\r\n").as_bytes());
    let mut reply =
        response::with_content_type(StatusCode::MULTIPLE_CHOICES, "multipart/mixed", body);
    response::set_header(
        &mut reply,
        "content-type",
        &format!("multipart/mixed; boundary={boundary}"),
    );
    reply
}

/// The facts about a key that a response reports besides its values.
pub(super) struct KeySummary {
    /// The number of values and deletions.
    pub(super) siblings: usize,
    pub(super) context: Option<String>,
    pub(super) etag: Option<String>,
    /// The expiry time in Unix milliseconds.
    pub(super) expires: Option<u64>,
}

impl KeySummary {
    fn of_read(name: (&BucketRecord, &Key), state: &KvState) -> Self {
        Self {
            siblings: state.items.len() + state.deletions,
            context: context_text(name, state.context.as_ref()),
            etag: state.tag.map(format_tag),
            expires: expiry_of(state),
        }
    }

    /// Summarizes a key after a write that left `own_items` items. If the key has other items, the
    /// summary has no context and no tag, because the writer must read those items first.
    pub(super) fn of_write(name: (&BucketRecord, &Key), state: &KvState, own_items: usize) -> Self {
        let KvWriteReceipt { siblings, context, .. } = KvWriteReceipt::of(state, own_items);
        match context.is_some() || state.tag.is_none() {
            true => Self::of_read(name, state),
            false => Self { siblings, context: None, etag: None, expires: None },
        }
    }

    fn set_headers(&self, reply: &mut KvResponse, state: &KvState, now: UnixMillis) {
        response::set_header(reply, SIBLINGS, &self.siblings.to_string());
        for (name, value) in [(CONTEXT, &self.context), ("etag", &self.etag)] {
            if let Some(value) = value {
                response::set_header(reply, name, value);
            }
        }
        if let Some(expires) = self.expires {
            let seconds = expires.saturating_sub(now.0).div_ceil(1_000).max(1);
            response::set_header(reply, "x-quorate-expires", &expires.to_string());
            response::set_header(reply, TTL, &seconds.to_string());
        }
        response::served(reply, state.served);
    }
}

/// Returns the write that the headers of a request describe. Its change is a deletion.
///
/// # Errors
/// Returns an error if a header is invalid.
pub(super) fn parse_write(
    call: Call<'_>,
    key: &Key,
    parts: &RequestParts,
) -> Result<KvWrite, KvError> {
    let mut write = KvWrite::new(KvChange::Delete, call.level);
    write.base = request::base(parts, call.bucket, key)?;
    write.conditions = headers::conditions(&parts.headers)?;
    write.ttl = headers::ttl(&parts.headers)?;
    write.overwrites = headers::is_last_write_wins(parts)?;
    Ok(write)
}

/// Sets the change of a write to the update in `body`.
///
/// # Errors
/// Returns an error if the body is not a valid update.
pub(super) fn parse_update(
    name: (&BucketRecord, &Key),
    body: &Bytes,
    write: &mut KvWrite,
) -> Result<(), KvError> {
    let mut document = UpdateDocument::parse(body)?;
    if let Some(text) = document.context.take() {
        let base = KvBase::Seen(request::decode_context(&text, name.0, name.1)?);
        if write.base != KvBase::Anything && write.base != base {
            return Err(KvError::invalid("the header and the body contain different contexts"));
        }
        write.base = base;
    }
    write.change = document.into_change()?;
    Ok(())
}

/// Writes, updates or deletes a key.
///
/// # Errors
/// Returns a 409 error if the key would exceed a limit, and a 412 error if a condition does not hold.
pub(super) async fn write(
    call: Call<'_>,
    key: &Key,
    write: KvWrite,
) -> Result<KvResponse, KvError> {
    let (kind, own_items) = (write.change.kind(), usize::from(write.change != KvChange::Delete));
    let state = call.write(key, write).await?;
    let summary = KeySummary::of_write((call.bucket, key), &state, own_items);
    // The value of a counter or a set includes the writes of other clients.
    let is_shown = kind != KvType::Bytes && call.authorize(Operation::Get, key).is_ok();
    let is_updated = |item: &&KvItem| item.data.as_ref().is_some_and(|data| data.kind() == kind);
    let updated = state.items.iter().find(is_updated).filter(|_| is_shown);
    let typed = updated.and_then(|item| typed_response(item, summary.context.as_deref()));
    let mut reply = typed.unwrap_or_else(|| response::empty(StatusCode::NO_CONTENT));
    summary.set_headers(&mut reply, &state, call.catalog.kv().now());
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::{KvResponse, multipart};
    use bytes::Bytes;
    use quorate_base::causality::{Actor, Dot, HybridTime, Stamp};
    use quorate_base::codec::Crc32c;
    use quorate_base::types::NodeId;
    use quorate_values::{KvItem, KvValueRead};

    fn siblings(texts: [&'static str; 2]) -> [KvItem; 2] {
        let node = NodeId::from_bytes([1; 16]);
        texts.map(|text| {
            let read = KvValueRead {
                dot: Dot { actor: Actor { node, boot: 1, stint: 0 }, counter: 1 },
                stamp: Stamp { time: HybridTime(1), node },
                crc: Crc32c::of(text.as_bytes()),
                value: Bytes::from_static(text.as_bytes()),
            };
            KvItem::opaque(read)
        })
    }

    fn boundary(reply: &KvResponse) -> String {
        let kind = reply.headers()["content-type"].to_str().unwrap();
        kind.split_once("boundary=").unwrap().1.to_owned()
    }

    #[test]
    fn multipart_boundary_depends_on_all_values() {
        let one = boundary(&multipart(&siblings(["mine", "yours"])));
        let other = boundary(&multipart(&siblings(["mine", "theirs"])));

        assert_ne!(one, other);
        assert!(one.len() <= 70, "RFC 2046 limits a boundary to 70 characters: {one}");
    }

    #[test]
    fn multipart_boundary_does_not_occur_in_values() {
        let reply = multipart(&siblings(["--quorate--", "--quorate-1"]));

        let boundary = boundary(&reply);
        let body = String::from_utf8(reply.body().to_vec()).unwrap();
        assert_eq!(body.matches(&format!("--{boundary}\r\n")).count(), 2);
        assert!(body.ends_with(&format!("--{boundary}--\r\n")));
        assert!(body.contains("\r\n\r\n--quorate--\r\n"));
    }
}
