//! Byte counts with human-readable units.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::user_input::{StringOrNumber, scale_decimal};

/// A number of bytes. It parses case-insensitively from forms such as `0`, `512`, `64KiB`,
/// `1.5GiB`, `2TB` and `10G`. `GiB` and `G` mean 1024^3 bytes, as in systemd, Docker and rclone.
/// `GB` means 10^9 bytes, as in disk specifications.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteCount(pub u64);

/// Error from parsing a byte count.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not a valid size: use a value such as 512, 64KiB, 1.5GiB or 4TB")]
pub struct ParseByteCountError {
    /// The rejected input.
    pub text: String,
}

const UNITS: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

impl ByteCount {
    /// Returns `count` KiB.
    #[must_use]
    pub const fn kib(count: u64) -> Self {
        Self(count << 10)
    }

    /// Returns `count` MiB.
    #[must_use]
    pub const fn mib(count: u64) -> Self {
        Self(count << 20)
    }

    /// Returns `count` GiB.
    #[must_use]
    pub const fn gib(count: u64) -> Self {
        Self(count << 30)
    }

    /// Converts the count to `usize`, saturating on 32-bit platforms.
    #[must_use]
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl fmt::Display for ByteCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (unit, size) in UNITS {
            if self.0 >= size && size > 1 {
                let tenths = (u128::from(self.0) * 10 + u128::from(size) / 2) / u128::from(size);
                return match tenths % 10 {
                    0 => f.pad(&format!("{} {unit}", tenths / 10)),
                    fraction => f.pad(&format!("{}.{fraction} {unit}", tenths / 10)),
                };
            }
        }
        f.pad(&format!("{} B", self.0))
    }
}

impl FromStr for ByteCount {
    type Err = ParseByteCountError;

    fn from_str(text: &str) -> Result<Self, ParseByteCountError> {
        let error = || ParseByteCountError { text: text.to_owned() };
        let trimmed = text.trim();
        let end = trimmed.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(trimmed.len());
        let (number, unit) = trimmed.split_at(end);
        let unit = unit_size(unit.trim()).ok_or_else(error)?;
        scale_decimal(number, unit).map(Self).ok_or_else(error)
    }
}

/// Returns the size of `unit` in bytes.
fn unit_size(unit: &str) -> Option<u64> {
    let unit = unit.to_ascii_lowercase();
    let Some(power) = unit.chars().next().and_then(|first| "kmgtp".find(first)) else {
        return matches!(unit.as_str(), "" | "b" | "byte" | "bytes").then_some(1);
    };
    let base: u64 = match unit.get(1..)? {
        "" | "i" | "ib" => 1024,
        "b" => 1000,
        _ => return None,
    };
    Some(base.pow(u32::try_from(power).ok()? + 1))
}

impl Serialize for ByteCount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0)
    }
}

impl<'de> Deserialize<'de> for ByteCount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u64::deserialize(deserializer).map(Self);
        }
        StringOrNumber::deserialize(deserializer)?.0.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::ByteCount;

    #[test]
    fn parses_units() {
        assert_eq!("64KiB".parse(), Ok(ByteCount(65_536)));
        assert_eq!("1.5GiB".parse(), Ok(ByteCount(1_610_612_736)));
        assert_eq!("512".parse(), Ok(ByteCount(512)));
        assert_eq!("10 GiB".parse(), Ok(ByteCount::gib(10)));
        assert_eq!("10g".parse(), Ok(ByteCount::gib(10)));
        assert_eq!("10Gi".parse(), Ok(ByteCount::gib(10)));
        assert_eq!("2TB".parse(), Ok(ByteCount(2_000_000_000_000)));
        assert_eq!("1.5 kB".parse(), Ok(ByteCount(1_500)));
        assert!("1,5GiB".parse::<ByteCount>().is_err());
        assert!("10 giga".parse::<ByteCount>().is_err());
        assert!("64 bananas".parse::<ByteCount>().is_err());
        assert!("99999999999TiB".parse::<ByteCount>().is_err());
    }

    #[test]
    fn formats_units() {
        assert_eq!(ByteCount(1_610_612_736).to_string(), "1.5 GiB");
        assert_eq!(ByteCount(65_536).to_string(), "64 KiB");
        assert_eq!(ByteCount(17).to_string(), "17 B");
    }
}
