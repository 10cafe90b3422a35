//! The sources of records: a bucket, and the past states of a backup. Each returns a key at most once,
//! and holds one page of values in memory.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use serde::Deserialize;

use quorate_base::codec::Md5;
use quorate_base::types::SortSmall as _;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_network::client::s3::{ListQuery, S3Client};

use super::client::{ClientArgs, KvClient};
use super::export::call_bucket;
use super::history::{History, PAGE_RECORDS, read_records};
use super::records::{MergedType, Record, Sibling};

#[derive(Deserialize)]
struct Page {
    entries: Vec<Entry>,
    next: Option<String>,
}

/// The fields of a scan entry that an export retains.
#[derive(Deserialize)]
struct Entry {
    key: String,
    #[serde(default)]
    values: Vec<ScannedValue>,
    #[serde(rename = "type")]
    merged_type: Option<MergedType>,
    value: Option<serde_json::Value>,
    expires: Option<u64>,
    error: Option<serde_json::Value>,
}

#[derive(Deserialize)]
struct ScannedValue {
    value: String,
    content_type: Option<String>,
    expires: Option<u64>,
    #[serde(rename = "type")]
    merged_type: Option<MergedType>,
}

impl Entry {
    fn into_record(self) -> anyhow::Result<Record> {
        let Self { key, values, merged_type, value, expires, error } = self;
        if error.is_some() || (values.is_empty() && value.is_none()) {
            bail!("cannot export the key {key:?}; run 'quorate kv get' on it to see the cause");
        }
        let values = values.into_iter().map(|it| Sibling {
            value: it.value,
            content_type: it.content_type,
            expires: it.expires,
            merged_type: it.merged_type,
        });
        let expires = expires.filter(|_| merged_type.is_some());
        Ok(Record { key, values: values.collect(), merged_type, value, expires })
    }
}

/// The entries of a bucket. With a history, they are those of the time at which that history starts.
pub(crate) struct Scan {
    client: KvClient,
    bucket: String,
    pub(super) prefix: String,
    pub(super) level: Option<Level>,
    pub(crate) history: Option<History>,
    /// Whether the backup has changed since the first page. A concurrent change can then be missed.
    pub(super) has_overlapped: bool,
    /// A page whose keys may have records in the unread part of the history.
    held: Option<Page>,
    /// The last key of the pages that were returned, and the token of the next page.
    position: Option<(String, Option<String>)>,
}

impl Scan {
    pub(crate) fn new(client: &ClientArgs, bucket: &str) -> anyhow::Result<Self> {
        Ok(Self {
            client: KvClient::new(client)?,
            bucket: bucket.to_owned(),
            prefix: String::new(),
            level: None,
            history: None,
            has_overlapped: false,
            held: None,
            position: None,
        })
    }

    async fn read_page(&self, token: Option<String>) -> anyhow::Result<Page> {
        let mut query = vec![("values", "true".to_owned()), ("limit", "1000".to_owned())];
        query.extend(Some(("prefix", self.prefix.clone())).filter(|(_, it)| !it.is_empty()));
        query.extend(self.level.map(|level| ("level", level.to_string())));
        query.extend(token.map(|token| ("token", token)));
        call_bucket(&self.client, &self.bucket, &query, Bytes::new()).await
    }

    /// A change is saved before it is applied, so the history is read after each page.
    #[boxed]
    pub(super) async fn next_records(&mut self) -> anyhow::Result<Option<Vec<Record>>> {
        let (passed, token) = self.position.clone().unwrap_or_default();
        let page = match self.held.take() {
            Some(page) => page,
            None if self.position.is_some() && token.is_none() => return Ok(None),
            None => self.read_page(token).await?,
        };
        if let Some(history) = &mut self.history
            && let Some(mut records) = history.next_records().await?
        {
            records
                .retain(|it| it.key > passed && it.key.starts_with(&self.prefix) && !it.is_empty());
            self.has_overlapped |= self.position.is_some();
            self.held = Some(page);
            return Ok(Some(records));
        }
        self.position = Some((page.entries.last().map_or(passed, |it| it.key.clone()), page.next));
        let has_changed =
            |it: &Entry| self.history.as_ref().is_some_and(|all| all.changed.contains(&it.key));
        page.entries
            .into_iter()
            .filter(|it| !has_changed(it))
            .map(Entry::into_record)
            .collect::<Result<_, _>>()
            .map(Some)
    }
}

pub(crate) enum RecordSource {
    Scan(Box<Scan>),
    /// The keys that have changed since some time, with their earlier states.
    Changes(Box<History>),
    /// The entries of an archive, and the token of the next page unless the listing has ended.
    Archive(Box<S3Client>, Option<Option<String>>),
}

/// A summary of records that does not depend on their order.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    pub(crate) keys: u64,
    sum: u128,
}

impl RecordSource {
    pub(crate) fn archive(client: S3Client) -> Self {
        Self::Archive(Box::new(client), Some(None))
    }

    /// Returns some more records, which may be none, or `None` at the end.
    #[boxed]
    pub(crate) async fn next_records(&mut self) -> anyhow::Result<Option<Vec<Record>>> {
        match self {
            Self::Scan(scan) => scan.next_records().await,
            Self::Changes(history) => history.next_records().await,
            Self::Archive(client, position) => {
                let Some(token) = position.take() else { return Ok(None) };
                let (continuation, max_keys) = (token.as_deref(), Some(PAGE_RECORDS));
                let page = client
                    .list_objects(ListQuery { continuation, max_keys, ..<_>::default() })
                    .await;
                let page = page.with_context(|| format!("cannot list {}", client.bucket()))?;
                *position = page.next.map(Some);
                read_records(client, page.objects).await.map(Some)
            }
        }
    }

    /// Omits the values that expire before `horizon`, in Unix milliseconds.
    #[boxed]
    pub(crate) async fn fingerprint(mut self, horizon: u64) -> anyhow::Result<Fingerprint> {
        let mut fingerprint = Fingerprint::default();
        while let Some(records) = self.next_records().await? {
            for record in records {
                let writes = record.writes().map_err(anyhow::Error::msg)?;
                let lasting =
                    writes.into_iter().filter(|it| it.expires.is_none_or(|it| it > horizon));
                let mut operations: Vec<String> =
                    lasting.map(|it| it.operation.to_string()).collect();
                if !operations.is_empty() {
                    operations.sort_small();
                    let digest = u128::from_le_bytes(Md5::of(operations.concat().as_bytes()));
                    fingerprint.sum = fingerprint.sum.wrapping_add(digest);
                    fingerprint.keys += 1;
                }
            }
        }
        Ok(fingerprint)
    }
}
