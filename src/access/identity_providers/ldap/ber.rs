//! The subset of ASN.1 BER that LDAP uses (RFC 4511, section 5.1): one-byte tags and definite
//! lengths. The reader does not recurse, and never allocates.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const ENUMERATED: u8 = 0x0a;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;

/// Encodes one element.
pub(super) fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut encoded = vec![tag];
    match u8::try_from(content.len()) {
        Ok(length) if length < 0x80 => encoded.push(length),
        _ => {
            let length = content.len().to_be_bytes();
            let digits: Vec<u8> = length.into_iter().skip_while(|byte| *byte == 0).collect();
            encoded.push(0x80 | digits.len() as u8);
            encoded.extend(digits);
        }
    }
    encoded.extend_from_slice(content);
    encoded
}

/// Encodes a constructed element from its encoded parts.
pub(super) fn constructed(tag: u8, parts: &[Vec<u8>]) -> Vec<u8> {
    element(tag, &parts.concat())
}

pub(super) fn string(text: &str) -> Vec<u8> {
    element(OCTET_STRING, text.as_bytes())
}

/// Encodes a non-negative integer in the shortest form.
pub(super) fn integer(value: u16) -> Vec<u8> {
    match value.to_be_bytes() {
        [0, low] if low < 0x80 => element(INTEGER, &[low]),
        [high, low] if high < 0x80 => element(INTEGER, &[high, low]),
        [high, low] => element(INTEGER, &[0, high, low]),
    }
}

/// Returns how many more length bytes follow the first one, or `None` if the length is indefinite
/// or has more than four bytes.
pub(super) fn extra_length_bytes(first: u8) -> Option<usize> {
    match first {
        0..=0x7f => Some(0),
        0x81..=0x84 => Some(usize::from(first & 0x7f)),
        _ => None,
    }
}

/// Decodes a length from its first byte and the at most four bytes that follow.
pub(super) fn length(first: u8, extra: &[u8]) -> usize {
    match extra {
        [] => usize::from(first),
        digits => digits.iter().fold(0, |length, digit| (length << 8) | usize::from(*digit)),
    }
}

/// A reader of consecutive elements. Its methods return `None` for malformed input.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    /// Returns the tag and the content of the next element.
    pub(super) fn any(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, first], rest) = self.0.split_first_chunk::<2>()?;
        let (extra, rest) = rest.split_at_checked(extra_length_bytes(first)?)?;
        let (content, rest) = rest.split_at_checked(length(first, extra))?;
        self.0 = rest;
        Some((tag, content))
    }

    /// Returns the content of the next element, which must have this tag.
    pub(super) fn tagged(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.any().and_then(|(found, content)| (found == tag).then_some(content))
    }

    /// Returns the next element as a non-negative integer.
    pub(super) fn number(&mut self, tag: u8) -> Option<u32> {
        let digits = self.tagged(tag)?;
        let is_valid = digits.len() <= 4 && *digits.first()? < 0x80;
        is_valid.then(|| digits.iter().fold(0, |value, digit| (value << 8) | u32::from(*digit)))
    }
}
