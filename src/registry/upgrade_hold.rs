//! The hold on an upgrade, which keeps the cluster at the formats of the previous release.
//!
//! All sites share the hold, because they also share policies, identities and targets.

use serde::{Deserialize, Serialize};

use quorate_cluster::membership::Feature;
use quorate_cluster::membership::facts::{CURRENT_REVISION, PREVIOUS_REVISION};
use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;

use super::documents::decode;
use super::entries::{Entry, EntryKey};
use super::error::RegistryError;
use super::service::Registry;

const DOCUMENT: &str = "upgrade";
/// The ID of the document's row, which an export omits.
pub(super) const UPGRADE_ROW_ID: &str = "key:#document:upgrade";

/// The operator's decisions about upgrades.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeHold {
    /// The feature revision beyond which no node may advance, if there is a hold.
    pub limit: Option<u32>,
    /// The highest revision that an operator has finalized.
    pub finalized: u32,
}

impl UpgradeHold {
    /// Returns the name of the entry that stores the hold.
    #[must_use]
    pub fn key() -> EntryKey {
        EntryKey::Credential(UPGRADE_ROW_ID.to_owned())
    }

    /// Returns the hold in `entry`, or `None` for any other entry.
    #[must_use]
    pub fn of(entry: &Entry) -> Option<Self> {
        match entry {
            Entry::Credential(it) if it.id == UPGRADE_ROW_ID => {
                decode(DOCUMENT, Some(&it.secret)).ok()
            }
            _ => None,
        }
    }
}

impl Registry {
    /// Returns the hold from this node's replica.
    ///
    /// # Errors
    /// Returns [`RegistryError::Internal`] if the document is unreadable.
    pub fn upgrade_hold(&self) -> Result<UpgradeHold, RegistryError> {
        Ok(self.document::<UpgradeHold>(DOCUMENT)?.map(|it| *it).unwrap_or_default())
    }

    /// Holds the cluster at `revision`, unless it is held lower or was finalized beyond it.
    ///
    /// # Errors
    /// Returns the errors of [`Registry::change_document`].
    #[boxed]
    pub async fn hold_upgrade(&self, revision: u32) -> Result<(), RegistryError> {
        let change = |stored: &mut Option<UpgradeHold>| {
            let hold = stored.get_or_insert_default();
            if revision >= hold.finalized {
                hold.limit = Some(hold.limit.unwrap_or(revision).min(revision));
            }
            Ok(())
        };
        self.change_document(DOCUMENT, change).await
    }

    /// Ends the hold.
    ///
    /// # Errors
    /// Returns the errors of [`Registry::change_document`].
    #[boxed]
    pub async fn finalize_upgrade(&self) -> Result<(), RegistryError> {
        let change = |stored: &mut Option<UpgradeHold>| {
            let finalized = stored.map_or(0, |it| it.finalized).max(CURRENT_REVISION);
            *stored = Some(UpgradeHold { limit: None, finalized });
            Ok(())
        };
        self.change_document(DOCUMENT, change).await
    }

    /// Rejects a request until every member and site allows `feature` and no hold excludes it. `usage` names
    /// the rejected use in the error.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] with the remedy.
    pub fn require(&self, feature: Feature, usage: &str) -> Result<(), RegistryError> {
        self.require_no_hold(feature.revision(), usage)?;
        let node = self.coordinator.member_without(feature)?.map(|name| format!("node {name}"));
        let site =
            || Some(format!("site {}", self.cache.sites().link()?.site_below(feature.revision())?));
        let Some(older) = node.or_else(site) else { return Ok(()) };
        let reason =
            format!("{older} runs a release that does not support {usage}; upgrade it first");
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }

    /// Rejects `feature` while an upgrade is held below `revision`. This also stops a site that
    /// already uses the new formats from sharing an entry that a held site could not roll back with.
    pub(crate) fn require_no_hold(
        &self,
        revision: u32,
        feature: &str,
    ) -> Result<(), RegistryError> {
        // A hold that an older release stored counts as a hold at the previous release.
        if self.upgrade_hold()?.limit.is_none_or(|limit| limit.max(PREVIOUS_REVISION) >= revision) {
            return Ok(());
        }
        let reason = format!(
            "cannot use {feature} while the upgrade is held; run 'quorate upgrade finalize' first"
        );
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }
}
