//! The one place that says yes: who may do what to which bucket and object.
//!
//! # The order
//! 1. What the bucket's policy denies is denied, to the owner too; only the policy itself stays
//!    in the owner's hands, and in nobody else's, whatever it says.
//! 2. What the policy allows is allowed, unless public policies are restricted, or it is done to an
//!    object that is another owner's: the bucket's owner cannot give what it has not.
//! 3. Owners may do what is theirs: the bucket's owner what is done to the bucket, its keys and
//!    their tags; an object's owner what is done to the object. Whoever the operator granted a
//!    part of the owner's rights has that part.
//! 4. Access control lists allow what they say, unless they are switched off.
//! 5. Nothing else is allowed.
//!
//! # Invariants
//! 1. Operations get buckets and objects from [`Access`] only, and only [`authorize`] makes one.
//! 2. What depends on an object is decided by the very head that is then served or changed, not
//!    by one that was read before.
//! 3. A request that names a multipart upload gets its bucket only after [`Access::with_upload`] has
//!    judged it by the upload's creation.

use std::sync::Arc;

use crate::catalog::{ObjectLock, ObjectSettings, VersionId};
use crate::directory::settings::policy::{Opinion, Question, Stage};
use crate::directory::settings::{Groups, Tags};
use crate::directory::{BucketRecord, Directory, OwnerId};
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
use super::permission::{Action, List, Need, On, needed};
use super::upload_creation::UploadCreation;

/// The object that a question is about.
#[derive(Clone, Copy, Debug)]
enum Object<'a> {
    /// Nobody looked yet: what it may allow is taken for allowed.
    Unread,
    /// There is none.
    Absent,
    /// What is set on it.
    Found(&'a ObjectSettings),
    /// Any that there may be: what one of them could forbid is taken for forbidden. But the bucket's
    /// owner counts as the owner of all, so this is for what lists tell, too.
    Any,
}

/// One bucket, one caller, and all that decides what the one may do to the other.
#[derive(Clone)]
struct Case {
    bucket: Arc<BucketRecord>,
    caller: Caller,
    key: Option<String>,
    /// The version that is named: in the request, in its copy source, or in a line of its document.
    version: Option<VersionId>,
    /// The ETag that a line of the request's document demands of its object.
    etag: Option<String>,
    circumstances: Circumstances,
}

impl Case {
    /// The same about another key, or a version of it.
    fn of_key(&self, key: &str, version: Option<VersionId>) -> Self {
        Self { key: Some(key.to_owned()), version, ..self.clone() }
    }

