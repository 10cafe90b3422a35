//! The keys of the facts (key-value pairs) that nodes publish through gossip.

use std::collections::BTreeMap;

use quorate_base::types::NodeId;

/// The maximum length of a fact's value, in bytes. Gossip drops a longer value, because each round
/// carries the changed facts in one message of at most 64 KiB.
pub const VALUE_BYTES_MAX: usize = 2_048;

/// The node's name.
pub const NAME: &str = "name";
/// The node's zone.
pub const ZONE: &str = "zone";
/// The node's server. It is absent unless `node.server` is set.
pub const SERVER: &str = "server";
/// The ID and the port of the endpoint of the node's server, as `ID:PORT`.
pub const ENDPOINT: &str = "endpoint";
/// The node's data directory, which is published together with [`SERVER`].
pub const DATA_DIR: &str = "data_dir";
/// The node's capacity in GiB.
pub const CAPACITY: &str = "capacity";
/// The node's cluster ID, which is empty before `cluster init`.
pub const CLUSTER: &str = "cluster";
/// The node's active layout version.
pub const LAYOUT: &str = "layout";
/// The node's software version.
pub const VERSION: &str = "version";
/// The node's latest liveness marker.
pub const ALIVE: &str = "alive";
/// Rebuild progress as `done/total` partitions, or empty if no rebuild is running.
pub const REBUILDING: &str = "rebuilding";
/// Whether the node can vote in Paxos rounds. The value is `no` while it cannot.
pub const VOTES: &str = "votes";
/// The health of the node's disk.
pub const DISK: &str = "disk";
/// A marker without which the previous release refuses to change the members.
pub const SUPPORTS_RECONFIGURATION: &str = "seats";
/// The node's storage class configuration.
pub const CLASSES: &str = "classes";
/// A marker without which the previous release refuses encryption, storage classes and quotas.
pub const SUPPORTS_STORAGE_FEATURES: &str = "kept";
/// The node's feature revision, a number. A node that does not report it has revision 0.
pub const REVISION: &str = "revision";
/// The feature revision of this release. `features.rs` lists the features of each revision.
pub const CURRENT_REVISION: u32 = 16;
/// The feature revision of the previous release, 0.4.0. A hold keeps a cluster at this revision, and
/// a peer or site that announces less is refused.
pub const PREVIOUS_REVISION: u32 = 15;

/// Returns the feature revision in a node's facts.
#[must_use]
pub fn revision(facts: &BTreeMap<String, String>) -> u32 {
    facts.get(REVISION).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Returns the feature revision in a node's facts, or `None` if the node has yet to publish it.
#[must_use]
pub fn announced_revision(facts: &BTreeMap<String, String>) -> Option<u32> {
    (facts.contains_key(REVISION) || facts.contains_key(ZONE)).then(|| revision(facts))
}

/// The last known feature revisions of absent members, as `ID:REVISION` pairs separated by commas.
/// Gossip forgets a dead node, so a node that joins later or is rebuilt has no other source for them.
pub const OUT_REVISIONS: &str = "out_revisions";
/// The maximum length of one pair in [`OUT_REVISIONS`], including its separators.
const OUT_REVISION_BYTES_MAX: usize = 44;

/// Returns the value of [`OUT_REVISIONS`]. It omits the revisions that do not fit.
#[must_use]
pub fn encode_out_revisions(revisions: impl Iterator<Item = (NodeId, u32)>) -> String {
    let pairs: Vec<String> = revisions
        .take(VALUE_BYTES_MAX / OUT_REVISION_BYTES_MAX)
        .map(|(node, revision)| format!("{node}:{revision}"))
        .collect();
    pairs.join(",")
}

/// Returns the [`OUT_REVISIONS`] in a node's facts.
#[must_use]
pub fn out_revisions(facts: &BTreeMap<String, String>) -> BTreeMap<NodeId, u32> {
    let parse = |pair: &str| -> Option<(NodeId, u32)> {
        let (node, revision) = pair.split_once(':')?;
        Some((node.parse().ok()?, revision.parse().ok()?))
    };
    facts.get(OUT_REVISIONS).map_or("", String::as_str).split(',').filter_map(parse).collect()
}

/// The node's count of objects that would not survive the loss of a zone.
pub const ZONE_UNSAFE: &str = "zone_unsafe";
/// The reason why the node's time is not confirmed, as a verb phrase. It is empty if there is none.
pub const TIME_FAULT: &str = "time_fault";
/// The fault of the node's audit log, as a verb phrase. The value is empty if there is no fault.
pub const AUDIT_FAULT: &str = "audit_fault";
/// The name of a bucket in which the node's packer keeps failing. Otherwise, the value is empty.
pub const PACKING_STALLED: &str = "packing_stalled";
/// [`REENCODING_ACTIVE`] or [`REENCODING_STUCK`] while a cluster plan waits for the node's
/// re-encoding job. Otherwise, the value is empty.
pub const REENCODING: &str = "reencoding";
/// The value of [`REENCODING`] while the job is making progress.
pub const REENCODING_ACTIVE: &str = "active";
/// The value of [`REENCODING`] while the job is halted or failing.
pub const REENCODING_STUCK: &str = "stuck";
/// The overdue changes that the node must deliver, by target, as JSON. The value is empty if there
/// are none.
pub const BACKLOGS: &str = "backlogs";
/// The names of the node's backlogs of background work that keep growing, or an empty value.
pub const GROWING_BACKLOGS: &str = "growing";
/// The gossip key whose value is non-empty while a node fails to fetch extents that objects refer
/// to.
pub const UNFETCHABLE: &str = "unfetchable";
/// The gossip key whose value is non-empty while a node lacks more extents than it reports.
pub const FETCH_BACKLOG: &str = "fetch_backlog";
/// The gossip key of the storage classes whose code is `auto`.
pub const AUTOMATIC_CLASSES: &str = "class_auto";
/// The gossip key whose value is non-empty while the node knows of extents that it has yet to fetch.
pub const FETCHING: &str = "fetching";
/// The value of [`FETCHING`] while some of those extents are corrupt here, or cannot be fetched.
pub const AFTER_DAMAGE: &str = "damaged";
/// The gossip key whose value is non-empty while a disk of a server is known to lack no extent.
pub const HAS_ALL_EXTENTS: &str = "has_all";
