//! Code shared by the list operations: prefix, delimiter, page size, key encoding and continuation
//! tokens.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

use crate::s3::access::permission::Action;
use crate::s3::body;
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::S3Error;
use crate::s3::features::acl;
use crate::s3::percent;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::headers::PARTIAL_HEADER;
use quorate_base::codec::Crc32c;
use quorate_catalog::{ListEntry, ListObjects, ListPage, ObjectRecord, ObjectSettings};
use quorate_cluster::tables::{ScanGaps, ServiceLevel};
use quorate_network::headers::HeaderLookup as _;
use quorate_network::xml::Xml;
use quorate_registry::BucketRecord;

/// Maximum number of entries per page, as in AWS.
const PAGE_MAX: u32 = 1000;
/// Typical size of the XML for one listed object.
const TYPICAL_ENTRY_BYTES: usize = 384;
/// The format version of continuation tokens.
const TOKEN_FORMAT: u8 = 1;

/// The encoding of keys and prefixes in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    /// No encoding.
    Plain,
    /// Percent-encoding (`encoding-type=url`), for keys that XML cannot represent.
    Url,
}

impl Encoding {
    /// Parses the `encoding-type` parameter.
    ///
    /// # Errors
    /// Returns `InvalidArgument` for an unknown encoding.
    pub(super) fn parse(request: &Request) -> Result<Self, S3Error> {
        match request.query.get("encoding-type") {
            None | Some("") => Ok(Self::Plain),
            Some(text) if text.eq_ignore_ascii_case("url") => Ok(Self::Url),
            Some(other) => {
                let message = "Invalid Encoding Method specified in Request";
                Err(S3Error::argument("encoding-type", other, message))
            }
        }
    }

    /// Encodes `text` for the response.
    pub(super) fn encode(self, text: &str) -> Cow<'_, str> {
        match self {
            Self::Plain => Cow::Borrowed(text),
            Self::Url => Cow::Owned(percent::encode_path(text)),
        }
    }

    /// Writes the `EncodingType` element if keys are encoded.
    pub(super) fn declare(self, xml: &mut Xml) {
        if self == Self::Url {
            xml.text("EncodingType", "url");
        }
    }
}

/// The parameters common to all key listings.
#[derive(Debug)]
pub(super) struct Listing {
    /// The prefix that listed keys must have.
    pub(super) prefix: String,
    /// The delimiter that groups keys into common prefixes. It is never empty.
    pub(super) delimiter: Option<String>,
    /// Maximum number of entries in the page.
    pub(super) max: usize,
    /// The encoding of keys in the response.
    pub(super) encoding: Encoding,
    /// The record of omissions, if the client accepts a partial listing.
    gaps: Option<ScanGaps>,
}

impl Listing {
    /// Parses the common parameters. `max` is the name of the page size parameter.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if the page size or encoding is invalid.
    pub(super) fn parse(request: &Request, max: &str) -> Result<Self, S3Error> {
        let text = |name: &str| request.query.get(name).unwrap_or_default().to_owned();
        let gaps = match request.headers.first(PARTIAL_HEADER) {
            None => None,
            Some(value) if value == "allow" => Some(ScanGaps::default()),
            Some(value) => {
                let value = String::from_utf8_lossy(value.as_bytes());
                return Err(S3Error::argument(PARTIAL_HEADER, &value, "The value must be 'allow'"));
            }
        };
        Ok(Self {
            gaps,
            prefix: text("prefix"),
            delimiter: Some(text("delimiter")).filter(|delimiter| !delimiter.is_empty()),
            max: request.number(max)?.unwrap_or(PAGE_MAX).min(PAGE_MAX) as usize,
            encoding: Encoding::parse(request)?,
        })
    }

