//! The authorizer, which makes every access decision for buckets and objects.
//!
//! [`AccessContext`] evaluates the rules, and this module decides when each rule can be evaluated.
//!
//! # Invariants
//! 1. Operations obtain buckets and objects only from an [`Access`], and only [`authorize`] creates
//!    one.
//! 2. A decision that depends on an object uses the same object record that is then served or
//!    modified, never a record from an earlier read.
//! 3. A request on a multipart upload obtains its bucket only after [`Access::with_upload`] has
//!    evaluated it against the request that created the upload.

use std::borrow::Cow;
use std::sync::Arc;

use crate::s3::error::{Code, S3Error};
use crate::s3::features::acl;
use crate::s3::features::tagging;
use crate::s3::operation::Operation;
use crate::s3::ops::lock_headers::{self, HOLD_HEADER, RETENTION_HEADERS};
use crate::s3::ops::version;
use crate::s3::request::headers::LEVEL_HEADER;
use quorate_access::audit;
use quorate_catalog::{ObjectLock, ObjectSettings, VersionId};
use quorate_cluster::tables::Level;
use quorate_registry::settings::policy::AccountNumber;
use quorate_registry::settings::{Acl, Tags};
use quorate_registry::{BucketRecord, OwnerId, Registry};

use super::account_actions::{self, AccountPermit};
use super::attributes::{RequestAttributes, UploadState};
use super::caller::Caller;
use super::context::{AccessContext, ObjectState};
use super::permission::{Action, Requirement, requirement};
use super::upload_creation::UploadCreation;
use quorate_network::headers::HeaderLookup as _;

/// The `Via` header of the requests that the website endpoint makes. A client that sends it learns
/// only what the website would tell it.
pub(crate) const WEBSITE_VIA: &str = "1.1 quorate-website";

/// The further checks that a permit requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingCheck {
    /// No further check is needed.
    Done,
    /// The object must be checked after it has been read.
    ByObject,
    /// Each key in the request document must be checked.
    ByKey,
    /// The request must be checked against the creation of its multipart upload.
    ByUpload,
}

impl AccessContext {
    /// Rejects a request that would be denied for every object and key.
    fn check_early(&self, action: Action, pending: PendingCheck) -> Result<(), S3Error> {
        // An entry of the document may specify a version, which requires a different action.
        let of_version = pending == PendingCheck::ByKey
            && self.allows(action.for_version(), ObjectState::Unread);
        if of_version { Ok(()) } else { self.check(action, ObjectState::Unread) }
    }
}

/// Permission for a caller to perform one action in a bucket, possibly subject to further checks.
#[derive(Clone)]
pub(crate) struct Permit {
    context: Arc<AccessContext>,
    action: Action,
    pending: PendingCheck,
}

impl Permit {
    /// Returns the requested object version, or `None` for the current version.
    pub(crate) fn version(&self) -> Option<VersionId> {
        self.context.version
    }

    /// Returns the bucket if no further check is needed.
    ///
    /// # Errors
    /// Returns `AccessDenied` if a check of the object, key or upload is still required.
    fn bucket(&self) -> Result<&Arc<BucketRecord>, S3Error> {
        match self.pending {
            PendingCheck::Done => Ok(&self.context.bucket),
            PendingCheck::ByObject | PendingCheck::ByKey | PendingCheck::ByUpload => {
                Err(Code::AccessDenied.into())
            }
        }
    }

    /// Returns the bucket for looking up the object. The object must pass [`Permit::check_object`]
    /// before any information about it is returned to the caller.
    pub(crate) fn bucket_for_lookup(&self) -> &Arc<BucketRecord> {
        &self.context.bucket
    }

    /// Returns whether the caller may learn the ETag, size and date of any object, in which case no
    /// lookup is needed. The bucket owner sees these values in listings, regardless of who owns the
    /// object.
    pub(crate) fn allows_any_object(&self) -> bool {
        self.context.allows(self.action, ObjectState::Any)
    }

