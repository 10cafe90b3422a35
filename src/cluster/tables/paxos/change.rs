//! Typed compare-and-set on a single row. The caller supplies a function that returns either the
//! new row or the reason to leave the row unchanged.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::tables::{Coordinator, Record, ReplicationError, RowContents, RowKey, ServiceLevel};
use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_format, encode_format};

use super::operation::{
    OperationKind, PaxosOperation, PaxosReceipt, Resolution, RowChange, RowDecision,
};

/// The target of a compare-and-set.
pub struct RowToChange<'a, R> {
    /// The key of the row.
    pub row: &'a RowKey,
    /// The replication factor (see [`PaxosOperation::n`]).
    pub n: usize,
    /// The bucket epoch (see [`PaxosOperation::era`]).
    pub era: u32,
    /// The start time of the client request (see [`PaxosOperation::begun`]).
    pub begun: HybridTime,
    /// The record that represents an absent row (see [`PaxosOperation::tombstone`]).
    pub tombstone: R,
    /// Whether the new record retains the record that it replaces (see [`RowChange::keeps_base`]).
    pub keeps_base: bool,
}

/// The new contents of a row.
#[derive(Clone, Debug)]
pub struct NewRow<R> {
    /// The record.
    pub record: R,
    /// The inline bytes stored with the record.
    pub inline: Bytes,
}

/// The result of a compare-and-set.
#[derive(Debug)]
pub enum ChangeOutcome<E> {
    /// The record is on stable storage on a majority of the replicas.
    Written {
        /// The record, with the version that the Paxos round assigned.
        record: Bytes,
        /// The consistency level achieved, and whether service was degraded.
        served: ServiceLevel,
    },
    /// The change was rejected, and nothing was written.
    Refused {
        /// The reason returned by the caller's function.
        why: E,
        /// The current row, which was left unchanged.
        standing: RowContents,
    },
}

/// The reason that a row was left unchanged.
enum Rejection<E> {
    /// The caller's function rejected the change.
    ByCaller(E),
    /// The current record could not be decoded, or the new record could not be encoded.
    Unreadable(ReplicationError),
}

/// An adapter from a typed function to [`RowChange`]. The proposer may apply the change to several
/// successive values, but it reports a mismatch only for the last value. The adapter therefore
/// remembers only the last rejection.
struct TypedChange<R, E, F> {
    update: F,
    keeps_base: bool,
    keeps_origin: bool,
    rejection: Mutex<Option<Rejection<E>>>,
    _row: PhantomData<fn() -> R>,
}

impl<R, E, F> TypedChange<R, E, F>
where
    R: Record,
    F: Fn(Option<&R>, &Bytes) -> Result<NewRow<R>, E>,
{
    fn new(update: F) -> Self {
        let rejection = Mutex::new(None);
        Self { update, keeps_base: false, keeps_origin: false, rejection, _row: PhantomData }
    }

    fn compute_row(&self, current: &RowContents) -> Result<(Bytes, Bytes), Rejection<E>> {
        let row = current.record.as_ref().map(|record| decode_format::<R>(record)).transpose();
        let row = row.map_err(|error| Rejection::Unreadable(error.into()))?;
        let NewRow { record, inline } =
            (self.update)(row.as_ref(), &current.inline).map_err(Rejection::ByCaller)?;
        encode_record(&record).map(|record| (record, inline)).map_err(Rejection::Unreadable)
    }
}

impl<R, E, F> RowChange for TypedChange<R, E, F>
where
    R: Record,
    E: Send,
    F: Fn(Option<&R>, &Bytes) -> Result<NewRow<R>, E> + Send + Sync,
{
    fn apply(&self, current: &RowContents) -> RowDecision {
        let (decision, rejection) = match self.compute_row(current) {
            Ok((record, inline)) => (RowDecision::Write(record, inline), None),
            Err(rejection) => (RowDecision::Mismatch, Some(rejection)),
        };
        *self.rejection.lock() = rejection;
        decision
    }

    fn keeps_base(&self) -> bool {
        self.keeps_base
    }

    fn keeps_origin(&self) -> bool {
        self.keeps_origin
    }
}