    /// Reads the page that starts after the position `after`.
    ///
    /// # Errors
    /// Returns an error if the catalog read fails.
    pub(super) async fn page(&self, call: &Call, after: Bytes) -> Result<ListPage, S3Error> {
        let bucket = call.bucket()?;
        if self.max == 0 {
            // No read is needed, so report the bucket's consistency level.
            let served = ServiceLevel { level: bucket.level, degraded: false };
            return Ok(ListPage { entries: Vec::new(), next: None, served });
        }
        let request = ListObjects {
            prefix: Bytes::from(self.prefix.clone()),
            delimiter: self.delimiter.clone().map(Bytes::from),
            after,
            max: self.max,
        };
        match &self.gaps {
            None => Ok(call.catalog().list_objects(bucket, &request).await?),
            // A sloppy bucket cannot be the target of an import.
            Some(gaps) if bucket.level.is_sloppy() => {
                Ok(call.catalog().list_own_objects(bucket, &request, Some(gaps)).await?)
            }
            Some(_) => {
                let message = format!("The level {} allows no partial listing", bucket.level);
                Err(S3Error::argument(PARTIAL_HEADER, "allow", message))
            }
        }
    }

    /// Reports how `page` was read.
    pub(super) fn set_headers(&self, reply: &mut Reply, page: &ListPage) {
        reply::served(reply, page.served);
        if self.gaps.as_ref().is_some_and(ScanGaps::exist) {
            reply::set(reply, PARTIAL_HEADER, "true");
        }
    }

    /// Writes the elements that echo the request parameters.
    pub(super) fn echo_parameters(&self, xml: &mut Xml, bucket: &BucketRecord) {
        xml.text("Name", bucket.name.as_str()).text("Prefix", &self.encoding.encode(&self.prefix));
        if let Some(delimiter) = &self.delimiter {
            xml.text("Delimiter", &self.encoding.encode(delimiter));
        }
    }

    /// Writes the `CommonPrefixes` elements, which follow the objects.
    pub(super) fn prefixes<'a>(&self, xml: &mut Xml, prefixes: impl Iterator<Item = &'a Bytes>) {
        for prefix in prefixes {
            let prefix = String::from_utf8_lossy(prefix);
            xml.open("CommonPrefixes").text("Prefix", &self.encoding.encode(&prefix)).close();
        }
    }
}

/// Returns the common prefixes of a page.
pub(super) fn prefixes(page: &ListPage) -> impl Iterator<Item = &Bytes> {
    page.entries.iter().filter_map(|entry| match entry {
        ListEntry::CommonPrefix(prefix) => Some(prefix),
        ListEntry::Object(_) => None,
    })
}

/// Starts the response document, with enough capacity for a page of typical entries.
pub(super) fn document(page: &ListPage) -> Xml {
    let mut xml = Xml::document("ListBucketResult");
    xml.reserve(page.entries.len() * TYPICAL_ENTRY_BYTES);
    xml
}

/// Returns the objects of a page.
pub(super) fn objects(page: &ListPage) -> impl Iterator<Item = &ObjectRecord> {
    page.entries.iter().filter_map(|entry| match entry {
        ListEntry::Object(record) => Some(record),
        ListEntry::CommonPrefix(_) => None,
    })
}

/// Returns the marker for the next page, which is the name of the last entry. Returns `None` on the
/// last page.
pub(super) fn next_marker(page: &ListPage) -> Option<String> {
    let next = page.next.as_ref()?;
    let name = match page.entries.last() {
        Some(ListEntry::Object(record)) => record.key.as_bytes(),
        Some(ListEntry::CommonPrefix(prefix)) => prefix,
        None => next,
    };
    Some(String::from_utf8_lossy(name).into_owned())
}

/// Writes an element with the effective owner of an object or upload, which defaults to the bucket
/// owner.
pub(super) fn owner(
    xml: &mut Xml,
    element: &'static str,
    call: &Call,
    settings: &ObjectSettings,
) -> Result<(), S3Error> {
    let owner = call.access.target()?.owner_of(settings);
    acl::owner_element(xml, element, &owner, call.registry());
    Ok(())
}

