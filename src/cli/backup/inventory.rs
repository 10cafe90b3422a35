//! The bucket in which a backup at Quorate or MinIO describes itself. The source cannot write to it.
//!
//! | Key | Contents |
//! |---|---|
//! | `source` | The [`Source`] |
//! | `m/manifest!!` | The [`Manifest`] of version 0.4.0, with one version for each change |
//! | `buckets/COPY` | The [`Coverage`] of a copy |
//! | `restores/CLUSTER/BUCKET` | The [`Restoration`] that creates that bucket |
//! | `exports/TIME` | The settings of a source that wrote no manifest |

use anyhow::Context as _;
use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_macros::boxed;
use quorate_network::client::s3::{ArchiveArea, ListQuery, RemoteError, S3Client, S3Request};
use quorate_network::signature::dates;
use quorate_registry::backup::INVENTORY_BUCKET;
use quorate_registry::settings::{KvMode, Quota};
use quorate_sync::archive::{Manifest, ManifestBucket};
use quorate_sync::restore::Expiry;

use super::cluster::{Cluster, Unreadable, read};
use super::store::Store;

const MANIFEST_KEY: &str = "manifest";
const DAY_SECONDS: u64 = 86_400;

/// The cluster that a backup belongs to.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Source {
    /// The identity of the backup.
    pub(super) id: String,
    pub(super) cluster: String,
    /// The retention of the copies that have no [`Coverage`] yet.
    pub(super) retention_days: u32,
    /// The second before which the history of their entries may have expired, in Unix time.
    pub(super) since: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct RecordedShape {
    kv: KvMode,
    has_lock: bool,
}

/// The retention of one copy.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Coverage {
    /// The ID of the cluster whose bucket the copy was made for.
    pub(super) source: String,
    /// The ID of that bucket, if the copy has its name.
    pub(super) bucket: Option<BucketId>,
    /// The second before which the history may have expired, in Unix time.
    pub(super) since: u64,
    pub(super) retention_days: u32,
    /// The second at which a command first found the copy complete, in Unix time.
    pub(super) filled: Option<u64>,
    /// The description of the bucket, if its source wrote no manifest.
    pub(super) shape: Option<RecordedShape>,
    pub(super) is_filled: bool,
}

impl Coverage {
    /// Returns the earliest second that can be restored at `now`.
    pub(super) fn earliest(&self, now: u64) -> u64 {
        self.since.max(now.saturating_sub(u64::from(self.retention_days) * DAY_SECONDS))
    }
}

/// The last step that a restore has completed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Step {
    #[default]
    Planned,
    /// The bucket has the objects of the chosen time.
    Copied,
    Finished,
}

/// The restore of one bucket.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Restoration {
    /// The original name of the bucket.
    pub(super) from: String,
    /// The name of its copy at the backup, and whether that copy is exact.
    pub(super) copy: Option<(String, bool)>,
    /// The second to restore, in Unix time.
    pub(super) to: u64,
    /// The last second in which the backup may have received a restored change, in Unix time.
    pub(super) arrived_by: u64,
    pub(super) step: Step,
    /// The ID of the new bucket, once it exists.
    pub(super) id: Option<BucketId>,
    /// The bucket's quota, which is lifted until the restore has finished.
    pub(super) quota: Quota,
    /// The other configurations that are lifted, by the name of their resource.
    pub(super) lifted: Vec<(String, String)>,
    /// The effect of the lifecycle rules that are paused.
    pub(super) expiry: Option<Expiry>,
}

pub(super) struct Inventory(pub(super) S3Client);

impl Inventory {
    pub(super) fn new(backup: &Store) -> anyhow::Result<Self> {
        backup.s3(INVENTORY_BUCKET).map(Self)
    }

    /// Returns a document, or `None` if it or the inventory does not exist.
    async fn get<T: DeserializeOwned>(client: &S3Client, key: &str) -> anyhow::Result<Option<T>> {
        let failure = || format!("cannot read {INVENTORY_BUCKET}/{key} at the backup");
        let text = Self::get_text(client, key).await.with_context(failure)?;
        text.map(|it| serde_json::from_str(&it)).transpose().with_context(failure)
    }

    #[boxed]
    async fn get_text(client: &S3Client, key: &str) -> anyhow::Result<Option<String>> {
        match read(client, S3Request::new(Method::GET, key), "NoSuchKey").await {
            Err(error) if is_missing_bucket(&error) => Ok(None),
            result => result,
        }
    }

