//! Credentials that a node obtains again before they expire.
//!
//! A request triggers the refresh, so an idle target causes no work. If a refresh fails, the previous
//! credentials stay in use until they expire.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use prometheus::IntCounterVec;
use serde::Deserialize;

use quorate_base::env::{Clock, Monotonic, PerNode, deadline_in, log, metrics, timeout_at};
use quorate_macros::boxed;
use quorate_network::client::outbound::{Connector, Outbound};
use quorate_network::client::s3::SignerSource;
use quorate_network::client::{Credentials, Signer, TransportError};
use quorate_network::signature::dates;
use quorate_registry::Target;

use super::credentials_file;
use super::web_identity::WebIdentity;

/// The interval at which a credentials file is read again, and at which a failed refresh is repeated
/// while there are no valid credentials.
const SHORT_INTERVAL: Duration = Duration::from_secs(2);

/// The longest time for which a session is used. It limits the effect of a revoked session.
const SESSION_AGE_MAX: Duration = Duration::from_secs(15 * 60);

/// The time for which credentials without an expiration outlive a file that has become unreadable.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);

/// The time limit of one refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

static REFRESHES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_target_credential_refreshes_total",
        "Attempts to obtain the credentials of an S3 target from a file or from STS. The result is \
         ok or failed.",
        &["target", "result"],
    )
});

/// Credentials as a file or STS provides them.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct IssuedKey {
    pub(super) access_key_id: String,
    pub(super) secret_access_key: String,
    #[serde(alias = "Token")]
    pub(super) session_token: Option<String>,
    /// The expiration in the format of RFC 3339.
    pub(super) expiration: Option<String>,
}

/// The reason that a file did not yield credentials.
#[derive(Debug, thiserror::Error)]
pub(super) enum CredentialError {
    #[error("cannot read the file on this node: {0}")]
    Unreadable(#[from] std::io::Error),
    #[error("{0}")]
    Invalid(&'static str),
    #[error("AssumeRoleWithWebIdentity failed: {0}")]
    Sts(String),
}

enum Source {
    Profile(String),
    WebIdentity(WebIdentity),
}

#[derive(Default)]
struct State {
    /// The latest credentials and the time at which they expire.
    latest: Option<(Arc<Signer>, Monotonic)>,
    next_refresh: Option<Monotonic>,
    error: Option<String>,
}

/// The changing credentials of one target.
pub(super) struct RefreshedCredentials {
    name: String,
    region: String,
    path: String,
    source: Source,
    connector: Arc<dyn Connector>,
    clock: Arc<dyn Clock>,
    state: tokio::sync::Mutex<State>,
}

impl RefreshedCredentials {
    /// Returns the credentials of `target`, or `None` if the target stores a fixed key.
    pub(super) fn of(
        target: &Target,
        connector: &Arc<dyn Connector>,
        outbound: &Arc<dyn Outbound>,
        clock: &Arc<dyn Clock>,
    ) -> Option<Self> {
        let settings = &target.connection;
        let path = settings.credentials_file.as_ref().or(settings.web_identity_token_file.as_ref());
        let source = match &settings.sts_url {
            Some(url) => Source::WebIdentity(WebIdentity {
                outbound: Arc::clone(outbound),
                url: url.without_credentials(),
                role_arn: settings.role_arn.clone(),
            }),
            None => Source::Profile(settings.profile.as_deref().unwrap_or("default").to_owned()),
        };
        Some(Self {
            name: target.name.clone(),
            region: target.s3.as_ref()?.region.clone(),
            path: path?.clone(),
            source,
            connector: Arc::clone(connector),
            clock: Arc::clone(clock),
            state: State::default().into(),
        })
    }

    /// Returns new credentials and their remaining lifetime.
    async fn obtain(&self) -> Result<(Signer, Duration), CredentialError> {
        let text = self.connector.read_credential_file(&self.path).await?;
        let text = text.trim();
        let IssuedKey { access_key_id, secret_access_key, session_token, expiration } =
            match &self.source {
                Source::Profile(profile) => credentials_file::parse(text, profile)?,
                Source::WebIdentity(identity) => identity.assume_role(text).await?,
            };
        // A request that cannot be signed would count as a permanent failure of its object.
        let is_valid = |text: &String| !text.is_empty() && !text.contains(char::is_control);
        let session_token = session_token.filter(|token| !token.is_empty());
        if ![&access_key_id, &secret_access_key].into_iter().chain(&session_token).all(is_valid) {
            return Err(CredentialError::Invalid("a key is empty or has a control character"));
        }
        let lifetime = expiration.map_or(Ok(DEFAULT_LIFETIME), |it| self.time_until(&it))?;
        let credentials =
            Credentials { access_key_id, secret_access_key, region: self.region.clone() };
        Ok((Signer::new(credentials).with_session_token(session_token), lifetime))
    }

    fn time_until(&self, expiration: &str) -> Result<Duration, CredentialError> {
        let end = dates::parse_iso(expiration)
            .ok_or(CredentialError::Invalid("the expiration is not an RFC 3339 time"))?;
        match end.saturating_sub(dates::seconds(self.clock.wall())).min(i64::from(i32::MAX)) {
            ..=0 => Err(CredentialError::Invalid("the credentials have expired")),
            seconds => Ok(Duration::from_secs(seconds.unsigned_abs())),
        }
    }

    async fn refresh(&self, state: &mut State) {
        let deadline = deadline_in(&*self.clock, REFRESH_TIMEOUT);
        let result = timeout_at(&*self.clock, deadline, self.obtain().boxed()).await;
        let result = result.unwrap_or(Err(CredentialError::Invalid("the attempt timed out")));
        let (name, now) = (self.name.as_str(), self.clock.monotonic());
        REFRESHES.with_label_values(&[name, if result.is_ok() { "ok" } else { "failed" }]).inc();
        match result {
            Ok((signer, lifetime)) => {
                state.latest = Some((Arc::new(signer), now + lifetime));
                state.error = None;
            }
            Err(error) => {
                if state.error.replace(error.to_string()).is_none() {
                    log::warn!(name, %error, "failed to refresh the credentials of a target");
                }
            }
        }
        let longest = match self.source {
            Source::Profile(_) => SHORT_INTERVAL,
            Source::WebIdentity(_) => SESSION_AGE_MAX,
        };
        let remaining = state.latest.as_ref().filter(|it| now < it.1).map(|it| it.1.since(now));
        state.next_refresh = Some(now + remaining.map_or(SHORT_INTERVAL, |it| longest.min(it / 2)));
    }
}

#[boxed]
impl SignerSource for RefreshedCredentials {
    async fn signer(&self) -> Result<Arc<Signer>, TransportError> {
        let mut state = self.state.lock().await;
        if state.next_refresh.is_none_or(|time| time <= self.clock.monotonic()) {
            self.refresh(&mut state).await;
        }
        if let Some((signer, _)) = state.latest.as_ref().filter(|it| self.clock.monotonic() < it.1)
        {
            return Ok(Arc::clone(signer));
        }
        let cause = state.error.as_deref().unwrap_or("the credentials have expired");
        Err(TransportError::Unreached(format!("no credentials from '{}': {cause}", self.path)))
    }
}
