//! The sender's handle on a remote bucket, and the transport through which it is reached.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::causality::HybridTime;
use quorate_base::env::Monotonic;
use quorate_base::types::Key;
use quorate_catalog::{ByteStream, Catalog, CatalogError};
use quorate_delivery::DeliveryError;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::KvMode;

use crate::bucket_replication::incarnation::Incarnation;

use super::entries::EntryObstacle;
use super::exposure::Exposure;
use super::frame::{Data, RequestToken, decode_response, encode_request};
use super::messages::{Reply, Request};
use super::removals::RemovalNotice;

/// The maximum size of a response in bytes, which a transport must enforce.
pub const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The age at which a ticket is renewed. The age counts against the time that a write may take.
const TICKET_AGE_MAX: Duration = Duration::from_secs(1);

/// The default size of the chunks in which a large object is sent, in bytes.
const CHUNK_BYTES: u64 = 32 << 20;

/// The maximum number of characters that an error keeps of the peer's text.
const REASON_CHARS_MAX: usize = 400;

/// The reason that a request to a peer failed. The text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExactError {
    /// The endpoint is not a Quorate cluster, or its release lacks exact replication.
    #[error("the endpoint does not support exact replication")]
    Unsupported,
    /// The request may succeed later, possibly after an operator has corrected a setting.
    #[error("{0}")]
    Retry(String),
    /// The peer can never accept this change.
    #[error("{0}")]
    Permanent(String),
}

impl ExactError {
    pub(super) fn invalid_response() -> Self {
        Self::Retry("the destination sent an invalid replication response".to_owned())
    }
}

impl From<CatalogError> for ExactError {
    fn from(error: CatalogError) -> Self {
        Self::Retry(format!("cannot access the source bucket: {error}"))
    }
}

impl From<ExactError> for DeliveryError {
    fn from(error: ExactError) -> Self {
        match error {
            ExactError::Permanent(reason) => Self::Permanent(reason),
            other => Self::Retry(other.to_string()),
        }
    }
}

/// An encoded request. The receiver needs the token and the body.
pub struct ExactRequest {
    /// The token, which the transport must authenticate.
    pub token: RequestToken,
    /// The key that the request changes, if any.
    pub key: Option<Key>,
    /// The length of the body, in bytes.
    pub length: u64,
    /// The body.
    pub body: ByteStream,
}

/// A connection to the [`receive`](super::receive) function for one remote bucket.
#[async_trait]
pub trait ExactTransport: Send + Sync + 'static {
    /// Sends a request, and returns the body of the [`ExactResponse`](super::ExactResponse),
    /// whatever its status. The call must end within a bounded time if the peer stalls.
    ///
    /// # Errors
    /// Returns an error if the request did not reach the receiver or no response arrived.
    async fn exchange(&self, request: ExactRequest) -> Result<Bytes, ExactError>;

    /// Returns whether the decrypted data of encrypted objects may be sent.
    fn is_confidential(&self) -> bool {
        true
    }
}

/// The properties of a remote bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// Whether versioning is enabled or suspended. Both sides must agree on this.
    pub is_versioned: bool,
}

/// The envelope of the latest response.
#[derive(Clone, Copy)]
struct Session {
    info: PeerInfo,
    kv: Option<KvMode>,
    can_withdraw: bool,
    damaged: Option<u64>,
    ticket: HybridTime,
    received_at: Monotonic,
}

/// A remote bucket that receives exact replicas.
pub struct ExactPeer {
    pub(super) transport: Arc<dyn ExactTransport>,
    pub(super) chunk_bytes: u64,
    session: Mutex<Option<Session>>,
    removals: Mutex<Option<Vec<RemovalNotice>>>,
    incarnation: Mutex<Option<Incarnation>>,
    exposure: Mutex<Option<Exposure>>,
}

impl ExactPeer {
    /// Creates a handle on the bucket that `transport` reaches.
    #[must_use]
    pub fn new(transport: Arc<dyn ExactTransport>) -> Self {
        Self {
            transport,
            chunk_bytes: CHUNK_BYTES,
            session: Mutex::default(),
            removals: Mutex::default(),
            incarnation: Mutex::default(),
            exposure: Mutex::default(),
        }
    }

    /// Sets the size above which an object is sent in resumable chunks. The default is 32 MiB.
    #[must_use]
    pub fn with_chunk_bytes(self, chunk_bytes: u64) -> Self {
        Self { chunk_bytes: chunk_bytes.max(1), ..self }
    }

