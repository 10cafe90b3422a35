//! The address book: a durable record of the name, address and incarnations of every peer seen so
//! far, including peers that are down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::log;
use quorate_base::types::NodeId;
use quorate_store::{Batch, Durability, Family, KeyRange, MetaStore, StoreError, Visit};

use super::facts;
use super::gossip::PeerState;
use super::incarnations::{IncarnationRecord, LivenessMarker};

/// The key prefix of an entry in the local column family. The peer's node ID follows it.
const KEY_PREFIX: &[u8] = b"peer|";
/// The maximum number of entries. Further nodes are not recorded.
const ENTRIES_MAX: usize = 1_024;

/// The stored record of one peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRecord {
    /// The node ID.
    #[serde(rename = "n")]
    pub node: NodeId,
    /// The configured node name.
    #[serde(rename = "m")]
    pub name: String,
    /// The last known peer address.
    #[serde(rename = "a")]
    pub address: SocketAddr,
    /// The peer's observed incarnations and liveness markers.
    #[serde(rename = "l")]
    pub incarnations: IncarnationRecord,
    /// Whether the peer published [`facts::SUPPORTS_STORAGE_FEATURES`]. Only the previous release
    /// reads this field, after a rollback.
    #[serde(rename = "k", default, skip_serializing_if = "std::ops::Not::not")]
    pub supports_storage_features: bool,
    /// The [`facts::REVISION`] that the peer last reported.
    #[serde(rename = "r", default, skip_serializing_if = "is_zero")]
    pub revision: u32,
}

const fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Format for PeerRecord {
    const NAME: &'static str = "address book entry";
    const NUMBER: u16 = 1;
}

struct Entry {
    record: PeerRecord,
    stored: bool,
}

/// The durable address book.
pub struct AddressBook {
    meta: Arc<dyn MetaStore>,
    entries: Mutex<BTreeMap<NodeId, Entry>>,
}

fn key(node: NodeId) -> Vec<u8> {
    [KEY_PREFIX, node.as_bytes()].concat()
}

impl AddressBook {
    /// Loads the address book. Unreadable entries are skipped, because gossip will supply them
    /// again.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn open(meta: Arc<dyn MetaStore>) -> Result<Arc<Self>, StoreError> {
        let mut entries = BTreeMap::new();
        let range = KeyRange::prefix(KEY_PREFIX.to_vec());
        meta.scan(Family::Local, &range, &mut |_, value| {
            match decode_format::<PeerRecord>(value) {
                Ok(record) => drop(entries.insert(record.node, Entry { record, stored: true })),
                Err(error) => log::warn!(%error, "skipped an unreadable address book entry"),
            }
            Visit::Next
        })?;
        Ok(Arc::new(Self { meta, entries: Mutex::new(entries) }))
    }

    /// Updates the entries from gossip, skipping `me`. The changes become durable with
    /// [`AddressBook::save`].
    pub fn note(&self, me: NodeId, peers: &[PeerState]) {
        let mut entries = self.entries.lock();
        for peer in peers.iter().filter(|peer| peer.node != me) {
            let Some(name) = peer.facts.get(facts::NAME) else { continue };
            let record = entries.get(&peer.node).map(|entry| &entry.record);
            if record.is_none() && entries.len() >= ENTRIES_MAX {
                continue;
            }
            let mut incarnations = record.map(|record| record.incarnations).unwrap_or_default();
            let marker =
                peer.facts.get(facts::ALIVE).and_then(|text| text.parse::<LivenessMarker>().ok());
            marker.into_iter().for_each(|marker| incarnations.observe(marker));
            let (node, address) = (peer.node, peer.peer_address);
            let supports_storage_features =
                peer.facts.contains_key(facts::SUPPORTS_STORAGE_FEATURES);
            let revision = facts::announced_revision(&peer.facts)
                .or(record.map(|record| record.revision))
                .unwrap_or(facts::PREVIOUS_REVISION);
            let updated = PeerRecord {
                node,
                name: name.clone(),
                address,
                incarnations,
                supports_storage_features,
                revision,
            };
            if record != Some(&updated) {
                entries.insert(node, Entry { record: updated, stored: false });
            }
        }
    }

    /// Writes all changed entries durably. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the write fails. The next call retries those entries.
    pub fn save(&self) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        let mut saved = Vec::new();
        {
            let entries = self.entries.lock();
            for entry in entries.values().filter(|entry| !entry.stored) {
                let bytes = encode_format(&entry.record).map_err(|error| StoreError::Damaged {
                    path: "meta/local/peer".into(),
                    reason: error.to_string(),
                })?;
                batch.put(Family::Local, key(entry.record.node), bytes);
                saved.push(entry.record.clone());
            }
        }
        if saved.is_empty() {
            return Ok(());
        }
        self.meta.write(&[batch], Durability::Synced)?;
        let mut entries = self.entries.lock();
        for record in saved {
            if let Some(entry) =
                entries.get_mut(&record.node).filter(|entry| entry.record == record)
            {
                entry.stored = true;
            }
        }
        Ok(())
    }

    /// Returns the entry for `node`.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<PeerRecord> {
        self.entries.lock().get(&node).map(|entry| entry.record.clone())
    }

    /// Returns the peers that last reported less than `revision`.
    #[must_use]
    pub fn below_revision(&self, revision: u32) -> BTreeSet<NodeId> {
        let entries = self.entries.lock();
        entries.iter().filter(|(_, it)| it.record.revision < revision).map(|(it, _)| *it).collect()
    }

    /// Returns all entries, sorted by node ID.
    #[must_use]
    pub fn all(&self) -> Vec<PeerRecord> {
        self.entries.lock().values().map(|entry| entry.record.clone()).collect()
    }
}

/// This node's liveness marker: an increasing timestamp that is stored before it is published.
/// Peers use it to detect a rolled-back data directory.
pub struct LivenessMarkerStore {
    meta: Arc<dyn MetaStore>,
    last: Mutex<u64>,
}

const MARKER_KEY: &[u8] = b"alive";

impl LivenessMarkerStore {
    /// Loads the last marker, which is 0 if none was ever stored.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn open(meta: Arc<dyn MetaStore>) -> Result<Self, StoreError> {
        let stored = meta.get(Family::Local, MARKER_KEY)?;
        let last = stored
            .and_then(|bytes| Some(u64::from_le_bytes(bytes[..].try_into().ok()?)))
            .unwrap_or_default();
        Ok(Self { meta, last: Mutex::new(last) })
    }

    /// Returns the last durable marker.
    #[must_use]
    pub fn last(&self) -> u64 {
        *self.last.lock()
    }

    /// Stores and returns a new marker, which is `wall` or the last marker plus one, whichever is
    /// greater. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the write fails. The caller must not publish a new marker in that case.
    pub fn give(&self, wall: u64) -> Result<u64, StoreError> {
        let mut last = self.last.lock();
        let marker = wall.max(last.saturating_add(1));
        let mut batch = Batch::new();
        batch.put(Family::Local, MARKER_KEY, marker.to_le_bytes().to_vec());
        self.meta.write(&[batch], Durability::Synced)?;
        *last = marker;
        Ok(marker)
    }
}
