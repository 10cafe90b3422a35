//! The metadata stores that are read, and the rules for trusting them.
//!
//! Every store contributes its rows. A store is also a *witness* of a row if the row's absence or
//! age in that store means something: the store is an intact replica that had caught up.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::bail;
use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{NodeId, SortSmall as _, SortedMap, SortedSet, counted};
use quorate_cluster::membership::LAYOUT_KEY;
use quorate_cluster::tables::{
    Level, ReplicaSet, RowKey, TableId, had_caught_up, stored_watermark,
};
use quorate_node::has_stop_marker;
use quorate_registry::BucketRecord;
use quorate_store::{Family, KeyRange, OfflineMeta, StoreError};

use super::inputs::{Inputs, StoreDirectory};
use super::ledger::Ledger;

/// A replica that has every write that it acknowledged for a row.
#[derive(Clone, Copy)]
pub(super) struct Witness {
    pub(super) node: NodeId,
    /// The purge watermark.
    pub(super) purged: HybridTime,
}

/// A partition and a table, with the replication factor of a row.
type Scope = (Partition, TableId, u8);

/// One metadata store.
pub(super) struct Source {
    pub(super) meta: OfflineMeta,
    layout: Option<Layout>,
    /// The node whose latest state the store has, apart from its gaps.
    node: Option<NodeId>,
    /// Whether the log ends with a clean shutdown, which proves that it was not cut.
    is_stopped: bool,
    /// The unreadable ranges of keys.
    gaps: RefCell<Vec<(Family, KeyRange)>>,
    witnesses: RefCell<BTreeMap<Scope, Option<Witness>>>,
}

impl Source {
    fn new(meta: OfflineMeta, node: Option<NodeId>) -> Self {
        let layout = meta.get(Family::Local, LAYOUT_KEY).ok().flatten();
        let layout = layout.and_then(|stored| decode_format::<Layout>(&stored).ok());
        let node = node.filter(|_| meta.fault().is_none() && layout.is_some());
        Self {
            meta,
            layout,
            node,
            is_stopped: false,
            gaps: RefCell::default(),
            witnesses: RefCell::default(),
        }
    }

    fn open(store: &StoreDirectory, node: Option<NodeId>) -> Result<Self, StoreError> {
        let meta = OfflineMeta::open(&store.path)?;
        let is_stopped = store.identity.as_ref().is_some_and(|it| has_stop_marker(&meta, it.boot));
        Ok(Self { is_stopped, ..Self::new(meta, node) })
    }

    /// Iterates over the readable rows. A gap is recorded before any later row is returned.
    pub(super) fn rows(&self, family: Family) -> impl Iterator<Item = (Bytes, Bytes)> {
        let mut next = Some(Vec::new());
        let pages = std::iter::from_fn(move || {
            let page = self.meta.page(family, &next.take()?);
            next = page.next;
            let mut gaps = self.gaps.borrow_mut();
            let new = page.gap.map(|gap| (family, gap)).filter(|gap| !gaps.contains(gap));
            gaps.extend(new);
            Some(page.rows)
        });
        pages.flatten()
    }

    /// Returns whether the row with this stored key may be in an unreadable range.
    pub(super) fn has_gap_at(&self, family: Family, key: &[u8]) -> bool {
        let contains =
            |gap: &KeyRange| *gap.start <= *key && gap.end.as_deref().is_none_or(|end| key < end);
        self.gaps.borrow().iter().any(|(of, gap)| *of == family && contains(gap))
    }

    /// Returns whether the store has all keys that its node has stored, unless its log was cut.
    pub(super) fn has_all_keys(&self) -> bool {
        let names_no_key = |it| matches!(it, Family::Inline | Family::Local | Family::Credentials);
        self.node.is_some()
            && !self.meta.has_torn_log()
            && self.gaps.borrow().iter().all(|(family, _)| names_no_key(*family))
    }

    /// Works like [`Self::has_all_keys`], but also requires proof that the log is complete.
    pub(super) fn has_complete_log(&self) -> bool {
        self.is_stopped && self.has_all_keys()
    }

    /// Returns this store as a witness of a row with the replication factor `n`.
    pub(super) fn witness(&self, row: &RowKey, n: u8) -> Option<Witness> {
        let (node, layout) = (self.node?, self.layout.as_ref()?);
        let partition = row.partition(layout);
        *self.witnesses.borrow_mut().entry((partition, row.table, n)).or_insert_with(|| {
            let is_replica = ReplicaSet::of(layout, partition).is_owner(node, n.into())
                && had_caught_up(&self.meta, layout, node, partition);
            let purged = stored_watermark(&self.meta, partition, row.table).unwrap_or_default();
            is_replica.then_some(Witness { node, purged })
        })
    }

    /// Reads all rows, and describes the damage that it finds.
    fn check(&self, ledger: &mut Ledger) -> Option<String> {
        OfflineMeta::FAMILIES
            .into_iter()
            .flat_map(|it| self.rows(it))
            .for_each(|_| ledger.advance());
        let gaps = self.gaps.borrow().len() as u64;
        let unreadable = (gaps > 0).then(|| counted(gaps, "unreadable key range"));
        self.meta.fault().map(str::to_owned).or(unreadable)
    }
}

/// A test of whether a store has all writes of its node.
pub(super) type Completeness = fn(&Source) -> bool;

/// All metadata stores.
pub(super) struct Sources(pub(super) Vec<Source>);

