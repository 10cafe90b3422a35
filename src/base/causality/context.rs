//! Causal context: an opaque token that records which writes of a key a client has seen. The client
//! receives it from a read and sends it with its next write.
//!
//! The token is unpadded base64url. It encodes these fields, with all integers in LEB128:
//!
//! 1. The format version (1 byte).
//! 2. The highest HLC timestamp seen.
//! 3. The list of node ids.
//! 4. The version vector entries (node index, boot counter, actor epoch, counter).
//! 5. An 8-byte checksum over the preceding fields and the key that the context belongs to.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::codec::murmur128;
use crate::types::NodeId;

use super::dot::{Actor, Dot};
use super::hybrid_clock::HybridTime;
use super::vector::VersionVector;

/// Maximum length of an encoded context, in bytes. The context must fit in an HTTP header.
pub const CONTEXT_TEXT_MAX: usize = 16 << 10;

/// Format version that this release writes.
const FORMAT: u8 = 1;
const CHECKSUM_BYTES: usize = 8;
/// Exclusive upper limit for counters in a context. Real counters never reach the limit, and a
/// counter below it can be incremented without overflow.
const COUNTER_MAX: u64 = 1 << 48;

/// The writes of one key that a client has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CausalContext {
    /// Version vector of the writes seen.
    pub seen: VersionVector,
    /// Upper bound on the timestamps of those writes. A superseding write gets a higher timestamp.
    pub time: HybridTime,
}

/// Error from decoding a causal context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidContext {
    /// The context exceeds [`CONTEXT_TEXT_MAX`].
    #[error("the context is longer than {CONTEXT_TEXT_MAX} bytes")]
    TooLong,
    /// The context is malformed, or was issued for a different key.
    #[error(
        "the context is corrupt or belongs to a different key; send it exactly as it was \
         returned for this key"
    )]
    Foreign,
    /// The context was issued by a newer release.
    #[error("the context has format {0}, which this release does not support")]
    Newer(u8),
}

/// Error for a context with too many actors to encode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the key has writes from {actors} actors, which is too many to encode in a context")]
pub struct ContextTooLong {
    /// Number of actors in the version vector.
    pub actors: usize,
}

impl CausalContext {
    /// Encodes the context for the key identified by `scope`.
    ///
    /// # Errors
    /// Returns [`ContextTooLong`] if the result would exceed [`CONTEXT_TEXT_MAX`].
    pub fn encode(&self, scope: &[u8]) -> Result<String, ContextTooLong> {
        let mut nodes: Vec<NodeId> = self.seen.iter().map(|(actor, _)| actor.node).collect();
        nodes.dedup();
        let mut bytes = vec![FORMAT];
        write_varint(&mut bytes, self.time.0);
        write_varint(&mut bytes, nodes.len() as u64);
        for node in &nodes {
            bytes.extend_from_slice(node.as_bytes());
        }
        write_varint(&mut bytes, self.seen.len() as u64);
        for (actor, counter) in self.seen.iter() {
            let index = nodes.partition_point(|node| *node < actor.node);
            write_varint(&mut bytes, index as u64);
            write_varint(&mut bytes, u64::from(actor.boot));
            write_varint(&mut bytes, actor.stint);
            write_varint(&mut bytes, counter);
        }
        let sum = checksum(scope, &bytes);
        bytes.extend_from_slice(&sum);
        let text = URL_SAFE_NO_PAD.encode(bytes);
        if text.len() > CONTEXT_TEXT_MAX {
            return Err(ContextTooLong { actors: self.seen.len() });
        }
        Ok(text)
    }

    /// Decodes a context for the key identified by `scope`.
    ///
    /// # Errors
    /// Returns [`InvalidContext`] if `text` is not a valid context for that key.
    pub fn decode(text: &str, scope: &[u8]) -> Result<Self, InvalidContext> {
        if text.len() > CONTEXT_TEXT_MAX {
            return Err(InvalidContext::TooLong);
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| InvalidContext::Foreign)?;
        let (body, sum) =
            bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(InvalidContext::Foreign)?;
        if checksum(scope, body) != *sum {
            return Err(InvalidContext::Foreign);
        }
        match body.split_first() {
            Some((&FORMAT, rest)) => decode_body(rest).ok_or(InvalidContext::Foreign),
            Some((&format, _)) => Err(InvalidContext::Newer(format)),
            None => Err(InvalidContext::Foreign),
        }
    }
}

pub(super) fn checksum(scope: &[u8], bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut all = Vec::with_capacity(scope.len() + bytes.len() + 8);
    all.extend_from_slice(&(scope.len() as u64).to_le_bytes());
    all.extend_from_slice(scope);
    all.extend_from_slice(bytes);
    let hash = murmur128(&all);
    let mut sum = [0; CHECKSUM_BYTES];
    sum.copy_from_slice(&hash.to_le_bytes()[..CHECKSUM_BYTES]);
    sum
}

