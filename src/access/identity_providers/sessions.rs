//! The exchange of a verified identity for temporary credentials.
//!
//! A session either assumes a role whose trust policy accepts the token, or has the policies that a
//! claim or the LDAP settings name. The name of a session without a role always derives from the
//! verified identity, because policies can refer to that name.

use std::sync::Arc;

use prometheus::IntCounterVec;

use quorate_base::env::{PerNode, metrics};
use quorate_registry::identities::limits::{
    ROLE_SESSION_SECONDS_DEFAULT, ROLE_SESSION_SECONDS_MAX,
};
use quorate_registry::identities::{
    Account, CallContext, IdentityKind, OperatorSignIn, SessionCredentials, SessionRequest,
    SessionSubject, TagMap, UNKNOWN_KEYS,
};
use quorate_registry::ldap_names::conventional_dn;
use quorate_registry::settings::policy::IdentityPolicy;
use quorate_registry::{OwnerId, Registry};

use super::claims::{self, Values};
use super::error::FederationError;
use super::ldap::LdapUser;
use super::oidc::{self, Callback, Claims, PolicyClaim};
use super::placeholder::is_mistaken_role;
use super::policy_names;
use super::providers::{ConsoleSignOn, Federation};
use super::session_tags::SessionTags;

const ASSUME_ACTION: &str = "sts:AssumeRoleWithWebIdentity";
const TAG_ACTION: &str = "sts:TagSession";
/// The claims that a role's session also stores under the name of the issuer.
const ROLE_CLAIMS: [&str; 4] = ["sub", "aud", "email", "preferred_username"];

static SIGN_INS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_federation_sign_ins_total",
        "Number of sign-ins through an identity provider. The method label is web_identity, ldap \
         or console; outcome is ok, rejected (invalid token or password), denied (no permission), \
         throttled or unavailable.",
        &["method", "outcome"],
    )
});

/// The duration of a new session.
#[derive(Clone, Copy)]
pub enum Lifetime {
    /// One hour.
    Default,
    /// This number of seconds.
    Seconds(u32),
    /// The role's maximum, or twelve hours without a role.
    Longest,
}

/// The parameters that every sign-in has.
pub struct SignIn<'a> {
    /// The registry that holds the accounts. It must be ready for authorization decisions.
    pub registry: &'a Registry,
    /// The properties of the request that a trust policy can test.
    pub call: CallContext,
    /// The duration of the session.
    pub lifetime: Lifetime,
    /// A policy that narrows the session.
    pub policy: Option<IdentityPolicy>,
    /// The function that receives the verified identity for the audit log, even if the sign-in is
    /// then denied. The identity is `ISSUER#SUBJECT` or the distinguished name of an LDAP user.
    pub on_verified: fn(&str),
}

/// The role that a caller asks for.
#[derive(Clone, Copy)]
pub(crate) struct RoleRequest<'a> {
    /// The ARN of the role.
    pub(crate) arn: &'a str,
    /// The name of the session.
    pub(crate) session_name: &'a str,
}

/// A new session of a token's holder.
pub struct WebSession {
    /// The temporary credentials.
    pub credentials: SessionCredentials,
    /// The account in which the session acts.
    pub account: OwnerId,
    /// The client ID that the token was accepted for.
    pub(crate) audience: String,
}

/// The access of a user who has signed in to the console.
pub enum ConsoleAccess {
    /// The user is an operator of the cluster.
    Operator(OperatorSignIn),
    /// The user, who has this display name, acts with temporary credentials.
    Session(String, Box<WebSession>),
}

/// Counts the outcome of a sign-in.
fn record<T>(method: &str, result: Result<T, FederationError>) -> Result<T, FederationError> {
    let outcome = result.as_ref().map_or_else(FederationError::outcome_label, |_| "ok");
    SIGN_INS.with_label_values(&[method, outcome]).inc();
    result
}

fn denied(reason: impl Into<String>) -> FederationError {
    FederationError::Denied(reason.into())
}

