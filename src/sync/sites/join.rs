//! The addition of a site.
//!
//! 1. An operator of the joining cluster obtains an *invitation*, which is a short-lived key.
//! 2. The principal uses that key to read the joining cluster's entries, and checks them for conflicts.
//! 3. The principal adds the site to its list, and copies the entries that it lacks.
//! 4. The joining cluster stores the list and copies the principal's registry.
//!
//! # Failure handling
//! - *A step fails after step 3.* The site is listed as unreachable. Adding the same cluster again
//!   completes the addition.
//! - *The joining cluster changes between steps 2 and 4.* It refuses step 4, because that step would
//!   discard the change.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::env::{UnixMillis, log};
use quorate_macros::boxed;
use quorate_registry::settings::{BucketSettings, Placement};
use quorate_registry::{Entry, EntryDigest, MEMBERSHIP_DOCUMENT, RowVersion};

use super::channel::Peer;
use super::error::SiteError;
use super::link::CHANGE_TIMEOUT;
use super::list::{Membership, SITES_MAX, Site, SiteAddress, SiteKey, SiteList};
use super::service::Sites;
use super::sync::{READ_TIMEOUT, SYNC_ROUTE, SyncStatus};

const ADD_ROUTE: &str = "add";
const INSPECT_ROUTE: &str = "join-inspect";
const ACCEPT_ROUTE: &str = "join-accept";

const INVITATION_DOCUMENT: &str = "local/invitation";
/// The time for which an invitation is valid, in milliseconds.
const INVITATION_MS: u64 = 15 * 60 * 1000;
/// The time limit for a complete addition, which copies the whole registry.
const ADD_TIMEOUT: Duration = Duration::from_secs(600);
/// The maximum number of conflicts that an error names.
const CONFLICTS_LISTED: usize = 10;

/// A request to add a site.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddSite {
    /// The new site.
    pub site: SiteAddress,
    /// The invitation that the new site has issued.
    pub invitation: String,
    /// This cluster's own name and endpoints, which are used only when the first site is added.
    #[serde(default)]
    pub local: Option<SiteAddress>,
}

#[derive(Serialize, Deserialize)]
struct Invitation {
    key: SiteKey,
    expires: UnixMillis,
}

/// The state of a joining cluster.
#[derive(Serialize, Deserialize)]
struct Inspection {
    cluster: String,
    digest: EntryDigest,
    entries: Vec<Entry>,
    /// The feature revision of the cluster, which version 0.4.0 does not report.
    #[serde(default)]
    revision: Option<u32>,
}

/// The site list, and the name that the joining cluster has in it.
type Admission = (Arc<SiteList>, String);

impl Sites {
    pub(super) fn add_join_routes(&self) {
        self.add_route(ADD_ROUTE, |sites, _, request: AddSite| async move {
            Box::pin(sites.admit(request)).await
        });
        self.add_route(INSPECT_ROUTE, |sites, _, admission: Admission| async move {
            Box::pin(sites.inspect(admission)).await
        });
        self.add_route(ACCEPT_ROUTE, |sites, _, request: (Admission, EntryDigest)| async move {
            let ((list, name), digest) = request;
            if sites.registry().manifest().digest != digest {
                let reason = "the new site's buckets or identities changed meanwhile; add it again";
                return Err(SiteError::Refused(reason.to_owned()));
            }
            sites.create_membership(Membership::new(name, list)).await?;
            sites.registry().remove_document(INVITATION_DOCUMENT).await?;
            Ok(())
        });
    }

    fn require_separate(&self) -> Result<(), SiteError> {
        match self.is_active() {
            false => Ok(()),
            true => Err(SiteError::Refused(format!(
                "the cluster is already the site '{}'; a cluster can be only one site, so check the \
                 endpoints, or remove that site first",
                self.stored_membership()?.local
            ))),
        }
    }

    /// Allows the holder of the returned invitation to add this cluster as a site within 15 minutes.
    /// An earlier invitation stops working.
    ///
    /// # Errors
    /// Returns [`SiteError::Refused`] if this cluster is already a site.
    #[boxed]
    pub async fn invite(&self) -> Result<(String, UnixMillis), SiteError> {
        self.require_separate()?;
        self.require_outside_secret()?;
        let key = SiteKey::generate(self.entropy());
        let expires = UnixMillis(self.clock().wall().0.saturating_add(INVITATION_MS));
        let store = |stored: &mut Option<Invitation>| {
            *stored = Some(Invitation { key: key.clone(), expires });
            Ok::<_, SiteError>(())
        };
        self.registry().change_document(INVITATION_DOCUMENT, store).await?;
        Ok((key.0, expires))
    }

