//! The share of a resource that one sender may hold, so that slow clients cannot starve the others.
//!
//! A credential may hold three quarters. An account can create any number of credentials, so all of
//! them together may hold seven eighths. Anonymous clients count as one account, in which each
//! address is a credential.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use http::Response;

use quorate_base::codec::murmur128;
use quorate_base::env::Clock;
use quorate_network::http::admission::{Permit, PermitPool, PoolExhausted};
use quorate_network::http::{Caller, HeldWithSlot, keeps_request_slot};
use quorate_registry::Principal;

use super::metrics;

/// The names of the two resources in error messages.
const SLOTS: &str = "transfers";
const MEMORY: &str = "KiB of uploads";

/// The sender of a request, as the hashes of its account and its credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sender {
    account: u128,
    credential: u128,
}

impl Sender {
    /// Identifies `principal`, or else the anonymous client `peer`. The keys and sessions of a user
    /// or a role are one credential.
    #[must_use]
    pub fn new(principal: Option<&Principal>, peer: Option<Caller>) -> Self {
        match principal {
            Some(principal) => Self {
                account: murmur128(principal.account().0.as_bytes()),
                credential: murmur128(principal.name().as_bytes()),
            },
            None => Self { account: 0, credential: network_of(peer).to_bits() },
        }
    }

    /// Identifies a client that authenticates itself in the body of its request.
    #[must_use]
    pub fn unverified(peer: Option<Caller>) -> Self {
        Self { account: 2, ..Self::new(None, peer) }
    }

    /// Identifies a client that only another site authenticates.
    #[must_use]
    pub fn forwarded(peer: Option<Caller>) -> Self {
        Self { account: 1, ..Self::new(None, peer) }
    }
}

/// Returns the address of a client, or its /64 prefix, because one IPv6 host has all of those addresses.
pub(super) fn network_of(peer: Option<Caller>) -> Ipv6Addr {
    match peer.and_then(|peer| peer.address).map(|address| address.ip().to_canonical()) {
        Some(IpAddr::V4(address)) => address.to_ipv6_mapped(),
        Some(IpAddr::V6(address)) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64),
        None => Ipv6Addr::UNSPECIFIED,
    }
}

/// The rejection of a request whose sender holds its whole share.
#[derive(Debug, thiserror::Error)]
#[error("too many {resource} are in progress for this {scope} ({usage}); retry later")]
pub struct ShareExceeded {
    resource: &'static str,
    scope: &'static str,
    usage: usize,
}

fn exceeded(
    resource: &'static str,
    scope: &'static str,
) -> impl Fn(PoolExhausted) -> ShareExceeded {
    move |found| {
        metrics::SHARE_REJECTIONS.with_label_values(&[scope]).inc();
        ShareExceeded { resource, scope, usage: found.caller_usage }
    }
}

/// The shares of one resource, whose total is limited elsewhere.
pub struct Shares {
    credentials: Arc<PermitPool<Sender>>,
    accounts: Arc<PermitPool<u128>>,
}

/// The memory of [`Shares`] that an upload holds or waits for.
pub struct Share {
    of_credential: Permit<Sender>,
    /// The units of the account. They are taken second, so that a waiting request holds none.
    of_account: OnceLock<Permit<u128>>,
    accounts: Arc<PermitPool<u128>>,
    account: u128,
    units: usize,
}

impl Shares {
    /// Creates the shares of a resource that consists of `count` items of `units` units each.
    #[must_use]
    pub fn new(count: usize, units: usize) -> Self {
        let shares = Self { credentials: PermitPool::new(0, 0), accounts: PermitPool::new(0, 0) };
        shares.resize(count, units);
        shares
    }

    pub(super) fn resize(&self, count: usize, units: usize) {
        let of_credential = count - count / 4;
        let of_account = of_credential.max(count - count.div_ceil(8));
        self.credentials.set_limits(of_credential.saturating_mul(units), usize::MAX);
        self.accounts.set_limits(of_account.saturating_mul(units), usize::MAX);
    }

    /// Reserves `units` for `sender`, or a place in the queue for them.
    ///
    /// # Errors
    /// Returns an error if the queue is full.
    pub fn enqueue(&self, sender: Sender, units: usize) -> Result<Share, ShareExceeded> {
        let share = Share {
            of_credential: self
                .credentials
                .enqueue(sender, units)
                .map_err(exceeded(MEMORY, "credential"))?,
            of_account: OnceLock::new(),
            accounts: Arc::clone(&self.accounts),
            account: sender.account,
            units,
        };
        if !share.of_credential.is_queued() {
            share.enqueue_for_account()?;
        }
        Ok(share)
    }
}