/// Returns the same error whether the role or the provider is missing or the trust policy rejects
/// the token, so that a caller learns nothing about another account.
fn untrusted() -> FederationError {
    denied("the role does not exist or does not trust this token")
}

impl Lifetime {
    const fn seconds(self, longest: u32) -> u32 {
        match self {
            Self::Default => ROLE_SESSION_SECONDS_DEFAULT,
            Self::Seconds(seconds) => seconds,
            Self::Longest => longest,
        }
    }
}

impl SignIn<'_> {
    fn report(&self, claims: &Claims) {
        (self.on_verified)(&format!("{}#{}", claims.issuer, claims.subject));
    }

    /// Returns the account that an ARN names by its number or its owner ID, if that account exists.
    fn account_of(&self, arn: &str) -> Option<OwnerId> {
        let id = arn.split(':').nth(4)?;
        let by_owner_id =
            || Some(self.registry.credential_of(&OwnerId(id.to_owned()))?.owner.clone());
        self.registry.account_by_number(id).or_else(by_owner_id)
    }

    /// Returns the account that the configuration names by its number or its root access key.
    fn configured_account(&self, name: &str) -> Result<Arc<Account>, FederationError> {
        let by_key = || Some(self.registry.credential(name)?.owner.clone());
        let owner = self.registry.account_by_number(name).or_else(by_key).ok_or_else(|| {
            denied("the account that the node configuration names for this provider does not exist")
        })?;
        Ok(self.registry.account(&owner)?)
    }

    fn issue(
        &self,
        subject: SessionSubject<'_>,
        name: &str,
        claims: Values,
    ) -> Result<SessionCredentials, FederationError> {
        let settings = match subject {
            SessionSubject::Role { role, .. } => role.role.as_ref(),
            _ => None,
        };
        let longest = settings.map_or(ROLE_SESSION_SECONDS_MAX, |it| it.max_session_seconds);
        let (seconds, policy) = (self.lifetime.seconds(longest), self.policy.clone());
        let request =
            SessionRequest { subject, name, seconds, policy, tags: TagMap::new(), claims };
        Ok(self.registry.issue_session(request)?)
    }

    fn assume_role(
        &self,
        claims: &Claims,
        request: RoleRequest<'_>,
    ) -> Result<WebSession, FederationError> {
        let account =
            self.registry.account(&self.account_of(request.arn).ok_or_else(untrusted)?)?;
        let provider = account.providers().find(|it| it.url == claims.issuer);
        let provider = provider.ok_or_else(untrusted)?;
        let audience = claims.audience(&provider.client_ids)?;
        let arn = account.arn(request.arn.splitn(6, ':').nth(5).unwrap_or_default());
        let name = arn.rsplit('/').next().unwrap_or_default();
        let role = account.identity(IdentityKind::Role, name).ok();
        let role = role.filter(|role| account.identity_arn(role).eq_ignore_ascii_case(&arn));
        let role = role.ok_or_else(untrusted)?;

        let (values, tags) =
            (claims::by_condition_name(claims, &audience), SessionTags::of(claims)?);
        let call = self.call.clone().with("sts:RoleSessionName", request.session_name);
        let call = call.with_resource_account(&account.owner().0);
        let call = with_values(call.with_resource_tags(&role.tags), provider.name(), ':', &values);
        let call = with_values(call, "jwt", ':', &values);
        let unknown = [provider.name(), "jwt"].map(|it| claims::unknown_keys(claims, it));
        let call = unknown.iter().flatten().fold(call, |call, key| call.with(UNKNOWN_KEYS, key));
        let call = tags.values.keys().fold(call, |call, key| call.with("aws:TagKeys", key));
        let call = with_values(call, "aws:RequestTag", '/', &tags.values);
        let provider_arn = account.provider_arn(provider);
        let trusts = |action: &str| account.trusts_provider(role, &provider_arn, action, &call);
        if !trusts(ASSUME_ACTION) {
            return Err(untrusted());
        }
        if !tags.values.is_empty() && !trusts(TAG_ACTION) {
            return Err(denied(
                "the token has session tags, so the role must allow sts:TagSession",
            ));
        }

        let mut kept = claims::select(&values, provider.name(), &ROLE_CLAIMS);
        kept.extend(claims::session_values(claims, &audience));
        kept.insert("aws:FederatedProvider".to_owned(), vec![provider_arn]);
        kept.extend(tags.into_session_values());
        let subject = SessionSubject::Role { account: &account, role, caller: None };
        let credentials = self.issue(subject, request.session_name, kept)?;
        Ok(WebSession { credentials, account: account.owner().clone(), audience })
    }

    /// Denies an ARN that was meant as a role, but has the number of no account.
    fn check_placeholder(&self, arn: &str, rules: &PolicyClaim) -> Result<(), FederationError> {
        let account = self.configured_account(&rules.account)?;
        match is_mistaken_role(self.registry, arn, account.owner()) {
            true => Err(denied(
                "RoleArn names no account of this cluster; use the number of the role's account",
            )),
            false => Ok(()),
        }
    }

    fn with_mapped_policies(
        &self,
        account: &Account,
        user: LdapUser,
    ) -> Result<SessionCredentials, FederationError> {
        let LdapUser { dn, names, groups, policies, possible_policies } = user;
        if policies.is_empty() {
            return Err(denied("ldap.policies gives this user no policy"));
        }
        // The missing policy may be the one that restricts the user.
        if let Some(missing) = policies.iter().find(|name| account.policy_by_name(name).is_err()) {
            return Err(denied(format!(
                "ldap.policies gives this user the policy '{missing}', which does not exist; \
                 create the policy or remove it from ldap.policies"
            )));
        }
        let possible = possible_policies.iter().map(String::as_str);
        if let Some(name) = policy_names::omitted_restriction(account, &policies, possible) {
            return Err(denied(format!(
                "ldap.policies maps the restricting policy '{name}' to a group of this user that \
                 the group search misses; extend ldap.group_base_dn, or list the user in the group \
                 if only gidNumber refers to it"
            )));
        }
        let name = claims::session_name(names.first().unwrap_or(&dn));
        let groups: Vec<String> = groups.iter().map(|group| conventional_dn(group)).collect();
        let kept = [("ldap:user", vec![dn]), ("ldap:username", names), ("ldap:groups", groups)];
        let kept = Values::from(kept.map(|(key, values)| (key.to_owned(), values)));
        self.issue(SessionSubject::External { account, policies: &policies }, &name, kept)
    }

    fn with_claimed_policies(
        &self,
        claims: &Claims,
        rules: &PolicyClaim,
        audience: String,
    ) -> Result<WebSession, FederationError> {
        let account = self.configured_account(&rules.account)?;
        let named = claims.get(&rules.claim).map(|claim| policy_names::claimed(&account, claim));
        let policies = named.transpose()?.unwrap_or_default();
        if policies.is_empty() {
            let claim = &rules.claim;
            return Err(denied(format!("the token's '{claim}' claim names no policy that exists")));
        }
        let mut kept = claims::session_values(claims, &audience);
        kept.extend(SessionTags::of(claims)?.into_session_values());
        let subject = SessionSubject::External { account: &account, policies: &policies };
        let credentials = self.issue(subject, &claims::session_name(&claims.subject), kept)?;
        Ok(WebSession { credentials, account: account.owner().clone(), audience })
    }
}

