//! The request attributes that bucket policy conditions can test, and the source of each condition
//! key. A *document* is an XML or JSON request body, such as the key list of DeleteObjects.

use std::sync::Arc;

use http::header;

use crate::s3::dates;
use crate::s3::ops::lock_headers;
use crate::s3::request::Request;
use crate::s3::request::router::{self, Route};
use quorate_base::env::UnixMillis;
use quorate_catalog::{ObjectLock, VersionId};
use quorate_network::http::{Caller as Peer, tls_version_number};
use quorate_registry::OwnerId;
use quorate_registry::settings::Tags;
use quorate_registry::settings::lifecycle::DAY;
use quorate_registry::settings::policy::{
    AccountNumber, ConditionContext, ConditionKey, TLS_VERSION_KEY,
};

use super::caller::Caller;
use super::upload_creation::{POLICY_HEADERS, UploadCreation};

/// Maximum length of a header or parameter that is matched against policy patterns. Longer values
/// would be expensive, because every pattern is evaluated for every key. Browsers truncate the
/// `Referer` header to this length.
const COMPARED_BYTES_MAX: usize = 4 << 10;

/// The attributes of a request that are relevant to authorization.
#[derive(Clone)]
pub(crate) struct RequestAttributes {
    /// The parsed request line and headers.
    pub(crate) request: Arc<Request>,
    /// The client's address and transport security.
    pub(crate) peer: Option<Peer>,
    /// The arrival time of the request.
    pub(crate) now: UnixMillis,
    /// The copy source, as `bucket/key`.
    pub(crate) copy_source: Option<String>,
    /// The tags that the request sets, or `None` if they are in a body that has not been read yet.
    pub(crate) tags: Option<Tags>,
    /// The retention and legal hold that the request sets, or `None` if they are in a document that
    /// has not been read yet.
    pub(crate) lock: Option<ObjectLock>,
    /// The multipart upload on which the request acts, if any.
    pub(crate) upload: Option<UploadState>,
}

/// The state of the multipart upload on which a request acts.
#[derive(Clone)]
pub(crate) enum UploadState {
    /// The upload has not been read yet.
    Unread,
    /// The upload has been read. The value describes the request that created it.
    Found(Arc<UploadCreation>),
}

/// The information about the target object that is available to a policy evaluation.
#[derive(Clone, Copy, Debug)]
pub(super) enum ObjectView<'a> {
    /// The object has not been read yet.
    Unread,
    /// The keys are in the request document, which has not been read yet.
    NoKey,
    /// The action does not depend on the object.
    Irrelevant,
    /// No object has this key.
    Missing(&'a str),
    /// The object exists and has these tags.
    Tags(&'a Tags),
}

/// The source of the condition key values for one policy evaluation.
pub(super) struct ConditionKeyValues<'a> {
    pub(super) attributes: &'a RequestAttributes,
    pub(super) caller: &'a Caller,
    /// The owner ID of the bucket.
    pub(super) bucket_owner: &'a str,
    /// The account that wrote the policy.
    pub(super) author: &'a OwnerId,
    pub(super) object_view: ObjectView<'a>,
    /// The requested object version.
    pub(super) version: Option<VersionId>,
    /// The ETag that an entry of the request document requires.
    pub(super) etag: Option<&'a str>,
    /// The multipart upload, if any. The attributes of the new object then come from the upload's
    /// creation instead of the current request.
    pub(super) upload: Option<&'a UploadState>,
}

