//! The client side of the authorization code flow with PKCE (RFC 7636), which the console uses.
//!
//! A node stores nothing between the two steps, so they may reach different nodes. The browser tab
//! keeps the state and the code verifier. The nonce is a hash of the verifier, so a stolen code is
//! useless without the verifier even if the issuer ignores PKCE.
//!
//! The client secret is sent with `client_secret_basic`. The node uses `client_secret_post` if the
//! issuer lists only that method, or lists both and responds with `invalid_client`.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::StatusCode;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Semaphore;

use quorate_macros::boxed;

use crate::identity_providers::error::FederationError;
use quorate_base::env::{Entropy, log};
use quorate_network::client::encode_component;

use super::discovery::{ClientAuthentication, FlowEndpoints, Origin};
use super::issuer::{Issuer, TokenRequest};
use super::token::{Claims, TokenError, UnverifiedToken};

/// Maximum number of concurrent requests to the token endpoint. Anyone can cause such a request.
const EXCHANGES_MAX: usize = 16;
/// Maximum number of characters of the issuer's error code that are passed on.
const ERROR_CHARS_MAX: usize = 64;
/// The error code of a token endpoint for a client that failed to authenticate.
const INVALID_CLIENT: &str = "invalid_client";

/// The console's registration at an issuer.
pub struct ClientSettings {
    /// The client ID.
    pub id: String,
    /// The client secret, or `None` for a public client.
    pub secret: Option<String>,
    /// The scopes to request in addition to `openid`.
    pub scopes: Vec<String>,
}

/// The start of a sign-in. The browser keeps `state` and `verifier`, and navigates to `url`.
#[derive(Serialize)]
pub struct Authorization {
    pub(super) url: String,
    pub(super) state: String,
    pub(super) verifier: String,
}

/// The values with which a browser completes a sign-in.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Callback {
    pub(super) code: String,
    pub(super) verifier: String,
    pub(super) redirect_uri: String,
}

/// An OAuth client of one issuer.
pub struct CodeFlow {
    pub(in crate::identity_providers) issuer: Arc<Issuer>,
    pub(in crate::identity_providers) client: ClientSettings,
    exchanges: Semaphore,
}

/// The response of a token endpoint.
struct Tokens {
    id: String,
    access: Option<String>,
}

fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

pub(super) fn nonce_of(verifier: &str) -> String {
    hash(&format!("nonce {verifier}"))
}

fn encode_form(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().map(|(name, value)| format!("{name}={}", encode_component(value)));
    fields.collect::<Vec<_>>().join("&")
}

impl CodeFlow {
    /// Creates a client.
    pub fn new(issuer: Arc<Issuer>, client: ClientSettings) -> Self {
        Self { issuer, client, exchanges: Semaphore::new(EXCHANGES_MAX) }
    }

