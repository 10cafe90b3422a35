//! The paths of the console, and signing in and out.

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

/// Where the page is.
const HOME: &str = "/console/";
/// No document that the console reads itself is longer.
const DOCUMENT_BYTES_MAX: usize = 16 << 10;
/// The policy of whatever is not the page: if a browser shows it, nothing in it runs.
const INERT: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";

/// The ports at which the node serves S3 to others.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct S3Ports {
    /// Over HTTP.
    pub http: u16,
    /// Over HTTPS, if it does.
    pub https: Option<u16>,
}

/// What the console needs of its node.
pub struct ConsoleConfig {
    /// Credentials and buckets.
    pub catalog: Catalog,
    /// The admin API.
    pub admin: Api,
    /// Its token.
    pub admin_token: String,
    /// The S3 API.
    pub s3: Api,
    /// For links, and the lines that clients are set up with.
    pub s3_ports: S3Ports,
    /// The region that requests are signed for.
    pub region: String,
    /// The time that the S3 API goes by.
    pub clock: Arc<dyn Clock>,
    /// Randomness, for the tokens of sessions.
    pub entropy: Arc<dyn Entropy>,
}

/// What all requests share.
pub(super) struct Shared {
    pub(super) config: ConsoleConfig,
    sessions: Sessions,
}

/// Answers a browser's requests. Cheap to clone.
#[derive(Clone)]
pub struct Console(Router);

impl Console {
    /// A console without sessions.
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

    /// Whether a request is for the console, at a port that it shares with the admin API: it names the console's
    /// paths, or is a browser's for the port itself.
    #[must_use]
    pub fn is_meant(request: &Request) -> bool {
        let (path, headers) = (request.uri().path(), request.headers());
        let accepted = headers.get(header::ACCEPT).and_then(|kinds| kinds.to_str().ok());
        let is_visit = request.method() == Method::GET
            && path == "/"
            && accepted.is_some_and(|kinds| kinds.contains("text/html"));
        is_visit || path == "/console" || path.starts_with(HOME)
    }

    /// Answers one request. Never fails: errors become documents.
    pub async fn handle(self, request: Request) -> Response {
        self.0.oneshot(request).await.unwrap_or_else(|never| match never {})
    }
}

/// Gives every answer what keeps it from being run, kept or framed, unless it is a file of the page and says otherwise.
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

/// What somebody signs in with.
#[derive(Deserialize)]
#[serde(untagged)]
enum Claim {
    Operator { token: String },
    Owner { access_key_id: String, secret_access_key: String },
}

/// A session, as its page knows it.
#[derive(Serialize)]
struct Description {
    /// Told once, at its beginning.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    is_operator: bool,
    /// The operator's name for the credential.
    name: Option<String>,
    region: String,
    s3_ports: S3Ports,
}

impl Shared {
    /// Refuses while this node must not judge by its copies of buckets and credentials.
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
        Refusal::Invalid("send JSON with token, or access_key_id and secret_access_key".to_owned())
    })?;
    let holder = shared.verify(&claim)?;
    let description = shared.description(&holder);
    let ConsoleConfig { clock, entropy, .. } = &shared.config;
    let session =
        shared.sessions.begin(holder, clock.monotonic(), &**entropy).ok_or_else(|| {
            Refusal::Unavailable("too many are signed in at this node: use another one".to_owned())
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