impl ConditionKeyValues<'_> {
    /// Returns whether the request uses a foreign ID that responses do not show, so that the ID in
    /// policies is unknown.
    fn has_hashed_version(&self) -> bool {
        self.version.is_some_and(|id| id.is_unresolved() && !id.is_uuid())
    }

    /// Returns the client's address, or `None` if a proxy hides it.
    fn source_ip(&self) -> Option<Vec<String>> {
        match self.attributes.peer {
            Some(peer) => Some(vec![peer.source_ip()?.to_string()]),
            None => Some(Vec::new()),
        }
    }

    /// Returns the TLS version, or `None` if a proxy terminated TLS and did not report it.
    fn tls_version(&self) -> Option<Vec<String>> {
        match self.attributes.request.tls_version {
            None if self.attributes.peer.is_some_and(|it| it.encrypted || it.is_relayed) => None,
            version => known_values(version.and_then(tls_version_number)),
        }
    }

    /// Returns the tags that MinIO compares with every condition on tags. They are those of the object
    /// in some operations, and those of the request in all others.
    fn minio_tags(&self) -> Option<Tags> {
        let uses_object = matches!(
            router::route(&self.attributes.request),
            Route::GetObject
                | Route::HeadObject
                | Route::GetObjectTagging
                | Route::DeleteObjectTagging
        );
        match self.object_view {
            ObjectView::Unread if uses_object => None,
            ObjectView::Tags(tags) if uses_object => Some(tags.clone()),
            _ => self.attributes.tags.clone(),
        }
    }

    /// Returns the tags of the new object, or `None` if they are not known yet.
    fn new_tags(&self) -> Option<&Tags> {
        match self.upload {
            None => self.attributes.tags.as_ref(),
            Some(UploadState::Unread) => None,
            Some(UploadState::Found(creation)) => Some(&creation.tags),
        }
    }

    /// Returns the values of an Object Lock condition key, or `None` if the lock is not known yet.
    fn lock_values(&self, condition_key: &ConditionKey) -> Option<Vec<String>> {
        let (ObjectLock { retention, hold }, now) = match self.upload {
            None => (self.attributes.lock?, self.attributes.now),
            Some(UploadState::Unread) => return None,
            Some(UploadState::Found(creation)) => (creation.lock, creation.time),
        };
        let days_until = |until: UnixMillis| {
            u128::from(until.0.saturating_sub(now.0)).div_ceil(DAY.as_millis()).to_string()
        };
        let value = match condition_key {
            ConditionKey::LockMode => {
                retention.map(|it| lock_headers::mode_name(it.mode).to_owned())
            }
            ConditionKey::LockRetainUntil => retention.map(|it| dates::iso(it.until)),
            ConditionKey::LockRemainingDays => retention.map(|it| days_until(it.until)),
            ConditionKey::LockLegalHold => {
                hold.map(|hold| lock_headers::hold_name(hold).to_owned())
            }
            _ => None,
        };
        Some(value.into_iter().collect())
    }

    /// Returns the values of a header, or `None` if they are not known.
    fn header_values(&self, name: &str) -> Option<Vec<String>> {
        let request = &self.attributes.request;
        match (name, self.upload.filter(|_| POLICY_HEADERS.contains(&name))) {
            (_, Some(UploadState::Unread)) => None,
            (_, Some(UploadState::Found(creation))) => client_values(creation.header(name)),
            // Only `If-None-Match: *` prevents all overwrites. A write that names one ETag in this
            // header can still replace an object with any other ETag.
            ("if-none-match", None) if !is_read(request) => {
                known_values(request.header(name).filter(|tags| tags.trim() == "*"))
            }
            // In DeleteObjects, each key has its own ETag condition.
            ("if-match", None) if router::route(request) == Route::DeleteObjects => {
                match self.object_view {
                    ObjectView::NoKey => None,
                    _ => client_values(self.etag),
                }
            }
            (_, None) => client_values(request.header(name)),
        }
    }
}

/// Returns the values of a known condition key: one value for `Some`, and an empty list for `None`.
fn known_values(text: Option<&str>) -> Option<Vec<String>> {
    Some(text.map(str::to_owned).into_iter().collect())
}

/// Works like [`known_values`] for a client-supplied value. An oversized value counts as unknown,
/// so it cannot grant access.
fn client_values(text: Option<&str>) -> Option<Vec<String>> {
    match text {
        Some(text) if text.len() > COMPARED_BYTES_MAX => None,
        text => known_values(text),
    }
}

/// Returns the owner ID and the account number of an account.
fn account_names(owner: &str) -> Vec<String> {
    vec![owner.to_owned(), AccountNumber::of(owner).to_string()]
}

