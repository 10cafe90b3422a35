//! The part of a plan that compares usable space and failures survived, before and after.

use quorate_base::types::counted;
use quorate_topology::{LayoutOutlook, PlanOutlook, PlanTolerance};

use super::table::Table;

const LABELS: [&str; 6] = [
    "Raw capacity",
    "Usable space",
    "Large objects are stored as",
    "Large objects survive",
    "Small objects survive",
    "Requests survive",
];

fn failures(
    layout: &LayoutOutlook,
    PlanTolerance { nodes, servers, zones }: PlanTolerance,
) -> String {
    let (unit, servers) = if layout.has_servers { ("disk", servers) } else { ("node", 0) };
    let larger = [(servers, "server"), (zones, "zone")].into_iter().filter(|it| it.0 > 0);
    larger.fold(counted(nodes, unit), |text, (count, unit)| text + " or " + &counted(count, unit))
}

fn column(layout: &LayoutOutlook) -> [String; 6] {
    [
        layout.raw.to_string(),
        layout.usable.to_string(),
        layout.scheme.clone(),
        failures(layout, layout.large_objects),
        failures(layout, layout.small_objects),
        failures(layout, layout.requests),
    ]
}

/// Renders the comparison. The plan's warnings describe any re-encoding.
pub(super) fn render(PlanOutlook { before, after, reencoding }: &PlanOutlook) -> String {
    let mut table = Table::new(&["STANDARD class", "Before", "After"]);
    for ((label, before), after) in LABELS.into_iter().zip(column(before)).zip(column(after)) {
        table.row([label.to_owned(), before, after]);
    }
    let note = match reencoding.is_empty() && before.scheme != after.scheme {
        true => {
            format!(
                "New objects will use {}. The plan re-encodes no data that is stored as {}\n",
                after.scheme, before.scheme
            )
        }
        false => String::new(),
    };
    format!("{}\n{note}", table.render())
}
