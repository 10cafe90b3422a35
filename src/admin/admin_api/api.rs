//! Request and response types for cluster initialization, buckets, objects and credentials.

use std::fmt;

use serde::{Deserialize, Serialize};

use quorate_base::types::{BucketId, ClusterId, Code};
use quorate_catalog::PackingStatus;
use quorate_cluster::tables::Level;
use quorate_registry::settings::{
    Exposure, KvMode, OpenUploads, Quota, Right, StorageAmount, StorageClass,
};

/// The body of `POST /v1/cluster/init`, which creates the first layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitRequest {
    /// The number of initial nodes, including the node that receives the request. More nodes can be
    /// added later.
    pub expect: u32,
    /// The time to wait for those nodes, in seconds. The default is 60.
    #[serde(default = "default_wait_seconds")]
    pub wait_seconds: u32,
}

const fn default_wait_seconds() -> u32 {
    60
}

/// The layout of the initialized cluster. Either this request or an earlier request created the
/// layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitReport {
    /// The cluster ID.
    pub cluster_id: ClusterId,
    /// The layout version. It is 1 until the membership changes.
    pub layout_version: u64,
    /// The names of the nodes in the layout.
    pub nodes: Vec<String>,
    /// The nodes that did not confirm the layout during this request, each with the reason. A node
    /// that lacks the layout fetches it later.
    pub missed: Vec<String>,
}

/// The query parameters of `GET /v1/locate`, which identify one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocateQuery {
    /// The bucket name.
    pub bucket: String,
    /// The object key.
    pub key: String,
}

/// The owner ID of buckets that an operator creates without an owner. No credential has this owner
/// ID.
pub const OPERATOR_OWNER_ID: &str = "operator";

/// The body of `POST /v1/buckets`, which creates a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateBucketRequest {
    /// The bucket name.
    pub name: String,
    /// The consistency level. The default is the node's `s3.default_level`.
    #[serde(default)]
    pub level: Option<Level>,
    /// The replication factor, which cannot be changed later. The default is 3.
    #[serde(default)]
    pub n: Option<u8>,
    /// The access key ID of the credential that will own the bucket. If it is omitted, no
    /// credential owns the bucket and only the operator can delete it.
    #[serde(default)]
    pub owner: Option<String>,
    /// The mode of the key-value API in this bucket, which cannot be changed later. If it is
    /// omitted, the mode is `siblings` at a sloppy level, and otherwise `strong`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kv: Option<KvMode>,
}

/// The body of `PATCH /v1/buckets/{name}`. Omitted fields keep their current values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetBucketRequest {
    /// The new consistency level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// The new default storage class, used for objects that are written without a class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<StorageClass>,
    /// The new quota in bytes. 0 removes the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// The new quota in objects, where each version counts as one object. 0 removes the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_objects: Option<u64>,
    /// Whether the ACLs of objects take effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_acls: Option<bool>,
}

/// The body of `PATCH /v1/keys/{id}`, which sets the combined quota of all buckets that the
/// credential owns. Omitted fields keep their current values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetKeyRequest {
    /// The new quota in bytes. 0 removes the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// The new quota in objects. 0 removes the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_objects: Option<u64>,
}

/// The body of `PATCH /v1/buckets/{name}/grants`, which changes a credential's permissions on a
/// bucket that it does not own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantRequest {
    /// The access key ID of the credential.
    pub access_key_id: String,
    /// The permissions to add to those that the credential already has.
    #[serde(default)]
    pub grant: Vec<Right>,
    /// The permissions to remove.
    #[serde(default)]
    pub revoke: Vec<Right>,
}

/// A credential's permissions on a bucket that it does not own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantInfo {
    /// The bucket name.
    pub bucket: String,
    /// The access key ID of the credential; `null` if the credential was deleted.
    pub access_key_id: Option<String>,
    /// The name that the operator gave the credential.
    pub name: Option<String>,
    /// The ID of the account that the credential belongs to.
    pub owner_id: String,
    /// The granted permissions.
    pub rights: Vec<Right>,
}

/// A bucket and its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketInfo {
    /// The bucket name.
    pub name: String,
    /// The bucket ID.
    pub id: BucketId,
    /// The ID of the account that owns the bucket.
    pub owner_id: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// The consistency level.
    pub level: Level,
    /// The mode of the key-value API in this bucket.
    pub kv: KvMode,
    /// The bucket epoch, a counter that increases when a change to the bucket requires replicas to
    /// reject writes from before that change.
    pub epoch: u64,
    /// The replication factor.
    pub n: u8,
    /// The number of replicas that must respond to a read.
    pub r: u8,
    /// The number of replicas that must store a write durably.
    pub w: u8,
    /// A description of the guarantees that `n`, `r` and `w` provide.
    pub label: String,
    /// The number of nodes that can be destroyed at once without losing an acknowledged write,
    /// assuming that repair has not run yet.
    pub survives: u8,
    /// The number of replicas that store a write durably before it is acknowledged. An acknowledged
    /// write is lost only if that many nodes are destroyed before repair runs.
    pub write_acks: u8,
    /// The number of index shards, which spread the bucket's keys across partitions.
    pub index_shards: u16,
    /// The default storage class, used for objects that are written without a class.
    pub class: StorageClass,
    /// The encoding of large objects in the default storage class: `copies` for replication, or an
    /// erasure code such as `4+2`.
    pub kept_as: String,
    /// The bucket's quota.
    pub quota: Quota,
    /// The bucket's current usage, including its key-value entries; `null` in bucket lists.
    pub holds: Option<StorageAmount>,
    /// The open multipart uploads; `null` in bucket lists. Their bytes count towards quotas, in
    /// addition to the stored data in `holds`.
    pub open_uploads: Option<OpenUploads>,
    /// The data that remains to be re-encoded; `null` in bucket lists.
    pub to_reencode: Option<StorageAmount>,
    /// The small objects that are packed or wait to be packed; `null` in bucket lists.
    pub packing: Option<PackingStatus>,
    /// The permissions granted to credentials other than the bucket owner's.
    pub grants: Vec<GrantInfo>,
    /// Whether `access` is anything but `private`.
    pub public: bool,
    /// The public access. Only the request for one bucket searches its objects for public ACLs.
    #[serde(default)]
    pub access: Exposure,
    /// Whether the ACLs of objects take effect.
    #[serde(default)]
    pub object_acls: bool,
}

