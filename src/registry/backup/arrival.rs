//! The times at which a backup received a version and the changes of its attributes. They come from the
//! backup's clock, so its source cannot forge them. This module performs no I/O.

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;

/// The number of earlier attributes that one version keeps.
const REPLACED_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Replaced<T> {
    #[serde(rename = "u")]
    until: UnixMillis,
    #[serde(rename = "a")]
    attributes: T,
}

/// The arrival of a version whose changeable attributes are a `T`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival<T> {
    /// The time at which the version arrived.
    #[serde(rename = "t")]
    pub time: UnixMillis,
    #[serde(rename = "r", default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<Replaced<T>>,
    /// The start and the end of the longest time for which the version was withdrawn, in Unix seconds.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub absence: Option<[u64; 2]>,
    /// The time at which its last withdrawal was undone.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub revived: Option<UnixMillis>,
}

impl<T> Arrival<T> {
    /// Returns the arrival of a new version.
    #[must_use]
    pub const fn at(time: UnixMillis) -> Self {
        Self { time, replaced: Vec::new(), absence: None, revived: None }
    }

    /// Records that a withdrawal, which arrived in the second `from`, is being undone.
    pub fn revive(&mut self, from: u64, now: UnixMillis) {
        let absences = self.absence.into_iter().chain([[from, now.0 / 1_000]]);
        self.absence = absences.max_by_key(|[from, until]| until.saturating_sub(*from));
        self.revived = Some(now);
    }

    /// Saves attributes that are being replaced. At the limit, the shortest-lived ones yield to their
    /// predecessors, so that a burst of changes cannot displace those from before it.
    pub fn save(&mut self, attributes: T, until: UnixMillis) {
        self.replaced.push(Replaced { until, attributes });
        if self.replaced.len() > REPLACED_MAX {
            let lasted = |index: &usize| {
                self.replaced[*index].until.0.saturating_sub(self.replaced[index - 1].until.0)
            };
            let shortest = (1..self.replaced.len()).rev().min_by_key(lasted);
            if let Some(index) = shortest {
                self.replaced[index - 1].until = self.replaced.remove(index).until;
            }
        }
    }

    /// Returns the attributes at the end of a second, unless they are the current ones.
    #[must_use]
    pub fn attributes_at(&self, second: u64) -> Option<&T> {
        self.replaced.iter().find(|it| it.until.0 / 1_000 > second).map(|it| &it.attributes)
    }
}

#[cfg(test)]
mod tests {
    use super::{Arrival, REPLACED_MAX, UnixMillis};

    #[test]
    fn a_burst_of_changes_does_not_displace_earlier_attributes() {
        let mut arrival = Arrival::at(UnixMillis(0));
        arrival.save("first", UnixMillis(5_000));
        arrival.save("second", UnixMillis(60_000));
        (1..100).for_each(|it| arrival.save("attack", UnixMillis(60_000 + it)));

        assert_eq!(arrival.replaced.len(), REPLACED_MAX);
        let found = [4, 5, 59, 60].map(|second| arrival.attributes_at(second).copied());
        assert_eq!(found, [Some("first"), Some("second"), Some("second"), None]);
    }
}
