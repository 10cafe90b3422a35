//! The application of a setup file: it plans the changes, checks all of them, and then writes them.
//!
//! # Failure handling
//! - *A write fails, or the node crashes.* Earlier writes stay. The next attempt finds that they match
//!   the file, and continues with the others.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use quorate_admin::admin_api::SetupReport;
use quorate_macros::boxed;
use quorate_registry::identities::{AccountEdit, IamError};
use quorate_registry::{RegistryError, Target, TargetError};
use quorate_values::Values;

use super::bucket_state::BucketState;
use super::error::{SetupError, is_rejection};
use super::file::Declaration;
use super::history::{Digest, History, Origin, PendingSecrets};
use super::input::Parsed;
use super::lease::Lease;
use super::plan::{self, Action, EntityPlan, Mode, Planner};
use super::schema::{Entity, Kind};
use super::scope::Scope;
use super::{identities, report, targets};

/// The number of buckets that are stored at once. With a member down, each fence takes seconds.
const CONCURRENT_BUCKETS: usize = 16;

/// One application of a file.
pub(super) struct Run<'a> {
    pub(super) scope: Scope<'a>,
    pub(super) file: &'a Declaration,
    pub(super) mode: Mode,
    /// The time at which the file was last changed, in Unix milliseconds.
    pub(super) modified: u64,
}

/// Whether an edit of the account is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Edit {
    Trial,
    Commit,
}

fn changing(plans: &[EntityPlan], kind: Kind) -> impl Iterator<Item = &EntityPlan> {
    plans.iter().filter(move |it| it.entity.kind == kind && it.changes_registry())
}

fn is_deleted(plan: &EntityPlan) -> bool {
    plan.action == Some(Action::Delete)
}

