//! The CopyObject operation.

use crate::catalog::{
    ChecksumAlgorithm, NewObject, ObjectLock, ObjectReader, ObjectRecord, ObjectSettings,
    PutReceipt, WriteCondition,
};
use crate::registry::settings::StorageClass;
use crate::replication::ServiceLevel;
use crate::s3::access::permission::Action;
use crate::s3::body::{self, BODY_BYTES_MAX, UnreadBody};
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::reply::slow::{self, Done, LateFailure};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::conditions;
use crate::s3::request::headers;
use crate::s3::xml::Xml;
use crate::types::Key;

use super::bucket_lifecycle::{EXPIRATION_HEADER, expiration};
use super::copy_source::{CopyBody, CopySource, SOURCE_VERSION_HEADER, copying};
use super::locks;
use super::version::{self, VERSION_HEADER};

/// The source of the copy's metadata (`x-amz-metadata-directive`).
#[derive(Debug)]
enum Directive {
    Copy,
    Replace(NewObject),
}

/// The source of the copy's tags (`x-amz-tagging-directive`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TagsFrom {
    Source,
    Request,
}

impl TagsFrom {
    /// Returns the settings of the copy. Copying the source's tags requires permission to read them
    /// and to set them on the target.
    fn settings(self, call: &Call, source: &ObjectSettings) -> Result<ObjectSettings, S3Error> {
        let settings = call.access.new_object.clone();
        if self == Self::Request || source.tags.is_empty() {
            return Ok(settings);
        }
        call.access.source()?.also(Action::GetObjectTagging, source)?;
        call.access.target()?.may_tag_new(&source.tags)?;
        Ok(ObjectSettings { tags: source.tags.clone(), ..settings })
    }
}

