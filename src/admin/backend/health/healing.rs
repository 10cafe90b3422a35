//! Health findings about self-healing: members that are marked out, and members that should be
//! marked out but cannot be.

use quorate_cluster::membership::Liveness;
use quorate_topology::HealingMember;

use super::codes::HealthCode;
use super::diagnosis::{Diagnosis, Remedy};

/// Returns the finding about the self-healing state of `member`, if it needs one.
pub(crate) fn finding(member: &HealingMember) -> Option<Diagnosis> {
    let HealingMember { name, explanation, remedy, .. } = member;
    let explanation = explanation.as_ref().map(|text| format!("; {text}")).unwrap_or_default();
    if member.is_blocked {
        let summary = format!("the redundancy of node {name} is not being restored{explanation}");
        // Self-healing changes the layout, so lifting its hold helps only if the voters can decide.
        let kind = if remedy.is_some() { Remedy::ChangeLayout } else { Remedy::Plain };
        let remedy = remedy.as_ref().map(|step| format!(", or {step}")).unwrap_or_default();
        let next = format!("start the nodes that are down{remedy}");
        return Some(HealthCode::HealingBlocked.diagnosis(name, summary, next).with_remedy(kind));
    }
    member.out_since_unix_ms?;
    let diagnosis = match member.liveness {
        Liveness::Down => HealthCode::NodeOut.diagnosis(
            name,
            format!("node {name} is marked out, so other nodes store its replicas{explanation}"),
            format!("start node {name}; if it will not return, run: quorate node remove {name}"),
        ),
        Liveness::Up => HealthCode::NodeOut.diagnosis(
            name,
            format!("node {name} has returned and is still marked out{explanation}"),
            format!(
                "wait, or take it in now: run 'quorate layout stage set {name} --capacity {}GiB' \
                 and 'quorate layout commit'",
                member.capacity.0 >> 30
            ),
        ),
    };
    Some(diagnosis.with_remedy(Remedy::ChangeLayout))
}
