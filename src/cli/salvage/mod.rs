//! The `quorate salvage` commands, which read objects and key-value entries from the directories
//! of stopped nodes. They need no quorum.
//!
//! # Invariants
//! 1. The inputs are never changed, and no node can start on them while they are read.
//! 2. Nothing is written outside the destination and the scratch directory.
//! 3. An item is *verified* only if its bytes match their checksums, and the intact replicas of its
//!    row overlap every write quorum.
//! 4. The exit code is 0 only if every item is verified and no key can be missing.
//! 5. Memory does not depend on the number or the size of the objects.

mod bodies;
mod buckets;
mod destination;
mod index;
mod inputs;
mod keys;
mod ledger;
mod objects;
mod rows;
mod salvager;
mod sources;
mod unreferenced;
mod values;

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use super::report::Report;
use super::{OutputFormat, terminal};
use buckets::{Buckets, Selection};
use destination::{Destination, ScratchDirectory};
use index::Index;
use inputs::Inputs;
use keys::{KeyArgs, Keys};
use ledger::{Ledger, Summary};
use salvager::Salvager;
use sources::Sources;

#[derive(Subcommand, Debug)]
pub(super) enum SalvageCommand {
    /// Read and check everything, and print one line for each object, version and entry
    ///
    /// The exit code is 3 if an item is uncertain or keys may be missing, and 4 if an item is lost.
    List {
        #[command(flatten)]
        args: SalvageArgs,
        /// Directory for a temporary index [default: TMPDIR or /tmp]
        #[arg(long, value_name = "DIR")]
        scratch: Option<PathBuf>,
    },
    /// Write the objects, versions and entries to a directory, with a report of their metadata
    ///
    /// The exit code is 3 if an item is uncertain or keys may be missing, and 4 if an item is lost.
    Export {
        #[command(flatten)]
        args: SalvageArgs,
        /// New or empty directory that receives the decrypted data
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
    },
}

#[derive(Args, Debug)]
pub(super) struct SalvageArgs {
    /// Data directories, disks and metadata backups of one cluster, such as /mnt/d{1...4}
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<String>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    keys: KeyArgs,
    /// Also read stored data that no readable metadata refers to, which includes deleted data
    #[arg(long)]
    unreferenced: bool,
}

/// Runs `quorate salvage`. It blocks, and must not run on an async runtime.
pub(super) fn run(command: &SalvageCommand, output: OutputFormat) -> anyhow::Result<Report> {
    quorate_store::raise_descriptor_limit();
    let (SalvageCommand::List { args, .. } | SalvageCommand::Export { args, .. }) = command;
    let mut ledger = Ledger::new(output);
    let inputs = Inputs::find(&args.directories, &mut ledger)?;
    let keys = Keys::new(&args.keys, &inputs, &mut ledger)?;
    let job = Job { args, inputs: &inputs, keys, ledger };
    match command {
        SalvageCommand::List { scratch, .. } => {
            let parent = scratch.clone().unwrap_or_else(std::env::temp_dir);
            let summary = job.run(&inputs.outside(&parent)?, None)?;
            drop(write!(std::io::stderr(), "{}", terminal::escape_lines(&summary.render())));
            Ok(Report::text("").exit(summary.exit()))
        }
        SalvageCommand::Export { to, .. } => {
            let to = inputs.outside(to)?;
            let destination = Destination::create(&to)?;
            let summary = job.run(&to, Some(&destination))?;
            destination.finish(&serde_json::to_vec_pretty(&summary)?)?;
            let report = to.join(destination::REPORT_FILE);
            let render = |it: &Summary| {
                format!("{}Every item is listed in {}.\n", it.render(), report.display())
            };
            Ok(Report::formatted(output, &summary, render)?.exit(summary.exit()))
        }
    }
}

/// The parts of a run that are validated before anything is written.
struct Job<'a> {
    args: &'a SalvageArgs,
    inputs: &'a Inputs,
    keys: Keys,
    ledger: Ledger,
}

impl Job<'_> {
    fn run(self, parent: &Path, destination: Option<&Destination>) -> anyhow::Result<Summary> {
        let Self { args, inputs, mut keys, mut ledger } = self;
        let scratch = ScratchDirectory::create(parent)?;
        let sources = &Sources::open(inputs, scratch.path(), &mut ledger)?;
        let buckets = &Buckets::read(sources, &args.selection)?;
        keys.unlock(sources);
        let index = &Index::build(inputs, scratch.path(), &mut ledger)?;
        if let Some(destination) = destination {
            ledger.write_to(destination.append_to(destination::REPORT_FILE)?);
        }
        let mut salvager = Salvager { sources, buckets, index, keys: &keys, destination, ledger };
        salvager.read_objects()?;
        salvager.read_values()?;
        if args.unreferenced {
            salvager.read_unreferenced()?;
        }
        salvager.ledger.finish(buckets.blind_spots(sources))
    }
}
