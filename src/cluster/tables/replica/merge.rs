//! Merging of encoded records, in a way that preserves unknown fields.
//!
//! During an upgrade, nodes of two releases run side by side, and the older release does not know
//! every field that the newer release writes. If an older node re-encoded such a record, it would
//! drop the field, and the copies of that write would differ permanently. A record is therefore
//! stored exactly as received. When a merge or a Paxos round changes the version, only the version
//! field is replaced in the encoded bytes.
//!
//! # Invariants
//! 1. Replicas that merge the same writes end up with identical bytes, regardless of the merge
//!    order.
//! 2. If copies of one write differ, the highest [`Record::revision`] wins. Ties go to the most
//!    complete copy: first the longer one, then the bytewise greater one.
//! 3. A record is re-encoded only if its contents differ from every input, as with a merged set of
//!    siblings. Fields that this release does not know are lost in that case.

use bytes::Bytes;

use quorate_base::codec::{
    EncodeError, Field, FormatError, decode_format, decode_message, encode_format, encode_message,
};

use super::table::{InlineSource, MergeEffect, MergeOutcome, Presence, Record};
use super::version::Version;

/// The name of the field that holds the version in every record.
const VERSION: &str = "v";

/// A decoded record, together with its original encoding.
pub(in crate::tables) struct EncodedRecord<'a, R> {
    pub(in crate::tables) record: R,
    pub(in crate::tables) bytes: &'a [u8],
}

/// The sort key returned by [`EncodedRecord::completeness`].
type Completeness<'a> = Option<(usize, [&'a [u8]; 2], usize, &'a [u8])>;

impl<'a, R: Record> EncodedRecord<'a, R> {
    pub(in crate::tables) fn read(bytes: &'a [u8]) -> Result<Self, FormatError> {
        Ok(Self { record: decode_format(bytes)?, bytes })
    }

    /// Returns the encoded version field, or `None` if the record is in an older format.
    fn version(&self) -> Option<Field<'a>> {
        Field::of::<R>(self.bytes, VERSION)
    }

    /// Returns the key that orders copies of the same write by completeness. The contents are
    /// compared before the version, because merges make versions longer.
    fn completeness(&self) -> Completeness<'a> {
        let Field { before, value, after } = self.version()?;
        Some((before.len() + after.len(), [before, after], value.len(), value))
    }
}

/// Merges `incoming` into `current`.
pub(in crate::tables) fn merge_copies<R: Record>(
    current: Option<&EncodedRecord<'_, R>>,
    incoming: &EncodedRecord<'_, R>,
) -> Result<MergeOutcome, FormatError> {
    let incoming_inline = incoming.record.inline();
    let Some(current) = current else {
        let bytes = incoming_inline.map_or(InlineSource::Deleted, InlineSource::Incoming);
        let presence = Presence::of(&incoming.record);
        let record = Bytes::copy_from_slice(incoming.bytes);
        return Ok(MergeOutcome {
            merged: MergeEffect::Changed { record, bytes, presence },
            newer: None,
        });
    };
    if current.bytes == incoming.bytes {
        return Ok(MergeOutcome { merged: MergeEffect::Unchanged, newer: None });
    }
    let (local, new) = (current.record.version(), incoming.record.version());
    let incoming_wins = new.order() > local.order();
    let loses = incoming.record.can_lose() && local.order() > new.order();
    let newer = loses.then(|| local.clone());
    let (merged, record) = merge_pair(current, incoming)?;
    if record == current.bytes {
        return Ok(MergeOutcome { merged: MergeEffect::Unchanged, newer });
    }
    let bytes = match merged.inline() {
        None if current.record.inline().is_none() => InlineSource::Existing,
        None => InlineSource::Deleted,
        Some(_) if !incoming_wins && current.record.inline().is_some() => InlineSource::Existing,
        Some(info) => match incoming_inline {
            Some(incoming) if incoming == info => InlineSource::Incoming(info),
            _ => InlineSource::Existing,
        },
    };
    let presence = Presence::of(&merged);
    Ok(MergeOutcome { merged: MergeEffect::Changed { record, bytes, presence }, newer })
}

/// Merges two copies. The result does not depend on which copy is the local one.
fn merge_pair<R: Record>(
    one: &EncodedRecord<'_, R>,
    other: &EncodedRecord<'_, R>,
) -> Result<(R, Bytes), FormatError> {
    let order = one.record.version().order().cmp(&other.record.version().order());
    let order = order.then_with(|| one.record.revision().cmp(&other.record.revision()));
    let order = order.then_with(|| one.completeness().cmp(&other.completeness()));
    // `Record::merge` prefers its receiver on a tie, so the preferred copy goes first.
    let (first, second) = if order.is_ge() { (one, other) } else { (other, one) };
    let merged = first.record.clone().merge(second.record.clone());
    let bytes = encode_preserving(&merged, &[first, second])?;
    Ok((merged, bytes))
}

