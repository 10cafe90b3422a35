//! Preflight checks of the ports, the data directory and the certificate, which run before a node
//! writes anything or contacts a peer.
//!
//! At startup, the checks bind the configured ports. A second instance of a running node therefore
//! fails at once and does not touch the files of the first instance. `quorate config check` writes
//! nothing and tolerates ports that are in use, because the node itself may be running.

use std::io::{Error, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;

use anyhow::bail;
use rustix::fs::{Access, access};
use rustix::process::geteuid;

use quorate_base::types::with_causes;
use quorate_macros::boxed;
use quorate_network::http::Tls;

use super::minio_volume;
use crate::cluster::addresses::resolve_addresses;
use crate::config::{Config, Fault};

/// The lowest port that an unprivileged process can bind.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// The purpose of a preflight run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PreflightMode {
    /// The node is about to start.
    Start,
    /// The configuration is only being checked.
    CheckOnly,
}

/// Returns the reasons why a node with this configuration would fail to start on this machine as
/// the current user.
#[boxed]
pub async fn preflight(config: &Config) -> Vec<Fault> {
    let mut faults = minio_volume::faults(&config.node);
    faults.extend(directory_fault(&config.node.data_dir));
    if let (Some(certificate), Some(key)) = (&config.s3.tls_cert, &config.s3.tls_key)
        && let Err(error) = Tls::from_files(certificate, key)
    {
        faults.push(Fault { key: "s3.tls_cert", reason: error.to_string() });
    }
    let ports = port_faults(config, PreflightMode::CheckOnly);
    let has_peer_port = ports.iter().all(|fault| fault.key != "peer.listen");
    faults.extend(ports);
    if has_peer_port {
        let advertised = resolve_addresses(config, None).await;
        let fault = advertised.err().map(|error| with_causes(error.as_ref()));
        faults.extend(fault.map(|reason| Fault { key: "peer.advertise", reason }));
    }
    faults
}

/// Checks that a starting node can bind its ports, and creates its data directory.
///
/// # Errors
/// Returns an error that names the first unusable port or directory and the remedy.
pub(crate) fn check_ports_and_directory(config: &Config) -> anyhow::Result<()> {
    if let Some(fault) = minio_volume::faults(&config.node).first() {
        bail!("{fault}");
    }
    let directory = &config.node.data_dir;
    let ports = port_faults(config, PreflightMode::Start).into_iter().next();
    // If the directory cannot be created, the nearest existing ancestor usually shows the cause.
    let fault = ports.or_else(|| {
        let created = quorate_store::create_durable_directory(directory);
        let reason = |error: Error| format!("cannot create '{}': {error}", directory.display());
        directory_fault(directory)
            .or_else(|| Some(Fault { key: "node.data_dir", reason: reason(created.err()?) }))
    });
    match fault {
        None => Ok(()),
        Some(fault) => bail!("{fault}"),
    }
}

/// Returns a fault if the node could neither write to `directory` nor create it.
fn directory_fault(directory: &Path) -> Option<Fault> {
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let reason = match access(existing, Access::WRITE_OK | Access::EXEC_OK) {
        _ if !existing.is_dir() => format!("'{}' is not a directory", existing.display()),
        Ok(()) => return None,
        Err(error) => format!("user {} cannot write to '{}' ({error})", user(), existing.display()),
    };
    let advice = "make it a directory that the node's user owns, or choose a different directory with \
         --data DIR or QUORATE_NODE__DATA_DIR";
    Some(Fault { key: "node.data_dir", reason: format!("{reason}: {advice}") })
}

fn user() -> u32 {
    geteuid().as_raw()
}

/// Returns a fault for each configured listen address that cannot be bound.
fn port_faults(config: &Config, mode: PreflightMode) -> Vec<Fault> {
    let tcp = |address: SocketAddr| TcpListener::bind(address).map(drop);
    let udp = |address: SocketAddr| UdpSocket::bind(address).map(drop);
    let served = config.http_ports().into_iter();
    let served = served.filter_map(|(key, address)| {
        bind_fault(key, address, tcp(probe_address(address, mode)), mode)
    });
    let peer = config.peer.listen;
    served.chain(bind_fault("peer.listen", peer, udp(probe_address(peer, mode)), mode)).collect()
}

