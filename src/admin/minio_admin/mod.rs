//! The identity, usage and quota operations of MinIO's admin API, which `mc` and the MinIO SDKs use.
//! The frontend stores nothing of its own: it translates each request into IAM actions on the
//! caller's account.
//!
//! | MinIO | Identity model |
//! |---|---|
//! | User | A user, with an access key whose ID is the user's name (the *user key*) |
//! | Service account | Any other access key of a user, or an additional root key |
//! | Canned policy | A managed policy |
//!
//! # Invariants
//! 1. A request acts only on the account of its caller, and needs the IAM actions that the same
//!    change needs in the IAM API. The only addition is that a user key may manage its own user's
//!    keys, unless a policy denies that. It cannot enable a key that an administrator disabled.
//! 2. A session, or a key with a policy or an expiry, changes nothing.
//! 3. Only a root key can read or change root keys.
//! 4. The body is read and decrypted only after the caller's policies were found to allow the
//!    operation on some resource. The actual resource is authorized within the atomic change.
//! 5. A request is applied completely or not at all.
//! 6. A trace shows all accounts, so it needs an unrestricted root key of the root account.

mod access_keys;
mod buckets;
mod call;
pub mod changes;
mod cipher_queue;
mod error;
mod frontend;
mod groups;
mod info;
mod metrics;
mod operation;
mod policies;
mod policy_documents;
mod trace;
mod users;

pub use error::ApiError;
pub use frontend::{MinioAdminConfig, MinioAdminFrontend};
pub use info::{ClusterSummary, ClusterView, NodeSummary};
pub use policy_documents::parse_policy;

#[cfg(test)]
#[path = "../../../tests/fuzz/minio_admin.rs"]
mod fuzz;
