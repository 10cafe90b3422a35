//! The comparison of a source's settings and identities with their state at the start. Each *subject*, such
//! as one user or the settings of one bucket, has its own digest.

use serde::Serialize;
use tokio::sync::{Mutex, MutexGuard};

use quorate_admin::admin_api::ImportedKind;
use quorate_base::env::{deadline_in, log, timeout_at};
use quorate_base::types::{SortedMap, SortedSet};
use quorate_macros::boxed;
use quorate_minio::iam_export::Export;
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{
    DirectoryKind, LossKind, Migration, Source, SourceSpec, Stage, UNREADABLE, UNRECORDED,
};

use super::inventory::Inventory;
use super::start::{Migrator, note_losses};
use super::take_over::{SETTINGS_TIMEOUT, WATCH_INTERVAL, blocks};

/// The start of the subject of a bucket's settings.
pub(super) const BUCKET_SUBJECT: &str = "the settings of the bucket";
pub(super) const CONFIG_SUBJECT: &str = "the server's configuration";
const EXTERNAL_SUBJECT: &str = "the rights of external identities";
/// The digest of a subject that damage hides.
pub(super) const UNREADABLE_DIGEST: u32 = u32::MAX;
/// The digest of a subject whose second copy has begun. It has changed, even if the source undoes its change.
const COPYING_DIGEST: u32 = u32::MAX - 1;
/// The time for which an acceptance waits for the drives before it gives up a known change.
const COPY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30 * 60);

/// Admits one acceptance at a time. The first one opens the ports, so a second copy that overlaps it could
/// undo a client's change. Only one process has the drives of a takeover, but any of its nodes may copy.
fn begin_acceptance() -> Result<MutexGuard<'static, ()>, ImportError> {
    static ACCEPTANCE: Mutex<()> = Mutex::const_new(());
    let reason = "cannot accept the changes, because an earlier command is still copying them; \
                  see 'quorate migrate status'";
    ACCEPTANCE.try_lock().map_err(|_| ImportError::Conflict(reason.to_owned()))
}

/// The digests of a source's settings and identities, by subject.
pub(super) type Fingerprints = SortedMap<String, u32>;

pub(super) fn subject_of(kind: ImportedKind, name: &str) -> String {
    format!("the {} '{name}'", kind.noun())
}

/// Returns the identity that a subject stands for, if any.
pub(super) fn identity_of(subject: &str) -> Option<(ImportedKind, String)> {
    use ImportedKind::{AccessKey, Group, Policy, User};

    let (noun, name) = subject.strip_prefix("the ")?.strip_suffix('\'')?.split_once(" '")?;
    let kind = [Policy, Group, User, AccessKey].into_iter().find(|it| it.noun() == noun)?;
    Some((kind, name.to_owned()))
}

/// Returns the loss that the operator accepts with [`UNREADABLE`], if `now` hides the state of `subject`.
fn unread_changes(subject: &str, now: Option<&Fingerprints>) -> Option<String> {
    match now {
        None => Some(
            "any later changes of the source's settings and identities: they cannot be read"
                .to_owned(),
        ),
        Some(now) => (now.get(subject) == Some(&UNREADABLE_DIGEST))
            .then(|| format!("any later changes of {subject}: they cannot be read")),
    }
}

/// Returns the subjects that differ between the migration's record and `now`, which is `None` if the
/// source's settings cannot be read.
pub(super) fn changed(migration: &Migration, now: Option<&Fingerprints>) -> Vec<String> {
    let known = &migration.fingerprints;
    // Damage does not undo a change that an earlier read has found.
    let mut subjects = migration.changed.clone();
    subjects.retain(|it| it != UNREADABLE && it != UNRECORDED && unread_changes(it, now).is_some());
    let mut is_unreadable = false;
    for (subject, digest) in known.iter() {
        if now.is_none_or(|it| it.get(subject) != Some(digest)) {
            match unread_changes(subject, now) {
                Some(loss) => is_unreadable |= !migration.not_kept.contains(&loss),
                None => subjects.push(subject.clone()),
            }
        }
    }
    // The finish reports new buckets.
    let new = now.into_iter().flat_map(|it| it.iter()).filter(|(subject, _)| {
        known.get(*subject).or(known.get(UNRECORDED)).is_none() && identity_of(subject).is_some()
    });
    subjects.extend(new.map(|it| it.0.clone()));
    subjects.extend(is_unreadable.then(|| UNREADABLE.to_owned()));
    subjects
}

