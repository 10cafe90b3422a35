//! The authorizer, which makes every access decision for buckets and objects.
//!
//! # Evaluation order
//! 1. A deny in the bucket policy applies to every caller, including the bucket owner. The
//!    exception is the policy itself: the owner can always manage it, and no policy can allow
//!    another caller to do so.
//! 2. An allow in the bucket policy grants access, with two exceptions. The policy may be public
//!    while public policies are restricted. Or the object may belong to another account, in which
//!    case the bucket owner cannot grant access that it lacks itself.
//! 3. Owners have access to their own resources. The bucket owner may act on the bucket, its keys
//!    and their tags, and an object owner may act on the object. An account that the operator
//!    granted some of the bucket owner's rights has those rights.
//! 4. ACLs grant the permissions that they list, unless ACLs are disabled.
//! 5. Everything else is denied.
//!
//! # Invariants
//! 1. Operations obtain buckets and objects only from an [`Access`], and only [`authorize`] creates
//!    one.
//! 2. A decision that depends on an object uses the same object record that is then served or
//!    modified, never a record from an earlier read.
//! 3. A request on a multipart upload obtains its bucket only after [`Access::with_upload`] has
//!    evaluated it against the request that created the upload.

use std::sync::Arc;

use crate::catalog::{ObjectLock, ObjectSettings, VersionId};
use crate::registry::settings::policy::{EvaluationStage, PolicyDecision, PolicyRequest};
use crate::registry::settings::{GroupGrants, Tags};
use crate::registry::{BucketRecord, OwnerId, Registry};
use crate::replication::Level;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::acl;
use crate::s3::features::tagging;
use crate::s3::operation::Operation;
use crate::s3::ops::locks::{self, HOLD_HEADER, RETENTION_HEADERS};
use crate::s3::ops::version;
use crate::s3::request::headers::LEVEL_HEADER;

use super::caller::Caller;
use super::circumstances::{Circumstances, Known, NamedUpload, Seen};
use super::permission::{Action, ActionTarget, GrantingAcl, Need, needed};
use super::upload_creation::UploadCreation;

/// The state of the object to which an access check applies.
#[derive(Clone, Copy, Debug)]
enum Object<'a> {
    /// The object has not been read yet. An action is allowed if some object could allow it.
    Unread,
    /// The object does not exist.
    Absent,
    /// The object exists and has these settings.
    Found(&'a ObjectSettings),
    /// Any possible object. An action is denied if some object could deny it. The bucket owner
    /// counts as the owner of every object here, so this state also covers the information that
    /// listings reveal.
    Any,
}

/// The inputs of an access decision for one caller and one bucket.
#[derive(Clone)]
struct Case {
    bucket: Arc<BucketRecord>,
    caller: Caller,
    key: Option<String>,
    /// The version specified by the request, by its copy source, or by an entry of its document.
    version: Option<VersionId>,
    /// The ETag that an entry of the request document requires the object to have.
    etag: Option<String>,
    circumstances: Circumstances,
}

impl Case {
    /// Returns a copy of this context for another key and version.
    fn of_key(&self, key: &str, version: Option<VersionId>) -> Self {
        Self { key: Some(key.to_owned()), version, ..self.clone() }
    }

    /// Returns whether the caller acts for the bucket owner, either as the owner or through an
    /// operator grant.
    fn is_for_owner(&self, action: Action) -> bool {
        self.caller.owner().is_some_and(|who| self.bucket.lets(who, action.right()))
    }

    fn allows(&self, action: Action, object: Object<'_>) -> bool {
        let settings = &self.bucket.settings;
        let for_owner = self.is_for_owner(action);
        if action.mends_policy() {
            return for_owner;
        }
        let policy = settings.policy.as_ref();
        match self.opinion(action, object) {
            PolicyDecision::Denied => return false,
            PolicyDecision::Allowed => {
                let restricted = settings.blocked().restrict_public_buckets
                    && policy.is_some_and(|policy| policy.is_public());
                // If object ownership was never configured, follow the AWS default, under which the
                // bucket owner owns every object.
                let chosen = self.bucket.settings.ownership.is_some();
                let anothers = chosen
                    && action.target() == ActionTarget::OwnObject
                    && self.may_be_anothers(object);
                if (for_owner || !restricted) && !anothers {
                    return true;
                }
            }
            PolicyDecision::Silent => {}
        }
        let owns = match action.target() {
            ActionTarget::Bucket | ActionTarget::Key | ActionTarget::Object => for_owner,
            ActionTarget::OwnObject => self.owns(action, object),
        };
        owns || self.is_listed(action, object)
            || action.implied_by().is_some_and(|other| self.allows(other, object))
    }

