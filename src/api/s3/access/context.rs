//! The rules that decide whether one caller may perform one action in one bucket.
//!
//! # Evaluation order
//! 1. A user, a role or a narrowed key needs an allow from its own policies
//!    ([`Principal::decide`]). In its own account, a bucket policy that names the caller or everyone can
//!    replace that allow, but it cannot override a deny. The remaining rules apply to its account.
//! 2. A deny in the bucket policy applies to every caller, including the bucket owner. Policy
//!    management is the exception: the owner's root key can always manage the policy, and no other
//!    account can.
//! 3. An allow in the bucket policy grants access, with three exceptions. It lets no other account
//!    change who has access. If the bucket restricts public policies, a public policy grants nothing
//!    to other accounts. A policy also grants no access to an object of another account, because the
//!    bucket owner lacks that access.
//! 4. Owners have access to their own resources. The bucket owner may act on the bucket, its keys
//!    and their tags, and an object owner may act on the object. The operator can also grant some
//!    of the bucket owner's rights to another account (an *operator grant*).
//! 5. ACLs grant the permissions that they list, unless they are off. Object ACLs are off by default.
//! 6. Everything else is denied.

use std::borrow::Cow;
use std::sync::Arc;

use crate::s3::error::S3Error;
use crate::s3::features::acl;
use crate::s3::request::Request;
use crate::s3::request::router::{self, Route};
use quorate_access::audit;
use quorate_catalog::{ObjectSettings, VersionId};
use quorate_registry::identities::PrincipalKind;
use quorate_registry::settings::policy::{
    ConditionContext, ConditionKey, EvaluationStage, PolicyDecision, PolicyQuery, ResourceDecision,
    S3_ARN_PREFIX,
};
use quorate_registry::settings::{Acl, Grantee, GroupGrants};
use quorate_registry::{BucketRecord, OwnerId, Principal};

use super::attributes::{ConditionKeyValues, ObjectView, RequestAttributes, UploadState};
use super::caller::Caller;
use super::permission::{Action, ActionTarget, GrantingAcl};

const ONLY_OWNERS_SHARE: &str =
    "only the bucket's owner, or a credential with an owner grant, may change who has access";

/// The state of the object to which an access check applies.
#[derive(Clone, Copy, Debug)]
pub(super) enum ObjectState<'a> {
    /// The object has not been read yet. An action passes if at least one object could allow it.
    Unread,
    /// The object does not exist.
    Absent,
    /// The object exists and has these settings.
    Found(&'a ObjectSettings),
    /// Any possible object. An action is denied if some object could deny it. This state guards
    /// only information that listings also reveal, so the bucket owner counts as the owner of every
    /// object.
    Any,
    /// Like [`ObjectState::Any`], under any key that starts with the context's key.
    AnyWithPrefix,
}

/// The values of condition keys for a decision about all keys with a prefix.
struct ForPrefix<'a>(&'a dyn ConditionContext);

impl ConditionContext for ForPrefix<'_> {
    fn values(&self, condition_key: &ConditionKey) -> Option<Vec<String>> {
        self.0.values(condition_key)
    }

    fn is_for_prefix(&self) -> bool {
        true
    }
}

/// The inputs of an access decision for one caller and one bucket.
#[derive(Clone)]
pub(super) struct AccessContext {
    pub(super) bucket: Arc<BucketRecord>,
    pub(super) caller: Caller,
    pub(super) key: Option<String>,
    /// The version specified by the request, by its copy source, or by an entry of its document.
    pub(super) version: Option<VersionId>,
    /// The ETag that an entry of the request document requires the object to have.
    pub(super) etag: Option<String>,
    pub(super) attributes: RequestAttributes,
}

impl AccessContext {
    /// Returns a copy of this context for another key and version.
    pub(super) fn for_key(&self, key: &str, version: Option<VersionId>) -> Self {
        Self { key: Some(key.to_owned()), version, ..self.clone() }
    }

    /// Returns whether the caller acts for the bucket owner, either as the owner or through an
    /// operator grant.
    pub(super) fn acts_for_owner(&self, action: Action) -> bool {
        self.caller.owner().is_some_and(|owner| self.bucket.allows(owner, action.right()))
    }

