//! The placement of a bucket across sites, and the duties that follow from it for one site. This
//! module performs no I/O.
//!
//! A [`Placement`] is global: the principal site decides it, and every site stores the same value.
//! [`BucketSettings::apply_placement`] derives the local part of the settings from it, which
//! consists of the [`SiteAccess`] and the subscriptions with [`Purpose::Site`]. A site must call it
//! in the fenced change that stores a placement, and when it creates a bucket that has one.
//!
//! # Invariants
//! 1. In the mode `follow`, at most one site accepts client writes in each term.
//! 2. Every site that stores the bucket subscribes every other such site. A change of the home
//!    therefore keeps all pending changes, and a failed home still has them when it returns.
//! 3. A planned switch changes the home only while the bucket is frozen.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;

use super::{BucketSettings, ChangeSource, Purpose, SubscriptionRules};

/// The sites that accept a bucket's writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlacementMode {
    /// The home accepts all writes, and the copies follow it.
    #[default]
    Follow,
    /// Every site that stores the bucket accepts unconditional puts and deletes.
    Active,
}

impl fmt::Display for PlacementMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Follow { "follow" } else { "active" })
    }
}

/// A pause of all client writes during a planned switch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freeze {
    /// The site that is to become the home.
    pub to: String,
    /// The start of the pause, which also identifies the switch.
    pub since: UnixMillis,
    /// The time at which the principal site ends the pause if the switch has not done so.
    pub until: UnixMillis,
}

/// The results of comparing one copy with the home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The start of the latest comparison.
    pub checked: UnixMillis,
    /// The number of keys that differed in the latest comparison.
    pub differences: u64,
    /// The start of the latest comparison that found no difference.
    pub agreed: Option<UnixMillis>,
}

/// The sites that store a bucket, and their roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// The site that serves the bucket.
    pub home: String,
    /// The other sites that store the bucket.
    pub copies: BTreeSet<String>,
    /// The number of the home's term, which grows with every change of the home.
    pub term: u64,
    /// The sites that accept writes.
    pub mode: PlacementMode,
    /// Whether the copies of a bucket in the mode `follow` serve reads, which may be stale.
    pub stale_reads: bool,
    /// The pause of a planned switch that is in progress.
    pub frozen: Option<Freeze>,
    /// The copies that have not received all existing objects yet. They serve no requests.
    pub filling: BTreeSet<String>,
    /// The former homes that were failed over and may have undelivered changes, with the time of
    /// the failover. They serve no requests.
    pub failed: BTreeMap<String, UnixMillis>,
    /// The copies that are being removed. They serve no requests, but they exchange changes until
    /// they have delivered their own.
    pub leaving: BTreeSet<String>,
    /// The former copies that are still deleting their objects.
    pub dropping: BTreeSet<String>,
    /// The results of comparisons, by copy.
    pub verified: BTreeMap<String, Verification>,
}

/// The object writes that the local site accepts for a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteAccess {
    /// The site accepts all writes. This applies to every bucket without a placement.
    #[default]
    Writable,
    /// The site accepts only the changes that other sites replicate to it.
    Replica,
    /// The site does not store the bucket.
    Absent,
}

impl Placement {
    /// Returns the placement of a bucket that only `home` stores.
    #[must_use]
    pub fn at(home: &str) -> Self {
        Self { home: home.to_owned(), term: 1, ..Self::default() }
    }

    /// Iterates over the sites that store the bucket, starting with the home.
    pub fn sites(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.home).chain(&self.copies).map(String::as_str)
    }

    /// Returns whether `site` is the home or has a copy.
    #[must_use]
    pub fn is_stored_at(&self, site: &str) -> bool {
        self.home == site || self.copies.contains(site)
    }

    /// Returns whether `site` has a copy that is complete, apart from the replication lag.
    #[must_use]
    pub fn has_usable_copy(&self, site: &str) -> bool {
        self.can_take_over(site) && !self.failed.contains_key(site)
    }

    /// Returns whether `site` serves reads from its own data.
    #[must_use]
    pub fn is_readable_at(&self, site: &str) -> bool {
        let allows_copies = self.stale_reads || self.mode == PlacementMode::Active;
        self.home == site || (allows_copies && self.has_usable_copy(site))
    }

    /// Returns the writes that `site` accepts.
    #[must_use]
    pub fn access_of(&self, site: &str) -> SiteAccess {
        let is_active = self.mode == PlacementMode::Active && self.has_usable_copy(site);
        if !self.is_stored_at(site) {
            SiteAccess::Absent
        } else if self.frozen.is_none() && (self.home == site || is_active) {
            SiteAccess::Writable
        } else {
            SiteAccess::Replica
        }
    }
}

