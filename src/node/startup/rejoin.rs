//! The startup check for an empty data directory. Before it does anything else, the node asks its
//! peers whether its name and address belong to an existing member.
//!
//! # Failure handling
//! - *The disk was not mounted after a reboot.* This looks like a lost disk, and a rebuild would
//!   fill the file system below the mount point. The node therefore does not start and leaves the
//!   directory empty.
//! - *The disk is lost.* An operator confirms the loss once, with `--rebuild` or
//!   `quorate node rebuild`. The node then rejoins under the member's identity and is rebuilt.
//! - *A member was stopped before it received the first layout.* Its directory has the id that the
//!   peers know, so nothing is lost. The node starts normally and fetches the layout.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::join_all;

use quorate_base::env::{Clock, Entropy, Tasks, blocking, deadline_in, log};
use quorate_base::types::{DiskId, NodeId};
use quorate_cluster::membership::{
    FormerMember, Identity, MemberLookup, PreviousIdentity, is_rebuild_approved,
    query_former_member, resolve_previous_identity,
};
use quorate_network::net::{FrameMetadata, QuicConfig, QuicLimits, QuicTransport, Transport};
use quorate_store::{Disk, OsDisk};

use crate::cluster::addresses::resolve_addresses;
use crate::config::Config;
use crate::process::secrets::Secrets;
use crate::start::NodeEnvironment;

/// Timeout for one peer's response. When a cluster starts for the first time, no peer responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_000);
/// Maximum wait for the peers to notice that the member's previous process is down.
const FAILURE_DETECTION_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Empty frame metadata for a node that has no identity, layout or HLC time yet.
struct EmptyFrameMetadata;

impl FrameMetadata for EmptyFrameMetadata {
    fn outgoing(&self) -> (u64, u64) {
        (0, 0)
    }

    fn incoming(&self, _peer: NodeId, _layout_version: u64, _hybrid_time: u64) {}
}

/// The way in which a node treats its empty data directory when the peers know the node as a
/// member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyDirectory {
    /// The disk is not mounted, so the node must not start.
    Unmounted,
    /// The disk is lost, so the node rejoins under the member's identity and is rebuilt.
    Lost,
}

/// The injected dependencies that exist before the data directory is opened.
pub(crate) struct ProcessEnvironment {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) tasks: Arc<dyn Tasks>,
}

/// Returns the member that previously used the now empty data directory, if the node should rejoin
/// as that member.
///
/// # Errors
/// Returns an error if the disk may be unmounted, if the peers report the member as running, or if
/// they disagree about its identity. These cases need an operator.
pub(crate) async fn find_former_member(
    config: &Config,
    secrets: &Secrets,
    environment: &ProcessEnvironment,
    empty: EmptyDirectory,
) -> anyhow::Result<Option<FormerMember>> {
    if config.cluster.peers.is_empty() {
        return Ok(None);
    }
    let stored_identity = read_identity(&config.node.data_dir, &environment.tasks).await?;
    if stored_identity.as_ref().is_some_and(|identity| identity.cluster.is_some()) {
        return Ok(None);
    }
    let (address, mut seeds) = resolve_addresses(config, None).await?;
    seeds.retain(|seed| *seed != address);
    let transport = temporary_transport(config, secrets, environment)?;
    let name_and_address = (config.node.name.as_str(), address);
    // A node of its own may have the flag `--rebuild` at every start, even the first.
    let is_replacement = empty == EmptyDirectory::Lost && config.node.server.is_some();
    let result = query_until_settled(
        &*transport,
        environment,
        &seeds,
        name_and_address,
        (stored_identity.as_ref(), is_replacement),
    )
    .await;
    let is_lost = match &result {
        Ok(Some(member)) if empty == EmptyDirectory::Unmounted => {
            has_approval(&*transport, environment, &seeds, name_and_address, member).await
        }
        _ => empty == EmptyDirectory::Lost,
    };
    transport.close(Duration::from_millis(100)).await;
    match result? {
        Some(_) if !is_lost => bail!(
            "the data directory '{}' {}, but the cluster knows node {name} as a member. Check \
             that its disk is mounted. If the disk is lost, run 'quorate node rebuild {name}' on \
             another member and restart this node, or start this node once with --rebuild (or \
             QUORATE_REBUILD=1). The other members then restore its data",
            config.node.data_dir.display(),
            if stored_identity.is_none() { "is empty" } else { "belongs to a new node" },
            name = config.node.name,
        ),
        former => Ok(former),
    }
}

