//! The paced verification of all objects. It finds missing data that no fetch queue lists.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::env::log;
use quorate_base::ring::ScanRange;
use quorate_catalog::{Assignment, Catalog, CatalogError, ShardCursor};
use quorate_registry::bucket_of;

/// The pause between two passes, in milliseconds.
const PASS_PAUSE_MS: u64 = 24 * 3_600_000;

/// The limits of one step. The time is 1% of the interval between steps.
const STEP_TIME: Duration = Duration::from_millis(50);
const STEP_PAGES: usize = 16;

/// The durable position of the verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VerificationCursor {
    /// The end of the previous pass in Unix milliseconds, or zero before the first step.
    ended: u64,
    /// The routing key and the first key of the scan range in progress.
    #[serde(rename = "segment")]
    scan_range: Option<(Bytes, Bytes)>,
}

impl VerificationCursor {
    /// Returns the time until the next pass, which is zero during a pass.
    pub(super) fn until_due(&self, now: UnixMillis) -> Duration {
        Duration::from_millis(PASS_PAUSE_MS.saturating_sub(now.0.abs_diff(self.ended)))
    }
}

/// The state of the current pass.
#[derive(Default)]
pub(super) struct Verification {
    /// The remaining scan ranges, in descending order.
    scan_ranges: Vec<ScanRange>,
    position: ShardCursor,
}

fn start_of(scan_range: &ScanRange) -> (Bytes, Bytes) {
    (scan_range.routing.clone(), scan_range.start.clone())
}

impl Verification {
    /// Verifies a few pages if a pass is due. Returns the scan ranges that have objects at risk.
    pub(super) async fn step(
        &mut self,
        catalog: &Catalog,
        assignment: &Assignment,
        cursor: &mut VerificationCursor,
    ) -> Result<Vec<ScanRange>, CatalogError> {
        let clock = &catalog.coordinator().context().clock;
        let (started, now, mut suspects) = (clock.monotonic(), clock.wall().0, Vec::new());
        if cursor.ended == 0 {
            cursor.ended = now;
        }
        if now.abs_diff(cursor.ended) < PASS_PAUSE_MS {
            return Ok(suspects);
        }
        if self.scan_ranges.is_empty() {
            let Some(shards) = catalog.stored_shards().await? else { return Ok(suspects) };
            self.scan_ranges
                .extend(shards.iter().flat_map(|shard| assignment.led_scan_ranges(shard)));
            self.scan_ranges.retain(|scan_range| Some(start_of(scan_range)) >= cursor.scan_range);
            self.scan_ranges.reverse();
        }
        for _ in 0..STEP_PAGES {
            if clock.monotonic().since(started) < STEP_TIME {
                suspects.extend(self.verify_page(catalog).await);
            }
        }
        cursor.scan_range = self.scan_ranges.last().map(start_of);
        if cursor.scan_range.is_none() {
            cursor.ended = now;
        }
        Ok(suspects)
    }

    /// Verifies the next page. Returns its scan range if the page is unreadable or has objects at
    /// risk.
    async fn verify_page(&mut self, catalog: &Catalog) -> Option<ScanRange> {
        let (scan_range, position) = (self.scan_ranges.pop()?, std::mem::take(&mut self.position));
        let bucket = catalog.registry().bucket_by_id(bucket_of(&scan_range.routing)?)?;
        match catalog.inspect_scan_range(&bucket, &scan_range, &position).await {
            Ok(page) if page.at_risk.is_empty() => {
                self.position = page.next?;
                self.scan_ranges.push(scan_range);
                None
            }
            Ok(_) => Some(scan_range),
            Err(error) => {
                log::debug!(bucket = %bucket.name, %error, "failed to verify a page of objects");
                Some(scan_range)
            }
        }
    }
}
