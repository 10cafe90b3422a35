//! Injected dependencies for time, randomness and task spawning.
//!
//! # Invariants
//! 1. Higher layers read clocks, generate randomness and spawn tasks only through these traits, so
//!    that the simulation can run the production code. `clippy.toml` denies the direct APIs.
//! 2. A node's behaviour is a function of its inputs, its clock and its entropy source.
//! 3. Deadlines and durations use [`Monotonic`]. [`UnixMillis`] is used for HLC timestamps and for
//!    display.

mod activity;
mod async_threads;
mod blocking_pool;
pub mod build_info;
mod bulk_runtime;
mod clock;
mod cpu;
mod daily_window;
mod deferred_wake;
mod disk_wait;
mod entropy;
mod future_set;
mod idleness;
pub mod log;
pub mod metrics;
pub mod mutation;
mod node_slot;
mod os_thread;
mod pacer;
pub mod probe;
mod real;
mod syscall_filter;
mod task_scope;
mod tasks;
mod time_sync;
pub mod timeline;
mod workers;

pub use activity::{Activity, RunningRequest};
pub use async_threads::{
    BLOCKING_THREADS_MAX, IoMutex, LOCK_WAIT_MAX, is_async_thread, leave_runtime,
    mark_async_thread, note_disk_call,
};
pub use blocking_pool::THREAD_KEEP_ALIVE;
pub use bulk_runtime::{BulkThreads, SocketPoller, is_bulk_thread};
pub use clock::{Clock, Monotonic, UnixMillis, deadline_in, timeout_at};
pub use cpu::{UnsupportedCpu, check_cpu};
pub use daily_window::{DailyWindow, InvalidDailyWindow};
pub use deferred_wake::wake_deferred;
pub use disk_wait::DiskWait;
pub use entropy::Entropy;
pub use future_set::FutureSet;
pub use idleness::Idleness;
pub use node_slot::{NodeSlot, PerNode};
pub use os_thread::OsThread;
pub use pacer::{Backlog, BacklogReport, BacklogStatus, Pacer};
pub use real::{OsClock, OsEntropy, TokioTasks};
pub use syscall_filter::survives_filtered_calls;
pub use task_scope::TaskScope;
pub use tasks::{TaskHandle, Tasks, blocking, is_bulk};
pub use workers::{
    LastStep, NextStep, Step, Worker, WorkerPhase, WorkerState, Workers, is_in_worker,
};