/// Returns whether any reachable member holds an operator's approval to rebuild `member`.
async fn has_approval(
    transport: &dyn Transport,
    environment: &ProcessEnvironment,
    seeds: &[SocketAddr],
    name_and_address: (&str, SocketAddr),
    member: &FormerMember,
) -> bool {
    let (peers, _) = query_peers(transport, environment, seeds, name_and_address).await;
    let deadline = deadline_in(&*environment.clock, RESPONSE_TIMEOUT);
    let requests =
        peers.into_iter().map(|peer| is_rebuild_approved(transport, peer, member, deadline));
    join_all(requests).await.contains(&true)
}

/// Reads the identity stored in `directory`. An empty directory stays empty.
async fn read_identity(
    directory: &Path,
    tasks: &Arc<dyn Tasks>,
) -> anyhow::Result<Option<Identity>> {
    let directory = directory.to_owned();
    let found = blocking(tasks, move || {
        let disk: Arc<dyn Disk> = Arc::new(OsDisk::open(&directory)?);
        Identity::peek(&disk)
    });
    Ok(found.await.context("the node is stopping")??)
}

/// Creates a transport with a throwaway node id on an ephemeral port.
pub(crate) fn temporary_transport(
    config: &Config,
    secrets: &Secrets,
    environment: &ProcessEnvironment,
) -> anyhow::Result<Arc<QuicTransport>> {
    let temporary_id = NodeId::from_bytes(environment.entropy.next_id());
    Ok(QuicTransport::bind(
        QuicConfig {
            listen: SocketAddr::new(config.peer.listen.ip(), 0),
            identity: secrets.identity(temporary_id)?,
            limits: QuicLimits { dial_timeout: RESPONSE_TIMEOUT, ..QuicLimits::default() },
        },
        Arc::clone(&environment.clock),
        Arc::clone(&environment.entropy),
        Arc::clone(&environment.tasks),
        Arc::new(EmptyFrameMetadata),
    )?)
}

/// Queries the peers until they agree that the member is down or that no such member exists. `own`
/// is the identity stored in the data directory.
async fn query_until_settled(
    transport: &dyn Transport,
    environment: &ProcessEnvironment,
    seeds: &[SocketAddr],
    (name, address): (&str, SocketAddr),
    (own, is_replacement): (Option<&Identity>, bool),
) -> anyhow::Result<Option<FormerMember>> {
    let deadline = deadline_in(&*environment.clock, FAILURE_DETECTION_TIMEOUT);
    loop {
        let (_, responses) = query_peers(transport, environment, seeds, (name, address)).await;
        if own.is_some_and(|own| matches_identity(own, &responses)) {
            return Ok(None);
        }
        match resolve_previous_identity(&responses) {
            // The member of a replaced disk exists, so its peers are only slow.
            PreviousIdentity::New
                if responses.is_empty()
                    && is_replacement
                    && environment.clock.monotonic() < deadline =>
            {
                environment.clock.sleep(RETRY_DELAY).await;
            }
            PreviousIdentity::New if responses.is_empty() => {
                log::info!("no configured peer responded; started as a new node");
                return Ok(None);
            }
            PreviousIdentity::New => return Ok(None),
            PreviousIdentity::Member(member) => return Ok(Some(member)),
            PreviousIdentity::Disputed(one, other) => bail!(
                "peers disagree on whether {name} at {address} is node {one} or node {other}: \
                 give this node a different name, or find out which data directory is correct"
            ),
            PreviousIdentity::StillUp if environment.clock.monotonic() < deadline => {
                environment.clock.sleep(RETRY_DELAY).await;
            }
            PreviousIdentity::StillUp => bail!(
                "this data directory is empty, but member {name} at {address} appears to be \
                 running: stop that member, or give this node a different name and address"
            ),
        }
    }
}

/// Returns whether the peers know this node by exactly the identity `own`, and remember no higher
/// boot count for it.
fn matches_identity(own: &Identity, responses: &[MemberLookup]) -> bool {
    let mut known = responses.iter().filter_map(|response| response.member.as_ref()).peekable();
    known.peek().is_some() && known.all(|member| member.node == own.node && member.boot <= own.boot)
}

/// Queries the seed peers, and then the members that the seeds report. Returns the nodes that
/// responded, and their responses.
async fn query_peers(
    transport: &dyn Transport,
    environment: &ProcessEnvironment,
    seeds: &[SocketAddr],
    name_and_address: (&str, SocketAddr),
) -> (Vec<NodeId>, Vec<MemberLookup>) {
    let query = |address: SocketAddr| async move {
        let deadline = deadline_in(&*environment.clock, RESPONSE_TIMEOUT);
        let node = transport.identify(address, deadline).await.ok()?;
        Some((node, query_former_member(transport, node, name_and_address, deadline).await.ok()?))
    };
    let mut queried: BTreeSet<SocketAddr> = seeds.iter().copied().collect();
    let mut responses: Vec<(NodeId, MemberLookup)> =
        join_all(queried.iter().map(|seed| query(*seed))).await.into_iter().flatten().collect();
    let named = responses.iter().flat_map(|(_, response)| response.others.clone());
    let others: BTreeSet<SocketAddr> = named.filter(|other| queried.insert(*other)).collect();
    responses.extend(join_all(others.into_iter().map(query)).await.into_iter().flatten());
    responses.into_iter().unzip()
}

