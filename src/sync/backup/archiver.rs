//! The worker that decides when the archive gets a round. On the other nodes, it wakes the writer.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;

use quorate_base::env::{Monotonic, NextStep, Step, UnixMillis, Worker};
use quorate_base::types::ExponentialBackoff;
use quorate_catalog::{Catalog, MarkRequest};
use quorate_cluster::membership::Feature;
use quorate_macros::boxed;
use quorate_registry::backup::BackupPlan;

use crate::archive::{ArchiveError, ArchiveKey, Commit, Provider, is_leader, leader};
use crate::bucket_replication::Replicator;
use crate::target_clients::s3_client;

use super::cleaning::next_cleaning;
use super::index::Index;
use super::manifest::Draft;
use super::protection::{Protection, probe};
use super::state::ArchiveState;
use super::writer::{Occasion, load_head};

const INTERVAL: Duration = Duration::from_secs(1);
/// The time between two commits under a steady load, since each costs three requests.
const COMMIT_INTERVAL: Duration = Duration::from_secs(30);
/// The number of commits that need not wait for that interval after a quiet time.
const BURST_COMMITS: u32 = 10;
/// The pauses after a round has failed, and between the attempts for failed items.
const ROUND_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(INTERVAL, Duration::from_secs(15));
const ITEM_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(2), Duration::from_secs(3_600));
/// The ratio of the pause to the time that the search for changed settings has taken.
const REST_FACTOR: u32 = 100;

/// The memory of the node that writes the archive.
#[derive(Default)]
struct Session {
    /// The generation of the plan.
    generation: u64,
    provider: Option<Provider>,
    /// The path and the contents of the head, which the index equals.
    head: Option<(Option<String>, Commit)>,
    settings_since: Option<UnixMillis>,
    next_settings_check: Option<Monotonic>,
    /// The time up to which past commits have used the allowance.
    spent_until: Option<Monotonic>,
    is_behind: bool,
    /// The number of rounds in a row that left failed items, and the time of their next attempt.
    item_retry: Option<(u32, Monotonic)>,
    failed_rounds: u32,
}

struct Archiver {
    replicator: Arc<Replicator>,
    session: Session,
    /// Whether this node is known to have neither marks nor an index.
    is_clear: bool,
}

/// Returns the worker that writes the archive.
#[must_use]
pub fn archive_worker(replicator: Arc<Replicator>) -> Worker {
    let step: Step<Archiver> = |worker| worker.step().map(Some).boxed();
    let worker = Archiver { replicator, session: Session::default(), is_clear: false };
    Worker::new("archive", NextStep::after(INTERVAL), worker, step)
}

impl Archiver {
    async fn step(&mut self) -> NextStep {
        let catalog = self.replicator.catalog.clone();
        let (context, rest) = (catalog.coordinator().context(), NextStep::after(INTERVAL));
        let plan = catalog
            .registry()
            .backup_plan()
            .filter(|_| catalog.coordinator().supports(Feature::Archive));
        let Some(plan) = plan.filter(|_| is_leader(&catalog)) else {
            self.session = Session::default();
            return self.follow(&catalog).await;
        };
        self.is_clear = false;
        if self.session.generation != plan.generation {
            self.session = Session { generation: plan.generation, ..Session::default() };
        }
        let Some(state) = ArchiveState::of(catalog.registry(), &plan) else {
            return rest.with_error_of(
                &ArchiveState::start(catalog.registry(), &plan, context.clock.wall()).await,
            );
        };
        match self.lead(&plan, &state).await {
            Ok(next) => {
                self.session.failed_rounds = 0;
                next
            }
            Err(error) => {
                let failed = ArchiveState {
                    problem: Some(error.to_string()),
                    ..ArchiveState::clone(&state)
                };
                drop(state.replace(catalog.registry(), &failed).await);
                (self.session.is_behind, self.session.failed_rounds) =
                    (true, self.session.failed_rounds + 1);
                NextStep::after(ROUND_BACKOFF.delay(self.session.failed_rounds - 1))
                    .with_error_of(&Err::<(), _>(error))
            }
        }
    }

    /// Tells the writer about this node's marks, or removes them if the backup has ended.
    #[boxed]
    async fn follow(&mut self, catalog: &Catalog) -> NextStep {
        let (sender, rest) = (catalog.coordinator().context().node, NextStep::after(INTERVAL));
        if catalog.registry().backup_plan().is_some() {
            self.is_clear = false;
            let Some(writer) = leader(catalog).filter(|_| catalog.has_marks()) else {
                return rest.unless_idle();
            };
            drop(catalog.request_marks(writer, MarkRequest::AnnounceMarks { sender }).await);
            return rest;
        }
        if catalog.registry().unready().is_some() {
            return rest.unless_idle();
        }
        let mut cleared = catalog.stop_marking().await.map_err(ArchiveError::from);
        if !self.is_clear && cleared.is_ok() {
            cleared = Index(catalog).clear().await;
            self.is_clear = cleared.is_ok();
        }
        rest.unless_idle().with_error_of(&cleared)
    }

