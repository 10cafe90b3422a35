//! The restore of archived buckets, which the command only starts and follows.

use std::time::Duration;

use anyhow::{bail, ensure};

use quorate_admin::admin_api::endpoints;
use quorate_base::env::UnixMillis;
use quorate_base::types::{ByteCount, counted};
use quorate_macros::boxed;
use quorate_sync::archive::Snapshot;
use quorate_sync::restore::{RestoreState, RestoreStatus, RestoredBucket};

use crate::table::format_time;

use super::archive::{POLL_INTERVAL, PROGRESS_INTERVAL};
use super::{Pair, show};

/// The time for which the command follows restores that do not advance.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Returns the reasons why `snapshot` may not have the state at the end of the second `time`. Without a time,
/// it must have everything from before it was begun.
pub(super) fn doubts(
    snapshot: &Snapshot,
    time: Option<u64>,
    buckets: &[RestoredBucket],
    (has_settings, has_copies): (bool, bool),
) -> Vec<String> {
    let needed = time.map_or(snapshot.commit.collected, |it| UnixMillis((it + 1) * 1_000));
    let (mut doubts, mut limits) = (snapshot.doubts.clone(), Vec::new());
    for bucket in buckets.iter().filter_map(|it| snapshot.commit.bucket(&it.from)) {
        let (until, name) = (snapshot.bucket_until(bucket), &bucket.name);
        match &bucket.problem {
            _ if until >= needed => {}
            Some(problem) => doubts.push(format!("bucket {name} may lack data: {problem}")),
            None if until.0 == 0 => doubts.push(format!(
                "bucket {name} may lack data, because its first backup had not finished"
            )),
            None => limits.push((until, format!("bucket {name}"))),
        }
    }
    limits.extend(has_settings.then(|| (snapshot.settings_until(), "the settings".to_owned())));
    limits.extend(has_copies.then(|| (snapshot.reported_until(), "the exact copies".to_owned())));
    limits.retain(|it| it.0 < needed);
    if let Some(until) = limits.iter().map(|it| it.0).min() {
        let names = Vec::from_iter(limits.into_iter().map(|it| it.1)).join(", ");
        doubts.push(format!(
            "the backup of {names} is known to be complete only until {}, so changes after that may be missing",
            format_time(until.0)
        ));
    }
    doubts
}

pub(super) fn describe_progress(status: &RestoreStatus) -> String {
    let RestoreStatus { bucket, items, copied, compared, .. } = status;
    let state = match (status.state, &status.problem) {
        (RestoreState::Preparing, _) => "Repeat the restore command.".to_owned(),
        (RestoreState::Running, problem) => problem.clone().unwrap_or_default(),
        (RestoreState::Finished, _) => {
            format!("Finished with {}.", counted(status.differences, "difference"))
        }
    };
    let bytes = ByteCount(status.copied_bytes);
    format!(
        "{bucket}: copied {copied} ({bytes}) and compared {compared} of {}. {state}",
        counted(*items, "item")
    )
    .trim_end()
    .to_owned()
}

/// Waits until the restores of `buckets` have finished, and returns their results.
#[boxed]
pub(super) async fn follow(
    pair: &Pair,
    buckets: &[RestoredBucket],
) -> anyhow::Result<Vec<RestoreStatus>> {
    let (admin, mut last) = (&pair.local.admin, Vec::new());
    let clock = &admin.environment.clock;
    let [mut advanced, mut shown] = [clock.monotonic(); 2];
    loop {
        let (listed, now) = (admin.get(endpoints::LIST_RESTORES).await, clock.monotonic());
        let is_stalled = now.since(advanced) >= STALL_MAX;
        match listed {
            Ok(all) => {
                let is_busy = all.iter().any(|it| it.state == RestoreState::Running);
                let own = Vec::from_iter(
                    all.into_iter().filter(|it| buckets.iter().any(|own| own.into == it.bucket)),
                );
                ensure!(
                    own.len() == buckets.len(),
                    "a restore was cancelled, or its bucket was deleted"
                );
                let open =
                    Vec::from_iter(own.iter().filter(|it| it.state != RestoreState::Finished));
                let is_healthy = open.iter().any(|it| it.problem.is_none());
                let Some(first) = open.first().map(|it| describe_progress(it)) else {
                    if !is_busy {
                        pair.remove_reader().await?;
                    }
                    return Ok(own);
                };
                if is_healthy || own != last && !is_stalled {
                    advanced = now;
                } else if is_stalled {
                    bail!("the restore has stalled, and the cluster keeps trying: {first}");
                }
                if now.since(shown) >= PROGRESS_INTERVAL {
                    show(&first);
                    shown = now;
                }
                last = own;
            }
            Err(error) if is_stalled => {
                return Err(error.context("the restore continues when the cluster is back"));
            }
            Err(_) => {}
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}
