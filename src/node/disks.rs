//! Each of a node's disks, and its capacity, for its operators and its peers.
//!
//! A capacity was a share and no limit in earlier releases, and may be any number in proportion to the others. So it is
//! a limit only where `node.capacity_is_limit` says so, and `status` warns that it exceeds the disks only there and
//! where `node.disks` is set. Elsewhere the log and `quorate disk list` tell.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use prometheus::IntGaugeVec;

use crate::admin::{
    AdminError, DiskChange, DiskInfo, DisksReport, ErrorKind, Finding, HealthLevel,
};
use crate::env::metrics::gauges;
use crate::membership::{Liveness, PeerState};
use crate::store::{DiskCondition, DiskFacts, DiskFolders, DiskRefusal};
use crate::types::ByteCount;

use super::config::Node as Configured;
use super::start::Node;
use super::status::name_of;

/// Gossip's fact of the disk that needs an operator most: its condition, how many need one, its folder.
const WORST_DISK: &str = "worst_disk";

/// Gossip's fact of how the capacity stands: one of these, or nothing.
const ROOM: &str = "room";
const REACHED: &str = "reached";
const EXCEEDS: &str = "exceeds";

/// Bytes of a folder that fit into a fact.
const FOLDER_BYTES_MAX: usize = 200;

static DISKS: LazyLock<IntGaugeVec> =
    LazyLock::new(|| gauges("quorate_disks", "This node's disks, by how they stand.", &["state"]));

static ROOMS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Of each disk that works: bytes free, in all, and held by extents.";
    gauges("quorate_disk_room_bytes", help, &["folder", "kind"])
});

static LIMIT: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "What this node holds and may hold, if its capacity is a limit.";
    gauges("quorate_capacity_bytes", help, &["kind"])
});

/// The name of a folder, the same however its slashes are written.
fn folder_name(folder: &Path) -> String {
    folder.components().collect::<PathBuf>().display().to_string()
}

/// The folders that a configuration names. The data folder has one name, even if `node.disks` has another for it.
pub(super) fn folders(configured: &Configured) -> DiskFolders {
    let real = |folder: &Path| std::fs::canonicalize(folder).ok();
    let named: Vec<String> = configured.disks.iter().map(|disk| folder_name(disk)).collect();
    let home = real(&configured.data_dir);
    let is_home = |name: &&String| home.is_some() && real(Path::new(name)) == home;
    let home = named.iter().find(is_home).cloned();
    DiskFolders { home: home.unwrap_or_else(|| folder_name(&configured.data_dir)), named }
}

/// The code of the finding about a disk, what has happened to it, and what to do.
struct Trouble {
    code: &'static str,
    what: &'static str,
    next: String,
}

/// `None` if the disk needs nobody.
fn trouble(condition: DiskCondition, folder: &str) -> Option<Trouble> {
    let or_lost = format!(
        "mount an empty disk there and type: quorate disk replace {folder}; or do without it: quorate disk retire \
         {folder}"
    );
    let (code, what, next) = match condition {
        DiskCondition::Failed => {
            ("DISK_FAILED", "has failed; its bytes are fetched to the other disks", or_lost)
        }
        DiskCondition::Missing => (
            "DISK_MISSING",
            "was not found; its bytes are fetched to the other disks",
            format!("mount it and start the node again; if it is lost, {or_lost}"),
        ),
        DiskCondition::Unused => (
            "DISK_UNUSED",
            "is named in node.disks and not used",
            format!(
                "quorate disk list says why; once the right disk is mounted there and empty: quorate disk replace \
                 {folder}"
            ),
        ),
        DiskCondition::Retiring => (
            "DISK_RETIRING",
            "retires, and not all its bytes are on other disks yet",
            "leave the node running, and keep the others up; quorate disk list shows what is left"
                .into(),
        ),
        DiskCondition::Ok
        | DiskCondition::Full
        | DiskCondition::Tables
        | DiskCondition::Retired => {
            return None;
        }
    };
    Some(Trouble { code, what, next })
}

/// What peers are told of these disks.
fn worst(disks: &[DiskFacts]) -> String {
    let troubled = || disks.iter().filter(|disk| trouble(disk.condition, "").is_some());
    let Some(worst) = troubled().max_by_key(|disk| disk.condition) else { return String::new() };
    let folder = if worst.folder.len() > FOLDER_BYTES_MAX { "FOLDER" } else { &worst.folder };
    format!("{} {} {folder}", worst.condition.name(), troubled().count())
}

/// What is wrong with the disks and the capacities of the nodes that are up.
pub(super) fn findings(peers: &[PeerState]) -> Vec<Finding> {
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    up.flat_map(|peer| [disk_finding(peer), capacity_finding(peer)]).flatten().collect()
}

/// Whether a peer refuses clients for its capacity, whatever room its disks have.
pub(super) fn is_at_capacity(peer: &PeerState) -> bool {
    peer.facts.get(ROOM).is_some_and(|room| room == REACHED)
}

