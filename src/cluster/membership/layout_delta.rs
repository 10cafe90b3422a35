//! Layout deltas: the difference between two layouts, in the form that members exchange.
//!
//! A delta describes the encoded layout byte by byte, so it covers every field of a layout without
//! knowing any of them.
//!
//! # Invariant
//! Applying a delta yields exactly the layout that its sender had, or an error. Decoding recomputes
//! the digest from the layout's contents, and that digest must equal the one in the delta.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;

use quorate_base::codec::{
    DeltaError, EncodeError, FormatError, apply_delta, decode_format, encode_delta, encode_format,
};
use quorate_base::ring::{Layout, LayoutVersion};
use quorate_network::net::LARGE_CALL_BYTES_MAX;

/// The maximum size of an encoded layout, in bytes. It leaves room for the Paxos state that
/// accompanies a layout in the largest peer message.
pub const LAYOUT_BYTES_MAX: usize = LARGE_CALL_BYTES_MAX - (1 << 20);

/// The identity of a layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LayoutId {
    pub(super) version: LayoutVersion,
    digest: ByteArray<16>,
}

impl LayoutId {
    pub(super) fn of(layout: &Layout) -> Self {
        Self { version: layout.version(), digest: ByteArray::new(layout.digest()) }
    }
}

/// The difference between two layouts. Cloning is cheap.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LayoutDelta {
    /// The layout to which the delta applies.
    pub(super) base: LayoutId,
    /// The layout that the delta produces.
    pub(super) result: LayoutId,
    pub(super) bytes: Bytes,
}

/// The reason why a delta cannot be applied. The remedy is always to transfer the whole layout.
#[derive(Debug, thiserror::Error)]
pub(super) enum LayoutDeltaError {
    #[error("cannot apply a layout delta: this node does not have its base, layout {0}")]
    OtherBase(LayoutVersion),
    #[error("cannot apply a layout delta: the result does not have the digest of layout {0}")]
    OtherResult(LayoutVersion),
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error(transparent)]
    Delta(#[from] DeltaError),
    #[error(transparent)]
    Decode(#[from] FormatError),
}

impl LayoutDelta {
    /// Computes the delta from `base` to `result`, in time linear in their sizes.
    pub(super) fn between(base: &Layout, result: &Layout) -> Result<Self, EncodeError> {
        let bytes = encode_delta(&encode_format(base)?, &encode_format(result)?).into();
        Ok(Self { base: LayoutId::of(base), result: LayoutId::of(result), bytes })
    }

    /// Reconstructs and verifies the resulting layout.
    pub(super) fn apply(&self, base: &Layout) -> Result<Layout, LayoutDeltaError> {
        if LayoutId::of(base) != self.base {
            return Err(LayoutDeltaError::OtherBase(self.base.version));
        }
        let encoded = apply_delta(&encode_format(base)?, &self.bytes, LAYOUT_BYTES_MAX)?;
        let layout = decode_format::<Layout>(&encoded)?;
        match LayoutId::of(&layout) == self.result {
            true => Ok(layout),
            false => Err(LayoutDeltaError::OtherResult(self.result.version)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LayoutDelta, LayoutDeltaError};
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};

    fn first() -> Layout {
        let member = |number: u8| Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a".to_owned()),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let (cluster, members) = (ClusterId::from_bytes([7; 16]), (1..=4).map(member).collect());
        Layout::first(cluster, PartitionCount::new(64).unwrap(), members).unwrap()
    }

    fn successor(layout: &Layout, nonce: u32) -> Layout {
        let mut draft = layout.successor();
        draft.rebalance.nonce = nonce;
        layout.succeeded(draft).unwrap()
    }

    #[test]
    fn delta_applies_only_to_its_base() {
        let (base, same_version) = (successor(&first(), 1), successor(&first(), 2));
        let next = successor(&base, 3);

        let delta = LayoutDelta::between(&base, &next).unwrap();

        assert_eq!(delta.apply(&base).unwrap(), next);
        assert!(matches!(delta.apply(&same_version), Err(LayoutDeltaError::OtherBase(_))));
    }

    #[test]
    fn valid_layout_with_another_digest_is_rejected() {
        let base = first();
        let [delta, other] =
            [1, 2].map(|nonce| LayoutDelta::between(&base, &successor(&base, nonce)).unwrap());

        let mixed = LayoutDelta { bytes: other.bytes, ..delta };

        assert!(matches!(mixed.apply(&base), Err(LayoutDeltaError::OtherResult(_))));
    }

    #[test]
    fn corrupt_delta_never_yields_a_different_layout() {
        let base = first();
        let next = successor(&base, 1);
        let delta = LayoutDelta::between(&base, &next).unwrap();

        for at in 0..delta.bytes.len() {
            let mut bytes = delta.bytes.to_vec();
            bytes[at] ^= 1 << (at % 8);
            let corrupt = LayoutDelta { bytes: bytes.into(), ..delta.clone() };

            assert!(corrupt.apply(&base).ok().is_none_or(|layout| layout == next), "byte {at}");
        }
    }
}
