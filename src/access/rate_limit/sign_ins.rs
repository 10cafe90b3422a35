//! The throttle on wrong passwords and admin tokens, which also logs them.
//!
//! # Invariants
//! 1. Failures count against the client's address, so a stranger elsewhere locks nobody out.
//! 2. A throttled client learns nothing, because even the right secret is rejected. The exception is
//!    the admin token on loopback, with which an operator can always get in.
//! 3. Memory is bounded. A flood of addresses evicts the clients with the fewest failures.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::codec::murmur128;
use quorate_base::env::{Clock, Monotonic, log};
use quorate_network::http::Caller;

use super::metrics;
use super::shares::network_of;

/// The allowance of one address for one name.
const FOR_NAME: Allowance = Allowance { burst: 10, interval: Duration::from_secs(30) };
/// The allowance of one address for the passwords of all names together.
const FOR_ALL_NAMES: Allowance = Allowance { burst: 100, interval: Duration::from_secs(3) };
/// Maximum number of counters.
const COUNTERS_MAX: usize = 4_096;

/// A number of failures, after which one more attempt is allowed in each interval.
#[derive(Clone, Copy)]
struct Allowance {
    burst: u32,
    interval: Duration,
}

/// The kind of secret with which a client signs in.
#[derive(Clone, Copy)]
pub enum Attempt<'a> {
    /// This admin token.
    AdminToken(&'a [u8]),
    /// The console password of this user or access key.
    Password(&'a str),
    /// The password of this LDAP user.
    Ldap(&'a str),
}

impl Attempt<'_> {
    const fn method(self) -> &'static str {
        match self {
            Self::AdminToken(_) => "admin_token",
            Self::Password(_) => "password",
            Self::Ldap(_) => "ldap",
        }
    }

    /// Returns the counters of the attempt, each as its subject and its allowance.
    fn counters(self) -> impl Iterator<Item = (Subject, Allowance)> {
        let (own, common) = match self {
            Self::AdminToken(_) => (Subject::AdminToken, None),
            Self::Password(name) | Self::Ldap(name) => (
                Subject::Name(self.method(), murmur128(name.trim().to_lowercase().as_bytes())),
                Some((Subject::AllNames, FOR_ALL_NAMES)),
            ),
        };
        [(own, FOR_NAME)].into_iter().chain(common)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    AdminToken,
    Name(&'static str, u128),
    AllNames,
}

struct Counter {
    /// The time at which all failures are forgiven.
    clear_at: Monotonic,
    /// A short hash of the last wrong token.
    last_token: Option<u32>,
}

/// The rejection of a sign-in after too many failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many sign-ins from this address have failed; try again in {seconds} s")]
pub struct Throttled {
    /// The time until the next attempt is allowed.
    pub seconds: u64,
}

/// The failed sign-ins of a node or a server.
pub struct SignInThrottle {
    clock: Arc<dyn Clock>,
    counters: Mutex<BTreeMap<(Ipv6Addr, Subject), Counter>>,
}

impl SignInThrottle {
    /// Creates a throttle that has seen no failure.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, counters: Mutex::default() }
    }

    /// Checks that `peer` may make `attempt`.
    ///
    /// # Errors
    /// Returns an error if too many of its attempts have failed.
    pub fn check(&self, peer: Option<Caller>, attempt: Attempt<'_>) -> Result<(), Throttled> {
        let (network, now, counters) =
            (network_of(peer), self.clock.monotonic(), self.counters.lock());
        let waits = attempt.counters().filter_map(|(subject, allowance)| {
            let debt = counters.get(&(network, subject))?.clear_at.since(now);
            debt.checked_sub(allowance.interval * (allowance.burst - 1))
        });
        let Some(wait) = waits.max() else { return Ok(()) };
        metrics::FAILED_SIGN_INS.with_label_values(&[attempt.method(), "throttled"]).inc();
        Err(Throttled { seconds: wait.as_secs() + 1 })
    }

    /// Counts and logs a wrong secret. A client that repeats an outdated token is not guessing, so that
    /// token counts once.
    pub fn record_failure(&self, peer: Option<Caller>, attempt: Attempt<'_>) {
        metrics::FAILED_SIGN_INS.with_label_values(&[attempt.method(), "wrong"]).inc();
        let token = match attempt {
            Attempt::AdminToken(token) => Some(murmur128(token) as u32),
            Attempt::Password(_) | Attempt::Ldap(_) => None,
        };
        let (network, now) = (network_of(peer), self.clock.monotonic());
        let mut counters = self.counters.lock();
        for (subject, allowance) in attempt.counters() {
            let last = counters.get(&(network, subject)).filter(|it| it.clear_at > now);
            if last.is_some_and(|it| token.is_some() && it.last_token == token) {
                return;
            }
            let clear_at = last.map_or(now, |it| it.clear_at) + allowance.interval;
            counters.insert((network, subject), Counter { clear_at, last_token: token });
            if counters.len() > COUNTERS_MAX {
                let others = counters.iter().filter(|(key, _)| key.0 != network);
                let least = others.min_by_key(|(_, it)| it.clear_at).map(|(key, _)| *key);
                counters.remove(&least.unwrap_or((network, subject)));
            }
        }
        drop(counters);
        // The name is omitted, because it may be a secret that was entered in the wrong field.
        let client =
            peer.and_then(|it| it.address).map(|it| it.ip().to_string()).unwrap_or_default();
        log::warn!(%client, method = attempt.method(), "a sign-in failed because of a wrong secret");
    }

    /// Judges an attempt with the admin token, whose comparison gave `accepted`.
    ///
    /// # Errors
    /// Returns an error in place of that result if `peer` is throttled.
    pub fn judge_token<T>(
        &self,
        peer: Option<Caller>,
        token: &[u8],
        accepted: Option<T>,
    ) -> Result<Option<T>, Throttled> {
        if accepted.is_none() || peer.is_some_and(|peer| !peer.is_local()) {
            self.check(peer, Attempt::AdminToken(token))?;
        }
        if accepted.is_none() {
            self.record_failure(peer, Attempt::AdminToken(token));
        }
        Ok(accepted)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::sync::Arc;

    use super::{Attempt, COUNTERS_MAX, Caller, SignInThrottle};
    use quorate_base::env::OsClock;

    fn peer(address: impl Into<IpAddr>) -> Option<Caller> {
        Some(Caller { address: Some((address.into(), 1).into()), ..Caller::default() })
    }

    #[test]
    fn throttle_survives_a_flood_of_addresses_and_spares_other_clients() {
        let throttle = SignInThrottle::new(Arc::new(OsClock::new()));
        let (guesser, attempt) = (peer([192, 0, 2, 1]), Attempt::Password("ada"));
        for _ in 0..10 {
            assert!(throttle.check(guesser, attempt).is_ok());
            throttle.record_failure(guesser, attempt);
        }

        for number in 0..2_100 {
            throttle.record_failure(peer(Ipv4Addr::from_bits(number)), attempt);
        }

        assert_eq!(throttle.counters.lock().len(), COUNTERS_MAX);
        assert!(throttle.check(guesser, attempt).is_err());
        assert!(throttle.check(guesser, Attempt::Password("bob")).is_ok());
        assert!(throttle.check(peer([192, 0, 2, 2]), attempt).is_ok());
    }

    #[test]
    fn right_token_passes_a_throttle_only_on_loopback() {
        let throttle = SignInThrottle::new(Arc::new(OsClock::new()));
        for (client, passes) in [(peer([192, 0, 2, 1]), false), (peer([127, 0, 0, 1]), true)] {
            for guess in [0; 20].into_iter().chain(1..10) {
                assert_eq!(throttle.judge_token::<()>(client, &[guess], None), Ok(None));
            }

            assert!(throttle.judge_token::<()>(client, b"guess", None).is_err());
            assert_eq!(throttle.judge_token(client, b"right", Some(())).is_ok(), passes);
        }
    }
}
