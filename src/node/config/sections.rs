//! The sections and keys of the configuration, with their defaults.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::Deserialize;

use quorate_api::s3::IgnoredHeader;
use quorate_base::env::DailyWindow;
use quorate_base::ring::PartitionCount;
use quorate_base::types::{ByteCount, Network};
use quorate_cluster::tables::Level;
use quorate_topology::{DEFAULT_REBUILD_AFTER, HealingSettings};

use super::audit::Audit;
use super::budget::UnsetKeys;
use super::classes::Classes;
use super::index::Index;
use super::ldap::Ldap;
use super::oidc::Oidc;
use super::packing::Packing;
use super::values::{HostPort, Secret, count, duration, flag, list, listener, log_filter, written};
use super::website::Website;

/// The complete configuration of one node. `config/quorate.toml` documents every key.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The node's identity and storage locations.
    pub node: Node,
    /// Settings that all nodes of a cluster share.
    pub cluster: Cluster,
    /// The network settings for traffic between nodes.
    pub peer: Peer,
    /// The S3 API.
    pub s3: S3,
    /// Replication or an erasure code for each S3 storage class.
    pub classes: Classes,
    /// The key-value API.
    pub kv: Kv,
    /// Static websites.
    pub website: Website,
    /// The admin API.
    pub admin: Admin,
    /// The web console.
    pub console: Console,
    /// The trusted OpenID Connect issuers.
    pub oidc: Oidc,
    /// The LDAP directory.
    pub ldap: Ldap,
    /// The external KMS.
    pub vault: Vault,
    /// The local storage engine.
    pub store: Store,
    /// Packing of small objects into erasure-coded extents.
    pub packing: Packing,
    /// Hinted handoff.
    pub hints: Hints,
    /// The division of bucket indexes into ranges.
    pub index: Index,
    /// Anti-entropy repair.
    pub repair: Repair,
    /// Limits on concurrent client requests.
    pub limits: Limits,
    /// Logging.
    pub log: Log,
    /// The audit log and the delivery of S3 server access logs.
    pub audit: Audit,
    /// The keys whose values are computed at startup.
    #[serde(skip)]
    pub(crate) unset: UnsetKeys,
}

/// The `[node]` section: the node's identity and storage locations.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Node {
    /// The node's name, as shown in tables and logs.
    pub name: String,
    /// The node's failure domain, such as a rack or a data center.
    pub zone: String,
    /// The capacity, which determines the node's share of the partitions. A capacity of 0 makes the
    /// node a gateway.
    pub capacity: ByteCount,
    /// The data directory, which holds the identity file, `meta/` and `segments/`.
    pub data_dir: PathBuf,
    /// Directories for object data, each on a separate disk. If the list is empty, object data is
    /// stored in `data_dir`.
    #[serde(deserialize_with = "list")]
    pub disks: Vec<PathBuf>,
    /// Whether the node rejects new data once it reaches its capacity.
    #[serde(deserialize_with = "flag")]
    pub capacity_is_limit: bool,
    /// The machine on which the node runs. If it is not set, the node is a server of its own.
    pub server: Option<String>,
    /// Directories for the object data of the storage classes that use fast disks.
    #[serde(deserialize_with = "list")]
    pub fast_disks: Vec<PathBuf>,
    /// The disks of a server that runs one node for each, as directories, ranges or URLs.
    #[serde(deserialize_with = "list")]
    pub volumes: Vec<String>,
    /// Time for which a stopping node is unready but still accepts requests.
    #[serde(deserialize_with = "duration::deserialize")]
    pub drain_time: Duration,
    /// Time that in-flight requests get to finish after the drain.
    #[serde(deserialize_with = "duration::deserialize")]
    pub stop_timeout: Duration,
    /// Whether the notices about disks that provide no redundancy are hidden.
    #[serde(deserialize_with = "flag")]
    pub accept_no_redundancy: bool,
    /// The directory for metadata backups. If it is not set, one of the data disks is used.
    pub metadata_backup_dir: Option<PathBuf>,
    /// Time between metadata backups. Zero disables them.
    #[serde(deserialize_with = "duration::deserialize")]
    pub metadata_backup_interval: Duration,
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
            server: None,
            fast_disks: Vec::new(),
            volumes: Vec::new(),
            drain_time: Duration::from_secs(5),
            stop_timeout: Duration::from_secs(10),
            accept_no_redundancy: false,
            metadata_backup_dir: None,
            metadata_backup_interval: Duration::from_secs(3_600),
        }
    }
}

