//! Subscriptions, which name the destinations that must learn about a bucket's changes.
//!
//! # Invariants
//! 1. Every change to a bucket's subscriptions, except the end of a backfill, starts a new bucket
//!    epoch, so no write can be acknowledged that used the earlier subscriptions.
//! 2. A subscription ID is never reused, because it contains the epoch that introduced it.
//! 3. A bucket has at most one subscription for each purpose and target.

use std::fmt;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::SortSmall;

use super::event_kind::EventKind;
use super::notification::NotificationRule;
use super::replication::ReplicationRule;
use super::tags::Tags;

/// The number of low bits of a subscription ID that distinguish the subscriptions of one epoch.
const INDEX_BITS: u32 = 12;

/// The ID of a subscription, which is unique within its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SubscriptionId(pub u64);

impl SubscriptionId {
    /// The ID of a subscription that has not been stored yet.
    const UNASSIGNED: Self = Self(0);

    /// Returns the bucket epoch that introduced the subscription. A node whose copy of the bucket
    /// is older cannot know whether the subscription exists.
    #[must_use]
    pub const fn epoch(self) -> u64 {
        self.0 >> INDEX_BITS
    }
}

impl fmt::Display for SubscriptionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The reason for which a destination subscribes to a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Purpose {
    /// The target receives event notifications.
    Notification,
    /// The target is an S3 bucket that receives replicas of objects.
    Replication,
    /// The target is another site, which has a copy of the bucket.
    Site,
    /// The target is the origin of an import. Nothing is delivered: the outbox retains deletions
    /// until the import ends, so that the import does not restore the deleted objects.
    Import,
}

impl Purpose {
    /// Returns the name used in metrics and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Notification => "notification",
            Self::Replication => "replication",
            Self::Site => "site",
            Self::Import => "import",
        }
    }
}

/// The rules that select the changes for a subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionRules {
    /// See [`Purpose::Notification`].
    Notification(Vec<NotificationRule>),
    /// See [`Purpose::Replication`].
    Replication(Vec<ReplicationRule>),
    /// See [`Purpose::Site`].
    Site,
    /// See [`Purpose::Import`].
    Import,
}

impl SubscriptionRules {
    /// Returns the purpose of the rules.
    #[must_use]
    pub const fn purpose(&self) -> Purpose {
        match self {
            Self::Notification(_) => Purpose::Notification,
            Self::Replication(_) => Purpose::Replication,
            Self::Site => Purpose::Site,
            Self::Import => Purpose::Import,
        }
    }
}

/// The origin of a change, which determines the subscriptions that it is passed on to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeSource {
    /// A client of this cluster, or background work on its behalf.
    #[default]
    Client,
    /// A lifecycle rule.
    Lifecycle,
    /// Bucket replication from another cluster.
    Replication,
    /// The site with this name.
    Site(String),
    /// An import from the target with this name.
    Import(String),
}

/// The properties of a change that subscriptions select by.
#[derive(Clone, Copy, Debug)]
pub struct ObjectChange<'a> {
    /// The kind of the change.
    pub kind: EventKind,
    /// The object key.
    pub key: &'a str,
    /// The object's tags. For a deletion, they are the tags of the deleted object.
    pub tags: &'a Tags,
    /// Whether the change permanently deletes one version of a versioned object.
    pub is_version_deletion: bool,
    /// Whether clients can observe the change. They cannot observe the deletion of a missing key.
    pub is_observable: bool,
    /// The origin of the change.
    pub source: &'a ChangeSource,
}

/// A destination for some of a bucket's changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The ID, which stays the same when the rules change.
    pub id: SubscriptionId,
    /// The name of the target or site.
    pub target: String,
    /// The rules that select changes.
    pub rules: SubscriptionRules,
    /// The time at which the subscription was created.
    pub created: UnixMillis,
    /// The time from which every selected write has been queued for the target. It is zero once a
    /// backfill has queued the existing objects.
    pub covers_since: UnixMillis,
}

