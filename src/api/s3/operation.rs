//! The table of S3 operations. A request is parsed completely into an [`Operation`] before its
//! handler runs.

use futures_util::future::BoxFuture;

use quorate_cluster::tables::Level;

use super::access::permission::{Requirement, requirement};
use super::body::{BodyKind, UnreadBody};
use super::call::Call;
use super::error::{Code, S3Error};
use super::features::acl;
use super::features::encryption;
use super::features::tagging;
use super::ops;
use super::ops::copy_source::CopySource;
use super::reply::Reply;
use super::request::Request;
use super::request::headers;
use super::request::router::{self, Route};
use quorate_base::types::boxed_future;
use quorate_network::headers::HeaderLookup as _;

/// Default size limit for a request document.
const DEFAULT_DOCUMENT_BYTES_MAX: usize = 1 << 20;

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident($module:ident);)*) => {
        /// An S3 operation with its parsed parameters.
        #[derive(Debug)]
        pub(crate) enum Operation {
            $($(#[$doc])* $name(ops::$module::$name),)*
        }

        impl Operation {
            /// Returns the operation's name in the S3 API reference, for metrics and logs.
            pub(crate) const fn name(&self) -> &'static str {
                match self { $(Self::$name(_) => stringify!($name),)* }
            }

            /// The names of all operations.
            #[cfg(test)]
            pub(crate) const NAMES: &[&'static str] = &[$(stringify!($name),)*];

            /// Runs the operation and renders its response.
            ///
            /// # Errors
            /// Returns the error to send to the client.
            pub(crate) fn run(
                self,
                call: Call,
                body: UnreadBody,
            ) -> BoxFuture<'static, Result<Reply, S3Error>> {
                // Box the future so that a small request does not allocate the state of the largest
                // operation.
                match self { $(Self::$name(operation) => boxed_future(|| operation.run(call, body)),)* }
            }

            fn parse_route(route: Route, request: &Request) -> Result<Self, S3Error> {
                match route {
                    $(Route::$name => ops::$module::$name::parse(request).map(Self::$name),)*
                    Route::Unsupported => Err(router::unsupported_error(request)),
                    Route::NotAllowed => Err(Code::MethodNotAllowed.into()),
                }
            }
        }
    };
}

