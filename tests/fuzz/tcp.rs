//! Fuzz target for the handshake and records of the bulk TCP transport.

use futures_util::FutureExt;

use super::handshake::hello;
use super::record::{KeyMaterial, RecordCipher, TAG_BYTES, decode_length};
use quorate_fuzz::Target;

pub(super) fn test_cipher(key: u8) -> RecordCipher {
    RecordCipher::new(&KeyMaterial { key: [key; 16], nonce: [9; 12] }).unwrap()
}

pub(super) fn encrypt_all(key: u8, plaintexts: &[Vec<u8>]) -> Vec<u8> {
    let (mut cipher, mut ciphertext) = (test_cipher(key), Vec::new());
    plaintexts.iter().for_each(|plaintext| cipher.encrypt(plaintext, &mut ciphertext).unwrap());
    ciphertext
}

/// Returns the plaintexts that precede the first record that fails to decrypt.
pub(super) fn decrypt_all(mut cipher: RecordCipher, mut ciphertext: &[u8]) -> Vec<Vec<u8>> {
    let next = move || {
        let (header, rest) = ciphertext.split_first_chunk()?;
        let length = decode_length(*header).ok()?;
        let (record, rest) = rest.split_at_checked(length + TAG_BYTES)?;
        let mut record = record.to_vec();
        cipher.decrypt(&mut record).ok()?;
        ciphertext = rest;
        Some(record[..length].to_vec())
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn handshakes_and_records() {
    let plaintexts = [b"a piece".to_vec(), vec![7; 300], Vec::new()];
    let input = [&b"Qpi1"[..], &[5; 32], &encrypt_all(1, &plaintexts)].concat();
    Target::binary("bulk TCP handshakes and records", [input]).run(|mut bytes| {
        if let Err(error) = hello(&mut bytes).now_or_never().unwrap() {
            return error.to_string();
        }
        let decrypted = decrypt_all(test_cipher(1), bytes);
        assert!(plaintexts.starts_with(&decrypted));
        format!("{} records", ["no", "one", "two", "all"][decrypted.len()])
    });
}
