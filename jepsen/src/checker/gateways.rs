//! The checker for availability during gray failures. While one node misbehaves, the other nodes must
//! serve every request that does not need all replicas.

use serde_json::Value;

use super::call::{Call, calls};
use super::progress::faults;
use super::{Verdict, Violation};
use crate::history::Entry;

/// The detail of a fault that lists the nodes that must keep serving.
pub(crate) const HEALTHY: &str = "healthy gateways";

/// Checks the requests that were invoked through healthy gateways during a fault. Returns `None` if
/// no fault lists such gateways.
pub(super) fn check(entries: &[Entry]) -> anyhow::Result<Option<Verdict>> {
    let calls = calls(entries)?;
    let mut verdict = None;
    for fault in faults(entries) {
        let Some(healthy) = fault.about.get(HEALTHY).and_then(Value::as_array) else { continue };
        let verdict = verdict.get_or_insert_with(|| Verdict::new("healthy gateways"));
        let must_be_served = |call: &&Call<'_>| {
            (fault.begins..fault.ends.unwrap_or(u64::MAX)).contains(&call.begin.time)
                && call.begin.node.is_some_and(|node| healthy.contains(&node.into()))
                && call.begin.mode.as_deref() != Some("all")
        };
        let required: Vec<&Call<'_>> = calls.iter().filter(must_be_served).collect();
        if required.is_empty() {
            verdict.doubt(format!("no request reached a healthy gateway during {}", fault.name));
        }
        verdict.figure(&format!("requests during {}", fault.name), required.len());
        for call in required.into_iter().filter(|call| !call.was_served()) {
            let error = call.end.and_then(|end| end.error.as_deref()).unwrap_or("no response");
            let (name, node) = (&fault.name, call.begin.node.unwrap_or_default());
            let message = format!("{name}: a {} through n{node} failed: {error}", call.f());
            verdict.violate(Violation::of(call.key(), message, [call]));
        }
    }
    Ok(verdict)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{HEALTHY, check};
    use crate::checker::Finding;
    use crate::history::{Kind, NEMESIS, Operation};

    /// Returns the finding for one read during a fault that leaves the nodes 1 and 2 healthy.
    fn finding(node: usize, outcome: Kind) -> Finding {
        let fault = Operation {
            process: NEMESIS.to_owned(),
            value: json!({ "phase": "begin", HEALTHY: [1, 2] }),
            ..Operation::default()
        };
        let read = Operation { node: Some(node), ..Operation::default() };
        let entries = [
            fault.entry(0, 0, Kind::Info, None),
            read.entry(1, 1, Kind::Invoke, None),
            read.entry(2, 2, outcome, None),
        ];
        check(&entries).unwrap().unwrap().finding
    }

    #[test]
    fn only_requests_through_healthy_gateways_are_judged() {
        assert_eq!(finding(1, Kind::Ok), Finding::Holds);
        assert_eq!(finding(2, Kind::Fail), Finding::Violated);
        assert_eq!(finding(2, Kind::Info), Finding::Violated);
        assert_eq!(finding(3, Kind::Fail), Finding::Unknown);
    }
}
