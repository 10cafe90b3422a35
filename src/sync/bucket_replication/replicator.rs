//! The replicator, which delivers pending changes to S3 targets and chooses the protocol for each.
//!
//! The replicator looks the target up for every change, so a new address, secret or allow list
//! applies to pending changes too.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;

use quorate_base::env::Monotonic;
use quorate_base::types::SortedMap;
use quorate_catalog::{Catalog, DeliveryRequest, ObjectRecord, ReplicationStatus};
use quorate_delivery::{Delivery, DeliveryError, DigestScope};
use quorate_macros::boxed;
use quorate_network::client::outbound::Connector;
use quorate_network::client::s3::S3Client;
use quorate_registry::settings::{Acl, GroupGrants, Permission, ReplicationRule, Subscription};
use quorate_registry::{BucketRecord, RegistryError, Target};
use quorate_values::EntryDelivery;

use super::differences::KnownDifferences;
use super::entry_coverage::EntryCoverage;
use super::exact::{
    EntryObstacle, ExactError, ExactPeer, SentEntry, SiteKnowledge, exchange_notices,
    probe_entries, send_change, send_entry,
};
use super::incarnation::record_incarnation;
use super::plain::{Experience, OpenUploads, PlainDelivery, PlainError, existing};
use super::plain_copies::PlainCopies;
use super::rejections::Rejections;
use super::reports::ReplicationMode;
use super::verification::Verifications;
use crate::target_clients::s3_client;

/// The time for which an endpoint without exact replication is not probed again.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// The result of the latest probe of a target.
#[derive(Clone, Copy)]
enum Support {
    Unknown,
    Exact,
    PlainUntil(Monotonic),
}

/// The clients for one S3 target.
pub(super) struct Destination {
    target: Arc<Target>,
    pub(super) client: S3Client,
    pub(super) peer: ExactPeer,
    support: Mutex<Support>,
    experience: Experience,
}

/// The component that replicates buckets to S3 targets, and reports on that replication.
pub struct Replicator {
    pub(crate) catalog: Catalog,
    pub(crate) connector: Arc<dyn Connector>,
    destinations: Mutex<SortedMap<String, Arc<Destination>>>,
    uploads: OpenUploads,
    pub(super) verifications: Verifications,
    /// The node's handle on the sites, which belongs to a higher layer.
    pub(crate) sites: OnceLock<Box<dyn SiteKnowledge>>,
}

impl Replicator {
    /// Creates a replicator that reaches targets through `connector`.
    #[must_use]
    pub fn new(catalog: Catalog, connector: Arc<dyn Connector>) -> Self {
        let (destinations, uploads, verifications) = Default::default();
        Self { catalog, connector, destinations, uploads, verifications, sites: OnceLock::new() }
    }