    /// Returns whether the caller may perform `action` on every object whose key starts with
    /// `prefix`, whatever its tags.
    pub(crate) fn allows_prefix(&self, action: Action, prefix: &str) -> bool {
        self.context.for_key(prefix, None).allows(action, ObjectState::AnyWithPrefix)
    }

    /// Checks the permit's action against the settings of the object that was read.
    ///
    /// # Errors
    /// Returns `AccessDenied` if the action is not allowed.
    pub(crate) fn check_object(&self, found: &ObjectSettings) -> Result<(), S3Error> {
        self.check_action(self.action, found)
    }

    /// Checks an additional action against the same object.
    ///
    /// # Errors
    /// Returns `AccessDenied` if the action is not allowed.
    pub(crate) fn check_action(
        &self,
        action: Action,
        found: &ObjectSettings,
    ) -> Result<(), S3Error> {
        let action = if self.context.version.is_some() { action.for_version() } else { action };
        self.context.check(action, ObjectState::Found(found))
    }

    /// Returns whether a policy denies an additional action on the same key. In MinIO's dialect, the
    /// lack of an allow counts too.
    pub(crate) fn is_denied(&self, action: Action) -> bool {
        let untagged = ObjectSettings::default();
        let object = ObjectState::Found(&untagged);
        self.context.is_denied(action, object) || self.context.lacks_minio_allow(action, object)
    }

    /// Returns whether a policy denies `action` on every key, as [`Permit::is_denied`] defines it. Only
    /// a resource that covers all keys matches the empty one.
    pub(crate) fn is_always_denied(&self, action: Action) -> bool {
        let (context, untagged) = (self.context.for_key("", None), ObjectSettings::default());
        let object = ObjectState::Found(&untagged);
        context.is_denied(action, object) || context.lacks_minio_allow(action, object)
    }

    /// Returns whether the caller may perform `action` on the bucket itself.
    pub(crate) fn allows_on_bucket(&self, action: Action) -> bool {
        AccessContext { key: None, ..(*self.context).clone() }.allows(action, ObjectState::Absent)
    }

    /// Returns the effective owner of the object.
    pub(crate) fn owner_of<'a>(&'a self, found: &'a ObjectSettings) -> Cow<'a, OwnerId> {
        self.context.bucket.object_owner(found.owner.as_ref())
    }

    /// Checks that the caller may give an existing object of `owner` this ACL. Having written the
    /// object does not entitle another account to share it.
    ///
    /// # Errors
    /// Returns `AccessDenied` if sharing is not allowed.
    pub(crate) fn check_acl(&self, owner: &OwnerId, acl: Option<&Acl>) -> Result<(), S3Error> {
        match *owner != self.context.bucket.owner && self.context.caller.writer() == *owner {
            true => self.context.check_sharing(owner, acl),
            false => Ok(()),
        }
    }

    /// Checks that the caller may give the bucket this ACL.
    ///
    /// # Errors
    /// Returns `AccessDenied` if sharing is not allowed.
    pub(crate) fn check_bucket_acl(&self, acl: Option<&Acl>) -> Result<(), S3Error> {
        self.context.check_bucket_sharing(acl)
    }

    /// Returns the error for a missing object: `NoSuchKey` if the caller may list the bucket, and
    /// `AccessDenied` otherwise.
    pub(crate) fn missing_object_error(&self) -> S3Error {
        let denied = self.context.is_denied(self.action, ObjectState::Absent);
        // A website also reports a missing page to a visitor who could have read that page.
        let is_public_page = self.context.bucket.settings.website.is_some()
            && self.context.caller.owner().is_none()
            && self.action == Action::GetObject
            && self.context.attributes.request.header("via") == Some(WEBSITE_VIA)
            && self.context.allows(self.action, ObjectState::Absent);
        match !denied && (is_public_page || self.context.reveals_absence(self.action)) {
            true => Code::NoSuchKey.into(),
            false if denied => self.context.denial(self.action, ObjectState::Absent),
            false => {
                audit::explain(|| {
                    "the key does not exist, and the caller may not learn that without s3:ListBucket".to_owned()
                });
                self.context.caller.denial()
            }
        }
    }

