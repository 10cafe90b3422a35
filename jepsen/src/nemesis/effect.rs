//! The measured effects of faults. Surviving a fault proves nothing unless the fault had an
//! observable effect. This module performs no I/O.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::fault::{Fault, Kind};

/// The measured effect of one fault.
#[derive(Clone, Debug, PartialEq)]
pub struct Effect {
    /// The name of the fault in histories.
    pub name: String,
    /// A human-readable description of the fault.
    pub fault: String,
    /// The quantity that `count` measures.
    pub what: &'static str,
    /// The measured amount, which is 0 if the fault had no effect.
    pub count: u64,
    /// Additional measurements.
    pub about: Map<String, Value>,
}

impl Effect {
    /// Creates an empty effect for `fault`.
    #[must_use]
    pub fn of(fault: &Fault) -> Self {
        Self {
            name: fault.name(),
            fault: fault.to_string(),
            what: quantity_name(fault),
            count: 0,
            about: Map::new(),
        }
    }

    /// Records an additional measurement.
    pub fn note(&mut self, quantity: &str, value: impl Into<Value>) {
        self.about.insert(quantity.to_owned(), value.into());
    }

    /// Returns whether the fault had an effect.
    #[must_use]
    pub const fn took(&self) -> bool {
        self.count > 0
    }

    /// Returns the details for the history entry that ends the fault.
    #[must_use]
    pub fn detail(&self) -> Value {
        let mut effect = self.about.clone();
        effect.insert(self.what.to_owned(), self.count.into());
        json!({ "took_effect": self.took(), "effect": effect })
    }
}

/// Returns the name of the quantity that confirms a fault. The name is stored as a JSON key in
/// histories.
const fn quantity_name(fault: &Fault) -> &'static str {
    match fault {
        Fault::Cut { .. } | Fault::Flap { .. } => "packets dropped",
        Fault::Links { .. } => "packets lost, doubled, held or damaged",
        Fault::Kill { .. } => "processes killed",
        Fault::Pause { .. } => "processes stopped",
        Fault::Power { .. } => "disks that lost what was not synced",
        Fault::Clock { .. } => "milliseconds off, as other nodes see it",
        Fault::BitFlips { .. } => "bits flipped",
        Fault::Truncate { .. } => "bytes cut",
        Fault::FullDisk { .. } => "writes refused for want of room",
        Fault::Wipe { .. } => "bytes removed",
        Fault::Out { .. } => "members marked out",
        Fault::Split => "ranges added",
        Fault::Double => "doublings committed",
        Fault::Members { kind: Kind::Cancel, .. } => "plans cancelled",
        Fault::Members { .. } => "plans committed",
    }
}

/// Summarizes the faults of a run, with one line per fault kind and one line per fault that had no
/// effect.
#[must_use]
pub fn summarize(effects: &[Effect]) -> Vec<String> {
    let mut kinds: BTreeMap<&str, (&str, usize, usize, u64)> = BTreeMap::new();
    for effect in effects {
        let kind = kinds.entry(&effect.name).or_insert((effect.what, 0, 0, 0));
        kind.1 += usize::from(effect.took());
        kind.2 += 1;
        kind.3 += effect.count;
    }
    let kinds =
        kinds.into_iter().map(|(name, (quantity, took_effect, all, count))| match took_effect {
            0 => format!("fault {name}: NONE of {all} took effect, so this run did not test it"),
            _ => format!("fault {name}: {took_effect} of {all} took effect ({quantity}: {count})"),
        });
    let ineffective = effects.iter().filter(|effect| !effect.took());
    kinds
        .chain(ineffective.map(|effect| format!("fault with NO EFFECT: {}", effect.fault)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Effect, Fault, summarize};

    #[test]
    fn fault_without_effect_is_reported() {
        let mut one = Effect::of(&Fault::Wipe { node: 2 });
        one.count = 40;
        one.note("files", 3);
        let other = Effect::of(&Fault::Wipe { node: 3 });

        let lines = summarize(&[one.clone(), other.clone()]);

        assert_eq!(
            lines,
            ["fault wipe: 1 of 2 took effect (bytes removed: 40)", "fault with NO EFFECT: wipe n3"]
        );
        assert!(one.took() && !other.took());
        assert_eq!(one.detail()["effect"]["bytes removed"], 40);
        assert_eq!(one.detail()["effect"]["files"], 3);
        assert_eq!(other.detail()["took_effect"], false);
    }

    #[test]
    fn fault_kind_without_any_effect_is_reported_as_untested() {
        let clock = Effect::of(&Fault::Clock { node: 2, offset_ms: 900, rate_percent: 100 });

        let lines = summarize(&[clock.clone(), clock]);

        assert_eq!(lines[0], "fault clock: NONE of 2 took effect, so this run did not test it");
    }
}