/// The query parameters of `GET /v1/object/history` and `GET /v1/object/bytes`.
pub type HistoryQuery = LocateQuery;

/// One write to a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteInfo {
    /// The hybrid logical clock (HLC) timestamp of the write, as a string that sorts by time.
    pub stamp: String,
    /// The same timestamp, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The node that assigned the timestamp.
    pub node: String,
    /// The object size in bytes; `null` for a deletion.
    pub size: Option<u64>,
    /// The object's ETag; `null` for a deletion.
    pub etag: Option<String>,
    /// The timestamp of the concurrent write that replaced this one; `null` for the current write.
    pub lost_to: Option<String>,
    /// The version vector of the current write. Each entry has an actor (a writer) and its counter.
    /// An actor is written as `node.boot.stint`: the node, its boot count and the actor epoch.
    pub vector: Vec<String>,
}

/// The current write of a key, and the writes that lost a conflict with a concurrent write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryReport {
    /// The bucket name.
    pub bucket: String,
    /// The object key.
    pub key: String,
    /// A description of the current object's encryption key; omitted if it is not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<String>,
    /// The current write; `null` if the key was never written.
    pub current: Option<WriteInfo>,
    /// The writes that lost a conflict, newest first.
    pub lost: Vec<WriteInfo>,
    /// The replicas that did not respond. They may have writes that this report does not show.
    pub unheard: Vec<String>,
}

/// The data that one node stores for an extent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentReplica {
    /// The node name.
    pub node: String,
    /// The stored data: `copy` for a full replica, a fragment number such as `fragment 3`,
    /// `nothing`, or `unknown` if the node did not respond.
    pub has: String,
}

/// One extent of an object's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentInfo {
    /// The extent ID.
    pub id: String,
    /// The extent size in bytes.
    pub bytes: u64,
    /// The erasure code; `null` if the extent is replicated.
    pub code: Option<Code>,
    /// The nodes that are assigned a replica or fragment of the extent.
    pub owners: Vec<ExtentReplica>,
}

/// The response to `GET /v1/object/bytes`: the encoding and location of an object's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BytesReport {
    /// The bucket name.
    pub bucket: String,
    /// The object key.
    pub key: String,
    /// The object size in bytes.
    pub size: u64,
    /// The replication factor of data that is not erasure-coded.
    pub copies: u8,
    /// The number of extents; 0 if the data is stored inline with the object record.
    pub extents_count: usize,
    /// The offset in bytes at which the object's data begins in its extent, if that extent is a
    /// pack that several objects share; `null` otherwise.
    pub pack_offset: Option<u64>,
    /// The first 64 extents.
    pub extents: Vec<ExtentInfo>,
}

/// The body of `POST /v1/keys`, which creates a credential.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateKeyRequest {
    /// A descriptive name for the credential.
    pub name: String,
    /// The access key ID, which is generated if omitted. Set both this field and
    /// `secret_access_key`, or neither.
    #[serde(default)]
    pub access_key_id: Option<String>,
    /// The secret access key, which is generated if omitted.
    #[serde(default)]
    pub secret_access_key: Option<String>,
}

impl fmt::Debug for CreateKeyRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CreateKeyRequest({}, {:?})", self.name, self.access_key_id)
    }
}

/// A credential that was just created or rotated. No other response contains the secret access key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCreated {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The ID of the account that the credential belongs to.
    pub owner_id: String,
    /// The name that the operator gave the credential.
    pub name: String,
}

impl fmt::Debug for KeyCreated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyCreated({}, {})", self.name, self.access_key_id)
    }
}

/// A credential without its secret access key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyInfo {
    /// The access key ID.
    pub access_key_id: String,
    /// The ID of the account that the credential belongs to.
    pub owner_id: String,
    /// The name that the operator gave the credential.
    pub name: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// The names of the buckets that the credential owns.
    pub buckets: Vec<String>,
    /// The combined quota of those buckets.
    #[serde(default)]
    pub quota: Quota,
    /// The credential's permissions on buckets that it does not own.
    #[serde(default)]
    pub grants: Vec<GrantInfo>,
}