    /// Checks that the caller may set `tags` on the object that it is writing.
    ///
    /// # Errors
    /// Returns `AccessDenied` if tagging is not allowed.
    pub(crate) fn check_new_tags(&self, tags: &Tags) -> Result<(), S3Error> {
        self.with_tags(tags.clone()).context.check(Action::TagNewObject, ObjectState::Unread)
    }

    /// Returns a copy of this permit that includes the tags from the request document.
    pub(crate) fn with_tags(&self, tags: Tags) -> Self {
        let mut context = (*self.context).clone();
        context.attributes.tags = Some(tags);
        Self { context: Arc::new(context), ..self.clone() }
    }
}

/// The resources that a request is authorized to access. Only [`authorize`] creates one, and
/// operations have no other source of buckets.
#[derive(Clone, Default)]
pub(crate) struct Access {
    target: Option<Permit>,
    source: Option<Permit>,
    /// The checks that remain for an operation on the account.
    account: Option<Arc<AccountPermit>>,
    /// The owner, ACL and tags for an object that the request writes.
    pub(crate) new_object: ObjectSettings,
}

impl Access {
    /// Returns the target bucket of the request.
    ///
    /// # Errors
    /// Returns `AccessDenied` if no bucket was authorized or a further check is still required.
    pub(crate) fn bucket(&self) -> Result<&Arc<BucketRecord>, S3Error> {
        self.target()?.bucket()
    }

    /// Completes the authorization of a request on a multipart upload, after the upload has been
    /// read.
    ///
    /// # Errors
    /// Returns `AccessDenied` if the action is not allowed.
    pub(crate) fn with_upload(&self, creation: UploadCreation) -> Result<Self, S3Error> {
        let Permit { context, action, .. } = self.target()?;
        let mut context = AccessContext::clone(context);
        context.attributes.upload = Some(UploadState::Found(Arc::new(creation)));
        context.check(*action, ObjectState::Unread)?;
        let target =
            Permit { context: Arc::new(context), action: *action, pending: PendingCheck::Done };
        Ok(Self { target: Some(target), ..self.clone() })
    }

    /// Adds the Object Lock settings from the request document, so that policy conditions can test
    /// them.
    pub(crate) fn with_lock(mut self, lock: ObjectLock) -> Self {
        if let Some(permit) = &mut self.target {
            Arc::make_mut(&mut permit.context).attributes.lock = Some(lock);
        }
        self
    }

    /// Checks the request's action on one key or version and returns the bucket. `etag` is the ETag
    /// condition for that key, if any.
    ///
    /// # Errors
    /// Returns `AccessDenied` if the action is not allowed.
    pub(crate) fn bucket_for(
        &self,
        key: &str,
        version: Option<VersionId>,
        etag: Option<&str>,
    ) -> Result<&Arc<BucketRecord>, S3Error> {
        let permit = self.target()?;
        let action = if version.is_some() { permit.action.for_version() } else { permit.action };
        let etag = etag.map(str::to_owned);
        let context = AccessContext { etag, ..permit.context.for_key(key, version) };
        context.check(action, ObjectState::Unread).map(|()| &permit.context.bucket)
    }

