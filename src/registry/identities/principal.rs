//! An authenticated caller, and the decisions that its own policies make.
//!
//! # Evaluation order
//! 1. Every *boundary* must allow the request. The boundaries are the policy of the access key and the
//!    policies of the session. Unlike on AWS, a bucket policy that names a session does not override
//!    them.
//! 2. A root key has no policies, and has all rights of its account.
//! 3. A deny in a policy of the user, its groups or the role wins, and then an allow.

mod administrator;
mod decision;
mod entries;
mod explanation;
mod minio_facts;

use std::fmt;
use std::sync::Arc;

use crate::records::{Credential, OwnerId};
use crate::settings::policy::{
    AccountNumber, CallerIdentity, ConditionKey, EvaluationStage, IdentityPolicy, PolicyDecision,
    PolicyQuery, Requester, ResourceDecision,
};
use quorate_base::env::UnixMillis;
use quorate_network::signature::{SigningCredential, dates};

use super::account::{AccessKey, Account, Identity};
use super::context::{CallContext, PrincipalCall};
use super::limits::{POLICY_BYTES_PER_CALLER_MAX, SEARCHES_PER_CALLER_MAX};
use super::sessions::Session;

/// What a principal acts as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrincipalKind {
    /// The account itself.
    Root,
    /// A user of the account.
    User,
    /// A role of the account.
    Role,
    /// A person whom an identity provider has authenticated, and who has no role.
    External,
}

impl PrincipalKind {
    /// Returns the word for the kind in logs and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Root => "root",
            Self::User => "user",
            Self::Role => "role",
            Self::External => "external",
        }
    }
}

#[derive(Clone)]
pub(super) enum Subject {
    Root,
    User(Arc<Identity>),
    Role(Arc<Identity>),
    External,
}

/// An authenticated caller, as of the moment at which it was resolved.
#[derive(Clone)]
pub struct Principal {
    /// The credential of the account in which the principal acts.
    pub(super) root: Arc<Credential>,
    /// The revision of that account.
    pub(super) revision: u64,
    pub(super) subject: Subject,
    /// The key that signs, if it is neither `root` nor a session.
    pub(super) key: Option<Arc<AccessKey>>,
    pub(super) session: Option<Arc<Session>>,
    pub(super) policies: Vec<IdentityPolicy>,
    pub(super) boundaries: Vec<IdentityPolicy>,
    /// The identities from which `policies` were taken, which have the names of those policies.
    pub(super) identities: Option<Arc<Account>>,
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Principal({}, {})", self.access_key_id(), self.arn())
    }
}

impl From<Arc<Credential>> for Principal {
    /// Returns the principal of an account's credential.
    fn from(root: Arc<Credential>) -> Self {
        let (policies, boundaries) = (Vec::new(), Vec::new());
        Self {
            root,
            revision: 0,
            subject: Subject::Root,
            key: None,
            session: None,
            policies,
            boundaries,
            identities: None,
        }
    }
}

impl SigningCredential for Principal {
    fn access_key_id(&self) -> &str {
        Self::access_key_id(self)
    }

    fn secret_access_key(&self) -> &str {
        Self::secret_access_key(self)
    }

    fn is_temporary(&self) -> bool {
        self.is_session()
    }
}

impl Principal {
    /// Returns the owner ID of the account in which the principal acts. The principal does not have
    /// the rights of that account unless it [is unrestricted](Principal::is_unrestricted_root).
    #[must_use]
    pub fn account(&self) -> &OwnerId {
        &self.root.owner
    }

    /// Returns the number of the account.
    #[must_use]
    pub fn account_number(&self) -> AccountNumber {
        AccountNumber::of(&self.root.owner.0)
    }

    /// Returns the name of the account's credential.
    #[must_use]
    pub fn account_name(&self) -> &str {
        &self.root.name
    }

    /// Returns what the principal acts as.
    #[must_use]
    pub const fn kind(&self) -> PrincipalKind {
        match self.subject {
            Subject::Root => PrincipalKind::Root,
            Subject::User(_) => PrincipalKind::User,
            Subject::Role(_) => PrincipalKind::Role,
            Subject::External => PrincipalKind::External,
        }
    }

