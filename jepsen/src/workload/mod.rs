//! Workloads: the operations that clients perform during a run, and their final reads.

mod buckets;
mod counters;
mod creators;
mod ground;
mod hand;
mod keepsakes;
mod kv_registers;
mod lists;
mod registers;
mod sets;
mod siblings;
mod swaps;
mod uploads;
mod versions;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use futures_util::future::join_all;

pub use ground::{Ground, Tally};
pub use hand::{Ended, Hand, KvRead, Where};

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
}

const NAMES: [(Workload, &str); 12] = [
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
];

/// Aliases from Garage's Jepsen tests. Garage's variants differ only in their checkers, and this
/// suite runs all applicable checkers.
const OTHER_NAMES: [(Workload, &str); 4] = [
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
            Self::Siblings => "quorum",
            _ => "strong",
        }
    }

    /// Returns whether the workload's bucket has single-value keys in the key-value API.
    #[must_use]
    pub const fn has_strong_keys(self) -> bool {
        matches!(self, Self::KvRegister)
    }

    /// Returns whether the workload's bucket is versioned.
    #[must_use]
    pub const fn keeps_versions(self) -> bool {
        matches!(self, Self::Versions)
    }

    /// Returns the level that reads all replicas, or `None` for a `strong` bucket, which uses
    /// Paxos.
    fn of_all_replicas(self) -> Option<&'static str> {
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
    const fn has_keepsakes(self) -> bool {
        !matches!(self, Self::Set | Self::Siblings | Self::Counter | Self::Versions)
    }

    /// Writes the initial data before any fault starts.
    pub async fn prepare(self, ground: &Arc<Ground>, seed: u64) {
        if self.has_keepsakes() {
            keepsakes::write_first(ground, seed).await;
        }
    }

    /// Runs one client until the workload is stopped.
    pub async fn work(self, mut hand: Hand) {
        while !hand.ground().is_stopping() {
            let nodes = hand.ground().nodes();
            let Some(node) = hand.pick(&nodes) else {
                // No node is currently a valid target.
                hand.rest(PAUSE).await;
                continue;
            };
            if self.has_keepsakes() && hand.draw(40) == 0 {
                keepsakes::write_one(&mut hand, node).await;
            }
            match self {
                Self::Register => registers::step(&mut hand, node, 0).await,
                Self::DeleteRecreate => registers::step(&mut hand, node, 25).await,
                Self::CasRegister => swaps::step(&mut hand, node).await,
                Self::Creators => creators::step(&mut hand, node).await,
                Self::Counter => hand.step_of_counters(node).await,
                Self::Lww => registers::step(&mut hand, node, 5).await,
                Self::List => lists::step(&mut hand, node).await,
                Self::Set => hand.step_of_set(node).await,
                Self::Multipart => hand.step_of_uploads(node).await,
                Self::Siblings => siblings::step(&mut hand, node).await,
                Self::KvRegister => kv_registers::step(&mut hand, node).await,
                Self::Versions => versions::step(&mut hand, node).await,
            }
            hand.rest(PAUSE).await;
        }
    }

    /// Performs the final reads through every node, after faults have ended and replicas have
    /// converged.
    pub async fn read_finally(self, ground: &Arc<Ground>, seed: u64) {
        let readers = ground.nodes().into_iter().map(|node| async move {
            let mut hand = ground.hand(seed);
            self.read_all(&mut hand, node).await;
            if self.has_keepsakes() {
                keepsakes::read_all(&mut hand, node, self.of_all_replicas()).await;
            }
        });
        join_all(readers).await;
    }

    async fn read_all(self, hand: &mut Hand, node: usize) {
        match self {
            Self::Register | Self::DeleteRecreate | Self::Lww => {
                registers::read_all(hand, node).await;
            }
            Self::CasRegister => swaps::read_all(hand, node).await,
            Self::Creators => creators::read_all(hand, node).await,
            Self::Counter => hand.read_counters(node).await,
            Self::List => lists::read_all(hand, node).await,
            Self::Set => hand.read_set(node).await,
            Self::Multipart => hand.read_uploads(node).await,
            Self::Siblings => siblings::read_all(hand, node).await,
            Self::KvRegister => kv_registers::read_all(hand, node).await,
            Self::Versions => versions::read_all(hand, node).await,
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
        match NAMES.iter().chain(&OTHER_NAMES).find(|(_, name)| *name == text) {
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
    fn a_workload_is_read_as_it_is_written_and_by_its_other_names() {
        for workload in Workload::all() {
            assert_eq!(workload.to_string().parse::<Workload>().unwrap(), workload);
        }
        assert_eq!("reg2".parse::<Workload>().unwrap(), Workload::Register);
        assert_eq!("set1".parse::<Workload>().unwrap(), Workload::Set);
        let error = "bank".parse::<Workload>().err().unwrap();
        assert!(error.to_string().contains("register, cas-register"), "{error}");
    }
}
