//! The conversion of registry and catalog errors to errors of the admin API.

use crate::admin_api::{AdminError, ErrorKind};
use quorate_catalog::CatalogError;
use quorate_registry::RegistryError;

use super::control::AdminBackend;

impl AdminBackend {
    pub(super) fn registry_error(&self, error: RegistryError) -> AdminError {
        let kind = match error {
            RegistryError::NoSuchBucket | RegistryError::NoSuchCredential => ErrorKind::NotFound,
            RegistryError::BucketTaken
            | RegistryError::BucketOwned
            | RegistryError::BucketNotEmpty
            | RegistryError::BucketChanging
            | RegistryError::CredentialExists => ErrorKind::Conflict,
            RegistryError::Refused { .. } => ErrorKind::Invalid,
            RegistryError::Unavailable { .. } => ErrorKind::Unavailable,
            _ => ErrorKind::Internal,
        };
        self.admin_error(kind, &error)
    }

    pub(super) fn catalog_error(&self, error: CatalogError) -> AdminError {
        let kind = match error {
            CatalogError::NoSuchBucket | CatalogError::NoSuchKey => ErrorKind::NotFound,
            CatalogError::BucketChanging => ErrorKind::Conflict,
            CatalogError::Refused { .. } | CatalogError::Class(_) => ErrorKind::Invalid,
            CatalogError::Unavailable { .. } | CatalogError::SlowDown { .. } => {
                ErrorKind::Unavailable
            }
            _ => ErrorKind::Internal,
        };
        self.admin_error(kind, &error)
    }

    pub(super) fn admin_error(&self, kind: ErrorKind, error: &dyn std::error::Error) -> AdminError {
        let admin_error = AdminError::new(kind, error.to_string());
        match kind {
            ErrorKind::Unavailable => admin_error.next("quorate status"),
            _ => admin_error,
        }
    }
}
