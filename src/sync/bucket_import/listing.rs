//! Sorted pages of the origin's keys, for the listings of clients.
//!
//! A client continues after a key. That position has a meaning only in an origin that lists in byte
//! order. Any other origin is read from the start for each page, and only the first keys are kept.

use bytes::Bytes;

use quorate_base::types::SortSmall;
use quorate_catalog::{OriginEntry, OriginObject, OriginPage, OriginQuery};
use quorate_network::client::s3::{ListQuery, ObjectPage, RemoteObject};

use super::error::ImportError;
use super::remote::{RemoteOrigin, is_unstorable_name, malformed};
use super::unlisted::predecessor;
use crate::bucket_replication::is_irregular_key;

/// Maximum number of the origin's pages that are read for one page of a client.
const PAGES_MAX: usize = 100;
/// Number of pages whose order is checked before an import starts.
const SAMPLED_PAGES: usize = 5;
/// Number of entries in a full page.
const PAGE_ENTRIES: usize = 1000;

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn entry_of(object: RemoteObject) -> OriginEntry {
    let RemoteObject { key, size, etag, last_modified, .. } = object;
    OriginEntry {
        position: key.into(),
        object: Some(OriginObject::listed(size, etag, last_modified)),
    }
}

/// Sorts `entries`, and keeps the first entry of each position.
fn sort_entries(entries: &mut Vec<OriginEntry>) {
    entries.sort_small_by(|one, other| one.position.cmp(&other.position));
    entries.dedup_by(|one, other| one.position == other.position);
}

/// Returns whether `page` is in byte order and has no object before the key `after`.
fn is_in_order(page: &ObjectPage, after: &str) -> bool {
    let keys = page.objects.iter().map(|object| object.key.as_str());
    std::iter::once(after).chain(keys).is_sorted() && page.common_prefixes.is_sorted()
}

/// Returns the common prefix to which `key` belongs, if any.
pub(super) fn common_prefix(key: &[u8], query: &OriginQuery) -> Option<Bytes> {
    let delimiter = query.delimiter.as_ref().filter(|it| !it.is_empty())?;
    let index = key
        .get(query.prefix.len()..)?
        .windows(delimiter.len())
        .position(|it| it == &delimiter[..])?;
    Some(Bytes::copy_from_slice(&key[..query.prefix.len() + index + delimiter.len()]))
}

/// Replaces an entry by its common prefix, if it has one.
fn grouped(entry: OriginEntry, query: &OriginQuery) -> OriginEntry {
    let prefix = common_prefix(&entry.position, query);
    prefix.map_or(entry, |position| OriginEntry { position, object: None })
}

/// Returns the entries of `page` that `query` selects, in order.
fn entries_of(page: ObjectPage, query: &OriginQuery) -> Vec<OriginEntry> {
    let prefix = |prefix: String| OriginEntry { position: prefix.into(), object: None };
    let is_selected = |OriginEntry { position, object }: &OriginEntry| {
        // A common prefix is listed if the listing starts inside it.
        let contains_start = object.is_none() && query.after.starts_with(position);
        (*position > query.after || contains_start) && position.starts_with(&query.prefix)
    };
    let all =
        page.objects.into_iter().map(entry_of).chain(page.common_prefixes.into_iter().map(prefix));
    let mut entries: Vec<_> = all.filter(is_selected).map(|it| grouped(it, query)).collect();
    entries.retain(|entry| entry.position != query.after);
    sort_entries(&mut entries);
    entries
}

/// Returns the end of the first path segment that MinIO rejects in any query parameter.
fn dot_segment_end(name: &str) -> Option<usize> {
    let mut end = 0;
    name.split_inclusive(['/', '\\']).find_map(|segment| {
        end += segment.len();
        matches!(segment.trim_end_matches(['/', '\\']).trim(), "." | "..").then_some(end)
    })
}

/// Returns `start`, or a name without dot segments that sorts just before it.
pub(super) fn acceptable_start(mut start: String) -> String {
    while let Some(end) = dot_segment_end(&start) {
        start = predecessor(&start[..end]);
    }
    start
}

/// Returns whether a sorted `page` continues beyond the keys that start with `prefix`.
fn has_passed(page: &ObjectPage, prefix: &[u8]) -> bool {
    let mut names = page.objects.iter().map(|it| &it.key).chain(&page.common_prefixes);
    names.any(|name| name.as_bytes() > prefix && !name.as_bytes().starts_with(prefix))
}

impl RemoteOrigin {
    /// Returns whether the origin's product or its first pages show that it does not list in byte
    /// order.
    pub(super) async fn appears_unsorted(&self) -> Result<bool, ImportError> {
        if self.is_product(&["SeaweedFS"]).await {
            return Ok(true);
        }
        let (mut token, mut last) = (None, String::new());
        for _ in 0..SAMPLED_PAGES {
            let request = ListQuery { continuation: token.as_deref(), ..ListQuery::default() };
            let mut page = self.0.list_objects(request).await?;
            if !is_in_order(&page, &last) {
                return Ok(true);
            }
            last = page.objects.pop().map_or(last, |object| object.key);
            let Some(next) = page.next else { break };
            token = Some(next);
        }
        Ok(false)
    }

