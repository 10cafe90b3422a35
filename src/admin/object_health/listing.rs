//! Paginated listing of the objects that are not at full redundancy.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::deadline_in;
use quorate_blob::Availability;
use quorate_catalog::{InspectError, ObjectAtRisk, ShardCursor};
use quorate_macros::boxed;
use quorate_registry::{BucketRecord, ShardId};

use super::monitor::ObjectMonitor;

/// A page ends after this many objects or after [`PAGE_TIME`], whichever comes first.
const PAGE_OBJECTS: usize = 1000;
const PAGE_TIME: Duration = Duration::from_secs(2);

/// A position in the listing, which is ordered by bucket name, index shard and key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListCursor {
    bucket: String,
    shard: u16,
    position: ShardCursor,
}

/// The error for text that is not a valid [`ListCursor`].
#[derive(Debug, thiserror::Error)]
#[error("invalid cursor: pass the `next` value of the previous page unchanged")]
pub struct InvalidCursor;

impl fmt::Display for ListCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ShardCursor { is_noncurrent, from } = &self.position;
        write!(f, "{}_{}_{is_noncurrent}_{}", self.bucket, self.shard, hex::encode(from))
    }
}

impl FromStr for ListCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let parts: Vec<&str> = text.splitn(4, '_').collect();
        let [bucket, shard, is_noncurrent, from] = parts[..] else { return Err(InvalidCursor) };
        let position = ShardCursor {
            is_noncurrent: is_noncurrent.parse().map_err(|_| InvalidCursor)?,
            from: hex::decode(from).map_err(|_| InvalidCursor)?.into(),
        };
        let shard = shard.parse().map_err(|_| InvalidCursor)?;
        Ok(Self { bucket: bucket.to_owned(), shard, position })
    }
}

/// The parameters of a listing.
#[derive(Clone, Debug)]
pub struct ListQuery {
    /// The buckets to list, ordered by name.
    pub buckets: Vec<Arc<BucketRecord>>,
    /// The least severe availability state to include.
    pub at_least: Availability,
    /// The position to start at.
    pub cursor: ListCursor,
}

/// One page of the listing. It may be empty although more pages follow.
#[derive(Debug, Default)]
pub struct ListPage {
    /// The matching objects, each with the name of its bucket.
    pub objects: Vec<(String, ObjectAtRisk)>,
    /// Number of object versions that were examined.
    pub examined: u64,
    /// Number of objects that are unreadable but not lost, and that the query excluded.
    pub unreadable_omitted: u64,
    /// Shards that could not be examined, each with the name of its bucket and the cause.
    pub skipped: Vec<(String, u16, InspectError)>,
    /// The start of the next page; `None` at the end.
    pub next: Option<ListCursor>,
}

impl ListPage {
    /// Records that all or part of a shard could not be examined.
    fn skip(&mut self, bucket: &str, shard: u16, error: InspectError) {
        if self.skipped.last().is_none_or(|last| (last.0.as_str(), last.1) != (bucket, shard)) {
            self.skipped.push((bucket.to_owned(), shard, error));
        }
    }

    fn add(&mut self, bucket: &str, objects: Vec<ObjectAtRisk>, at_least: Availability) {
        for object in objects {
            if object.health.availability >= at_least {
                self.objects.push((bucket.to_owned(), object));
            } else if object.health.availability == Availability::Unreadable {
                self.unreadable_omitted += 1;
            }
        }
    }
}

impl ObjectMonitor {
    /// Examines objects starting at the query's cursor, and returns one page of matching objects.
    #[boxed]
    pub async fn list(&self, query: ListQuery) -> ListPage {
        let ListQuery { buckets, at_least, cursor: start } = query;
        let deadline = deadline_in(self.clock(), PAGE_TIME);
        let shards =
            buckets.iter().flat_map(|it| ShardId::all_of(it).map(move |shard| (it, shard)));
        let mut page = ListPage::default();
        for (bucket, (shard, routing)) in shards {
            let name = bucket.name.as_str();
            let mut position = match (name, shard.index).cmp(&(&start.bucket, start.shard)) {
                std::cmp::Ordering::Less => continue,
                std::cmp::Ordering::Equal => Some(start.position.clone()),
                std::cmp::Ordering::Greater => Some(ShardCursor::default()),
            };
            while let Some(at) = position.take() {
                if page.objects.len() >= PAGE_OBJECTS || self.clock().monotonic() >= deadline {
                    let bucket = name.to_owned();
                    page.next = Some(ListCursor { bucket, shard: shard.index, position: at });
                    return page;
                }
                match self.catalog.inspect_shard(bucket, &routing, &at).await {
                    Ok(inspected) => {
                        page.examined += inspected.examined;
                        page.add(name, inspected.at_risk, at_least);
                        position = inspected.next;
                    }
                    Err(error) => {
                        page.skip(name, shard.index, error);
                        // The other ranges of the shard have different replicas.
                        let layout = self.catalog.coordinator().layout().ok();
                        let failed = layout.map(|it| it.scan_range_of_key(&routing, &at.from));
                        position = failed.and_then(|scan_range| at.after(bucket, &scan_range));
                    }
                }
            }
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{ListCursor, ShardCursor};

    proptest! {
        #[test]
        fn cursor_round_trips_through_text(
            bucket in "[a-z0-9.-]{3,20}", shard: u16, is_noncurrent: bool, from: Vec<u8>,
        ) {
            let position = ShardCursor { is_noncurrent, from: from.into() };
            let cursor = ListCursor { bucket, shard, position };

            prop_assert_eq!(cursor.to_string().parse::<ListCursor>().unwrap(), cursor);
        }
    }

    #[test]
    fn malformed_cursors_are_rejected() {
        for text in ["", "photos", "photos_1_true", "photos_x_true_", "photos_1_no_", "a_1_true_zz"]
        {
            assert!(text.parse::<ListCursor>().is_err(), "{text}");
        }
    }
}
