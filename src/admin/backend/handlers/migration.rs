//! The backend of the `quorate migrate` commands.

use std::sync::Arc;

use quorate_access::audit;
use quorate_sync::bucket_import::migration::{ChangesPage, LossKind, MigrationStatus};
use quorate_sync::bucket_import::{ImportError, Importer};

use crate::admin_api::{
    AdminError, ApiResult, ChangesQuery, CompareMigrationRequest, ErrorKind,
    FinishMigrationRequest, HealthLevel, LatestMigration, MigrationPlan, StartMigrationRequest,
    endpoints,
};
use crate::backend::AdminBackend;
use crate::backend::dispatch::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::GET_MIGRATION, async |call| call.control.migration_status())
        .serve(endpoints::START_MIGRATION, async |call| {
            call.control.start_migration(call.input?).await
        })
        .serve(endpoints::COMPARE_MIGRATION, async |call| {
            call.control.compare_migration(call.input?).await
        })
        .serve(endpoints::FINISH_MIGRATION, async |call| {
            call.control.finish_migration(call.input?).await
        })
        .serve(endpoints::MIGRATION_CHANGES, async |call| {
            call.control.later_changes(&call.path[0], call.input?).await
        })
}

fn migration_error(error: ImportError) -> AdminError {
    let next = match error {
        ImportError::Conflict(_) => "quorate migrate status",
        ImportError::Unavailable(_) => "quorate status",
        _ => "",
    };
    AdminError::from(error).next(next)
}

impl AdminBackend {
    fn migrator(&self) -> ApiResult<&Arc<Importer>> {
        self.node
            .importer()
            .ok_or_else(|| AdminError::new(ErrorKind::NotFound, "this node cannot migrate"))
    }

    fn migration_status(&self) -> ApiResult<LatestMigration> {
        Ok(LatestMigration {
            migration: self.migrator()?.migration_status().map_err(migration_error)?,
        })
    }

    async fn start_migration(&self, request: StartMigrationRequest) -> ApiResult<MigrationPlan> {
        audit::parameter("skip_unsupported", &request.skip_unsupported.to_string());
        audit::parameter("losses", &LossKind::names(&request.accept));
        self.node.start_migration(request).await.map_err(migration_error)
    }

    async fn compare_migration(
        &self,
        request: CompareMigrationRequest,
    ) -> ApiResult<MigrationStatus> {
        let mut accepted = if request.skip_failed { &LossKind::FOUND[..] } else { &request.accept };
        audit::parameter("losses", &LossKind::names(accepted));
        let before = self.migration_status()?.migration;
        let compared = self.node.compare_migrated_settings(accepted).await;
        // Otherwise, the scans report a source that cannot be read, and the finish repeats this.
        if accepted.contains(&LossKind::Changes) {
            compared.map_err(migration_error)?;
        }
        if before.is_some_and(|it| it.accepts_settings_first(accepted)) {
            accepted = &[];
        }
        self.migrator()?.compare_migration(Some(accepted)).await.map_err(migration_error)
    }

    async fn finish_migration(
        &self,
        FinishMigrationRequest { force }: FinishMigrationRequest,
    ) -> ApiResult<MigrationStatus> {
        audit::parameter("force", &force.to_string());
        // A copy that was read back earlier may have become unreadable since.
        if self.node.status(self.default_level).await.health.level == HealthLevel::Critical {
            let message = "cannot finish the migration while the cluster's health is critical";
            return Err(AdminError::new(ErrorKind::Conflict, message).next("quorate status"));
        }
        let accepted: &[_] = match (self.node.compare_migrated_settings(&[]).await, force) {
            (Ok(()), false) => &[],
            (Ok(()), true) => &[LossKind::Buckets],
            (Err(_), true) => &[LossKind::Buckets, LossKind::Changes],
            (Err(error), false) => return Err(migration_error(error)),
        };
        self.migrator()?.finish_migration(accepted).await.map_err(migration_error)
    }

    async fn later_changes(&self, name: &str, query: ChangesQuery) -> ApiResult<ChangesPage> {
        let (bucket, cursor) = (self.bucket_record(name)?, query.cursor.unwrap_or_default());
        self.migrator()?.later_changes(&bucket, &cursor).await.map_err(migration_error)
    }
}
