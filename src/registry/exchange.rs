//! Anti-entropy for the fully replicated tables. It delivers changes to members that missed them,
//! and completes changes whose coordinator failed.
//!
//! Every two seconds, each member compares its tables with those of one metadata voter and one
//! other peer. It thus reaches a majority of the voters within seconds, in a cluster of any size.
//! Members also exchange accepted Paxos values. A committed change therefore survives even the loss
//! of the only member that knew of the commit. A member acts only on values that are known to be
//! committed.
//!
//! If all members run in this process, an idle member rests. It then compares its tables with all
//! voters often enough to stay fresh, and at once when it becomes active. The idle members of one
//! of several servers rest between their [slots](super::exchange_slots).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::codec::murmur128;
use quorate_base::env::{NextStep, Step, Worker, blocking, log, probe};
use quorate_base::ring::{Layout, METADATA_VOTERS_MAX, Partition};
use quorate_base::types::{NodeId, SortedMap};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{
    Outcome, PeerView, ReadDetail, ReplicationError, Resolution, RowKey, TableId, TableSnapshot,
    UndecidedRows, WritePurpose,
};
use quorate_macros::boxed;
use quorate_store::FamilyVersion;

use super::changes::call_peer;
use super::error::RegistryError;
use super::exchange_slots::{Slot, TableVersions};
use super::lease::Moment;
use super::messages::{RegistryReply, RegistryRequest};
use super::replicated_tables::{
    TABLES, has_layout_row, paxos_read, registry_row_write, tables_between,
};
use super::service::Registry;

/// Interval between exchanges with a peer.
pub(super) const EXCHANGE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between exchanges until this node has caught up for the first time.
const INITIAL_EXCHANGE_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum number of exchanges without activity before a member rests.
const IDLE_TURNS_MIN: usize = 30;
/// The longest rest, which is also limited to a quarter of the maximum staleness.
const REST_MAX: Duration = Duration::from_secs(600);
/// The longest delay between new activity and the exchange that ends a rest.
const WAKE_DELAY: Duration = Duration::from_millis(20);
/// Target size in bytes of the rows in one message. It is well below the message size limit.
const MAX_PAGE_BYTES: usize = 1 << 20;

/// Page of rows from a fully replicated table, ordered by sort key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct TableRows {
    pub(super) rows: Vec<(Bytes, Bytes)>,
    /// Rows in this page that are not known to be committed.
    #[serde(default, skip_serializing_if = "UndecidedRows::is_empty")]
    pub(super) undecided: UndecidedRows,
}

/// Size in bytes above which a row is compared on its own, and not only as part of its group.
const LARGE_ROW_BYTES: usize = 4096;

/// Compact description of the rows that a member has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct KnownRows {
    /// Digest of each group of rows. The hash of a row's key selects its group.
    pub(super) groups: Vec<u64>,
    /// Digests of the large rows that are committed.
    pub(super) large: BTreeSet<u64>,
}

/// One member's complete replica of a fully replicated table.
pub(super) struct FullTable(TableSnapshot);

fn group_of(sort: &[u8], groups: usize) -> usize {
    (murmur128(sort) % groups.max(1) as u128) as usize
}

impl FullTable {
    /// Iterates over the hashes of all rows and commit states, each with its sort key.
    fn hashes(&self) -> impl Iterator<Item = (&Bytes, u128)> {
        let rows = self.0.rows.iter().map(|row| (row, 0));
        let all = rows.chain(self.0.undecided.iter().map(|row| (row, 1)));
        all.map(|((sort, record), kind)| {
            (sort, murmur128(&[&sort[..], &[kind], &record[..]].concat()))
        })
    }

    /// Returns a digest of all rows and their commit states.
    fn digest(&self) -> u128 {
        // Addition makes the digest independent of the row order.
        self.hashes().map(|(_, hash)| hash).fold(0, u128::wrapping_add)
    }

    /// Divides the rows into `groups` groups, and returns the digest of each group.
    fn group_digests(&self, groups: usize) -> Vec<u64> {
        let mut digests = vec![0_u64; groups];
        for (sort, hash) in self.hashes() {
            if let Some(digest) = digests.get_mut(group_of(sort, groups)) {
                *digest = digest.wrapping_add(hash as u64);
            }
        }
        digests
    }

