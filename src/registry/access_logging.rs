//! The registry's support for server access logging.

use super::service::Registry;

impl Registry {
    /// Returns whether any bucket has server access logging enabled.
    pub fn has_access_logging(&self) -> bool {
        self.cache.has_access_logging()
    }
}
