//! The sections and keys of the configuration, with their defaults.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::Deserialize;

use crate::replication::Level;
use crate::ring::PartitionCount;
use crate::types::{ByteCount, Network};

use super::classes::Classes;
use super::values::{HostPort, Secret, count, duration, flag, list, listener, log_filter, written};

/// The whole configuration of one node. `config/quorate.toml` explains every key.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Who this node is.
    pub node: Node,
    /// What all nodes of a cluster share.
    pub cluster: Cluster,
    /// How peers reach this node.
    pub peer: Peer,
    /// The S3 front.
    pub s3: S3,
    /// How objects of S3's storage classes are kept.
    pub classes: Classes,
    /// The key-value API.
    pub kv: Kv,
    /// The admin API.
    pub admin: Admin,
    /// The web console.
    pub console: Console,
    /// A keeper of keys outside the cluster.
    pub vault: Vault,
    /// What is kept on disk, and how.
    pub store: Store,
    /// What is kept for owners that are away.
    pub hints: Hints,
    /// How copies are compared.
    pub repair: Repair,
    /// Bounds on what clients may ask at once.
    pub limits: Limits,
    /// What is logged.
    pub log: Log,
}

/// Who this node is: `[node]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Node {
    /// The operator's name for it.
    pub name: String,
    /// Its failure domain.
    pub zone: String,
    /// What it may hold, which decides its share of the ring; 0 makes it a gateway.
    pub capacity: ByteCount,
    /// Its folder: the identity file, `meta/`, `segments/`.
    pub data_dir: PathBuf,
    /// Folders on disks of their own that take the bodies; without any `data_dir` takes them.
    #[serde(deserialize_with = "list")]
    pub disks: Vec<PathBuf>,
    /// Whether it refuses to hold more than its capacity.
    #[serde(deserialize_with = "flag")]
    pub capacity_is_limit: bool,
}

impl Default for Node {
    fn default() -> Self {
        Self {
            name: String::new(),
            zone: "default".to_owned(),
            capacity: ByteCount::gib(100),
            data_dir: PathBuf::from("/var/lib/quorate"),
            disks: Vec::new(),
            capacity_is_limit: false,
        }
    }
}

/// What all nodes of a cluster share: `[cluster]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cluster {
    /// Proves that a peer belongs here; from `secret_file` once loaded.
    pub secret: Option<Secret>,
    /// A file that holds the secret.
    pub secret_file: Option<PathBuf>,
    /// The secret that a rotation replaces. It is still accepted; from `previous_secret_file` once loaded.
    pub previous_secret: Option<Secret>,
    /// A file that holds the previous secret.
    pub previous_secret_file: Option<PathBuf>,
    /// Peers to be found at first; gossip finds the rest.
    #[serde(deserialize_with = "list")]
    pub peers: Vec<HostPort>,
    /// A node without a layout founds the cluster by itself once so many nodes are up; 0: never.
    #[serde(deserialize_with = "count")]
    pub expect: u32,
    /// Partitions of the ring, a power of two; read by `cluster init` alone.
    #[serde(deserialize_with = "count")]
    pub partitions: u32,
    /// How long a node that is cut off from most members serves from its own copies of buckets
    /// and credentials.
    #[serde(deserialize_with = "duration::deserialize")]
    pub auth_stale_max: Duration,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            secret: None,
            secret_file: None,
            previous_secret: None,
            previous_secret_file: None,
            peers: Vec::new(),
            expect: 0,
            partitions: PartitionCount::DEFAULT.get(),
            auth_stale_max: Duration::from_secs(24 * 3_600),
        }
    }
}

/// How peers reach this node: `[peer]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Peer {
    /// Where QUIC listens (UDP), and TCP for bulk.
    #[serde(deserialize_with = "listener::deserialize")]
    pub listen: SocketAddr,
    /// Where other nodes reach it.
    pub advertise: Option<HostPort>,
    /// Whether bulk may go by TCP, at the same address.
    #[serde(deserialize_with = "flag")]
    pub tcp: bool,
}

impl Default for Peer {
    fn default() -> Self {
        Self { listen: everywhere(9002), advertise: None, tcp: true }
    }
}

/// The S3 front: `[s3]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3 {
    /// Where HTTP is served.
    #[serde(deserialize_with = "listener::deserialize")]
    pub listen: SocketAddr,
    /// Where HTTPS is served, if anywhere.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
    /// The certificate chain in PEM; self-signed if absent.
    pub tls_cert: Option<PathBuf>,
    /// The certificate's private key in PEM.
    pub tls_key: Option<PathBuf>,
    /// The region that clients must sign for; any, if it is not set.
    pub region: Option<String>,
    /// Domains under which `bucket.domain` names a bucket.
    #[serde(deserialize_with = "list")]
    pub root_domains: Vec<String>,
    /// Proxies that are believed who their clients are; for the key-value API, too.
    #[serde(deserialize_with = "list")]
    pub trusted_proxies: Vec<Network>,
    /// The level of buckets that are created without one.
    pub default_level: Level,
    /// The length of a day in lifecycle rules.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lifecycle_day: Duration,
}

impl Default for S3 {
    fn default() -> Self {
        Self {
            listen: everywhere(9000),
            tls_listen: None,
            tls_cert: None,
            tls_key: None,
            region: None,
            root_domains: Vec::new(),
            trusted_proxies: Vec::new(),
            default_level: Level::Strong,
            lifecycle_day: Duration::from_secs(24 * 3600),
        }
    }
}