/// Returns the address to bind in order to test `address`. A configuration check binds an ephemeral
/// port, which is enough to show that the IP address is local. A privileged port is always tested
/// as configured.
fn probe_address(address: SocketAddr, mode: PreflightMode) -> SocketAddr {
    match mode {
        PreflightMode::CheckOnly if address.port() >= FIRST_UNPRIVILEGED_PORT => {
            SocketAddr::new(address.ip(), 0)
        }
        _ => address,
    }
}

fn bind_fault(
    key: &'static str,
    address: SocketAddr,
    bound: Result<(), Error>,
    mode: PreflightMode,
) -> Option<Fault> {
    let error = bound.err()?;
    let variable = format!("QUORATE_{}", key.replace('.', "__").to_ascii_uppercase());
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) if ip.is_unspecified() => String::new(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    };
    let reason = match error.kind() {
        ErrorKind::AddrInUse if mode == PreflightMode::CheckOnly => return None,
        ErrorKind::AddrInUse => format!(
            "{address} is in use by another process, probably a running Quorate node or MinIO \
             server: stop that process, or choose a different port with {variable}={ip}:PORT"
        ),
        ErrorKind::AddrNotAvailable => format!(
            "{ip} is not an address of this machine: specify a local address, or :{} to listen \
             on all addresses",
            address.port()
        ),
        ErrorKind::PermissionDenied => format!(
            "user {} is not allowed to listen on port {}: choose a port of {FIRST_UNPRIVILEGED_PORT} or \
             above with {variable}={ip}:PORT, or grant the capability \
             (AmbientCapabilities=CAP_NET_BIND_SERVICE in a systemd unit)",
            user(),
            address.port()
        ),
        _ => format!(
            "cannot listen on {address}: {error}; choose a different address with {variable}"
        ),
    };
    Some(Fault { key, reason })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::{check_ports_and_directory, preflight};
    use crate::config::Config;

    fn local() -> Config {
        let mut config = Config::default();
        config.node.data_dir = std::env::temp_dir().join("not/there/yet");
        config.peer.advertise = "localhost:9002".parse().ok();
        config
    }

    #[tokio::test]
    async fn missing_data_directory_is_not_a_fault() {
        assert_eq!(preflight(&local()).await, []);
    }

    #[tokio::test]
    async fn startup_faults_are_found_without_starting() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        std::fs::write(&file, "").unwrap();
        let mut config = local();
        config.node.data_dir = file.join("data");
        config.s3.tls_cert = Some("/nowhere/cert.pem".into());
        config.s3.tls_key = Some("/nowhere/key.pem".into());
        // This address is reserved for documentation, so no machine has it.
        config.s3.listen = "192.0.2.1:9000".parse().unwrap();
        config.cluster.peers = vec!["192.0.2.2:9002".parse().unwrap()];

        let faults = preflight(&config).await;

        let keys: Vec<&str> = faults.iter().map(|fault| fault.key).collect();
        assert_eq!(keys, ["node.data_dir", "s3.tls_cert", "s3.listen", "peer.advertise"]);
        assert!(faults[1].reason.contains("/nowhere/cert.pem"), "{}", faults[1]);
        assert!(faults[3].reason.contains("127.0.0.1"), "{}", faults[3]);
    }

    /// Returns a configuration that uses `directory` and ephemeral ports.
    fn ephemeral_config(directory: &std::path::Path) -> Config {
        let mut config = Config::default();
        let any = "127.0.0.1:0".parse().unwrap();
        (config.s3.listen, config.kv.listen, config.admin.listen) = (any, any, any);
        config.peer.listen = any;
        config.node.data_dir = directory.to_owned();
        config
    }

    #[test]
    fn port_in_use_is_reported_with_a_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut config = ephemeral_config(directory.path());
        check_ports_and_directory(&config).unwrap();

        config.s3.listen = taken.local_addr().unwrap();
        let error = check_ports_and_directory(&config).unwrap_err().to_string();

        assert!(error.contains(&format!("s3.listen: {} is in use", config.s3.listen)));
        assert!(error.contains("QUORATE_S3__LISTEN=127.0.0.1:PORT"), "{error}");
    }

    #[test]
    fn file_as_data_directory_is_reported_with_a_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        std::fs::write(&file, "x").unwrap();

        let error = check_ports_and_directory(&ephemeral_config(&file)).unwrap_err().to_string();

        assert!(error.contains(file.to_str().unwrap()) && error.contains("--data DIR"));
    }
}