impl Subscription {
    /// Returns the purpose of the subscription.
    #[must_use]
    pub const fn purpose(&self) -> Purpose {
        self.rules.purpose()
    }

    /// Returns whether the target must learn about `change`.
    #[must_use]
    pub fn selects(&self, change: &ObjectChange<'_>) -> bool {
        match (&self.rules, change.source) {
            // An event fires only in the cluster where the object was written or deleted.
            (
                SubscriptionRules::Notification(_),
                ChangeSource::Site(_) | ChangeSource::Import(_),
            ) => false,
            (SubscriptionRules::Notification(rules), _) => {
                change.is_observable
                    && rules.iter().any(|rule| rule.matches(change.kind, change.key))
            }
            (SubscriptionRules::Replication(rules), source) => {
                // As in S3, neither replicas nor lifecycle actions are replicated.
                let is_replicated = match source {
                    ChangeSource::Client => true,
                    ChangeSource::Import(origin) => *origin != self.target,
                    ChangeSource::Lifecycle | ChangeSource::Replication | ChangeSource::Site(_) => {
                        false
                    }
                };
                is_replicated
                    && ReplicationRule::applicable(rules, change.key, change.tags)
                        .is_some_and(|rule| rule.replicates(change))
            }
            // A site passes received deletions on to the remaining sites. Otherwise it could purge
            // its tombstone while a third site still has the object and is about to send it.
            (SubscriptionRules::Site, ChangeSource::Site(sender)) => {
                *sender != self.target
                    && matches!(change.kind, EventKind::Delete | EventKind::Expire)
            }
            (SubscriptionRules::Site, _) => change.kind != EventKind::Transition,
            (SubscriptionRules::Import, _) => change.kind.is_deletion(),
        }
    }
}

/// The subscriptions of one bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Subscriptions(Vec<Subscription>);

impl Subscriptions {
    /// The maximum number of subscriptions of a bucket. Each pending change lists them by ID.
    pub const MAX: usize = 100;

    /// Returns whether the bucket has no subscriptions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a replication target or another site stores a copy of the bucket.
    #[must_use]
    pub fn has_copies(&self) -> bool {
        self.iter().any(|it| matches!(it.purpose(), Purpose::Replication | Purpose::Site))
    }

    /// Iterates over all subscriptions.
    pub fn iter(&self) -> impl Iterator<Item = &Subscription> {
        self.0.iter()
    }

    /// Iterates over the subscriptions with one purpose.
    pub fn of(&self, purpose: Purpose) -> impl Iterator<Item = &Subscription> {
        self.0.iter().filter(move |subscription| subscription.purpose() == purpose)
    }

    /// Returns the subscription with this ID.
    #[must_use]
    pub fn get(&self, id: SubscriptionId) -> Option<&Subscription> {
        self.0.iter().find(|subscription| subscription.id == id)
    }

    /// Returns the subscription with this ID, for changing it.
    pub fn get_mut(&mut self, id: SubscriptionId) -> Option<&mut Subscription> {
        self.0.iter_mut().find(|subscription| subscription.id == id)
    }

    /// Returns the subscription of `target` for a purpose.
    #[must_use]
    pub fn find(&self, purpose: Purpose, target: &str) -> Option<&Subscription> {
        self.of(purpose).find(|subscription| subscription.target == target)
    }

    /// Replaces the subscriptions with one purpose by `wanted`, which maps distinct target names to
    /// rules of that purpose. A target that remains subscribed keeps its pending changes. The
    /// pending changes of the other targets are discarded.
    pub fn replace(&mut self, purpose: Purpose, wanted: Vec<(String, SubscriptionRules)>) {
        let (former, mut others): (Vec<_>, Vec<_>) =
            self.0.drain(..).partition(|subscription| subscription.purpose() == purpose);
        others.extend(wanted.into_iter().map(|(target, rules)| {
            match former.iter().find(|subscription| subscription.target == target) {
                Some(existing) => Subscription { rules, ..existing.clone() },
                None => Subscription {
                    id: SubscriptionId::UNASSIGNED,
                    target,
                    rules,
                    created: UnixMillis(0),
                    covers_since: UnixMillis(0),
                },
            }
        }));
        // A stable order makes an unchanged configuration compare equal.
        others.sort_small_by_key(Subscription::purpose);
        self.0 = others;
    }

