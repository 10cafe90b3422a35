//! Tests of row updates and of the group commit on a real database.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::{Batch, CommitLimits, Family, MetaOptions, RocksMeta, RowUpdate, Rows};
use quorate_base::env::TokioTasks;

fn start(directory: &Path, limits: CommitLimits) -> (Arc<RocksMeta>, Rows) {
    let meta = Arc::new(RocksMeta::open(directory, MetaOptions::default()).unwrap());
    (meta.clone(), Rows::start(meta, Arc::new(TokioTasks::current()), limits))
}

fn vote(value: u8) -> Batch {
    let mut batch = Batch::new();
    batch.put(Family::Votes, "vote", vec![value]);
    batch
}

#[tokio::test]
async fn second_row_is_read_whether_it_is_absent_pending_or_on_disk() {
    let directory = tempfile::tempdir().unwrap();
    let (meta, rows) = start(directory.path(), CommitLimits::default());
    let (key, second) = (Bytes::from("row"), Bytes::from("vote"));
    let increment = || {
        rows.update_pair(
            (Family::Objects, key.clone()),
            Some((Family::Votes, &second)),
            |_, seen| {
                let outcome = seen.map_or(0, |seen| seen[0]) + 1;
                Ok::<_, ()>(RowUpdate { batch: vote(outcome), outcome })
            },
        )
    };

    let (absent, pending) = futures_util::future::join(increment(), increment()).await;
    meta.database.flush_cf(meta.database.cf_handle(Family::Votes.name()).unwrap()).unwrap();
    let on_disk = increment().await;

    assert_eq!([absent, pending, on_disk].map(Result::unwrap), [Ok(1), Ok(2), Ok(3)]);
}
