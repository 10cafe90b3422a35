//! Tests of row updates and of the group commit on a real database.

use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, ThreadId};

use bytes::Bytes;
use parking_lot::Mutex;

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

/// A waker that records the threads from which it is called.
#[derive(Default)]
struct WakingThreads(Mutex<Vec<ThreadId>>);

impl Wake for WakingThreads {
    fn wake(self: Arc<Self>) {
        self.0.lock().push(thread::current().id());
    }
}

#[tokio::test]
async fn callers_are_woken_from_the_async_thread_unless_their_group_was_full() {
    let directory = tempfile::tempdir().unwrap();
    let (_, rows) = start(directory.path(), CommitLimits { group_count_max: 4, ..<_>::default() });
    let threads = Arc::new(WakingThreads::default());
    let waker = Waker::from(Arc::clone(&threads));
    let mut commits: Vec<_> = (0..10).map(|value| Box::pin(rows.commit(vote(value)))).collect();
    for commit in &mut commits {
        assert!(commit.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    }

    rows.barrier().await.unwrap();

    let is_async: Vec<bool> =
        threads.0.lock().iter().map(|id| *id == thread::current().id()).collect();
    assert_eq!(is_async, [&[false; 8][..], &[true; 2]].concat());
    assert_eq!(rows.get(Family::Votes, b"vote").unwrap().unwrap(), vec![9_u8]);
    assert_eq!(rows.waiting(), 0);
}