    fn opinion(&self, action: Action, object: Object<'_>) -> PolicyDecision {
        let Some(policy) = &self.bucket.settings.policy else { return PolicyDecision::Silent };
        let key = self.key.as_deref();
        let (seen, stage) = match object {
            Object::Unread if action.needs_object() => (Seen::Nothing, EvaluationStage::Early),
            // The keys are in the request document, which has not been read yet.
            Object::Unread if key.is_none() && action.target() != ActionTarget::Bucket => {
                (Seen::NoKey, EvaluationStage::Early)
            }
            Object::Unread => (Seen::Irrelevant, EvaluationStage::Final),
            Object::Absent => (Seen::Absence(key.unwrap_or_default()), EvaluationStage::Final),
            Object::Found(settings) => (Seen::Tags(&settings.tags), EvaluationStage::Final),
            Object::Any => (Seen::Nothing, EvaluationStage::Final),
        };
        let upload = self.circumstances.upload.as_ref().filter(|_| action == Action::PutObject);
        let stage = if matches!(upload, Some(NamedUpload::Unread)) {
            EvaluationStage::Early
        } else {
            stage
        };
        let name = self.bucket.name.as_str();
        let resource = match action.target() {
            ActionTarget::Bucket => Some(name.to_owned()),
            ActionTarget::Key | ActionTarget::Object | ActionTarget::OwnObject => {
                key.map(|key| format!("{name}/{key}"))
            }
        };
        let facts = Known {
            circumstances: &self.circumstances,
            caller: &self.caller,
            bucket_owner: &self.bucket.owner.0,
            seen,
            version: self.version,
            etag: self.etag.as_deref(),
            upload,
        };
        policy.opinion(&PolicyRequest {
            who: self.caller.who(),
            action: action.name(),
            resource: resource.as_deref(),
            facts: &facts,
            stage,
        })
    }

    /// Returns the owner of the object if ACLs are enabled and the object does not belong to the
    /// bucket owner.
    fn other_owner<'a>(&self, object: Object<'a>) -> Option<&'a OwnerId> {
        let Object::Found(settings) = object else { return None };
        let heeded = self.bucket.settings.heeds_acls();
        settings.owner.as_ref().filter(|owner| heeded && **owner != self.bucket.owner)
    }

    fn may_be_anothers(&self, object: Object<'_>) -> bool {
        match object {
            Object::Any => self.bucket.settings.heeds_acls(),
            object => self.other_owner(object).is_some(),
        }
    }

    /// Returns whether the object belongs to the caller or to the owner for whom the caller acts.
    fn owns(&self, action: Action, object: Object<'_>) -> bool {
        if let Some(owner) = self.other_owner(object) {
            return self.caller.owner() == Some(owner);
        }
        let may_be_own = matches!(object, Object::Unread)
            && self.bucket.settings.heeds_acls()
            && self.caller.owner().is_some();
        may_be_own || self.is_for_owner(action)
    }

    fn is_listed(&self, action: Action, object: Object<'_>) -> bool {
        let settings = &self.bucket.settings;
        if !settings.heeds_acls() {
            return false;
        }
        let groups = match settings.blocked().ignore_public_acls {
            true => GroupGrants::Ignored,
            false => GroupGrants::Heeded,
        };
        let caller = self.caller.owner();
        match (action.granting_acl(), object) {
            (GrantingAcl::Neither, _)
            | (GrantingAcl::OfObject(_), Object::Absent | Object::Any) => false,
            (GrantingAcl::OfBucket(permission), _) => {
                settings.acl.as_ref().is_some_and(|list| list.grants(caller, permission, groups))
            }
            (GrantingAcl::OfObject(_), Object::Unread) => {
                caller.is_some() || groups == GroupGrants::Heeded
            }
            (GrantingAcl::OfObject(permission), Object::Found(settings)) => {
                settings.acl.as_ref().is_some_and(|list| list.grants(caller, permission, groups))
            }
        }
    }

    fn check(&self, action: Action, object: Object<'_>) -> Result<(), S3Error> {
        if self.allows(action, object) { Ok(()) } else { Err(Code::AccessDenied.into()) }
    }

    /// Rejects a request that no object or key could make permissible.
    fn check_early(&self, action: Action, extent: Extent) -> Result<(), S3Error> {
        // An entry of the document may specify a version, which requires a different action.
        let of_version =
            extent == Extent::ByKey && self.allows(action.of_version(), Object::Unread);
        if of_version { Ok(()) } else { self.check(action, Object::Unread) }
    }

    /// Rejects a write that has ACL headers if the policy denies setting an ACL.
    fn check_new_list(&self) -> Result<(), S3Error> {
        let mut names = self.circumstances.request.headers.keys();
        let denied = names.any(|name| acl::is_header(name.as_str()))
            && self.opinion(Action::ShareNewObject, Object::Unread) == PolicyDecision::Denied;
        if denied { Err(Code::AccessDenied.into()) } else { Ok(()) }
    }
}

