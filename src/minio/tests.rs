//! Tests on drives that real releases of MinIO wrote. `tests/e2e/make_minio_fixtures.py` creates them.

use std::fs;
use std::io::Cursor;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use proptest::prelude::*;
use ring::digest::{SHA256, digest};

use crate::quorum::{Verdict, Votes};
use crate::removal::MARKER;
use crate::{
    Cleanup, DriveError, Drives, Encryption, Secrets, kms, remove_installation, settings, xl_meta,
};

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

    fn write(&self, path: &str, bytes: &[u8]) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    /// Returns the files below `directory`, in ascending order.
    fn tree(directory: &Path) -> Vec<PathBuf> {
        let paths = fs::read_dir(directory).unwrap().map(|it| it.unwrap().path());
        let expand =
            |it: PathBuf| if it.is_dir() && !it.is_symlink() { Self::tree(&it) } else { vec![it] };
        let mut files: Vec<PathBuf> = paths.flat_map(expand).collect();
        files.sort();
        files
    }

    /// Runs the removal, and returns the remaining files after checking that it reported them all.
    fn finish(&self, id: &str) -> Vec<PathBuf> {
        self.paths().iter().for_each(|it| fs::create_dir_all(it.join("own")).unwrap());
        let (buckets, mut reported) = (&[BUCKET.to_owned()], Vec::new());
        let cleanup =
            Cleanup { own_directory: "own", buckets, keeps_metadata: false, compared: compared() };
        remove_installation(&self.paths(), id, &cleanup, &mut |it, _| reported.push(it.to_owned()))
            .unwrap();
        reported.sort();
        assert_eq!(reported, self.paths().iter().flat_map(|it| Self::tree(it)).collect::<Vec<_>>());
        reported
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

/// Returns a time in the year 2096.
fn compared() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(4_000_000_000)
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
            assert_eq!((attributes.size, attributes.unknown), (size, Vec::new()));
            assert_eq!(attributes.tags, [("a".to_owned(), "b c".to_owned())]);
            assert_eq!(attributes.is_compressed, size == 1_200_000);
            let encryption = key.starts_with("encrypted").then_some(Encryption::Managed);
            assert_eq!(attributes.encryption, encryption);
        }
        let history = drives.versions(BUCKET, "inline").unwrap();
        let markers: Vec<bool> = history.iter().map(crate::Version::is_delete_marker).collect();
        assert_eq!(markers, [false, true, false]);
        let settings = drives.bucket_settings(BUCKET).unwrap();
        assert!(settings.unknown.is_empty() && !settings.has_targets);
        assert!(settings.documents.iter().any(|(resource, _)| *resource == "object-lock"));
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
fn a_removal_leaves_exactly_the_files_that_no_version_accounts_for() {
    let fixture = Fixture::of(RELEASES[2]);
    let (drives, paths) = (fixture.open().unwrap(), fixture.paths());
    let before = Fixture::tree(fixture.0.path());
    for foreign in [
        "d1/photos/striped/notes",
        "d1/photos/encrypted.txt/00000000-0000-4000-8000-000000000001/part.1",
        "d2/@eaDir/thumbnail",
        "d2/.minio.sys/multipart/a/b/00000000-0000-4000-8000-000000000001/part.1",
        "d3/.minio.sys/config/unknown/xl.meta",
    ] {
        fixture.write(foreign, b"mine");
    }
    std::os::unix::fs::symlink(paths[0].join("photos/striped"), paths[3].join("photos/link"))
        .unwrap();
    let mut expected = Fixture::tree(fixture.0.path());
    expected.retain(|it| !before.contains(it));
    // The metadata of this key is below its quorum, and all its parts are intact.
    paths[1..].iter().for_each(|it| fs::remove_file(it.join("photos/striped/xl.meta")).unwrap());
    expected.extend((0..4).flat_map(|drive| fixture.files(drive, "striped")));
    expected.sort();
    expected.dedup();

    let mut announced = Vec::new();
    for bucket in ["", BUCKET] {
        drives.leftovers(bucket, "own", &mut |it, _| announced.push(it.to_owned())).unwrap();
    }
    announced.sort();
    assert_eq!(announced, expected);
    assert_eq!(drives.buckets().unwrap(), [BUCKET]);
    for key in ["inline", "striped", "link", "encrypted.txt"] {
        drives.remove(BUCKET, key).unwrap();
    }
    assert_eq!(keys(&drives, "inline", ""), ["inline/hidden"]);
    fixture.finish("another");
    assert_eq!(read(&drives, "inline/hidden", 0..7).unwrap(), pattern(0..7));
    assert_eq!(fixture.finish(drives.id()), expected);
    assert_eq!(fixture.finish(drives.id()), expected);
}

