//! Tests of token verification, key caching and the code flow, against an issuer in memory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::StatusCode;
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use quorate_macros::boxed;

use crate::identity_providers::error::FederationError;
use quorate_base::env::{Clock as _, OsClock, OsEntropy};

use super::code_flow::nonce_of;
use super::issuer::{KEYS_AGE_MAX, TRIGGER_INTERVAL};
use super::{
    Callback, Claims, ClientSettings, CodeFlow, FetchError, Fetcher, Issuer, IssuerSettings,
    TokenError, TokenRequest, verify,
};

pub(super) const URL: &str = "https://id.test/realm";
const DISCOVERY: &str = "https://id.test/realm/.well-known/openid-configuration";
const KEYS: &str = "https://id.test/keys";
const TOKENS: &str = "https://id.test/token";

fn key_pair(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

pub(super) fn public_key(number: u8) -> Value {
    let x = URL_SAFE_NO_PAD.encode(key_pair(number).public_key());
    json!({ "kty": "OKP", "crv": "Ed25519", "kid": number.to_string(), "x": x })
}

/// Returns `base` with the members of `changes`. A null value removes its member.
fn merged(mut base: Value, changes: &Value) -> Value {
    let members = base.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    base
}

fn now() -> u64 {
    OsClock::new().wall().0 / 1_000
}

/// Returns a token of the key `number`, with changes to a valid header and valid claims.
pub(super) fn token(number: u8, header: &Value, claims: &Value) -> String {
    let header = merged(json!({ "alg": "EdDSA", "kid": number.to_string() }), header);
    let valid = json!({ "iss": URL, "sub": "ada", "aud": "app", "exp": now() + 3_600 });
    let parts = [header, merged(valid, claims)].map(|it| URL_SAFE_NO_PAD.encode(it.to_string()));
    let message = parts.join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(key_pair(number).sign(message.as_bytes())))
}

pub(super) fn discovery(changes: &Value) -> Value {
    let valid = json!({
        "issuer": URL,
        "jwks_uri": KEYS,
        "token_endpoint": TOKENS,
        "authorization_endpoint": "https://login.test/auth?tenant=1",
    });
    merged(valid, changes)
}

#[derive(Default)]
struct Server {
    documents: Mutex<BTreeMap<String, Value>>,
    requests: Mutex<Vec<String>>,
}

#[boxed]
impl Fetcher for Server {
    async fn get(&self, url: &str) -> Result<(StatusCode, Bytes), FetchError> {
        self.requests.lock().push(url.to_owned());
        let document = self.documents.lock().get(url).map(Value::to_string);
        document.map(|it| (StatusCode::OK, it.into())).ok_or(FetchError("down".to_owned()))
    }

    async fn get_as_user(&self, url: &str, _: &str) -> Result<(StatusCode, Bytes), FetchError> {
        self.get(url).await
    }

    async fn post(&self, url: &str, _: TokenRequest) -> Result<(StatusCode, Bytes), FetchError> {
        self.get(url).await
    }

    async fn read(&self, _: &Path) -> Result<Bytes, FetchError> {
        Err(FetchError("no such file".to_owned()))
    }
}

struct Fixture {
    server: Arc<Server>,
    issuer: Arc<Issuer>,
}

impl Fixture {
    fn new() -> Self {
        let server = Arc::new(Server::default());
        let settings =
            IssuerSettings { url: URL.to_owned(), serves_console: true, ..<_>::default() };
        let issuer = Arc::new(Issuer::new(settings, server.clone(), Arc::new(OsClock::new())));
        let fixture = Self { server, issuer };
        fixture.publish(DISCOVERY, discovery(&json!({})));
        fixture.publish(KEYS, json!({ "keys": [public_key(1)] }));
        fixture
    }

    fn publish(&self, url: &str, document: Value) {
        self.server.documents.lock().insert(url.to_owned(), document);
    }

    async fn verify(&self, token: &str) -> Result<Claims, FederationError> {
        verify(std::slice::from_ref(&self.issuer), token).await.map(|(_, claims)| claims)
    }

    async fn accepts_key(&self, number: u8) -> bool {
        self.verify(&token(number, &json!({}), &json!({}))).await.is_ok()
    }

    fn key_downloads(&self) -> usize {
        self.server.requests.lock().iter().filter(|url| *url == KEYS).count()
    }
}

#[tokio::test]
async fn invalid_tokens_are_rejected() {
    let (fixture, same) = (Fixture::new(), json!({}));
    let with_header = |header: Value| token(1, &header, &same);
    let with_claims = |claims: Value| token(1, &same, &claims);
    let cases = [
        ("a.b".to_owned(), TokenError::Malformed),
        ("a".repeat(20_001), TokenError::TooLong),
        (with_header(json!({ "alg": "none" })), TokenError::Algorithm),
        (with_header(json!({ "alg": "HS256" })), TokenError::Algorithm),
        (with_header(json!({ "alg": "ES256" })), TokenError::Signature),
        (with_header(json!({ "crit": ["b64"] })), TokenError::CriticalExtension),
        (with_header(json!({ "typ": "logout+jwt" })), TokenError::LogoutToken),
        (token(2, &json!({ "kid": "1", "jwk": public_key(2) }), &same), TokenError::Signature),
        (with_claims(json!({ "iss": format!("{URL}/") })), TokenError::UnknownIssuer),
        (with_claims(json!({ "exp": null })), TokenError::Claim("exp")),
        (with_claims(json!({ "exp": "never" })), TokenError::Claim("exp")),
        (with_claims(json!({ "exp": now() - 61 })), TokenError::Expired),
        (with_claims(json!({ "nbf": now() + 3_000 })), TokenError::NotYetValid),
        (with_claims(json!({ "sub": "" })), TokenError::Claim("sub")),
    ];

    assert!(fixture.verify(&format!("{}\n", with_header(json!({ "kid": null })))).await.is_ok());
    for (token, expected) in cases {
        let error = fixture.verify(&token).await.unwrap_err();
        assert!(matches!(&error, FederationError::Token(it) if *it == expected), "{error}");
    }
}

