//! What a node needs of its machine, tried before anything is written or said: ports, a folder that takes files, its
//! certificate.
//!
//! A start tries the ports themselves, so that who starts a node twice learns it at once, and nothing of the first
//! is touched. `quorate config check` writes nothing and leaves alone what another process may have: the node itself
//! may be running.

use std::io::{Error, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;

use anyhow::bail;
use rustix::fs::{Access, access};
use rustix::process::geteuid;

use crate::http::Tls;
use crate::types::with_causes;

use super::addresses::addresses;
use super::config::{Config, Fault};
use super::minio_volume;

/// Ports below need a right that most programs do not have.
const PORTS_OF_ANYBODY: u16 = 1024;

/// What is to happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// The node starts.
    Start,
    /// Nothing; somebody wants to know.
    Nothing,
}

/// Why a node with this configuration would not start here, and as this user.
pub async fn preflight(config: &Config) -> Vec<Fault> {
    let mut faults = minio_volume::faults(&config.node);
    faults.extend(folder_fault(&config.node.data_dir));
    if let (Some(certificate), Some(key)) = (&config.s3.tls_cert, &config.s3.tls_key)
        && let Err(error) = Tls::from_files(certificate, key)
    {
        faults.push(Fault { key: "s3.tls_cert", reason: error.to_string() });
    }
    let ports = port_faults(config, Next::Nothing);
    let hears_peers = ports.iter().all(|fault| fault.key != "peer.listen");
    faults.extend(ports);
    if hears_peers {
        let advertised = addresses(config, None).await;
        let fault = advertised.err().map(|error| with_causes(error.as_ref()));
        faults.extend(fault.map(|reason| Fault { key: "peer.advertise", reason }));
    }
    faults
}

/// Tries the ports of a node that starts now, and makes its folder.
///
/// # Errors
/// If the node could not have them; the message names the first, and what to do.
pub(super) fn try_claims(config: &Config) -> anyhow::Result<()> {
    if let Some(fault) = minio_volume::faults(&config.node).first() {
        bail!("{fault}");
    }
    let folder = &config.node.data_dir;
    let ports = port_faults(config, Next::Start).into_iter().next();
    // Why it cannot be made is told by what is there.
    let fault = ports.or_else(|| {
        let made = std::fs::create_dir_all(folder);
        let reason = |error: Error| format!("'{}' cannot be made: {error}", folder.display());
        folder_fault(folder)
            .or_else(|| Some(Fault { key: "node.data_dir", reason: reason(made.err()?) }))
    });
    match fault {
        None => Ok(()),
        Some(fault) => bail!("{fault}"),
    }
}

/// Why nothing could be stored in `folder`, which the node creates if it is not there.
fn folder_fault(folder: &Path) -> Option<Fault> {
    let there = folder.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let reason = match access(there, Access::WRITE_OK | Access::EXEC_OK) {
        _ if !there.is_dir() => format!("'{}' is no folder", there.display()),
        Ok(()) => return None,
        Err(error) => format!("user {} cannot write into '{}' ({error})", user(), there.display()),
    };
    let advice = "give it to the user that the node runs as, or take another with --data DIR or \
                  QUORATE_NODE__DATA_DIR";
    Some(Fault { key: "node.data_dir", reason: format!("{reason}: {advice}") })
}

fn user() -> u32 {
    geteuid().as_raw()
}

/// Why this machine would not listen where `config` says.
fn port_faults(config: &Config, next: Next) -> Vec<Fault> {
    let tcp = |address: SocketAddr| TcpListener::bind(address).map(drop);
    let udp = |address: SocketAddr| UdpSocket::bind(address).map(drop);
    let served = config.http_ports().into_iter();
    let served =
        served.filter_map(|(key, address)| fault_of(key, address, tcp(tried(address, next)), next));
    let peer = config.peer.listen;
    served.chain(fault_of("peer.listen", peer, udp(tried(peer, next)), next)).collect()
}

