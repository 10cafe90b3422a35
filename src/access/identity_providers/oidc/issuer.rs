//! One trusted issuer, with the cache of its signing keys and endpoints.
//!
//! # Failure handling
//! - *The issuer rotates its keys.* A token with an unknown key ID triggers a refresh. Anyone can
//!   send such a token, so tokens trigger at most one refresh in [`TRIGGER_INTERVAL`].
//! - *The issuer is unreachable.* The cached keys stay in use for [`KEYS_AGE_MAX`]. After that, the
//!   node rejects the issuer's tokens, because the issuer may have withdrawn a key.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::StatusCode;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, IntGaugeVec};
use serde_json::{Map, Value};

use crate::identity_providers::error::FederationError;
use quorate_base::env::{Clock, Monotonic, PerNode, log, metrics};

use super::discovery::{Discovery, FlowEndpoints, IssuerSettings};
use super::keys::KeySet;
use super::token::{Claims, TokenError, UnverifiedToken};

/// The shortest time between two refreshes that requests trigger.
pub(super) const TRIGGER_INTERVAL: Duration = Duration::from_secs(60);
/// The longest time for which keys are used without a successful refresh.
pub(super) const KEYS_AGE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The longest time between two scheduled refreshes while the issuer is unreachable.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

static REFRESHES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_oidc_refreshes_total",
        "Number of attempts to load the signing keys of an OpenID Connect issuer. The issuer label \
         is its URL; outcome is ok or failed.",
        &["issuer", "outcome"],
    )
});

static ISSUER_UP: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_oidc_issuer_up",
        "1 if the last attempt to load the signing keys of an OpenID Connect issuer succeeded, \
         otherwise 0. The issuer label is its URL.",
        &["issuer"],
    )
});

/// The error for a request that got no complete response, or a file that cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct FetchError(pub String);

/// A POST request to a token endpoint.
pub struct TokenRequest {
    /// The URL-encoded form.
    pub form: String,
    /// The `Authorization` header of a confidential client.
    pub authorization: Option<String>,
}

/// The network and file access for one issuer. An implementation follows no redirects, and bounds
/// the duration of a request and the size of its response.
#[async_trait]
pub trait Fetcher: Send + Sync + 'static {
    /// Sends a GET request, and returns the status and the body.
    async fn get(&self, url: &str) -> Result<(StatusCode, Bytes), FetchError>;

    /// Sends a GET request with a user's bearer token, and returns the status and the body.
    async fn get_as_user(
        &self,
        url: &str,
        access_token: &str,
    ) -> Result<(StatusCode, Bytes), FetchError>;

    /// Sends a POST request, and returns the status and the body.
    async fn post(
        &self,
        url: &str,
        request: TokenRequest,
    ) -> Result<(StatusCode, Bytes), FetchError>;

    /// Reads a file.
    async fn read(&self, path: &Path) -> Result<Bytes, FetchError>;
}

#[derive(Default)]
struct Cache {
    /// The keys, and the time at which they were loaded.
    keys: Option<(Arc<KeySet>, Monotonic)>,
    flow: Option<FlowEndpoints>,
    /// The time of the last refresh, whatever its outcome.
    refreshed: Option<Monotonic>,
    /// The reason why the last refresh failed.
    fault: Option<String>,
}

/// An issuer that the operator trusts.
pub struct Issuer {
    pub(in crate::identity_providers) settings: IssuerSettings,
    pub(super) fetcher: Arc<dyn Fetcher>,
    clock: Arc<dyn Clock>,
    cache: Mutex<Cache>,
    /// The time of the last refresh that a request triggered. The lock is held during every
    /// refresh, so that concurrent requests wait for its result.
    triggered: tokio::sync::Mutex<Option<Monotonic>>,
}

impl Issuer {
    /// Creates an issuer with an empty cache.
    pub fn new(settings: IssuerSettings, fetcher: Arc<dyn Fetcher>, clock: Arc<dyn Clock>) -> Self {
        let (cache, triggered) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { settings, fetcher, clock, cache, triggered }
    }

    async fn download(&self, url: &str) -> Result<Bytes, String> {
        match self.fetcher.get(url).await {
            Ok((StatusCode::OK, body)) => Ok(body),
            Ok((status, _)) => Err(format!("status {status} from {url}")),
            Err(error) => Err(format!("{error} ({url})")),
        }
    }

    async fn discover(&self) -> Result<Discovery, String> {
        let document = self.download(&self.settings.discovery_address()).await?;
        Discovery::parse(&document, &self.settings).map_err(|error| error.to_string())
    }

    async fn load_keys(&self) -> Result<(), String> {
        let document = match (&self.settings.jwks_file, &self.settings.jwks_url) {
            (Some(file), _) => self.fetcher.read(file).await.map_err(|error| error.0)?,
            (None, Some(url)) => self.download(url).await?,
            (None, None) => {
                let url = self.discover().await?.jwks_address(&self.settings);
                self.download(&url.map_err(|error| error.to_string())?).await?
            }
        };
        let keys = Arc::new(KeySet::parse(&document).map_err(|error| error.to_string())?);
        // An empty set replaces the cached keys too, because the issuer has withdrawn them.
        self.cache.lock().keys = Some((Arc::clone(&keys), self.clock.monotonic()));
        match keys.count() {
            0 => Err("the key set has no supported signing key".to_owned()),
            _ => Ok(()),
        }
    }