    /// Returns the catalog whose buckets are replicated.
    #[must_use]
    pub const fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Returns the clients for the target of `subscription`, and the protocol to use. The error is a
    /// message for the operator.
    pub(super) async fn connect(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<(Arc<Destination>, ReplicationMode), String> {
        let destination = self.destination(bucket, &subscription.target)?;
        let now = self.catalog.coordinator().context().clock.monotonic();
        let support = *destination.support.lock();
        let allows_plain = destination.target.connection.role.is_none();
        if allows_plain && matches!(support, Support::PlainUntil(time) if now < time) {
            return Ok((destination, ReplicationMode::Plain));
        }
        let probed = destination.peer.probe(&self.catalog).boxed().await;
        let (support, is_exact) = match (probed, support) {
            // An exact replica needs the same versioning state, and cannot name a KMS key.
            (Ok(peer), _) => {
                destination.experience.trust_encryption();
                let has_key =
                    subscription.replication_rules().iter().any(|it| it.kms_key.is_some());
                (Support::Exact, peer.is_versioned == bucket.is_versioned() && !has_key)
            }
            // A faulty proxy in front of a known Quorate cluster must not cause inexact copies.
            (Err(ExactError::Unsupported), Support::Unknown | Support::PlainUntil(_)) => {
                (Support::PlainUntil(now + PROBE_INTERVAL), false)
            }
            (Err(error), _) => return Err(error.to_string()),
        };
        *destination.support.lock() = support;
        if let Some(sites) = self.sites.get() {
            exchange_notices(&self.catalog, &destination.peer, &**sites).await?;
        }
        if let Some(reported) = destination.peer.incarnation() {
            let differences = KnownDifferences { catalog: &self.catalog, bucket, subscription };
            let recorded = record_incarnation(differences, reported).boxed().await;
            recorded
                .map_err(|error| format!("cannot record that the destination is new: {error}"))?;
        }
        if !is_exact {
            // Plain copies would bypass the selection of a restore, and no restore would read them.
            return match allows_plain {
                true => Ok((destination, ReplicationMode::Plain)),
                false => Err("the destination does not accept exact replicas".to_owned()),
            };
        }
        let copies = PlainCopies { registry: self.catalog.registry(), bucket, subscription };
        let started = copies.start_resend(&self.catalog).boxed().await;
        started.map_err(|error| format!("cannot record that the mode became exact: {error}"))?;
        Ok((destination, ReplicationMode::Exact))
    }

    fn destination(&self, bucket: &BucketRecord, name: &str) -> Result<Arc<Destination>, String> {
        let registry = self.catalog.registry();
        let target = registry.target(name).ok_or_else(|| {
            format!("the target '{name}' does not exist; add it again with 'quorate target add'")
        })?;
        let target = registry.connected_target(target);
        if !target.allows(bucket) {
            return Err(format!("the allow list of the target '{name}' excludes this bucket"));
        }
        if target.connection.read_only {
            return Err(format!(
                "the target is read-only; run 'quorate target set {name} --no-read-only'"
            ));
        }
        if let Some(known) = self.destinations.lock().get(name).filter(|it| it.target == target) {
            return Ok(Arc::clone(known));
        }
        let client =
            s3_client(&target, &self.connector, &self.catalog.coordinator().context().clock);
        let (client, experience) =
            (client.map_err(|error| error.to_string())?, Experience::default());
        let (peer, support) = (ExactPeer::over_s3(client.clone()), Mutex::new(Support::Unknown));
        let destination = Arc::new(Destination { target, client, peer, support, experience });
        let mut destinations = self.destinations.lock();
        destinations.retain(|name, _| registry.target(name).is_some());
        destinations.insert(name.to_owned(), Arc::clone(&destination));
        Ok(destination)
    }

    /// Returns whether a change must be sent. The source is read only if the answer depends on it.
    async fn is_admitted(&self, request: DeliveryRequest<'_>) -> Result<bool, DeliveryError> {
        let DeliveryRequest { bucket, subscription, key, change, .. } = request;
        let (rules, kind) = (subscription.replication_rules(), change.summary.kind);
        let skips_replicas = |rule: &ReplicationRule| {
            kind.is_metadata_change() && rule.form.replica_modifications == Some(false)
        };
        if !has_foreign_objects(bucket) && !rules.iter().any(skips_replicas) {
            return Ok(true);
        }
        let found = self.catalog.head_with_delivery(bucket, key, change.summary.version);
        let found = existing(found.boxed().await).map_err(PlainError::from)?;
        let Some((record, _, delivery)) = found else { return Ok(true) };
        if !is_readable_by_owner(bucket, &record) {
            return Err(DeliveryError::Permanent(UNREADABLE.to_owned()));
        }
        let rule = ReplicationRule::applicable(rules, key.as_str(), &record.settings.tags);
        let is_replica = delivery.status(bucket, &record) == Some(ReplicationStatus::Replica);
        Ok(!(is_replica && rule.is_some_and(skips_replicas)))
    }
}

/// Sends an entry. Before the first one that the target can accept, records that it may store entries.
async fn send_covered(
    coverage: EntryCoverage<'_>,
    peer: &ExactPeer,
    request: &EntryDelivery<'_>,
) -> Result<SentEntry, ExactError> {
    let EntryCoverage { catalog, bucket, .. } = coverage;
    let scope = DigestScope { prefix: String::new(), rules: Some(Vec::new()) };
    let failure = |error: RegistryError| {
        ExactError::Retry(format!("cannot record that entries are sent: {error}"))
    };
    if !coverage.has_sent()
        && let Ok(obstacle) = probe_entries(catalog, peer, bucket, scope).boxed().await
    {
        if let Some(obstacle) = obstacle {
            return Ok(SentEntry::LeftOut(obstacle));
        }
        coverage.start_sending().await.map_err(failure)?;
    }
    let sent = send_entry(catalog, peer, request).await?;
    // The probe fails for an access key that may write but not compare.
    if !coverage.has_sent() && !matches!(sent, SentEntry::LeftOut(_)) {
        coverage.start_sending().await.map_err(failure)?;
    }
    Ok(sent)
}

/// Returns whether other accounts can own objects that the bucket owner cannot read. Without an
/// ownership setting, the bucket owner can grant itself access to every object.
fn has_foreign_objects(bucket: &BucketRecord) -> bool {
    bucket.settings.ownership.is_some() && bucket.settings.heeds_acls()
}

/// The reason that an object fails [`is_readable_by_owner`].
pub(super) const UNREADABLE: &str =
    "the object belongs to another account, and its ACL does not let the bucket owner read it";

/// Returns whether the owner of `bucket` can obtain the data of `record`.
pub(super) fn is_readable_by_owner(bucket: &BucketRecord, record: &ObjectRecord) -> bool {
    let grants = |acl: &Acl| acl.grants(Some(&bucket.owner), Permission::Read, GroupGrants::Heeded);
    let owner = record.settings.owner.as_ref();
    !has_foreign_objects(bucket)
        || *bucket.object_owner(owner) == bucket.owner
        || bucket.object_acl(owner, record.settings.acl.as_ref()).as_deref().is_some_and(grants)
}

#[boxed]
impl Delivery for Replicator {
    async fn deliver_entry(&self, request: &EntryDelivery<'_>) -> Result<(), DeliveryError> {
        let (catalog, bucket, subscription) = (&self.catalog, request.bucket, request.subscription);
        let (destination, mode) =
            self.connect(bucket, subscription).await.map_err(DeliveryError::Retry)?;
        let coverage = EntryCoverage { catalog, bucket, subscription };
        let sent = match mode {
            ReplicationMode::Exact => {
                send_covered(coverage, &destination.peer, request).boxed().await?
            }
            ReplicationMode::Plain => SentEntry::LeftOut(EntryObstacle::PlainTarget),
        };
        let SentEntry::LeftOut(obstacle) = sent else { return Ok(()) };

        // The target may have the entry, and no resync would repeat its deletion.
        if request.is_deleted() && coverage.has_sent() {
            return Err(DeliveryError::Retry(obstacle.to_report()));
        }
        let recorded = coverage.leave_out(obstacle).await;
        recorded.map_err(|error| {
            DeliveryError::Retry(format!("cannot record that it is left out: {error}"))
        })
    }

    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        let result = self.send(request).boxed().await;
        if let Err(DeliveryError::Permanent(reason)) = &result {
            let rejections =
                Rejections::of(self.catalog.registry(), request.bucket, request.subscription);
            rejections.record(request.key.as_str(), reason).await.map_err(|error| {
                DeliveryError::Retry(format!("cannot record that it is left out: {error}"))
            })?;
        }
        result
    }
}

