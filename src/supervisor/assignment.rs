//! The configuration of one disk's node, which is derived from that of its server.

use std::fmt;
use std::path::PathBuf;

use quorate_node::config::{Config, GeneratedSettings, HostPort};
use quorate_registry::settings::StorageClass;

use super::label::Stage;
use super::machine::NodeLaunch;
use super::peering::peer_port;

/// The settings in which the node of one disk differs from its server.
#[derive(Clone)]
pub(super) struct DiskAssignment {
    pub(super) server: String,
    pub(super) node: String,
    pub(super) number: u16,
    pub(super) path: PathBuf,
    /// The numbers of the server's other disks.
    pub(super) siblings: Vec<u16>,
    /// The host at which peers reach the server.
    pub(super) host: String,
    /// The hosts and ports of the seeds on other servers that are not in `cluster.peers`.
    pub(super) seeds: Vec<(String, u16)>,
    pub(super) expect: u32,
    pub(super) settings: GeneratedSettings,
}

impl fmt::Debug for DiskAssignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.node)
    }
}

impl NodeLaunch {
    /// Returns the settings of this node. `expect` nodes initialize a new cluster.
    pub(super) fn assignment(
        &self,
        host: String,
        seeds: Vec<(String, u16)>,
        expect: u32,
    ) -> DiskAssignment {
        let Self { record, number, disk, .. } = self;
        let has_cluster = record.disks.values().any(|disk| disk.stage != Stage::New);
        DiskAssignment {
            server: record.name.clone(),
            node: record.node_name(*number),
            number: *number,
            path: disk.path.clone(),
            siblings: record.active().map(|(it, _)| it).filter(|it| it != number).collect(),
            host,
            seeds,
            expect: if has_cluster { 0 } else { expect },
            settings: record.settings.clone(),
        }
    }

    /// Turns the configuration of a simulated server at `host` into that of this node.
    ///
    /// # Errors
    /// Returns an error if no peer port is left for a disk.
    pub fn configure(&self, config: &mut Config, host: String, expect: u32) -> anyhow::Result<()> {
        let assignment = self.assignment(host, Vec::new(), expect);
        assignment.apply(config)?;
        config.cluster.expect = assignment.expect;
        Ok(())
    }
}

impl DiskAssignment {
    /// Turns the server's configuration into the node's. `cluster.expect` becomes 0, with which the
    /// node uses a stored secret and never generates one.
    pub(super) fn apply(&self, config: &mut Config) -> anyhow::Result<()> {
        config.divide_among(self.siblings.len() as u64 + 1);
        config.node.server = Some(self.server.clone());
        (config.node.name, config.node.data_dir) = (self.node.clone(), self.path.clone());
        let listen = config.peer.listen.port();
        let advertised = config.peer.advertise.as_ref().map_or(listen, |it| it.port);
        let address = |number: u16| {
            peer_port(advertised, number).map(|port| HostPort { host: self.host.clone(), port })
        };
        config.peer.listen.set_port(peer_port(listen, self.number)?);
        config.peer.advertise = Some(address(self.number)?);
        let peers = &mut config.cluster.peers;
        peers.extend(self.seeds.iter().cloned().map(|(host, port)| HostPort { host, port }));
        for sibling in &self.siblings {
            peers.push(address(*sibling)?);
        }
        config.cluster.expect = 0;
        if !config.classes.schemes.0.contains_key(&StorageClass::Standard) {
            config.classes.automatic.0.insert(StorageClass::Standard);
        }
        Ok(())
    }
}
