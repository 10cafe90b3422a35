//! GET requests that the console itself sends to the S3 API on behalf of a session.

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};

use quorate_access::audit::{self, Api};
use quorate_base::types::ExponentialBackoff;
use quorate_network::http::{Caller, TlsVersion};
use quorate_network::signature::dates;
use quorate_registry::BucketName;

use super::error::ConsoleError;
use super::frontend::{ConsoleState, token};
use super::proxy::HOST;
use super::sessions::Principal;

/// Headers that identify the client to policies and to the audit log.
const CLIENT_HEADERS: [&str; 1] = ["user-agent"];
/// Maximum number of attempts for a request that is throttled or finds too few replicas.
const ATTEMPTS_MAX: u32 = 6;
/// Delay before the first retry. It doubles for each further retry.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A reader of one bucket. It stops working when its session ends.
pub(super) struct S3Reader {
    /// The console, which owns the readers of pending downloads.
    state: Weak<ConsoleState>,
    session: String,
    bucket: BucketName,
    caller: Option<Caller>,
    tls_version: Option<TlsVersion>,
    headers: HeaderMap,
}

impl S3Reader {
    /// Creates a reader for the session and the client that sent `request`.
    pub(super) fn new(
        state: &Arc<ConsoleState>,
        request: &Parts,
        bucket: String,
    ) -> Result<Self, ConsoleError> {
        let mut headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_static(HOST))]);
        for name in CLIENT_HEADERS {
            for value in request.headers.get_all(name) {
                headers.append(name, value.clone());
            }
        }
        Ok(Self {
            state: Arc::downgrade(state),
            session: token(&request.headers).ok_or(ConsoleError::NoSession)?.to_owned(),
            bucket: bucket.parse().map_err(|_| ConsoleError::NoBucket(bucket))?,
            caller: request.extensions.get::<Caller>().copied(),
            tls_version: request.extensions.get::<TlsVersion>().copied(),
            headers,
        })
    }

    pub(super) fn bucket(&self) -> &str {
        self.bucket.as_str()
    }

    fn state(&self) -> Result<Arc<ConsoleState>, ConsoleError> {
        self.state.upgrade().ok_or(ConsoleError::NoSession)
    }

    /// Returns the identity of the session, or an error if the session has ended.
    pub(super) fn principal(&self) -> Result<Principal, ConsoleError> {
        let state = self.state()?;
        let principal = state.session(&self.session);
        // The S3 API verifies the key of any other session.
        if let Some(Principal::Administrator(key)) = &principal {
            state.resolve_administrator(key)?;
        }
        principal.ok_or(ConsoleError::NoSession)
    }

    /// Returns the time in seconds since the Unix epoch.
    pub(super) fn now(&self) -> i64 {
        self.state().map_or(0, |state| dates::seconds(state.config.clock.wall()))
    }

    /// Requests `target`, which is an encoded path and query, and retries after a 503 response.
    pub(super) async fn get(&self, target: &str) -> Result<Response, ConsoleError> {
        let state = self.state()?;
        for attempt in 0..ATTEMPTS_MAX - 1 {
            let response = self.get_once(&state, target).await?;
            if response.status() != StatusCode::SERVICE_UNAVAILABLE {
                return Ok(response);
            }
            drop(response);
            let delay = ExponentialBackoff::uncapped(RETRY_DELAY).delay(attempt);
            state.config.clock.sleep(delay).await;
        }
        self.get_once(&state, target).await
    }

    async fn get_once(&self, state: &ConsoleState, target: &str) -> Result<Response, ConsoleError> {
        let invalid = || ConsoleError::Invalid(format!("cannot create a request for '{target}'"));
        // The S3 API reports a failure.
        drop(state.config.catalog.registry().confirm_current_unless(|| true).await);
        let principal = self.principal()?;
        let credential = state.credential_for(&principal, self.bucket())?;
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = target.parse().map_err(|_| invalid())?;
        *request.headers_mut() = self.headers.clone();
        if let Some(caller) = self.caller {
            request.extensions_mut().insert(caller);
        }
        if let Some(version) = self.tls_version {
            request.extensions_mut().insert(version);
        }
        let request = state.signer(&credential).sign(request, state.config.clock.wall());
        let request = request.map_err(|_| invalid())?;
        let call = |request: Request| {
            audit::via_console();
            if principal.is_operator() {
                state.note_principal(&principal);
            }
            state.config.s3.call(request)
        };
        Ok(state.config.recorder.serve(Api::S3, request, call).await)
    }
}
