//! Lost segment data: a stale copy of a data disk, and missing or truncated files.
//!
//! The runner searches the segment files for marked bodies, so it knows what the node stores without
//! asking the node. It never reads those objects, because a read could trigger their repair.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use http::Method;
use quorate_network::client::ClientRequest;

use super::Trial;
use super::machine::{restore, volumes};
use super::probes::{BUCKET, body, served};
use crate::client::classify_write;

/// Length of a marked body in bytes.
const MARKED_BYTES: usize = 300_000;

/// Minimum number of marked bodies on the faulty node.
const MARKED_MIN: usize = 4;

/// The segment file of each marked body, by the path of its object.
pub(super) type Bodies = BTreeMap<String, PathBuf>;

impl Trial<'_> {
    pub(super) async fn swap_in_stale_disk(&mut self) -> anyhow::Result<u64> {
        let snapshot = self.snapshot().await?;
        let bodies = self.store_bodies_and_kill().await?;
        let disk = bodies.values().find_map(|file| file.parent()).context("no body is stored")?;
        restore(disk, &snapshot)?;
        self.require_repair(&bodies).await
    }

    pub(super) async fn delete_segments(&mut self) -> anyhow::Result<u64> {
        let bodies = self.store_bodies_and_kill().await?;
        BTreeSet::from_iter(bodies.values()).into_iter().try_for_each(fs::remove_file)?;
        self.require_repair(&bodies).await
    }

    pub(super) async fn truncate_segments(&mut self) -> anyhow::Result<u64> {
        let bodies = self.store_bodies_and_kill().await?;
        for file in bodies.values() {
            File::options().write(true).open(file)?.set_len(MARKED_BYTES as u64 / 3)?;
        }
        self.require_repair(&bodies).await
    }

    /// Writes marked bodies until the faulty node stores enough of them, and then kills that node.
    pub(super) async fn store_bodies_and_kill(&mut self) -> anyhow::Result<Bodies> {
        self.eventually(async || {
            for _ in 0..MARKED_MIN {
                self.put_marked_body().await?;
            }
            ensure!(self.stored_bodies()?.len() >= MARKED_MIN, "the node stores too few bodies");
            Ok(())
        })
        .await?;
        self.kill_victim()?;
        self.stored_bodies()
    }

    async fn put_marked_body(&self) -> anyhow::Result<()> {
        let path = format!("{}-marked", self.new_path());
        // No workload configures an erasure code for this class.
        let headers = vec![("x-amz-storage-class", "REDUCED_REDUNDANCY".to_owned())];
        let body = body(&path, MARKED_BYTES).into();
        let request = ClientRequest { method: Method::PUT, target: path, headers, body };
        let reply = self.testbed.client().send(self.location(self.observer()).s3, request).await;
        served(classify_write(reply)).map(drop)
    }

    /// Returns the marked bodies of this trial that are on the faulty node's data disks.
    fn stored_bodies(&self) -> anyhow::Result<Bodies> {
        let [_, disks @ ..] = volumes(self.location(self.victim));
        // The exit status is ignored, because compaction may delete a file during the search.
        let output = Command::new("grep")
            .args(["--recursive", "--text", "--only-matching", "--include=*.seg"])
            .arg(format!("/{BUCKET}/{}-[0-9]*-marked$", self.fault))
            .args(disks)
            .env("LC_ALL", "C")
            .output()
            .context("cannot run grep")?;
        let text = String::from_utf8(output.stdout)?;
        let matches = text.lines().filter_map(|line| line.rsplit_once(':'));
        Ok(matches.map(|(file, path)| (path.to_owned(), PathBuf::from(file))).collect())
    }

    /// Returns the number of `bodies` that the faulty node no longer stores.
    pub(super) fn count_missing(&self, bodies: &Bodies) -> anyhow::Result<u64> {
        let stored = self.stored_bodies()?;
        Ok(bodies.keys().filter(|path| !stored.contains_key(*path)).count() as u64)
    }

    /// Restarts the damaged node and requires it to restore `bodies` unaided. Returns the number of
    /// bodies that were missing.
    async fn require_repair(&mut self, bodies: &Bodies) -> anyhow::Result<u64> {
        let removed = self.count_missing(bodies)?;
        self.start(self.victim).await?;
        let mut was_concealed = false;
        let repaired = async || {
            self.probe_gateways().await;
            // The disks are searched last, so the missing bodies were missing during the query too.
            let may_stop = self.may_stop_peer().await?;
            let missing = self.count_missing(bodies)?;
            // In a larger cluster, the peer need not be a replica of the missing bodies.
            was_concealed |= may_stop && missing > 0 && self.locations.len() == 3;
            ensure!(missing == 0, "{missing} of {removed} lost bodies were not repaired");
            Ok(())
        };
        self.require(self.eventually(repaired).await);
        if was_concealed {
            self.violation("a second replica was OK to stop before the damage was repaired");
        }
        Ok(removed)
    }
}
