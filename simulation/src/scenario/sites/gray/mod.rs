//! Rounds in which one machine or zone of a site misbehaves and nothing else fails (I17).
//!
//! The clients of an ordinary round keep running, and their requests through healthy gateways must
//! succeed. Further requests go to buckets that only the affected site stores.

mod clocks;
mod damage;
mod requests;
mod status;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::FutureExt;
use futures_util::future::{Either, join, join_all, select};

use quorate_base::types::NodeId;
use quorate_topology::HealingSettings;

use super::script::UNEQUAL_ZONES;
use super::{Run, SETTLE_TIMEOUT, phases};
use crate::cluster::{Cluster, Speed, Volume};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::sites::Site;

/// The throughput of a slow link in bytes per second, which is 5 Mbit/s.
const SLOW_LINK_RATE: u64 = 625_000;
/// The additional time for an erasure-coded write that gives up one of its nodes.
const REWRITE_ALLOWANCE: Duration = Duration::from_secs(1);
/// The least duration of a failure, in seconds. Connections time out within it.
const FAILURE_SECONDS: u64 = 8;

/// The way in which a machine misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrayFailure {
    ClockStep,
    ClockAtBoot,
    ClockInIsolation,
    /// The whole machine returns to a snapshot.
    Rollback,
    /// A copy of the machine runs the startup check that must find its original.
    Clone,
    /// One data disk returns to a snapshot.
    StaleDisk,
    MissingFile,
    TruncatedFile,
    HungMetadata,
    HungDataDisk,
    SlowDisks,
    SlowLinks,
    LossyLink,
    PartialPartition,
    /// The node dies in the middle of a large PUT.
    SuddenDeath,
    /// The node stays down until it is marked out.
    LongOutage,
    /// The largest zone is down.
    ZoneOutage,
}

impl GrayFailure {
    pub(super) fn draw(seed: Seed, nodes: u8) -> Self {
        let mut failures = vec![
            Self::ClockStep,
            Self::ClockAtBoot,
            Self::ClockInIsolation,
            Self::Rollback,
            Self::Clone,
            Self::StaleDisk,
            Self::MissingFile,
            Self::TruncatedFile,
            Self::HungMetadata,
            Self::HungDataDisk,
            Self::SlowDisks,
            Self::SlowLinks,
            Self::LossyLink,
            Self::PartialPartition,
            Self::SuddenDeath,
        ];
        if usize::from(nodes) == UNEQUAL_ZONES.len() {
            failures.extend([Self::LongOutage, Self::ZoneOutage].repeat(2));
        }
        pick(seed.of("gray failure"), &failures)
    }
}

/// One round with a gray failure.
struct GrayRound<'a> {
    run: &'a Run,
    site: &'a Site,
    cluster: &'a Arc<Cluster>,
    seed: Seed,
    /// The machine that misbehaves.
    victim: NodeId,
    /// Two healthy members. If the site has zones, they and the victim are in three zones.
    healthy: [NodeId; 2],
}

impl Run {
    pub(super) async fn play_gray_round(
        &self,
        failure: GrayFailure,
        site: &Site,
        seed: Seed,
    ) -> anyhow::Result<()> {
        let (cluster, members) = (&site.cluster, site.cluster.members());
        let mut roles: [NodeId; 3] = *members.last_chunk().context("the site is too small")?;
        // Only the members of the largest zone can replace each other.
        if !matches!(failure, GrayFailure::ZoneOutage | GrayFailure::LongOutage) {
            roles.rotate_left(pick(seed.of("victim"), &[0, 1, 2]));
        }
        let [victim, healthy @ ..] = roles;
        let round = GrayRound { run: self, site, cluster, seed, victim, healthy };
        round.create_buckets().await?;
        round.await_approval().await?;
        self.note(&format!("the victim is {}", victim.short()));
        self.count("gray failures");
        let faulty =
            if failure == GrayFailure::ZoneOutage { members[..2].to_vec() } else { vec![victim] };
        self.ledger.borrow_mut().faulty = Some((site.name, faulty));
        self.ledger.borrow_mut().calm_since = Some(self.now());
        self.is_writing.set(true);
        let play = async {
            self.judge(round.play(failure).await);
            round.heal();
            self.is_writing.set(false);
        };
        let sites = self.sites();
        join(play, join_all(self.clients(&sites, seed))).await;
        self.ledger.borrow_mut().faulty = None;
        self.ledger.borrow_mut().calm_since = None;
        if !self.violations.borrow().is_empty() {
            return Ok(());
        }
        round.await_approval().await?;
        Box::pin(self.audit()).await
    }
}