    /// Lists one page of an origin that has listed in byte order so far.
    pub(super) async fn list(&self, query: &OriginQuery) -> Result<OriginPage, ImportError> {
        let is_inside = query.after.starts_with(&query.prefix);
        if !is_inside && query.after > query.prefix {
            return Ok(OriginPage::default());
        }
        let (prefix, delimiter) = (text(&query.prefix), query.delimiter.as_ref().map(text));
        // MinIO rejects a start that is outside the prefix.
        let after = Some(text(&query.after)).filter(|after| is_inside && !after.is_empty());
        let (delimiter, start_after) = (delimiter.as_deref(), after.as_deref());
        let exact = ListQuery { prefix: &prefix, delimiter, start_after, ..ListQuery::default() };
        match self.list_within(&exact, query).await {
            Err(ImportError::Origin(error)) if is_unstorable_name(&error) => {}
            result => return result,
        }
        // MinIO rejects the start `a/./b` and the prefix `a/.`, although both select `a/.profile`.
        let directory = prefix.trim_end_matches(|character| character != '/');
        let start = acceptable_start(after.clone().unwrap_or_else(|| predecessor(&prefix)));
        let scope = if dot_segment_end(&prefix).is_some() { directory } else { prefix.as_str() };
        let wider = ListQuery {
            prefix: scope,
            delimiter: delimiter.filter(|it| *it == "/"),
            start_after: Some(start.as_str()).filter(|it| !it.is_empty() && it.starts_with(scope)),
            ..ListQuery::default()
        };
        let blames_prefix = wider.start_after.is_none() || is_irregular_key(scope);
        match self.list_within(&wider, query).await {
            // The origin cannot store any key with this prefix.
            Err(ImportError::Origin(error)) if blames_prefix && is_unstorable_name(&error) => {
                Ok(OriginPage::default())
            }
            result => result,
        }
    }

    /// Returns one page for `query` from the origin's listing of `scope`, which may select more keys.
    async fn list_within(
        &self,
        scope: &ListQuery<'_>,
        query: &OriginQuery,
    ) -> Result<OriginPage, ImportError> {
        let is_wider = scope.prefix.len() < query.prefix.len();
        let mut continuation: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let request = ListQuery {
                prefix: scope.prefix,
                delimiter: scope.delimiter,
                start_after: scope.start_after,
                continuation: continuation.as_deref(),
                // The origin may repeat the common prefix after which the listing starts.
                max_keys: Some(query.max.saturating_add(1).min(PAGE_ENTRIES)),
            };
            let mut page = self.0.list_objects(request).await?;
            if !is_in_order(&page, scope.start_after.unwrap_or_default()) {
                return self.list_unsorted(query).await;
            }
            continuation =
                page.next.take().filter(|_| !(is_wider && has_passed(&page, &query.prefix)));
            let entries = entries_of(page, query);
            let last = entries.last().map(|entry| entry.position.clone());
            if continuation.is_none() || last.is_some() {
                return Ok(OriginPage { entries, end: continuation.and(last) });
            }
        }
        Err(malformed("the listing does not advance"))
    }

    /// Lists one page of an origin that lists in any order.
    pub(super) async fn list_unsorted(
        &self,
        query: &OriginQuery,
    ) -> Result<OriginPage, ImportError> {
        let requested = text(&query.prefix);
        let directory = requested.trim_end_matches(|character| character != '/');
        let delimiter = query.delimiter.as_ref().filter(|it| **it == "/").map(|_| "/");
        let (mut prefix, mut token, mut found) = (requested.as_str(), None, OriginPage::default());
        for _ in 0..PAGES_MAX {
            let (continuation, max_keys) = (token.as_deref(), Some(PAGE_ENTRIES));
            let request =
                ListQuery { prefix, delimiter, continuation, max_keys, start_after: None };
            let mut page = self.page(request).await?;
            token = page.next.take();
            if token.is_some() && prefix != directory {
                // SeaweedFS skips keys when it continues under a prefix that ends inside a name.
                (prefix, token) = (directory, None);
                continue;
            }
            found.entries.extend(entries_of(page, query));
            sort_entries(&mut found.entries);
            if found.entries.len() > query.max.saturating_add(1) {
                found.entries.truncate(query.max + 1);
                found.end = found.entries.last().map(|entry| entry.position.clone());
            }
            if token.is_none() {
                return Ok(found);
            }
        }
        let reason = "its origin does not sort its keys, so a listing of this size is available \
                      only after the objects have been copied";
        Err(ImportError::Unavailable(reason.to_owned()))
    }

    /// Returns whether the origin lists an object with exactly this key.
    pub(super) async fn lists_exactly(&self, key: &str) -> Result<bool, ImportError> {
        let mut token: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let request =
                ListQuery { prefix: key, continuation: token.as_deref(), ..ListQuery::default() };
            let page = self.page(request).await?;
            // A key precedes all other keys that start with it.
            if !page.objects.is_empty() || page.next.is_none() {
                return Ok(page.objects.iter().any(|object| object.key == key));
            }
            token = page.next;
        }
        Err(malformed("the listing does not advance"))
    }

    async fn page(&self, request: ListQuery<'_>) -> Result<ObjectPage, ImportError> {
        let is_first = request.start_after.or(request.continuation).is_none();
        match self.0.list_objects(request).await {
            Err(error) if is_first && is_unstorable_name(&error) => Ok(ObjectPage::default()),
            result => Ok(result?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::acceptable_start;

    #[test]
    fn a_start_with_a_dot_segment_moves_just_before_that_segment() {
        for (start, expected) in [
            ("ccc/./odd", "ccc/..\u{10ffff}"),
            ("../a/./b", "...\u{10ffff}"),
            ("é/. ", "é/-\u{10ffff}"),
            ("a/.profile", "a/.profile"),
        ] {
            assert_eq!(acceptable_start(start.to_owned()), expected);
        }
    }
}
