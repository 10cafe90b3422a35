//! Forwarders that keep the former methods of [`Catalog`] available. New code calls
//! [`Catalog::uploads`], [`Catalog::kv`], [`Catalog::key_rotation`] and
//! [`Catalog::garbage_collector`] instead.

use std::time::Duration;

use bytes::Bytes;

use quorate_base::env::Worker;
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{Level, ServiceLevel};
use quorate_registry::{BucketRecord, KeyName};

use super::body::BodySource;
use super::error::CatalogError;
use super::model::records::{NewObject, UploadSummary};
use super::model::version_name::VersionId;
use super::object_record::PutReceipt;
use super::rotation::{KeyCensus, RetireError, RewrapResult, WhenInUse};
use super::service::Catalog;
use super::uploads::{CompletionRequest, ListParts, ListUploads, NewPart, PartsPage, UploadsPage};
use super::values::{KvBase, KvBodyPermit, KvPage, KvRead, KvScan, KvWriteReceipt};

impl Catalog {
    #[doc(hidden)]
    pub async fn create_upload(
        &self,
        bucket: &BucketRecord,
        key: Key,
        object: NewObject,
    ) -> Result<(UploadId, ServiceLevel), CatalogError> {
        self.uploads().create(bucket, key, object).await
    }

    #[doc(hidden)]
    pub async fn upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<UploadSummary, CatalogError> {
        self.uploads().get(bucket, key, upload).await
    }

    #[doc(hidden)]
    pub async fn upload_as_created(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<UploadSummary, CatalogError> {
        self.uploads().get_as_created(bucket, key, upload).await
    }

    #[doc(hidden)]
    pub async fn list_uploads(
        &self,
        bucket: &BucketRecord,
        request: &ListUploads,
    ) -> Result<UploadsPage, CatalogError> {
        self.uploads().list(bucket, request).await
    }

    #[doc(hidden)]
    pub async fn complete_upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        request: CompletionRequest,
    ) -> Result<PutReceipt, CatalogError> {
        self.uploads().complete(bucket, key, upload, request).await
    }

    #[doc(hidden)]
    pub async fn abort_upload(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<ServiceLevel, CatalogError> {
        self.uploads().abort(bucket, key, upload).await
    }

    #[doc(hidden)]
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

    #[doc(hidden)]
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

    #[doc(hidden)]
    pub async fn list_parts(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        request: ListParts,
    ) -> Result<PartsPage, CatalogError> {
        self.uploads().list_parts(bucket, key, upload, request).await
    }

    #[doc(hidden)]
    pub async fn kv_get(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        level: Level,
    ) -> Result<KvRead, CatalogError> {
        self.kv().get(bucket, key, level).await
    }

    #[doc(hidden)]
    pub async fn kv_put(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        options: (Level, KvBase),
        value: Bytes,
    ) -> Result<KvWriteReceipt, CatalogError> {
        self.kv().put(bucket, key, options, value).await
    }

    #[doc(hidden)]
    pub async fn kv_delete(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        options: (Level, KvBase),
    ) -> Result<KvWriteReceipt, CatalogError> {
        self.kv().delete(bucket, key, options).await
    }

    #[doc(hidden)]
    pub async fn kv_scan(
        &self,
        bucket: &BucketRecord,
        level: Level,
        scan: &KvScan,
    ) -> Result<KvPage, CatalogError> {
        self.kv().scan(bucket, level, scan).await
    }

    #[doc(hidden)]
    pub fn kv_place(&self) -> Result<KvBodyPermit<'_>, CatalogError> {
        self.kv().reserve_body()
    }

    #[doc(hidden)]
    pub async fn key_census(&self, limit: Option<Duration>) -> Result<KeyCensus, CatalogError> {
        self.key_rotation().census(limit).await
    }

    #[doc(hidden)]
    pub async fn retire_generation(
        &self,
        name: &KeyName,
        generation: u32,
        when_in_use: WhenInUse,
    ) -> Result<KeyCensus, RetireError> {
        self.key_rotation().retire(name, generation, when_in_use).await
    }

    #[doc(hidden)]
    pub async fn rewrap_keys(
        &self,
        bucket: &BucketRecord,
        after: (Bytes, Option<VersionId>),
    ) -> Result<RewrapResult, CatalogError> {
        self.key_rotation().rewrap(bucket, after).await
    }

    #[doc(hidden)]
    #[must_use]
    pub fn reference_checker(&self) -> Worker {
        self.garbage_collector().reference_checker()
    }
}
