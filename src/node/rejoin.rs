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

use crate::env::{Clock, Entropy, Tasks, blocking, deadline_in};
use crate::membership::{
    FormerMember, Identity, MemberLookup, PreviousIdentity, is_rebuild_approved,
    query_former_member, resolve_previous_identity,
};
use crate::net::{FrameMetadata, QuicConfig, QuicLimits, QuicTransport, Transport};
use crate::store::{Disk, OsDisk};
use crate::types::{DiskId, NodeId};

use super::addresses::addresses;
use super::config::Config;
use super::secrets::Secrets;
use super::start::Seams;

/// Timeout for one peer's response. When a cluster starts for the first time, no peer responds.
const ANSWER_MAX: Duration = Duration::from_millis(1_000);
/// Maximum wait for the peers to notice that the member's previous process is down.
const FALLEN_WAIT: Duration = Duration::from_secs(20);
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// Empty link state for a node that has no identity, layout or HLC time yet.
struct NoFacts;

impl FrameMetadata for NoFacts {
    fn outgoing(&self) -> (u64, u64) {
        (0, 0)
    }

    fn incoming(&self, _peer: NodeId, _layout_version: u64, _hybrid_time: u64) {}
}

/// The interpretation of an empty data directory on a node that the peers know as a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyFolder {
    /// The disk is not mounted, so the node must not start.
    Unmounted,
    /// The disk is lost, so the node rejoins under the member's identity and is rebuilt.
    Lost,
}

/// The injected dependencies that exist before the data directory is opened.
pub(super) struct Outside {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) entropy: Arc<dyn Entropy>,
    pub(super) tasks: Arc<dyn Tasks>,
}

/// Returns the member that an empty data directory belonged to, if the node should rejoin as that
/// member.
///
/// # Errors
/// Returns an error if the disk may be unmounted, if the peers report the member as running, or if
/// they disagree about its identity. These cases need an operator.
pub(super) async fn recall(
    config: &Config,
    secret: &Secrets,
    outside: &Outside,
    empty: EmptyFolder,
) -> anyhow::Result<Option<FormerMember>> {
    if config.cluster.peers.is_empty() {
        return Ok(None);
    }
    let found = identity_in(&config.node.data_dir, &outside.tasks).await?;
    if found.as_ref().is_some_and(|identity| identity.cluster.is_some()) {
        return Ok(None);
    }
    let (address, mut seeds) = addresses(config, None).await?;
    seeds.retain(|seed| *seed != address);
    let transport = provisional(config, secret, outside)?;
    let who = (config.node.name.as_str(), address);
    let asked = ask_until_clear(&*transport, outside, &seeds, who, found.as_ref()).await;
    let is_lost = match &asked {
        Ok(Some(member)) if empty == EmptyFolder::Unmounted => {
            has_approval(&*transport, outside, &seeds, who, member).await
        }
        _ => empty == EmptyFolder::Lost,
    };
    transport.close(Duration::from_millis(100)).await;
    match asked? {
        Some(_) if !is_lost => bail!(
            "the data directory '{}' {}, but the cluster knows node {name} as a member. Check \
             that its disk is mounted. If the disk is lost, run 'quorate node rebuild {name}' on \
             another member and restart this node, or start this node once with --rebuild (or \
             QUORATE_REBUILD=1). The other members then restore its data",
            config.node.data_dir.display(),
            if found.is_none() { "is empty" } else { "belongs to a new node" },
            name = config.node.name,
        ),
        former => Ok(former),
    }
}

/// Returns whether any reachable member holds an operator's approval to rebuild `member`.
async fn has_approval(
    transport: &dyn Transport,
    outside: &Outside,
    seeds: &[SocketAddr],
    who: (&str, SocketAddr),
    member: &FormerMember,
) -> bool {
    let (peers, _) = ask_all(transport, outside, seeds, who).await;
    let deadline = deadline_in(&*outside.clock, ANSWER_MAX);
    let asked =
        peers.into_iter().map(|peer| is_rebuild_approved(transport, peer, member, deadline));
    join_all(asked).await.contains(&true)
}

