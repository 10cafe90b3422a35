//! Detection of directory names that were meant as a list of disks. Taken literally, they would start
//! a node without redundancy, or a server on directories with odd names.

use std::ffi::OsStr;
use std::path::Path;

use anyhow::bail;

use quorate_cluster::membership::IDENTITY_FILE;
use quorate_migration::OWN_DIRECTORY;

use super::state_files::LABEL_FILE;
use super::volumes::expand;

const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];

/// Fails if one of `names` is a near miss, unless such a directory already holds data.
pub(super) fn reject_near_misses(names: &[String]) -> anyhow::Result<()> {
    let misses: Vec<_> = names.iter().filter_map(|it| Some((it, correction(it)?))).collect();
    // A comment also leaves the quotes in the word before it.
    let comment = misses.iter().find(|(name, _)| name.starts_with('#'));
    match comment.or(misses.first()) {
        Some((name, remedy)) if !misses.iter().any(|(name, _)| holds_data(name)) => {
            bail!("cannot use '{name}' as a directory: {remedy}")
        }
        _ => Ok(()),
    }
}

/// Fails if the data directory of a separate node was meant as a list of disks.
pub(super) fn reject_as_data_directory(path: &Path) -> anyhow::Result<()> {
    let name = path.display().to_string();
    let is_list = expand(&name).is_ok_and(|it| it != [name.clone()]);
    if is_list && !holds_data(&name) {
        bail!("node.data_dir names one directory; list the disks '{name}' in node.volumes instead");
    }
    reject_near_misses(&[name])
}

/// Fails if the new disk `path` differs only in leading zeros from a directory that holds data.
pub(super) fn reject_other_padding(path: &Path) -> anyhow::Result<()> {
    for directory in path.ancestors() {
        let Some((parent, name)) = directory.parent().zip(directory.file_name()) else { break };
        let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
        let twins = entries.map(|it| it.file_name()).filter(|it| it.as_os_str() != name);
        for twin in twins.filter(|it| unpadded(it) == unpadded(name)) {
            let twin = parent.join(twin).join(path.strip_prefix(directory)?);
            let marks = [IDENTITY_FILE, LABEL_FILE, OWN_DIRECTORY];
            if marks.iter().any(|it| twin.join(it).exists()) {
                bail!(
                    "'{}' holds data, and its name differs only in leading zeros; write both ends of \
                     the range with as many digits as the directories have",
                    twin.display()
                );
            }
        }
    }
    Ok(())
}

/// Returns `name` without the zeros at the start of each number.
fn unpadded(name: &OsStr) -> Vec<u8> {
    let mut kept: Vec<u8> = Vec::new();
    for byte in name.as_encoded_bytes() {
        if *byte != b'0' || kept.last().is_some_and(u8::is_ascii_digit) {
            kept.push(*byte);
        }
    }
    kept
}

fn holds_data(name: &str) -> bool {
    let mut paths = expand(name).unwrap_or_default().into_iter().chain([name.to_owned()]);
    paths
        .any(|path| [IDENTITY_FILE, LABEL_FILE].iter().any(|it| Path::new(&path).join(it).exists()))
}

/// Returns the remedy if `name` is a near miss.
fn correction(name: &str) -> Option<String> {
    if name.starts_with('#') {
        return Some("it begins a comment, which must have a line of its own".to_owned());
    }
    if name.starts_with(QUOTES) || name.ends_with(QUOTES) {
        return Some(format!("remove the quotes, as in {}", name.trim_matches(QUOTES)));
    }
    if let Some(spelled) = respell_range(name) {
        return Some(format!("write a range of disks as {spelled}"));
    }
    let has_list = name.split_once('{').is_some_and(|(_, rest)| rest.contains(','));
    if has_list || name.contains('*') {
        return Some("only a shell expands it; write a range of disks as /mnt/d{1...4}".to_owned());
    }
    let is_joined = [",/", ", /", ";/", ",./", ",http"].iter().any(|it| name.contains(it));
    let is_disk = |it: &str| it.ends_with(char::is_numeric) && it.contains(char::is_alphabetic);
    let is_list = name.contains(',') && name.split(',').all(is_disk);
    (is_joined || is_list || name.ends_with(','))
        .then(|| "separate the disks with spaces".to_owned())
}

/// Returns `name` with its first misspelled range, such as `{1..4}` or `[1-4]`, in the right form.
fn respell_range(name: &str) -> Option<String> {
    name.match_indices(['{', '[']).find_map(|(start, _)| {
        let (before, rest) = (name.get(..start)?, name.get(start..)?);
        let (written, after) = rest.split_at(rest.find(['}', ']'])? + 1);
        let inside = written.get(1..written.len() - 1)?;
        let mut ends = inside.split(['.', '…', '-', '–', '—', ' ']).filter(|it| !it.is_empty());
        let range = format!("{{{}...{}}}", ends.next()?, ends.next()?);
        let is_miss = ends.next().is_none() && range != written && expand(&range).is_ok();
        is_miss.then(|| format!("{before}{range}{after}"))
    })
}

#[cfg(test)]
mod tests {
    use super::{Path, reject_as_data_directory, reject_near_misses};

    fn rejection(names: &str) -> Option<String> {
        let names: Vec<String> = names.split('|').map(str::to_owned).collect();
        reject_near_misses(&names).err().map(|error| error.to_string())
    }

    #[test]
    fn near_misses_are_refused_with_the_right_spelling() {
        for name in ["{1..4}", "{1…4}", "{1-4}", "[1-4]", "{1....4}", "{1 ... 4}", "[1...4]"] {
            let error = rejection(&format!("/x/d{name}/data")).unwrap_or_default();
            assert!(error.ends_with("as /x/d{1...4}/data"), "{name}: {error}");
        }
        for (names, remedy) in [
            ("\"/x/d{1...4}\"|#|four|disks", "comment"),
            ("“/x/d{1...4}”", "remove the quotes, as in /x/d{1...4}"),
            ("http://h{1...3}/d{1..4}", "http://h{1...3}/d{1...4}"),
            ("/x/d{1,2}", "only a shell"),
            ("/x/d*", "only a shell"),
            ("/x/d1,/x/d2", "spaces"),
            ("d1,d2,d3", "spaces"),
            ("/x/d1,|/x/d2", "spaces"),
        ] {
            assert!(rejection(names).is_some_and(|it| it.contains(remedy)), "{names}");
        }
        assert!(reject_as_data_directory(Path::new("/x/d{1...4}")).is_err());
    }

    #[test]
    fn ordinary_names_are_accepted() {
        for name in
            ["/x/d{1...4}", "http://[fd00::1]/d{a...d}", "/x/[old]", "/x/a#b", "/x/ada's", "/x/1,5"]
        {
            assert_eq!(rejection(name), None);
        }
    }

    #[test]
    fn directory_that_holds_data_keeps_its_name() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("d{1..4}");
        std::fs::create_dir(&path).unwrap();
        assert!(reject_as_data_directory(&path).is_err());

        std::fs::write(path.join("identity.json"), "{}").unwrap();

        reject_as_data_directory(&path).unwrap();
    }
}