    /// Notes whether the settings differ from the head's. Returns false if that is unknown for now.
    fn check_settings(&mut self, plan: &BackupPlan, state: &ArchiveState) -> bool {
        let (catalog, session) = (&self.replicator.catalog, &mut self.session);
        let clock = &catalog.coordinator().context().clock;
        let started = clock.monotonic();
        if session.next_settings_check.is_some_and(|it| it > started) {
            return false;
        }
        if session.settings_since.is_none()
            && Draft::of(&self.replicator, plan).digest != state.settings.0
        {
            session.settings_since =
                catalog.registry().first_exported_change(state.settings.1).or(Some(clock.wall()));
        }
        session.next_settings_check =
            Some(started + clock.monotonic().since(started) * REST_FACTOR);
        true
    }

    async fn provider(
        &mut self,
        plan: &BackupPlan,
        state: &ArchiveState,
    ) -> Result<Provider, ArchiveError> {
        if let Some(provider) =
            self.session.provider.as_ref().filter(|it| it.lineage == state.lineage)
        {
            return Ok(provider.clone());
        }
        let context = self.replicator.catalog.coordinator().context();
        let client = s3_client(&plan.archive_target(), &self.replicator.connector, &context.clock);
        let client = client.map_err(|error| ArchiveError::Other(error.to_string()))?;
        let provider = Provider::new(
            client,
            ArchiveKey::of(&plan.export_key),
            &state.lineage,
            Some(context.tasks.clone()),
        );
        Ok(self.session.provider.insert(provider).clone())
    }

    #[boxed]
    async fn lead(
        &mut self,
        plan: &BackupPlan,
        state: &ArchiveState,
    ) -> Result<NextStep, ArchiveError> {
        let (replicator, knows_settings) =
            (Arc::clone(&self.replicator), self.check_settings(plan, state));
        let (catalog, clock) =
            (&replicator.catalog, &replicator.catalog.coordinator().context().clock);
        let (now, cleaning) = (clock.monotonic(), next_cleaning(plan, state));
        let is_compared = state.compared_save != plan.compared_save || state.head.is_none();
        let is_requested = state.saves != plan.saves;
        let is_paced = self
            .session
            .spent_until
            .is_some_and(|it| it.since(now) > COMMIT_INTERVAL * (BURST_COMMITS - 1));
        if is_paced && !is_requested && !self.session.is_behind {
            return Ok(NextStep::after(INTERVAL));
        }
        let (provider, mut state) = (self.provider(plan, state).await?, state.clone());
        if is_compared {
            state = with_protection(catalog, &provider, &state).await?;
        }
        let known = self.session.head.take().filter(|it| it.0 == state.head);
        let is_resumed = known.is_none();
        let mut head = match known {
            Some((_, head)) => head,
            None => load_head(catalog, &provider, state.head.as_deref()).await?,
        };
        let session = &mut self.session;
        let retries = is_requested || session.item_retry.is_none_or(|it| it.1 <= now);
        let is_quiet = (head.queue.is_empty() || retries) && !session.is_behind;
        let is_due = cleaning.is_some_and(|it| it <= clock.wall());
        let occasion = Occasion {
            replicator: &replicator,
            plan,
            state: &state,
            provider: &provider,
            settings_since: session.settings_since,
            retries,
            cleans: is_compared || is_due && (is_quiet || state.needs_cleaning(clock.wall())),
            is_resumed,
        };
        let outcome = occasion.write(&mut head).await?;
        session.head = Some((outcome.head, head));
        if outcome.has_committed {
            let spent = session.spent_until.unwrap_or(now).max(now) + COMMIT_INTERVAL;
            (session.spent_until, session.settings_since) =
                (Some(spent.min(now + COMMIT_INTERVAL * BURST_COMMITS)), None);
        }
        session.is_behind = outcome.is_behind;
        session.item_retry = match session.item_retry.filter(|_| !retries) {
            _ if !outcome.has_failures => None,
            None => {
                let count = session.item_retry.map_or(0, |it| it.0 + 1);
                Some((count, clock.monotonic() + ITEM_BACKOFF.delay(count)))
            }
            waiting => waiting,
        };
        if outcome.is_behind || outcome.has_committed || !knows_settings {
            return Ok(NextStep::after(if outcome.is_behind {
                Duration::from_millis(1)
            } else {
                INTERVAL
            }));
        }
        let retry = session.item_retry.map(|it| it.1.since(clock.monotonic()));
        let due = retry.into_iter().chain(cleaning.map(|it| catalog.time_until(it.0))).min();
        Ok(due.map_or(NextStep::after(INTERVAL).unless_idle(), |it| {
            NextStep::after(INTERVAL).unless_idle_for(it)
        }))
    }
}

/// Records whether the access key can erase the archive, and returns the new state.
async fn with_protection(
    catalog: &Catalog,
    provider: &Provider,
    state: &ArchiveState,
) -> Result<ArchiveState, ArchiveError> {
    let (erasable, lock_days, locked) = match probe(&provider.client).await? {
        Protection::Denied => (None, None, UnixMillis(0)),
        Protection::Locked(days) if state.lock_days == Some(days) => {
            (state.erasable.clone(), Some(days), state.locked)
        }
        Protection::Locked(days) => (None, Some(days), UnixMillis(0)),
        Protection::Erasable(cause) => (Some(cause.to_owned()), None, UnixMillis(0)),
    };
    let next = ArchiveState { erasable, lock_days, locked, ..state.clone() };
    state.replace(catalog.registry(), &next).await?;
    Ok(next)
}
