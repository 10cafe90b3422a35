//! The access keys whose sessions are those of operators.
//!
//! A key must be a [cluster administrator](KeyPrincipal::is_cluster_administrator), and the node
//! must accept administrators. Both conditions are checked at sign-in and for every request.

use std::sync::Arc;

use quorate_registry::identities::Principal as KeyPrincipal;

use super::error::ConsoleError;
use super::frontend::ConsoleState;
use super::sessions::SessionKey;

impl ConsoleState {
    fn accepts_administrators(&self) -> bool {
        let default = || self.config.catalog.registry().trusts_administrators();
        self.config.administrators.unwrap_or_else(default)
    }

    pub(super) fn is_administrator(&self, key: &KeyPrincipal) -> bool {
        key.is_cluster_administrator() && self.accepts_administrators()
    }

    /// Returns whether `key` would be an administrator if `console.administrators` were set. An
    /// operator who has set it to false needs no advice.
    pub(super) fn lacks_only_setting(&self, key: &SessionKey) -> bool {
        self.config.administrators.is_none()
            && self.resolve(key).is_ok_and(|it| it.is_cluster_administrator())
            && !self.accepts_administrators()
    }

    /// Returns the current principal of an administrator's session, or an error if the key has lost
    /// that right or this node may have missed its revocation.
    pub(super) fn resolve_administrator(
        &self,
        key: &SessionKey,
    ) -> Result<Arc<KeyPrincipal>, ConsoleError> {
        self.check_ready().map_err(|_| ConsoleError::KeysUnverifiable)?;
        let principal = self.resolve(key)?;
        self.is_administrator(&principal).then_some(principal).ok_or(ConsoleError::NoSession)
    }
}
