//! The changes that a bucket needs when it is restored from a backup. This module performs no I/O.
//!
//! # Invariants
//! 1. A bucket under a new name keeps the restrictions of its policy.
//! 2. A bucket under a new name sends no events, replicas or access logs to the original's targets.
//! 3. A bucket gives nobody access that it has taken away later.

use std::collections::BTreeMap;

use quorate_base::env::{Entropy, UnixMillis};

use crate::entries::{BucketEntry, Entry, EntryKey, access_checksum};
use crate::identities::{
    Account, IdentityKind, Withheld, account_in, is_account_row, withhold_later_revocations,
};
use crate::records::{BucketName, OwnerId};
use crate::service::Registry;
use crate::settings::policy::IdentityPolicy;
use crate::settings::{
    BucketSettings, Grantee, LifecycleRule, Ownership, Permission, Policy, Purpose, Right, Rights,
    Subscriptions,
};

use super::plan::backup_label;

/// The end of the note on a bucket whose owner has changed.
pub const TRANSFERRED: &str = "got another owner later; check it with 'quorate bucket info'";

/// Gives a bucket a new name, rewrites the resources of its policy for that name, and removes its
/// subscriptions and its access logging.
///
/// # Errors
/// Returns the cause, and leaves `entry` unchanged, if the policy cannot be carried over.
pub fn rename_bucket(entry: &mut BucketEntry, name: BucketName) -> Result<(), String> {
    let (old, new, settings) = (entry.name.as_str(), name.as_str(), &mut entry.settings);
    if let Some(policy) = &settings.policy {
        let renamed = policy.for_renamed_bucket(old, new).map_err(|cause| {
            format!(
                "cannot apply the policy of the bucket {old} to {new}: {cause}; restore the \
                 bucket under its original name"
            )
        })?;
        settings.policy = Some(renamed);
    }
    // The original text is only shown to clients, which see the stored policy in its absence.
    let given = settings.policy_as_given.take().map(Policy::from);
    settings.policy_as_given =
        given.and_then(|it| it.for_renamed_bucket(old, new).ok()).map(String::from);
    settings.subscriptions = Subscriptions::default();
    settings.logging = None;
    entry.name = name;
    Ok(())
}

/// Gives a bucket to `heir`, if there is one. Its later forms then still count as those of the saved bucket.
pub fn hand_over(entry: &mut BucketEntry, heir: Option<&OwnerId>) {
    if let Some(heir) = heir.filter(|it| **it != entry.owner) {
        let former = std::mem::replace(&mut entry.owner, heir.clone());
        entry.settings.former_owners.entry(former).or_default();
    }
}

/// Removes the rule that filled the exact copy of the bucket `original`, which a restored bucket does not continue.
pub fn forget_copy(entry: &mut BucketEntry, original: &str) {
    let label = backup_label(original);
    retain_targets(&mut entry.settings.subscriptions, Purpose::Replication, &|it| it != label);
}

fn retain_targets(
    subscriptions: &mut Subscriptions,
    purpose: Purpose,
    stays: &dyn Fn(&str) -> bool,
) {
    let (kept, ended): (Vec<_>, Vec<_>) =
        subscriptions.of(purpose).partition(|it| stays(&it.target));
    if !ended.is_empty() {
        let kept = kept.into_iter().map(|it| (it.target.clone(), it.rules.clone())).collect();
        subscriptions.replace(purpose, kept);
    }
}

/// Disables the lifecycle rules that would delete restored versions, which keep their dates. Returns
/// those rules as they were.
pub fn pause_expiry(entry: &mut BucketEntry) -> Vec<LifecycleRule> {
    let mut paused = Vec::new();
    for rule in &mut entry.settings.lifecycle {
        if rule.enabled && (rule.expiration.is_some() || rule.noncurrent.is_some()) {
            paused.push(rule.clone());
            rule.enabled = false;
        }
    }
    paused
}

/// Removes the grants, of the operator and of the ACL, that `later` lacks.
fn withhold_grants(entry: &mut BucketEntry, later: &BucketSettings) {
    entry.settings.grants.retain(|account, own| {
        let newer = later.grants.get(account).copied().unwrap_or_default();
        let rights = [Right::Read, Right::Write, Right::Owner];
        if rights.iter().any(|it| own.has(*it) && !newer.has(*it)) {
            let [read, write, owner] = rights.map(|it| own.has(it) && newer.has(it));
            *own = Rights { read, write, owner };
        }
        *own != Rights::default()
    });
    let (owner, newer) =
        (Grantee::User(entry.owner.clone()), later.acl.clone().unwrap_or_default());
    if let Some(acl) = &mut entry.settings.acl {
        acl.0.retain(|(grantee, own)| {
            let is_kept = |it: &Permission| [*own, Permission::FullControl].contains(it);
            *grantee == owner || newer.0.iter().any(|it| it.0 == *grantee && is_kept(&it.1))
        });
    }
}

