//! The availability checker. Every request must succeed once a given time has passed since the last
//! fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::call::calls;
use super::{Verdict, Violation};
use crate::history::{Entry, FINAL_READS, NEMESIS};

/// The interval of one fault in a history.
#[derive(Clone, Debug, PartialEq)]
pub struct FaultInterval {
    /// The name of the fault.
    pub name: String,
    /// The affected node, if the fault targets a single node.
    pub node: Option<usize>,
    /// The start time in nanoseconds.
    pub begins: u64,
    /// The end time in nanoseconds, or `None` if the history does not record it.
    pub ends: Option<u64>,
    /// The details that the nemesis recorded at the start.
    pub about: serde_json::Value,
    /// The details that the nemesis recorded at the end, or null.
    pub came: serde_json::Value,
}

/// Returns the faults of a history, ordered by start time. A nemesis entry without a phase is an
/// instantaneous fault.
#[must_use]
pub fn faults(entries: &[Entry]) -> Vec<FaultInterval> {
    let mut found: Vec<FaultInterval> = Vec::new();
    let nemesis_entries =
        entries.iter().filter(|entry| entry.process == NEMESIS && entry.f != FINAL_READS);
    for entry in nemesis_entries {
        let phase = entry.value.get("phase").and_then(serde_json::Value::as_str);
        let mut fault = FaultInterval {
            name: entry.f.clone(),
            node: entry.node,
            begins: entry.time,
            ends: None,
            about: entry.value.clone(),
            came: serde_json::Value::Null,
        };
        match phase {
            Some("begin") => {}
            Some("end") => {
                let same = |open: &&mut FaultInterval| {
                    open.ends.is_none() && open.name == entry.f && open.node == entry.node
                };
                if let Some(open) = found.iter_mut().rev().find(same) {
                    open.ends = Some(entry.time);
                    open.came = entry.value.clone();
                    continue;
                }
                fault.ends = Some(entry.time);
                fault.came = entry.value.clone();
            }
            _ => fault.ends = Some(entry.time),
        }
        found.push(fault);
    }
    found
}

/// Substrings of the error that a replica returns if a request uses an outdated voter
/// configuration. Current binaries send the first substring, and older binaries send the second.
///
/// A node that lost its data directory also loses its vote. Some time after the restart, the node
/// creates a new voter configuration to regain that vote. A write in flight at that moment may have
/// reached only this node, so its outcome is indeterminate.
const VOTER_CONFIG_CHANGED: [&str; 2] =
    ["votes in a newer voter configuration", "votes in a later electorate"];

/// Returns the final members if the history records them. Other nodes do not have to serve
/// requests.
fn members(entries: &[Entry]) -> Option<BTreeSet<usize>> {
    let marker =
        entries.iter().rfind(|entry| entry.process == NEMESIS && entry.f == FINAL_READS)?;
    let members = marker.value.get("members")?.as_array()?.iter();
    Some(members.filter_map(|node| usize::try_from(node.as_u64()?).ok()).collect())
}

/// Checks that the store served every request invoked more than `within` after the last fault.
///
/// # Errors
/// Returns an error if the history is malformed.
pub fn check(entries: &[Entry], within: Duration) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("progress");
    let faults = faults(entries);
    for fault in faults.iter().filter(|fault| fault.ends.is_none()) {
        verdict.doubt(format!("fault {} has no recorded end", fault.name));
    }
    let last_fault_end = faults.iter().map(|fault| fault.ends.unwrap_or(u64::MAX)).max();
    let within = u64::try_from(within.as_nanos()).unwrap_or(u64::MAX);
    let from = last_fault_end.map_or(0, |last_fault_end| last_fault_end.saturating_add(within));
    let calls = calls(entries)?;
    let contacted_nodes = || calls.iter().filter_map(|call| call.begin.node).collect();
    let nodes: BTreeSet<usize> = members(entries).unwrap_or_else(contacted_nodes);
    let mut served: BTreeMap<usize, usize> = BTreeMap::new();
    let (mut requests, mut voter_config_errors) = (0, 0);
    for call in calls.iter().filter(|call| call.begin.time >= from) {
        requests += 1;
        if call.was_served() {
            *served.entry(call.begin.node.unwrap_or(0)).or_default() += 1;
        } else {
            let error = call.end.and_then(|end| end.error.as_deref()).unwrap_or("no response");
            if VOTER_CONFIG_CHANGED.iter().any(|text| error.contains(text)) {
                voter_config_errors += 1;
                continue;
            }
            let after = (call.begin.time - last_fault_end.unwrap_or(0)) / 1_000_000;
            let message = format!("a request failed {after} ms after the last fault: {error}");
            verdict.violate(Violation::of(call.key(), message, [call]));
        }
    }
    let idle_nodes: Vec<String> =
        nodes.iter().filter(|node| !served.contains_key(node)).map(usize::to_string).collect();
    if requests == 0 || !idle_nodes.is_empty() {
        verdict.doubt(format!(
            "nodes [{}] served no request after the recovery period (total requests: {requests})",
            idle_nodes.join(", ")
        ));
    }
    verdict.figure("requests after the faults", requests);
    verdict.figure("served", served.values().sum::<usize>());
    if voter_config_errors > 0 {
        verdict.figure("indeterminate while a node regained its vote", voter_config_errors);
    }
    Ok(verdict)
}
