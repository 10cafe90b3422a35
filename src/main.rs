//! The `quorate` binary.

use std::process::ExitCode;

/// It gives memory back and keeps threads apart; the system's allocator grows without end under
/// a storage load.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Keeps RocksDB, which allocates from glibc, within two arenas (mallopt(3)). There would be eight for each core, and
/// a block that leaves the cache makes room only in its own: a node then takes several times its cache.
/// An operator's `MALLOC_ARENA_MAX` holds in place of this.
#[cfg(target_env = "gnu")]
#[expect(
    unsafe_code,
    reason = "with a cache of 128 MiB a node took 246 MiB so, and else 429 and rising"
)]
fn limit_arenas() {
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // SAFETY: it sets one number of the allocator, which no other thread uses yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, 2) };
    }
}

fn main() -> ExitCode {
    if let Err(error) = quorate::env::check_cpu() {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    #[cfg(target_env = "gnu")]
    limit_arenas();
    quorate::cli::run()
}
