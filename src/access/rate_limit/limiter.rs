//! The rate limiter of a node, which charges requests and transfers to their tenants.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::Response;
use parking_lot::Mutex;

use quorate_base::env::{Clock, Monotonic, log};
use quorate_network::http::Slots;
use quorate_network::http::admission::SharedPools;
use quorate_registry::settings::{RateKind, RateLimits};
use quorate_registry::{BucketRecord, OwnerId, Registry};

use super::metrics;
use super::pacer::{Footprint, Pacer, delay_body};
use super::shares::{RequestSlot, Sender, Shares};
use super::slots::SlotPool;
use super::token_bucket::TokenBucket;

/// The response header that names the limit that rejected a request, such as `account.reads`.
pub const RATE_LIMIT_HEADER: &str = "x-quorate-rate-limit";

/// Interval at which full token buckets are dropped, and at which a limit is logged at most once.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Delay of the body of a rejection. Authenticating a request costs about as much as serving a
/// small object, so immediate rejections would not relieve the node of a client that never pauses.
pub(super) const REJECTION_DELAY: Duration = Duration::from_millis(100);
/// Number of delayed rejections per request slot. A listener has eight slots for small responses
/// per request slot, so delayed rejections use at most a quarter of those slots.
const DELAYED_REJECTIONS_PER_REQUEST: usize = 2;

/// Returns whether `response` reports that a rate limit rejected the request.
pub fn is_throttled(response: &Response<Body>) -> bool {
    response.status().is_server_error() && response.headers().contains_key(RATE_LIMIT_HEADER)
}

/// An account or a bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tenant {
    /// The account with this owner ID.
    Account(OwnerId),
    /// The bucket with this name.
    Bucket(String),
}

impl Tenant {
    pub(super) const fn scope(&self) -> &'static str {
        match self {
            Self::Account(_) => "account",
            Self::Bucket(_) => "bucket",
        }
    }

    fn name(&self) -> &str {
        match self {
            Self::Account(owner) => &owner.0,
            Self::Bucket(name) => name,
        }
    }
}

/// The source of the current limits.
pub(super) trait LimitSource: Send + Sync {
    fn account_limits(&self, owner: &OwnerId) -> RateLimits;
    fn bucket_limits(&self, name: &str) -> RateLimits;
}

impl LimitSource for Registry {
    fn account_limits(&self, owner: &OwnerId) -> RateLimits {
        self.rate_limits_of(owner)
    }

    fn bucket_limits(&self, name: &str) -> RateLimits {
        self.bucket(name).map(|bucket| bucket.settings.rate_limits).unwrap_or_default()
    }
}

/// The tenants to which a request is charged.
#[derive(Clone, Copy)]
pub struct Tenants<'a> {
    pub(super) account: Option<&'a OwnerId>,
    pub(super) bucket: Option<(&'a str, &'a RateLimits)>,
}

impl<'a> Tenants<'a> {
    /// Selects the caller's account, unless the caller is anonymous, and a bucket that the caller
    /// is authorized to use.
    pub fn new(account: Option<&'a OwnerId>, bucket: Option<&'a BucketRecord>) -> Self {
        let bucket = bucket.map(|bucket| (bucket.name.as_str(), &bucket.settings.rate_limits));
        Self { account, bucket }
    }
}

/// One limit of one tenant.
#[derive(Clone, Debug)]
pub(super) struct Limit {
    pub(super) tenant: Tenant,
    pub(super) kind: RateKind,
    /// Tokens per second.
    pub(super) rate: u64,
}

/// The rejection of a request by a rate limit.
#[derive(Debug, thiserror::Error)]
pub struct RateLimited(Limit);

impl RateLimited {
    /// Returns the value of [`RATE_LIMIT_HEADER`].
    pub fn limit_name(&self) -> String {
        format!("{}.{}", self.0.tenant.scope(), self.0.kind.name())
    }
}

impl fmt::Display for RateLimited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Limit { tenant, kind, rate } = &self.0;
        let (scope, limit) = (tenant.scope(), kind.describe(*rate));
        let remedy = match kind {
            RateKind::Reads | RateKind::Writes | RateKind::Lists => "reduce the request rate",
            RateKind::ReadBytes | RateKind::WriteBytes => "use fewer concurrent transfers",
        };
        write!(f, "the request exceeds the {scope}'s rate limit of {limit}; {remedy} and retry")
    }
}

/// The state of one limit.
struct Usage {
    tokens: TokenBucket,
    /// Whether the limit was logged since the last sweep.
    is_logged: bool,
}

/// The mutable state of the limiter.
pub(super) struct State {
    usage: BTreeMap<(Tenant, RateKind), Usage>,
    swept: Monotonic,
    /// The request slots that paced transfers may hold.
    pub(super) requests: SlotPool,
    /// The body buffers that paced transfers may hold.
    pub(super) buffers: SlotPool,
}

