//! The addresses, directories and configuration file of a test node.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::Context;

/// The region that every node is configured with.
pub const REGION: &str = "us-east-1";

/// Admin bearer token of the temporary test clusters.
pub const TOKEN: &str = "jepsen-admin-token-0123456789";

/// The initial number of ring partitions with every tuning except [`Tuning::Usual`].
pub const PARTITIONS: u32 = 64;

const SECRET: &str = "jepsen-cluster-secret-0123456789";

/// The addresses and directories of one node.
#[derive(Clone, Debug)]
pub struct NodeLocation {
    /// The S3 API address.
    pub s3: SocketAddr,
    /// The key-value API address.
    pub kv: SocketAddr,
    /// The admin API address.
    pub admin: SocketAddr,
    /// The address for peer traffic.
    pub peer: SocketAddr,
    /// The directory that holds the configuration file and the log.
    pub home: PathBuf,
    /// The data directory.
    pub data: PathBuf,
    /// The command prefix that launches the binary. It is empty if the binary runs directly.
    pub launcher: Vec<String>,
    /// Additional environment variables for the process.
    pub variables: Vec<(String, String)>,
}

impl NodeLocation {
    /// Allocates free loopback ports and a directory under `directory` for each of `count` nodes.
    ///
    /// # Errors
    /// Returns an error if there are not enough free ports.
    pub fn on_loopback(directory: &Path, count: usize) -> anyhow::Result<Vec<Self>> {
        // All sockets stay open until every port is chosen, so that no port is chosen twice.
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let streams: Vec<TcpListener> =
            (0..3 * count).map(|_| TcpListener::bind(any)).collect::<Result<_, _>>()?;
        // A peer port must be free for both TCP and UDP.
        let both = |_| {
            let stream = TcpListener::bind(any).ok()?;
            Some((UdpSocket::bind(stream.local_addr().ok()?).ok()?, stream))
        };
        let peers: Vec<_> = (0..100 * count).filter_map(both).take(count).collect();
        anyhow::ensure!(peers.len() == count, "no ports are free for both TCP and UDP");
        let mut locations = Vec::new();
        for (number, (streams, (datagram, _))) in streams.chunks(3).zip(&peers).enumerate() {
            let [s3, kv, admin] = streams else { continue };
            let home = directory.join(format!("node-{}", number + 1));
            locations.push(Self {
                s3: s3.local_addr()?,
                kv: kv.local_addr()?,
                admin: admin.local_addr()?,
                peer: datagram.local_addr()?,
                data: home.join("data"),
                home,
                launcher: Vec::new(),
                variables: Vec::new(),
            });
        }
        Ok(locations)
    }

    /// Creates the location of a node that has its own IP address and uses the default ports.
    #[must_use]
    pub fn at(address: Ipv4Addr, home: PathBuf, data: PathBuf, launcher: Vec<String>) -> Self {
        let port = |port| SocketAddr::from((address, port));
        Self {
            s3: port(9000),
            admin: port(9001),
            peer: port(9002),
            kv: port(9004),
            home,
            data,
            launcher,
            variables: Vec::new(),
        }
    }