#[tokio::test]
async fn audiences_and_nested_claims_are_read() {
    let claims = json!({ "aud": ["a", "b"], "azp": "c", "realm": { "roles": ["x", 1, {}] } });

    let claims = Fixture::new().verify(&token(1, &json!({}), &claims)).await.unwrap();

    let audience = |id: &str| claims.audience(&[id.to_owned()]).ok();
    assert_eq!(["b", "c", "d"].map(audience), [Some("b".to_owned()), Some("c".to_owned()), None]);
    assert_eq!(claims.values("realm.roles"), ["x", "1"]);
}

#[tokio::test]
async fn keys_for_other_purposes_verify_nothing() {
    for purpose in
        [json!({ "use": "enc" }), json!({ "key_ops": ["wrapKey"] }), json!({ "alg": "A" })]
    {
        let fixture = Fixture::new();
        fixture.publish(KEYS, json!({ "keys": [merged(public_key(1), &purpose), public_key(2)] }));

        assert!(!fixture.accepts_key(1).await && fixture.accepts_key(2).await, "{purpose}");
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_keys_trigger_one_refresh_a_minute() {
    let fixture = Fixture::new();
    fixture.issuer.refresh_if_due(Duration::ZERO).await;
    fixture.publish(KEYS, json!({ "keys": [public_key(2)] }));
    assert!(fixture.accepts_key(1).await && fixture.accepts_key(2).await);
    fixture.publish(KEYS, json!({ "keys": [public_key(3)] }));

    assert!(!fixture.accepts_key(1).await && !fixture.accepts_key(3).await);
    assert_eq!(fixture.key_downloads(), 2);

    tokio::time::advance(TRIGGER_INTERVAL).await;
    assert!(fixture.accepts_key(3).await);
}

#[tokio::test(start_paused = true)]
async fn cached_keys_outlast_an_outage_for_a_limited_time() {
    let fixture = Fixture::new();
    fixture.issuer.refresh_if_due(Duration::ZERO).await;
    fixture.server.documents.lock().clear();
    fixture.issuer.refresh_if_due(Duration::ZERO).await;

    assert!(fixture.issuer.fault().is_some() && fixture.accepts_key(1).await);

    tokio::time::advance(KEYS_AGE_MAX).await;
    let result = fixture.verify(&token(1, &json!({}), &json!({}))).await;
    assert!(matches!(result, Err(FederationError::IssuerUnreachable)));
}

#[tokio::test]
async fn discovery_cannot_direct_a_node_to_another_server() {
    for changes in [
        json!({ "jwks_uri": "https://other.test/keys" }),
        json!({ "jwks_uri": "http://id.test/keys" }),
        json!({ "jwks_uri": "https://id.test:8443/keys" }),
        json!({ "jwks_uri": "https://id.test@other.test/keys" }),
        json!({ "token_endpoint": "https://other.test/token" }),
        json!({ "authorization_endpoint": "javascript://id.test/%0aalert(1)" }),
        json!({ "issuer": "https://other.test" }),
    ] {
        let fixture = Fixture::new();
        fixture.publish(DISCOVERY, discovery(&changes));

        assert!(fixture.issuer.flow().await.is_err(), "{changes}");
        let requests = fixture.server.requests.lock();
        assert!(requests.iter().all(|url| url == DISCOVERY || url == KEYS), "{changes}");
    }
}

#[tokio::test]
async fn code_flow_accepts_only_an_id_token_for_this_sign_in() {
    let fixture = Fixture::new();
    let client = ClientSettings { id: "app".to_owned(), secret: None, scopes: Vec::new() };
    let flow = CodeFlow::new(Arc::clone(&fixture.issuer), client);
    let redirect_uri = "https://console.test/console/".to_owned();
    let start = flow.begin(&redirect_uri, &OsEntropy::new()).await.unwrap();
    let nonce = nonce_of(&start.verifier);
    assert!(start.url.starts_with("https://login.test/auth?tenant=1&response_type=code&"));
    assert!(start.url.contains(&format!("&state={}&nonce={nonce}&", start.state)));
    assert!(!start.url.contains(&start.verifier));
    let callback = Callback { code: "c".to_owned(), verifier: start.verifier, redirect_uri };

    for (claims, is_valid) in [
        (json!({ "nonce": nonce }), true),
        (json!({}), false),
        (json!({ "nonce": nonce_of("another") }), false),
        (json!({ "nonce": nonce, "aud": "other" }), false),
        (json!({ "nonce": nonce, "azp": "other" }), false),
        (json!({ "nonce": nonce, "iss": "https://other.test" }), false),
    ] {
        fixture.publish(TOKENS, json!({ "id_token": token(1, &json!({}), &claims) }));

        assert_eq!(flow.finish(&callback).await.is_ok(), is_valid, "{claims}");
    }
}