/// Writes the identity of the member that lost its disk into the empty data directory.
///
/// # Errors
/// Returns an error if the identity cannot be written.
pub(crate) async fn adopt_identity(
    environment: &NodeEnvironment,
    name: &str,
    member: FormerMember,
) -> anyhow::Result<()> {
    log::warn!(
        name, node = %member.node, boot = member.boot,
        "found an empty data directory; rejoined as an existing member to be rebuilt"
    );
    let identity = Identity::rejoining(&member, DiskId::from_bytes(environment.entropy.next_id()));
    let (disk, meta, now) =
        (Arc::clone(&environment.disk), Arc::clone(&environment.meta), environment.clock.wall());
    let saved = blocking(&environment.tasks, move || {
        member.continue_markers(meta, now)?;
        identity.save(&disk)
    });
    Ok(saved.await.context("the node is stopping")??)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{adopt_identity, matches_identity, read_identity};
    use crate::{NodeEnvironment, StoredState};
    use quorate_base::env::{Entropy, OsClock, OsEntropy, Tasks, TokioTasks};
    use quorate_base::types::{ClusterId, NodeId};
    use quorate_cluster::membership::{FormerMember, Identity, Liveness, MemberLookup};
    use quorate_store::{Disk, MetaOptions, OsDisk, RocksMeta};

    fn remembered(node: NodeId, boot: u32) -> MemberLookup {
        let cluster = ClusterId::from_bytes([1; 16]);
        let member = FormerMember { cluster, node, boot, alive: 0, liveness: Liveness::Up };
        MemberLookup { member: Some(member), others: Vec::new() }
    }

    #[tokio::test]
    async fn reading_the_identity_leaves_an_empty_directory_empty() {
        let directory = tempfile::tempdir().unwrap();
        let tasks: Arc<dyn Tasks> = Arc::new(TokioTasks::current());

        assert_eq!(read_identity(directory.path(), &tasks).await.unwrap(), None);

        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn member_that_missed_the_first_layout_keeps_its_identity() {
        let directory = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(OsDisk::open(directory.path()).unwrap());
        let entropy = OsEntropy::new();
        let own = Identity::start(&disk, &entropy).unwrap();
        let other = NodeId::from_bytes(entropy.next_id());

        assert!(matches_identity(&own, &[MemberLookup::default(), remembered(own.node, own.boot)]));
        // The peers remember a directory with a higher boot count, or a different node.
        assert!(!matches_identity(&own, &[remembered(own.node, own.boot + 1)]));
        assert!(!matches_identity(&own, &[remembered(own.node, own.boot), remembered(other, 1)]));
        assert!(!matches_identity(&own, &[MemberLookup::default()]));
    }

    #[tokio::test]
    async fn rebuilt_directory_is_not_stale_even_if_the_old_clock_ran_ahead() {
        let directory = tempfile::tempdir().unwrap();
        let disk = |name: &str| -> Arc<dyn Disk> {
            Arc::new(OsDisk::open(&directory.path().join(name)).unwrap())
        };
        let meta = RocksMeta::open(&directory.path().join("meta"), MetaOptions::default()).unwrap();
        let environment = NodeEnvironment {
            clock: Arc::new(OsClock::new()),
            entropy: Arc::new(OsEntropy::new()),
            tasks: Arc::new(TokioTasks::current()),
            disk: disk("identity"),
            segments: disk("segments"),
            mounts: Arc::new(quorate_store::OsMounts),
            meta: Arc::new(meta),
        };
        let a_day_ahead = environment.clock.wall().0 + 86_400_000;
        let known = remembered(NodeId::from_bytes([2; 16]), 4).member.unwrap();
        let member = FormerMember { alive: a_day_ahead, liveness: Liveness::Down, ..known };

        adopt_identity(&environment, "n1", member).await.unwrap();
        let stored_state = StoredState::load(environment).await.unwrap();

        assert!(stored_state.identity.rebuilding);
        // Peers treat a directory as rolled back if it is older than the last activity that they
        // remember.
        assert!(stored_state.membership.startup.found > a_day_ahead);
    }
}
