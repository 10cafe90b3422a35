//! What a configuration must say before a node starts with it.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use crate::membership::MEMBERS_MAX;
use crate::types::ByteCount;

use super::load::ConfigError;
use super::sections::Config;
use super::values::{Secret, log_filter};

/// Shorter secrets can be guessed.
const SECRET_BYTES_MIN: usize = 16;
const PARTITIONS_MAX: u32 = 65_536;
const AUTH_STALE_MIN: Duration = Duration::from_secs(60);

/// A value that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// `section.key`.
    pub key: &'static str,
    /// What is wrong and what to do.
    pub reason: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.reason)
    }
}

struct Faults(Vec<Fault>);

impl Faults {
    fn add(&mut self, key: &'static str, reason: impl Into<String>) {
        self.0.push(Fault { key, reason: reason.into() });
    }
}

impl Config {
    /// Looks at every value that can be judged without starting.
    ///
    /// # Errors
    /// [`ConfigError::Unusable`] with all faults, not the first alone.
    pub fn check(&self) -> Result<(), ConfigError> {
        let mut faults = Faults(Vec::new());
        self.check_names(&mut faults);
        self.check_addresses(&mut faults);
        self.check_tls(&mut faults);
        self.check_amounts(&mut faults);
        match faults.0.is_empty() {
            true => Ok(()),
            false => Err(ConfigError::Unusable(faults.0)),
        }
    }

    fn check_names(&self, faults: &mut Faults) {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let named = |name: &str| (1..=64).contains(&name.len()) && name.chars().all(plain);
        let form = "1 to 64 letters, digits, '-', '_' or '.' are needed";
        if !named(&self.node.name) {
            faults.add("node.name", form);
        }
        if !named(&self.node.zone) {
            faults.add("node.zone", form);
        }
        if self.node.data_dir.as_os_str().is_empty() {
            faults.add("node.data_dir", "is empty");
        }
        if self.node.data_dir.starts_with("~") {
            let reason =
                "only shells know '~': write the whole path (./~ for a folder of that name)";
            faults.add("node.data_dir", reason);
        }
        for reason in super::disks::faults(&self.node) {
            faults.add("node.disks", reason);
        }
        match (&self.cluster.secret, self.cluster.expect) {
            (None, nodes @ 2..) => faults.add(
                "cluster.secret",
                format!(
                    "is missing: all {nodes} nodes need the same one, here or in \
                     QUORATE_CLUSTER__SECRET; make it with: openssl rand -hex 32"
                ),
            ),
            (secret, _) => check_secret(faults, "cluster.secret", secret.as_ref()),
        }
        check_previous_secret(faults, &self.cluster);
        check_secret(faults, "admin.token", self.admin.token.as_ref());
        if self.admin.token.as_ref().is_some_and(|it| it.reveal().contains(char::is_control)) {
            faults
                .add("admin.token", "has several lines, or other characters that nobody can send");
        }
        if !self.s3.region.as_deref().is_none_or(named) {
            faults.add("s3.region", form);
        }
        if let Some(reason) = log_filter::fault(&self.log.filter) {
            faults.add("log.filter", reason);
        }
        for domain in &self.s3.root_domains {
            let odd = domain.is_empty() || domain.contains([':', '/', '*', ' ']);
            let reason = format!("'{domain}' must be a domain without scheme, port or '*'");
            if odd || domain.starts_with('.') {
                faults.add("s3.root_domains", reason);
            }
        }
    }

    fn check_addresses(&self, faults: &mut Faults) {
        let reachable = match &self.peer.advertise {
            Some(advertised) => !advertised.is_unspecified(),
            // The node looks for the address itself, but a port that it draws is known to nobody.
            None => self.peer.listen.port() != 0,
        };
        let reason = "give the host:port under which other nodes reach this one: \
            peer.listen does not say it";
        if !reachable {
            faults.add("peer.advertise", reason);
        }
        let listeners = self.http_ports();
        for (position, (key, address)) in listeners.iter().enumerate() {
            let earlier = listeners[..position].iter().find(|(_, other)| collide(*other, *address));
            if let Some((other, _)) = earlier {
                faults.add(key, format!("is {other} already"));
            }
        }
    }

    /// Where HTTP is served, by key.
    #[must_use]
    pub fn http_ports(&self) -> Vec<(&'static str, SocketAddr)> {
        let listeners = [
            ("s3.listen", Some(self.s3.listen)),
            ("admin.listen", Some(self.admin.listen)),
            ("s3.tls_listen", self.s3.tls_listen),
            ("kv.listen", Some(self.kv.listen)),
            ("kv.tls_listen", self.kv.tls_listen),
            ("console.tls_listen", self.console.tls_listen),
        ];
        listeners.into_iter().filter_map(|(key, address)| Some((key, address?))).collect()
    }

    /// Whether bulk may go by TCP: not if HTTP is served at the number of the peers' port.
    #[must_use]
    pub fn has_pipes(&self) -> bool {
        self.peer.tcp && !self.http_ports().iter().any(|(_, it)| collide(*it, self.peer.listen))
    }

    /// Whether some port needs a certificate.
    #[must_use]
    pub const fn serves_https(&self) -> bool {
        self.s3.tls_listen.is_some()
            || self.kv.tls_listen.is_some()
            || self.console.tls_listen.is_some()
    }

