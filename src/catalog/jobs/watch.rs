//! The watch with which a job learns which shards store bodies that it needs.
//!
//! A node stores few distinct forms, and its buckets have few distinct policies. The watch compares
//! these two sets, so its cost without work depends neither on the rows nor on the buckets.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::types::{SortedMap, SortedSet};
use quorate_cluster::tables::Level;
use quorate_registry::{BucketRecord, bucket_of};

use super::assignment::Assignment;
use super::entries::{BODIES, SHARD_BYTES};
use super::form::RowForm;
use super::index::Follower;

/// The only settings of a bucket on which a policy may depend: its replication factor, and whether
/// it is `strong`.
type BucketKind = (u8, bool);

fn kind_of(bucket: &BucketRecord) -> BucketKind {
    (bucket.n, bucket.level == Level::Strong)
}

/// The inputs of a job's work on one shard.
#[derive(Clone)]
pub struct ShardWork<P> {
    /// The bucket.
    pub bucket: Arc<BucketRecord>,
    /// The job's rules for the bucket.
    pub policy: Arc<P>,
    /// The forms that the job needs and that the shard may store.
    pub forms: Vec<RowForm>,
}

/// The changes since the previous refresh of a watch.
#[derive(Default)]
pub struct WatchChanges {
    /// The shards in which needed bodies have appeared or disappeared.
    pub shards: BTreeSet<Bytes>,
    /// Whether the assignment, a policy or a bucket has changed.
    pub is_reassigned: bool,
}

/// One job's view of the bodies in the index. `P` is the job's policy for a bucket.
pub struct FormWatch<P> {
    follower: Follower,
    needs: fn(&P, RowForm) -> bool,
    assignment: Option<Arc<Assignment>>,
    bucket_changes: Option<u64>,
    /// One bucket of each kind.
    examples: SortedMap<BucketKind, Arc<BucketRecord>>,
    policies: SortedMap<BucketKind, Arc<P>>,
    /// All forms that the node may store, or `None` before the first refresh.
    stored: Option<SortedSet<RowForm>>,
    /// The forms that some policy needs, each with the shards that may store it.
    followed: SortedMap<RowForm, BTreeSet<Bytes>>,
    /// The changes that a failed refresh has not reported.
    changes: WatchChanges,
}

impl<P: PartialEq> FormWatch<P> {
    /// Creates a watch for the rows whose form `needs` selects.
    pub fn new(follower: Follower, needs: fn(&P, RowForm) -> bool) -> Self {
        let (examples, policies, followed, changes) = <_>::default();
        Self {
            follower,
            needs,
            assignment: None,
            bucket_changes: None,
            examples,
            policies,
            stored: None,
            followed,
            changes,
        }
    }

    /// Applies the current assignment and policies. Call this before each refresh.
    pub fn configure(
        &mut self,
        catalog: &Catalog,
        assignment: &Arc<Assignment>,
        policy_of: impl Fn(&BucketRecord) -> P,
    ) {
        let bucket_changes = catalog.registry.bucket_changes();
        if self.bucket_changes.replace(bucket_changes) != Some(bucket_changes) {
            self.examples.clear();
            self.examples
                .extend(catalog.registry.buckets().into_iter().map(|it| (kind_of(&it), it)));
            self.changes.is_reassigned = true;
        }
        let mut policies = SortedMap::new();
        policies.extend(self.examples.iter().map(|(kind, it)| (*kind, Arc::new(policy_of(it)))));
        let previous = self.assignment.replace(Arc::clone(assignment));
        self.changes.is_reassigned |=
            policies != self.policies || !previous.is_some_and(|it| Arc::ptr_eq(&it, assignment));
        self.policies = policies;
    }

    /// Returns the changes since the last successful call. They are visible in the index.
    pub async fn refresh(&mut self, catalog: &Catalog) -> Result<WatchChanges, CatalogError> {
        if self.stored.is_none() {
            let forms = catalog.index_groups(BODIES, RowForm::BYTES).await?;
            self.stored = Some(forms.iter().filter_map(|(form, _)| RowForm::parse(form)).collect());
        }
        let new_forms = self.collect_changes(catalog);
        if !new_forms.is_empty() || !self.changes.shards.is_empty() {
            catalog.await_announced().await;
        }
        for form in new_forms {
            let prefix = [BODIES, &form.to_bytes()].concat();
            let groups = catalog.index_groups(&prefix, SHARD_BYTES).await?;
            let shards: BTreeSet<Bytes> = groups.into_iter().map(|(shard, _)| shard).collect();
            self.changes.shards.extend(shards.iter().cloned());
            self.followed.insert(form, shards);
        }
        Ok(std::mem::take(&mut self.changes))
    }

    /// Takes the announced changes, and returns the needed forms that are not followed yet.
    fn collect_changes(&mut self, catalog: &Catalog) -> Vec<RowForm> {
        let is_needed = |form: &RowForm| self.policies.values().any(|it| (self.needs)(it, *form));
        self.followed.retain(|form, _| is_needed(form));
        let stored = self.stored.get_or_insert_default();
        let changed =
            std::mem::take(&mut catalog.jobs.changed_bodies.lock()[self.follower as usize]);
        for (form, shard) in changed {
            stored.insert(form);
            if let Some(shards) = self.followed.get_mut(&form) {
                let shard = Bytes::copy_from_slice(&shard);
                shards.insert(shard.clone());
                self.changes.shards.insert(shard);
            }
        }
        stored
            .iter()
            .copied()
            .filter(|it| !self.followed.contains_key(it) && is_needed(it))
            .collect()
    }

    /// Returns the shards that the job must reconsider after `changes`.
    pub fn affected(&self, changes: &WatchChanges) -> BTreeSet<Bytes> {
        match changes.is_reassigned {
            true => self.followed.values().flatten().cloned().collect(),
            false => changes.shards.clone(),
        }
    }

    /// Returns the inputs for a shard, or `None` if its bucket is unknown.
    pub fn work_of(&self, catalog: &Catalog, shard: &Bytes) -> Option<ShardWork<P>> {
        let bucket = catalog.registry.bucket_by_id(bucket_of(shard)?)?;
        let policy = Arc::clone(self.policies.get(&kind_of(&bucket))?);
        let stored = self.followed.iter().filter(|(_, shards)| shards.contains(shard));
        let forms = stored.map(|(form, _)| *form).filter(|it| (self.needs)(&policy, *it)).collect();
        Some(ShardWork { bucket, policy, forms })
    }
}