/// Reads the identity stored in `folder`. An empty directory stays empty.
async fn identity_in(folder: &Path, tasks: &Arc<dyn Tasks>) -> anyhow::Result<Option<Identity>> {
    let folder = folder.to_owned();
    let found = blocking(tasks, move || {
        let disk: Arc<dyn Disk> = Arc::new(OsDisk::open(&folder)?);
        Identity::peek(&disk)
    });
    Ok(found.await.context("the node is stopping")??)
}

/// Creates a transport with a throwaway node id on an ephemeral port.
fn provisional(
    config: &Config,
    secret: &Secrets,
    outside: &Outside,
) -> anyhow::Result<Arc<QuicTransport>> {
    let nobody = NodeId::from_bytes(outside.entropy.next_id());
    Ok(QuicTransport::bind(
        QuicConfig {
            listen: SocketAddr::new(config.peer.listen.ip(), 0),
            identity: secret.identity(nobody)?,
            limits: QuicLimits { dial_timeout: ANSWER_MAX, ..QuicLimits::default() },
        },
        Arc::clone(&outside.clock),
        Arc::clone(&outside.entropy),
        Arc::clone(&outside.tasks),
        Arc::new(NoFacts),
    )?)
}

/// Queries the peers until they agree that the member is down or that no such member exists. `own`
/// is the identity stored in the data directory.
async fn ask_until_clear(
    transport: &dyn Transport,
    outside: &Outside,
    seeds: &[SocketAddr],
    (name, address): (&str, SocketAddr),
    own: Option<&Identity>,
) -> anyhow::Result<Option<FormerMember>> {
    let deadline = deadline_in(&*outside.clock, FALLEN_WAIT);
    loop {
        let (_, answers) = ask_all(transport, outside, seeds, (name, address)).await;
        if own.is_some_and(|own| is_meant(own, &answers)) {
            return Ok(None);
        }
        match resolve_previous_identity(&answers) {
            PreviousIdentity::New if answers.is_empty() => {
                tracing::info!("no configured peer responded; started as a new node");
                return Ok(None);
            }
            PreviousIdentity::New => return Ok(None),
            PreviousIdentity::Member(member) => return Ok(Some(member)),
            PreviousIdentity::Disputed(one, other) => bail!(
                "peers disagree on whether {name} at {address} is node {one} or node {other}: \
                 give this node a different name, or find out which data directory is correct"
            ),
            PreviousIdentity::StillUp if outside.clock.monotonic() < deadline => {
                outside.clock.sleep(ASK_AGAIN).await;
            }
            PreviousIdentity::StillUp => bail!(
                "this data directory is empty, but member {name} at {address} appears to be \
                 running: stop that member, or give this node a different name and address"
            ),
        }
    }
}

/// Returns whether the peers know exactly the identity `own`, and remember no later boot of it.
fn is_meant(own: &Identity, answers: &[MemberLookup]) -> bool {
    let mut known = answers.iter().filter_map(|answer| answer.member.as_ref()).peekable();
    known.peek().is_some() && known.all(|member| member.node == own.node && member.boot <= own.boot)
}

/// Queries the seeds and the members that they name. Returns the nodes that responded, and their responses.
async fn ask_all(
    transport: &dyn Transport,
    outside: &Outside,
    seeds: &[SocketAddr],
    who: (&str, SocketAddr),
) -> (Vec<NodeId>, Vec<MemberLookup>) {
    let ask = |address: SocketAddr| async move {
        let deadline = deadline_in(&*outside.clock, ANSWER_MAX);
        let node = transport.identify(address, deadline).await.ok()?;
        Some((node, query_former_member(transport, node, who, deadline).await.ok()?))
    };
    let mut asked: BTreeSet<SocketAddr> = seeds.iter().copied().collect();
    let mut answers: Vec<(NodeId, MemberLookup)> =
        join_all(asked.iter().map(|seed| ask(*seed))).await.into_iter().flatten().collect();
    let named = answers.iter().flat_map(|(_, answer)| answer.others.clone());
    let others: BTreeSet<SocketAddr> = named.filter(|other| asked.insert(*other)).collect();
    answers.extend(join_all(others.into_iter().map(ask)).await.into_iter().flatten());
    answers.into_iter().unzip()
}

