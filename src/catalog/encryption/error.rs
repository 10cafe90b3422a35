//! Errors of server-side encryption and of the external key management service (KMS).

use super::key_generation::KeyGeneration;

/// An error that prevents encrypted data from being written or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    /// The object uses a customer-provided key, and the request does not supply one.
    #[error(
        "the object is encrypted with a customer-provided key (SSE-C); send that key with the \
         request"
    )]
    NeedsClientsKey,
    /// The key does not match the key that encrypted the object.
    #[error("the object was encrypted with a different key")]
    OtherKey,
    /// The request has a customer-provided key, but the object does not use one.
    #[error("the object is not encrypted with a customer-provided key (SSE-C)")]
    NoClientsKey,
    /// The named key does not exist.
    #[error("key '{name}' does not exist; run 'quorate encryption list' to see the available keys")]
    NoSuchKey {
        /// The requested key name.
        name: String,
    },
    /// The key generation that encrypts the data was retired.
    #[error(
        "the data is encrypted under {0}, which was retired: restore the data from a backup, or \
         delete it"
    )]
    Retired(KeyGeneration),
    /// This node does not have the key generation, although that generation was not retired.
    #[error("this node cannot use {0}: retry, and see 'quorate status' if the error persists")]
    NotLoaded(KeyGeneration),
    /// Vault failed to encrypt or decrypt.
    #[error("cannot use Vault key '{name}': {error}; 'quorate status' shows the remedy")]
    Vault {
        /// The key's name.
        name: String,
        /// The cause.
        error: KmsError,
    },
}

impl EncryptionError {
    /// Returns whether a retry may succeed without a change to keys, tokens or policies.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::NotLoaded(_) => true,
            Self::Vault { error, .. } => error.is_outage(),
            _ => false,
        }
    }
}

/// An error from the key management service (KMS).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KmsError {
    /// The KMS has no key with that name.
    #[error("Vault has no key with that name")]
    NoSuchKey,
    /// The KMS did not respond, or returned a server error.
    #[error("Vault is unreachable: {0}")]
    Unavailable(String),
    /// The KMS is sealed.
    #[error("Vault is sealed")]
    Sealed,
    /// The node's token is expired, revoked or invalid.
    #[error("Vault rejects the token as expired, revoked or invalid")]
    TokenRejected,
    /// The token's policy does not allow the request.
    #[error("the Vault token is not allowed to access {path}")]
    PermissionDenied {
        /// The path in the form that Vault policies use.
        path: String,
    },
    /// The key exists but cannot serve the request, for example because the version is disabled.
    #[error("Vault cannot use the key: {0}")]
    KeyUnusable(String),
}

impl KmsError {
    /// Returns whether the KMS is unavailable, as opposed to rejecting the request. A retry may
    /// then succeed.
    #[must_use]
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Sealed)
    }
}
