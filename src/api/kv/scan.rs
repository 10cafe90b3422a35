//! The scan operation, which lists keys in byte order, one page at a time and optionally with their
//! values.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::StatusCode;
use serde::Serialize;

use quorate_base::codec::murmur128;
use quorate_base::env::UnixMillis;
use quorate_base::types::KEY_BYTES_MAX;
use quorate_catalog::{KvTag, KvType};
use quorate_cluster::tables::ScanGaps;
use quorate_network::signature::RequestParts;
use quorate_registry::BucketRecord;
use quorate_registry::settings::KvMode;
use quorate_values::{KvListed, KvListedPage, KvListing, KvScan, Values as _, kv_after_prefix};

use super::call::Call;
use super::documents::ContentsDocument;
use super::error::{Kind, KvError};
use super::headers::{self, format_tag};
use super::response::{self, KvResponse, format_timestamp};
use super::value::{ReadTarget, is_unmodified};
use super::waiting::Observation;

/// The default number of entries in a page.
pub(super) const LIMIT_DEFAULT: usize = 100;
/// The maximum number of entries in a page.
pub(super) const LIMIT_MAX: usize = 1_000;
/// The maximum number of entries in a range that a reader waits for.
const WAIT_ENTRIES_MAX: usize = 10_000;
/// The format version, which is the first byte of a pagination token.
const TOKEN_FORMAT: u8 = 1;
/// The first byte of a pagination token for a scan in reverse.
const REVERSE_TOKEN_FORMAT: u8 = 2;

/// The parsed query parameters of a scan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ScanQuery {
    prefix: Bytes,
    pub(super) delimiter: Option<Bytes>,
    from: Bytes,
    end: Option<Bytes>,
    is_reversed: bool,
    limit: usize,
    values: Values,
    /// Whether the page may omit the keys of unreachable replicas.
    allows_gaps: bool,
}

/// Whether a page includes the values of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Values {
    Included,
    Omitted,
}

impl ScanQuery {
    pub(super) fn parse(parts: &RequestParts) -> Result<Self, KvError> {
        let parameter = |name: &str| parts.query.get(name).filter(|text| !text.is_empty());
        let text = |name: &str| {
            parameter(name).map(|text| Bytes::copy_from_slice(text.as_bytes())).unwrap_or_default()
        };
        let invalid = |message: String| KvError::new(Kind::InvalidRequest, message);
        let limit = match parameter("limit") {
            None => LIMIT_DEFAULT,
            Some(limit) => {
                limit.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit)).ok_or_else(
                    || invalid(format!("limit must be a number from 1 to {LIMIT_MAX}")),
                )?
            }
        };
        let flag = |name: &str| match parameter(name) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => Err(invalid(format!("{name} must be true or false, not '{other}'"))),
        };
        let values = if flag("values")? { Values::Included } else { Values::Omitted };
        let (prefix, is_reversed) = (text("prefix"), flag("reverse")?);
        let [delimiter, mut end] = ["delimiter", "end"].map(|it| parameter(it).map(|_| text(it)));
        let mut from = match (parameter("after"), parameter("from")) {
            (Some(_), Some(_)) => {
                return Err(invalid("the parameters from and after cannot be combined".into()));
            }
            (Some(after), None) => after_key(after, &prefix, delimiter.as_deref())?,
            (None, _) => text("from"),
        };
        match parameter("token") {
            Some(token) if is_reversed => {
                end = end.into_iter().chain([decode_position(token, REVERSE_TOKEN_FORMAT)?]).min();
            }
            Some(token) => from = from.max(decode_token(token)?),
            None => {}
        }
        let allows_gaps = flag("partial")?;
        if allows_gaps && (is_reversed || parts.query.has("wait")) {
            return Err(invalid("partial cannot be combined with reverse or wait".into()));
        }
        Ok(Self { prefix, delimiter, from, end, is_reversed, limit, values, allows_gaps })
    }

    pub(super) fn prefix_text(&self) -> String {
        String::from_utf8_lossy(&self.prefix).into_owned()
    }

    pub(super) fn listing(&self) -> KvListing {
        let Self { prefix, delimiter, from, end, is_reversed, limit, values, allows_gaps } =
            self.clone();
        let scan = KvScan { prefix, delimiter, from, max: limit };
        let gaps = allows_gaps.then(Arc::<ScanGaps>::default);
        KvListing { scan, end, is_reversed, has_values: values == Values::Included, gaps }
    }
}

/// Returns the first possible key after `after`. If `after` is a common prefix of this scan,
/// returns the first possible key after all keys with that prefix.
fn after_key(after: &str, prefix: &[u8], delimiter: Option<&[u8]>) -> Result<Bytes, KvError> {
    let shown_as_prefix = delimiter.is_some_and(|delimiter| {
        let rest = after.as_bytes().strip_prefix(prefix).unwrap_or_default();
        let first = rest.windows(delimiter.len()).position(|window| window == delimiter);
        first.is_some_and(|at| at + delimiter.len() == rest.len())
    });
    if shown_as_prefix {
        return kv_after_prefix(after.as_bytes()).ok_or_else(|| {
            KvError::new(
                Kind::InvalidRequest,
                "invalid parameter 'after': no key can sort after this prefix",
            )
        });
    }
    Ok([after.as_bytes(), &[0]].concat().into())
}

