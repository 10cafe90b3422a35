//! Records: what passes through a pipe, sealed. Pure.
//!
//! ```text
//! length u32, little-endian | so many bytes, encrypted | tag, 16 bytes
//! ```
//! As in TLS 1.3 (RFC 8446 §5.2, §5.3) the cipher is AES-128-GCM, and the nonce is a secret with the count of records
//! mixed in. The additional data is the header and the id of the stream. Records are longer than those of TLS, so that a
//! chunk is opened in the buffer that it was read into.

use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// How long a record's header is.
pub(super) const HEADER_BYTES: usize = 4;
/// How long its tag is.
pub(super) const TAG_BYTES: usize = 16;
/// Room behind a text for its tag and the next header, which come with the same read.
pub(in crate::net) const SPARE_BYTES: usize = TAG_BYTES + HEADER_BYTES;
/// The longest text of a record.
pub(super) const TEXT_BYTES_MAX: usize = 256 << 10;

/// What one key may seal: RFC 8446 §5.5 allows 2^24.5 records of 2^14 bytes.
const SEALED_BYTES_MAX: u64 = 1 << 38;
/// A key that has sealed so much begins no other stream.
const WORN_FROM: u64 = SEALED_BYTES_MAX / 4;

/// The secret of one pipe.
pub(super) struct Secret {
    pub(super) key: [u8; 16],
    pub(super) nonce: [u8; NONCE_LEN],
}

/// What is not the next record of a pipe, or cannot become it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::net) enum RecordError {
    /// Its header names more than a record holds.
    #[error("a record of {0} bytes is over the bound of {TEXT_BYTES_MAX}")]
    TooLong(usize),
    /// It was changed, or belongs elsewhere.
    #[error("a record does not match its tag")]
    Forged,
    /// The key may seal no more.
    #[error("the key is used up")]
    UsedUp,
}

/// A key, and how far one end of a pipe has come with it. An end only seals, or only opens.
pub(super) struct Records {
    key: LessSafeKey,
    first_nonce: [u8; NONCE_LEN],
    stream: u64,
    count: u64,
    bytes: u64,
}

impl Records {
    /// Before the first record, which belongs to no stream.
    pub(super) fn new(secret: &Secret) -> Result<Self, RecordError> {
        let key = UnboundKey::new(&AES_128_GCM, &secret.key).map_err(|_| RecordError::UsedUp)?;
        let (key, first_nonce) = (LessSafeKey::new(key), secret.nonce);
        Ok(Self { key, first_nonce, stream: u64::MAX, count: 0, bytes: 0 })
    }

    /// The next records belong to the stream that has this id.
    pub(super) const fn begin(&mut self, stream: u64) {
        self.stream = stream;
    }

    /// Whether it is time for another key.
    pub(super) const fn is_worn(&self) -> bool {
        self.bytes >= WORN_FROM
    }

    /// Adds the next record to `sealed`.
    pub(super) fn seal(&mut self, text: &[u8], sealed: &mut Vec<u8>) -> Result<(), RecordError> {
        let header = header_of(text.len())?;
        let nonce = self.next_nonce(text.len())?;
        sealed.extend_from_slice(&header);
        let start = sealed.len();
        sealed.extend_from_slice(text);
        let tag = self.key.seal_in_place_separate_tag(
            nonce,
            self.additional(header),
            &mut sealed[start..],
        );
        sealed.extend_from_slice(tag.map_err(|_| RecordError::TooLong(text.len()))?.as_ref());
        Ok(())
    }

    /// Opens what follows the next header, tag included, where it lies: it then begins with the text.
    pub(super) fn open(&mut self, sealed: &mut [u8]) -> Result<(), RecordError> {
        let length = sealed.len().checked_sub(TAG_BYTES).ok_or(RecordError::Forged)?;
        let (header, nonce) = (header_of(length)?, self.next_nonce(length)?);
        let opened = self.key.open_in_place(nonce, self.additional(header), sealed);
        opened.map(drop).map_err(|_| RecordError::Forged)
    }

    fn additional(&self, header: [u8; HEADER_BYTES]) -> Aad<[u8; 12]> {
        let mut bytes = [0; 12];
        bytes[..HEADER_BYTES].copy_from_slice(&header);
        bytes[HEADER_BYTES..].copy_from_slice(&self.stream.to_le_bytes());
        Aad::from(bytes)
    }

    fn next_nonce(&mut self, length: usize) -> Result<Nonce, RecordError> {
        self.bytes += (length + SPARE_BYTES) as u64;
        if self.bytes > SEALED_BYTES_MAX {
            return Err(RecordError::UsedUp);
        }
        let mut nonce = self.first_nonce;
        nonce
            .iter_mut()
            .rev()
            .zip(self.count.to_le_bytes())
            .for_each(|(byte, count)| *byte ^= count);
        self.count += 1;
        Ok(Nonce::assume_unique_for_key(nonce))
    }
}

/// How long the text behind a header is; what is too long is refused before anything is allocated.
pub(super) fn length_in(header: [u8; HEADER_BYTES]) -> Result<usize, RecordError> {
    let length = u32::from_le_bytes(header) as usize;
    header_of(length).map(|_| length)
}

fn header_of(length: usize) -> Result<[u8; HEADER_BYTES], RecordError> {
    let fitting = u32::try_from(length).ok().filter(|_| length <= TEXT_BYTES_MAX);
    fitting.map(u32::to_le_bytes).ok_or(RecordError::TooLong(length))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::net::pipe::fuzz::{opened, records, sealed};

    proptest! {
        #[test]
        fn nothing_is_opened_from_a_changed_bit_on(
            texts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..80), 1..5),
            place in any::<prop::sample::Index>(),
            bit in 0..8_u8,
        ) {
            let mut bytes = sealed(1, &texts);
            prop_assert_eq!(&opened(records(1), &bytes), &texts);

            let place = place.index(bytes.len());
            bytes[place] ^= 1_u8 << bit;

            let whole = (1..=texts.len()).filter(|count| sealed(1, &texts[..*count]).len() <= place);
            prop_assert_eq!(opened(records(1), &bytes), &texts[..whole.count()]);
        }
    }

    #[test]
    fn a_record_opens_only_in_its_own_place_of_its_own_pipe_and_stream() {
        let text = b"the same text".to_vec();
        let two = sealed(1, &[text.clone(), text.clone()]);
        let (first, second) = two.split_at(two.len() / 2);

        assert!(!two.windows(text.len()).any(|window| window == text));
        assert_eq!(opened(records(1), &[first, first].concat()), [text], "repeated");
        assert!(opened(records(1), second).is_empty(), "one left out");
        assert!(opened(records(2), &two).is_empty(), "another pipe");
        let mut later = records(1);
        later.begin(4);
        assert!(opened(later, &two).is_empty(), "another stream");
    }

    #[test]
    fn a_header_that_names_too_much_is_refused() {
        assert_eq!(length_in((256_u32 << 10).to_le_bytes()), Ok(TEXT_BYTES_MAX));
        assert_eq!(length_in([1, 0, 4, 0]), Err(RecordError::TooLong(TEXT_BYTES_MAX + 1)));
    }

    #[test]
    fn a_key_is_given_up_long_before_it_is_used_up() {
        let after = |bytes| Records { bytes, ..records(1) };

        assert!(!after(WORN_FROM - 1).is_worn() && after(WORN_FROM).is_worn());
        assert_eq!(after(WORN_FROM).seal(b"x", &mut Vec::new()), Ok(()));
        assert_eq!(after(SEALED_BYTES_MAX).seal(b"x", &mut Vec::new()), Err(RecordError::UsedUp));
    }
}
