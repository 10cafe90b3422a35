//! The errors of imports.

use quorate_catalog::CatalogError;
use quorate_network::client::s3::RemoteError;
use quorate_registry::RegistryError;

/// An error from copying an object or from managing an import. Its text is for operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// A request to the origin failed.
    #[error("cannot read from the origin: {0}")]
    Origin(#[from] RemoteError),
    /// The data from the origin was incomplete or did not match its digests.
    #[error("cannot verify the data from the origin: {0}")]
    Corrupt(String),
    /// The cluster could not store the object or the progress.
    #[error("{0}")]
    Unavailable(String),
    /// The target, the bucket or the object cannot be used for an import.
    #[error("{0}")]
    Invalid(String),
    /// The bucket's state does not allow the operation.
    #[error("{0}")]
    Conflict(String),
}

impl ImportError {
    /// Names the version that the error concerns.
    pub(super) fn in_version(self, id: &str) -> Self {
        let named = |reason: String| format!("{reason} (version {id})");
        match self {
            _ if id == "null" => self,
            Self::Corrupt(reason) => Self::Corrupt(named(reason)),
            Self::Invalid(reason) => Self::Invalid(named(reason)),
            Self::Conflict(reason) => Self::Conflict(named(reason)),
            Self::Origin(_) | Self::Unavailable(_) => self,
        }
    }
}

impl From<RegistryError> for ImportError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Refused { reason } => Self::Invalid(reason),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<CatalogError> for ImportError {
    fn from(error: CatalogError) -> Self {
        match error {
            CatalogError::Body(error) => Self::Corrupt(error.to_string()),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<ImportError> for CatalogError {
    /// Converts to an error for a client, which must not learn the origin's address or responses.
    fn from(error: ImportError) -> Self {
        let cause = match &error {
            ImportError::Unavailable(reason) => reason,
            _ => "its origin is unavailable or cannot provide this object",
        };
        let reason = format!(
            "the bucket is being imported, and {cause}; retry the request, or ask the operator to \
             check 'quorate bucket import status'"
        );
        Self::BytesUnavailable { reason }
    }
}
