//! The source of a copy: its name, its conditions, and its bytes as a body.

use std::fmt;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt as _;
use tokio::sync::oneshot;
use tracing::Instrument as _;

use crate::catalog::{
    BodyError, BodySource, ByteStream, CatalogError, ChecksumAlgorithm, ObjectReader, VerifiedBody,
    VersionId,
};
use crate::env::is_bulk;
use crate::replication::Outcome;
use crate::s3::body::Digests;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::percent;
use crate::s3::request::conditions::{self, Verdict};
use crate::s3::request::{Request, to_key};
use crate::types::Key;

use super::version;

/// Tells which version was copied.
pub(super) const SOURCE_VERSION_HEADER: &str = "x-amz-copy-source-version-id";

/// `x-amz-copy-source`, taken apart.
#[derive(Debug)]
pub(crate) struct CopySource {
    /// The bucket to read from.
    pub(crate) bucket: String,
    /// The object to read.
    pub(crate) key: Key,
    /// Its version; the current one, if none is named.
    pub(crate) version: Option<VersionId>,
}

impl fmt::Display for CopySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket, self.key.as_str())
    }
}

impl CopySource {
    /// The source that `request` names.
    ///
    /// # Errors
    /// InvalidArgument.
    pub(super) fn parse(request: &Request) -> Result<Self, S3Error> {
        let raw = request.header("x-amz-copy-source").unwrap_or_default();
        let wrong = |message: &'static str| S3Error::argument("x-amz-copy-source", raw, message);
        let (path, version) = match raw.split_once("?versionId=") {
            Some((path, version)) => (path, Some(version)),
            None => (raw, None),
        };
        let version = version.map(version::parse).transpose()?;
        // A plus is a space here, as in a query.
        let path =
            percent::decode_query(path).map_err(|_| wrong("Invalid copy source encoding"))?;
        let path = path.strip_prefix('/').unwrap_or(&path);
        let named =
            path.split_once('/').filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty());
        let (bucket, key) = named.ok_or_else(|| wrong("Invalid copy source bucket name"))?;
        Ok(Self { bucket: bucket.to_owned(), key: to_key(key)?, version })
    }

    /// Opens the source and checks the copy's conditions on it.
    ///
    /// # Errors
    /// NoSuchKey, PreconditionFailed, and the catalogue's.
    pub(super) async fn open(&self, call: &Call) -> Result<ObjectReader, S3Error> {
        let reader = call.access.source()?.open(call.catalog(), &self.key).await;
        let mut reader = reader.map_err(|error| match error.code {
            // What is not there to be read is no source.
            Code::MethodNotAllowed => {
                let message = "The source of a copy request may not specifically refer to a delete \
                               marker by version id.";
                S3Error::with(Code::InvalidRequest, message)
            }
            _ => error,
        })?;
        let found = (call.access.source()?, &self.key);
        encryption::open(call, found, &mut reader.head.encryption, &encryption::OF_SOURCE).await?;
        match conditions::of_copy_source(&call.request.headers, &reader.head) {
            Verdict::Holds => Ok(reader),
            Verdict::Failed | Verdict::NotModified => Err(Code::PreconditionFailed.into()),
        }
    }
}

/// Bytes of one object on their way into another.
pub(super) struct CopyBody {
    bytes: ByteStream,
    length: u64,
    seen: u64,
    digests: Option<Digests>,
}

impl CopyBody {
    /// The bytes of `range`, with the checksums to store.
    pub(super) fn new(
        reader: &ObjectReader,
        range: Range<u64>,
        compute: impl IntoIterator<Item = ChecksumAlgorithm>,
    ) -> Self {
        let length = range.end - range.start;
        let bytes = match length {
            0 => futures_util::stream::empty().boxed(),
            _ => reader.read(range),
        };
        let digests = Some(Digests::new(compute).of_length(Some(length)));
        Self { bytes, length, seen: 0, digests }
    }
}

/// Runs `work`, which copies so many bytes, among bulk if they are many: its request told no length.
pub(super) async fn copying<T: Send + 'static>(
    call: Call,
    bytes: u64,
    work: impl Future<Output = Result<T, S3Error>> + Send + 'static,
) -> Result<T, S3Error> {
    let work = Box::pin(work);
    if !is_bulk(Some(bytes)) {
        return work.await;
    }
    let (tell, told) = oneshot::channel();
    // The client may be gone; then nobody wants it.
    let task = async move { drop(tell.send(work.await)) }.in_current_span();
    let _task = call.catalog().coordinator().site().tasks.spawn_bulk("copy", Box::pin(task));
    // A task that ended without a word may have written the head.
    let reason = || "the copy was broken off, as when the node stops".to_owned();
    told.await
        .map_err(|_| CatalogError::Unavailable { outcome: Outcome::Unknown, reason: reason() })?
}

#[async_trait]
impl BodySource for CopyBody {
    fn length(&self) -> Option<u64> {
        Some(self.length)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let Some(piece) = self.bytes.next().await else { return Ok(None) };
        // The source's trouble is not the client's: it keeps its own code.
        let piece = piece.map_err(|error: CatalogError| S3Error::from(error).rejected())?;
        self.seen += piece.len() as u64;
        if let Some(digests) = &mut self.digests {
            digests.update(&piece);
        }
        Ok(Some(piece))
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        let whole = self.seen == self.length;
        let digests = self.digests.take().filter(|_| whole);
        let cut = || S3Error::with(Code::InternalError, "The source's bytes ended early.");
        Ok(digests.ok_or_else(cut).map_err(S3Error::rejected)?.finish())
    }
}
