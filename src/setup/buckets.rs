//! The buckets of a setup file: their state in the registry, the checks of a change, and the change.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_catalog::key_name_of_id;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::settings::{
    BucketSettings, DefaultEncryption, DefaultKey, Grantee, KvMode, Policy, Purpose,
    ReplicationRule, SettingsChange, SubscriptionRules,
};
use quorate_registry::{
    BucketRecord, CreateBucket, Registry, RegistryError, TargetKind, Versioning,
};

use super::bucket_state::{BucketState, replacing};
use super::input::Parsed;
use super::plan::EntityPlan;
use super::rules::{by_target, target_of};
use super::schema::{Entity, Kind};
use super::scope::Scope;

/// Returns the declarable settings of a stored bucket.
pub(super) fn state_of(registry: &Registry, bucket: &BucketRecord) -> BucketState {
    let settings = BucketSettings::clone(&bucket.settings);
    let (mut notifications, mut replication) = (Vec::new(), Vec::new());
    for subscription in settings.subscriptions.iter() {
        if let SubscriptionRules::Notification(rules) = &subscription.rules {
            notifications.extend(rules.iter().cloned());
        }
    }
    for subscription in settings.subscriptions.of(Purpose::Replication) {
        if !registry.is_internal_target(&subscription.target) {
            replication.extend(subscription.replication_rules().iter().cloned());
        }
    }
    notifications.sort_by_key(|rule| rule.position);
    replication.sort_by_key(|rule: &ReplicationRule| rule.form.position);
    let resolved = || settings.policy.as_ref().map(|it| it.text().to_owned());
    BucketState {
        name: bucket.name.clone(),
        level: bucket.level,
        replicas: bucket.n,
        versioning: bucket.versioning,
        lock: bucket.lock,
        compression: registry.compression_of(&bucket.name),
        policy: settings.policy_as_given.clone().or_else(resolved),
        settings,
        notifications,
        replication,
    }
}

/// Returns the names and descriptions of the access to a bucket that a setup file cannot declare.
pub(super) fn access_without_field(bucket: &BucketRecord) -> Vec<(&'static str, &'static str)> {
    let mut grantees = bucket.settings.acl.iter().flat_map(|acl| &acl.0).map(|grant| &grant.0);
    let has_acl = grantees.any(|it| *it != Grantee::User(bucket.owner.clone()));
    let acl = has_acl.then_some(("acl", "the bucket's ACL gives access to others"));
    let has_grants = !bucket.settings.grants.is_empty();
    acl.into_iter().chain(has_grants.then_some(("grants", "other accounts have access"))).collect()
}

/// Returns the reason why a field cannot change from its value in `old`, if there is one.
fn permanence(field: &str, old: &BucketState, new: &BucketState) -> Option<&'static str> {
    match field {
        "replicas" | "kv" => Some("this setting cannot change after the bucket is created"),
        "versioning" if new.versioning.is_never() => {
            Some("versioning cannot be turned off again; write \"suspended\"")
        }
        "object_lock" if old.lock.is_some() && new.lock.is_none() => {
            Some("object lock cannot be turned off again; write true for no default retention")
        }
        _ => None,
    }
}

