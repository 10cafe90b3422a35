//! CPU feature checks. A binary compiled for a newer CPU must report an error instead of crashing
//! with SIGILL.

/// Error for a CPU that lacks some of the instructions used by this binary.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot start: this binary was compiled for CPUs with {}, which this CPU lacks. In a virtual \
     machine, select the CPU type 'host'. Otherwise, build a binary for any x86-64 CPU with \
     'cargo install --git URL quorate --locked', without RUSTFLAGS",
    .missing.join(", ")
)]
pub struct UnsupportedCpu {
    missing: Vec<&'static str>,
}

/// Checks that the CPU has every feature that was enabled at compile time.
///
/// # Errors
/// Returns [`UnsupportedCpu`] with the names of the missing features.
pub fn check_cpu() -> Result<(), UnsupportedCpu> {
    let missing = missing_features();
    if missing.is_empty() { Ok(()) } else { Err(UnsupportedCpu { missing }) }
}

#[cfg(not(target_arch = "x86_64"))]
const fn missing_features() -> Vec<&'static str> {
    Vec::new()
}

/// Reads CPUID directly, because `is_x86_feature_detected!` is always true for a feature that was
/// enabled at compile time. The bit numbers are from the description of CPUID in Intel's Software
/// Developer's Manual, volume 2A.
#[cfg(target_arch = "x86_64")]
#[allow(unsafe_code, unused_unsafe, reason = "CPUID is an unsafe function in Rust 1.92")]
fn missing_features() -> Vec<&'static str> {
    // SAFETY: every x86-64 CPU has the CPUID instruction.
    let cpuid = |leaf| unsafe { std::arch::x86_64::__cpuid_count(leaf, 0) };
    let basic = cpuid(1).ecx;
    let extended = if cpuid(0).eax >= 7 { cpuid(7).ebx } else { 0 };
    let mut missing = Vec::new();
    macro_rules! require {
        ($register:ident: $($feature:literal = $bit:literal),+) => {$(
            if cfg!(target_feature = $feature) && ($register >> $bit) & 1 == 0 {
                missing.push($feature);
            }
        )+};
    }
    require!(basic: "sse3" = 0, "pclmulqdq" = 1, "ssse3" = 9, "fma" = 12, "cmpxchg16b" = 13);
    require!(basic: "sse4.1" = 19, "sse4.2" = 20, "movbe" = 22, "popcnt" = 23, "aes" = 25, "avx" = 28);
    require!(extended: "bmi1" = 3, "avx2" = 5, "bmi2" = 8, "avx512f" = 16);
    missing
}
