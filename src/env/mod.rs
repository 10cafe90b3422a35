//! The only door to time, randomness and task starting.
//!
//! # Invariants
//! 1. Nothing above this folder reads a clock, draws randomness or starts a task but through
//!    these seams, so that the simulation runs the real code (`clippy.toml` denies the rest).
//! 2. What a node does is a function of its inputs, its clock and its entropy.
//! 3. Time that is compared is [`Monotonic`]; [`UnixMillis`] feeds stamps and is shown to people.

mod bulk_threads;
mod clock;
mod cpu;
mod entropy;
pub mod metrics;
pub mod mutation;
pub mod probe;
mod real;
mod tasks;
mod workers;

pub use bulk_threads::BulkThreads;
pub use clock::{Clock, Monotonic, UnixMillis, deadline_in, timeout_at};
pub use cpu::{UnsupportedCpu, check_cpu};
pub use entropy::Entropy;
pub use real::{OsClock, OsEntropy, TokioTasks};
pub use tasks::{TaskHandle, Tasks, blocking, is_bulk};
pub use workers::{Doing, LastStep, Next, Step, Worker, WorkerState, Workers};
