//! Node configuration: a TOML file, overridden by environment variables.
//!
//! # Invariants
//! 1. An unknown key is never ignored. It is rejected with a suggestion of the most similar known
//!    key.
//! 2. `config/quorate.toml` documents every key with its default, and a test checks this.
//! 3. A configuration that passes [`Config::check`] contains no value that is rejected later.
//! 4. Secrets never appear in `Debug` output or in errors.
//!
//! Each component receives only the section that it needs.
//!
//! To add a key, add a field to its section, list it in `normalized.rs`, and document it in
//! `config/quorate.toml`.

mod audit;
mod budget;
mod check;
mod classes;
mod comparison;
mod disks;
mod fileless;
mod generated;
mod index;
mod keys;
mod ldap;
mod load;
mod minio;
mod minio_audit;
mod minio_notify;
mod minio_settings;
mod normalized;
pub(crate) mod oidc;
mod packing;
mod root;
mod sections;
pub(crate) mod values;
mod variables;
mod website;

#[cfg(test)]
mod tests;

pub use audit::Audit;
pub use check::Fault;
pub use classes::Classes;
pub use fileless::{FilelessMode, StartingUser};
pub(super) use generated::derived_admin_token;
pub use generated::{CompletedConfig, GeneratedSettings, GeneratedSettingsError};
pub use index::Index;
pub use ldap::Ldap;
pub use load::ConfigError;
pub use minio::{
    DirectoryChoice, MinioError, MinioVariables, ignored_minio_variables, minio_certificates,
    with_minio_env_file,
};
pub(crate) use minio_notify::disabled_webhooks;
pub use oidc::{Oidc, OidcIssuer};
pub use packing::Packing;
pub(crate) use root::public_buckets;
pub use root::{InitialResources, InitialResourcesError, RootCredential};
pub use sections::{
    Admin, Cluster, Config, Console, Hints, Kv, Limits, Log, LogFormat, Node, Peer, Repair, S3,
    Store, Vault,
};
pub use values::{HostPort, InvalidHostPort, Secret};
pub use website::Website;

#[cfg(test)]
#[path = "../../../tests/fuzz/config.rs"]
mod fuzz;

#[cfg(test)]
#[path = "../../../tests/reference/configuration.rs"]
mod reference;
