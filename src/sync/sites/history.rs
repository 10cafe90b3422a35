//! Detection of a site that was restored from an older copy of its data directories.
//!
//! A site adds a random *mark* to its history whenever one of its nodes starts, and advances the
//! latest mark every minute. Each other site stores the latest mark that it was given. A site that
//! finds a mark of its own at another site, but not in its history, has lost state.
//!
//! # Invariants
//! 1. A node exchanges only site lists and marks with a site until that site stores a mark from
//!    after the node's start. Whatever the sites exchange later is therefore covered by a mark that
//!    no earlier copy contains.
//! 2. A stored mark is replaced by compare-and-swap, and only by a site whose history contains it.
//! 3. A node serves no client after its start until it has checked every site that responds.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::env::{Monotonic, UnixMillis, log};
use quorate_base::types::SortedMap;
use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;
use quorate_registry::RESTORE_DOCUMENT;

use super::channel::Peer;
use super::error::SiteError;
use super::list::{Membership, Site};
use super::service::Sites;
use super::sync::STATUS_TIMEOUT;

/// The route that returns, and optionally replaces, the caller's mark.
pub(super) const MARK_ROUTE: &str = "mark";
const HISTORY_DOCUMENT: &str = "local/site-history";
/// The number of marks that a history retains. It exceeds the number of nodes in a cluster.
const MARKS_MAX: usize = 1024;
/// The interval at which the latest mark advances, in milliseconds. It reveals the restore of a
/// snapshot that was taken while the nodes were running.
const ADVANCE_MILLIS: u64 = 60_000;
/// The number of calls in one check. Nodes that start together compete to replace the mark.
const CALLS_MAX: usize = 5;

/// A point in the history of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The random identity of a node's start.
    start: u64,
    /// The time on the site's own clock, which grows within one history.
    pub(super) time: UnixMillis,
}

/// The marks that one site stores.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct History {
    /// The marks of this site, oldest first.
    marks: Vec<Mark>,
    /// The time up to which every mark counts as known, because the mark was dropped from `marks` or
    /// the site has recovered from its loss.
    settled_until: UnixMillis,
    /// The latest mark of each other site, by cluster ID.
    others: SortedMap<String, Mark>,
}

impl History {
    pub(super) fn contains(&self, mark: Mark) -> bool {
        mark.time <= self.settled_until
            || self.marks.iter().any(|it| it.start == mark.start && it.time >= mark.time)
    }

    /// Returns the time of the latest mark that is not after `time`.
    pub(super) fn latest_until(&self, time: UnixMillis) -> UnixMillis {
        self.marks.iter().map(|it| it.time).rfind(|it| *it <= time).unwrap_or_default()
    }

    fn append(&mut self, start: u64, now: UnixMillis) {
        let latest = self.marks.last().map_or(0, |it| it.time.0).max(self.settled_until.0);
        self.marks.push(Mark { start, time: now.max(UnixMillis(latest.saturating_add(1))) });
        if self.marks.len() > MARKS_MAX {
            self.settled_until = self.settled_until.max(self.marks.remove(0).time);
        }
    }
}

/// The progress of this node's check with one other site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// The site's mark is in this site's history, but is older than the start of this node.
    Consistent,
    /// The sites may exchange data. The value is the mark that the other site is known to store.
    Complete(Option<Mark>),
}

/// The response to [`MARK_ROUTE`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct MarkReply {
    /// The stored mark of the caller.
    pub(super) mark: Option<Mark>,
    /// Whether the responding site is recovering from a restore. It then stores no marks.
    pub(super) is_restored: bool,
    /// The latest time at which the responding site is known to have received the registry.
    pub(super) registry_time: UnixMillis,
    /// The feature revision of the responding site, which version 0.4.0 does not report.
    #[serde(default)]
    revision: Option<u32>,
}

/// The expected mark and its replacement.
type MarkSwap = (Option<Mark>, Mark);

/// The lock that a check of one site holds, with the end and the error of the last failed check.
pub(super) type CheckLock = tokio::sync::Mutex<Option<(Monotonic, SiteError)>>;

impl Sites {
    pub(super) fn add_history_routes(&self) {
        self.add_route(MARK_ROUTE, |sites, sender: String, swap: Option<MarkSwap>| async move {
            sites.serve_mark(&sender, swap).await
        });
    }

    async fn serve_mark(
        &self,
        sender: &str,
        swap: Option<MarkSwap>,
    ) -> Result<MarkReply, SiteError> {
        let cluster = self.membership()?.list.require(sender)?.cluster.clone();
        let is_restored = self.registry().is_restored_site();
        if let Some((expected, next)) = swap.filter(|_| !is_restored) {
            let replace = |history: &mut History| {
                if history.others.get(&cluster).copied() == expected {
                    history.others.insert(cluster.clone(), next);
                }
            };
            // Every node of the sender requests the same replacement.
            if self.history()?.others.get(&cluster) != Some(&next) {
                self.change_history(replace).await?;
            }
            // The sender may have been restored, and then has an outdated mark of this site.
            if let Some(Check::Complete(stored)) = self.state.sync.lock().checks.get_mut(&cluster) {
                *stored = None;
            }
        }
        let synced = self.state.sync.lock().synced.map(|(_, at)| at).unwrap_or_default();
        let registry_time = synced.max(self.registry().credentials_changed());
        Ok(MarkReply {
            mark: self.history()?.others.get(&cluster).copied(),
            is_restored,
            registry_time,
            revision: Some(self.revision()),
        })
    }

