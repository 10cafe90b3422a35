//! The result of authentication, which all signature versions share: the credential that signed a
//! request, and the framing of its body.

use std::sync::Arc;

use super::signing_key::ChunkVerifier;

/// The framing of a request body and the way in which its integrity is verified.
pub enum Payload {
    /// A plain body that must match this SHA-256.
    Signed([u8; 32]),
    /// A plain body without a hash.
    Unsigned,
    /// A body in `aws-chunked` encoding.
    Chunked {
        /// Verifier for the chunk signatures, or `None` if the chunks are unsigned.
        signer: Option<Box<ChunkVerifier>>,
        /// Whether trailers follow the last chunk.
        trailers: bool,
    },
}

/// The parts of a credential that are needed to compute signatures.
pub trait SigningCredential {
    /// Returns the access key ID.
    fn access_key_id(&self) -> &str;

    /// Returns the secret access key.
    fn secret_access_key(&self) -> &str;
    /// Returns whether the credential belongs to a session.
    fn is_temporary(&self) -> bool {
        false
    }
}

/// The result of a successful signature verification.
pub struct Authenticated<C> {
    /// The credential that signed the request.
    pub credential: Arc<C>,
    /// The payload framing and hash that the signature covers.
    pub payload: Payload,
}
