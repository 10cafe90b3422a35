//! The comparison step of an exchange, without I/O. It compares two pages of row digests and
//! determines which rows to pull and which to push.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// One replica's summary of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RowDigest {
    /// The routing key and sort key in their stored form.
    pub(crate) key: Bytes,
    /// The digest of the record.
    pub(crate) digest: [u8; 16],
    /// Whether data that the row refers to is missing on the replica.
    pub(crate) missing: bool,
}

/// The rows of a set of Merkle leaves within a key range, in key order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowPage {
    pub(crate) rows: Vec<RowDigest>,
    /// The key at which the next page starts, or `None` if this is the last page.
    pub(crate) next: Option<Bytes>,
}

/// A row for which the two replicas hold different records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub(crate) key: Bytes,
    /// The digest of the peer's record.
    pub(crate) remote: [u8; 16],
}

/// The differences between two pages, within the key range that both cover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Differences {
    /// The rows that only the peer has.
    pub(crate) remote: Vec<Bytes>,
    /// The rows that both replicas have with different records.
    pub(crate) conflicts: Vec<Conflict>,
    /// The rows that only this node has.
    pub(crate) local: Vec<RowDigest>,
    /// The number of rows with equal records whose data is missing on only one side.
    pub(crate) missing_on_one_side: usize,
    /// The key at which the next pages start, or `None` if the comparison is complete.
    pub(crate) next: Option<Bytes>,
}

impl Differences {
    /// Compares two replicas' pages, which must start at the same key.
    pub(crate) fn between(local: &RowPage, remote: &RowPage) -> Self {
        let next = match (&local.next, &remote.next) {
            (Some(local), Some(remote)) => Some(local.min(remote).clone()),
            (next, None) | (None, next) => next.clone(),
        };
        // Ignore rows beyond the end of the shorter page, where only one side is known.
        let is_covered = |row: &&RowDigest| next.as_ref().is_none_or(|next| row.key < *next);
        let mut differences = Self { next: next.clone(), ..Self::default() };
        let mut remote = remote.rows.iter().filter(is_covered).peekable();
        for row in local.rows.iter().filter(is_covered) {
            while let Some(other) = remote.next_if(|other| other.key < row.key) {
                differences.remote.push(other.key.clone());
            }
            match remote.next_if(|other| other.key == row.key) {
                None => differences.local.push(row.clone()),
                Some(other) if other.digest != row.digest => {
                    differences
                        .conflicts
                        .push(Conflict { key: row.key.clone(), remote: other.digest });
                }
                // A replica fetches its own missing data, so there is nothing to push.
                Some(other) if other.missing != row.missing => differences.missing_on_one_side += 1,
                Some(_) => {}
            }
        }
        differences.remote.extend(remote.map(|other| other.key.clone()));
        differences
    }

    /// Returns whether all records are equal.
    pub(crate) fn is_empty(&self) -> bool {
        self.remote.is_empty() && self.conflicts.is_empty() && self.local.is_empty()
    }

    /// Returns the keys of the rows to pull from the peer.
    pub(crate) fn keys_to_pull(&self) -> Vec<Bytes> {
        let conflicts = self.conflicts.iter().map(|conflict| &conflict.key);
        self.remote.iter().chain(conflicts).cloned().collect()
    }
}

/// The encoded size of a row excluding its key, in bytes.
const ROW_BYTES: usize = 2 + 16 + 1;
const MISSING: u8 = 1;

impl RowDigest {
    /// Returns the encoded size in bytes.
    pub(crate) fn encoded_size(&self) -> usize {
        self.key.len() + ROW_BYTES
    }
}

