//! The purge watermarks of one partition, one for each group of tables.
//!
//! The groups differ in whether a fallback node can hold hints for them. A member that is down
//! holds back only the groups for which it may hold hints, so their watermarks can lag behind.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use quorate_base::causality::HybridTime;

use super::table::TableId;

/// The purge watermarks of a partition. `records` is never lower than the other two.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PurgeWatermarks {
    /// The watermark of objects, object versions, uploads and single-value keys.
    pub(in crate::tables) records: HybridTime,
    /// The watermark of extent rows.
    pub(in crate::tables) extents: HybridTime,
    /// The watermark of keys with siblings.
    pub(in crate::tables) siblings: HybridTime,
}

/// The wire format of watermarks that differ. Equal watermarks are encoded as one time.
#[derive(Serialize, Deserialize)]
struct SeparateWatermarks {
    r: HybridTime,
    e: HybridTime,
    s: HybridTime,
}

impl Serialize for PurgeWatermarks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { records: r, extents: e, siblings: s } = *self;
        match self.are_equal() {
            true => r.serialize(serializer),
            false => SeparateWatermarks { r, e, s }.serialize(serializer),
        }
    }
}

/// A decoder for both forms. An untagged enum would first buffer its input, and would allocate memory
/// for the lengths that a corrupt message declares.
struct EitherForm;

impl<'de> Visitor<'de> for EitherForm {
    type Value = PurgeWatermarks;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("one purge watermark, or one for each group of tables")
    }

    fn visit_u64<E: de::Error>(self, time: u64) -> Result<Self::Value, E> {
        Ok(HybridTime(time).into())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let SeparateWatermarks { r, e, s } =
            Deserialize::deserialize(MapAccessDeserializer::new(map))?;
        Ok(PurgeWatermarks { records: r, extents: e.min(r), siblings: s.min(r) })
    }
}

impl<'de> Deserialize<'de> for PurgeWatermarks {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(EitherForm)
    }
}

impl From<HybridTime> for PurgeWatermarks {
    fn from(time: HybridTime) -> Self {
        Self { records: time, extents: time, siblings: time }
    }
}

impl PurgeWatermarks {
    /// Returns the watermark that applies to the rows of `table`.
    pub(in crate::tables) const fn of(self, table: TableId) -> HybridTime {
        match table {
            TableId::Kv => self.siblings,
            TableId::Extents => self.extents,
            TableId::Objects
            | TableId::Uploads
            | TableId::Versions
            | TableId::Registers
            | TableId::Buckets
            | TableId::Credentials
            | TableId::Layouts => self.records,
        }
    }

    /// Returns the higher watermark of each group.
    pub(in crate::tables) fn raised_to(self, other: Self) -> Self {
        Self {
            records: self.records.max(other.records),
            extents: self.extents.max(other.extents),
            siblings: self.siblings.max(other.siblings),
        }
    }

    /// Returns whether the watermark of any group is lower than that in `other`.
    pub(in crate::tables) fn is_behind(self, other: Self) -> bool {
        self.raised_to(other) != self
    }

    /// Returns whether all groups have the same watermark.
    pub(super) fn are_equal(self) -> bool {
        self == self.records.into()
    }
}

#[cfg(test)]
mod tests {
    use super::{HybridTime, PurgeWatermarks};
    use quorate_base::codec::{decode_message, encode_message};

    const SEPARATE: PurgeWatermarks =
        PurgeWatermarks { records: HybridTime(9), extents: HybridTime(7), siblings: HybridTime(2) };

    #[test]
    fn equal_watermarks_have_the_encoding_of_earlier_releases() {
        let time = HybridTime(1 << 56);
        let encoded = encode_message(&time).unwrap();

        assert_eq!(encode_message(&PurgeWatermarks::from(time)).unwrap(), encoded);
        assert_eq!(decode_message::<PurgeWatermarks>(&encoded).unwrap(), time.into());
    }

    #[test]
    fn earlier_releases_reject_separate_watermarks() {
        let encoded = encode_message(&SEPARATE).unwrap();

        assert_eq!(decode_message::<PurgeWatermarks>(&encoded).unwrap(), SEPARATE);
        assert!(decode_message::<HybridTime>(&encoded).is_err());
    }

    #[test]
    fn two_replicas_can_each_be_behind_the_other() {
        let equal = PurgeWatermarks::from(HybridTime(5));
        let both = SEPARATE.raised_to(equal);

        assert!(SEPARATE.is_behind(equal) && equal.is_behind(SEPARATE));
        assert_eq!(both, PurgeWatermarks { siblings: HybridTime(5), ..SEPARATE });
        assert!(!both.is_behind(equal) && !both.is_behind(SEPARATE));
    }
}
