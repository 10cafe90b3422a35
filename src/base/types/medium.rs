//! The storage medium, which is the kind of disk that an extent belongs on.
//!
//! The last two bytes of an extent's id encode its medium. Every path that selects a disk knows the
//! id, including repair and handoff, so no message or record needs a field for the medium. One in
//! 65,536 ids of earlier releases denotes the fast medium by chance, which is harmless.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::id::ExtentId;

/// The last bytes of the id of an extent that belongs on a fast disk.
const FAST_SUFFIX: [u8; 2] = [0xfa, 0x57];

/// A kind of disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Medium {
    /// The disks in `node.fast_disks`, which are usually SSDs.
    Fast,
    /// All other disks.
    #[default]
    Regular,
}

impl Medium {
    /// All media, in declaration order.
    pub const ALL: [Self; 2] = [Self::Fast, Self::Regular];

    /// Returns the name that the configuration, JSON and metric labels use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Regular => "regular",
        }
    }

    /// Returns the medium with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|medium| medium.name().eq_ignore_ascii_case(name))
    }

    /// Returns the medium that `extent` belongs on.
    #[must_use]
    pub fn of(extent: ExtentId) -> Self {
        if extent.as_bytes().ends_with(&FAST_SUFFIX) { Self::Fast } else { Self::Regular }
    }

    /// Turns random bytes into the id of an extent that belongs on this medium.
    #[must_use]
    pub fn extent_id(self, mut random: [u8; 16]) -> ExtentId {
        match self {
            Self::Fast => random[14..].copy_from_slice(&FAST_SUFFIX),
            Self::Regular if random.ends_with(&FAST_SUFFIX) => random[15] ^= 1,
            Self::Regular => {}
        }
        ExtentId::from_bytes(random)
    }
}

impl fmt::Display for Medium {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::Medium;

    #[test]
    fn an_id_keeps_its_medium_whatever_the_random_bytes_are() {
        for suffix in 0..=u128::from(u16::MAX) {
            for medium in Medium::ALL {
                assert_eq!(Medium::of(medium.extent_id(suffix.to_be_bytes())), medium);
            }
        }
    }
}
