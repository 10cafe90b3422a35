//! The write parameters that the facade exports. They exist only for API compatibility, because an
//! exported struct cannot gain a field.

use quorate_base::causality::HybridTime;
use quorate_base::types::{Code, Medium};
use quorate_cluster::tables::Level;

use super::extent::{BlobWriteParams, ObjectName};

/// The parameters of a blob write to regular disks.
#[derive(Clone, Debug)]
pub struct ExportedWriteParams {
    /// The object that the data belongs to.
    pub object: ObjectName,
    /// The time at which the object's write started, before any byte was stored.
    pub begun: HybridTime,
    /// The replication factor.
    pub n: usize,
    /// The consistency level.
    pub level: Level,
    /// The erasure code to use instead of replication.
    pub code: Option<Code>,
}

impl From<ExportedWriteParams> for BlobWriteParams {
    fn from(ExportedWriteParams { object, begun, n, level, code }: ExportedWriteParams) -> Self {
        Self { object, begun, n, level, code, medium: Medium::Regular, disks_survived: 0 }
    }
}
