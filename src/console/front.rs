//! HTTP frontend of the console: routing, sign-in and sign-out.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, FromRequestParts, Request, State};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use serde::{Deserialize, Serialize};
use tower::ServiceExt as _;

use crate::catalog::Catalog;
use crate::env::{Clock, Entropy};

use super::refusal::Refusal;
use super::relay::Api;
use super::sessions::{Fingerprint, Holder, Sessions};
use super::{assets, buckets, links, relay};

/// Base path of the application.
const HOME: &str = "/console/";
/// Maximum size of a request body that the console parses itself, in bytes.
const DOCUMENT_BYTES_MAX: usize = 16 << 10;
/// Default Content Security Policy. It prevents a browser from running anything in a response that
/// is not a console asset.
const INERT: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";

/// The ports on which the node serves the S3 API.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct S3Ports {
    /// The HTTP port.
    pub http: u16,
    /// The HTTPS port, if TLS is enabled.
    pub https: Option<u16>,
}

/// Dependencies and settings that the node provides to the console.
pub struct ConsoleConfig {
    /// The catalog, which provides credentials and buckets.
    pub catalog: Catalog,
    /// Handler of the admin API.
    pub admin: Api,
    /// Bearer token of the admin API.
    pub admin_token: String,
    /// Handler of the S3 API.
    pub s3: Api,
    /// S3 ports, used in share links and client configuration examples.
    pub s3_ports: S3Ports,
    /// Region used in request signatures.
    pub region: String,
    /// The same clock that the S3 API uses.
    pub clock: Arc<dyn Clock>,
    /// Source of randomness for session tokens.
    pub entropy: Arc<dyn Entropy>,
}

/// State shared by all request handlers.
pub(super) struct Shared {
    pub(super) config: ConsoleConfig,
    sessions: Sessions,
}

/// HTTP service of the console. It is cheap to clone.
#[derive(Clone)]
pub struct Console(Router);

impl Console {
    /// Creates a console with no sessions.
    #[must_use]
    pub fn new(config: ConsoleConfig) -> Self {
        let routes = Router::new()
            .route("/", get(|| async { Redirect::temporary(HOME) }))
            .route("/console", get(|| async { Redirect::temporary(HOME) }))
            .route(HOME, get(assets::serve))
            .route("/console/{file}", get(assets::serve))
            .route("/console/api/session", post(sign_in).get(describe).delete(sign_out))
            .route("/console/api/buckets", get(buckets::all))
            .route("/console/api/buckets/{name}", get(buckets::one))
            .route("/console/api/links", post(links::make))
            .route("/console/admin/{*path}", any(relay::to_admin))
            .route("/console/s3/{*path}", any(relay::to_s3))
            .route("/console/download/{*path}", get(relay::download))
            .fallback(
                |request: Request| async move { Refusal::NoPath(request.uri().path().into()) },
            )
            .layer(DefaultBodyLimit::max(DOCUMENT_BYTES_MAX))
            .layer(map_response(guard));
        Self(routes.with_state(Arc::new(Shared { config, sessions: Sessions::default() })))
    }

    /// Returns whether a request on the admin port belongs to the console: it has a console path,
    /// or it is a browser's request for `/`.
    #[must_use]
    pub fn is_meant(request: &Request) -> bool {
        let (path, headers) = (request.uri().path(), request.headers());
        let accepted = headers.get(header::ACCEPT).and_then(|kinds| kinds.to_str().ok());
        let is_visit = request.method() == Method::GET
            && path == "/"
            && accepted.is_some_and(|kinds| kinds.contains("text/html"));
        is_visit || path == "/console" || path.starts_with(HOME)
    }

    /// Handles one request. Errors are returned as HTTP responses.
    pub async fn handle(self, request: Request) -> Response {
        self.0.oneshot(request).await.unwrap_or_else(|never| match never {})
    }
}

