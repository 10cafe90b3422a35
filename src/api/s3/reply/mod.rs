//! Builders for S3 responses: bodies, common headers and error documents.

pub(super) mod keepalive;

use axum::body::Body;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header};

use crate::s3::audit_notes;
use crate::s3::body;
use crate::s3::dates;
use crate::s3::error::S3Error;
use crate::s3::percent;
use crate::s3::request::Request;
use crate::s3::request::headers;
use quorate_base::env::{Entropy, UnixMillis};
use quorate_catalog::{Checksum, ChecksumKind};
use quorate_cluster::tables::ServiceLevel;
use quorate_network::xml::{Xml, is_forbidden};

/// The HTTP response of an operation.
pub(crate) type Reply = Response<Body>;

/// The header that carries [`RequestIds::request`].
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-amz-request-id");
/// The header that carries [`RequestIds::host`].
pub(crate) const HOST_ID: HeaderName = HeaderName::from_static("x-amz-id-2");
/// The header that reports the consistency level.
pub(crate) const LEVEL: HeaderName = HeaderName::from_static(headers::LEVEL_HEADER);
/// The number of headers for which a response has space from the start. A plain GET has eight.
const HEADERS_EXPECTED: usize = 12;

/// The two IDs that identify a request.
#[derive(Clone, Debug)]
pub(crate) struct RequestIds {
    /// The value of `x-amz-request-id`. It appears in every response, error body and log line.
    pub(crate) request: String,
    /// The value of `x-amz-id-2`. It appears as `HostId` in error bodies.
    pub(crate) host: String,
}

impl RequestIds {
    /// Generates random IDs.
    pub(crate) fn generate(entropy: &dyn Entropy) -> Self {
        let request = format!("{:016X}", entropy.next_u64());
        Self { request, host: hex::encode(entropy.next_id()) }
    }
}

/// Returns a response without a body.
pub(crate) fn empty(status: StatusCode) -> Reply {
    let mut reply = Response::new(Body::empty());
    reply.headers_mut().reserve(HEADERS_EXPECTED);
    *reply.status_mut() = status;
    reply
}

/// Returns a 200 response with an XML document.
pub(crate) fn xml(document: Xml) -> Reply {
    xml_text(StatusCode::OK, document.into_bytes())
}

/// Returns a response with already serialized XML.
pub(crate) fn xml_text(status: StatusCode, text: impl Into<Body>) -> Reply {
    let mut reply = Response::new(text.into());
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    reply
}

/// Returns a 200 response with a JSON body.
pub(crate) fn json(text: String) -> Reply {
    let mut reply = Response::new(Body::from(text));
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    reply
}

/// Sets a header. An invalid name or value is silently skipped.
pub(crate) fn set(reply: &mut Reply, name: &str, value: &str) {
    if let Ok(name) = HeaderName::try_from(name) {
        insert(reply, name, value);
    }
}

/// Works like [`set`] for a name that needs no parsing.
pub(crate) fn insert(reply: &mut Reply, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        reply.headers_mut().insert(name, value);
    }
}

/// Sets a header that was stored with an object, restoring its original bytes.
pub(crate) fn set_stored(reply: &mut Reply, name: &str, value: &str) {
    let (Ok(name), Some(value)) = (HeaderName::try_from(name), headers::value(value)) else {
        return;
    };
    reply.headers_mut().insert(name, value);
}

/// Sets the headers that report the consistency level, and whether a replica was unavailable.
pub(crate) fn served(reply: &mut Reply, served: ServiceLevel) {
    insert(reply, LEVEL, &served.level.to_string());
    if served.degraded {
        set(reply, "x-quorate-degraded", "true");
    }
}

/// Returns the URL of the object that `request` addresses. As in AWS, the scheme is always `http`.
pub(crate) fn location(request: &Request) -> String {
    format!("http://{}{}", request.host, percent::encode_path(&request.path))
}

/// Sets the `ETag` header, adding the quotes.
pub(crate) fn etag(reply: &mut Reply, value: &str) {
    insert(reply, header::ETAG, &["\"", value, "\""].concat());
}

/// Sets the `Last-Modified` header.
pub(crate) fn last_modified(reply: &mut Reply, time: UnixMillis) {
    insert(reply, header::LAST_MODIFIED, &dates::http(time));
}

/// Sets the `x-amz-checksum-*` headers, including the checksum type.
pub(crate) fn checksums(reply: &mut Reply, checksums: &[Checksum]) {
    for sum in checksums {
        set(reply, body::header_name(sum.algorithm), &sum.value);
        set(reply, "x-amz-checksum-type", kind_name(sum.kind));
    }
}

/// Writes an element for each checksum, such as `ChecksumCRC32`, followed by `ChecksumType`.
pub(crate) fn checksum_elements(xml: &mut Xml, checksums: &[Checksum]) {
    for sum in checksums {
        part_checksum_element(xml, sum);
    }
    if let Some(sum) = checksums.first() {
        xml.text("ChecksumType", kind_name(sum.kind));
    }
}

/// Writes the element for one checksum, such as `ChecksumCRC32`.
pub(crate) fn part_checksum_element(xml: &mut Xml, sum: &Checksum) {
    xml.text(body::element_name(sum.algorithm), &sum.value);
}

/// Returns the API name of a checksum type.
pub(crate) const fn kind_name(kind: ChecksumKind) -> &'static str {
    match kind {
        ChecksumKind::FullObject => "FULL_OBJECT",
        ChecksumKind::Composite => "COMPOSITE",
    }
}

/// Renders the XML body of an error response.
pub(crate) fn error_document(error: &S3Error, resource: &str, ids: &RequestIds) -> String {
    let mut xml = Xml::bare("Error");
    xml.text("Code", error.code.text()).text("Message", &error.message);
    // XML 1.0 cannot carry these characters, and a client that fails to parse loses the error code.
    for (name, value) in error.details.iter().filter(|(_, value)| !value.contains(is_forbidden)) {
        xml.text(name, value);
    }
    xml.text("Resource", resource).text("RequestId", &ids.request).text("HostId", &ids.host);
    xml.finish()
}

/// Converts an error to a response. The response to a HEAD request has no body.
pub(crate) fn error(error: &S3Error, method: &Method, resource: &str, ids: &RequestIds) -> Reply {
    audit_notes::error(error);
    let status = error.status();
    let mut reply = match *method {
        Method::HEAD => empty(status),
        _ => xml_text(status, error_document(error, resource, ids)),
    };
    // The website endpoint renders its own page for the code.
    reply.extensions_mut().insert(error.code);
    for (name, value) in &error.headers {
        set(&mut reply, name, value);
    }
    if let Some(outcome) = error.outcome {
        set(&mut reply, "x-quorate-outcome", outcome.name());
    }
    if status == StatusCode::SERVICE_UNAVAILABLE {
        set(&mut reply, "retry-after", "1");
    }
    if let Some((_, region)) = error.details.iter().find(|(name, _)| *name == "Region") {
        set(&mut reply, "x-amz-bucket-region", region);
    }
    reply
}