operations! {
    /// GET /
    ListBuckets(list_buckets);
    /// PUT /bucket
    CreateBucket(create_bucket);
    /// HEAD /bucket
    HeadBucket(head_bucket);
    /// DELETE /bucket
    DeleteBucket(delete_bucket);
    /// GET /bucket?location and similar read-only settings
    GetBucketSetting(bucket_settings);
    /// GET /bucket?replication
    GetBucketReplication(bucket_replication);
    /// PUT /bucket?replication
    PutBucketReplication(bucket_replication);
    /// DELETE /bucket?replication
    DeleteBucketReplication(bucket_replication);
    /// GET /bucket?acl
    GetBucketAcl(bucket_acl);
    /// PUT /bucket?acl
    PutBucketAcl(bucket_acl);
    /// GET /bucket?cors
    GetBucketCors(bucket_cors);
    /// PUT /bucket?cors
    PutBucketCors(bucket_cors);
    /// DELETE /bucket?cors
    DeleteBucketCors(bucket_cors);
    /// GET /bucket?website
    GetBucketWebsite(bucket_website);
    /// PUT /bucket?website
    PutBucketWebsite(bucket_website);
    /// DELETE /bucket?website
    DeleteBucketWebsite(bucket_website);
    /// GET /bucket?tagging
    GetBucketTagging(bucket_tagging);
    /// PUT /bucket?tagging
    PutBucketTagging(bucket_tagging);
    /// DELETE /bucket?tagging
    DeleteBucketTagging(bucket_tagging);
    /// GET /bucket?policy
    GetBucketPolicy(bucket_policy);
    /// PUT /bucket?policy
    PutBucketPolicy(bucket_policy);
    /// DELETE /bucket?policy
    DeleteBucketPolicy(bucket_policy);
    /// GET /bucket?policyStatus
    GetBucketPolicyStatus(bucket_policy);
    /// GET /bucket?publicAccessBlock
    GetPublicAccessBlock(public_access_block);
    /// PUT /bucket?publicAccessBlock
    PutPublicAccessBlock(public_access_block);
    /// DELETE /bucket?publicAccessBlock
    DeletePublicAccessBlock(public_access_block);
    /// GET /bucket?encryption
    GetBucketEncryption(bucket_encryption);
    /// PUT /bucket?encryption
    PutBucketEncryption(bucket_encryption);
    /// DELETE /bucket?encryption
    DeleteBucketEncryption(bucket_encryption);
    /// GET /bucket?ownershipControls
    GetBucketOwnershipControls(ownership_controls);
    /// PUT /bucket?ownershipControls
    PutBucketOwnershipControls(ownership_controls);
    /// DELETE /bucket?ownershipControls
    DeleteBucketOwnershipControls(ownership_controls);
    /// GET /bucket?default-storage-class
    GetBucketDefaultStorageClass(default_storage_class);
    /// PUT /bucket?default-storage-class
    PutBucketDefaultStorageClass(default_storage_class);
    /// GET /bucket?notification
    GetBucketNotificationConfiguration(bucket_notification);
    /// PUT /bucket?notification
    PutBucketNotificationConfiguration(bucket_notification);
    /// GET /bucket?logging
    GetBucketLogging(bucket_logging);
    /// PUT /bucket?logging
    PutBucketLogging(bucket_logging);
    /// GET /bucket?versioning
    GetBucketVersioning(versioning);
    /// PUT /bucket?versioning
    PutBucketVersioning(versioning);
    /// GET /bucket?object-lock
    GetObjectLockConfiguration(lock_configuration);
    /// PUT /bucket?object-lock
    PutObjectLockConfiguration(lock_configuration);
    /// GET /bucket?lifecycle
    GetBucketLifecycleConfiguration(bucket_lifecycle);
    /// PUT /bucket?lifecycle
    PutBucketLifecycleConfiguration(bucket_lifecycle);
    /// DELETE /bucket?lifecycle
    DeleteBucketLifecycle(bucket_lifecycle);
    /// GET /bucket
    ListObjects(list_objects);
    /// GET /bucket?list-type=2
    ListObjectsV2(list_objects_v2);
    /// GET /bucket?versions
    ListObjectVersions(list_versions);
    /// GET /bucket?uploads
    ListMultipartUploads(list_uploads);
    /// GET /bucket?events=
    ListenBucketNotification(listen);
    /// GET /?events=
    ListenNotification(listen);
    /// POST /bucket?delete
    DeleteObjects(delete_objects);
    /// PUT /bucket/key
    PutObject(put_object);
    /// PUT /bucket/key with `x-amz-copy-source`
    CopyObject(copy_object);
    /// GET /bucket/key
    GetObject(get_object);
    /// HEAD /bucket/key
    HeadObject(head_object);
    /// DELETE /bucket/key
    DeleteObject(delete_object);
    /// GET /bucket/key?attributes
    GetObjectAttributes(get_attributes);
    /// GET /bucket/key?acl
    GetObjectAcl(object_acl);
    /// PUT /bucket/key?acl
    PutObjectAcl(object_acl);
    /// GET /bucket/key?tagging
    GetObjectTagging(object_tagging);
    /// PUT /bucket/key?tagging
    PutObjectTagging(object_tagging);
    /// DELETE /bucket/key?tagging
    DeleteObjectTagging(object_tagging);
    /// GET /bucket/key?annotation
    ListObjectAnnotations(object_annotations);
    /// GET /bucket/key?retention
    GetObjectRetention(object_lock);
    /// PUT /bucket/key?retention
    PutObjectRetention(object_lock);
    /// GET /bucket/key?legal-hold
    GetObjectLegalHold(object_lock);
    /// PUT /bucket/key?legal-hold
    PutObjectLegalHold(object_lock);
    /// POST /bucket?quorate-replication and POST /bucket/key?quorate-replication
    ReplicateObject(replicate_object);
    /// POST /bucket/key?restore
    RestoreObject(restore_object);
    /// POST /bucket/key?uploads
    CreateMultipartUpload(create_upload);
    /// PUT /bucket/key?partNumber&uploadId
    UploadPart(upload_part);
    /// PUT /bucket/key?partNumber&uploadId with `x-amz-copy-source`
    UploadPartCopy(upload_part_copy);
    /// GET /bucket/key?uploadId
    ListParts(list_parts);
    /// POST /bucket/key?uploadId
    CompleteMultipartUpload(complete_upload);
    /// DELETE /bucket/key?uploadId
    AbortMultipartUpload(abort_upload);
}

