//! What a node does by itself before it calls itself ready: founds the cluster with those that it was told
//! to expect, and sees to the root credential and the first buckets.
//!
//! # What can go wrong, and what answers it
//! - *All nodes begin at once.* Each asks for the same, and whoever comes second finds it done.
//! - *More nodes are up than expected.* Nobody founds anything: some would be left out. A moment passes between
//!   the last that came and the founding, so that one more is noticed.
//! - *There is a cluster already.* The node waits until an operator adds it, and says so once.
//! - *The others are away when a node starts again.* It asks nobody for what it has; `peer_readiness.rs` decides
//!   whether it is ready.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;

use crate::directory::{CreateBucket, DirectoryError, OwnerId, RootChange};
use crate::membership::{Liveness, PeerState, facts};
use crate::ring::LayoutVersion;

use super::admin::control::Control;
use super::admin::founding::is_left_out;
use super::config::{Beginning, HostPort, RootCredential};

const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// How long all that are expected must have been up before they are one cluster.
const CALM: Duration = Duration::from_secs(1);
/// After this time a node that starts has heard whether there is a cluster.
const HEARD: Duration = Duration::from_secs(3);
/// How long others are waited for, once they seemed to be there.
const PATIENCE: Duration = Duration::from_secs(10);
/// Tries to make credential and buckets before the node calls itself ready without them.
const TRIES: u32 = 20;
const TRY_AGAIN: Duration = Duration::from_millis(500);

/// What there is to be, and who is told once it is there.
pub(super) struct Begin {
    pub(super) expect: u32,
    pub(super) peers: Vec<HostPort>,
    pub(super) wanted: Beginning,
    pub(super) ready: oneshot::Sender<()>,
}

/// The nodes that are up, as one that waits for others sees them.
#[derive(Debug, PartialEq, Eq)]
enum Gathering {
    Few(BTreeSet<String>),
    Complete(BTreeSet<String>),
    Many(BTreeSet<String>),
    /// There is a cluster, without this node.
    LeftOut,
}

fn gathering(peers: &[PeerState], expect: usize) -> Gathering {
    if is_left_out(peers) {
        return Gathering::LeftOut;
    }
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    let names = up.filter(|peer| peer.facts.contains_key(facts::ZONE)).map(|peer| {
        let name = peer.facts.get(facts::NAME).map_or("?", String::as_str);
        format!("{name} ({})", peer.peer_address)
    });
    let names: BTreeSet<String> = names.collect();
    match names.len().cmp(&expect) {
        std::cmp::Ordering::Less => Gathering::Few(names),
        std::cmp::Ordering::Equal => Gathering::Complete(names),
        std::cmp::Ordering::Greater => Gathering::Many(names),
    }
}

impl Control {
    /// Begins, and goes on until all is there.
    pub(super) async fn begin(self: Arc<Self>, begin: Begin) {
        let Begin { expect, peers, wanted, ready } = begin;
        let clock = Arc::clone(&self.node.seams.clock);
        if expect > 0 {
            self.gather(usize::try_from(expect).unwrap_or(usize::MAX), &peers).await;
        }
        self.wait_to_serve().await;
        if wanted.encrypts_all {
            self.turn_on_encryption().await;
        }
        let mut tries = 0;
        while let Err(error) = self.make(&wanted).await {
            tries += 1;
            if tries == TRIES {
                tracing::warn!(%error, "the root credential or a first bucket is not there yet");
                self.has_begun.store(true, Ordering::Relaxed);
            }
            clock.sleep(TRY_AGAIN).await;
        }
        self.has_begun.store(true, Ordering::Relaxed);
        let _whoever_waits = ready.send(());
    }

    /// Runs before the root credential is created and before the node reports ready, and never gives up, so that
    /// clients are not sent to a node that would store their objects unencrypted.
    async fn turn_on_encryption(&self) {
        let directory = &self.node.directory;
        let mut tries = 0_u32;
        while !directory.encrypts_all() {
            let Err(error) = directory.encrypt_all().await else {
                tracing::info!("turned on encryption for all new objects");
                return;
            };
            tries = tries.wrapping_add(1);
            if tries.is_multiple_of(TRIES) {
                tracing::warn!(%error, "failed to turn on encryption; the node is not ready");
            }
            self.node.seams.clock.sleep(TRY_AGAIN).await;
        }
    }

