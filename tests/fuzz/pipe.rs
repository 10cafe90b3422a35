//! Fuzz target for the handshake and records of the bulk TCP transport.

use futures_util::FutureExt;

use super::handshake::hello;
use super::record::{KeyMaterial, RecordCipher, TAG_BYTES, decode_length};
use crate::fuzz::Target;

pub(super) fn records(key: u8) -> RecordCipher {
    RecordCipher::new(&KeyMaterial { key: [key; 16], nonce: [9; 12] }).unwrap()
}

pub(super) fn sealed(key: u8, texts: &[Vec<u8>]) -> Vec<u8> {
    let (mut records, mut sealed) = (records(key), Vec::new());
    texts.iter().for_each(|text| records.encrypt(text, &mut sealed).unwrap());
    sealed
}

/// Returns the plaintexts that precede the first record that fails to decrypt.
pub(super) fn opened(mut records: RecordCipher, mut sealed: &[u8]) -> Vec<Vec<u8>> {
    let next = move || {
        let (header, rest) = sealed.split_first_chunk()?;
        let length = decode_length(*header).ok()?;
        let (record, rest) = rest.split_at_checked(length + TAG_BYTES)?;
        let mut record = record.to_vec();
        records.decrypt(&mut record).ok()?;
        sealed = rest;
        Some(record[..length].to_vec())
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn greetings_and_records_of_pipes() {
    let texts = [b"a piece".to_vec(), vec![7; 300], Vec::new()];
    let said = [&b"Qpi1"[..], &[5; 32], &sealed(1, &texts)].concat();
    Target::binary("bulk TCP handshakes and records", [said]).run(|mut bytes| {
        if let Err(error) = hello(&mut bytes).now_or_never().unwrap() {
            return error.to_string();
        }
        let opened = opened(records(1), bytes);
        assert!(texts.starts_with(&opened));
        format!("{} records", ["no", "one", "two", "all"][opened.len()])
    });
}
