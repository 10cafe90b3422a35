//! The names of the facts that nodes publish by gossip.

/// The node's name.
pub const NAME: &str = "name";
/// Its zone.
pub const ZONE: &str = "zone";
/// Its capacity in GiB.
pub const CAPACITY: &str = "capacity";
/// Its cluster id, empty before `cluster init`.
pub const CLUSTER: &str = "cluster";
/// Its layout version.
pub const LAYOUT: &str = "layout";
/// Its software version.
pub const VERSION: &str = "version";
/// Its last sign of life.
pub const ALIVE: &str = "alive";
/// How far it has been rebuilt, as `done/total` partitions; empty if nothing is rebuilt.
pub const REBUILDING: &str = "rebuilding";
/// `no` while it has no vote in rounds of ballots.
pub const VOTES: &str = "votes";
/// How its disk is.
pub const DISK: &str = "disk";
/// There if it can take part in changes of the members.
pub const SEATS: &str = "seats";
/// What its configuration says of storage classes.
pub const CLASSES: &str = "classes";
/// There if it knows encrypted and coded bytes, storage classes and quotas.
pub const KEPT: &str = "kept";
/// The node's feature revision, a number. A node that does not report it has revision 0.
pub const REVISION: &str = "revision";
/// The feature revision of this release. Raise it for a feature that older members would ignore or misread.
pub const CURRENT_REVISION: u32 = 1;

/// The feature revision in a node's facts.
#[must_use]
pub fn revision(facts: &std::collections::BTreeMap<String, String>) -> u32 {
    facts.get(REVISION).and_then(|text| text.parse().ok()).unwrap_or(0)
}
/// How many zone-unsafe objects it has counted. Releases that cannot re-encode objects do not publish it.
pub const ZONE_UNSAFE: &str = "zone_unsafe";
/// [`REENCODING_ACTIVE`] or [`REENCODING_STUCK`] while a plan waits for its re-encoding job; otherwise empty.
pub const REENCODING: &str = "reencoding";
/// The re-encoding job makes progress.
pub const REENCODING_ACTIVE: &str = "active";
/// The re-encoding job is halted or fails.
pub const REENCODING_STUCK: &str = "stuck";
