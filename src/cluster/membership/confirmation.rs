//! The confirmation of the data directory after a start, and the workers that exchange and store
//! commit numbers.
//!
//! The only witness of a lost commit may be any member, so a majority is not enough. A node asks
//! every member, and continues without one only after that member has had time to respond.
//!
//! # Failure handling
//! - *A witness cannot reach the rolled-back node.* A member that starts learns the commits that
//!   its peers have witnessed, so it is a witness before it votes.
//! - *A clone starts without a network, and is connected later.* It is not confirmed while gossip
//!   shows its original, and stops if that lasts. Peers record nothing about it.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::env::{Monotonic, NextStep, Step, Worker, blocking, deadline_in, log};
use quorate_base::types::NodeId;
use quorate_macros::boxed;
use quorate_store::StoreError;

use super::bootstrap::{Membership, MembershipReply, MembershipRequest};
use super::gossip::Liveness;
use super::incarnations::{IncarnationRecord, check_for_rollback};
use super::messages::{CommitQuery, CommitReport};
use super::witness::Witness;

/// The time that a member which appears down has to respond, after a majority has responded.
const DOWN_MEMBER_WAIT: Duration = Duration::from_secs(1);
/// The same time for a member that appears up.
const LIVE_MEMBER_WAIT: Duration = Duration::from_secs(6);
/// The time that gossip has to reveal the original of a possible clone.
const ORIGINAL_WAIT: Duration = Duration::from_secs(3);
/// The number of gossip rounds after which a duplicate cannot be a former incarnation that still
/// appears up.
const DUPLICATE_ROUNDS_MIN: u32 = 20;
/// The time that other messages have to carry a vote's commit number, before one is sent for it.
const NOTIFY_DELAY: Duration = Duration::from_millis(25);
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The progress of the confirmation since this node started.
#[derive(Default)]
pub(super) struct Confirmation {
    /// The peers that found no rollback.
    pub(super) confirmers: BTreeSet<NodeId>,
    majority_since: Option<Monotonic>,
    duplicate_since: Option<Monotonic>,
}

impl Membership {
    /// Makes this service exchange commit numbers. Call this before the node serves peers.
    pub fn rely_on(&self, witness: Arc<Witness>) {
        self.witness.get_or_init(|| witness);
    }

    /// Returns the witness of this node.
    #[must_use]
    pub fn witness(&self) -> Option<&Arc<Witness>> {
        self.witness.get()
    }

    /// Returns the workers that report this node's commits, and store those of its peers.
    pub fn witness_workers(self: &Arc<Self>) -> [Worker; 2] {
        let report: Step<Weak<Self>> =
            |it| async move { it.upgrade()?.report_own_votes().await }.boxed();
        let save: Step<Weak<Self>> = |it| {
            async move {
                let membership = it.upgrade()?;
                let saved = membership.save_witnessed().await;
                let next = match membership.witness().filter(|_| membership.is_idle()) {
                    Some(witness) => {
                        NextStep::called(&witness.changed()).within(SAVE_INTERVAL).unless_idle()
                    }
                    None => NextStep::after(SAVE_INTERVAL),
                };
                Some(next.with_error_of(&saved))
            }
            .boxed()
        };
        [
            Worker::new("own commits", NextStep::now(), Arc::downgrade(self), report),
            Worker::new("witnessed commits", NextStep::now(), Arc::downgrade(self), save),
        ]
    }

    async fn report_own_votes(&self) -> Option<NextStep> {
        let witness = self.witness()?;
        self.stop_if_commit_is_lost().await;
        let number = witness.own_votes();
        self.env.clock.sleep(NOTIFY_DELAY).await;
        if let Some(peer) = witness.peer_to_notify(number) {
            self.exchange_commits(peer).await;
        }
        Some(NextStep::called(&witness.wake))
    }

