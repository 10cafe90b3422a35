//! Lenient parsing of user input: text files, environment variables and decimal numbers.

use std::borrow::Cow;
use std::fmt;

use encoding_rs::UTF_8;
use serde::de::{self, Deserialize, Deserializer, Visitor};

/// The error for a file that has a legacy encoding or contains binary data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid UTF-8: save the file as UTF-8")]
pub struct TextDecodeError {
    /// The number of the first invalid line, starting at 1.
    pub line: usize,
}

/// Decodes a text file as UTF-8, or as the encoding that its byte order mark names. In a file
/// without LF, each CR ends a line. Otherwise CR stays, because it can be part of a secret.
///
/// # Errors
/// Returns [`TextDecodeError`] if the file has malformed or NUL characters.
pub fn decode_text(bytes: impl AsRef<[u8]>) -> Result<String, TextDecodeError> {
    let (text, _, is_malformed) = UTF_8.decode(bytes.as_ref());
    if let Some(offset) = text.find(|c| c == '\0' || (is_malformed && c == '\u{fffd}')) {
        return Err(TextDecodeError { line: 1 + text[..offset].matches('\n').count() });
    }
    Ok(if text.contains('\n') { text.into_owned() } else { text.replace('\r', "\n") })
}

/// Decodes a file whose format detects damage by itself. Malformed characters become U+FFFD.
#[must_use]
pub fn decode_text_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Trims whitespace, invisible characters and one pair of quotes from `text`. Quotes are removed
/// because Docker's env files treat them as part of the value.
#[must_use]
pub fn trim_value(text: &str) -> &str {
    let text = text.trim_matches(|c: char| c.is_whitespace() || "\u{feff}\u{200b}".contains(c));
    let quoted = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    quoted('"').or_else(|| quoted('\'')).unwrap_or(text)
}

/// Multiplies the decimal `number` by `unit` and rounds down. Returns `None` if the number is
/// invalid, if the result overflows, or if the number has a fraction and `unit` is 1.
#[must_use]
pub(super) fn scale_decimal(number: &str, unit: u64) -> Option<u64> {
    let Some((whole, fraction)) = number.split_once('.') else {
        return number.parse::<u64>().ok()?.checked_mul(unit);
    };
    if unit == 1 || fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let scale = 10_u64.pow(u32::try_from(fraction.len()).ok()?);
    let part = u128::from(fraction.parse::<u64>().ok()?) * u128::from(unit) / u128::from(scale);
    whole.parse::<u64>().ok()?.checked_mul(unit)?.checked_add(u64::try_from(part).ok()?)
}

/// A configuration value given as either a string or an unquoted number.
pub struct StringOrNumber(pub String);

impl<'de> Deserialize<'de> for StringOrNumber {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct StringOrNumberVisitor;

        impl Visitor<'_> for StringOrNumberVisitor {
            type Value = StringOrNumber;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or a number")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<StringOrNumber, E> {
                Ok(StringOrNumber(text.to_owned()))
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<StringOrNumber, E> {
                Ok(StringOrNumber(number.to_string()))
            }

            fn visit_i64<E: de::Error>(self, number: i64) -> Result<StringOrNumber, E> {
                Ok(StringOrNumber(number.to_string()))
            }

            fn visit_f64<E: de::Error>(self, number: f64) -> Result<StringOrNumber, E> {
                Ok(StringOrNumber(number.to_string()))
            }
        }

        deserializer.deserialize_any(StringOrNumberVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::{TextDecodeError, decode_text, scale_decimal, trim_value};

    #[test]
    fn decodes_windows_encodings() {
        let le = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        let be = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>();

        for bytes in ["größe 1\r\n".as_bytes().to_vec(), "\u{feff}größe 1\r\n".as_bytes().to_vec()]
        {
            assert_eq!(decode_text(bytes).unwrap(), "größe 1\r\n");
        }
        assert_eq!(decode_text(b"a = 1\rb = 2\r").unwrap(), "a = 1\nb = 2\n");
        assert_eq!(decode_text(b"ab\rcd\n").unwrap(), "ab\rcd\n");
        assert_eq!(decode_text(le("\u{feff}größe 1")).unwrap(), "größe 1");
        assert_eq!(decode_text(be("\u{feff}größe 1")).unwrap(), "größe 1");
        assert_eq!(decode_text(b"").unwrap(), "");
        assert_eq!(decode_text(le("no mark")), Err(TextDecodeError { line: 1 }));
        assert_eq!(decode_text(b"a\ngr\xf6\xdfe"), Err(TextDecodeError { line: 2 }));
    }

    #[test]
    fn trims_whitespace_and_quotes() {
        for text in ["a b", " a b\r\n", "\"a b\"", "'a b' \r", "\u{feff}a b\u{a0}"] {
            assert_eq!(trim_value(text), "a b", "{text:?}");
        }
        assert_eq!(trim_value("''a''"), "'a'", "only one pair of quotes is removed");
        assert_eq!(trim_value("\""), "\"");
        assert_eq!(trim_value("\"a'"), "\"a'");
    }

    #[test]
    fn fraction_requires_divisible_unit() {
        assert_eq!(scale_decimal("1.5", 1 << 30), Some(1_610_612_736));
        assert_eq!(scale_decimal("3", 1), Some(3));
        for (number, unit) in
            [("1.5", 1), ("1.", 10), (".5", 10), ("-1", 10), ("1,5", 10), ("", 10), ("1.+5", 10)]
        {
            assert_eq!(scale_decimal(number, unit), None, "{number}");
        }
        assert_eq!(scale_decimal("18446744073709551615", 2), None);
    }
}
