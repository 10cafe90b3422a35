//! Consistency levels, and the level that a response reports.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use quorate_base::consensus::majority;
use quorate_base::ring::Layout;

/// A consistency level (Dynamo §4.5: R and W; §4.6: sloppy quorums).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Level {
    /// One replica for writes and one for reads, with a sloppy quorum.
    Eventual,
    /// A majority for writes and for reads, with a sloppy quorum: fallback nodes replace
    /// unreachable replicas.
    Quorum,
    /// A majority of the replicas for writes and for reads, without fallback nodes.
    Strict,
    /// Like `Strict`, but Paxos decides each write. Each key is linearizable and supports
    /// conditional writes. For tables that do not use Paxos, this is the same as `Strict`.
    Strong,
    /// Every replica for writes and for reads.
    All,
    /// Explicit values of R and W, with a sloppy quorum.
    Numbers {
        /// The number of replicas that must respond to a read.
        r: u8,
        /// The number of replicas that must have a write on stable storage.
        w: u8,
    },
}

/// The error for an invalid consistency level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid consistency level '{text}': use eventual, quorum, strict, strong, all, or explicit \
     quorum sizes such as r=1,w=2"
)]
pub struct ParseLevelError {
    /// The invalid input.
    pub text: String,
}

impl Level {
    /// Returns the read quorum R for a row with `replicas` replicas.
    #[must_use]
    pub fn reads(self, replicas: usize) -> usize {
        match self {
            Self::Eventual => 1,
            Self::Quorum | Self::Strict | Self::Strong => majority(replicas),
            Self::All => replicas,
            Self::Numbers { r, .. } => usize::from(r).clamp(1, replicas.max(1)),
        }
    }

    /// Returns how many of `replicas` must survive for reads in `layout`.
    #[must_use]
    pub fn reads_in(self, layout: &Layout, replicas: usize) -> usize {
        match self {
            Self::Quorum | Self::Strict | Self::Strong => layout.read_quorum(replicas),
            _ => self.reads(replicas),
        }
    }

    /// Returns the write quorum W for a row with `replicas` replicas.
    #[must_use]
    pub fn writes(self, replicas: usize) -> usize {
        match self {
            Self::Eventual => 1,
            Self::Quorum | Self::Strict | Self::Strong => majority(replicas),
            Self::All => replicas,
            Self::Numbers { w, .. } => usize::from(w).clamp(1, replicas.max(1)),
        }
    }

    /// Returns whether the next nodes in the preference list act as fallbacks for unreachable
    /// replicas.
    #[must_use]
    pub const fn is_sloppy(self) -> bool {
        matches!(self, Self::Eventual | Self::Quorum | Self::Numbers { .. })
    }

    /// Returns whether R + W > N, so that reads see acknowledged writes as long as all replicas are
    /// reachable.
    #[must_use]
    pub fn overlaps(self, replicas: usize) -> bool {
        self.reads(replicas) + self.writes(replicas) > replicas
    }

    /// Returns the level for a row that has `replicas` replicas although its replication factor is
    /// `n`. Explicit quorum sizes grow just enough that quorums that overlap at `n` replicas still
    /// overlap: one stays one, all stays all, and a majority of three stays a majority.
    #[must_use]
    pub fn widened(self, n: usize, replicas: usize) -> Self {
        let scale = |size: u8| {
            let scaled = match n {
                0 | 1 => majority(replicas),
                _ => 1 + (usize::from(size.saturating_sub(1)) * (replicas - 1)).div_ceil(n - 1),
            };
            u8::try_from(scaled).unwrap_or(u8::MAX)
        };
        match self {
            Self::Numbers { r, w } if replicas > n => Self::Numbers { r: scale(r), w: scale(w) },
            level => level,
        }
    }

    /// Returns a level with the same write quorum and the read quorum `r`.
    #[must_use]
    pub fn with_reads(self, r: u8, replicas: usize) -> Self {
        let w = u8::try_from(self.writes(replicas)).unwrap_or(u8::MAX);
        Self::Numbers { r, w }
    }

