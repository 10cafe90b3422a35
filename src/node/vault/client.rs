//! The HTTP client for HashiCorp Vault and OpenBao. It calls the transit engine to encrypt and
//! decrypt, classifies failures, and runs a worker that renews the token and detects recovery.

use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt as _;
use http::{Method, StatusCode, Uri};
use prometheus::{IntCounterVec, IntGauge};
use serde_json::{Value, json};

use quorate_macros::boxed;

use crate::config::{Secret, Vault};
use crate::start::Node;
use quorate_base::env::{Clock, NextStep, PerNode, Step, Worker, log, metrics};
use quorate_catalog::{KeyManagementService, KmsError};
use quorate_network::client::{
    BufferedOutbound, ClientRequest, Endpoint, HttpResponse, TransportError, Trust,
    encode_component,
};
use quorate_registry::KeyName;

use super::health::{Operation, VaultHealth, outcome_label};
use super::token::{Lease, VaultToken};

/// Timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time between two checks of the token.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two checks while there is a fault.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

const LOOKUP_SELF: &str = "auth/token/lookup-self";
const RENEW_SELF: &str = "auth/token/renew-self";

static REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_vault_requests_total",
        "Number of Vault operations. The operation label is encrypt, decrypt or token; outcome \
         is ok or the kind of failure.",
        &["operation", "outcome"],
    )
});

static TOKEN_TTL: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_vault_token_ttl_seconds",
        "Remaining lifetime of the Vault token at its last check, in seconds; 0 if it never expires.",
    )
});

/// The transit engine of a Vault server. It needs no running node.
pub struct VaultServer {
    client: BufferedOutbound,
    endpoint: Endpoint,
    mount: String,
    configured_token: Secret,
}

/// This node's connection to Vault.
pub(crate) struct VaultClient {
    server: VaultServer,
    token: VaultToken,
    health: VaultHealth,
}

/// Converts a response with a status other than 200 into an error.
fn classify(path: &str, status: StatusCode, body: &[u8]) -> KmsError {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    let Some(errors) = document["errors"].as_array() else {
        // A proxy or another server responded, so the status says nothing about the token or the
        // key.
        return KmsError::Unavailable(format!("the response ({status}) did not come from Vault"));
    };
    let words = errors.iter().filter_map(Value::as_str).flat_map(str::split_whitespace);
    let message = words.collect::<Vec<_>>().join(" ");
    match status {
        StatusCode::SERVICE_UNAVAILABLE if message.contains("sealed") => KmsError::Sealed,
        StatusCode::FORBIDDEN if message.contains("invalid token") => KmsError::TokenRejected,
        StatusCode::FORBIDDEN => KmsError::PermissionDenied { path: path.to_owned() },
        StatusCode::NOT_FOUND if message.is_empty() => KmsError::NoSuchKey,
        StatusCode::BAD_REQUEST if message.contains("key not found") => KmsError::NoSuchKey,
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
            KmsError::KeyUnusable(message)
        }
        status => KmsError::Unavailable(format!("{status} {message}")),
    }
}

/// Returns a string field of a transit response.
fn data_field<'a>(response: &'a Value, name: &str) -> Result<&'a str, KmsError> {
    let field = response["data"][name].as_str().filter(|field| !field.is_empty());
    field.ok_or_else(|| KmsError::Unavailable(format!("the response has no {name}")))
}

fn plaintext_of(response: &Value) -> Result<Vec<u8>, KmsError> {
    let plaintext = STANDARD.decode(data_field(response, "plaintext")?);
    plaintext.map_err(|_| KmsError::Unavailable("the plaintext is not base64".to_owned()))
}

impl VaultServer {
    /// Returns the configured server, or `None` if `vault.url` is not set.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid.
    pub fn of(vault: &Vault, clock: Arc<dyn Clock>) -> anyhow::Result<Option<Self>> {
        let Some(url) = &vault.url else { return Ok(None) };
        let uri: Uri =
            url.parse().with_context(|| format!("vault.url '{url}' is not a valid URL"))?;
        let Some(endpoint) = Endpoint::of(&uri) else {
            bail!(
                "vault.url '{url}' is not a valid URL: expected a value such as \
                 https://vault.example.org:8200"
            );
        };
        let Some(token) = &vault.token else {
            bail!(
                "vault.url is set without a token: set vault.token_file to a file with a token \
                 that is allowed to encrypt and decrypt"
            );
        };
        let trust = match (&vault.ca_file, endpoint.is_encrypted()) {
            (Some(file), _) => Trust::File(file.clone()),
            (None, true) => Trust::System,
            (None, false) => Trust::Nobody,
        };
        Ok(Some(Self {
            client: BufferedOutbound::new(&trust, clock, TIMEOUT)?,
            endpoint,
            mount: vault.mount.trim_matches('/').to_owned(),
            configured_token: token.clone(),
        }))
    }