    /// Assigns IDs and times to the subscriptions that the bucket epoch `epoch` introduces.
    pub fn assign_ids(&mut self, epoch: u64, now: UnixMillis) {
        let new = self.0.iter_mut().filter(|it| it.id == SubscriptionId::UNASSIGNED);
        for (subscription, index) in new.zip(1..) {
            subscription.id = SubscriptionId((epoch << INDEX_BITS) | index);
            (subscription.created, subscription.covers_since) = (now, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ChangeSource, EventKind, NotificationRule, ObjectChange, Purpose, ReplicationRule,
        SubscriptionRules, Subscriptions, Tags, UnixMillis,
    };

    fn subscribed(target: &str, rules: SubscriptionRules) -> Subscriptions {
        let mut all = Subscriptions::default();
        all.replace(rules.purpose(), vec![(target.to_owned(), rules)]);
        all.assign_ids(2, UnixMillis(7));
        all
    }

    fn selects(all: &Subscriptions, kind: EventKind, source: &ChangeSource) -> bool {
        let tags = &Tags::default();
        let change = ObjectChange {
            kind,
            key: "a/b.jpg",
            tags,
            is_version_deletion: false,
            is_observable: true,
            source,
        };
        all.iter().any(|subscription| subscription.selects(&change))
    }

    #[test]
    fn id_survives_a_rule_change_but_not_a_removal() {
        let mut all = subscribed("b", SubscriptionRules::Site);
        let id = |all: &Subscriptions| all.find(Purpose::Site, "b").unwrap().id;
        let first = id(&all);
        assert_eq!(first.epoch(), 2);

        all.replace(Purpose::Site, vec![("b".to_owned(), SubscriptionRules::Site)]);
        all.assign_ids(3, UnixMillis(8));
        assert_eq!(id(&all), first);

        all.replace(Purpose::Site, Vec::new());
        all.replace(Purpose::Site, vec![("b".to_owned(), SubscriptionRules::Site)]);
        all.assign_ids(4, UnixMillis(9));
        assert_eq!(id(&all).epoch(), 4);
    }

    #[test]
    fn notification_fires_only_for_selected_local_changes() {
        let events = vec!["s3:ObjectCreated:*".to_owned()];
        let rule = NotificationRule { events, suffix: ".jpg".to_owned(), ..Default::default() };
        let all = subscribed("hook", SubscriptionRules::Notification(vec![rule]));

        assert!(selects(&all, EventKind::Copy, &ChangeSource::Client));
        assert!(!selects(&all, EventKind::Delete, &ChangeSource::Client));
        assert!(!selects(&all, EventKind::Put, &ChangeSource::Site("b".to_owned())));
    }

    #[test]
    fn replicas_and_imports_are_not_sent_back() {
        let rule = ReplicationRule { enabled: true, ..Default::default() };
        let all = subscribed("old", SubscriptionRules::Replication(vec![rule]));

        assert!(selects(&all, EventKind::Put, &ChangeSource::Client));
        assert!(selects(&all, EventKind::Put, &ChangeSource::Import("other".to_owned())));
        assert!(!selects(&all, EventKind::Put, &ChangeSource::Import("old".to_owned())));
        assert!(!selects(&all, EventKind::Put, &ChangeSource::Replication));
        assert!(!selects(&all, EventKind::DeleteMarker, &ChangeSource::Client));
    }

    #[test]
    fn site_passes_on_only_the_deletions_of_third_sites() {
        let all = subscribed("b", SubscriptionRules::Site);
        let site = |name: &str| ChangeSource::Site(name.to_owned());

        assert!(selects(&all, EventKind::Delete, &site("c")));
        assert!(!selects(&all, EventKind::Delete, &site("b")));
        assert!(!selects(&all, EventKind::Put, &site("c")));
    }
}
