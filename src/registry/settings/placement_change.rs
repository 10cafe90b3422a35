//! The transitions of a bucket's placement. Each transition checks its precondition against the
//! value that it replaces, so operators and background jobs can change a placement concurrently.
//! Repeating a transition has no further effect.

use std::collections::BTreeSet;

use quorate_base::env::UnixMillis;

use super::placement::{Freeze, Placement, PlacementMode, Verification};

/// One change to a [`Placement`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementChange {
    /// Replaces the values that are given. New copies start to fill, and surplus copies leave.
    Configure {
        /// The sites that are to have a copy.
        copies: Option<BTreeSet<String>>,
        /// The mode.
        mode: Option<PlacementMode>,
        /// Whether copies serve reads.
        stale_reads: Option<bool>,
    },
    /// Adds a copy at this site.
    AddCopy(String),
    /// Records that a copy has received the existing objects from the home of a term.
    Filled(String, u64),
    /// Pauses client writes for a planned switch.
    Freeze(Freeze),
    /// Makes the destination of this freeze the home. The bucket stays frozen.
    Switch(Freeze),
    /// Works like `Switch`, and lets the former home leave.
    Move(Freeze),
    /// Ends this freeze.
    Thaw(Freeze),
    /// Replaces a failed home with one of its copies.
    FailOver {
        /// The failed home.
        from: String,
        /// The new home.
        to: String,
        /// The time of the failover.
        at: UnixMillis,
    },
    /// Records that a failed home has returned and delivered its changes.
    Rejoined(String),
    /// Records that a leaving copy has delivered its changes, and may delete its objects.
    Left(String),
    /// Records that a former copy has deleted its objects.
    Dropped(String),
    /// Records the result of comparing a copy with the home.
    Verified {
        /// The copy.
        site: String,
        /// The start of the comparison.
        checked: UnixMillis,
        /// The number of keys that differed.
        differences: u64,
    },
    /// Removes all references to a copy whose site no longer exists.
    Forget(String),
}

/// The reason that a [`PlacementChange`] cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementConflict {
    /// Another switch is in progress.
    #[error(
        "a switch to site '{0}' is in progress; wait for it, or cancel it with \
         'quorate site switch BUCKET --cancel'"
    )]
    Switching(String),
    /// The freeze was ended before the switch completed.
    #[error("the switch was cancelled or exceeded its timeout; run the command again")]
    Thawed,
    /// The site is the home.
    #[error("site '{0}' is the home and cannot also be a copy; list only the other sites")]
    IsHome(String),
    /// The site is not the home.
    #[error("site '{0}' is no longer the home; check 'quorate site buckets'")]
    NotHome(String),
    /// The site has no complete copy.
    #[error("site '{0}' has no complete copy; check 'quorate site buckets'")]
    NoCopy(String),
    /// The site is still removing an earlier copy.
    #[error("site '{0}' is still removing its former copy; retry when it has finished")]
    Removing(String),
    /// The site may have acknowledged writes that no other site has.
    #[error(
        "site '{0}' was failed over and may have undelivered writes; start it, or give it up with \
         'quorate site remove {0}'"
    )]
    Failed(String),
}

impl Placement {
    /// Applies `change`.
    ///
    /// # Errors
    /// Returns the precondition that does not hold. The placement must then be discarded.
    pub fn apply(&mut self, change: &PlacementChange) -> Result<(), PlacementConflict> {
        match change {
            PlacementChange::Configure { copies, mode, stale_reads } => {
                self.require_thawed()?;
                copies.iter().try_for_each(|copies| self.set_copies(copies))?;
                self.mode = mode.unwrap_or(self.mode);
                self.stale_reads = stale_reads.unwrap_or(self.stale_reads);
            }
            PlacementChange::AddCopy(site) => self.add_copy(site)?,
            PlacementChange::Filled(site, term) if *term == self.term => {
                self.filling.remove(site);
            }
            PlacementChange::Freeze(freeze) if self.frozen.as_ref() != Some(freeze) => {
                self.require_thawed()?;
                if !self.has_usable_copy(&freeze.to) {
                    return Err(PlacementConflict::NoCopy(freeze.to.clone()));
                }
                self.frozen = Some(freeze.clone());
            }
            PlacementChange::Filled(..) | PlacementChange::Freeze(_) => {}
            PlacementChange::Switch(freeze) => drop(self.switch(freeze)?),
            PlacementChange::Move(freeze) => {
                let former = self.switch(freeze)?;
                self.leaving.extend(former);
            }
            PlacementChange::Thaw(freeze) => drop(self.frozen.take_if(|it| it == freeze)),
            PlacementChange::FailOver { from, to, at } => self.fail_over(from, to, *at)?,
            PlacementChange::Rejoined(site) => drop(self.failed.remove(site)),
            PlacementChange::Left(site) => {
                if self.leaving.contains(site) {
                    self.forget(site);
                    self.dropping.insert(site.clone());
                }
            }
            PlacementChange::Dropped(site) => drop(self.dropping.remove(site)),
            PlacementChange::Verified { site, checked, differences } => {
                self.record_verification(site, *checked, *differences);
            }
            PlacementChange::Forget(site) => self.forget(site),
        }
        Ok(())
    }

