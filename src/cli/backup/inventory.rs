//! The bucket in which a backup describes itself. Only the backup's owner can access it.
//!
//! | Key | Contents |
//! |---|---|
//! | `buckets/BUCKET` | The [`Coverage`] of a bucket |
//! | `exports/TIME` | The source's registry, encrypted with the passphrase |
//! | `restores/CLUSTER/BUCKET` | The [`Restoration`] that creates that bucket |

use anyhow::Context as _;
use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use quorate_base::codec::Md5;
use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_macros::boxed;
use quorate_network::client::s3::{ListQuery, S3Client, S3Request};
use quorate_network::signature::dates;
use quorate_registry::ExportFile;
use quorate_registry::settings::Quota;

use super::cluster::{AccessKey, BucketShape, Cluster, create_bucket, read};

const BUCKET: &str = "quorate-backup";
const DAY_SECONDS: u64 = 86_400;

/// The backup of one bucket.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// The ID of the cluster that replicates the bucket.
    pub(super) source: String,
    pub(super) shape: BucketShape,
    /// The second before which the history is incomplete, in Unix time.
    pub(super) since: u64,
    pub(super) retention_days: u32,
    /// Whether the objects that were older than the backup are known to have arrived.
    pub(super) is_filled: bool,
}

impl Coverage {
    /// Returns the earliest second that can be restored at `now`.
    pub(super) fn earliest(&self, now: u64) -> u64 {
        self.since.max(now.saturating_sub(u64::from(self.retention_days) * DAY_SECONDS))
    }
}

/// The last step that a restore has completed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Step {
    Planned,
    /// The bucket equalled its backup, and may since have been returned to the time in part.
    Copied,
    Finished,
}

/// The restore of one bucket.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Restoration {
    /// The name of the bucket in the backup.
    pub(super) from: String,
    /// The second to restore, in Unix time.
    pub(super) to: u64,
    pub(super) step: Step,
    /// The ID of the new bucket, once it exists.
    pub(super) id: Option<BucketId>,
    /// The bucket's quota, which is lifted until the restore has finished.
    pub(super) quota: Quota,
}

/// Returns the name of the history bucket, the user and the target that belong to the backup of
/// `bucket`. It is valid for all three, and has at most 32 characters, like the name of an access key.
pub(super) fn label(bucket: &str) -> String {
    let start: String = bucket.chars().filter(char::is_ascii_alphanumeric).take(14).collect();
    format!("backup-{start}-{}", hex::encode(&Md5::of(bucket.as_bytes())[..5]))
}

pub(super) struct Inventory(S3Client);

impl Inventory {
    pub(super) fn new(backup: &Cluster, owner: &AccessKey) -> anyhow::Result<Self> {
        backup.s3(owner, BUCKET).map(Self)
    }

    pub(super) async fn create(&self) -> anyhow::Result<()> {
        create_bucket(&self.0, None).await
    }

    async fn get<T: DeserializeOwned>(&self, key: &str) -> anyhow::Result<Option<T>> {
        let failure = || format!("cannot read {BUCKET}/{key} at the backup");
        let text = read(&self.0, S3Request::new(Method::GET, key), "NoSuchKey").await;
        let text = text.with_context(failure)?;
        text.map(|it| serde_json::from_str(&it)).transpose().with_context(failure)
    }

    #[boxed]
    async fn put(&self, key: &str, json: Vec<u8>) -> anyhow::Result<()> {
        let stored = self.0.execute(S3Request::new(Method::PUT, key).bytes(json)).await;
        stored.map(drop).with_context(|| format!("cannot write {BUCKET}/{key} at the backup"))
    }

    /// Returns the names below `prefix`, in ascending order.
    #[boxed]
    async fn names(&self, prefix: &str) -> anyhow::Result<Vec<String>> {
        let (mut names, mut token) = (Vec::new(), None);
        loop {
            let query = ListQuery { prefix, continuation: token.as_deref(), ..<_>::default() };
            let page = self.0.list_objects(query).await.with_context(|| {
                format!("cannot list {BUCKET}, which 'quorate backup setup' creates at the backup")
            })?;
            let keys = page.objects.iter().filter_map(|it| it.key.strip_prefix(prefix));
            names.extend(keys.map(str::to_owned));
            token = page.next;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    pub(super) async fn buckets(&self) -> anyhow::Result<Vec<String>> {
        self.names("buckets/").await
    }

    pub(super) async fn coverage(&self, bucket: &str) -> anyhow::Result<Option<Coverage>> {
        self.get(&format!("buckets/{bucket}")).await
    }

    pub(super) async fn set_coverage(&self, bucket: &str, new: &Coverage) -> anyhow::Result<()> {
        self.put(&format!("buckets/{bucket}"), serde_json::to_vec(new)?).await
    }

    pub(super) async fn restoration(
        &self,
        cluster: &Cluster,
        bucket: &str,
    ) -> anyhow::Result<Option<Restoration>> {
        self.get(&format!("restores/{}/{bucket}", cluster.id)).await
    }

    pub(super) async fn set_restoration(
        &self,
        cluster: &Cluster,
        bucket: &str,
        new: &Restoration,
    ) -> anyhow::Result<()> {
        self.put(&format!("restores/{}/{bucket}", cluster.id), serde_json::to_vec(new)?).await
    }

    pub(super) async fn add_export(&self, second: u64, file: &ExportFile) -> anyhow::Result<()> {
        let time = dates::iso(UnixMillis(second * 1_000));
        self.put(&format!("exports/{time}"), serde_json::to_vec(file)?).await
    }

    /// Returns the latest export that is not after `second`.
    #[boxed]
    pub(super) async fn export_at(&self, second: u64) -> anyhow::Result<Option<ExportFile>> {
        let time = dates::iso(UnixMillis(second * 1_000));
        let name = self.names("exports/").await?.into_iter().rfind(|name| *name <= time);
        let Some(name) = name else { return Ok(None) };
        self.get(&format!("exports/{name}")).await
    }
}
