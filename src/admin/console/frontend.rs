//! HTTP frontend of the console: routing, sign-in and sign-out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{DefaultBodyLimit, FromRequest as _, FromRequestParts, Request, State};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use serde::{Deserialize, Serialize};
use tower::ServiceExt as _;

use quorate_access::audit::{self, Api as AuditedApi, Recorder};
use quorate_access::identity_providers::Federation;
use quorate_access::rate_limit::{Attempt, RateLimiter, Sender, SignInThrottle};
use quorate_base::env::{Clock, Entropy};
use quorate_catalog::Catalog;
use quorate_network::http::Caller;
use quorate_registry::Registry;
use quorate_registry::identities::{Principal as KeyPrincipal, PrincipalError};

use super::archives::{self, Archives};
use super::error::ConsoleError;
use super::proxy::Api;
use super::sessions::{Principal, SecretHash, SessionKey, Sessions};
use super::{assets, buckets, links, outage, proxy, sign_on};

/// Base path of the application.
const BASE_PATH: &str = "/console/";
/// Path at which a session is created, described and ended.
const SESSION_PATH: &str = "/console/api/session";
/// Maximum size of a request body that the console parses itself, in bytes.
const BODY_BYTES_MAX: usize = 16 << 10;
/// Default Content Security Policy. It prevents a browser from running anything in a response that
/// is not a console asset.
const DEFAULT_CSP: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";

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
    /// Handler of the key-value API.
    pub kv: Api,
    /// S3 ports, used in share links and client configuration examples.
    pub s3_ports: S3Ports,
    /// Region used in request signatures.
    pub region: String,
    /// The same clock that the S3 API uses.
    pub clock: Arc<dyn Clock>,
    /// Source of randomness for session tokens.
    pub entropy: Arc<dyn Entropy>,
    /// The value of `console.administrators`.
    pub administrators: Option<bool>,
    /// The audit log, which has a separate event for each S3 request of an archive.
    pub recorder: Recorder,
    /// The identity providers, which may include a client for single sign-on.
    pub federation: Arc<Federation>,
    /// The limiter that divides the request slots among their senders.
    pub limiter: RateLimiter,
    /// The throttle on wrong passwords and tokens.
    pub sign_ins: Arc<SignInThrottle>,
    /// Whether access keys must wait for a takeover, whose source may have withdrawn them.
    pub awaits_take_over: Arc<AtomicBool>,
}

/// State shared by all request handlers.
pub(super) struct ConsoleState {
    pub(super) config: ConsoleConfig,
    pub(super) sessions: Sessions,
    pub(super) archives: Archives,
}

/// HTTP service of the console. It is cheap to clone.
#[derive(Clone)]
pub struct Console {
    routes: Router,
    limiter: RateLimiter,
}

impl Console {
    /// Creates a console with no sessions.
    #[must_use]
    pub fn new(config: ConsoleConfig) -> Self {
        let selection_limit = DefaultBodyLimit::max(archives::SELECTION_BYTES_MAX);
        let routes = Router::new()
            .route("/", get(|| async { Redirect::temporary(BASE_PATH) }))
            .route("/console", get(|| async { Redirect::temporary(BASE_PATH) }))
            .route(BASE_PATH, get(assets::serve))
            .route("/console/{file}", get(assets::serve))
            .route(SESSION_PATH, post(sign_in).get(describe).delete(sign_out))
            .route("/console/api/buckets", get(buckets::list_buckets))
            .route("/console/api/buckets/{name}", get(buckets::get_bucket))
            .route("/console/api/links", post(links::create_link))
            .route("/console/api/usage", post(buckets::usage))
            .route("/console/api/archives", post(archives::create).layer(selection_limit))
            .route("/console/archive/{ticket}", get(archives::download))
            .route("/console/kv/{*path}", any(proxy::to_kv))
            .route("/console/admin/{*path}", any(proxy::to_admin))
            .route("/console/s3/{*path}", any(proxy::to_s3))
            .route("/console/download/{*path}", get(proxy::download))
            .merge(sign_on::routes())
            .fallback(|request: Request| async move {
                ConsoleError::PathNotFound(request.uri().path().into())
            })
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            .layer(map_response(add_security_headers));
        let (sessions, archives) = (Sessions::default(), Archives::default());
        let limiter = config.limiter.clone();
        let state = Arc::new(ConsoleState { config, sessions, archives });
        Self { routes: routes.with_state(state), limiter }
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
        is_visit || path == "/console" || path.starts_with(BASE_PATH)
    }

    /// Handles one request. Errors are returned as HTTP responses.
    pub async fn handle(self, request: Request) -> Response {
        audit::via_console();
        let slot =
            self.limiter.request_slot(Sender::unverified(request.extensions().get().copied()));
        // The other APIs count the requests that the console passes to them.
        let is_own = request.uri().path().starts_with("/console/api/");
        let _slot = match is_own.then(|| slot.receiving(request.body())).transpose() {
            Ok(slot) => slot,
            Err(error) => return ConsoleError::Unavailable(error.to_string()).into_response(),
        };
        self.routes.oneshot(request).await.unwrap_or_else(|never| match never {})
    }
}

