//! Fault summaries for reports: the affected nodes, the measured effect, and the availability
//! during the fault.

use std::collections::BTreeSet;

use serde_json::Value;

use super::series::Counts;
use crate::checker::call::Call;
use crate::checker::progress::FaultInterval;

/// Whether a fault had an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EffectStatus {
    /// An effect was observed.
    Effect,
    /// No effect was observed, so the fault tested nothing.
    Nothing,
    /// The history does not record the effect.
    NotTold,
}

/// One side of a network partition and its availability during the fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Side {
    /// The nodes that could reach each other.
    pub nodes: Vec<usize>,
    /// The outcomes of the calls to these nodes that were invoked during the fault.
    pub counts: Counts,
}

/// The summary of one fault.
#[derive(Clone, Debug)]
pub struct FaultSummary {
    /// The 1-based number of the fault in the report.
    pub number: usize,
    /// The name of the fault.
    pub name: String,
    /// The affected nodes. An empty list means all nodes.
    pub nodes: Vec<usize>,
    /// The start time in nanoseconds on the history's clock.
    pub begins: u64,
    /// The end time, or `None` if the history does not record it.
    pub ends: Option<u64>,
    /// The fault's parameters as text.
    pub about: String,
    /// Whether the fault had an effect.
    pub took: EffectStatus,
    /// The measured effect as text.
    pub effect: String,
    /// The sides of the network partition. The list is empty if all nodes were connected.
    pub sides: Vec<Side>,
}

impl FaultSummary {
    /// Summarizes `fault` and the calls that were invoked during it.
    #[must_use]
    pub fn of(number: usize, fault: &FaultInterval, calls: &[Call<'_>]) -> Self {
        let named = nodes_in(fault.about.get("nodes"));
        let nodes = if named.is_empty() { fault.node.into_iter().collect() } else { named };
        let until = fault.ends.unwrap_or(u64::MAX);
        let during_fault = |call: &&Call<'_>| (fault.begins..=until).contains(&call.begin.time);
        let calls: Vec<&Call<'_>> = calls.iter().filter(during_fault).collect();
        let known: BTreeSet<usize> = calls.iter().filter_map(|call| call.begin.node).collect();
        let sides = sides(&fault.about, &known).into_iter().map(|nodes| {
            let mut counts = Counts::default();
            for call in &calls {
                if call.begin.node.is_some_and(|node| nodes.contains(&node)) {
                    counts.count(call);
                }
            }
            Side { nodes, counts }
        });
        let took = match fault.came.get("took_effect").and_then(Value::as_bool) {
            Some(true) => EffectStatus::Effect,
            Some(false) => EffectStatus::Nothing,
            None => EffectStatus::NotTold,
        };
        Self {
            number,
            name: fault.name.clone(),
            nodes,
            begins: fault.begins,
            ends: fault.ends,
            about: format_details(&fault.about),
            took,
            effect: fault.came.get("effect").map(format_details).unwrap_or_default(),
            sides: sides.collect(),
        }
    }

    /// Returns whether the fault affects `node`.
    #[must_use]
    pub fn strikes(&self, node: usize) -> bool {
        self.nodes.is_empty() || self.nodes.contains(&node)
    }

    /// Returns a label that states whether the fault had an effect.
    #[must_use]
    pub const fn took_told(&self) -> &'static str {
        match self.took {
            EffectStatus::Effect => "took effect",
            EffectStatus::Nothing => "NO EFFECT",
            EffectStatus::NotTold => "effect not recorded",
        }
    }

    /// Formats the affected nodes.
    #[must_use]
    pub fn struck(&self) -> String {
        if self.nodes.is_empty() { "all".to_owned() } else { format_nodes(&self.nodes) }
    }
}

/// Formats a list of node names.
#[must_use]
pub fn format_nodes(nodes: &[usize]) -> String {
    let names: Vec<String> = nodes.iter().map(|node| super::series::name(*node)).collect();
    names.join(" ")
}