/// What to bind instead of `address` if nothing starts: any port tells whether the address is this machine's,
/// the port itself only if it needs a right.
fn tried(address: SocketAddr, next: Next) -> SocketAddr {
    match next {
        Next::Nothing if address.port() >= PORTS_OF_ANYBODY => SocketAddr::new(address.ip(), 0),
        _ => address,
    }
}

fn fault_of(
    key: &'static str,
    address: SocketAddr,
    bound: Result<(), Error>,
    next: Next,
) -> Option<Fault> {
    let error = bound.err()?;
    let variable = format!("QUORATE_{}", key.replace('.', "__").to_ascii_uppercase());
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) if ip.is_unspecified() => String::new(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    };
    let reason = match error.kind() {
        ErrorKind::AddrInUse if next == Next::Nothing => return None,
        ErrorKind::AddrInUse => format!(
            "{address} is in use by another process, mostly a node or a MinIO that was started before: stop \
             it, or take another port with {variable}={ip}:PORT"
        ),
        ErrorKind::AddrNotAvailable => format!(
            "{ip} is no address of this machine: write one that it has, or :{} for all",
            address.port()
        ),
        ErrorKind::PermissionDenied => format!(
            "user {} may not listen on port {}: take one from {PORTS_OF_ANYBODY} on, with \
             {variable}={ip}:PORT, or give the program the right (AmbientCapabilities=CAP_NET_BIND_SERVICE in \
             a unit of systemd)",
            user(),
            address.port()
        ),
        _ => format!("cannot listen on {address}: {error}; take another address with {variable}"),
    };
    Some(Fault { key, reason })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::{preflight, try_claims};
    use crate::node::config::Config;

    fn local() -> Config {
        let mut config = Config::default();
        config.node.data_dir = std::env::temp_dir().join("not/there/yet");
        config.peer.advertise = "localhost:9002".parse().ok();
        config
    }

    #[tokio::test]
    async fn what_a_start_would_do_by_itself_is_no_fault() {
        assert_eq!(preflight(&local()).await, []);
    }

    #[tokio::test]
    async fn what_would_keep_a_node_from_starting_is_found_without_a_start() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        std::fs::write(&file, "").unwrap();
        let mut config = local();
        config.node.data_dir = file.join("data");
        config.s3.tls_cert = Some("/nowhere/cert.pem".into());
        config.s3.tls_key = Some("/nowhere/key.pem".into());
        // An address for documentation: no machine has it.
        config.s3.listen = "192.0.2.1:9000".parse().unwrap();
        config.cluster.peers = vec!["192.0.2.2:9002".parse().unwrap()];

        let faults = preflight(&config).await;

        let keys: Vec<&str> = faults.iter().map(|fault| fault.key).collect();
        assert_eq!(keys, ["node.data_dir", "s3.tls_cert", "s3.listen", "peer.advertise"]);
        assert!(faults[1].reason.contains("/nowhere/cert.pem"), "{}", faults[1]);
        assert!(faults[3].reason.contains("127.0.0.1"), "{}", faults[3]);
    }

    /// A configuration whose ports are drawn when it is used.
    fn claiming(folder: &std::path::Path) -> Config {
        let mut config = Config::default();
        let any = "127.0.0.1:0".parse().unwrap();
        (config.s3.listen, config.kv.listen, config.admin.listen) = (any, any, any);
        config.peer.listen = any;
        config.node.data_dir = folder.to_owned();
        config
    }

    #[test]
    fn who_starts_a_node_twice_is_told_the_port_and_how_to_take_another() {
        let folder = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut config = claiming(folder.path());
        try_claims(&config).unwrap();

        config.s3.listen = taken.local_addr().unwrap();
        let refused = try_claims(&config).unwrap_err().to_string();

        assert!(refused.contains(&format!("s3.listen: {} is in use", config.s3.listen)));
        assert!(refused.contains("QUORATE_S3__LISTEN=127.0.0.1:PORT"), "{refused}");
    }

    #[test]
    fn a_folder_that_is_none_is_named_with_how_to_take_another() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        std::fs::write(&file, "x").unwrap();

        let refused = try_claims(&claiming(&file)).unwrap_err().to_string();

        assert!(refused.contains(file.to_str().unwrap()) && refused.contains("--data DIR"));
    }
}
