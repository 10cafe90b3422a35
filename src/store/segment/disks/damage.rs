//! The interface through which repair finds the extents of suspect segments.

use quorate_macros::boxed;

use super::Disks;
use crate::error::StoreError;
use crate::meta::{Family, KeyRange, Visit};
use crate::segment::index::{decode_runs, extent_key, sealed_runs};
use crate::segment::locations::Location;
use crate::segment::{FragmentKey, SuspectSegments};
use quorate_base::types::{DiskId, ExtentId};

/// Number of index rows in a page.
const PAGE_ROWS: usize = 4096;

/// Some extents with their disks, and the index key at which the next page starts.
type Page = (Vec<(DiskId, ExtentId)>, Option<Vec<u8>>);

impl Disks {
    /// Returns the number of suspect segments.
    #[must_use]
    pub fn suspect_count(&self) -> usize {
        self.inner.log_group.suspects.all().count()
    }

    /// Returns the suspect segments, except for those with chunks that the index does not list yet.
    #[must_use]
    pub fn suspect_segments(&self) -> SuspectSegments {
        let mut suspects = self.inner.log_group.suspects.all();
        suspects.0.retain(|(disk, number), _| match self.online_log(*disk) {
            Ok(log) => log.inner.usage.segment(*number).is_none_or(|it| it.open == 0),
            // A node's only disk is not drained, so its segments wait for the next start.
            Err(_) => self.are_several(),
        });
        suspects
    }

    /// Makes the segments of a damaged extent suspect, because its repair cannot be queued now.
    ///
    /// # Errors
    /// Returns an error if the index cannot be read.
    #[boxed]
    pub async fn suspect_segments_of(
        &self,
        extent: ExtentId,
        fragment: u8,
    ) -> Result<(), StoreError> {
        let _only_thread = self.inner.damage_lock.lock().await;
        self.blocking(move |disks| {
            let suspects = &disks.inner.log_group.suspects;
            let found = disks.index().locations.find(FragmentKey { extent, fragment })?;
            if let Some(Location { key, disk, row, .. }) = found {
                decode_runs(key, &row)?
                    .bytes_by_segment()
                    .for_each(|(it, _)| suspects.insert(disk, it));
            }
            suspects.store(disks.meta());
            Ok(())
        })
        .await
    }

    /// Returns the extents that may have chunks in `suspects`, from the index page at `start`.
    ///
    /// # Errors
    /// Returns an error if the index cannot be read.
    #[boxed]
    pub async fn extents_in(
        &self,
        suspects: &SuspectSegments,
        start: Vec<u8>,
    ) -> Result<Page, StoreError> {
        let suspects = suspects.0.clone();
        let affected = move |key: &[u8], row: &[u8]| {
            let Location { key, disk, row, .. } = Location::parse(key, row)?;
            let is_affected = sealed_runs(row).is_none_or(|runs| {
                runs.bytes_by_segment().any(|(number, _)| suspects.contains_key(&(disk, number)))
            });
            is_affected.then_some((disk, key.extent))
        };
        self.blocking(move |disks| {
            let (mut extents, mut next, mut rows) = (Vec::new(), None, 0);
            disks.meta().scan(
                Family::Chunks,
                &KeyRange { start, end: None },
                &mut |key, row| {
                    if rows >= PAGE_ROWS
                        && let Some(location) = Location::parse(key, row)
                    {
                        // The disk id in the key may change before the next page is read.
                        next = Some(extent_key(location.key).to_vec());
                        return Visit::Stop;
                    }
                    rows += 1;
                    extents.extend(affected(key, row));
                    Visit::Next
                },
            )?;
            Ok((extents, next))
        })
        .await
    }

    /// Records that the repair of every damaged extent in `checked` is durably queued.
    ///
    /// # Errors
    /// Returns [`StoreError::Stopping`] during shutdown.
    #[boxed]
    pub async fn clear_suspects(&self, checked: SuspectSegments) -> Result<(), StoreError> {
        self.blocking(move |disks| {
            disks.inner.log_group.suspects.remove(&checked);
            disks.inner.log_group.suspects.store(disks.meta());
            Ok(())
        })
        .await
    }
}