impl State {
    fn usage(&mut self, limit: &Limit, now: Monotonic) -> &mut Usage {
        if now.since(self.swept) >= SWEEP_INTERVAL {
            self.swept = now;
            self.usage.retain(|_, usage| {
                usage.is_logged = false;
                !usage.tokens.is_full(now)
            });
        }
        let new = || Usage { tokens: TokenBucket::full(limit.rate, now), is_logged: false };
        let usage = self.usage.entry((limit.tenant.clone(), limit.kind)).or_insert_with(new);
        usage.tokens.refill(limit.rate, now);
        usage
    }

    /// Returns the token bucket of `limit`, refilled up to `now`.
    pub(super) fn tokens(&mut self, limit: &Limit, now: Monotonic) -> &mut TokenBucket {
        &mut self.usage(limit, now).tokens
    }

    /// Takes `taken` tokens from all of `limits` if each holds `required` tokens. Otherwise, takes
    /// nothing and returns the first limit that holds too few.
    fn try_take<'a>(
        &mut self,
        limits: &'a [Limit],
        (required, taken): (u64, u64),
        now: Monotonic,
    ) -> Result<(), &'a Limit> {
        if let Some(limit) = limits.iter().find(|limit| !self.tokens(limit, now).holds(required)) {
            return Err(limit);
        }
        for limit in limits {
            self.tokens(limit, now).take(taken);
        }
        Ok(())
    }
}

/// The state that the clones of a limiter and its pacers share.
pub(super) struct Shared {
    pub(super) source: Box<dyn LimitSource>,
    pub(super) common: Arc<Common>,
}

/// The state that the limiters of all nodes of a server share.
pub(super) struct Common {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) state: Mutex<State>,
    delayed_rejections: Slots,
    request_slots: Shares,
}

/// The rate limiter of one node. Clones share their state.
#[derive(Clone)]
pub struct RateLimiter(Arc<Shared>);

impl RateLimiter {
    /// Creates the limiter of a node that accepts `requests_max` concurrent requests on each
    /// listener, and `bodies_max` concurrent large bodies. Limiters with the same `pools` share their
    /// tokens.
    pub fn new(
        (registry, pools): (Registry, &SharedPools),
        clock: Arc<dyn Clock>,
        requests_max: usize,
        bodies_max: usize,
    ) -> Self {
        Self::with_source((Box::new(registry), pools), clock, requests_max, bodies_max)
    }

    pub(super) fn with_source(
        (source, pools): (Box<dyn LimitSource>, &SharedPools),
        clock: Arc<dyn Clock>,
        requests_max: usize,
        bodies_max: usize,
    ) -> Self {
        let common = pools.get_or_create(|| Common {
            state: Mutex::new(State {
                usage: BTreeMap::new(),
                swept: clock.monotonic(),
                requests: SlotPool::new(0),
                buffers: SlotPool::new((bodies_max / 2).max(1)),
            }),
            clock,
            delayed_rejections: Slots::default(),
            request_slots: Shares::new(requests_max, 1),
        });
        let limiter = Self(Arc::new(Shared { source, common }));
        limiter.set_requests_max(requests_max);
        limiter
    }

    /// Adapts the limiter to a node that accepts `requests_max` concurrent requests on each listener.
    pub fn set_requests_max(&self, requests_max: usize) {
        let Common { state, delayed_rejections, request_slots, .. } = &*self.0.common;
        state.lock().requests.capacity = (requests_max / 2).max(1);
        delayed_rejections.set_limit(requests_max.saturating_mul(DELAYED_REJECTIONS_PER_REQUEST));
        request_slots.resize(requests_max, 1);
    }