impl Run<'_> {
    fn plan(&self, history: &History) -> Result<Vec<EntityPlan>, SetupError> {
        let entities = self.file.state.keys().cloned().chain(history.entities()).collect();
        let planner =
            Planner { history, mode: self.mode, bucket_defaults: self.scope.bucket_defaults() };
        Ok(planner.plan(&self.file.state, &self.scope.state(entities)?))
    }

    fn completed(&self, stored: &History) -> Result<History, SetupError> {
        let file = Origin { modified: self.modified, text: self.file.digest };
        Ok(History { file, ..self.scope.completed(stored)? })
    }

    fn local_history(&self) -> Result<History, SetupError> {
        self.completed(&*self.scope.stored_history()?)
    }

    /// Returns the differences without changing anything.
    #[boxed]
    pub(super) async fn preview(&self) -> Result<SetupReport, SetupError> {
        let plans = self.plan(&self.local_history()?)?;
        self.check(&plans).await?;
        Ok(report::of(&plans, &self.file.lines))
    }

    /// Applies the file, and returns the differences that it found.
    #[boxed]
    pub(super) async fn apply(&self) -> Result<SetupReport, SetupError> {
        let mut lapsed = None;
        let (mut lease, history) = loop {
            // A restart with a file that has nothing new needs no quorum. A command always commits,
            // because this replica may be stale.
            if self.mode == Mode::Startup {
                let history = self.local_history()?;
                let plans = self.plan(&history)?;
                let mut next = History { file: Origin::default(), ..history.clone() };
                plan::record_success(&mut next, &plans);
                if next.items == history.items && !plans.iter().any(EntityPlan::changes_registry) {
                    return Ok(report::of(&plans, &self.file.lines));
                }
            }
            match Lease::take(&self.scope, lapsed).await? {
                Some(taken) => break taken,
                None => lapsed = Lease::await_turn(&self.scope).await?,
            }
        };
        let mut history = self.completed(&history)?;
        let result = self.change(&history, &mut lease).await;
        if let Ok(plans) = &result {
            plan::record_success(&mut history, plans);
        } else {
            let plans = self.plan(&history).unwrap_or_default();
            plan::record_matches(&mut history, &plans);
            // The edit of the account may have been stored.
            history.pending = lease.pending.clone();
        }
        let released = lease.release(history).await;
        let report = report::of(&result?, &self.file.lines);
        report::count(&report);
        released.map(|()| report)
    }

    #[boxed]
    async fn change(
        &self,
        history: &History,
        lease: &mut Lease<'_>,
    ) -> Result<Vec<EntityPlan>, SetupError> {
        let plans = self.plan(history)?;
        self.check(&plans).await?;
        for plan in changing(&plans, Kind::Target).filter(|it| !is_deleted(it)) {
            lease.renew().await?;
            self.store_target(plan).await?;
        }
        let buckets: Vec<_> = changing(&plans, Kind::Bucket).filter(|it| !is_deleted(it)).collect();
        for batch in buckets.chunks(CONCURRENT_BUCKETS) {
            self.store_buckets(batch, lease).await?;
        }
        lease.renew().await?;
        let secrets = changing(&plans, Kind::Key).filter_map(|plan| {
            let (field, secret) = plan.writes().find(|it| it.0 == "secret")?;
            Some((plan.entity.name.clone(), Digest::of(field, secret)))
        });
        let secrets: BTreeMap<String, Digest> = secrets.collect();
        if !secrets.is_empty() {
            lease
                .announce(
                    history,
                    PendingSecrets { account: self.scope.account_digest()?, secrets },
                )
                .await?;
        }
        self.edit_account(&plans, Edit::Commit).await?;
        for plan in plans.iter().rev().filter(|it| it.entity.kind < Kind::Policy && is_deleted(it))
        {
            lease.renew().await?;
            self.delete(&plan.entity).await?;
        }
        Ok(plans)
    }

    /// Converts the failure of a write to a field.
    fn failure(&self, entity: &Entity, field: &str, error: &RegistryError) -> SetupError {
        match is_rejection(error) {
            true => self.file.lines.error(entity.problem(field, error)),
            false => {
                SetupError::Unavailable(format!("cannot store {}: {error}", entity.path(field)))
            }
        }
    }

    fn target_failure(&self, entity: &Entity, error: TargetError) -> SetupError {
        match error {
            TargetError::Registry(error) => self.failure(entity, "", &error),
            other => self.file.lines.error(entity.problem("", other)),
        }
    }

    /// Fails if the cluster would reject a change, so that nothing of such a file is written.
    #[boxed]
    async fn check(&self, plans: &[EntityPlan]) -> Result<(), SetupError> {
        self.check_locally(plans).map_err(|problem| self.file.lines.error(problem))?;
        for EntityPlan { entity, .. } in changing(plans, Kind::Bucket).filter(|it| is_deleted(it)) {
            let Some(bucket) = self.scope.registry().bucket(&entity.name) else { continue };
            if !Box::pin(self.scope.registry().is_bucket_empty(&bucket)).await? {
                let message =
                    "cannot prune a bucket that is not empty; empty it, or declare it again";
                return Err(self.file.lines.error(entity.problem("", message)));
            }
        }
        self.edit_account(plans, Edit::Trial).await
    }

    fn check_locally(&self, plans: &[EntityPlan]) -> Parsed<()> {
        let (scope, registry) = (&self.scope, self.scope.registry());
        let mut planned: BTreeMap<Entity, Option<Target>> = BTreeMap::new();
        for plan in changing(plans, Kind::Target) {
            let target = (!is_deleted(plan)).then(|| targets::projected(registry, plan));
            planned.insert(plan.entity.clone(), target.transpose()?);
        }
        let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for plan in changing(plans, Kind::Bucket) {
            let new = (!is_deleted(plan)).then(|| scope.projected_bucket(plan)).transpose()?;
            new.iter().try_for_each(|new| scope.check_destinations(plan, new, &planned))?;
            users.insert(plan.entity.name.clone(), new.map(|it| it.targets()).unwrap_or_default());
        }
        for (entity, _) in planned.iter().filter(|(_, target)| target.is_none()) {
            let keeps = |bucket: &str| users.get(bucket).is_none_or(|it| it.contains(&entity.name));
            let buckets = registry.buckets_using_target(&entity.name);
            if let Some(bucket) = buckets.iter().find(|it| keeps(it.name.as_str())) {
                return Err(entity.problem(
                    "",
                    format!("cannot prune it while the bucket '{}' uses it", bucket.name),
                ));
            }
        }
        // A misspelled name would otherwise leave an application without access.
        for plan in plans {
            let Some((field, grants)) = plan.writes().find(|it| it.0 == "buckets") else {
                continue;
            };
            for (name, input) in plan.entity.input(field, grants).entries()? {
                if !self.file.state.contains_key(&Kind::Bucket.named(name))
                    && registry.bucket(name).is_none()
                {
                    return Err(
                        input.problem("this bucket does not exist; declare it under [buckets]")
                    );
                }
            }
        }
        Ok(())
    }

    #[boxed]
    async fn edit_account(&self, plans: &[EntityPlan], edit: Edit) -> Result<(), SetupError> {
        let plans: Vec<&EntityPlan> = plans
            .iter()
            .filter(|it| it.entity.kind >= Kind::Policy && it.changes_registry())
            .collect();
        if plans.is_empty() {
            return Ok(());
        }
        let mut discarded = None;
        let change = |account: &mut AccountEdit<'_>| {
            discarded = Some(identities::edit(account, &plans))
                .filter(|it| it.is_err() || edit == Edit::Trial);
            match discarded {
                Some(_) => Err(IamError::ValidationError("the edit was discarded".to_owned())),
                None => Ok(()),
            }
        };
        let stored = self.scope.registry().change_account(&self.scope.owner, change).await;
        match discarded {
            Some(outcome) => outcome.map_err(|problem| self.file.lines.error(problem)),
            None => Ok(stored?),
        }
    }

    #[boxed]
    async fn store_target(&self, plan: &EntityPlan) -> Result<(), SetupError> {
        let (registry, entity) = (self.scope.registry(), &plan.entity);
        let stored = if plan.creates() {
            let target =
                targets::projected(registry, plan).map_err(|it| self.file.lines.error(it))?;
            registry.add_target(target).await
        } else {
            registry.update_target(&entity.name, |target| targets::edit(plan, target)).await
        };
        stored.map(drop).map_err(|error| self.target_failure(entity, error))
    }

    /// Creates the missing buckets, and then stores one field of all buckets at a time.
    #[boxed]
    async fn store_buckets(
        &self,
        plans: &[&EntityPlan],
        lease: &mut Lease<'_>,
    ) -> Result<(), SetupError> {
        let projected: Parsed<Vec<_>> =
            plans.iter().map(|it| self.scope.projected_bucket(it)).collect();
        let projected = projected.map_err(|problem| self.file.lines.error(problem))?;
        for field in std::iter::once("").chain(Kind::Bucket.fields().iter().map(|it| it.name)) {
            lease.renew().await?;
            let mut writes = Vec::new();
            for (plan, new) in plans.iter().zip(&projected) {
                if (field.is_empty() && plan.creates()) || plan.writes().any(|it| it.0 == field) {
                    writes.push(self.store_bucket(&plan.entity, field, new));
                }
            }
            join_all(writes).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Stores a field of a bucket, or creates the bucket if `field` is empty.
    #[boxed]
    async fn store_bucket(
        &self,
        entity: &Entity,
        field: &str,
        new: &BucketState,
    ) -> Result<(), SetupError> {
        let stored = match field {
            "" => self.scope.ensure_bucket(new).await.map(drop),
            _ => self.scope.store_bucket_field(field, new).await,
        };
        stored.map_err(|error| self.failure(entity, field, &error))
    }

    #[boxed]
    async fn delete(&self, entity: &Entity) -> Result<(), SetupError> {
        let registry = self.scope.registry();
        if entity.kind == Kind::Target {
            if let Some(bucket) = registry.buckets_using_target(&entity.name).first() {
                let message = format!("cannot prune it while the bucket '{}' uses it", bucket.name);
                return Err(self.file.lines.error(entity.problem("", message)));
            }
            return registry
                .remove_target(&entity.name)
                .await
                .map_err(|it| self.target_failure(entity, it));
        }
        let Some(bucket) = registry.bucket(&entity.name) else { return Ok(()) };
        let deleted = self.scope.catalog.kv().delete_bucket(&bucket).await;
        deleted.map_err(|(error, reason)| match reason {
            Some(reason) => self.file.lines.error(entity.problem("", reason)),
            None => self.failure(entity, "", &error),
        })
    }
}
