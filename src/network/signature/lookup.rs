//! The lookup of the credential that an access key ID and a session token name.

use std::sync::Arc;

use super::authenticated::SigningCredential;
use super::error::{AuthCode, AuthError};
use super::request_parts::RequestParts;
use crate::headers::HeaderLookup as _;

/// The header, query parameter or form field that carries a session token.
pub(super) const TOKEN_NAME: &str = "x-amz-security-token";

/// A source of credentials.
pub trait KeyLookup {
    /// The type of the credentials.
    type Credential: SigningCredential;

    /// Returns the credential with this access key ID. `token` is present for temporary credentials.
    ///
    /// # Errors
    /// Returns the AWS error for an unknown key or an unusable token.
    fn find(&self, id: &str, token: Option<&str>) -> Result<Arc<Self::Credential>, AuthError>;
}

/// A function looks up long-term keys only, so it rejects every token.
impl<C: SigningCredential, F: Fn(&str) -> Option<Arc<C>>> KeyLookup for F {
    type Credential = C;

    fn find(&self, id: &str, token: Option<&str>) -> Result<Arc<C>, AuthError> {
        match token {
            Some(_) => Err(AuthCode::InvalidToken.into()),
            None => self(id).ok_or_else(|| AuthError::unknown_key(id)),
        }
    }
}

/// Returns the session token of a request. Some clients send an empty token with a long-term key, which
/// counts as no token.
///
/// # Errors
/// Returns `InvalidToken` if the request has several different tokens, or one that is not text.
pub fn session_token(request: &RequestParts) -> Result<Option<&str>, AuthError> {
    let headers = request.headers.every(TOKEN_NAME).map(|value| value.as_bytes());
    // Signature Version 2 spells the parameter in lowercase.
    let parameters =
        request.query.pairs.iter().filter(|(name, _)| name.eq_ignore_ascii_case(TOKEN_NAME));
    let parameters = parameters.filter_map(|(_, value)| Some(value.as_ref()?.as_bytes()));
    let mut tokens = headers.chain(parameters).filter(|token| !token.is_empty());
    let Some(first) = tokens.next() else { return Ok(None) };
    let token = std::str::from_utf8(first).ok().filter(|_| tokens.all(|other| other == first));
    token.map(Some).ok_or_else(|| AuthCode::InvalidToken.into())
}
