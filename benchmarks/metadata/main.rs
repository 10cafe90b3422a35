//! A benchmark of one node's metadata store, with the store options that a node uses. It bypasses
//! HTTP and replication, so it reaches tens of millions of rows in minutes.

mod rows;
mod usage;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use clap::{Parser, ValueEnum};
use quorate_base::types::ByteCount;
use quorate_store::{
    Batch, Cached, Durability, Family, InlineStorage, KeyRange, MetaOptions, MetaStore, RocksMeta,
    Visit, raise_descriptor_limit,
};

use rows::{KeyOrder, Objects, mix};
use usage::{Usage, is_compacting, resident_mib};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The number of PUTs in one write, as in a group commit of a busy node.
const GROUP: usize = 32;
/// The number of operations between two adjustments of the store, which a node makes every 10 s.
const TUNE_INTERVAL: u64 = 20_000;
/// The number of threads that share the operations of a phase. The threads run one after another,
/// because a node's blocking threads also come and go, and each may allocate from another arena.
const THREADS: u64 = 5;
/// The number of rows that one index shard contributes to a page of 1,000 keys.
const PAGE_ROWS: usize = 64;

/// Measure one node's metadata store
#[derive(Parser)]
struct Arguments {
    /// Directory of the store; it is kept, so that later runs can omit the fill phase
    #[arg(long)]
    data: PathBuf,
    /// Number of objects in the store
    #[arg(long, default_value_t = 25_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    objects: u64,
    /// Size of each object in bytes; up to 16384, the body is a row
    #[arg(long, default_value_t = 100)]
    size: usize,
    /// Order in which the keys are written
    #[arg(long, value_enum, default_value = "ascending")]
    order: KeyOrder,
    /// Size of the block cache in MiB
    #[arg(long, default_value_t = 753)]
    cache: u64,
    /// Size in MiB to which the write buffers may grow
    #[arg(long, default_value_t = 753)]
    write_buffers: u64,
    /// Write bodies to blob files, as store.blob_files does
    #[arg(long)]
    blob_files: bool,
    /// Number of operations in each phase except fill
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(THREADS..))]
    operations: u64,
    /// Phases to run, in order
    #[arg(value_enum, default_values = ["fill", "get", "get", "absent", "list", "overwrite", "get"])]
    phases: Vec<Phase>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Phase {
    /// Write every object, after checking that its key is new
    Fill,
    /// Read random objects
    Get,
    /// Look up random keys that do not exist
    Absent,
    /// Scan 64 records from a random key
    List,
    /// Replace random objects
    Overwrite,
    /// Remove the rows of objects that are spread evenly over the store; later phases cannot read them
    Delete,
}

struct Benchmark {
    arguments: Arguments,
    objects: Objects,
    store: RocksMeta,
}

impl Benchmark {
    /// Reads a row as a node does: first from memory, and then from the files.
    fn read(&self, family: Family, key: &[u8]) -> anyhow::Result<Option<bytes::Bytes>> {
        Ok(match self.store.get_cached(family, key)? {
            Cached::Known(value) => value,
            Cached::Unknown => self.store.get(family, key)?,
        })
    }

    /// Runs the operations with the given sequence numbers.
    fn run(&self, phase: Phase, sequence: std::ops::Range<u64>) -> anyhow::Result<()> {
        let (mut batch, mut pending) = (Batch::new(), 0);
        for time in sequence {
            let number = match phase {
                Phase::Fill => time,
                Phase::Delete => time * self.arguments.objects / self.arguments.operations,
                _ => mix(time) % self.arguments.objects,
            };
            match phase {
                Phase::Fill | Phase::Overwrite => {
                    self.read(Family::Objects, &self.objects.key(number))?;
                    self.objects.put(&mut batch, number, time);
                    pending += 1;
                }
                Phase::Delete => {
                    self.objects.delete(&mut batch, number);
                    pending += 1;
                }
                Phase::Get => self.objects.get(number, |family, key| self.read(family, key))?,
                Phase::Absent => {
                    self.read(Family::Objects, &[&self.objects.key(number)[..], b"~"].concat())?;
                }
                Phase::List => self.list(number)?,
            }
            if time % TUNE_INTERVAL == 0 {
                self.store.tune();
            }
            if pending == GROUP {
                self.store.write(&[std::mem::take(&mut batch)], Durability::Derived)?;
                pending = 0;
            }
        }
        Ok(self.store.write(&[batch], Durability::Synced)?)
    }

    fn list(&self, number: u64) -> anyhow::Result<()> {
        let range = KeyRange { start: self.objects.key(number).to_vec(), end: None };
        let mut rows = 0;
        Ok(self.store.scan(Family::Objects, &range, &mut |_, _| {
            rows += 1;
            if rows < PAGE_ROWS { Visit::Next } else { Visit::Stop }
        })?)
    }

    /// Runs one phase and prints its costs, which include the compactions that it caused.
    fn measure(&self, phase: Phase, index: u64) -> anyhow::Result<()> {
        let (first, count) = match phase {
            Phase::Fill => (0, self.arguments.objects),
            Phase::Delete => (0, self.arguments.operations),
            Phase::List => (index << 40, self.arguments.operations / THREADS),
            _ => (index << 40, self.arguments.operations),
        };
        let start = Usage::now()?;
        for thread in 0..THREADS {
            let share = first + count * thread / THREADS..first + count * (thread + 1) / THREADS;
            std::thread::scope(|scope| scope.spawn(|| self.run(phase, share)).join())
                .map_err(|_| anyhow!("a benchmark thread panicked"))??;
        }
        wait_for_compactions()?;
        let (used, count, stats) = (Usage::now()?.since(start), count as f64, self.store.figures());
        println!(
            "| {phase:?} | {:.1} | {:.2} | {:.0} | {:.0} | {:.0} | {} | {} |",
            used.cpu_seconds * 1e6 / count,
            used.reads / count,
            used.bytes_read / count,
            used.bytes_written / count,
            resident_mib()?,
            stats.cache_bytes >> 20,
            stats.disk_bytes >> 20,
        );
        Ok(())
    }
}

/// Returns once RocksDB's threads have been idle in several consecutive samples.
fn wait_for_compactions() -> anyhow::Result<()> {
    let mut idle_samples = 0;
    while idle_samples < 5 {
        std::thread::park_timeout(Duration::from_millis(50));
        idle_samples = if is_compacting()? { 0 } else { idle_samples + 1 };
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let files = raise_descriptor_limit();
    let options =
        MetaOptions { block_cache: ByteCount::mib(arguments.cache), ..MetaOptions::default() };
    let inline =
        if arguments.blob_files { InlineStorage::BlobFiles } else { InlineStorage::Tables };
    let store = RocksMeta::open_with(&arguments.data, options, inline)?
        .growing_to(ByteCount::mib(arguments.write_buffers));
    let objects = Objects::new(arguments.size, arguments.order);
    wait_for_compactions()?;
    println!(
        "{} rows, an open-file limit of {files}, and {:.0} MiB of memory at the start\n",
        arguments.objects * objects.rows_each(),
        resident_mib()?
    );
    println!(
        "| Phase | CPU (µs/op) | Reads/op | Bytes read/op | Bytes written/op | Memory (MiB) \
         | Cache (MiB) | Disk (MiB) |\n|---|--:|--:|--:|--:|--:|--:|--:|"
    );
    let benchmark = Benchmark { arguments, objects, store };
    for (index, phase) in (1..).zip(&benchmark.arguments.phases) {
        benchmark.measure(*phase, index)?;
    }
    Ok(())
}