/// Decodes only the version of a record, which works even if the other fields are corrupt.
pub(in crate::tables) fn version_of<R: Record>(record: &[u8]) -> Option<Version> {
    decode_message(Field::of::<R>(record, VERSION)?.value).ok()
}

/// Replaces the version of a record, and preserves the date of its request if necessary.
pub(super) fn assign_version<R: Record>(record: &mut R, version: Version) {
    let date = record.version().displaced_date(&version);
    record.set_version(version);
    if let Some(date) = date {
        record.set_date(date);
    }
}

/// Replaces the version of an encoded record. A record is decoded entirely only if it is in an
/// older format or needs a date.
pub(super) fn with_version<R: Record>(
    record: &[u8],
    version: Version,
) -> Result<Bytes, FormatError> {
    let field = Field::of::<R>(record, VERSION);
    let current = field.as_ref().and_then(|field| decode_message::<Version>(field.value).ok());
    let needs_date = current.as_ref().is_some_and(|it| it.displaced_date(&version).is_some());
    let Some(field) = field.filter(|_| !needs_date) else {
        let mut decoded = decode_format::<R>(record)?;
        assign_version(&mut decoded, version);
        return encode_record(&decoded);
    };
    // An equal version may contain fields that this release does not know.
    if current.as_ref() == Some(&version) {
        return Ok(Bytes::copy_from_slice(record));
    }
    let version = encode_message(&version).map_err(|error| encode_error::<R>(&error))?;
    Ok(field.with(&version).into())
}

/// Returns whether `local` supersedes every write in a corrupt record, judging by the corrupt
/// record's version. This is valid only for records whose version vectors are never trimmed.
pub(in crate::tables) fn supersedes_corrupt<R: Record>(local: &[u8], corrupt: &[u8]) -> bool {
    let Ok(local) = decode_format::<R>(local) else { return false };
    let Some(Version { seen, dot, .. }) = version_of::<R>(corrupt) else { return false };
    // A version whose vector lacks its own dot is corrupt.
    let is_valid = dot.counter > 0 && seen.contains(dot);
    is_valid && seen.iter().all(|(actor, counter)| local.version().seen.counter(actor) >= counter)
}

/// Encodes `record`. If any copy differs from `record` only in the version, reuses the bytes of the
/// first such copy.
pub(in crate::tables) fn encode_preserving<R: Record>(
    record: &R,
    copies: &[&EncodedRecord<'_, R>],
) -> Result<Bytes, FormatError> {
    let has_same_contents = |copy: &&EncodedRecord<'_, R>| {
        let mut same = copy.record.clone();
        same.set_version(record.version().clone());
        same == *record
    };
    let source = copies.iter().copied().find(has_same_contents);
    let Some(source) = source.and_then(|copy| copy.version()) else {
        return encode_record(record);
    };
    // The version may also contain fields that this release does not know.
    let same = copies.iter().filter(|copy| copy.record.version() == record.version());
    let same = same.filter_map(|copy| copy.version()).map(|version| version.value);
    if let Some(version) = same.max_by_key(|version| (version.len(), *version)) {
        return Ok(source.with(version).into());
    }
    let version = encode_message(record.version()).map_err(|error| encode_error::<R>(&error))?;
    Ok(source.with(&version).into())
}

/// Encodes `record` in this release's format.
pub(in crate::tables) fn encode_record<R: Record>(record: &R) -> Result<Bytes, FormatError> {
    encode_format(record).map(Bytes::from).map_err(|error| encode_error::<R>(&error))
}

