//! Principals, which are the callers that a statement applies to.

use serde_json::Value;

use super::json::Json;
use super::{MalformedPolicy, Who};

/// ARN prefix of an account.
const IDENTITY: &str = "arn:aws:iam::";
/// Supported principal types. Services and external identity providers are not supported.
const KINDS: [&str; 2] = ["AWS", "CanonicalUser"];
/// Length to which older releases truncated owner IDs in their output.
const SHORT_ID: usize = 16;

/// Principal named in a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Principal {
    Everybody,
    /// Every credential of this account.
    Owner(String),
    /// The credential of this account, provided that it has this name.
    User(String, String),
}

/// Reference to a credential in a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Named<'a> {
    /// An owner ID or an access key ID.
    pub id: &'a str,
    /// Name of the credential, if the policy specifies it.
    pub name: Option<&'a str>,
}

impl Principal {
    /// Returns whether this principal definitely identifies `who`.
    pub(super) fn is(&self, who: Option<Who<'_>>) -> bool {
        match self {
            Self::Everybody => true,
            Self::Owner(id) => who.is_some_and(|who| who.owner == id),
            Self::User(id, name) => who.is_some_and(|who| who.owner == id && who.name == name),
        }
    }

    /// Returns whether this principal may identify `who`. Older releases accepted policies that
    /// identify callers by something other than a full owner ID, and the denials in those policies
    /// must still apply.
    pub(super) fn may_be(&self, who: Option<Who<'_>>) -> bool {
        let may_be = |who: Who<'_>, id: &str| {
            let is_short = id.len() >= SHORT_ID && who.owner.starts_with(id);
            is_short || who.owner == id || who.access_key_id == id
        };
        match self {
            Self::Everybody => true,
            Self::Owner(id) => who.is_some_and(|who| may_be(who, id) || who.name == id),
            Self::User(id, name) => who.is_some_and(|who| may_be(who, id) && who.name == name),
        }
    }

    /// Parses `*`, a bare ID, `arn:aws:iam::<id>:root` or `arn:aws:iam::<id>:user/<name>`.
    fn read(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Everybody);
        }
        let named = Named::read(text)?;
        let id = named.id.to_owned();
        Some(match named.name {
            Some(name) => Self::User(id, name.to_owned()),
            None => Self::Owner(id),
        })
    }

    /// Parses the value of a `Principal` or `NotPrincipal` field.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first value that is not a valid principal.
    pub(super) fn list(value: Json) -> Result<Vec<Self>, MalformedPolicy> {
        let kinds = match value {
            Json::Text(text) if text == "*" => return Ok(vec![Self::Everybody]),
            Json::Map(kinds) if !kinds.is_empty() => kinds,
            _ => return Err(invalid("it must be \"*\" or an object")),
        };
        let mut principals = Vec::new();
        for (kind, value) in kinds {
            if !KINDS.contains(&kind.as_str()) {
                return Err(invalid(&kind));
            }
            for text in value.texts().ok_or_else(|| invalid(&kind))? {
                principals.push(Self::read(&text).ok_or_else(|| invalid(&text))?);
            }
        }
        Ok(principals)
    }
}

impl<'a> Named<'a> {
    fn read(text: &'a str) -> Option<Self> {
        let is_id =
            |id: &&str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let Some(rest) = text.strip_prefix(IDENTITY) else {
            return Some(text).filter(is_id).map(|id| Self { id, name: None });
        };
        let (id, what) = rest.split_once(':').filter(|(id, _)| is_id(id))?;
        if what == "root" {
            return Some(Self { id, name: None });
        }
        let name = what.strip_prefix("user/").filter(|name| !name.is_empty())?;
        Some(Self { id, name: Some(name) })
    }

    fn text(self, owner: &str) -> String {
        match self.name {
            Some(name) => format!("{IDENTITY}{owner}:user/{name}"),
            None => owner.to_owned(),
        }
    }
}

fn invalid(what: &str) -> MalformedPolicy {
    MalformedPolicy::new(format!("Invalid principal in policy: {what}"))
}

/// Returns the policy text with each principal replaced by the owner ID that `owner_of` resolves it
/// to, or `None` if the policy already uses only owner IDs.
///
/// # Errors
/// Returns [`MalformedPolicy`] if a principal does not exist, because a denial for such a principal
/// would silently have no effect.
pub(super) fn with_owner_ids(
    text: &str,
    owner_of: &dyn Fn(Named<'_>) -> Option<String>,
) -> Result<Option<String>, MalformedPolicy> {
    let mut is_new = false;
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
            let named = Named::read(text).ok_or_else(|| invalid(text))?;
            let owner = owner_of(named).ok_or_else(|| {
                invalid(&format!("{text} does not exist; specify an owner ID or an access key ID"))
            })?;
            if owner != named.id {
                *principal = Value::String(named.text(&owner));
                is_new = true;
            }
        }
    }
    Ok(is_new.then(|| document.to_string()))
}
