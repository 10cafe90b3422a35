//! The entry point to key rotation.

use crate::service::Catalog;

/// Operations that count, rewrap and retire the generations of master keys.
#[derive(Clone, Copy)]
pub struct KeyRotation<'a> {
    pub(super) catalog: &'a Catalog,
}

impl Catalog {
    /// Returns the entry point to key rotation.
    #[must_use]
    pub fn key_rotation(&self) -> KeyRotation<'_> {
        KeyRotation { catalog: self }
    }
}