    /// Returns the user or the role.
    #[must_use]
    pub const fn identity(&self) -> Option<&Arc<Identity>> {
        match &self.subject {
            Subject::User(identity) | Subject::Role(identity) => Some(identity),
            Subject::Root | Subject::External => None,
        }
    }

    /// Returns the name of the credential, the user, the role or the external person.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.subject {
            Subject::Root => &self.root.name,
            Subject::User(identity) | Subject::Role(identity) => &identity.name,
            Subject::External => self.session_name().unwrap_or_default(),
        }
    }

    /// Returns the ID of the key that signs the principal's requests.
    #[must_use]
    pub fn access_key_id(&self) -> &str {
        match (&self.session, &self.key) {
            (Some(session), _) => &session.access_key_id,
            (None, Some(key)) => &key.id,
            (None, None) => &self.root.access_key_id,
        }
    }

    /// Returns the secret that signs the principal's requests.
    #[must_use]
    pub fn secret_access_key(&self) -> &str {
        match (&self.session, &self.key) {
            (Some(session), _) => &session.secret.0,
            (None, Some(key)) => &key.secret.0,
            (None, None) => &self.root.secret_access_key,
        }
    }

    /// Returns whether the principal uses temporary credentials.
    #[must_use]
    pub const fn is_session(&self) -> bool {
        self.session.is_some()
    }

    /// Returns the name of the session, if it has one.
    #[must_use]
    pub fn session_name(&self) -> Option<&str> {
        self.session.as_ref().map(|session| session.name.as_str()).filter(|name| !name.is_empty())
    }

    /// Returns the ID of the long-term key that obtained the session, if a key did.
    #[must_use]
    pub fn parent_access_key_id(&self) -> Option<&str> {
        Some(&self.session.as_ref()?.parent.as_ref()?.access_key_id)
    }

    /// Returns the time at which the session or the key expires.
    #[must_use]
    pub fn expires(&self) -> Option<UnixMillis> {
        self.session.as_ref().map(|session| session.expires).or_else(|| self.key.as_ref()?.expires)
    }

    /// Returns whether the principal is a session, or a key that has a policy or an expiry. Such a
    /// principal must not create or change keys, because a new key would escape these restrictions.
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.expires().is_some() || !self.boundaries.is_empty()
    }

    /// Returns whether the principal is a long-term key with all rights of its account.
    #[must_use]
    pub fn is_unrestricted_root(&self) -> bool {
        self.kind() == PrincipalKind::Root && !self.is_restricted()
    }

    /// Returns whether no policy of its own limits the principal within its account.
    #[must_use]
    pub fn has_all_rights(&self) -> bool {
        self.kind() == PrincipalKind::Root && self.boundaries.is_empty()
    }

    /// Returns the ARN that GetCallerIdentity reports.
    #[must_use]
    pub fn arn(&self) -> String {
        let (number, session) = (self.account_number(), self.session_name().unwrap_or_default());
        match &self.subject {
            Subject::Root => format!("arn:aws:iam::{number}:root"),
            Subject::User(user) => format!("arn:aws:iam::{number}:user{}{}", user.path, user.name),
            Subject::Role(role) => {
                format!("arn:aws:sts::{number}:assumed-role/{}/{session}", role.name)
            }
            Subject::External => format!("arn:aws:sts::{number}:federated-user/{session}"),
        }
    }

    /// Returns the unique ID that GetCallerIdentity reports.
    #[must_use]
    pub fn user_id(&self) -> String {
        let session = self.session_name().unwrap_or_default();
        match &self.subject {
            Subject::Root => self.account_number().to_string(),
            Subject::User(user) => user.id.clone(),
            Subject::Role(role) => format!("{}:{session}", role.id),
            Subject::External => format!("{}:{session}", self.account_number()),
        }
    }

    /// Returns the principal in the form that bucket policies and trust policies are matched against.
    #[must_use]
    pub fn requester(&self) -> Requester<'_> {
        let Credential { access_key_id, owner, name, .. } = &*self.root;
        let (root, name) = (CallerIdentity { owner: &owner.0, name, access_key_id }, self.name());
        match &self.subject {
            Subject::Root => Requester::Root(root),
            Subject::User(user) => Requester::User { root, name, unique_id: &user.id },
            Subject::Role(role) => {
                let session = self.session_name().unwrap_or_default();
                Requester::Role { root, name, unique_id: &role.id, session }
            }
            Subject::External => Requester::External { root },
        }
    }

    /// Returns a user under each of its former names, for which a `Deny` still applies.
    pub fn former_requesters(&self) -> impl Iterator<Item = Requester<'_>> {
        let names = self.identity().into_iter().flat_map(|user| &user.former_names);
        names.filter_map(move |name| {
            let (root, unique_id) = (self.requester().root()?, &self.identity()?.id);
            Some(Requester::User { root, name, unique_id })
        })
    }

    /// Works like [`Principal::condition_values`] for the bucket policy of another account. Such a policy
    /// may treat the caller's account as one party. An account chooses the names of its users, so it
    /// must not gain access or escape a deny by creating one.
    #[must_use]
    pub fn foreign_condition_values(&self, key: &ConditionKey) -> Vec<String> {
        let of_root = || Self::from(Arc::clone(&self.root)).condition_values(key);
        match key {
            _ if self.kind() == PrincipalKind::Root => self.condition_values(key),
            ConditionKey::UserName => of_root(),
            ConditionKey::UserId | ConditionKey::PrincipalArn => {
                of_root().into_iter().take(1).chain(self.condition_values(key)).collect()
            }
            _ => self.condition_values(key),
        }
    }

    /// Returns the values of a condition key that describes the caller. The list is empty for any
    /// other key.
    #[must_use]
    pub fn condition_values(&self, key: &ConditionKey) -> Vec<String> {
        let owner = &self.root.owner.0;
        match (key, &self.subject) {
            (ConditionKey::UserName, Subject::Role(_)) => Vec::new(),
            (ConditionKey::UserName, _) => vec![self.name().to_owned()],
            (ConditionKey::UserId, Subject::Root) => vec![owner.clone()],
            (ConditionKey::UserId, _) => vec![self.user_id()],
            (ConditionKey::PrincipalArn, Subject::Root) => {
                vec![format!("arn:aws:iam::{owner}:user/{}", self.root.name), self.arn()]
            }
            (ConditionKey::PrincipalArn, Subject::Role(role)) => {
                vec![format!(
                    "arn:aws:iam::{}:role{}{}",
                    self.account_number(),
                    role.path,
                    role.name
                )]
            }
            (ConditionKey::PrincipalArn, _) => vec![self.arn()],
            (ConditionKey::PrincipalAccount, _) => {
                vec![owner.clone(), self.account_number().to_string()]
            }
            (ConditionKey::PrincipalType, Subject::Role(_)) => vec!["AssumedRole".to_owned()],
            (ConditionKey::PrincipalType, Subject::External) => vec!["FederatedUser".to_owned()],
            (ConditionKey::PrincipalType, _) => vec!["User".to_owned()],
            (ConditionKey::Named(name), _) => self.named_values(name),
            _ => Vec::new(),
        }
    }

    fn named_values(&self, name: &str) -> Vec<String> {
        if let Some(session) = &self.session {
            if name == "aws:tokenissuetime" {
                return vec![dates::iso(session.issued)];
            }
            if let Some(values) = session.value(name) {
                return values.clone();
            }
        }
        let Some(key) = name.strip_prefix("aws:principaltag/") else { return Vec::new() };
        let tags = self.identity().into_iter().flat_map(|identity| &identity.tags);
        tags.filter(|(it, _)| it.eq_ignore_ascii_case(key))
            .map(|(_, value)| value.clone())
            .collect()
    }

    /// Returns whether evaluating the policies would take too long. The size is checked first, because
    /// counting the searches parses the policies.
    fn has_too_many_policies(&self) -> bool {
        let all = || self.policies.iter().chain(&self.boundaries);
        all().map(|policy| policy.text().len()).sum::<usize>() > POLICY_BYTES_PER_CALLER_MAX
            || all().map(IdentityPolicy::searches).sum::<usize>() > SEARCHES_PER_CALLER_MAX
    }

    /// Returns whether the principal's own policies allow an action that no resource policy governs,
    /// such as `iam:CreateUser` or `kv:GetValue`, on the resource with this ARN.
    #[must_use]
    pub fn allows_iam(&self, action: &str, resource: &str, call: &CallContext) -> bool {
        self.decide_call(action, resource, call) == PolicyDecision::Allowed
    }

    /// Returns whether the principal's own policies explicitly deny an action, or a boundary does not
    /// allow it. Use this for actions that a caller may perform by default.
    #[must_use]
    pub fn denies_iam(&self, action: &str, resource: &str, call: &CallContext) -> bool {
        self.decide_call(action, resource, call) == PolicyDecision::Denied
    }

    fn decide_call(&self, action: &str, resource: &str, call: &CallContext) -> PolicyDecision {
        let facts = PrincipalCall { principal: self, call };
        let query = self.query(action, resource, &facts);
        call.minio_action.map_or_else(|| self.decide(&query), |name| self.decide_as(&query, name))
    }

    /// Returns whether the principal may perform `action`, such as `sts:AssumeRole` or
    /// `sts:TagSession`, on a role of `account`.
    #[must_use]
    pub fn may_assume(
        &self,
        account: &Account,
        role: &Identity,
        action: &str,
        call: &CallContext,
    ) -> bool {
        let Some(settings) = role.role.as_ref().filter(|_| !role.is_disabled) else { return false };
        let call = &call.clone().with_resource_account(&account.owner().0);
        let (arn, facts) = (account.identity_arn(role), PrincipalCall { principal: self, call });
        let query = self.query(action, &arn, &facts);
        let is_denied =
            |requester| settings.trust.denies_by_name(&PolicyQuery { requester, ..query });
        if self.former_requesters().any(is_denied) {
            return false;
        }
        match (self.decide(&query), settings.trust.evaluate(&query)) {
            (PolicyDecision::Denied, _)
            | (_, ResourceDecision::Denied | ResourceDecision::Silent) => false,
            (PolicyDecision::Allowed, _) => true,
            (PolicyDecision::Silent, trust) => {
                trust == ResourceDecision::AllowedForCaller && self.account() == account.owner()
            }
        }
    }

    fn query<'a>(
        &'a self,
        action: &'a str,
        arn: &'a str,
        facts: &'a PrincipalCall<'a>,
    ) -> PolicyQuery<'a> {
        let (requester, stage) = (self.requester(), EvaluationStage::Final);
        PolicyQuery { requester, action, resource: Some(arn), facts, stage }
    }
}

