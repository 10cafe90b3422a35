//! The durable progress of the row scrubber. A restart neither repeats nor postpones a scrub.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::tables::replica::error::ReplicationError;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::{UnixMillis, log};
use quorate_store::{Batch, Family, Rows};

/// The key of the [`ScrubProgress`] in [`Family::Local`].
const KEY: &[u8] = b"row-scrub|progress";

/// The time and the position at which the row scrubber continues.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ScrubProgress {
    /// The start of the scrub in Unix milliseconds, or zero once the scrub is running.
    pub(super) due: u64,
    /// The number of the home partition.
    pub(super) home: u32,
    /// The position in the list of scrubbed tables.
    pub(super) table: u8,
    /// The next stored key, which is empty at the start of a table.
    pub(super) key: Bytes,
}

impl Format for ScrubProgress {
    const NAME: &'static str = "row scrub progress";
    const NUMBER: u16 = 1;
}

impl ScrubProgress {
    /// Returns the progress of a scrub that starts `delay` after `now`.
    pub(super) fn starting_in(delay: Duration, now: UnixMillis) -> Self {
        let delay = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        Self { due: now.0.saturating_add(delay), ..Self::default() }
    }

    /// Returns the time until the scrub is due.
    pub(super) fn delay(&self, now: UnixMillis) -> Duration {
        Duration::from_millis(self.due.saturating_sub(now.0))
    }

    /// Returns the stored progress, unless it is missing or unreadable.
    pub(super) async fn load(rows: &Rows) -> Option<Self> {
        let stored = rows.scan_with(|meta| meta.get(Family::Local, KEY)).await.ok()??;
        decode_format(&stored).ok()
    }

    /// Stores the progress. A failure is only logged, because a full disk must not stop the scrub.
    pub(super) async fn store(&self, rows: &Rows) {
        if let Err(error) = self.try_store(rows).await {
            log::debug!(%error, "failed to store the progress of the row scrub");
        }
    }

    async fn try_store(&self, rows: &Rows) -> Result<(), ReplicationError> {
        let value =
            encode_format(self).map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        let mut batch = Batch::new();
        batch.put(Family::Local, KEY, value);
        Ok(rows.commit(batch).await?)
    }
}