/// Takes the access from one bucket that its `later` settings no longer give.
fn withhold_access(entry: &mut BucketEntry, later: &BucketSettings) {
    withhold_grants(entry, later);
    let settings = &mut entry.settings;
    if Policy::narrow(&mut settings.policy, later.policy.as_ref()) {
        settings.policy_as_given = None;
    }
    let (mut blocked, newer) = (settings.blocked(), later.blocked());
    blocked.ignore_public_acls |= newer.ignore_public_acls;
    blocked.restrict_public_buckets |= newer.restrict_public_buckets;
    if blocked != settings.blocked() {
        settings.public_access = Some(blocked);
    }
    if settings.heeds_object_acls() && !later.heeds_object_acls() {
        settings.ownership = Some(Ownership::BucketOwnerEnforced);
    }
    let is_notified =
        |target: &str| later.subscriptions.find(Purpose::Notification, target).is_some();
    retain_targets(&mut settings.subscriptions, Purpose::Notification, &is_notified);
    settings.logging.take_if(|it| later.logging.as_ref() != Some(it));
}

/// Buckets by name. Each name can have belonged to several.
struct LaterBuckets<'a>(BTreeMap<&'a str, Vec<&'a BucketEntry>>);

impl<'a> LaterBuckets<'a> {
    fn of(entries: &'a [Entry]) -> Self {
        let mut buckets = BTreeMap::<_, Vec<_>>::new();
        for entry in entries {
            if let Entry::Bucket(it) = entry {
                buckets.entry(it.name.as_str()).or_default().push(&**it);
            }
        }
        Self(buckets)
    }

    /// Returns the later form of a bucket.
    fn find(&self, bucket: &BucketEntry) -> Option<&'a BucketEntry> {
        self.0.get(bucket.name.as_str())?.iter().copied().find(|it| continues(it, bucket))
    }
}

/// Returns whether `later` is a form of its namesake. A restore changes the date, so a common owner counts too.
fn continues(later: &BucketEntry, bucket: &BucketEntry) -> bool {
    later.created == bucket.created
        || later.owner == bucket.owner
        || later.settings.former_owners.contains_key(&bucket.owner)
}

/// Takes all shared access from the buckets in `entries` that `later` lacks, and describes each of them. Also
/// names the buckets of which `later` has only a successor.
pub fn close_unseen_buckets(entries: &mut [Entry], later: &[Entry]) -> Vec<String> {
    let (buckets, mut notes) = (LaterBuckets::of(later), Vec::new());
    for entry in entries {
        let Entry::Bucket(entry) = entry else { continue };
        if buckets.find(entry).is_none() {
            withhold_access(entry, &BucketSettings::default());
            notes.push(format!(
                "the last settings of bucket {} are unknown, so its grants and Allow statements are removed",
                entry.name
            ));
        }
        let name = &entry.name;
        let is_replaced =
            |all: &Vec<&BucketEntry>| all.iter().all(|it| it.created != entry.created);
        if buckets.find(entry).is_some() && buckets.0.get(name.as_str()).is_some_and(is_replaced) {
            notes.push(format!(
                "bucket {name} was created again later, and only its successor's restrictions are known; check its policy and grants"
            ));
        }
    }
    notes
}

/// Takes the access from the buckets in `entries` that they no longer give in `later`, and describes each change.
pub fn withhold_bucket_access(entries: &mut [Entry], later: &[Entry]) -> Vec<String> {
    let (buckets, mut notes) = (LaterBuckets::of(later), Vec::new());
    for entry in entries {
        let Entry::Bucket(entry) = entry else { continue };
        let (name, before) = (entry.name.clone(), entry.settings.clone());
        let Some(newer) = buckets.find(entry) else { continue };
        withhold_access(entry, &newer.settings);
        if entry.settings != before {
            notes.push(format!("bucket {name} lost grants, public access or recipients later"));
        }
        if entry.owner != newer.owner {
            notes.push(format!("bucket {name} {TRANSFERRED}"));
        }
    }
    notes
}

