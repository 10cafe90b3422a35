//! Labels in operation IDs, which show the kind of each write in a lineage (R11 and R12).
//!
//! The first half of an ID holds the kind and the bucket epoch, and the second half stays random.
//! A stored ID may have no label, and no rule draws a conclusion from such an ID.

use crate::types::OperationId;

use super::rules::OperationKind;

/// Returns `id` with the label of an operation whose ballots are all in the bucket epoch `era`.
#[must_use]
pub fn labelled(id: OperationId, kind: OperationKind, era: u32) -> OperationId {
    let mut bytes = *id.as_bytes();
    bytes[..4].copy_from_slice(match kind {
        OperationKind::Read => b"read",
        OperationKind::Write => b"writ",
        OperationKind::Change => b"chng",
    });
    bytes[4..8].copy_from_slice(&era.to_be_bytes());
    OperationId::from_bytes(bytes)
}

pub(super) fn has_label(id: OperationId, kind: OperationKind, era: u32) -> bool {
    labelled(id, kind, era) == id
}
