//! The wire encoding of the scan results that a replica sends to a coordinator.
//!
//! The encoding is a flat binary format, because a listing page holds a thousand rows and a
//! general-purpose codec would cost more than the scan itself.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The maximum number of rows that a scan visits in one slice before it returns a partial result.
pub(crate) const ROWS_VISITED_MAX: usize = 10_000;

/// One item in the result for a slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScanItem {
    /// A single row.
    Row { sort: Bytes, digest: [u8; 16], tombstone: Tombstone, record: Option<Bytes> },
    /// A common prefix. At least one live row starts with `prefix`, and `witness` is the first such
    /// row.
    Prefix { prefix: Bytes, witness: Bytes, digest: [u8; 16] },
    /// A run of consecutive tombstones that starts at `first`. `digest` covers all their keys and
    /// records, so replicas that report the same run need not send the individual rows.
    Run { first: Bytes, digest: [u8; 16] },
}

/// Whether a row is a tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tombstone {
    /// The key exists.
    Live,
    /// The key is deleted.
    Deleted,
}

impl ScanItem {
    /// Returns the item's position in listing order.
    pub(crate) fn position(&self) -> &Bytes {
        match self {
            Self::Row { sort, .. } => sort,
            Self::Prefix { prefix, .. } => prefix,
            Self::Run { first, .. } => first,
        }
    }

    /// Returns whether both items are equal, ignoring whether the record is included.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Row { sort, digest, tombstone, .. },
                Self::Row {
                    sort: other_sort,
                    digest: other_digest,
                    tombstone: other_tombstone,
                    ..
                },
            ) => sort == other_sort && digest == other_digest && tombstone == other_tombstone,
            _ => self == other,
        }
    }
}

/// A replica's result for one slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SliceRows {
    pub(crate) items: Vec<ScanItem>,
    /// The sort key at which the scan stopped, or `None` if it reached the end of the slice.
    pub(crate) next: Option<Bytes>,
}

impl SliceRows {
    /// Returns whether both results cover the same range and contain the same items.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        self.next == other.next
            && self.items.len() == other.items.len()
            && self.items.iter().zip(&other.items).all(|(one, other)| one.agrees_with(other))
    }

    /// Returns the tombstone runs in order.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &ScanItem> {
        self.items.iter().filter(|item| matches!(item, ScanItem::Run { .. }))
    }

    /// Returns whether every live row includes its record.
    pub(crate) fn has_all_records(&self) -> bool {
        let lacks = |item: &ScanItem| {
            matches!(item, ScanItem::Row { tombstone: Tombstone::Live, record: None, .. })
        };
        !self.items.iter().any(lacks)
    }
}

const ROW: u8 = 0;
const PREFIX: u8 = 1;
const RUN: u8 = 2;
const DELETED: u8 = 1;

