//! The findings in `quorate status`: each cause, then its consequences, then the remedy once.

use quorate_admin::admin_api::Finding;

/// The findings that follow from replicas that are down or are being rebuilt.
const CONSEQUENCES: [&str; 8] = [
    "PARTITION_UNAVAILABLE",
    "NO_STRONG_QUORUM",
    "NO_METADATA_QUORUM",
    "UNDER_REPLICATED",
    "OBJECTS_UNREADABLE",
    "OBJECTS_DEGRADED",
    "NOT_PROVEN",
    "BYTES_MISSING",
];

/// Formats `findings`, which are sorted by urgency. A cause takes the place of its most urgent
/// consequence.
pub(super) fn render(findings: &[Finding]) -> String {
    let with_codes = |codes: &[&str]| -> Vec<&Finding> {
        findings.iter().filter(|it| codes.contains(&it.code.as_str())).collect()
    };
    // Without this finding, the nodes that are down hold no replicas and explain nothing.
    let outage = findings.iter().find(|it| it.code == "UNDER_REPLICATED");
    let causes = match outage {
        Some(_) => with_codes(&["NODE_DOWN", "SERVER_DOWN", "DISK_DOWN"]),
        None => with_codes(&["REBUILDING", "NO_VOTE"]),
    };
    let follows = |it: &&Finding| {
        CONSEQUENCES.contains(&it.code.as_str())
            || (!causes.contains(it) && outage.is_some_and(|outage| outage.next == it.next))
    };
    let effects: Vec<_> = findings.iter().filter(|_| !causes.is_empty()).filter(follows).collect();
    // The remedy of the outage names all nodes that are down.
    let mut remedy = outage.filter(|_| causes.len() > 1).or(causes.first().copied());
    let mut text = String::new();
    for finding in findings {
        if !causes.contains(&finding) && !effects.contains(&finding) {
            text += &group(&[finding], &[], &finding.next);
        } else if let Some(remedy) = remedy.take() {
            text += &group(&causes, &effects, &remedy.next);
        }
    }
    text
}

fn group(causes: &[&Finding], effects: &[&Finding], remedy: &str) -> String {
    let causes = causes.iter().map(|it| format!("  {}: {}\n", it.code, it.summary));
    let effects = effects.iter().map(|it| {
        let listing = match it.code.as_str() {
            "OBJECTS_UNREADABLE" => " (quorate object list --unreadable)",
            "OBJECTS_DEGRADED" => " (quorate object list --degraded)",
            _ => "",
        };
        format!("    - {}: {}{listing}\n", it.code, it.summary)
    });
    let remedy = (!remedy.is_empty()).then(|| format!("    Fix: {remedy}\n"));
    causes.chain(effects).chain(remedy).collect()
}