    /// Starts a sign-in. The issuer checks that `redirect_uri` is registered for the client.
    #[boxed]
    pub async fn begin(
        &self,
        redirect_uri: &str,
        entropy: &dyn Entropy,
    ) -> Result<Authorization, FederationError> {
        if Origin::of(redirect_uri).is_none() {
            let reason = "redirect_uri must be an absolute HTTP or HTTPS URL";
            return Err(FederationError::Invalid(reason.to_owned()));
        }
        let endpoint = self.issuer.flow().await?.authorization;
        let random = || hex::encode([entropy.next_id(), entropy.next_id()].concat());
        let (state, verifier) = (random(), random());
        let others = self.client.scopes.iter().filter(|scope| *scope != "openid");
        let scope = others.fold("openid".to_owned(), |all, scope| format!("{all} {scope}"));
        let query = encode_form(&[
            ("response_type", "code"),
            ("client_id", &self.client.id),
            ("redirect_uri", redirect_uri),
            ("scope", &scope),
            ("state", &state),
            ("nonce", &nonce_of(&verifier)),
            ("code_challenge", &hash(&verifier)),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        Ok(Authorization { url: format!("{endpoint}{separator}{query}"), state, verifier })
    }

    /// Builds a request that identifies the client exactly once. Okta rejects a request that has a
    /// client ID in both the header and the form.
    fn token_request(&self, callback: &Callback, method: ClientAuthentication) -> TokenRequest {
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", callback.code.as_str()),
            ("redirect_uri", callback.redirect_uri.as_str()),
            ("code_verifier", callback.verifier.as_str()),
        ];
        let (id, mut authorization) = (self.client.id.as_str(), None);
        match (self.client.secret.as_deref(), method) {
            (None, _) => fields.push(("client_id", id)),
            (Some(secret), ClientAuthentication::Post) => {
                fields.extend([("client_id", id), ("client_secret", secret)]);
            }
            (Some(secret), ClientAuthentication::Basic) => {
                let pair = format!("{}:{}", encode_component(id), encode_component(secret));
                authorization = Some(format!("Basic {}", STANDARD.encode(pair)));
            }
        }
        TokenRequest { form: encode_form(&fields), authorization }
    }

    /// Exchanges the code for tokens. An issuer can restrict a client to one method of authentication,
    /// and discovery does not reveal which, so a rejected client tries the next method.
    async fn exchange(
        &self,
        endpoints: &FlowEndpoints,
        callback: &Callback,
    ) -> Result<Tokens, FederationError> {
        for method in endpoints.authentication {
            match self.request_tokens(&endpoints.token, self.token_request(callback, *method)).await
            {
                Err(FederationError::CodeRejected(error)) if error == INVALID_CLIENT => {}
                result => return result,
            }
        }
        Err(FederationError::CodeRejected(INVALID_CLIENT.to_owned()))
    }

    async fn request_tokens(
        &self,
        endpoint: &str,
        request: TokenRequest,
    ) -> Result<Tokens, FederationError> {
        let response = self.issuer.fetcher.post(endpoint, request).await;
        let (status, body) = response.map_err(|error| {
            log::warn!(endpoint, %error, "could not reach a token endpoint");
            FederationError::IssuerUnreachable
        })?;
        let document: Value = serde_json::from_slice(&body).unwrap_or_default();
        match (status, document["id_token"].as_str(), document["error"].as_str()) {
            (StatusCode::OK, Some(token), _) => Ok(Tokens {
                id: token.to_owned(),
                access: document["access_token"].as_str().map(str::to_owned),
            }),
            (_, _, Some(error)) if !status.is_server_error() => {
                let printable = error.chars().filter(char::is_ascii_graphic);
                Err(FederationError::CodeRejected(printable.take(ERROR_CHARS_MAX).collect()))
            }
            _ => {
                log::warn!(endpoint, %status, "a token endpoint returned no ID token");
                Err(FederationError::IssuerUnreachable)
            }
        }
    }

    /// Completes a sign-in, and returns the user's claims from the ID token and from UserInfo.
    #[boxed]
    pub(in crate::identity_providers) async fn finish(
        &self,
        callback: &Callback,
    ) -> Result<Claims, FederationError> {
        let _permit = self.exchanges.try_acquire().map_err(|_| FederationError::Busy)?;
        let endpoints = self.issuer.flow().await?;
        let tokens = self.exchange(&endpoints, callback).await?;
        let mut claims = self.issuer.verify(&UnverifiedToken::parse(&tokens.id)?).await?;
        let is_for_client = claims.values("aud").contains(&self.client.id)
            && claims.values("azp").iter().all(|party| *party == self.client.id);
        if !is_for_client {
            return Err(TokenError::Audience.into());
        }
        if claims.values("nonce") != [nonce_of(&callback.verifier)] {
            return Err(TokenError::Claim("nonce").into());
        }
        if let Some((endpoint, access_token)) = endpoints.user_info.zip(tokens.access) {
            match self.issuer.user_info(&endpoint, &access_token).await {
                Ok(info) => claims.add_user_info(info)?,
                Err(error) => {
                    log::warn!(endpoint, %error, "could not read claims from a UserInfo endpoint");
                    claims.is_incomplete = true;
                }
            }
        }
        Ok(claims)
    }
}