/// Returns `accepted`, or nothing if another request has since listed something that its sender has not seen.
fn still_accepted<'a>(migration: &Migration, accepted: &'a [String]) -> &'a [String] {
    let is_seen = |it: &String| accepted.contains(it);
    let is_current =
        migration.changed.iter().all(is_seen) && migration.changed.len() == accepted.len();
    if is_current { accepted } else { &[] }
}

/// Records the digests of what a start copies. A repeated start copies over an unknown part of the earlier state.
pub(super) fn note_start(migration: &mut Migration, now: &Fingerprints) {
    let is_preparing = migration.stage == Stage::Preparing;
    for (subject, digest) in
        now.iter().filter(|it| is_preparing || it.0.starts_with(BUCKET_SUBJECT))
    {
        let known = migration.fingerprints.entry(subject.clone()).or_insert(*digest);
        if is_preparing && *known != *digest && *digest != UNREADABLE_DIGEST {
            *known = COPYING_DIGEST;
        }
    }
}

/// Keeps `subjects` changed until they are resolved, because a crash can leave their copy in any state.
pub(super) fn begin_copy(migration: &mut Migration, subjects: &[String]) {
    for subject in subjects.iter().filter(|it| *it != UNREADABLE) {
        migration.fingerprints.insert(subject.clone(), COPYING_DIGEST);
    }
}

/// Makes `now` the known state of the `resolved` subjects, and of those that version 0.4.0 did not record.
fn resolve(migration: &mut Migration, now: Option<&Fingerprints>, resolved: &[String]) {
    if resolved.iter().any(|it| it == UNREADABLE) {
        let hidden = migration.fingerprints.iter().filter_map(|it| unread_changes(it.0, now));
        let new: SortedSet<_> = hidden.filter(|it| !migration.not_kept.contains(it)).collect();
        migration.not_kept.extend(new);
    }
    // A change that cannot be copied is listed as a loss, and needs another acceptance.
    let mut lost = migration.changed.clone();
    lost.retain(|it| it != UNREADABLE && it != UNRECORDED && resolved.contains(it));
    for subject in lost {
        let Some(waiver) = unread_changes(&subject, now) else { continue };
        migration.changed.retain(|it| *it != subject);
        migration.not_kept.retain(|it| *it != waiver);
        note_lost_change(migration, &subject);
    }
    let Some(now) = now else { return };
    let known = &mut migration.fingerprints;
    let lacks_baseline = known.get(UNRECORDED).is_some();
    for (subject, digest) in now.iter().filter(|_| lacks_baseline) {
        known.entry(subject.clone()).or_insert(*digest);
    }
    for subject in resolved.iter().filter(|it| now.get(*it) != Some(&UNREADABLE_DIGEST)) {
        known.remove(subject);
        known.extend(now.get(subject).map(|it| (subject.clone(), *it)));
    }
}

/// Lists a change that cannot be copied, however long the list is, because no check could show it.
fn note_lost_change(migration: &mut Migration, subject: &str) {
    let loss = format!("the source's change of {subject}: it cannot be read");
    migration.not_kept.retain(|it| *it != loss);
    migration.not_kept.push(loss);
}

/// Accepts the changes of a source that is gone. Those that cannot be copied need a second acceptance.
fn give_up(migration: &mut Migration, accepted: &[String]) {
    if still_accepted(migration, accepted).is_empty() {
        return;
    }
    let mut lost = std::mem::take(&mut migration.changed);
    lost.retain(|it| it != UNRECORDED && it != UNREADABLE);
    migration.changed.extend((!lost.is_empty()).then(|| UNREADABLE.to_owned()));
    for subject in &lost {
        migration.not_kept.retain(|it| Some(it) != unread_changes(subject, None).as_ref());
        note_lost_change(migration, subject);
    }
}

