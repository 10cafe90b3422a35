//! Client-side request signing. It builds the canonical request with the same code as the verifier.

use std::time::Duration;

use http::{HeaderValue, Request, header};

use quorate_base::env::UnixMillis;

use super::authenticated::SigningCredential;
use super::canonical::{self, HeaderTransit};
use super::credential_scope::ALGORITHM;
use super::dates;
use super::error::{AuthCode, AuthError};
use super::key_cache::KeyCache;
use super::percent;
use super::request_parts::RequestParts;

/// Placeholder for the payload hash. Hashing the body would cost a client more than the rest of the
/// request.
const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// Headers that are never signed, because proxies add, remove or rewrite them. Google Cloud Storage
/// rewrites `accept-encoding` before it verifies a signature.
const UNSIGNED_HEADERS: [&str; 14] = [
    "accept-encoding",
    "authorization",
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "x-forwarded-for",
    "x-forwarded-proto",
];

/// Returns whether a signature covers a header. Servers disagree about the canonical form of
/// non-ASCII text and of repeated spaces, so such a value is signed only if Amazon S3 requires it.
fn is_signed(name: &str, value: &HeaderValue) -> bool {
    let is_required = name.starts_with("x-amz-") || matches!(name, "content-md5" | "content-type");
    let is_canonical =
        value.to_str().is_ok_and(|text| !text.contains("  ") && !text.contains('\t'));
    is_required || (is_canonical && !UNSIGNED_HEADERS.contains(&name))
}

/// A credential and the region for which it signs requests.
#[derive(Clone)]
pub struct Credentials {
    /// The access key ID, which is not secret.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The region in the credential scope, such as `us-east-1`.
    pub region: String,
}

impl SigningCredential for Credentials {
    fn access_key_id(&self) -> &str {
        &self.access_key_id
    }

    fn secret_access_key(&self) -> &str {
        &self.secret_access_key
    }
}

/// A request signer for one credential. It does not sign request bodies.
pub struct Signer {
    credentials: Credentials,
    session_token: Option<String>,
    keys: KeyCache,
}

impl Signer {
    /// Creates a signer for `credentials`.
    #[must_use]
    pub fn new(credentials: Credentials) -> Self {
        Self { credentials, session_token: None, keys: KeyCache::default() }
    }

    /// Sets the session token of temporary credentials, which every signature then covers.
    #[must_use]
    pub fn with_session_token(self, session_token: Option<String>) -> Self {
        Self { session_token, ..self }
    }

    /// Adds the date and a signature to `request`, which must specify its host. The signature
    /// covers the method, path, query, host and the end-to-end headers.
    ///
    /// # Errors
    /// Returns an error if the path or query cannot be decoded, or if the access key ID is not
    /// valid in a header.
    pub fn sign<B>(&self, request: Request<B>, now: UnixMillis) -> Result<Request<B>, AuthError> {
        self.sign_in(None, request, now)
    }

    /// Works like [`Signer::sign`], for `region` instead of the region of the credentials.
    pub(crate) fn sign_in<B>(
        &self,
        region: Option<&str>,
        request: Request<B>,
        now: UnixMillis,
    ) -> Result<Request<B>, AuthError> {
        let access_key_id = &self.credentials.access_key_id;
        let region = region.unwrap_or(&self.credentials.region);
        let date = dates::basic(dates::seconds(now)).unwrap_or_default();
        let day = date.get(..8).unwrap_or_default();
        let value = |text: &str| {
            HeaderValue::from_str(text).map_err(|_| {
                let message =
                    "the access key ID contains characters that are not allowed in an HTTP header";
                AuthError::with(AuthCode::InvalidAccessKeyId, message)
            })
        };
        let (mut parts, body) = request.into_parts();
        parts.headers.insert("x-amz-content-sha256", HeaderValue::from_static(UNSIGNED));
        parts.headers.insert("x-amz-date", value(&date)?);
        if let Some(token) = &self.session_token {
            let token = HeaderValue::from_str(token).map_err(|_| AuthCode::InvalidToken)?;
            parts.headers.insert("x-amz-security-token", token);
        }
        let request_parts = RequestParts::parse(parts.clone(), |_| None)?;
        let covered =
            request_parts.headers.iter().filter(|(name, value)| is_signed(name.as_str(), value));
        let mut signed: Vec<&str> = covered.map(|(name, _)| name.as_str()).collect();
        signed.push("host");
        signed.sort_unstable();
        signed.dedup();
        let scope = format!("{day}/{region}/s3/aws4_request");
        let hash = canonical::hash(&request_parts, (&signed, HeaderTransit::Unmodified), UNSIGNED);
        let key = self.keys.key(&self.credentials, day, region);
        self.keys.insert(&self.credentials, day, region, &key);
        let authorization = format!(
            "{ALGORITHM} Credential={access_key_id}/{scope},SignedHeaders={},Signature={}",
            signed.join(";"),
            key.sign(&canonical::string_to_sign(&date, &scope, &hash))
        );
        parts.headers.insert(header::AUTHORIZATION, value(&authorization)?);
        Ok(Request::from_parts(parts, body))
    }

