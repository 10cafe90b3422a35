//! The planned switch of a bucket's home, and the move, which is a switch to a new copy.
//!
//! Every step is derived from the stored placement, so repeating a request resumes the operation on
//! any node of any site.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use quorate_base::env::{Monotonic, UnixMillis, deadline_in, log, timeout_at};
use quorate_macros::boxed;
use quorate_registry::settings::{
    Freeze, Placement, PlacementChange, PlacementConflict, PlacementMode, SiteAccess,
};

use super::jobs::{Phase, Progress};
use super::reports::BucketPlacement;
use super::verify::Repair;
use super::{POLL_INTERVAL, PlacementError, Placements};

/// The default limit on the wait for the backlog, and on the pause of writes, in seconds.
const DEFAULT_TIMEOUT_SECONDS: u64 = 60;
const TIMEOUT_SECONDS_MAX: u64 = 3600;
/// The replication lag below which writes are paused.
const LAG_MAX: Duration = Duration::from_secs(3);
/// The interval between checks while clients are not waiting.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The fate of the former home.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchKind {
    /// The former home keeps a copy. The new home must already have one.
    Switch,
    /// The former home deletes its data. The new home receives a copy first if it has none.
    Move,
}

/// A request to change a bucket's home. Repeat it until the response has `finished` set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SwitchRequest {
    /// The site that is to become the home.
    pub to: String,
    /// The limit on the wait for the backlog, and separately on the pause of writes, in seconds.
    /// The default is 60, and the maximum is 3,600.
    pub timeout_seconds: Option<u64>,
    /// Whether open multipart uploads are aborted instead of awaited.
    #[serde(default)]
    pub abort_uploads: bool,
    /// Whether the comparison runs before the pause instead of during it, which shortens the pause
    /// of a large bucket.
    #[serde(default)]
    pub compare_first: bool,
}

/// The progress of a switch or a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchReport {
    /// Whether the new home accepts writes.
    pub finished: bool,
    /// The current step, or an empty string if the operation has finished.
    pub phase: String,
    /// The bucket's current placement.
    pub placement: BucketPlacement,
}

impl Placements {
    /// Starts or continues a switch or a move, and waits a few seconds for it to finish.
    ///
    /// # Errors
    /// Returns an error if the operation failed. The bucket is then no longer frozen, unless the
    /// principal site is unreachable.
    #[boxed]
    pub async fn switch_home(
        self: &Arc<Self>,
        name: &str,
        kind: SwitchKind,
        request: SwitchRequest,
    ) -> Result<SwitchReport, PlacementError> {
        self.require_site(&request.to)?;
        let seconds = request.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS);
        if !(1..=TIMEOUT_SECONDS_MAX).contains(&seconds) {
            let reason = format!("the timeout must be between 1 and {TIMEOUT_SECONDS_MAX} seconds");
            return Err(PlacementError::Refused(reason));
        }
        let (job, timeout) = (format!("{name} {kind:?} {request:?}"), Duration::from_secs(seconds));
        let start = |phase| {
            let (placements, name) = (Arc::clone(self), name.to_owned());
            Switch { placements, name, kind, request, timeout, phase }.run().boxed()
        };
        let (finished, phase) =
            match self.switches.run(self.catalog.coordinator().context(), job, start).await? {
                Progress::Running(phase) => (false, phase),
                Progress::Finished(()) => (true, String::new()),
            };
        Ok(SwitchReport { finished, phase, placement: self.show_placement(name).await? })
    }

    /// Ends the pause of a switch. The home stays where it is at that moment.
    ///
    /// # Errors
    /// Returns an error if the principal site is unreachable.
    #[boxed]
    pub async fn abort_switch(&self, name: &str) -> Result<BucketPlacement, PlacementError> {
        if let Some(freeze) = self.placed(name)?.1.frozen {
            self.change(name, &PlacementChange::Thaw(freeze), &[]).await?;
        }
        self.show_placement(name).await
    }
}

/// One run of a switch or a move.
struct Switch {
    placements: Arc<Placements>,
    name: String,
    kind: SwitchKind,
    request: SwitchRequest,
    timeout: Duration,
    phase: Phase,
}

/// Returns the sites other than the destination that accept writes while the bucket is not frozen.
fn writers(placement: &Placement, to: &str) -> Vec<String> {
    let thawed = Placement { frozen: None, ..placement.clone() };
    let is_writer = |site: &&str| *site != to && thawed.access_of(site) == SiteAccess::Writable;
    thawed.sites().filter(is_writer).map(str::to_owned).collect()
}