    fn require_thawed(&self) -> Result<(), PlacementConflict> {
        self.frozen.as_ref().map_or(Ok(()), |it| Err(PlacementConflict::Switching(it.to.clone())))
    }

    fn set_copies(&mut self, wanted: &BTreeSet<String>) -> Result<(), PlacementConflict> {
        wanted.iter().try_for_each(|site| self.add_copy(site))?;
        for site in self.copies.difference(wanted) {
            if self.failed.contains_key(site) {
                return Err(PlacementConflict::Failed(site.clone()));
            }
            self.filling.remove(site);
            self.leaving.insert(site.clone());
        }
        Ok(())
    }

    fn add_copy(&mut self, site: &str) -> Result<(), PlacementConflict> {
        if self.home == site {
            return Err(PlacementConflict::IsHome(site.to_owned()));
        }
        if self.leaving.contains(site) || self.dropping.contains(site) {
            return Err(PlacementConflict::Removing(site.to_owned()));
        }
        if self.copies.insert(site.to_owned()) {
            self.filling.insert(site.to_owned());
        }
        Ok(())
    }

    /// Changes the home under `freeze`, and returns the former home unless the change was repeated.
    fn switch(&mut self, freeze: &Freeze) -> Result<Option<String>, PlacementConflict> {
        match self.frozen.as_ref() == Some(freeze) {
            _ if self.home == freeze.to => Ok(None),
            true => Ok(Some(self.replace_home(&freeze.to))),
            false => Err(PlacementConflict::Thawed),
        }
    }

    fn fail_over(&mut self, from: &str, to: &str, at: UnixMillis) -> Result<(), PlacementConflict> {
        if self.home == to {
            return Ok(());
        }
        if self.home != from {
            return Err(PlacementConflict::NotHome(from.to_owned()));
        }
        if !self.can_take_over(to) {
            return Err(PlacementConflict::NoCopy(to.to_owned()));
        }
        self.replace_home(to);
        self.failed.remove(to);
        self.failed.insert(from.to_owned(), at);
        self.frozen = None;
        // The remaining copies may have received other changes than the new home.
        self.verified.clear();
        Ok(())
    }

    /// Returns whether a forced failover may make `site` the home.
    #[must_use]
    pub fn can_take_over(&self, site: &str) -> bool {
        self.copies.contains(site) && !self.filling.contains(site) && !self.leaving.contains(site)
    }

    /// Returns whether a forced failover can replace the home.
    #[must_use]
    pub fn has_successor(&self) -> bool {
        self.copies.iter().any(|site| self.can_take_over(site))
    }

    /// Gives up a lost home that has no successor. An incomplete copy becomes the home, because it
    /// has the only remaining objects. Without any copy, `fallback` does.
    pub fn abandon_home(&mut self, fallback: &str) {
        let home = self.copies.first().map_or(fallback, String::as_str).to_owned();
        self.forget(&home);
        self.home = home;
        self.term = self.term.saturating_add(1);
        self.frozen = None;
    }

    /// Returns the number of steps from the home to `to` in the circle of the sorted sites. The term
    /// grows by this number, so the two sides of a network partition do not give the same term to
    /// different homes. Writes of the same term would replace each other without a conflict.
    fn distance_to(&self, to: &str) -> u64 {
        let rank = |site: &str| self.sites().filter(|other| *other < site).count();
        let count = self.sites().count();
        ((rank(to) + count - rank(&self.home)) % count).max(1) as u64
    }

