//! Round-robin pool of the endpoints of one store. The pool temporarily skips endpoints that do not
//! respond.

use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, bail};
use http::Uri;
use parking_lot::Mutex;

use quorate_base::env::Monotonic;
use quorate_base::types::SortedMap;
use quorate_network::client::{Endpoint, Trust};

use super::signing::SigningArgs;

/// Parses an endpoint URL, which must not have a path.
pub(super) fn parse_endpoint(url: &str) -> anyhow::Result<Endpoint> {
    let uri: Uri = url.parse().with_context(|| format!("'{url}' is not a valid URL"))?;
    match Endpoint::of(&uri).filter(|_| uri.path() == "/") {
        Some(endpoint) => Ok(endpoint),
        None => bail!(
            "'{url}' is not a valid endpoint; use a URL without a path, such as \
             http://127.0.0.1:9000"
        ),
    }
}

/// Endpoints that receive requests in round-robin order.
pub(super) struct EndpointPool {
    all: Vec<Endpoint>,
    cursor: AtomicUsize,
    failures: Mutex<SortedMap<usize, EndpointFailure>>,
}

/// State of an endpoint that failed to respond.
struct EndpointFailure {
    until: Monotonic,
    /// Cause of the first failure.
    cause: String,
}

impl EndpointPool {
    /// Parses a list of endpoint URLs, which must not be empty.
    pub(super) fn parse(urls: &[String]) -> anyhow::Result<Self> {
        let all = urls.iter().map(|url| parse_endpoint(url)).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(Self { all, cursor: AtomicUsize::new(0), failures: Mutex::default() })
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns the TLS trust policy that the flags select, or a policy that trusts no certificate
    /// if no endpoint uses HTTPS.
    pub(super) fn trust(&self, signing: &SigningArgs) -> Trust {
        match self.all.iter().any(Endpoint::is_encrypted) {
            true => signing.trust(),
            false => Trust::Nobody,
        }
    }

    /// Returns the endpoint at an index, which wraps around.
    pub(super) fn get(&self, index: usize) -> &Endpoint {
        &self.all[index % self.all.len()]
    }

    /// Returns the indexes of the endpoints that are not being skipped, or all indexes if every
    /// endpoint is being skipped.
    pub(super) fn available(&self, now: Monotonic) -> Vec<usize> {
        let failures = self.failures.lock();
        let is_available =
            |index: &usize| failures.get(index).is_none_or(|failure| failure.until <= now);
        let available: Vec<usize> = (0..self.all.len()).filter(is_available).collect();
        if available.is_empty() { (0..self.all.len()).collect() } else { available }
    }

    /// Returns the index of the endpoint for the next request.
    pub(super) fn next(&self, now: Monotonic) -> usize {
        let available = self.available(now);
        available[self.cursor.fetch_add(1, Ordering::Relaxed) % available.len()]
    }

    /// Records that an endpoint did not respond. The endpoint is skipped until `until`, provided
    /// that another endpoint is available.
    pub(super) fn record_failure(&self, index: usize, until: Monotonic, cause: &str) {
        let mut failures = self.failures.lock();
        let first = || EndpointFailure { until, cause: cause.to_owned() };
        failures.entry(index).or_insert_with(first).until = until;
    }

    /// Returns the URL and the first error of each endpoint that has ever failed to respond.
    pub(super) fn failures(&self) -> SortedMap<String, String> {
        let failures = self.failures.lock();
        let entries = failures
            .iter()
            .map(|(index, failure)| (self.get(*index).to_string(), failure.cause.clone()));
        entries.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::EndpointPool;
    use quorate_base::env::Monotonic;

    fn at(millis: u64) -> Monotonic {
        Monotonic(Duration::from_millis(millis))
    }

    #[test]
    fn unresponsive_endpoint_is_skipped_temporarily_and_reported() {
        let urls = ["http://a:1", "http://b:1", "http://c:1"].map(str::to_owned);
        let endpoints = EndpointPool::parse(&urls).unwrap();
        endpoints.record_failure(1, at(1_000), "refused");

        let indexes: Vec<usize> = (0..4).map(|_| endpoints.next(at(500))).collect();

        assert_eq!(indexes, [0, 2, 0, 2]);
        assert_eq!(endpoints.available(at(2_000)), [0, 1, 2]);
        assert_eq!(endpoints.failures()["http://b:1"], "refused");
    }

    #[test]
    fn all_endpoints_are_used_if_none_responds() {
        let endpoints = EndpointPool::parse(&["http://a:1".to_owned()]).unwrap();
        endpoints.record_failure(0, at(1_000), "no answer");

        assert_eq!(endpoints.next(at(500)), 0);
    }
}
