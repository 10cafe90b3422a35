//! Fuzz targets for JSON Web Tokens, key sets and discovery documents.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;

use super::discovery::{Discovery, IssuerSettings, Origin};
use super::keys::{ALGORITHMS, KeySet};
use super::tests::{URL, discovery, public_key, token};
use super::token::UnverifiedToken;
use quorate_base::env::UnixMillis;
use quorate_fuzz::{Target, outcome_of};

const JSON: [&str; 12] =
    ["{", "}", "[", "]", "\"", ",", ":", "null", "1e999", "-1", "\\u0000", "\"crit\":1,"];

#[test]
fn tokens() {
    let keys = KeySet::parse(json!({ "keys": [public_key(1)] }).to_string().as_bytes()).unwrap();
    let valid = token(1, &json!({}), &json!({ "nbf": 1, "groups": ["a"] }));
    let (message, signature) = valid.rsplit_once('.').unwrap();
    let decoded = message.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).unwrap());
    let decoded = decoded.map(|part| String::from_utf8(part).unwrap()).collect::<Vec<_>>();
    let check = |text: &str| {
        let result =
            UnverifiedToken::parse(text).and_then(|it| it.verify(&keys, UnixMillis(5_000)));
        assert!(result.is_err() || text.trim() == valid, "a modified token was accepted");
        outcome_of(result)
    };
    // An input with two lines is a header and claims, which the target encodes itself.
    Target::text("web tokens", [valid.clone(), decoded.join("\n")], JSON).run(|input| {
        let text = String::from_utf8_lossy(input);
        let Some((header, claims)) = text.split_once('\n') else { return check(&text) };
        let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part));
        check(&format!("{header}.{claims}.{signature}"))
    });
}

#[test]
fn key_sets() {
    let coordinate = URL_SAFE_NO_PAD.encode([7; 32]);
    let keys = [
        public_key(1),
        json!({ "kty": "RSA", "use": "sig", "n": URL_SAFE_NO_PAD.encode([0xc1; 256]), "e": "AQAB" }),
        json!({ "kty": "EC", "crv": "P-256", "key_ops": ["verify"], "x": coordinate, "y": coordinate }),
    ];
    let corpus = keys.map(|key| json!({ "keys": [key] }).to_string());
    Target::text("key sets", corpus, JSON).run(|input| match KeySet::parse(input) {
        Ok(keys) => {
            assert!(!ALGORITHMS.iter().any(|name| keys.verifies(None, name, b"text", &[1; 64])));
            format!("has keys: {}", keys.count() > 0)
        }
        Err(error) => error.to_string(),
    });
}

#[test]
fn discovery_documents() {
    let issuer = IssuerSettings { url: URL.to_owned(), ..IssuerSettings::default() };
    let words = JSON.into_iter().chain(["@", "#", "?", ":443", ":0", "//", "\\\\", "[::1]"]);
    Target::text("discovery documents", [discovery(&json!({})).to_string()], words).run(|input| {
        let document = match Discovery::parse(input, &issuer) {
            Ok(document) => document,
            Err(error) => return error.to_string(),
        };
        let addresses = [document.jwks_address(&issuer), document.flow(&issuer).map(|it| it.token)];
        for address in addresses.iter().flatten() {
            assert!(address.to_ascii_lowercase().starts_with("https://id.test"), "{address}");
            assert_eq!(Origin::of(address), Origin::of(URL));
        }
        addresses.map(outcome_of).join(" ")
    });
}
