//! Mends rows of this node that rotted, and looks for those with clients' bytes before somebody reads them.
//!
//! # What can go wrong, and what answers it
//! - *Another owner has the same record.* Its bytes are put beside the record here.
//! - *Another owner has a newer one.* It is merged in, with its bytes.
//! - *An owner is away.* It may be the one that has the bytes: the row stays as it is, unreadable
//!   here, and is tried again.
//! - *An owner is being rebuilt.* It waits for what it can get from here, so it is not waited for:
//!   what it holds is as good as anybody's, and what it lost it can get from nobody else.
//! - *All owners answer, and none has this record or a newer one.* A write that reached this disk
//!   alone is lost: it was not acknowledged by a quorum. Its head without its bytes would stand
//!   above what can be read, for ever and for everybody; so it goes, loudly, and the others' row
//!   is exchanged for it.
//! - *A round wrote it just now.* It may be on its way to the others: nothing goes before it must have
//!   come.
//! - *There is no other owner* (one copy). The row stays, and reading it says what is wrong.
//! - *The record itself cannot be read.* Another owner's takes its place if that has all that was in it, or is of
//!   the same round or a later one. It stays otherwise: nobody can say what would be lost with it.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::env::{Next, Step, Worker, metrics};
use crate::replication::copy::companion::{Purpose, RowWrite};
use crate::replication::copy::digest::digest_of;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::held::HeldRow;
use crate::replication::copy::message::{ReplicaReply, ReplicaRequest, RowName, Want};
use crate::replication::copy::stored::{RowFlags, record_of};
use crate::replication::copy::table::{RowKey, TableId};
use crate::replication::stamps::level::Level;
use crate::replication::stamps::plan::ReplicaPlan;
use crate::ring::Partition;
use crate::store::{Family, KeyRange, MetaStore, Visit, next_prefix};
use crate::types::NodeId;

use crate::replication::ballots::Coordinator;

static MENDED: std::sync::LazyLock<prometheus::IntCounterVec> = std::sync::LazyLock::new(|| {
    metrics::counters(
        "quorate_inline_mended_total",
        "Rows that rotted here, by what came of them: mended, or lost with a write that no other \
         owner holds.",
        &["outcome"],
    )
});

static DAMAGED: std::sync::LazyLock<prometheus::IntGauge> = std::sync::LazyLock::new(|| {
    metrics::gauge("quorate_inline_damaged_rows", "Rows that rotted here, not mended yet.")
});

/// Between two attempts to mend what could not be mended.
const TRY_AGAIN: Duration = Duration::from_secs(5);

/// Longer than any request to accept a value is under way.
const DECISIONS_TRAVEL_MAX: Duration = Duration::from_secs(60);

/// Rows with clients' bytes that are looked through: their table, where the bytes lie, and how they are read to be checked.
const WITH_BYTES: [(TableId, Family, Want); 4] = [
    (TableId::Objects, Family::Inline, Want::RecordAndBytes),
    (TableId::Versions, Family::Versions, Want::Record),
    (TableId::Kv, Family::Kv, Want::Record),
    (TableId::Registers, Family::Registers, Want::Record),
];

/// The first look through all rows begins after this part of the interval: many nodes never live through a whole one.
const FIRST_PART: u32 = 16;

/// Rows looked at in one go, and the pause after them.
const PAGE: usize = 256;
const PAGE_PAUSE: Duration = Duration::from_millis(20);

/// What came of one row.
enum Mended {
    /// It is whole.
    Yes,
    /// It was lost.
    Lost,
    /// An owner that may have it is away, or there is none.
    NotYet,
}

impl Coordinator {
    /// What looks after the rows of this node; it looks through all of them once in each `interval`, unless
    /// that is zero.
    #[must_use]
    pub fn workers(&self, interval: Duration) -> Vec<Worker> {
        let mut workers = vec![self.mender(), self.settler()];
        if !interval.is_zero() {
            workers.push(self.row_scrubber(interval));
        }
        workers
    }

    /// Mends what is found damaged on this node.
    fn mender(&self) -> Worker {
        let step: Step<Self> = |coordinator| coordinator.mend_all().map(Some).boxed();
        Worker::new("mending", self.replica.damaged().once_noted(), self.clone(), step)
            .counting("rows", || MENDED.with_label_values(&["mended"]).get())
    }