    /// Returns the properties of the remote bucket. They are cached for one second.
    ///
    /// # Errors
    /// Returns [`ExactError::Unsupported`] if the endpoint supports only plain S3.
    pub async fn probe(&self, catalog: &Catalog) -> Result<PeerInfo, ExactError> {
        Ok(self.session(catalog).await?.info)
    }

    /// Returns whether the latest response came from a cluster that understands withdrawals.
    pub(super) fn can_withdraw(&self) -> bool {
        self.session.lock().as_ref().is_some_and(|session| session.can_withdraw)
    }

    /// Returns a recent ticket, after checking that the remote bucket can mirror `bucket`.
    pub(super) async fn ticket(
        &self,
        catalog: &Catalog,
        bucket: &BucketRecord,
    ) -> Result<HybridTime, ExactError> {
        let Session { info, ticket, .. } = self.session(catalog).await?;
        let (versioned, unversioned) = match (bucket.is_versioned(), info.is_versioned) {
            (true, false) => ("source", "destination"),
            (false, true) => ("destination", "source"),
            _ => return Ok(ticket),
        };
        Err(ExactError::Retry(format!(
            "cannot replicate bucket '{}' exactly: the {versioned} is versioned and the \
             {unversioned} is not; enable versioning on the {unversioned} bucket",
            bucket.name
        )))
    }

    /// Returns the reason why the remote bucket cannot receive the entries of `bucket`, if any.
    pub(crate) async fn entry_obstacle(
        &self,
        catalog: &Catalog,
        bucket: &BucketRecord,
    ) -> Result<Option<EntryObstacle>, ExactError> {
        Ok(match self.session(catalog).await?.kv {
            None => Some(EntryObstacle::OlderRelease),
            Some(mode) => (mode != bucket.settings.kv).then_some(EntryObstacle::OtherMode),
        })
    }

    /// Returns the number of unreadable versions in the latest response. An older release has none.
    pub(crate) fn damaged_versions(&self) -> Option<u64> {
        self.session.lock().as_ref()?.damaged
    }

    /// Returns the notices in the latest response, unless the peer cannot store any.
    pub(super) fn removal_notices(&self) -> Option<Vec<RemovalNotice>> {
        self.removals.lock().clone()
    }

    /// Returns the incarnation of the bucket in the latest response. An older release reports none.
    pub(in crate::bucket_replication) fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation.lock().clone()
    }

    /// Returns the exposure of the bucket in the latest response.
    pub(crate) fn exposure(&self) -> Option<Exposure> {
        *self.exposure.lock()
    }

    #[boxed]
    async fn session(&self, catalog: &Catalog) -> Result<Session, ExactError> {
        let now = catalog.coordinator().context().clock.monotonic();
        let cached = *self.session.lock();
        if let Some(session) = cached.filter(|it| now < it.received_at + TICKET_AGE_MAX) {
            return Ok(session);
        }
        self.call(catalog, &Request::Hello, None).await?;
        let session = *self.session.lock();
        session.ok_or_else(ExactError::invalid_response)
    }

    /// Sends one request and returns its reply, unless the reply is a failure.
    pub(super) async fn call(
        &self,
        catalog: &Catalog,
        request: &Request,
        data: Option<Data>,
    ) -> Result<Reply, ExactError> {
        let (token, body, length) = encode_request(request, data).map_err(CatalogError::from)?;
        let request = ExactRequest { token, key: request.key().cloned(), length, body };
        let body = self.transport.exchange(request).await?;
        let response = decode_response(&body).ok_or_else(ExactError::invalid_response)?;
        *self.removals.lock() = response.removals;
        *self.incarnation.lock() = response.incarnation;
        *self.exposure.lock() = response.exposure;
        *self.session.lock() = Some(Session {
            info: PeerInfo { is_versioned: response.is_versioned },
            kv: response.kv,
            can_withdraw: response.can_withdraw,
            damaged: response.damaged,
            ticket: response.ticket,
            received_at: catalog.coordinator().context().clock.monotonic(),
        });
        let Reply::Failed { reason, is_permanent } = &response.reply else {
            return Ok(response.reply);
        };
        let reason: String =
            reason.chars().filter(|it| !it.is_control()).take(REASON_CHARS_MAX).collect();
        let reason = format!("the destination rejected the request: {reason}");
        Err(if *is_permanent { ExactError::Permanent(reason) } else { ExactError::Retry(reason) })
    }
}
