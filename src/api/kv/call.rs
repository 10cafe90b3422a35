//! The context in which an authorized request runs its operations.

use quorate_access::rate_limit::{RateLimiter, Tenants};
use quorate_base::env::Clock;
use quorate_base::types::Key;
use quorate_catalog::{Catalog, CatalogError};
use quorate_cluster::tables::{Level, Outcome};
use quorate_network::http::Caller;
use quorate_network::signature::RequestParts;
use quorate_registry::identities::CallContext;
use quorate_registry::{BucketRecord, Principal};
use quorate_sync::events::WatchHub;
use quorate_values::{KvChange, KvState, KvWrite, KvWriteError, Values};

use super::access;
use super::error::KvError;
use super::rate_limits::request_kind;
use super::restrictions::{ConditionTexts, Requester, check_protectable};
use super::route::Operation;

/// The caller, the bucket and the consistency level of a request, and the services that it uses.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) clock: &'a dyn Clock,
    pub(super) limiter: &'a RateLimiter,
    pub(super) hub: &'a WatchHub,
    pub(super) principal: &'a Principal,
    pub(super) caller: Option<Caller>,
    pub(super) request: &'a RequestParts,
    pub(super) bucket: &'a BucketRecord,
    pub(super) level: Level,
}

/// A guard that announces a write to waiting readers when it is dropped. A write may still take
/// effect if its client disconnects.
struct Announcement<'a>(Option<&'a WatchHub>, &'a BucketRecord, &'a Key);

impl Drop for Announcement<'_> {
    fn drop(&mut self) {
        if let Some(hub) = self.0 {
            hub.publish_value(self.1.name.as_str(), self.2.as_str());
        }
    }
}

impl Call<'_> {
    pub(super) fn tenants(&self) -> Tenants<'_> {
        Tenants::new(Some(self.principal.account()), Some(self.bucket))
    }

    /// Checks that the caller may perform `operation` on `key`.
    ///
    /// # Errors
    /// Returns `access_denied`.
    pub(super) fn authorize(&self, operation: Operation, key: &Key) -> Result<(), KvError> {
        self.authorize_with((operation, key), ConditionTexts::default())
    }

    fn authorize_with(
        &self,
        (operation, key): (Operation, &Key),
        conditions: ConditionTexts<'_>,
    ) -> Result<(), KvError> {
        let Self { principal, bucket, request, .. } = *self;
        let requester = Requester { registry: self.catalog.registry(), principal, bucket, request };
        let call = || CallContext::new(self.clock.wall(), self.caller).with_request(request);
        access::authorize_key(requester, (operation, key.as_str()), conditions, call)
    }

    /// Authorizes one of the operations of a request, and charges it to the rate limits.
    ///
    /// # Errors
    /// Returns `access_denied` or `slow_down`.
    pub(super) fn admit(
        &self,
        (operation, key): (Operation, &Key),
        conditions: ConditionTexts<'_>,
    ) -> Result<(), KvError> {
        self.authorize_with((operation, key), conditions)?;
        Ok(self.limiter.admit(self.tenants(), request_kind(operation))?)
    }

    /// Applies a write, and wakes the readers that wait for the key.
    ///
    /// # Errors
    /// Returns the error of the write.
    pub(super) async fn write(&self, key: &Key, write: KvWrite) -> Result<KvState, KvError> {
        if write.change != KvChange::Delete {
            check_protectable(self.catalog.kv(), self.bucket)?;
        }
        let mut announcement = Announcement(Some(self.hub), self.bucket, key);
        let written = self.catalog.kv().write(self.bucket, key, write).await;
        let may_have_changed = matches!(
            written,
            Ok(_)
                | Err(KvWriteError::Catalog(CatalogError::Unavailable {
                    outcome: Outcome::Unknown,
                    ..
                }))
        );
        announcement.0.take_if(|_| !may_have_changed);
        Ok(written?)
    }
}
