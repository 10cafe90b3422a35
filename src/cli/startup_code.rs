//! The release of the machine code that a node needs only to start.
//!
//! Parsing the configuration, opening the database and joining the cluster touch about a third of an
//! idle node's resident code. A ready node therefore unmaps its code once, and the kernel maps each
//! page again when it is next used. The other pages stay in the page cache until the kernel needs
//! the memory.
//!
//! # Invariant
//! A mapping with a modified page, such as a debugger's breakpoint, is never released.

use std::ops::Range;

/// Removes the code of this binary from the resident set. A failure only leaves it resident.
#[expect(unsafe_code, reason = "an idle node used 42 MiB with this call, and 56 MiB without it")]
pub(super) fn release() {
    let mappings = std::fs::read_to_string("/proc/self/smaps").unwrap_or_default();
    let Some(code) = unmodified_code(&mappings, (release as *const ()).addr()) else { return };
    let start = std::ptr::without_provenance_mut(code.start);
    // SAFETY: The range is a read-only mapping of this binary that has no modified pages and lasts as
    // long as the process. The kernel restores the same bytes from the file at the next access.
    unsafe { libc::madvise(start, code.len(), libc::MADV_DONTNEED) };
}

/// Returns the mapping that contains `address`, if it is read-only code whose pages all equal those
/// of its file. `mappings` has the format of proc_pid_smaps(5).
fn unmodified_code(mappings: &str, address: usize) -> Option<Range<usize>> {
    let mut lines = mappings.lines();
    let code = lines.find_map(|line| code_range(line).filter(|range| range.contains(&address)))?;
    let is_zero = |field: &str| {
        lines.clone().find_map(|line| line.strip_prefix(field)).map(str::trim) == Some("0 kB")
    };
    (is_zero("Anonymous:") && is_zero("Swap:")).then_some(code)
}

fn code_range(line: &str) -> Option<Range<usize>> {
    let (start, end) = line.split_once(" r-xp ")?.0.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::unmodified_code;

    #[test]
    fn only_unmodified_read_only_code_is_released() {
        let mappings = [
            "1000-2000 r-xp 0 fe:00 7 /quorate\nAnonymous:  4 kB\nSwap:  0 kB",
            "2000-3000 r-xp 0 fe:00 7 /quorate\nAnonymous:  0 kB\nSwap:  4 kB",
            "3000-4000 rwxp 0 fe:00 7 /quorate\nAnonymous:  0 kB\nSwap:  0 kB",
            "4000-a000 r-xp 0 fe:00 7 /quorate\nAnonymous:  0 kB\nSwap:  0 kB",
            "a000-b000 r-xp 0 fe:00 7 /quorate",
        ]
        .join("\n");

        assert_eq!(unmodified_code(&mappings, 0x5000), Some(0x4000..0xa000));
        for address in [0x1000, 0x2000, 0x3000, 0xa000, 0xb000] {
            assert_eq!(unmodified_code(&mappings, address), None, "{address:x}");
        }
    }
}