/// Adds headers that prevent execution, caching and framing, unless the response already sets them,
/// as console assets do.
async fn guard(mut answer: Response) -> Response {
    for (name, value) in [
        ("content-security-policy", INERT),
        ("cache-control", "no-store"),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
    ] {
        answer.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    answer
}

fn token(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")
}

impl FromRequestParts<Arc<Shared>> for Holder {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self, Refusal> {
        let token = token(&parts.headers).ok_or(Refusal::NoSession)?;
        let holder = shared.sessions.holder(token, shared.config.clock.monotonic());
        let holder = holder.ok_or(Refusal::NoSession)?;
        if let Self::Owner(credential) = &holder {
            shared.check_ready()?;
            let current = shared.config.catalog.directory().credential(&credential.access_key_id);
            if current.as_ref() != Some(credential) {
                shared.sessions.end(token);
                return Err(Refusal::NoSession);
            }
        }
        Ok(holder)
    }
}

/// Body of a sign-in request.
#[derive(Deserialize)]
#[serde(untagged)]
enum Claim {
    Operator { token: String },
    Owner { access_key_id: String, secret_access_key: String },
}

/// Session information returned to the application.
#[derive(Serialize)]
struct Description {
    /// The session token, which is returned only at sign-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    is_operator: bool,
    /// Name of the credential, or `None` for an operator.
    name: Option<String>,
    region: String,
    s3_ports: S3Ports,
}

impl Shared {
    /// Returns an error while this node's registry of buckets and credentials is not ready for
    /// authorization decisions.
    pub(super) fn check_ready(&self) -> Result<(), Refusal> {
        let reason = self.config.catalog.directory().unready();
        reason.map_or(Ok(()), |reason| Err(Refusal::Unavailable(reason)))
    }

    fn verify(&self, claim: &Claim) -> Result<Holder, Refusal> {
        let are_same =
            |one: &str, other: &str| Fingerprint::of(one).matches(Fingerprint::of(other));
        match claim {
            Claim::Operator { token } if are_same(token, &self.config.admin_token) => {
                Ok(Holder::Operator)
            }
            Claim::Operator { .. } => Err(Refusal::WrongToken),
            Claim::Owner { access_key_id, secret_access_key } => {
                self.check_ready()?;
                let known = self.config.catalog.directory().credential(access_key_id);
                let proven = known.filter(|it| are_same(secret_access_key, &it.secret_access_key));
                proven.map(Holder::Owner).ok_or(Refusal::WrongCredential)
            }
        }
    }

    fn description(&self, holder: &Holder) -> Description {
        let name = match holder {
            Holder::Operator => None,
            Holder::Owner(credential) => Some(credential.name.clone()),
        };
        let (region, s3_ports) = (self.config.region.clone(), self.config.s3_ports);
        Description { session: None, is_operator: name.is_none(), name, region, s3_ports }
    }
}

async fn sign_in(
    State(shared): State<Arc<Shared>>,
    claim: Result<Json<Claim>, JsonRejection>,
) -> Result<Response, Refusal> {
    let Json(claim) = claim.map_err(|_| {
        Refusal::Invalid(
            "invalid sign-in request: send a JSON object with either token, or access_key_id and \
             secret_access_key"
                .to_owned(),
        )
    })?;
    let holder = shared.verify(&claim)?;
    let description = shared.description(&holder);
    let ConsoleConfig { clock, entropy, .. } = &shared.config;
    let session =
        shared.sessions.begin(holder, clock.monotonic(), &**entropy).ok_or_else(|| {
            Refusal::Unavailable(
                "this node has too many console sessions; sign in on another node".to_owned(),
            )
        })?;
    let description = Description { session: Some(session), ..description };
    Ok((StatusCode::CREATED, Json(description)).into_response())
}

async fn describe(State(shared): State<Arc<Shared>>, holder: Holder) -> Json<Description> {
    Json(shared.description(&holder))
}

async fn sign_out(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> StatusCode {
    if let Some(token) = token(&headers) {
        shared.sessions.end(token);
    }
    StatusCode::NO_CONTENT
}
