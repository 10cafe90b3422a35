//! Principals, which are the callers that a statement applies to.

use serde_json::Value;

use super::json::Json;
use super::{CallerIdentity, MalformedPolicy};

/// ARN prefix of an account.
const IAM_ARN_PREFIX: &str = "arn:aws:iam::";
/// Supported principal types. Services and external identity providers are not supported.
const PRINCIPAL_TYPES: [&str; 2] = ["AWS", "CanonicalUser"];
/// Length to which older releases truncated owner IDs in their output.
const SHORT_ID_LEN: usize = 16;

/// Principal named in a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Principal {
    Anyone,
    /// Every credential of this account.
    Owner(String),
    /// The credential of this account, provided that the credential has this name.
    User(String, String),
}

/// Reference to a credential in a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrincipalRef<'a> {
    /// An owner ID or an access key ID.
    pub id: &'a str,
    /// Name of the credential, if the policy specifies it.
    pub name: Option<&'a str>,
}

impl Principal {
    /// Returns whether this principal definitely identifies `caller`.
    pub(super) fn matches(&self, caller: Option<CallerIdentity<'_>>) -> bool {
        match self {
            Self::Anyone => true,
            Self::Owner(id) => caller.is_some_and(|caller| caller.owner == id),
            Self::User(id, name) => {
                caller.is_some_and(|caller| caller.owner == id && caller.name == name)
            }
        }
    }

    /// Returns whether this principal may identify `caller`. Older releases accepted policies that
    /// identify callers by something other than a full owner ID. The denials in those policies must
    /// still apply.
    pub(super) fn may_match(&self, caller: Option<CallerIdentity<'_>>) -> bool {
        let may_match = |caller: CallerIdentity<'_>, id: &str| {
            let is_short = id.len() >= SHORT_ID_LEN && caller.owner.starts_with(id);
            is_short || caller.owner == id || caller.access_key_id == id
        };
        match self {
            Self::Anyone => true,
            Self::Owner(id) => {
                caller.is_some_and(|caller| may_match(caller, id) || caller.name == id)
            }
            Self::User(id, name) => {
                caller.is_some_and(|caller| may_match(caller, id) && caller.name == name)
            }
        }
    }

    /// Parses `*`, a bare ID, `arn:aws:iam::<id>:root` or `arn:aws:iam::<id>:user/<name>`.
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Anyone);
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
    pub(super) fn parse_list(value: Json) -> Result<Vec<Self>, MalformedPolicy> {
        let kinds = match value {
            Json::Text(text) if text == "*" => return Ok(vec![Self::Anyone]),
            Json::Map(kinds) if !kinds.is_empty() => kinds,
            _ => return Err(invalid("it must be \"*\" or an object")),
        };
        let mut principals = Vec::new();
        for (kind, value) in kinds {
            if !PRINCIPAL_TYPES.contains(&kind.as_str()) {
                return Err(invalid(&kind));
            }
            for text in value.into_strings().ok_or_else(|| invalid(&kind))? {
                principals.push(Self::parse(&text).ok_or_else(|| invalid(&text))?);
            }
        }
        Ok(principals)
    }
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
        fields.filter_map(|(_, field)| field.as_object_mut()).flat_map(|kinds| kinds.values_mut());
    for kind in kinds {
        let principals: Vec<&mut Value> = match kind {
            Value::Array(list) => list.iter_mut().collect(),
            one => vec![one],
        };
        for principal in principals {
            let Some(text) = principal.as_str().filter(|text| *text != "*") else { continue };
            let reference = PrincipalRef::parse(text).ok_or_else(|| invalid(text))?;
            let owner = resolve_owner(reference).ok_or_else(|| {
                invalid(&format!("{text} does not exist; specify an owner ID or an access key ID"))
            })?;
            if owner != reference.id {
                *principal = Value::String(reference.text(&owner));
                changed = true;
            }
        }
    }
    Ok(changed.then(|| document.to_string()))
}
