//! The checks that a change from another cluster must pass before it is applied. This module
//! performs no I/O.
//!
//! A site is trusted like a member, so its changes are only validated. The sender of bucket
//! replication is an ordinary S3 client. It cannot set owners or ACLs, and it needs the permissions
//! for the tags and locks that it sends.

use std::time::Duration;

use quorate_base::causality::HybridTime;
use quorate_base::codec::object_checksum::{Checksum, ChecksumAlgorithm};
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::stored::Stamps;
use quorate_catalog::{METADATA_PREFIXES, MasterKeyRef, ObjectLock, VersionName};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{ChangeSource, DefaultEncryption, EventKind, Tags};

use super::change::{ReplicaChange, ReplicaError, SourceEncryption, SourceObject, SourceState};

/// The furthest that a time in a change may be ahead of the receiver's clock. A stamp from the far
/// future would win against all later writes of other clusters.
const CLOCK_LEAD_MAX: Duration = Duration::from_secs(15 * 60);

/// The maximum size of an object in bytes, which is 10,000 parts of 5 GiB.
const OBJECT_BYTES_MAX: u64 = 10_000 * (5 << 30);

/// The maximum number of parts of an object.
const PARTS_MAX: usize = 10_000;

/// The maximum total size of the stored headers, in bytes.
const HEADER_BYTES_MAX: usize = 64 << 10;

/// The maximum size of an ETag, a checksum or a wrapped key, in bytes.
const FIELD_BYTES_MAX: usize = 128;

/// The maximum size of the key ID and the encryption context together, in bytes.
const KMS_ATTRIBUTE_BYTES_MAX: usize = 16 << 10;

/// The end of the year 9999, after which a date cannot be shown.
const DATE_MAX: UnixMillis = UnixMillis(253_402_300_799_999);

/// The optional permissions of a bucket replication request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaRights {
    /// The key for which the request was authorized, if any.
    pub key: Option<Key>,
    /// Whether the sender may set tags (`s3:ReplicateTags`).
    pub may_tag: bool,
    /// Whether the sender may set a retention period (`s3:PutObjectRetention`).
    pub may_retain: bool,
    /// Whether the sender may set or remove a legal hold (`s3:PutObjectLegalHold`).
    pub may_hold: bool,
}

/// The authenticated origin of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaSender {
    /// The bucket replication of another cluster.
    Bucket(ReplicaRights),
    /// The site with this name.
    Site(String),
}

impl ReplicaSender {
    pub(super) fn source(&self) -> ChangeSource {
        match self {
            Self::Bucket(_) => ChangeSource::Replication,
            Self::Site(name) => ChangeSource::Site(name.clone()),
        }
    }

    pub(super) fn check_key(&self, key: &Key) -> Result<(), ReplicaError> {
        match self {
            Self::Bucket(rights) if rights.key.as_ref() != Some(key) => {
                Err(ReplicaError::Invalid("its key differs from the key of the request"))
            }
            _ => Ok(()),
        }
    }
}

