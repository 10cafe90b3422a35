//! The encodings and limits of counters and sets, which both kinds of bucket share.
//!
//! An amount is stored as decimal text. A register stores a set as a JSON array, and a key with
//! siblings stores each member as UTF-8 text.

use std::collections::BTreeSet;

use bytes::Bytes;

use quorate_catalog::{CatalogError, KV_SET_MEMBERS_MAX};

use super::write::KvWriteError;

/// The maximum size of one member of a set, in bytes.
pub const KV_MEMBER_BYTES_MAX: usize = 1_024;
/// The maximum total size of the members of a set, in bytes.
pub(crate) const SET_BYTES_MAX: usize = 256 << 10;

fn malformed(what: &str) -> CatalogError {
    CatalogError::Internal { reason: format!("the stored {what} is malformed") }
}

pub(crate) fn encode_amount(amount: i128) -> Bytes {
    amount.to_string().into()
}

pub(crate) fn decode_amount(bytes: &[u8]) -> Result<i128, CatalogError> {
    let amount = std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
    amount.ok_or_else(|| malformed("counter"))
}

pub(crate) fn encode_members(members: &BTreeSet<String>) -> Result<Bytes, CatalogError> {
    serde_json::to_vec(members).map(Bytes::from).map_err(|_| malformed("set"))
}

pub(crate) fn decode_members(bytes: &[u8]) -> Result<BTreeSet<String>, CatalogError> {
    serde_json::from_slice(bytes).map_err(|_| malformed("set"))
}

/// Returns the member that a sibling of a set holds, or `None` for the set's marker.
pub(crate) fn member_of(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|member| !member.is_empty())
}

/// Returns a counter's value after an increment. An increment toward the valid range is always
/// allowed, because concurrent increments can leave that range.
pub(crate) fn incremented(value: i128, amount: i64) -> Result<i128, KvWriteError> {
    let sum = value.saturating_add(amount.into());
    if i64::try_from(sum).is_ok() || sum.unsigned_abs() < value.unsigned_abs() {
        return Ok(sum);
    }
    Err(KvWriteError::LimitExceeded {
        // The writer may lack the permission to read the value.
        reason: format!("adding {amount} would exceed the range of a 64-bit counter"),
    })
}

/// Checks the members that a set has after an update that adds `added`.
pub(crate) fn check_members<'a>(
    members: impl Iterator<Item = &'a str>,
    added: &BTreeSet<String>,
) -> Result<(), KvWriteError> {
    let (count, bytes) = members.fold((0, 0), |(count, bytes), it| (count + 1, bytes + it.len()));
    let reason = if added.iter().any(|it| it.is_empty() || it.len() > KV_MEMBER_BYTES_MAX) {
        format!("a member of a set must have 1 to {KV_MEMBER_BYTES_MAX} bytes")
    } else if !added.is_empty() && (count > KV_SET_MEMBERS_MAX || bytes > SET_BYTES_MAX) {
        format!(
            "the set would have {count} members and {bytes} bytes, but the limits are \
             {KV_SET_MEMBERS_MAX} members and {SET_BYTES_MAX} bytes; remove members or use more keys"
        )
    } else {
        return Ok(());
    };
    Err(KvWriteError::LimitExceeded { reason })
}
