//! The scan operation, which lists keys in byte order, one page at a time and optionally with their
//! values.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use serde::Serialize;

use crate::auth::RequestParts;
use crate::catalog::{Catalog, KvEntry, KvPage, KvRead, KvScan, kv_after_prefix, kv_context_scope};
use crate::registry::BucketRecord;
use crate::replication::Level;
use crate::types::{KEY_BYTES_MAX, Key};

use super::error::{Kind, KvError};
use super::response::{self, KvResponse, format_timestamp};
use super::value::SiblingDocument;

/// The default number of entries in a page.
pub(super) const LIMIT_DEFAULT: usize = 100;
/// The maximum number of entries in a page.
pub(super) const LIMIT_MAX: usize = 1_000;
/// The limit on the total size of the values in a page, in bytes.
pub(super) const PAGE_BYTES_MAX: usize = 4 << 20;
/// The maximum number of concurrent reads for a page with values.
const READS_MAX: usize = 4;
/// The format version, which is the first byte of a pagination token.
const TOKEN_FORMAT: u8 = 1;

/// The parsed query parameters of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScanQuery {
    prefix: Bytes,
    pub(super) delimiter: Option<Bytes>,
    from: Bytes,
    limit: usize,
    values: Values,
}

/// Whether a page includes the values of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
        let values = match parameter("values") {
            None | Some("false") => Values::Omitted,
            Some("true") => Values::Included,
            Some(other) => {
                return Err(invalid(format!("values must be true or false, not '{other}'")));
            }
        };
        let prefix = text("prefix");
        let delimiter = parameter("delimiter").map(|text| Bytes::copy_from_slice(text.as_bytes()));
        let starts = ["from", "after", "token"].iter().filter(|name| parameter(name).is_some());
        if starts.count() > 1 {
            return Err(invalid(
                "only one of the parameters from, after and token can be specified".into(),
            ));
        }
        let from = match (parameter("after"), parameter("token")) {
            (Some(after), _) => after_key(after, &prefix, delimiter.as_deref())?,
            (None, Some(token)) => decode_token(token)?,
            (None, None) => text("from"),
        };
        Ok(Self { prefix, delimiter, from, limit, values })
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
    URL_SAFE_NO_PAD.encode([&[TOKEN_FORMAT], next].concat())
}

pub(super) fn decode_token(text: &str) -> Result<Bytes, KvError> {
    let bytes = URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
    match bytes.split_first() {
        Some((&TOKEN_FORMAT, next)) if next.len() <= KEY_BYTES_MAX + 1 => {
            Ok(Bytes::copy_from_slice(next))
        }
        _ => Err(KvError::new(
            Kind::InvalidRequest,
            "invalid pagination token; use the 'next' value of the previous page",
        )),
    }
}

/// One page of a scan.
#[derive(Serialize)]
#[serde(rename = "Page")]
pub(super) struct PageDocument<'a> {
    /// The bucket name.
    bucket: &'a str,
    /// The keys and common prefixes, in byte order.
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
    /// The key's causal context; present only with `values=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    /// The key's values; present only with `values=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Vec<SiblingDocument>>,
}

/// Returns one page of keys.
///
/// # Errors
/// Returns an error if a parameter is invalid or too few replicas respond.
pub(super) async fn scan(
    (catalog, bucket): (&Catalog, &BucketRecord),
    parts: &RequestParts,
    level: Level,
) -> Result<KvResponse, KvError> {
    let query = ScanQuery::parse(parts)?;
    let scan = KvScan {
        prefix: query.prefix,
        delimiter: query.delimiter,
        from: query.from,
        max: query.limit,
    };
    let page = catalog.kv().scan(bucket, level, &scan).await?;
    let mut served = page.served;
    let (entries, next) = match query.values {
        Values::Omitted => (page.entries.iter().map(entry_document).collect(), page.next),
        Values::Included => {
            let (entries, next, degraded) = with_values((catalog, bucket), level, page).await?;
            served.degraded |= degraded;
            (entries, next)
        }
    };
    let next = next.map(|next| token(&next));
    let document = PageDocument { bucket: bucket.name.as_str(), entries, next };
    let mut reply = response::json(StatusCode::OK, &document);
    response::served(&mut reply, served);
    Ok(reply)
}

fn entry_document(entry: &KvEntry) -> EntryDocument {
    match entry {
        KvEntry::Prefix(prefix) => prefix_entry(prefix),
        KvEntry::Key { key, siblings, bytes, stamp } => EntryDocument::Key(KeyDocument {
            key: key.as_str().to_owned(),
            siblings: *siblings,
            bytes: *bytes,
            stamp: format_timestamp(*stamp),
            context: None,
            values: None,
        }),
    }
}

fn prefix_entry(prefix: &Bytes) -> EntryDocument {
    // The delimiter is valid UTF-8 and splits keys at character boundaries, so the conversion is
    // lossless.
    EntryDocument::Prefix { prefix: String::from_utf8_lossy(prefix).into_owned() }
}

type PageWithValues = (Vec<EntryDocument>, Option<Bytes>, bool);

/// Reads the values of a page's keys at the scan's consistency level, `READS_MAX` keys at a time.
/// Ends the page early at `PAGE_BYTES_MAX`.
async fn with_values(
    (catalog, bucket): (&Catalog, &BucketRecord),
    level: Level,
    page: KvPage,
) -> Result<PageWithValues, KvError> {
    let KvPage { entries, next, .. } = page;
    let mut reads = stream::iter(entries)
        .map(|entry| async move {
            let read = match &entry {
                KvEntry::Key { key, .. } => {
                    let found = catalog.kv().get_partial(bucket, key, level).await?;
                    if let Some(cause) = &found.undecryptable {
                        return Err(KvError::undecryptable(key, cause));
                    }
                    Some(found.read)
                }
                KvEntry::Prefix(_) => None,
            };
            Ok::<_, KvError>((entry, read))
        })
        .buffered(READS_MAX);
    let (mut documents, mut bytes, mut degraded) = (Vec::new(), 0, false);
    while let Some(read) = reads.next().await {
        match read? {
            (KvEntry::Prefix(prefix), _) => documents.push(prefix_entry(&prefix)),
            (KvEntry::Key { key, .. }, Some(read)) => {
                let size: usize = read.values.iter().map(|value| value.value.len()).sum();
                if bytes + size > PAGE_BYTES_MAX && !documents.is_empty() {
                    return Ok((documents, Some(key.to_bytes()), degraded));
                }
                bytes += size;
                degraded |= read.served.degraded;
                documents.extend(entry_with_values(bucket, &key, &read));
            }
            (KvEntry::Key { .. }, None) => {}
        }
    }
    Ok((documents, next, degraded))
}

/// Builds the entry for a key and its values. Returns `None` if the key was deleted after it was
/// listed.
fn entry_with_values(bucket: &BucketRecord, key: &Key, read: &KvRead) -> Option<EntryDocument> {
    let newest = read.values.iter().map(|value| value.stamp).max()?;
    let context = read.context.as_ref();
    let scope = kv_context_scope(bucket, key);
    Some(EntryDocument::Key(KeyDocument {
        key: key.as_str().to_owned(),
        siblings: read.values.len(),
        bytes: read.values.iter().map(|value| value.value.len() as u64).sum(),
        stamp: format_timestamp(newest),
        context: context.and_then(|context| context.encode(&scope).ok()),
        values: Some(read.values.iter().map(SiblingDocument::of).collect()),
    }))
}

#[cfg(test)]
mod tests {
    use super::{ScanQuery, Values, decode_token, token};
    use crate::auth::RequestParts;
    use proptest::prelude::*;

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