/// Describes the identity policies in `entries` whose `Deny` or `NotResource` may restrict the bucket
/// `old` more than the bucket `new`. Actions and conditions are disregarded, so the list may be too long.
#[must_use]
pub fn denials_of_bucket(entries: &[Entry], old: &str, new: &str) -> Vec<String> {
    let accounts = entries.iter().filter_map(account_in).filter(|_| old != new);
    accounts.flat_map(|account| denials_in(&account, old, new)).collect()
}

fn denials_in(account: &Account, old: &str, new: &str) -> Vec<String> {
    let (number, mut found) = (account.number(), Vec::new());
    let is_affected = |policy: &IdentityPolicy| policy.restricts_more(old, new);
    for policy in account.custom_policies().filter(|it| is_affected(&it.document())) {
        found.push(format!("the policy '{}' of account {number}", policy.name));
    }
    for holder in IdentityKind::ALL.into_iter().flat_map(|kind| account.identities(kind)) {
        let (noun, name) = (holder.kind.noun(), &holder.name);
        for policy in holder.inline.values().filter(|it| is_affected(&it.document)) {
            let policy = &policy.name;
            found.push(format!("the policy '{policy}' of the {noun} {name} of account {number}"));
        }
    }
    for key in account.keys().filter(|it| it.policy.as_ref().is_some_and(is_affected)) {
        found.push(format!("the policy of the access key {} of account {number}", key.id));
    }
    found
}

/// Returns the IDs of all identities, keys and policies of `account`, in order.
fn unique_ids(account: &Account) -> Vec<&str> {
    let identities = IdentityKind::ALL.into_iter().flat_map(|kind| account.identities(kind));
    let mut ids = Vec::from_iter(identities.map(|it| it.id.as_str()));
    ids.extend(
        account
            .keys()
            .map(|it| it.id.as_str())
            .chain(account.custom_policies().map(|it| it.id.as_str())),
    );
    ids.sort_unstable();
    ids
}

/// Returns false for a credential whose saved secret does not work here.
fn may_give_access_of(own: &Entry, saved: &Entry) -> bool {
    match (own, saved) {
        (Entry::Credential(own), Entry::Credential(saved)) => {
            is_account_row(&own.id) || own.secret == saved.secret
        }
        _ => true,
    }
}

/// Applies the revocations of `later` to `entries`, and marks those that the entries `own` lack too.
fn withhold_beside(
    entries: &mut Vec<Entry>,
    mut own: Vec<Entry>,
    later: &[Entry],
    entropy: &dyn Entropy,
) -> Withheld {
    let (mut all, kept) = (
        withhold_later_revocations(entries, later, entropy),
        withhold_later_revocations(&mut own, later, entropy),
    );
    // An import ends the sessions of the whole account, which this comparison does not recognize.
    let is_kept = |it: &mut String| {
        !it.starts_with("sessions") && (kept.revoked.contains(it) || kept.narrowed.contains(it))
    };
    let mut ignored = Vec::from_iter(all.revoked.extract_if(.., is_kept));
    ignored.extend(all.narrowed.extract_if(.., is_kept));
    all.narrowed.extend(ignored.iter().map(|it| {
        let change = it.split_once(", so ").map_or(it.as_str(), |it| it.0);
        format!(
            "nothing, although {change}: this cluster already gives that access, so revoke it here"
        )
    }));
    all
}

impl Registry {
    /// Returns the creation time and the last checksum of `bucket` or a successor, if it was changed and deleted here.
    fn deleted_change(&self, bucket: &BucketEntry) -> Option<(UnixMillis, u32)> {
        let row = self.cache.bucket_row(bucket.name.as_str())?;
        row.deleted_change().filter(|it| it.0 >= bucket.created)
    }

    /// Returns the names in `entries` whose changed and deleted buckets `later` has with their last access.
    #[must_use]
    pub fn saved_deletions(&self, entries: &[Entry], later: &[Entry]) -> Vec<BucketName> {
        let buckets = LaterBuckets::of(later);
        let name_of = |entry: &Entry| {
            let Entry::Bucket(bucket) = entry else { return None };
            let (form, deleted) = (buckets.find(bucket)?, self.deleted_change(bucket)?);
            let saved = (form.created, access_checksum(&form.owner, &form.settings)?);
            (saved == deleted).then(|| bucket.name.clone())
        };
        entries.iter().filter_map(name_of).collect()
    }

