//! The versions of a bucket on a server, from ListObjectVersions.

use bytes::Bytes;

use quorate_base::types::{Key, SortSmall as _, SortedSet};
use quorate_catalog::{OriginObject, OriginQuery};
use quorate_network::client::s3::{ListQuery, RemoteObject, RemoteVersion};

use super::ImportError;
use super::directory::Listed;
use super::listing::acceptable_start;
use super::remote::{RemoteOrigin, is_unstorable_name, malformed, object_of};
use super::source::{Data, History, SourcePage, SourceVersion};

/// The maximum number of pages for one key, which bounds the memory of its history.
const PAGES_MAX: usize = 110;
/// The size of the first page of one key's versions. Other keys may share its prefix.
const FIRST_PAGE_VERSIONS: usize = 16;
const PAGE_VERSIONS: usize = 1000;

impl RemoteOrigin {
    /// Returns the current object as the `null` version.
    pub(super) fn current(
        &self,
        OriginObject { size, etag, modified, .. }: OriginObject,
    ) -> History {
        let object = Some((Listed { size, etag }, Data::Remote(Box::new(self.clone()))));
        let versions = vec![SourceVersion { id: "null".to_owned(), modified, object }];
        History { versions, ..History::default() }
    }

    /// Groups the entries of a listing by key. Some servers list all delete markers separately.
    fn group(&self, mut listed: Vec<RemoteVersion>) -> Vec<(Bytes, Option<History>)> {
        listed.sort_small_by(|one, other| one.object.key.cmp(&other.object.key));
        let mut entries = Vec::new();
        for versions in listed.chunk_by_mut(|one, other| one.object.key == other.object.key) {
            let rank =
                |it: &RemoteVersion| std::cmp::Reverse((it.is_latest, it.object.last_modified));
            let kinds =
                versions.chunk_by(|one, other| one.is_delete_marker == other.is_delete_marker);
            if kinds.count() == 2 {
                versions.sort_small_by_key(rank);
            }
            let convert = |it: &RemoteVersion| {
                let RemoteObject { size, etag, last_modified: modified, .. } = it.object.clone();
                let data = || Data::Remote(Box::new(Self(self.0.at_version(&it.version_id))));
                let object = (!it.is_delete_marker).then(|| (Listed { size, etag }, data()));
                SourceVersion { id: it.version_id.clone(), modified, object }
            };
            let history =
                History { versions: versions.iter().map(convert).collect(), ..History::default() };
            entries.push((versions[0].object.key.clone().into(), Some(history)));
        }
        entries
    }

    /// Lists a page in which every key has all its versions.
    pub(super) async fn list_histories(
        &self,
        query: &OriginQuery,
    ) -> Result<SourcePage, ImportError> {
        let is_inside = query.after.starts_with(&query.prefix);
        if !is_inside && query.after > query.prefix {
            return Ok(SourcePage::default());
        }
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let (prefix, delimiter) = (text(&query.prefix), query.delimiter.as_ref().map(text));
        // MinIO rejects a start that is outside the prefix.
        let start =
            (is_inside && !query.after.is_empty()).then(|| acceptable_start(text(&query.after)));
        let mut marker = start.map(|key| (key, String::new()));
        let (mut listed, mut max_keys) = (Vec::new(), query.max.clamp(1, PAGE_VERSIONS));
        // MinIO before 2025 lists a key from its start again after the marker `null`. Pages of varying
        // sizes do not end at that version twice.
        let mut seen = SortedSet::new();
        for pages in 0..PAGES_MAX {
            let (start_after, continuation) = marker.as_ref().map(|it| (&*it.0, &*it.1)).unzip();
            let (prefix, delimiter) = (prefix.as_str(), delimiter.as_deref());
            let request = ListQuery {
                prefix,
                delimiter,
                start_after,
                continuation,
                max_keys: Some(max_keys),
            };
            let (page, mut prefixes) = match self.0.list_grouped_versions(request).await {
                Err(error) if is_unstorable_name(&error) => return Ok(SourcePage::default()),
                result => result?,
            };
            let is_sorted = |kind| {
                page.versions
                    .iter()
                    .filter(|it| it.is_delete_marker == kind)
                    .is_sorted_by_key(|it| &it.object.key)
            };
            if !is_sorted(true) || !is_sorted(false) {
                return Err(malformed("the versions are not listed in the order of their keys"));
            }
            listed.extend(page.versions.into_iter().filter(|it| {
                it.object.key.as_bytes() > &query.after[..]
                    && seen.insert((it.object.key.clone(), it.version_id.clone()))
            }));
            prefixes.retain(|prefix| *prefix != query.after);
            let keys = listed.iter().map(|it| &it.object.key);
            // The next page may have more versions of the last key.
            let open = page
                .next
                .as_ref()
                .and(keys.max())
                .filter(|key| prefixes.iter().all(|it| it < *key))
                .cloned();
            let is_complete = |it: &RemoteVersion| Some(&it.object.key) != open.as_ref();
            if page.next.is_none() || !prefixes.is_empty() || listed.iter().any(is_complete) {
                listed.retain(is_complete);
                let mut entries = self.group(listed);
                entries.extend(prefixes.into_iter().map(|prefix| (prefix.into(), None)));
                entries.sort_small_by(|one, other| one.0.cmp(&other.0));
                let end = page.next.and(entries.last()).map(|(position, _)| position.clone());
                return Ok(SourcePage { entries, end });
            }
            (marker, max_keys) = (page.next, PAGE_VERSIONS - pages);
        }
        Err(malformed("a key has more than 100,000 versions, or its listing does not advance"))
    }

    /// Returns the versions of one key.
    pub(super) async fn history(&self, key: &Key) -> Result<History, ImportError> {
        let query =
            OriginQuery { prefix: key.to_bytes(), max: FIRST_PAGE_VERSIONS, ..<_>::default() };
        let first = self.list_histories(&query).await?.entries.into_iter().next();
        if let Some((_, Some(history))) = first.filter(|(position, _)| *position == *key.as_bytes())
        {
            return Ok(history);
        }
        let Some(head) = self.head(key).await? else { return Ok(History::default()) };
        let mut history = self.current(object_of(&head, Vec::new())?);
        history.versions.iter_mut().zip(head.version_id).for_each(|(it, id)| it.id = id);
        Ok(History { is_hidden: true, ..history })
    }
}
