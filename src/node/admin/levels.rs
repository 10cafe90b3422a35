//! Human-readable descriptions of consistency levels.

use crate::replication::Level;

/// Describes the guarantee of `level`. `n` is the bucket's replication factor, and `owners` is the
/// actual number of replicas, which is lower in a cluster with fewer than `n` nodes.
pub(super) fn label(level: Level, owners: usize, n: u8) -> String {
    let (r, w) = (level.reads(owners), level.writes(owners));
    let promise = match (level.overlaps(owners), level.is_sloppy()) {
        _ if level == Level::Strong => "linearizable per key, with conditional writes",
        (false, _) => "reads may miss acknowledged writes",
        (true, true) => {
            "reads see acknowledged writes while the replicas are reachable; fallback nodes are \
             used otherwise"
        }
        (true, false) => "reads see acknowledged writes; fallback nodes are never used",
    };
    match owners == usize::from(n) {
        true => format!("r={r},w={w} of n={n}: {promise}"),
        false => {
            format!("r={r},w={w} of n={n} (limited to {owners} by the cluster size): {promise}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::label;
    use crate::replication::Level;

    #[test]
    fn a_level_is_labelled_for_what_it_is() {
        let eventual = label(Level::Eventual, 3, 3);

        assert_eq!(eventual, "r=1,w=1 of n=3: reads may miss acknowledged writes");
        assert!(label(Level::Numbers { r: 1, w: 2 }, 3, 3).contains("may miss"));
        assert!(label(Level::Numbers { r: 2, w: 2 }, 3, 3).contains("while the replicas"));
        assert!(label(Level::Strict, 3, 3).contains("never used"));
        assert!(
            label(Level::Quorum, 1, 3)
                .starts_with("r=1,w=1 of n=3 (limited to 1 by the cluster size)")
        );
    }
}