pub(super) fn token(next: &[u8]) -> String {
    encode_position(next, TOKEN_FORMAT)
}

fn encode_position(next: &[u8], format: u8) -> String {
    URL_SAFE_NO_PAD.encode([&[format], next].concat())
}

pub(super) fn decode_token(text: &str) -> Result<Bytes, KvError> {
    decode_position(text, TOKEN_FORMAT)
}

fn decode_position(text: &str, format: u8) -> Result<Bytes, KvError> {
    let bytes = URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
    match bytes.split_first() {
        Some((first, next)) if *first == format && next.len() <= KEY_BYTES_MAX + 1 => {
            Ok(Bytes::copy_from_slice(next))
        }
        _ => Err(KvError::new(
            Kind::InvalidRequest,
            "invalid pagination token; use the 'next' value of the previous page, with the same \
             parameters",
        )),
    }
}

/// One page of a scan.
#[derive(Serialize)]
#[serde(rename = "Page")]
pub(super) struct PageDocument<'a> {
    /// The bucket name.
    bucket: &'a str,
    /// The mode of the bucket.
    kv: KvMode,
    /// The keys and common prefixes, in byte order or in its reverse.
    entries: Vec<EntryDocument>,
    /// The `token` for the next page; `null` after the last page.
    next: Option<String>,
}

/// One entry of a page: a key or a common prefix.
#[derive(Serialize)]
#[serde(rename = "Entry", untagged)]
enum EntryDocument {
    /// A key.
    Key(KeyDocument),
    /// A group of keys that share a prefix.
    Prefix {
        /// The common prefix, up to and including the delimiter.
        prefix: String,
    },
}

/// A key in a page.
#[derive(Serialize)]
#[serde(rename = "KeyEntry")]
struct KeyDocument {
    /// The key.
    key: String,
    /// The number of concurrent values.
    siblings: usize,
    /// The total size of the values in bytes.
    bytes: u64,
    /// The timestamp of the newest value: Unix milliseconds, a logical counter and the node ID.
    stamp: String,
    /// The contents of the key.
    #[serde(flatten)]
    contents: ContentsDocument,
}

/// The entity tag of a sequence of entries, and the facts about them that a waiting reader needs.
#[derive(Default)]
struct RangeSummary {
    hash: u128,
    entries: usize,
    next_expiry: Option<UnixMillis>,
}

impl RangeSummary {
    fn add(&mut self, page: &KvListedPage) {
        for entry in &page.entries {
            let (name, tag, expires) = match entry {
                KvListed::Key(key, summary, _) => {
                    (key.as_bytes(), summary.tag.0, summary.next_expiry)
                }
                KvListed::Prefix(prefix) => (&prefix[..], 0, None),
            };
            self.hash =
                murmur128(&[&self.hash.to_le_bytes()[..], &tag.to_le_bytes(), name].concat());
            self.next_expiry = self.next_expiry.into_iter().chain(expires).min();
        }
        self.entries += page.entries.len();
    }
}

/// Returns one page of keys.
///
/// # Errors
/// Returns an error if a parameter is invalid or too few replicas respond.
pub(super) async fn scan(call: Call<'_>, parts: &RequestParts) -> Result<KvResponse, KvError> {
    let (query, conditions) = (ScanQuery::parse(parts)?, headers::conditions(&parts.headers)?);
    if query.allows_gaps && !call.level.is_sloppy() {
        let message =
            format!("the level {} allows no partial scan; use a sloppy level", call.level);
        return Err(KvError::new(Kind::InvalidLevel, message));
    }
    let listing = query.listing();
    let gaps = listing.gaps.clone();
    let page = call.catalog.kv().list(call.bucket, call.level, listing).await?;
    let mut summary = RangeSummary::default();
    summary.add(&page);
    // An incomplete page must not have the tag of a range that ends with it.
    let tag = KvTag(summary.hash ^ u128::from(page.next.is_some()));
    let mut reply = render(call.bucket, &query, &page, tag)?;
    if gaps.is_some_and(|gaps| gaps.exist()) {
        response::set_header(&mut reply, "x-quorate-partial", "true");
        return Ok(reply);
    }
    Ok(if is_unmodified(&conditions, Some(tag))? { response::not_modified(&reply) } else { reply })
}