    /// Returns a permit to read a key or version, for a request that was authorized for a different
    /// action.
    ///
    /// # Errors
    /// Returns `AccessDenied` if no object could allow the read.
    pub(crate) fn read_permit(
        &self,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<Permit, S3Error> {
        let context = Arc::new(self.target()?.context.for_key(key, version));
        let (read, pending) = (Action::GetObject, PendingCheck::ByObject);
        let action = if version.is_some() { read.for_version() } else { read };
        context.check(action, ObjectState::Unread)?;
        Ok(Permit { context, action, pending })
    }

    /// Returns whether the caller may bypass governance-mode retention.
    pub(crate) fn may_bypass(&self, key: &str, version: Option<VersionId>) -> bool {
        self.target.as_ref().is_some_and(|permit| {
            let context = permit.context.for_key(key, version);
            context.allows(Action::BypassGovernanceRetention, ObjectState::Unread)
        })
    }

    /// Returns whether ListBuckets may show this bucket of the caller's account.
    pub(crate) fn shows_bucket(&self, bucket: &BucketRecord) -> bool {
        self.account.as_ref().is_none_or(|permit| permit.shows(bucket))
    }

    /// Completes the authorization of CreateBucket with the contents of its document.
    ///
    /// # Errors
    /// Returns `AccessDenied` if a condition on the location or the tags rules the bucket out.
    pub(crate) fn check_new_bucket(
        &self,
        location: Option<&str>,
        tags: &Tags,
    ) -> Result<(), S3Error> {
        self.account.as_ref().map_or(Ok(()), |permit| permit.check_new_bucket(location, tags))
    }

    /// Returns the permit for the target bucket.
    ///
    /// # Errors
    /// Returns `AccessDenied` if no bucket was authorized.
    pub(crate) fn target(&self) -> Result<&Permit, S3Error> {
        self.target.as_ref().ok_or_else(|| Code::AccessDenied.into())
    }

    /// Returns the permit to read the source of a copy.
    ///
    /// # Errors
    /// Returns `AccessDenied` if the request has no copy source.
    pub(crate) fn source(&self) -> Result<&Permit, S3Error> {
        self.source.as_ref().ok_or_else(|| Code::AccessDenied.into())
    }

    /// Returns the consistency level at which the request is served.
    pub(crate) fn level(&self) -> Option<Level> {
        self.target.as_ref().map(|permit| permit.context.bucket.level)
    }

    /// Returns whether a copy has the same bucket and key as its source.
    pub(crate) fn is_self_copy(&self) -> bool {
        let location = |permit: &Permit| (permit.context.bucket.id, permit.context.key.clone());
        self.source.as_ref().map(location) == self.target.as_ref().map(location)
    }
}

/// Authorizes `operation`, including its copy source. If the decision depends on an object or on
/// the request document, the request is rejected here only when no object or document could allow
/// it.
///
/// # Errors
/// Returns `NoSuchBucket` or `AccessDenied`, or a validation error for the ACL or tags of a new
/// object.
pub(crate) fn authorize(
    registry: &Registry,
    caller: &Caller,
    operation: &Operation,
    mut attributes: RequestAttributes,
) -> Result<Access, S3Error> {
    let request = Arc::clone(&attributes.request);
    attributes.tags = match operation {
        Operation::PutObjectTagging(_) => None,
        _ if operation.sets_tags() => Some(tagging::from_header(&request.headers)?),
        _ => Some(Tags::default()),
    };
    attributes.lock = match operation {
        Operation::PutObjectRetention(_) | Operation::PutObjectLegalHold(_) => None,
        _ if operation.writes_object() => Some(lock_headers::from_headers(&request)?),
        _ => Some(ObjectLock::default()),
    };
    attributes.upload = operation.targets_upload().then_some(UploadState::Unread);
    let (action, pending) = match requirement(operation) {
        Requirement::Signature if caller.owner().is_none() => {
            return Err(S3Error::denied("the request is not signed"));
        }
        Requirement::Nothing | Requirement::Signature => {
            let account =
                account_actions::check(|| registry.buckets(), caller, operation, attributes)?;
            return Ok(Access { account, ..Access::default() });
        }
        Requirement::Permission(action) if action.needs_object() => {
            (action, PendingCheck::ByObject)
        }
        Requirement::Permission(action) if operation.targets_upload() => {
            (action, PendingCheck::ByUpload)
        }
        Requirement::Permission(action) => (action, PendingCheck::Done),
        Requirement::PermissionOnKeys(action) => (action, PendingCheck::ByKey),
    };
    let version = match pending {
        // Each entry of the document specifies its own version.
        PendingCheck::ByKey => None,
        PendingCheck::Done | PendingCheck::ByObject | PendingCheck::ByUpload => {
            version::requested(&request)?
        }
    };
    let action = if version.is_some() { action.for_version() } else { action };
    let requested = operation.requested_level(&request)?;
    let find = |name: &str, expected: &str| {
        let bucket = expected_bucket(registry, name, request.header(expected))?;
        at_level(bucket, requested)
    };
    let mut access = Access::default();
    let bucket = find(request.bucket()?, "x-amz-expected-bucket-owner")?;
    let key = request.key.clone();
    let context =
        AccessContext { bucket, caller: caller.clone(), key, version, etag: None, attributes };
    context.check_early(action, pending)?;
    if operation.writes_object() {
        access.new_object = new_object(registry, &context)?;
    }
    if let Some(source) = operation.copy_source() {
        let bucket = find(&source.bucket, "x-amz-source-expected-bucket-owner")?;
        let key = Some(source.key.as_str().to_owned());
        let version = source.version;
        let context = AccessContext { bucket, key, version, ..context.clone() };
        let (read, pending) = (Action::GetObject, PendingCheck::ByObject);
        let action = if version.is_some() { read.for_version() } else { read };
        context.check(action, ObjectState::Unread)?;
        access.source = Some(Permit { context: Arc::new(context), action, pending });
    }
    access.target = Some(Permit { context: Arc::new(context), action, pending });
    Ok(access)
}

/// Authorizes and returns the owner, ACL and tags of the object that the request writes.
fn new_object(registry: &Registry, context: &AccessContext) -> Result<ObjectSettings, S3Error> {
    let headers = &context.attributes.request.headers;
    let tags = context.attributes.tags.clone().unwrap_or_default();
    if !tags.is_empty() {
        context.check(Action::TagNewObject, ObjectState::Unread)?;
    }
    // Write permission alone must not allow locking, because a lock can make an object permanently
    // undeletable.
    for (action, names) in
        [(Action::RetainNewObject, &RETENTION_HEADERS[..]), (Action::HoldNewObject, &[HOLD_HEADER])]
    {
        if names.iter().any(|name| headers.has(name)) {
            context.check(action, ObjectState::Unread)?;
        }
    }
    context.check_new_acl()?;
    let bucket = &context.bucket;
    // A caller that writes through an operator grant writes on behalf of the bucket owner.
    let for_owner = context.acts_for_owner(Action::PutObject);
    let writer = if for_owner { bucket.owner.clone() } else { context.caller.writer() };
    let (owner, acl) = acl::new_object_owner_and_acl(
        &acl::RequestedAcl::from_headers(headers)?,
        bucket,
        writer,
        registry,
    )?;
    context.check_sharing(&owner, acl.as_ref())?;
    let (owner, acl) =
        (bucket.owner_to_store(&owner), acl.map(|it| bucket.acl_to_store(&owner, it)));
    Ok(ObjectSettings { owner, acl, tags, written: None })
}

/// Returns the bucket record with the consistency level that the request specifies, if any.
fn at_level(
    bucket: Arc<BucketRecord>,
    requested: Option<Level>,
) -> Result<Arc<BucketRecord>, S3Error> {
    let Some(level) = requested else { return Ok(bucket) };
    bucket
        .at_level(requested)
        .map(Arc::new)
        .map_err(|error| S3Error::argument(LEVEL_HEADER, &level.to_string(), error.to_string()))
}

fn expected_bucket(
    registry: &Registry,
    name: &str,
    expected: Option<&str>,
) -> Result<Arc<BucketRecord>, S3Error> {
    let bucket = registry
        .bucket(name)
        .ok_or_else(|| S3Error::new(Code::NoSuchBucket).detail("BucketName", name))?;
    let is_owner =
        |id: &str| id == bucket.owner.0 || id == AccountNumber::of(&bucket.owner.0).to_string();
    match expected.is_none_or(is_owner) {
        true => Ok(bucket),
        false => Err(S3Error::denied("the bucket does not have the expected owner")),
    }
}

#[cfg(test)]
#[path = "authorize_tests.rs"]
mod tests;