    /// Closes the buckets in `entries` whose namesakes this cluster has changed and deleted, except the `saved` ones.
    pub fn close_unsaved_deletions(
        &self,
        entries: &mut [Entry],
        saved: &[BucketName],
    ) -> Vec<String> {
        let is_unsaved = |entry: &&mut Entry| matches!(entry, Entry::Bucket(it) if self.deleted_change(it).is_some() && !saved.contains(&it.name));
        let unsaved = entries.iter_mut().filter(is_unsaved);
        unsaved.flat_map(|it| close_unseen_buckets(std::slice::from_mut(it), &[])).collect()
    }

    /// Takes the access from the buckets in `entries` that they no longer give in this cluster.
    pub fn withhold_local_revocations(&self, entries: &mut [Entry]) -> Vec<String> {
        let keys = entries.iter().map(Entry::key).filter(|it| matches!(it, EntryKey::Bucket(_)));
        let local = Vec::from_iter(keys.filter_map(|key| self.entry(&key).entry));
        withhold_bucket_access(entries, &local)
    }

    /// Works like [`withhold_later_revocations`] for an import that keeps this cluster's own entries. Reports the
    /// revocations that have no effect for that reason.
    pub fn withhold_from_import(&self, entries: &mut Vec<Entry>, later: &[Entry]) -> Withheld {
        let own = Vec::from_iter(
            entries.iter().filter_map(|it| Some((it, self.entry(&it.key()).entry?))),
        );
        let own = own
            .into_iter()
            .filter(|(saved, own)| may_give_access_of(own, saved))
            .map(|it| it.1)
            .collect();
        withhold_beside(entries, own, later, &*self.coordinator.context().entropy)
    }

    /// Describes the accounts in `entries` that have identities which this cluster lacks, and which an import that
    /// keeps this cluster's own entries does not add.
    #[must_use]
    pub fn unimported_identities(&self, entries: &[Entry]) -> Vec<String> {
        let describe = |entry: &Entry| {
            let (saved, own) = (account_in(entry)?, account_in(&self.entry(&entry.key()).entry?)?);
            let own = unique_ids(&own);
            let lacking =
                unique_ids(&saved).iter().filter(|it| own.binary_search(it).is_err()).count();
            (lacking > 0).then(|| {
                format!("{lacking} of the identities, keys and policies of account {}, because this cluster keeps its own", saved.number())
            })
        };
        entries.iter().filter_map(describe).collect()
    }

