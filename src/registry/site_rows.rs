//! The rows of the credentials table that a cluster has because it is one of several sites, and
//! the in-memory index that lets requests test for them without a lock.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::{Mutex, RwLock};

use quorate_base::env::UnixMillis;
use quorate_cluster::tables::{Outcome, Record};
use quorate_macros::boxed;

use super::credentials::generate_credential;
use super::entries::{Manifest, PortableRow};
use super::error::RegistryError;
use super::identities::is_account_log_row;
use super::replicated_tables::{FullyReplicated, Propagation};
use super::rows::CredentialRow;
use super::secret_box::SecretBox;
use super::service::Registry;
use super::site_link::SiteLink;

/// The name of the document with the site list. A cluster is a site if and only if it exists. Every
/// document whose name starts with `local/` is neither shared with other sites nor exported.
pub const MEMBERSHIP_DOCUMENT: &str = "local/sites";
/// The ID of the row of [`MEMBERSHIP_DOCUMENT`].
const MEMBERSHIP_ID: &str = "key:#document:local/sites";
/// The name of the document that exists while a restored site must not serve its outdated state.
pub const RESTORE_DOCUMENT: &str = "local/site-restore";
/// The ID of the row of [`RESTORE_DOCUMENT`].
const RESTORE_ID: &str = "key:#document:local/site-restore";
/// The prefix of the rows that disable an access key at this site. The access key ID follows it.
const DISABLED_PREFIX: &str = "key:#disabled:";
/// The ID of the global row whose secret encrypts the session tokens of all sites.
pub(super) const SESSION_KEY_ID: &str = "key:#sessions";
/// The number of attempts for a change that conflicts with changes on other nodes.
const ATTEMPTS_MAX: u64 = 16;

pub(super) fn is_local_row(id: &str) -> bool {
    id.starts_with("key:#document:local/")
        || id.starts_with(DISABLED_PREFIX)
        || is_account_log_row(id)
}

/// The state that the cache derives from the rows of this module.
#[derive(Default)]
pub(super) struct SiteIndex {
    has_sites: AtomicBool,
    is_restored: AtomicBool,
    /// Whether this node has finished the check for a restore that follows its start.
    is_checked: AtomicBool,
    /// The time of the latest change to a global credential, in Unix milliseconds.
    credentials_changed: AtomicU64,
    has_disabled_keys: AtomicBool,
    disabled_keys: RwLock<BTreeSet<String>>,
    session_cipher: ArcSwapOption<SecretBox>,
    /// The number of changes to the registry, which identifies the state that `manifest` describes.
    changes: AtomicU64,
    manifest: Mutex<Option<(u64, Arc<Manifest>)>>,
    link: OnceLock<Weak<dyn SiteLink>>,
}

impl SiteIndex {
    /// Updates the index from a row. `secret` is `None` if the row cannot be decrypted.
    pub(super) fn apply(&self, row: &CredentialRow, secret: Option<&str>) {
        let id = &row.access_key_id;
        let key = row.entry_key();
        if key.is_global() && !key.is_encryption_key() {
            self.credentials_changed.fetch_max(row.version().written().millis(), Ordering::AcqRel);
        }
        if id == RESTORE_ID {
            self.is_restored.store(!row.deleted, Ordering::Release);
        } else if id == MEMBERSHIP_ID {
            self.has_sites.store(!row.deleted, Ordering::Release);
        } else if id == SESSION_KEY_ID {
            let cipher = secret.and_then(|secret| SecretBox::new(secret.as_bytes()).ok());
            self.session_cipher.store(cipher.map(Arc::new));
        } else if let Some(key) = id.strip_prefix(DISABLED_PREFIX) {
            let mut disabled = self.disabled_keys.write();
            match row.deleted {
                false => disabled.insert(key.to_owned()),
                true => disabled.remove(key),
            };
            self.has_disabled_keys.store(!disabled.is_empty(), Ordering::Release);
        }
    }

    /// Invalidates the manifest. Call this after each change to the registry.
    pub(super) fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn manifest(&self, compute: impl FnOnce() -> Manifest) -> Arc<Manifest> {
        let mut cached = self.manifest.lock();
        let changes = self.changes.load(Ordering::Acquire);
        match &*cached {
            Some((at, manifest)) if *at == changes => Arc::clone(manifest),
            _ => Arc::clone(&cached.insert((changes, Arc::new(compute()))).1),
        }
    }

    pub(super) fn is_disabled(&self, access_key_id: &str) -> bool {
        self.has_disabled_keys.load(Ordering::Acquire)
            && self.disabled_keys.read().contains(access_key_id)
    }

    /// Returns the cipher for session tokens that all sites share.
    pub(super) fn session_cipher(&self) -> Option<Arc<SecretBox>> {
        self.session_cipher.load_full()
    }

    pub(super) fn link(&self) -> Option<Arc<dyn SiteLink>> {
        self.link.get()?.upgrade()
    }
}

/// A function that computes the next secret of a row. `None` stands for an absent row.
type TextEdit<'a> = dyn Fn(Option<&str>) -> Result<Option<String>, RegistryError> + Sync + 'a;

impl Registry {
    /// Returns whether this cluster is a site. The check is one atomic load.
    #[must_use]
    pub fn has_sites(&self) -> bool {
        self.cache.sites().has_sites.load(Ordering::Acquire)
    }

