//! The paced verification of all objects. It finds missing data that no fetch queue lists.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::env::log;
use quorate_base::ring::ShardSegment;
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
    /// The routing key and the first key of the segment in progress.
    segment: Option<(Bytes, Bytes)>,
}

/// The state of the current pass.
#[derive(Default)]
pub(super) struct Verification {
    /// The remaining segments, in descending order.
    segments: Vec<ShardSegment>,
    position: ShardCursor,
}

fn start_of(segment: &ShardSegment) -> (Bytes, Bytes) {
    (segment.routing.clone(), segment.start.clone())
}

impl Verification {
    /// Verifies a few pages if a pass is due. Returns the segments that have objects at risk.
    pub(super) async fn step(
        &mut self,
        catalog: &Catalog,
        assignment: &Assignment,
        cursor: &mut VerificationCursor,
    ) -> Result<Vec<ShardSegment>, CatalogError> {
        let clock = &catalog.coordinator().context().clock;
        let (started, now, mut suspects) = (clock.monotonic(), clock.wall().0, Vec::new());
        if cursor.ended == 0 {
            cursor.ended = now;
        }
        if now.abs_diff(cursor.ended) < PASS_PAUSE_MS {
            return Ok(suspects);
        }
        if self.segments.is_empty() {
            let Some(shards) = catalog.stored_shards().await? else { return Ok(suspects) };
            self.segments.extend(shards.iter().flat_map(|shard| assignment.led_segments(shard)));
            self.segments.retain(|segment| Some(start_of(segment)) >= cursor.segment);
            self.segments.reverse();
        }
        for _ in 0..STEP_PAGES {
            if clock.monotonic().since(started) < STEP_TIME {
                suspects.extend(self.verify_page(catalog).await);
            }
        }
        cursor.segment = self.segments.last().map(start_of);
        if cursor.segment.is_none() {
            cursor.ended = now;
        }
        Ok(suspects)
    }

    /// Verifies the next page. Returns its segment if the page is unreadable or has objects at risk.
    async fn verify_page(&mut self, catalog: &Catalog) -> Option<ShardSegment> {
        let (segment, position) = (self.segments.pop()?, std::mem::take(&mut self.position));
        let bucket = catalog.registry().bucket_by_id(bucket_of(&segment.routing)?)?;
        match catalog.inspect_segment(&bucket, &segment, &position).await {
            Ok(page) if page.at_risk.is_empty() => {
                self.position = page.next?;
                self.segments.push(segment);
                None
            }
            Ok(_) => Some(segment),
            Err(error) => {
                log::debug!(bucket = %bucket.name, %error, "failed to verify a page of objects");
                Some(segment)
            }
        }
    }
}