    /// Returns a level with the same read quorum and the write quorum `w`.
    #[must_use]
    pub fn with_writes(self, w: u8, replicas: usize) -> Self {
        let r = u8::try_from(self.reads(replicas)).unwrap_or(u8::MAX);
        Self::Numbers { r, w }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Eventual => f.write_str("eventual"),
            Self::Quorum => f.write_str("quorum"),
            Self::Strict => f.write_str("strict"),
            Self::Strong => f.write_str("strong"),
            Self::All => f.write_str("all"),
            Self::Numbers { r, w } => write!(f, "r={r},w={w}"),
        }
    }
}

impl FromStr for Level {
    type Err = ParseLevelError;

    fn from_str(text: &str) -> Result<Self, ParseLevelError> {
        let word = text.trim().to_ascii_lowercase();
        let numbers = || {
            let (r, w) = word.split_once(',')?;
            let r = r.trim().strip_prefix("r=")?.parse().ok().filter(|r| *r > 0)?;
            let w = w.trim().strip_prefix("w=")?.parse().ok().filter(|w| *w > 0)?;
            Some(Self::Numbers { r, w })
        };
        match word.as_str() {
            "eventual" => Ok(Self::Eventual),
            "quorum" => Ok(Self::Quorum),
            "strict" => Ok(Self::Strict),
            "strong" => Ok(Self::Strong),
            "all" => Ok(Self::All),
            _ => numbers().ok_or_else(|| ParseLevelError { text: text.to_owned() }),
        }
    }
}

impl TryFrom<String> for Level {
    type Error = ParseLevelError;

    fn try_from(text: String) -> Result<Self, ParseLevelError> {
        text.parse()
    }
}

impl From<Level> for String {
    fn from(level: Level) -> Self {
        level.to_string()
    }
}

/// The conditions under which a request was served. Clients receive them in the `x-quorate-level`
/// and `x-quorate-degraded` headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceLevel {
    /// The consistency level that was achieved.
    pub level: Level,
    /// Whether a replica was unavailable or was replaced by a fallback node.
    pub degraded: bool,
}

#[cfg(test)]
mod tests {
    use super::Level;

    #[test]
    fn levels_round_trip_through_text() {
        for text in ["eventual", "quorum", "strict", "strong", "all", "r=1,w=3"] {
            assert_eq!(text.parse::<Level>().unwrap().to_string(), text);
        }
        assert_eq!("STRONG".parse(), Ok(Level::Strong));
        assert_eq!(" R=1, W=2".parse(), Ok(Level::Numbers { r: 1, w: 2 }));
        for text in ["", "most", "r=0,w=1", "r=1", "w=1,r=2", "r=300,w=1"] {
            assert!(text.parse::<Level>().is_err(), "{text}");
        }
    }

    #[test]
    fn explicit_quorums_are_capped_at_the_replica_count() {
        let level = Level::Numbers { r: 9, w: 2 };

        assert_eq!((level.reads(3), level.writes(3)), (3, 2));
        assert_eq!((level.reads(1), level.writes(1)), (1, 1));
    }

    #[test]
    fn explicit_quorums_that_overlap_still_overlap_at_more_replicas() {
        for (n, replicas) in (1..=9).flat_map(|n| (n..=9).map(move |replicas| (n, replicas))) {
            for (r, w) in (1..=n).map(|r| (r, n + 1 - r)) {
                let level = Level::Numbers { r, w }.widened(n.into(), replicas.into());
                assert!(level.overlaps(replicas.into()), "r={r},w={w} of {n} at {replicas}");
            }
        }
        assert_eq!(Level::Numbers { r: 1, w: 2 }.widened(3, 9), Level::Numbers { r: 1, w: 5 });
    }

    #[test]
    fn majorities_overlap_and_single_replicas_do_not() {
        assert!(Level::Quorum.overlaps(3));
        assert!(!Level::Eventual.overlaps(3));
        assert!(!Level::Numbers { r: 1, w: 2 }.overlaps(3));
        assert!(Level::Eventual.overlaps(1));
    }
}
