//! Workloads: the operations that clients perform during a run, and their final reads.

mod buckets;
mod cas_registers;
mod context;
mod counters;
mod creators;
mod key_types;
mod kv_registers;
mod lists;
mod packing;
mod registers;
mod sets;
mod siblings;
pub(crate) mod sites;
mod uploads;
mod versions;
mod worker;
mod write_once;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use futures_util::future::join_all;

pub(crate) use cas_registers::KEY_PREFIX as REGISTER_PREFIX;
pub use context::{RequestCounts, WorkloadContext};
pub use worker::{Completion, KvRead, Target, Worker};

/// A kind of workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// Reads and writes of a few objects in a `strict` bucket.
    Register,
    /// Reads, writes, deletes and compare-and-swaps of a few objects in a `strong` bucket.
    CasRegister,
    /// Races to create new objects in a `strong` bucket.
    Creators,
    /// Counters in a `strong` bucket, incremented with a read and a conditional write.
    Counter,
    /// The register workload with deletes.
    DeleteRecreate,
    /// The register workload with deletes in an `eventual` (last-write-wins) bucket.
    Lww,
    /// Writes of new objects, and listings.
    List,
    /// Sets in which each element is an object and a read is a listing.
    Set,
    /// Multipart uploads.
    Multipart,
    /// Concurrent values (siblings) in the key-value API.
    Siblings,
    /// Single-value keys in the key-value API.
    KvRegister,
    /// Versioned objects whose versions are deleted individually.
    Versions,
    /// Reads, writes and deletes of objects that the nodes pack and repack.
    Packing,
    /// The compare-and-swap register workload in a bucket whose events a webhook receives.
    Events,
    /// Counters, sets and expiring keys in a key-value bucket with siblings.
    KeyTypes,
    /// Counters, sets and expiring keys in a key-value bucket with single-value keys.
    StrongKeyTypes,
}

const NAMES: [(Workload, &str); 16] = [
    (Workload::Register, "register"),
    (Workload::CasRegister, "cas-register"),
    (Workload::Creators, "creators"),
    (Workload::Counter, "counter"),
    (Workload::DeleteRecreate, "delete-recreate"),
    (Workload::Lww, "lww"),
    (Workload::List, "list"),
    (Workload::Set, "set"),
    (Workload::Multipart, "multipart"),
    (Workload::Siblings, "siblings"),
    (Workload::KvRegister, "kv-register"),
    (Workload::Versions, "versions"),
    (Workload::Packing, "packing"),
    (Workload::Events, "events"),
    (Workload::KeyTypes, "key-types"),
    (Workload::StrongKeyTypes, "strong-key-types"),
];

/// Aliases from Garage's Jepsen tests. Garage's variants differ only in their checkers, and this
/// suite runs all applicable checkers.
const ALIASES: [(Workload, &str); 4] = [
    (Workload::Register, "reg1"),
    (Workload::Register, "reg2"),
    (Workload::Set, "set1"),
    (Workload::Set, "set2"),
];

/// The bucket of every run.
pub const BUCKET: &str = "jepsen";

/// Upper limit of a client's random pause between two steps.
const PAUSE: Duration = Duration::from_millis(30);

impl Workload {
    /// Returns all workloads.
    #[must_use]
    pub fn all() -> Vec<Self> {
        NAMES.iter().map(|(workload, _)| *workload).collect()
    }

