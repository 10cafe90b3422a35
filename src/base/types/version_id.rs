//! Version names and version IDs.
//!
//! A migrated version also answers to its ID at the source, its *foreign ID*. Its salt is derived from
//! that ID, so a request finds it among the key's versions without an index. A UUID is split between
//! the salt and the tail, so responses can show it again. Any other ID is hashed.
//!
//! Policies name a version by the ID that responses show. A client's ID therefore never selects a
//! version with a UUID by its internal name, which only marks a position in a listing.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::codec::murmur128;

/// The order of a foreign ID whose version has not been looked up. No version has it.
const UNRESOLVED_ORDER: u64 = u64::MAX - 1;
/// An HLC time in the year 2248. An ID with a later order only resembles those of Quorate.
const PLAUSIBLE_ORDER_END: u64 = 1 << 59;
/// The tail of a name whose salt is the hash of a foreign ID.
const HASHED_TAIL: u64 = 1;
/// The maximum length of a version ID in S3, in bytes.
const FOREIGN_BYTES_MAX: usize = 1024;

/// The unique internal name of a version. A greater name denotes a newer version.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct VersionName {
    #[serde(rename = "o")]
    order: u64,
    #[serde(rename = "s")]
    salt: u64,
    /// Zero unless the version has a foreign ID. Comparisons and row keys omit it.
    #[serde(rename = "u", default, skip_serializing_if = "is_zero")]
    tail: u64,
    /// Whether a client has sent this name as an ID.
    #[serde(skip)]
    is_from_client: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl PartialEq for VersionName {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for VersionName {}

impl PartialOrd for VersionName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for VersionName {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.order, self.salt).cmp(&(other.order, other.salt))
    }
}

fn parse_hex(text: &str) -> Option<u128> {
    let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32 && text.bytes().all(is_digit))
}

impl VersionName {
    /// The name of the object that existed before versioning was enabled.
    pub const FIRST: Self = Self::new(0, 0);

    /// Returns a name without a foreign ID.
    pub const fn new(order: u64, salt: u64) -> Self {
        Self { order, salt, tail: 0, is_from_client: false }
    }

    /// Returns the position among the key's versions.
    pub const fn order(self) -> u64 {
        self.order
    }

    /// Returns the random number that the writer chose.
    pub const fn salt(self) -> u64 {
        self.salt
    }

    /// Returns the part of the foreign ID that the row key omits.
    pub const fn tail(self) -> Option<u64> {
        if self.tail == 0 { None } else { Some(self.tail) }
    }

    /// Replaces the result of [`VersionName::tail`].
    #[must_use]
    pub fn with_tail(self, tail: Option<u64>) -> Self {
        Self { tail: tail.unwrap_or(0), ..self }
    }

    /// Encodes the name as 16 bytes that sort in listing order, newest first.
    pub fn to_bytes(self) -> [u8; 16] {
        (!((u128::from(self.order) << 64) | u128::from(self.salt))).to_be_bytes()
    }

    /// Decodes the result of [`VersionName::to_bytes`].
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = !u128::from_be_bytes(bytes);
        // The casts select the two halves of the 128-bit number.
        Self::new((both >> 64) as u64, both as u64)
    }

    /// Returns a lower bound on the HLC time at which the version was written.
    pub const fn not_before(self) -> u64 {
        self.order
    }

    /// Returns the name with this order and the foreign ID `text`.
    fn foreign(order: u64, text: &str) -> Self {
        // Any other spelling of a UUID is hashed, because a response could not reproduce it.
        let uuid = Uuid::try_parse(text).ok().filter(|it| it.to_string() == text);
        let halves = uuid.map(|it| it.as_u64_pair()).filter(|(_, tail)| *tail > HASHED_TAIL);
        let (salt, tail) =
            halves.unwrap_or_else(|| (murmur128(text.as_bytes()) as u64, HASHED_TAIL));
        Self { tail, ..Self::new(order, salt) }
    }

    /// Returns the name of a migrated version with the ID `id`, which follows the version `previous`.
    /// `time` is its HLC time. A version of another Quorate cluster keeps its name if that preserves
    /// the order.
    #[must_use]
    pub fn migrated(id: &str, previous: Self, time: u64) -> Self {
        let next = previous.order.saturating_add(1);
        match id.parse() {
            Ok(VersionId::Null) => Self::new(next, 0),
            Ok(VersionId::Named(name)) if name > previous && name.order < PLAUSIBLE_ORDER_END => {
                name
            }
            _ => Self::foreign(time.max(next), id),
        }
    }
}

/// The version ID that clients use (`x-amz-version-id`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionId {
    /// The `null` version, written while versioning was disabled or suspended. A key has at most
    /// one.
    Null,
    /// A version written while versioning was enabled.
    Named(VersionName),
}

/// The error for a string that is not a valid version ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{given}' is not a valid version ID")]
pub struct InvalidVersionId {
    /// The invalid string.
    pub given: String,
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Named(VersionName { order, salt, .. }) => write!(f, "{order:016x}{salt:016x}"),
        }
    }
}

impl FromStr for VersionId {
    type Err = InvalidVersionId;

