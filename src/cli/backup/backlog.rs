//! The wait for a replication to deliver its backfill.

use std::time::Duration;

use anyhow::{Context as _, ensure};

use quorate_admin::admin_api::endpoints;
use quorate_base::types::ExponentialBackoff;
use quorate_macros::boxed;
use quorate_sync::bucket_replication::{ReplicationCondition as Condition, ReplicationState};

use super::cluster::Cluster;
use super::show;

const POLL: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(2));
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The time after which a replication that fails without any progress ends the wait.
const STALL_MAX: Duration = Duration::from_secs(60);
/// The error of a reported lag, which has whole seconds and comes from a periodic census.
const LAG_ERROR: Duration = Duration::from_secs(5);

/// Waits until no change that the backfill has queued is pending, and returns the state at that time.
/// A busy bucket never catches up, so later changes may still be pending.
#[boxed]
pub(super) async fn await_backlog(
    cluster: &Cluster,
    bucket: &str,
    target: &str,
) -> anyhow::Result<ReplicationState> {
    let (clock, mut pause, mut progress) =
        (&cluster.addresses.environment.clock, POLL.first(), String::new());
    let [mut advanced, mut shown, mut scanning] = [clock.monotonic(); 3];
    loop {
        let report = cluster.admin.call(endpoints::BUCKET_REPLICATION, [bucket], &()).await?;
        let state = report.replications.into_iter().find(|it| it.target == target);
        let state = state.context("the replication rule was removed")?;
        let (now, cause) = (clock.monotonic(), state.last_error.as_deref().unwrap_or_default());
        let scanned = state.backfill.as_ref().map(|it| format!(", {} scanned", it.scanned));
        if scanned.is_some() {
            scanning = now;
        }
        let current = format!("{} pending{}", state.pending, scanned.unwrap_or_default());
        if current != progress {
            (progress, advanced) = (current, now);
        }
        let lag = Duration::from_secs(state.lag_seconds).saturating_add(LAG_ERROR);
        match state.condition {
            Condition::Replicating if lag < now.since(scanning) => return Ok(state),
            Condition::Backfilling | Condition::Replicating => {}
            Condition::Failing | Condition::Unknown => {
                ensure!(now.since(advanced) < STALL_MAX, "the replication has stalled: {cause}");
            }
            _ => return Ok(state),
        }
        if now.since(shown) >= PROGRESS_INTERVAL {
            show(format!("{bucket}: {progress}. {cause}").trim_end());
            shown = now;
        }
        clock.sleep(pause).await;
        pause = POLL.after(pause);
    }
}
