//! Replication with plain S3 requests, for destinations that do not accept exact replicas.
//!
//! The destination assigns its own version IDs and dates, so each replica records its origin in
//! user metadata. A delivery reads both sides and sends only what the destination lacks.
//!
//! # Invariants
//! 1. The last pending delivery of a key makes the destination's current object equal to the
//!    source's. An object that no rule selects is left alone.
//! 2. A repeated delivery adds no version at the destination.
//! 3. An upload is conditional on the object that the delivery saw, if the destination supports
//!    conditional writes. A delayed duplicate therefore cannot replace a newer object.
//!
//! # Failure cases
//! - *The destination ignores conditions, and a delayed duplicate arrives.* Its sender reads the
//!   source again and restores the current object. If the sender has failed, a verification finds
//!   the difference.
//! - *The version no longer exists at the source.* Only the current state of the key is sent.

mod attributes;
mod comparison;
mod concurrent;
mod creation;
mod encryption;
mod evidence;
mod experience;
mod headers;
mod keys;
mod promotion;
mod upload;

#[cfg(test)]
mod tests;

use futures_util::FutureExt as _;
use http::HeaderMap;

use quorate_catalog::{
    Catalog, CatalogError, DeliveryRequest, ObjectReader, ObjectRecord, VersionId,
};
use quorate_delivery::DeliveryError;
use quorate_network::client::s3::{RemoteError, RemoteHead, S3Client};
use quorate_registry::settings::{EventKind, ReplicationRule, Tags};

use super::exact::SiteKnowledge;

pub(super) use comparison::compare;
pub(super) use evidence::is_invalid_request;
pub(crate) use evidence::is_unsupported as lacks_tagging;
pub(super) use experience::Experience;
pub(crate) use keys::is_irregular_key;
pub(super) use upload::OpenUploads;

use evidence::{
    confirm_absence, confirm_unreadable, confirmed_head, is_denied, is_unsupported, lacks_data,
};
use headers::Origin;

/// The number of times that a delivery starts again because one side changed in the meantime.
const ROUNDS_MAX: usize = 4;

/// The maximum number of remote versions of one key that a delivery examines.
const VERSIONS_MAX: usize = 10_000;

/// The reason that a step of a delivery failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlainError {
    #[error("cannot read the source: {0}")]
    Source(#[from] CatalogError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The object cannot be replicated to this destination.
    #[error("{0}")]
    Unreplicable(&'static str),
    /// The destination renames the key, and has an object of unknown origin under the new name.
    #[error(
        "the destination would store the object under the key of another object; if that is an \
         earlier replica of it, delete that replica"
    )]
    UnknownOccupant,
    /// The destination has the data, but cannot store everything else.
    #[error("the data was stored, but {0}")]
    Incomplete(&'static str),
    /// The destination rejected the upload too recently for another attempt.
    #[error("{0}")]
    Paused(String),
    /// One side changed during the delivery.
    #[error("the object kept changing while it was being sent")]
    Changed,
    /// Another site has taken over and written the replica.
    #[error(
        "the replica was written after a failover that this site has not caught up with; if the \
         source was restored, run 'quorate replication resync' while all sites are reachable"
    )]
    LaterTerm,
    /// Another site has just written the replica.
    #[error("the replica is from a later write at another site, which has not arrived here yet")]
    LaterWrite,
}

impl PlainError {
    fn is_permanent(&self) -> bool {
        match self {
            Self::Remote(error) => !error.is_retryable(),
            Self::Unreplicable(_) | Self::UnknownOccupant | Self::Incomplete(_) => true,
            Self::Source(_)
            | Self::Changed
            | Self::LaterTerm
            | Self::LaterWrite
            | Self::Paused(_) => false,
        }
    }
}

impl From<PlainError> for DeliveryError {
    fn from(error: PlainError) -> Self {
        match error.is_permanent() {
            true => Self::Permanent(error.to_string()),
            false => Self::Retry(error.to_string()),
        }
    }
}

/// Converts the errors for a missing object or a delete marker into `None`.
pub(super) fn existing<T>(found: Result<T, CatalogError>) -> Result<Option<T>, CatalogError> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(
            CatalogError::NoSuchKey
            | CatalogError::NoSuchVersion
            | CatalogError::DeleteMarker { .. },
        ) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The destination's current object under a key.
