//! The admission of node incarnations to gossip.
//!
//! Every start of a node creates an incarnation, and chitchat panics if its digest of all
//! incarnations does not fit in one message. It learns incarnations only from received digests and
//! cannot evict them, so those that would not fit are removed from a message before it sees them.
//!
//! # Invariants
//! 1. The admitted incarnations always fit in one message.
//! 2. The last third of the capacity is reserved for the latest incarnations of nodes that have not
//!    restarted often. A node in a restart loop appears down until its old incarnations expire.

use std::collections::{BTreeMap, BTreeSet};

use chitchat::{Chitchat, ChitchatId, Serializable};

use quorate_base::types::SortSmall;

use super::gossip_digest::{DigestMessage, VERSIONS_BYTES};

/// The bytes available for incarnations in a chitchat message: 65,507 minus 103 bytes of overhead.
pub(super) const INCARNATION_BYTES_MAX: usize = 65_404;
const UNRESERVED_BYTES: usize = INCARNATION_BYTES_MAX * 2 / 3;
/// The number of incarnations at which a node may no longer use the reserve.
const RESTARTS_MAX: usize = 4;

/// Returns the size of an incarnation in a digest.
pub(super) fn digest_bytes(id: &ChitchatId) -> usize {
    id.serialized_len() + VERSIONS_BYTES
}

/// Returns `message` with only the admitted incarnations, or `None` if it needs no change.
pub(super) fn admit(chitchat: &Chitchat, message: &[u8]) -> Option<Vec<u8>> {
    let known = || chitchat.node_states().keys();
    if known().map(digest_bytes).sum::<usize>() + message.len() <= UNRESERVED_BYTES {
        return None;
    }
    filter_digest(&counted_incarnations(chitchat), message)
}

/// Returns whether an incarnation of one of this server's nodes may be added.
pub(super) fn has_room_for(chitchat: &Chitchat, id: &ChitchatId) -> bool {
    let counted = counted_incarnations(chitchat).into_iter().chain([id]);
    counted.map(digest_bytes).sum::<usize>() <= INCARNATION_BYTES_MAX
}

fn counted_incarnations(chitchat: &Chitchat) -> BTreeSet<&ChitchatId> {
    let known = || chitchat.node_states().keys();
    // An expiring incarnation is not gossiped, but a node's latest one returns after a partition.
    let expiring: BTreeSet<_> = chitchat.scheduled_for_deletion_nodes().collect();
    let latest: BTreeMap<_, _> = known().map(|id| (&id.node_id, id)).collect();
    known().filter(|id| !expiring.contains(id) || latest.get(&id.node_id) == Some(id)).collect()
}

fn filter_digest(known: &BTreeSet<&ChitchatId>, message: &[u8]) -> Option<Vec<u8>> {
    let mut message = DigestMessage::decode(message)?;
    let entries = &message.entries;
    let latest: BTreeMap<_, _> = entries.keys().map(|id| (&id.node_id, id)).collect();
    let is_latest = |id: &ChitchatId| latest.get(&id.node_id).is_some_and(|it| *it == id);
    let mut new: Vec<_> = entries.keys().filter(|id| !known.contains(id)).collect();
    let mut rejected = BTreeSet::new();
    new.sort_small_by_key(|id| !is_latest(id));
    let mut used: usize = known.iter().copied().map(digest_bytes).sum();
    for id in new {
        let restarts = || known.iter().filter(|it| it.node_id == id.node_id).count();
        let may_use_reserve = is_latest(id) && restarts() < RESTARTS_MAX;
        let limit = if may_use_reserve { INCARNATION_BYTES_MAX } else { UNRESERVED_BYTES };
        if used + digest_bytes(id) <= limit {
            used += digest_bytes(id);
        } else {
            rejected.insert(id.clone());
        }
    }
    if rejected.is_empty() {
        return None;
    }
    message.entries.retain(|id, _| !rejected.contains(id));
    Some(message.encode())
}

#[cfg(test)]
mod tests {
    use chitchat::{ChitchatId, ChitchatMessage, Deserializable, Serializable};

    use super::{VERSIONS_BYTES, filter_digest};

    fn id(node: u64, boot: u64) -> ChitchatId {
        ChitchatId::new(format!("{node:032x}"), boot, ([127, 0, 0, 1], 1).into())
    }

    fn syn(ids: &[ChitchatId]) -> Vec<u8> {
        let empty = ChitchatMessage::Syn { cluster_id: "c".into(), digest: Default::default() };
        let empty = empty.serialize_to_vec();
        let mut message = empty[..4].to_vec();
        u16::try_from(ids.len()).unwrap().serialize(&mut message);
        for id in ids {
            id.serialize(&mut message);
            message.extend([7; VERSIONS_BYTES]);
        }
        [&message[..], &empty[6..]].concat()
    }

    fn assert_admits(known: &[ChitchatId], offered: &[ChitchatId], expected: &[ChitchatId]) {
        let filtered = filter_digest(&known.iter().collect(), &syn(offered)).unwrap();
        let decode = |mut bytes: &[u8]| ChitchatMessage::deserialize(&mut bytes).unwrap();
        assert_eq!(decode(&filtered), decode(&syn(expected)));
    }

    #[test]
    fn restart_loop_leaves_capacity_for_other_nodes() {
        let known: Vec<_> = (0..600).map(|boot| id(1, boot)).collect();
        let offered = [id(1, 599), id(1, 600), id(2, 1), id(2, 2)];

        assert_admits(&known, &offered, &[id(1, 599), id(2, 2)]);
    }

    #[test]
    fn incarnations_never_exceed_one_message() {
        let ids: Vec<_> = (0..1_000).map(|node| id(node, 1)).collect();

        assert_admits(&ids[..500], &ids[500..], &ids[500..895]);
    }
}