    async fn mend_all(&self) -> Next {
        let damaged = self.replica.damaged();
        for (row, partition) in damaged.all() {
            self.see_to(&row, partition).await;
        }
        DAMAGED.set(i64::try_from(damaged.count()).unwrap_or(i64::MAX));
        damaged.next(TRY_AGAIN)
    }

    async fn see_to(&self, row: &RowKey, partition: Partition) {
        let outcome = match self.mend(row, partition).await {
            Ok(Mended::Yes) => "mended",
            Ok(Mended::Lost) => "lost",
            Ok(Mended::NotYet) => return,
            Err(error) => {
                tracing::debug!(%error, "a damaged row waits to be mended");
                return;
            }
        };
        MENDED.with_label_values(&[outcome]).inc();
        self.replica.damaged().forget(row);
    }

    async fn mend(&self, row: &RowKey, partition: Partition) -> Result<Mended, ReplicationError> {
        let key = row.stored(partition);
        let Some(value) = self.replica.rows().get(row.table.family(), &key)? else {
            return Ok(Mended::Yes);
        };
        if self.replica.fetch(row, partition, Want::RecordAndBytes).await.is_ok() {
            return Ok(Mended::Yes);
        }
        let (record, flags) = (record_of(&value), RowFlags::of(&value));
        let plan = ReplicaPlan::for_row(&self.layout, row, usize::from(flags.n), Level::All)?;
        let others = plan.owners.iter().filter(|owner| **owner != self.site.node);
        let asked = others.map(|&owner| self.ask_for_rescue(owner, &plan, row));
        let told = futures_util::future::join_all(asked).await;
        let (mut answered, all, mut refused) = (0, told.len(), None);
        for held in told.into_iter().flatten() {
            answered += 1;
            // The next owner may have what this one lacks.
            refused = self.take_over(row, &plan, &record, held).await.err().or(refused);
        }
        if self.replica.fetch(row, partition, Want::RecordAndBytes).await.is_ok() {
            return Ok(Mended::Yes);
        }
        if let Some(error) = refused {
            return Err(error);
        }
        let on_its_way = self.is_young_decision(row, &record)?;
        if answered < all || all == 0 || !plan.is_owner(self.site.node) || on_its_way {
            return Ok(Mended::NotYet);
        }
        tracing::error!(
            partition = partition.as_u32(),
            key = %String::from_utf8_lossy(&row.sort),
            "a write whose bytes rotted on this disk is lost: no other owner holds it"
        );
        self.replica.erase(row, partition, Some(digest_of(&record))).await?;
        self.parted.note(partition);
        Ok(Mended::Lost)
    }

    /// Whether a round wrote a record so lately that it may still be on its way to other owners: then
    /// this node's acceptance counts.
    fn is_young_decision(&self, row: &RowKey, record: &Bytes) -> Result<bool, ReplicationError> {
        let facts = self.replica.schema(row.table)?.facts(record)?;
        let age = self.site.now().millis().saturating_sub(facts.ballot.time.millis());
        Ok(facts.lineage.is_some() && u128::from(age) < DECISIONS_TRAVEL_MAX.as_millis())
    }

    /// What another owner holds, bytes included; `None` if that is not known.
    async fn ask_for_rescue(
        &self,
        owner: NodeId,
        plan: &ReplicaPlan,
        row: &RowKey,
    ) -> Option<HeldRow> {
        let (layout, row) = (plan.keepers.epoch().0, RowName::of(row));
        let asked = self.ask(owner, &ReplicaRequest::Rescue { layout, row }, Bytes::new()).await;
        match asked {
            Ok((ReplicaReply::Row { record }, inline)) => Some(HeldRow { record, inline }),
            Ok((other, _)) => {
                tracing::debug!(%owner, ?other, "it cannot help to mend a row");
                None
            }
            Err(error) => {
                tracing::debug!(%owner, %error, "it cannot help to mend a row");
                None
            }
        }
    }

    /// Takes the bytes from another owner's copy of this record, or its newer record.
    async fn take_over(
        &self,
        row: &RowKey,
        plan: &ReplicaPlan,
        record: &Bytes,
        held: HeldRow,
    ) -> Result<(), ReplicationError> {
        let HeldRow { record: Some(theirs), inline } = held else { return Ok(()) };
        if theirs == *record {
            return self.replica.restore(row, plan.partition, record, &inline).await;
        }
        let (partition, n, purpose) = (plan.partition, plan.n, Purpose::Repair);
        let write =
            RowWrite { row, partition, n, purpose, record: &theirs, inline: &inline, epoch: None };
        self.replica.write(write).await.map(drop)
    }