impl RowPage {
    /// Encodes the rows for the wire.
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes =
            BytesMut::with_capacity(self.rows.iter().map(RowDigest::encoded_size).sum());
        for row in &self.rows {
            // Keys are limited to far less than 64 KiB when they are created.
            bytes.put_u16_le(u16::try_from(row.key.len()).unwrap_or(u16::MAX));
            bytes.put_slice(&row.key);
            bytes.put_slice(&row.digest);
            bytes.put_u8(if row.missing { MISSING } else { 0 });
        }
        bytes.freeze()
    }

    /// Decodes the output of [`RowPage::encode`]. Returns `None` if the input is malformed or the
    /// rows are out of order.
    pub(crate) fn decode(mut bytes: Bytes, next: Option<Bytes>) -> Option<Self> {
        let mut rows: Vec<RowDigest> = Vec::new();
        while bytes.has_remaining() {
            if bytes.remaining() < ROW_BYTES {
                return None;
            }
            let length = usize::from(bytes.get_u16_le());
            if bytes.remaining() < length + ROW_BYTES - 2 {
                return None;
            }
            let key = bytes.split_to(length);
            let mut digest = [0; 16];
            bytes.copy_to_slice(&mut digest);
            let missing = bytes.get_u8() & MISSING != 0;
            let ordered = rows.last().is_none_or(|last| last.key < key);
            if !ordered || next.as_ref().is_some_and(|next| key >= *next) {
                return None;
            }
            rows.push(RowDigest { key, digest, missing });
        }
        Some(Self { rows, next })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Differences, RowDigest, RowPage};
    use bytes::Bytes;
    use proptest::prelude::*;

    type Rows = BTreeMap<u8, u8>;

    fn key(number: u8) -> Bytes {
        Bytes::copy_from_slice(&[b'k', number])
    }

    /// Returns a page of at most `limit` rows, starting at `from`.
    fn page(rows: &Rows, from: Option<&Bytes>, limit: usize) -> RowPage {
        let mut sent: Vec<RowDigest> = rows
            .iter()
            .map(|(&number, &value)| RowDigest {
                key: key(number),
                digest: [value; 16],
                missing: false,
            })
            .filter(|row| from.is_none_or(|from| row.key >= *from))
            .collect();
        let next = sent.get(limit).map(|row| row.key.clone());
        sent.truncate(limit);
        RowPage { rows: sent, next }
    }

    /// Simulates an exchange: pull, merge (the greater value wins), then push.
    fn exchange(a: &mut Rows, b: &mut Rows, limits: (usize, usize)) -> usize {
        let (mut from, mut moved) = (None, 0);
        loop {
            let (local, remote) =
                (page(a, from.as_ref(), limits.0), page(b, from.as_ref(), limits.1));
            let found = Differences::between(&local, &remote);
            for pulled_key in found.keys_to_pull() {
                let value = b[&pulled_key[1]];
                let held = a.entry(pulled_key[1]).or_insert(value);
                *held = value.max(*held);
                moved += 1;
            }
            for row in &found.local {
                b.insert(row.key[1], a[&row.key[1]]);
                moved += 1;
            }
            for row in &found.conflicts {
                let merged = a[&row.key[1]];
                if [merged; 16] != row.remote {
                    b.insert(row.key[1], merged);
                    moved += 1;
                }
            }
            match found.next {
                None => return moved,
                next => from = next,
            }
        }
    }

    proptest! {
        #[test]
        fn both_replicas_hold_the_merged_rows_after_an_exchange(
            a in prop::collection::btree_map(0_u8..40, 0_u8..4, 0..40),
            b in prop::collection::btree_map(0_u8..40, 0_u8..4, 0..40),
            limits in (1_usize..7, 1_usize..7),
        ) {
            let mut merged = a.clone();
            for (key, value) in &b {
                let held = merged.entry(*key).or_insert(*value);
                *held = (*held).max(*value);
            }
            let differing = (0..40).filter(|key| a.get(key) != b.get(key)).count();

            let (mut local, mut remote) = (a, b);
            let moved = exchange(&mut local, &mut remote, limits);

            prop_assert_eq!(&local, &merged);
            prop_assert_eq!(&remote, &merged);
            prop_assert!(moved <= 2 * differing);
        }

        #[test]
        fn equal_replicas_transfer_nothing(
            rows in prop::collection::btree_map(0_u8..40, 0_u8..4, 0..40), limit in 1_usize..9,
        ) {
            let (mut local, mut remote) = (rows.clone(), rows);

            prop_assert_eq!(exchange(&mut local, &mut remote, (limit, 3)), 0);
        }

        #[test]
        fn pages_round_trip(
            rows in prop::collection::btree_map(0_u8..40, 0_u8..4, 0..40), limit in 1_usize..9,
        ) {
            let sent = page(&rows, None, limit);

            let received = RowPage::decode(sent.encode(), sent.next.clone());

            prop_assert_eq!(received, Some(sent));
        }

        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..200), next: Option<[u8; 3]>,
        ) {
            let next = next.map(|next| Bytes::copy_from_slice(&next));
            let _ = RowPage::decode(bytes.into(), next);
        }
    }

    #[test]
    fn page_with_unordered_rows_is_rejected() {
        let row = |number| RowDigest { key: key(number), digest: [0; 16], missing: true };
        let page = RowPage { rows: vec![row(2), row(1)], next: None };

        assert_eq!(RowPage::decode(page.encode(), None), None);
    }
}
