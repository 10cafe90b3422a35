//! The checks that keep a rolled-back or cloned data directory out of quorums.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use futures_util::future::join3;

use quorate_base::env::{blocking, deadline_in};
use quorate_cluster::membership::{Identity, StartupState, Witness, clone_message, find_original};
use quorate_store::{Batch, CommitHistory, Durability, Family, MetaStore, StoreError};

use super::rejoin::{ProcessEnvironment, temporary_transport};
use crate::cluster::addresses::is_local_address;
use crate::config::Config;
use crate::process::secrets::Secrets;
use crate::start::{Node, NodeEnvironment, StoredState};

/// The time for which a node at a new address searches for its original.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The key of the local row that stores the last advertised address.
const ADVERTISED: &[u8] = b"advertised";

/// Loads the commits of this node and of its peers.
pub(crate) async fn open_witness(
    environment: &NodeEnvironment,
    identity: &Identity,
    startup: StartupState,
) -> Result<Arc<Witness>, StoreError> {
    let (meta, clock) = (Arc::clone(&environment.meta), Arc::clone(&environment.clock));
    let (directory, start) = (identity.disk, (startup.boot, startup.life as u32));
    let open = move || {
        let history = CommitHistory::open(&*meta, clock, directory, start)?;
        Witness::open(meta, history).map(Arc::new)
    };
    blocking(&environment.tasks, open).await.unwrap_or(Err(StoreError::Stopping))
}

/// Returns the last address at which this data directory was known not to be a clone.
pub(crate) fn previous_address(meta: &dyn MetaStore) -> Option<SocketAddr> {
    let stored = meta.get(Family::Local, ADVERTISED).ok().flatten()?;
    std::str::from_utf8(&stored).ok()?.parse().ok()
}

/// Stores a new `address`. A node with peers first has to rule out that it is a clone, so that a
/// restart does not end the suspicion.
pub(crate) async fn record_address(
    stored_state: &StoredState,
    previous: Option<SocketAddr>,
    address: SocketAddr,
) {
    if previous == Some(address) {
        return;
    }
    let NodeEnvironment { meta, tasks, .. } = stored_state.environment.clone();
    let mut batch = Batch::new();
    batch.put(Family::Local, ADVERTISED, address.to_string().into_bytes());
    if previous.is_some() && !stored_state.membership.book.all().is_empty() {
        return stored_state.witness.suspect_clone(batch);
    }
    // A failed write is harmless, except that the next start may depend on DNS.
    drop(blocking(&tasks, move || meta.write(&[batch], Durability::Synced)).await);
}

/// Fails if the node whose data directory this is, and which last advertised `previous`, is running.
/// Call this before the peer port is bound.
pub(crate) async fn reject_clone(
    config: &Config,
    secrets: &Secrets,
    stored_state: &StoredState,
    previous: SocketAddr,
) -> anyhow::Result<()> {
    // In an ordinary restart, the address belongs to this machine and is free.
    if is_local_address(previous.ip()) && UdpSocket::bind(previous).is_ok() {
        return Ok(());
    }
    let NodeEnvironment { clock, entropy, tasks, .. } = stored_state.environment.clone();
    let deadline = deadline_in(&*clock, SEARCH_TIMEOUT);
    let transport =
        temporary_transport(config, secrets, &ProcessEnvironment { clock, entropy, tasks })?;
    let peers = stored_state.membership.book.all().iter().map(|peer| peer.address).collect();
    let node = (stored_state.identity.node, previous);
    let original = find_original(&*transport, node, peers, deadline).await;
    transport.close(Duration::from_millis(100)).await;
    match original {
        Some(address) => bail!("{}", clone_message(address)),
        None => Ok(()),
    }
}

impl Node {
    /// Lets the local replica serve reads once every member has been asked about a rollback, and
    /// vote once the data directory is confirmed. A rollback ends both.
    pub(crate) async fn follow_directory_confirmation(self: Arc<Self>) {
        let membership = Arc::clone(&self.membership);
        let (mut confirmed, mut rollback_reason) = (membership.confirmed(), membership.verdict());
        let local_status = Arc::clone(self.coordinator.replica().local_status());
        let voter = &local_status.voter_state;
        drop(self);
        let ask = async move {
            membership.ask_all_members().await;
            voter.end_inquiry();
        };
        let trust = async {
            if confirmed.wait_for(|confirmed| *confirmed).await.is_ok() {
                voter.trust();
            }
        };
        let doubt = async {
            if rollback_reason.wait_for(Option::is_some).await.is_ok() {
                voter.doubt();
            }
        };
        join3(ask, trust, doubt).await;
    }
}