/// The `[cluster]` section: settings that all nodes of a cluster share.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cluster {
    /// The shared secret that authenticates peers. If `secret_file` is set, loading fills this
    /// field from that file.
    pub secret: Option<Secret>,
    /// A file that holds the secret.
    pub secret_file: Option<PathBuf>,
    /// The old secret, which is still accepted during a rotation. If `previous_secret_file` is set,
    /// loading fills this field from that file.
    pub previous_secret: Option<Secret>,
    /// A file that holds the previous secret.
    pub previous_secret_file: Option<PathBuf>,
    /// Seed peers to contact at startup. Gossip discovers the other nodes.
    #[serde(deserialize_with = "list")]
    pub peers: Vec<HostPort>,
    /// Number of running nodes at which a node without a layout initializes the cluster
    /// automatically. 0 disables automatic initialization.
    #[serde(deserialize_with = "count")]
    pub expect: u32,
    /// Number of partitions, which must be a power of two. It is read only when the cluster is
    /// initialized.
    #[serde(deserialize_with = "count")]
    pub partitions: u32,
    /// Maximum time for which a node serves sloppy buckets from its local copy of buckets and
    /// credentials while it cannot reach a majority of the members.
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

/// The `[peer]` section: network settings for traffic between nodes.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Peer {
    /// The listen address for QUIC (UDP) and for bulk TCP connections.
    #[serde(deserialize_with = "listener::deserialize")]
    pub listen: SocketAddr,
    /// The address at which other nodes reach this node.
    pub advertise: Option<HostPort>,
    /// Whether bulk transfers may use TCP on the same address.
    #[serde(deserialize_with = "flag")]
    pub tcp: bool,
}

impl Default for Peer {
    fn default() -> Self {
        Self { listen: wildcard_address(9002), advertise: None, tcp: true }
    }
}

/// The `[s3]` section: the S3 API.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3 {
    /// The HTTP listen address.
    #[serde(deserialize_with = "listener::deserialize")]
    pub listen: SocketAddr,
    /// The HTTPS listen address. HTTPS is disabled if it is not set.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
    /// The certificate chain in PEM format. If it is not set, the node generates a self-signed
    /// certificate.
    pub tls_cert: Option<PathBuf>,
    /// The certificate's private key in PEM format.
    pub tls_key: Option<PathBuf>,
    /// The region that clients must sign their requests for. If it is not set, any region is
    /// accepted.
    pub region: Option<String>,
    /// Domains for virtual-hosted-style requests, in which `bucket.domain` addresses a bucket.
    #[serde(deserialize_with = "list")]
    pub root_domains: Vec<String>,
    /// Proxies whose `X-Forwarded-*` headers are trusted. The setting also applies to the key-value
    /// API.
    #[serde(deserialize_with = "list")]
    pub trusted_proxies: Vec<Network>,
    /// The consistency level of buckets that are created without one.
    pub default_level: Level,
    /// The length of a day in lifecycle rules.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lifecycle_day: Duration,
    /// Unknown `x-amz-*` request headers that are ignored instead of rejected.
    #[serde(deserialize_with = "list")]
    pub ignored_headers: Vec<IgnoredHeader>,
    /// Whether new buckets have ACLs disabled and public access blocked.
    #[serde(deserialize_with = "flag")]
    pub private_buckets: bool,
    /// The origins whose web pages may use the buckets that have no CORS configuration.
    #[serde(deserialize_with = "list")]
    pub cors_origins: Vec<String>,
    /// The age at which an upload is aborted if no lifecycle rule selects it. Zero means never.
    #[serde(deserialize_with = "duration::deserialize")]
    pub abort_uploads_after: Duration,
    /// Whether the `Authorization` header may have a Version 2 signature.
    #[serde(deserialize_with = "flag")]
    pub signature_v2: bool,
}

