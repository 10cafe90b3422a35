//! The changes that the watch hub carries, and the terms in which subscribers select them. The
//! serialized names are part of the peer protocol.

use serde::{Deserialize, Serialize};

use quorate_catalog::Requester;

/// Approximate memory of a queued change without its strings, in bytes.
const CHANGE_OVERHEAD_BYTES: usize = 384;

/// A class of operations. Each class is leased separately, so that a subscriber to writes does not
/// make the gateways forward reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Feed {
    /// S3 requests that change an object, or that create or delete a bucket.
    ObjectWrites,
    /// S3 requests that read an object.
    ObjectReads,
    /// Writes through the key-value API.
    Values,
}

impl Feed {
    /// Returns the bit that represents this feed in a set of feeds.
    pub(super) const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The unit of interest that a node leases from the other members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Topic {
    /// The class of operations.
    pub feed: Feed,
    /// The bucket's name, or `None` for all buckets.
    pub bucket: Option<String>,
}

impl Topic {
    /// Returns the two topics that contain the changes of `bucket` in `feed`.
    pub(super) fn covering(feed: Feed, bucket: &str) -> [Self; 2] {
        [Self { feed, bucket: Some(bucket.to_owned()) }, Self { feed, bucket: None }]
    }
}

/// The keys that a subscriber selects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeySelector {
    /// Exactly this key.
    Exact(String),
    /// All keys with this prefix, which may be empty.
    Prefix(String),
}

/// An operation that a gateway has completed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The class of the operation.
    pub feed: Feed,
    /// The bucket's name.
    pub bucket: String,
    /// The key, or an empty string for an operation on the bucket itself.
    pub key: String,
    /// The description of an S3 operation.
    #[serde(default)]
    pub detail: Option<Box<EventDetail>>,
}

/// The facts about an S3 operation that its event record reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventDetail {
    /// The event name, such as `s3:ObjectCreated:Put`.
    pub name: String,
    /// The gateway's HLC time when the operation completed.
    pub time: u64,
    /// The owner ID of the bucket.
    pub owner: String,
    /// The object's size in bytes.
    pub size: u64,
    /// The object's ETag without quotes, or an empty string if the event has no object.
    pub etag: String,
    /// The version ID, if the bucket is versioned.
    pub version_id: Option<String>,
    /// The object's content type and user metadata, with lowercase names.
    pub headers: Vec<(String, String)>,
    /// The sender of the request.
    pub requester: Requester,
}

impl Change {
    /// Returns the approximate memory and encoded size of the change, in bytes.
    pub(super) fn weight(&self) -> usize {
        let detail = self.detail.as_deref().map_or(0, |detail| {
            let headers = detail.headers.iter().map(|(name, value)| 64 + name.len() + value.len());
            headers.sum::<usize>() + detail.requester.user_agent.len()
        });
        CHANGE_OVERHEAD_BYTES + self.bucket.len() + self.key.len() + detail
    }
}