impl Share {
    fn enqueue_for_account(&self) -> Result<&Permit<u128>, ShareExceeded> {
        if let Some(permit) = self.of_account.get() {
            return Ok(permit);
        }
        let permit =
            self.accounts.enqueue(self.account, self.units).map_err(exceeded(MEMORY, "account"))?;
        Ok(self.of_account.get_or_init(|| permit))
    }

    /// Returns whether the request must call [`Share::wait_for_turn`] before it uses the units.
    #[must_use]
    pub fn is_queued(&self) -> bool {
        self.of_account.get().is_none_or(Permit::is_queued)
    }

    /// Waits until earlier requests of the sender have released enough units.
    ///
    /// # Errors
    /// Returns an error if those requests do not finish.
    pub async fn wait_for_turn(&self, clock: &dyn Clock) -> Result<(), ShareExceeded> {
        self.of_credential.wait_for_turn(clock).await.map_err(exceeded(MEMORY, "credential"))?;
        self.enqueue_for_account()?.wait_for_turn(clock).await.map_err(exceeded(MEMORY, "account"))
    }
}

/// The request slot of one request. It counts for its sender while the client sets the pace, which
/// is the case for a request body and for a large response.
pub struct RequestSlot<'a> {
    shares: &'a Shares,
    sender: Sender,
    held: Option<(Permit<Sender>, Permit<u128>)>,
}

impl<'a> RequestSlot<'a> {
    pub(super) const fn new(shares: &'a Shares, sender: Sender) -> Self {
        Self { shares, sender, held: None }
    }

    /// Counts the slot from now on.
    ///
    /// # Errors
    /// Returns an error if the sender holds its whole share.
    pub fn count(mut self) -> Result<Self, ShareExceeded> {
        if self.held.is_none() {
            let (Shares { credentials, accounts }, sender) = (self.shares, self.sender);
            self.held = Some((
                credentials.try_acquire(sender, 1).map_err(exceeded(SLOTS, "credential"))?,
                accounts.try_acquire(sender.account, 1).map_err(exceeded(SLOTS, "account"))?,
            ));
        }
        Ok(self)
    }

    /// Counts the slot if the request has a `body`.
    ///
    /// # Errors
    /// Returns an error if the sender holds its whole share.
    pub fn receiving(self, body: &Body) -> Result<Self, ShareExceeded> {
        if http_body::Body::is_end_stream(body) { Ok(self) } else { self.count() }
    }

    /// Counts the slot until the last byte of `response` has been written, if it is large.
    ///
    /// # Errors
    /// Returns an error if the slot does not count yet, and the sender holds its whole share.
    pub fn sending(self, mut response: Response<Body>) -> Result<Response<Body>, ShareExceeded> {
        if keeps_request_slot(&response) && !http_body::Body::is_end_stream(response.body()) {
            response.extensions_mut().insert(HeldWithSlot(Arc::new(self.count()?.held)));
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::{RequestSlot, Sender, Shares};

    const fn sender(account: u128, credential: u128) -> Sender {
        Sender { account, credential }
    }

    #[test]
    fn credential_leaves_a_quarter_of_the_slots_and_its_account_an_eighth() {
        let shares = Shares::new(16, 1);
        let take_all = |sender| {
            std::iter::from_fn(|| RequestSlot::new(&shares, sender).count().ok())
                .collect::<Vec<_>>()
        };

        let held = [sender(7, 1), sender(7, 2), sender(7, 3), sender(8, 1)].map(take_all);

        assert_eq!(held.map(|slots| slots.len()), [12, 2, 0, 12]);
    }

    #[test]
    fn waiting_request_takes_nothing_from_its_account() {
        let shares = Shares::new(8, 10);
        let slow: Vec<_> = (0..9).map(|_| shares.enqueue(sender(7, 1), 10).unwrap()).collect();

        assert_eq!(slow.iter().filter(|share| share.is_queued()).count(), 3);
        assert!(!shares.enqueue(sender(7, 2), 10).unwrap().is_queued());
    }
}
