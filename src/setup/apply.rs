//! The application of a setup file: it plans the changes, checks all of them, and then writes them.
//!
//! # Failure handling
//! - *A write fails, or the node crashes.* Earlier writes stay, and the error lists them. The next
//!   attempt finds that they match the file, and continues with the others.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use serde_json::json;

use quorate_admin::admin_api::{SetupAction, SetupReport};
use quorate_catalog::ListUploads;
use quorate_cluster::membership::Feature;
use quorate_macros::boxed;
use quorate_registry::identities::{AccountEdit, IamError};
use quorate_registry::{RegistryError, Target, TargetError};
use quorate_values::Values;

use super::author::{Author, Edition};
use super::bucket_state::BucketState;
use super::error::{SetupError, is_rejection};
use super::file::Declaration;
use super::history::{Digest, History, PendingSecrets};
use super::input::Parsed;
use super::lease::Lease;
use super::plan::{Action, DISABLED, EntityPlan, FieldPlan, Mode, Planner, Reason};
use super::schema::{Entity, Kind, State};
use super::scope::Scope;
use super::{identities, outcome, pitfalls, report, targets, variables};

/// The number of buckets that are stored at once. With a member down, each fence takes seconds.
const CONCURRENT_BUCKETS: usize = 16;

/// One application of a file.
pub(super) struct Run<'a> {
    pub(super) scope: Scope<'a>,
    pub(super) file: &'a Declaration,
    pub(super) mode: Mode,
    pub(super) path: Option<&'a str>,
    /// The time at which a starting node's file was last modified, in Unix milliseconds, or 0.
    pub(super) mtime: u64,
    /// The items that the operator has agreed to prune, if there was a question.
    pub(super) confirmed: Option<&'a [String]>,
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
    const fn is_command(&self) -> bool {
        matches!(self.mode, Mode::Command { .. })
    }

    fn state(&self, history: &History) -> Result<State, SetupError> {
        let entities = self.file.state.keys().cloned().chain(history.entities());
        let mut state = self.scope.state(entities.collect())?;
        // A file may spell out the allow list that a target has by default.
        for (entity, fields) in state.iter_mut().filter(|it| it.0.kind == Kind::Target) {
            let declared = self.file.state.get(entity).and_then(|it| it.get("allow"));
            let stored = self.scope.registry().target(&entity.name).map(|it| json!(it.allow));
            fields.extend(stored.filter(|it| Some(it) == declared).map(|it| ("allow", it)));
        }
        Ok(state)
    }

    fn plan(&self, history: &History) -> Result<Vec<EntityPlan>, SetupError> {
        let planner = Planner {
            history,
            mode: self.mode,
            bucket_defaults: self.scope.bucket_defaults(),
            restrictions: self.scope.restrictions()?,
        };
        let mut plans = planner.plan(&self.file.state, &self.state(history)?);
        let can_disable = self.scope.registry().require(Feature::SafeDefaults, "").is_ok();
        for plan in plans.iter_mut().filter(|it| !it.creates()) {
            if plan.entity.kind == Kind::Target && !can_disable {
                plan.skip(Reason::Upgrading, |it| it.field == DISABLED && it.after == true);
            }
            if self.mode == Mode::Startup && self.file.is_blank {
                plan.skip(Reason::Blank, |_| true);
            }
            // A variable must not keep its node from serving.
            if self.mode == Mode::Variables
                && self.check_locally(std::slice::from_ref(plan)).is_err()
            {
                plan.skip(Reason::Rejected, |_| true);
            }
        }
        Ok(plans)
    }

    fn completed(&self, stored: &History) -> Result<History, SetupError> {
        let (mut history, context) =
            (self.scope.completed(stored)?, self.scope.catalog.coordinator().context());
        let (edition, now) = (
            Edition { file: self.file, path: self.path, mtime: self.mtime },
            context.clock.wall().0,
        );
        if self.is_command() {
            history.adopt(edition.label(), &self.file.state);
        }
        history.author = match self.is_command() {
            true => Author::of_command(edition, &history, now),
            false => Author::of_start(edition, &history, context.node.to_string(), now),
        };
        if self.mode == Mode::Variables {
            variables::adopt_policies(&self.scope, self.file, &mut history)?;
        }
        Ok(history)
    }

    fn report(&self, plans: &[EntityPlan], history: &History) -> Result<SetupReport, SetupError> {
        let mut report = report::of(plans, history, &self.file.lines);
        if self.is_command() {
            for (item, reason) in self.scope.undeclared_access(&self.file.state, history)? {
                report.changes.push(report::remaining(item, SetupAction::Undeclared, reason));
            }
        }
        Ok(report)
    }

    /// Returns the differences without changing anything.
    #[boxed]
    pub(super) async fn preview(&self) -> Result<SetupReport, SetupError> {
        let history = self.completed(&*self.scope.stored_history()?)?;
        let plans = self.plan(&history)?;
        self.check(&plans).await?;
        self.report(&plans, &history)
    }

    /// Returns the report of a start that has nothing to store, and therefore needs no quorum.
    fn unchanged_start(&self) -> Result<Option<SetupReport>, SetupError> {
        let history = self.completed(&*self.scope.stored_history()?)?;
        let (plans, mut next) = (self.plan(&history)?, history.clone());
        // A file that was only rewritten is no news.
        next.author.origin.modified = 0;
        outcome::record(&mut next, &plans);
        outcome::record_start(&mut next, &plans);
        for (node, start) in &mut next.starts {
            start.mtime = history.starts.get(node).map_or(0, |it| it.mtime);
        }
        let has_never_declared = self.file.state.is_empty() && history.items.is_empty();
        let is_unchanged = next.items == history.items
            && (next.starts == history.starts || has_never_declared)
            && !plans.iter().any(EntityPlan::changes_registry);
        is_unchanged.then(|| self.report(&plans, &history)).transpose()
    }

    /// Applies the file, and returns the differences that it found.
    #[boxed]
    pub(super) async fn apply(&self) -> Result<SetupReport, SetupError> {
        // Starting nodes wait for their turn, because they often start together.
        let (mut lapsed, mut has_turn) = (None, self.is_command());
        let (mut lease, stored) = loop {
            // A command always commits, because this replica may be stale.
            if !self.is_command()
                && let Some(report) = self.unchanged_start()?
            {
                return Ok(report);
            }
            if has_turn && let Some(taken) = Lease::take(&self.scope, lapsed).await? {
                break taken;
            }
            (lapsed, has_turn) = (Lease::await_turn(&self.scope).await?, true);
        };
        let mut history = self.completed(&stored)?;
        let result = self.change(&mut history, &mut lease).await;
        let released = lease.release(history).await;
        let report = result?;
        report::count(&report);
        released.map(|()| report).map_err(|it| it.followed_by("; all changes were stored"))
    }

    /// Stores the changes, compares the result with the file, and records it in `history`.
    #[boxed]
    async fn change(
        &self,
        history: &mut History,
        lease: &mut Lease<'_>,
    ) -> Result<SetupReport, SetupError> {
        let plans = self.plan(history)?;
        self.check(&plans).await?;
        self.check_confirmed(&plans, history).map_err(|problem| self.file.lines.error(problem))?;
        let mut report = self.report(&plans, history)?;
        let stored = self.store(&plans, history, lease).await;
        if stored.is_err() {
            // The edit of the account may have been stored.
            history.pending.clone_from(&lease.pending);
        }
        let (done, missing) = outcome::compare(&plans, &self.state(history)?);
        if let Err(error) = stored {
            let stayed = report::of(&done, history, &self.file.lines).changes.into_iter();
            let stayed: Vec<_> = stayed.filter(report::is_write).map(|it| it.item).collect();
            outcome::record(history, &done);
            let list = |it: &[String]| if it.is_empty() { "nothing".into() } else { it.join(", ") };
            let (stayed, missing) = (list(&stayed), list(&missing));
            return Err(error.followed_by(&format!("; stored: {stayed}; not confirmed: {missing}")));
        }
        outcome::record(history, &plans);
        outcome::record_start(history, &plans);
        let reason = "the cluster has another value after the change; repeat the command";
        let differences =
            missing.into_iter().map(|it| report::remaining(it, SetupAction::Keep, reason.into()));
        report.changes.extend(differences);
        Ok(report)
    }

    #[boxed]
    async fn store(
        &self,
        plans: &[EntityPlan],
        history: &History,
        lease: &mut Lease<'_>,
    ) -> Result<(), SetupError> {
        for plan in changing(plans, Kind::Target).filter(|it| !is_deleted(it)) {
            lease.renew().await?;
            self.store_target(plan).await?;
        }
        let buckets: Vec<_> = changing(plans, Kind::Bucket).filter(|it| !is_deleted(it)).collect();
        for batch in buckets.chunks(CONCURRENT_BUCKETS) {
            self.store_buckets(batch, lease).await?;
        }
        lease.renew().await?;
        let secrets = changing(plans, Kind::Key).filter_map(|plan| {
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
        self.edit_account(plans, Edit::Commit).await?;
        for plan in plans.iter().rev().filter(|it| it.entity.kind < Kind::Policy && is_deleted(it))
        {
            lease.renew().await?;
            self.delete(&plan.entity).await?;
        }
        Ok(())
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
        if matches!(self.mode, Mode::Startup | Mode::Command { force: false, .. }) {
            pitfalls::check(plans).map_err(|problem| self.file.lines.error(problem))?;
        }
        for plan in changing(plans, Kind::Bucket).filter(|it| is_deleted(it)) {
            self.check_empty(&plan.entity).await?;
        }
        self.edit_account(plans, Edit::Trial).await
    }

    /// Fails if `plans` prune something that the operator has not agreed to.
    fn check_confirmed(&self, plans: &[EntityPlan], history: &History) -> Parsed<()> {
        let is_forced = matches!(self.mode, Mode::Command { force: true, .. });
        for plan @ EntityPlan { entity, .. } in plans {
            let fields = plan.fields.iter().filter(|it| it.action == Action::Delete);
            for field in is_deleted(plan).then_some("").into_iter().chain(fields.map(|it| it.field))
            {
                let message = match self.confirmed {
                    Some(items) if !items.contains(&entity.path(field)) => {
                        "the confirmed plan did not prune this; repeat the command"
                    }
                    None if !is_forced && history.is_of_other_file(entity, field) => {
                        "another file may have declared this; repeat the command without --yes to review \
                         it, or add --force, and give the file a 'name'"
                    }
                    _ => continue,
                };
                return Err(entity.problem(field, message));
            }
        }
        Ok(())
    }

    /// Fails if a bucket has objects, entries or open uploads.
    #[boxed]
    async fn check_empty(&self, entity: &Entity) -> Result<(), SetupError> {
        let Some(bucket) = self.scope.registry().bucket(&entity.name) else { return Ok(()) };
        let request = ListUploads { max: 1, ..ListUploads::default() };
        let open = Box::pin(self.scope.catalog.uploads().list(&bucket, &request)).await;
        let open = open.map_err(|error| {
            SetupError::Unavailable(format!("cannot list the uploads of {}: {error}", bucket.name))
        })?;
        let message = if !bucket.settings.is_home() {
            "cannot check a bucket whose home is another site for uploads; delete it there"
        } else if !Box::pin(self.scope.registry().is_bucket_empty(&bucket)).await? {
            "cannot prune a bucket that is not empty; empty it, or declare it again"
        } else if !open.uploads.is_empty() {
            "cannot prune a bucket that has an open multipart upload; abort that, or declare it again"
        } else {
            return Ok(());
        };
        Err(self.file.lines.error(entity.problem("", message)))
    }

    fn check_locally(&self, plans: &[EntityPlan]) -> Parsed<()> {
        let (scope, registry) = (&self.scope, self.scope.registry());
        let mut planned: BTreeMap<Entity, Option<Target>> = BTreeMap::new();
        for plan in changing(plans, Kind::Target) {
            let target = (!is_deleted(plan)).then(|| targets::projected(scope, plan));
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
            let is_declared =
                |it: &&FieldPlan| matches!(it.action, Action::Create | Action::Update);
            let declared = plan.fields.iter().filter(is_declared).find(|it| it.field == "buckets");
            let Some(FieldPlan { field, after: grants, .. }) = declared else { continue };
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
                targets::projected(&self.scope, plan).map_err(|it| self.file.lines.error(it))?;
            registry.add_target(target).await
        } else {
            registry
                .update_target(&entity.name, |target| targets::edit(&self.scope, plan, target))
                .await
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
        self.check_empty(entity).await?;
        let deleted = self.scope.catalog.kv().delete_bucket(&bucket).await;
        deleted.map_err(|(error, reason)| match reason {
            Some(reason) => self.file.lines.error(entity.problem("", reason)),
            None => self.failure(entity, "", &error),
        })
    }
}
