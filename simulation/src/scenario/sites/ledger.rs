//! The ledger of all writes, as the clients observed them. It knows nothing about stamps or merges.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use anyhow::{Context, ensure};
use quorate_base::types::NodeId;

use super::audit::Contents;

/// The prefix of the keys that belong to the key-value API.
pub(super) const ENTRY_PREFIX: &str = "kv/";

/// The position of a write in the ledger.
pub(super) type WriteId = usize;

/// The length of one line of an object's data.
const LINE_BYTES: usize = 8;
/// The interval within which the clocks may order two writes either way.
const CLOCK_RESOLUTION: Duration = Duration::from_millis(5);

/// The operation of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Stores or appends this number of lines.
    Put(usize),
    Delete,
    DeleteVersion,
    /// Sets a tag whose value is the ID of the write.
    Tag,
    /// Sets a compliance retention that outlasts the run.
    Retain,
    Hold,
    Release,
    /// Adds the ID of the write to a set, or 1 to a counter.
    Add,
}

/// The result that a client saw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    Rejected,
    Unknown,
}

/// One request that changes a key.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) id: WriteId,
    pub(super) key: String,
    pub(super) action: Action,
    /// The version that the write created or addressed, if it is known.
    pub(super) version: Option<String>,
    /// The ETag of an acknowledged PUT, without quotes.
    pub(super) etag: Option<String>,
    /// The site that served the write, or else the site that received it.
    pub(super) site: &'static str,
    /// The terms in which the write may have run.
    pub(super) terms: RangeInclusive<u64>,
    /// The interval in which the write may have taken effect.
    pub(super) time: Range<Duration>,
    pub(super) outcome: Outcome,
}

impl Write {
    pub(super) fn is_entry(&self) -> bool {
        self.key.starts_with(ENTRY_PREFIX)
    }

    pub(super) const fn is_put(&self) -> bool {
        matches!(self.action, Action::Put(_))
    }

    /// Returns whether the write replaces the key's current object.
    pub(super) fn replaces(&self) -> bool {
        self.is_put() || self.action == Action::Delete
    }

    pub(super) fn is_acknowledged(&self) -> bool {
        self.outcome == Outcome::Acknowledged
    }

    /// Returns whether this write ended before `other` started.
    pub(super) fn precedes(&self, other: &Self) -> bool {
        self.time.end.saturating_add(CLOCK_RESOLUTION) < other.time.start
    }

    /// Returns whether this write certainly took effect and must win against `other`.
    pub(super) fn supersedes(&self, other: &Self) -> bool {
        self.is_acknowledged() && other.precedes(self) && self.terms.start() >= other.terms.end()
    }

    pub(super) fn may_share_term(&self, other: &Self) -> bool {
        self.terms.start() <= other.terms.end() && other.terms.start() <= self.terms.end()
    }
}

/// A period in which one site could not exchange any message with the others.
#[derive(Clone, Debug)]
pub(super) struct Isolation {
    pub(super) site: &'static str,
    pub(super) time: Range<Duration>,
}

/// The writes of a run, and the events that limit what the sites could know about them.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) writes: Vec<Write>,
    pub(super) isolations: Vec<Isolation>,
    /// The writes that an audit found in a conflict bucket.
    pub(super) saved: BTreeSet<WriteId>,
    /// The access keys whose deletion was acknowledged.
    pub(super) revoked_keys: Vec<String>,
    /// The start of the current outage of the backup cluster.
    pub(super) backup_down_since: Option<Duration>,
    /// The start of the current period without incidents and random faults.
    pub(super) calm_since: Option<Duration>,
    /// Whether machines fail or responses are lost at random during this round.
    pub(super) has_random_faults: bool,
    /// The site and the machines that have a gray failure.
    pub(super) faulty: Option<(&'static str, Vec<NodeId>)>,
    /// The times at which all sites were found to agree.
    pub(super) audits: Vec<Duration>,
    /// The time up to which a failover has reported the writes of each failed site as replicated.
    pub(super) replicated_until: BTreeMap<String, Duration>,
    /// The name of the backup in replication rules.
    pub(super) backup_arn: Option<String>,
    /// The site that was destroyed.
    pub(super) lost_site: Option<&'static str>,
    /// The time of that destruction.
    pub(super) lost_at: Duration,
    /// The site that was removed while it was in sync.
    pub(super) removed_site: Option<&'static str>,
    pub(super) has_added_site: bool,
    /// The site or backup that has lost disks.
    pub(super) damaged_cluster: Option<&'static str>,
    /// The keys of which the backup has lost a version that no site had any more.
    pub(super) forfeited_keys: BTreeSet<String>,
    /// The contents that the model judged in the last audit.
    pub(super) audited: Contents,
}

/// Returns the data of a PUT. Every line names the write.
pub(super) fn data_of(id: WriteId, lines: usize) -> String {
    format!("{id:07}\n").repeat(lines)
}

impl Ledger {
    /// Iterates over the writes of `key` that may have taken effect.
    pub(super) fn of<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Write> {
        self.writes.iter().filter(move |it| it.key == key && it.outcome != Outcome::Rejected)
    }

    pub(super) fn has_audit_in(&self, period: Range<Duration>) -> bool {
        self.audits.iter().any(|time| period.contains(time))
    }

    /// Returns whether a client may have deleted the version that `write` created.
    pub(super) fn may_be_undone(&self, write: &Write) -> bool {
        self.of(&write.key)
            .any(|it| it.action == Action::DeleteVersion && it.version == write.version)
    }

    /// Returns whether `write` cannot have reached `site` by the time `until`.
    pub(super) fn is_hidden_from(&self, write: &Write, site: &str, until: Duration) -> bool {
        self.isolations.iter().any(|it| {
            (it.site == write.site) != (it.site == site)
                && it.time.start <= write.time.start
                && until < it.time.end
        })
    }

    /// Returns whether the site that served `later` may have known `earlier`.
    pub(super) fn may_have_seen(&self, later: &Write, earlier: &Write) -> bool {
        later.id != earlier.id
            && !later.precedes(earlier)
            && !self.is_hidden_from(earlier, later.site, later.time.end)
    }

    /// Checks that `data` consists of complete PUTs of `key`, and returns the last of them.
    pub(super) fn identify(&self, key: &str, data: &[u8]) -> anyhow::Result<WriteId> {
        let lines: Vec<&[u8]> = data.chunks(LINE_BYTES).collect();
        let mut last = None;
        for run in lines.chunk_by(|one, other| one == other) {
            last = String::from_utf8_lossy(run[0]).trim_end().parse().ok();
            let is_written =
                self.of(key).any(|it| Some(it.id) == last && it.action == Action::Put(run.len()));
            ensure!(is_written, "I5: {key} has data that no client wrote, named {last:?}");
        }
        last.with_context(|| format!("I5: {key} is empty"))
    }
}