enum Remote {
    Present(Box<RemoteHead>),
    /// The status was 404. That suffices for a conditional upload, but not for omitting a write.
    Absent,
    /// The destination cannot store the key, or cannot describe its object without a customer key.
    Unknown,
}

impl Remote {
    async fn read(client: &S3Client, key: &str) -> Result<Self, PlainError> {
        match client.head_object(key, None).await {
            Ok(found) => Ok(found.map_or(Self::Absent, |head| Self::Present(Box::new(head)))),
            Err(error) if error.status() == Some(400) => {
                confirm_unreadable(client, key).await.map(|()| Self::Unknown)
            }
            // Garage takes a key of only slashes for the bucket.
            Err(RemoteError::Malformed(_)) if key.bytes().all(|it| it == b'/') => Ok(Self::Unknown),
            Err(error) => Err(error.into()),
        }
    }

    fn head(&self) -> Option<&RemoteHead> {
        match self {
            Self::Present(head) => Some(head),
            Self::Absent | Self::Unknown => None,
        }
    }

    /// Returns the header that makes a write conditional on this state.
    fn condition(&self) -> HeaderMap {
        let mut condition = HeaderMap::new();
        match self {
            Self::Present(head) => {
                condition.extend(
                    head.headers.get("etag").map(|it| (http::header::IF_MATCH, it.clone())),
                );
            }
            Self::Absent => {
                condition.insert(http::header::IF_NONE_MATCH, http::HeaderValue::from_static("*"));
            }
            Self::Unknown => {}
        }
        condition
    }
}

/// The delivery of one change.
pub(super) struct PlainDelivery<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) client: &'a S3Client,
    pub(super) uploads: &'a OpenUploads,
    pub(super) experience: &'a Experience,
    pub(super) sites: Option<&'a dyn SiteKnowledge>,
    pub(super) request: DeliveryRequest<'a>,
    /// The number of versions whose data the destination reports as lost.
    pub(super) damaged: u64,
}