fn require_one_cluster(stores: &[StoreDirectory]) -> anyhow::Result<()> {
    let cluster_of =
        |it: &StoreDirectory| Some((it.identity.as_ref()?.cluster?, it.path.display().to_string()));
    let clusters: SortedMap<_, _> = stores.iter().filter_map(cluster_of).collect();
    if clusters.len() > 1 {
        let paths = clusters.into_values().collect::<Vec<_>>().join(" and ");
        bail!("{paths} belong to different clusters; salvage each cluster or site separately");
    }
    Ok(())
}

/// Returns the node whose latest state a store has, or the reason why the store may lack writes.
fn current_node(store: &StoreDirectory, all: &[StoreDirectory]) -> Result<NodeId, &'static str> {
    let mut others = all.iter().filter_map(|other| other.identity.as_ref());
    match &store.identity {
        _ if store.is_backup => Err("it is a backup"),
        None => Err("the identity file of its node is unreadable"),
        Some(own) if own.rebuilding => Err("its node was being rebuilt"),
        Some(own) if own.outdated || others.any(|it| it.node == own.node && it.boot > own.boot) => {
            Err("its node has since run with other data")
        }
        Some(_) if !store.has_log => Err("its write-ahead log is missing or empty"),
        Some(own) => Ok(own.node),
    }
}

impl Sources {
    /// Opens the stores. A backup is opened only if no later state of its database is intact,
    /// because it would otherwise only add deleted keys.
    pub(super) fn open(
        inputs: &Inputs,
        scratch: &Path,
        ledger: &mut Ledger,
    ) -> anyhow::Result<Self> {
        require_one_cluster(&inputs.stores)?;
        let mut stores: Vec<_> = inputs.stores.iter().collect();
        stores.sort_small_by_key(|it| {
            (it.is_backup, Reverse(it.path.file_name().map(ToOwned::to_owned)))
        });
        let (mut sources, mut intact) = (Vec::new(), SortedSet::<Vec<u8>>::new());
        ledger.begin("Checking metadata rows", None);
        for (number, store) in stores.into_iter().enumerate() {
            let (id, path) = (store.id.as_ref(), store.path.display());
            if store.is_backup && id.is_some_and(|id| intact.contains(id)) {
                continue;
            }
            let node = current_node(store, &inputs.stores);
            let opened = Source::open(store, node.ok());
            let is_torn = opened.as_ref().is_ok_and(|it| it.meta.has_torn_log());
            let torn = is_torn.then_some("the last write in its log is incomplete or corrupt");
            if let Some(reason) = node.err().or(torn) {
                ledger.warn(format!("{path} may lack acknowledged writes: {reason}"));
            }
            let damage =
                opened.as_ref().map_or_else(|it| Some(it.to_string()), |it| it.check(ledger));
            let is_whole = store.is_backup || opened.as_ref().is_ok_and(Source::has_all_keys);
            sources.extend(opened.ok());
            let Some(damage) = damage else {
                intact.extend(id.filter(|_| is_whole).cloned());
                continue;
            };
            ledger.warn(format!("{path} is damaged: {damage}"));
            // One unreadable file hides the rows that other files have in its key range.
            match OfflineMeta::reassemble(&store.path, &scratch.join(format!("meta-{number}"))) {
                Ok(meta) => sources.push(Source::new(meta, None)),
                Err(error) => ledger.warn(format!("cannot reassemble {path}: {error}")),
            }
        }
        Ok(Self(sources))
    }

    /// Returns the latest layout in any store.
    pub(super) fn layout(&self) -> Option<&Layout> {
        self.0.iter().filter_map(|it| it.layout.as_ref()).max_by_key(|layout| layout.version().0)
    }

    /// Returns whether a complete store of `node` was read.
    pub(super) fn has_node(&self, node: NodeId, is_complete: Completeness) -> bool {
        self.0.iter().any(|it| it.node == Some(node) && is_complete(it))
    }

    /// Returns the reason why `witnesses` may all have missed an acknowledged write of a row.
    pub(super) fn doubt(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        witnesses: &[Witness],
        is_complete: Completeness,
    ) -> Option<String> {
        let Some(layout) = self.layout() else {
            return Some("the layout of the cluster is unreadable".to_owned());
        };
        let set = ReplicaSet::of(layout, row.partition(layout));
        let replicas = set.owners(bucket.n.into());
        let intact = replicas.iter().filter(|node| witnesses.iter().any(|it| it.node == **node));
        let (intact, total) = (intact.count(), replicas.len());
        // Any request may choose a majority instead of its bucket's larger write quorum.
        let written = bucket
            .level
            .widened(bucket.n.into(), total)
            .writes(total)
            .min(Level::Strict.writes(total));
        if intact + written <= total {
            return Some(format!(
                "the metadata may be outdated (intact replicas: {intact} of {total})"
            ));
        }
        // A sloppy quorum also counts the nodes that stored a write for an unreachable replica.
        // Entries with siblings use one by default, whatever the level of their bucket.
        let is_sloppy = bucket.level.is_sloppy() || row.table == TableId::Kv;
        let fallbacks = set.fallbacks(bucket.n.into()).iter();
        let absent =
            fallbacks.filter(|node| is_sloppy && !self.has_node(**node, is_complete)).count();
        (intact + written <= total + absent)
            .then(|| "a later write may be stored only on absent fallback nodes".to_owned())
    }
}