fn disk_finding(peer: &PeerState) -> Option<Finding> {
    let mut told = peer.facts.get(WORST_DISK)?.splitn(3, ' ');
    let (condition, count, folder) = (told.next()?, told.next()?, told.next()?);
    let condition = DiskCondition::ALL.into_iter().find(|known| known.name() == condition)?;
    let (Trouble { code, what, next }, name) = (trouble(condition, folder)?, name_of(peer));
    let more = match count {
        "1" => String::new(),
        count => format!(" ({count} of its disks need a look)"),
    };
    Some(Finding {
        code: code.to_owned(),
        level: HealthLevel::Warn,
        summary: format!("disk {folder} of node {name} {what}{more}"),
        next: format!("on node {name}: {next}"),
    })
}

fn capacity_finding(peer: &PeerState) -> Option<Finding> {
    let name = name_of(peer);
    let set = format!("quorate layout stage set {name} --capacity SIZE && quorate layout commit");
    let (code, summary, next) = match peer.facts.get(ROOM)?.as_str() {
        REACHED => (
            "CAPACITY_REACHED",
            format!("node {name} holds as much as its capacity allows, and refuses more"),
            format!("delete objects, add nodes, or raise it: {set}"),
        ),
        EXCEEDS => (
            "CAPACITY_EXCEEDS_DISKS",
            format!(
                "the capacity of node {name} is more than its disks have: they are full before it has its share"
            ),
            format!("add a disk to node {name}, or lower it: {set}"),
        ),
        _ => return None,
    };
    Some(Finding { code: code.to_owned(), level: HealthLevel::Warn, summary, next })
}

fn refusal(refusal: &DiskRefusal) -> AdminError {
    let (kind, next) = match refusal {
        DiskRefusal::NoSuchDisk(_) => (ErrorKind::NotFound, "quorate disk list".to_owned()),
        DiskRefusal::NotRetiring(_) => (ErrorKind::Conflict, "quorate disk list".to_owned()),
        DiskRefusal::NotNamed(_) => {
            (ErrorKind::NotFound, "add it to node.disks, and start the node again".to_owned())
        }
        DiskRefusal::NoRoom { .. } => (
            ErrorKind::Conflict,
            "add a disk to node.disks and start the node again, or delete objects".to_owned(),
        ),
        DiskRefusal::InUse(folder) => {
            (ErrorKind::Conflict, format!("first: quorate disk retire {folder} --wait"))
        }
        DiskRefusal::StillThere(_) => (
            ErrorKind::Conflict,
            "mount a new disk there; to try the old one once more, start the node again".to_owned(),
        ),
        DiskRefusal::Unusable { .. } => (
            ErrorKind::Conflict,
            "mount the right disk there, and give it to the node's user; it must be empty"
                .to_owned(),
        ),
        DiskRefusal::Store(_) => (ErrorKind::Unavailable, "look at the node's log".to_owned()),
    };
    AdminError::new(kind, refusal.to_string()).next(next)
}

fn info(disk: DiskFacts) -> DiskInfo {
    DiskInfo {
        next: trouble(disk.condition, &disk.folder).map(|trouble| trouble.next),
        folder: disk.folder,
        id: disk.id,
        state: disk.condition,
        reason: disk.reason,
        total: disk.space.map(|space| ByteCount(space.total)),
        free: disk.space.map(|space| ByteCount(space.free)),
        held: disk.figures.map(|figures| ByteCount(figures.live_bytes)),
        extents_left: disk.extents_left,
    }
}

fn show(disks: &[DiskFacts]) {
    for condition in DiskCondition::ALL {
        let count = disks.iter().filter(|disk| disk.condition == condition).count();
        set(&DISKS, &[condition.name()], count as u64);
    }
    // A disk that was let go has no room any more.
    ROOMS.reset();
    for disk in disks {
        let Some(space) = disk.space else { continue };
        set(&ROOMS, &[&disk.folder, "free"], space.free);
        set(&ROOMS, &[&disk.folder, "total"], space.total);
        set(&ROOMS, &[&disk.folder, "held"], disk.figures.map_or(0, |it| it.live_bytes));
    }
}

fn set(gauges: &IntGaugeVec, labels: &[&str], value: u64) {
    gauges.with_label_values(labels).set(i64::try_from(value).unwrap_or(i64::MAX));
}

impl Node {
    /// What the layout says. It counts whole GiB, so the configuration tells more if it agrees.
    fn capacity(&self) -> ByteCount {
        let (layout, configured) = (self.membership.holder().current(), self.settings.capacity);
        let member = layout.as_ref().and_then(|it| it.member(self.coordinator.site().node));
        let in_force = member.map(|member| u64::from(member.capacity.0));
        in_force
            .filter(|gib| *gib != configured.0.div_ceil(1 << 30))
            .map_or(configured, ByteCount::gib)
    }