    /// Whether the caller does it in the name of the bucket's owner: as the owner, or by a grant.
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
            Opinion::Denied => return false,
            Opinion::Allowed => {
                let restricted = settings.blocked().restrict_public_buckets
                    && policy.is_some_and(|policy| policy.is_public());
                // Who never chose means what AWS's buckets begin with: all is the bucket owner's.
                let chosen = self.bucket.settings.ownership.is_some();
                let anothers =
                    chosen && action.on() == On::OwnObject && self.may_be_anothers(object);
                if (for_owner || !restricted) && !anothers {
                    return true;
                }
            }
            Opinion::Silent => {}
        }
        let owns = match action.on() {
            On::Bucket | On::Key | On::Object => for_owner,
            On::OwnObject => self.owns(action, object),
        };
        owns || self.is_listed(action, object)
            || action.implied_by().is_some_and(|other| self.allows(other, object))
    }

    fn opinion(&self, action: Action, object: Object<'_>) -> Opinion {
        let Some(policy) = &self.bucket.settings.policy else { return Opinion::Silent };
        let key = self.key.as_deref();
        let (seen, stage) = match object {
            Object::Unread if action.needs_object() => (Seen::Nothing, Stage::Early),
            // The keys are still to be read from the request's document.
            Object::Unread if key.is_none() && action.on() != On::Bucket => {
                (Seen::NoKey, Stage::Early)
            }
            Object::Unread => (Seen::Irrelevant, Stage::Final),
            Object::Absent => (Seen::Absence(key.unwrap_or_default()), Stage::Final),
            Object::Found(settings) => (Seen::Tags(&settings.tags), Stage::Final),
            Object::Any => (Seen::Nothing, Stage::Final),
        };
        let upload = self.circumstances.upload.as_ref().filter(|_| action == Action::PutObject);
        let stage = if matches!(upload, Some(NamedUpload::Unread)) { Stage::Early } else { stage };
        let name = self.bucket.name.as_str();
        let resource = match action.on() {
            On::Bucket => Some(name.to_owned()),
            On::Key | On::Object | On::OwnObject => key.map(|key| format!("{name}/{key}")),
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
        policy.opinion(&Question {
            who: self.caller.who(),
            action: action.name(),
            resource: resource.as_deref(),
            facts: &facts,
            stage,
        })
    }

    /// Who owns the object that was found, if it is not the bucket's owner.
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

    /// Whether the object is the caller's, or of the owner in whose name the caller acts.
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
            true => Groups::Ignored,
            false => Groups::Heeded,
        };
        let caller = self.caller.owner();
        match (action.list(), object) {
            (List::Neither, _) | (List::OfObject(_), Object::Absent | Object::Any) => false,
            (List::OfBucket(permission), _) => {
                settings.acl.as_ref().is_some_and(|list| list.grants(caller, permission, groups))
            }
            (List::OfObject(_), Object::Unread) => caller.is_some() || groups == Groups::Heeded,
            (List::OfObject(permission), Object::Found(settings)) => {
                settings.acl.as_ref().is_some_and(|list| list.grants(caller, permission, groups))
            }
        }
    }

    fn check(&self, action: Action, object: Object<'_>) -> Result<(), S3Error> {
        if self.allows(action, object) { Ok(()) } else { Err(Code::AccessDenied.into()) }
    }

    /// Refuses what no object and no key could allow.
    fn check_early(&self, action: Action, extent: Extent) -> Result<(), S3Error> {
        // A line of the document may name a version, which is another action.
        let of_version =
            extent == Extent::ByKey && self.allows(action.of_version(), Object::Unread);
        if of_version { Ok(()) } else { self.check(action, Object::Unread) }
    }

    /// Refuses an access control list in the headers of a write, if the policy denies setting one.
    fn check_new_list(&self) -> Result<(), S3Error> {
        let mut names = self.circumstances.request.headers.keys();
        let denied = names.any(|name| acl::is_header(name.as_str()))
            && self.opinion(Action::ShareNewObject, Object::Unread) == Opinion::Denied;
        if denied { Err(Code::AccessDenied.into()) } else { Ok(()) }
    }
}

/// How far a permission goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    /// It is decided.
    Decided,
    /// Each object that is found decides.
    ByObject,
    /// Each key that is named decides.
    ByKey,
    /// The creation of the multipart upload that is named decides.
    ByUpload,
}

/// What a caller may do to a bucket, or may if its objects allow it.
#[derive(Clone)]
pub(crate) struct Permit {
    case: Arc<Case>,
    action: Action,
    extent: Extent,
}

impl Permit {
    /// The version of the object that is asked for; the current one, if none is named.
    pub(crate) fn version(&self) -> Option<VersionId> {
        self.case.version
    }

    /// The bucket, for what was decided once and for all.
    ///
    /// # Errors
    /// AccessDenied if each object or key decides.
    fn bucket(&self) -> Result<&Arc<BucketRecord>, S3Error> {
        match self.extent {
            Extent::Decided => Ok(&self.case.bucket),
            Extent::ByObject | Extent::ByKey | Extent::ByUpload => Err(Code::AccessDenied.into()),
        }
    }

    /// The bucket, to look for the object that decides: whatever is found must go through
    /// [`Permit::judge`] before anything of it is told.
    pub(crate) fn bucket_to_search(&self) -> &Arc<BucketRecord> {
        &self.case.bucket
    }

