//! Charging of S3 requests and their data to the rate limits of accounts and buckets.
//!
//! An account pays for every request that it signs, even for a denied one. A bucket pays only for
//! authorized requests, so that a caller without access cannot use up the bucket's limit.

use std::sync::Arc;

use http::Method;

use quorate_access::rate_limit::{
    Footprint, Pacer, RATE_LIMIT_HEADER, RateLimited, RateLimiter, Tenants,
};
use quorate_catalog::is_small_body;
use quorate_cluster::tables::Outcome;
use quorate_registry::BucketRecord;
use quorate_registry::settings::RateKind;

use super::access::authorize::Access;
use super::access::caller::Caller;
use super::call::Call;
use super::error::{Code, S3Error};
use super::operation::Operation;
use super::reply::Reply;

impl From<RateLimited> for S3Error {
    fn from(error: RateLimited) -> Self {
        let message = format!("Nothing was changed, because {error}.");
        let rejection = Self::with(Code::SlowDown, message);
        Self { outcome: Some(Outcome::None), ..rejection }
            .header(RATE_LIMIT_HEADER, error.limit_name())
    }
}

/// Returns the limit against which a request counts.
pub(super) fn request_kind(operation: &Operation, method: &Method) -> RateKind {
    match operation {
        Operation::ListBuckets(_)
        | Operation::ListObjects(_)
        | Operation::ListObjectsV2(_)
        | Operation::ListObjectVersions(_)
        | Operation::ListMultipartUploads(_)
        | Operation::ListParts(_) => RateKind::Lists,
        _ if method.is_safe() => RateKind::Reads,
        _ => RateKind::Writes,
    }
}

/// The charge to a bucket for a request whose authorization depends on an object. It is due only if
/// the operation does not deny the request.
pub(super) struct DeferredCharge {
    bucket: Arc<BucketRecord>,
    kind: RateKind,
}

impl DeferredCharge {
    /// Charges the bucket unless `result` is a denial or a rejection by a limit.
    pub(super) fn settle(self, limiter: &RateLimiter, result: &Result<Reply, S3Error>) {
        let is_free = |error: &S3Error| matches!(error.code, Code::AccessDenied | Code::SlowDown);
        if !result.as_ref().is_err_and(is_free) {
            limiter.charge(Tenants::new(None, Some(&self.bucket)), self.kind, 1);
        }
    }
}

/// Charges one request of `kind`. `access` is `None` if the request was not authorized.
///
/// # Errors
/// Returns `SlowDown` if the account or the bucket has reached its limit.
pub(super) fn admit(
    limiter: &RateLimiter,
    caller: &Caller,
    access: Option<&Access>,
    kind: RateKind,
) -> Result<Option<DeferredCharge>, S3Error> {
    let permit = access.and_then(|access| access.target().ok());
    let permit = permit.filter(|permit| !permit.bucket_for_lookup().settings.rate_limits.is_none());
    let Some(permit) = permit else {
        limiter.admit(Tenants::new(caller.owner(), None), kind)?;
        return Ok(None);
    };
    let bucket = permit.bucket_for_lookup();
    if access.is_some_and(|access| access.bucket().is_ok()) || permit.allows_any_object() {
        limiter.admit(Tenants::new(caller.owner(), Some(bucket)), kind)?;
        return Ok(None);
    }
    limiter.check(Tenants::new(None, Some(bucket)), kind)?;
    limiter.admit(Tenants::new(caller.owner(), None), kind)?;
    Ok(Some(DeferredCharge { bucket: Arc::clone(bucket), kind }))
}

impl Call {
    fn tenants(&self) -> Tenants<'_> {
        let bucket = self.access.target().ok().map(|permit| &**permit.bucket_for_lookup());
        Tenants::new(self.caller.owner(), bucket)
    }

    /// Starts the upload of `length` bytes, and returns its pacer if it must be paced.
    ///
    /// # Errors
    /// Returns `SlowDown` if too many transfers are being paced.
    pub(super) fn start_upload(&self, length: Option<u64>) -> Result<Option<Pacer>, S3Error> {
        // A part holds a buffer regardless of its size.
        let is_small = is_small_body(length) && !self.request.query.has("uploadId");
        let footprint = if is_small { Footprint::Request } else { Footprint::Buffer };
        let charges = [(self.tenants(), RateKind::WriteBytes)];
        Ok(self.shared.limiter.start_transfer(&charges, length, footprint)?)
    }

    /// Starts the download of `length` bytes, and returns its pacer if it must be paced.
    ///
    /// # Errors
    /// Returns `SlowDown` if too many transfers are being paced.
    pub(super) fn start_download(&self, length: u64) -> Result<Option<Pacer>, S3Error> {
        let charges = [(self.tenants(), RateKind::ReadBytes)];
        Ok(self.shared.limiter.start_transfer(&charges, Some(length), Footprint::Request)?)
    }

    /// Starts a copy of `length` bytes from a source that the caller may read, and returns its pacer
    /// if it must be paced. The copy also counts as a read request to the source bucket.
    ///
    /// # Errors
    /// Returns `SlowDown` if the source bucket has reached its limit on reads, or if too many
    /// transfers are being paced.
    pub(super) fn start_copy(&self, length: u64) -> Result<Option<Pacer>, S3Error> {
        let (limiter, source) = (&self.shared.limiter, self.access.source()?.bucket_for_lookup());
        limiter.admit(Tenants::new(None, Some(source)), RateKind::Reads)?;
        let charges = [
            (Tenants::new(self.caller.owner(), Some(source)), RateKind::ReadBytes),
            (self.tenants(), RateKind::WriteBytes),
        ];
        Ok(limiter.start_transfer(&charges, Some(length), Footprint::Buffer)?)
    }

    /// Charges the `keys` keys of a DeleteObjects request, the first of which was charged when the
    /// request was admitted. `count_authorized` returns how many keys the caller may delete.
    ///
    /// # Errors
    /// Returns `SlowDown` if the keys of an earlier request have not been paid for yet.
    pub(super) fn charge_deletions(
        &self,
        keys: usize,
        count_authorized: impl FnOnce() -> usize,
    ) -> Result<(), S3Error> {
        let (limiter, bucket) = (&self.shared.limiter, self.access.target()?.bucket_for_lookup());
        let charge = |tenants: Tenants<'_>, keys: usize| {
            limiter.charge(tenants, RateKind::Writes, keys.saturating_sub(1) as u64);
        };
        limiter.check_debt(self.tenants(), RateKind::Writes)?;
        charge(Tenants::new(self.caller.owner(), None), keys);
        if bucket.settings.rate_limits.writes.is_some() {
            charge(Tenants::new(None, Some(bucket)), count_authorized());
        }
        Ok(())
    }
}