    /// Sends one request: a POST if there is a body, otherwise a GET.
    #[boxed]
    async fn send(&self, token: &str, path: &str, body: Option<&Value>) -> Result<Value, KmsError> {
        let request = ClientRequest {
            method: if body.is_some() { Method::POST } else { Method::GET },
            target: format!("/v1/{path}"),
            headers: vec![("x-vault-token", token.to_owned())],
            body: bytes::Bytes::from(body.map(Value::to_string).unwrap_or_default()).into(),
        };
        match self.client.send(&self.endpoint, request).await {
            Ok(HttpResponse { status: StatusCode::OK, body, .. }) => serde_json::from_slice(&body)
                .map_err(|_| KmsError::Unavailable("the response is not JSON".to_owned())),
            Ok(response) => Err(classify(path, response.status, &response.body)),
            Err(TransportError::Odd(_)) if token.chars().any(char::is_control) => {
                Err(KmsError::TokenRejected)
            }
            Err(error) => Err(KmsError::Unavailable(error.to_string())),
        }
    }

    fn transit_path(&self, action: &str, name: &KeyName) -> String {
        format!("{}/{action}/{}", self.mount, encode_component(name.as_str()))
    }

    /// Decrypts an intermediate key with the configured token.
    ///
    /// # Errors
    /// Returns an error if Vault is unreachable or rejects the request.
    pub async fn decrypt(&self, name: &KeyName, ciphertext: &str) -> Result<Vec<u8>, KmsError> {
        let (path, body) =
            (self.transit_path("decrypt", name), json!({ "ciphertext": ciphertext }));
        plaintext_of(&self.send(self.configured_token.reveal().trim(), &path, Some(&body)).await?)
    }
}

impl VaultClient {
    /// Creates the configured client, or returns `None` if `vault.url` is not set.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid.
    pub(crate) fn of(vault: &Vault, node: &Node) -> anyhow::Result<Option<Arc<Self>>> {
        let (clock, tasks) = (&node.environment().clock, Arc::clone(&node.environment().tasks));
        let Some(server) = VaultServer::of(vault, Arc::clone(clock))? else { return Ok(None) };
        Ok(Some(Arc::new(Self {
            token: VaultToken::new(
                server.configured_token.clone(),
                vault.token_file.clone(),
                tasks,
            ),
            server,
            health: VaultHealth::new(Arc::clone(node.membership.gossip()), Arc::clone(clock)),
        })))
    }

    /// Sends a request. If Vault rejects it and the token file has changed, sends it again with the
    /// new token.
    async fn request(&self, path: &str, body: Option<&Value>) -> Result<Value, KmsError> {
        let mut token = self.token.current();
        let mut result = self.server.send(token.reveal(), path, body).await;
        if let Err(KmsError::TokenRejected | KmsError::PermissionDenied { .. }) = result {
            let reloaded = self.token.reload().await;
            if reloaded != token {
                token = reloaded;
                result = self.server.send(token.reveal(), path, body).await;
            }
        }
        if path == LOOKUP_SELF && result.is_ok() {
            self.token.note_lookup(&token);
        }
        // Some servers return the same response for an expired token as for a missing permission.
        // If the token's self-lookup succeeded earlier and is now denied, the token has expired.
        let is_denied =
            |result: &Result<_, _>| matches!(result, Err(KmsError::PermissionDenied { .. }));
        if is_denied(&result)
            && self.token.was_looked_up(&token)
            && (path == LOOKUP_SELF
                || is_denied(&self.server.send(token.reveal(), LOOKUP_SELF, None).await))
        {
            return Err(KmsError::TokenRejected);
        }
        result
    }

    async fn try_encrypt(&self, name: &KeyName, plaintext: &[u8]) -> Result<String, KmsError> {
        // Check first that the key exists. If the token has the `create` capability, an encrypt
        // call creates a missing key, so a client could otherwise create keys with arbitrary names.
        self.request(&self.server.transit_path("keys", name), None).await?;
        let body = json!({ "plaintext": STANDARD.encode(plaintext) });
        let response =
            self.request(&self.server.transit_path("encrypt", name), Some(&body)).await?;
        data_field(&response, "ciphertext").map(str::to_owned)
    }