    /// Whether the caller may know ETag, size and date of any object that there may be: then
    /// nobody has to look for it. The bucket's owner sees them in lists, whoever owns the object.
    pub(crate) fn may_know_any(&self) -> bool {
        self.case.allows(self.action, Object::Any)
    }

    /// Decides by what is set on the object that was found.
    ///
    /// # Errors
    /// AccessDenied.
    pub(crate) fn judge(&self, found: &ObjectSettings) -> Result<(), S3Error> {
        self.also(self.action, found)
    }

    /// Decides whether something else may be done to that object, too.
    ///
    /// # Errors
    /// AccessDenied.
    pub(crate) fn also(&self, action: Action, found: &ObjectSettings) -> Result<(), S3Error> {
        let action = if self.case.version.is_some() { action.of_version() } else { action };
        self.case.check(action, Object::Found(found))
    }

    /// Who owns that object.
    pub(crate) fn owner_of<'a>(&'a self, found: &'a ObjectSettings) -> &'a OwnerId {
        let bucket = &self.case.bucket;
        let own = found.owner.as_ref().filter(|_| bucket.settings.heeds_acls());
        own.unwrap_or(&bucket.owner)
    }

    /// What to say where there is no object: only who may list the bucket is told so.
    pub(crate) fn absent(&self) -> S3Error {
        let denied = self.case.opinion(self.action, Object::Absent) == Opinion::Denied;
        match !denied && self.case.allows(Action::ListBucket, Object::Absent) {
            true => Code::NoSuchKey.into(),
            false => Code::AccessDenied.into(),
        }
    }

    /// Decides whether an object that is being written may have these tags.
    ///
    /// # Errors
    /// AccessDenied.
    pub(crate) fn may_tag_new(&self, tags: &Tags) -> Result<(), S3Error> {
        self.with_tags(tags.clone()).case.check(Action::TagNewObject, Object::Unread)
    }

    /// The same permit, now that the tags are known which the request's document sets.
    pub(crate) fn with_tags(&self, tags: Tags) -> Self {
        let mut case = (*self.case).clone();
        case.circumstances.tags = Some(tags);
        Self { case: Arc::new(case), ..self.clone() }
    }
}

/// What a caller was allowed to touch. Only [`authorize`] makes one, and operations find their
/// buckets nowhere else.
#[derive(Clone, Default)]
pub(crate) struct Access {
    target: Option<Permit>,
    source: Option<Permit>,
    /// What is set on an object that the request writes.
    pub(crate) new_object: ObjectSettings,
}

impl Access {
    /// The bucket named by the request.
    ///
    /// # Errors
    /// AccessDenied if the operation was not authorised for one, or each object decides.
    pub(crate) fn bucket(&self) -> Result<&Arc<BucketRecord>, S3Error> {
        self.target()?.bucket()
    }

    /// Decides a request that names a multipart upload, now that the upload was read.
    ///
    /// # Errors
    /// AccessDenied.
    pub(crate) fn with_upload(&self, creation: UploadCreation) -> Result<Self, S3Error> {
        let Permit { case, action, .. } = self.target()?;
        let mut case = Case::clone(case);
        case.circumstances.upload = Some(NamedUpload::Found(Arc::new(creation)));
        case.check(*action, Object::Unread)?;
        let target = Permit { case: Arc::new(case), action: *action, extent: Extent::Decided };
        Ok(Self { target: Some(target), ..self.clone() })
    }

    /// The same access, now that the lock is known which the request's document sets.
    pub(crate) fn with_lock(mut self, lock: ObjectLock) -> Self {
        if let Some(permit) = &mut self.target {
            Arc::make_mut(&mut permit.case).circumstances.lock = Some(lock);
        }
        self
    }

    /// The bucket, if the same may be done to that key in it, or to a version of it, on condition that the object has
    /// that ETag.
    ///
    /// # Errors
    /// AccessDenied.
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