impl GrayRound<'_> {
    async fn play(&self, failure: GrayFailure) -> anyhow::Result<()> {
        self.run.pause(self.seed.of("before"), 500..2_000).await;
        let play = match failure {
            GrayFailure::ClockStep | GrayFailure::ClockAtBoot | GrayFailure::ClockInIsolation => {
                self.falsify_clock(failure).boxed_local()
            }
            GrayFailure::Clone => self.start_clone().boxed_local(),
            GrayFailure::Rollback => self.roll_back().boxed_local(),
            GrayFailure::StaleDisk | GrayFailure::MissingFile | GrayFailure::TruncatedFile => {
                self.damage_files(failure).boxed_local()
            }
            GrayFailure::HungMetadata | GrayFailure::HungDataDisk | GrayFailure::SlowDisks => {
                self.stall_disks(failure).boxed_local()
            }
            GrayFailure::SlowLinks => self.slow_links().boxed_local(),
            GrayFailure::LossyLink | GrayFailure::PartialPartition => {
                self.break_link(failure).boxed_local()
            }
            GrayFailure::SuddenDeath => self.die_during_put().boxed_local(),
            GrayFailure::LongOutage => self.stay_down().boxed_local(),
            GrayFailure::ZoneOutage => self.lose_zone().boxed_local(),
        };
        play.await
    }

    fn heal(&self) {
        self.run.note("the failure ends");
        self.set_all_speeds(Speed::Normal);
        phases::heal_all(self.cluster);
    }

    fn set_all_speeds(&self, speed: Speed) {
        for volume in [Volume::Metadata, Volume::Segments, Volume::Bay(0)] {
            self.cluster.set_speed(self.victim, volume, speed);
        }
    }

    async fn sleep(&self, seconds: u64) {
        self.run.deployment.time.sleep(Duration::from_secs(seconds)).await;
    }

    /// Runs `check` while demanding requests go through the healthy gateways.
    async fn under_load(
        &self,
        check: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let check = join(check, self.sleep(FAILURE_SECONDS)).boxed_local();
        match select(check, self.send_requests().boxed_local()).await {
            Either::Left(((result, ()), _)) => result,
            Either::Right((failure, check)) => {
                self.run.judge(failure);
                check.await.0
            }
        }
    }

    async fn stall_disks(&self, failure: GrayFailure) -> anyhow::Result<()> {
        let hang = |volume| self.cluster.set_speed(self.victim, volume, Speed::Hung);
        match failure {
            GrayFailure::HungMetadata => hang(Volume::Metadata),
            GrayFailure::HungDataDisk => hang(self.data_volume()),
            _ => self.set_all_speeds(Speed::Slow(Duration::from_millis(600))),
        }
        self.under_load(async {
            self.run.judge(self.await_finding("DISK").await);
            match failure {
                GrayFailure::HungMetadata => self.check_stop_is_refused().await,
                _ => Ok(()),
            }
        })
        .await
    }

    fn data_volume(&self) -> Volume {
        self.cluster.disk_in_bay(self.victim, 0).map_or(Volume::Segments, |_| Volume::Bay(0))
    }

    async fn slow_links(&self) -> anyhow::Result<()> {
        if !self.run.ledger.borrow().audits.is_empty() {
            Box::pin(self.renew_response_times()).await?;
        }
        let usual = self.put_large_object().await?;
        self.cluster.world().limit_bandwidth(self.victim, Some(SLOW_LINK_RATE));
        self.under_load(async {
            // The first write discovers the slow node, and must then replace its fragments by replicas.
            let rewrite = self.run.plan.code.map_or(Duration::ZERO, |_| REWRITE_ALLOWANCE);
            let (first, mut later) =
                (self.put_large_object().await?, self.put_large_object().await?);
            requests::check_pace("the first PUT", usual + rewrite, first)?;
            let check_later = |taken| requests::check_pace("a later PUT", usual, taken);
            // A write that never waited had no fragment on that node, so the next one discovers it.
            if first <= usual * 3 / 2 && check_later(later).is_err() {
                requests::check_pace("the second PUT", usual + rewrite, later)?;
                later = self.put_large_object().await?;
            }
            check_later(later)
        })
        .await
    }

    async fn break_link(&self, failure: GrayFailure) -> anyhow::Result<()> {
        let network = self.cluster.world().network();
        let both = [(self.victim, self.healthy[1]), (self.healthy[1], self.victim)];
        for &(from, to) in pick(self.seed.of("directions"), &[&both[..], &both[..1], &both[1..]]) {
            match failure {
                GrayFailure::LossyLink => {
                    network.set_quality(from, to, network.usual_quality().lossy(300))
                }
                _ => network.cut(from, to),
            }
        }
        self.under_load(self.await_finding("LINK")).await
    }

    async fn die_during_put(&self) -> anyhow::Result<()> {
        let die = async {
            self.run.pause(self.seed.of("death"), 0..60).await;
            self.cluster.crash(self.victim);
        };
        self.under_load(async {
            join(self.put_large_object(), die).await.0?;
            self.await_finding("NODE_DOWN").await?;
            self.check_stop_is_refused().await
        })
        .await
    }

    async fn stay_down(&self) -> anyhow::Result<()> {
        let delay = Duration::from_secs(3);
        self.cluster.configure_healing(HealingSettings { out_after: delay, in_after: delay });
        self.cluster.crash(self.victim);
        self.under_load(self.await_finding("NODE_OUT")).await?;
        self.cluster
            .configure_healing(HealingSettings { out_after: Duration::ZERO, in_after: delay });
        self.cluster.start(self.victim);
        self.cluster.take_all_in(SETTLE_TIMEOUT).await
    }

    async fn lose_zone(&self) -> anyhow::Result<()> {
        let (zone, members) = (self.cluster.zone(self.victim), self.cluster.members());
        let lost = members.into_iter().filter(|it| self.cluster.zone(*it) == zone);
        lost.for_each(|node| self.cluster.crash(node));
        self.under_load(async {
            self.await_finding("NODE_DOWN").await?;
            self.check_stop_is_refused().await
        })
        .await
    }
}