/// Writes the fields that follow the key of an object in every listing.
pub(super) fn write_object_fields(xml: &mut Xml, record: &ObjectRecord) {
    xml.text("LastModified", &dates::iso_seconds(record.modified)).etag(&record.etag);
    for sum in &record.checksums {
        xml.text("ChecksumAlgorithm", body::algorithm_name(sum.algorithm));
    }
    if let Some(sum) = record.checksums.first() {
        xml.text("ChecksumType", reply::kind_name(sum.kind));
    }
    xml.value("Size", record.size);
}

/// Writes the metadata and tags of an object, which the MinIO client uses for searches. Permission
/// to list does not imply permission to read, so the metadata and the tags are included only if the
/// caller may read them.
pub(super) fn write_metadata_and_tags(xml: &mut Xml, record: &ObjectRecord, call: &Call) {
    let Ok(permit) = call.access.read_permit(record.key.as_str(), None) else { return };
    if permit.check_object(&record.settings).is_ok() {
        xml.open("UserMetadata");
        for (name, value) in &record.headers {
            xml.named(&minio_header_name(name), value);
        }
        xml.close();
    }
    let tags = &record.settings.tags;
    if !tags.is_empty() && permit.check_action(Action::GetObjectTagging, &record.settings).is_ok() {
        let mut text = String::new();
        for (key, value) in tags.iter() {
            text.push_str(if text.is_empty() { "" } else { "&" });
            percent::encode_component(&mut text, key);
            text.push('=');
            percent::encode_component(&mut text, value);
        }
        xml.text("UserTags", &text);
    }
}

/// Returns a header name in the case that MinIO uses in listings: `X-Amz-Meta-Colour`, but
/// `cache-control`.
fn minio_header_name(name: &str) -> Cow<'_, str> {
    if !name.starts_with("x-amz-") {
        return Cow::Borrowed(name);
    }
    let capitals = name.split('-').map(|word| {
        let (first, rest) = word.split_at_checked(1).unwrap_or((word, ""));
        first.to_ascii_uppercase() + rest
    });
    Cow::Owned(capitals.collect::<Vec<_>>().join("-"))
}

/// Encodes a listing position as an opaque continuation token.
pub(super) fn encode_token(position: &[u8]) -> String {
    let mut raw = vec![TOKEN_FORMAT];
    raw.extend_from_slice(&Crc32c::of(position).0.to_le_bytes());
    raw.extend_from_slice(position);
    URL_SAFE_NO_PAD.encode(raw)
}

/// Decodes a continuation token into a listing position.
///
/// # Errors
/// Returns `InvalidArgument` if the token's encoding, format version or checksum is wrong.
pub(super) fn decode_token(token: &str) -> Result<Bytes, S3Error> {
    let invalid = || {
        let message = "The continuation token provided is incorrect";
        S3Error::argument("continuation-token", token, message)
    };
    let raw = URL_SAFE_NO_PAD.decode(token).map_err(|_| invalid())?;
    let (format, rest) = raw.split_first().ok_or_else(invalid)?;
    let (sum, position) = rest.split_first_chunk::<4>().ok_or_else(invalid)?;
    let is_intact = Crc32c(u32::from_le_bytes(*sum)).matches(position);
    if *format != TOKEN_FORMAT || !is_intact {
        return Err(invalid());
    }
    Ok(Bytes::copy_from_slice(position))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{decode_token, encode_token};

    #[test]
    fn a_modified_token_is_rejected() {
        let token = encode_token(b"photos/1");

        assert!(decode_token(&token[1..]).is_err());
        assert!(decode_token(&token.replace('c', "d")).is_err() || !token.contains('c'));
        assert!(decode_token("").is_err());
        assert!(decode_token("photos/1").is_err());
    }

    proptest! {
        #[test]
        fn any_position_round_trips(position: Vec<u8>, garbage: String) {
            prop_assert_eq!(&decode_token(&encode_token(&position)).unwrap()[..], &position[..]);
            drop(decode_token(&garbage));
        }
    }
}