    fn replace_home(&mut self, to: &str) -> String {
        self.term = self.term.saturating_add(self.distance_to(to));
        let former = std::mem::replace(&mut self.home, to.to_owned());
        self.copies.remove(to);
        self.copies.insert(former.clone());
        if let Some(verification) = self.verified.remove(to) {
            self.verified.insert(former.clone(), verification);
        }
        former
    }

    fn record_verification(&mut self, site: &str, checked: UnixMillis, differences: u64) {
        let earlier = self.verified.get(site).copied();
        if self.copies.contains(site) && earlier.is_none_or(|it| it.checked <= checked) {
            let agreed = (differences == 0).then_some(checked).or(earlier.and_then(|it| it.agreed));
            self.verified.insert(site.to_owned(), Verification { checked, differences, agreed });
        }
    }

    fn forget(&mut self, site: &str) {
        for sites in [&mut self.copies, &mut self.filling, &mut self.leaving, &mut self.dropping] {
            sites.remove(site);
        }
        self.failed.remove(site);
        self.verified.remove(site);
        self.frozen.take_if(|freeze| freeze.to == site);
    }
}

#[cfg(test)]
mod tests {
    use super::{Freeze, Placement, PlacementChange, PlacementConflict, UnixMillis};
    use crate::settings::SiteAccess;

    fn freeze(since: u64) -> Freeze {
        Freeze { to: "b".to_owned(), since: UnixMillis(since), until: UnixMillis(since + 1) }
    }

    fn after(changes: &[PlacementChange]) -> Result<Placement, PlacementConflict> {
        let mut placement = Placement { copies: ["b".to_owned()].into(), ..Placement::at("a") };
        changes.iter().try_for_each(|change| placement.apply(change)).map(|()| placement)
    }

    #[test]
    fn no_site_accepts_clients_between_freeze_and_thaw() {
        let steps = [PlacementChange::Freeze, PlacementChange::Switch, PlacementChange::Thaw];
        let steps = steps.map(|step| step(freeze(1)));
        let writers = |count: usize| {
            let placement = after(&steps[..count]).unwrap();
            ["a", "b"].map(|site| placement.access_of(site) == SiteAccess::Writable)
        };

        let expected = [[true, false], [false, false], [false, false], [false, true]];
        assert_eq!([0, 1, 2, 3].map(writers), expected);
    }

    #[test]
    fn switch_fails_after_its_freeze_was_replaced() {
        let changes = [
            PlacementChange::Freeze(freeze(1)),
            PlacementChange::Thaw(freeze(1)),
            PlacementChange::Freeze(freeze(2)),
            PlacementChange::Switch(freeze(1)),
        ];

        assert_eq!(
            after(&changes),
            Err(PlacementConflict::Thawed),
            "an undrained home is replaced"
        );
    }

    #[test]
    fn abandoned_home_is_replaced_by_an_incomplete_copy_or_else_by_the_fallback() {
        let (mut alone, mut filling) = (Placement::at("a"), Placement::at("a"));
        filling.apply(&PlacementChange::AddCopy("b".to_owned())).unwrap();
        assert!(after(&[]).unwrap().has_successor() && !filling.has_successor());

        alone.abandon_home("c");
        filling.abandon_home("c");

        assert_eq!(alone, Placement { term: 2, ..Placement::at("c") });
        assert_eq!(filling, Placement { term: 2, ..Placement::at("b") });
    }

    #[test]
    fn failed_home_cannot_be_removed_or_become_the_home_by_a_switch() {
        let (from, to) = ("a".to_owned(), "b".to_owned());
        let failover = PlacementChange::FailOver { from, to, at: UnixMillis(1) };
        let copies = Some([].into());
        let removal = PlacementChange::Configure { copies, mode: None, stale_reads: None };
        let failback = PlacementChange::Freeze(Freeze { to: "a".to_owned(), ..freeze(2) });

        let a = || "a".to_owned();
        assert_eq!(after(&[failover.clone(), removal]), Err(PlacementConflict::Failed(a())));
        assert_eq!(after(&[failover, failback]), Err(PlacementConflict::NoCopy(a())));
    }
}