/// The further checks that a permit requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    /// No further check is needed.
    Decided,
    /// The object must be checked after it has been read.
    ByObject,
    /// Each key in the request document must be checked.
    ByKey,
    /// The request must be checked against the creation of its multipart upload.
    ByUpload,
}

/// Permission for a caller to perform one action in a bucket, possibly subject to further checks.
#[derive(Clone)]
pub(crate) struct Permit {
    case: Arc<Case>,
    action: Action,
    extent: Extent,
}

impl Permit {
    /// Returns the requested object version, or `None` for the current version.
    pub(crate) fn version(&self) -> Option<VersionId> {
        self.case.version
    }

    /// Returns the bucket if no further check is needed.
    ///
    /// # Errors
    /// Returns `AccessDenied` if a check of the object, key or upload is still required.
    fn bucket(&self) -> Result<&Arc<BucketRecord>, S3Error> {
        match self.extent {
            Extent::Decided => Ok(&self.case.bucket),
            Extent::ByObject | Extent::ByKey | Extent::ByUpload => Err(Code::AccessDenied.into()),
        }
    }

    /// Returns the bucket for looking up the object. The result must pass [`Permit::judge`] before
    /// any information about it is returned to the caller.
    pub(crate) fn bucket_to_search(&self) -> &Arc<BucketRecord> {
        &self.case.bucket
    }

    /// Returns whether the caller may learn the ETag, size and date of any object, in which case no
    /// lookup is needed. The bucket owner sees these values in listings, regardless of who owns the
    /// object.
    pub(crate) fn may_know_any(&self) -> bool {
        self.case.allows(self.action, Object::Any)
    }

    /// Checks the permit's action against the settings of the object that was read.
    ///
    /// # Errors
    /// Returns `AccessDenied` if the action is not allowed.
    pub(crate) fn judge(&self, found: &ObjectSettings) -> Result<(), S3Error> {
        self.also(self.action, found)
    }

    /// Checks an additional action against the same object.
    ///
    /// # Errors
    /// Returns `AccessDenied` if the action is not allowed.
    pub(crate) fn also(&self, action: Action, found: &ObjectSettings) -> Result<(), S3Error> {
        let action = if self.case.version.is_some() { action.of_version() } else { action };
        self.case.check(action, Object::Found(found))
    }

    /// Returns the effective owner of the object.
    pub(crate) fn owner_of<'a>(&'a self, found: &'a ObjectSettings) -> &'a OwnerId {
        let bucket = &self.case.bucket;
        let own = found.owner.as_ref().filter(|_| bucket.settings.heeds_acls());
        own.unwrap_or(&bucket.owner)
    }

    /// Returns the error for a missing object: `NoSuchKey` if the caller may list the bucket, and
    /// `AccessDenied` otherwise.
    pub(crate) fn absent(&self) -> S3Error {
        let denied = self.case.opinion(self.action, Object::Absent) == PolicyDecision::Denied;
        match !denied && self.case.allows(Action::ListBucket, Object::Absent) {
            true => Code::NoSuchKey.into(),
            false => Code::AccessDenied.into(),
        }
    }