impl Scope<'_> {
    /// Returns the state that the bucket has after `plan`, or the reason why it cannot have it.
    pub(super) fn projected_bucket(&self, plan: &EntityPlan) -> Parsed<BucketState> {
        let (registry, entity) = (self.registry(), &plan.entity);
        let old = match registry.bucket(&entity.name) {
            Some(bucket) if bucket.owner == self.owner => Some(state_of(registry, &bucket)),
            Some(_) => {
                let message = "another account owns this bucket; transfer it with 'quorate bucket \
                               set-owner NAME KEYID', or name that account in 'account'";
                return Err(entity.problem("", message));
            }
            None => None,
        };
        let mut new = BucketState { level: self.default_level, ..BucketState::new(entity)? };
        registry.apply_bucket_defaults(&mut new.settings);
        let mut new = old.clone().unwrap_or(new);
        for (field, value) in plan.writes() {
            new.set(field, &entity.input(field, value))?;
            if let Some(reason) = old.as_ref().and_then(|old| permanence(field, old, &new)) {
                return Err(entity.problem(field, reason));
            }
        }
        if plan.writes().any(|it| it.0 == "encryption") {
            let before = old.as_ref().and_then(|it| it.settings.encryption.as_ref());
            let allowed = registry.check_encryption_rule(before, new.settings.encryption.as_ref());
            allowed.map_err(|error| entity.problem("encryption", error))?;
        }
        if old.is_none() && !plan.writes().any(|it| it.0 == "kv") {
            new.settings.kv = KvMode::for_level(new.level);
        }
        self.check_combination(plan, &new)?;
        Ok(new)
    }

    /// Checks the written fields against the other settings of the bucket.
    fn check_combination(&self, plan: &EntityPlan, new: &BucketState) -> Parsed<()> {
        let entity = &plan.entity;
        for (field, _) in plan.writes().filter(|(_, value)| !value.is_null()) {
            let needs_strong =
                matches!(field, "versioning" | "lifecycle" | "notifications" | "replication");
            let has_rules = !new.settings.lifecycle.is_empty();
            if (needs_strong || (field == "level" && has_rules)) && new.level != Level::Strong {
                let setting = if needs_strong { field } else { "lifecycle" };
                let message = format!("{setting} requires the level 'strong', not '{}'", new.level);
                return Err(entity.problem(field, message));
            }
            if field == "object_lock" && new.versioning != Versioning::Enabled {
                return Err(entity.problem(field, "object lock requires 'versioning = true'"));
            }
            if field == "class" {
                let offered = self.catalog.check_class(new.settings.class);
                offered.map_err(|error| entity.problem(field, error))?;
            }
            if field == "policy" {
                self.policy_change(new).map_err(|message| entity.problem(field, message))?;
            }
        }
        Ok(())
    }

    fn policy_change(&self, new: &BucketState) -> Result<SettingsChange, String> {
        let Some(text) = &new.policy else { return Ok(SettingsChange::Policy(None)) };
        let policy = Policy::parse(text, new.name.as_str()).map_err(|error| error.to_string())?;
        if policy.is_public() && new.settings.blocked().block_public_policy {
            return Err("the bucket blocks public access; add 'block_public_access = false'".into());
        }
        self.registry().policy_change(policy, text, &self.owner).map_err(|error| error.to_string())
    }

    /// Checks that the written rules name suitable targets. `planned` has the targets that change.
    pub(super) fn check_destinations(
        &self,
        plan: &EntityPlan,
        new: &BucketState,
        planned: &BTreeMap<Entity, Option<quorate_registry::Target>>,
    ) -> Parsed<()> {
        for (field, _) in plan.writes() {
            let arns: Vec<&String> = match field {
                "notifications" => new.notifications.iter().map(|it| &it.arn).collect(),
                "replication" => new.replication.iter().map(|it| &it.arn).collect(),
                _ => continue,
            };
            for name in arns.into_iter().map(|arn| target_of(arn)) {
                let stored = || self.registry().target(name).map(Arc::unwrap_or_clone);
                let problem = match planned
                    .get(&Kind::Target.named(name))
                    .cloned()
                    .unwrap_or_else(stored)
                {
                    None => "does not exist; declare it under [targets]",
                    Some(_) if self.registry().is_internal_target(name) => "belongs to a backup",
                    Some(it) if (it.kind() == TargetKind::S3) != (field == "replication") => {
                        "has the wrong kind; replication needs an S3 target, and events any other"
                    }
                    Some(it) if !it.allows_name(new.name.as_str(), &self.owner) => {
                        "does not allow this bucket"
                    }
                    Some(_) => continue,
                };
                return Err(plan.entity.problem(field, format!("the target '{name}' {problem}")));
            }
        }
        Ok(())
    }

    /// Returns the bucket, after creating it if necessary. Object lock is enabled later together with
    /// its default retention, because a lock without one would look like an operator's choice.
    #[boxed]
    pub(super) async fn ensure_bucket(
        &self,
        new: &BucketState,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        if let Some(bucket) = self.registry().bucket(new.name.as_str()) {
            return if bucket.owner == self.owner {
                Ok(bucket)
            } else {
                Err(RegistryError::BucketTaken)
            };
        }
        let placement = self.placements.and_then(|it| it.initial_placement(None));
        let settings = BucketSettings { kv: new.settings.kv, placement, ..<_>::default() };
        let creation = CreateBucket {
            n: Some(new.replicas),
            settings: Arc::new(settings),
            ..CreateBucket::new(new.name.clone(), self.owner.clone(), new.level)
        };
        self.registry().create_bucket(creation).await
    }

    /// Stores one field of `new`, unless the bucket already has that value.
    #[boxed]
    pub(super) async fn store_bucket_field(
        &self,
        field: &str,
        new: &BucketState,
    ) -> Result<(), RegistryError> {
        let registry = self.registry();
        let bucket = registry.bucket(new.name.as_str()).ok_or(RegistryError::NoSuchBucket)?;
        if state_of(registry, &bucket).get(field) == new.get(field) {
            return Ok(());
        }
        let stored = match field {
            "level" => registry.set_level(&bucket, new.level).await,
            "versioning" => registry.set_versioning(&bucket, new.versioning).await,
            "object_lock" => {
                Box::pin(registry.set_lock(&bucket, new.lock.unwrap_or_default())).await
            }
            "compression" => return registry.set_compression(&new.name, new.compression).await,
            "notifications" => {
                let groups = by_target(&new.notifications, |it| &it.arn).into_iter();
                let wanted: Vec<_> =
                    groups.map(|(name, it)| (name, SubscriptionRules::Notification(it))).collect();
                let subscribe = |settings: &mut BucketSettings| {
                    settings.subscriptions.replace(Purpose::Notification, wanted.clone());
                    Ok(())
                };
                registry.change_settings_fenced(&bucket, subscribe).await
            }
            "replication" => {
                let replace = |stored: &mut BTreeMap<String, Vec<ReplicationRule>>| {
                    stored.retain(|target, _| registry.is_internal_target(target));
                    stored.extend(by_target(&new.replication, |it| &it.arn));
                };
                registry.edit_replication(&bucket, &replace).await
            }
            _ => {
                self.prepare(field, new).await?;
                let change = self.settings_change(field, new);
                let change = change.map_err(|reason| RegistryError::Refused { reason })?;
                registry.change_settings(&bucket, change).await
            }
        };
        stored.map(drop)
    }

    /// Creates the key that a default encryption names.
    async fn prepare(&self, field: &str, new: &BucketState) -> Result<(), RegistryError> {
        if field == "encryption"
            && let Some(DefaultEncryption { under: DefaultKey::Named(Some(id)), .. }) =
                &new.settings.encryption
            && let Some(name) = key_name_of_id(id)
            && self.registry().newest_key(&name).is_none()
        {
            self.registry().create_key(&name).await?;
        }
        Ok(())
    }

    fn settings_change(&self, field: &str, new: &BucketState) -> Result<SettingsChange, String> {
        let settings = new.settings.clone();
        Ok(match field {
            "encryption" => SettingsChange::Encryption(settings.encryption),
            "class" => SettingsChange::Class(settings.class),
            "quota" => SettingsChange::Quota(settings.quota),
            "rate_limits" => SettingsChange::RateLimits(replacing(settings.rate_limits)),
            "tags" => SettingsChange::Tags(settings.tags),
            "ownership" => SettingsChange::Ownership(settings.ownership),
            "website" => SettingsChange::Website(settings.website),
            "lifecycle" => SettingsChange::Lifecycle(settings.lifecycle, settings.small_objects),
            "cors" => SettingsChange::Cors(settings.cors),
            "block_public_access" => SettingsChange::PublicAccess(settings.public_access),
            "policy" => self.policy_change(new)?,
            _ => return Err("another client created the bucket with a different value".to_owned()),
        })
    }
}
