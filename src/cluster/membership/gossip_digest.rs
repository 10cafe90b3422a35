//! The digest at the start of a chitchat message, which chitchat offers no way to change. This module
//! performs no I/O.

use std::collections::BTreeMap;

use chitchat::{ChitchatId, Deserializable, Serializable};

/// The size of the heartbeat and the two versions that follow each ID in a digest.
pub(super) const VERSIONS_BYTES: usize = 24;
/// The last header byte of the messages that start with a digest, which are SYN and SYN-ACK.
const TYPES_WITH_DIGEST: [u8; 2] = [0, 1];

/// An encoded message whose digest has been decoded.
pub(super) struct DigestMessage<'a> {
    header: &'a [u8; 4],
    pub(super) entries: BTreeMap<ChitchatId, [u8; VERSIONS_BYTES]>,
    rest: &'a [u8],
}

impl<'a> DigestMessage<'a> {
    /// Returns `None` unless `message` starts with a valid digest.
    pub(super) fn decode(message: &'a [u8]) -> Option<Self> {
        let (header, mut rest) = message.split_first_chunk::<4>()?;
        if !TYPES_WITH_DIGEST.contains(&header[3]) {
            return None;
        }
        let mut entries = BTreeMap::new();
        for _ in 0..u16::deserialize(&mut rest).ok()? {
            let id = ChitchatId::deserialize(&mut rest).ok()?;
            let (versions, following) = rest.split_first_chunk()?;
            entries.insert(id, *versions);
            rest = following;
        }
        Some(Self { header, entries, rest })
    }

    /// Replaces the heartbeat of `id`, if the digest lists it.
    pub(super) fn set_heartbeat(&mut self, id: &ChitchatId, heartbeat: u64) {
        if let Some(field) = self.entries.get_mut(id).and_then(|it| it.first_chunk_mut()) {
            *field = heartbeat.to_le_bytes();
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut message = self.header.to_vec();
        // Entries are only ever removed, so their number still fits.
        (self.entries.len() as u16).serialize(&mut message);
        for (id, versions) in &self.entries {
            id.serialize(&mut message);
            message.extend_from_slice(versions);
        }
        message.extend_from_slice(self.rest);
        message
    }
}
