//! Which operation a request asks for, parsed whole before any handler runs.

use crate::replication::Level;

use super::access::permission::{Need, needed};
use super::body::{Content, Unread};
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

/// No document is longer of operations that do not say more.
const SHORT_DOCUMENT_BYTES_MAX: usize = 1 << 20;

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident($module:ident);)*) => {
        /// A parsed request.
        #[derive(Debug)]
        pub(crate) enum Operation {
            $($(#[$doc])* $name(ops::$module::$name),)*
        }

        impl Operation {
            /// The operation's name in S3's API reference, for metrics and logs.
            pub(crate) const fn name(&self) -> &'static str {
                match self { $(Self::$name(_) => stringify!($name),)* }
            }

            /// The names of all operations.
            #[cfg(test)]
            pub(crate) const NAMES: &[&'static str] = &[$(stringify!($name),)*];

            /// Acts, and renders the answer.
            ///
            /// # Errors
            /// The error to answer with.
            pub(crate) async fn run(self, call: Call, body: Unread) -> Result<Reply, S3Error> {
                // Boxed, so that a small request does not pay for the largest operation's state.
                match self { $(Self::$name(operation) => Box::pin(operation.run(call, body)).await,)* }
            }

            fn parse_route(route: Route, request: &Request) -> Result<Self, S3Error> {
                match route {
                    $(Route::$name => ops::$module::$name::parse(request).map(Self::$name),)*
                    Route::Unserved => Err(router::not_served(request)),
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
    /// GET /bucket?location and its like
    GetBucketSetting(bucket_settings);
    /// DELETE /bucket?website and its like
    DeleteBucketSetting(delete_setting);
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
    /// POST /bucket?delete
    DeleteObjects(delete_objects);
    /// PUT /bucket/key
    PutObject(put_object);
    /// PUT /bucket/key with a source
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
    /// GET /bucket/key?retention
    GetObjectRetention(object_lock);
    /// PUT /bucket/key?retention
    PutObjectRetention(object_lock);
    /// GET /bucket/key?legal-hold
    GetObjectLegalHold(object_lock);
    /// PUT /bucket/key?legal-hold
    PutObjectLegalHold(object_lock);
    /// POST /bucket/key?uploads
    CreateMultipartUpload(create_upload);
    /// PUT /bucket/key?partNumber&uploadId
    UploadPart(upload_part);
    /// PUT /bucket/key?partNumber&uploadId with a source
    UploadPartCopy(upload_part_copy);
    /// GET /bucket/key?uploadId
    ListParts(list_parts);
    /// POST /bucket/key?uploadId
    CompleteMultipartUpload(complete_upload);
    /// DELETE /bucket/key?uploadId
    AbortMultipartUpload(abort_upload);
}

impl Operation {
    /// The operation that `request` asks for.
    ///
    /// # Errors
    /// NotImplemented for what this release does not serve, and the errors of each operation's
    /// own parameters.
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        Self::parse_route(router::route(request), request)
    }

    /// Refuses headers that ask for something that is not served. After the caller was authorised:
    /// a policy may deny what such a header asks for, and that is the better answer.
    ///
    /// # Errors
    /// NotImplemented, naming the header.
    pub(crate) fn refuse_unserved(&self, request: &Request) -> Result<(), S3Error> {
        headers::refuse_unserved(request)?;
        encryption::refuse_idle(self, request)?;
        if !self.has_conditions() {
            headers::refuse_conditions(request)?;
        }
        if !self.has_level() && request.headers.contains_key(headers::LEVEL_HEADER) {
            return Err(S3Error::header_not_served(headers::LEVEL_HEADER));
        }
        let creates = matches!(self, Self::CreateBucket(_));
        if !creates && request.headers.contains_key(headers::COPIES_HEADER) {
            return Err(S3Error::header_not_served(headers::COPIES_HEADER));
        }
        let lists = matches!(self, Self::PutBucketAcl(_) | Self::PutObjectAcl(_));
        let names = request.headers.keys().map(http::HeaderName::as_str);
        let mut names = names.into_iter();
        let idle = names.find(|name| {
            let private = request.header(name) == Some("private");
            let takes_list = lists || creates || self.writes_object();
            let sets_list = acl::is_header(name) && !takes_list && !private;
            let sets_tags = *name == tagging::HEADER && !self.writes_object();
            sets_list || sets_tags
        });
        idle.map_or(Ok(()), |name| Err(S3Error::header_not_served(name)))
    }

    /// Whether it makes an object, or begins to, and says what is set on it.
    pub(crate) const fn writes_object(&self) -> bool {
        matches!(self, Self::PutObject(_) | Self::CopyObject(_) | Self::CreateMultipartUpload(_))
    }

    /// Whether it acts on an existing multipart upload.
    pub(crate) const fn names_upload(&self) -> bool {
        matches!(
            self,
            Self::UploadPart(_)
                | Self::UploadPartCopy(_)
                | Self::ListParts(_)
                | Self::CompleteMultipartUpload(_)
                | Self::AbortMultipartUpload(_)
        )
    }

    /// Whether it needs the key of an object that its client encrypted with one.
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

    /// Whether it makes an object with the tags that its headers name.
    pub(crate) fn sets_tags(&self) -> bool {
        match self {
            Self::CopyObject(copy) => copy.sets_tags(),
            other => other.writes_object(),
        }
    }

    /// Whether it keeps conditions on the object.
    const fn has_conditions(&self) -> bool {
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

    /// Whether it reads or writes rows at a consistency level, or chooses a bucket's.
    fn has_level(&self) -> bool {
        let of_settings = match needed(self) {
            Need::Permission(action) => action.is_about_settings(),
            Need::PermissionOnKeys(_) | Need::Signature => false,
            Need::Nothing => true,
        };
        !of_settings && !matches!(self, Self::HeadBucket(_))
    }

    /// The level that the request asks for instead of its bucket's.
    ///
    /// # Errors
    /// InvalidArgument for what is no level.
    pub(crate) fn asked_level(&self, request: &Request) -> Result<Option<Level>, S3Error> {
        match self {
            Self::CreateBucket(_) => Ok(None),
            _ => headers::level(&request.headers),
        }
    }

    /// The level that the request is served at, if it has one.
    pub(crate) fn served_level(&self, call: &Call) -> Option<Level> {
        call.access.level().filter(|_| self.has_level())
    }

    /// What a copy reads.
    pub(crate) fn copy_source(&self) -> Option<&CopySource> {
        match self {
            Self::CopyObject(copy) => Some(&copy.source),
            Self::UploadPartCopy(copy) => Some(&copy.source),
            _ => None,
        }
    }

    /// No document that it takes is longer.
    pub(crate) const fn document_bytes_max(&self) -> usize {
        match self {
            Self::DeleteObjects(_) => ops::delete_objects::DOCUMENT_BYTES_MAX,
            Self::CompleteMultipartUpload(_) => ops::complete_upload::DOCUMENT_BYTES_MAX,
            Self::PutBucketLifecycleConfiguration(_) => ops::bucket_lifecycle::DOCUMENT_BYTES_MAX,
            _ => SHORT_DOCUMENT_BYTES_MAX,
        }
    }

    /// What it takes the body for.
    pub(crate) const fn content(&self) -> Content {
        match self {
            Self::PutObject(_) | Self::UploadPart(_) => Content::Bytes,
            Self::CompleteMultipartUpload(_) => Content::Completion,
            _ => Content::Document,
        }
    }
}