    /// Works like [`denials_of_bucket`] for the entries in this node's replica.
    #[must_use]
    pub fn local_denials_of_bucket(&self, old: &str, new: &str) -> Vec<String> {
        let mut keys = self.entry_keys();
        keys.retain(|key| matches!(key, EntryKey::Credential(id) if is_account_row(id)));
        let entries: Vec<Entry> = keys.iter().filter_map(|key| self.entry(key).entry).collect();
        denials_of_bucket(&entries, old, new)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use quorate_base::env::{OsEntropy, UnixMillis};
    use quorate_cluster::tables::Level;

    use super::{BucketEntry, IdentityKind, IdentityPolicy, LifecycleRule, Policy};
    use super::{
        Entry, Right, Rights, denials_in, pause_expiry, rename_bucket, withhold_bucket_access,
    };
    use crate::identities::{AccountEdit, NewAccessKey};
    use crate::records::{OwnerId, Versioning};
    use crate::settings::lifecycle::Expiration;
    use crate::settings::{AccessLogging, BucketSettings, CannedAcl};

    fn bucket(settings: BucketSettings) -> BucketEntry {
        BucketEntry {
            name: "old".parse().unwrap(),
            owner: OwnerId("o".to_owned()),
            created: UnixMillis(1),
            n: 3,
            level: Level::Quorum,
            versioning: Versioning::Never,
            lock: None,
            settings,
        }
    }

    /// Returns the settings of a bucket whose policy has these resources, without the ARN's prefix.
    fn denying(field: &str, resources: &[&str]) -> BucketSettings {
        let arns: Vec<String> = resources.iter().map(|it| format!("arn:aws:s3:::{it}")).collect();
        let statement = json!({"Effect": "Deny", "Principal": "*", "Action": "s3:*", field: arns});
        let text = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
        let policy = Some(Policy::from(text.clone()));
        BucketSettings { policy, policy_as_given: Some(text), ..<_>::default() }
    }

    #[test]
    fn only_the_same_bucket_revokes_access() {
        let [owner, guest] = ["o", "guest"].map(|it| OwnerId(it.to_owned()));
        let granting =
            |rights| BucketSettings { grants: [(guest.clone(), rights)].into(), ..<_>::default() };
        let acl = CannedAcl::PublicRead.list(&owner, &owner);
        let mut entries =
            [Entry::Bucket(Box::new(bucket(BucketSettings { acl, ..granting(Rights::all()) })))];
        let later = bucket(granting(Rights::only(Right::Read)));
        let namesake =
            BucketEntry { created: UnixMillis(2), owner: guest.clone(), ..later.clone() };

        let notes = [namesake, later]
            .map(|it| withhold_bucket_access(&mut entries, &[Entry::Bucket(Box::new(it))]));

        let [Entry::Bucket(entry)] = entries else { panic!() };
        assert_eq!(notes.map(|it| it.len()), [0, 1]);
        assert_eq!(entry.settings.grants[&guest], Rights::only(Right::Read));
        assert!(!entry.settings.acl.unwrap().is_public());
    }

    #[test]
    fn a_successor_does_not_prove_the_last_settings_of_a_bucket() {
        let entry = |created, settings| {
            Entry::Bucket(Box::new(BucketEntry {
                created: UnixMillis(created),
                ..bucket(settings)
            }))
        };
        let shared = || denying("Resource", &["old"]);
        let notes = |settings, later: &[u64]| {
            let later = Vec::from_iter(later.iter().map(|it| entry(*it, shared())));
            super::close_unseen_buckets(&mut [entry(1, settings)], &later).len()
        };

        assert_eq!(
            [notes(shared(), &[2]), notes(shared(), &[1, 2]), notes(<_>::default(), &[2])],
            [1, 0, 1]
        );
    }

    #[test]
    fn a_renamed_bucket_keeps_its_restrictions_and_stops_logging() {
        let before = ["old", "old/old/*", "ol*", "o*d/a", "*", "*/b", "old/${aws:username}"];
        let after =
            ["new", "new/old/*", "new*", "new*d/a", "new/a", "*", "*/b", "new/${aws:username}"];
        for field in ["Resource", "NotResource"] {
            let logging = Some(AccessLogging {
                target_bucket: "logs".parse().unwrap(),
                target_prefix: String::new(),
                key_format: None,
            });
            let mut entry = bucket(BucketSettings { logging, ..denying(field, &before) });

            rename_bucket(&mut entry, "new".parse().unwrap()).unwrap();

            assert_eq!(entry.name.as_str(), "new");
            assert_eq!(entry.settings, denying(field, &after));
            Policy::parse(entry.settings.policy.unwrap().text(), "new").unwrap();
        }
    }

    #[test]
    fn a_variable_in_the_bucket_name_prevents_the_renaming() {
        let original = bucket(denying("Resource", &["${aws:username}/*"]));
        let mut entry = original.clone();

        let error = rename_bucket(&mut entry, "new".parse().unwrap()).unwrap_err();

        assert!(error.contains("has a variable"), "{error}");
        assert_eq!(entry, original);
    }

    #[test]
    fn only_enabled_rules_that_delete_are_paused() {
        let rule = |enabled, expiration| LifecycleRule { enabled, expiration, ..<_>::default() };
        let days = Some(Expiration::Days(1));
        let lifecycle = vec![rule(true, days), rule(false, days), rule(true, None)];
        let mut entry = bucket(BucketSettings { lifecycle, ..<_>::default() });

        let paused = pause_expiry(&mut entry);

        assert_eq!(paused, [rule(true, days)]);
        let expected = [rule(false, days), rule(false, days), rule(true, None)];
        assert_eq!(entry.settings.lifecycle, expected);
    }

    #[test]
    fn denials_name_the_holder_of_the_policy() {
        let deny = |resource: &str| {
            let statement = json!({"Effect": "Deny", "Action": "s3:*", "Resource": resource});
            IdentityPolicy::parse(&json!({"Statement": statement}).to_string()).unwrap()
        };
        let (entropy, named) = (OsEntropy::new(), deny("arn:aws:s3:::old/*"));
        let mut edit = AccountEdit::trial(UnixMillis(1), &entropy);
        edit.create_user("ann", "/").unwrap();
        edit.put_inline_policy(IdentityKind::User, "ann", "all", deny("*")).unwrap();
        edit.put_inline_policy(IdentityKind::User, "ann", "one", named.clone()).unwrap();
        let (id, policy) = (Some("KEY".to_owned()), Some(named));
        edit.create_key(NewAccessKey { id, policy, ..<_>::default() }).unwrap();

        let found = denials_in(&edit, "old", "new");

        let number = edit.number();
        let expected = [
            format!("the policy 'one' of the user ann of account {number}"),
            format!("the policy of the access key KEY of account {number}"),
        ];
        assert_eq!(found, expected);
    }
}