impl ConditionContext for ConditionKeyValues<'_> {
    fn values(&self, condition_key: &ConditionKey) -> Option<Vec<String>> {
        let RequestAttributes { request, peer, now, copy_source, .. } = self.attributes;
        let one = |text: String| Some(vec![text]);
        let principal = self.caller.principal();
        match condition_key {
            ConditionKey::CurrentTime => one(dates::iso(*now)),
            ConditionKey::EpochTime => one(dates::seconds(*now).to_string()),
            ConditionKey::SourceIp => self.source_ip(),
            ConditionKey::SecureTransport => {
                one(peer.unwrap_or_default().secure_transport()?.to_string())
            }
            ConditionKey::Named(name) if name == TLS_VERSION_KEY => self.tls_version(),
            ConditionKey::Named(_)
                if principal.is_some_and(|it| it.has_unknown_value(condition_key)) =>
            {
                None
            }
            ConditionKey::PrincipalType if principal.is_none() => one("Anonymous".to_owned()),
            ConditionKey::UserName
            | ConditionKey::UserId
            | ConditionKey::PrincipalAccount
            | ConditionKey::PrincipalArn
            | ConditionKey::PrincipalType
            | ConditionKey::Named(_) => Some(match principal {
                Some(it) if self.author == it.account() => it.condition_values(condition_key),
                Some(it) => it.foreign_condition_values(condition_key),
                None => Vec::new(),
            }),
            ConditionKey::IsAwsService => one("false".to_owned()),
            ConditionKey::ResourceAccount => Some(account_names(self.bucket_owner)),
            ConditionKey::AuthType => known_values(principal.map(|_| auth_type(request))),
            ConditionKey::SignatureVersion => {
                known_values(principal.map(|_| signature_version(request)))
            }
            ConditionKey::SignatureAge => {
                let age = principal.and_then(|_| signature_age(request, *now));
                Some(age.map(|age| age.to_string()).into_iter().collect())
            }
            ConditionKey::CopySource => known_values(copy_source.as_deref()),
            ConditionKey::Version => match self.object_view {
                ObjectView::NoKey => None,
                _ if self.has_hashed_version() => None,
                _ => Some(self.version.map(|id| id.shown()).into_iter().collect()),
            },
            ConditionKey::CreatesObject => {
                known_values(creates_object(request).map(|it| if it { "true" } else { "false" }))
            }
            ConditionKey::Header(name) => self.header_values(name),
            ConditionKey::Parameter(name) => match self.object_view {
                // A caller may learn that a key is missing only if it could list that key.
                ObjectView::Missing(key) if *name == "prefix" => one(key.to_owned()),
                _ => client_values(request.query.get(name)),
            },
            ConditionKey::ExistingObjectTag(key) => match self.object_view {
                ObjectView::Unread => None,
                ObjectView::Missing(_) | ObjectView::Irrelevant | ObjectView::NoKey => {
                    Some(Vec::new())
                }
                ObjectView::Tags(tags) => known_values(tags.get(key)),
            },
            ConditionKey::RequestObjectTag(key) => {
                self.new_tags().and_then(|tags| known_values(tags.get(key)))
            }
            ConditionKey::RequestObjectTagKeys => {
                self.new_tags().map(|tags| tags.iter().map(|(key, _)| key.to_owned()).collect())
            }
            ConditionKey::LockMode
            | ConditionKey::LockRetainUntil
            | ConditionKey::LockRemainingDays
            | ConditionKey::LockLegalHold => self.lock_values(condition_key),
        }
    }

    /// MinIO reads most keys from the headers and the query of the current request only.
    fn minio_values(&self, condition_key: &ConditionKey) -> Option<Vec<String>> {
        let request = &self.attributes.request;
        let source = || request.header("x-amz-copy-source");
        match condition_key {
            ConditionKey::ExistingObjectTag(key) | ConditionKey::RequestObjectTag(key) => {
                known_values(self.minio_tags()?.get(key))
            }
            ConditionKey::RequestObjectTagKeys => {
                Some(self.minio_tags()?.iter().map(|(key, _)| key.to_owned()).collect())
            }
            ConditionKey::Version if !self.has_hashed_version() => {
                let of_source =
                    source().and_then(|it| it.split_once("?versionId=")).map(|(_, id)| id);
                client_values(request.query.get("versionId").or(of_source))
            }
            ConditionKey::CopySource => client_values(source()),
            ConditionKey::LockLegalHold => client_values(request.header(lock_headers::HOLD_HEADER)),
            ConditionKey::LockRemainingDays
                if router::route(request) != Route::PutObjectRetention =>
            {
                Some(Vec::new())
            }
            ConditionKey::SignatureAge if !request.query.has("X-Amz-Date") => Some(Vec::new()),
            _ => ConditionKeyValues { upload: None, ..*self }.values(condition_key),
        }
    }
}

fn is_read(request: &Request) -> bool {
    matches!(request.method.as_str(), "GET" | "HEAD")
}

/// Returns whether a write creates an object, or `None` if the operation does not write object
/// data.
fn creates_object(request: &Request) -> Option<bool> {
    match router::route(request) {
        Route::PutObject | Route::CopyObject | Route::CompleteMultipartUpload => Some(true),
        Route::CreateMultipartUpload | Route::UploadPart | Route::UploadPartCopy => Some(false),
        _ => None,
    }
}

fn auth_type(request: &Request) -> &'static str {
    match () {
        () if request.form.is_some() => "POST",
        () if request.headers.contains_key(header::AUTHORIZATION) => "REST-HEADER",
        () => "REST-QUERY-STRING",
    }
}

fn signature_version(request: &Request) -> &'static str {
    let is_version_2 = match &request.form {
        Some(form) => form.is_version_2,
        None => request.query.has("Signature") || request.header_v2_path.is_some(),
    };
    if is_version_2 { "AWS" } else { "AWS4-HMAC-SHA256" }
}

fn signature_age(request: &Request, now: UnixMillis) -> Option<i64> {
    let date = match &request.form {
        Some(form) => form.date.as_deref(),
        None if request.headers.contains_key("authorization") => {
            request.header("x-amz-date").or_else(|| request.header("date"))
        }
        None => request.query.get("X-Amz-Date").or_else(|| request.header("x-amz-date")),
    }?;
    let seconds =
        dates::parse_basic(date).or_else(|| dates::parse_http(&date.replace("UTC", "GMT")))?;
    i64::try_from(now.0).ok()?.checked_sub(seconds.checked_mul(1000)?)
}
