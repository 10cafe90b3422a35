//! The audit event and its JSON form. The field names are public, so they must not change.

#![expect(missing_docs, reason = "`docs/operations/audit-log.md` defines each field")]

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Serialize, Serializer};

use quorate_base::env::UnixMillis;
use quorate_base::env::timeline::Timeline;
use quorate_network::signature::dates;

/// Maximum length in bytes of a value that a client supplied. Every valid key fits, even if it is
/// percent-encoded.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// The API that served a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Api {
    #[default]
    S3,
    Kv,
    Admin,
    Console,
    Iam,
    Sts,
    MinioAdmin,
    Website,
}

/// The way in which a request presented its credentials, whether or not they were valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Authentication {
    /// A signature in the `Authorization` header.
    Header,
    /// A Version 2 signature in the `Authorization` header.
    HeaderV2,
    /// A presigned URL with Signature Version 4.
    Presigned,
    /// A presigned URL with Signature Version 2.
    PresignedV2,
    /// A bearer token.
    Bearer,
}

/// An authenticated caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Identity {
    /// The kind of caller: `root`, `user`, `role`, `external`, `federated`, `operator` or `monitor`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arn: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key_id: Option<String>,
    /// The long-term key from which a session was obtained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_access_key_id: Option<String>,
}

/// One entry of a DeleteObjects request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeletedKey {
    pub key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    /// The error code, if the entry failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<&'static str>,
}

/// The record of one request. `docs/operations/audit-log.md` describes each field.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Event {
    /// The arrival time, in milliseconds since the Unix epoch.
    #[serde(serialize_with = "serialize_time")]
    pub time: u64,
    pub node: Arc<str>,
    pub api: Api,
    /// The component that forwarded the request to the API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The HTTP status, or `None` if the request ended before the response began.
    pub status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Cow<'static, str>>,
    /// Whether the whole response was passed to the connection.
    pub complete: bool,
    /// The caller, or `None` if the caller is anonymous or failed to authenticate.
    pub principal: Option<Identity>,
    /// The identity with which the console signed a request for an operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acting_as: Option<Identity>,
    /// An existing access key for which the caller presented a wrong signature or secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claimed_access_key_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Authentication>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_source: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<DeletedKey>,
    /// The user, role, policy or other entity on which the request acted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The harmless parameters of a request that changes identities.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<&'static str, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issued_access_key_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    pub source_ip: Option<IpAddr>,
    pub tls: bool,
    pub protocol: &'static str,
    pub method: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The path as the client sent it, which is still percent-encoded.
    pub path: String,
    /// The redacted query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_agent: Option<String>,
    /// The `Referer` header without its credentials, query and fragment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub referer: Option<String>,
    pub bytes_received: u64,
    pub bytes_sent: u64,
    /// The time until the response headers were ready, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_byte_us: Option<u64>,
    /// The time until the response ended, in microseconds.
    pub duration_us: u64,
    /// The `x-amz-id-2` header of the response. Only access logs report it.
    #[serde(skip)]
    pub host_id: Option<String>,
    /// The size of the object that was read or written. Only access logs report it.
    #[serde(skip)]
    pub object_size: Option<u64>,
    /// Whether the event is discarded.
    #[serde(skip)]
    pub is_omitted: bool,
    /// The waits of the request, if it is traced. The following fields are set only in that case.
    #[serde(skip)]
    pub timeline: Option<Arc<Timeline>>,
    /// The name of the caller's account, followed by its user or role.
    #[serde(skip)]
    pub principal_name: Option<String>,
    /// The cause of the latest denial or error.
    #[serde(skip)]
    pub reason: Option<String>,
    /// The number of denials that were explained.
    #[serde(skip)]
    pub explanations: u8,
}

fn serialize_time<S: Serializer>(time: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&dates::iso(UnixMillis(*time)))
}

impl Event {
    /// Returns the event as one line of JSON, including the line feed.
    pub(super) fn to_line(&self) -> Result<Bytes, serde_json::Error> {
        let mut line = escape_separators(serde_json::to_string(self)?);
        line.push('\n');
        // A queue counts the length of a line, so the line must not hold spare capacity.
        Ok(Bytes::from(line.into_bytes().into_boxed_slice()))
    }
}

/// Escapes the characters that JSON allows in strings but that terminals interpret or that some
/// readers treat as the end of a line.
fn escape_separators(json: String) -> String {
    if json.is_ascii() && !json.contains('\u{7f}') {
        return json;
    }
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character.is_control() || matches!(character, '\u{2028}' | '\u{2029}') {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Returns a copy of `text` that is cut to `TEXT_BYTES_MAX`. A cut value ends with an ellipsis.
pub fn clipped(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
}
