//! The operations that Paxos can run on a row, and their results.

use std::sync::Arc;

use bytes::Bytes;

use crate::tables::quorum::level::ServiceLevel;
use crate::tables::replica::read::RowContents;
use crate::tables::replica::table::Schema;
use quorate_base::causality::HybridTime;
use quorate_base::consensus::{Change, Decision, Intent};

use crate::tables::replica::votes::value::Value;

/// A change that depends on the current value, such as a conditional write or a write that retains
/// part of the old record. It may be applied once per Paxos round, so its result must depend only
/// on its arguments.
pub trait RowChange: Send + Sync {
    /// Computes the new contents of the row. `current` may contain a tombstone.
    fn apply(&self, current: &RowContents) -> RowDecision;

    /// Returns whether the new record retains the record that it replaces. For example, the record
    /// of a versioned object retains the previous version.
    fn keeps_base(&self) -> bool {
        false
    }

    /// Returns whether the new record counts as the same write as the record that it replaces, so
    /// that it keeps its [origin](crate::tables::Version::origin).
    fn keeps_origin(&self) -> bool {
        false
    }
}

/// The result of applying a [`RowChange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowDecision {
    /// Replace the row with this record and these inline bytes.
    Write(Bytes, Bytes),
    /// The condition failed, so nothing is written.
    Mismatch,
}

/// The kind of operation to run on a row.
#[derive(Clone)]
pub enum OperationKind {
    /// Read the current value.
    Read,
    /// Find the latest value among a majority of the replicas, and rewrite it on all replicas.
    Renewed,
    /// Write this record and these inline bytes unconditionally.
    Write(Bytes, Bytes),
    /// Apply a change to the current value.
    Change(Arc<dyn RowChange>),
}

/// One Paxos operation on one row.
#[derive(Clone)]
pub struct PaxosOperation {
    /// The replication factor.
    pub n: usize,
    /// The epoch of the row's bucket. A round in a later epoch supersedes everything written in
    /// earlier epochs.
    pub era: u32,
    /// The start time of the client request, taken before any of its bytes were stored.
    pub begun: HybridTime,
    /// The kind of operation.
    pub wanted: OperationKind,
    /// The tombstone to write if a round has to record that the row is absent.
    pub tombstone: Bytes,
}

/// The definite result of a completed operation.
#[derive(Clone, Debug)]
pub enum Resolution {
    /// This record is on stable storage on a majority of the replicas.
    Written(Bytes),
    /// The condition failed against this value, and nothing was written.
    Mismatch(RowContents),
    /// This value is stored on a majority of the replicas.
    Read(RowContents),
}

/// The result of an operation, with the way it was served.
#[derive(Clone, Debug)]
pub struct PaxosReceipt {
    /// The result.
    pub resolution: Resolution,
    /// The consistency level achieved, and whether service was degraded.
    pub served: ServiceLevel,
}

/// An adapter from [`RowChange`] to the protocol's [`Change`] trait.
pub(super) struct ChangeAdapter {
    change: Arc<dyn RowChange>,
    schema: Arc<dyn Schema>,
}

impl Change<Value> for ChangeAdapter {
    fn apply(&self, current: Option<&Value>) -> Decision<Value> {
        match self.change.apply(&to_row(current)) {
            RowDecision::Mismatch => Decision::Mismatch,
            RowDecision::Write(record, inline) => {
                // Never write a record that cannot be decoded again.
                let value = Value::new(&*self.schema, record, inline);
                let origin =
                    current.filter(|_| self.change.keeps_origin()).and_then(|it| it.origin);
                value.map_or(Decision::Mismatch, |it| Decision::Write(Some(Value { origin, ..it })))
            }
        }
    }

    fn keeps_base(&self) -> bool {
        self.change.keeps_base()
    }
}

/// Converts a protocol value into a [`RowContents`].
pub(super) fn to_row(value: Option<&Value>) -> RowContents {
    value.map_or_else(RowContents::default, |value| RowContents {
        record: Some(value.record.clone()),
        inline: value.inline.clone(),
    })
}

impl OperationKind {
    /// Converts the operation into the proposer's [`Intent`].
    pub(super) fn intent(&self, schema: &Arc<dyn Schema>) -> Intent<Value, ChangeAdapter> {
        match self {
            Self::Read => Intent::Read,
            Self::Renewed => Intent::Renew,
            Self::Write(record, inline) => {
                Intent::Write(Some(Value::undecoded(record.clone(), inline.clone())))
            }
            Self::Change(change) => Intent::Change(ChangeAdapter {
                change: Arc::clone(change),
                schema: Arc::clone(schema),
            }),
        }
    }
}
