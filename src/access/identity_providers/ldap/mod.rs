//! LDAP authentication: a minimal protocol client, search filters, and the sign-in of a user.

mod ber;
mod connection;
mod directory;
mod failures;
mod filter;
mod user_names;

#[cfg(test)]
mod tests;

pub use connection::{LdapConnector, LdapStream, LdapTransport};
pub(super) use directory::LdapUser;
pub use directory::{LdapDirectory, LdapSettings, Search};
pub use filter::check_filter;

#[cfg(test)]
#[path = "../../../../tests/fuzz/ldap.rs"]
mod fuzz;
