//! The file check, which finds missing and truncated segment files without reading them.
//!
//! It opens files by name, because reads and writes of an open file succeed even after its removal.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_macros::boxed;

use super::SegmentNumber;
use super::log::{Inner, SegmentLog};
use super::request::Work;
use crate::disk::Create;
use crate::error::StoreError;

impl SegmentLog {
    /// Returns the numbers of the segments that the directory does not list.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    #[boxed]
    pub async fn unlisted_segments(&self) -> Result<Vec<u32>, StoreError> {
        let log = self.clone();
        let list = move || {
            let mut numbers = log.segment_numbers(&(0..=u32::MAX));
            let names = log.inner.files.disk().list()?;
            let listed: BTreeSet<_> =
                names.iter().filter_map(|name| SegmentNumber::parse(name)).collect();
            numbers.retain(|number| !listed.contains(&SegmentNumber(*number)));
            Ok(numbers)
        };
        self.inner.blocking(list).await
    }

    /// Makes those of `segments` suspect whose files are missing or shorter than recorded.
    ///
    /// # Errors
    /// Returns an error if too many files are open, or if a new segment cannot be started.
    #[boxed]
    pub async fn check_files(&self, segments: Vec<u32>) -> Result<(), StoreError> {
        let inner = Arc::clone(&self.inner);
        let check = move || {
            let mut must_roll = false;
            for number in segments.into_iter().map(SegmentNumber) {
                must_roll |= inner.check_file(number)?;
            }
            inner.group.suspects.store(inner.reader.meta());
            Ok(must_roll)
        };
        if self.inner.blocking(check).await? {
            self.inner.submit(0, |reply| Work::Roll { reply }).await?;
        }
        Ok(())
    }
}

impl Inner {
    /// Checks one file, and returns whether the writer must leave it. Blocks the calling thread.
    fn check_file(&self, number: SegmentNumber) -> Result<bool, StoreError> {
        let Some(recorded) = self.usage.segment(number) else { return Ok(false) };
        let file = self.files.disk().open(&number.file_name(), Create::MustExist);
        let length = match file.and_then(|file| file.length()) {
            Err(error @ StoreError::TooManyFiles { .. }) => return Err(error),
            length => length.unwrap_or(0),
        };
        // Compaction removes a segment's totals before its file.
        if length >= recorded.length.max(1) || self.usage.segment(number).is_none() {
            return Ok(false);
        }
        self.files.close(number);
        self.group.suspects.insert_short(self.usage.disk(), number, length);
        Ok(self.usage.totals().active().is_some_and(|(active, _)| active == number))
    }
}
