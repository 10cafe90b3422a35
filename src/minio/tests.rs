//! Tests on drives that real releases of MinIO wrote. `tests/e2e/make_minio_fixtures.py` creates them.

use std::fs;
use std::io::Cursor;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine as _;
use proptest::prelude::*;
use ring::digest::{SHA256, digest};

use crate::quorum::{Verdict, Votes};
use crate::{DriveError, Drives, Encryption, Secrets, kms, remove_installation, xl_meta};

pub(crate) const RELEASES: [&[u8]; 3] = [
    include_bytes!("../../tests/fixtures/minio-2023.zip"),
    include_bytes!("../../tests/fixtures/minio-2024.zip"),
    include_bytes!("../../tests/fixtures/minio-2025.zip"),
];
pub(crate) const BUCKET: &str = "photos";
const SIZES: [(&str, u64); 7] = [
    ("compressed.txt", 1_200_000),
    ("encrypted", 5_000),
    ("encrypted.txt", 1_200_000),
    ("folder/", 0),
    ("inline", 100),
    ("inline/hidden", 7),
    ("striped", 1_200_001),
];

/// The unpacked drives of one release.
pub(crate) struct Fixture(tempfile::TempDir);

impl Fixture {
    pub(crate) fn of(archive: &[u8]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        zip::ZipArchive::new(Cursor::new(archive)).unwrap().extract(directory.path()).unwrap();
        Self(directory)
    }

    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        (1..=4).map(|number| self.0.path().join(format!("d{number}"))).collect()
    }

    pub(crate) fn open(&self) -> Result<Drives, DriveError> {
        let key = base64::engine::general_purpose::STANDARD.encode(digest(&SHA256, b"a test key"));
        Drives::open(&self.paths(), Secrets { kms_key: Some(format!("main:{key}")), root: None })
    }

    /// Returns the metadata and the parts of a key on one drive.
    fn files(&self, drive: usize, key: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.paths()[drive].join(BUCKET).join(key)).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let files = paths.map(|path| if path.is_dir() { path.join("part.1") } else { path });
        let mut files: Vec<PathBuf> = files.filter(|path| path.exists()).collect();
        files.sort();
        files
    }

    fn flip(&self, drive: usize, key: &str, choice: usize) {
        let files = self.files(drive, key);
        let path = &files[choice % files.len()];
        let mut bytes = fs::read(path).unwrap();
        let position = choice / files.len() % bytes.len();
        bytes[position] ^= 1;
        fs::write(path, bytes).unwrap();
    }
}

fn pattern(range: Range<u64>) -> Vec<u8> {
    range.map(|position| (position % 251) as u8).collect()
}

fn read(drives: &Drives, key: &str, range: Range<u64>) -> Result<Vec<u8>, DriveError> {
    let newest = drives.versions(BUCKET, key)?.into_iter().next().expect("the key has vanished");
    Ok(Arc::new(newest).read(range)?.collect::<Result<Vec<_>, _>>()?.concat())
}

fn keys(drives: &Drives, prefix: &str, from: &str) -> Vec<String> {
    drives.walk(BUCKET, prefix, from.as_bytes()).map(|found| found.unwrap().0).collect()
}

#[test]
fn every_release_is_read_without_any_two_drives() {
    for (index, archive) in RELEASES.into_iter().enumerate() {
        let fixture = Fixture::of(archive);
        fixture.paths()[index..index + 2].iter().for_each(|it| fs::remove_dir_all(it).unwrap());
        let drives = fixture.open().unwrap();

        assert_eq!(drives.buckets().unwrap(), [BUCKET]);
        assert_eq!(keys(&drives, "", ""), SIZES.map(|(key, _)| key));
        for (key, size) in SIZES {
            assert!(read(&drives, key, 0..size).unwrap() == pattern(0..size), "{key}");
            let attributes = drives.versions(BUCKET, key).unwrap()[0].attributes().unwrap();
            assert_eq!(attributes.size, size);
            assert_eq!(attributes.tags, [("a".to_owned(), "b c".to_owned())]);
            assert_eq!(attributes.is_compressed, size == 1_200_000);
            let encryption = key.starts_with("encrypted").then_some(Encryption::Managed);
            assert_eq!(attributes.encryption, encryption);
        }
        let history = drives.versions(BUCKET, "inline").unwrap();
        let markers: Vec<bool> = history.iter().map(crate::Version::is_delete_marker).collect();
        assert_eq!(markers, [false, true, false]);
        let documents = drives.bucket_documents(BUCKET).unwrap();
        assert!(documents.iter().any(|(resource, _)| *resource == "object-lock"));
        assert_eq!(drives.identities().unwrap().service_accounts.len(), 1);
    }
}