impl Operation {
    /// Routes `request` and parses the parameters of its operation.
    ///
    /// # Errors
    /// Returns `NotImplemented` for an unsupported operation, or the operation's own error for an
    /// invalid parameter.
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        Self::parse_route(router::route(request), request)
    }

    /// Rejects headers that request unsupported features. This check runs after authorization,
    /// because a policy may deny the feature, and `AccessDenied` is then the more accurate
    /// response.
    ///
    /// # Errors
    /// Returns `NotImplemented` with the name of the header.
    pub(crate) fn reject_unsupported_headers(&self, request: &Request) -> Result<(), S3Error> {
        headers::reject_unsupported(request)?;
        encryption::reject_unused_headers(self, request)?;
        if !self.supports_conditions() {
            headers::reject_conditions(request)?;
        }
        if !self.uses_level() && request.headers.has(headers::LEVEL_HEADER) {
            return Err(S3Error::unsupported_header(headers::LEVEL_HEADER));
        }
        let lists_objects = matches!(self, Self::ListObjects(_) | Self::ListObjectsV2(_));
        if !lists_objects && request.headers.has(headers::PARTIAL_HEADER) {
            return Err(S3Error::unsupported_header(headers::PARTIAL_HEADER));
        }
        let creates_bucket = matches!(self, Self::CreateBucket(_));
        for name in [headers::REPLICATION_FACTOR_HEADER, headers::KV_MODE_HEADER] {
            if !creates_bucket && request.headers.has(name) {
                return Err(S3Error::unsupported_header(name));
            }
        }
        let is_put_acl = matches!(self, Self::PutBucketAcl(_) | Self::PutObjectAcl(_));
        let names = request.headers.keys().map(http::HeaderName::as_str);
        let mut names = names.into_iter();
        let unused = names.find(|name| {
            let is_private = || request.header(name) == Some("private");
            let accepts_acl = is_put_acl || creates_bucket || self.writes_object();
            let sets_acl = acl::is_header(name) && !accepts_acl && !is_private();
            let describes_object =
                [tagging::HEADER, headers::REDIRECT_LOCATION_HEADER].contains(name);
            let appends = *name == headers::WRITE_OFFSET_HEADER;
            sets_acl
                || (describes_object && !self.writes_object())
                || (appends && !matches!(self, Self::PutObject(_)))
        });
        unused.map_or(Ok(()), |name| Err(S3Error::unsupported_header(name)))
    }

    /// Returns whether the operation creates an object or starts an upload, and therefore specifies
    /// the object's settings.
    pub(crate) const fn writes_object(&self) -> bool {
        matches!(self, Self::PutObject(_) | Self::CopyObject(_) | Self::CreateMultipartUpload(_))
    }

    /// Returns whether the operation adds data, and is therefore slowed while background work falls
    /// behind. Deletions are not slowed, because they can only follow such operations.
    pub(crate) const fn adds_data(&self) -> bool {
        self.writes_object() || matches!(self, Self::UploadPart(_) | Self::UploadPartCopy(_))
    }

    /// Returns whether the operation acts on an existing multipart upload.
    pub(crate) const fn targets_upload(&self) -> bool {
        matches!(
            self,
            Self::UploadPart(_)
                | Self::UploadPartCopy(_)
                | Self::ListParts(_)
                | Self::CompleteMultipartUpload(_)
                | Self::AbortMultipartUpload(_)
        )
    }

    /// Returns whether the operation needs the customer-provided key of an SSE-C object.
    pub(crate) const fn needs_object_key(&self) -> bool {
        matches!(
            self,
            Self::GetObject(_)
                | Self::HeadObject(_)
                | Self::GetObjectAttributes(_)
                | Self::UploadPart(_)
                | Self::UploadPartCopy(_)
                | Self::ListParts(_)
                | Self::CompleteMultipartUpload(_)
        )
    }

    /// Returns whether the operation creates an object with the tags in its request headers.
    pub(crate) fn sets_tags(&self) -> bool {
        match self {
            Self::CopyObject(copy) => copy.sets_tags(),
            other => other.writes_object(),
        }
    }

    /// Returns whether the operation supports conditional headers.
    const fn supports_conditions(&self) -> bool {
        matches!(
            self,
            Self::GetObject(_)
                | Self::HeadObject(_)
                | Self::PutObject(_)
                | Self::CopyObject(_)
                | Self::CompleteMultipartUpload(_)
                | Self::DeleteObject(_)
        )
    }

    /// Returns whether the operation reads or writes at a consistency level, or sets the level of a
    /// new bucket.
    fn uses_level(&self) -> bool {
        let is_settings_action = match requirement(self) {
            Requirement::Permission(action) => action.is_settings_action(),
            Requirement::PermissionOnKeys(_) | Requirement::Signature => false,
            Requirement::Nothing => true,
        };
        !is_settings_action && !matches!(self, Self::HeadBucket(_))
    }

    /// Returns the consistency level in the request headers, which overrides the bucket's level.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if the header is not a valid level.
    pub(crate) fn requested_level(&self, request: &Request) -> Result<Option<Level>, S3Error> {
        match self {
            Self::CreateBucket(_) => Ok(None),
            _ => headers::level(&request.headers),
        }
    }

    /// Returns the consistency level at which the request is served, if the operation uses one.
    pub(crate) fn served_level(&self, call: &Call) -> Option<Level> {
        call.access.level().filter(|_| self.uses_level())
    }

    /// Returns the source of a copy operation.
    pub(crate) fn copy_source(&self) -> Option<&CopySource> {
        match self {
            Self::CopyObject(copy) => Some(&copy.source),
            Self::UploadPartCopy(copy) => Some(&copy.source),
            _ => None,
        }
    }

    /// Returns the size limit for the operation's request document, in bytes.
    pub(crate) const fn document_bytes_max(&self) -> usize {
        match self {
            Self::DeleteObjects(_) => ops::delete_objects::DOCUMENT_BYTES_MAX,
            Self::CompleteMultipartUpload(_) => ops::complete_upload::DOCUMENT_BYTES_MAX,
            Self::PutBucketLifecycleConfiguration(_) => ops::bucket_lifecycle::DOCUMENT_BYTES_MAX,
            _ => DEFAULT_DOCUMENT_BYTES_MAX,
        }
    }

    /// Returns the kind of body that the operation expects.
    pub(crate) const fn body_kind(&self) -> BodyKind {
        match self {
            Self::PutObject(_) | Self::UploadPart(_) | Self::ReplicateObject(_) => BodyKind::Bytes,
            Self::CompleteMultipartUpload(_) => BodyKind::Completion,
            _ => BodyKind::Document,
        }
    }
}
