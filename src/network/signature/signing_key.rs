//! Version 4 signing keys, and verification of the signature chain of a streamed body.

use ring::hmac;

use super::canonical::EMPTY_SHA256;
use super::credential_scope::S3_SERVICE;
use super::error::{AuthCode, AuthError};

/// The signing key for one credential, date and region. It must never be printed.
#[derive(Clone)]
pub struct SigningKey(hmac::Key);

impl SigningKey {
    /// Derives the S3 key for `day` (`YYYYMMDD`) and `region`.
    pub fn derive(secret: &str, day: &str, region: &str) -> Self {
        Self::for_service(secret, day, region, S3_SERVICE)
    }

    /// Works like [`SigningKey::derive`] for any service.
    pub(super) fn for_service(secret: &str, day: &str, region: &str, service: &str) -> Self {
        let step = |key: &[u8], text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
        };
        let day = step(format!("AWS4{secret}").as_bytes(), day);
        let region = step(day.as_ref(), region);
        let service = step(region.as_ref(), service);
        let last = step(service.as_ref(), "aws4_request");
        Self(hmac::Key::new(hmac::HMAC_SHA256, last.as_ref()))
    }

    /// Returns the signature of `text`, in hexadecimal.
    pub(super) fn sign(&self, text: &str) -> String {
        hex::encode(hmac::sign(&self.0, text.as_bytes()))
    }

    /// Returns whether the hexadecimal `signature` is valid for `text`. The comparison takes
    /// constant time.
    pub fn verifies(&self, text: &str, signature: &str) -> bool {
        let mut tag = [0; 32];
        hex::decode_to_slice(signature, &mut tag).is_ok()
            && hmac::verify(&self.0, text.as_bytes(), &tag).is_ok()
    }
}

/// Verifier for the chunks of a signed stream. Each signature covers the previous signature.
pub struct ChunkVerifier {
    key: SigningKey,
    date: String,
    scope: String,
    previous: String,
}

impl ChunkVerifier {
    /// Starts a chain from `seed`, the signature of the request itself.
    pub fn new(key: SigningKey, date: &str, scope: &str, seed: &str) -> Self {
        Self { key, date: date.to_owned(), scope: scope.to_owned(), previous: seed.to_owned() }
    }

    /// Verifies the signature of the next chunk, given the SHA-256 of its data.
    ///
    /// # Errors
    /// Returns `SignatureDoesNotMatch` if the signature is invalid.
    pub fn chunk(&mut self, sha256: &[u8], signature: &str) -> Result<(), AuthError> {
        let tail = format!("{EMPTY_SHA256}\n{}", hex::encode(sha256));
        self.step("AWS4-HMAC-SHA256-PAYLOAD", &tail, signature)
    }

    /// Verifies the signature of the trailers, given the SHA-256 of their canonical form.
    ///
    /// # Errors
    /// Returns `SignatureDoesNotMatch` if the signature is invalid.
    pub fn trailer(&mut self, sha256: &[u8], signature: &str) -> Result<(), AuthError> {
        self.step("AWS4-HMAC-SHA256-TRAILER", &hex::encode(sha256), signature)
    }

    fn step(&mut self, kind: &str, tail: &str, signature: &str) -> Result<(), AuthError> {
        let Self { date, scope, previous, .. } = self;
        let text = format!("{kind}\n{date}\n{scope}\n{previous}\n{tail}");
        if !self.key.verifies(&text, signature) {
            return Err(AuthCode::SignatureDoesNotMatch.into());
        }
        signature.clone_into(&mut self.previous);
        Ok(())
    }
}
