//! The names under which an archive stores keys. This module performs no I/O.
//!
//! MinIO hides `a/b` while `a` exists, keeps no versions of `a/`, and rejects empty, dotted and long
//! path segments. A writer could use the first two to destroy a backup, so no name has those forms.
//!
//! # Invariants
//! 1. Names sort like their keys, and the name of a key starts with the encoding of each of its
//!    prefixes, so a listing needs no sorting.
//! 2. Only a name ends with [`END`], so no name is a directory of another one.

use std::fmt::Write as _;

const END: &str = "!!";
/// The end of a path segment that the key does not have.
const BREAK: &str = "!_/";
/// The length at which a segment ends, in bytes. File systems allow 255.
const SEGMENT_BYTES: usize = 240;

fn break_long_segment(name: &mut String) {
    if name.rsplit('/').next().is_some_and(|it| it.len() >= SEGMENT_BYTES) {
        name.push_str(BREAK);
    }
}

/// Returns the start of the names of all keys with this prefix.
pub(super) fn encode_prefix(prefix: &str) -> String {
    let mut name = String::with_capacity(prefix.len() + END.len());
    for character in prefix.chars() {
        break_long_segment(&mut name);
        let starts_segment = name.is_empty() || name.ends_with(['/', '\\']);
        match character {
            ..='!' => drop(write!(name, "!{:02X}", u32::from(character))),
            '.' if starts_segment => name.push_str(".-"),
            '/' if starts_segment => name.push_str(".=/"),
            _ => name.push(character),
        }
    }
    name
}

pub(super) fn encode(key: &str) -> String {
    let mut name = encode_prefix(key);
    break_long_segment(&mut name);
    name + END
}

/// Returns the key with this name, or `None` if no key has it.
pub(super) fn decode(name: &str) -> Option<String> {
    let (mut key, mut rest, mut starts_segment) = (String::new(), name.strip_suffix(END)?, true);
    while let Some(first) = rest.chars().next() {
        let (character, length) = match first {
            _ if rest.starts_with(BREAK) => (None, BREAK.len()),
            '!' => (Some(char::from(u8::from_str_radix(rest.get(1..3)?, 16).ok()?)), 3),
            '.' if starts_segment && rest.starts_with(".=/") => (Some('/'), 3),
            '.' if starts_segment => (Some('.'), 2),
            _ => (Some(first), first.len_utf8()),
        };
        key.extend(character);
        starts_segment = matches!(character, None | Some('/' | '\\'));
        rest = rest.get(length..)?;
    }
    (!key.is_empty() && encode(&key) == name).then_some(key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{decode, encode, encode_prefix};

    const KEY: &str = r"(a{238})?[a!_/.\\ =0é\x00-]{1,8}";

    proptest! {
        #[test]
        fn names_are_reversible_ordered_and_storable(one in KEY, other in KEY) {
            let (name, other_name) = (encode(&one), encode(&other));

            assert_eq!(decode(&name).as_ref(), Some(&one));
            assert_eq!(name.cmp(&other_name), one.cmp(&other));
            assert_eq!(name.starts_with(&encode_prefix(&other)), one.starts_with(&other));
            assert!(!encode(&format!("{one}/{other}")).starts_with(&name));
            assert!(name.split('/').all(|it| (1..=255).contains(&it.len())));
            assert!(name.split(['/', '\\']).all(|it| !matches!(it.trim(), "." | "..")));
        }

        #[test]
        fn a_key_has_only_one_name(name in r"[a!_/.=2é-]{0,8}(!!)?") {
            assert!(decode(&name).is_none_or(|key| encode(&key) == name));
        }
    }
}