    /// Checks that the caller may set `tags` on the object that it is writing.
    ///
    /// # Errors
    /// Returns `AccessDenied` if tagging is not allowed.
    pub(crate) fn may_tag_new(&self, tags: &Tags) -> Result<(), S3Error> {
        self.with_tags(tags.clone()).case.check(Action::TagNewObject, Object::Unread)
    }

    /// Returns a copy of this permit that includes the tags from the request document.
    pub(crate) fn with_tags(&self, tags: Tags) -> Self {
        let mut case = (*self.case).clone();
        case.circumstances.tags = Some(tags);
        Self { case: Arc::new(case), ..self.clone() }
    }
}

/// The resources that a request is authorized to access. Only [`authorize`] creates one, and
/// operations have no other source of buckets.
#[derive(Clone, Default)]
pub(crate) struct Access {
    target: Option<Permit>,
    source: Option<Permit>,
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
        let Permit { case, action, .. } = self.target()?;
        let mut case = Case::clone(case);
        case.circumstances.upload = Some(NamedUpload::Found(Arc::new(creation)));
        case.check(*action, Object::Unread)?;
        let target = Permit { case: Arc::new(case), action: *action, extent: Extent::Decided };
        Ok(Self { target: Some(target), ..self.clone() })
    }

    /// Adds the Object Lock settings from the request document, so that policy conditions can test
    /// them.
    pub(crate) fn with_lock(mut self, lock: ObjectLock) -> Self {
        if let Some(permit) = &mut self.target {
            Arc::make_mut(&mut permit.case).circumstances.lock = Some(lock);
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
        let action = if version.is_some() { permit.action.of_version() } else { permit.action };
        let etag = etag.map(str::to_owned);
        let case = Case { etag, ..permit.case.of_key(key, version) };
        case.check(action, Object::Unread).map(|()| &permit.case.bucket)
    }

    /// Returns a permit to read a key or version, for a request that was authorized for a different
    /// action.
    ///
    /// # Errors
    /// Returns `AccessDenied` if no object could allow the read.
    pub(crate) fn to_read(&self, key: &str, version: Option<VersionId>) -> Result<Permit, S3Error> {
        let case = Arc::new(self.target()?.case.of_key(key, version));
        let (read, extent) = (Action::GetObject, Extent::ByObject);
        let action = if version.is_some() { read.of_version() } else { read };
        case.check(action, Object::Unread)?;
        Ok(Permit { case, action, extent })
    }

    /// Returns whether the caller may bypass governance-mode retention.
    pub(crate) fn may_bypass(&self, key: &str, version: Option<VersionId>) -> bool {
        self.target.as_ref().is_some_and(|permit| {
            let case = permit.case.of_key(key, version);
            case.allows(Action::BypassGovernanceRetention, Object::Unread)
        })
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
        self.target.as_ref().map(|permit| permit.case.bucket.level)
    }

    /// Returns whether a copy has the same bucket and key as its source.
    pub(crate) fn is_onto_itself(&self) -> bool {
        let place = |permit: &Permit| (permit.case.bucket.id, permit.case.key.clone());
        self.source.as_ref().map(place) == self.target.as_ref().map(place)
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
    directory: &Registry,
    caller: &Caller,
    operation: &Operation,
    mut circumstances: Circumstances,
) -> Result<Access, S3Error> {
    let request = Arc::clone(&circumstances.request);
    circumstances.tags = match operation {
        Operation::PutObjectTagging(_) => None,
        _ if operation.sets_tags() => Some(tagging::of_header(&request.headers)?),
        _ => Some(Tags::default()),
    };
    circumstances.lock = match operation {
        Operation::PutObjectRetention(_) | Operation::PutObjectLegalHold(_) => None,
        _ if operation.writes_object() => Some(locks::asked(&request)?),
        _ => Some(ObjectLock::default()),
    };
    circumstances.upload = operation.names_upload().then_some(NamedUpload::Unread);
    let (action, extent) = match needed(operation) {
        Need::Nothing => return Ok(Access::default()),
        Need::Signature if caller.owner().is_some() => return Ok(Access::default()),
        Need::Signature => return Err(Code::AccessDenied.into()),
        Need::Permission(action) if action.needs_object() => (action, Extent::ByObject),
        Need::Permission(action) if operation.names_upload() => (action, Extent::ByUpload),
        Need::Permission(action) => (action, Extent::Decided),
        Need::PermissionOnKeys(action) => (action, Extent::ByKey),
    };
    let version = match extent {
        // Each entry of the document specifies its own version.
        Extent::ByKey => None,
        Extent::Decided | Extent::ByObject | Extent::ByUpload => version::asked(&request)?,
    };
    let action = if version.is_some() { action.of_version() } else { action };
    let asked = operation.asked_level(&request)?;
    let find = |name: &str, expected: &str| {
        let bucket = expected_bucket(directory, name, request.header(expected))?;
        at_level(bucket, asked)
    };
    let mut access = Access::default();
    let bucket = find(request.bucket()?, "x-amz-expected-bucket-owner")?;
    let key = request.key.clone();
    let case = Case { bucket, caller: caller.clone(), key, version, etag: None, circumstances };
    case.check_early(action, extent)?;
    if operation.writes_object() {
        access.new_object = new_object(directory, &case)?;
    }
    if let Some(source) = operation.copy_source() {
        let bucket = find(&source.bucket, "x-amz-source-expected-bucket-owner")?;
        let key = Some(source.key.as_str().to_owned());
        let version = source.version;
        let case = Case { bucket, key, version, ..case.clone() };
        let (read, extent) = (Action::GetObject, Extent::ByObject);
        let action = if version.is_some() { read.of_version() } else { read };
        case.check(action, Object::Unread)?;
        access.source = Some(Permit { case: Arc::new(case), action, extent });
    }
    access.target = Some(Permit { case: Arc::new(case), action, extent });
    Ok(access)
}

/// Authorizes and returns the owner, ACL and tags of the object that the request writes.
fn new_object(directory: &Registry, case: &Case) -> Result<ObjectSettings, S3Error> {
    let headers = &case.circumstances.request.headers;
    let tags = case.circumstances.tags.clone().unwrap_or_default();
    if !tags.is_empty() {
        case.check(Action::TagNewObject, Object::Unread)?;
    }
    // Write permission alone must not allow locking, because a lock can make an object permanently
    // undeletable.
    for (action, names) in
        [(Action::RetainNewObject, &RETENTION_HEADERS[..]), (Action::HoldNewObject, &[HOLD_HEADER])]
    {
        if names.iter().any(|name| headers.contains_key(*name)) {
            case.check(action, Object::Unread)?;
        }
    }
    case.check_new_list()?;
    let bucket = &case.bucket;
    // A caller that writes through an operator grant writes on behalf of the bucket owner.
    let for_owner = case.is_for_owner(Action::PutObject);
    let writer = if for_owner { bucket.owner.clone() } else { case.caller.writer() };
    let (owner, acl) =
        acl::of_new_object(&acl::Wish::of_headers(headers)?, bucket, writer, directory)?;
    Ok(ObjectSettings { owner, acl, tags, written: None })
}

/// Returns the bucket record with the consistency level that the request specifies, if any.
fn at_level(bucket: Arc<BucketRecord>, asked: Option<Level>) -> Result<Arc<BucketRecord>, S3Error> {
    let Some(level) = asked else { return Ok(bucket) };
    bucket
        .at_level(asked)
        .map(Arc::new)
        .map_err(|refused| S3Error::argument(LEVEL_HEADER, &level.to_string(), refused.to_string()))
}

fn expected_bucket(
    directory: &Registry,
    name: &str,
    expected: Option<&str>,
) -> Result<Arc<BucketRecord>, S3Error> {
    let bucket = directory
        .bucket(name)
        .ok_or_else(|| S3Error::new(Code::NoSuchBucket).detail("BucketName", name))?;
    match expected.is_none_or(|owner| owner == bucket.owner.0) {
        true => Ok(bucket),
        false => Err(Code::AccessDenied.into()),
    }
}

#[cfg(test)]
#[path = "authorize_tests.rs"]
mod tests;
