//! Names of archive entries. An object key can be any text, but extracting an archive must be safe
//! on every common file system.
//!
//! # Invariants
//! 1. A name is a relative path without an empty, `.` or `..` segment, a backslash or a drive
//!    letter, so it cannot leave the directory into which the archive is extracted.
//! 2. No two files have names that differ only in case, and no file has the name of a directory.
//!    Extracting one entry therefore never overwrites another.

use std::collections::BTreeSet;

/// Maximum size of a path segment in bytes. File systems allow 255, and a suffix must still fit.
const SEGMENT_BYTES_MAX: usize = 240;
/// Names that Windows reserves for devices, with any extension.
const DEVICES: [&str; 4] = ["con", "prn", "aux", "nul"];

/// Returns whether Windows forbids `character`, or whether it changes how a name is displayed.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || "\\:*?\"<>|\u{61c}\u{200e}\u{200f}".contains(character)
        || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn is_device(segment: &str) -> bool {
    let stem = segment.split('.').next().unwrap_or_default().trim_end().to_ascii_lowercase();
    let is_port = matches!(stem.as_bytes(), [b'c', b'o', b'm', n] | [b'l', b'p', b't', n] if n.is_ascii_digit());
    is_port || DEVICES.contains(&stem.as_str())
}

fn safe_segment(segment: &str) -> String {
    let mut safe = String::from(if is_device(segment) { "_" } else { "" });
    safe.extend(segment.chars().map(|it| if is_unsafe(it) { '_' } else { it }));
    safe.truncate(safe.floor_char_boundary(SEGMENT_BYTES_MAX));
    // Windows drops trailing dots and spaces. This rule also covers `.` and `..`.
    if safe.is_empty() || safe.ends_with(['.', ' ']) {
        safe.push('_');
    }
    safe
}

fn safe_path(key: &str) -> String {
    let (path, end) = key.strip_suffix('/').map_or((key, ""), |path| (path, "/"));
    path.split('/').map(safe_segment).collect::<Vec<_>>().join("/") + end
}

/// Inserts `number` before the extension of a file's name, or at the end of a directory's name.
fn numbered(path: &str, number: usize) -> String {
    let start = path.rfind('/').map_or(0, |slash| slash + 1);
    let dot = path[start..].rfind('.').filter(|dot| *dot > 0).map(|dot| start + dot);
    let (stem, extension) = path.split_at(dot.unwrap_or(path.trim_end_matches('/').len()));
    format!("{stem} ({number}){extension}")
}

/// Returns a safe and unique name for each of `keys`. A key that ends with a slash is a directory.
pub(super) fn entry_names<'a>(keys: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<String> = keys.map(safe_path).collect();
    let wanted: BTreeSet<String> = names.iter().map(|name| name.to_lowercase()).collect();
    let is_directory = |name: &str| {
        let prefix = format!("{name}/");
        wanted.range(prefix.clone()..).next().is_some_and(|other| other.starts_with(&prefix))
    };
    // One counter serves all names, so that many equal names do not take quadratic time.
    let (mut taken, mut number) = (BTreeSet::new(), 1);
    for name in &mut names {
        let original = name.clone();
        loop {
            let lower = name.to_lowercase();
            // A directory that was renamed must not take the name of a file either.
            let is_reserved = *name != original && wanted.contains(lower.trim_end_matches('/'));
            if !is_reserved && !is_directory(&lower) && taken.insert(lower) {
                break;
            }
            number += 1;
            *name = numbered(&original, number);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::{ProptestConfig, proptest};
    use proptest::test_runner::RngSeed;

    use super::entry_names;

    #[test]
    fn unsafe_and_colliding_keys_are_renamed() {
        let (keys, expected): (Vec<_>, Vec<_>) = [
            ("a/grüße.txt", "a/grüße.txt"),
            ("A/GRÜßE.txt", "A/GRÜßE (2).txt"),
            ("a", "a (3)"),
            ("../../x", ".._/.._/x"),
            ("/etc//passwd", "_/etc/_/passwd"),
            (r"C:\x", "C__x"),
            ("nul.txt", "_nul.txt"),
            ("x\u{202e}fdp.exe", "x_fdp.exe"),
            ("empty/", "empty/"),
        ]
        .into_iter()
        .unzip();

        assert_eq!(entry_names(keys.into_iter()), expected);
    }

    #[test]
    fn renamed_directory_does_not_take_the_name_of_a_file() {
        assert_eq!(entry_names(["a/", "A/", "a (2)"].into_iter()), ["a/", "A (3)/", "a (2)"]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn names_stay_inside_and_never_collide(
            keys in proptest::collection::vec(r"([aA./\\: _]| \(2\)){0,5}", 0..40),
        ) {
            let names = entry_names(keys.iter().map(String::as_str));

            let lower: BTreeSet<String> = names.iter().map(|name| name.to_lowercase()).collect();
            assert_eq!(lower.len(), keys.len());
            for name in &lower {
                let mut segments = name.strip_suffix('/').unwrap_or(name).split('/');
                assert!(segments.all(|it| !matches!(it, "" | "." | "..") && !it.contains(['\\', ':'])));
                assert!(!lower.iter().any(|other| other.starts_with(&format!("{name}/"))), "{name}");
            }
        }
    }
}