    /// The size of the disks that take bytes, if it is known and the capacity is more.
    fn disks_below_capacity(&self) -> Option<ByteCount> {
        let total = ByteCount(self.blobs.segments().space().ok()?.total);
        (total.0 > 0 && total < self.capacity()).then_some(total)
    }

    /// Says in the log if the capacity is more than the disks have.
    pub(super) fn warn_of_capacity(&self) {
        if let Some(total) = self.disks_below_capacity() {
            let capacity = self.capacity();
            tracing::warn!(
                "the capacity of {capacity} is more than the {total} that the disks have"
            );
        }
    }

    /// Holds the node to its capacity if that is a limit, and tells peers and metrics how its disks stand.
    pub(super) fn look_at_disks(&self) {
        let (disks, settings) = (self.blobs.segments(), &self.settings);
        // A node that is to own nothing still has to take writes until it has handed on what it has.
        let most = Some(self.capacity().0).filter(|most| *most > 0 && settings.capacity_is_limit);
        disks.limit_to(most);
        let (used, facts) = (disks.capacity_use(), disks.facts());
        show(&facts);
        if let Some(used) = used {
            set(&LIMIT, &["held"], used.held);
            set(&LIMIT, &["most"], used.most);
        }
        let is_meant = settings.capacity_is_limit || !settings.disks.named.is_empty();
        let room = match used {
            Some(used) if used.held >= used.most => REACHED,
            _ if is_meant && self.disks_below_capacity().is_some() => EXCEEDS,
            _ => "",
        };
        if is_meant || disks.are_several() {
            self.membership.gossip().publish(ROOM, room.to_owned());
            self.membership.gossip().publish(WORST_DISK, worst(&facts));
        }
    }

    /// This node's disks; before that, has a change made.
    pub(super) async fn change_disks(
        &self,
        change: Option<DiskChange>,
    ) -> Result<DisksReport, AdminError> {
        let (disks, name) = (self.blobs.segments(), |name: &str| folder_name(Path::new(name)));
        let changed = match change {
            None => Ok(()),
            Some(DiskChange::Retire(disk)) => disks.retire(&name(&disk)).await,
            Some(DiskChange::Keep(disk)) => disks.keep(&name(&disk)).await,
            Some(DiskChange::Replace(folder)) => disks.replace(&name(&folder)).await,
        };
        changed.map_err(|error| refusal(&error))?;
        // Who has just seen how the disks stand is to find the same in `status`.
        self.look_at_disks();
        Ok(DisksReport {
            node: self.settings.name.clone(),
            capacity: self.capacity(),
            capacity_is_limit: self.settings.capacity_is_limit,
            total: ByteCount(disks.space().map_or(0, |space| space.total)),
            disks: disks.facts().into_iter().map(info).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Configured, WORST_DISK, findings, folders, worst};
    use crate::membership::{Liveness, PeerState};
    use crate::store::{DiskCondition, DiskFacts};
    use crate::types::NodeId;

    fn disk(folder: &str, condition: DiskCondition) -> DiskFacts {
        let folder = folder.to_owned();
        let (id, reason, space, figures, extents_left) = (None, None, None, None, None);
        DiskFacts { folder, id, condition, reason, space, figures, extents_left }
    }

    fn peer(liveness: Liveness, disks: &[DiskFacts]) -> PeerState {
        let facts = [("name".to_owned(), "n2".to_owned()), (WORST_DISK.to_owned(), worst(disks))];
        PeerState {
            node: NodeId::from_bytes([1; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness,
            facts: BTreeMap::from(facts),
        }
    }

    #[test]
    fn peers_name_the_worst_disk_of_a_node_and_what_to_type() {
        let disks = [
            disk("/mnt/a", DiskCondition::Retiring),
            disk("/mnt/disk b", DiskCondition::Failed),
            disk("/mnt/c", DiskCondition::Ok),
        ];

        let found = findings(&[peer(Liveness::Up, &disks)]);

        assert_eq!((found.len(), found[0].code.as_str()), (1, "DISK_FAILED"));
        assert!(found[0].summary.starts_with("disk /mnt/disk b of node n2 has failed"));
        assert!(found[0].summary.contains("2 of its disks"));
        assert!(found[0].next.contains("quorate disk replace /mnt/disk b"));
        assert!(
            findings(&[peer(Liveness::Down, &disks), peer(Liveness::Up, &disks[2..])]).is_empty()
        );
    }

    #[test]
    fn the_data_folder_is_known_among_the_disks_by_any_of_its_paths() {
        let root = tempfile::tempdir().unwrap();
        let (data_dir, link) = (root.path().join("data"), root.path().join("link"));
        std::fs::create_dir(&data_dir).unwrap();
        std::os::unix::fs::symlink(&data_dir, &link).unwrap();
        let disks = vec!["/not//there/".into(), link.clone()];

        let folders = folders(&Configured { data_dir, disks, ..Configured::default() });

        assert_eq!(folders.home, link.to_str().unwrap());
        assert_eq!(folders.named, ["/not/there", folders.home.as_str()]);
    }
}
