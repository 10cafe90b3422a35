//! The reader of a backup's entry history, for `quorate kv export --at`. It reads only the objects
//! that were saved after the chosen time, and holds the keys that have changed since then in memory.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Method};
use http_body_util::BodyExt as _;

use quorate_base::env::{Clock, OsClock, UnixMillis};
use quorate_macros::boxed;
use quorate_network::client::s3::{ListQuery, S3Client, S3Request};
use quorate_sync::bucket_replication::exact::{ENTRY_HISTORY_TAG, entry_history_position};

use crate::restore::point_in_time;
use crate::signing::SigningArgs;

use super::records::Record;

/// Maximum size of a saved entry, in bytes. It covers the largest replicated entry in Base64.
const RECORD_BYTES_MAX: u64 = 24 << 20;
const CONCURRENT_READS: usize = 16;

/// The part of a bucket's history that was saved after some time.
pub(super) struct History {
    client: S3Client,
    prefix: String,
    start_after: String,
}

async fn history_bucket(client: &S3Client) -> anyhow::Result<String> {
    let request = S3Request::bucket(Method::GET).query("tagging", "");
    let name = match client.document(request, "Tagging").await {
        Err(error) if error.code() == "NoSuchTagSet" => None,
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

impl History {
    /// Finds the history of `bucket` after the whole second that `time` names.
    #[boxed]
    pub(super) async fn after(
        time: &str,
        bucket: &str,
        endpoint: &str,
        signing: &SigningArgs,
    ) -> anyhow::Result<Self> {
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let now = i64::try_from(clock.wall().0 / 1_000)?;
        let second = point_in_time::parse(time, now, point_in_time::local_offset)?;
        let name = history_bucket(&signing.s3_client(endpoint, bucket, &clock)?)
            .await
            .with_context(|| format!("cannot find the history of bucket {bucket} at {endpoint}"))?;
        Ok(Self {
            client: signing.s3_client(endpoint, &name, &clock)?,
            prefix: format!("{bucket}/"),
            start_after: entry_history_position(bucket, UnixMillis((second + 1) * 1_000)),
        })
    }

    #[boxed]
    async fn read(&self, name: String) -> anyhow::Result<Record> {
        let read = async {
            let found = self.client.get_object(&name, None, HeaderMap::new()).await?;
            let (head, body) = found.context("it has just been deleted; choose a later time")?;
            ensure!(head.size <= RECORD_BYTES_MAX, "it is too large for a saved entry");
            let line = body.collect().await.map_err(|error| anyhow!("{error}"))?.to_bytes();
            Record::parse(&line).map_err(anyhow::Error::msg)
        };
        read.await.with_context(|| format!("cannot read {}/{name}", self.client.bucket()))
    }

    /// Writes the earliest saved state of each key that starts with `key_prefix`, and returns those keys.
    pub(super) async fn write_records(
        &self,
        key_prefix: &str,
        out: &mut (dyn Write + Send),
    ) -> anyhow::Result<BTreeSet<String>> {
        let (mut keys, mut token) = (BTreeSet::new(), None);
        loop {
            let query = ListQuery {
                prefix: &self.prefix,
                start_after: Some(&self.start_after),
                continuation: token.as_deref(),
                ..ListQuery::default()
            };
            let page = self.client.list_objects(query).await;
            let page = page.with_context(|| format!("cannot list {}", self.client.bucket()))?;
            let reads: Vec<_> = page.objects.into_iter().map(|it| self.read(it.key)).collect();
            let mut records = stream::iter(reads).buffered(CONCURRENT_READS);
            while let Some(record) = records.next().await.transpose()? {
                if record.key.starts_with(key_prefix) && keys.insert(record.key.clone()) {
                    let line = serde_json::to_string(&record)?;
                    writeln!(out, "{line}").context("cannot write the export")?;
                }
            }
            token = page.next;
            if token.is_none() {
                return Ok(keys);
            }
        }
    }
}
