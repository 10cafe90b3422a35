//! The errors of imports, and the kinds of loss that an operator can accept.

use serde::{Deserialize, Serialize};

use quorate_catalog::CatalogError;
use quorate_network::client::s3::RemoteError;
use quorate_registry::RegistryError;

/// A kind of loss. The operator accepts each one separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LossKind {
    /// A setting that affects neither data nor access.
    Settings,
    /// An identity, a permission or a protection.
    Access,
    /// A bucket with its objects.
    Buckets,
    /// The keys that the source does not list.
    HiddenKeys,
    /// Key-value entries.
    Entries,
    /// The tags, metadata or lock of a version, whose bytes are kept.
    Attributes,
    /// A version that cannot be read.
    Versions,
    /// A change of the source after the start.
    Changes,
}

impl LossKind {
    /// The kinds that are known before the start.
    pub const PLANNED: [Self; 5] =
        [Self::Settings, Self::Access, Self::Buckets, Self::HiddenKeys, Self::Entries];
    /// The kinds that a comparison finds.
    pub const FOUND: [Self; 3] = [Self::Attributes, Self::Versions, Self::Changes];

    /// Returns the names of `kinds`, separated by commas.
    #[must_use]
    pub fn names(kinds: &[Self]) -> String {
        let name = |kind: &Self| format!("{kind:?}").to_ascii_lowercase().replace("nk", "n-k");
        kinds.iter().map(name).collect::<Vec<_>>().join(",")
    }

    /// Parses the result of [`LossKind::names`].
    ///
    /// # Errors
    /// Returns an error if a name is not among `allowed`.
    pub fn parse(names: &str, allowed: &[Self]) -> Result<Vec<Self>, ImportError> {
        let parse = |name: &str| {
            allowed.iter().copied().find(|it| Self::names(&[*it]) == name).ok_or_else(|| {
                ImportError::Invalid(format!("'{name}' is not one of {}", Self::names(allowed)))
            })
        };
        names.split(',').map(str::trim).filter(|it| !it.is_empty()).map(parse).collect()
    }
}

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
    /// A copy would lack some attributes of the object.
    #[error("{0}")]
    Defective(String),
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
            Self::Defective(reason) => Self::Defective(named(reason)),
            Self::Conflict(reason) => Self::Conflict(named(reason)),
            Self::Origin(_) | Self::Unavailable(_) => self,
        }
    }

    /// Returns the loss that ignoring this error of a key would cause, unless the error is transient.
    pub(super) fn loss(&self) -> Option<LossKind> {
        match self {
            Self::Unavailable(_) => None,
            Self::Defective(_) => Some(LossKind::Attributes),
            Self::Conflict(_) => Some(LossKind::Changes),
            Self::Origin(_) | Self::Corrupt(_) | Self::Invalid(_) => Some(LossKind::Versions),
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