impl Replicator {
    async fn send(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        if !self.is_admitted(request).await? {
            return Ok(());
        }
        let connected = self.connect(request.bucket, request.subscription).await;
        let (destination, mode) = connected.map_err(DeliveryError::Retry)?;
        let catalog = &self.catalog;
        match mode {
            ReplicationMode::Exact => {
                send_change(catalog, &destination.peer, request).await?;
            }
            ReplicationMode::Plain => self.send_plain(&destination, request).boxed().await?,
        }
        Ok(())
    }

    async fn send_plain(
        &self,
        destination: &Destination,
        request: DeliveryRequest<'_>,
    ) -> Result<(), DeliveryError> {
        let Destination { client, experience, support, .. } = destination;
        let (catalog, uploads) = (&self.catalog, &self.uploads);
        let damaged = destination.peer.damaged_versions().unwrap_or(0);
        let sites = self.sites.get().map(|it| &**it as &dyn SiteKnowledge);
        let delivery =
            PlainDelivery { catalog, client, uploads, experience, sites, request, damaged };
        let sent = delivery.run().await;
        // A gateway that denies every request may have answered the probe too.
        if matches!(&sent, Err(PlainError::Remote(error)) if error.status() == Some(403)) {
            let mut support = support.lock();
            if matches!(*support, Support::PlainUntil(_)) {
                *support = Support::Unknown;
            }
        }
        sent?;
        let DeliveryRequest { bucket, subscription, key, .. } = request;
        let copies = PlainCopies { registry: catalog.registry(), bucket, subscription };
        let recorded = copies.record(key.as_str()).boxed().await;
        recorded
            .map_err(|error| DeliveryError::Retry(format!("cannot record the plain copy: {error}")))
    }
}
