//! The search for key-value entries that a node stores but a majority of their replicas may lack.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_macros::boxed;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::{ReadDetail, WireRowKey};
use crate::tables::replica::row_format::{RowFlags, record_in};
use crate::tables::replica::row_key::{RowKey, stored_key};
use crate::tables::replica::table::{Presence, TableId};
use crate::tables::replica::version::Version;
use quorate_base::causality::Dot;
use quorate_store::{Family, KeyRange, Visit};

use super::QuorumCoordinator;
use super::level::Level;

/// The number of keys at which a search stops.
const KEYS_MAX: usize = 64;

/// The first keys with values that one node stores, as a replica or as a fallback node. The version
/// of a corrupt row is `None`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StoredValues {
    keys: Vec<(WireRowKey, Option<Version>)>,
}

impl QuorumCoordinator {
    /// Returns the keys with siblings that this node stores in the index shards `shards`.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    #[boxed]
    pub async fn stored_values(
        &self,
        shards: Vec<Bytes>,
    ) -> Result<StoredValues, ReplicationError> {
        let (layout, rows) = (self.layout()?, self.replica.rows());
        let schema = std::sync::Arc::clone(self.replica.schema(TableId::Kv)?);
        rows.barrier().await?;
        let found = rows.scan_with(move |meta| {
            let mut keys = Vec::new();
            let mut visit = |key: &[u8], value: &[u8]| {
                if RowFlags::of(value).presence != Presence::Deleted {
                    let key = Bytes::copy_from_slice(key.get(4..).unwrap_or_default());
                    let (row, version) =
                        (RowKey::parse(TableId::Kv, &key), schema.version_of(record_in(value)));
                    keys.extend(row.map(|row| (WireRowKey::of(&row), version)));
                }
                if keys.len() < KEYS_MAX { Visit::Next } else { Visit::Stop }
            };
            for routing in &shards {
                let prefix = stored_key(layout.partition_of(routing), routing, &[]).to_vec();
                meta.scan(Family::Kv, &KeyRange::prefix(prefix), &mut visit)?;
            }
            Ok(StoredValues { keys })
        });
        Ok(found.await?)
    }

    /// Returns whether the replicas have deleted all of `values`, so that their node is only stale.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed]
    pub async fn are_deleted(
        &self,
        values: StoredValues,
        n: usize,
    ) -> Result<bool, ReplicationError> {
        let schema = self.replica.schema(TableId::Kv)?;
        let is_complete = values.keys.len() < KEYS_MAX;
        for (row, stored) in values.keys {
            let read = self.read(&row.key(), n, Level::Strict, ReadDetail::Record).await?;
            let Some((record, stored)) = read.record.zip(stored) else { return Ok(false) };
            let is_covered = schema.version_of(&record).is_some_and(|current| {
                stored
                    .seen
                    .iter()
                    .all(|(actor, counter)| current.seen.contains(Dot { actor, counter }))
            });
            if !is_covered || schema.record_info(&record)?.presence != Presence::Deleted {
                return Ok(false);
            }
        }
        Ok(is_complete)
    }
}
