//! What the admin API is asked, and what it says of buckets and keys.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::directory::settings::{Amount, KvMode, OpenUploads, Quota, Right, StorageClass};
use crate::replication::Level;
use crate::types::{BucketId, ClusterId, Code};

/// Writes the first layout: `POST /v1/cluster/init`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitRequest {
    /// How many nodes begin, this one included. More can be added later.
    pub expect: u32,
    /// How long to wait for them.
    #[serde(default = "init_wait")]
    pub wait_seconds: u32,
}

const fn init_wait() -> u32 {
    60
}

/// There is a layout, since now or earlier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitReport {
    /// The cluster's id.
    pub cluster_id: ClusterId,
    /// Its version: 1, as long as no members were changed.
    pub layout_version: u64,
    /// The names of its nodes.
    pub nodes: Vec<String>,
    /// Nodes that did not say now that they have it, and why: those that lack it fetch it.
    #[serde(default)]
    pub missed: Vec<String>,
}

/// Asks where a key lies: `GET /v1/locate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocateQuery {
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: String,
}

/// The owner of buckets that an operator creates for nobody: no credential acts for it.
pub const NOBODY: &str = "operator";

/// Creates a bucket: `POST /v1/buckets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateBucketRequest {
    /// Its name.
    pub name: String,
    /// Its level; the configured default if not given.
    #[serde(default)]
    pub level: Option<Level>,
    /// Copies of each record, for ever; 3 if not given.
    #[serde(default)]
    pub n: Option<u8>,
    /// The access key id whose owner it shall belong to; nobody's if not given, so that only
    /// the operator can delete it.
    #[serde(default)]
    pub owner: Option<String>,
    /// What the key-value API keeps under a key, for ever: `siblings` if not given.
    #[serde(default)]
    pub kv: KvMode,
}

/// Changes a bucket: `PATCH /v1/buckets/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetBucketRequest {
    /// Its new level, if that changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// The new storage class of objects that are written without one, if that changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<StorageClass>,
    /// The most bytes that it may hold, if that changes; 0: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// The most objects, if that changes; 0: any. Each version is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_objects: Option<u64>,
}

/// Changes how much all buckets of a credential's owner may hold: `PATCH /v1/keys/{id}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetKeyRequest {
    /// The most bytes, if that changes; 0: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// The most objects, if that changes; 0: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_objects: Option<u64>,
}

/// Changes what a credential may do in a bucket that is not its own:
/// `PATCH /v1/buckets/{name}/grants`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantRequest {
    /// The credential's access key id.
    pub access_key_id: String,
    /// Rights that it gets beside those that it has.
    #[serde(default)]
    pub grant: Vec<Right>,
    /// Rights that it loses.
    #[serde(default)]
    pub revoke: Vec<Right>,
}

/// What a credential may do in a bucket that is not its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantInfo {
    /// The bucket.
    pub bucket: String,
    /// The credential's access key id; none if it was deleted since.
    pub access_key_id: Option<String>,
    /// The operator's name for it.
    pub name: Option<String>,
    /// Who acts with it.
    pub owner_id: String,
    /// What it may do.
    pub rights: Vec<Right>,
}

/// A bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketInfo {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: BucketId,
    /// Its owner.
    pub owner_id: String,
    /// When it was created: milliseconds since 1970 UTC.
    pub created_unix_ms: u64,
    /// Its level.
    pub level: Level,
    /// What the key-value API keeps under a key.
    #[serde(default)]
    pub kv: KvMode,
    /// Counts changes of it that are fenced.
    #[serde(default)]
    pub epoch: u64,
    /// Copies of each record.
    pub n: u8,
    /// How many of them must answer a read.
    pub r: u8,
    /// How many of them must have a write on stable storage.
    pub w: u8,
    /// What these numbers promise, in words.
    pub label: String,
    /// How many nodes may be destroyed at once, before repair, without the loss of an
    /// acknowledged write.
    pub survives: u8,
    /// Copies that are on stable storage before a client hears 200: an acknowledged write is
    /// lost only if that many nodes are destroyed before repair.
    pub write_acks: u8,
    /// Over how many partitions its keys are spread.
    pub index_shards: u16,
    /// The storage class of objects that are written without one.
    #[serde(default)]
    pub class: StorageClass,
    /// How large objects of that class are kept: `copies`, or an erasure code as `4+2`.
    #[serde(default)]
    pub kept_as: String,
    /// How much it may hold.
    #[serde(default)]
    pub quota: Quota,
    /// How much it holds; told of one bucket, not in lists.
    #[serde(default)]
    pub holds: Option<Amount>,
    /// The bucket's open multipart uploads, whose bytes count towards quotas in addition to `holds`. Lists of buckets
    /// omit it.
    #[serde(default)]
    pub open_uploads: Option<OpenUploads>,
    /// How much of it remains to be re-encoded; reported for a single bucket, not in lists.
    #[serde(default)]
    pub to_reencode: Option<Amount>,
    /// Credentials that may do part of what its owner may.
    #[serde(default)]
    pub grants: Vec<GrantInfo>,
    /// Whether its policy or access control list opens it to everybody.
    #[serde(default)]
    pub public: bool,
}

