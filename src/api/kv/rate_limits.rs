//! Charging of key-value requests and their values to the rate limits of accounts and buckets.

use axum::body::Body;
use http::Response;

use quorate_access::rate_limit::{Footprint, RateLimited, RateLimiter, ShareExceeded, Tenants};
use quorate_catalog::is_small_body;
use quorate_cluster::tables::Outcome;
use quorate_registry::settings::RateKind;

use super::error::{Kind, KvError};
use super::response::KvResponse;
use super::route::Operation;

impl From<RateLimited> for KvError {
    fn from(error: RateLimited) -> Self {
        Self {
            outcome: Some(Outcome::None),
            rate_limit: Some(error.limit_name().into_boxed_str()),
            ..Self::new(Kind::SlowDown, error.to_string())
        }
    }
}

impl From<ShareExceeded> for KvError {
    fn from(error: ShareExceeded) -> Self {
        Self::new(Kind::SlowDown, error.to_string()).outcome(Outcome::None)
    }
}

/// Returns the limit against which a request counts.
pub(super) const fn request_kind(operation: Operation) -> RateKind {
    match operation {
        Operation::Get | Operation::Head | Operation::Document => RateKind::Reads,
        Operation::Put | Operation::Delete | Operation::Update | Operation::CreateBucket => {
            RateKind::Writes
        }
        // Each key of a batch or of a deleted prefix is charged in addition.
        Operation::Scan | Operation::Batch | Operation::DeletePrefix => RateKind::Lists,
    }
}

/// Waits until `tenants` may write a value of `length` bytes.
///
/// # Errors
/// Returns a `slow_down` error if too many transfers are being paced.
pub(super) async fn pace_write(
    limiter: &RateLimiter,
    tenants: Tenants<'_>,
    length: u64,
    footprint: Footprint,
) -> Result<(), KvError> {
    let charges = [(tenants, RateKind::WriteBytes)];
    if let Some(mut pacer) = limiter.start_transfer(&charges, Some(length), footprint)? {
        pacer.pass(length).await;
    }
    Ok(())
}

/// Charges the body of `response` to `tenants`, and paces it if necessary.
///
/// # Errors
/// Returns a `slow_down` error if too many transfers are being paced.
pub(super) fn pace_response(
    limiter: &RateLimiter,
    tenants: Tenants<'_>,
    response: KvResponse,
) -> Result<Response<Body>, KvError> {
    let length = Some(response.body().len() as u64);
    let response = response.map(Body::from);
    // The whole response stays in memory while it is sent.
    let footprint = if is_small_body(length) { Footprint::Request } else { Footprint::Buffer };
    Ok(match limiter.start_transfer(&[(tenants, RateKind::ReadBytes)], length, footprint)? {
        Some(pacer) => response.map(|body| pacer.pace(body)),
        None => response,
    })
}