    /// Iterates over the digests of the large rows that are committed, each with its sort key.
    fn large_rows(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        let large = self.0.rows.iter().filter(|(sort, record)| {
            record.len() > LARGE_ROW_BYTES && !self.0.undecided.contains_key(*sort)
        });
        large.map(|(sort, record)| (sort, murmur128(record) as u64))
    }

    fn known_rows(&self) -> KnownRows {
        // This number balances the size of the digests against the size of one differing group.
        let groups = self.group_digests(4 * self.0.rows.len().isqrt());
        KnownRows { groups, large: self.large_rows().map(|(_, digest)| digest).collect() }
    }

    /// Drops the rows that a peer is known to have.
    pub(super) fn differing_from(mut self, theirs: &KnownRows) -> Self {
        let ours = self.group_digests(theirs.groups.len());
        let shared = self.large_rows().filter(|(_, digest)| theirs.large.contains(digest));
        let shared: BTreeSet<Bytes> = shared.map(|(sort, _)| sort.clone()).collect();
        self.0.rows.retain(|sort, _| {
            let group = group_of(sort, ours.len());
            (ours.is_empty() || ours.get(group) != theirs.groups.get(group))
                && !shared.contains(sort)
        });
        self
    }

    /// Returns the rows after `after` that fit in one message. The page is empty only if no rows
    /// remain.
    pub(super) fn page(mut self, after: &Bytes) -> TableRows {
        let mut bytes = 0;
        let mut page = TableRows::default();
        let rows = self.0.rows.into_iter().filter(|(sort, _)| after.is_empty() || sort > after);
        for (sort, record) in rows {
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
            bytes += sort.len() + record.len();
            if let Some(committed) = self.0.undecided.remove(&sort) {
                bytes += committed.len();
                page.undecided.insert(sort.clone(), committed);
            }
            page.rows.push((sort, record));
        }
        page
    }

    /// Returns whether this table already has a peer's row, with the same commit state.
    fn has(&self, (sort, record): &(Bytes, Bytes), theirs: &UndecidedRows) -> bool {
        self.0.rows.get(sort) == Some(record) && self.0.undecided.get(sort) == theirs.get(sort)
    }
}

/// Cached summary of a table, which members use to compare the table. The table is reread only
/// after it changes.
#[derive(Clone, Debug)]
pub(super) struct TableSummary {
    pub(super) digest: u128,
    /// Sort keys of the rows that are not known to be committed.
    pub(super) undecided: Vec<Bytes>,
}

/// Summary of each table, with the table's change counter at the time that the summary was
/// computed.
pub(super) type TableSummaries = Mutex<SortedMap<TableId, (FamilyVersion, TableSummary)>>;

/// State of the exchange worker.
#[derive(Default)]
struct ExchangeState {
    /// Counter that selects peers in round-robin order.
    peer_index: usize,
    /// Rows that were still uncommitted at the previous exchange.
    pending: BTreeSet<(TableId, Bytes)>,
    /// The node's activity at the previous exchange, and the number of exchanges since it changed.
    activity: u64,
    idle_turns: usize,
    /// Whether the worker has rested since the previous exchange.
    has_rested: bool,
    /// The slot until which the worker has rested, if the cluster has other servers.
    slot: Option<Slot>,
    /// The versions of the tables when the siblings were last compared with them.
    shared: Option<TableVersions>,
}

/// Returns the metadata voters against which freshness is measured. During a change of the voter
/// set, these are the old voters, because the new voters may not have any data yet.
pub(super) fn established_voters(layout: &Layout) -> Vec<NodeId> {
    let voters = layout.voters();
    let before: Vec<NodeId> = voters.shift.before.iter().map(|it| it.node).collect();
    if before.is_empty() { voters.nodes } else { before }
}