#[test]
fn missing_drives_and_keys_are_named() {
    let fixture = Fixture::of(RELEASES[2]);
    let without_key = Drives::open(&fixture.paths(), Secrets::default()).unwrap();
    let message = read(&without_key, "encrypted", 0..1).unwrap_err().to_string();
    assert!(message.contains("set MINIO_KMS_SECRET_KEY"), "{message}");
    assert!(without_key.identities().is_err());

    fixture.paths()[1..].iter().for_each(|it| fs::remove_dir_all(it).unwrap());

    assert!(without_key.check_mounted().is_err());
    let message = fixture.open().err().unwrap().to_string();
    assert!(message.contains("only 1 of its 4 drives"), "{message}");
}

#[test]
fn a_removal_spares_other_keys_and_foreign_files() {
    let fixture = Fixture::of(RELEASES[2]);
    let (drives, paths) = (fixture.open().unwrap(), fixture.paths());
    let foreign = paths[0].join(BUCKET).join("striped/notes");
    fs::write(&foreign, "mine").unwrap();

    drives.remove(BUCKET, "inline").unwrap();
    assert_eq!(keys(&drives, "inline", ""), ["inline/hidden"]);
    remove_installation(&paths, "another", &[BUCKET.to_owned()], &[]).unwrap();
    assert_eq!(read(&drives, "inline/hidden", 0..7).unwrap(), pattern(0..7));
    remove_installation(&paths, drives.id(), &[BUCKET.to_owned()], &[]).unwrap();

    assert_eq!(fixture.files(0, "striped"), [foreign]);
    assert!(paths[1..].iter().all(|it| fs::read_dir(it).unwrap().next().is_none()));
}

#[test]
fn damaged_metadata_never_describes_other_versions() {
    let file = fs::read(Fixture::of(RELEASES[2]).files(0, "striped").pop().unwrap()).unwrap();
    let intact = xl_meta::read(Cursor::new(&file)).unwrap();
    for copy in quorate_fuzz::damaged_copies(&file) {
        assert!(xl_meta::read(Cursor::new(copy)).ok().is_none_or(|records| records == intact));
    }
}

/// The vector is from section 2.2.1 of draft-irtf-cfrg-xchacha.
#[test]
fn hchacha20_matches_its_specification() {
    let input = hex::decode("000000090000004a0000000031415927").unwrap().try_into().unwrap();
    assert_eq!(
        hex::encode(kms::hchacha20(&std::array::from_fn(|index| index as u8), &input)),
        "82413b4227b27bfed30e42508a877d73a0f9e4d58a74a853c12ec41326d3ecdc"
    );
}

#[test]
fn an_acknowledged_version_is_never_a_remnant() {
    for (drives, parity) in (1..=16).flat_map(|it| (0..=it / 2).map(move |parity| (it, parity))) {
        let needed: usize = drives - parity;
        let written = needed + usize::from(needed == parity);
        for unknown in 0..written {
            let votes = Votes { drives, needed, copies: written - unknown, unknown };
            assert_ne!(votes.verdict(), Verdict::Remnant, "{votes:?}");
        }
        // A deletion that a write quorum acknowledged leaves this many copies.
        let stale = Votes { drives, needed, copies: drives - written, unknown: 0 };
        assert_eq!(stale.verdict(), Verdict::Remnant, "{stale:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn bit_rot_is_corrected_or_reported(
        release in 0..3_usize,
        (key, size) in prop::sample::select(SIZES.iter().copied().filter(|it| it.1 > 0).collect::<Vec<_>>()),
        damaged in prop::sample::subsequence(vec![0, 1, 2, 3], 0..=4),
        (choice, start, length) in any::<(usize, u64, u64)>(),
    ) {
        let fixture = Fixture::of(RELEASES[release]);
        damaged.iter().for_each(|drive| fixture.flip(*drive, key, choice));
        let start = start % size;
        let range = start..start + 1 + length % (size - start);

        match read(&fixture.open().unwrap(), key, range.clone()) {
            Ok(bytes) => prop_assert!(bytes == pattern(range)),
            Err(error) => prop_assert!(damaged.len() > 2, "{error}"),
        }
    }

    #[test]
    fn a_walk_equals_the_sorted_keys(
        stored in prop::collection::btree_set("[a!0]{1,2}(/[a!0]{1,2}){0,2}/?", 0..12),
        prefix in "[a!0/]{0,3}",
        from in "[a!0/]{0,4}",
    ) {
        let fixture = Fixture::of(RELEASES[2]);
        for drive in fixture.paths() {
            let metadata = fs::read(drive.join(BUCKET).join("inline/xl.meta")).unwrap();
            fs::remove_dir_all(drive.join(BUCKET)).unwrap();
            for key in &stored {
                let directory = drive.join(BUCKET).join(crate::drives::path_of(key).unwrap());
                fs::create_dir_all(&directory).unwrap();
                fs::write(directory.join("xl.meta"), &metadata).unwrap();
            }
        }

        let expected = stored.iter().filter(|key| key.starts_with(&prefix) && **key >= from);
        prop_assert_eq!(keys(&fixture.open().unwrap(), &prefix, &from), expected.cloned().collect::<Vec<_>>());
    }
}
