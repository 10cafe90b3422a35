//! The `quorate` binary.

use std::process::ExitCode;

/// The global allocator. jemalloc returns freed memory to the system and isolates threads from each
/// other, whereas the system allocator grows without bound under a storage workload.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The options of jemalloc, which reads this symbol as a pointer to a C string (see jemalloc(3)).
///
/// Each arena keeps its own partly used pages, so a node has one arena per core instead of four.
/// Thread caches serve most allocations without an arena. `_RJEM_MALLOC_CONF` takes precedence.
#[expect(unsafe_code, reason = "an idle node on two cores used 1 MiB less with this option")]
// SAFETY: jemalloc defines the symbol as weak, and the string ends with a zero byte.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 16] = b"narenas_ratio:1\0";

/// Limits glibc's allocator, which RocksDB uses, to two arenas (see mallopt(3)).
///
/// By default, glibc creates eight arenas per core, and a block that is evicted from the cache
/// frees space only in its own arena. A node would then use several times its cache size. An
/// explicit `MALLOC_ARENA_MAX` takes precedence.
#[cfg(target_env = "gnu")]
#[expect(
    unsafe_code,
    reason = "with a 128 MiB cache, a node used 246 MiB with this limit, and 429 MiB and growing \
         without it"
)]
fn limit_arenas() {
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // SAFETY: The call only sets an allocator parameter, and no other thread is running yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, 2) };
    }
}

/// A CPU check that precedes RocksDB's static constructors, which run before `main` and can use SSE4.
/// It must not allocate, because the allocator was compiled for the same CPU.
#[cfg(all(target_env = "gnu", target_arch = "x86_64", target_feature = "sse4.2"))]
#[allow(unsafe_code, reason = "the packaged binary otherwise gets SIGILL on the CPU type qemu64")]
#[unsafe(link_section = ".preinit_array")]
#[used]
static EARLY_CPU_CHECK: extern "C" fn() = {
    extern "C" fn check() {
        const SSE4_2: u32 = 1 << 20;
        const MESSAGE: &str = "error: cannot start: this binary was compiled for CPUs with sse4.2, \
            which this CPU lacks. In a virtual machine, select the CPU type 'host'. Otherwise, build \
            a binary with 'cargo install --git URL quorate --locked', without RUSTFLAGS\n";
        // SAFETY: Every x86-64 CPU has CPUID, and the two system calls need no initialization.
        unsafe {
            if std::arch::x86_64::__cpuid(1).ecx & SSE4_2 == 0 {
                libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len());
                libc::_exit(1);
            }
        }
    }
    check
};

fn main() -> ExitCode {
    if let Err(error) = quorate_base::env::check_cpu() {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    #[cfg(target_env = "gnu")]
    limit_arenas();
    quorate_base::env::build_info::set_commit(option_env!("BUILT_FROM_COMMIT").unwrap_or_default());
    quorate_cli::run()
}
