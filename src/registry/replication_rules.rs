//! Changes to the replication rules of a bucket, and to the state of their backfills.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_base::env::UnixMillis;
use quorate_macros::boxed;

use super::settings::{
    BucketSettings, Purpose, ReplicationRule, Subscription, SubscriptionId, SubscriptionRules,
};
use super::{BucketRecord, EntryKey, Registry, RegistryError, Versioning};

impl Registry {
    /// Replaces the replication rules of a bucket with `rules`, which are grouped by target name.
    /// The backfill of a target starts again if its rules now select more objects.
    ///
    /// # Errors
    /// Returns [`RegistryError::Refused`] if there are rules and versioning is suspended, and the
    /// errors of [`Registry::change_settings_fenced`].
    #[boxed]
    pub async fn set_replication(
        &self,
        bucket: &BucketRecord,
        rules: &BTreeMap<String, Vec<ReplicationRule>>,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        self.edit_replication(bucket, &|stored| stored.clone_from(rules)).await
    }

    /// Works like [`Registry::set_replication`], but derives the rules from the stored ones.
    ///
    /// # Errors
    /// Returns the same errors.
    #[boxed]
    pub async fn edit_replication(
        &self,
        bucket: &BucketRecord,
        edit: &(dyn Fn(&mut BTreeMap<String, Vec<ReplicationRule>>) + Sync),
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        self.refresh_entry(&EntryKey::Bucket(bucket.name.clone())).await?;
        let clock = &self.coordinator.context().clock;
        let changed = self
            .change_settings_given_versioning(bucket, &|settings, versioning| {
                let stored = settings.subscriptions.of(Purpose::Replication);
                let mut rules =
                    stored.map(|it| (it.target.clone(), it.replication_rules().to_vec())).collect();
                edit(&mut rules);
                if versioning == Versioning::Suspended && !rules.is_empty() {
                    let reason = "Replication cannot be configured while versioning is suspended. \
                              Enable versioning first.";
                    return Err(RegistryError::Refused { reason: reason.to_owned() });
                }
                replace_rules(settings, &rules, clock.wall());
                Ok(())
            })
            .await?;
        let mut stored =
            changed.settings.subscriptions.iter().flat_map(Subscription::replication_rules);
        if !stored.any(|rule| rule.since == ReplicationRule::NOT_YET) {
            return Ok(Arc::clone(&changed));
        }
        // Every write that followed the earlier rules is older than the end of the fence.
        let since = UnixMillis(self.coordinator.context().now().millis());
        self.change_settings_fenced(&changed, |settings| {
            date_rules(settings, &changed.settings, since);
            Ok(())
        })
        .await
    }

    /// Makes the backfill queue all objects of these subscriptions again, including objects that
    /// are older than their replication rules.
    ///
    /// # Errors
    /// Returns the errors of [`Registry::change_settings_fenced`].
    #[boxed]
    pub async fn request_resync(
        &self,
        bucket: &BucketRecord,
        subscriptions: &[SubscriptionId],
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let clock = &self.coordinator.context().clock;
        self.change_settings_fenced(bucket, |settings| {
            for id in subscriptions {
                let Some(subscription) = settings.subscriptions.get_mut(*id) else { continue };
                if let SubscriptionRules::Replication(rules) = &mut subscription.rules {
                    rules.iter_mut().for_each(|rule| rule.resynced = rule.enabled);
                }
                restart_backfill(subscription, clock.wall());
            }
            Ok(())
        })
        .await
    }
}

/// Gives `covers_since` a new value, which also invalidates the checkpoint of a running backfill.
fn restart_backfill(subscription: &mut Subscription, now: UnixMillis) {
    subscription.covers_since = now.max(UnixMillis(subscription.covers_since.0.saturating_add(1)));
}

/// Sets the start of the new rules that were part of the settings `fenced`.
fn date_rules(settings: &mut BucketSettings, fenced: &BucketSettings, since: UnixMillis) {
    for known in fenced.subscriptions.of(Purpose::Replication) {
        let current = settings.subscriptions.get_mut(known.id).map(|it| &mut it.rules);
        let Some(SubscriptionRules::Replication(rules)) = current else { continue };
        for rule in rules.iter_mut().filter(|rule| rule.since == ReplicationRule::NOT_YET) {
            if known.replication_rules().iter().any(|it| it.covers(rule)) {
                rule.since = since;
            }
        }
    }
}

fn replace_rules(
    settings: &mut BucketSettings,
    wanted: &BTreeMap<String, Vec<ReplicationRule>>,
    now: UnixMillis,
) {
    let (mut subscriptions, mut widened) = (Vec::new(), Vec::new());
    for (target, rules) in wanted {
        let existing = settings.subscriptions.find(Purpose::Replication, target);
        let former = existing.map(Subscription::replication_rules).unwrap_or_default();
        let mut rules = rules.clone();
        for rule in rules.iter_mut().filter(|rule| rule.enabled) {
            let covering: Vec<_> = former.iter().filter(|old| old.covers(rule)).collect();
            let earliest = covering.iter().map(|old| old.since).min();
            rule.since = earliest.unwrap_or(ReplicationRule::NOT_YET);
            rule.resynced = covering.iter().any(|old| old.resynced);
            if !covering.iter().any(|old| old.backfills() || !rule.backfills()) {
                widened.extend(existing.map(|subscription| subscription.id));
            }
        }
        subscriptions.push((target.clone(), SubscriptionRules::Replication(rules)));
    }
    settings.subscriptions.replace(Purpose::Replication, subscriptions);
    widened.dedup();
    for id in widened {
        if let Some(subscription) = settings.subscriptions.get_mut(id) {
            restart_backfill(subscription, now);
        }
    }
}