impl Default for S3 {
    fn default() -> Self {
        Self {
            listen: wildcard_address(9000),
            tls_listen: None,
            tls_cert: None,
            tls_key: None,
            region: None,
            root_domains: Vec::new(),
            trusted_proxies: Vec::new(),
            default_level: Level::Strong,
            lifecycle_day: Duration::from_secs(24 * 3600),
            ignored_headers: Vec::new(),
            private_buckets: false,
            cors_origins: Vec::new(),
            abort_uploads_after: Duration::ZERO,
            signature_v2: false,
        }
    }
}

/// The `[kv]` section: the key-value API.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Kv {
    /// The HTTP listen address.
    #[serde(deserialize_with = "listener::deserialize")]
    pub listen: SocketAddr,
    /// The HTTPS listen address, which uses the certificate of `[s3]`. HTTPS is disabled if it is
    /// not set.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
}

impl Default for Kv {
    fn default() -> Self {
        Self { listen: wildcard_address(9004), tls_listen: None }
    }
}

/// The `[admin]` section: the admin API.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Admin {
    /// The HTTP listen address.
    #[serde(deserialize_with = "listener::deserialize")]
    pub listen: SocketAddr,
    /// The bearer token. If `token_file` is set, loading fills this field from that file.
    pub token: Option<Secret>,
    /// A file that holds the token.
    pub token_file: Option<PathBuf>,
    /// The HTTPS listen address, which uses the certificate of `[s3]`.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
    /// The bearer token for monitoring. Loading fills this field from `read_only_token_file`.
    pub read_only_token: Option<Secret>,
    /// A file that holds the read-only token.
    pub read_only_token_file: Option<PathBuf>,
}

impl Default for Admin {
    fn default() -> Self {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 9001));
        Self {
            listen,
            token: None,
            token_file: None,
            tls_listen: None,
            read_only_token: None,
            read_only_token_file: None,
        }
    }
}

/// The `[console]` section: the web console, which the admin port always serves.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Console {
    /// An additional HTTPS listen address, which uses the certificate of `[s3]`. It is disabled if
    /// it is not set.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
    /// Whether the root credential and the administrators of its account sign in as operators. If
    /// it is not set, they do so only in a cluster that has had this rule from its start.
    #[serde(deserialize_with = "optional_flag")]
    pub administrators: Option<bool>,
}

fn optional_flag<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<bool>, D::Error> {
    flag(value).map(Some)
}

/// The `[vault]` section: HashiCorp Vault or OpenBao as the external KMS for encryption at rest.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Vault {
    /// The server's URL. Vault is not used if it is not set.
    pub url: Option<String>,
    /// The Vault token. If `token_file` is set, loading fills this field from that file.
    pub token: Option<Secret>,
    /// A file that holds the token.
    pub token_file: Option<PathBuf>,
    /// The mount path of the transit engine.
    pub mount: String,
    /// A file with the CA certificates to trust instead of the system's certificates.
    pub ca_file: Option<PathBuf>,
}

impl Default for Vault {
    fn default() -> Self {
        let mount = "transit".to_owned();
        Self { url: None, token: None, token_file: None, mount, ca_file: None }
    }
}

/// The `[store]` section: the local storage engine.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Store {
    /// Size of the RocksDB block cache. If it is not set, the size depends on the available memory.
    pub block_cache: Option<ByteCount>,
    /// Total size of the RocksDB write buffers of all tables. Small disks use a smaller size.
    pub write_buffers: ByteCount,
    /// Whether RocksDB writes inline bodies of at least 1 KiB to blob files.
    #[serde(deserialize_with = "flag")]
    pub blob_files: bool,
    /// Size at which a segment file is closed. Small disks use a smaller size.
    pub segment_size: ByteCount,
    /// Maximum size of an object that is stored inline with its object record.
    pub inline_max: ByteCount,
    /// Maximum size of an object that is sent to each replica in one message. Such objects are
    /// replicated until they are packed.
    pub attached_max: ByteCount,
    /// Time for which unreferenced object data is retained for reads in progress.
    #[serde(deserialize_with = "duration::deserialize")]
    pub read_grace: Duration,
    /// Time in which the scrubber reads and verifies all stored data once. Zero disables scrubbing.
    #[serde(deserialize_with = "duration::deserialize")]
    pub scrub_interval: Duration,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            block_cache: None,
            write_buffers: ByteCount::mib(32),
            blob_files: false,
            segment_size: ByteCount::mib(256),
            inline_max: ByteCount::kib(16),
            attached_max: ByteCount::mib(1),
            read_grace: Duration::from_secs(3600),
            scrub_interval: Duration::from_secs(14 * 24 * 3600),
        }
    }
}

