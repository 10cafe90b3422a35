//! The write path of a cluster that is one of several sites. Every change to a global entry is
//! committed at the principal site before it is stored here.
//!
//! # Failure handling
//! - *This site's copy of the entry is stale.* The principal rejects the change. This site fetches
//!   the entry, and the caller recomputes the change as after a conflict with another node.
//! - *The change has no effect on the stale copy.* Nothing would be committed, so a client's command
//!   first compares the copy with the principal's entry.
//! - *The principal commits the change, but this site fails before it stores the change.* The outcome
//!   is reported as unknown, and synchronization stores the change later.
//! - *The principal is unreachable at the last step of a bucket deletion.* The bucket is reactivated,
//!   because it would otherwise reject writes until the principal returns.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{FuturesUnordered, StreamExt as _};

use quorate_base::consensus::majority;
use quorate_base::types::NodeId;
use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;

use super::entries::{Entry, EntryDigest, EntryKey, PortableRow, StoredEntry};
use super::error::RegistryError;
use super::exchange::established_voters;
use super::named_keys::{KeyName, id_of};
use super::records::BucketRecord;
use super::replicated_tables::{MissedMembers, Propagation};
use super::service::Registry;

/// The site that decides a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecidingSite {
    /// This site is the principal in this term, so storing the change commits it.
    Local(u64),
    /// Another site is the principal, and has committed the change.
    Remote,
}

/// The site that performs a bucket deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletingSite {
    /// This site is the home of the bucket, and the copies at other sites are empty.
    Local,
    /// Another site is the home of the bucket, and has deleted it.
    Remote,
}

/// Access to the other sites. This is a trait because a higher layer connects to them.
#[async_trait]
pub trait SiteLink: Send + Sync {
    /// Commits `wanted` at the principal, unless this site is the principal.
    ///
    /// # Errors
    /// Returns [`RegistryError::Superseded`] if the principal's value does not have the digest `base`.
    async fn commit(
        &self,
        key: &EntryKey,
        base: Option<EntryDigest>,
        wanted: Option<Entry>,
    ) -> Result<DecidingSite, RegistryError>;

    /// Fetches an entry from the principal and stores it.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the principal is unreachable.
    async fn refresh(&self, key: &EntryKey) -> Result<(), RegistryError>;

    /// Notifies the other sites of a committed change, and waits briefly for them to apply it.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if this site stopped being the principal meanwhile.
    async fn announce(&self, key: &EntryKey, decider: DecidingSite) -> Result<(), RegistryError>;

    /// Deletes a bucket at its home, or checks its copies if this site is the home.
    ///
    /// # Errors
    /// Returns [`RegistryError::BucketNotEmpty`] if another site has data.
    async fn prepare_deletion(&self, bucket: &BucketRecord) -> Result<DeletingSite, RegistryError>;

    /// Waits until every site that stores a bucket, except a failed one, has its current settings.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if such a site does not confirm them.
    async fn await_copies(&self, _bucket: &BucketRecord) -> Result<(), RegistryError> {
        Ok(())
    }

    /// Fetches the entries in which this site differs from the principal.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the principal is unreachable.
    async fn refresh_all(&self) -> Result<(), RegistryError> {
        Ok(())
    }

    /// Returns a site that has reported a feature revision below `revision` to this node.
    fn site_below(&self, _revision: u32) -> Option<String> {
        None
    }

    /// Returns the name of this site.
    fn local_name(&self) -> Option<String>;

    /// Returns the term of the latest forced promotion, or zero if there was none.
    fn takeover_term(&self) -> u64 {
        0
    }
}

/// The clusters to which a registry handle writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WriteScope {
    /// The principal site, and then this cluster.
    #[default]
    AllSites,
    /// Only this cluster.
    LocalSite,
}

impl Registry {
    /// Returns a handle whose changes bypass the principal, for storing what the principal has
    /// committed. The handle has its own row locks, because it is used while a change that holds a
    /// row lock waits for it. Compare-and-swap still orders all changes.
    #[must_use]
    pub fn local_site(&self) -> Self {
        Self { scope: WriteScope::LocalSite, row_locks: Arc::default(), ..self.clone() }
    }

    /// Returns the link to the other sites, or `None` if changes stay in this cluster.
    pub(super) fn site_link(&self) -> Result<Option<Arc<dyn SiteLink>>, RegistryError> {
        if self.scope == WriteScope::LocalSite || !self.has_sites() {
            return Ok(None);
        }
        self.cache.sites().link().map(Some).ok_or_else(|| RegistryError::Unavailable {
            outcome: Outcome::None,
            reason: "this node has not connected to the other sites yet".to_owned(),
        })
    }

