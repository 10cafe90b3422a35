//! The entry point to multipart uploads.

use crate::service::Catalog;

/// Operations on multipart uploads. They use the catalog to store parts and to commit completed
/// objects.
#[derive(Clone, Copy)]
pub struct Uploads<'a> {
    pub(super) catalog: &'a Catalog,
}

impl Catalog {
    /// Returns the entry point to multipart uploads.
    #[must_use]
    pub fn uploads(&self) -> Uploads<'_> {
        Uploads { catalog: self }
    }
}