fn decode_body(mut input: &[u8]) -> Option<CausalContext> {
    let input = &mut input;
    let time = HybridTime(read_varint(input)?);
    let nodes = read_varint(input)?;
    let mut node_ids = Vec::new();
    for _ in 0..nodes {
        let (node, rest) = input.split_first_chunk::<16>()?;
        node_ids.push(NodeId::from_bytes(*node));
        *input = rest;
    }
    let mut seen = VersionVector::default();
    for _ in 0..read_varint(input)? {
        let node = *node_ids.get(usize::try_from(read_varint(input)?).ok()?)?;
        let boot = u32::try_from(read_varint(input)?).ok()?;
        let actor = Actor { node, boot, stint: read_varint(input)? };
        let counter = read_varint(input).filter(|counter| *counter < COUNTER_MAX)?;
        seen.add(Dot { actor, counter });
    }
    input.is_empty().then_some(CausalContext { seen, time })
}

fn write_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    bytes.push((number & 0x7f) as u8);
}

fn read_varint(input: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for index in 0..10 {
        let (&byte, rest) = input.split_first()?;
        *input = rest;
        let bits = u64::from(byte & 0x7f);
        if index == 9 && bits > 1 {
            return None;
        }
        number |= bits << (7 * index);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{CONTEXT_TEXT_MAX, CausalContext, InvalidContext, checksum};
    use crate::causality::{Actor, HybridTime, VersionVector};
    use crate::types::NodeId;
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use proptest::prelude::*;

    fn contexts() -> impl Strategy<Value = CausalContext> {
        let entry = (0u8..6, any::<u32>(), any::<u64>(), 1u64..1 << 47);
        (prop::collection::vec(entry, 0..20), any::<u64>()).prop_map(|(entries, time)| {
            let seen: Vec<(Actor, u64)> = entries
                .into_iter()
                .map(|(node, boot, stint, counter)| {
                    (Actor { node: NodeId::from_bytes([node; 16]), boot, stint }, counter)
                })
                .collect();
            CausalContext { seen: seen.into(), time: HybridTime(time) }
        })
    }

    proptest! {
        #[test]
        fn context_round_trips(context in contexts()) {
            let text = context.encode(b"bucket/key").unwrap();

            prop_assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)));
            prop_assert_eq!(CausalContext::decode(&text, b"bucket/key"), Ok(context));
        }

        #[test]
        fn context_for_other_key_is_rejected(context in contexts()) {
            let text = context.encode(b"bucket/key").unwrap();

            prop_assert_eq!(CausalContext::decode(&text, b"bucket/kez"), Err(InvalidContext::Foreign));
        }

        #[test]
        fn modified_context_is_rejected(context in contexts(), at: prop::sample::Index, by in 1u8..64) {
            let text = context.encode(b"k").unwrap();
            let mut bytes = URL_SAFE_NO_PAD.decode(&text).unwrap();
            let at = at.index(bytes.len());
            bytes[at] ^= by;

            let changed = URL_SAFE_NO_PAD.encode(bytes);

            prop_assert!(CausalContext::decode(&changed, b"k").is_err());
        }

        #[test]
        fn arbitrary_input_is_rejected_without_panic(text: String, bytes: Vec<u8>) {
            prop_assert!(CausalContext::decode(&text, b"k").is_err());
            // Malformed input with a valid checksum must not cause a panic either.
            let checksummed = [&bytes[..], &checksum(b"k", &bytes)].concat();
            drop(CausalContext::decode(&URL_SAFE_NO_PAD.encode(checksummed), b"k"));
        }
    }

    #[test]
    fn newer_format_is_reported() {
        let bytes = [9, 1, 2, 3];
        let checksummed = [&bytes[..], &checksum(b"k", &bytes)].concat();

        let result = CausalContext::decode(&URL_SAFE_NO_PAD.encode(checksummed), b"k");

        assert_eq!(result, Err(InvalidContext::Newer(9)));
    }

    #[test]
    fn length_limit_applies_to_encoding_and_decoding() {
        let seen = |actors: u64| -> VersionVector {
            let node = NodeId::from_bytes([1; 16]);
            let actor = |stint| (Actor { node, boot: 1, stint }, 1);
            (0..actors).map(actor).collect::<Vec<_>>().into()
        };
        let time = HybridTime(1);

        assert!(CausalContext { seen: seen(1_000), time }.encode(b"k").is_ok());
        assert_eq!(
            CausalContext { seen: seen(9_000), time }.encode(b"k").unwrap_err().actors,
            9_000
        );
        let long = "A".repeat(CONTEXT_TEXT_MAX + 1);
        assert_eq!(CausalContext::decode(&long, b"k"), Err(InvalidContext::TooLong));
    }
}
