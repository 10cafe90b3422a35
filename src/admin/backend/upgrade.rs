//! The backend of `quorate upgrade`, and the finding for an upgrade that awaits its finalization.

use std::time::Duration;

use crate::admin_api::{
    AdminError, ApiResult, ErrorKind, FinalizeRequest, Finding, MemberRelease, UpgradeReport,
    UpgradeStage,
};
use crate::backend::LocalNode;
use crate::backend::published::SUPPORTED_FACT;
use quorate_base::env::log;
use quorate_base::ring::{Layout, Member};
use quorate_base::types::{SortSmall, name_of};
use quorate_cluster::membership::facts::{self, CURRENT_REVISION, PREVIOUS_REVISION};
use quorate_cluster::membership::{Liveness, OlderPeer, PeerState};
use quorate_registry::UpgradeHold;

use super::control::AdminBackend;
use super::health::codes::HealthCode;

const START_OLD_MEMBER: &str =
    "keep a member running the previous release until the hold has taken effect";
/// The interval and the number of the checks whether a hold has taken effect on this node.
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(100);
const HOLD_POLLS_MAX: u32 = 50;

/// Returns the summary and the next step for a stage with or without a hold.
const fn describe(state: (UpgradeStage, bool)) -> (&'static str, &'static str) {
    match state {
        (UpgradeStage::Current, false) => (
            "The cluster uses the formats of its release, and cannot be rolled back to a release \
             with older formats.",
            "before the next upgrade, run 'quorate upgrade hold'",
        ),
        (UpgradeStage::Current, true) => (
            "The cluster already uses the formats of its release. The hold lets the next upgrade \
             be rolled back to this release.",
            "upgrade the nodes, or end the hold with 'quorate upgrade finalize'",
        ),
        (UpgradeStage::Mixed, false) => (
            "The upgrade is not held. The new formats start when the last member is upgraded.",
            "to keep a rollback possible, run 'quorate upgrade hold' now",
        ),
        (UpgradeStage::Mixed, true) => (
            "The upgrade is held, and can be rolled back. Some members are down or not upgraded.",
            "upgrade or start the remaining members",
        ),
        (UpgradeStage::AwaitingFinalization, _) => (
            "All members are upgraded. The upgrade is held, and can be rolled back.",
            "once you trust the new release, run 'quorate upgrade finalize'",
        ),
        (UpgradeStage::Finalizing, _) => (
            "The upgrade is finalized, and cannot be rolled back. The new formats start as soon \
             as every member has learned that.",
            "keep all members running, and check 'quorate upgrade status'",
        ),
    }
}

impl dyn LocalNode {
    fn member_releases(&self, layout: &Layout, peers: &[PeerState]) -> Vec<MemberRelease> {
        let names = self.names();
        let release = |member: &Member| {
            let live =
                peers.iter().find(|it| it.node == member.node && it.liveness == Liveness::Up);
            MemberRelease {
                name: name_of(&names, member.node),
                version: live.and_then(|it| it.facts.get(facts::VERSION).cloned()),
                supported_revision: live.map(|peer| {
                    let supported = peer.facts.get(SUPPORTED_FACT).and_then(|it| it.parse().ok());
                    supported.unwrap_or_else(|| facts::revision(&peer.facts))
                }),
                allowed_revision: self.coordinator.peers().revision(member.node),
            }
        };
        let mut members: Vec<_> = layout.members().iter().map(release).collect();
        members.sort_small_by(|a, b| a.name.cmp(&b.name));
        members
    }

    fn upgrade_report(
        &self,
        layout: &Layout,
        peers: &[PeerState],
        hold: UpgradeHold,
    ) -> UpgradeReport {
        let members = self.member_releases(layout, peers);
        let known = members.iter().filter(|it| it.allowed_revision > 0 || it.version.is_some());
        let revision = known.map(|it| it.allowed_revision).min().unwrap_or(0);
        let newest =
            members.iter().filter_map(|it| it.supported_revision).fold(CURRENT_REVISION, u32::max);
        // The variable takes effect before the node has stored the hold.
        let held = hold.limit.is_some_and(|limit| limit < newest || revision >= newest)
            || self.announced_revision().max(hold.finalized) < CURRENT_REVISION;
        let stage = match () {
            () if revision >= newest => UpgradeStage::Current,
            () if hold.finalized >= newest => UpgradeStage::Finalizing,
            () if members.iter().any(|it| it.supported_revision != Some(newest)) => {
                UpgradeStage::Mixed
            }
            () => UpgradeStage::AwaitingFinalization,
        };
        // An upgraded member enforces the hold by announcing the previous revision.
        let is_enforced =
            revision >= CURRENT_REVISION || self.announced_revision() < CURRENT_REVISION;
        let (summary, next) = match stage {
            UpgradeStage::Mixed if held && !is_enforced => {
                ("The hold has not taken effect on this node yet.", START_OLD_MEMBER)
            }
            _ => describe((stage, held)),
        };
        let has_sites =
            self.started_sites().and_then(|it| it.list()).is_some_and(|list| list.sites.len() > 1);
        let (summary, next) = match self.membership.gossip().refused().pop() {
            Some(older) => (older.summary, OlderPeer::REMEDY.to_owned()),
            None => (summary.to_owned(), next.to_owned()),
        };
        UpgradeReport { stage, held, revision, summary, next, has_sites, members }
    }