    pub(super) fn allows(&self, action: Action, object: ObjectState<'_>) -> bool {
        let Some(principal) = self.caller.limited() else {
            return self.allows_account(action, object);
        };
        match self.own_decision(principal, action, object) {
            PolicyDecision::Denied => false,
            _ if self.escapes_through_version(principal, action, object) => false,
            // Only a root key may manage a bucket policy that denies it.
            PolicyDecision::Allowed
                if action.manages_policy() && principal.kind() != PrincipalKind::Root =>
            {
                self.acts_for_owner(action)
                    && self.policy_decision(action, object) != ResourceDecision::Denied
            }
            PolicyDecision::Allowed => self.allows_account(action, object),
            PolicyDecision::Silent => {
                *principal.account() == self.bucket.owner
                    && !action.manages_policy()
                    && self.policy_decision(action, object) == ResourceDecision::AllowedForCaller
                    && self.allows_account(action, object)
            }
        }
    }

    /// Returns whether the bucket policy or the caller's own policies explicitly deny the action.
    pub(super) fn is_denied(&self, action: Action, object: ObjectState<'_>) -> bool {
        self.policy_decision(action, object) == ResourceDecision::Denied
            || self.caller.limited().is_some_and(|principal| {
                self.own_decision(principal, action, object) == PolicyDecision::Denied
            })
    }

    /// Applies the rules of the bucket, which do not consider the caller's own policies.
    fn allows_account(&self, action: Action, object: ObjectState<'_>) -> bool {
        let settings = &self.bucket.settings;
        let for_owner = self.acts_for_owner(action);
        if action.manages_policy() {
            return for_owner;
        }
        let policy = settings.policy.as_ref();
        match self.policy_decision(action, object).into() {
            PolicyDecision::Denied => return false,
            PolicyDecision::Allowed => {
                let restricted = action.governs_access()
                    || (settings.blocked().restrict_public_buckets
                        && policy.is_some_and(|policy| policy.is_public()));
                // If object ownership was never configured, follow the AWS default, under which the
                // bucket owner owns every object.
                let is_ownership_set = self.bucket.settings.ownership.is_some();
                let has_other_owner = is_ownership_set
                    && action.target() == ActionTarget::OwnObject
                    && self.may_have_other_owner(object);
                if (for_owner || !restricted) && !has_other_owner {
                    return true;
                }
            }
            PolicyDecision::Silent => {}
        }
        let owns = match action.target() {
            ActionTarget::Bucket | ActionTarget::Key | ActionTarget::Object => for_owner,
            ActionTarget::OwnObject => self.owns(action, object),
        };
        owns || self.acl_allows(action, object)
            || action.implied_by().is_some_and(|other| self.allows_account(other, object))
    }

    fn policy_decision(&self, action: Action, object: ObjectState<'_>) -> ResourceDecision {
        let Some(policy) = &self.bucket.settings.policy else { return ResourceDecision::Silent };
        self.evaluate(&self.bucket.owner, action, object, |query| {
            let mut former =
                self.caller.principal().into_iter().flat_map(|it| it.former_requesters());
            match former
                .any(|requester| policy.denies_by_name(&PolicyQuery { requester, ..*query }))
            {
                true => ResourceDecision::Denied,
                false => policy.evaluate(query),
            }
        })
    }

    fn own_decision(
        &self,
        principal: &Principal,
        action: Action,
        object: ObjectState<'_>,
    ) -> PolicyDecision {
        self.evaluate(principal.account(), action, object, |query| {
            match self.minio_action(action) {
                Some(name) => principal.decide_as(query, name),
                None => principal.decide(query),
            }
        })
    }