    /// Returns the slot of a request by `sender`, which does not count toward its share yet.
    #[must_use]
    pub fn request_slot(&self, sender: Sender) -> RequestSlot<'_> {
        RequestSlot::new(&self.0.common.request_slots, sender)
    }

    /// Returns the limits of `tenants` that apply to `kind`.
    fn limits(&self, tenants: Tenants<'_>, kind: RateKind) -> Vec<Limit> {
        let select = |limits: &RateLimits| match limits.get(kind) {
            None if kind == RateKind::Lists => limits.reads.map(|rate| (RateKind::Reads, rate)),
            rate => rate.map(|rate| (kind, rate)),
        };
        let account = tenants.account.and_then(|owner| {
            let (kind, rate) = select(&self.0.source.account_limits(owner))?;
            Some(Limit { tenant: Tenant::Account(owner.clone()), kind, rate })
        });
        let bucket = tenants.bucket.and_then(|(name, limits)| {
            let (kind, rate) = select(limits)?;
            Some(Limit { tenant: Tenant::Bucket(name.to_owned()), kind, rate })
        });
        account.into_iter().chain(bucket).collect()
    }

    /// Charges one request of `kind` to `tenants`.
    ///
    /// # Errors
    /// Returns an error if a tenant has no token left.
    pub fn admit(&self, tenants: Tenants<'_>, kind: RateKind) -> Result<(), RateLimited> {
        self.try_take(&self.limits(tenants, kind), (1, 1))
    }

    /// Checks that `tenants` could be charged one request of `kind`, but charges nothing.
    ///
    /// # Errors
    /// Returns an error if a tenant has no token left.
    pub fn check(&self, tenants: Tenants<'_>, kind: RateKind) -> Result<(), RateLimited> {
        self.try_take(&self.limits(tenants, kind), (1, 0))
    }

    /// Checks that `tenants` are not in debt for requests of `kind`.
    ///
    /// # Errors
    /// Returns an error if a tenant has not repaid an earlier [`charge`](Self::charge).
    pub fn check_debt(&self, tenants: Tenants<'_>, kind: RateKind) -> Result<(), RateLimited> {
        self.try_take(&self.limits(tenants, kind), (0, 0))
    }

    /// Charges `count` requests of `kind` to `tenants`, even if that leaves a debt. Later requests
    /// are rejected until the debt is repaid.
    pub fn charge(&self, tenants: Tenants<'_>, kind: RateKind, count: u64) {
        for limit in self.limits(tenants, kind) {
            let now = self.0.common.clock.monotonic();
            self.0.common.state.lock().tokens(&limit, now).take(count);
        }
    }

    fn try_take(&self, limits: &[Limit], amounts: (u64, u64)) -> Result<(), RateLimited> {
        if limits.is_empty() {
            return Ok(());
        }
        let now = self.0.common.clock.monotonic();
        let taken = self.0.common.state.lock().try_take(limits, amounts, now);
        taken.map_err(|limit| self.reject(limit))
    }

    /// Starts a transfer of `length` bytes, which is charged to each pair of tenants and kind in
    /// `charges`. Returns `None` if the transfer may run at full speed, because it has no limit or
    /// because the available tokens paid for all of it.
    ///
    /// # Errors
    /// Returns an error if the transfer would have to wait, and too many transfers already do so.
    pub fn start_transfer(
        &self,
        charges: &[(Tenants<'_>, RateKind)],
        length: Option<u64>,
        footprint: Footprint,
    ) -> Result<Option<Pacer>, RateLimited> {
        let limits: Vec<Limit> =
            charges.iter().flat_map(|(tenants, kind)| self.limits(*tenants, *kind)).collect();
        let Some(first) = limits.first().filter(|_| length != Some(0)) else { return Ok(None) };
        let now = self.0.common.clock.monotonic();
        let paid = match length {
            Some(length) => self.0.common.state.lock().try_take(&limits, (length, length), now),
            None => Err(first),
        };
        let Err(exceeded) = paid else { return Ok(None) };
        self.log_once(exceeded);
        // The slots also count for an account without limits, so that an account cannot obtain more
        // slots by using several limited buckets.
        let accounts = charges.iter().filter_map(|(tenants, _)| tenants.account.cloned());
        let limited = limits.iter().map(|limit| limit.tenant.clone());
        let mut holders: Vec<Tenant> = accounts.map(Tenant::Account).chain(limited).collect();
        holders.sort();
        holders.dedup();
        match Pacer::start(&self.0, limits.clone(), holders, footprint) {
            Some(pacer) => Ok(Some(pacer)),
            None => Err(self.reject(exceeded)),
        }
    }

    fn reject(&self, limit: &Limit) -> RateLimited {
        metrics::REJECTIONS.with_label_values(&[limit.tenant.scope(), limit.kind.name()]).inc();
        self.log_once(limit);
        RateLimited(limit.clone())
    }

    /// Logs that `limit` was reached, unless that was already logged since the last sweep.
    fn log_once(&self, limit: &Limit) {
        let now = self.0.common.clock.monotonic();
        let was_logged =
            std::mem::replace(&mut self.0.common.state.lock().usage(limit, now).is_logged, true);
        if !was_logged {
            let (scope, tenant) = (limit.tenant.scope(), limit.tenant.name());
            let (kind, rate) = (limit.kind.name(), limit.rate);
            log::info!(scope, tenant, limit = kind, rate, "tenant reached a rate limit");
        }
    }

    /// Delays the body of `response` if a rate limit caused it. The delay is in the body because
    /// the listener releases the request slot as soon as a small response is ready. The response is
    /// not delayed if too many other rejections are.
    pub fn delay_rejection(&self, response: Response<Body>) -> Response<Body> {
        if !is_throttled(&response) {
            return response;
        }
        let Some(permit) = self.0.common.delayed_rejections.try_acquire() else {
            return response;
        };
        response.map(|body| delay_body(body, self.0.common.clock.sleep(REJECTION_DELAY), permit))
    }

    /// Returns the number of token buckets in memory.
    #[cfg(test)]
    pub(super) fn token_buckets(&self) -> usize {
        self.0.common.state.lock().usage.len()
    }
}
