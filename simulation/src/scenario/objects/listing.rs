//! Listing checks. Each page is treated as a read of every key in its range.

use bytes::Bytes;
use quorate_base::types::Key;
use quorate_catalog::{CatalogError, ListEntry, ListObjects, ListPage};
use quorate_registry::BucketRecord;

use super::client::Client;
use super::history::{ReadResult, Span};

/// The maximum number of pages in one listing, which far exceeds the number of keys.
const PAGES_MAX: usize = 400;

impl Client {
    /// Lists a random prefix page by page and checks each page.
    pub(super) async fn list(&self, bucket: &BucketRecord) -> Result<(), CatalogError> {
        let prefix: &[u8] = match self.entropy.below(6) {
            0 => b"a/",
            1 => b"b/",
            2 => b"nothing",
            _ => b"",
        };
        let delimiter = (self.entropy.below(2) == 0).then(|| Bytes::from_static(b"/"));
        let max = usize::try_from(1 + self.entropy.below(8)).unwrap_or(1);
        let request =
            ListObjects { prefix: Bytes::from_static(prefix), delimiter, after: Bytes::new(), max };
        self.list_all(bucket, request).await
    }

    /// Lists and checks all pages of `request`.
    pub(super) async fn list_all(
        &self,
        bucket: &BucketRecord,
        mut request: ListObjects,
    ) -> Result<(), CatalogError> {
        for _ in 0..PAGES_MAX {
            let from = self.state.history.lock().tick();
            let page = match self.node.catalog.list_objects(bucket, &request).await {
                Ok(page) => page,
                Err(error) => {
                    self.record_operation("list", 0, "read failed");
                    return Err(error);
                }
            };
            let span = Span { from, to: self.state.history.lock().tick() };
            self.check_page(&request, &page, span);
            self.record_operation("list", page.entries.len() as u64, "read done");
            match page.next {
                Some(next) => request.after = next,
                None => return Ok(()),
            }
        }
        self.state.history.lock().violations.push("a listing did not terminate".to_owned());
        Ok(())
    }

    fn check_page(&self, request: &ListObjects, page: &ListPage, span: Span) {
        let positions: Vec<Bytes> = page.entries.iter().map(position).collect();
        let ordered = positions.windows(2).all(|pair| pair[0] < pair[1]);
        let after = positions.first().is_none_or(|first| *first > request.after);
        if !ordered || !after || positions.len() > request.max {
            let violation =
                format!("a page of {request:?} is out of order or too long: {positions:?}");
            self.state.history.lock().violations.push(violation);
        }
        for entry in &page.entries {
            if let ListEntry::Object(record) = entry {
                self.check_record(&record.key, record, span, "list");
            }
        }
        self.check_common_prefixes(request, page, span);
        self.check_missing(request, page, &positions, span);
    }

    /// Checks that each common prefix covers at least one live key.
    fn check_common_prefixes(&self, request: &ListObjects, page: &ListPage, span: Span) {
        let mut history = self.state.history.lock();
        let keys = history.keys();
        for entry in &page.entries {
            let ListEntry::CommonPrefix(group) = entry else {
                continue;
            };
            let mut members =
                keys.iter().filter(|key| position_of(request, key) == Some(group.clone()));
            if !members.any(|key| history.may_be_live(key, span)) {
                let violation =
                    format!("I4: common prefix {group:?} is listed but has no live key");
                history.violations.push(violation);
            }
        }
    }

    /// Checks the keys that lie in the page's range but are not listed. The history must allow each
    /// of them to be absent.
    fn check_missing(&self, request: &ListObjects, page: &ListPage, listed: &[Bytes], span: Span) {
        let context = format!("list via {} at {:.3} s", self.gateway.short(), self.state.seconds());
        let mut history = self.state.history.lock();
        for key in history.keys() {
            let Some(position) = position_of(request, &key) else {
                continue;
            };
            let in_range =
                position > request.after && page.next.as_ref().is_none_or(|next| position <= *next);
            if in_range && !listed.contains(&position) {
                history.check(&key, ReadResult::Absent, span, &context);
            }
        }
    }
}

fn position(entry: &ListEntry) -> Bytes {
    match entry {
        ListEntry::Object(record) => record.key.to_bytes(),
        ListEntry::CommonPrefix(prefix) => prefix.clone(),
    }
}

/// Returns the entry under which `key` is listed: the key itself or its common prefix.
fn position_of(request: &ListObjects, key: &Key) -> Option<Bytes> {
    let rest = key.as_bytes().strip_prefix(&request.prefix[..])?;
    let delimiter = request.delimiter.as_ref().and_then(|delimiter| delimiter.first());
    let cut = delimiter.and_then(|delimiter| rest.iter().position(|byte| byte == delimiter));
    let length = cut.map_or(rest.len(), |at| at + 1);
    Some(key.to_bytes().slice(..request.prefix.len() + length))
}