    /// Returns the reason why this site's state may be older than the other sites have seen it. The
    /// node must then neither serve that state nor send it anywhere.
    #[must_use]
    pub fn site_hold(&self) -> Option<&'static str> {
        let index = self.cache.sites();
        if !self.has_sites() {
            None
        } else if self.is_restored_site() {
            Some(
                "this site was restored from an older copy and is catching up with the other \
                 sites; see 'quorate site list'",
            )
        } else if index.link.get().is_some() && !index.is_checked.load(Ordering::Acquire) {
            Some("this node has just started and is contacting the other sites")
        } else {
            None
        }
    }

    /// Returns whether [`RESTORE_DOCUMENT`] exists.
    #[must_use]
    pub fn is_restored_site(&self) -> bool {
        self.cache.sites().is_restored.load(Ordering::Acquire)
    }

    /// Ends the [hold](Registry::site_hold) that follows the start of this node.
    pub fn finish_restore_check(&self) {
        self.cache.sites().is_checked.store(true, Ordering::Release);
    }

    /// Returns the time at which this site last stored a change to a global credential, identity or
    /// document, including a deletion.
    #[must_use]
    pub fn credentials_changed(&self) -> UnixMillis {
        UnixMillis(self.cache.sites().credentials_changed.load(Ordering::Acquire))
    }

    /// Returns whether any access key is disabled at this site. The check is one atomic load.
    #[must_use]
    pub fn has_keys_disabled_here(&self) -> bool {
        self.cache.sites().has_disabled_keys.load(Ordering::Acquire)
    }

    /// Returns whether this node currently coordinates the cluster's registry changes. Usually one
    /// node does, but two may during a network partition.
    #[must_use]
    pub fn is_change_coordinator(&self) -> bool {
        self.change_coordinator().is_ok_and(|node| node == self.coordinator.context().node)
    }

    /// Connects the component that reaches the other sites. Only the first call has an effect.
    pub fn link_sites(&self, link: Weak<dyn SiteLink>) {
        drop(self.cache.sites().link.set(link));
    }

    /// Returns the name of this site, if the cluster is one.
    #[must_use]
    pub fn site_name(&self) -> Option<String> {
        self.cache.sites().link()?.local_name()
    }

    /// Returns the access key IDs that are disabled at this site.
    #[must_use]
    pub fn keys_disabled_here(&self) -> Vec<String> {
        self.cache.sites().disabled_keys.read().iter().cloned().collect()
    }

    /// Makes this site reject an access key and the sessions that the key obtained.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchCredential`] if no account has the key.
    #[boxed]
    pub async fn disable_key_here(&self, access_key_id: &str) -> Result<(), RegistryError> {
        if self.credential(access_key_id).is_none()
            && self.cache.accounts_with_key(access_key_id).is_empty()
        {
            return Err(RegistryError::NoSuchCredential);
        }
        self.create_random_row(&format!("{DISABLED_PREFIX}{access_key_id}")).await
    }

    /// Reverts [`Registry::disable_key_here`].
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchCredential`] if the key is not disabled at this site.
    pub async fn enable_key_here(&self, access_key_id: &str) -> Result<(), RegistryError> {
        let delete = |old: Option<&str>| old.map(|_| None).ok_or(RegistryError::NoSuchCredential);
        self.change_text(&format!("{DISABLED_PREFIX}{access_key_id}"), &delete).await
    }

    /// Creates the key that makes new session tokens valid at every site, unless it exists.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    pub async fn share_sessions(&self) -> Result<(), RegistryError> {
        self.create_random_row(SESSION_KEY_ID).await
    }

    /// Deletes the key of [`Registry::share_sessions`], which ends the sessions that it encrypted.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    pub async fn stop_sharing_sessions(&self) -> Result<(), RegistryError> {
        self.change_text(SESSION_KEY_ID, &|_| Ok(None)).await
    }

    async fn create_random_row(&self, id: &str) -> Result<(), RegistryError> {
        let (_, secret) = generate_credential(&*self.coordinator.context().entropy);
        self.change_text(id, &|old| Ok(Some(old.unwrap_or(&secret).to_owned()))).await
    }

    /// Replaces the secret of a row by the result of `edit`, where `None` means that it is absent.
    #[boxed]
    async fn change_text(&self, id: &str, edit: &TextEdit<'_>) -> Result<(), RegistryError> {
        let context = self.coordinator.context();
        for attempt in 1..=ATTEMPTS_MAX {
            let existing = self.cache.credential_row(id);
            let live = existing.as_ref().filter(|row| !row.deleted);
            let old = live.and_then(|row| self.cache.secrets().open(id, &row.sealed_secret).ok());
            let next = match (edit(old.as_deref())?, live) {
                (Some(text), _) if old.as_ref() == Some(&text) => return Ok(()),
                (Some(text), _) => self.new_credential(id, &text)?,
                (None, Some(live)) => live.to_tombstone(),
                (None, None) => return Ok(()),
            };
            match self.replace(existing.as_ref(), &next, Propagation::Quorum).await {
                Ok(_) => return Ok(()),
                Err(RegistryError::Superseded | RegistryError::Overtaken) => {
                    let pause = Duration::from_millis(context.entropy.below(10 * attempt));
                    context.clock.sleep(pause).await;
                }
                Err(error) => return Err(error),
            }
        }
        let reason = "the change repeatedly conflicted with changes on other nodes".to_owned();
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }
}