    /// Returns a finding once all members are upgraded. Before that, it would stall the scripts that
    /// wait for `HEALTH_OK` between restarts.
    pub(super) fn upgrade_finding(&self, peers: &[PeerState]) -> Option<Finding> {
        let hold = self.registry.upgrade_hold().ok().filter(|it| it.limit.is_some())?;
        let report = self.upgrade_report(&*self.membership.holder().current()?, peers, hold);
        let summary =
            "all members are upgraded, but the upgrade is held, so its new features are off";
        (report.stage == UpgradeStage::AwaitingFinalization)
            .then(|| HealthCode::UpgradeHeld.finding(summary, report.next))
    }
}

impl AdminBackend {
    fn stored_hold(&self) -> ApiResult<UpgradeHold> {
        self.node.registry.upgrade_hold().map_err(|error| self.registry_error(error))
    }

    pub(super) fn upgrade_status(&self) -> ApiResult<UpgradeReport> {
        Ok(self.node.upgrade_report(
            &*self.node.current_layout()?,
            &self.node.peers(),
            self.stored_hold()?,
        ))
    }

    pub(super) async fn hold_upgrade(&self) -> ApiResult<UpgradeReport> {
        let floor = self.stored_hold()?.finalized.max(PREVIOUS_REVISION);
        let report = self.upgrade_status()?;
        let revision = report.revision.max(floor);
        // A member that is down may already have been upgraded, and have started the new formats.
        if !report
            .members
            .iter()
            .any(|it| it.supported_revision.is_some() && it.allowed_revision <= revision)
        {
            let message = "cannot hold the upgrade: all members with the previous release are down";
            let next = "start one of them with the previous release, and repeat this command";
            return Err(AdminError::new(ErrorKind::Conflict, message).next(next));
        }
        self.node
            .registry
            .hold_upgrade(revision)
            .await
            .map_err(|error| self.registry_error(error))?;
        for _ in 0..HOLD_POLLS_MAX {
            if self.node.announced_revision() <= revision {
                log::info!(revision, "held the upgrade");
                return self.upgrade_status();
            }
            self.node.clock.sleep(HOLD_POLL_INTERVAL).await;
        }
        let message = "the hold is stored, but has not taken effect on this node";
        Err(AdminError::new(ErrorKind::Unavailable, message).next(START_OLD_MEMBER))
    }

    pub(super) async fn finalize_upgrade(
        &self,
        request: FinalizeRequest,
    ) -> ApiResult<UpgradeReport> {
        let report = self.upgrade_status()?;
        if report.stage == UpgradeStage::Mixed {
            let newest = report.members.iter().filter_map(|it| it.supported_revision).max();
            let behind = report.members.iter().filter(|it| it.supported_revision < newest);
            let names = behind.map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ");
            let message = format!(
                "cannot finalize the upgrade: these members are down or not upgraded: {names}"
            );
            return Err(
                AdminError::new(ErrorKind::Conflict, message).next("upgrade, start or remove them")
            );
        }
        if report.has_sites && !request.all_sites {
            let message =
                "finalizing ends the hold at every site, including sites that are not upgraded yet";
            let next = "check 'quorate upgrade status' at each site, then repeat this command with --all-sites";
            return Err(AdminError::new(ErrorKind::Dangerous, message).next(next));
        }
        self.node.registry.finalize_upgrade().await.map_err(|error| self.registry_error(error))?;
        log::info!(revision = CURRENT_REVISION, "finalized the upgrade");
        self.upgrade_status()
    }
}
