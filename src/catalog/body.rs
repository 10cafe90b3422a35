//! Bodies on their way in and out.

use async_trait::async_trait;
use bytes::Bytes;

use super::checksum::Checksum;
use crate::codec::SharedMd5;

/// Why a body did not arrive whole.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The client went away or sent less than it announced.
    #[error("the body broke off: {reason}")]
    Broken {
        /// The connection's own words.
        reason: String,
    },
    /// A check of the front refused it: digest, signature, length, trailer. The front finds its
    /// own error inside.
    #[error("the body was refused: {0}")]
    Rejected(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The digests of a body, all of which was read and checked.
#[derive(Debug)]
pub struct VerifiedBody {
    /// MD5 of the bytes, for the ETag.
    pub md5: BodyMd5,
    /// Further checksums that the client gave or asked for, to be stored.
    pub checksums: Vec<Checksum>,
}

/// The MD5 of a body.
#[derive(Debug)]
pub enum BodyMd5 {
    /// It is this.
    Known([u8; 16]),
    /// Some of it may be left to compute: other bodies do that on the side while this one is stored.
    Shared(SharedMd5),
}

impl BodyMd5 {
    /// The digest, to be asked for as late as can be.
    #[must_use]
    pub fn digest(&self) -> [u8; 16] {
        match self {
            Self::Known(digest) => *digest,
            Self::Shared(md5) => md5.digest(),
        }
    }
}

/// A body that a client sends, decoded and checked as it streams by.
#[async_trait]
pub trait BodySource: Send {
    /// Its length in bytes, if the client announced it. No more than that comes.
    fn length(&self) -> Option<u64>;

    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// [`BodyError`] if the client broke off or a check failed.
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError>;

    /// Called once, after the end: the verdict of all checks, before anything is committed.
    ///
    /// # Errors
    /// [`BodyError::Rejected`] if a digest, signature or trailer does not match.
    fn verify(&mut self) -> Result<VerifiedBody, BodyError>;
}

/// Whether a body of that announced length fits beside every request, and so takes no place among those that memory is
/// kept for.
#[must_use]
pub fn is_small_body(length: Option<u64>) -> bool {
    length.is_some_and(|length| length <= 64 << 10)
}
