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
pub(super) use token::texts;
pub(crate) use token::{Claims, TokenError};

#[cfg(test)]
#[path = "../../../../tests/fuzz/oidc.rs"]
mod fuzz;