    pub(super) fn history(&self) -> Result<Arc<History>, SiteError> {
        Ok(self.registry().document(HISTORY_DOCUMENT)?.unwrap_or_default())
    }

    async fn change_history(
        &self,
        edit: impl Fn(&mut History) + Send + Sync,
    ) -> Result<(), SiteError> {
        self.change_local(HISTORY_DOCUMENT, edit).await
    }

    /// Accepts the loss of the marks up to `time`, at the end of a recovery.
    pub(super) async fn settle_history(&self, time: UnixMillis) -> Result<(), SiteError> {
        let (start, now) = (self.entropy().next_u64(), self.clock().wall());
        self.change_history(|history| {
            history.settled_until = history.settled_until.max(time);
            history.append(start, now);
        })
        .await
    }

    /// Returns the latest mark, which is from after the start of this node.
    async fn latest_mark(&self) -> Result<Mark, SiteError> {
        let append = || {
            let (start, now) = (self.entropy().next_u64(), self.clock().wall());
            self.change_history(move |history| history.append(start, now))
        };
        self.state.has_start_mark.get_or_try_init(append).await?;
        self.history()?.marks.last().copied().ok_or(SiteError::Conflict)
    }

    /// Advances the latest mark if that is due.
    pub(super) async fn advance_mark(&self) -> Result<(), SiteError> {
        let (latest, now) = (self.latest_mark().await?, self.clock().wall());
        if now.0.saturating_sub(latest.time.0) < ADVANCE_MILLIS {
            return Ok(());
        }
        self.change_history(|history| {
            if let Some(mark) = history.marks.last_mut() {
                mark.time = mark.time.max(now);
            }
        })
        .await
    }

    /// Calls [`MARK_ROUTE`].
    pub(super) async fn call_mark(
        &self,
        own: &Membership,
        site: &Site,
        swap: Option<MarkSwap>,
    ) -> Result<MarkReply, SiteError> {
        let peer = Peer { site, sender: &own.local, key: &own.list.key };
        self.call_peer(peer, MARK_ROUTE, &swap, STATUS_TIMEOUT).await
    }

    pub(super) fn check_of(&self, site: &Site) -> Option<Check> {
        self.state.sync.lock().checks.get(&site.cluster).copied()
    }

    /// Fails unless this node may exchange data with `site`.
    #[boxed]
    pub(super) async fn require_checked(
        &self,
        own: &Membership,
        site: &Site,
    ) -> Result<(), SiteError> {
        let mut result = self.require_supported(&site.name);
        if result.is_ok() && !matches!(self.check_of(site), Some(Check::Complete(_))) {
            result = Box::pin(self.check_history(own, site)).await;
        }
        result.map_err(|error| SiteError::Unreachable {
            site: site.name.clone(),
            reason: error.cause(),
            outcome: Outcome::None,
        })
    }

    /// Checks the mark that `site` stores, and replaces it with the latest one.
    ///
    /// Concurrent callers share one check. Each check can write the histories of both sites, so one for
    /// each pending delivery would keep a starting node from storing its own mark.
    pub(super) async fn check_history(
        &self,
        own: &Membership,
        site: &Site,
    ) -> Result<(), SiteError> {
        let lock =
            Arc::clone(self.state.sync.lock().check_locks.entry(site.cluster.clone()).or_default());
        let arrived = self.clock().monotonic();
        let mut failure = lock.lock().await;
        if let Some((_, error)) = failure.as_ref().filter(|(ended, _)| *ended > arrived) {
            return Err(error.clone());
        }
        let result = Box::pin(self.exchange_marks(own, site)).await;
        *failure = result.clone().err().map(|error| (self.clock().monotonic(), error));
        result
    }

    async fn exchange_marks(&self, own: &Membership, site: &Site) -> Result<(), SiteError> {
        let latest = self.history()?.marks.last().copied();
        if latest.is_some() && self.check_of(site) == Some(Check::Complete(latest)) {
            return Ok(());
        }
        let mut swap = None;
        for _ in 0..CALLS_MAX {
            let reply = self.call_mark(own, site, swap).await?;
            if let Some(mark) = reply.mark {
                self.require_known(mark, &site.name).await?;
            }
            self.state.sync.lock().checks.entry(site.cluster.clone()).or_insert(Check::Consistent);
            self.check_release(own, site, reply.revision).await?;
            let latest = self.latest_mark().await?;
            if reply.is_restored || reply.mark == Some(latest) {
                let complete = Check::Complete(reply.mark);
                self.state.sync.lock().checks.insert(site.cluster.clone(), complete);
                return Ok(());
            }
            swap = Some((reply.mark, latest));
        }
        Err(SiteError::Conflict)
    }

    /// Starts the recovery, and fails, if this site has lost the mark that `witness` stores.
    async fn require_known(&self, mark: Mark, witness: &str) -> Result<(), SiteError> {
        if !self.history()?.contains(mark) {
            // This node may merely have missed the mark. A change fetches the committed history.
            self.change_history(|_| ()).await?;
        }
        if self.history()?.contains(mark) {
            return Ok(());
        }
        self.change_local(RESTORE_DOCUMENT, |it: &mut String| witness.clone_into(it)).await?;
        log::warn!(witness, "detected that this site was restored from an older copy");
        Err(SiteError::Refused("this site was restored from an older copy".to_owned()))
    }
}
