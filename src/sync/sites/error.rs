//! The error type of operations that involve other sites.

use serde::{Deserialize, Serialize};

use quorate_base::codec::{DecodeError, EncodeError};
use quorate_cluster::tables::Outcome;
use quorate_registry::RegistryError;

/// The reason for rejecting a signature. Sites recognize it, so it is part of the wire format.
pub(super) const WRONG_KEY: &str = "the request was not signed with this cluster's site key";

/// The error of an operation on sites. Errors are sent between sites, so the variant and field names
/// are part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SiteError {
    /// This cluster is not a site.
    #[error("this cluster has no sites; add one with 'quorate site add'")]
    NoSites,
    /// The site list has no site with this name.
    #[error("there is no site named '{0}'; 'quorate site list' shows the names")]
    UnknownSite(String),
    /// No endpoint of a site sent a valid response.
    #[error("site '{site}' is unreachable: {reason}")]
    Unreachable {
        /// The name of the site.
        site: String,
        /// The cause.
        reason: String,
        /// Whether the site may have received the request.
        outcome: Outcome,
    },
    /// A request claims to come from a site, but does not prove it.
    #[error("cannot authenticate the request from another site: {0}")]
    Unauthenticated(String),
    /// The site does not decide changes now. The request had no effect.
    #[error(
        "site '{0}' is not the principal, or is still taking that role over; nothing was changed, \
         retry the request"
    )]
    NotPrincipal(String),
    /// The request was based on an outdated value, and had no effect.
    #[error("the request conflicted with another change; nothing was changed, retry the request")]
    Conflict,
    /// A value in the request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request is not allowed in the current state, and had no effect.
    #[error("{0}")]
    Refused(String),
    /// The request could lose data, and was not forced.
    #[error("{0}")]
    Dangerous(String),
    /// The registry of this or another site failed.
    #[error("{0}")]
    Registry(RegistryError),
}

impl SiteError {
    /// Returns whether another site responded, but uses another site key.
    pub(super) fn is_wrong_key(&self) -> bool {
        match self {
            Self::Unreachable { reason, .. } => reason.ends_with(WRONG_KEY),
            other => matches!(other, Self::Unauthenticated(_)),
        }
    }

    /// Returns the message without the name of an unreachable site.
    pub(super) fn cause(self) -> String {
        match self {
            Self::Unreachable { reason, .. } => reason,
            other => other.to_string(),
        }
    }
}

impl From<RegistryError> for SiteError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Superseded | RegistryError::Overtaken => Self::Conflict,
            other => Self::Registry(other),
        }
    }
}

impl From<SiteError> for RegistryError {
    fn from(error: SiteError) -> Self {
        let reason = error.to_string();
        match error {
            SiteError::Registry(error) => error,
            SiteError::Conflict => Self::Superseded,
            SiteError::Unreachable { outcome, .. } => Self::Unavailable { outcome, reason },
            SiteError::NoSites | SiteError::Unauthenticated(_) | SiteError::NotPrincipal(_) => {
                Self::Unavailable { outcome: Outcome::None, reason }
            }
            SiteError::UnknownSite(_)
            | SiteError::Invalid(_)
            | SiteError::Refused(_)
            | SiteError::Dangerous(_) => Self::Refused { reason },
        }
    }
}

impl From<EncodeError> for SiteError {
    fn from(error: EncodeError) -> Self {
        Self::Registry(error.into())
    }
}

impl From<DecodeError> for SiteError {
    fn from(_: DecodeError) -> Self {
        // The decoder's message may quote a secret.
        let reason = "cannot decode a message from another site; run the same release at all sites";
        Self::Registry(RegistryError::Internal { reason: reason.to_owned() })
    }
}
