//! The sink that appends the audit log to a file.
//!
//! The file is opened again for each batch, so another program can rename or delete it at any time
//! without signalling the node.
//!
//! # Failure handling
//! - *A write fails halfway*, for example on a full disk. The partial batch is cut off, and the
//!   whole batch is retried.
//! - *A crash left a partial line.* The next start ends that line, so that later lines stay intact.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use bytes::Bytes;

use quorate_macros::boxed;

use crate::config::Audit;
use quorate_access::audit::{Sink, SinkError};
use quorate_base::env::{Tasks, blocking};

/// The permissions of a new file, which only its owner and group can read.
const FILE_MODE: u32 = 0o640;

/// A log file with its rotation settings.
struct LogFile {
    path: PathBuf,
    /// The size at which the file is rotated, or 0 if it is never rotated.
    bytes_max: u64,
    /// The number of rotated files to keep.
    rotated_max: u32,
}

impl LogFile {
    /// Opens and locks the file, which the nodes of one server share.
    fn open(&self) -> io::Result<File> {
        loop {
            let file =
                OpenOptions::new().append(true).create(true).mode(FILE_MODE).open(&self.path)?;
            // A file system without locks must still receive the log.
            drop(file.lock());
            let opened = file.metadata()?;
            // Another node may have rotated the file during the wait for the lock.
            if !opened.is_file()
                || fs::metadata(&self.path).is_ok_and(|it| it.ino() == opened.ino())
            {
                return Ok(file);
            }
        }
    }

    /// Creates the file if necessary, and ends its last line.
    fn prepare(&self) -> io::Result<()> {
        let mut file = self.open()?;
        let metadata = file.metadata()?;
        let mut last = [b'\n'];
        if metadata.is_file()
            && metadata.len() > 0
            && let Ok(reader) = File::open(&self.path)
        {
            reader.read_exact_at(&mut last, metadata.len() - 1)?;
        }
        if last == [b'\n'] { Ok(()) } else { file.write_all(b"\n") }
    }

    fn append(&self, batch: &[u8]) -> io::Result<()> {
        let mut file = self.open()?;
        if self.must_rotate(batch.len() as u64) {
            self.rotate()?;
            drop(file);
            file = self.open()?;
        }
        let before = file.metadata()?;
        let written = file.write_all(batch);
        if written.is_err() && before.is_file() {
            // The error of the write is more informative than that of the truncation.
            drop(file.set_len(before.len()));
        }
        written
    }

    /// Returns whether `bytes` more would exceed the size limit. A device, a pipe and a symbolic
    /// link such as `/dev/stdout` are never rotated.
    fn must_rotate(&self, bytes: u64) -> bool {
        let is_full = |length: u64| length > 0 && length.saturating_add(bytes) > self.bytes_max;
        self.bytes_max > 0
            && fs::symlink_metadata(&self.path).is_ok_and(|it| it.is_file() && is_full(it.len()))
    }

    /// Returns the path of the file that was rotated `age` times.
    fn rotated(&self, age: u32) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        if age > 0 {
            path.push(format!(".{age}"));
        }
        path.into()
    }

    /// Renames each file to the next number. The renaming stops at the first unused number, so a
    /// rotation that is retried after an error does not discard another old file.
    fn rotate(&self) -> io::Result<()> {
        let unused = (1..self.rotated_max).find(|age| !self.rotated(*age).exists());
        for age in (0..unused.unwrap_or(self.rotated_max)).rev() {
            match fs::rename(self.rotated(age), self.rotated(age + 1)) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// The sink for `audit.file`.
pub(super) struct FileSink {
    file: Arc<LogFile>,
    tasks: Arc<dyn Tasks>,
}

impl FileSink {
    /// Opens the configured file, or returns `None` if `audit.file` is not set.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(super) async fn open(
        audit: &Audit,
        tasks: &Arc<dyn Tasks>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(path) = &audit.file else { return Ok(None) };
        let (bytes_max, rotated_max) = (audit.rotate_size.0, audit.rotate_keep);
        let file = Arc::new(LogFile { path: path.clone(), bytes_max, rotated_max });
        let shared = Arc::clone(&file);
        let prepared = blocking(tasks, move || shared.prepare()).await;
        prepared.context("the node is stopping")?.with_context(|| {
            format!(
                "cannot write audit.file '{}'; check that its directory exists and that this user \
                 can write to it",
                path.display()
            )
        })?;
        Ok(Some(Self { file, tasks: Arc::clone(tasks) }))
    }
}

#[boxed]
impl Sink for FileSink {
    fn label(&self) -> &'static str {
        "file"
    }

    fn batch_lines_max(&self) -> usize {
        usize::MAX
    }

    async fn write(&self, batch: Bytes) -> Result<(), SinkError> {
        let file = Arc::clone(&self.file);
        let cause = match blocking(&self.tasks, move || file.append(&batch)).await {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error.to_string(),
            None => "the node is stopping".to_owned(),
        };
        Err(SinkError::Unavailable(format!("cannot write '{}': {cause}", self.file.path.display())))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::LogFile;

    fn log_file(directory: &tempfile::TempDir) -> LogFile {
        LogFile { path: directory.path().join("audit.log"), bytes_max: 4, rotated_max: 2 }
    }

    #[test]
    fn rotation_keeps_the_newest_files() {
        let directory = tempfile::tempdir().unwrap();
        let file = log_file(&directory);

        for line in 1..=7 {
            file.append(format!("{line}\n").as_bytes()).unwrap();
        }

        let contents = [0, 1, 2].map(|age| fs::read_to_string(file.rotated(age)).unwrap());
        assert_eq!(contents, ["7\n", "5\n6\n", "3\n4\n"]);
        assert!(!file.rotated(3).exists());
    }

    #[test]
    fn symbolic_link_is_not_rotated() {
        let directory = tempfile::tempdir().unwrap();
        let (file, target) = (log_file(&directory), directory.path().join("target"));
        std::os::unix::fs::symlink(&target, &file.path).unwrap();

        (0..3).for_each(|_| file.append(b"1\n").unwrap());

        assert_eq!(fs::read_to_string(target).unwrap(), "1\n1\n1\n");
    }

    #[test]
    fn partial_line_is_ended_once() {
        let directory = tempfile::tempdir().unwrap();
        let file = log_file(&directory);
        fs::write(&file.path, "{").unwrap();

        file.prepare().unwrap();
        file.prepare().unwrap();

        assert_eq!(fs::read_to_string(&file.path).unwrap(), "{\n");
    }
}
