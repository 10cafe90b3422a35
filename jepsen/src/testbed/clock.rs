//! Clock skew injection. Each node preloads libfaketime, which reads the node's clock offset from a
//! file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use futures_util::future::BoxFuture;
use quorate_base::env::{Clock, Monotonic, OsClock, UnixMillis};

/// Paths of the multi-threaded library in the Debian package `libfaketime`.
const LIBRARIES: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
];

/// Name of the file that holds the clock offset.
const FILE: &str = "clock";

/// The source of the nodes' wall clocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClockSource {
    /// The nodes use the system clock.
    True,
    /// The nemesis controls the clocks through the library at this path.
    Set(PathBuf),
}

/// The clock of a client that shares the wrong time of a node.
pub(super) struct SkewedClock {
    pub clock: Arc<OsClock>,
    pub offset_ms: i64,
}

impl Clock for SkewedClock {
    fn monotonic(&self) -> Monotonic {
        self.clock.monotonic()
    }

    fn wall(&self) -> UnixMillis {
        UnixMillis(self.clock.wall().0.saturating_add_signed(self.offset_ms))
    }

    fn sleep_until(&self, deadline: Monotonic) -> BoxFuture<'static, ()> {
        self.clock.sleep_until(deadline)
    }
}

/// Returns the path of libfaketime if it is installed.
#[must_use]
pub fn faketime_library() -> Option<PathBuf> {
    LIBRARIES.into_iter().map(PathBuf::from).find(|path| path.is_file())
}

impl ClockSource {
    /// Returns the environment variables for the node whose home directory is `home`.
    pub(super) fn variables(&self, home: &Path) -> anyhow::Result<Vec<(String, String)>> {
        let Self::Set(library) = self else { return Ok(Vec::new()) };
        set(home, 0, 100)?;
        let file = home.join(FILE);
        // The monotonic clock is not faked, because deadlines use it and an operator cannot set it.
        // Caching is disabled so that a jump takes effect immediately.
        let variables = [
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", file.display().to_string()),
            ("DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
        ];
        Ok(variables.map(|(name, value)| (name.to_owned(), value)).to_vec())
    }
}

/// Writes the clock offset and rate of the node whose home directory is `home`.
pub(super) fn set(home: &Path, offset_ms: i64, percent: u32) -> anyhow::Result<()> {
    let file = home.join(FILE);
    // The atomic rename prevents the node from reading a partially written file.
    let new = home.join("clock.new");
    std::fs::write(&new, line(offset_ms, percent))
        .and_then(|()| std::fs::rename(&new, &file))
        .with_context(|| format!("cannot write {}", file.display()))
}

fn line(offset_ms: i64, percent: u32) -> String {
    let sign = if offset_ms < 0 { '-' } else { '+' };
    let millis = offset_ms.unsigned_abs();
    // Always write the rate, because the library retains the previous rate otherwise.
    let rate = format!("x{}.{:02}", percent / 100, percent % 100);
    format!("{sign}{}.{:03} {rate}\n", millis / 1_000, millis % 1_000)
}

#[cfg(test)]
mod tests {
    use super::line;

    #[test]
    fn offsets_and_rates_use_the_libfaketime_format() {
        assert_eq!(line(0, 100), "+0.000 x1.00\n");
        assert_eq!(line(-1_250, 100), "-1.250 x1.00\n");
        assert_eq!(line(60_000, 105), "+60.000 x1.05\n");
    }
}