fn put_bytes(buffer: &mut BytesMut, bytes: &[u8]) {
    // Sort keys and records are limited to far less than 4 GiB when they are created.
    buffer.put_u32_le(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    buffer.put_slice(bytes);
}

fn take_bytes(input: &mut Bytes) -> Option<Bytes> {
    if input.remaining() < 4 {
        return None;
    }
    let length = usize::try_from(input.get_u32_le()).ok()?;
    (input.remaining() >= length).then(|| input.split_to(length))
}

fn take_digest(input: &mut Bytes) -> Option<[u8; 16]> {
    if input.remaining() < 16 {
        return None;
    }
    let mut digest = [0; 16];
    input.copy_to_slice(&mut digest);
    Some(digest)
}

/// Encodes the results for the slices of a scan, in order.
pub(crate) fn encode_slices(slices: &[SliceRows]) -> Bytes {
    let mut buffer = BytesMut::new();
    for slice in slices {
        buffer.put_u32_le(u32::try_from(slice.items.len()).unwrap_or(u32::MAX));
        for item in &slice.items {
            encode_item(&mut buffer, item);
        }
        match &slice.next {
            None => buffer.put_u8(0),
            Some(next) => {
                buffer.put_u8(1);
                put_bytes(&mut buffer, next);
            }
        }
    }
    buffer.freeze()
}

fn encode_item(buffer: &mut BytesMut, item: &ScanItem) {
    match item {
        ScanItem::Row { sort, digest, tombstone, record } => {
            buffer.put_u8(ROW);
            buffer.put_u8(if *tombstone == Tombstone::Deleted { DELETED } else { 0 });
            put_bytes(buffer, sort);
            buffer.put_slice(digest);
            match record {
                None => buffer.put_u8(0),
                Some(record) => {
                    buffer.put_u8(1);
                    put_bytes(buffer, record);
                }
            }
        }
        ScanItem::Prefix { prefix, witness, digest } => {
            buffer.put_u8(PREFIX);
            put_bytes(buffer, prefix);
            put_bytes(buffer, witness);
            buffer.put_slice(digest);
        }
        ScanItem::Run { first, digest } => {
            buffer.put_u8(RUN);
            put_bytes(buffer, first);
            buffer.put_slice(digest);
        }
    }
}

/// Decodes the results for `count` slices. Returns `None` if the input is malformed or has trailing
/// bytes.
pub(crate) fn decode_slices(mut input: Bytes, count: usize) -> Option<Vec<SliceRows>> {
    let mut slices = Vec::with_capacity(count.min(1024));
    for _ in 0..count {
        if input.remaining() < 4 {
            return None;
        }
        let length = usize::try_from(input.get_u32_le()).ok()?;
        // Cap the capacity by the input size at 18 bytes per item, so that a malicious count cannot
        // cause a large allocation.
        let mut items = Vec::with_capacity(length.min(input.remaining() / 18));
        for _ in 0..length {
            items.push(decode_item(&mut input)?);
        }
        let next = match take_byte(&mut input)? {
            0 => None,
            _ => Some(take_bytes(&mut input)?),
        };
        slices.push(SliceRows { items, next });
    }
    input.is_empty().then_some(slices)
}

fn take_byte(input: &mut Bytes) -> Option<u8> {
    input.has_remaining().then(|| input.get_u8())
}

fn decode_item(input: &mut Bytes) -> Option<ScanItem> {
    match take_byte(input)? {
        ROW => {
            let tombstone =
                if take_byte(input)? == DELETED { Tombstone::Deleted } else { Tombstone::Live };
            let sort = take_bytes(input)?;
            let digest = take_digest(input)?;
            let record = match take_byte(input)? {
                0 => None,
                _ => Some(take_bytes(input)?),
            };
            Some(ScanItem::Row { sort, digest, tombstone, record })
        }
        PREFIX => {
            let prefix = take_bytes(input)?;
            let witness = take_bytes(input)?;
            Some(ScanItem::Prefix { prefix, witness, digest: take_digest(input)? })
        }
        RUN => Some(ScanItem::Run { first: take_bytes(input)?, digest: take_digest(input)? }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{ScanItem, SliceRows, Tombstone, decode_slices, encode_slices};
    use bytes::Bytes;
    use proptest::prelude::*;

    fn items() -> impl Strategy<Value = ScanItem> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from);
        prop_oneof![
            (bytes(), any::<[u8; 16]>(), any::<bool>(), prop::option::of(bytes())).prop_map(
                |(sort, digest, deleted, record)| ScanItem::Row {
                    sort,
                    digest,
                    tombstone: if deleted { Tombstone::Deleted } else { Tombstone::Live },
                    record,
                }
            ),
            (bytes(), bytes(), any::<[u8; 16]>())
                .prop_map(|(prefix, witness, digest)| ScanItem::Prefix { prefix, witness, digest }),
            (bytes(), any::<[u8; 16]>())
                .prop_map(|(first, digest)| ScanItem::Run { first, digest }),
        ]
    }

    proptest! {
        #[test]
        fn slices_round_trip(
            slices in prop::collection::vec(
                (prop::collection::vec(items(), 0..5), prop::option::of(any::<[u8; 3]>())), 0..4),
        ) {
            let slices: Vec<SliceRows> = slices
                .into_iter()
                .map(|(items, next)| SliceRows {
                    items,
                    next: next.map(|next| Bytes::copy_from_slice(&next)),
                })
                .collect();

            let decoded = decode_slices(encode_slices(&slices), slices.len());

            prop_assert_eq!(decoded, Some(slices));
        }

        #[test]
        fn results_agree_only_if_every_item_matches(
            rows in prop::collection::vec(items(), 1..6), at: prop::sample::Index, change in 0u8..4,
        ) {
            let result = SliceRows { items: rows, next: Some(Bytes::from_static(b"z")) };
            let mut other = result.clone();
            for item in &mut other.items {
                if let ScanItem::Row { record, .. } = item {
                    *record = None;
                }
            }
            prop_assert!(result.agrees_with(&other));

            let at = at.index(other.items.len());
            match (change, &mut other.items[at]) {
                (0, _) => other.next = None,
                (1, _) => drop(other.items.remove(at)),
                (_, ScanItem::Prefix { digest, .. } | ScanItem::Row { digest, .. }) if change == 2 => {
                    digest[0] ^= 1;
                }
                (_, ScanItem::Run { digest, .. }) => digest[0] ^= 1,
                (_, ScanItem::Row { tombstone, .. }) => {
                    *tombstone = match tombstone {
                        Tombstone::Live => Tombstone::Deleted,
                        Tombstone::Deleted => Tombstone::Live,
                    };
                }
                (_, ScanItem::Prefix { witness, .. }) => *witness = Bytes::from_static(b"another that is longer than all"),
            }
            prop_assert!(!result.agrees_with(&other));
        }

        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..200), count in 0usize..5,
        ) {
            let _ = decode_slices(bytes.into(), count);
        }
    }
}
