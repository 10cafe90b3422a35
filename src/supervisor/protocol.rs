//! The messages between the supervisor and a node. They are lines of JSON on a socket pair, which is
//! the node's standard input. Both ends run the same executable, so the format can change freely.

use std::fmt;
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::mpsc;

use quorate_admin::admin_api::{AdminError, ServerReport};
use quorate_base::env::Tasks;
use quorate_node::config::{Config, GeneratedSettings, HostPort};
use quorate_node::supervision::{MetricsPage, NodeCondition, SupervisorCall};
use quorate_registry::settings::StorageClass;

use super::config_source::ConfigSource;
use super::label::Stage;
use super::peering::peer_port;
use super::ports::InheritedPort;

const QUEUE_MAX: usize = 64;

/// The options of `quorate server` that a node needs.
#[derive(Clone, Serialize, Deserialize)]
pub struct NodeOptions {
    /// The sources from which the node reads and reloads its configuration.
    pub source: ConfigSource,
    /// Whether the node rebuilds an empty data directory from the other members.
    pub rebuild: bool,
    /// Whether the node keeps the formats of the previous release.
    pub upgrade_hold: bool,
}

/// The settings in which the node of one disk differs from its server.
#[derive(Clone, Serialize, Deserialize)]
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

/// The first message to a node.
#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) options: NodeOptions,
    pub(super) stage: Stage,
    pub(super) ports: Vec<InheritedPort>,
}

/// The sockets on which a node accepts connections.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Duties {
    /// The node's position among the nodes that serve clients, and the number of those nodes.
    pub(super) share: Option<(usize, usize)>,
    pub(super) has_admin_port: bool,
}

/// The supervisor's state, as far as it concerns one node.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct View {
    pub(super) report: ServerReport,
    pub(super) has_started: bool,
    pub(super) duties: Duties,
}

#[derive(Serialize, Deserialize)]
pub(super) enum ToNode {
    Start(Box<Start>),
    View(View),
    Reply { call: u64, result: Result<String, AdminError> },
    Scrape { scrape: u64, page: MetricsPage },
}

#[derive(Serialize, Deserialize)]
pub(super) enum ToSupervisor {
    Heartbeat(NodeCondition),
    Call { call: u64, request: SupervisorCall },
    Page { scrape: u64, text: String },
}

/// The receiving half of the socket pair.
pub(super) struct Inbox(BufReader<OwnedReadHalf>);

impl Inbox {
    /// Returns the next message, or `None` once the other process has ended.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        let mut line = String::new();
        self.0.read_line(&mut line).await.ok()?;
        serde_json::from_str(&line).ok()
    }
}

/// Returns a queue whose messages a task writes to `socket`, and the receiving half.
pub(super) fn connect<T: Serialize + Send + 'static>(
    socket: std::os::unix::net::UnixStream,
    tasks: &dyn Tasks,
) -> std::io::Result<(mpsc::Sender<T>, Inbox)> {
    socket.set_nonblocking(true)?;
    let (reader, mut writer) = UnixStream::from_std(socket)?.into_split();
    let (sender, mut queue) = mpsc::channel::<T>(QUEUE_MAX);
    let write = async move {
        while let Some(Ok(line)) = queue.recv().await.map(|it| serde_json::to_string(&it)) {
            if writer.write_all((line + "\n").as_bytes()).await.is_err() {
                return;
            }
        }
    };
    tasks.spawn("supervisor messages", Box::pin(write)).detach();
    Ok((sender, Inbox(BufReader::new(reader))))
}
