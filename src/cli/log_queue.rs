//! The queue between the threads that log and the one thread that writes to stderr.
//!
//! # Failure handling
//! - *stderr is a full pipe, or a file on a hung disk.* Lines that do not fit into the queue are
//!   dropped whole. They are counted, and the log reports the gap once it accepts lines again.
//! - *A write fails.* Its lines are dropped and counted.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use quorate_base::env::log;
use quorate_supervisor::label_line;

const QUEUE_BYTES_MAX: usize = 1 << 20;

/// The time for which an exiting process waits for its last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

struct Queue {
    bytes: Vec<u8>,
    /// The number of dropped lines that the log has not reported yet.
    dropped: u64,
    is_writing: bool,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { bytes: Vec::new(), dropped: 0, is_writing: false });
static FILLED: Condvar = Condvar::new();
static WRITTEN: Condvar = Condvar::new();

/// A writer that never blocks. Each write must consist of whole lines.
struct QueuedStderr;

impl Write for QueuedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = QUEUE.lock();
        if queue.bytes.len() < QUEUE_BYTES_MAX {
            queue.bytes.extend_from_slice(line);
            FILLED.notify_one();
        } else {
            queue.dropped += 1;
            log::count_dropped_lines(1);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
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
    drop(QueuedStderr.write_all(line.as_bytes()));
}

/// A guard that waits briefly for the queued lines when it is dropped.
pub(super) struct FlushGuard(());

impl Drop for FlushGuard {
    fn drop(&mut self) {
        let is_pending = |queue: &mut Queue| queue.is_writing || !queue.bytes.is_empty();
        WRITTEN.wait_while_for(&mut QUEUE.lock(), is_pending, FLUSH_TIMEOUT);
    }
}

/// Starts the writing thread, and sends the messages of panics through the queue too.
pub(super) fn start() -> io::Result<FlushGuard> {
    log::count_dropped_lines(0);
    std::thread::Builder::new().name("log".to_owned()).spawn(write_lines)?;
    std::panic::set_hook(Box::new(|panic| {
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        if backtrace.status() == BacktraceStatus::Captured {
            text += &backtrace.to_string();
        }
        drop(QueuedStderr.write_all(text.as_bytes()));
    }));
    Ok(FlushGuard(()))
}

fn write_lines() {
    loop {
        let mut queue = QUEUE.lock();
        queue.is_writing = false;
        WRITTEN.notify_all();
        FILLED.wait_while(&mut queue, |queue| queue.bytes.is_empty());
        let emptied = Queue { bytes: Vec::new(), dropped: 0, is_writing: true };
        let Queue { bytes, dropped, .. } = std::mem::replace(&mut *queue, emptied);
        drop(queue);
        if dropped > 0 {
            log::warn!(lines = dropped, "dropped log lines because stderr was blocked");
        }
        // Separate writes keep the lines whole in a pipe that other processes share.
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            log::count_dropped_lines(io::stderr().write_all(line).is_err().into());
        }
    }
}
