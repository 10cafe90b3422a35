//! Identity federation: OpenID Connect issuers and an LDAP directory, whose users obtain temporary
//! credentials. The STS frontend and the console both call this module.
//!
//! # Invariants
//! 1. A node connects only to servers that its own configuration names. Neither a token, nor an
//!    account's OpenID Connect provider, nor a discovery document can add a server.
//! 2. No claim is used before the token's signature, issuer and validity period are verified.
//! 3. Only the node's configuration can make a claim name policies or identify an operator.
//! 4. Unauthenticated requests cause a bounded number of requests to an identity provider.
//! 5. Tokens, passwords and client secrets never appear in logs or errors.
//! 6. A restriction from a provider applies to the session, or the sign-in fails.

pub mod ldap;
pub mod oidc;

mod claims;
mod error;
mod placeholder;
mod policy_names;
mod providers;
mod session_tags;
mod sessions;

pub use error::FederationError;
pub(crate) use placeholder::is_mistaken_role;
pub use providers::{ConsoleSignOn, Federation};
pub(crate) use sessions::RoleRequest;
pub use sessions::{ConsoleAccess, Lifetime, SignIn};