    pub(super) fn invitation_key(&self) -> Result<SiteKey, SiteError> {
        let invitation = self.registry().document::<Invitation>(INVITATION_DOCUMENT)?;
        let valid = invitation.filter(|it| it.expires > self.clock().wall());
        valid.map(|it| it.key.clone()).ok_or_else(|| {
            let reason = "the cluster at this endpoint has issued no invitation, or it has expired";
            SiteError::Unauthenticated(reason.to_owned())
        })
    }

    async fn create_membership(&self, membership: Membership) -> Result<(), SiteError> {
        self.registry().finish_restore_check();
        let create = |stored: &mut Option<Membership>| match stored.replace(membership.clone()) {
            None => Ok(()),
            Some(_) => Err(SiteError::Conflict),
        };
        self.registry().change_document(MEMBERSHIP_DOCUMENT, create).await
    }

    /// Validates the name, the endpoints and the CA of a site.
    pub(super) fn validate(&self, address: SiteAddress) -> Result<SiteAddress, SiteError> {
        let client = self.state.connector.outbound(address.ca.as_deref());
        client.map_err(|error| SiteError::Invalid(error.to_string()))?;
        address.validated()
    }

    /// Adds a site. If this cluster has no sites yet, it becomes the principal.
    ///
    /// # Errors
    /// Returns [`SiteError::Refused`] if the registries conflict or a release is too old, and
    /// [`SiteError::Unreachable`] if the sites cannot reach each other.
    #[boxed]
    pub async fn add(&self, mut request: AddSite) -> Result<(), SiteError> {
        request.site = self.validate(request.site)?;
        if self.is_active() {
            let principal = self.current_membership().await?.list.principal.clone();
            self.call::<_, ()>(&principal, ADD_ROUTE, &request, ADD_TIMEOUT).await?;
            self.poll().await;
            return Ok(());
        }
        self.require_outside_secret()?;
        let missing = "this cluster has no site name yet; specify its name and endpoints";
        let local = request.local.take().ok_or_else(|| SiteError::Invalid(missing.to_owned()))?;
        let local = Site::new(self.validate(local)?, self.cluster_id()?);
        let name = local.name.clone();
        let list = SiteList::of(local, SiteKey::generate(self.entropy()));
        self.create_membership(Membership::new(name.clone(), Arc::new(list))).await?;
        let result = self.call::<_, ()>(&name, ADD_ROUTE, &request, ADD_TIMEOUT).await;
        if result.is_err() && self.list().is_some_and(|list| list.sites.len() == 1) {
            Box::pin(self.leave()).await?;
        }
        result
    }

    /// Fails if the data disks store the cluster secret, because a site receives the keys of all sites.
    fn require_outside_secret(&self) -> Result<(), SiteError> {
        let check = self.registry().secret_on_disks().forbid("become a site");
        check.map_err(|error| SiteError::Refused(error.to_string()))
    }

    /// Checks that this cluster can join and can reach the principal, and returns its entries.
    async fn inspect(&self, (list, name): Admission) -> Result<Inspection, SiteError> {
        self.require_separate()?;
        let peer = Peer { site: list.require(&list.principal)?, sender: &name, key: &list.key };
        let route = super::sync::STATUS_ROUTE;
        let status = self.call_peer::<_, (SiteList, SyncStatus)>(peer, route, &list, READ_TIMEOUT);
        let (_, status) = status.await.map_err(|error| {
            SiteError::Refused(format!("the new site cannot reach the principal: {error}"))
        })?;
        self.check_joining_release(peer.site, status.revision, &[]).await?;
        let manifest = self.registry().manifest();
        let entries = manifest.entries.keys().filter_map(|key| self.registry().entry(key).entry);
        let (cluster, entries) = (self.cluster_id()?, entries.collect());
        Ok(Inspection {
            cluster,
            digest: manifest.digest,
            entries,
            revision: Some(self.revision()),
        })
    }