impl Switch {
    fn placement(&self) -> Result<Placement, PlacementError> {
        Ok(self.placements.placed(&self.name)?.1)
    }

    fn refusal(&self, cause: impl std::fmt::Display) -> PlacementError {
        let (name, to) = (&self.name, &self.request.to);
        PlacementError::Refused(format!("cannot make '{to}' the home of bucket '{name}': {cause}"))
    }

    fn late(&self) -> PlacementError {
        self.refusal(format!(
            "the timeout of {} s passed while {}; the home is unchanged, so correct the cause or \
             raise --timeout",
            self.timeout.as_secs(),
            self.phase.get()
        ))
    }

    async fn run(self) -> Result<(), PlacementError> {
        let (placements, name, to) = (&self.placements, &self.name, &self.request.to);
        let placement = self.placement()?;
        let freeze = match &placement.frozen {
            Some(freeze) if freeze.to == *to => freeze.clone(),
            Some(other) => return Err(self.refusal(PlacementConflict::Switching(other.to.clone()))),
            None if placement.home == *to => return Ok(()),
            None => {
                Box::pin(self.prepare()).await?;
                let since = placements.now();
                let until = UnixMillis(since.0.saturating_add(self.timeout.as_secs() * 1000));
                Freeze { to: to.clone(), since, until }
            }
        };
        let result = Box::pin(self.change_home(&freeze)).await;
        self.phase.set("resuming writes");
        let thaw = PlacementChange::Thaw(freeze);
        let awaited = if result.is_ok() { vec![to.clone()] } else { Vec::new() };
        let thawed = placements.change(name, &thaw, &awaited).await;
        log::info!(bucket = name, to, succeeded = result.is_ok(), "switch of the home ended");
        result.and(thawed)
    }

    /// Waits until the destination has a copy that lags so little that the pause will be short.
    async fn prepare(&self) -> Result<(), PlacementError> {
        let (placements, to) = (&self.placements, &self.request.to);
        let (bucket, placement) = placements.placed(&self.name)?;
        placements.check_copyable(&bucket, &placement.home).await?;
        if self.kind == SwitchKind::Move && !placement.can_take_over(to) {
            // Open uploads are reported before the copy, which can take hours.
            self.await_backlog(Vec::new()).await?;
            Box::pin(self.add_copy()).await?;
        }
        let mut deadline = deadline_in(placements.clock(), self.timeout);
        loop {
            let placement = self.placement()?;
            if placement.has_usable_copy(to) || placement.home == *to {
                break;
            } else if placement.filling.contains(to) {
                self.phase.set(format!("copying the existing objects to site '{to}'"));
                if !placements.monitor.is_down(to, placements.clock().monotonic()) {
                    deadline = deadline_in(placements.clock(), self.timeout);
                }
            } else if placement.failed.contains_key(to) {
                self.phase.set(format!("waiting for site '{to}' to deliver its last writes"));
            } else {
                let name = &self.name;
                return Err(self.refusal(format!(
                    "the site has no copy; add one with 'quorate bucket set {name} --copies', or \
                     run 'quorate bucket move {name} --to {to}'"
                )));
            }
            self.pause(deadline).await?;
        }
        self.phase.set(format!("checking and healing the data at site '{to}'"));
        if let Some(obstacle) = placements.heal_next_home(&self.name, to, self.kind).await? {
            return Err(self.refusal(obstacle));
        }
        if self.request.compare_first {
            self.await_backlog(writers(&self.placement()?, to)).await?;
            self.compare().await?;
        }
        self.await_backlog(writers(&self.placement()?, to)).await
    }

    async fn pause(&self, deadline: Monotonic) -> Result<(), PlacementError> {
        self.placements.clock().sleep(SLOW_POLL_INTERVAL).await;
        (self.placements.clock().monotonic() < deadline).then_some(()).ok_or_else(|| self.late())
    }

    async fn add_copy(&self) -> Result<(), PlacementError> {
        let (to, deadline) = (&self.request.to, deadline_in(self.placements.clock(), self.timeout));
        let is_removing = |it: Placement| it.leaving.contains(to) || it.dropping.contains(to);
        while is_removing(self.placement()?) {
            self.phase.set(format!("waiting for site '{to}' to delete its former copy"));
            self.pause(deadline).await?;
        }
        let change = PlacementChange::AddCopy(to.clone());
        self.placements.change(&self.name, &change, std::slice::from_ref(to)).await
    }

