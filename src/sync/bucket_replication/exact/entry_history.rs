//! The history of a backup's key-value entries, which have no versions of their own.
//!
//! A tag of the backup names a second bucket of the same owner. Before a received change is applied,
//! the entry's values are saved there as the object `BUCKET/TIME-SUFFIX`, in the format of `quorate kv
//! export`, with an empty list for a new key. The state of a key at some time is therefore its first
//! later object, or else its entry.
//!
//! # Invariants
//! 1. No change is applied unless the values that it could replace are durable in the history.
//! 2. The sender needs no access to the history, and does not choose the times in it.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};

use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::{Catalog, CatalogError, NewEncryption, NewObject, WriteCondition};
use quorate_delivery::ReplicaError;
use quorate_macros::boxed;
use quorate_network::signature::dates;
use quorate_registry::backup::{COPY_PREFIX, INVENTORY_BUCKET};
use quorate_registry::{BucketRecord, Registry};

use crate::bucket_replication::SavedBody;
use crate::bucket_replication::entry_line::read_line;

/// The bucket tag whose value is the name of the bucket that receives the history.
pub const ENTRY_HISTORY_TAG: &str = "quorate:entry-history";

/// Returns the text that sorts after the history of `bucket` before `time`, and before the rest of it.
#[must_use]
pub fn entry_history_position(bucket: &str, time: UnixMillis) -> String {
    format!("{bucket}/{}", dates::iso(time))
}

/// Returns the name of the bucket with the history of `bucket`. The tag of a backup's inventory applies
/// to the copies that a source creates, because the source may not tag them.
#[must_use]
pub fn entry_history_name(registry: &Registry, bucket: &BucketRecord) -> Option<String> {
    let tag = |it: &BucketRecord| it.settings.tags.get(ENTRY_HISTORY_TAG).map(str::to_owned);
    let is_copy = bucket.name.as_str().starts_with(COPY_PREFIX);
    let inventory = is_copy.then(|| registry.bucket(INVENTORY_BUCKET)).flatten();
    tag(bucket).or_else(|| tag(&*inventory.filter(|it| it.owner == bucket.owner)?))
}

fn history_of(
    catalog: &Catalog,
    bucket: &BucketRecord,
) -> Result<Option<Arc<BucketRecord>>, ReplicaError> {
    let Some(name) = entry_history_name(catalog.registry(), bucket) else { return Ok(None) };
    match catalog.registry().bucket(&name) {
        Some(history) if history.owner == bucket.owner && history.id != bucket.id => {
            Ok(Some(history))
        }
        _ => Err(ReplicaError::Unready(
            "cannot save the history of an entry; the destination's tag quorate:entry-history must \
             name another bucket of the same owner",
        )),
    }
}

/// Saves the current values of `key`, if its bucket has a history.
///
/// # Errors
/// Returns an error if the values are not known to be saved.
#[boxed]
pub(super) async fn save(
    catalog: &Catalog,
    bucket: &BucketRecord,
    key: &Key,
) -> Result<(), ReplicaError> {
    let Some(history) = history_of(catalog, bucket)? else { return Ok(()) };
    let line = read_line(catalog, bucket, key).await?;

    // A time from before the read could precede the object of a concurrent change that the read saw.
    let context = catalog.coordinator().context();
    let (now, unique) = (context.now(), context.entropy.next_u64());
    let position = entry_history_position(bucket.name.as_str(), UnixMillis(now.millis()));
    let name = Key::new(format!("{position}-{:016x}{unique:016x}", now.0))
        .map_err(|error| CatalogError::Refused { reason: error.to_string() })?;
    // The values may have been stored encrypted, whatever the history's default is.
    let encryption = Box::pin(catalog.new_encryption(&history, &name, &NewEncryption::Cluster));
    let encryption = Some(Box::new(encryption.await?));
    let (object, length) = (NewObject { encryption, ..NewObject::default() }, line.len() as u64);
    let mut body = SavedBody::new(stream::iter([Ok(line)]).boxed(), length);
    Box::pin(catalog.put_object(&history, name, object, WriteCondition::Always, &mut body)).await?;
    Ok(())
}
