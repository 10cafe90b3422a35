//! JSON Web Key Sets (RFC 7517) and signature verification (RFC 7518).
//!
//! Verification calls `ring` directly. The `jsonwebtoken` crate no longer has a `ring` backend, and
//! each of its backends would add a second cryptography library.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// Maximum number of signing keys of one issuer.
const KEYS_MAX: usize = 256;
/// Maximum number of keys that are tried for one token. Several keys match only if the token or the
/// keys have no key ID.
const CANDIDATES_MAX: usize = 8;

/// The signature algorithms that a token may use. `none` and the HMAC algorithms are not among them.
pub(super) const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

/// The error for a document that is not a usable key set.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeySetError {
    #[error("the document is not a JSON Web Key Set")]
    Malformed,
    #[error("the key set has more than {KEYS_MAX} signing keys")]
    TooLarge,
}

enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// An uncompressed point on the curve P-256.
    P256(Vec<u8>),
    /// An uncompressed point on the curve P-384.
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

struct SigningKey {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the issuer names one.
    algorithm: Option<String>,
    public: PublicKey,
}

/// The signing keys of one issuer.
pub(super) struct KeySet(Vec<SigningKey>);

fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

impl PublicKey {
    fn parse(key: &Value) -> Option<Self> {
        // Some issuers pad these values, although the specification forbids padding.
        let bytes =
            |name: &str| URL_SAFE_NO_PAD.decode(key[name].as_str()?.trim_end_matches('=')).ok();
        // `ring` rejects the leading zero that some libraries add to an integer.
        let integer = |name: &str| -> Option<Vec<u8>> {
            Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect())
        };
        let point = || Some([vec![4_u8], bytes("x")?, bytes("y")?].concat());
        match (key["kty"].as_str()?, key["crv"].as_str()) {
            ("RSA", _) => {
                Some(Self::Rsa(RsaPublicKeyComponents { n: integer("n")?, e: integer("e")? }))
            }
            ("EC", Some("P-256")) => point().map(Self::P256),
            ("EC", Some("P-384")) => point().map(Self::P384),
            ("OKP", Some("Ed25519")) => bytes("x").map(Self::Ed25519),
            _ => None,
        }
    }

    fn verifies(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        let check = |scheme: &'static dyn signature::VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(scheme, key).verify(message, signed).is_ok()
        };
        match (self, algorithm) {
            (Self::Rsa(key), _) => rsa_parameters(algorithm)
                .is_some_and(|parameters| key.verify(parameters, message, signed).is_ok()),
            (Self::P256(key), "ES256") => check(&signature::ECDSA_P256_SHA256_FIXED, key),
            (Self::P384(key), "ES384") => check(&signature::ECDSA_P384_SHA384_FIXED, key),
            (Self::Ed25519(key), "EdDSA") => check(&signature::ED25519, key),
            _ => false,
        }
    }
}

impl SigningKey {
    /// Returns `None` for a key of an unsupported type, and for a key that is not meant for
    /// signatures. Keycloak publishes its encryption keys in the same set.
    fn parse(key: &Value) -> Option<Self> {
        let may_verify = |operations: &Vec<Value>| operations.iter().any(|it| it == "verify");
        if key["use"].as_str().is_some_and(|purpose| purpose != "sig")
            || !key["key_ops"].as_array().is_none_or(may_verify)
        {
            return None;
        }
        let text = |name: &str| key[name].as_str().map(str::to_owned);
        Some(Self { id: text("kid"), algorithm: text("alg"), public: PublicKey::parse(key)? })
    }
}

impl KeySet {
    /// Parses a key set, and skips the keys that cannot verify a signature.
    pub(super) fn parse(document: &[u8]) -> Result<Self, KeySetError> {
        let document: Value =
            serde_json::from_slice(document).map_err(|_| KeySetError::Malformed)?;
        let listed = document["keys"].as_array().ok_or(KeySetError::Malformed)?;
        let keys: Vec<SigningKey> = listed.iter().filter_map(SigningKey::parse).collect();
        if keys.len() > KEYS_MAX { Err(KeySetError::TooLarge) } else { Ok(Self(keys)) }
    }

    pub(super) const fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set has a key with this ID.
    pub(super) fn contains(&self, key_id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(key_id))
    }

    /// Returns whether a key of the set produced the signature `signed` of `message`.
    pub(super) fn verifies(
        &self,
        key_id: Option<&str>,
        algorithm: &str,
        message: &[u8],
        signed: &[u8],
    ) -> bool {
        self.0
            .iter()
            .filter(|key| key.id.as_deref().zip(key_id).is_none_or(|(own, named)| own == named))
            .filter(|key| key.algorithm.as_deref().is_none_or(|own| own == algorithm))
            .take(CANDIDATES_MAX)
            .any(|key| key.public.verifies(algorithm, message, signed))
    }
}