/// Reads the first page of a range, with an entity tag that covers the whole range.
///
/// # Errors
/// Returns an error if the range has too many entries or too few replicas respond.
pub(super) async fn observe_range(
    (catalog, bucket, level): ReadTarget<'_>,
    query: &ScanQuery,
) -> Result<Observation, KvError> {
    let first = catalog.kv().list(bucket, level, query.listing()).await?;
    let (mut summary, mut next) = (RangeSummary::default(), first.next.clone());
    summary.add(&first);
    while let Some(position) = next.filter(|_| summary.entries <= WAIT_ENTRIES_MAX) {
        let mut rest = ScanQuery { limit: LIMIT_MAX, values: Values::Omitted, ..query.clone() };
        match query.is_reversed {
            true => rest.end = Some(position),
            false => rest.from = position,
        }
        let page = catalog.kv().list(bucket, level, rest.listing()).await?;
        summary.add(&page);
        next = page.next;
    }
    let (exists, next_expiry) = (summary.entries > 0, summary.next_expiry);
    let tag = KvTag(summary.hash);
    if summary.entries > WAIT_ENTRIES_MAX {
        let response = Err(KvError::invalid(format!(
            "cannot wait for a range with more than {WAIT_ENTRIES_MAX} entries; use a longer prefix"
        )));
        return Ok(Observation { tag: None, exists, next_expiry, response });
    }
    Ok(Observation {
        tag: Some(tag),
        exists,
        next_expiry,
        response: render(bucket, query, &first, tag),
    })
}

fn render(
    bucket: &BucketRecord,
    query: &ScanQuery,
    page: &KvListedPage,
    tag: KvTag,
) -> Result<KvResponse, KvError> {
    let entries =
        page.entries.iter().map(|it| entry_document(bucket, it)).collect::<Result<_, _>>()?;
    let format = if query.is_reversed { REVERSE_TOKEN_FORMAT } else { TOKEN_FORMAT };
    let next = page.next.as_ref().map(|next| encode_position(next, format));
    let document =
        PageDocument { bucket: bucket.name.as_str(), kv: bucket.settings.kv, entries, next };
    let mut reply = response::json(StatusCode::OK, &document);
    response::set_header(&mut reply, "etag", &format_tag(tag));
    response::served(&mut reply, page.served);
    Ok(reply)
}

fn entry_document(bucket: &BucketRecord, entry: &KvListed) -> Result<EntryDocument, KvError> {
    let (key, summary, state) = match entry {
        KvListed::Key(key, summary, state) => (key, summary, state),
        // The delimiter is valid UTF-8 and splits keys at character boundaries, so the conversion is
        // lossless.
        KvListed::Prefix(prefix) => {
            return Ok(EntryDocument::Prefix {
                prefix: String::from_utf8_lossy(prefix).into_owned(),
            });
        }
    };
    if let Some(cause) = state.as_ref().and_then(|state| state.undecryptable.as_ref()) {
        return Err(KvError::undecryptable(key, cause));
    }
    let contents = match state {
        Some(state) => ContentsDocument::of((bucket, key), state),
        None => ContentsDocument {
            etag: Some(format_tag(summary.tag)),
            expires: summary.expires.map(|expires| expires.0),
            kind: (summary.kind != KvType::Bytes).then(|| summary.kind.name()),
            ..ContentsDocument::default()
        },
    };
    Ok(EntryDocument::Key(KeyDocument {
        key: key.as_str().to_owned(),
        siblings: state.as_ref().map_or(summary.items, |state| state.items.len()),
        bytes: summary.bytes,
        stamp: format_timestamp(summary.stamp),
        contents,
    }))
}

#[cfg(test)]
mod tests {
    use super::{ScanQuery, Values, decode_token, token};
    use proptest::prelude::*;
    use quorate_network::signature::RequestParts;

    fn parse_query(query: &str) -> Option<ScanQuery> {
        let request = http::Request::get(format!("/kv/v1/b?{query}")).body(()).unwrap();
        ScanQuery::parse(&RequestParts::parse(request.into_parts().0, |_| None).unwrap()).ok()
    }

    #[test]
    fn from_after_and_token_set_the_start_of_a_page() {
        assert_eq!(parse_query("from=b").unwrap().from, "b");
        assert_eq!(parse_query("after=b").unwrap().from, "b\0");
        assert_eq!(parse_query("after=a/&delimiter=/").unwrap().from, "a0");
        assert_eq!(parse_query("after=a/b&delimiter=/").unwrap().from, "a/b\0");
        assert_eq!(parse_query(&format!("token={}", token(b"k\0"))).unwrap().from, "k\0");
        assert_eq!(parse_query("").unwrap().values, Values::Omitted);
        assert_eq!(parse_query("values=true&limit=7").unwrap().limit, 7);
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for query in
            ["limit=0", "limit=1001", "limit=x", "values=yes", "token=%21", "from=a&after=b"]
        {
            assert_eq!(parse_query(query), None, "{query}");
        }
    }

    proptest! {
        #[test]
        fn tokens_round_trip(next in prop::collection::vec(any::<u8>(), 0..1025)) {
            prop_assert_eq!(decode_token(&token(&next)).unwrap(), next);
        }

        #[test]
        fn arbitrary_tokens_do_not_panic(text: String) {
            drop(decode_token(&text));
        }
    }
}