/// The `[hints]` section: hinted handoff for unreachable replicas.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hints {
    /// Maximum total size of hinted rows. Further hints are rejected.
    pub bytes_max: ByteCount,
    /// Age of a replica's oldest hint at which new hints for that replica are rejected.
    #[serde(deserialize_with = "duration::deserialize")]
    pub age_max: Duration,
}

impl Default for Hints {
    fn default() -> Self {
        Self { bytes_max: ByteCount::gib(1), age_max: Duration::from_secs(24 * 3600) }
    }
}

/// The `[repair]` section: anti-entropy repair and self-healing.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Repair {
    /// Interval at which the replicas of each partition are compared and verified in sync.
    #[serde(deserialize_with = "duration::deserialize")]
    pub interval: Duration,
    /// Minimum age of a tombstone before it is purged.
    #[serde(deserialize_with = "duration::deserialize")]
    pub purge_lag: Duration,
    /// Maximum rate, in bytes per second, at which this node fetches object data for repair or
    /// rebalancing. If it is not set, a limit applies only while the cluster has client traffic.
    pub fetch_rate: Option<ByteCount>,
    /// Time for which a member must be down before it is marked out. Zero means never.
    #[serde(deserialize_with = "duration::deserialize")]
    pub out_after: Duration,
    /// Time for which a member that is out must be up before it is taken back in. Zero means never.
    #[serde(deserialize_with = "duration::deserialize")]
    pub in_after: Duration,
    /// Time for which a member must be out before it is written off. Zero means never.
    #[serde(deserialize_with = "duration::deserialize")]
    pub rebuild_after: Duration,
    /// The daily period in which an idle node scrubs and probes its disks.
    pub maintenance_window: DailyWindow,
}

impl Repair {
    /// Returns the delays of self-healing.
    #[must_use]
    pub const fn healing(&self) -> HealingSettings {
        HealingSettings { out_after: self.out_after, in_after: self.in_after }
    }
}

impl Default for Repair {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(600),
            purge_lag: Duration::from_secs(3600),
            fetch_rate: None,
            out_after: HealingSettings::default().out_after,
            in_after: HealingSettings::default().in_after,
            rebuild_after: DEFAULT_REBUILD_AFTER,
            maintenance_window: DailyWindow::default(),
        }
    }
}

/// The `[limits]` section: limits on concurrent client requests.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum number of in-flight requests per listener.
    #[serde(deserialize_with = "count")]
    pub requests: u32,
    /// Total memory for request bodies.
    pub body_bytes: ByteCount,
    /// Maximum number of connections per listener.
    #[serde(deserialize_with = "count")]
    pub connections: u32,
    /// Maximum time that a request may go without progress.
    #[serde(deserialize_with = "duration::deserialize")]
    pub request_deadline: Duration,
    /// The memory budget. If it is not set, it depends on the available memory.
    pub memory: Option<ByteCount>,
    /// Size of the cache for popular objects. If it is not set, it is a share of the budget.
    pub read_cache: Option<ByteCount>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            requests: 512,
            body_bytes: ByteCount::mib(256),
            connections: 4096,
            request_deadline: Duration::from_secs(30),
            memory: None,
            read_cache: None,
        }
    }
}

/// The `[log]` section: logging.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// The format of log lines.
    #[serde(deserialize_with = "written")]
    pub format: LogFormat,
    /// The log filter as `tracing` directives, for example `info,quorate::net=debug`.
    #[serde(deserialize_with = "log_filter::deserialize")]
    pub filter: String,
}

impl Default for Log {
    fn default() -> Self {
        Self { format: LogFormat::Text, filter: "info".to_owned() }
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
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
            _ => Err(format!("'{text}' is not a valid log format: expected text or json")),
        }
    }
}

fn wildcard_address(port: u16) -> SocketAddr {
    SocketAddr::new(listener::all_addresses(), port)
}
