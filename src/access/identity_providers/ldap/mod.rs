//! LDAP authentication: a minimal protocol client, search filters, and the sign-in of a user.

mod ber;
mod connection;
mod directory;
mod failures;
mod filter;

#[cfg(test)]
mod tests;

pub use connection::{LdapConnector, LdapStream, LdapTransport};
pub use directory::{LdapDirectory, LdapSettings, Search};
pub use filter::check_filter;

#[cfg(test)]
#[path = "../../../../tests/fuzz/ldap.rs"]
mod fuzz;