/// Adds each entry of `values` to a call, under the key `PREFIX`, `separator` and its name.
fn with_values(
    mut call: CallContext,
    prefix: &str,
    separator: char,
    values: &Values,
) -> CallContext {
    for (name, texts) in values {
        let key = format!("{prefix}{separator}{name}");
        call = texts.iter().fold(call, |call, text| call.with(&key, text));
    }
    call
}

impl Federation {
    /// Exchanges a token for a session, and also returns the token's claims.
    ///
    /// An ARN that names no account of this cluster counts as no role, unless it has the name of an
    /// existing role.
    pub(crate) async fn web_identity(
        &self,
        sign_in: &SignIn<'_>,
        token: &str,
        role: Option<RoleRequest<'_>>,
    ) -> Result<(WebSession, Claims), FederationError> {
        let result = oidc::verify(&self.issuers, token).await.and_then(|(issuer, claims)| {
            sign_in.report(&claims);
            let session = match (role, &issuer.settings.policy_claim) {
                (Some(role), rules)
                    if rules.is_none() || sign_in.account_of(role.arn).is_some() =>
                {
                    sign_in.assume_role(&claims, role)?
                }
                (_, Some(rules)) => {
                    let audience = claims.audience(&rules.client_ids)?;
                    role.map_or(Ok(()), |role| sign_in.check_placeholder(role.arn, rules))?;
                    sign_in.with_claimed_policies(&claims, rules, audience)?
                }
                (_, None) => {
                    return Err(denied(
                        "RoleArn is required, because the issuer has no policy_claim",
                    ));
                }
            };
            Ok((session, claims))
        });
        record("web_identity", result)
    }

