//! Authentication for the key-value API. A client sends either an AWS Signature Version 4, as for
//! S3, or its credential as a bearer token. Bearer tokens are accepted only over TLS or loopback.

use std::sync::Arc;

use http::header;
use ring::digest::{Digest, SHA256, digest};

use quorate_access::audit;
use quorate_network::http::Caller;
use quorate_network::signature::{
    AuthCode, Authenticated, Authenticator, KeyLookup, Payload, RequestParts, SigningCredential,
    session_token,
};
use quorate_registry::{Principal, Registry};

use super::error::{Kind, KvError};

/// Returns the caller's credential and the payload hash that the signature covers, if any.
///
/// # Errors
/// Returns a 401 error if the request has no credentials, and a 403 error if they are invalid.
pub(super) fn authenticate(
    (registry, authenticator): (&Registry, &Authenticator),
    parts: &RequestParts,
    now: i64,
    caller: Option<Caller>,
) -> Result<Authenticated<Principal>, KvError> {
    let find = registry.principals();
    let signed = parts.query.has("X-Amz-Signature") || parts.query.has("X-Amz-Credential");
    let value = parts.headers.get(header::AUTHORIZATION);
    let Some(value) = value else {
        if signed {
            return Ok(authenticator.authenticate(parts, now, find)?);
        }
        let message = "authentication is required: send 'Authorization: Bearer \
             ACCESS_KEY_ID:SECRET_ACCESS_KEY' or sign the request with AWS Signature Version 4";
        return Err(KvError::new(Kind::Unauthenticated, message));
    };
    match parse_bearer(value.as_bytes()) {
        None => Ok(authenticator.authenticate(parts, now, find)?),
        Some(token) => {
            let credential = verify_bearer(token, session_token(parts)?, caller, find)?;
            Ok(Authenticated { credential, payload: Payload::Unsigned })
        }
    }
}

fn parse_bearer(value: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = value.split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}

fn verify_bearer<L: KeyLookup>(
    token: &[u8],
    session: Option<&str>,
    caller: Option<Caller>,
    keys: L,
) -> Result<Arc<L::Credential>, KvError> {
    if !caller.is_some_and(|caller| caller.is_private()) {
        let message = "bearer tokens are accepted only over TLS or loopback, because they could be \
             intercepted; use HTTPS, list a proxy in s3.trusted_proxies, or sign the request";
        return Err(KvError::new(Kind::AccessDenied, message));
    }
    let invalid = || KvError::new(Kind::AccessDenied, "invalid access key ID or secret access key");
    let token = std::str::from_utf8(token).map_err(|_| invalid())?;
    let (id, secret) = token.split_once(':').ok_or_else(|| {
        let message = "invalid bearer token: expected ACCESS_KEY_ID:SECRET_ACCESS_KEY";
        KvError::new(Kind::AccessDenied, message)
    })?;
    let credential = keys.find(id, session).map_err(|error| match error.code {
        AuthCode::InvalidAccessKeyId => invalid(),
        _ => error.into(),
    })?;
    let same = constant_time_eq(&hash(credential.secret_access_key()), &hash(secret));
    same.then_some(credential).ok_or_else(invalid).inspect_err(|_| audit::claimed_key(id))
}

/// Hashes a secret, so that the duration of a comparison reveals nothing about the secret.
fn hash(text: &str) -> Digest {
    digest(&SHA256, text.as_bytes())
}

fn constant_time_eq(one: &Digest, other: &Digest) -> bool {
    let pairs = one.as_ref().iter().zip(other.as_ref());
    pairs.fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::{parse_bearer, verify_bearer};
    use quorate_base::env::UnixMillis;
    use quorate_network::http::Caller;
    use quorate_registry::{Credential, OwnerId};
    use std::sync::Arc;

    fn find(id: &str) -> Option<Arc<Credential>> {
        let credential = Credential {
            access_key_id: "QK1".into(),
            secret_access_key: "secret".into(),
            owner: OwnerId("o".into()),
            name: "n".into(),
            created: UnixMillis(0),
        };
        (id == "QK1").then(|| Arc::new(credential))
    }

    fn from(address: &str) -> Option<Caller> {
        Some(Caller { address: address.parse().ok(), encrypted: false, is_relayed: false })
    }

    fn is_accepted(token: &str, caller: Option<Caller>) -> bool {
        verify_bearer(token.as_bytes(), None, caller, find).is_ok()
    }

    #[test]
    fn bearer_token_is_accepted_only_over_tls_or_loopback() {
        let encrypted =
            Caller { address: "192.0.2.1:5".parse().ok(), encrypted: true, is_relayed: false };

        assert!(is_accepted("QK1:secret", from("127.0.0.1:5")));
        assert!(is_accepted("QK1:secret", from("[::1]:5")));
        assert!(is_accepted("QK1:secret", from("[::ffff:127.0.0.1]:5")));
        assert!(is_accepted("QK1:secret", Some(encrypted)));
        assert!(!is_accepted("QK1:secret", from("192.0.2.1:5")));
        assert!(!is_accepted(
            "QK1:secret",
            Some(Caller { address: None, encrypted: false, is_relayed: false })
        ));
        assert!(!is_accepted("QK1:secret", None));
    }

    #[test]
    fn wrong_key_id_or_secret_is_rejected() {
        for wrong in ["QK1:other", "QK2:secret", "QK1", "", ":", "QK1:secret "] {
            assert!(!is_accepted(wrong, from("127.0.0.1:5")), "{wrong}");
        }
    }

    #[test]
    fn bearer_scheme_is_case_insensitive() {
        assert_eq!(parse_bearer(b"Bearer a:b"), Some(&b"a:b"[..]));
        assert_eq!(parse_bearer(b"bearer  a:b"), Some(&b"a:b"[..]));
        assert_eq!(parse_bearer(b"AWS4-HMAC-SHA256 Credential=x"), None);
        assert_eq!(parse_bearer(b"Bear"), None);
    }
}
