//! The CopyObject operation.

use crate::s3::access::permission::Action;
use crate::s3::body::{self, BODY_BYTES_MAX, UnreadBody};
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::reply::keepalive::{self, LateFailure, OperationOutput};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::conditions;
use crate::s3::request::headers;
use quorate_base::types::Key;
use quorate_catalog::{
    ChecksumAlgorithm, NewObject, ObjectLock, ObjectReader, ObjectRecord, ObjectSettings,
    PutReceipt, WriteCondition,
};
use quorate_cluster::tables::ServiceLevel;
use quorate_network::xml::Xml;
use quorate_registry::settings::StorageClass;

use super::bucket_lifecycle::{EXPIRATION_HEADER, expiration};
use super::copy_source::{CopyBody, CopySource, SOURCE_VERSION_HEADER, check_conditions, run_copy};
use super::lock_headers;
use super::version::{self, VERSION_HEADER};

/// The source of the copy's metadata (`x-amz-metadata-directive`).
#[derive(Debug)]
enum MetadataDirective {
    /// The source's headers are copied, except for its website redirect location. The value is the
    /// redirect location from the request.
    Copy(Option<(String, String)>),
    Replace(NewObject),
}

/// The source of the copy's tags (`x-amz-tagging-directive`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TaggingDirective {
    Source,
    Request,
}

impl TaggingDirective {
    /// Returns the settings of the copy. Copying the source's tags requires permission to read them
    /// and to set them on the target.
    fn settings(self, call: &Call, source: &ObjectSettings) -> Result<ObjectSettings, S3Error> {
        let settings = call.access.new_object.clone();
        if self == Self::Request || source.tags.is_empty() {
            return Ok(settings);
        }
        call.access.source()?.check_action(Action::GetObjectTagging, source)?;
        call.access.target()?.check_new_tags(&source.tags)?;
        Ok(ObjectSettings { tags: source.tags.clone(), ..settings })
    }
}

/// The parameters of CopyObject.
#[derive(Debug)]
pub(crate) struct CopyObject {
    /// The object to copy.
    pub(crate) source: CopySource,
    key: Key,
    directive: MetadataDirective,
    tags: TaggingDirective,
    algorithm: Option<ChecksumAlgorithm>,
    /// The lock from the request. The source's lock is not copied.
    lock: ObjectLock,
    /// The storage class from the request. The source's class is not copied.
    class: Option<StorageClass>,
    /// The condition on the object that the copy overwrites.
    condition: WriteCondition,
}