impl PlainDelivery<'_> {
    /// Applies the change at the destination.
    pub(super) async fn run(&self) -> Result<(), PlainError> {
        if self.request.withdrawn_version().is_some() {
            return self.hide_withdrawn().boxed().await;
        }
        match is_irregular_key(self.request.key.as_str()) {
            true => self.run_irregular().boxed().await,
            false => self.run_rounds().await,
        }
    }

    /// Hides the replica of a withdrawn version if an older delete marker is current again. An object
    /// that is current again has its own delivery.
    async fn hide_withdrawn(&self) -> Result<(), PlainError> {
        let DeliveryRequest { bucket, key, change, version_row, .. } = self.request;
        let marker = match self.catalog.head_object(bucket, key, None).boxed().await {
            Err(CatalogError::DeleteMarker { version, .. }) => version,
            found => return Ok(existing(found).map(drop)?),
        };
        if matches!(marker, VersionId::Named(name) if Some(name) > version_row)
            || !self.rule(&Tags::default()).is_some_and(|rule| rule.delete_markers)
        {
            return Ok(());
        }
        let remote = self.read_remote().await?;
        if matches!(remote, Remote::Absent) {
            return confirm_absence(self.client, key.as_str(), None).await;
        }
        let replica =
            remote.head().and_then(Origin::of).and_then(|it| it.version.parse::<VersionId>().ok());
        if replica.is_none() || replica != change.summary.version {
            return Ok(());
        }
        self.client.delete_object(key.as_str(), None).await?;
        // Another node may have delivered a later version before this deletion arrived.
        match self.open(None).await? {
            Some(later) => {
                let (id, versions) = (self.request.subscription.id, [later.head.version]);
                Ok(self.catalog.queue_existing(bucket, key, id, &versions).boxed().await?)
            }
            None => Ok(()),
        }
    }

    async fn run_rounds(&self) -> Result<(), PlainError> {
        let mut result = Err(PlainError::Changed);
        for _ in 0..ROUNDS_MAX {
            result = self.round().boxed().await;
            if !matches!(result, Err(PlainError::Changed)) {
                break;
            }
        }
        if result.as_ref().err().is_none_or(PlainError::is_permanent) {
            self.experience.forget(self.request.key);
            self.abort_open_upload().boxed().await;
        }
        result
    }

    async fn round(&self) -> Result<(), PlainError> {
        let DeliveryRequest { bucket, subscription, key, change, .. } = self.request;
        let (version, current) = (change.summary.version, self.open(None).await?);
        if change.summary.relayed_from().is_some() {
            return self.check_relayed(current).boxed().await;
        }
        let is_current = |it: &ObjectReader| it.head.version == version;
        let Some(version) = version.filter(|_| !current.as_ref().is_some_and(is_current)) else {
            return self.send_current(current).boxed().await;
        };
        let is_hidden_at_site = current.is_none() && bucket.settings.placement.is_some();
        if is_hidden_at_site && self.follows_its_deletion().boxed().await? {
            return Ok(());
        }
        let history = self.send_history(version).boxed().await;
        if history.as_ref().is_err_and(|error| !error.is_permanent()) {
            return history;
        }
        // The row of a version is delivered after the object record, so nothing follows it.
        // At a site, a later change may be an older version, which does not repeat a deletion.
        let is_ordered = self.request.version_row.is_none()
            && !(is_hidden_at_site && change.summary.kind.is_deletion());
        let later = self.catalog.has_later_change(bucket, key, subscription.id, change.sequencer);
        if is_ordered && later.boxed().await? {
            return history;
        }
        match self.send_current(current).boxed().await {
            // A permanent failure of the current version is recorded by that version's delivery.
            Err(error) if !error.is_permanent() => Err(error),
            _ => history,
        }
    }

    /// Checks only the current state for a change that another site has delivered. Sequencers of
    /// different sites are not comparable, so a second delivery of the history could duplicate versions.
    async fn check_relayed(&self, current: Option<ObjectReader>) -> Result<(), PlainError> {
        let DeliveryRequest { bucket, subscription, key, change, .. } = self.request;
        let is_skipped = match current {
            // The object may have expired, which is not replicated.
            None => !change.summary.kind.is_deletion(),
            Some(_) => {
                self.catalog
                    .has_later_change(bucket, key, subscription.id, change.sequencer)
                    .boxed()
                    .await?
            }
        };
        if is_skipped { Ok(()) } else { self.send_current(current).await }
    }

    /// Makes the destination's current object equal to `current`.
    async fn send_current(&self, current: Option<ObjectReader>) -> Result<(), PlainError> {
        let key = self.request.key.as_str();
        let identity = |reader: &ObjectReader| headers::digest(&reader.head);
        let sent = current.as_ref().map(identity);
        let mut outcome = Ok(());
        match current {
            Some(reader) => {
                let Some(rule) = self.rule(&reader.head.settings.tags) else { return Ok(()) };
                let remote = self.read_remote().await?;
                if self.update_covered_replicas(&reader.head, rule, &remote).boxed().await? {
                    return Ok(());
                }
                let modified = reader.head.modified;
                match remote.head().filter(|head| self.keeps(head, &reader.head)) {
                    Some(head) if !self.repairs_lost_data().await => {
                        return self.send_attributes(&reader.head, head, None).await;
                    }
                    None if remote
                        .head()
                        .is_some_and(|it| self.awaits_later_write(modified, it)) =>
                    {
                        return Err(PlainError::LaterWrite);
                    }
                    _ => outcome = self.send_object(reader, rule, &remote).boxed().await,
                }
                if !matches!(outcome, Ok(()) | Err(PlainError::Incomplete(_))) {
                    return outcome;
                }
            }
            None if self.may_have_expired().boxed().await? => return Ok(()),
            None if self.rule(&Tags::default()).is_some_and(|rule| rule.delete_markers) => {
                match self.read_remote().await? {
                    Remote::Absent => return confirm_absence(self.client, key, None).await,
                    Remote::Present(head) if self.outlives_deletion(&head).boxed().await? => {
                        return Ok(());
                    }
                    Remote::Present(head)
                        if self.awaits_write_after_deletion(&head).boxed().await? =>
                    {
                        return Err(PlainError::LaterWrite);
                    }
                    _ => drop(self.client.delete_object(key, None).await?),
                }
            }
            None => return Ok(()),
        }
        // Another node may have delivered a later change before this write arrived.
        let DeliveryRequest { bucket, subscription, key, change, .. } = self.request;
        let now = existing(self.catalog.head_object(bucket, key, None).boxed().await)?;
        if now.map(|(record, _)| headers::digest(&record)) == sent {
            return outcome;
        }
        let later = self.catalog.has_later_change(bucket, key, subscription.id, change.sequencer);
        if later.boxed().await? { outcome } else { Err(PlainError::Changed) }
    }

    /// Returns whether `head` needs no upload. A repair replaces a replica that a proxy has changed.
    fn keeps(&self, head: &RemoteHead, record: &ObjectRecord) -> bool {
        let is_repair = self.request.change.summary.kind == EventKind::Existing;
        headers::is_replica_of(head, record)
            && !(is_repair && headers::has_other_cache_control(head, record))
    }

    /// Returns whether the change is a repair, and the destination cannot read its replica.
    async fn repairs_lost_data(&self) -> bool {
        self.damaged > 0
            && self.request.change.summary.kind == EventKind::Existing
            && lacks_data(self.client, self.request.key.as_str()).await
    }

    /// Reads the destination's current object, unless this site is too outdated to replace it. A
    /// failed site may never return to undo such a write.
    async fn read_remote(&self) -> Result<Remote, PlainError> {
        let DeliveryRequest { bucket, subscription, key, .. } = self.request;
        let remote = Remote::read(self.client, key.as_str()).await?;
        if !remote.head().is_some_and(|it| headers::has_later_term(it, bucket)) {
            return Ok(remote);
        }
        let pending = self.catalog.pending_changes(bucket, key, subscription.id).boxed().await?;
        let is_resync = subscription.replication_rules().iter().any(|it| it.resynced)
            && pending.iter().flatten().any(|it| it.summary.kind == EventKind::Existing);
        // A term that no site knows was lost in a restore. Otherwise, this site is the outdated one.
        let is_lost_term = self.sites.is_some_and(SiteKnowledge::knows_all_failovers);
        if is_resync && is_lost_term { Ok(remote) } else { Err(PlainError::LaterTerm) }
    }

    /// Returns whether a lifecycle rule may have hidden the version that is being delivered. Expiry is
    /// not replicated, and a client's deletion has its own change.
    async fn may_have_expired(&self) -> Result<bool, PlainError> {
        let DeliveryRequest { bucket, subscription, key, change, .. } = self.request;
        let kind = change.summary.kind;
        // Expiry waits for a pending creation, but only at its own site.
        let holds_expiry = kind.is_creation() && bucket.settings.placement.is_none();
        if change.summary.version.is_none() || kind.is_deletion() || holds_expiry {
            return Ok(false);
        }
        if self.has_expiration_rule()
            || kind == EventKind::Existing
            || self.request.version_row.is_some()
        {
            return Ok(true);
        }
        // The rule may have been removed. A client's deletion would be delivered after a pending change,
        // so only a delayed duplicate has to delete the object that it may have brought back.
        let pending = self.catalog.pending_changes(bucket, key, subscription.id).boxed().await?;
        Ok(pending.iter().flatten().any(|it| it.sequencer == change.sequencer))
    }

    fn has_expiration_rule(&self) -> bool {
        let DeliveryRequest { bucket, key, .. } = self.request;
        let mut rules = bucket.settings.lifecycle.iter().filter(|rule| rule.expiration.is_some());
        rules
            .any(|rule| key.as_str().starts_with(rule.filter.prefix.as_deref().unwrap_or_default()))
    }

    /// Returns whether this change deletes one version, and `replica` belongs to another version that
    /// may only have expired. A client's delete marker has its own change.
    async fn outlives_deletion(&self, replica: &RemoteHead) -> Result<bool, PlainError> {
        if self.request.change.summary.kind != EventKind::Delete || !self.has_expiration_rule() {
            return Ok(false);
        }
        let Some(version) = Origin::of(replica).and_then(|it| it.version.parse().ok()) else {
            return Ok(false);
        };
        let source = self.open(Some(version)).await?;
        Ok(source.is_some_and(|it| headers::is_replica_of(replica, &it.head)))
    }

    /// Applies a change of a version that is not the source's current object.
    async fn send_history(&self, version: VersionId) -> Result<(), PlainError> {
        let (key, change) = (self.request.key.as_str(), self.request.change);
        let is_older = |head: &RemoteHead| {
            Origin::of(head).is_none_or(|origin| origin.sequencer < change.sequencer)
        };
        match change.summary.kind {
            EventKind::DeleteMarker => match self.read_remote().await? {
                Remote::Absent => confirm_absence(self.client, key, None).await?,
                Remote::Present(head) if !is_older(&head) => {}
                _ => drop(self.client.delete_object(key, None).await?),
            },
            EventKind::Delete => {
                for (id, _) in self.replicas_of(version).boxed().await? {
                    self.client.delete_object(key, Some(&id)).await?;
                }
            }
            kind if kind.is_metadata_change() => {
                let Some(reader) = self.open(Some(version)).await? else { return Ok(()) };
                for (id, head) in self.replicas_of(version).boxed().await? {
                    self.send_attributes(&reader.head, &head, Some(&id)).boxed().await?;
                }
            }
            kind if kind.is_creation() => {
                let Some(reader) = self.open(Some(version)).await? else { return Ok(()) };
                let Some(rule) = self.rule(&reader.head.settings.tags) else { return Ok(()) };
                let remote = self.read_remote().await?;
                let is_new = match remote.head() {
                    // An earlier attempt may have failed after its upload.
                    Some(head) if headers::is_replica_of(head, &reader.head) => {
                        let id = head.version_id.as_deref();
                        return self.send_attributes(&reader.head, head, id).boxed().await;
                    }
                    Some(head) => is_older(head),
                    None => self.newest_hidden().boxed().await?.as_ref().is_none_or(is_older),
                };
                if is_new {
                    self.send_object(reader, rule, &remote).boxed().await?;
                }
            }
            // A backfill cannot insert an older version below the destination's current one.
            _ => {}
        }
        Ok(())
    }

    /// Returns the destination's newest object under a key whose current version is a delete marker.
    async fn newest_hidden(&self) -> Result<Option<RemoteHead>, PlainError> {
        let key = self.request.key.as_str();
        let page = match self.client.list_versions(key, None).await {
            Ok(page) => page,
            // Without a listing, a duplicate can add a version but cannot change the current state.
            Err(error) if is_invalid_request(&error) || is_denied(&error) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        match page.versions.iter().find(|it| it.object.key == key && !it.is_delete_marker) {
            Some(newest) => confirmed_head(self.client, key, Some(&newest.version_id)).await,
            None => Ok(None),
        }
    }

    /// Returns the destination's versions that are replicas of `version`, with their IDs.
    async fn replicas_of(
        &self,
        version: VersionId,
    ) -> Result<Vec<(String, RemoteHead)>, PlainError> {
        let (key, version) = (self.request.key.as_str(), version.to_string());
        let (mut replicas, mut after, mut examined) = (Vec::new(), None, 0);
        loop {
            let page = match self.client.list_versions(key, after.as_ref()).await {
                Err(error) if is_unsupported(&error) => return Ok(replicas),
                page => page?,
            };
            examined += page.versions.len().max(1);
            for listed in &page.versions {
                if listed.object.key != key || listed.is_delete_marker {
                    continue;
                }
                let head = confirmed_head(self.client, key, Some(&listed.version_id)).await?;
                let head = head.filter(|it| Origin::of(it).is_some_and(|it| it.version == version));
                replicas.extend(head.map(|head| (listed.version_id.clone(), head)));
            }
            // The key sorts before all other keys that have it as a prefix.
            let is_past_key = page.versions.iter().any(|it| it.object.key != key);
            after = page.next.filter(|_| !is_past_key);
            match after {
                None => return Ok(replicas),
                Some(_) if examined >= VERSIONS_MAX => {
                    return Err(PlainError::Unreplicable(
                        "the key has too many versions at the destination to find the replica",
                    ));
                }
                Some(_) => {}
            }
        }
    }

    async fn open(&self, version: Option<VersionId>) -> Result<Option<ObjectReader>, CatalogError> {
        let DeliveryRequest { bucket, key, .. } = self.request;
        existing(self.catalog.get_object(bucket, key, version).await)
    }

    fn rule(&self, tags: &Tags) -> Option<&ReplicationRule> {
        let rules = self.request.subscription.replication_rules();
        ReplicationRule::applicable(rules, self.request.key.as_str(), tags)
    }
}