    /// Exchanges the name and password of an LDAP user for a session.
    pub(crate) async fn ldap_identity(
        &self,
        sign_in: &SignIn<'_>,
        username: &str,
        password: &str,
    ) -> Result<SessionCredentials, FederationError> {
        let directory = self.directory.as_ref().ok_or_else(|| {
            FederationError::Invalid("this node has no LDAP server; set ldap.url".to_owned())
        })?;
        let restricted = sign_in
            .configured_account(&directory.settings.account)
            .map(|account| policy_names::restricted(&account, &directory.settings.policies))
            .unwrap_or_default();
        let result =
            directory.authenticate(username, password, &restricted).await.and_then(|user| {
                (sign_in.on_verified)(&user.dn);
                let account = sign_in.configured_account(&directory.settings.account)?;
                sign_in.with_mapped_policies(&account, user)
            });
        record("ldap", result)
    }
}

impl ConsoleSignOn {
    /// Completes the authorization code flow, and determines the user's access.
    pub async fn finish(
        &self,
        sign_in: &SignIn<'_>,
        callback: &Callback,
    ) -> Result<ConsoleAccess, FederationError> {
        let claims = self.flow.finish(callback).await;
        record("console", claims.and_then(|claims| self.access(sign_in, &claims)))
    }

    fn access(
        &self,
        sign_in: &SignIn<'_>,
        claims: &Claims,
    ) -> Result<ConsoleAccess, FederationError> {
        sign_in.report(claims);
        let mut values = self.operator_claim.iter().flat_map(|claim| claims.values(claim));
        if values.any(|value| self.operator_values.contains(&value)) {
            let operator = sign_in.registry.operator_sign_in(&|claim| claims.values(claim));
            return Ok(ConsoleAccess::Operator(operator));
        }
        // An operator can sign in during an outage of the registry, in order to repair the cluster.
        if let Some(reason) = sign_in.registry.unready() {
            return Err(FederationError::Unready(reason));
        }
        let rules = &self.flow.issuer.settings.policy_claim;
        // A trust policy may deny by a missing claim, so only a policy claim works without UserInfo.
        let names_policies = rules.as_ref().is_some_and(|it| claims.get(&it.claim).is_some());
        if claims.is_incomplete && (self.role_arn.is_some() || !names_policies) {
            return Err(FederationError::UserInfoUnavailable);
        }
        let session = match (&self.role_arn, rules) {
            (Some(arn), _) => {
                let session_name = &claims::session_name(&claims.subject);
                sign_in.assume_role(claims, RoleRequest { arn, session_name })?
            }
            (None, Some(rules)) => {
                sign_in.with_claimed_policies(claims, rules, self.flow.client.id.clone())?
            }
            (None, None) => return Err(denied("only operators can use single sign-on here")),
        };
        Ok(ConsoleAccess::Session(claims::display_name(claims), Box::new(session)))
    }
}
