//! Round-robin pool of the endpoints of one store. The pool temporarily skips endpoints that do not
//! respond.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, bail};
use http::Uri;
use parking_lot::Mutex;

use crate::client::{Endpoint, Trust};
use crate::env::Monotonic;

use super::caller::Caller;

/// Parses an endpoint URL, which must not have a path.
pub(super) fn endpoint(url: &str) -> anyhow::Result<Endpoint> {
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
pub(super) struct Endpoints {
    all: Vec<Endpoint>,
    turn: AtomicUsize,
    silent: Mutex<BTreeMap<usize, Silent>>,
}

/// State of an endpoint that failed to respond.
struct Silent {
    until: Monotonic,
    /// Cause of the first failure.
    cause: String,
}

impl Endpoints {
    /// Parses a list of endpoint URLs, which must not be empty.
    pub(super) fn parse(urls: &[String]) -> anyhow::Result<Self> {
        let all = urls.iter().map(|url| endpoint(url)).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(Self { all, turn: AtomicUsize::new(0), silent: Mutex::default() })
    }

    /// Returns the number of endpoints.
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns the TLS trust policy of `caller`, or an empty policy if no endpoint uses HTTPS.
    pub(super) fn trust(&self, caller: &Caller) -> Trust {
        match self.all.iter().any(Endpoint::is_encrypted) {
            true => caller.trust(),
            false => Trust::Nobody,
        }
    }

    /// Returns the endpoint at an index, which wraps around.
    pub(super) fn get(&self, number: usize) -> &Endpoint {
        &self.all[number % self.all.len()]
    }

    /// Returns the indexes of the endpoints that are not being skipped, or all indexes if every
    /// endpoint is being skipped.
    pub(super) fn answering(&self, now: Monotonic) -> Vec<usize> {
        let silent = self.silent.lock();
        let answers = |number: &usize| silent.get(number).is_none_or(|one| one.until <= now);
        let answering: Vec<usize> = (0..self.all.len()).filter(answers).collect();
        if answering.is_empty() { (0..self.all.len()).collect() } else { answering }
    }

    /// Returns the index of the endpoint for the next request.
    pub(super) fn next(&self, now: Monotonic) -> usize {
        let answering = self.answering(now);
        answering[self.turn.fetch_add(1, Ordering::Relaxed) % answering.len()]
    }

    /// Records that an endpoint did not respond. The endpoint is skipped until `until`, provided
    /// that another endpoint is available.
    pub(super) fn note_silence(&self, number: usize, until: Monotonic, cause: &str) {
        let mut silent = self.silent.lock();
        let first = || Silent { until, cause: cause.to_owned() };
        silent.entry(number).or_insert_with(first).until = until;
    }

    /// Returns the URL and the first error of each endpoint that has ever failed to respond.
    pub(super) fn silent(&self) -> BTreeMap<String, String> {
        let silent = self.silent.lock();
        let told =
            silent.iter().map(|(number, one)| (self.get(*number).to_string(), one.cause.clone()));
        told.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Endpoints;
    use crate::env::Monotonic;

    fn at(millis: u64) -> Monotonic {
        Monotonic(Duration::from_millis(millis))
    }

    #[test]
    fn who_does_not_answer_is_passed_over_for_a_while_and_named() {
        let urls = ["http://a:1", "http://b:1", "http://c:1"].map(str::to_owned);
        let endpoints = Endpoints::parse(&urls).unwrap();
        endpoints.note_silence(1, at(1_000), "refused");

        let turns: Vec<usize> = (0..4).map(|_| endpoints.next(at(500))).collect();

        assert_eq!(turns, [0, 2, 0, 2]);
        assert_eq!(endpoints.answering(at(2_000)), [0, 1, 2]);
        assert_eq!(endpoints.silent()["http://b:1"], "refused");
    }

    #[test]
    fn if_nobody_answers_all_are_asked() {
        let endpoints = Endpoints::parse(&["http://a:1".to_owned()]).unwrap();
        endpoints.note_silence(0, at(1_000), "no answer");

        assert_eq!(endpoints.next(at(500)), 0);
    }
}
