//! The checker for availability during gray failures. While one node misbehaves, the other nodes must
//! serve every request that does not need all replicas.

use serde_json::Value;

use super::call::{Call, calls};
use super::progress::faults;
use super::suite::Guarantee;
use super::{Verdict, Violation};
use crate::history::{Entry, Kind};

/// The detail of a fault that lists the nodes that must keep serving.
pub(crate) const HEALTHY: &str = "healthy gateways";

/// The replication factor of the test buckets.
const REPLICAS: usize = 3;

/// Checks the requests that were invoked through healthy gateways during a fault. Returns `None` if
/// no fault lists such gateways.
pub(super) fn check(entries: &[Entry], guarantee: Guarantee) -> anyhow::Result<Option<Verdict>> {
    let calls = calls(entries)?;
    let mut verdict = None;
    let mut undecided = 0;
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
            let is_unknown = call.outcome() == Kind::Info && error.starts_with("503");
            if is_unknown && guarantee == Guarantee::Linearizable && is_undecidable(call, &calls) {
                undecided += 1;
                continue;
            }
            let (name, node) = (&fault.name, call.begin.node.unwrap_or_default());
            let message = format!("{name}: a {} through n{node} failed: {error}", call.f());
            verdict.violate(Violation::of(call.key(), message, [call]));
        }
    }
    if let Some(verdict) = verdict.as_mut().filter(|_| undecided > 0) {
        verdict.figure("indeterminate after a race", undecided);
    }
    Ok(verdict)
}

/// Returns whether Paxos may be unable to learn the outcome of a write without the faulty replica.
/// A conditional write needs one competing request for that. An unconditional write needs two, or a
/// gateway that is not a replica.
fn is_undecidable(write: &Call<'_>, calls: &[Call<'_>]) -> bool {
    let returns = |call: &Call<'_>| call.end.map_or(u64::MAX, |end| end.index);
    let competitors = calls.iter().filter(|other| {
        other.key() == write.key()
            && other.begins() != write.begins()
            && other.begins() < returns(write)
            && write.begins() < returns(other)
    });
    let all_are_replicas = calls.iter().all(|call| call.begin.node <= Some(REPLICAS));
    competitors.count() > usize::from(write.f() == "write" && all_are_replicas)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Guarantee, HEALTHY, check};
    use crate::checker::Finding;
    use crate::history::{Kind, NEMESIS, Operation};

    /// Returns the finding for concurrent calls on one key, while the nodes 1 and 2 are healthy.
    fn finding(calls: &[(&str, usize, Kind)]) -> Finding {
        let fault = Operation {
            process: NEMESIS.to_owned(),
            value: json!({ "phase": "begin", HEALTHY: [1, 2] }),
            ..Operation::default()
        };
        let mut entries = vec![fault.entry(0, 0, Kind::Info, None)];
        let invocations = calls.iter().map(|(f, node, _)| (*f, *node, Kind::Invoke));
        for (index, (f, node, kind)) in (1..).zip(invocations.chain(calls.iter().copied())) {
            let (process, f) = (node.to_string(), f.to_owned());
            let operation = Operation { process, f, node: Some(node), ..Operation::default() };
            entries.push(operation.entry(index, index, kind, Some("503".to_owned())));
        }
        check(&entries, Guarantee::Linearizable).unwrap().unwrap().finding
    }

    #[test]
    fn only_requests_through_healthy_gateways_are_judged() {
        assert_eq!(finding(&[("read", 1, Kind::Ok), ("read", 3, Kind::Fail)]), Finding::Holds);
        assert_eq!(finding(&[("read", 2, Kind::Fail)]), Finding::Violated);
        assert_eq!(finding(&[("read", 3, Kind::Ok)]), Finding::Unknown);
    }

    #[test]
    fn only_a_race_that_paxos_cannot_decide_excuses_an_indeterminate_write() {
        let rival = ("write", 2, Kind::Ok);

        assert_eq!(finding(&[("cas", 1, Kind::Info)]), Finding::Violated);
        assert_eq!(finding(&[("cas", 1, Kind::Info), rival]), Finding::Holds);
        assert_eq!(finding(&[("write", 1, Kind::Info), rival]), Finding::Violated);
    }
}
