//! Errors of server-side encryption and of the external key management service (KMS).

use super::key_generation::KeyGeneration;

/// Why encrypted bytes cannot be written or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    /// The object needs its client's key, and none came.
    #[error(
        "the object is encrypted under a key of its client's, which must come with the request"
    )]
    NeedsClientsKey,
    /// A key came that is not the one under which the object was encrypted.
    #[error("the object was encrypted under another key")]
    OtherKey,
    /// A key came, and the object is encrypted under none of its client's.
    #[error("the object is not encrypted under a key of its client's")]
    NoClientsKey,
    /// There is no such key, or no more.
    #[error("there is no key '{name}': 'quorate encryption list' shows which there are")]
    NoSuchKey {
        /// What was asked for.
        name: String,
    },
    /// The generation that the data is encrypted under was retired.
    #[error(
        "the data is encrypted under {0}, which was retired: restore it from a backup, or delete it"
    )]
    Retired(KeyGeneration),
    /// This node does not have the generation, although it was not retired.
    #[error("this node cannot use {0}: retry, and see 'quorate status' if the error persists")]
    NotLoaded(KeyGeneration),
    /// Vault did not encrypt or decrypt.
    #[error("cannot use Vault key '{name}': {error}; 'quorate status' shows the remedy")]
    Vault {
        /// The key's name.
        name: String,
        /// The cause.
        error: KeeperError,
    },
}

impl EncryptionError {
    /// Whether the same request may succeed later without a change to keys, tokens or policies.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::NotLoaded(_) => true,
            Self::Vault { error, .. } => error.is_outage(),
            _ => false,
        }
    }
}

/// Why the key manager did not encrypt or decrypt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeeperError {
    /// It has no key of that name.
    #[error("Vault has no key of that name")]
    NoSuchKey,
    /// It did not respond, or responded with a server error.
    #[error("Vault is unreachable: {0}")]
    Unavailable(String),
    /// It is sealed.
    #[error("Vault is sealed")]
    Sealed,
    /// The node's token has expired, was revoked, or is not a token.
    #[error("Vault rejects the token as expired, revoked or invalid")]
    TokenRejected,
    /// The token's policy does not allow the request.
    #[error("Vault denies the token access to {path}")]
    PermissionDenied {
        /// The path as a Vault policy names it.
        path: String,
    },
    /// The key exists but cannot serve the request, for example because the version is disabled.
    #[error("Vault cannot use the key: {0}")]
    KeyUnusable(String),
}

impl KeeperError {
    /// Whether the key manager gave no verdict, so that a retry may succeed.
    #[must_use]
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Sealed)
    }
}