fn encode_error<R: Record>(error: &EncodeError) -> FormatError {
    FormatError::Unwritable { name: R::NAME, reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};

    use super::{EncodedRecord, encode_record, merge_copies};
    use crate::tables::replica::table::{MergeEffect, Record, Schema, SchemaOf, TableId};
    use crate::tables::replica::version::Version;
    use quorate_base::causality::{Actor, HybridTime, Stamp};
    use quorate_base::codec::{Format, decode_format};
    use quorate_base::consensus::{Ballot, Lineage};
    use quorate_base::types::NodeId;

    /// Defines a record type with the fields that one release knows.
    macro_rules! release {
        ($name:ident { $($more:tt)* }) => {
            #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
            struct $name {
                #[serde(rename = "v")]
                version: Version,
                text: String,
                $($more)*
            }

            impl Format for $name {
                const NAME: &'static str = "sample";
                const NUMBER: u16 = 1;
            }

            impl Record for $name {
                const TABLE: TableId = TableId::Objects;

                fn version(&self) -> &Version {
                    &self.version
                }

                fn set_version(&mut self, version: Version) {
                    self.version = version;
                }

                fn merge(self, other: Self) -> Self {
                    let version = self.version.clone().merge(other.version.clone());
                    let is_greater = self.version.order() >= other.version.order();
                    let winner = if is_greater { self } else { other };
                    Self { version, ..winner }
                }

                fn is_tombstone(&self) -> bool {
                    false
                }
            }
        };
    }

    release!(Older {});
    release!(Newer {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first: Option<u64>,
    });

    fn version(node: u8, time: u64) -> Version {
        let node = NodeId::from_bytes([node; 16]);
        let actor = Actor { node, boot: 1, stint: time };
        Version::succeed(None, actor, Stamp { time: HybridTime(time), node }, 0)
    }

    fn newer(node: u8, time: u64, first: Option<u64>) -> Bytes {
        let text = format!("written by {node} at {time}");
        encode_record(&Newer { version: version(node, time), text, first }).unwrap()
    }

    /// Generates copies of a few writes. Some copies have lost a field to an older release.
    fn copies() -> impl Strategy<Value = Bytes> {
        (0_u8..3, 0_u64..3, any::<bool>())
            .prop_map(|(node, time, is_complete)| newer(node, time, is_complete.then_some(time)))
    }

    fn merged<R: Record>(local: &Bytes, received: &Bytes) -> Bytes {
        let current = EncodedRecord::<R>::read(local).unwrap();
        let incoming = EncodedRecord::<R>::read(received).unwrap();
        match merge_copies(Some(&current), &incoming).unwrap().merged {
            MergeEffect::Unchanged => local.clone(),
            MergeEffect::Changed { record, .. } => record,
        }
    }

    fn check_merge_laws<R: Record>([a, b, c]: [&Bytes; 3]) -> Result<(), TestCaseError> {
        let both = merged::<R>(a, b);
        prop_assert_eq!(&both, &merged::<R>(b, a));
        prop_assert_eq!(merged::<R>(&both, c), merged::<R>(a, &merged::<R>(b, c)));
        prop_assert_eq!(&merged::<R>(a, a), a);
        prop_assert_eq!(&merged::<R>(&both, b), &both);
        Ok(())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn merge_is_a_semilattice_and_identical_in_both_releases(
            a in copies(), b in copies(), c in copies(),
        ) {
            check_merge_laws::<Older>([&a, &b, &c])?;
            check_merge_laws::<Newer>([&a, &b, &c])?;
            prop_assert_eq!(merged::<Older>(&a, &b), merged::<Newer>(&a, &b));
        }
    }

    #[test]
    fn record_is_stored_as_received() {
        let (first, next) = (newer(1, 5, Some(5)), newer(1, 6, Some(5)));
        let incoming = EncodedRecord::<Older>::read(&first).unwrap();

        let outcome = merge_copies(None, &incoming).unwrap();

        assert!(matches!(outcome.merged, MergeEffect::Changed { record, .. } if record == first));
        // The second write is concurrent with the first.
        let both = decode_format::<Newer>(&merged::<Older>(&first, &next)).unwrap();
        assert_eq!(both.first, Some(5));
        assert_eq!(both.version, version(1, 6).merge(version(1, 5)));
    }

    #[test]
    fn complete_copy_wins_over_a_copy_that_lost_a_field() {
        let (complete, truncated) = (newer(1, 5, Some(5)), newer(1, 5, None));

        for merged in [merged::<Older>, merged::<Newer>] {
            assert_eq!(merged(&truncated, &complete), complete);
            assert_eq!(merged(&complete, &truncated), complete);
        }
    }

    #[test]
    fn assigning_a_version_preserves_unknown_fields() {
        let schema = SchemaOf::<Older>::new();
        let request = newer(1, 5, Some(5));
        let node = NodeId::from_bytes([2; 16]);
        let ballot = Ballot { era: 1, time: HybridTime(9), node, boot: 1, serial: 1 };
        let decided = Version::decided(ballot, Lineage::EMPTY, None);

        let versioned = schema.mint(None, &request, &mut |_| version(2, 7)).unwrap().record;
        let with_ballot = schema.versioned(&request, decided.clone()).unwrap();

        for (record, version) in [(versioned, version(2, 7)), (with_ballot, decided)] {
            let record = decode_format::<Newer>(&record).unwrap();
            assert_eq!((record.first, record.version), (Some(5), version));
        }
    }
}
