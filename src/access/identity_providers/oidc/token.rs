//! JSON Web Tokens (RFC 7519): parsing, and validation of the signature and the standard claims.
//!
//! A token's claims are available only after its signature has been verified. The header fields
//! that carry keys or addresses (`jwk`, `jku`, `x5c` and `x5u`) are never read.

use std::collections::VecDeque;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use quorate_base::env::UnixMillis;

use super::keys::{ALGORITHMS, KeySet};

/// Maximum length of a token in bytes, as in AWS STS.
const TOKEN_BYTES_MAX: usize = 20_000;
/// Maximum length of the `sub` claim in bytes, as in OpenID Connect Core.
const SUBJECT_BYTES_MAX: usize = 255;
/// Maximum length of the dotted name of a claim whose members are condition keys, in bytes.
const PATH_BYTES_MAX: usize = 256;
/// Tolerated difference between the issuer's clock and the cluster's clock, in seconds.
const CLOCK_SKEW_SECONDS: f64 = 60.0;

/// The reason why a token is not accepted. No message contains text from the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    #[error("the token is not a signed JSON Web Token")]
    Malformed,
    #[error("the token's signature algorithm is not supported; use one of {}", ALGORITHMS.join(", "))]
    Algorithm,
    #[error("the token's header has a 'crit' field, and no extension is supported")]
    CriticalExtension,
    #[error("the token is a logout token; send an ID token or an access token")]
    LogoutToken,
    #[error("the token's '{0}' claim is missing or invalid")]
    Claim(&'static str),
    #[error("the token's policy claim must be a string or a list of strings")]
    PolicyClaim,
    #[error("the token's issuer is not listed in oidc.issuers of the node configuration")]
    UnknownIssuer,
    #[error("no signing key of the issuer matches the token's signature")]
    Signature,
    #[error("the token has expired; request a new token from the issuer")]
    Expired,
    #[error("the token is not valid yet; check the clocks of the issuer and the nodes")]
    NotYetValid,
    #[error("neither the token's 'aud' claim nor its 'azp' claim is a registered client ID")]
    Audience,
    #[error("the issuer's UserInfo response and its ID token have different 'sub' claims")]
    OtherSubject,
}

/// A token whose signature has not been verified.
pub(super) struct UnverifiedToken<'a> {
    /// The encoded header and claims, which the signature covers.
    message: &'a str,
    signature: Vec<u8>,
    algorithm: &'static str,
    key_id: Option<String>,
    issuer: String,
    claims: Map<String, Value>,
}

/// The claims of a token that its issuer signed and that is currently valid.
#[derive(Clone, Debug)]
pub(crate) struct Claims {
    /// The `iss` claim, which equals the URL of a configured issuer.
    pub(crate) issuer: String,
    /// The `sub` claim.
    pub(crate) subject: String,
    /// Whether the issuer may have further claims, because its UserInfo endpoint failed.
    pub(crate) is_incomplete: bool,
    all: Map<String, Value>,
}

fn decode_object(part: &str) -> Result<Map<String, Value>, TokenError> {
    let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)?;
    serde_json::from_slice(&bytes).map_err(|_| TokenError::Malformed)
}

