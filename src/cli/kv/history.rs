//! The reader of a backup's entry history, for `quorate kv export --at`. It reads only the objects
//! that were saved after the chosen time, and holds the keys that have changed since then in memory.

use std::collections::BTreeSet;

use anyhow::{Context, anyhow, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, Method};
use http_body_util::BodyExt as _;

use quorate_base::env::UnixMillis;
use quorate_base::types::counted;
use quorate_macros::boxed;
use quorate_network::client::s3::{ListQuery, RemoteObject, S3Client, S3Request, XmlElement};
use quorate_registry::backup::{COPY_PREFIX, HISTORY_BUCKET};
use quorate_sync::bucket_replication::exact::{ENTRY_HISTORY_TAG, entry_history_position};

use crate::signing::SigningArgs;

use super::records::Record;

/// Maximum size of a saved entry, in bytes. It covers the largest replicated entry in Base64.
const RECORD_BYTES_MAX: u64 = 24 << 20;
pub(super) const PAGE_RECORDS: usize = 128;
const CONCURRENT_READS: usize = 16;

/// The part of a bucket's history that was saved after some time.
pub(crate) struct History {
    client: S3Client,
    prefix: String,
    start_after: String,
    /// The keys whose earliest state has been returned.
    pub(super) changed: BTreeSet<String>,
}

#[boxed]
async fn read_record(client: &S3Client, name: String) -> anyhow::Result<Record> {
    let read = async {
        let found = client.get_object(&name, None, HeaderMap::new()).await?;
        let (head, body) = found.context("it has just been deleted; choose a later time")?;
        ensure!(head.size <= RECORD_BYTES_MAX, "it is too large for a saved entry");
        let line = body.collect().await.map_err(|error| anyhow!("{error}"))?.to_bytes();
        Record::parse(&line).map_err(anyhow::Error::msg)
    };
    read.await.with_context(|| format!("cannot read {}/{name}", client.bucket()))
}

/// Reads objects that each hold one record.
pub(super) async fn read_records(
    client: &S3Client,
    objects: Vec<RemoteObject>,
) -> anyhow::Result<Vec<Record>> {
    let reads: Vec<_> = objects.into_iter().map(|it| read_record(client, it.key)).collect();
    stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await
}

/// Returns the name of the bucket with the history of a backup's entries.
pub(crate) async fn history_bucket(client: &S3Client) -> anyhow::Result<String> {
    let request = S3Request::bucket(Method::GET).query("tagging", "");
    let name = match client.document(request, "Tagging").await {
        Err(error) if error.code() == "NoSuchTagSet" => {
            client.bucket().starts_with(COPY_PREFIX).then(|| HISTORY_BUCKET.to_owned())
        }
        result => {
            let (_, tagging) = result?;
            let mut tags = tagging.all("TagSet").flat_map(|set| set.all("Tag"));
            let tag = tags.find(|tag| tag.text_of("Key") == Some(ENTRY_HISTORY_TAG));
            tag.and_then(|tag| tag.text_of("Value")).map(str::to_owned)
        }
    };
    name.with_context(|| {
        format!(
            "it lacks the tag {ENTRY_HISTORY_TAG}; only a backup has a history, so check that the \
             endpoints are those of the backup"
        )
    })
}

/// Returns the shortest age at which a lifecycle rule expires the objects below `prefix`.
#[boxed]
async fn retention_days(client: &S3Client, prefix: &str) -> anyhow::Result<Option<u64>> {
    let request = S3Request::bucket(Method::GET).query("lifecycle", "");
    let (_, lifecycle) = match client.document(request, "LifecycleConfiguration").await {
        Err(error) if error.code() == "NoSuchLifecycleConfiguration" => return Ok(None),
        result => {
            result.with_context(|| format!("cannot read the rules of {}", client.bucket()))?
        }
    };
    let applies = |rule: &&XmlElement| {
        let selected = rule.all("Filter").next().unwrap_or(rule).text_of("Prefix");
        rule.text_of("Status") == Some("Enabled") && prefix.starts_with(selected.unwrap_or(""))
    };
    let expirations = lifecycle.all("Rule").filter(applies).flat_map(|it| it.all("Expiration"));
    Ok(expirations.filter_map(|it| it.text_of("Days")?.parse().ok()).min())
}

impl History {
    /// Finds the history of `bucket` after the end of `second`.
    #[boxed]
    pub(crate) async fn after(
        second: u64,
        bucket: &str,
        endpoint: &str,
        signing: &SigningArgs,
    ) -> anyhow::Result<Self> {
        let clock = &signing.environment.clock;
        let name = history_bucket(&signing.s3_client(endpoint, bucket, clock)?)
            .await
            .with_context(|| format!("cannot find the history of bucket {bucket} at {endpoint}"))?;
        let (client, prefix) = (signing.s3_client(endpoint, &name, clock)?, format!("{bucket}/"));
        if let Some(days) = retention_days(&client, &prefix).await? {
            ensure!(
                clock.wall().0 / 1_000 <= second.saturating_add(days.saturating_mul(86_400)),
                "the history of bucket {bucket} expires after {}; choose a later time",
                counted(days, "day")
            );
        }
        Ok(Self {
            client,
            prefix,
            start_after: entry_history_position(bucket, UnixMillis((second + 1) * 1_000)),
            changed: BTreeSet::new(),
        })
    }

    /// Returns the earliest saved state of some more keys, or `None` at the end of the history. The
    /// record of a key that did not exist is empty.
    #[boxed]
    pub(super) async fn next_records(&mut self) -> anyhow::Result<Option<Vec<Record>>> {
        let query = ListQuery {
            prefix: &self.prefix,
            start_after: Some(&self.start_after),
            max_keys: Some(PAGE_RECORDS),
            ..ListQuery::default()
        };
        let page = self.client.list_objects(query).await;
        let page = page.with_context(|| format!("cannot list {}", self.client.bucket()))?;
        let Some(last) = page.objects.last().map(|it| it.key.clone()) else { return Ok(None) };
        let mut records = read_records(&self.client, page.objects).await?;
        records.retain(|record| self.changed.insert(record.key.clone()));
        self.start_after = last;
        Ok(Some(records))
    }
}