/// Writes the identity of the member that lost its disk into the empty data directory.
///
/// # Errors
/// Returns an error if the identity cannot be written.
pub(super) async fn re_enter(
    seams: &Seams,
    name: &str,
    member: FormerMember,
) -> anyhow::Result<()> {
    tracing::warn!(
        name, node = %member.node, boot = member.boot,
        "found an empty data directory; rejoined as an existing member to be rebuilt"
    );
    let identity = Identity::re_entering(&member, DiskId::from_bytes(seams.entropy.next_id()));
    let (disk, meta, now) = (Arc::clone(&seams.disk), Arc::clone(&seams.meta), seams.clock.wall());
    let saved = blocking(&seams.tasks, move || {
        member.continue_signs(meta, now)?;
        identity.save(&disk)
    });
    Ok(saved.await.context("the node is stopping")??)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{identity_in, is_meant, re_enter};
    use crate::env::{Entropy, OsClock, OsEntropy, Tasks, TokioTasks};
    use crate::membership::{FormerMember, Identity, Liveness, MemberLookup};
    use crate::node::{Foundation, Seams};
    use crate::store::{Disk, MetaOptions, OsDisk, RocksMeta};
    use crate::types::{ClusterId, NodeId};

    fn remembered(node: NodeId, boot: u32) -> MemberLookup {
        let cluster = ClusterId::from_bytes([1; 16]);
        let member = FormerMember { cluster, node, boot, alive: 0, liveness: Liveness::Up };
        MemberLookup { member: Some(member), others: Vec::new() }
    }

    #[tokio::test]
    async fn a_folder_without_an_identity_stays_empty_when_it_is_looked_into() {
        let folder = tempfile::tempdir().unwrap();
        let tasks: Arc<dyn Tasks> = Arc::new(TokioTasks::current());

        assert_eq!(identity_in(folder.path(), &tasks).await.unwrap(), None);

        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_member_that_missed_the_first_layout_has_lost_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(OsDisk::open(folder.path()).unwrap());
        let entropy = OsEntropy::new();
        let own = Identity::start(&disk, &entropy).unwrap();
        let other = NodeId::from_bytes(entropy.next_id());

        assert!(is_meant(&own, &[MemberLookup::default(), remembered(own.node, own.boot)]));
        // The peers remember a directory with a higher boot count, or a different node.
        assert!(!is_meant(&own, &[remembered(own.node, own.boot + 1)]));
        assert!(!is_meant(&own, &[remembered(own.node, own.boot), remembered(other, 1)]));
        assert!(!is_meant(&own, &[MemberLookup::default()]));
    }

    #[tokio::test]
    async fn a_refilled_folder_is_no_outdated_one_though_the_lost_one_had_a_clock_that_was_ahead() {
        let folder = tempfile::tempdir().unwrap();
        let disk = |name: &str| -> Arc<dyn Disk> {
            Arc::new(OsDisk::open(&folder.path().join(name)).unwrap())
        };
        let meta = RocksMeta::open(&folder.path().join("meta"), MetaOptions::default()).unwrap();
        let seams = Seams {
            clock: Arc::new(OsClock::new()),
            entropy: Arc::new(OsEntropy::new()),
            tasks: Arc::new(TokioTasks::current()),
            disk: disk("identity"),
            segments: disk("segments"),
            mounts: Arc::new(crate::store::OsMounts),
            meta: Arc::new(meta),
        };
        let a_day_ahead = seams.clock.wall().0 + 86_400_000;
        let known = remembered(NodeId::from_bytes([2; 16]), 4).member.unwrap();
        let member = FormerMember { alive: a_day_ahead, liveness: Liveness::Down, ..known };

        re_enter(&seams, "n1", member).await.unwrap();
        let foundation = Foundation::lay(seams).await.unwrap();

        assert!(foundation.identity.rebuilding);
        // Peers treat a directory as rolled back if it is older than the last activity that they
        // remember.
        assert!(foundation.memory.awakening.found > a_day_ahead);
    }
}
