//! The routes below `/v1/accounts`, through which operators manage the identities of any account.
//!
//! # Invariants
//! 1. A request changes its account in one compare-and-swap, so it is applied completely or not at
//!    all.
//! 2. A deletion without `force` fails if other resources depend on its target, and lists them.
//! 3. A secret access key appears only in the response to the request that created the key.

mod changes;
mod deletion;
mod routes;
mod target;
mod view;

#[cfg(test)]
mod tests;

pub(super) use deletion::check_credential_deletion;
pub(super) use routes::routes;
pub use target::find_account;