/// Adds headers that prevent execution, caching and framing. Headers that the response already has
/// are kept, because console assets set their own values.
async fn add_security_headers(mut response: Response) -> Response {
    for (name, value) in [
        ("content-security-policy", DEFAULT_CSP),
        ("cache-control", "no-store"),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
    ] {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Returns the session token of a request.
pub(super) fn token(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")
}

impl FromRequestParts<Arc<ConsoleState>> for Principal {
    type Rejection = ConsoleError;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &Arc<ConsoleState>,
    ) -> Result<Self, ConsoleError> {
        let token = token(&parts.headers).ok_or(ConsoleError::NoSession)?;
        match state.session(token).ok_or(ConsoleError::NoSession)? {
            Self::Operator(None) => {}
            // The issuer vouches for this operator, who may have to repair the outage.
            Self::Operator(Some(_)) => drop(state.confirm_current().await),
            Self::Administrator(_) => {
                state.confirm_current().await.map_err(|_| ConsoleError::KeysUnverifiable)?;
            }
            // The description of a session grants nothing, and lets its pages explain an outage.
            Self::Key(_) if parts.uri.path() == SESSION_PATH => drop(state.confirm_current().await),
            Self::Key(_) => state.confirm_current().await?,
        }
        // The session may have been revoked by a change that has only just arrived.
        let principal = state.session(token).ok_or(ConsoleError::NoSession)?;
        let verified = match &principal {
            Self::Operator(_) => {
                audit::operator();
                Ok(())
            }
            Self::Administrator(key) => {
                state.resolve_administrator(key).map(|it| audit::administrator(&it))
            }
            Self::Key(key) => {
                state.check_ready()?;
                state.resolve(key).map(|it| audit::principal(&it))
            }
        };
        if verified == Err(ConsoleError::NoSession) {
            state.sessions.remove(token);
        }
        verified.map(|()| principal)
    }
}

fn secrets_match(one: &str, other: &str) -> bool {
    SecretHash::of(one).matches(SecretHash::of(other))
}

/// Body of a sign-in request.
#[derive(Deserialize)]
#[serde(untagged)]
enum SignInRequest {
    Operator { token: String },
    Owner { access_key_id: String, secret_access_key: String },
}

/// Session information returned to the application.
#[derive(Serialize)]
struct SessionInfo {
    /// The session token, which is returned only at sign-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    is_operator: bool,
    /// Whether the key would be an operator if `console.administrators` were set.
    could_administer: bool,
    /// Name of the credential, or `None` for an operator without an access key.
    name: Option<String>,
    /// Whether the session acts with temporary credentials, which its user may copy.
    is_temporary: bool,
    region: String,
    s3_ports: S3Ports,
}

impl ConsoleState {
    /// Returns an error while this node's registry of buckets and credentials is not ready for
    /// authorization decisions. The error omits the cause, because it can name other nodes.
    pub(super) fn check_ready(&self) -> Result<(), ConsoleError> {
        let is_ready = self.config.catalog.registry().unready().is_none()
            && !self.config.awaits_take_over.load(Ordering::Relaxed);
        is_ready
            .then_some(())
            .ok_or_else(|| ConsoleError::Unavailable(outage::UNAVAILABLE.to_owned()))
    }

    /// Returns the identity of a session, unless it has expired or is that of a revoked operator.
    pub(super) fn session(&self, token: &str) -> Option<Principal> {
        let principal = self.sessions.principal(token, self.config.clock.uptime())?;
        match &principal {
            Principal::Operator(Some(it)) if self.config.catalog.registry().is_revoked(it) => None,
            _ => Some(principal),
        }
    }

    /// Waits until this node knows every revocation.
    pub(super) async fn confirm_current(&self) -> Result<(), ConsoleError> {
        let current = self.config.catalog.registry().confirm_current().await;
        current.map_err(|_| ConsoleError::Unavailable(outage::UNAVAILABLE.to_owned()))
    }

    /// Records the user of a session in the audit event.
    pub(super) fn note_principal(&self, principal: &Principal) {
        match principal {
            Principal::Operator(_) => audit::operator(),
            Principal::Administrator(key) => {
                self.resolve(key).iter().for_each(|it| audit::administrator(it));
            }
            Principal::Key(key) => self.resolve(key).iter().for_each(|it| audit::principal(it)),
        }
    }

    /// Returns the current principal of a session's key, or an error if the key no longer works.
    pub(super) fn resolve(&self, key: &SessionKey) -> Result<Arc<KeyPrincipal>, ConsoleError> {
        let registry = self.config.catalog.registry();
        match registry.principal(&key.access_key_id, key.session_token.as_deref()) {
            Ok(principal) => {
                let is_same = principal.secret_access_key() == key.secret_access_key
                    && *principal.account() == key.account;
                is_same.then_some(principal).ok_or(ConsoleError::NoSession)
            }
            Err(error @ PrincipalError::Behind) => {
                Err(ConsoleError::Unavailable(error.to_string()))
            }
            Err(_) => Err(ConsoleError::NoSession),
        }
    }

    /// Returns the key that has the secret `password`. `name` is its ID, or else the name of its user
    /// in the root account. Other accounts can have users of the same name.
    fn find_key(&self, name: &str, password: &str) -> Result<Arc<KeyPrincipal>, ConsoleError> {
        let registry = self.config.catalog.registry();
        let has_password =
            |key: &Arc<KeyPrincipal>| secrets_match(password, key.secret_access_key());
        let found = match registry.principal(name, None) {
            Ok(key) if has_password(&key) => return Ok(key),
            by_id => by_id.ok(),
        };
        let account = registry.account(&Registry::root_account()).ok();
        let stored = account.iter().flat_map(|account| account.keys_of(Some(name)));
        let of_user: Vec<_> =
            stored.filter_map(|key| registry.principal(&key.id, None).ok()).collect();
        if let Some(key) = of_user.iter().find(|key| has_password(key)) {
            return Ok(Arc::clone(key));
        }
        if let Some(claimed) = found.as_ref().or(of_user.first()) {
            audit::claimed_key(claimed.access_key_id());
        }
        Err(ConsoleError::WrongCredential)
    }

    async fn verify(
        &self,
        request: &SignInRequest,
        peer: Option<Caller>,
    ) -> Result<Principal, ConsoleError> {
        let throttle = &self.config.sign_ins;
        match request {
            SignInRequest::Operator { token } => {
                let accepted = secrets_match(token, &self.config.admin_token).then_some(());
                throttle
                    .judge_token(peer, token.as_bytes(), accepted)?
                    .ok_or(ConsoleError::WrongToken)?;
                audit::operator();
                Ok(Principal::Operator(None))
            }
            SignInRequest::Owner { access_key_id, secret_access_key } => {
                self.confirm_current().await?;
                self.check_ready()?;
                let attempt = Attempt::Password(access_key_id);
                throttle.check(peer, attempt)?;
                let key = self.find_key(access_key_id, secret_access_key);
                let key = key.inspect_err(|_| throttle.record_failure(peer, attempt))?;
                let session_key = Arc::new(SessionKey {
                    access_key_id: key.access_key_id().to_owned(),
                    secret_access_key: secret_access_key.clone(),
                    session_token: None,
                    account: key.account().clone(),
                    name: key.name().to_owned(),
                });
                if self.is_administrator(&key) {
                    audit::administrator(&key);
                    return Ok(Principal::Administrator(session_key));
                }
                audit::principal(&key);
                Ok(Principal::Key(session_key))
            }
        }
    }

    fn session_info(&self, principal: &Principal) -> SessionInfo {
        let name = match principal {
            Principal::Operator(_) => None,
            Principal::Administrator(key) | Principal::Key(key) => Some(key.name.clone()),
        };
        let (region, s3_ports) = (self.config.region.clone(), self.config.s3_ports);
        let is_temporary = matches!(principal, Principal::Key(key) if key.session_token.is_some());
        SessionInfo {
            session: None,
            is_operator: principal.is_operator(),
            could_administer: matches!(principal, Principal::Key(key) if self.lacks_only_setting(key)),
            name,
            is_temporary,
            region,
            s3_ports,
        }
    }
}

async fn sign_in(
    State(state): State<Arc<ConsoleState>>,
    request: Request,
) -> Result<Response, ConsoleError> {
    audit::operation(AuditedApi::Console, "SignIn");
    let peer = request.extensions().get().copied();
    let Json(request) = Json::<SignInRequest>::from_request(request, &()).await.map_err(|_| {
        ConsoleError::Invalid(
            "invalid sign-in request: send a JSON object with either token, or access_key_id and \
             secret_access_key"
                .to_owned(),
        )
    })?;
    state.open_session(state.verify(&request, peer).await?)
}

impl ConsoleState {
    /// Creates a session for an authenticated user, and returns the response to the sign-in.
    pub(super) fn open_session(&self, principal: Principal) -> Result<Response, ConsoleError> {
        let session_info = self.session_info(&principal);
        let ConsoleConfig { clock, entropy, .. } = &self.config;
        let session =
            self.sessions.create(principal, clock.uptime(), &**entropy).ok_or_else(|| {
                ConsoleError::Unavailable(
                    "this node has too many console sessions; sign in on another node".to_owned(),
                )
            })?;
        let session_info = SessionInfo { session: Some(session), ..session_info };
        Ok((StatusCode::CREATED, Json(session_info)).into_response())
    }
}

async fn describe(
    State(state): State<Arc<ConsoleState>>,
    principal: Principal,
) -> Json<SessionInfo> {
    Json(state.session_info(&principal))
}

async fn sign_out(State(state): State<Arc<ConsoleState>>, headers: HeaderMap) -> StatusCode {
    audit::operation(AuditedApi::Console, "SignOut");
    if let Some(token) = token(&headers) {
        if let Some(principal) = state.sessions.principal(token, state.config.clock.uptime()) {
            state.note_principal(&principal);
        }
        state.sessions.remove(token);
    }
    StatusCode::NO_CONTENT
}
