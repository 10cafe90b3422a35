//! The display of a running operation's progress on stderr.

use indicatif::{ProgressBar, ProgressStyle};

use super::terminal::{escape_lines, print_notice};

/// A text that a terminal redraws in place. It is erased when its last clone is dropped.
#[derive(Clone)]
pub(super) struct Progress {
    bar: ProgressBar,
    /// The milestone of the last line that was printed without a terminal.
    milestone: Option<Milestone>,
}

/// The part of an operation's state whose changes are worth a line in a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Milestone {
    tenths: u64,
    pub(super) is_stalled: bool,
}

impl Milestone {
    /// Returns the milestone of an operation that has finished `done` of its partitions.
    pub(super) fn new(done: u32, partitions: u32) -> Self {
        Self { tenths: u64::from(done) * 10 / u64::from(partitions.max(1)), is_stalled: false }
    }
}

impl Progress {
    pub(super) fn new() -> Self {
        // The texts fill 80 columns, which leaves no room for a spinner.
        let style =
            ProgressStyle::with_template("{msg}").unwrap_or(ProgressStyle::default_spinner());
        Self { bar: ProgressBar::no_length().with_style(style), milestone: None }
    }

    /// Replaces the text on a terminal. Without a terminal, it prints nothing.
    pub(super) fn show(&self, text: &str) {
        self.bar.set_message(escape_lines(text.trim_end()));
        self.bar.tick();
    }

    /// Erases the text, and ends the display for all clones.
    pub(super) fn erase(self) {
        self.bar.finish_and_clear();
    }

    /// Works like [`Self::show`]. Without a terminal, it prints one line for each milestone.
    pub(super) fn report(&mut self, line: &str, milestone: Milestone) {
        self.show(line);
        if self.bar.is_hidden() && self.milestone.replace(milestone) != Some(milestone) {
            print_notice(line);
        }
    }
}

/// Formats a progress bar, such as `[######......]  50%  128/256 partitions`, which reports and logs
/// contain too.
pub(super) fn progress_bar(done: u32, partitions: u32) -> String {
    const WIDTH: usize = 30;
    let part = |of: u64| u64::from(done) * of / u64::from(partitions.max(1));
    let filled = "#".repeat(usize::try_from(part(WIDTH as u64)).unwrap_or(WIDTH).min(WIDTH));
    format!("[{filled:.<WIDTH$}] {:>3}%  {done}/{partitions} partitions", part(100))
}
