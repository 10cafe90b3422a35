//! The sources that a joining or rebuilding replica needs while members are down.

use std::collections::BTreeSet;

use quorate_base::reconfiguration::SourceRule;
use quorate_base::ring::Layout;
use quorate_base::types::SortedSet;

use super::service::Topology;
use super::widening::{shared_pool, unsplit_shards};

impl Topology {
    /// Returns the rule for the stored data. It spares no source while all members are up.
    #[must_use]
    pub fn source_rule(&self, layout: &Layout) -> SourceRule {
        let mut rule = SourceRule { factors: self.replication_factors(), ..SourceRule::default() };
        let is_degraded = layout.members().iter().any(|it| !self.is_up(it.node));
        let reencoder = self.reencoder.get().filter(|_| is_degraded);
        let Some((reencoder, replicas)) = reencoder.zip(layout.server_replicas()) else {
            return rule;
        };
        // Members that are out may narrow an automatic code, but the extents in that code avoid them.
        let out = layout.rebalance().healing.out.len();
        let out = if reencoder.is_standard_automatic() { out } else { 0 };
        let parity = reencoder.standard_parity();
        rule.spare = if parity == 0 { 0 } else { (parity + out).min(usize::from(replicas / 2)) };
        let view = self.view_without(layout, BTreeSet::new(), <_>::default());
        let (complete, mut seen) = (BTreeSet::from_iter(layout.complete_pools()), SortedSet::new());
        for bucket in self.registry.buckets() {
            let is_on_ring = unsplit_shards(layout, &bucket) > 0
                && shared_pool(layout, &bucket).is_none_or(|pool| !complete.contains(&pool));
            rule.narrow.extend(is_on_ring.then_some(usize::from(bucket.n)));
            if seen.insert((bucket.n, Vec::from_iter(bucket.settings.codes.iter().copied()))) {
                let stored = view.stored_bodies(&bucket);
                let weak = stored.codes.iter().filter(|code| code.parity() < rule.spare);
                let unprotected = (stored.disks_survived == 0).then_some(usize::from(bucket.n));
                let replicas = stored.older_replicas.into_iter().chain(unprotected);
                rule.narrow.extend(weak.map(|code| code.fragments()).chain(replicas));
            }
        }
        rule
    }
}
