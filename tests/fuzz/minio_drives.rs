//! Fuzz targets for the files on MinIO's drives. The corpus comes from real releases.

use std::fs;
use std::io::Cursor;
use std::sync::Arc;

use twox_hash::XxHash64;

use crate::body::Pieces;
use crate::drives::Format;
use crate::quorum::{Shard, Version};
use crate::shards::Stripes;
use crate::tests::{BUCKET, Fixture, RELEASES};
use crate::{Drives, attributes, dare, identities, s2, settings, xl_meta};
use quorate_fuzz::Target;

const KEYS: [&str; 5] = ["compressed.txt", "encrypted", "encrypted.txt", "inline", "striped"];

/// Returns the stored bytes of a key's newest version, before decryption and decompression.
fn stored(drives: &Drives, bucket: &str, key: &str) -> Vec<u8> {
    let version = drives.versions(bucket, key).unwrap().remove(0);
    let layout = version.layout().unwrap();
    let mut stripes = Stripes::open(&version, layout, &layout.parts[0], 0);
    std::iter::from_fn(|| stripes.next_piece().unwrap()).flatten().collect()
}

/// Corrects the checksum of an `xl.meta`, so that a mutation reaches the parser behind it.
fn with_checksum(input: &[u8]) -> Option<Vec<u8>> {
    let end = 13 + u32::from_be_bytes(*input.get(9..)?.first_chunk()?) as usize;
    let (checksum, mut file) = (XxHash64::oneshot(0, input.get(13..end)?) as u32, input.to_vec());
    file.get_mut(end + 1..end + 5)?.copy_from_slice(&checksum.to_be_bytes());
    Some(file)
}

#[test]
fn object_metadata() {
    let fixtures = RELEASES.map(Fixture::of);
    let directory = |fixture: &Fixture, key: &str| fixture.paths()[0].join(BUCKET).join(key);
    let files = fixtures.iter().flat_map(|it| KEYS.map(|key| directory(it, key).join("xl.meta")));
    let drives = fixtures[2].open().unwrap();
    Target::binary("xl.meta", files.map(|path| fs::read(path).unwrap())).run(|input| {
        let file = with_checksum(input).unwrap_or_else(|| input.to_vec());
        let records = match xl_meta::read(Cursor::new(file)) {
            Ok(records) => records,
            Err(error) => return error.to_string(),
        };
        let describe = |record: xl_meta::Record| {
            let (directory, inline) = (directory(&fixtures[2], "encrypted"), record.inline.clone());
            let shards = vec![Shard { number: record.shard, directory, inline }];
            let (path, kms) = (format!("{BUCKET}/encrypted"), drives.kms.clone());
            let version =
                Arc::new(Version { record, shards, is_undecided: false, spare: 0, path, kms });
            let size = version.summary().0;
            assert!(version.attributes().ok().is_none_or(|it| it.size == size));
            version.read(size / 2..size).ok().map(|mut pieces| pieces.all(|it| it.is_ok()))
        };
        format!("{:?}", records.into_iter().take(3).map(describe).collect::<Vec<_>>())
    });
}

#[test]
fn compressed_and_encrypted_streams() {
    let fixture = Fixture::of(RELEASES[2]);
    let drives = fixture.open().unwrap();
    let key = drives.versions(BUCKET, "encrypted").unwrap()[0].decoding().unwrap().key.unwrap();
    let corpus = ["compressed.txt", "encrypted"].map(|key| stored(&drives, BUCKET, key));
    let plaintext = dare::decrypt(key, &corpus[1]).unwrap();
    Target::binary("S2 and DARE streams", corpus).run(|input| {
        assert!(dare::decrypt(key, input).is_none_or(|opened| opened == plaintext));
        let mut blocks = s2::Decompressed::new(Some(input.to_vec()));
        format!("{:?}", [(); 2].map(|()| blocks.next_piece().map(|it| it.is_some()).ok()))
    });
}

#[test]
fn settings_and_identities() {
    const IDENTITY: &str = "config/iam/service-accounts/service/identity.json";
    let fixture = Fixture::of(RELEASES[2]);
    let drives = fixture.open().unwrap();
    let own = |key: &str| drives.read_own(key).unwrap().unwrap();
    let corpus = [
        own("buckets/photos/.metadata.bin"),
        own(IDENTITY),
        drives.decrypt(IDENTITY, &own(IDENTITY)).unwrap(),
        fs::read(fixture.paths()[0].join(".minio.sys/format.json")).unwrap(),
        vec![0x48, 1, 2, 3, 4, 2],
    ];
    Target::binary("MinIO's settings", corpus).run(|input| {
        let account = serde_json::from_slice(input).ok().map(identities::service_account);
        let accepted = [
            settings::parse_bucket_metadata(input).is_some(),
            drives.decrypt(IDENTITY, input).is_ok(),
            account.is_some_and(|it| it["parent"].is_string()),
            Format::parse(input).is_some(),
            attributes::checksum_of(input).is_some(),
        ];
        format!("{accepted:?}")
    });
}
