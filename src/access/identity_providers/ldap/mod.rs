//! LDAP authentication: a minimal protocol client, search filters, and the sign-in of a user.

mod ber;
mod connection;
mod directory;
mod failures;
mod filter;
mod primary_group;
mod search;
mod user_names;

#[cfg(test)]
mod tests;

pub use connection::{LdapConnector, LdapStream, LdapTransport};
pub(super) use directory::LdapUser;
pub use directory::{LdapDirectory, LdapSettings};
pub use filter::check_filter;
pub use search::Search;

#[cfg(test)]
#[path = "../../../../tests/fuzz/ldap.rs"]
mod fuzz;