/// Formats the details of a nemesis entry, omitting the fields that are displayed elsewhere.
fn format_details(details: &Value) -> String {
    let Value::Object(fields) = details else { return String::new() };
    let parts = fields.iter().filter_map(|(name, value)| match (name.as_str(), value) {
        ("phase" | "nodes" | "sides" | "took_effect" | "effect", _) | (_, Value::Null) => None,
        ("links", Value::Array(links)) => Some(format!("links {}", links.len())),
        (name, Value::String(text)) => Some(format!("{name} {text}")),
        (name, value) => Some(format!("{name} {value}")),
    });
    parts.collect::<Vec<_>>().join(", ")
}

fn node_in(value: &Value) -> Option<usize> {
    usize::try_from(value.as_u64()?).ok()
}

fn nodes_in(value: Option<&Value>) -> Vec<usize> {
    let values = value.and_then(Value::as_array);
    values.into_iter().flatten().filter_map(node_in).collect()
}

/// Returns the sides of a network partition, either as recorded or as derived from the cut links.
/// Two nodes are on the same side if they can reach each other, directly or indirectly. Returns an
/// empty list if there is only one side.
fn sides(details: &Value, known: &BTreeSet<usize>) -> Vec<Vec<usize>> {
    if let Some(sides) = details.get("sides").and_then(Value::as_array) {
        return sides.iter().map(|side| nodes_in(Some(side))).collect();
    }
    // Degraded links still deliver packets, so they do not partition the network.
    let is_cut = details.get("loss_thousandths").is_none();
    let Some(links) = details.get("links").and_then(Value::as_array).filter(|_| is_cut) else {
        return Vec::new();
    };
    let cut: BTreeSet<(usize, usize)> = links
        .iter()
        .filter_map(|link| match link.as_array().map(Vec::as_slice) {
            Some([from, to]) => Some((node_in(from)?, node_in(to)?)),
            _ => None,
        })
        .collect();
    let nodes: BTreeSet<usize> =
        known.iter().copied().chain(cut.iter().flat_map(|(from, to)| [*from, *to])).collect();
    let mut sides: Vec<Vec<usize>> = Vec::new();
    for node in &nodes {
        let own_side = sides.iter_mut().find(|side| {
            side.iter().any(|other| {
                reaches(*node, *other, &nodes, &cut) && reaches(*other, *node, &nodes, &cut)
            })
        });
        match own_side {
            Some(side) => side.push(*node),
            None => sides.push(vec![*node]),
        }
    }
    if sides.len() > 1 { sides } else { Vec::new() }
}

fn reaches(
    from: usize,
    to: usize,
    nodes: &BTreeSet<usize>,
    cut: &BTreeSet<(usize, usize)>,
) -> bool {
    let mut reached = BTreeSet::from([from]);
    let mut next = vec![from];
    while let Some(here) = next.pop() {
        for there in nodes.iter().filter(|there| !cut.contains(&(here, **there))) {
            if reached.insert(*there) {
                next.push(*there);
            }
        }
    }
    reached.contains(&to)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::sides;

    #[test]
    fn sides_follow_from_the_links_that_were_cut() {
        let known = BTreeSet::from([1, 2, 3, 4]);
        let halves =
            json!({"links": [[1, 3], [3, 1], [1, 4], [4, 1], [2, 3], [3, 2], [2, 4], [4, 2]]});
        let bridge = json!({"links": [[1, 3], [3, 1], [1, 4], [4, 1]]});
        let one_way = json!({"links": [[2, 1], [3, 1], [4, 1]]});
        let lossy = json!({"links": [[1, 2], [2, 1]], "loss_thousandths": 300});

        assert_eq!(sides(&halves, &known), [vec![1, 2], vec![3, 4]]);
        assert!(sides(&bridge, &known).is_empty());
        assert_eq!(sides(&one_way, &known), [vec![1], vec![2, 3, 4]]);
        assert!(sides(&lossy, &BTreeSet::from([1, 2])).is_empty());
        assert_eq!(sides(&json!({"sides": [[1], [2, 3]]}), &known), [vec![1], vec![2, 3]]);
    }
}
