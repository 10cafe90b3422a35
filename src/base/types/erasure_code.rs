//! Erasure code parameters. `4+2` means four data fragments and two parity fragments.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Parameters of an erasure code. Any [`Code::data`] fragments are enough to reconstruct the data.
/// The value is displayed and stored as text, such as `4+2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Code {
    data: u8,
    parity: u8,
}

/// Error from parsing an erasure code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{text}' is not a valid erasure code: use a value such as 4+2, with {} to {} data fragments \
     and 1 to {} parity fragments",
    Code::DATA_MIN,
    Code::DATA_MAX,
    Code::PARITY_MAX
)]
pub struct ParseCodeError {
    /// The rejected input.
    pub text: String,
}

impl Code {
    /// Minimum number of data fragments. With one data fragment, every fragment would be a full
    /// replica.
    pub const DATA_MIN: u8 = 2;
    /// Maximum number of data fragments.
    pub const DATA_MAX: u8 = 16;
    /// Maximum number of parity fragments.
    pub const PARITY_MAX: u8 = 4;

    /// Creates a code. Returns `None` if either count is out of range.
    #[must_use]
    pub const fn new(data: u8, parity: u8) -> Option<Self> {
        let is_valid = data >= Self::DATA_MIN
            && data <= Self::DATA_MAX
            && parity >= 1
            && parity <= Self::PARITY_MAX;
        if is_valid { Some(Self { data, parity }) } else { None }
    }

    /// Returns the number of data fragments, which is the number of nodes needed for a read.
    #[must_use]
    pub const fn data(self) -> usize {
        self.data as usize
    }

    /// Returns the number of parity fragments, which is the number of node failures tolerated.
    #[must_use]
    pub const fn parity(self) -> usize {
        self.parity as usize
    }

    /// Returns the total number of fragments. Each is stored on a different node.
    #[must_use]
    pub const fn fragments(self) -> usize {
        self.data() + self.parity()
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.data, self.parity)
    }
}

impl FromStr for Code {
    type Err = ParseCodeError;

    fn from_str(text: &str) -> Result<Self, ParseCodeError> {
        let number = |digits: &str| {
            let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
            digits.parse().ok().filter(|_| is_plain && !digits.starts_with('0'))
        };
        text.split_once('+')
            .and_then(|(data, parity)| Self::new(number(data)?, number(parity)?))
            .ok_or_else(|| ParseCodeError { text: text.to_owned() })
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::Code;

    #[test]
    fn code_round_trips_through_text() {
        for text in ["2+1", "4+2", "10+4", "16+4"] {
            let code: Code = text.parse().unwrap();
            assert_eq!(code.to_string(), text);
            assert_eq!(code.fragments(), code.data() + code.parity());
        }
    }

    #[test]
    fn invalid_code_is_rejected() {
        for text in [
            "", "4", "4+", "+2", "1+1", "4+0", "17+4", "16+5", "04+2", "4+2 ", "4 + 2", "4+2+1",
            "400+2",
        ] {
            let error = text.parse::<Code>().unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("'{text}' is not a valid erasure code: ")),
                "{error}"
            );
        }
    }
}