    /// Adds a site, as the principal.
    async fn admit(&self, request: AddSite) -> Result<(), SiteError> {
        self.decided_term().await?;
        let (own, key) = (self.membership()?, SiteKey(request.invitation.trim().to_owned()));
        let mut site = Site::new(request.site, String::new());
        let name = site.name.clone();
        let taken =
            || SiteError::Refused(format!("a site named '{name}' exists; choose another name"));
        if name == own.local {
            return Err(taken());
        }
        let peer = Peer { site: &site, sender: &own.local, key: &key };
        let Inspection { cluster, digest, entries, revision } =
            self.call_peer(peer, INSPECT_ROUTE, &(&own.list, &name), CHANGE_TIMEOUT).await?;
        self.check_joining_release(&site, revision, &entries).await?;
        site.cluster = cluster;
        let additions = self.plan_merge(&name, entries)?;
        Box::pin(self.prepare_for_sites(&own.local)).await?;
        self.change_list(|list| {
            match list.site(&name) {
                Some(existing) if existing.cluster != site.cluster => return Err(taken()),
                None if list.sites.len() >= SITES_MAX => {
                    return Err(SiteError::Refused(format!(
                        "there can be at most {SITES_MAX} sites"
                    )));
                }
                _ => list.insert(site.clone()),
            }
            Ok(())
        })
        .await?;
        let registry = self.registry().local_site();
        for (base, entry) in additions {
            registry.swap_entry(&entry.key(), base, Some(&entry)).await?;
        }
        let own = self.membership()?;
        let peer = Peer { site: &site, sender: &own.local, key: &key };
        let admission = ((&own.list, &name), digest);
        self.call_peer::<_, ()>(peer, ACCEPT_ROUTE, &admission, CHANGE_TIMEOUT).await?;
        // The other sites must know the new site before it sends them requests.
        self.poll().await;
        self.call::<_, SyncStatus>(&name, SYNC_ROUTE, &own.list, ADD_TIMEOUT).await?;
        log::info!(site = name, "added a site");
        Ok(())
    }

    /// Makes this site the home of the buckets that it had as a separate cluster, and creates the key
    /// for session tokens.
    async fn prepare_for_sites(&self, local: &str) -> Result<(), SiteError> {
        let registry = self.registry();
        registry.share_sessions().await?;
        let place = |settings: &mut BucketSettings| {
            settings.placement.get_or_insert_with(|| Box::new(Placement::at(local)));
            Ok(())
        };
        for bucket in registry.buckets() {
            if bucket.settings.placement.is_none() {
                registry.change_settings_fenced(&bucket, place).await?;
            }
        }
        Ok(())
    }

    /// Returns the entries of the joining site `name` that the principal must store.
    fn plan_merge(
        &self,
        name: &str,
        entries: Vec<Entry>,
    ) -> Result<Vec<(RowVersion, Entry)>, SiteError> {
        let (mut additions, mut conflicts) = (Vec::new(), Vec::new());
        for mut entry in entries {
            if let Entry::Bucket(bucket) = &mut entry {
                bucket.settings.placement = Some(Box::new(Placement::at(name)));
            }
            let key = entry.key();
            let stored = self.registry().entry(&key);
            match (&stored.entry, &entry) {
                // An earlier attempt to add this site has copied the bucket.
                (Some(Entry::Bucket(ours)), Entry::Bucket(theirs))
                    if ours.created == theirs.created
                        && ours.settings.placement == theirs.settings.placement =>
                {
                    additions.push((stored.version, entry));
                }
                (Some(ours), _) if key.is_encryption_key() || ours.is_equivalent(&entry) => {}
                (Some(_), _) => conflicts.push(key.to_string()),
                // A former site must not restore a credential that was deleted after it left.
                (None, Entry::Credential(_)) if stored.version.was_written() => {}
                (None, _) => additions.push((stored.version, entry)),
            }
        }
        if conflicts.is_empty() {
            return Ok(additions);
        }
        let count = conflicts.len();
        conflicts.truncate(CONFLICTS_LISTED);
        Err(SiteError::Refused(format!(
            "cannot add site '{name}', because both clusters have different entries with the same \
             name ({count} in total): {}. A new site must have no buckets or identities that \
             conflict; delete them in one cluster, and give both clusters either the same root \
             credential or different root access key IDs",
            conflicts.join(", ")
        )))
    }
}