impl Account {
    /// Returns whether the trust policy of `role` allows `action`, such as
    /// `sts:AssumeRoleWithWebIdentity`, to the holder of a verified token from the provider with this
    /// ARN. `call` must contain the claims of the token.
    #[must_use]
    pub fn trusts_provider(
        &self,
        role: &Identity,
        provider_arn: &str,
        action: &str,
        call: &CallContext,
    ) -> bool {
        let Some(settings) = role.role.as_ref().filter(|_| !role.is_disabled) else { return false };
        let query = PolicyQuery {
            requester: Requester::Federated(provider_arn),
            action,
            resource: Some(&self.identity_arn(role)),
            facts: call,
            stage: EvaluationStage::Final,
        };
        settings.trust.evaluate(&query) == ResourceDecision::AllowedForCaller
    }
}

// The tests of other crates use this code. A test-only feature would compile every crate twice.
#[expect(clippy::unwrap_used, reason = "the input is constant")]
impl Principal {
    /// Turns the principal of a credential into the user `name` of the same account.
    pub fn into_user(self, name: &str, policies: Vec<IdentityPolicy>) -> Self {
        let user = serde_json::json!({"kind": "user", "id": "AIDA", "name": name, "path": "/", "created": 0});
        let subject = Subject::User(Arc::new(serde_json::from_value(user).unwrap()));
        Self { subject, policies, ..self }
    }

    /// Narrows the principal as the policy of a key or a session does.
    pub fn narrowed(self, policy: IdentityPolicy) -> Self {
        Self { boundaries: vec![policy], ..self }
    }
}