    async fn load(&self) -> Result<(), String> {
        self.load_keys().await?;
        if self.settings.serves_console {
            let flow = self.discover().await?.flow(&self.settings);
            self.cache.lock().flow = Some(flow.map_err(|error| error.to_string())?);
        }
        Ok(())
    }

    /// Loads the keys and endpoints, and records the outcome. The caller holds `triggered`.
    async fn refresh(&self) {
        let (fault, issuer) = (self.load().await.err(), self.settings.url.as_str());
        let outcome = if fault.is_none() { "ok" } else { "failed" };
        REFRESHES.with_label_values(&[issuer, outcome]).inc();
        ISSUER_UP.with_label_values(&[issuer]).set(i64::from(fault.is_none()));
        let mut cache = self.cache.lock();
        match (&fault, &cache.fault) {
            (Some(error), previous) if previous.as_ref() != Some(error) => {
                log::warn!(issuer, ?error, "could not refresh an OpenID Connect issuer");
            }
            (None, Some(_)) => log::info!(issuer, "an OpenID Connect issuer recovered"),
            _ => {}
        }
        (cache.fault, cache.refreshed) = (fault, Some(self.clock.monotonic()));
    }

    /// Refreshes the cache if `interval` has passed since the last refresh, or sooner after a
    /// failure.
    pub(in crate::identity_providers) async fn refresh_if_due(&self, interval: Duration) {
        let _refreshing = self.triggered.lock().await;
        let is_due = {
            let cache = self.cache.lock();
            let pause = if cache.fault.is_some() { interval.min(RETRY_INTERVAL) } else { interval };
            cache.refreshed.is_none_or(|last| self.clock.monotonic().since(last) >= pause)
        };
        if is_due {
            self.refresh().await;
        }
    }

    /// Refreshes the cache for a request, unless another request did so recently.
    async fn trigger_refresh(&self) {
        let mut triggered = self.triggered.lock().await;
        let now = self.clock.monotonic();
        if triggered.is_none_or(|last| now.since(last) >= TRIGGER_INTERVAL) {
            *triggered = Some(now);
            self.refresh().await;
        }
    }

    /// Returns the reason why the last refresh failed.
    pub(in crate::identity_providers) fn fault(&self) -> Option<String> {
        self.cache.lock().fault.clone()
    }

    fn current_keys(&self) -> Option<Arc<KeySet>> {
        let (keys, loaded) = self.cache.lock().keys.clone()?;
        (self.clock.monotonic().since(loaded) < KEYS_AGE_MAX).then_some(keys)
    }

    /// Verifies a token with the cached keys. Returns `None` if newer keys could change the result.
    fn verify_cached(&self, token: &UnverifiedToken<'_>) -> Option<Result<Claims, TokenError>> {
        let keys = self.current_keys()?;
        match token.verify(&keys, self.clock.wall()) {
            Err(TokenError::Signature) if !token.key_id().is_some_and(|id| keys.contains(id)) => {
                None
            }
            result => Some(result),
        }
    }

    /// Verifies a token that names this issuer.
    pub(super) async fn verify(
        &self,
        token: &UnverifiedToken<'_>,
    ) -> Result<Claims, FederationError> {
        if token.issuer() != self.settings.url {
            return Err(TokenError::UnknownIssuer.into());
        }
        if let Some(result) = self.verify_cached(token) {
            return Ok(result?);
        }
        self.trigger_refresh().await;
        match self.verify_cached(token) {
            Some(result) => Ok(result?),
            None if self.fault().is_some() || self.current_keys().is_none() => {
                Err(FederationError::IssuerUnreachable)
            }
            None => Err(TokenError::Signature.into()),
        }
    }

    /// Returns the claims from a UserInfo endpoint, which responds with JSON or with a signed token.
    pub(super) async fn user_info(
        &self,
        url: &str,
        access_token: &str,
    ) -> Result<Map<String, Value>, FetchError> {
        let (status, body) = self.fetcher.get_as_user(url, access_token).await?;
        if status != StatusCode::OK {
            return Err(FetchError(format!("the response has status {status}")));
        }
        let signed = || {
            let token = UnverifiedToken::parse(std::str::from_utf8(&body).ok()?).ok()?;
            let keys = self.current_keys().filter(|_| token.issuer() == self.settings.url)?;
            token.signed_claims(&keys).ok()
        };
        serde_json::from_slice(&body).ok().or_else(signed).ok_or_else(|| {
            FetchError("the response is neither a JSON object nor signed by the issuer".to_owned())
        })
    }

    /// Returns the endpoints of the authorization code flow.
    pub(super) async fn flow(&self) -> Result<FlowEndpoints, FederationError> {
        let cached = || self.cache.lock().flow.clone();
        if cached().is_none() {
            self.trigger_refresh().await;
        }
        cached().ok_or(FederationError::IssuerUnreachable)
    }
}

/// Verifies a token with the keys of the issuer that the token names.
pub(in crate::identity_providers) async fn verify<'a>(
    issuers: &'a [Arc<Issuer>],
    token: &str,
) -> Result<(&'a Issuer, Claims), FederationError> {
    let token = UnverifiedToken::parse(token)?;
    let issuer = issuers.iter().find(|issuer| issuer.settings.url == token.issuer());
    let issuer: &Issuer = issuer.ok_or(TokenError::UnknownIssuer)?;
    Ok((issuer, issuer.verify(&token).await?))
}