impl Inventory {
    /// Gives each identity its own subject, so that a second copy leaves the others alone.
    pub(super) fn fingerprint_identities(&mut self, export: &Export) {
        use ImportedKind::{AccessKey, Group, Policy, User};

        let mut add = |kind: Option<ImportedKind>, name: &str, part: serde_json::Value| {
            let subject = kind.map_or(EXTERNAL_SUBJECT.to_owned(), |it| subject_of(it, name));
            self.fingerprint(&subject, serde_json::json!({ name: part }).to_string().as_bytes());
        };
        add(None, "", serde_json::Value::Null);
        export.policies.iter().for_each(|(name, it)| add(Some(Policy), name, it.clone()));
        export.users.iter().for_each(|(name, it)| add(Some(User), name, json(it)));
        for (name, group) in &export.groups {
            add(Some(Group), name, json(&group.status));
            group.members.iter().flatten().for_each(|member| add(Some(User), member, json(name)));
        }
        for (id, account) in &export.service_accounts {
            add((!account.is_external()).then_some(AccessKey), id, json(account));
        }
        for (name, it) in export.user_policies.iter().chain(&export.external_user_policies) {
            add(export.users.contains_key(name).then_some(User), name, json(it));
        }
        for (name, it) in &export.group_policies {
            add(export.groups.contains_key(name).then_some(Group), name, json(it));
        }
    }
}

fn json(value: &impl Serialize) -> serde_json::Value {
    serde_json::to_value(value).unwrap_or_default()
}

