//! The client for HashiCorp Vault and OpenBao, which can serve as the cluster's external KMS.

mod client;
mod health;
mod token;

pub(super) use client::VaultClient;
pub use client::VaultServer;
