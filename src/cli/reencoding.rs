//! Re-encoding progress, shown as part of `quorate transfers`.

use quorate_base::types::{ByteCount, ReencodingProgress, counted};
use quorate_topology::Transfers;

fn nodes(transfers: &Transfers) -> impl Iterator<Item = (&str, &ReencodingProgress)> {
    let nodes = transfers.nodes.iter();
    nodes.filter_map(|node| Some((node.name.as_str(), node.transfer.reencoding.as_ref()?)))
}

/// Returns one line with the totals of all nodes, or `None` if no work remains and no plan is
/// waiting for re-encoding.
pub(super) fn summary(transfers: &Transfers) -> Option<String> {
    let sum = |field: fn(&ReencodingProgress) -> u64| {
        nodes(transfers).map(|(_, progress)| field(progress)).fold(0, u64::saturating_add)
    };
    let (left, blocks_plan) = (sum(|it| it.objects_left), sum(|it| it.blocks_plan.into()) > 0);
    if left == 0 && !blocks_plan {
        return None;
    }
    let mut line = format!(
        "Re-encoding: {} ({}) left, {} ({}) done",
        counted(left, "object"),
        ByteCount(sum(|it| it.bytes_left)),
        sum(|it| it.objects_done),
        ByteCount(sum(|it| it.bytes_done)),
    );
    match sum(|it| it.shards_unchecked) {
        0 if left == 0 => line.push_str(", verifying"),
        0 => {}
        shards => line.push_str(&format!(", {} not checked yet", counted(shards, "index shard"))),
    }
    if blocks_plan {
        line.push_str(". Node removal continues when re-encoding has finished");
    }
    Some(line)
}

/// Renders the totals and the reason why each blocked node is waiting.
pub(super) fn render(transfers: &Transfers) -> String {
    let Some(summary) = summary(transfers) else { return String::new() };
    let mut text = format!("{summary}.\n");
    for (name, progress) in nodes(transfers) {
        for wait in &progress.waits {
            text.push_str(&format!("Re-encoding on {name} is waiting: {wait}\n"));
        }
    }
    text
}
