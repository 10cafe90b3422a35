//! The errors of an archive's readers and writers.

use quorate_base::codec::EncodeError;
use quorate_catalog::CatalogError;
use quorate_network::client::s3::RemoteError;
use quorate_registry::RegistryError;

/// The reason that an archive could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// A request to the provider failed.
    #[error("cannot reach the archive: {0}")]
    Remote(#[from] RemoteError),
    /// No version of this file has the expected contents.
    #[error("the archive's file {0} is missing or damaged")]
    Damaged(String),
    /// An intact commit cannot be decrypted.
    #[error("the passphrase does not open the archive")]
    Passphrase,
    /// Authentic contents cannot be decoded.
    #[error("the archive has a format that this release cannot read; upgrade first")]
    Format,
    /// The cluster failed.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// Another cause, with its remedy.
    #[error("{0}")]
    Other(String),
}

impl ArchiveError {
    pub(crate) fn stopping() -> Self {
        CatalogError::SlowDown { reason: "this node is stopping".to_owned() }.into()
    }

    /// Returns whether a later attempt can succeed without an operator's help.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Remote(_) => true,
            Self::Catalog(CatalogError::Encryption(error)) => error.is_transient(),
            Self::Catalog(error) => !matches!(
                error,
                CatalogError::Refused { .. } | CatalogError::Internal { .. } | CatalogError::Locked
            ),
            Self::Damaged(_) | Self::Passphrase | Self::Format | Self::Other(_) => false,
        }
    }
}

impl From<RegistryError> for ArchiveError {
    fn from(error: RegistryError) -> Self {
        Self::Catalog(error.into())
    }
}

impl From<EncodeError> for ArchiveError {
    fn from(error: EncodeError) -> Self {
        Self::Catalog(error.into())
    }
}
