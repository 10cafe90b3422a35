//! The machine of the faulty node: its disks, their snapshots, and its restarts.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::ensure;
use quorate_base::env::OsClock;
use tempfile::TempDir;

use super::{GrayFault, REQUEST_TIMEOUT, Trial, zones};
use crate::node_location::NodeLocation;
use crate::testbed::command::{path_str, run};
use crate::testbed::{DiskProxy, Testbed, TestbedConfig};

/// The directories of the faulty node: its data directory, followed by its data disks.
pub(super) const VOLUMES: [&str; 4] = ["data", "disk-1", "disk-2", "disk-3"];

/// Returns the paths of [`VOLUMES`] on a machine.
pub(super) fn volumes(location: &NodeLocation) -> [PathBuf; 4] {
    VOLUMES.map(|name| location.data.with_file_name(name))
}

/// Sets the configuration key `SECTION__KEY` of a node.
pub(super) fn configure(location: &mut NodeLocation, key: &str, value: &str) {
    location.variables.push((format!("QUORATE_{key}"), value.to_owned()));
}

/// Configures the data disks of a node.
pub(super) fn configure_disks(location: &mut NodeLocation) {
    let [_, disks @ ..] = volumes(location).map(|path| path.display().to_string());
    configure(location, "NODE__DISKS", &disks.join(","));
}

/// Builds a testbed with the zones and disks that `faults` need.
///
/// # Errors
/// Returns an error if the cluster cannot be created.
pub(crate) async fn build_testbed(
    faults: &[GrayFault],
    mut config: TestbedConfig,
    clock: Arc<OsClock>,
) -> anyhow::Result<Testbed> {
    let has_zones = faults.contains(&GrayFault::ZoneLoss);
    if has_zones {
        config.nodes = config.nodes.max(zones::NODES_MIN);
    }
    let equip = |node: usize, location: &mut NodeLocation| {
        if node < config.nodes {
            // Only the faulty node needs libfaketime, which makes every reading of a clock slow.
            location.variables.clear();
        }
        if has_zones {
            configure(location, "NODE__ZONE", zones::zone_of(node, config.nodes));
        }
        // Frequent scrubs would hide that other detections of damage do not lead to a repair.
        configure(location, "STORE__SCRUB_INTERVAL", "14d");
        if node < config.nodes {
            return Ok(Vec::new());
        }
        configure_disks(location);
        volumes(location).iter().try_for_each(fs::create_dir)?;
        if !faults.iter().any(|fault| fault.stalls_disk()) {
            return Ok(Vec::new());
        }
        volumes(location).into_iter().map(DiskProxy::mount).collect()
    };
    Testbed::build_equipped(&config, 0, &equip, clock).await?.with_request_timeout(REQUEST_TIMEOUT)
}

/// Replaces the contents of a volume with those in `snapshot`.
pub(super) fn restore(volume: &Path, snapshot: &TempDir) -> anyhow::Result<()> {
    empty(volume)?;
    copy(&snapshot.path().join(volume.file_name().unwrap_or_default()), volume)
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    run("cp", &["-a", "-T", "--sparse=always", path_str(from)?, path_str(to)?])
}

/// Deletes the contents of a directory, which may be a mount point.
fn empty(directory: &Path) -> anyhow::Result<()> {
    run("find", &[path_str(directory)?, "-mindepth", "1", "-delete"])
}

impl Trial<'_> {
    /// Copies all volumes of the faulty node at one instant, as a hypervisor does.
    pub(super) async fn snapshot(&mut self) -> anyhow::Result<TempDir> {
        let snapshot = tempfile::tempdir_in(self.testbed.folder().path())?;
        self.testbed.cluster_mut().pause(self.victim)?;
        self.eventually(async || {
            let threads = self.testbed.cluster().thread_files(self.victim, "stat");
            ensure!(threads.iter().all(|stat| stat.contains(") T ")), "the node has not paused");
            Ok(())
        })
        .await?;
        for (volume, name) in volumes(self.location(self.victim)).iter().zip(VOLUMES) {
            copy(volume, &snapshot.path().join(name))?;
        }
        self.testbed.cluster_mut().resume(self.victim)?;
        Ok(snapshot)
    }

    /// Kills the faulty node.
    pub(super) fn kill_victim(&mut self) -> anyhow::Result<()> {
        if !self.testbed.cluster_mut().kill(self.victim)? {
            self.violation("the faulty node exited unexpectedly");
        }
        Ok(())
    }

    /// Starts a node unless it is running, and waits until it is ready.
    pub(super) async fn start(&mut self, node: usize) -> anyhow::Result<()> {
        self.testbed.cluster_mut().start_node(node)?;
        self.testbed.cluster_mut().wait_ready(&self.admin, node).await
    }

    /// Starts a stopped node. The faulty node starts with empty disks, as the manual prescribes after
    /// a rollback.
    pub(super) async fn rebuild(&mut self, node: usize) -> anyhow::Result<()> {
        if node == self.victim {
            self.eventually(async || self.check_reported(node, &["NODE_DOWN"]).await).await?;
            volumes(self.location(node)).iter().try_for_each(|volume| empty(volume))?;
        }
        self.start(node).await?;
        self.await_recovery().await
    }
}
