//! The canonical request of Signature Version 4 (S3 API reference, "Signature calculations").

use std::borrow::Cow;
use std::fmt::Write as _;

use ring::digest;

use super::credential_scope::ALGORITHM;
use super::error::{AuthCode, AuthError};
use super::head::Head;
use super::percent;

/// SHA-256 of the empty string, in hexadecimal.
pub(crate) const EMPTY_SHA256: &str =
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Headers that clients sign but that proxies may remove or rewrite, each with the only value that
/// clients send. These headers do not affect the meaning of a request: two apply to a single
/// connection (RFC 9110 §7.6.1 and §10.1.1), and responses are never compressed.
const LOST_ON_THE_WAY: [(&str, &str); 3] =
    [("accept-encoding", "identity"), ("expect", "100-continue"), ("transfer-encoding", "chunked")];

/// The assumption about proxies under which the canonical request is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// The headers have their original values, although a proxy may have removed some of them.
    Straight,
    /// A proxy replaced the values of the headers in [`LOST_ON_THE_WAY`].
    Rewritten,
}

/// Returns whether the request has a signed header that a proxy may have rewritten.
pub(super) fn may_have_changed(request: &Head, signed: &[&str]) -> bool {
    let mut names = LOST_ON_THE_WAY.iter().map(|(name, _)| name);
    names.any(|name| signed.contains(name) && request.headers.contains_key(*name))
}

/// Returns the SHA-256 of the canonical form of `request`, in hexadecimal.
pub(super) fn hash(request: &Head, signed: (&[&str], Way), payload_hash: &str) -> String {
    let canonical = text(request, signed, payload_hash);
    hex::encode(digest::digest(&digest::SHA256, canonical.as_bytes()))
}

/// Returns the string to sign for a request with the given date, credential scope and canonical
/// request hash.
pub(super) fn string_to_sign(date: &str, scope: &str, hash: &str) -> String {
    format!("{ALGORITHM}\n{date}\n{scope}\n{hash}")
}

/// Returns the canonical form of `request`. `signed` lists the names of the signed headers in lower
/// case.
pub(super) fn text(request: &Head, (signed, way): (&[&str], Way), payload_hash: &str) -> String {
    let mut text = String::with_capacity(1024);
    text.push_str(request.method.as_str());
    text.push('\n');
    text.push_str(&percent::encode_path(&request.path));
    text.push('\n');
    text.push_str(&query(request));
    text.push('\n');
    for name in signed {
        let _ = write!(text, "{name}:");
        push_header(&mut text, request, (name, way));
        text.push('\n');
    }
    let _ = write!(text, "\n{}\n{payload_hash}", signed.join(";"));
    text
}

fn query(request: &Head) -> String {
    let encoded = |text: &str| {
        let mut out = String::with_capacity(text.len());
        percent::encode_component(&mut out, text);
        out
    };
    let pairs = request.query.pairs.iter().filter(|(name, _)| name != "X-Amz-Signature");
    let mut pairs: Vec<(String, String)> = pairs
        .map(|(name, value)| (encoded(name), encoded(value.as_deref().unwrap_or_default())))
        .collect();
    pairs.sort_unstable();
    let mut text = String::with_capacity(256);
    for (name, value) in pairs {
        let gap = if text.is_empty() { "" } else { "&" };
        let _ = write!(text, "{gap}{name}={value}");
    }
    text
}

/// Appends the canonical value of a header: each value is trimmed, runs of spaces are collapsed,
/// and the values are joined with commas.
fn push_header(text: &mut String, request: &Head, (name, way): (&str, Way)) {
    if name == "host" {
        text.push_str(&request.host);
        return;
    }
    let lost = way == Way::Rewritten || !request.headers.contains_key(name);
    if let Some((_, value)) = LOST_ON_THE_WAY.iter().find(|(other, _)| lost && *other == name) {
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
    request: &Head,
    signed: &[&str],
    exempt: &str,
) -> Result<(), AuthError> {
    let must = |name: &str| name.starts_with("x-amz-") && name != exempt;
    let names = request.headers.keys().map(http::HeaderName::as_str).filter(|name| must(name));
    let unsigned: Vec<&str> =
        names.chain(std::iter::once("host")).filter(|name| !signed.contains(name)).collect();
    if unsigned.is_empty() {
        return Ok(());
    }
    let message = "There were headers present in the request which were not signed";
    Err(AuthError::with(AuthCode::AccessDenied, message)
        .detail("HeadersNotSigned", unsigned.join(", ")))
}