impl Migrator<'_> {
    /// Reads `spec` again. The inventory is `None` if the drives are intact, but their settings cannot be
    /// read, for example because another server has changed them.
    #[boxed]
    pub(super) async fn reread(
        &self,
        mut spec: SourceSpec,
        selected: &[String],
    ) -> Result<(Option<Inventory>, Source), ImportError> {
        match Inventory::read(&mut spec, ("", selected), &self.readers()).await {
            Err(error @ ImportError::Invalid(_)) => {
                log::warn!(%error, "cannot compare the settings of the migration's source");
                Ok((None, self.importer.intact_drives().await.ok_or(error)?))
            }
            read => read.map(|(inventory, source)| (Some(inventory), source)),
        }
    }

    /// Records the settings and identities that the source has changed, the new ones that cannot be
    /// kept, and the files outside its buckets. If changes are `accepted`, those that were reported
    /// before become the known state, and a takeover copies them.
    ///
    /// # Errors
    /// Returns an error if the source cannot be read, or if the registry is unavailable.
    #[boxed]
    pub async fn compare_settings(&self, accepted: &[LossKind]) -> Result<(), ImportError> {
        let Some(migration) = self.importer.migration()?.filter(|it| it.stage == Stage::Running)
        else {
            return Ok(());
        };
        let resolved = match accepted.contains(&LossKind::Changes) {
            true => &migration.changed[..],
            false => &[],
        };
        let read = self.reread(migration.source.clone(), &migration.selected);
        let is_takeover = migration.source.kind().is_some_and(DirectoryKind::is_taken_over);
        let acceptance =
            (is_takeover && !resolved.is_empty()).then(begin_acceptance).transpose()?;
        let read = match acceptance.is_some() {
            // The operator must be able to open the ports although a drive hangs. Any other comparison
            // waits, because slow drives must not hide a change.
            true => {
                let clock = &*self.catalog.coordinator().context().clock;
                let hung = || Err(ImportError::Invalid("MinIO's drives do not respond".to_owned()));
                let limit = if resolved == [UNREADABLE] { SETTINGS_TIMEOUT } else { COPY_TIMEOUT };
                timeout_at(clock, deadline_in(clock, limit), read).await.unwrap_or_else(hung)
            }
            false => read.await,
        };
        // An outage is temporary, so it resolves no recorded change.
        if matches!(read, Err(ImportError::Invalid(_))) && !resolved.is_empty()
            || read.is_err() && (resolved == [UNRECORDED] || resolved == [UNREADABLE])
        {
            return self.importer.edit_migration(Stage::Running, &|it| give_up(it, resolved)).await;
        }
        let (mut inventory, source) = read?;
        let (leftovers, mut losses) = (source.leftovers("").await?, Vec::new());
        // An acceptance may have ended just before this one began, or a comparison have found more.
        let Some(current) = self.importer.migration()? else { return Ok(()) };
        let resolved = still_accepted(&current, resolved);
        if let Some(inventory) = &mut inventory
            && !changed(&current, Some(&inventory.fingerprints)).is_empty()
        {
            inventory.judge_config(None);
            if is_takeover {
                self.copy_again(&current, inventory, resolved).await?;
            }
            losses = inventory.plan(&self.event_targets(), &[]).not_kept;
        }
        let now = inventory.as_ref().map(|it| &it.fingerprints);
        let record = |stored: &mut Migration| {
            resolve(stored, now, still_accepted(stored, resolved));
            note_losses(stored, &losses);
            (stored.changed, stored.leftovers) = (changed(stored, now), leftovers.clone());
        };
        self.importer.edit_migration(Stage::Running, &record).await?;
        if is_takeover && !blocks(&current.changed) {
            self.await_closed_ports().await;
        }
        Ok(())
    }

    /// Waits until a recorded change has closed the ports, as the result of the comparison says.
    async fn await_closed_ports(&self) {
        if self.importer.migration().ok().flatten().is_some_and(|it| blocks(&it.changed)) {
            self.catalog.coordinator().context().clock.sleep(WATCH_INTERVAL * 2).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_sync::bucket_import::migration::{Migration, UNREADABLE, UNRECORDED};

    use super::{
        Fingerprints, UNREADABLE_DIGEST, begin_copy, changed, give_up, note_losses, resolve,
    };

    /// The record of a takeover as version 0.4.0 stores it.
    const OLD_RECORD: &str = r#"{
        "source": {"directory": {"kind": "taken_over", "paths": ["/d1"], "id": "x", "kms_key": null, "root": null}},
        "stage": "running", "started_unix_ms": 1, "buckets": ["photos"], "omitted_buckets": [], "not_kept": [],
        "readers": [], "incomplete_buckets": [], "error": null
    }"#;

    fn users(names: &[&str]) -> Fingerprints {
        names.iter().map(|name| (format!("the user '{name}'"), 1)).collect()
    }

    #[test]
    fn takeover_without_digests_is_blocked_until_the_operator_accepts_that() {
        let (mut migration, now) =
            (serde_json::from_str::<Migration>(OLD_RECORD).unwrap(), users(&["ada"]));
        assert_eq!(migration.changed, [UNRECORDED]);

        resolve(&mut migration, Some(&now), &[]);
        assert_eq!(changed(&migration, Some(&now)), [UNRECORDED]);
        resolve(&mut migration, Some(&now), &[UNRECORDED.to_owned()]);

        assert_eq!(changed(&migration, Some(&now)), [""; 0]);
        assert_eq!(
            changed(&migration, Some(&users(&["bob"]))),
            ["the user 'ada'", "the user 'bob'"]
        );
    }

    #[test]
    fn damage_is_no_change_and_no_baseline() {
        let mut migration: Migration = serde_json::from_str(OLD_RECORD).unwrap();
        let bucket = |digest| Fingerprints::from_iter([("the bucket".to_owned(), digest)]);
        let (intact, damaged) = (bucket(1), bucket(UNREADABLE_DIGEST));
        migration.fingerprints = intact.clone();
        assert_eq!(changed(&migration, Some(&damaged)), [UNREADABLE]);

        resolve(&mut migration, Some(&damaged), &[UNREADABLE.to_owned(), "the bucket".to_owned()]);

        assert_eq!([damaged, intact].map(|it| changed(&migration, Some(&it)).len()), [0, 0]);
    }

    #[test]
    fn accepted_damage_of_one_bucket_hides_no_other() {
        let mut migration: Migration = serde_json::from_str(OLD_RECORD).unwrap();
        let buckets = |a, b| Fingerprints::from_iter([("a".to_owned(), a), ("b".to_owned(), b)]);
        let damaged = buckets(UNREADABLE_DIGEST, 1);
        migration.fingerprints = buckets(1, 1);

        resolve(&mut migration, Some(&damaged), &[UNREADABLE.to_owned()]);

        assert_eq!(changed(&migration, Some(&damaged)), [""; 0]);
        let both = buckets(UNREADABLE_DIGEST, UNREADABLE_DIGEST);
        assert_eq!([Some(&both), None].map(|now| changed(&migration, now)), [[UNREADABLE]; 2]);
    }

    #[test]
    fn known_change_outlasts_accepted_damage_until_it_is_listed_as_lost() {
        let (mut migration, ada) =
            (serde_json::from_str::<Migration>(OLD_RECORD).unwrap(), ["the user 'ada'".to_owned()]);
        migration.fingerprints = users(&["ada"]);
        resolve(&mut migration, None, &[UNREADABLE.to_owned()]);
        migration.changed = ada.to_vec();
        assert_eq!(changed(&migration, None), ada);

        resolve(&mut migration, None, &ada);

        assert_eq!(changed(&migration, None), [UNREADABLE]);
        assert!(matches!(&migration.not_kept[..], [only] if only.contains("'ada'")));
    }

    #[test]
    fn changes_of_a_source_that_is_gone_are_listed_before_they_are_given_up() {
        let mut migration: Migration = serde_json::from_str(OLD_RECORD).unwrap();
        migration.changed = vec!["the user 'ada'".to_owned()];
        note_losses(
            &mut migration,
            &Vec::from_iter((0..300).map(|it| format!("rule {it} [settings]"))),
        );
        assert!(
            migration.not_kept.len() == 201 && migration.not_kept[200].contains("migrate check")
        );

        for _ in 0..2 {
            give_up(&mut migration, &["the user 'ada'".to_owned()]);
        }
        assert!(migration.changed == [UNREADABLE] && migration.not_kept[201].contains("'ada'"));
        give_up(&mut migration, &[UNREADABLE.to_owned()]);

        assert_eq!(migration.changed, [""; 0]);
    }

    #[test]
    fn lost_change_withdraws_the_acceptance_of_unreadable_settings() {
        let (mut migration, ada) =
            (serde_json::from_str::<Migration>(OLD_RECORD).unwrap(), ["the user 'ada'".to_owned()]);
        migration.fingerprints = users(&["ada"]);
        resolve(&mut migration, None, &[UNREADABLE.to_owned()]);
        migration.changed = ada.to_vec();

        give_up(&mut migration, &ada);

        assert_eq!(changed(&migration, None), [UNREADABLE]);
    }

    #[test]
    fn interrupted_copy_is_repeated_although_the_source_has_undone_its_change() {
        let mut migration: Migration = serde_json::from_str(OLD_RECORD).unwrap();
        let (now, subjects) =
            (users(&["ada"]), ["ada", "bob"].map(|it| format!("the user '{it}'")));
        migration.fingerprints = now.clone();

        begin_copy(&mut migration, &subjects);

        assert_eq!(changed(&migration, Some(&now)), subjects);
        resolve(&mut migration, Some(&now), &subjects);
        assert_eq!(changed(&migration, Some(&now)), [""; 0]);
    }

    #[test]
    fn change_between_two_starts_stays_changed_although_the_source_undoes_it() {
        let mut migration: Migration = serde_json::from_str(OLD_RECORD).unwrap();
        (migration.stage, migration.fingerprints) = (super::Stage::Preparing, Fingerprints::new());
        let (first, mut second) = (users(&["ada", "bob"]), users(&["ada"]));
        second.insert("the user 'bob'".to_owned(), 2);

        [&first, &second].into_iter().for_each(|now| super::note_start(&mut migration, now));

        assert_eq!(changed(&migration, Some(&first)), ["the user 'bob'"]);
    }

    #[test]
    fn lost_access_is_listed_however_many_settings_are() {
        let mut migration: Migration = serde_json::from_str(OLD_RECORD).unwrap();
        note_losses(&mut migration, &Vec::from_iter((0..300).map(|it| format!("{it} [settings]"))));

        note_losses(&mut migration, &["the authorizer [access]".to_owned()]);

        assert_eq!(migration.not_kept.last().unwrap(), "the authorizer [access]");
    }

    #[test]
    fn unreadable_settings_resolve_no_change() {
        let mut migration: Migration = serde_json::from_str(OLD_RECORD).unwrap();
        migration.fingerprints = users(&["ada"]);

        resolve(&mut migration, None, &["the user 'ada'".to_owned()]);
        assert_eq!(changed(&migration, None), [UNREADABLE]);
        resolve(&mut migration, None, &[UNREADABLE.to_owned()]);

        assert_eq!(changed(&migration, None), [""; 0]);
        assert_eq!(changed(&migration, Some(&users(&[]))), ["the user 'ada'"]);
    }
}
