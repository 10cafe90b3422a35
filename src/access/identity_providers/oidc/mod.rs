//! OpenID Connect: token verification, issuer discovery, key caching and the authorization code
//! flow.

mod code_flow;
mod discovery;
mod issuer;
mod keys;
mod token;

#[cfg(test)]
mod tests;

pub use code_flow::{Authorization, Callback, ClientSettings, CodeFlow};
pub use discovery::{IssuerSettings, Origin, PolicyClaim, UserInfoSource};
pub(super) use issuer::verify;
pub use issuer::{FetchError, Fetcher, Issuer, TokenRequest};
pub(crate) use token::{Claims, TokenError};
pub(super) use token::{is_structured, texts};

#[cfg(test)]
#[path = "../../../../tests/fuzz/oidc.rs"]
mod fuzz;
