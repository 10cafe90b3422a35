//! Authorization of listeners. A listener outlives its request, so its credential and its rights
//! are evaluated again for as long as it stays connected.
//!
//! A listener on one bucket needs `s3:ListenBucketNotification`. A listener without a bucket needs
//! `s3:ListenNotification`, and receives the events of its own account's buckets, except where a
//! policy denies it `s3:ListenBucketNotification`.

use std::sync::Arc;

use crate::s3::call::Call;
use quorate_catalog::ObjectLock;
use quorate_network::signature::session_token;
use quorate_registry::settings::Tags;
use quorate_registry::{BucketRecord, Registry};

use super::account_actions;
use super::attributes::RequestAttributes;
use super::caller::Caller;
use super::context::{AccessContext, ObjectState};
use super::permission::Action;

/// The part of an event that a listener may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    /// The listener does not receive the event.
    Hidden,
    /// The event omits the object's content type and user metadata.
    WithoutMetadata,
    /// The listener receives the whole event.
    Full,
}

/// The rights of a listener at one moment.
pub(crate) struct ListenerRights {
    registry: Registry,
    caller: Caller,
    attributes: RequestAttributes,
}

impl ListenerRights {
    /// Returns the current rights of the listener that `call` started, or `None` if it may no
    /// longer listen.
    pub(crate) fn current(call: &Call) -> Option<Self> {
        let (registry, signer) = (call.registry(), call.caller.principal()?);
        let token = session_token(&call.request).ok()?;
        let principal = registry.principal(signer.access_key_id(), token).ok()?;
        // The same access key ID may have been created again with another secret.
        if principal.secret_access_key() != signer.secret_access_key() {
            return None;
        }
        let attributes = RequestAttributes {
            request: Arc::clone(&call.request),
            peer: call.peer,
            now: call.shared.clock.wall(),
            copy_source: None,
            tags: Some(Tags::default()),
            lock: Some(ObjectLock::default()),
            upload: None,
        };
        let rights =
            Self { registry: registry.clone(), caller: Caller::Signed(principal), attributes };
        // A node whose registry is stale cannot notice a revocation.
        let is_allowed = registry.unready().is_none()
            && match call.access.target() {
                Ok(permit) => {
                    let original = permit.bucket_for_lookup();
                    // A deleted bucket still reports its deletion, but a successor with the same
                    // name needs a new request.
                    let current = registry.bucket(original.name.as_str());
                    let bucket = current.unwrap_or_else(|| Arc::clone(original));
                    // After a switch, the client must reconnect to reach the new home.
                    bucket.id == original.id
                        && bucket.settings.is_home()
                        && rights
                            .context(bucket, None)
                            .allows(Action::ListenBucketNotification, ObjectState::Unread)
                }
                Err(_) => account_actions::may_listen(&rights.caller, &rights.attributes),
            };
        is_allowed.then_some(rights)
    }

    /// Returns what the listener may see of an event in `bucket`, which belongs to the account
    /// `owner`. `key` is empty in an event about the bucket itself.
    pub(crate) fn visibility(&self, bucket: &str, owner: &str, key: &str) -> Visibility {
        let is_in_scope = self.attributes.request.bucket.is_some()
            || self.caller.owner().is_some_and(|account| account.0 == owner);
        if !is_in_scope {
            return Visibility::Hidden;
        }
        let Some(bucket) = self.registry.bucket(bucket) else { return Visibility::WithoutMetadata };
        let context = self.context(bucket, Some(key.to_owned()));
        if context.is_denied(Action::ListenBucketNotification, ObjectState::Unread) {
            return Visibility::Hidden;
        }
        match context.allows(Action::GetObject, ObjectState::Any) {
            true => Visibility::Full,
            false => Visibility::WithoutMetadata,
        }
    }

    fn context(&self, bucket: Arc<BucketRecord>, key: Option<String>) -> AccessContext {
        let (caller, attributes) = (self.caller.clone(), self.attributes.clone());
        AccessContext { bucket, caller, key, version: None, etag: None, attributes }
    }
}
