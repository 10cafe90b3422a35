//! The position in the listing of another S3 endpoint.
//!
//! Not every endpoint lists in byte order, so only its continuation tokens reach every key.

use serde::{Deserialize, Serialize};

use quorate_network::client::s3::RemoteError;

/// Maximum length of a continuation token, in bytes.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// A continuation token, with the state that detects a listing which repeats itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ListingCursor {
    token: Option<String>,
    pages: u64,
    /// The token of the latest page whose number is a power of two (Brent's cycle detection).
    earlier_token: Option<String>,
}

impl ListingCursor {
    /// Returns the token to send, or `None` for the first page.
    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Returns the cursor that follows a page with the token `next`, or `None` after the last page.
    pub(crate) fn follow(&self, next: Option<String>) -> Result<Option<Self>, RemoteError> {
        let Some(token) = &next else { return Ok(None) };
        if token.is_empty() || token.len() > TOKEN_BYTES_MAX || next == self.earlier_token {
            let problem = "the continuation token is empty, too long or repeated";
            return Err(RemoteError::Malformed(problem.to_owned()));
        }
        let pages = self.pages.saturating_add(1);
        let earlier = if pages.is_power_of_two() { &next } else { &self.earlier_token };
        Ok(Some(Self { earlier_token: earlier.clone(), token: next, pages }))
    }
}