    /// What may be read of that key, or of a version of it, by who may do something else to it.
    ///
    /// # Errors
    /// AccessDenied.
    pub(crate) fn to_read(&self, key: &str, version: Option<VersionId>) -> Result<Permit, S3Error> {
        let case = Arc::new(self.target()?.case.of_key(key, version));
        let (read, extent) = (Action::GetObject, Extent::ByObject);
        let action = if version.is_some() { read.of_version() } else { read };
        case.check(action, Object::Unread)?;
        Ok(Permit { case, action, extent })
    }

    /// Whether the caller may pass by locks that can be passed by.
    pub(crate) fn may_bypass(&self, key: &str, version: Option<VersionId>) -> bool {
        self.target.as_ref().is_some_and(|permit| {
            let case = permit.case.of_key(key, version);
            case.allows(Action::BypassGovernanceRetention, Object::Unread)
        })
    }

    /// What may be done to the bucket named by the request.
    ///
    /// # Errors
    /// AccessDenied if the operation was not authorised for one.
    pub(crate) fn target(&self) -> Result<&Permit, S3Error> {
        self.target.as_ref().ok_or_else(|| Code::AccessDenied.into())
    }

    /// What may be read of the bucket that a copy reads.
    ///
    /// # Errors
    /// As [`Access::target`].
    pub(crate) fn source(&self) -> Result<&Permit, S3Error> {
        self.source.as_ref().ok_or_else(|| Code::AccessDenied.into())
    }

    /// The level at which the request is served.
    pub(crate) fn level(&self) -> Option<Level> {
        self.target.as_ref().map(|permit| permit.case.bucket.level)
    }

    /// Whether a copy goes onto its own source.
    pub(crate) fn is_onto_itself(&self) -> bool {
        let place = |permit: &Permit| (permit.case.bucket.id, permit.case.key.clone());
        self.source.as_ref().map(place) == self.target.as_ref().map(place)
    }
}

/// Allows or refuses `operation`, copy sources included. What depends on an object or a document
/// is refused here only if nothing in them could allow it.
///
/// # Errors
/// NoSuchBucket, AccessDenied, and what is wrong with the access control list or tags of an object
/// that is to be written.
pub(crate) fn authorize(
    directory: &Directory,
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
        // Each line of the document names its own.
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

/// Who will own what the request writes, who else may do what with it, and its tags.
fn new_object(directory: &Directory, case: &Case) -> Result<ObjectSettings, S3Error> {
    let headers = &case.circumstances.request.headers;
    let tags = case.circumstances.tags.clone().unwrap_or_default();
    if !tags.is_empty() {
        case.check(Action::TagNewObject, Object::Unread)?;
    }
    // Who may write may not lock for ever what nobody can delete then.
    for (action, names) in
        [(Action::RetainNewObject, &RETENTION_HEADERS[..]), (Action::HoldNewObject, &[HOLD_HEADER])]
    {
        if names.iter().any(|name| headers.contains_key(*name)) {
            case.check(action, Object::Unread)?;
        }
    }
    case.check_new_list()?;
    let bucket = &case.bucket;
    // Who writes by a grant of the operator's writes in the name of the bucket's owner.
    let for_owner = case.is_for_owner(Action::PutObject);
    let writer = if for_owner { bucket.owner.clone() } else { case.caller.writer() };
    let (owner, acl) =
        acl::of_new_object(&acl::Wish::of_headers(headers)?, bucket, writer, directory)?;
    Ok(ObjectSettings { owner, acl, tags, written: None })
}

/// The bucket at the level that the request asks for.
fn at_level(bucket: Arc<BucketRecord>, asked: Option<Level>) -> Result<Arc<BucketRecord>, S3Error> {
    let Some(level) = asked else { return Ok(bucket) };
    bucket
        .at_level(asked)
        .map(Arc::new)
        .map_err(|refused| S3Error::argument(LEVEL_HEADER, &level.to_string(), refused.to_string()))
}

fn expected_bucket(
    directory: &Directory,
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
