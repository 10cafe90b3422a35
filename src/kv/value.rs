//! The read, write and delete operations on a single key.

use bytes::Bytes;
use http::{HeaderMap, StatusCode, header};
use ring::digest::{Context, SHA256};
use serde::Serialize;

use crate::catalog::{
    Catalog, KvBase, KvRead, KvValueRead, KvWriteReceipt, PartialRead, kv_context_scope,
};
use crate::causality::CausalContext;
use crate::registry::BucketRecord;
use crate::replication::Level;
use crate::types::Key;

use super::error::{Kind, KvError};
use super::response::{self, CONTEXT, KvResponse, SIBLINGS};

/// The key that a request addresses, with its bucket and consistency level.
pub(super) struct Target<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) bucket: &'a BucketRecord,
    pub(super) key: Key,
    pub(super) level: Level,
}

impl Target<'_> {
    /// Encodes a causal context for a header. Returns `None` if the key's version vector is too
    /// long. The client can still delete the key without a context. Such a delete supersedes all
    /// values that it finds.
    fn text(&self, context: Option<&CausalContext>) -> Option<String> {
        let encoded = context?.encode(&kv_context_scope(self.bucket, &self.key));
        encoded
            .inspect_err(|error| tracing::warn!(bucket = %self.bucket.name, %error, "failed to encode the causal context"))
            .ok()
    }
}

/// The response format for the values of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponseFormat {
    /// Raw bytes for one value, and JSON for several values.
    Plain,
    /// JSON for any number of values.
    Json,
    /// Raw bytes for one value, and `multipart/mixed` for several values.
    Multipart,
}

fn negotiate_format(headers: &HeaderMap) -> ResponseFormat {
    let accepted = headers.get_all(header::ACCEPT);
    let accepts = |kind: &str| {
        let mut values = accepted.iter().filter_map(|value| value.to_str().ok());
        values.any(|value| {
            value.split(',').any(|range| {
                range.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case(kind)
            })
        })
    };
    if accepts("multipart/mixed") {
        ResponseFormat::Multipart
    } else if accepts("application/json") {
        ResponseFormat::Json
    } else {
        ResponseFormat::Plain
    }
}

/// The values of a key.
#[derive(Serialize)]
#[serde(rename = "Values")]
pub(super) struct ValuesDocument<'a> {
    /// The opaque causal context to send with a write that supersedes these values; `null` if the
    /// context is too long to encode.
    context: Option<&'a str>,
    /// The concurrent values of the key.
    siblings: Vec<SiblingDocument>,
    /// The number of deletions that are concurrent with the values.
    deletions: usize,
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
}

impl SiblingDocument {
    pub(super) fn of(value: &KvValueRead) -> Self {
        Self {
            value: response::base64(&value.value),
            bytes: value.value.len(),
            crc32c: format!("{:08x}", value.crc.0),
            dot: response::format_dot(value.dot),
            stamp: response::format_timestamp(value.stamp),
        }
    }
}

/// Reads a key.
///
/// # Errors
/// Returns a 404 error if the key has no values; the error carries the context of any tombstones.
/// Returns a 500 error with the context and the readable values if a value cannot be decrypted.
pub(super) async fn get(target: &Target<'_>, headers: &HeaderMap) -> Result<KvResponse, KvError> {
    let PartialRead { read, undecryptable } =
        target.catalog.kv().get_partial(target.bucket, &target.key, target.level).await?;
    let context = target.text(read.context.as_ref());
    if let Some(cause) = undecryptable {
        let error = KvError::undecryptable(&target.key, &cause);
        return Err(KvError { context, readable: read.values, ..error });
    }
    if read.values.is_empty() {
        let absent = KvError::new(Kind::NoSuchKey, "the key does not exist");
        return Err(KvError { context, ..absent });
    }
    let mut reply = match (read.values.as_slice(), negotiate_format(headers)) {
        ([one], ResponseFormat::Plain | ResponseFormat::Multipart) => raw_response(one),
        ([_], ResponseFormat::Json) => document(StatusCode::OK, &read, context.as_deref()),
        (_, ResponseFormat::Multipart) => multipart(&read),
        _ => document(StatusCode::MULTIPLE_CHOICES, &read, context.as_deref()),
    };
    let siblings = read.values.len() + read.deletions;
    with_context(&mut reply, siblings, context.as_deref());
    response::served(&mut reply, read.served);
    response::set_header(&mut reply, "vary", "accept");
    Ok(reply)
}

fn raw_response(value: &KvValueRead) -> KvResponse {
    let kind = "application/octet-stream";
    let mut reply = response::with_content_type(StatusCode::OK, kind, value.value.clone());
    response::set_header(&mut reply, "x-quorate-stamp", &response::format_timestamp(value.stamp));
    response::set_header(&mut reply, "x-quorate-crc32c", &format!("{:08x}", value.crc.0));
    reply
}