/// The parameters of CopyObject.
#[derive(Debug)]
pub(crate) struct CopyObject {
    /// The object to copy.
    pub(crate) source: CopySource,
    key: Key,
    directive: Directive,
    tags: TagsFrom,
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
        version::refuse(request)?;
        let directive = match request.header("x-amz-metadata-directive") {
            None | Some("COPY") => Directive::Copy,
            Some("REPLACE") => Directive::Replace(headers::new_object(&request.headers)?),
            Some(other) => {
                let message = "Unknown metadata directive.";
                return Err(S3Error::argument("x-amz-metadata-directive", other, message));
            }
        };
        let tags = match request.header("x-amz-tagging-directive") {
            None | Some("COPY") => TagsFrom::Source,
            Some("REPLACE") => TagsFrom::Request,
            Some(other) => {
                let message = "Unknown tagging directive.";
                return Err(S3Error::argument("x-amz-tagging-directive", other, message));
            }
        };
        if request.headers.contains_key("x-amz-copy-source-range") {
            return Err(S3Error::header_not_served("x-amz-copy-source-range"));
        }
        let algorithm = request.header("x-amz-checksum-algorithm").map(|text| {
            let message = "Value for x-amz-checksum-algorithm header is invalid.";
            let algorithm = body::parse_algorithm(text);
            algorithm.ok_or_else(|| S3Error::with(Code::InvalidRequest, message))
        });
        let (source, key) = (CopySource::parse(request)?, request.key()?);
        let condition = conditions::of_write(&request.headers)?;
        let (algorithm, lock) = (algorithm.transpose()?, locks::asked(request)?);
        let class = headers::class(&request.headers)?;
        Ok(Self { source, key, directive, tags, algorithm, lock, class, condition })
    }

    /// Returns whether the copy takes its tags from the request.
    pub(crate) fn sets_tags(&self) -> bool {
        self.tags == TagsFrom::Request
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let onto_itself = call.access.is_onto_itself();
        let restores = self.source.version.is_some();
        // A storage class in the request counts as a change, because it asks for the object to be
        // rewritten.
        let changes_encryption = encryption::may_change(&call)?;
        let changes_nothing = !restores && self.class.is_none() && !changes_encryption;
        if onto_itself && changes_nothing && matches!(self.directive, Directive::Copy) {
            let message = "This copy request is illegal because it is trying to copy an object \
                           to itself without changing the object's metadata, storage class, \
                           website redirect location or encryption attributes.";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        let lock = self.lock;
        locks::check(&call, &NewObject { lock, ..NewObject::default() })?;
        call.access.check_condition(call.catalog(), &self.key, &self.condition, None).await?;
        let reader = self.source.open(&call).await?;
        if reader.head.size > BODY_BYTES_MAX {
            let message = "The specified copy source is larger than the maximum allowable size \
                           for a copy source: 5368709120";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        let settings = self.tags.settings(&call, &reader.head.settings)?;
        let encryption =
            encryption::of_copy(&call, &self.key, reader.head.encryption.as_deref()).await?;
        let announced = encryption::headers(encryption.as_deref(), &call.request);
        let own = call.clone();
        let source = reader.head.version.map(|version| version.to_string());
        let work = copying(call.clone(), reader.head.size, async move {
            // Decide whether the metadata can be replaced without copying the data. A sloppy bucket
            // never shares data: two writes that reference the same extent could both be superseded
            // and later reappear, so only one write may reference each extent.
            let class = self.class.unwrap_or(own.bucket()?.settings.class);
            let keeps_bytes = onto_itself
                && reader.head.class == class
                && self.algorithm.is_none()
                && encryption.is_none()
                && self.condition.is_always()
                // A source condition was checked against the opened object, which may have been
                // overwritten since.
                && !conditions::has_copy_source(&own.request.headers)
                && own.catalog().may_share_bytes(own.bucket()?);
            let replaced = match &self.directive {
                Directive::Replace(object) if keeps_bytes => {
                    let (permit, headers) = (own.access.source()?, object.headers.clone());
                    // Use the current tags, which may have changed since the source was opened.
                    let (tags, copier) = (self.tags, own.clone());
                    let change = move |standing: &ObjectSettings| tags.settings(&copier, standing);
                    permit.replace_headers(own.catalog(), &self.key, headers, change).await?
                }
                _ => None,
            };
            let receipt = match replaced {
                Some(receipt) => receipt,
                None => {
                    let object = match self.directive {
                        Directive::Copy => {
                            NewObject { headers: reader.head.headers.clone(), ..Default::default() }
                        }
                        Directive::Replace(object) => object,
                    };
                    let class = Some(class);
                    let object = NewObject { settings, lock, class, encryption, ..object };
                    let how = (self.algorithm, self.condition);
                    Box::pin(copy(&own, reader, self.key, object, how)).await?
                }
            };
            let made = version::made(&receipt.head).map(|id| (VERSION_HEADER, id));
            let source = source.map(|id| (SOURCE_VERSION_HEADER, id));
            let end = expiration(own.bucket()?, &receipt.head).map(|end| (EXPIRATION_HEADER, end));
            let encrypted = receipt.head.encryption.as_deref();
            let encrypted = encryption::headers(encrypted, &own.request);
            let headers = made.into_iter().chain(source).chain(end).chain(encrypted).collect();
            let (document, served) = render(&receipt);
            Ok(Done { document, served, headers })
        });
        slow::answer(&call, LateFailure::BrokenOff, announced, work).await
    }
}

async fn copy(
    call: &Call,
    reader: ObjectReader,
    key: Key,
    object: NewObject,
    (algorithm, condition): (Option<ChecksumAlgorithm>, WriteCondition),
) -> Result<PutReceipt, S3Error> {
    let mut body = CopyBody::new(&reader, 0..reader.head.size, compute(&reader.head, algorithm));
    Ok(call.catalog().put_object(call.bucket()?, key, object, condition, &mut body).await?)
}

/// Returns the checksums to compute for the copy: the requested algorithm, or otherwise those of
/// the source. The values must be recomputed, because the copy does not preserve part boundaries.
fn compute(head: &ObjectRecord, asked: Option<ChecksumAlgorithm>) -> Vec<ChecksumAlgorithm> {
    match asked {
        Some(algorithm) => vec![algorithm],
        None => head.checksums.iter().map(|sum| sum.algorithm).collect(),
    }
}

fn render(receipt: &PutReceipt) -> (Xml, ServiceLevel) {
    let mut xml = Xml::document("CopyObjectResult");
    xml.text("LastModified", &dates::iso_seconds(receipt.head.modified)).etag(&receipt.head.etag);
    reply::checksum_elements(&mut xml, &receipt.head.checksums);
    (xml, receipt.served)
}
