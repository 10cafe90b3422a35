//! Principals, which are the callers that a statement applies to.

use serde_json::Value;

use super::json::Json;
use super::statement::PolicyKind;
use super::{AccountNumber, CallerIdentity, MalformedPolicy, Requester};

/// ARN prefix of an account.
const IAM_ARN_PREFIX: &str = "arn:aws:iam::";
/// ARN prefix of a session of a role.
const STS_ARN_PREFIX: &str = "arn:aws:sts::";

/// The principal types that name accounts, users and roles.
pub(super) const ACCOUNT_TYPES: [&str; 2] = ["AWS", "CanonicalUser"];

/// The separator before the unique ID to which the name of a user or a role is pinned. No name has it.
pub(super) const PIN_SEPARATOR: char = '#';

/// The only service that sends requests to buckets.
const LOGGING_SERVICE: &str = "logging.s3.amazonaws.com";
/// Length to which older releases truncated owner IDs in their output.
const SHORT_ID_LEN: usize = 16;

/// Principal named in a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Principal {
    Anyone,
    /// Every credential of this account.
    Owner(String),
    /// The user or the root credential of this account that has this name. The name may have a path.
    User(String, String),
    /// Every session of the role of this account that has this name. The name may have a path.
    Role(String, String),
    /// One session of a role, as `ROLE/SESSION`.
    RoleSession(String, String),
    /// The holders of tokens from the OIDC provider with this ARN.
    Federated(String),
    /// A service, such as server access logging.
    Service(String),
}

/// Reference to a credential in a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrincipalRef<'a> {
    /// An owner ID, an account number or an access key ID.
    pub id: &'a str,
    /// Name of the credential or user, if the policy specifies it.
    pub name: Option<&'a str>,
}

impl Principal {
    /// Returns whether this principal identifies `requester` or its account.
    pub(super) fn matches(&self, requester: Requester<'_>) -> bool {
        match self {
            Self::Owner(id) => requester.is_of_account(id),
            // This form named a whole account before accounts had users, and a deny must still do so.
            Self::User(id, name)
                if requester.root().is_some_and(|root| root.owner == id && root.name == name) =>
            {
                true
            }
            _ => self.names(requester),
        }
    }

    /// Returns whether this principal identifies `requester` itself.
    pub(super) fn names(&self, requester: Requester<'_>) -> bool {
        let is_named = |listed: &str, name: &str, unique_id: &str| {
            let listed = listed.rsplit('/').next().unwrap_or_default();
            match listed.split_once(PIN_SEPARATOR) {
                Some((_, pinned)) => pinned == unique_id,
                None => listed.eq_ignore_ascii_case(name),
            }
        };
        match (self, requester) {
            (Self::Federated(listed), Requester::Federated(arn)) => listed == arn,
            (_, Requester::Federated(_)) => false,
            (Self::Anyone, _) => true,
            (Self::Service(listed), Requester::Service(name)) => listed == name,
            (Self::Owner(id), Requester::Root(_)) => requester.is_of_account(id),
            (Self::User(id, listed), Requester::Root(root)) => {
                requester.is_of_account(id) && listed == root.name
            }
            (Self::User(id, listed), Requester::User { name, unique_id, .. })
            | (Self::Role(id, listed), Requester::Role { name, unique_id, .. }) => {
                requester.is_of_account(id) && is_named(listed, name, unique_id)
            }
            (Self::RoleSession(id, listed), Requester::Role { name, unique_id, session, .. }) => {
                let is_listed = |(role, listed): (&str, &str)| {
                    is_named(role, name, unique_id) && listed == session
                };
                requester.is_of_account(id) && listed.split_once('/').is_some_and(is_listed)
            }
            _ => false,
        }
    }