fn document(status: StatusCode, read: &KvRead, context: Option<&str>) -> KvResponse {
    let siblings = read.values.iter().map(SiblingDocument::of).collect();
    let document = ValuesDocument { context, siblings, deletions: read.deletions };
    response::json(status, &document)
}

/// Builds a `multipart/mixed` response with one part per value. The boundary is the SHA-256 hash of
/// all values, so a client cannot construct a value that contains the boundary.
fn multipart(read: &KvRead) -> KvResponse {
    let mut digest = Context::new(&SHA256);
    for value in &read.values {
        digest.update(&value.value);
    }
    let boundary = hex::encode(digest.finish());
    let mut body = Vec::new();
    for value in &read.values {
        let part_headers = format!(
            "--{boundary}\r\ncontent-type: application/octet-stream\r\ncontent-length: {}\r\n\
             x-quorate-dot: {}\r\nx-quorate-stamp: {}\r\nx-quorate-crc32c: {:08x}\r\n\r\n",
            value.value.len(),
            response::format_dot(value.dot),
            response::format_timestamp(value.stamp),
            value.crc.0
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

fn with_context(reply: &mut KvResponse, siblings: usize, context: Option<&str>) {
    response::set_header(reply, SIBLINGS, &siblings.to_string());
    if let Some(context) = context {
        response::set_header(reply, CONTEXT, context);
    }
}

/// Writes a value.
///
/// # Errors
/// Returns a 409 error if the key would have too many siblings. In a bucket in strong mode, returns
/// a 412 error if the current value does not match `base`.
pub(super) async fn put(
    target: &Target<'_>,
    base: KvBase,
    value: Bytes,
) -> Result<KvResponse, KvError> {
    let options = (target.level, base);
    let written = target.catalog.kv().put(target.bucket, &target.key, options, value).await?;
    Ok(write_response(target, &written))
}

/// Deletes a key.
///
/// # Errors
/// Returns the same errors as [`put`].
pub(super) async fn delete(target: &Target<'_>, base: KvBase) -> Result<KvResponse, KvError> {
    let options = (target.level, base);
    let written = target.catalog.kv().delete(target.bucket, &target.key, options).await?;
    Ok(write_response(target, &written))
}

fn write_response(target: &Target<'_>, written: &KvWriteReceipt) -> KvResponse {
    let mut reply = response::empty(StatusCode::NO_CONTENT);
    let context = target.text(written.context.as_ref());
    with_context(&mut reply, written.siblings, context.as_deref());
    response::served(&mut reply, written.served);
    reply
}

#[cfg(test)]
mod tests {
    use super::{KvResponse, ResponseFormat, multipart, negotiate_format};
    use crate::catalog::{KvRead, KvValueRead};
    use crate::causality::{Actor, Dot, HybridTime, Stamp};
    use crate::codec::Crc32c;
    use crate::replication::{Level, ServiceLevel};
    use crate::types::NodeId;
    use bytes::Bytes;
    use http::{HeaderMap, HeaderValue};

    fn accepting(value: &'static str) -> ResponseFormat {
        negotiate_format(&HeaderMap::from_iter([(
            http::header::ACCEPT,
            HeaderValue::from_static(value),
        )]))
    }

    #[test]
    fn accept_header_selects_the_response_format() {
        assert_eq!(negotiate_format(&HeaderMap::new()), ResponseFormat::Plain);
        assert_eq!(accepting("*/*"), ResponseFormat::Plain);
        assert_eq!(accepting("Application/JSON;q=1"), ResponseFormat::Json);
        assert_eq!(accepting("multipart/mixed, application/json"), ResponseFormat::Multipart);
    }

    fn siblings(texts: [&'static str; 2]) -> KvRead {
        let node = NodeId::from_bytes([1; 16]);
        let value = |text: &'static str| KvValueRead {
            dot: Dot { actor: Actor { node, boot: 1, stint: 0 }, counter: 1 },
            stamp: Stamp { time: HybridTime(1), node },
            crc: Crc32c::of(text.as_bytes()),
            value: Bytes::from_static(text.as_bytes()),
        };
        KvRead {
            values: texts.map(value).into(),
            deletions: 0,
            context: None,
            served: ServiceLevel { level: Level::Quorum, degraded: false },
        }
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

    #[tokio::test]
    async fn multipart_boundary_does_not_occur_in_values() {
        let reply = multipart(&siblings(["--quorate--", "--quorate-1"]));

        let boundary = boundary(&reply);
        let body = axum::body::to_bytes(reply.into_body(), 1 << 20).await.unwrap();
        let body = String::from_utf8(body.to_vec()).unwrap();
        assert_eq!(body.matches(&format!("--{boundary}\r\n")).count(), 2);
        assert!(body.ends_with(&format!("--{boundary}--\r\n")));
        assert!(body.contains("\r\n\r\n--quorate--\r\n"));
    }
}
