//! Exact replication between Quorate clusters. A replica keeps the version ID, the modification
//! time, the ETag, the parts and the metadata of its original. Bucket replication and sites both use
//! this protocol, which `docs/internals/replication.md` describes.
//!
//! # Usage
//! - The sending side creates one [`ExactPeer`] for each remote bucket and keeps it, because it
//!   saves a round trip per change. [`ExactPeer::over_s3`] reaches the peer's S3 port, and
//!   [`ExactPeer::new`] takes any [`ExactTransport`].
//! - [`ExactPeer::probe`] detects whether the remote endpoint supports the protocol.
//! - [`send_change`] delivers one change of the outbox, and [`compare`] compares both buckets.
//! - The receiving side authenticates the sender and passes the request to [`receive`]. The S3
//!   frontend does this for bucket replication. A transport between sites must do it with
//!   [`ReplicaSender::Site`], after it has checked the bucket's placement.
//!
//! # Invariants
//! 1. A request describes the current state of a key or version, and never an operation. Requests
//!    may therefore be repeated and reordered.
//! 2. The sender obtains a *ticket*, which is a time on the receiver's clock, before it reads that
//!    state. The receiver uses the ticket as the start time of its write, so its replicas reject a
//!    request that was delayed beyond the purge of a later deletion.
//! 3. The peer is not trusted with memory: every message has a size limit.

mod comparison;
mod entries;
mod entry_history;
mod exposure;
mod frame;
mod healing;
mod messages;
mod peer;
mod receiver;
mod removals;
mod s3_transport;
mod sender;

pub use comparison::{CompareOptions, Comparison, Difference, DifferenceKind, compare};
pub(crate) use comparison::{compare_available, count_unreplicated};
pub(crate) use entries::probe_entries;
pub use entries::{EntryObstacle, SentEntry, send_entry, survey_entries};
pub use entry_history::{ENTRY_HISTORY_TAG, entry_history_name, entry_history_position};
pub use exposure::Exposure;
pub use frame::{RequestKind, RequestToken};
pub use healing::{DamagedVersion, DataReport, DataSide};
pub(crate) use healing::{DataOptions, OLDER_RELEASE, check_data};
pub use peer::{ExactError, ExactPeer, ExactRequest, ExactTransport, PeerInfo, RESPONSE_BYTES_MAX};
pub use quorate_delivery::{ReplicaRights, ReplicaSender};
pub use receiver::{EntryAccess, ExactResponse, SenderAccess, receive};
pub(crate) use removals::{RemovalNotice, SiteKnowledge, exchange_notices, has_notices};
pub use s3_transport::{QUERY_PARAMETER, SUPPORT_HEADER};
pub use sender::{Sent, send_change};