impl CopyObject {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        version::reject(request)?;
        let directive = match request.header("x-amz-metadata-directive") {
            None | Some("COPY") => {
                MetadataDirective::Copy(headers::redirect_location(&request.headers)?)
            }
            Some("REPLACE") => MetadataDirective::Replace(headers::new_object(&request.headers)?),
            Some(other) => {
                let message = "Unknown metadata directive.";
                return Err(S3Error::argument("x-amz-metadata-directive", other, message));
            }
        };
        let tags = match request.header("x-amz-tagging-directive") {
            None | Some("COPY") => TaggingDirective::Source,
            Some("REPLACE") => TaggingDirective::Request,
            Some(other) => {
                let message = "Unknown tagging directive.";
                return Err(S3Error::argument("x-amz-tagging-directive", other, message));
            }
        };
        if request.headers.contains_key("x-amz-copy-source-range") {
            return Err(S3Error::unsupported_header("x-amz-copy-source-range"));
        }
        let algorithm = request.header("x-amz-checksum-algorithm").map(|text| {
            let message = "Value for x-amz-checksum-algorithm header is invalid.";
            let algorithm = body::parse_algorithm(text);
            algorithm.ok_or_else(|| S3Error::with(Code::InvalidRequest, message))
        });
        let (source, key) = (CopySource::parse(request)?, request.key()?);
        let condition = conditions::parse_write(&request.headers)?;
        let (algorithm, lock) = (algorithm.transpose()?, lock_headers::from_headers(request)?);
        let class = headers::class(&request.headers)?;
        Ok(Self { source, key, directive, tags, algorithm, lock, class, condition })
    }

    /// Returns whether the copy takes its tags from the request.
    pub(crate) fn sets_tags(&self) -> bool {
        self.tags == TaggingDirective::Request
    }

    /// Replaces the object's metadata in place. Returns `None` if the data must be copied after all.
    async fn replace_metadata(
        &self,
        call: &Call,
        object: &NewObject,
    ) -> Result<Option<PutReceipt>, S3Error> {
        let (tags, copier, now) = (self.tags, call.clone(), call.shared.clock.wall());
        // The object or its tags may have changed since the source was opened.
        let change = move |current: &ObjectRecord| {
            check_conditions(&copier, current, now)?;
            tags.settings(&copier, &current.settings)
        };
        let (headers, condition) = (object.headers.clone(), self.condition.clone());
        call.access
            .source()?
            .replace_headers(call.catalog(), &self.key, headers, condition, change)
            .await
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let is_self_copy = call.access.is_self_copy();
        let restores = self.source.version.is_some();
        // A copy onto the same key must change something. A storage class in the request counts as
        // a change, because the client is asking for the object to be rewritten.
        let changes_encryption = encryption::may_change(&call)?;
        let changes_nothing = !restores && self.class.is_none() && !changes_encryption;
        if is_self_copy
            && changes_nothing
            && matches!(self.directive, MetadataDirective::Copy(None))
        {
            let message = "This copy request is illegal because it is trying to copy an object \
                           to itself without changing the object's metadata, storage class, \
                           website redirect location or encryption attributes.";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        let lock = self.lock;
        lock_headers::check(&call, &NewObject { lock, ..NewObject::default() })?;
        call.access.check_condition(call.catalog(), &self.key, &self.condition, None).await?;
        let reader = self.source.open(&call).await?;
        if reader.head.size > BODY_BYTES_MAX {
            let message = "The specified copy source is larger than the maximum allowable size \
                           for a copy source: 5368709120";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        let settings = self.tags.settings(&call, &reader.head.settings)?;
        let encryption =
            encryption::for_copy(&call, &self.key, reader.head.encryption.as_deref()).await?;
        let early_headers = encryption::headers(encryption.as_deref(), &call.request);
        let owned_call = call.clone();
        let source = reader.head.version.map(|version| version.shown());
        let work = run_copy(call.clone(), reader.head.size, async move {
            // Decide whether the metadata can be replaced without copying the data. The new write
            // would then share the stored data (the extents) with the old write. A bucket with a
            // sloppy quorum forbids such sharing, because a superseded write can reappear later.
            let class = self.class.unwrap_or(owned_call.bucket()?.settings.class);
            let reuses_data = is_self_copy
                && reader.head.class == class
                && self.algorithm.is_none()
                && encryption.is_none()
                && owned_call.catalog().may_share_bytes(owned_call.bucket()?);
            let replaced = match &self.directive {
                MetadataDirective::Replace(object) if reuses_data => {
                    Box::pin(self.replace_metadata(&owned_call, object)).await?
                }
                _ => None,
            };
            let receipt = match replaced {
                Some(receipt) => receipt,
                None => {
                    let object = match self.directive {
                        MetadataDirective::Copy(redirect) => {
                            copied_metadata(&reader.head, redirect)
                        }
                        MetadataDirective::Replace(object) => object,
                    };
                    let class = Some(class);
                    let object = NewObject { settings, lock, class, encryption, ..object };
                    let options = (self.algorithm, self.condition);
                    Box::pin(copy(&owned_call, reader, self.key, object, options)).await?
                }
            };
            owned_call.announce_write("Copy", &receipt.head);
            let headers = response_headers(&owned_call, &receipt, source)?;
            let (document, served) = render(&receipt);
            Ok(OperationOutput { document, served, headers })
        });
        keepalive::respond(&call, LateFailure::Abort, early_headers, work).await
    }
}

/// Returns the headers of `source`, with `redirect` in place of its website redirect location.
fn copied_metadata(source: &ObjectRecord, redirect: Option<(String, String)>) -> NewObject {
    let copied =
        source.headers.iter().filter(|(name, _)| name != headers::REDIRECT_LOCATION_HEADER);
    NewObject { headers: copied.cloned().chain(redirect).collect(), ..NewObject::default() }
}

async fn copy(
    call: &Call,
    reader: ObjectReader,
    key: Key,
    object: NewObject,
    (algorithm, condition): (Option<ChecksumAlgorithm>, WriteCondition),
) -> Result<PutReceipt, S3Error> {
    let mut body =
        CopyBody::new(&reader, 0..reader.head.size, checksum_algorithms(&reader.head, algorithm))
            .rate_limited(call)?;
    Ok(call.catalog().put_object(call.bucket()?, key, object, condition, &mut body).await?)
}

/// Returns the checksums to compute for the copy: the requested algorithm, or otherwise the
/// algorithms of the source. The values must be recomputed, because the copy does not preserve part
/// boundaries.
fn checksum_algorithms(
    record: &ObjectRecord,
    requested: Option<ChecksumAlgorithm>,
) -> Vec<ChecksumAlgorithm> {
    match requested {
        Some(algorithm) => vec![algorithm],
        None => record.checksums.iter().map(|sum| sum.algorithm).collect(),
    }
}

/// Returns the headers that describe the new object and the version that it was copied from.
fn response_headers(
    call: &Call,
    receipt: &PutReceipt,
    source_version: Option<String>,
) -> Result<Vec<(&'static str, String)>, S3Error> {
    let record = &receipt.head;
    let version = version::created_id(record).map(|id| (VERSION_HEADER, id));
    let source = source_version.map(|id| (SOURCE_VERSION_HEADER, id));
    let expiry = expiration(call.bucket()?, record).map(|value| (EXPIRATION_HEADER, value));
    let encrypted = encryption::headers(record.encryption.as_deref(), &call.request);
    Ok(version.into_iter().chain(source).chain(expiry).chain(encrypted).collect())
}

fn render(receipt: &PutReceipt) -> (Xml, ServiceLevel) {
    let mut xml = Xml::document("CopyObjectResult");
    xml.text("LastModified", &dates::iso_seconds(receipt.head.modified)).etag(&receipt.head.etag);
    reply::checksum_elements(&mut xml, &receipt.head.checksums);
    (xml, receipt.served)
}