    fn check_tls(&self, faults: &mut Faults) {
        let s3 = &self.s3;
        if s3.tls_cert.is_some() != s3.tls_key.is_some() {
            faults.add("s3.tls_cert", "s3.tls_cert and s3.tls_key need each other");
        }
        if s3.tls_cert.is_some() && !self.serves_https() {
            faults.add("s3.tls_cert", "s3.tls_listen is not set: nothing would use it");
        }
    }

    fn check_amounts(&self, faults: &mut Faults) {
        let (partitions, store) = (self.cluster.partitions, &self.store);
        let legal = partitions.is_power_of_two() && partitions <= PARTITIONS_MAX;
        let reason = format!("{partitions} is no power of two up to {PARTITIONS_MAX}");
        if !legal {
            faults.add("cluster.partitions", reason);
        }
        let (expect, peers) = (self.cluster.expect, &self.cluster.peers);
        // A single entry may be this node itself, which only the DNS can tell.
        if expect == 1 && peers.len() > 1 {
            let reason = "is 1, but cluster.peers names others: say how many nodes begin together, or 0 if \
                          there is a cluster already";
            faults.add("cluster.expect", reason);
        }
        if usize::try_from(expect).is_ok_and(|expect| expect > MEMBERS_MAX) {
            faults.add("cluster.expect", format!("a cluster has {MEMBERS_MAX} nodes at most"));
        }
        let stale_enough = self.cluster.auth_stale_max >= AUTH_STALE_MIN;
        if !stale_enough {
            faults
                .add("cluster.auth_stale_max", "must be 1m at least: members are compared in turn");
        }
        let least = |faults: &mut Faults, key, value: ByteCount, least: ByteCount| {
            if value < least {
                faults.add(key, format!("{value} is less than {least}"));
            }
        };
        let most = |faults: &mut Faults, key, value: ByteCount, most: ByteCount| {
            if value > most {
                faults.add(key, format!("{value} is more than {most}"));
            }
        };
        if let Some(block_cache) = store.block_cache {
            least(faults, "store.block_cache", block_cache, ByteCount::mib(1));
        }
        least(faults, "store.write_buffers", store.write_buffers, ByteCount::mib(4));
        least(faults, "store.segment_size", store.segment_size, ByteCount::mib(1));
        most(faults, "store.segment_size", store.segment_size, ByteCount::gib(2));
        most(faults, "store.inline_max", store.inline_max, ByteCount::kib(256));
        most(faults, "store.attached_max", store.attached_max, ByteCount::mib(3));
        least(faults, "store.attached_max", store.attached_max, store.inline_max);
        let limits = &self.limits;
        least(faults, "limits.body_bytes", limits.body_bytes, ByteCount::mib(8));
        if limits.requests < 1 {
            faults.add("limits.requests", "must be 1 at least");
        }
        if limits.connections < 1 {
            faults.add("limits.connections", "must be 1 at least");
        }
        let grace_min = limits.request_deadline * 2;
        if store.read_grace < grace_min {
            let reason = "must be twice limits.request_deadline at least: readers need that long";
            faults.add("store.read_grace", reason);
        }
        let enough = limits.request_deadline >= Duration::from_secs(1);
        if !enough {
            faults.add("limits.request_deadline", "must be 1s at least");
        }
        if self.s3.lifecycle_day < Duration::from_secs(1) {
            faults.add("s3.lifecycle_day", "must be 1s at least");
        }
        if self.repair.interval < Duration::from_secs(1) {
            faults.add("repair.interval", "must be 1s at least");
        }
        if self.repair.fetch_rate.is_some_and(|rate| rate < ByteCount::mib(1)) {
            let reason = "must be 1MiB at least; 'quorate repair pause' stops repair";
            faults.add("repair.fetch_rate", reason);
        }
        if self.repair.purge_lag < limits.request_deadline.saturating_mul(2) {
            let reason = "must be twice limits.request_deadline at least";
            faults.add("repair.purge_lag", reason);
        }
    }
}

fn check_previous_secret(faults: &mut Faults, cluster: &super::sections::Cluster) {
    let Some(previous) = &cluster.previous_secret else { return };
    check_secret(faults, "cluster.previous_secret", Some(previous));
    if cluster
        .secret
        .as_ref()
        .is_some_and(|secret| secret.reveal().trim() == previous.reveal().trim())
    {
        let reason =
            "equals cluster.secret: set cluster.secret to the new secret, or remove this key";
        faults.add("cluster.previous_secret", reason);
    }
}

fn check_secret(faults: &mut Faults, key: &'static str, secret: Option<&Secret>) {
    let length = secret.map_or(0, |secret| secret.reveal().len());
    let reason = match length {
        0 => "is missing: set it or its _file; make one with: openssl rand -hex 32".to_owned(),
        _ => format!("has {length} bytes; {SECRET_BYTES_MIN} are needed at least"),
    };
    if length < SECRET_BYTES_MIN {
        faults.add(key, reason);
    }
}

/// Whether two listeners would fight for a port.
fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let same_host =
        one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() != 0 && one.port() == other.port() && same_host
}
