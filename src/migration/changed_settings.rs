//! The comparison of a source's settings and identities with their state at the start.

use quorate_base::env::log;
use quorate_base::types::SortedMap;
use quorate_macros::boxed;
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{LossKind, Migration, Source, SourceSpec, Stage};

use super::inventory::Inventory;
use super::start::Migrator;

/// The digests of a source's settings and identities, by subject.
pub(super) type Fingerprints = SortedMap<String, u32>;

/// Returns the subjects that differ between the migration's record and `now`.
pub(super) fn changed(migration: &Migration, now: &Fingerprints) -> Vec<String> {
    let differing = migration.fingerprints.iter().filter(|it| now.get(it.0) != Some(it.1));
    differing.map(|it| it.0.clone()).collect()
}

impl Migrator<'_> {
    /// Reads the digests of `spec`. Intact drives whose settings can no longer be read have none, because
    /// another server has changed them.
    pub(super) async fn fingerprints(
        &self,
        mut spec: SourceSpec,
        selected: &[String],
    ) -> Result<(Fingerprints, Source), ImportError> {
        match Inventory::read(&mut spec, ("", selected), &self.readers()).await {
            Ok((inventory, source)) => Ok((inventory.fingerprints, source)),
            Err(error @ ImportError::Invalid(_)) => {
                log::warn!(%error, "cannot compare the settings of the migration's source");
                Ok((Fingerprints::new(), self.importer.intact_drives().await.ok_or(error)?))
            }
            Err(error) => Err(error),
        }
    }

    /// Records the settings and identities that the source has changed, and the files outside its
    /// buckets. If changes are `accepted`, those that were reported before become the known state.
    ///
    /// # Errors
    /// Returns an error if the source cannot be read.
    #[boxed]
    pub async fn compare_settings(&self, accepted: &[LossKind]) -> Result<(), ImportError> {
        let Some(migration) = self.importer.migration()?.filter(|it| it.stage == Stage::Running)
        else {
            return Ok(());
        };
        let (now, source) =
            self.fingerprints(migration.source.clone(), &migration.selected).await?;
        let leftovers = source.leftovers("").await?;
        let record = |stored: &mut Migration| {
            // Version 0.4.0 stores no fingerprints.
            if stored.fingerprints.is_empty() {
                stored.fingerprints = now.clone();
            }
            for subject in stored.changed.iter().filter(|_| accepted.contains(&LossKind::Changes)) {
                stored.fingerprints.remove(subject);
                stored.fingerprints.extend(now.get(subject).map(|it| (subject.clone(), *it)));
            }
            (stored.changed, stored.leftovers) = (changed(stored, &now), leftovers.clone());
        };
        self.importer.edit_migration(Stage::Running, &record).await
    }
}
