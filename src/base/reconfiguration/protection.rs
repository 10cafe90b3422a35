//! The usable space of a layout and the failures that it survives, once all members are up and all
//! background work has finished.

use super::voters::VoterCandidates;
use crate::consensus::majority;
use crate::ring::{FailuresSurvived, Layout, Member};
use crate::types::{ByteCount, Code};

/// The unit of a member's capacity, in bytes.
const GIB: u64 = 1 << 30;

/// The space and the failure tolerance of one storage class in a `strong` bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Protection {
    /// The erasure code, or `None` for replication.
    pub code: Option<Code>,
    /// The replication factor, capped at the number of storage nodes.
    pub replicas: usize,
    /// The total capacity of the members.
    pub raw: ByteCount,
    /// The amount of large objects that fits before the first node is full.
    pub usable: ByteCount,
    /// The failures that lose no large or packed object.
    pub data: FailuresSurvived,
    /// The failures that lose no replicated body, such as a small object that is not packed yet.
    pub replicated: FailuresSurvived,
    /// The failures after which the object records and the metadata voters still have majorities.
    pub metadata: FailuresSurvived,
    /// Whether replicated bodies and the metadata of every bucket are as wide as the code requires,
    /// which is the case on servers.
    pub is_uniform: bool,
}

impl Protection {
    /// Evaluates `code` in a bucket with replication factor `replicas`. A code that does not fit
    /// `layout` counts as replication. The computation visits every partition.
    #[must_use]
    pub fn of(layout: &Layout, code: Option<Code>, replicas: usize) -> Self {
        let code = code.filter(|code| code.fragments() <= layout.slots());
        let replicas = replicas.min(layout.storage_nodes());
        let (data, width) = code.map_or((1, replicas), |code| (code.data(), code.fragments()));
        let records = code.map_or(0, |code| 2 * code.parity() + 1);
        let records = records.max(replicas).min(layout.storage_nodes());
        let voters = VoterCandidates::of(layout, records).settle(layout.voters().nodes);
        let voters: Vec<&Member> = voters.iter().filter_map(|it| layout.member(*it)).collect();
        let voters = FailuresSurvived::of(&voters, majority(voters.len())).unwrap_or_default();
        let raw: u64 = layout.members().iter().map(|it| u64::from(it.capacity.0)).sum();
        let usable = layout.usable_capacity(width) * data as f64;
        Self {
            code,
            replicas,
            raw: ByteCount(raw.saturating_mul(GIB)),
            usable: ByteCount((usable * GIB as f64) as u64),
            data: layout.failures_survived(width, data),
            replicated: layout.failures_survived(replicas, 1),
            // Ranges are placed under the same limits as ring partitions, and may not exist yet.
            metadata: layout.failures_survived(records, majority(records)).weaker(voters),
            is_uniform: false,
        }
    }

    /// Returns the protection of servers, which extend their code to all data.
    #[must_use]
    pub const fn made_uniform(self) -> Self {
        match self.code {
            Some(code) if self.replicas <= code.parity() + 1 => Self {
                replicas: code.parity() + 1,
                replicated: self.data,
                is_uniform: true,
                ..self
            },
            _ => self,
        }
    }
}
