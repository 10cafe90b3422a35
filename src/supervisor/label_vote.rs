//! The choice of the labels from which a starting server takes its record. This module performs no I/O.
//!
//! A label with a valid checksum counts. Labels without one count if they agree, because disks do not
//! damage two copies in the same way. A lone label without a checksum counts only if no other label
//! has such evidence, and neither its own disk nor a label of the same generation contradicts it.

use anyhow::bail;

use super::directory::{Inspection, LabelEvidence};
use super::label::ServerRecord;

/// The record on one disk.
#[derive(Clone, Copy)]
struct Ballot<'a> {
    record: &'a ServerRecord,
    evidence: LabelEvidence,
}

/// Returns the record of the server that has the most disks, or `None` before the first start.
pub(super) fn stored_record<'a>(
    found: impl Iterator<Item = &'a Inspection>,
) -> anyhow::Result<Option<ServerRecord>> {
    let ballot = |it: &'a Inspection| {
        Some(Ballot { record: &it.label.as_ref()?.server, evidence: it.evidence })
    };
    let mut ballots: Vec<Ballot<'_>> =
        found.filter_map(ballot).filter(|it| it.record.generation > 0).collect();
    let records = || ballots.iter().map(|it| it.record);
    let disks = |server: &ServerRecord| records().filter(|it| it.id == server.id).count();
    let Some(most) = records().max_by_key(|it| disks(it)) else { return Ok(None) };
    if let Some(rival) = records().find(|it| it.id != most.id && disks(it) == disks(most)) {
        bail!(
            "the directories hold the disks of two servers, {} and {}; list those of only one",
            most.name,
            rival.name
        );
    }
    ballots.retain(|it| it.record.id == most.id);
    let trusted = trusted_records(&ballots);
    let Some(mut merged) = trusted.first().copied().cloned() else {
        bail!(
            "the labels (server.json) and settings (node.toml) of the server {} contradict each \
             other, and no majority shows which file is corrupt; nothing was changed, so mount more \
             disks, or correct the file",
            most.name
        );
    };
    trusted.iter().for_each(|record| merged.merge(record));
    Ok(Some(merged))
}

fn trusted_records<'a>(ballots: &[Ballot<'a>]) -> Vec<&'a ServerRecord> {
    let is_proven = |one: &&Ballot<'_>| {
        one.evidence == LabelEvidence::Verified
            || ballots.iter().filter(|it| it.record == one.record).count() > 1
    };
    let proven: Vec<_> = ballots.iter().filter(is_proven).map(|it| it.record).collect();
    if !proven.is_empty() {
        return proven;
    }
    let plausible = ballots.iter().filter(|it| it.evidence == LabelEvidence::Unchecked);
    let plausible: Vec<_> = plausible.map(|it| it.record).collect();
    let conflict = |one: &ServerRecord, other: &ServerRecord| {
        one.name != other.name
            || (one.generation == other.generation && one.settings != other.settings)
    };
    let has_conflict = plausible.iter().any(|one| plausible.iter().any(|it| conflict(one, it)));
    if has_conflict { Vec::new() } else { plausible }
}