    /// Presigns a GET of `target`, an encoded path with an optional query, on `host`. Returns
    /// `target` with a signature that is valid for `lifetime`, or `None` if the arguments do not
    /// form a valid request.
    pub fn presign(
        &self,
        host: &str,
        target: &str,
        now: UnixMillis,
        lifetime: Duration,
    ) -> Option<String> {
        let Credentials { access_key_id, region, .. } = &self.credentials;
        let date = dates::basic(dates::seconds(now))?;
        let day = date.get(..8)?;
        let scope = format!("{day}/{region}/s3/aws4_request");
        let mut credential = String::new();
        percent::encode_component(&mut credential, &format!("{access_key_id}/{scope}"));
        let mut unsigned = format!(
            "{target}{}X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}&X-Amz-Date={date}\
             &X-Amz-Expires={}&X-Amz-SignedHeaders=host",
            if target.contains('?') { '&' } else { '?' },
            lifetime.as_secs()
        );
        if let Some(token) = &self.session_token {
            unsigned.push_str("&X-Amz-Security-Token=");
            percent::encode_component(&mut unsigned, token);
        }
        let request = Request::get(&unsigned).header(header::HOST, host).body(()).ok()?;
        let request_parts = RequestParts::parse(request.into_parts().0, |_| None).ok()?;
        let hash =
            canonical::hash(&request_parts, (&["host"], HeaderTransit::Unmodified), UNSIGNED);
        let key = self.keys.key(&self.credentials, day, region);
        let signature = key.sign(&canonical::string_to_sign(&date, &scope, &hash));
        Some(format!("{unsigned}&X-Amz-Signature={signature}"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::Request;

    use super::{Credentials, Signer};
    use crate::signature::{Authenticator, RequestParts};
    use quorate_base::env::UnixMillis;

    /// 2013-05-24T00:00:00Z, the date of the examples in the AWS specification.
    const NOW: UnixMillis = UnixMillis(1_369_353_600_000);

    fn credentials() -> Credentials {
        Credentials {
            access_key_id: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret_access_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            region: "us-east-1".to_owned(),
        }
    }

    #[test]
    fn the_signature_matches_botocore() {
        let request = Request::get("http://127.0.0.1:9000/bucket/a%20b?list-type=2&prefix=x")
            .header("host", "127.0.0.1:9000")
            .body(())
            .unwrap();

        let signed = Signer::new(credentials()).sign(request, NOW).unwrap();

        assert_eq!(signed.headers()["x-amz-date"], "20130524T000000Z");
        assert_eq!(
            signed.headers()["authorization"],
            "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,\
             SignedHeaders=host;x-amz-content-sha256;x-amz-date,\
             Signature=e0f44bd50080f70581e1805cb5c404460e28eb9b0d4c79ea4c694da9126edbdf"
        );
    }

    #[test]
    fn signatures_cover_the_session_token() {
        let signer = Signer::new(credentials()).with_session_token(Some("a+b=".to_owned()));
        let request = Request::get("/bucket").header("host", "node").body(()).unwrap();

        let signed = signer.sign(request, NOW).unwrap();
        let url = signer.presign("node", "/bucket/key", NOW, std::time::Duration::from_secs(60));

        assert_eq!(signed.headers()["x-amz-security-token"], "a+b=");
        let authorization = signed.headers()["authorization"].to_str().unwrap();
        assert!(authorization.contains(";x-amz-security-token,"), "{authorization}");
        assert!(url.unwrap().contains("&X-Amz-Security-Token=a%2Bb%3D&X-Amz-Signature="));
    }

    #[test]
    fn a_presigned_url_matches_the_aws_example() {
        let (host, day) =
            ("examplebucket.s3.amazonaws.com", std::time::Duration::from_secs(86_400));

        let url = Signer::new(credentials()).presign(host, "/test.txt", NOW, day).unwrap();

        let signature = "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404";
        assert!(url.ends_with(signature), "{url}");
    }

    #[test]
    fn signed_requests_verify_with_any_headers_and_parameters() {
        let signer = Signer::new(credentials());
        let authenticator = Authenticator::new(Some("us-east-1"));
        let find = |_: &str| Some(Arc::new(credentials()));
        for uri in ["/b/k", "/b/%C3%A9+%2B?uploadId=a%2Fb&partNumber=2&acl", "/b?prefix=a%20b"] {
            let request = Request::put(format!("http://n1:9000{uri}"))
                .header("host", "n1:9000")
                .header("x-amz-meta-colour", "blue")
                .header("if-match", "\"1\"")
                .body(())
                .unwrap();

            let signed = signer.sign(request, NOW).unwrap();

            let request_parts = RequestParts::parse(signed.into_parts().0, |_| None).unwrap();
            let now = i64::try_from(NOW.0 / 1_000).unwrap();
            assert!(authenticator.authenticate(&request_parts, now, find).is_ok(), "{uri}");
        }
    }
}
