//! The replacement of the site key when a site is removed.
//!
//! The removed site knows the former key, so a *request* under that key proves nothing. A site that
//! missed the replacement instead receives the new key at the endpoints in the site list.
//!
//! # Invariants
//! 1. A request under a former key changes no stored state, and its response contains no newer key.
//! 2. A site stores its key as a former key before it replaces that key.
//!
//! # Failure handling
//! - *Both sides of a network partition replace the key.* Each side offers its list under the common
//!   former key. The recipient calls the sender's endpoints back with the offered key.

use std::sync::Arc;

use ring::hmac;

use crate::bucket_replication::exact::{ExactPeer, RemovalNotice, SiteKnowledge};
use quorate_base::codec::{decode_message, encode_message};
use quorate_registry::BucketRecord;

use super::channel::Peer;
use super::error::SiteError;
use super::list::{Membership, SITES_MAX, Site, SiteKey, SiteList};
use super::service::Sites;
use super::sync::{STATUS_ROUTE, STATUS_TIMEOUT, SyncStatus};

/// The document with the keys that other sites may still use, newest first.
pub(super) const FORMER_KEYS_DOCUMENT: &str = "local/site-keys";

/// The response to [`STATUS_ROUTE`].
pub(super) type StatusReply = (Arc<SiteList>, SyncStatus);

fn removal_notice(key: &SiteKey, site: &str) -> RemovalNotice {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key.0.as_bytes());
    let tag = hmac::sign(&key, format!("removal notice for {site}").as_bytes());
    tag.as_ref().iter().take(8).fold(0, |notice, byte| (notice << 8) | u64::from(*byte))
}

/// A removed site has only a former key. A later site with the same name has a newer one.
impl SiteKnowledge for Sites {
    fn own_notice(&self) -> Option<RemovalNotice> {
        self.membership().ok().map(|own| removal_notice(&own.list.key, &own.local))
    }

    fn notices(&self) -> Vec<RemovalNotice> {
        let Some(list) = self.list() else { return Vec::new() };
        let (keys, mut notices) = (self.former_keys(), Vec::new());
        for key in keys.iter().filter(|key| **key != list.key) {
            notices.extend(list.removed.iter().map(|site| removal_notice(key, site)));
        }
        notices
    }

    fn knows_all_failovers(&self) -> bool {
        self.is_settled()
    }

    fn copy_at(&self, bucket: &BucketRecord, site: &str) -> ExactPeer {
        self.connect_to_copy(bucket.id, site)
    }
}

impl Sites {
    pub(super) fn former_keys(&self) -> Arc<Vec<SiteKey>> {
        self.registry().document(FORMER_KEYS_DOCUMENT).ok().flatten().unwrap_or_default()
    }

    pub(super) async fn remember_key(&self, key: &SiteKey) -> Result<(), SiteError> {
        self.change_local(FORMER_KEYS_DOCUMENT, |keys: &mut Vec<SiteKey>| {
            keys.retain(|other| other != key);
            keys.insert(0, key.clone());
            keys.truncate(SITES_MAX);
        })
        .await
    }

    /// Sends `list` to a site under `key`.
    pub(super) async fn offer_list(
        &self,
        own: &Membership,
        (site, key): (&Site, &SiteKey),
        list: &SiteList,
    ) -> Result<StatusReply, SiteError> {
        let peer = Peer { site, sender: &own.local, key };
        self.call_peer(peer, STATUS_ROUTE, list, STATUS_TIMEOUT).await
    }

    /// Exchanges the site list with a listed site, under whichever key that site uses.
    pub(super) async fn exchange_lists(
        &self,
        own: &Membership,
        site: &Site,
    ) -> Result<StatusReply, SiteError> {
        let first = self.offer_list(own, (site, &own.list.key), &own.list).await;
        if !first.as_ref().is_err_and(SiteError::is_wrong_key) {
            return first;
        }
        let offered = self.state.sync.lock().offered_keys.remove(&site.name);
        for key in offered.iter().chain(self.former_keys().iter()) {
            match self.offer_list(own, (site, key), &own.list).await {
                Err(error) if error.is_wrong_key() => {}
                result => return result,
            }
        }
        first
    }

    /// Answers a status request that was signed with the former key `key`.
    pub(super) fn serve_former_key(
        &self,
        sender: &str,
        key: &SiteKey,
        request: &[u8],
    ) -> Result<Vec<u8>, SiteError> {
        let (own, theirs) = (self.membership()?, decode_message::<SiteList>(request)?);
        let cluster = |list: &SiteList| list.site(sender).map(|site| site.cluster.clone());
        if cluster(&own.list) != cluster(&theirs) {
            return Ok(encode_message(&(own.list.with_key(key), SyncStatus::default()))?);
        }
        if theirs.key != *key && own.list.site(sender).is_some() {
            self.state.sync.lock().offered_keys.insert(sender.to_owned(), theirs.key);
        }
        Err(SiteError::Unauthenticated(format!(
            "the site key was replaced, and site '{}' has not delivered the new key yet",
            own.local
        )))
    }
}