/// Returns the `count` peers whose turn it is, in round-robin order.
fn in_turn(peers: &[NodeId], turn: usize, count: usize) -> impl Iterator<Item = NodeId> + Send {
    let first = turn.wrapping_mul(count) % peers.len().max(1);
    peers.iter().copied().cycle().skip(first).take(count.min(peers.len()))
}

/// Builds the error for a peer that could not read its own replica.
fn peer_read_error(peers: &dyn PeerView, peer: NodeId) -> RegistryError {
    let reason = format!("node {} cannot read its replica of the registry", peers.name_of(peer));
    RegistryError::Unavailable { outcome: Outcome::None, reason }
}

impl Registry {
    /// Reads a whole table and applies `view` to it. This runs on a blocking thread, because the
    /// table has a row for every bucket or credential that ever existed.
    pub(super) async fn full_table<T: Send + 'static>(
        &self,
        table: TableId,
        view: impl FnOnce(FullTable) -> T + Send + 'static,
    ) -> Result<T, ReplicationError> {
        let replica = Arc::clone(self.coordinator.replica());
        probe::sometimes("a fully replicated table is read in full");
        let work = move || replica.full_copy(table).map(|rows| view(FullTable(rows)));
        self.coordinator.replica().rows().scan_with(move |_| Ok(work())).await?
    }

    /// Reads one row of the local replica of a table.
    pub(super) async fn read_row(
        &self,
        table: TableId,
        sort: String,
    ) -> Result<FullTable, ReplicationError> {
        let rows = self.coordinator.replica().rows().clone();
        let work = move || TableSnapshot::read_one(&rows, table, sort.as_bytes()).map(FullTable);
        self.coordinator.replica().rows().scan_with(move |_| Ok(work())).await?
    }

    /// Returns the current summary of a table.
    pub(super) fn table_summary(
        &self,
        table: TableId,
    ) -> BoxFuture<'_, Result<TableSummary, ReplicationError>> {
        Box::pin(async move {
            let version = self.coordinator.replica().rows().edition(table.family());
            let cached = self.summaries.lock().get(&table).cloned();
            if let Some((_, summary)) =
                cached.filter(|(cached_version, _)| Some(*cached_version) == version)
            {
                return Ok(summary);
            }
            let summary = self.full_table(table, |local| TableSummary {
                digest: local.digest(),
                undecided: local.0.undecided.into_keys().collect(),
            });
            let summary = summary.await?;
            self.summaries
                .lock()
                .extend(version.map(|version| (table, (version, summary.clone()))));
            Ok(summary)
        })
    }

    /// Returns the worker that compares the tables with each peer in turn and merges the
    /// differences.
    pub(super) fn exchange_worker(&self) -> Worker {
        let step: Step<(Self, ExchangeState)> = |(registry, exchange_state)| {
            async move {
                match registry.freshness.is_restarting() {
                    true => Box::pin(registry.sync_after_restart()).await,
                    false => registry.exchange_next(exchange_state).await,
                }
                let rest = registry.plan_rest(exchange_state);
                exchange_state.has_rested = rest.is_some();
                Some(match rest {
                    Some(rest) => NextStep::after(WAKE_DELAY).unless_idle_for(rest),
                    None => registry.next_exchange(),
                })
            }
            .boxed()
        };
        let state = (self.clone(), ExchangeState::default());
        Worker::new("full copy exchange", self.next_exchange(), state, step)
    }

    /// Returns the time for which this node may rest, once it has had a turn with every peer since
    /// its last activity. The rest is long if only this process can change the registry.
    fn plan_rest(&self, state: &mut ExchangeState) -> Option<Duration> {
        state.slot = None;
        let layout = self.coordinator.layout().ok()?;
        let is_settled = state.idle_turns >= IDLE_TURNS_MIN.max(layout.members().len())
            && state.pending.is_empty()
            && self.freshness.has_synced();
        if !is_settled {
            return None;
        }
        let (context, transport) = (self.coordinator.context(), self.coordinator.transport());
        let is_nearby = |node| transport.is_local(node) && self.coordinator.is_live(node);
        if layout.members().iter().all(|it| it.node == context.node || is_nearby(it.node)) {
            return Some(REST_MAX.min(self.freshness.max_staleness / 4));
        }
        state.slot = self.slot(&layout);
        state.slot.map(|slot| slot.due_in(context.clock.wall()))
    }

    fn next_exchange(&self) -> NextStep {
        if self.freshness.is_restarting() {
            return NextStep::now();
        }
        NextStep::after(if self.freshness.has_synced() {
            EXCHANGE_INTERVAL
        } else {
            INITIAL_EXCHANGE_INTERVAL
        })
    }

    /// Returns those of the live `peers` whose turn it is.
    fn choose_peers(
        &self,
        state: &ExchangeState,
        peers: &[NodeId],
        (voters, for_lease): (&[NodeId], usize),
    ) -> Vec<NodeId> {
        let (voting, mut others): (Vec<NodeId>, Vec<NodeId>) =
            peers.iter().copied().partition(|peer| voters.contains(peer));
        // A wide erasure code adds voters, of which a majority must be reached in the same time.
        let count = voters.len().div_ceil(METADATA_VOTERS_MAX).max(for_lease);
        let Some(slot) = state.slot else {
            let (turn, count) =
                (state.peer_index, if state.has_rested { voters.len() } else { count });
            return in_turn(&voting, turn, count).chain(in_turn(&others, turn, 1)).collect();
        };
        // Every slot must reach another server. Freshness may also need the local voters.
        let is_local = |peer: &NodeId| self.coordinator.transport().is_local(*peer);
        let (local, remote): (Vec<NodeId>, Vec<NodeId>) = voting.into_iter().partition(is_local);
        others.retain(|peer| !is_local(peer));
        let turn = slot.turn(self.coordinator.context().clock.wall());
        let chosen = in_turn(&remote, turn, count).chain(in_turn(&local, turn, count));
        chosen.chain(in_turn(&others, turn, 1)).collect()
    }

    async fn exchange_next(&self, exchange_state: &mut ExchangeState) {
        let Ok(layout) = self.coordinator.layout() else { return };
        let context = self.coordinator.context();
        let (me, activity) = (context.node, context.activity().count());
        let is_idle = std::mem::replace(&mut exchange_state.activity, activity) == activity;
        exchange_state.idle_turns = if is_idle { exchange_state.idle_turns + 1 } else { 0 };
        let members: Vec<NodeId> = layout.members().iter().map(|member| member.node).collect();
        let is_up = |node: &NodeId| self.coordinator.peers().liveness(*node) == Liveness::Up;
        let peers: Vec<NodeId> =
            members.iter().copied().filter(|node| *node != me && is_up(node)).collect();
        exchange_state.peer_index = exchange_state.peer_index.wrapping_add(1);
        let voters = established_voters(&layout);
        self.coordinator.set_registry_voters(&voters);
        exchange_state.slot.take_if(|_| !is_idle);
        let for_lease = self.voters_for_lease(&layout);
        let chosen = self.choose_peers(exchange_state, &peers, (&voters, for_lease));
        self.compare_and_wake_siblings(&layout, chosen, &mut exchange_state.shared).await;
        exchange_state.pending =
            self.resolve_uncommitted(std::mem::take(&mut exchange_state.pending)).await;
        if peers.is_empty() && members.len() > 1 {
            return;
        }
        if !self.freshness.has_synced() && !exchange_state.pending.is_empty() {
            // A bucket that was just created may exist here only as an accepted value, in which
            // case this node would reject writes to the bucket.
            probe::sometimes("a joining node waits until registry changes in flight are committed");
            return;
        }
        self.freshness.record_comparison(me, context.clock.wall());
        let Some(time) = self.freshness.majority_time(&voters, layout.read_quorum(voters.len()))
        else {
            return;
        };
        if (!is_idle || !self.freshness.has_synced()) && self.freshness.should_persist(time) {
            let freshness = Arc::clone(&self.freshness);
            let result = blocking(&context.tasks, move || freshness.persist(time)).await;
            if let Some(Err(error)) = result {
                log::warn!(%error, "failed to store the time of the last registry sync");
            }
        }
        self.freshness.advance(time);
    }

    /// Merges all fully replicated tables from `peer`. Returns whether this node now has all
    /// committed rows known to `peer`.
    pub(super) async fn exchange_all(&self, peer: NodeId) -> Result<bool, RegistryError> {
        let (mut merged, pair) = (true, [self.coordinator.context().node, peer]);
        for table in tables_between(&*self.coordinator.layout()?, pair) {
            merged &= self.exchange(peer, table).await?;
        }
        Ok(merged)
    }

    /// Works like [`Registry::exchange_all`], but for a single table.
    pub(super) async fn exchange(
        &self,
        peer: NodeId,
        table: TableId,
    ) -> Result<bool, RegistryError> {
        if self.digests_match(peer, table).await? {
            return Ok(true);
        }
        let (known, local) = self.full_table(table, |local| (local.known_rows(), local)).await?;
        let (mut after, mut merged) = (Bytes::new(), true);
        loop {
            let request =
                RegistryRequest::Rows { table, after: after.clone(), known: known.clone() };
            let reply = call_peer(&self.coordinator, peer, &request).await?;
            let RegistryReply::Rows { mut rows } = reply else {
                return Err(peer_read_error(&**self.coordinator.peers(), peer));
            };
            let Some((last, _)) = rows.rows.last() else {
                return Ok(merged);
            };
            after = last.clone();
            // Rows that are already present are skipped, because writing them would still cost an
            // fsync.
            rows.rows.retain(|row| !local.has(row, &rows.undecided));
            merged &= self.merge_rows(peer, table, rows).await?;
        }
    }

    /// Works like [`Registry::exchange_all`], but for a single row.
    pub(super) async fn exchange_row(
        &self,
        peer: NodeId,
        table: TableId,
        sort: String,
    ) -> Result<bool, RegistryError> {
        let request = RegistryRequest::Row { table, sort: sort.clone() };
        let RegistryReply::Rows { mut rows } = call_peer(&self.coordinator, peer, &request).await?
        else {
            return Err(peer_read_error(&**self.coordinator.peers(), peer));
        };
        let local = self.read_row(table, sort).await?;
        rows.rows.retain(|row| !local.has(row, &rows.undecided));
        self.merge_rows(peer, table, rows).await
    }

    /// Returns whether `peer` has the same digest for a table.
    async fn digests_match(&self, peer: NodeId, table: TableId) -> Result<bool, RegistryError> {
        let local = self.table_summary(table).await?.digest;
        let reply = call_peer(&self.coordinator, peer, &RegistryRequest::Digest { table }).await?;
        let RegistryReply::Digest { digest } = reply else {
            return Err(peer_read_error(&**self.coordinator.peers(), peer));
        };
        let digest =
            digest.try_into().map_err(|_| peer_read_error(&**self.coordinator.peers(), peer))?;
        Ok(u128::from_le_bytes(digest) == local)
    }

    async fn merge_rows(
        &self,
        peer: NodeId,
        table: TableId,
        TableRows { rows, undecided }: TableRows,
    ) -> Result<bool, RegistryError> {
        let replica = self.coordinator.replica();
        let mut merged = true;
        for (sort, record) in rows {
            let committed = undecided.get(&sort);
            let row = RowKey { table, routing: Bytes::new(), sort };
            let mut decided = Some(&record);
            if let Some(committed) = committed {
                decided = Some(committed).filter(|committed| !committed.is_empty());
                // The row is stored only as an accepted value. If a promise rejects it, a later
                // Paxos round has seen the value or will see it.
                let purpose = WritePurpose::Exchange { floor: HybridTime::default() };
                let write = registry_row_write(&row, purpose, &record);
                if let Err(error) = replica.write(write).await {
                    log::debug!(%peer, ?table, %error, "failed to store a peer's vote");
                }
            }
            let Some(decided) = decided else { continue };
            let write = registry_row_write(&row, WritePurpose::Repair, decided);
            match replica.write(write).await {
                Ok(_) => {}
                // A disk failure aborts the exchange, so that this node does not count as
                // refreshed.
                Err(error @ ReplicationError::Store(_)) => return Err(error.into()),
                // A row that cannot be merged must not block the other rows.
                Err(error) => {
                    log::warn!(%peer, ?table, %error, "failed to merge a registry row");
                    merged = false;
                }
            }
        }
        Ok(merged)
    }

    pub(super) async fn compare_with(&self, peer: NodeId) {
        let clock = &self.coordinator.context().clock;
        let (started, at) = (clock.monotonic(), clock.wall());
        match self.exchange_all(peer).await {
            Ok(merged) => {
                // A row that failed to merge may be exactly the change that this node is missing.
                if merged {
                    self.coordinator.note_compared(peer, started);
                    self.lease.record_comparison(peer, Moment(started, at));
                }
                self.freshness.record_comparison(peer, at);
            }
            Err(error) => {
                log::debug!(%peer, %error, "failed to compare the registry with a peer")
            }
        }
    }

    /// Resolves accepted values whose coordinator may have failed. These are the values that have
    /// stayed uncommitted on this node since the previous exchange (`pending`). Returns the rows
    /// that were uncommitted at the start of this call.
    pub(super) async fn resolve_uncommitted(
        &self,
        pending: BTreeSet<(TableId, Bytes)>,
    ) -> BTreeSet<(TableId, Bytes)> {
        let mut uncommitted = BTreeSet::new();
        for table in TABLES {
            match self.table_summary(table).await {
                Ok(summary) => {
                    uncommitted.extend(summary.undecided.into_iter().map(|sort| (table, sort)))
                }
                Err(error) => {
                    log::warn!(?table, %error, "failed to read accepted registry values")
                }
            }
        }
        for (table, sort) in pending.intersection(&uncommitted) {
            if let Err(error) = self.resolve_row(*table, sort).await {
                log::debug!(?table, %error, "failed to resolve a pending registry change");
                // Without a quorum, each remaining row would wait for the same timeout.
                break;
            }
        }
        uncommitted
    }

    /// Runs a Paxos read to determine the committed value of a row, and stores that value locally.
    async fn resolve_row(&self, table: TableId, sort: &Bytes) -> Result<(), RegistryError> {
        let coordinator = &self.coordinator;
        let row = RowKey { table, routing: Bytes::new(), sort: sort.clone() };
        let local = coordinator.replica().fetch(&row, Partition(0), ReadDetail::Record).await?;
        let Some(record) = local.record else { return Ok(()) };
        let tombstone = coordinator.replica().tombstone_of(table, &record)?;
        let read_request = paxos_read(coordinator.context(), tombstone);
        if let Resolution::Read(current) = coordinator.resolve(&row, read_request).await?.resolution
            && let Some(record) = current.record
        {
            probe::sometimes("a member resolves a registry change that it accepted");
            coordinator
                .replica()
                .write(registry_row_write(&row, WritePurpose::Repair, &record))
                .await?;
        }
        Ok(())
    }

    /// Merges the buckets and credentials from `peer`, and returns whether both nodes then have
    /// identical tables.
    ///
    /// # Errors
    /// Returns an error if the peer does not respond or storage fails.
    #[boxed]
    pub async fn agrees_with(&self, peer: NodeId) -> Result<bool, RegistryError> {
        self.exchange_all(peer).await?;
        let layout = self.coordinator.layout()?;
        if has_layout_row(&layout) {
            // A node that is catching up may not know the current voters, so it merges every copy.
            self.exchange(peer, TableId::Layouts).await?;
        }
        for table in tables_between(&layout, [self.coordinator.context().node, peer]) {
            if !self.digests_match(peer, table).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{METADATA_VOTERS_MAX, NodeId, in_turn};
    use quorate_base::consensus::majority;

    #[test]
    fn four_turns_reach_a_majority_of_any_number_of_voters() {
        for count in 1..=33_u8 {
            let voters: Vec<NodeId> = (0..count).map(|it| NodeId::from_bytes([it; 16])).collect();
            let per_turn = voters.len().div_ceil(METADATA_VOTERS_MAX);

            let reached: BTreeSet<NodeId> =
                (5..9).flat_map(|turn| in_turn(&voters, turn, per_turn)).collect();

            assert!(reached.len() >= majority(voters.len()), "{count} voters");
        }
    }
}