/// The key-value API: `[kv]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Kv {
    /// Where HTTP is served.
    #[serde(deserialize_with = "listener::deserialize")]
    pub listen: SocketAddr,
    /// Where HTTPS is served, if anywhere, with the certificate of `[s3]`.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
}

impl Default for Kv {
    fn default() -> Self {
        Self { listen: everywhere(9004), tls_listen: None }
    }
}

/// The admin API: `[admin]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Admin {
    /// Where it is served.
    #[serde(deserialize_with = "listener::deserialize")]
    pub listen: SocketAddr,
    /// The bearer token; from `token_file` once loaded.
    pub token: Option<Secret>,
    /// A file that holds the token.
    pub token_file: Option<PathBuf>,
}

impl Default for Admin {
    fn default() -> Self {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 9001));
        Self { listen, token: None, token_file: None }
    }
}

/// The web console, which the admin port always serves: `[console]`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Console {
    /// Where it is served over HTTPS, if anywhere, with the certificate of `[s3]`.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
}

/// HashiCorp Vault or OpenBao, which keeps keys for encryption at rest: `[vault]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Vault {
    /// Where it is; nobody is asked for keys if it is not set.
    pub url: Option<String>,
    /// The token; from `token_file` once loaded.
    pub token: Option<Secret>,
    /// A file that holds the token.
    pub token_file: Option<PathBuf>,
    /// Where its transit engine is mounted.
    pub mount: String,
    /// The certificates to trust, if not the system's.
    pub ca_file: Option<PathBuf>,
}

impl Default for Vault {
    fn default() -> Self {
        let mount = "transit".to_owned();
        Self { url: None, token: None, token_file: None, mount, ca_file: None }
    }
}

/// What is kept on disk, and how: `[store]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Store {
    /// RocksDB's block cache; a part of the machine's memory if it is not set.
    pub block_cache: Option<ByteCount>,
    /// RocksDB's write buffers, all tables together; less on a small disk.
    pub write_buffers: ByteCount,
    /// A segment file is closed at this size; earlier on a small disk.
    pub segment_size: ByteCount,
    /// Bodies up to this size are kept beside their heads.
    pub inline_max: ByteCount,
    /// Bodies up to this size go to the object's owners in one message.
    pub attached_max: ByteCount,
    /// How long bytes are kept that nothing names any more.
    #[serde(deserialize_with = "duration::deserialize")]
    pub read_grace: Duration,
    /// The time in which everything held is read and checked once; zero: never.
    #[serde(deserialize_with = "duration::deserialize")]
    pub scrub_interval: Duration,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            block_cache: None,
            write_buffers: ByteCount::mib(32),
            segment_size: ByteCount::mib(256),
            inline_max: ByteCount::kib(16),
            attached_max: ByteCount::mib(1),
            read_grace: Duration::from_secs(3600),
            scrub_interval: Duration::from_secs(14 * 24 * 3600),
        }
    }
}

/// What is kept for owners that are away: `[hints]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hints {
    /// Bytes of rows kept; more are refused.
    pub bytes_max: ByteCount,
    /// The age of an owner's oldest hint from which no new ones are kept for it.
    #[serde(deserialize_with = "duration::deserialize")]
    pub age_max: Duration,
}

impl Default for Hints {
    fn default() -> Self {
        Self { bytes_max: ByteCount::gib(1), age_max: Duration::from_secs(24 * 3600) }
    }
}

/// How copies are compared: `[repair]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Repair {
    /// How often each partition's copies are proven to agree.
    #[serde(deserialize_with = "duration::deserialize")]
    pub interval: Duration,
    /// How old a tombstone must be before it is purged.
    #[serde(deserialize_with = "duration::deserialize")]
    pub purge_lag: Duration,
    /// How many bytes of bodies this node fetches in a second at most, when it is repaired or gets seats.
    /// If it is not set, there is a limit only while the cluster has clients.
    pub fetch_rate: Option<ByteCount>,
}

impl Default for Repair {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(600),
            purge_lag: Duration::from_secs(3600),
            fetch_rate: None,
        }
    }
}

/// Bounds on what clients may ask at once: `[limits]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Requests under way at each listener.
    #[serde(deserialize_with = "count")]
    pub requests: u32,
    /// Bytes of bodies in memory, all requests together.
    pub body_bytes: ByteCount,
    /// Connections of each listener.
    #[serde(deserialize_with = "count")]
    pub connections: u32,
    /// How long a request may go without progress.
    #[serde(deserialize_with = "duration::deserialize")]
    pub request_deadline: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            requests: 512,
            body_bytes: ByteCount::mib(256),
            connections: 4096,
            request_deadline: Duration::from_secs(30),
        }
    }
}

/// What is logged: `[log]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// The form of log lines.
    #[serde(deserialize_with = "written")]
    pub format: LogFormat,
    /// Which lines: tracing's directives, for instance `info,quorate::net=debug`.
    #[serde(deserialize_with = "log_filter::deserialize")]
    pub filter: String,
}

impl Default for Log {
    fn default() -> Self {
        Self { format: LogFormat::Text, filter: "info".to_owned() }
    }
}

/// The form of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object per line.
    Json,
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(format!("'{text}' is no form of log lines: write text or json")),
        }
    }
}

fn everywhere(port: u16) -> SocketAddr {
    SocketAddr::new(listener::all_addresses(), port)
}