    #[boxed]
    async fn put(&self, key: &str, json: Vec<u8>) -> anyhow::Result<()> {
        let stored = self.0.execute(S3Request::new(Method::PUT, key).bytes(json)).await;
        stored
            .map(drop)
            .with_context(|| format!("cannot write {INVENTORY_BUCKET}/{key} at the backup"))
    }

    /// Returns the names below `prefix`, in ascending order.
    #[boxed]
    async fn names(&self, prefix: &str) -> anyhow::Result<Vec<String>> {
        let (mut names, mut token) = (Vec::new(), None);
        loop {
            let query = ListQuery { prefix, continuation: token.as_deref(), ..<_>::default() };
            let page = match self.0.list_objects(query).await {
                Err(error) if error.code() == "NoSuchBucket" => return Ok(names),
                page => {
                    page.with_context(|| format!("cannot list {INVENTORY_BUCKET} at the backup"))?
                }
            };
            let keys = page.objects.iter().filter_map(|it| it.key.strip_prefix(prefix));
            names.extend(keys.map(str::to_owned));
            token = page.next;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    pub(super) async fn source(&self) -> anyhow::Result<Option<Source>> {
        Self::get(&self.0, "source").await
    }

    pub(super) async fn set_source(&self, new: &Source) -> anyhow::Result<()> {
        self.put("source", serde_json::to_vec(new)?).await
    }

    pub(super) async fn coverage(&self, copy: &str) -> anyhow::Result<Option<Coverage>> {
        Self::get(&self.0, &format!("buckets/{copy}")).await
    }

    /// Returns all copies that have a record.
    #[boxed]
    pub(super) async fn coverages(&self) -> anyhow::Result<Vec<(String, Coverage)>> {
        let mut all = Vec::new();
        for copy in self.names("buckets/").await? {
            all.extend(self.coverage(&copy).await?.map(|it| (copy, it)));
        }
        Ok(all)
    }

    pub(super) async fn set_coverage(&self, copy: &str, new: &Coverage) -> anyhow::Result<()> {
        self.put(&format!("buckets/{copy}"), serde_json::to_vec(new)?).await
    }

    pub(super) async fn restoration(
        &self,
        cluster: &Cluster,
        bucket: &str,
    ) -> anyhow::Result<Option<Restoration>> {
        Self::get(&self.0, &format!("restores/{}/{bucket}", cluster.id)).await
    }

    pub(super) async fn set_restoration(
        &self,
        cluster: &Cluster,
        bucket: &str,
        new: &Restoration,
    ) -> anyhow::Result<()> {
        self.put(&format!("restores/{}/{bucket}", cluster.id), serde_json::to_vec(new)?).await
    }

    /// Returns the latest manifest, unless it is malformed. An attacker may have written it.
    pub(super) async fn latest_manifest(&self) -> anyhow::Result<Option<Manifest>> {
        match self.manifest(None).await {
            Err(error) if error.is::<serde_json::Error>() || error.is::<Unreadable>() => Ok(None),
            result => result,
        }
    }

    /// Returns the manifest that was current at the end of `second`, or the latest one.
    #[boxed]
    pub(super) async fn manifest(&self, second: Option<u64>) -> anyhow::Result<Option<Manifest>> {
        let archive = self.0.archived(ArchiveArea::Metadata, second);
        if let Some(manifest) = Self::get(&archive, MANIFEST_KEY).await? {
            return Ok(Some(manifest));
        }
        let time = second.map(|it| dates::iso(UnixMillis(it * 1_000)));
        let is_earlier = |name: &String| time.as_ref().is_none_or(|time| name <= time);
        let Some(name) = self.names("exports/").await?.into_iter().rfind(is_earlier) else {
            return Ok(None);
        };
        let describe = |(copy, coverage): (String, Coverage)| {
            let (RecordedShape { kv, has_lock }, is_complete) =
                (coverage.shape?, coverage.is_filled);
            let exact = ManifestBucket { is_exact: true, is_versioned: true, ..<_>::default() };
            Some((copy.clone(), ManifestBucket { copy, kv, has_lock, is_complete, ..exact }))
        };
        let buckets = self.coverages().await?.into_iter().filter_map(describe).collect();
        let export = Self::get(&self.0, &format!("exports/{name}")).await?;
        Ok(export.map(|export| Manifest { export, buckets, renewed_by: None }))
    }
}

fn is_missing_bucket(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|it: &RemoteError| it.code() == "NoSuchBucket")
}