    /// Returns whether the open uploads of the home could not be completed after the switch.
    fn strands_uploads(&self, placement: &Placement) -> bool {
        self.kind == SwitchKind::Move || placement.mode == PlacementMode::Follow
    }

    /// Waits until the home has no open uploads, and `senders` have only recent pending changes.
    async fn await_backlog(&self, senders: Vec<String>) -> Result<(), PlacementError> {
        let (placements, to) = (&self.placements, &self.request.to);
        let deadline = deadline_in(placements.clock(), self.timeout);
        loop {
            let (placement, mut obstacle) = (self.placement()?, None);
            for site in &senders {
                let state = placements.inspect(site, &self.name).await?;
                if let Some(lag) = state.undelivered.get(to).filter(|lag| **lag > LAG_MAX) {
                    let lag = lag.as_secs();
                    obstacle = Some(format!("waiting for site '{to}', which is {lag} s behind"));
                }
            }
            if self.strands_uploads(&placement)
                && !self.request.abort_uploads
                && placements.inspect(&placement.home, &self.name).await?.has_uploads
            {
                let uploads = "waiting for open multipart uploads (--abort-uploads aborts them)";
                obstacle = Some(uploads.to_owned());
            }
            let Some(obstacle) = obstacle else { return Ok(()) };
            self.phase.set(obstacle);
            self.pause(deadline).await?;
        }
    }

    /// Freezes the bucket, drains it and changes its home. The caller ends the freeze.
    async fn change_home(&self, freeze: &Freeze) -> Result<(), PlacementError> {
        let (placements, name, to) = (&self.placements, &self.name, &self.request.to);
        let placement = self.placement()?;
        let mut involved = writers(&placement, to);
        involved.push(to.clone());
        if placement.home != *to {
            self.phase.set("pausing writes");
            placements.change(name, &PlacementChange::Freeze(freeze.clone()), &involved).await?;
            let remaining = placements.freeze_remaining(name, freeze);
            let (clock, drain) = (placements.clock(), Box::pin(self.drain(freeze)));
            let drained = timeout_at(clock, deadline_in(clock, remaining), drain).await;
            drained.ok_or_else(|| self.late())??;
        }
        self.phase.set("changing the home");
        let change = match self.kind {
            SwitchKind::Switch => PlacementChange::Switch(freeze.clone()),
            SwitchKind::Move => PlacementChange::Move(freeze.clone()),
        };
        // The former home must stop serving reads before the new home accepts writes.
        placements.change(name, &change, &involved).await
    }

    /// Waits until the destination has every acknowledged write of the frozen bucket.
    async fn drain(&self, freeze: &Freeze) -> Result<(), PlacementError> {
        let (placements, name, to) = (&self.placements, &self.name, &self.request.to);
        let placement = self.placement()?;
        for site in writers(&placement, to) {
            self.phase.set(format!("delivering the last changes from site '{site}'"));
            loop {
                let state = placements.inspect(&site, name).await?;
                state.check_copyable(name)?;
                if self.placement()?.frozen.as_ref() != Some(freeze) {
                    return Err(self.refusal(PlacementConflict::Thawed));
                }
                if state.has_uploads && site == placement.home && self.strands_uploads(&placement) {
                    self.abort_uploads(&site).await?;
                } else if state.frozen.as_ref() == Some(freeze)
                    && !state.undelivered.contains_key(to)
                {
                    break;
                }
                placements.clock().sleep(POLL_INTERVAL).await;
            }
        }
        if self.request.compare_first { Ok(()) } else { self.compare().await }
    }

    async fn abort_uploads(&self, site: &str) -> Result<(), PlacementError> {
        if !self.request.abort_uploads {
            return Err(self.refusal(
                "a multipart upload has just started; run the command again, or add \
                 --abort-uploads",
            ));
        }
        self.placements.abort_uploads(site, &self.name).await.map(drop)
    }

    async fn compare(&self) -> Result<(), PlacementError> {
        let (name, to, home) = (&self.name, &self.request.to, self.placement()?.home);
        self.phase.set(format!("comparing sites '{home}' and '{to}' (see --compare-first)"));
        let comparison = self.placements.compare_at(&home, name, to, Repair::Nothing).await?;
        match comparison.differing_keys {
            0 => Ok(()),
            count => Err(self.refusal(format!(
                "{count} keys differ between the sites; run 'quorate site verify {name} --repair'"
            ))),
        }
    }
}