    /// Waits until this node serves. If it is no member, it says once what is to be done.
    async fn wait_to_serve(&self) {
        let clock = &self.node.seams.clock;
        let (begun, mut told) = (clock.monotonic(), None);
        while self.obstacle().is_some() {
            clock.sleep(LOOK_AGAIN).await;
            let has_heard = clock.monotonic().since(begun) >= HEARD;
            if let Some(reason) = self.no_member().filter(|_| has_heard)
                && told.as_ref() != Some(&reason)
            {
                tracing::info!("{reason}");
                told = Some(reason);
            }
        }
    }

    /// Founds the cluster once all are up, unless another node does, or there is one without this node.
    async fn gather(&self, expect: usize, peers: &[HostPort]) {
        let (membership, clock) = (&self.node.membership, &self.node.seams.clock);
        let (mut seen, mut since) = (Gathering::Few(BTreeSet::new()), clock.monotonic());
        let mut told = String::new();
        while membership.holder().current().is_none() {
            let now = gathering(&membership.gossip().peers(), expect);
            if now != seen {
                self.tell(&now, expect, peers).await;
                (seen, since) = (now, clock.monotonic());
            }
            let lasts = clock.monotonic().since(since);
            match &seen {
                // Of several nodes with the same settings, only the one that the peer entry names may begin alone.
                Gathering::Complete(_) if expect == 1 && !self.unheard(peers).await.is_empty() => {
                    if lasts >= HEARD && told.is_empty() {
                        told = "waiting for the node that cluster.peers names to initialize the cluster"
                            .to_owned();
                        tracing::info!("{told}");
                    }
                    clock.sleep(TRY_AGAIN).await;
                }
                Gathering::Complete(_) if expect == 1 || lasts >= CALM => {
                    let founded = membership.init(expect, self.partitions, PATIENCE).await;
                    let problem = founded.err().map(|error| error.to_string()).unwrap_or_default();
                    if !problem.is_empty() && problem != told {
                        tracing::warn!("the cluster is not founded yet: {problem}");
                        told = problem;
                    }
                }
                // A member may hear of the layout before it has it.
                Gathering::LeftOut if lasts >= PATIENCE => return,
                _ => {}
            }
            clock.sleep(LOOK_AGAIN).await;
        }
        // Members may have come and gone since the first layout.
        let first = membership.holder().current().filter(|it| it.version() == LayoutVersion(1));
        let members = first.map_or(expect, |layout| layout.members().len());
        if members != expect {
            tracing::warn!(
                "this cluster has {members} nodes, whatever cluster.expect says now ({expect})"
            );
        }
    }

    async fn tell(&self, gathering: &Gathering, expect: usize, peers: &[HostPort]) {
        let list = |names: &BTreeSet<String>| {
            names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
        };
        match gathering {
            Gathering::Few(up) if expect > 1 => {
                let missing = self.unheard(peers).await;
                let unheard = match missing.is_empty() {
                    true => String::new(),
                    false => format!("; not heard from: {}", missing.join(", ")),
                };
                tracing::info!("{} of {expect} nodes are up: {}{unheard}", up.len(), list(up));
            }
            Gathering::Complete(up) if expect > 1 => {
                tracing::info!("all {expect} nodes are up: {}", list(up));
            }
            Gathering::Many(up) => tracing::error!(
                "{} nodes are up, more than the {expect} of cluster.expect, so none founds a \
                 cluster: {}",
                up.len(),
                list(up)
            ),
            _ => {}
        }
    }