/// Asks for the writes of a key: `GET /v1/object/history`.
pub type HistoryQuery = LocateQuery;

/// One write of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteInfo {
    /// Its stamp, as text that sorts by time.
    pub stamp: String,
    /// The same time: milliseconds since 1970 UTC.
    pub unix_ms: u64,
    /// The node that stamped it.
    pub node: String,
    /// Its bytes; none for a deletion.
    pub size: Option<u64>,
    /// Its ETag; none for a deletion.
    pub etag: Option<String>,
    /// The stamp of the write that it lost to; none for what stands.
    pub lost_to: Option<String>,
    /// The writes that the one that stands has seen, one entry for each actor: `node.boot.stint`
    /// and its count.
    #[serde(default)]
    pub vector: Vec<String>,
}

/// What stands under a key, and what lost to a concurrent write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryReport {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// Under whose key what stands is encrypted, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<String>,
    /// What stands; none if nothing was ever written.
    pub current: Option<WriteInfo>,
    /// What lost, latest first.
    pub lost: Vec<WriteInfo>,
    /// Owners that did not answer: they may know of more.
    pub unheard: Vec<String>,
}

/// Which node has what of an extent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareInfo {
    /// The operator's name for the node.
    pub node: String,
    /// `copy`, `fragment 3`, `nothing`, or `unknown`: it did not answer.
    pub has: String,
}

/// An extent of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentInfo {
    /// Its id.
    pub id: String,
    /// Its bytes.
    pub bytes: u64,
    /// Its erasure code; none if it is copied.
    pub code: Option<Code>,
    /// Its owners.
    pub owners: Vec<ShareInfo>,
}

/// How the bytes of an object are kept: `GET /v1/object/bytes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BytesReport {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The object's bytes.
    pub size: u64,
    /// Copies of what has no code.
    pub copies: u8,
    /// How many extents there are; none if the bytes lie beside the object's head.
    pub extents_count: usize,
    /// The first 64 of them.
    pub extents: Vec<ExtentInfo>,
}

/// Creates a credential: `POST /v1/keys`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateKeyRequest {
    /// The operator's name for it.
    pub name: String,
    /// The access key id; drawn unless given. It and the secret need each other.
    #[serde(default)]
    pub access_key_id: Option<String>,
    /// The secret; drawn unless given.
    #[serde(default)]
    pub secret_access_key: Option<String>,
}

impl fmt::Debug for CreateKeyRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CreateKeyRequest({}, {:?})", self.name, self.access_key_id)
    }
}

/// A new credential, or one with a new secret: the only answer that shows its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCreated {
    /// The public half.
    pub access_key_id: String,
    /// The secret half.
    pub secret_access_key: String,
    /// Who acts with it.
    pub owner_id: String,
    /// The operator's name for it.
    pub name: String,
}

impl fmt::Debug for KeyCreated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyCreated({}, {})", self.name, self.access_key_id)
    }
}

/// A credential without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyInfo {
    /// The public half.
    pub access_key_id: String,
    /// Who acts with it.
    pub owner_id: String,
    /// The operator's name for it.
    pub name: String,
    /// When it was created: milliseconds since 1970 UTC.
    pub created_unix_ms: u64,
    /// The buckets that it owns.
    pub buckets: Vec<String>,
    /// How much these may hold together.
    #[serde(default)]
    pub quota: Quota,
    /// What it may do in buckets of others.
    #[serde(default)]
    pub grants: Vec<GrantInfo>,
}