    /// Returns the path of the configuration file.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.home.join("quorate.toml")
    }

    /// Returns the path of the log file.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.home.join("log")
    }

    /// Creates the node's home directory and writes its configuration file.
    ///
    /// # Errors
    /// Returns an error if the directory or the file cannot be written.
    pub fn furnish(&self, number: usize, all: &[Self], tuning: Tuning) -> anyhow::Result<()> {
        std::fs::create_dir_all(&self.home)
            .with_context(|| format!("cannot create directory {}", self.home.display()))?;
        let config = self.config();
        std::fs::write(&config, self.configuration(number, all, tuning))
            .with_context(|| format!("cannot write {}", config.display()))
    }

    fn configuration(&self, number: usize, all: &[Self], tuning: Tuning) -> String {
        let own = self.peer;
        let others = all.iter().map(|location| location.peer).filter(|peer| *peer != own);
        let others: Vec<String> = others.map(|peer| format!("\"{peer}\"")).collect();
        format!(
            "[node]\nname = \"n{number}\"\ncapacity = \"1GiB\"\ndata_dir = \"{data}\"\n\n\
             [cluster]\nsecret = \"{SECRET}\"\npeers = [{peers}]\n{cluster}\n\
             [peer]\nlisten = \"{own}\"\nadvertise = \"{own}\"\n\n\
             [s3]\nlisten = \"{s3}\"\nregion = \"{REGION}\"\n\n\
             [kv]\nlisten = \"{kv}\"\n\n\
             [admin]\nlisten = \"{admin}\"\ntoken = \"{TOKEN}\"\n\n{rest}{packing}",
            data = self.data.display(),
            peers = others.join(", "),
            cluster = tuning.cluster_settings(),
            s3 = self.s3,
            kv = self.kv,
            admin = self.admin,
            rest = tuning.other_sections(),
            packing = tuning.packing_sections(),
        )
    }
}

/// The configuration profile of the nodes. Short intervals let a run of a few minutes exercise
/// background work that normally takes hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tuning {
    /// The product defaults.
    Usual,
    /// Short deadlines, small segments, and frequent repair, purging, garbage collection and
    /// scrubbing.
    Hasty,
    /// Like `Hasty`, and members are marked out and taken back in within seconds.
    Healing,
    /// Like `Hasty`, but objects are erasure-coded, and small ones are packed after a second.
    Packing,
    /// The combination of `Healing` and `Packing`.
    HealingAndPacking,
}

impl Tuning {
    fn cluster_settings(self) -> String {
        match self {
            Self::Usual => String::new(),
            _ => format!("partitions = {PARTITIONS}\n"),
        }
    }

    const fn packing_sections(self) -> &'static str {
        match self {
            Self::Usual | Self::Hasty | Self::Healing => "",
            Self::Packing | Self::HealingAndPacking => {
                "\n[classes.STANDARD]\ncode = \"2+1\"\n\n\
                 [packing]\nage = \"1s\"\nsize = \"1MiB\"\nrepack_below = 90\n"
            }
        }
    }

    const fn other_sections(self) -> &'static str {
        match self {
            Self::Usual => "",
            Self::Hasty | Self::Packing => {
                "[limits]\nrequest_deadline = \"6s\"\n\n\
                 [repair]\ninterval = \"10s\"\npurge_lag = \"20s\"\n\n\
                 [store]\nsegment_size = \"4MiB\"\nread_grace = \"15s\"\nscrub_interval = \"10s\"\n"
            }
            Self::Healing | Self::HealingAndPacking => {
                "[limits]\nrequest_deadline = \"6s\"\n\n\
                 [repair]\ninterval = \"10s\"\npurge_lag = \"20s\"\n\
                 out_after = \"2s\"\nin_after = \"3s\"\n\n\
                 [store]\nsegment_size = \"4MiB\"\nread_grace = \"15s\"\nscrub_interval = \"10s\"\n"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::{NodeLocation, Tuning};

    #[test]
    fn loopback_nodes_have_distinct_ports_and_list_their_peers() {
        let locations = NodeLocation::on_loopback(Path::new("/nowhere"), 3).unwrap();

        let streams: BTreeSet<_> = locations
            .iter()
            .flat_map(|location| [location.s3, location.kv, location.admin])
            .collect();
        assert_eq!(streams.len(), 9);
        let text = locations[0].configuration(1, &locations, Tuning::Hasty);
        let peers = text.lines().find(|line| line.starts_with("peers")).unwrap();
        assert!(!peers.contains(&locations[0].peer.to_string()));
        assert!(locations[1..].iter().all(|location| peers.contains(&location.peer.to_string())));
    }
}