    /// The configured peers that are not up, as far as the DNS knows.
    async fn unheard(&self, peers: &[HostPort]) -> Vec<String> {
        let known = self.node.membership.gossip().peers();
        let up: BTreeSet<SocketAddr> = known
            .iter()
            .filter(|peer| peer.liveness == Liveness::Up)
            .map(|peer| peer.peer_address)
            .collect();
        let looked_up = join_all(peers.iter().map(|peer| async {
            let found = tokio::net::lookup_host(peer.to_string()).await;
            let is_up = found.is_ok_and(|mut found| found.any(|address| up.contains(&address)));
            (!is_up).then(|| peer.to_string())
        }));
        looked_up.await.into_iter().flatten().collect()
    }

    /// Makes what is missing.
    async fn make(&self, wanted: &Beginning) -> Result<(), DirectoryError> {
        let Some(root) = &wanted.root else { return Ok(()) };
        let owner = self.make_root(root).await?;
        let directory = &self.node.directory;
        for name in &wanted.buckets {
            if directory.bucket(name.as_str()).is_some() {
                continue;
            }
            let wanted = CreateBucket::new(name.clone(), owner.clone(), self.default_level);
            match directory.create_bucket(wanted).await {
                Ok(_) => tracing::info!(bucket = %name, "created"),
                // Another node was first.
                Err(DirectoryError::BucketOwned | DirectoryError::BucketTaken) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Who owns what the root credential creates.
    async fn make_root(&self, root: &RootCredential) -> Result<OwnerId, DirectoryError> {
        let (directory, id) = (&self.node.directory, root.access_key_id.as_str());
        match directory.keep_root(id, root.secret_access_key.reveal()).await? {
            RootChange::None => {}
            RootChange::Created => {
                tracing::info!(access_key_id = id, "the root credential is made")
            }
            RootChange::Secret => {
                tracing::warn!(access_key_id = id, "the root credential has another secret now");
            }
        }
        // A drawn one may be that of a node that alone was told none.
        if root.is_given {
            for former in directory.end_former_roots(id).await? {
                tracing::warn!(access_key_id = former, "this former root credential is deleted");
            }
        }
        let known = directory.credential(id).ok_or(DirectoryError::NoSuchCredential)?;
        Ok(known.owner.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{Gathering, gathering};
    use crate::membership::{Liveness, PeerState};
    use crate::types::NodeId;

    fn peer(number: u8, liveness: Liveness, layout: &str) -> PeerState {
        let facts =
            [("name", format!("q{number}")), ("zone", "a".into()), ("layout", layout.into())];
        PeerState {
            node: NodeId::from_bytes([number; 16]),
            boot: 1,
            peer_address: "192.0.2.1:9002".parse().unwrap(),
            liveness,
            facts: facts.map(|(fact, value)| (fact.to_owned(), value)).into(),
        }
    }

    #[test]
    fn a_cluster_is_founded_by_as_many_as_are_expected_and_by_no_more() {
        let up = |number| peer(number, Liveness::Up, "0");
        let names = |numbers: &[u8]| -> BTreeSet<String> {
            numbers.iter().map(|number| format!("q{number} (192.0.2.1:9002)")).collect()
        };
        let silent = PeerState { facts: BTreeMap::new(), ..up(3) };

        assert_eq!(gathering(&[up(1), up(2)], 3), Gathering::Few(names(&[1, 2])));
        assert_eq!(gathering(&[up(1), up(2), silent], 3), Gathering::Few(names(&[1, 2])));
        assert_eq!(gathering(&[up(1), up(2), up(3)], 3), Gathering::Complete(names(&[1, 2, 3])));
        let down = peer(4, Liveness::Down, "0");
        assert_eq!(gathering(&[up(1), up(2), down], 2), Gathering::Complete(names(&[1, 2])));
        assert_eq!(gathering(&[up(1), up(2), up(3)], 2), Gathering::Many(names(&[1, 2, 3])));
    }

    #[test]
    fn who_was_left_out_founds_no_second_cluster() {
        let peers = [peer(1, Liveness::Up, "0"), peer(2, Liveness::Up, "1")];

        assert_eq!(gathering(&peers, 2), Gathering::LeftOut);
    }
}