impl Coordinator {
    /// Replaces a row with the result of `update`, which receives the current record and its inline
    /// bytes. The change is linearizable with all other operations on the row. `update` may be
    /// called once per Paxos round, so its result must depend only on its arguments.
    ///
    /// # Errors
    /// Returns the errors of [`Coordinator::resolve`], or [`ReplicationError::Damaged`] if the
    /// current record cannot be decoded.
    pub async fn change_row<R: Record, E: Send + 'static>(
        &self,
        target: RowToChange<'_, R>,
        update: impl Fn(Option<&R>, &Bytes) -> Result<NewRow<R>, E> + Send + Sync + 'static,
    ) -> Result<ChangeOutcome<E>, ReplicationError> {
        self.run_change(target, TypedChange::new(update)).await
    }

    /// Works like [`Coordinator::change_row`] for a change that clients cannot see. The new record
    /// counts as the same write as the current one. Replicas treat it as a rewrite, so they accept
    /// it even if their disks are full.
    ///
    /// # Errors
    /// Returns the errors of [`Coordinator::change_row`].
    pub async fn annotate_row<R: Record, E: Send + 'static>(
        &self,
        target: RowToChange<'_, R>,
        update: impl Fn(Option<&R>, &Bytes) -> Result<NewRow<R>, E> + Send + Sync + 'static,
    ) -> Result<ChangeOutcome<E>, ReplicationError> {
        self.run_change(target, TypedChange { keeps_origin: true, ..TypedChange::new(update) })
            .await
    }

    async fn run_change<R: Record, E: Send + 'static, F>(
        &self,
        target: RowToChange<'_, R>,
        change: TypedChange<R, E, F>,
    ) -> Result<ChangeOutcome<E>, ReplicationError>
    where
        F: Fn(Option<&R>, &Bytes) -> Result<NewRow<R>, E> + Send + Sync + 'static,
    {
        let RowToChange { row, n, era, begun, tombstone, keeps_base } = target;
        let change = Arc::new(TypedChange { keeps_base, ..change });
        let wanted = OperationKind::Change(Arc::clone(&change) as Arc<dyn RowChange>);
        let operation =
            PaxosOperation { n, era, begun, wanted, tombstone: encode_record(&tombstone)? };
        let PaxosReceipt { resolution, served } = self.resolve(row, operation).await?;
        let current = match resolution {
            Resolution::Written(record) => return Ok(ChangeOutcome::Written { record, served }),
            Resolution::Mismatch(current) | Resolution::Read(current) => current,
        };
        let rejection = change.rejection.lock().take();
        match rejection {
            Some(Rejection::ByCaller(why)) => Ok(ChangeOutcome::Refused { why, standing: current }),
            Some(Rejection::Unreadable(error)) => Err(error),
            None => {
                let reason = format!("cannot write a record to table {:?}", row.table);
                Err(ReplicationError::Damaged(format!(
                    "{reason}: the encoded record cannot be decoded"
                )))
            }
        }
    }
}

fn encode_record<R: Record>(record: &R) -> Result<Bytes, ReplicationError> {
    let encoded = encode_format(record).map_err(|error| error.to_string());
    encoded.map(Bytes::from).map_err(ReplicationError::Damaged)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde::{Deserialize, Serialize};

    use super::{NewRow, Rejection, TypedChange, encode_record};
    use crate::tables::{Record, RowChange, RowContents, RowDecision, TableId, Version};
    use quorate_base::codec::Format;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Sample {
        version: Version,
    }

    impl Format for Sample {
        const NAME: &'static str = "sample";
        const NUMBER: u16 = 1;
    }

    impl Record for Sample {
        const TABLE: TableId = TableId::Objects;

        fn version(&self) -> &Version {
            &self.version
        }

        fn set_version(&mut self, version: Version) {
            self.version = version;
        }

        fn merge(self, _other: Self) -> Self {
            self
        }

        fn is_tombstone(&self) -> bool {
            false
        }
    }

    #[test]
    fn only_the_last_rejection_is_remembered() {
        let update = |row: Option<&Sample>, _: &Bytes| match row {
            Some(row) => Ok(NewRow { record: row.clone(), inline: Bytes::new() }),
            None => Err("the row is absent"),
        };
        let change = TypedChange::new(update);
        let record = encode_record(&Sample { version: Version::unminted() }).unwrap();
        let present = RowContents { record: Some(record), inline: Bytes::new() };
        let corrupt = RowContents { record: Some(Bytes::from_static(b"?")), inline: Bytes::new() };

        assert_eq!(change.apply(&corrupt), RowDecision::Mismatch);
        assert!(matches!(*change.rejection.lock(), Some(Rejection::Unreadable(_))));
        assert_eq!(change.apply(&RowContents::default()), RowDecision::Mismatch);
        assert!(matches!(*change.rejection.lock(), Some(Rejection::ByCaller("the row is absent"))));
        assert!(matches!(change.apply(&present), RowDecision::Write(..)));
        assert!(change.rejection.lock().is_none());
    }
}
