//! Startup warnings for settings that the layout overrides.
//!
//! The zone, server and capacity are copied into the layout when a node becomes a member. If the
//! configuration changes later, the layout takes precedence, and the node logs the difference.

use quorate_base::env::log;
use quorate_base::ring::Member;
use quorate_base::types::ByteCount;

use crate::config::Node as NodeConfig;
use crate::start::StoredState;

/// Logs each configured setting that differs from the layout, with the command that applies it.
pub(crate) fn warn_about_overrides(configured: &NodeConfig, stored_state: &StoredState) {
    let layout = stored_state.holder.current();
    let member = layout.as_ref().and_then(|layout| layout.member(stored_state.identity.node));
    for warning in member.map(|member| overridden_settings(configured, member)).unwrap_or_default()
    {
        log::warn!("{warning}");
    }
    if let Some(server) = configured.server.as_deref()
        && member.is_some_and(|member| member.server() != Some(server))
    {
        log::warn!(
            "node.server is '{server}', which differs from the layout; to apply the configured \
             value, run: quorate layout stage set {} --server",
            configured.name
        );
    }
}

fn overridden_settings(configured: &NodeConfig, member: &Member) -> Vec<String> {
    let mut warnings = Vec::new();
    let remedy =
        format!("to apply the configured value, run: quorate layout stage set {}", configured.name);
    if configured.zone != member.zone.as_str() {
        let (zone, layout_value) = (&configured.zone, &member.zone);
        warnings.push(format!(
            "node.zone is '{zone}', but the layout has '{layout_value}'; {remedy} --zone {zone}"
        ));
    }
    // The layout stores capacities in whole GiB.
    let gib = configured.capacity.0.div_ceil(1 << 30);
    if gib != u64::from(member.capacity.0) {
        let layout_value = ByteCount::gib(u64::from(member.capacity.0));
        warnings.push(format!(
            "node.capacity is {}, but the layout has {layout_value}; {remedy} --capacity {gib}GiB",
            configured.capacity
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::overridden_settings;
    use crate::config::Node;
    use quorate_base::ring::{Capacity, Member};
    use quorate_base::types::{ByteCount, NodeId, Zone};

    fn member(number: u8) -> Member {
        Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(100),
            tags: Vec::new(),
        }
    }

    #[test]
    fn layout_overrides_configured_zone_and_capacity() {
        let configured = |zone: &str, capacity| Node {
            name: "n1".to_owned(),
            zone: zone.to_owned(),
            capacity,
            ..Node::default()
        };

        assert!(overridden_settings(&configured("a", ByteCount::gib(100)), &member(1)).is_empty());
        assert!(
            overridden_settings(&configured("a", ByteCount((99 << 30) + 1)), &member(1)).is_empty()
        );
        let warnings = overridden_settings(&configured("b", ByteCount::gib(200)), &member(1));

        assert_eq!(
            warnings,
            [
                "node.zone is 'b', but the layout has 'a'; to apply the configured value, run: \
                 quorate layout stage set n1 --zone b",
                "node.capacity is 200 GiB, but the layout has 100 GiB; to apply the configured \
                 value, run: quorate layout stage set n1 --capacity 200GiB",
            ]
        );
    }
}
