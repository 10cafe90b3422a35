//! The canonical request of Signature Version 4 (S3 API reference, "Signature calculations").

use std::borrow::Cow;
use std::fmt::Write as _;

use ring::digest;

use super::credential_scope::ALGORITHM;
use super::error::{AuthCode, AuthError};
use super::percent;
use super::request_parts::RequestParts;

/// SHA-256 of the empty string, in hexadecimal.
pub(crate) const EMPTY_SHA256: &str =
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Signed headers that proxies may remove or rewrite. Each entry includes the only value that
/// clients send for that header. These headers do not affect the meaning of a request: `expect` and
/// `transfer-encoding` apply to a single connection (RFC 9110 §7.6.1 and §10.1.1), and
/// `accept-encoding` has no effect because responses are never compressed.
const PROXY_ALTERED_HEADERS: [(&str, &str); 3] =
    [("accept-encoding", "identity"), ("expect", "100-continue"), ("transfer-encoding", "chunked")];

/// The assumption about proxies and clients under which the canonical request is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderTransit {
    /// The headers have their original values, although a proxy may have removed some of them.
    Unmodified,
    /// A proxy replaced the values of the headers in [`PROXY_ALTERED_HEADERS`].
    Rewritten,
    /// The headers have their original values, but the client did not sort the values of the
    /// repeated parameter `events`. minio-go signs ListenBucketNotification in this way.
    UnsortedEvents,
}

/// Returns whether the request has a signed header that a proxy may have rewritten.
pub(super) fn may_have_been_rewritten(request: &RequestParts, signed: &[&str]) -> bool {
    let mut names = PROXY_ALTERED_HEADERS.iter().map(|(name, _)| name);
    names.any(|name| signed.contains(name) && request.headers.contains_key(*name))
}

/// Returns the SHA-256 of the canonical form of `request`, in hexadecimal.
pub(super) fn hash(
    request: &RequestParts,
    signed: (&[&str], HeaderTransit),
    payload_hash: &str,
) -> String {
    let canonical = text(request, signed, payload_hash);
    hex::encode(digest::digest(&digest::SHA256, canonical.as_bytes()))
}

/// Returns the string to sign for a request with the given date, credential scope and canonical
/// request hash.
pub(super) fn string_to_sign(date: &str, scope: &str, hash: &str) -> String {
    [ALGORITHM, date, scope, hash].join("\n")
}

/// Returns the canonical form of `request`. `signed` lists the names of the signed headers in lower
/// case.
pub(super) fn text(
    request: &RequestParts,
    (signed, transit): (&[&str], HeaderTransit),
    payload_hash: &str,
) -> String {
    let mut canonical = String::with_capacity(1024);
    canonical.push_str(request.method.as_str());
    canonical.push('\n');
    canonical.push_str(&percent::encode_path(&request.path));
    canonical.push('\n');
    if !request.query.pairs.is_empty() {
        canonical.push_str(&query(request, transit));
    }
    canonical.push('\n');
    for name in signed {
        canonical.extend([*name, ":"]);
        push_header(&mut canonical, request, (name, transit));
        canonical.push('\n');
    }
    canonical.extend(["\n", signed.join(";").as_str(), "\n", payload_hash]);
    canonical
}

fn query(request: &RequestParts, transit: HeaderTransit) -> String {
    let encoded = |text: &str| {
        let mut out = String::with_capacity(text.len());
        percent::encode_component(&mut out, text);
        out
    };
    let pairs = request.query.pairs.iter().filter(|(name, _)| name != "X-Amz-Signature");
    let mut pairs: Vec<(String, String)> = pairs
        .map(|(name, value)| (encoded(name), encoded(value.as_deref().unwrap_or_default())))
        .collect();
    let keeps_order = |name: &str| transit == HeaderTransit::UnsortedEvents && name == "events";
    pairs.sort_by(|one, other| match keeps_order(&one.0) {
        true => one.0.cmp(&other.0),
        false => one.cmp(other),
    });
    let mut text = String::with_capacity(256);
    for (name, value) in pairs {
        let separator = if text.is_empty() { "" } else { "&" };
        let _ = write!(text, "{separator}{name}={value}");
    }
    text
}

/// Appends the canonical value of a header: each value is trimmed, runs of spaces are collapsed,
/// and the values are joined with commas.
fn push_header(text: &mut String, request: &RequestParts, (name, transit): (&str, HeaderTransit)) {
    if name == "host" {
        text.push_str(&request.host);
        return;
    }
    let use_default = || transit == HeaderTransit::Rewritten || !request.headers.contains_key(name);
    if let Some((_, value)) =
        PROXY_ALTERED_HEADERS.iter().find(|(other, _)| *other == name && use_default())
    {
        text.push_str(value);
        return;
    }
    for (number, value) in request.headers.get_all(name).iter().enumerate() {
        if number > 0 {
            text.push(',');
        }
        let value = signed_text(value.as_bytes());
        for (number, word) in value.split_ascii_whitespace().enumerate() {
            if number > 0 {
                text.push(' ');
            }
            text.push_str(word);
        }
    }
}

/// Returns a header value in the form that clients sign. Valid UTF-8 is unchanged, and any other
/// value is decoded as Latin-1.
pub(super) fn signed_text(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(bytes.iter().map(|&byte| char::from(byte)).collect()),
    }
}

/// Checks that the signature covers `host` and every `x-amz-*` header except `exempt`.
///
/// # Errors
/// Returns `AccessDenied` with the names of the unsigned headers.
pub(super) fn require_signed(
    request: &RequestParts,
    signed: &[&str],
    exempt: &str,
) -> Result<(), AuthError> {
    let must_be_signed = |name: &str| name.starts_with("x-amz-") && name != exempt;
    let names =
        request.headers.keys().map(http::HeaderName::as_str).filter(|name| must_be_signed(name));
    let unsigned: Vec<&str> =
        names.chain(std::iter::once("host")).filter(|name| !signed.contains(name)).collect();
    if unsigned.is_empty() {
        return Ok(());
    }
    let message = "There were headers present in the request which were not signed";
    Err(AuthError::with(AuthCode::AccessDenied, message)
        .detail("HeadersNotSigned", unsigned.join(", ")))
}