    /// Looks through this node's small objects, their versions and its values, for the first
    /// time a sixteenth of `interval` after its start, then once in each.
    fn row_scrubber(&self, interval: Duration) -> Worker {
        let step: Step<(Self, Duration)> = |(coordinator, interval)| {
            async move {
                let looked = coordinator.scrub_rows().await;
                if let Err(error) = &looked {
                    tracing::error!(%error, "looking through rows broke off");
                }
                Some(Next::after(*interval).telling(&looked))
            }
            .boxed()
        };
        let first = Next::after(interval / FIRST_PART);
        Worker::new("row scrubber", first, (self.clone(), interval), step)
    }

    async fn scrub_rows(&self) -> Result<(), ReplicationError> {
        // Before the first layout there are no rows.
        let Ok(layout) = self.layout() else { return Ok(()) };
        for partition in layout.partitions().iter() {
            for (table, family, want) in WITH_BYTES {
                self.scrub_partition(partition, table, family, want).await?;
            }
        }
        Ok(())
    }

    async fn scrub_partition(
        &self,
        partition: Partition,
        table: TableId,
        family: Family,
        want: Want,
    ) -> Result<(), ReplicationError> {
        let mut from = Some(partition.to_be_bytes().to_vec());
        while let Some(start) = from {
            let look = move |meta: &dyn MetaStore| Ok(page(meta, table, family, partition, start));
            let (rows, next) = self.replica.rows().scan_with(look).await?;
            for row in rows {
                // Damage is noted by the reading itself.
                let _read = self.replica.tell(&row, partition, want).await;
            }
            from = next;
            let strain = Duration::from_millis(u64::from(self.replica.pause_millis()));
            self.site.clock.sleep(strain.max(PAGE_PAUSE)).await;
        }
        Ok(())
    }
}

/// Rows, and the first key that was not looked at.
type RowsPage = (Vec<RowKey>, Option<Vec<u8>>);

/// A page of a partition's rows, and where the next begins. Rows behind a block of the tables that
/// cannot be read are left out, up to the partition's end.
fn page(
    meta: &dyn MetaStore,
    table: TableId,
    family: Family,
    partition: Partition,
    start: Vec<u8>,
) -> RowsPage {
    let (mut rows, mut next) = (Vec::new(), None);
    let range = KeyRange { start, end: next_prefix(&partition.to_be_bytes()) };
    let scanned = meta.scan(family, &range, &mut |key, _| {
        if rows.len() >= PAGE {
            next = Some(key.to_vec());
            return Visit::Stop;
        }
        let row = Bytes::copy_from_slice(key.get(4..).unwrap_or_default());
        rows.extend(RowKey::parse(table, &row));
        Visit::Next
    });
    if let Err(error) = scanned {
        tracing::error!(%partition, %error, "not all rows of a partition can be looked through");
    }
    (rows, next)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;

    use super::page;
    use crate::replication::copy::table::{RowKey, TableId};
    use crate::ring::Partition;
    use crate::store::{Family, ReadOnlyMeta, StoreError};

    #[test]
    fn a_rotten_block_keeps_only_the_rest_of_its_partition_from_being_looked_through() {
        let key = |partition, sort: &'static str| {
            let routing = Bytes::from_static(&[7; 18]);
            let row = RowKey { table: TableId::Objects, routing, sort: sort.into() };
            (Family::Inline, row.stored(partition))
        };
        let partitions = [Partition(0), Partition(1), Partition(2)];
        let sorts = ["a", "b", "c"];
        let keys = partitions.iter().flat_map(|partition| sorts.map(|sort| key(*partition, sort)));
        let mut rows: BTreeMap<_, _> = keys.map(|key| (key, Ok(Bytes::from("bytes")))).collect();
        let reason = "its checksum does not match".to_owned();
        let rotten = StoreError::Damaged { path: "tables".into(), reason };
        rows.insert(key(Partition(1), "b"), Err(rotten));
        let tables = ReadOnlyMeta(rows);

        let found = partitions.map(|partition| {
            let start = partition.to_be_bytes().to_vec();
            let (rows, next) = page(&tables, TableId::Objects, Family::Inline, partition, start);
            assert_eq!(next, None);
            rows.len()
        });

        assert_eq!(found, [3, 1, 3]);
    }
}
