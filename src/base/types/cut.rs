//! The selection of the versions that a backup's source had at some time. All times are Unix seconds.

use serde::{Deserialize, Serialize};

/// A change of a version, as a backup knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dated {
    /// The time that the source has stated, which a holder of its key can forge.
    pub stated: u64,
    /// The time at which the backup received the change, or `stated` if it did not record that.
    pub arrived: u64,
}

/// The creation and the permanent deletion of a version at the source of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifetime {
    /// The write.
    pub created: Dated,
    /// The deletion, if there was one.
    pub deleted: Option<Dated>,
    /// The arrivals of an earlier deletion and of the repair that undid it.
    pub absence: Option<[u64; 2]>,
}

/// A past state of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The last second whose changes count, in Unix time.
    pub time: u64,
    /// The last second in which the backup may have received such a change, in Unix time.
    pub arrived_by: u64,
}

impl Cut {
    /// A change that had arrived by then counts even if the source's clock was ahead.
    const fn has(self, change: Dated) -> bool {
        change.arrived <= self.time
            || (change.stated <= self.time && change.arrived <= self.arrived_by)
    }

    /// Returns whether a version existed in this state.
    #[must_use]
    pub fn includes(self, lifetime: Lifetime) -> bool {
        let is_absent =
            lifetime.absence.is_some_and(|[from, until]| (from..until).contains(&self.time));
        self.has(lifetime.created) && !is_absent && !lifetime.deleted.is_some_and(|it| self.has(it))
    }

    /// Returns the arrival of a change that came too late, and that would alter this state.
    #[must_use]
    pub fn late_arrival(self, lifetime: Lifetime) -> Option<u64> {
        let is_decisive =
            self.includes(lifetime) != Self { arrived_by: u64::MAX, ..self }.includes(lifetime);
        let change = lifetime.deleted.filter(|_| self.has(lifetime.created));
        is_decisive.then_some(change.unwrap_or(lifetime.created).arrived)
    }
}

#[cfg(test)]
mod tests {
    use super::{Cut, Dated, Lifetime};

    #[test]
    fn a_backdated_change_counts_only_if_it_arrived_in_time() {
        let (cut, at) =
            (Cut { time: 10, arrived_by: 15 }, |(stated, arrived)| Dated { stated, arrived });
        for (created, deleted, is_included, late) in [
            ((10, 15), None, true, None),
            ((11, 11), None, false, None),
            ((99, 10), None, true, None),
            ((1, 16), None, false, Some(16)),
            ((1, 1), Some((10, 15)), false, None),
            ((1, 1), Some((11, 11)), true, None),
            ((1, 1), Some((2, 17)), true, Some(17)),
            ((1, 16), Some((2, 17)), false, None),
        ] {
            let lifetime =
                Lifetime { created: at(created), deleted: deleted.map(at), absence: None };
            let found = (cut.includes(lifetime), cut.late_arrival(lifetime));
            assert_eq!(found, (is_included, late), "{lifetime:?}");
        }
    }
}
