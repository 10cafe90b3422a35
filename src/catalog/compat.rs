//! Forwarders that keep the former methods of [`Catalog`] available. New code calls
//! [`Catalog::uploads`], [`Catalog::kv`], [`Catalog::key_rotation`] and
//! [`Catalog::garbage_collector`], or the renamed method, instead.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use quorate_base::env::Worker;
use quorate_base::ring::ScanRange;
use quorate_base::types::compat::with_names;
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{Level, ServiceLevel};
use quorate_registry::settings::Usage;
use quorate_registry::{BucketRecord, KeyName, Registry};

use super::body::BodySource;
use super::encryption::kms_keys::KeyManagementService;
use super::error::CatalogError;
use super::model::records::{NewObject, UploadSummary};
use super::model::version_name::VersionId;
use super::object_record::PutReceipt;
use super::objects::{BodyPlacement, InspectError, InspectedPage, ShardCursor};
use super::rotation::{KeyCensus, RetireError, RewrapResult, WhenInUse};
use super::service::Catalog;
use super::uploads::{CompletionRequest, ListParts, ListUploads, NewPart, PartsPage, UploadsPage};
use super::values::{KvBase, KvBodyPermit, KvPage, KvRead, KvScan, KvWriteReceipt};

#[doc(hidden)]
impl Catalog {
    pub async fn create_upload(
        &self,
        bucket: &BucketRecord,
        key: Key,
        object: NewObject,
    ) -> Result<(UploadId, ServiceLevel), CatalogError> {
        self.uploads().create(bucket, key, object).await
    }

    pub async fn upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<UploadSummary, CatalogError> {
        self.uploads().get(bucket, key, upload).await
    }

    pub async fn upload_as_created(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<UploadSummary, CatalogError> {
        self.uploads().get_as_created(bucket, key, upload).await
    }

    pub async fn list_uploads(
        &self,
        bucket: &BucketRecord,
        request: &ListUploads,
    ) -> Result<UploadsPage, CatalogError> {
        self.uploads().list(bucket, request).await
    }

    pub async fn complete_upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        request: CompletionRequest,
    ) -> Result<PutReceipt, CatalogError> {
        self.uploads().complete(bucket, key, upload, request).await
    }

    pub async fn abort_upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<ServiceLevel, CatalogError> {
        self.uploads().abort(bucket, key, upload).await
    }

    pub async fn put_part(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        part: impl Into<NewPart> + Send,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, CatalogError> {
        self.uploads().put_part(bucket, key, upload, part, body).await
    }

    pub async fn put_encrypted_part(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        part: NewPart,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, CatalogError> {
        self.uploads().put_encrypted_part(bucket, key, upload, part, body).await
    }

    pub async fn list_parts(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        request: ListParts,
    ) -> Result<PartsPage, CatalogError> {
        self.uploads().list_parts(bucket, key, upload, request).await
    }

    pub async fn kv_get(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        level: Level,
    ) -> Result<KvRead, CatalogError> {
        self.kv().get(bucket, key, level).await
    }

    pub async fn kv_put(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        options: (Level, KvBase),
        value: Bytes,
    ) -> Result<KvWriteReceipt, CatalogError> {
        self.kv().put(bucket, key, options, value).await
    }

    pub async fn kv_delete(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        options: (Level, KvBase),
    ) -> Result<KvWriteReceipt, CatalogError> {
        self.kv().delete(bucket, key, options).await
    }

    pub async fn kv_scan(
        &self,
        bucket: &BucketRecord,
        level: Level,
        scan: &KvScan,
    ) -> Result<KvPage, CatalogError> {
        self.kv().scan(bucket, level, scan).await
    }

    pub fn kv_place(&self) -> Result<KvBodyPermit<'_>, CatalogError> {
        self.kv().reserve_body()
    }

    pub async fn key_census(&self, limit: Option<Duration>) -> Result<KeyCensus, CatalogError> {
        self.key_rotation().census(limit).await
    }

    pub async fn retire_generation(
        &self,
        name: &KeyName,
        generation: u32,
        when_in_use: WhenInUse,
    ) -> Result<KeyCensus, RetireError> {
        self.key_rotation().retire(name, generation, when_in_use).await
    }

    pub async fn rewrap_keys(
        &self,
        bucket: &BucketRecord,
        after: (Bytes, Option<VersionId>),
    ) -> Result<RewrapResult, CatalogError> {
        self.key_rotation().rewrap(bucket, after).await
    }

    #[must_use]
    pub fn reference_checker(&self) -> Worker {
        self.garbage_collector().reference_checker()
    }

    pub async fn inspect_segment(
        &self,
        bucket: &BucketRecord,
        scan_range: &ScanRange,
        cursor: &ShardCursor,
    ) -> Result<InspectedPage, InspectError> {
        self.inspect_scan_range(bucket, scan_range, cursor).await
    }

    pub async fn kept_body(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<BodyPlacement, CatalogError> {
        self.current_body_placement(bucket, key).await
    }

    pub async fn recent_usage_of(&self, bucket: &Arc<BucketRecord>) -> (Usage, bool) {
        let contents = self.recent_counts_of(bucket).await;
        (contents.usage, contents.is_complete)
    }

    #[must_use]
    pub fn with_names(&self, text: &str) -> String {
        with_names(text, &self.coordinator.peers().names())
    }

    pub fn rely_on_keeper(&self, kms: Arc<dyn KeyManagementService>) {
        self.set_kms(kms)
    }

    pub const fn directory(&self) -> &Registry {
        self.registry()
    }
}