    async fn save_witnessed(&self) -> Result<(), StoreError> {
        let Some(witness) = self.witness().filter(|it| it.has_unsaved()).cloned() else {
            return Ok(());
        };
        blocking(&self.env.tasks, move || witness.save()).await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Completes the work of the witness before a shutdown.
    #[boxed]
    pub async fn flush_witness(&self) {
        if let Some(peer) = self.witness().and_then(|it| it.peer_to_notify(it.own_votes())) {
            self.exchange_commits(peer).await;
        }
        if let Err(error) = self.save_witnessed().await {
            log::warn!(%error, "failed to store the commit numbers of the peers");
        }
    }

    /// Asks every member whether this node was rolled back, without waiting for gossip to find it.
    pub async fn ask_all_members(&self) {
        join_all(self.unheard_members().into_iter().map(|it| self.exchange_commits(it))).await;
    }

    /// Compares commit numbers with `peer`, and returns whether it responded.
    #[boxed]
    pub(super) async fn exchange_commits(&self, peer: NodeId) -> bool {
        let query = self.commit_query(peer);
        let request = MembershipRequest::Clock { about: self.identity().node, commits: query };
        let deadline = deadline_in(&*self.env.clock, DOWN_MEMBER_WAIT);
        let reply = self.call_with_deadline(peer, &request, deadline).await;
        let Ok(MembershipReply::Clock { remembered, commits, .. }) = reply else { return false };
        self.check_peer_records(peer, remembered, query.zip(commits)).await;
        true
    }

    pub(super) fn commit_query(&self, peer: NodeId) -> Option<CommitQuery> {
        let wants_others = !self.confirmation.lock().confirmers.contains(&peer);
        Some(CommitQuery { testimony: self.witness()?.testimony_for(peer), wants_others })
    }

    pub(super) fn commit_report(
        &self,
        peer: NodeId,
        query: CommitQuery,
    ) -> Option<Box<CommitReport>> {
        let witness = self.witness()?;
        let testimony = witness.receive_request(peer, query.testimony);
        let mut others = if query.wants_others { witness.all() } else { Vec::new() };
        let layout = self.holder().current();
        others.retain(|(node, _)| {
            *node != peer && layout.as_ref().is_none_or(|it| it.member(*node).is_some())
        });
        Some(Box::new(CommitReport { testimony, others }))
    }

    /// Stops this node if the records of `peer` show a rollback, and otherwise counts the peer as
    /// a confirmer.
    pub(super) async fn check_peer_records(
        &self,
        peer: NodeId,
        record: Option<IncarnationRecord>,
        commits: Option<(CommitQuery, Box<CommitReport>)>,
    ) {
        if let Some((witness, (query, report))) = self.witness().zip(commits) {
            witness.receive_response(peer, query.testimony, report.testimony);
            report.others.iter().for_each(|(node, commit)| witness.observe(*node, *commit));
        }
        if let Some(Err(rollback)) = record.map(|it| check_for_rollback(self.state.startup, it)) {
            return self.stop_for_rollback(peer, &rollback.to_string()).await;
        }
        if self.stop_if_commit_is_lost().await {
            return;
        }
        self.confirmation.lock().confirmers.insert(peer);
        if !*self.confirmed.borrow() && self.has_majority(|_| true) {
            self.confirmation.lock().majority_since.get_or_insert(self.env.clock.monotonic());
        }
    }

    async fn stop_if_commit_is_lost(&self) -> bool {
        let Some(peer) = self.witness().and_then(|it| it.reporter()) else { return false };
        let evidence = "the data directory was rolled back to an earlier state: it lacks a commit \
                        that this node reported as durable";
        self.stop_for_rollback(peer, evidence).await;
        true
    }

    async fn stop_for_rollback(&self, peer: NodeId, evidence: &str) {
        let reason = format!(
            "{evidence} (reported by {}). The node may have lost acknowledged writes. If other \
             nodes hold replicas, empty its data directory and all node.disks, and start it once \
             with --rebuild. Otherwise keep them and run 'quorate salvage'",
            self.name(peer)
        );
        self.stop_permanently(reason).await;
    }

    /// Marks the data directory as outdated and signals the node to stop. The mark is durable,
    /// because a supervisor may restart the node.
    async fn stop_permanently(&self, reason: String) {
        if self.stop_reason.borrow().is_some() {
            return;
        }
        log::error!(%reason, "detected a rolled-back or cloned data directory; stopping the node");
        if let Err(error) = self.change_identity(|identity| identity.outdated = true).await {
            log::error!(%error, "failed to mark the data directory as rolled back");
        }
        self.stop_reason.send_replace(Some(reason));
    }

    /// Returns the other members that have not confirmed the data directory.
    fn unheard_members(&self) -> Vec<NodeId> {
        let (layout, me) = (self.holder().current(), self.identity().node);
        let confirmation = self.confirmation.lock();
        let members = layout.iter().flat_map(|it| it.members()).map(|member| member.node);
        members.filter(|it| *it != me && !confirmation.confirmers.contains(it)).collect()
    }

    /// Returns whether this node and the confirmers that `counts` accepts are a majority, or half
    /// of the disks of a sole server.
    fn has_majority(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        let Some(layout) = self.holder().current() else { return false };
        let (confirmation, members) = (self.confirmation.lock(), layout.members());
        let confirmers = members.iter().filter(|it| confirmation.confirmers.contains(&it.node));
        confirmers.filter(|it| counts(&it.node)).count() + 1 >= layout.read_quorum(members.len())
    }

    pub(super) fn may_be_clone(&self) -> bool {
        self.witness().is_some_and(|witness| witness.may_be_clone())
    }

    /// Marks the data directory as confirmed once a majority and all reachable members have found no
    /// rollback. Returns true only in the round that confirms the directory.
    pub(super) async fn confirm_data_directory(&self) -> bool {
        let is_decided = *self.confirmed.borrow() || self.stop_reason.borrow().is_some();
        if is_decided || self.yield_to_original().await {
            return false;
        }
        let peers = self.env.gossip.peers().into_iter();
        let up: BTreeSet<_> =
            peers.filter(|it| it.liveness == Liveness::Up).map(|it| it.node).collect();
        if !self.has_majority(|node| up.contains(node)) {
            return false;
        }
        let wait_for = |node| if up.contains(&node) { LIVE_MEMBER_WAIT } else { DOWN_MEMBER_WAIT };
        let waits = self.unheard_members().into_iter().map(wait_for);
        let wait = waits.chain(self.may_be_clone().then_some(ORIGINAL_WAIT)).max();
        let now = self.env.clock.monotonic();
        let waited = now.since(*self.confirmation.lock().majority_since.get_or_insert(now));
        if waited < wait.unwrap_or_default() {
            return false;
        }
        if let Some(witness) = self.witness() {
            witness.rule_out_clone();
        }
        !self.confirmed.send_replace(true)
    }

    /// Returns whether this node may be a clone of a running node, and stops it once that is certain.
    async fn yield_to_original(&self) -> bool {
        let original = self.env.gossip.duplicate().filter(|_| self.may_be_clone());
        self.witness().inspect(|witness| witness.note_original(original));
        let Some(address) = original else {
            self.confirmation.lock().duplicate_since = None;
            return false;
        };
        let now = self.env.clock.monotonic();
        let age = now.since(*self.confirmation.lock().duplicate_since.get_or_insert(now));
        if age >= self.env.gossip.round_interval() * DUPLICATE_ROUNDS_MIN {
            self.stop_permanently(super::clones::clone_message(address)).await;
        }
        true
    }
}