    fn from_str(text: &str) -> Result<Self, InvalidVersionId> {
        if text == "null" {
            return Ok(Self::Null);
        }
        let both = parse_hex(text).ok_or_else(|| InvalidVersionId { given: text.to_owned() })?;
        Ok(Self::Named(VersionName::from_bytes((!both).to_be_bytes())))
    }
}

impl VersionId {
    /// Returns a placeholder for a foreign ID, which the catalog resolves.
    pub fn foreign(text: &str) -> Option<Self> {
        let is_valid = (1..=FOREIGN_BYTES_MAX).contains(&text.len());
        is_valid.then(|| Self::Named(VersionName::foreign(UNRESOLVED_ORDER, text)))
    }

    /// Marks this ID as the text of a client's request. See [`VersionId::is_alias_for`].
    #[must_use]
    pub const fn sent_by_client(self) -> Self {
        let Self::Named(name) = self else { return self };
        Self::Named(VersionName { is_from_client: true, ..name })
    }

    /// Returns whether a client has sent the internal name of a version whose `tail` makes it a UUID.
    /// Such a request must not find the version.
    pub fn is_alias_for(self, tail: Option<u64>) -> bool {
        matches!(self, Self::Named(it) if it.is_from_client && tail > Some(HASHED_TAIL))
    }

    /// Returns whether a Quorate cluster can have issued this ID.
    pub const fn is_plausible(self) -> bool {
        !matches!(self, Self::Named(it) if it.order >= PLAUSIBLE_ORDER_END)
    }

    /// Returns whether this is a result of [`VersionId::foreign`].
    pub const fn is_unresolved(self) -> bool {
        matches!(self, Self::Named(it) if it.order == UNRESOLVED_ORDER && it.tail != 0)
    }

    /// Returns whether responses show this ID as a UUID.
    pub const fn is_uuid(self) -> bool {
        matches!(self, Self::Named(it) if it.tail > HASHED_TAIL)
    }

    /// Returns whether a request for this ID means the version `name`, unless that is `null`.
    pub fn selects(self, name: VersionName) -> bool {
        let Self::Named(own) = self else { return false };
        own == name || (self.is_unresolved() && (own.salt, own.tail) == (name.salt, name.tail))
    }

    /// Returns the ID for clients. The `Display` form is always the internal name.
    #[must_use]
    pub fn shown(self) -> String {
        let (Self::Named(VersionName { salt, tail, .. }), true) = (self, self.is_uuid()) else {
            return self.to_string();
        };
        Uuid::from_u64_pair(salt, tail).to_string()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{VersionId, VersionName};

    const UUID: &str = "[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}";

    proptest! {
        #[test]
        fn version_id_round_trips(order: u64, salt: u64) {
            let id = VersionId::Named(VersionName::new(order, salt));

            prop_assert_eq!(id.to_string().parse::<VersionId>(), Ok(id));
            prop_assert_eq!(id.shown(), id.to_string());
        }

        #[test]
        fn only_canonical_version_ids_parse(text in "[0-9a-fA-F+-]{30,34}|.{0,8}") {
            if let Ok(id) = text.parse::<VersionId>() {
                prop_assert_eq!(id.to_string(), text);
            }
        }

        #[test]
        fn migrated_versions_keep_their_order_and_their_ids(
            history in prop::collection::vec((prop_oneof![UUID, "[A-Z._]{32}", "null"], 0_u64..9), 1..9),
        ) {
            let mut previous = VersionName::FIRST;
            for (id, time) in history {
                let name = VersionName::migrated(&id, previous, time);
                let request = VersionId::foreign(&id).unwrap();

                prop_assert!(name > previous);
                prop_assert_eq!(request.selects(name), id != "null");
                prop_assert!(!request.selects(previous));
                prop_assert_eq!(VersionId::Named(name).shown() == id, id.len() == 36);
                previous = name;
            }
        }
    }

    #[test]
    fn a_client_cannot_name_a_version_with_a_uuid_by_its_internal_name() {
        let is_alias = |id: &str| {
            let name = VersionName::migrated(id, VersionName::FIRST, 9);
            let internal: VersionId = VersionId::Named(name).to_string().parse().unwrap();
            assert!(!internal.is_alias_for(name.tail()));
            internal.sent_by_client().is_alias_for(name.tail())
        };

        assert!(is_alias("01234567-89ab-4def-8000-000000000000"));
        assert!(!is_alias("3HL4kqtJlcpXroDTDmJ") && !is_alias("00000000000000070123456789abcdef"));
    }

    #[test]
    fn a_quorate_id_is_kept_and_has_no_second_spelling() {
        let id = "00000000000000070123456789abcdef";
        let name = VersionName::migrated(id, VersionName::FIRST, 9);

        assert_eq!(VersionId::Named(name).shown(), id);
        let disguises =
            ["01234567-89ab-cdef-8000-000000000000", "01234567-89ab-cdef-0000-000000000000"];
        assert!(disguises.iter().all(|it| !VersionId::foreign(it).unwrap().selects(name)));
        assert!(!"fffffffffffffffe0123456789abcdef".parse::<VersionId>().unwrap().selects(name));
    }
}