impl BucketSettings {
    /// Derives the write permission and the site subscriptions of the site `local` from the
    /// placement. Subscriptions that remain keep their IDs and their pending changes.
    pub fn apply_placement(&mut self, local: &str) {
        let placement = self.placement.as_deref();
        self.site_access = placement.map_or(SiteAccess::Writable, |it| it.access_of(local));
        let sites = placement.filter(|it| it.is_stored_at(local)).into_iter();
        // A copy that is being removed stays subscribed, because it may have become the home on the
        // other side of a partition.
        let others = sites.flat_map(|it| it.sites().filter(|site| *site != local));
        let others: BTreeSet<String> = others.map(str::to_owned).collect();
        let wanted = others.into_iter().map(|site| (site, SubscriptionRules::Site));
        self.subscriptions.replace(Purpose::Site, wanted.collect());
    }

    /// Returns whether every object write must pass through the change recorder, which adds its
    /// outbox entry and checks the site's write permission.
    #[must_use]
    pub fn records_changes(&self) -> bool {
        !self.subscriptions.is_empty() || self.site_access != SiteAccess::Writable
    }

    /// Returns the reason why the local site rejects a write from `source`, if it does.
    #[must_use]
    pub fn write_refusal(&self, source: &ChangeSource) -> Option<String> {
        match (self.site_access, source) {
            (SiteAccess::Writable, _) | (SiteAccess::Replica, ChangeSource::Site(_)) => None,
            _ => Some(match self.placement.as_deref() {
                Some(Placement { frozen: Some(freeze), .. }) => format!(
                    "writes are paused while the bucket switches to site '{}'; retry the request",
                    freeze.to
                ),
                placement => format!(
                    "this site does not accept writes to the bucket, whose home is site '{}'; \
                     retry the request",
                    placement.map_or("", |it| &it.home)
                ),
            }),
        }
    }

    /// Returns whether the local site is the home, which every bucket without a placement has. The
    /// home is the only site that stores the bucket and has no subscription to the home.
    #[must_use]
    pub fn is_home(&self) -> bool {
        let is_copy = |it: &Placement| self.subscriptions.find(Purpose::Site, &it.home).is_some();
        self.site_access != SiteAccess::Absent && !self.placement.as_deref().is_some_and(is_copy)
    }

    /// Returns whether the local site runs the background jobs that change objects for all sites,
    /// such as lifecycle rules.
    #[must_use]
    pub fn is_writable_home(&self) -> bool {
        self.site_access == SiteAccess::Writable && self.is_home()
    }

    /// Returns whether the local site's copy is being removed. It is the only copy without a subscription.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        let mut leaving = self.placement.iter().flat_map(|it| &it.leaving);
        leaving.any(|site| self.subscriptions.find(Purpose::Site, site).is_none())
    }

    /// Returns whether other sites store the bucket too.
    #[must_use]
    pub fn has_site_copies(&self) -> bool {
        self.placement.as_deref().is_some_and(|it| !it.copies.is_empty())
    }

    /// Returns whether several sites accept the bucket's writes.
    #[must_use]
    pub fn is_active_active(&self) -> bool {
        self.placement.as_deref().is_some_and(|it| it.mode == PlacementMode::Active)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        BucketSettings, ChangeSource, Freeze, Placement, PlacementMode, Purpose, SiteAccess,
        UnixMillis,
    };

    fn at_site(placement: &Placement, site: &str) -> BucketSettings {
        let placement = Some(Box::new(placement.clone()));
        let mut settings = BucketSettings { placement, ..BucketSettings::default() };
        settings.apply_placement(site);
        settings
    }

    fn with_copy() -> Placement {
        Placement { copies: ["b".to_owned()].into(), ..Placement::at("a") }
    }

    #[test]
    fn only_the_home_accepts_clients_in_follow_mode() {
        let [home, copy, other] = ["a", "b", "c"].map(|site| at_site(&with_copy(), site));
        let (client, replica) = (ChangeSource::Client, ChangeSource::Site("a".to_owned()));

        assert!(home.write_refusal(&client).is_none() && home.is_writable_home());
        assert!(copy.write_refusal(&client).is_some() && copy.write_refusal(&replica).is_none());
        assert!(other.write_refusal(&replica).is_some() && other.subscriptions.is_empty());
    }

    #[test]
    fn active_copy_accepts_clients_but_runs_no_lifecycle_rules() {
        let copy = at_site(&Placement { mode: PlacementMode::Active, ..with_copy() }, "b");

        assert_eq!(copy.site_access, SiteAccess::Writable);
        assert!(!copy.is_writable_home());
    }

    #[test]
    fn freeze_and_change_of_home_keep_the_subscription() {
        let mut settings = at_site(&with_copy(), "a");
        settings.subscriptions.assign_ids(2, UnixMillis(1));
        let before = settings.subscriptions.clone();
        let freeze = Freeze { to: "b".to_owned(), since: UnixMillis(1), until: UnixMillis(2) };
        let frozen = Placement { frozen: Some(freeze), ..with_copy() };
        let switched = Placement { copies: ["a".to_owned()].into(), ..Placement::at("b") };

        for placement in [frozen, switched] {
            settings.placement = Some(Box::new(placement));
            settings.apply_placement("a");
            assert_eq!(settings.site_access, SiteAccess::Replica);
            assert_eq!(settings.subscriptions, before);
        }
        assert!(before.find(Purpose::Site, "b").is_some());
    }
}
