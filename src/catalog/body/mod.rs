//! Request bodies: the interface through which the frontends stream and verify uploaded data.

pub(crate) mod limiter;

use async_trait::async_trait;
use bytes::Bytes;

use quorate_base::codec::SharedMd5;
use quorate_base::codec::object_checksum::Checksum;

/// An error in receiving a request body.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The client disconnected or sent fewer bytes than it declared.
    #[error("the request body ended prematurely: {reason}")]
    Broken {
        /// The error message from the connection.
        reason: String,
    },
    /// The frontend rejected the body's digest, signature, length or trailer. The variant wraps the
    /// frontend's own error.
    #[error("the request body was rejected: {0}")]
    Rejected(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The digests of a body that was fully read and verified.
#[derive(Debug)]
pub struct VerifiedBody {
    /// The MD5 of the body, for the ETag.
    pub md5: BodyMd5,
    /// Additional checksums to store, which the client supplied or requested.
    pub checksums: Vec<Checksum>,
}

/// The MD5 of a body.
#[derive(Debug)]
pub enum BodyMd5 {
    /// A finished digest.
    Known([u8; 16]),
    /// A digest that may still be incomplete. While this body is being stored, other requests
    /// compute its MD5 together with the MD5 digests of their own bodies.
    Shared(SharedMd5),
}

impl BodyMd5 {
    /// Returns the digest. Call this as late as possible, so that other requests can share the
    /// computation.
    #[must_use]
    pub fn digest(&self) -> [u8; 16] {
        match self {
            Self::Known(digest) => *digest,
            Self::Shared(md5) => md5.digest(),
        }
    }
}

/// A request body that is decoded and verified while it streams.
#[async_trait]
pub trait BodySource: Send {
    /// Returns the length in bytes, if the client declared one. The body never exceeds this length.
    fn length(&self) -> Option<u64>;

    /// Announces that the caller regroups the body into chunks of this size. The source may then
    /// return such chunks itself. It is called before the first read, if at all.
    fn prefer_chunks_of(&mut self, _bytes: usize) {}

    /// Announces the number of data chunks in a stripe, after [`BodySource::prefer_chunks_of`].
    fn prefer_stripes_of(&mut self, _chunks: usize) {}

    /// Returns the next bytes, or `None` at the end of the body.
    ///
    /// # Errors
    /// Returns a [`BodyError`] if the client disconnected or a check failed.
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError>;

    /// Finishes all checks. It is called once, after the end of the body and before anything is
    /// committed.
    ///
    /// # Errors
    /// Returns [`BodyError::Rejected`] if a digest, signature or trailer does not match.
    fn verify(&mut self) -> Result<VerifiedBody, BodyError>;
}

/// Returns whether a body with this declared length is small enough (at most 64 KiB) to be exempt
/// from the limit on concurrent bodies.
#[must_use]
pub fn is_small_body(length: Option<u64>) -> bool {
    length.is_some_and(|length| length <= 64 << 10)
}
