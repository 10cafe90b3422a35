//! Human-readable descriptions of consistency levels.

use quorate_cluster::tables::Level;
use quorate_registry::BucketRecord;
use quorate_registry::settings::KvMode;

/// Describes the guarantee of a bucket's level, and the cases to which it does not apply.
pub(super) fn describe_guarantee(bucket: &BucketRecord, replicas: usize) -> String {
    let sites = if bucket.settings.is_active_active() { " (within one site)" } else { "" };
    let values = match (bucket.settings.kv, bucket.level.is_sloppy()) {
        (KvMode::Siblings, false) => {
            "; key-value entries are not linearizable and can have siblings"
        }
        (KvMode::Strong, true) => "; key-value entries are linearizable and need a majority",
        _ => "",
    };
    format!("{}{sites}{values}", describe_level(bucket.level, replicas, bucket.n))
}

/// Describes the guarantee of `level`. `n` is the bucket's replication factor, and `replicas` is
/// the actual number of replicas, which is lower in a cluster with fewer than `n` nodes.
fn describe_level(level: Level, replicas: usize, n: u8) -> String {
    let (r, w) = (level.reads(replicas), level.writes(replicas));
    let guarantee = match (level.overlaps(replicas), level.is_sloppy()) {
        _ if level == Level::Strong => "objects are linearizable per key, with conditional writes",
        (false, _) => "reads may miss acknowledged writes",
        (true, true) => {
            "reads see acknowledged writes while the replicas are reachable; fallback nodes are \
             used otherwise"
        }
        (true, false) => "reads see acknowledged writes; fallback nodes are never used",
    };
    match replicas == usize::from(n) {
        true => format!("r={r},w={w} of n={n}: {guarantee}"),
        false if replicas > usize::from(n) => {
            format!("r={r},w={w} of {replicas} metadata replicas (widened from n={n}): {guarantee}")
        }
        false => {
            format!("r={r},w={w} of n={n} (limited to {replicas} by the cluster size): {guarantee}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::describe_level;
    use quorate_cluster::tables::Level;

    #[test]
    fn description_states_the_guarantee_of_each_level() {
        let eventual = describe_level(Level::Eventual, 3, 3);

        assert_eq!(eventual, "r=1,w=1 of n=3: reads may miss acknowledged writes");
        assert!(describe_level(Level::Numbers { r: 1, w: 2 }, 3, 3).contains("may miss"));
        assert!(describe_level(Level::Numbers { r: 2, w: 2 }, 3, 3).contains("while the replicas"));
        assert!(describe_level(Level::Strict, 3, 3).contains("never used"));
        assert!(
            describe_level(Level::Quorum, 1, 3)
                .starts_with("r=1,w=1 of n=3 (limited to 1 by the cluster size)")
        );
    }
}
