//! The queue between the threads that log and the one thread that writes to stderr.
//!
//! # Failure handling
//! - *stderr is a full pipe, or a file on a hung disk.* Lines that do not fit into the queue are
//!   dropped whole. They are counted, and the log reports the gap once it has caught up.
//! - *A write fails.* Its line is dropped and counted.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::Cell;
use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};

use quorate_base::env::log;
use quorate_supervisor::label_line;

const QUEUE_LINES_MAX: usize = 8_192;

/// The time for which an exiting process waits for its last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<NonBlocking> = OnceLock::new();

/// The number of lines that the queue has dropped and that the metric includes.
static DROPPED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Whether this thread empties the queue. Its own lines bypass the queue, which may be closing.
    static IS_LOG_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// The writer of log events, which names the disk of the node that logs.
pub(super) struct LabelledStderr;

impl Write for LabelledStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write_line(&label_line(&String::from_utf8_lossy(line)));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Queues one line, which must end with a line break.
pub(super) fn write_line(line: &str) {
    let Some(queue) = QUEUE.get().filter(|_| !IS_LOG_THREAD.get()) else {
        return write_to_stderr(line.as_bytes());
    };
    drop(queue.clone().write_all(line.as_bytes()));
    let dropped = queue.error_counter().dropped_lines();
    let counted = DROPPED.fetch_max(dropped, Ordering::Relaxed);
    if dropped > counted {
        log::count_dropped_lines((dropped - counted) as u64);
    }
}

fn write_to_stderr(line: &[u8]) {
    log::count_dropped_lines(io::stderr().write_all(line).is_err().into());
}

/// The writer of the log thread, which flushes it whenever the queue is empty.
struct Output {
    /// The number of dropped lines that the log has reported.
    reported: usize,
}

impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write_to_stderr(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        IS_LOG_THREAD.set(true);
        let lines = DROPPED.load(Ordering::Relaxed) - self.reported;
        if lines > 0 {
            self.reported += lines;
            log::warn!(lines, "dropped log lines because stderr was blocked");
        }
        Ok(())
    }
}

/// A guard that waits briefly for the queued lines when it is dropped.
pub(super) struct FlushGuard(Option<WorkerGuard>);

impl Drop for FlushGuard {
    fn drop(&mut self) {
        // If the queue stays full, the library complains on stdout, which may be blocked too.
        let (guard, (done, wait)) = (self.0.take(), mpsc::channel::<()>());
        drop(std::thread::Builder::new().spawn(move || drop((guard, done))));
        let _ = wait.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// Starts the log thread, and sends the messages of panics through the queue too.
pub(super) fn start() -> FlushGuard {
    log::count_dropped_lines(0);
    let builder = NonBlockingBuilder::default().buffered_lines_limit(QUEUE_LINES_MAX);
    let (queue, guard) = builder.thread_name("log").finish(Output { reported: 0 });
    QUEUE.get_or_init(|| queue);
    std::panic::set_hook(Box::new(|panic| {
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        if backtrace.status() == BacktraceStatus::Captured {
            text += &backtrace.to_string();
        }
        write_line(&text);
    }));
    FlushGuard(Some(guard))
}