    /// Returns the consistency level of the workload's bucket, which determines the guarantees to
    /// check.
    #[must_use]
    pub const fn level(self) -> &'static str {
        match self {
            Self::Register | Self::DeleteRecreate => "strict",
            Self::Lww => "eventual",
            Self::Siblings | Self::KeyTypes => "quorum",
            _ => "strong",
        }
    }

    /// Returns whether the workload's bucket has single-value keys in the key-value API.
    #[must_use]
    pub const fn has_strong_keys(self) -> bool {
        matches!(self, Self::KvRegister | Self::StrongKeyTypes)
    }

    /// Returns whether the workload's bucket is versioned.
    #[must_use]
    pub const fn keeps_versions(self) -> bool {
        matches!(self, Self::Versions)
    }

    /// Returns the level that reads all replicas, or `None` for a `strong` bucket, which uses
    /// Paxos.
    fn all_replicas_level(self) -> Option<&'static str> {
        (self.level() != "strong").then_some("all")
    }

    /// Returns the number of replicas that have durably stored a write when it is acknowledged.
    #[must_use]
    pub const fn copies(self) -> usize {
        match self {
            Self::Lww => 1,
            _ => 2,
        }
    }

    /// Returns whether the workload also stores write-once objects. This requires a register
    /// history.
    const fn has_write_once_objects(self) -> bool {
        !matches!(
            self,
            Self::Set
                | Self::Siblings
                | Self::Counter
                | Self::Versions
                | Self::KeyTypes
                | Self::StrongKeyTypes
        )
    }

    /// Returns a split size that the workload's index shards exceed within seconds, or `None` if the
    /// workload has too few keys to be split.
    #[must_use]
    pub const fn split_size(self) -> Option<&'static str> {
        match self {
            Self::List | Self::Set => Some("16KiB"),
            _ if self.has_write_once_objects() => Some("2KiB"),
            _ => None,
        }
    }

    /// Writes the initial data before any fault starts.
    pub async fn prepare(self, context: &Arc<WorkloadContext>, seed: u64) {
        if self == Self::Packing {
            packing::write_initial(context, seed).await;
        }
        if self.has_write_once_objects() {
            write_once::write_initial(context, seed).await;
        }
    }

    /// Runs one client until the workload is stopped.
    pub async fn work(self, worker: Worker) {
        self.work_through(worker, None, PAUSE).await;
    }

    /// Runs one client that pauses for up to `pause` between steps. Each step starts at `gateway`,
    /// or at a random target node if that is `None`.
    pub(crate) async fn work_through(
        self,
        mut worker: Worker,
        gateway: Option<usize>,
        pause: Duration,
    ) {
        while !worker.ground().is_stopping() {
            let nodes = worker.ground().nodes();
            let Some(node) = gateway.or_else(|| worker.pick(&nodes)) else {
                // No node is currently a valid target.
                worker.rest(pause).await;
                continue;
            };
            if self.has_write_once_objects() && worker.draw(40) == 0 {
                write_once::write_one(&mut worker, node).await;
            }
            match self {
                Self::Register => registers::step(&mut worker, node, 0).await,
                Self::DeleteRecreate => registers::step(&mut worker, node, 25).await,
                Self::CasRegister | Self::Events => cas_registers::step(&mut worker, node).await,
                Self::Creators => creators::step(&mut worker, node).await,
                Self::Counter => worker.counter_step(node).await,
                Self::Lww => registers::step(&mut worker, node, 5).await,
                Self::List => lists::step(&mut worker, node).await,
                Self::Set => worker.set_step(node).await,
                Self::Multipart => worker.multipart_step(node).await,
                Self::Siblings => siblings::step(&mut worker, node).await,
                Self::KvRegister => kv_registers::step(&mut worker, node).await,
                Self::KeyTypes | Self::StrongKeyTypes => {
                    key_types::step(&mut worker, node, self.level()).await
                }
                Self::Packing => packing::step(&mut worker, node).await,
                Self::Versions => versions::step(&mut worker, node).await,
            }
            worker.rest(pause).await;
        }
    }

    /// Performs the final reads through every node, after faults have ended and replicas have
    /// converged.
    pub async fn read_finally(self, context: &Arc<WorkloadContext>, seed: u64) {
        let readers = context.nodes().into_iter().map(|node| async move {
            let mut worker = context.hand(seed);
            self.read_all(&mut worker, node).await;
            if self.has_write_once_objects() {
                write_once::read_all(&mut worker, node, self.all_replicas_level()).await;
            }
        });
        join_all(readers).await;
    }

    async fn read_all(self, worker: &mut Worker, node: usize) {
        match self {
            Self::Register | Self::DeleteRecreate | Self::Lww => {
                registers::read_all(worker, node).await;
            }
            Self::CasRegister | Self::Events => cas_registers::read_all(worker, node).await,
            Self::Creators => creators::read_all(worker, node).await,
            Self::Counter => worker.read_counters(node).await,
            Self::List => lists::read_all(worker, node).await,
            Self::Set => worker.read_sets(node).await,
            Self::Multipart => worker.read_uploads(node).await,
            Self::Siblings => siblings::read_all(worker, node).await,
            Self::KvRegister => kv_registers::read_all(worker, node).await,
            Self::KeyTypes | Self::StrongKeyTypes => {
                key_types::read_all(worker, node, self.all_replicas_level().unwrap_or("strong"))
                    .await;
            }
            Self::Packing => packing::read_all(worker, node).await,
            Self::Versions => versions::read_all(worker, node).await,
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = NAMES.iter().find(|(workload, _)| workload == self).map(|(_, name)| *name);
        f.write_str(name.unwrap_or_default())
    }
}

impl FromStr for Workload {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        match NAMES.iter().chain(&ALIASES).find(|(_, name)| *name == text) {
            Some((workload, _)) => Ok(*workload),
            None => {
                let known: Vec<&str> = NAMES.iter().map(|(_, name)| *name).collect();
                bail!("unknown workload '{text}'; use one of {}", known.join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Workload;

    #[test]
    fn workload_names_and_aliases_are_parsed() {
        for workload in Workload::all() {
            assert_eq!(workload.to_string().parse::<Workload>().unwrap(), workload);
        }
        assert_eq!("reg2".parse::<Workload>().unwrap(), Workload::Register);
        assert_eq!("set1".parse::<Workload>().unwrap(), Workload::Set);
        let error = "bank".parse::<Workload>().err().unwrap();
        assert!(error.to_string().contains("register, cas-register"), "{error}");
    }
}
