//! The salvage engine, which reads objects and key-value entries from the directories of stopped
//! nodes. It needs no quorum.
//!
//! # Invariants
//! 1. The inputs are never changed, and no node can start on them while they are read.
//! 2. Nothing is written outside the destination and the scratch directory.
//! 3. An item is *verified* only if its bytes match their checksums, and the intact replicas of its
//!    row overlap every write quorum.
//! 4. The summary gives a reason whenever a key can be missing from the items.
//! 5. Memory does not depend on the number or the size of the objects.

mod bodies;
mod buckets;
mod destination;
mod index;
mod inputs;
mod keys;
mod ledger;
mod load_index;
mod objects;
mod rows;
mod salvager;
mod sources;
mod unreferenced;
mod values;

use std::path::{Path, PathBuf};

use buckets::Buckets;
use destination::{Destination, ScratchDirectory};
use index::Index;
use salvager::Salvager;
use sources::Sources;

pub use buckets::Selection;
pub use destination::REPORT_FILE;
pub use inputs::Inputs;
pub use keys::{KeyFiles, Keys};
pub use ledger::{EXAMPLES_MAX, Item, Kind, Ledger, Output, Progress, Status, Summary};

/// The parts of a run that are validated before anything is written. A run blocks, and must not
/// start on an async runtime.
pub struct Job<'a> {
    /// The locked directories to read.
    pub inputs: &'a Inputs,
    /// The buckets and keys to read.
    pub selection: Selection,
    /// Whether to also read stored data that no readable metadata refers to.
    pub unreferenced: bool,
    /// The master keys of encrypted data.
    pub keys: Keys,
    /// The receiver of the items, the warnings and the progress.
    pub ledger: Ledger,
}

impl Job<'_> {
    /// Reads and checks everything, with a temporary index in the directory `scratch`.
    ///
    /// # Errors
    /// Returns an error if the inputs are unusable, or if the index or an item cannot be written.
    pub fn list(self, scratch: &Path) -> anyhow::Result<Summary> {
        let parent = self.inputs.outside(scratch)?;
        self.run(&parent, None)
    }

    /// Writes everything to the new or empty directory `to`, and returns the summary together with
    /// the canonical path of that directory.
    ///
    /// # Errors
    /// Returns an error if the inputs are unusable, or if the directory cannot be written.
    pub fn export(self, to: &Path) -> anyhow::Result<(Summary, PathBuf)> {
        let to = self.inputs.outside(to)?;
        let destination = Destination::create(&to)?;
        let summary = self.run(&to, Some(&destination))?;
        destination.finish(&serde_json::to_vec_pretty(&summary)?)?;
        Ok((summary, to))
    }

    fn run(self, parent: &Path, destination: Option<&Destination>) -> anyhow::Result<Summary> {
        let Self { inputs, selection, unreferenced, mut keys, mut ledger } = self;
        let scratch = ScratchDirectory::create(parent)?;
        let sources = &Sources::open(inputs, scratch.path(), &mut ledger)?;
        let buckets = &Buckets::read(sources, &selection)?;
        keys.unlock(sources);
        let index = &Index::build(inputs, scratch.path(), &mut ledger)?;
        if let Some(destination) = destination {
            ledger.output.write_items_to(destination.append_to(REPORT_FILE)?);
        }
        let mut salvager = Salvager { sources, buckets, index, keys: &keys, destination, ledger };
        salvager.read_objects()?;
        salvager.write_indexes()?;
        salvager.read_values()?;
        if unreferenced {
            salvager.read_unreferenced()?;
        }
        salvager.ledger.finish(buckets.blind_spots(sources))
    }
}
