//! What an operator says: a TOML file, overridden by the environment.
//!
//! # Invariants
//! 1. A key that nothing knows is refused, with the nearest known name: it is never ignored.
//! 2. `config/quorate.toml` documents every key with its default (a test compares).
//! 3. A configuration that passed [`Config::check`] does not fail later for what it says.
//! 4. Secrets never show in `Debug` output or errors.
//!
//! Each section is handed to the folder that it is for; none sees the whole.

mod check;
mod classes;
mod disks;
mod fileless;
mod kept;
mod keys;
mod load;
mod minio;
mod root;
mod sections;
mod understood;
mod values;
mod variables;

#[cfg(test)]
mod tests;

pub use check::Fault;
pub use classes::Classes;
pub use fileless::{Fileless, Starter};
pub(super) use kept::derived_admin_token;
pub use kept::{Completed, Kept, KeptError};
pub use load::ConfigError;
pub use minio::{
    DirectoryChoice, MIGRATION_GUIDE, MinioError, MinioVariables, unread_of_minio,
    with_minio_env_file,
};
pub use root::{Beginning, BeginningError, RootCredential};
pub use sections::{
    Admin, Cluster, Config, Console, Kv, Limits, Log, LogFormat, Node, Peer, S3, Store, Vault,
};
pub use values::duration::parse as parse_duration;
pub use values::{HostPort, InvalidHostPort, Secret};

#[cfg(test)]
#[path = "../../../tests/fuzz/config.rs"]
mod fuzz;
