//! The registry's support for server access logging.

use crate::membership::facts::IDENTITY_REVISION;
use crate::replication::Outcome;

use super::error::RegistryError;
use super::service::Registry;

impl Registry {
    /// Returns whether any bucket has server access logging enabled.
    pub(crate) fn has_access_logging(&self) -> bool {
        self.cache.has_access_logging()
    }

    /// Fails if any member runs a release without server access logging. Such a member cannot decode
    /// a change to the setting, and it would drop the setting when it changes another one.
    pub(super) fn require_access_logging(&self) -> Result<(), RegistryError> {
        let Some(older) = self.coordinator.member_below(IDENTITY_REVISION)? else { return Ok(()) };
        let reason = format!(
            "node {older} runs a release that does not support server access logging; upgrade it \
             first"
        );
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }
}
