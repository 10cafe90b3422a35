//! Single sign-on: the console's routes for the OpenID Connect authorization code flow.
//!
//! The node exchanges the code itself, so the application still connects only to its node and never
//! sees the ID token.

use std::sync::Arc;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{Extensions, HeaderMap};
use serde::Deserialize;
use serde_json::{Value, json};

use quorate_access::audit::{self, Api};
use quorate_access::identity_providers::oidc::{Authorization, Callback};
use quorate_access::identity_providers::{
    ConsoleAccess, ConsoleSignOn, FederationError, Lifetime, SignIn,
};
use quorate_network::http::Caller as Peer;
use quorate_registry::identities::{CallContext, IamError};

use super::error::ConsoleError;
use super::frontend::ConsoleState;
use super::sessions::{Principal, SessionKey};

/// Body of a request that starts a sign-in.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StartRequest {
    redirect_uri: String,
}

/// Returns the routes.
pub(super) fn routes() -> Router<Arc<ConsoleState>> {
    Router::new()
        .route("/console/api/sso", get(describe))
        .route("/console/api/sso/start", post(start))
        .route("/console/api/sso/session", post(finish))
        .route("/console/api/sso/credentials", get(credentials))
}

fn sign_on(state: &ConsoleState) -> Result<&ConsoleSignOn, ConsoleError> {
    let sign_on = state.config.federation.console.as_ref();
    sign_on.ok_or_else(|| {
        let reason = "single sign-on is not configured on this node; set oidc.console_issuer";
        ConsoleError::Invalid(reason.to_owned())
    })
}

fn parse<T>(body: Result<Json<T>, JsonRejection>, fields: &str) -> Result<T, ConsoleError> {
    body.map(|Json(body)| body).map_err(|_| {
        ConsoleError::Invalid(format!("invalid sign-in request: send a JSON object with {fields}"))
    })
}

impl From<FederationError> for ConsoleError {
    fn from(error: FederationError) -> Self {
        let message = error.to_string();
        match error {
            FederationError::Invalid(_) => Self::Invalid(message),
            FederationError::IssuerUnreachable
            | FederationError::UserInfoUnavailable
            | FederationError::Busy
            | FederationError::Unready(_)
            | FederationError::Iam(IamError::Registry(_)) => Self::Unavailable(message),
            _ => Self::SignOnDenied(message),
        }
    }
}

async fn describe(State(state): State<Arc<ConsoleState>>) -> Json<Value> {
    audit::operation(Api::Console, "GetSignOn");
    Json(json!({ "is_enabled": sign_on(&state).is_ok() }))
}

async fn start(
    State(state): State<Arc<ConsoleState>>,
    body: Result<Json<StartRequest>, JsonRejection>,
) -> Result<Json<Authorization>, ConsoleError> {
    audit::operation(Api::Console, "StartSignOn");
    let (flow, request) = (&sign_on(&state)?.flow, parse(body, "redirect_uri")?);
    Ok(Json(flow.begin(&request.redirect_uri, &*state.config.entropy).await?))
}

async fn finish(
    State(state): State<Arc<ConsoleState>>,
    extensions: Extensions,
    headers: HeaderMap,
    body: Result<Json<Callback>, JsonRejection>,
) -> Result<Response, ConsoleError> {
    audit::operation(Api::Console, "SignIn");
    let callback = parse(body, "code, verifier and redirect_uri")?;
    let mut call = CallContext::new(state.config.clock.wall(), extensions.get::<Peer>().copied());
    for name in ["referer", "user-agent"] {
        if let Some(value) = headers.get(name) {
            call = call.with(name, String::from_utf8_lossy(value.as_bytes()));
        }
    }
    let sign_in = SignIn {
        registry: state.config.catalog.registry(),
        call,
        lifetime: Lifetime::Longest,
        policy: None,
        on_verified: audit::federated,
    };
    let current = state.confirm_current().await;
    let principal = match sign_on(&state)?.finish(&sign_in, &callback).await? {
        ConsoleAccess::Operator(sign_in) => Principal::Operator(Some(Arc::new(sign_in))),
        ConsoleAccess::Session(name, session) => Principal::Key(Arc::new(SessionKey {
            access_key_id: session.credentials.access_key_id.clone(),
            secret_access_key: session.credentials.secret.0.clone(),
            session_token: Some(session.credentials.token.0.clone()),
            account: session.account.clone(),
            name,
        })),
    };
    if let Principal::Key(key) = &principal {
        current?;
        audit::issued_key(&key.access_key_id);
    }
    state.open_session(principal)
}

/// Returns the temporary credentials of a session. The secret of a long-term key is never returned.
async fn credentials(
    State(state): State<Arc<ConsoleState>>,
    principal: Principal,
) -> Result<Json<Value>, ConsoleError> {
    audit::operation(Api::Console, "GetTemporaryCredentials");
    let key = match &principal {
        Principal::Key(key) if key.session_token.is_some() => key,
        _ => return Err(ConsoleError::Invalid("this session has no temporary credentials".into())),
    };
    let registry = state.config.catalog.registry();
    let current = registry.principal(&key.access_key_id, key.session_token.as_deref());
    Ok(Json(json!({
        "access_key_id": key.access_key_id,
        "secret_access_key": key.secret_access_key,
        "session_token": key.session_token,
        "expires": current.map_err(|_| ConsoleError::NoSession)?.expires(),
    })))
}
