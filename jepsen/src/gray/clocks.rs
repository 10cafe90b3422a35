//! Clocks that are wrong by hours to years.
//!
//! The faulty node may reject requests, but it must neither expire a valid lease nor store a wrong
//! time. Requests to it are signed with the true time and with its own time, so that the check of a
//! signature's age cannot hide either error.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, ensure};
use http::{Method, StatusCode};
use quorate_base::env::Clock;
use quorate_network::client::{ClientRequest, HttpResponse};

use super::Trial;
use super::probes::{body, served};
use crate::client::{Client, classify_write};
use crate::content::mix;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const YEAR_MS: i64 = 365 * DAY_MS;

/// The offsets from which the seed selects the clock at boot, in milliseconds.
const BOOT_OFFSETS_MS: [i64; 4] = [3 * HOUR_MS, -2 * DAY_MS, 10 * YEAR_MS, -20 * YEAR_MS];

/// The lifetime of a lease. It is longer than a fault and shorter than every offset.
const LEASE_TTL: Duration = Duration::from_secs(3_600);

const LEASES: usize = 8;

/// Largest error of a time that counts as correct, in milliseconds. It allows for slow requests.
const TOLERANCE_MS: u64 = 300_000;

/// Duration of the isolation. It exceeds the 30 s for which a reading of a peer's clock is valid.
const ISOLATION: Duration = Duration::from_secs(35);

/// The period after the isolation in which leases are read in quick succession.
const RECONNECTION: Duration = Duration::from_secs(3);