    /// Returns the action that MinIO checks, where that depends on the operation as well as on `action`.
    fn minio_action(&self, action: Action) -> Option<&'static str> {
        let route = || router::route(&self.attributes.request);
        match action {
            Action::TagNewObject => Some(Action::PutObject.name()),
            Action::GetObjectTagging | Action::GetObjectVersionTagging
                if route() == Route::CopyObject =>
            {
                Some(Action::GetObject.name())
            }
            Action::GetObjectVersion if route() == Route::GetObjectAttributes => {
                Some(action.name())
            }
            Action::PutBucketCors if route() == Route::DeleteBucketCors => {
                Some("s3:DeleteBucketCors")
            }
            _ => None,
        }
    }

    /// Returns whether the bucket policy denies an action that the caller's policies, in MinIO's
    /// dialect, extend to versions.
    fn escapes_through_version(
        &self,
        principal: &Principal,
        action: Action,
        object: ObjectState<'_>,
    ) -> bool {
        action.without_version().is_some_and(|plain| {
            principal.has_minio_policies()
                && self.policy_decision(plain, object) == ResourceDecision::Denied
        })
    }

    /// Returns whether the caller may learn that the object of `action` does not exist. MinIO tells any
    /// caller that could have read it, and AWS any caller that may list the bucket.
    pub(super) fn reveals_absence(&self, action: Action) -> bool {
        let (list, object) = (Action::ListBucket, ObjectState::Absent);
        let principal = self.caller.limited().filter(|it| {
            it.has_minio_policies()
                && self.acts_for_owner(action)
                && action.for_version() != Action::GetObjectVersionAttributes
        });
        let Some(principal) = principal else { return self.allows(list, object) };
        self.allows(action, object)
            && self.evaluate(principal.account(), list, object, |query| {
                principal.is_decided_by_minio_policies(query)
            })
    }

    /// Returns whether a caller with policies in MinIO's dialect lacks an allow for the action.
    pub(super) fn lacks_minio_allow(&self, action: Action, object: ObjectState<'_>) -> bool {
        self.caller.limited().is_some_and(|it| {
            it.has_minio_policies()
                && self.own_decision(it, action, object) != PolicyDecision::Allowed
        })
    }

    /// Describes the request to the policies that `decide` evaluates, which belong to `author`.
    fn evaluate<T>(
        &self,
        author: &OwnerId,
        action: Action,
        object: ObjectState<'_>,
        decide: impl FnOnce(&PolicyQuery<'_>) -> T,
    ) -> T {
        let key = self.key.as_deref();
        let (object_view, stage) = match object {
            ObjectState::Unread if action.needs_object() => {
                (ObjectView::Unread, EvaluationStage::Early)
            }
            // The keys are in the request document, which has not been read yet.
            ObjectState::Unread if key.is_none() && action.target() != ActionTarget::Bucket => {
                (ObjectView::NoKey, EvaluationStage::Early)
            }
            ObjectState::Unread => (ObjectView::Irrelevant, EvaluationStage::Final),
            ObjectState::Absent => {
                (ObjectView::Missing(key.unwrap_or_default()), EvaluationStage::Final)
            }
            ObjectState::Found(settings) => {
                (ObjectView::Tags(&settings.tags), EvaluationStage::Final)
            }
            ObjectState::Any | ObjectState::AnyWithPrefix => {
                (ObjectView::Unread, EvaluationStage::Final)
            }
        };
        let upload = self.attributes.upload.as_ref().filter(|_| action == Action::PutObject);
        let stage = if matches!(upload, Some(UploadState::Unread)) {
            EvaluationStage::Early
        } else {
            stage
        };
        let name = self.bucket.name.as_str();
        let resource = match action.target() {
            ActionTarget::Bucket => Some([S3_ARN_PREFIX, name].concat()),
            ActionTarget::Key | ActionTarget::Object | ActionTarget::OwnObject => {
                key.map(|key| [S3_ARN_PREFIX, name, "/", key].concat())
            }
        };
        let key_values = ConditionKeyValues {
            attributes: &self.attributes,
            caller: &self.caller,
            bucket_owner: &self.bucket.owner.0,
            author,
            object_view,
            version: self.version,
            etag: self.etag.as_deref(),
            upload,
        };
        let for_prefix = ForPrefix(&key_values);
        decide(&PolicyQuery {
            requester: self.caller.requester(),
            action: action.name(),
            resource: resource.as_deref(),
            facts: match object {
                ObjectState::AnyWithPrefix => &for_prefix,
                _ => &key_values,
            },
            stage,
        })
    }

    /// Returns the owner of the object if ACLs are enabled and the object does not belong to the
    /// bucket owner.
    fn other_owner<'a>(&'a self, object: ObjectState<'a>) -> Option<Cow<'a, OwnerId>> {
        let ObjectState::Found(settings) = object else { return None };
        let owner = self.bucket.object_owner(Some(settings.owner.as_ref()?));
        (*owner != self.bucket.owner).then_some(owner)
    }

    fn may_have_other_owner(&self, object: ObjectState<'_>) -> bool {
        match object {
            ObjectState::Any | ObjectState::AnyWithPrefix => {
                self.bucket.settings.heeds_object_acls()
            }
            object => self.other_owner(object).is_some(),
        }
    }

    /// Returns whether the object belongs to the caller or to the owner for whom the caller acts.
    fn owns(&self, action: Action, object: ObjectState<'_>) -> bool {
        if let Some(owner) = self.other_owner(object) {
            return self.caller.owner() == Some(&*owner);
        }
        // With object ACLs off, the lookup still tells a caller who may list keys that one is missing.
        let may_be_own = matches!(object, ObjectState::Unread)
            && self.bucket.settings.heeds_acls()
            && self.caller.owner().is_some();
        may_be_own || self.acts_for_owner(action)
    }

    fn acl_allows(&self, action: Action, object: ObjectState<'_>) -> bool {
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
            | (
                GrantingAcl::OfObject(_),
                ObjectState::Absent | ObjectState::Any | ObjectState::AnyWithPrefix,
            ) => false,
            (GrantingAcl::OfBucket(permission), _) => {
                settings.acl.as_ref().is_some_and(|list| list.grants(caller, permission, groups))
            }
            (GrantingAcl::OfObject(_), ObjectState::Unread) => {
                caller.is_some() || groups == GroupGrants::Heeded
            }
            (GrantingAcl::OfObject(permission), ObjectState::Found(found)) => {
                let acl = self.bucket.object_acl(found.owner.as_ref(), found.acl.as_ref());
                acl.is_some_and(|list| list.grants(caller, permission, groups))
            }
        }
    }

    pub(super) fn check(&self, action: Action, object: ObjectState<'_>) -> Result<(), S3Error> {
        if self.allows(action, object) { Ok(()) } else { Err(self.denial(action, object)) }
    }

    /// Returns the error for a denied action, and explains the denial if the request is traced.
    pub(super) fn denial(&self, action: Action, object: ObjectState<'_>) -> S3Error {
        audit::explain(|| self.explain(action, object));
        self.caller.denial()
    }

    /// Names the rule that denies an action.
    fn explain(&self, action: Action, object: ObjectState<'_>) -> String {
        let (limited, settings) = (self.caller.limited(), &self.bucket.settings);
        let plain =
            action.without_version().filter(|_| limited.is_some_and(Principal::has_minio_policies));
        let is_denied =
            |action: &Action| self.policy_decision(*action, object) == ResourceDecision::Denied;
        if let Some(denied) = [action].into_iter().chain(plain).find(is_denied) {
            return self.evaluate(&self.bucket.owner, denied, object, |query| {
                query.denied_because(&match self.denying_statement(query) {
                    Some(statement) => format!("denied by {statement} of the bucket policy"),
                    None => {
                        "denied, because this release cannot parse the bucket policy".to_owned()
                    }
                })
            });
        }
        if let Some(principal) =
            limited.filter(|it| self.own_decision(it, action, object) != PolicyDecision::Allowed)
        {
            let name = self.minio_action(action);
            return self.evaluate(principal.account(), action, object, |query| {
                principal.explain(query, name)
            });
        }
        let cause = if action.manages_policy() {
            "only the bucket's owner may manage its policy"
        } else if action.governs_access() {
            ONLY_OWNERS_SHARE
        } else if action == Action::ShareNewObject {
            "an ACL that shares an object needs an owner grant, or s3:PutObjectAcl in the bucket policy"
        } else if self.other_owner(object).is_some() {
            "the object belongs to another account than the bucket, and no ACL allows the action"
        } else if self.policy_decision(action, object) != ResourceDecision::Silent
            && settings.blocked().restrict_public_buckets
        {
            "the bucket policy is public, and RestrictPublicBuckets is set"
        } else if self.caller.owner().is_none()
            && action.target() == ActionTarget::OwnObject
            && !settings.heeds_object_acls()
        {
            "the request is not signed, and no bucket policy or ACL allows it; the bucket's object ACLs are off"
        } else if self.caller.owner().is_none() {
            "the request is not signed, and no bucket policy or ACL allows it"
        } else {
            "the bucket belongs to another account, and no bucket policy, grant or ACL allows the action"
        };
        self.evaluate(&self.bucket.owner, action, object, |query| query.denied_because(cause))
    }

    fn denying_statement(&self, query: &PolicyQuery<'_>) -> Option<String> {
        let policy = self.bucket.settings.policy.as_ref()?;
        policy.denying_statement(query).or_else(|| {
            let mut former = self.caller.principal()?.former_requesters();
            former.find_map(|requester| {
                policy.denying_statement(&PolicyQuery { requester, ..*query })
            })
        })
    }

    /// Rejects a write that has ACL headers if a policy denies setting an ACL. A caller with policies
    /// of its own also needs an allow, unless the ACL is discarded or shares the object with no other account.
    pub(super) fn check_new_acl(&self) -> Result<(), S3Error> {
        let (action, object) = (Action::ShareNewObject, ObjectState::Unread);
        let request = &self.attributes.request;
        if !request.headers.keys().any(|name| acl::is_header(name.as_str())) {
            return Ok(());
        }
        let is_allowed = |principal: &Principal| {
            if !self.bucket.settings.heeds_object_acls() {
                return !self.evaluate(principal.account(), action, object, |it| {
                    principal.has_deny_for(it)
                });
            }
            self.own_decision(principal, action, object) == PolicyDecision::Allowed
                || self.allows(action, object)
        };
        let may_share = !shares_access(request) || self.caller.limited().is_none_or(is_allowed);
        match may_share && self.policy_decision(action, object) != ResourceDecision::Denied {
            true => Ok(()),
            false => Err(self.denial(action, object)),
        }
    }

    /// Rejects an ACL for an object of `owner` that names anyone but the owners of the object and the
    /// bucket, unless the bucket's owner allows the caller to share objects.
    pub(super) fn check_sharing(&self, owner: &OwnerId, acl: Option<&Acl>) -> Result<(), S3Error> {
        let is_owner = |it: &Grantee| matches!(it, Grantee::User(id) if id == owner || *id == self.bucket.owner);
        match acl.is_none_or(|acl| acl.0.iter().all(|(grantee, _)| is_owner(grantee))) {
            true => Ok(()),
            false => self.check(Action::ShareNewObject, ObjectState::Unread),
        }
    }

    /// Rejects a bucket ACL that names anyone but the owner, if only a policy lets the caller put it.
    pub(super) fn check_bucket_sharing(&self, acl: Option<&Acl>) -> Result<(), S3Error> {
        let is_owner = |it: &Grantee| matches!(it, Grantee::User(id) if *id == self.bucket.owner);
        let is_allowed = acl.is_none_or(|acl| acl.0.iter().all(|(grantee, _)| is_owner(grantee)))
            || self.acts_for_owner(Action::PutBucketAcl)
            || self.acl_allows(Action::PutBucketAcl, ObjectState::Absent);
        if is_allowed { Ok(()) } else { Err(S3Error::denied(ONLY_OWNERS_SHARE)) }
    }
}

/// Returns whether the ACL headers of a request can give access to anyone except the owners. Many
/// clients send `private` or `bucket-owner-full-control` with every write.
pub(super) fn shares_access(request: &Request) -> bool {
    let is_private = |name: &str, value: &[u8]| {
        name == "x-amz-acl" && matches!(value, b"private" | b"bucket-owner-full-control")
    };
    let mut headers = request.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    headers.any(|(name, value)| acl::is_header(name) && !is_private(name, value))
}