#[test]
fn an_interrupted_removal_leaves_nothing_behind() {
    for step in 0..12 {
        let fixture = Fixture::of(RELEASES[step % 3]);
        let (drives, paths) = (fixture.open().unwrap(), fixture.paths());
        let key = |drive: usize| paths[drive].join("photos/striped");
        for drive in 0..step.min(4) {
            fs::rename(key(drive).join("xl.meta"), key(drive).join(MARKER)).unwrap();
        }
        for drive in 0..step.saturating_sub(4).min(4) {
            fs::remove_file(&fixture.files(drive, "striped")[0]).unwrap();
        }
        (8..step).for_each(|it| fs::remove_file(key(it - 8).join(MARKER)).unwrap());

        assert!(fixture.finish(drives.id()).is_empty(), "{step}");
        assert!(paths.iter().all(|it| fs::read_dir(it).unwrap().count() == 1), "{step}");
    }
}

#[test]
fn a_removal_is_repeated_with_one_format_file_left() {
    let fixture = Fixture::of(RELEASES[2]);
    let id = fixture.open().unwrap().id().to_owned();
    let format = fs::read(fixture.paths()[3].join(".minio.sys/format.json")).unwrap();
    fixture.finish(&id);
    fixture.write("d4/.minio.sys/format.json", &format);

    assert!(fixture.finish(&id).is_empty());
}

#[test]
fn a_key_that_was_written_after_the_comparison_stays_readable() {
    let fixture = Fixture::of(RELEASES[2]);
    let file = fs::File::open(fixture.paths()[2].join("photos/striped/xl.meta")).unwrap();
    file.set_modified(compared()).unwrap();

    fixture.finish(fixture.open().unwrap().id());

    let drives = fixture.open().unwrap();
    assert_eq!(keys(&drives, "", ""), ["striped"]);
    assert_eq!(read(&drives, "striped", 0..9).unwrap(), pattern(0..9));
}

#[test]
fn only_an_unfinished_healing_counts_as_a_lost_drive() {
    let fixture = Fixture::of(RELEASES[2]);
    let heal = |drive: u8, finished: u8| {
        let tracker = [&b"\x81\xa8Finished"[..], &[0xc2 + finished]].concat();
        fixture.write(&format!("d{drive}/.minio.sys/buckets/.healing.bin"), &tracker);
    };
    (1..=4).for_each(|drive| heal(drive, 1));
    let (drives, paths) = (fixture.open().unwrap(), fixture.paths());
    let spare = || drives.versions(BUCKET, "striped").unwrap()[0].spare();
    assert_eq!((drives.losses(&|_| true), spare()), ((0, 0), 2));

    heal(1, 0);
    fs::remove_dir_all(paths[0].join(BUCKET)).unwrap();
    fs::remove_dir_all(&paths[1]).unwrap();
    assert_eq!((drives.losses(&|it| it == paths[0]), spare()), ((2, 1), 2));

    fs::remove_dir_all(&paths[2]).unwrap();
    assert!(drives.check_mounted().is_err());
    assert!(read(&drives, "striped", 0..1).is_err());
}

#[test]
fn objects_that_no_walk_finds_are_not_removed() {
    use std::os::unix::ffi::OsStrExt;
    let fixture = Fixture::of(RELEASES[2]);
    let (drives, mut expected) = (fixture.open().unwrap(), Vec::new());
    let listed = keys(&drives, "", "");
    for bucket in fixture.paths().iter().map(|it| it.join(BUCKET)) {
        for name in [&b"caf\xe9"[..], b"__XLDIR__", b"x/__XLDIR__", b""] {
            let file = bucket.join(std::ffi::OsStr::from_bytes(name)).join("xl.meta");
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::copy(bucket.join("inline/xl.meta"), &file).unwrap();
            expected.push(file);
        }
    }
    expected.sort();

    assert_eq!(keys(&drives, "", ""), listed);
    assert_eq!(fixture.finish(drives.id()), expected);
}

#[test]
fn unknown_bucket_settings_are_named() {
    let file = b"\x01\0\x01\0\x83\xa4Name\xa1b\xa4Cors\xc4\x01x\xa5Empty\xc4\0";
    assert_eq!(settings::parse_bucket_metadata(file).unwrap().unknown, ["Cors"]);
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