    async fn try_decrypt(&self, name: &KeyName, ciphertext: &str) -> Result<Vec<u8>, KmsError> {
        let body = json!({ "ciphertext": ciphertext });
        let response =
            self.request(&self.server.transit_path("decrypt", name), Some(&body)).await?;
        plaintext_of(&response)
    }

    /// Looks up the token, and renews it if renewal is due.
    async fn keep_token_alive(&self) -> Result<Lease, KmsError> {
        self.token.reload().await;
        let mut lease = Lease::of_lookup(&self.request(LOOKUP_SELF, None).await?);
        if lease.is_renewal_due() {
            // Without an explicit increment, Vault reuses the increment of the last renewal, which
            // may have been shorter.
            let body = json!({ "increment": lease.full.as_secs() });
            match self.request(RENEW_SELF, Some(&body)).await {
                Ok(response) => lease = lease.after_renewal(&response),
                // The token has reached its maximum lifetime, and stays valid until it expires.
                Err(KmsError::KeyUnusable(reason)) => {
                    log::warn!(reason, "Vault did not renew the token");
                }
                Err(error) => return Err(error),
            }
        }
        TOKEN_TTL.set(i64::try_from(lease.remaining.as_secs()).unwrap_or(i64::MAX));
        Ok(lease)
    }

    fn record<T>(&self, operation: Operation, result: &Result<T, KmsError>) {
        let error = result.as_ref().err();
        REQUESTS.with_label_values(&[operation.label(), error.map_or("ok", outcome_label)]).inc();
        self.health.record(operation, error);
    }

    /// Runs one step of the worker: maintains the token, and retries one failed operation to detect
    /// recovery.
    async fn check(&self) -> NextStep {
        let lease = self.keep_token_alive().await;
        self.record(Operation::Token, &lease);
        if let Some(operation) = self.health.next_to_retry() {
            let result = match &operation {
                Operation::Encrypt(name) => self.try_encrypt(name, &[0]).await.map(drop),
                Operation::Decrypt(name, ciphertext) => {
                    self.try_decrypt(name, ciphertext).await.map(drop)
                }
                Operation::Token => Ok(()),
            };
            // Clear the fault only if the retry succeeded, or if the key of a failed write no
            // longer exists.
            if result.is_ok() || result == Err(KmsError::NoSuchKey) && !operation.is_read() {
                self.health.record(operation, None);
            }
        }
        let interval = if self.health.has_fault() { RETRY_INTERVAL } else { CHECK_INTERVAL };
        let pause = lease.as_ref().map_or(interval, |lease| lease.next_check(interval));
        NextStep::called(&self.health.fault_began).within(pause).with_error_of(&lease)
    }

    /// Returns the worker that reloads and renews the token and keeps the health finding current.
    pub(crate) fn watcher(self: &Arc<Self>) -> Worker {
        let step: Step<Weak<Self>> =
            |client| async move { Some(client.upgrade()?.check().await) }.boxed();
        Worker::new("vault", NextStep::now(), Arc::downgrade(self), step)
    }
}

#[boxed]
impl KeyManagementService for VaultClient {
    async fn encrypt(&self, name: &KeyName, plaintext: &[u8]) -> Result<String, KmsError> {
        let result = self.try_encrypt(name, plaintext).await;
        self.record(Operation::Encrypt(name.clone()), &result);
        result
    }

    async fn decrypt(&self, name: &KeyName, ciphertext: &str) -> Result<Vec<u8>, KmsError> {
        let result = self.try_decrypt(name, ciphertext).await;
        self.record(Operation::Decrypt(name.clone(), ciphertext.to_owned()), &result);
        result
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::{KmsError, classify};

    #[test]
    fn proxy_response_is_treated_as_an_outage() {
        for status in [StatusCode::NOT_FOUND, StatusCode::FORBIDDEN, StatusCode::BAD_GATEWAY] {
            assert!(classify("transit/keys/k", status, b"<html>").is_outage(), "{status}");
        }
    }

    #[test]
    fn a_wrong_mount_is_not_reported_as_a_missing_key() {
        let body =
            br#"{"errors":["no handler for route \"other/keys/k\". route entry not found."]}"#;

        let error = classify("other/keys/k", StatusCode::NOT_FOUND, body);

        assert!(matches!(error, KmsError::KeyUnusable(message) if message.contains("no handler")));
    }
}