impl Trial<'_> {
    pub(super) async fn step_clock(&self) -> anyhow::Result<u64> {
        let leases = self.take_leases().await?;
        let mut confirmed = 0;
        for offset_ms in [10 * YEAR_MS, -2 * DAY_MS] {
            self.testbed.set_clock(self.victim, offset_ms, 100)?;
            confirmed += self.check_wrong_clock(&leases, offset_ms).await?;
        }
        self.correct_clock(&leases).await?;
        Ok(confirmed)
    }

    pub(super) async fn boot_with_wrong_clock(&mut self) -> anyhow::Result<u64> {
        let leases = self.take_leases().await?;
        let offset_ms = BOOT_OFFSETS_MS[mix(self.seed) as usize % BOOT_OFFSETS_MS.len()];
        self.kill_victim()?;
        self.testbed.set_clock(self.victim, offset_ms, 100)?;
        self.testbed.cluster_mut().start_node(self.victim)?;
        self.testbed.cluster_mut().wait_live(&self.admin, self.victim).await?;
        let confirmed = self.check_wrong_clock(&leases, offset_ms).await?;
        self.correct_clock(&leases).await?;
        Ok(confirmed)
    }

    pub(super) async fn isolate_with_wrong_clock(&self) -> anyhow::Result<u64> {
        let leases = self.take_leases().await?;
        let (switch, links, offset_ms) = (self.testbed.switch(), self.victim_links(), 2 * HOUR_MS);
        let before = switch.figures_of(&links);
        switch.cut(&links);
        self.testbed.set_clock(self.victim, offset_ms, 100)?;
        self.clock.sleep(ISOLATION).await;
        self.require(self.check_reported(self.victim, &["NODE_DOWN"]).await);
        switch.heal();
        ensure!(switch.figures_of(&links).since(before).cut > 0, "the node was not isolated");
        // The first reads must arrive before the node has compared its clock with those of its peers.
        let client = self.testbed.skewed_client(offset_ms)?;
        let deadline = self.clock.monotonic() + RECONNECTION;
        let mut read = Ok(0);
        while matches!(read, Ok(0)) && self.clock.monotonic() < deadline {
            read = self.check_leases(&client, self.victim, &leases).await;
            self.clock.sleep(RECONNECTION / 100).await;
        }
        self.require(read.map(drop));
        let confirmed = self.check_wrong_clock(&leases, offset_ms).await?;
        self.correct_clock(&leases).await?;
        Ok(confirmed)
    }

    /// Uses the faulty node before and after the cluster notices its clock. Returns 1 if a peer
    /// measured the offset, and otherwise 0.
    async fn check_wrong_clock(&self, leases: &[String], offset_ms: i64) -> anyhow::Result<u64> {
        let clients = [self.testbed.skewed_client(offset_ms)?, self.testbed.client().clone()];
        let use_victim = async || {
            for client in &clients {
                self.require(self.check_leases(client, self.victim, leases).await.map(drop));
                self.require(self.check_stored_time(client).await.map(drop));
            }
        };
        let measure = async || {
            use_victim().await;
            let readings = self.testbed.clock_readings(self.victim).await;
            let is_measured = readings.iter().any(|it| it.abs_diff(offset_ms) < TOLERANCE_MS);
            ensure!(is_measured, "the measured offsets are {readings:?}");
            Ok(())
        };
        let is_confirmed = self.eventually(measure).await.is_ok();
        self.require_report(self.victim).await;
        use_victim().await;
        Ok(u64::from(is_confirmed))
    }

    /// Corrects the clock, and requires that the wrong time has left no trace.
    async fn correct_clock(&self, leases: &[String]) -> anyhow::Result<()> {
        self.testbed.set_clock(self.victim, 0, 100)?;
        self.await_recovery().await?;
        let client = self.testbed.client();
        match self.check_stored_time(client).await {
            Ok(false) => self.violation("the node rejects writes although its clock was corrected"),
            checked => self.require(checked.map(drop)),
        }
        match self.check_leases(client, self.observer(), leases).await {
            Ok(read) if read < leases.len() => self.violation("a lease cannot be read"),
            checked => self.require(checked.map(drop)),
        }
        Ok(())
    }

    /// Writes expiring keys through a healthy node, and returns their request targets.
    async fn take_leases(&self) -> anyhow::Result<Vec<String>> {
        let leases: Vec<_> = (0..LEASES).map(|_| format!("/kv/v1{}", self.new_path())).collect();
        for lease in &leases {
            let request = ClientRequest {
                method: Method::PUT,
                target: lease.clone(),
                headers: vec![("x-quorate-ttl", LEASE_TTL.as_secs().to_string())],
                body: body(lease, 0).into(),
            };
            let reply = self.testbed.client().send(self.location(self.observer()).kv, request);
            served(classify_write(reply.await)).context("cannot take a lease")?;
        }
        Ok(leases)
    }

    /// Checks that `node` reports no lease as absent. Returns the number of leases that it returned.
    async fn check_leases(
        &self,
        client: &Client,
        node: usize,
        leases: &[String],
    ) -> anyhow::Result<usize> {
        let reads = leases.iter().map(|lease| client.send(self.location(node).kv, get(lease)));
        let replies = futures_util::future::join_all(reads).await;
        let count =
            |status: StatusCode| replies.iter().flatten().filter(|it| it.status == status).count();
        let expired = count(StatusCode::NOT_FOUND);
        ensure!(expired == 0, "n{node} reports {expired} of {LEASES} valid leases as absent");
        Ok(count(StatusCode::OK))
    }

    /// Writes an object through the faulty node and checks its modification time. Returns whether
    /// the write was acknowledged.
    async fn check_stored_time(&self, client: &Client) -> anyhow::Result<bool> {
        let path = self.new_path();
        if served(client.put(self.location(self.victim).s3, &path, body(&path, 0)).await).is_err() {
            return Ok(false);
        }
        let reply = self.testbed.client().send(self.location(self.observer()).s3, get(&path));
        let reply: HttpResponse = served(classify_write(reply.await)).context("GET failed")?;
        let date = reply.header("last-modified").context("an object has no Last-Modified")?;
        let stored = httpdate::parse_http_date(&date)?.duration_since(UNIX_EPOCH)?;
        let error = stored.abs_diff(Duration::from_millis(self.clock.wall().0));
        ensure!(error < Duration::from_millis(TOLERANCE_MS), "{path} was stored as of {date}");
        Ok(true)
    }
}

fn get(target: &str) -> ClientRequest {
    ClientRequest { target: target.to_owned(), ..ClientRequest::default() }
}