    /// Brings this site's copy of an entry up to date. A stale copy can make a command seem needless,
    /// such as the revocation of a grant that this site has not received yet.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the principal is unreachable.
    #[boxed]
    pub async fn refresh_entry(&self, key: &EntryKey) -> Result<(), RegistryError> {
        if !key.is_global() {
            return Ok(());
        }
        let Some(link) = self.site_link()? else { return Ok(()) };
        // A commit of the expected value only compares, and waits for a planned promotion.
        let comparison = {
            let entry = self.entry(key).entry;
            link.commit(key, entry.as_ref().map(Entry::digest), entry)
        };
        match comparison.await {
            Err(RegistryError::Superseded) => link.refresh(key).await,
            result => result.map(drop),
        }
    }

    /// Fetches the changes that a majority of the metadata voters or the principal site has and this
    /// node lacks.
    #[boxed]
    pub(super) async fn fetch_missed_changes(&self) -> Result<(), RegistryError> {
        let voters = established_voters(&*self.coordinator.layout()?);
        let own = self.coordinator.context().node;
        let exchange =
            |voter: NodeId| async move { voter == own || self.exchange_all(voter).await.is_ok() };
        let exchanges: FuturesUnordered<_> = voters.iter().copied().map(exchange).collect();
        let needed = majority(voters.len());
        if exchanges.filter(|is_done| ready(*is_done)).take(needed).count().await < needed {
            let reason = "a majority of the metadata voters did not respond".to_owned();
            return Err(RegistryError::Unavailable { outcome: Outcome::None, reason });
        }
        match self.site_link()? {
            Some(link) => link.refresh_all().await,
            None => Ok(()),
        }
    }

    /// Works like [`Registry::refresh_entry`], and returns the current record of `bucket`.
    ///
    /// # Errors
    /// Also returns [`RegistryError::NoSuchBucket`] if the bucket has been deleted.
    pub async fn bucket_at_principal(
        &self,
        bucket: &BucketRecord,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        self.refresh_entry(&EntryKey::Bucket(bucket.name.clone())).await?;
        self.bucket_by_id(bucket.id).ok_or(RegistryError::NoSuchBucket)
    }

    /// Replaces the row `expected` (or no row, if `None`) with `next` by compare-and-swap.
    ///
    /// # Errors
    /// Returns [`RegistryError::Superseded`] if the current row is not `expected`. This node then
    /// has the current row, and the caller must recompute the change.
    #[inline(never)]
    pub(super) fn replace<'a, R: PortableRow>(
        &'a self,
        expected: Option<&'a R>,
        next: &'a R,
        propagation: Propagation<'a>,
    ) -> BoxFuture<'a, Result<MissedMembers, RegistryError>> {
        Box::pin(async move {
            let Some(link) = self.site_link()? else {
                return self.replace_locally(expected, next, propagation).await;
            };
            self.replace_globally(&*link, expected, next, propagation).await
        })
    }

    #[inline(never)]
    fn replace_globally<'a, R: PortableRow>(
        &'a self,
        link: &'a dyn SiteLink,
        expected: Option<&'a R>,
        next: &'a R,
        propagation: Propagation<'a>,
    ) -> BoxFuture<'a, Result<MissedMembers, RegistryError>> {
        Box::pin(async move {
            let (key, cache) = (next.entry_key(), &*self.cache);
            let (before, after) =
                (StoredEntry::of(expected, cache), StoredEntry::of(Some(next), cache));
            // A concurrent change has reused the log of the account. The principal would take the missing
            // value for a deletion.
            if after.digest == Some(EntryDigest::UNREADABLE) && before.digest != after.digest {
                return Err(RegistryError::Superseded);
            }
            // Each site retires a generation when its own data no longer depends on it.
            let is_retirement = key.is_encryption_key() && after.digest.is_none();
            if !key.is_global() || before.digest == after.digest || is_retirement {
                return self.replace_locally(expected, next, propagation).await;
            }
            self.check_propagation(propagation)?;
            let decider = match link.commit(&key, before.digest, after.entry).await {
                Ok(decider) => decider,
                // The first encrypted write creates the default key, and must not need the principal.
                Err(RegistryError::Unavailable { .. })
                    if key == EntryKey::Credential(id_of(&KeyName::default_key(), 1)) =>
                {
                    return self.replace_locally(expected, next, propagation).await;
                }
                Err(error) => {
                    if let Some(active) = expected.and_then(R::reactivated) {
                        self.replace_locally(expected, &active, Propagation::Quorum).await?;
                    }
                    if error == RegistryError::Superseded {
                        link.refresh(&key).await?;
                    }
                    return Err(error);
                }
            };
            let missed = match self.replace_locally(expected, next, propagation).await {
                Ok(missed) => missed,
                Err(error) if decider != DecidingSite::Remote => return Err(error),
                // The caller must not repeat a change that the principal has committed.
                Err(_) => {
                    link.refresh(&key).await.map_err(RegistryError::with_unknown_outcome)?;
                    MissedMembers::None
                }
            };
            link.announce(&key, decider).await.map(|()| missed)
        })
    }
}
