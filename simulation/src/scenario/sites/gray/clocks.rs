//! One wrong clock, which must not affect any stored date, retention or expiry (I17).

use std::sync::Arc;

use anyhow::{Context, ensure};
use http::{Method, StatusCode};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;

use quorate_network::client::s3::S3Request;

use super::requests::{LOCKED, STRONG, require};
use super::{GrayFailure, GrayRound};
use crate::clock::SimClock;
use crate::faults::{isolate_nodes, pick};

const DAY_MILLIS: i64 = 86_400_000;
/// The errors of a clock, in milliseconds. Request signatures tolerate the first.
const OFFSETS: [i64; 4] = [600_000, DAY_MILLIS / 12, 2 * DAY_MILLIS, 3_650 * DAY_MILLIS];
/// The tolerated error of a stored date, in milliseconds. HTTP dates have whole seconds.
const DATE_TOLERANCE: u64 = 3_000;
/// The duration of an isolation, which outlasts the readings of the other clocks.
const ISOLATION_SECONDS: u64 = 35;

impl GrayRound<'_> {
    pub(super) async fn falsify_clock(&self, failure: GrayFailure) -> anyhow::Result<()> {
        let (world, client) = (self.cluster.world(), self.site.client_of(self.healthy[0]));
        let lease = format!("{}/{}", self.bucket(STRONG), self.key("lease"));
        require(
            "a lease",
            client.kv((Method::PUT, &lease), &[("x-quorate-ttl", "400")], "held").await,
        )?;
        let offset =
            pick(self.seed.of("offset"), &OFFSETS) * pick(self.seed.of("sign"), &[1, 1, -1]);
        self.run.note(&format!("the clock steps by {offset} ms"));
        world.with_wall(self.victim, |wall| wall.jump(offset));
        let is_isolated = failure == GrayFailure::ClockInIsolation;
        if is_isolated {
            isolate_nodes(world, &[self.victim]);
        }
        if failure == GrayFailure::ClockAtBoot || (is_isolated && self.seed.of("boot").happens(400))
        {
            self.cluster.start(self.victim);
        }
        if is_isolated {
            self.sleep(ISOLATION_SECONDS).await;
            for peer in world.nodes() {
                world.network().heal(peer, self.victim);
                world.network().heal(self.victim, peer);
            }
        }
        self.under_load(async {
            for number in 0..12 {
                let read =
                    self.site.client_of(self.victim).kv((Method::GET, &lease), &[], "").await;
                let is_absent = read.is_ok_and(|it| it.status == StatusCode::NOT_FOUND);
                ensure!(!is_absent, "I17: a wrong clock ended a lease");
                self.run.pause(self.seed.with(number), 100..500).await;
                if number == 0 {
                    self.create_bucket(&self.key("early"), &[]).await?;
                }
                if number % 4 == 3 {
                    self.run.judge(self.check_dates(&format!("wrong-{number}")).await);
                }
            }
            self.await_finding("CLOCK").await
        })
        .await?;
        world.with_wall(self.victim, |wall| wall.set_right());
        self.sleep(4).await;
        self.run.judge(self.check_dates("corrected").await);
        require("the read of a lease", client.kv((Method::GET, &lease), &[], "").await).map(drop)
    }

    /// Writes a locked object through the victim, and checks its dates if the victim accepts it.
    async fn check_dates(&self, name: &str) -> anyhow::Result<()> {
        let (key, clock) = (self.key(name), &self.run.deployment.clock);
        let put = || S3Request::new(Method::PUT, &key).bytes("locked");
        let earliest = clock.wall().0 - DATE_TOLERANCE;
        let mut response = self.send(self.victim, LOCKED, put()).await;
        if response.as_ref().is_ok_and(|it| it.status == StatusCode::FORBIDDEN) {
            // A client on the same machine signs with the same wrong clock.
            let wall = self.cluster.world().wall(self.victim).context("no such machine")?;
            let local = self.site.client_of(self.victim).with_clock(Arc::new(SimClock::boot(wall)));
            response = Box::pin(local.s3(&self.bucket(LOCKED), put())).await;
        }
        if !response.is_ok_and(|it| it.status.is_success()) {
            return Ok(());
        }
        let written = earliest.cast_signed()..(clock.wall().0 + DATE_TOLERANCE).cast_signed();
        let read = self.send(self.healthy[0], LOCKED, S3Request::new(Method::GET, &key)).await;
        let read = require("a GET", read)?;
        let header = |name| read.header(name).with_context(|| format!("I13: {key} has no {name}"));
        let until: Timestamp = header("x-amz-object-lock-retain-until-date")?.parse()?;
        ensure!(
            written.contains(&(until.as_millisecond() - DAY_MILLIS)),
            "I17: {key} is locked until {until}"
        );
        let modified = DateTimeParser::new().parse_timestamp(header("last-modified")?)?;
        ensure!(written.contains(&modified.as_millisecond()), "I17: {key} is dated {modified}");
        let delete =
            S3Request::new(Method::DELETE, &key).query("versionId", &header("x-amz-version-id")?);
        let deleted = self.send(self.victim, LOCKED, delete).await;
        ensure!(
            !deleted.is_ok_and(|it| it.status.is_success()),
            "I17: the locked {key} was deleted"
        );
        self.run.count("dates");
        Ok(())
    }
}