/// Rejects a change with the problem of the first condition that does not hold.
fn require(conditions: &[(bool, &'static str)]) -> Result<(), ReplicaError> {
    let violated = conditions.iter().find(|(holds, _)| !holds);
    violated.map_or(Ok(()), |&(_, problem)| Err(ReplicaError::Invalid(problem)))
}

/// Validates a change, and removes the fields that its sender must not set.
pub(super) fn admit(
    change: &mut ReplicaChange,
    sender: &ReplicaSender,
    bucket: &BucketRecord,
    now: UnixMillis,
) -> Result<(), ReplicaError> {
    sender.check_key(&change.key)?;
    if change.is_versioned != bucket.is_versioned() {
        return Err(ReplicaError::Unready(
            "only one of the two buckets is versioned; enable versioning on both",
        ));
    }
    let is_withdrawal = matches!(change.state, SourceState::Withdrawn { .. });
    let is_first = change.name == VersionName::FIRST;
    require(&[
        (change.is_null || !is_first, "its version ID is reserved"),
        (change.is_versioned || is_first, "an unversioned object has a version ID"),
        (change.is_versioned || !is_withdrawal, "an unversioned object is withdrawn"),
        (!is_first || change.state != SourceState::Marker, "a marker has no version ID"),
    ])?;
    let order = HybridTime(change.name.not_before());
    let Stamps { data, metadata, survived, .. } = change.stamps;
    let times =
        [order, change.written, data.time, metadata.time, survived.unwrap_or_default().time];
    let lead = |time: HybridTime| Duration::from_millis(time.millis().saturating_sub(now.0));
    if times.into_iter().any(|time| lead(time) > CLOCK_LEAD_MAX) {
        return Err(ReplicaError::Unready(
            "the change is more than 15 minutes in the future; check the clocks of both clusters",
        ));
    }
    if let SourceState::Object(object) = &mut change.state {
        validate(object)?;
        object.settings.written = None;
        if let ReplicaSender::Bucket(rights) = sender {
            check_rights(object, change.kind, rights)?;
            check_bucket(object, bucket)?;
            (object.settings.owner, object.settings.acl) = (None, None);
        }
    }

    Ok(())
}

fn check_rights(
    object: &SourceObject,
    kind: EventKind,
    rights: &ReplicaRights,
) -> Result<(), ReplicaError> {
    let sets_tags = !object.settings.tags.is_empty()
        || matches!(kind, EventKind::PutTagging | EventKind::DeleteTagging);
    let needs = [
        (sets_tags && !rights.may_tag, "s3:ReplicateTags"),
        (object.lock.retention.is_some() && !rights.may_retain, "s3:PutObjectRetention"),
        (object.lock.hold.is_some() && !rights.may_hold, "s3:PutObjectLegalHold"),
    ];
    let missing = needs.into_iter().find(|(is_missing, _)| *is_missing);
    missing.map_or(Ok(()), |(_, action)| Err(ReplicaError::Denied(action)))
}

fn check_bucket(object: &SourceObject, bucket: &BucketRecord) -> Result<(), ReplicaError> {
    if object.lock != ObjectLock::default() && bucket.lock.is_none() {
        return Err(ReplicaError::Unready(
            "the object is locked; enable object lock on the destination bucket",
        ));
    }
    let rule = bucket.settings.encryption.as_ref();
    let is_blocked = matches!(object.encryption, SourceEncryption::Customer(_))
        && rule.is_some_and(DefaultEncryption::blocks_customer_keys);
    require(&[(!is_blocked, "the destination bucket blocks customer-provided keys (SSE-C)")])
}

/// Checks that a PUT, a multipart upload or an import could have created `object`.
fn validate(object: &SourceObject) -> Result<(), ReplicaError> {
    let header_bytes = object.headers.iter().map(|(name, value)| name.len() + value.len());
    let tags = object.settings.tags.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let parts = &object.parts;
    let has_checksums = are_checksums(object.checksums.iter())
        && parts.iter().all(|part| are_checksums(part.checksums()));
    let is_layout = parts.len() <= PARTS_MAX
        && parts.windows(2).all(|pair| pair[0].number < pair[1].number)
        && (parts.is_empty() || sum(parts.iter().map(|part| part.size)) == object.size);
    let is_encryption = match &object.encryption {
        SourceEncryption::Plain | SourceEncryption::Cluster => true,
        SourceEncryption::Named(_, attributes) => {
            let texts = || attributes.key_id.iter().chain(&attributes.context);
            texts().map(String::len).sum::<usize>() <= KMS_ATTRIBUTE_BYTES_MAX
                && texts().all(|text| text.bytes().all(|byte| byte.is_ascii_graphic()))
        }
        SourceEncryption::Customer(encryption) => {
            let sizes = encryption.body_sizes(object.size, parts);
            encryption.kept_by == MasterKeyRef::Client
                && encryption.kms.is_none()
                && encryption.wrapped.len() <= FIELD_BYTES_MAX
                && sizes.len() == encryption.salts.len()
                && sizes.len() <= 2 * PARTS_MAX
                && sum(sizes.into_iter()) == object.size
        }
    };
    require(&[
        (object.size <= OBJECT_BYTES_MAX, "it is too large"),
        (is_token(&object.etag), "its ETag is malformed"),
        (header_bytes.sum::<usize>() <= HEADER_BYTES_MAX, "its headers are too large"),
        (object.headers.iter().all(is_stored_header), "it has a header that is not stored"),
        (Tags::imported(tags).is_ok(), "its tags are not allowed"),
        (object.lock.retention.is_none_or(|it| it.until <= DATE_MAX), "its lock never ends"),
        (has_checksums, "a checksum is malformed"),
        (is_layout, "its parts do not add up to the object"),
        (is_encryption, "its encryption metadata is malformed"),
    ])
}

fn sum(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add)
}

/// Returns whether `text` can appear between the quotes of a header.
fn is_token(text: &str) -> bool {
    text.len() <= FIELD_BYTES_MAX && text.bytes().all(|it| it.is_ascii_graphic() && it != b'"')
}

fn are_checksums<'a>(checksums: impl Iterator<Item = &'a Checksum>) -> bool {
    let mut checksums = checksums.enumerate();
    checksums.all(|(index, sum)| index < ChecksumAlgorithm::ALL.len() && is_token(&sum.value))
}

/// Returns whether S3 stores this header. A GET returns every stored header unchanged.
fn is_stored_header((name, value): &(String, String)) -> bool {
    match name.as_str() {
        "cache-control"
        | "content-disposition"
        | "content-encoding"
        | "content-language"
        | "content-type"
        | "expires" => true,
        "x-amz-website-redirect-location" => {
            ["/", "http://", "https://"].iter().any(|prefix| value.starts_with(prefix))
        }
        name => METADATA_PREFIXES.iter().any(|prefix| name.starts_with(prefix)),
    }
}

#[cfg(test)]
mod tests {
    use super::{ObjectLock, SourceEncryption, SourceObject, Tags, validate};
    use quorate_catalog::ObjectSettings;
    use quorate_registry::settings::StorageClass;

    fn object_with_tags(count: usize) -> SourceObject {
        let pairs = (0..count).map(|index| (format!("key-{index}"), "value".to_owned()));
        let tags = Tags::new(pairs, count).unwrap();
        SourceObject {
            size: 1,
            etag: "etag".to_owned(),
            headers: Vec::new(),
            checksums: Vec::new(),
            parts: Vec::new(),
            lock: ObjectLock::default(),
            settings: ObjectSettings { tags, ..ObjectSettings::default() },
            class: StorageClass::default(),
            encryption: SourceEncryption::Plain,
        }
    }

    #[test]
    fn a_replica_may_have_as_many_tags_as_an_imported_object() {
        validate(&object_with_tags(Tags::STORED_MAX)).unwrap();
        validate(&object_with_tags(Tags::STORED_MAX + 1)).unwrap_err();
    }
}
