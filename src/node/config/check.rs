//! Validation of a configuration before a node starts.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_base::types::ByteCount;
use quorate_cluster::membership::MEMBERS_MAX;

use super::budget::BUDGET_MIN;
use super::load::ConfigError;
use super::sections::Config;
use super::values::{Secret, log_filter};

/// Minimum length of a secret in bytes. Shorter secrets could be guessed.
const SECRET_BYTES_MIN: usize = 16;
const PARTITIONS_MAX: u32 = 65_536;
const AUTH_STALE_MIN: Duration = Duration::from_secs(60);

/// An invalid configuration value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The key, in the form `section.key`.
    pub key: &'static str,
    /// The problem and its remedy.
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
    /// Validates every value that can be checked without starting the node.
    ///
    /// # Errors
    /// Returns [`ConfigError::Unusable`] with all faults that were found.
    pub fn check(&self) -> Result<(), ConfigError> {
        let mut faults = Faults(Vec::new());
        self.check_names(&mut faults);
        self.check_addresses(&mut faults);
        self.check_tls(&mut faults);
        self.check_read_only_token(&mut faults);
        self.check_cluster_numbers(&mut faults);
        self.check_numeric_limits(&mut faults);
        if let Some(memory) = self.limits.memory.filter(|memory| *memory < BUDGET_MIN) {
            faults.add("limits.memory", format!("{memory} is below the minimum of {BUDGET_MIN}"));
        }
        faults.0.extend(self.oidc.faults());
        faults.0.extend(self.ldap.faults());
        faults.0.extend(self.packing.faults());
        faults.0.extend(self.audit.faults());
        faults.0.extend(self.website.faults());
        match faults.0.is_empty() {
            true => Ok(()),
            false => Err(ConfigError::Unusable(faults.0)),
        }
    }

    fn check_names(&self, faults: &mut Faults) {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_valid_name =
            |name: &str| (1..=64).contains(&name.len()) && name.chars().all(is_allowed);
        let name_rule = "must consist of 1 to 64 letters, digits, '-', '_' or '.'";
        if !is_valid_name(&self.node.name) {
            faults.add("node.name", name_rule);
        }
        if !self.node.server.as_deref().is_none_or(is_valid_name) {
            faults.add("node.server", name_rule);
        }
        if !is_valid_name(&self.node.zone) {
            faults.add("node.zone", name_rule);
        }
        if self.node.data_dir.as_os_str().is_empty() {
            faults.add("node.data_dir", "must not be empty");
        }
        if self.node.data_dir.starts_with("~") {
            let reason = "'~' is expanded only by shells: specify the full path (or ./~ for a directory \
                 named '~')";
            faults.add("node.data_dir", reason);
        }
        for reason in super::disks::faults(&self.node) {
            faults.add("node.disks", reason);
        }
        match (&self.cluster.secret, self.cluster.expect) {
            (None, nodes @ 2..) => faults.add(
                "cluster.secret",
                format!(
                    "is missing: all {nodes} nodes need the same secret, in this key or in \
                     QUORATE_CLUSTER__SECRET; generate one with: openssl rand -hex 32"
                ),
            ),
            (secret, _) => check_secret(faults, "cluster.secret", secret.as_ref()),
        }
        check_previous_secret(faults, &self.cluster);
        check_token(faults, "admin.token", self.admin.token.as_ref());
        if !self.s3.region.as_deref().is_none_or(is_valid_name) {
            faults.add("s3.region", name_rule);
        }
        if let Some(reason) = log_filter::fault(&self.log.filter) {
            faults.add("log.filter", reason);
        }
        for domain in &self.s3.root_domains {
            let is_malformed = domain.is_empty() || domain.contains([':', '/', '*', ' ']);
            let reason = format!("'{domain}' must be a domain without scheme, port or '*'");
            if is_malformed || domain.starts_with('.') {
                faults.add("s3.root_domains", reason);
            }
        }
    }

    fn check_addresses(&self, faults: &mut Faults) {
        let reachable = match &self.peer.advertise {
            Some(advertised) => !advertised.is_unspecified(),
            // Without `peer.advertise`, the node can detect its own IP address. The port must still
            // be fixed, because peers cannot know an ephemeral port.
            None => self.peer.listen.port() != 0,
        };
        let reason = "must be the host:port at which other nodes reach this node; it cannot be a wildcard \
             address, and it is required if the port of peer.listen is 0";
        if !reachable {
            faults.add("peer.advertise", reason);
        }
        let listeners = self.http_ports();
        for (position, (key, address)) in listeners.iter().enumerate() {
            let earlier = listeners[..position].iter().find(|(_, other)| collide(*other, *address));
            if let Some((other, _)) = earlier {
                faults.add(key, format!("uses the same port as {other}"));
            }
        }
    }

    /// Returns the configuration key and the address of each HTTP and HTTPS listener.
    #[must_use]
    pub fn http_ports(&self) -> Vec<(&'static str, SocketAddr)> {
        let listeners = [
            ("s3.listen", Some(self.s3.listen)),
            ("admin.listen", Some(self.admin.listen)),
            ("s3.tls_listen", self.s3.tls_listen),
            ("kv.listen", Some(self.kv.listen)),
            ("kv.tls_listen", self.kv.tls_listen),
            ("console.tls_listen", self.console.tls_listen),
            ("website.listen", self.website.listen),
            ("website.tls_listen", self.website.tls_listen),
            ("admin.tls_listen", self.admin.tls_listen),
        ];
        listeners.into_iter().filter_map(|(key, address)| Some((key, address?))).collect()
    }

    /// Returns whether bulk transfers may use TCP. They may not if `peer.tcp` is off, or if an HTTP
    /// listener uses the peer port number.
    #[must_use]
    pub fn allows_bulk_tcp(&self) -> bool {
        self.peer.tcp && !self.http_ports().iter().any(|(_, it)| collide(*it, self.peer.listen))
    }

    /// Returns whether any listener needs a TLS certificate.
    #[must_use]
    pub const fn serves_https(&self) -> bool {
        self.s3.tls_listen.is_some()
            || self.kv.tls_listen.is_some()
            || self.console.tls_listen.is_some()
            || self.website.tls_listen.is_some()
            || self.admin.tls_listen.is_some()
    }

    fn check_read_only_token(&self, faults: &mut Faults) {
        let Some(token) = &self.admin.read_only_token else { return };
        check_token(faults, "admin.read_only_token", Some(token));
        let powerful = [&self.admin.token, &self.cluster.secret, &self.cluster.previous_secret];
        if powerful.into_iter().flatten().any(|it| it.reveal().trim() == token.reveal().trim()) {
            faults.add(
                "admin.read_only_token",
                "must differ from admin.token and the cluster secret",
            );
        }
    }

    fn check_tls(&self, faults: &mut Faults) {
        if self.admin.tls_listen.is_some_and(|it| collide(it, self.peer.listen)) {
            faults.add("admin.tls_listen", "uses the same port as peer.listen");
        }
        let s3 = &self.s3;
        if s3.tls_cert.is_some() != s3.tls_key.is_some() {
            faults.add("s3.tls_cert", "s3.tls_cert and s3.tls_key must be set together");
        }
        if s3.tls_cert.is_some() && !self.serves_https() {
            faults.add(
                "s3.tls_cert",
                "is unused, because no HTTPS listener is configured: set s3.tls_listen",
            );
        }
    }

    fn check_cluster_numbers(&self, faults: &mut Faults) {
        let partitions = self.cluster.partitions;
        let is_valid = partitions.is_power_of_two() && partitions <= PARTITIONS_MAX;
        let reason = format!("{partitions} is not a power of two between 1 and {PARTITIONS_MAX}");
        if !is_valid {
            faults.add("cluster.partitions", reason);
        }
        let (expect, peers) = (self.cluster.expect, &self.cluster.peers);
        // With `cluster.expect = 1`, one entry in `cluster.peers` is allowed, because that entry
        // may resolve to this node itself.
        if expect == 1 && peers.len() > 1 {
            let reason = "is 1, but cluster.peers lists other nodes: set it to the number of initial \
                 nodes, or to 0 if the cluster already exists";
            faults.add("cluster.expect", reason);
        }
        if usize::try_from(expect).is_ok_and(|expect| expect > MEMBERS_MAX) {
            faults.add(
                "cluster.expect",
                format!("must be at most {MEMBERS_MAX}, the maximum cluster size"),
            );
        }
        let is_stale_max_valid = self.cluster.auth_stale_max >= AUTH_STALE_MIN;
        if !is_stale_max_valid {
            faults.add(
                "cluster.auth_stale_max",
                "must be at least 1m, because a node synchronizes with the members one at a \
                     time",
            );
        }
    }

    fn check_numeric_limits(&self, faults: &mut Faults) {
        let store = &self.store;
        let at_least = |faults: &mut Faults, key, value: ByteCount, min: ByteCount| {
            if value < min {
                faults.add(key, format!("{value} is below the minimum of {min}"));
            }
        };
        let at_most = |faults: &mut Faults, key, value: ByteCount, max: ByteCount| {
            if value > max {
                faults.add(key, format!("{value} is above the maximum of {max}"));
            }
        };
        if let Some(block_cache) = store.block_cache {
            at_least(faults, "store.block_cache", block_cache, ByteCount::mib(1));
        }
        at_least(faults, "store.write_buffers", store.write_buffers, ByteCount::mib(4));
        at_least(faults, "store.segment_size", store.segment_size, ByteCount::mib(1));
        at_most(faults, "store.segment_size", store.segment_size, ByteCount::gib(2));
        at_most(faults, "store.inline_max", store.inline_max, ByteCount::kib(256));
        at_most(faults, "store.attached_max", store.attached_max, ByteCount::mib(3));
        at_least(faults, "store.attached_max", store.attached_max, store.inline_max);
        let limits = &self.limits;
        at_least(faults, "limits.body_bytes", limits.body_bytes, ByteCount::mib(8));
        if limits.requests < 1 {
            faults.add("limits.requests", "must be at least 1");
        }
        if limits.connections < 1 {
            faults.add("limits.connections", "must be at least 1");
        }
        let grace_min = limits.request_deadline * 2;
        if store.read_grace < grace_min {
            let reason = "must be at least twice limits.request_deadline, so that reads in progress can \
                 finish";
            faults.add("store.read_grace", reason);
        }
        let is_deadline_valid = limits.request_deadline >= Duration::from_secs(1);
        if !is_deadline_valid {
            faults.add("limits.request_deadline", "must be at least 1s");
        }
        for origin in self.s3.cors_origins.iter().filter(|it| !super::values::is_origin_pattern(it))
        {
            faults.add("s3.cors_origins", format!("'{origin}' is not * or SCHEME://HOST[:PORT]"));
        }
        if self.s3.lifecycle_day < Duration::from_secs(1) {
            faults.add("s3.lifecycle_day", "must be at least 1s");
        }
        if self.repair.interval < Duration::from_secs(1) {
            faults.add("repair.interval", "must be at least 1s");
        }
        if self.repair.fetch_rate.is_some_and(|rate| rate < ByteCount::mib(1)) {
            let reason = "must be at least 1MiB; to stop repair, run 'quorate repair pause'";
            faults.add("repair.fetch_rate", reason);
        }
        for (key, delay) in
            [("repair.out_after", self.repair.out_after), ("repair.in_after", self.repair.in_after)]
        {
            if !delay.is_zero() && delay < Duration::from_secs(1) {
                faults.add(key, "must be at least 1s, or 0s to disable it");
            }
        }
        if self.repair.purge_lag < limits.request_deadline.saturating_mul(2) {
            let reason = "must be at least twice limits.request_deadline";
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

fn check_token(faults: &mut Faults, key: &'static str, token: Option<&Secret>) {
    check_secret(faults, key, token);
    if token.is_some_and(|it| it.reveal().contains(char::is_control)) {
        faults.add(key, "must not contain line breaks or other control characters");
    }
}

fn check_secret(faults: &mut Faults, key: &'static str, secret: Option<&Secret>) {
    let length = secret.map_or(0, |secret| secret.reveal().len());
    let reason = match length {
        0 => {
            "is missing: set this key or its _file variant, to the previous value if the node has \
              data; otherwise, generate a value with: openssl rand \
             -hex 32"
                .to_owned()
        }
        _ => format!(
            "is too short: the length in bytes is {length}, and the minimum is {SECRET_BYTES_MIN}"
        ),
    };
    if length < SECRET_BYTES_MIN {
        faults.add(key, reason);
    }
}

/// Returns whether two listeners would conflict over a port.
fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let same_host =
        one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() != 0 && one.port() == other.port() && same_host
}
