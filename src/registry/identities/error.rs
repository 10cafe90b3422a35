//! The errors of identity management and of authentication.

use crate::error::RegistryError;
use crate::settings::policy::MalformedPolicy;

/// An error from reading or changing identities. The variants are IAM's error codes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IamError {
    /// The account, user, group, role, policy, provider or key does not exist.
    #[error("{0}")]
    NoSuchEntity(String),
    /// The name or the access key ID is in use.
    #[error("{0}")]
    EntityAlreadyExists(String),
    /// Other entities still depend on the entity that was to be deleted.
    #[error("{0}")]
    DeleteConflict(String),
    /// The change would exceed one of the [limits](super::limits).
    #[error("{0}")]
    LimitExceeded(String),
    /// A policy is invalid.
    #[error("{0}")]
    MalformedPolicyDocument(String),
    /// A name, path, tag or duration is invalid.
    #[error("{0}")]
    ValidationError(String),
    /// The policies and tags of a session do not fit in a token.
    #[error("{0}")]
    PackedPolicyTooLarge(String),
    /// The caller may not make the change.
    #[error("{0}")]
    AccessDenied(String),
    /// The change could not be stored.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl IamError {
    /// Returns the error code as AWS spells it.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NoSuchEntity(_) => "NoSuchEntity",
            Self::EntityAlreadyExists(_) => "EntityAlreadyExists",
            Self::DeleteConflict(_) => "DeleteConflict",
            Self::LimitExceeded(_) => "LimitExceeded",
            Self::MalformedPolicyDocument(_) => "MalformedPolicyDocument",
            Self::ValidationError(_) => "ValidationError",
            Self::PackedPolicyTooLarge(_) => "PackedPolicyTooLarge",
            Self::AccessDenied(_) => "AccessDenied",
            Self::Registry(RegistryError::Internal { .. }) => "ServiceFailure",
            Self::Registry(_) => "ServiceUnavailable",
        }
    }

    pub(super) fn missing(noun: &str, name: &str) -> Self {
        Self::NoSuchEntity(format!("The {noun} with name {name} cannot be found."))
    }

    pub(super) fn exists(noun: &str, name: &str) -> Self {
        Self::EntityAlreadyExists(format!("A {noun} with name {name} already exists."))
    }

    /// Fails if `count` items leave no room for another one.
    pub(super) fn check_room(count: usize, limit: usize, items: &str) -> Result<(), Self> {
        match count < limit {
            true => Ok(()),
            false => {
                Err(Self::LimitExceeded(format!("Cannot exceed the limit of {limit} {items}.")))
            }
        }
    }
}

impl From<MalformedPolicy> for IamError {
    fn from(error: MalformedPolicy) -> Self {
        Self::MalformedPolicyDocument(error.0)
    }
}

/// The reason why an access key ID and a session token identify no principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrincipalError {
    /// The key does not exist, is disabled or has expired, or its user is disabled. The sender has
    /// not proved that it holds the key, so it is not told which.
    #[error("The access key id you provided does not exist in our records.")]
    UnknownKey,
    /// The token is corrupt, belongs to another key, or was revoked.
    #[error("The provided token is malformed or otherwise invalid.")]
    InvalidToken,
    /// The session has ended.
    #[error("The provided token has expired.")]
    ExpiredToken,
    /// The token was issued after a change to the account that this node has not received.
    #[error("This node has not received the latest change to the account. Retry the request.")]
    Behind,
}
