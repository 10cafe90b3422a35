//! The notices by which a replication target passes the removal of a site on to that site. A site that
//! is cut off from the other sites would otherwise keep writing to their backup.
//!
//! # Failure cases
//! - *The target cannot store the notices.* Replication continues, and the sender repeats them.
//! - *The removed site ignores its notice.* Only a new secret for the target stops that site.

use quorate_base::env::log;
use quorate_catalog::Catalog;
use quorate_registry::{BucketRecord, RegistryError};

use super::messages::Request;
use super::peer::ExactPeer;

/// The number of notices that a source sends.
const SENT_MAX: usize = 32;
/// The number of notices that a bucket retains for all of its sources.
const STORED_MAX: usize = 2 * SENT_MAX;

/// A digest of a site's name and of a site key that it knows. Only that site recognizes the digest,
/// and no other client of the target can compute it.
pub(crate) type RemovalNotice = u64;

/// The knowledge of a cluster about the other sites, including removed ones.
pub(crate) trait SiteKnowledge: Send + Sync {
    /// Returns the notice that would announce the removal of this cluster, if it is a site.
    fn own_notice(&self) -> Option<RemovalNotice>;

    /// Returns the notices for the sites that were removed, starting with the newest site key.
    fn notices(&self) -> Vec<RemovalNotice>;

    /// Returns whether this node would know of a failover at any other site.
    fn knows_all_failovers(&self) -> bool;

    /// Returns a handle on the copy of `bucket` at another site.
    fn copy_at(&self, bucket: &BucketRecord, site: &str) -> ExactPeer;
}

fn document_name(bucket: &BucketRecord) -> String {
    format!("local/removed-sources:{}", bucket.name)
}

/// Returns the notices that a bucket has received, unless they are unreadable.
pub(super) fn stored(catalog: &Catalog, bucket: &BucketRecord) -> Option<Vec<RemovalNotice>> {
    let stored = catalog.registry().document::<Vec<RemovalNotice>>(&document_name(bucket)).ok()?;
    Some(stored.as_deref().cloned().unwrap_or_default())
}

/// Adds to the notices of a bucket, and drops the oldest ones.
pub(super) async fn store(
    catalog: &Catalog,
    bucket: &BucketRecord,
    mut notices: Vec<RemovalNotice>,
) -> Result<(), RegistryError> {
    notices.truncate(SENT_MAX);
    if stored(catalog, bucket).is_none_or(|known| notices.iter().all(|it| known.contains(it))) {
        return Ok(());
    }
    let add = |document: &mut Option<Vec<RemovalNotice>>| {
        let earlier = document.take().unwrap_or_default();
        let earlier = earlier.into_iter().filter(|it| !notices.contains(it));
        *document = Some(notices.iter().copied().chain(earlier).take(STORED_MAX).collect());
        Ok::<_, RegistryError>(())
    };
    let name = document_name(bucket);
    catalog.registry().change_document(&name, add).await
}

/// Returns whether sites were removed, and the peer's latest response had their notices.
pub(crate) fn has_notices(peer: &ExactPeer, removals: &dyn SiteKnowledge) -> bool {
    let (notices, known) = (removals.notices(), peer.removal_notices().unwrap_or_default());
    !notices.is_empty() && notices.iter().take(SENT_MAX).all(|it| known.contains(it))
}

/// Gives a peer that has just responded the notices that it lacks. Returns a message for the operator
/// if the peer has the notice of this site.
pub(crate) async fn exchange_notices(
    catalog: &Catalog,
    peer: &ExactPeer,
    removals: &dyn SiteKnowledge,
) -> Result<(), String> {
    let Some(own) = removals.own_notice() else { return Ok(()) };
    let Some(known) = peer.removal_notices() else { return Ok(()) };
    if known.contains(&own) {
        let reason = "the other sites have removed this site, so it no longer writes to their target; \
                      if this site must continue instead of them, remove them here";
        return Err(reason.to_owned());
    }
    let mut notices = removals.notices();
    notices.truncate(SENT_MAX);
    if notices.iter().all(|it| known.contains(it)) {
        return Ok(());
    }
    let request = Request::Removals(notices);
    if let Err(error) = Box::pin(peer.call(catalog, &request, None)).await {
        log::debug!(%error, "failed to report removed sites to a target");
    }
    Ok(())
}