    /// Returns whether this principal may identify `requester`. Older releases accepted policies that
    /// identify callers by something other than a full owner ID. The denials in those policies must
    /// still apply.
    pub(super) fn may_match(&self, requester: Requester<'_>) -> bool {
        let may_be = |root: CallerIdentity<'_>, id: &str| {
            root.access_key_id == id || (id.len() >= SHORT_ID_LEN && root.owner.starts_with(id))
        };
        self.matches(requester)
            || match (self, requester.root()) {
                (Self::Anyone, _) => true,
                (Self::Owner(id), Some(root)) => may_be(root, id) || root.name == id,
                (Self::User(id, name), Some(root)) => may_be(root, id) && root.name == name,
                _ => false,
            }
    }

    pub(super) const fn is_federated(&self) -> bool {
        matches!(self, Self::Federated(_))
    }

    /// Parses `*`, a bare ID, or the ARN of an account, a user, a role or a session of a role.
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Anyone);
        }
        if let Some((id, name)) = split_arn(text, IAM_ARN_PREFIX, "role/") {
            return Some(Self::Role(id, name));
        }
        if let Some((id, name)) = split_arn(text, STS_ARN_PREFIX, "assumed-role/") {
            return name.contains('/').then_some(Self::RoleSession(id, name));
        }
        let reference = PrincipalRef::parse(text)?;
        let id = reference.id.to_owned();
        Some(match reference.name {
            Some(name) => Self::User(id, name.to_owned()),
            None => Self::Owner(id),
        })
    }

    /// Parses the value of a `Principal` or `NotPrincipal` field.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first value that is not a valid principal.
    pub(super) fn parse_list(
        value: Json,
        policy: PolicyKind,
    ) -> Result<Vec<Self>, MalformedPolicy> {
        let kinds = match value {
            Json::Text(text) if text == "*" => return Ok(vec![Self::Anyone]),
            Json::Map(kinds) if !kinds.is_empty() => kinds,
            _ => return Err(invalid("it must be \"*\" or an object")),
        };
        let mut principals = Vec::new();
        for (kind, value) in kinds {
            let parse = |text: &str| match (kind.as_str(), policy) {
                (kind, _) if ACCOUNT_TYPES.contains(&kind) => {
                    Self::parse(text).ok_or_else(|| invalid(text))
                }
                ("Federated", PolicyKind::Trust) => {
                    split_arn(text, IAM_ARN_PREFIX, "oidc-provider/")
                        .map(|_| Self::Federated(text.to_owned()))
                        .ok_or_else(|| invalid(text))
                }
                // No service assumes roles, but tools create roles that trust one.
                ("Service", _) if policy == PolicyKind::Trust || text == LOGGING_SERVICE => {
                    Ok(Self::Service(text.to_owned()))
                }
                _ => Err(invalid(&kind)),
            };
            for text in value.into_strings().ok_or_else(|| invalid(&kind))? {
                principals.push(parse(&text)?);
            }
        }
        Ok(principals)
    }
}

/// Splits `<prefix><account number>:<kind><name>` into the account number and the name.
fn split_arn(text: &str, prefix: &str, kind: &str) -> Option<(String, String)> {
    let (number, resource) = text.strip_prefix(prefix)?.split_once(':')?;
    let name =
        resource.strip_prefix(kind).filter(|name| !name.is_empty() && !name.contains('*'))?;
    AccountNumber::parse(number).map(|_| (number.to_owned(), name.to_owned()))
}

impl<'a> PrincipalRef<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let is_id =
            |id: &&str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let Some(rest) = text.strip_prefix(IAM_ARN_PREFIX) else {
            return Some(text).filter(is_id).map(|id| Self { id, name: None });
        };
        let (id, detail) = rest.split_once(':').filter(|(id, _)| is_id(id))?;
        if detail == "root" {
            return Some(Self { id, name: None });
        }
        let name = detail.strip_prefix("user/").filter(|name| !name.is_empty())?;
        Some(Self { id, name: Some(name) })
    }

    fn text(self, owner: &str) -> String {
        match self.name {
            Some(name) => format!("{IAM_ARN_PREFIX}{owner}:user/{name}"),
            None => owner.to_owned(),
        }
    }
}

fn invalid(detail: &str) -> MalformedPolicy {
    MalformedPolicy::new(format!("Invalid principal in policy: {detail}"))
}

/// Returns the policy text with each principal replaced by its owner ID, as returned by
/// `resolve_owner`. Returns `None` if the policy already uses only owner IDs.
///
/// # Errors
/// Returns [`MalformedPolicy`] if a principal does not exist, because a denial for such a principal
/// would silently have no effect.
pub(super) fn with_owner_ids(
    text: &str,
    resolve_owner: &dyn Fn(PrincipalRef<'_>) -> Option<String>,
) -> Result<Option<String>, MalformedPolicy> {
    let mut changed = false;
    let mut document: Value =
        serde_json::from_str(text).map_err(|error| MalformedPolicy::new(error.to_string()))?;
    let statements: Vec<&mut Value> = match document.get_mut("Statement") {
        Some(Value::Array(list)) => list.iter_mut().collect(),
        Some(one) => vec![one],
        None => Vec::new(),
    };
    let fields = statements.into_iter().filter_map(Value::as_object_mut).flat_map(|statement| {
        statement
            .iter_mut()
            .filter(|(name, _)| ["Principal", "NotPrincipal"].contains(&name.as_str()))
    });
    let kinds =
        fields.filter_map(|(_, field)| field.as_object_mut()).flat_map(|kinds| kinds.iter_mut());
    for (_, kind) in kinds.filter(|(name, _)| ACCOUNT_TYPES.contains(&name.as_str())) {
        let principals: Vec<&mut Value> = match kind {
            Value::Array(list) => list.iter_mut().collect(),
            one => vec![one],
        };
        for principal in principals {
            let Some(text) = principal.as_str().filter(|text| *text != "*") else { continue };
            let parsed = Principal::parse(text);
            let reference = match &parsed {
                Some(Principal::Role(id, _) | Principal::RoleSession(id, _)) => {
                    PrincipalRef { id, name: None }
                }
                _ => PrincipalRef::parse(text).ok_or_else(|| invalid(text))?,
            };
            let owner = resolve_owner(reference).ok_or_else(|| {
                invalid(&format!("{text} does not exist; specify an account number, an owner ID or an access key ID"))
            })?;
            if owner != reference.id {
                *principal = Value::String(reference.text(&owner));
                changed = true;
            }
        }
    }
    Ok(changed.then(|| document.to_string()))
}
