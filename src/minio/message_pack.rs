//! Access to MessagePack values by field name. MinIO's strings need not be UTF-8.

use rmpv::ValueRef;
use rmpv::decode::read_value_ref_with_max_depth;

/// The decoder counts two levels for each nested value.
const DEPTH_MAX: usize = 24;

/// Decodes the next value, and advances `input`.
pub(crate) fn decode<'a>(input: &mut &'a [u8]) -> Option<ValueRef<'a>> {
    read_value_ref_with_max_depth(input, DEPTH_MAX).ok()
}

/// Returns the contents of a string or a binary value.
pub(crate) fn bytes<'a>(value: &'a ValueRef<'_>) -> Option<&'a [u8]> {
    match value {
        ValueRef::Binary(bytes) => Some(bytes),
        ValueRef::String(text) => Some(text.as_bytes()),
        _ => None,
    }
}

/// Returns the entries of a map, or nothing for another value.
pub(crate) fn entries<'a, 'b>(value: &'a ValueRef<'b>) -> &'a [(ValueRef<'b>, ValueRef<'b>)] {
    if let ValueRef::Map(entries) = value { entries } else { &[] }
}

/// Returns the field `name` of a map, or nil if there is none.
pub(crate) fn field<'a, 'b>(map: &'a ValueRef<'b>, name: &str) -> &'a ValueRef<'b> {
    let found = entries(map).iter().find(|(key, _)| bytes(key) == Some(name.as_bytes()));
    found.map_or(&ValueRef::Nil, |(_, value)| value)
}

/// Returns the elements of an array, or nothing for another value.
pub(crate) fn elements<'a, 'b>(value: &'a ValueRef<'b>) -> &'a [ValueRef<'b>] {
    if let ValueRef::Array(elements) = value { elements } else { &[] }
}
