//! The mark of a version that a backup retains although its source has deleted it, and the lifecycle
//! ranks that follow from such marks. This module performs no I/O.

use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::Dated;
use quorate_registry::settings::lifecycle::VersionPosition;

/// The mark of a withdrawn version. Such a version is current only if all versions of its key are
/// withdrawn, and it has the greatest mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Withdrawal {
    /// The time in the stamp of the source's deletion.
    #[serde(rename = "d")]
    pub deleted: HybridTime,
    /// The time at which the backup learned of a client's deletion. It is `None` for an expiry,
    /// whose version was already noncurrent, if the sender may delete versions anyway.
    #[serde(rename = "r")]
    pub received: Option<HybridTime>,
}

impl Withdrawal {
    /// Returns the times of the deletion. A repair knows only when it has noticed one.
    #[must_use]
    pub fn dated(self) -> Option<Dated> {
        let received = self.received.map(|it| it.millis() / 1_000);
        let stated = Some(self.deleted.millis() / 1_000).filter(|it| *it > 0).or(received)?;
        Some(Dated { stated, arrived: received.unwrap_or(stated) })
    }
}

/// The state that ranks the noncurrent versions of one key, which are visited newest first.
#[derive(Clone, Copy, Debug, Default)]
pub struct Succession {
    /// The date of the last visited version that no client has deleted at the source.
    successor: Option<UnixMillis>,
    /// The number of visited noncurrent versions.
    pub noncurrent: u32,
}

impl Succession {
    /// Visits the current version.
    pub const fn pass_current(&mut self, written: UnixMillis) {
        self.successor = Some(written);
    }

    /// Visits a noncurrent version, and returns its rank. A withdrawn version may have been current
    /// until its withdrawal, and the version below it may have been current afterwards.
    pub fn pass_noncurrent(
        &mut self,
        written: UnixMillis,
        withdrawal: Option<Withdrawal>,
    ) -> VersionPosition {
        let since = match withdrawal.and_then(|it| it.received) {
            Some(received) => self.successor.unwrap_or(written).max(UnixMillis(received.millis())),
            None => self.successor.replace(written).unwrap_or(written),
        };
        let newer = self.noncurrent;
        self.noncurrent = newer.saturating_add(1);
        VersionPosition::Noncurrent { since, newer }
    }
}

#[cfg(test)]
mod tests {
    use super::{HybridTime, Succession, UnixMillis, VersionPosition, Withdrawal};

    #[test]
    fn a_withdrawal_shortens_the_retention_of_no_version() {
        let (mut succession, deleted) = (Succession::default(), HybridTime::from_millis(70));
        let withdrawal = Withdrawal { deleted, received: Some(deleted) };
        let rank = |since, newer| VersionPosition::Noncurrent { since: UnixMillis(since), newer };

        succession.pass_current(UnixMillis(50));

        assert_eq!(succession.pass_noncurrent(UnixMillis(20), Some(withdrawal)), rank(70, 0));
        assert_eq!(succession.pass_noncurrent(UnixMillis(10), None), rank(50, 1));
        assert_eq!(succession.pass_noncurrent(UnixMillis(5), None), rank(10, 2));
    }
}