impl<'a> UnverifiedToken<'a> {
    /// Parses the compact serialization. Surrounding white space is ignored, because SDKs send the
    /// contents of a token file with its final line break.
    pub(super) fn parse(text: &'a str) -> Result<Self, TokenError> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong);
        }
        let (message, signature) = text.trim().rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = (decode_object(header)?, decode_object(claims)?);
        let field = |name: &str| header.get(name).and_then(Value::as_str);
        let algorithm = ALGORITHMS.into_iter().find(|known| field("alg") == Some(*known));
        let algorithm = algorithm.ok_or(TokenError::Algorithm)?;
        if header.contains_key("crit") {
            return Err(TokenError::CriticalExtension);
        }
        if field("typ").is_some_and(|kind| kind.eq_ignore_ascii_case("logout+jwt")) {
            return Err(TokenError::LogoutToken);
        }
        let issuer = claims.get("iss").and_then(Value::as_str).map(str::to_owned);
        Ok(Self {
            message,
            signature: URL_SAFE_NO_PAD.decode(signature).map_err(|_| TokenError::Malformed)?,
            algorithm,
            key_id: field("kid").map(str::to_owned),
            issuer: issuer.ok_or(TokenError::Claim("iss"))?,
            claims,
        })
    }

    /// Returns the issuer that the token names, which selects the keys for the verification.
    pub(super) fn issuer(&self) -> &str {
        &self.issuer
    }

    pub(super) fn key_id(&self) -> Option<&str> {
        self.key_id.as_deref()
    }

    /// Verifies only the signature, and returns the claims.
    pub(super) fn signed_claims(&self, keys: &KeySet) -> Result<Map<String, Value>, TokenError> {
        match keys.verifies(self.key_id(), self.algorithm, self.message.as_bytes(), &self.signature)
        {
            true => Ok(self.claims.clone()),
            false => Err(TokenError::Signature),
        }
    }

    /// Verifies the signature and the validity period.
    pub(super) fn verify(&self, keys: &KeySet, now: UnixMillis) -> Result<Claims, TokenError> {
        let all = self.signed_claims(keys)?;
        let now = now.0 as f64 / 1_000.0;
        let time = |name: &'static str| {
            let claim = self.claims.get(name);
            claim.map(|it| it.as_f64().ok_or(TokenError::Claim(name))).transpose()
        };
        if time("exp")?.ok_or(TokenError::Claim("exp"))? + CLOCK_SKEW_SECONDS <= now {
            return Err(TokenError::Expired);
        }
        if time("nbf")?.is_some_and(|start| start - CLOCK_SKEW_SECONDS > now) {
            return Err(TokenError::NotYetValid);
        }
        let subject = self.claims.get("sub").and_then(Value::as_str).filter(|subject| {
            (1..=SUBJECT_BYTES_MAX).contains(&subject.len()) && !subject.contains(char::is_control)
        });
        Ok(Claims {
            issuer: self.issuer.clone(),
            subject: subject.ok_or(TokenError::Claim("sub"))?.to_owned(),
            is_incomplete: false,
            all,
        })
    }
}

/// Returns a string, number or Boolean as text, and a list of such values as several texts.
pub(in crate::identity_providers) fn texts(value: &Value) -> Vec<String> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    match value {
        Value::Array(items) => items.iter().filter_map(scalar).collect(),
        other => scalar(other).into_iter().collect(),
    }
}

/// Returns whether [`texts`] omits a part of the value.
pub(in crate::identity_providers) fn is_structured(value: &Value) -> bool {
    let mut items = value.as_array().into_iter().flatten();
    value.is_object() || items.any(|item| item.is_object() || item.is_array())
}

impl Claims {
    /// Returns the outermost claims by name.
    pub(crate) const fn outermost(&self) -> &Map<String, Value> {
        &self.all
    }

    /// Returns a claim. If no claim has this exact name, dots in the name select nested members, as
    /// in `realm_access.roles`.
    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        self.all.get(name).or_else(|| {
            let (first, rest) = name.split_once('.')?;
            rest.split('.').try_fold(self.all.get(first)?, |value, member| value.get(member))
        })
    }

    /// Returns the values of a claim, or an empty list if the token lacks the claim.
    pub(crate) fn values(&self, name: &str) -> Vec<String> {
        self.get(name).map(texts).unwrap_or_default()
    }

    /// Returns the name and the value of every claim, outermost first. The members of an object have
    /// dotted names.
    pub(crate) fn flattened(&self) -> Vec<(String, &Value)> {
        let mut pending: VecDeque<_> =
            self.all.iter().map(|(name, it)| (name.clone(), it)).collect();
        let mut found = Vec::new();
        while let Some((path, value)) = pending.pop_front() {
            match value.as_object().filter(|_| path.len() <= PATH_BYTES_MAX) {
                Some(members) => {
                    pending.extend(members.iter().map(|(name, it)| (format!("{path}.{name}"), it)));
                }
                None => found.push((path, value)),
            }
        }
        found
    }

    /// Adds the claims of a UserInfo response that the ID token lacks. The response must be about
    /// the same subject (OpenID Connect Core, section 5.3.2).
    pub(super) fn add_user_info(&mut self, info: Map<String, Value>) -> Result<(), TokenError> {
        if info.get("sub").map(texts).unwrap_or_default() != [self.subject.as_str()] {
            return Err(TokenError::OtherSubject);
        }
        for (name, value) in info {
            self.all.entry(name).or_insert(value);
        }
        Ok(())
    }

    /// Returns the first of the token's audiences that is a registered client ID. The authorized
    /// party (`azp`) counts as the last audience, because Keycloak's access tokens name their client
    /// only there.
    pub(crate) fn audience(&self, client_ids: &[String]) -> Result<String, TokenError> {
        let mut audiences = self.values("aud").into_iter().chain(self.values("azp"));
        audiences.find(|audience| client_ids.contains(audience)).ok_or(TokenError::Audience)
    }
}
