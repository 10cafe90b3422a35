//! Health findings about wrong system clocks and unconfirmed time.

use crate::admin_api::{HealthLevel, NodeStatus};
use crate::backend::LocalNode;
use crate::backend::status::name_of;
use quorate_base::types::counted;
use quorate_cluster::membership::{CLOCK_OFFSET_MAX, Liveness, PeerState, facts};

use super::codes::HealthCode;
use super::diagnosis::Diagnosis;

impl dyn LocalNode {
    pub(super) fn clock_findings(
        &self,
        peers: &[PeerState],
        nodes: &[NodeStatus],
    ) -> Vec<Diagnosis> {
        let clock = self.coordinator.context().time();
        // Without confirmed time, the finding cannot say which of two clocks is wrong.
        let (is_confirmed, is_reset) = (clock.confirmed().is_ok(), clock.vote().is_reset);
        let reference = match is_confirmed {
            true => (clock.system_error(), "cluster time".to_owned()),
            false if is_reset => (clock.system_error(), "the last known time".to_owned()),
            false => (0, format!("the clock of node {}", self.name)),
        };
        // The last known time is a lower bound, so it exposes only the clocks that are behind.
        let is_behind = |it: &NodeStatus| it.clock_offset_ms < Some(reference.0.saturating_neg());
        let judged = nodes.iter().filter(|it| is_confirmed || !is_reset || is_behind(it));
        let skewed = judged.filter_map(|node| skew_finding(node, &reference));
        skewed.chain(peers.iter().filter_map(|it| self.unconfirmed_finding(it))).collect()
    }

    fn unconfirmed_finding(&self, peer: &PeerState) -> Option<Diagnosis> {
        let fault = peer.facts.get(facts::TIME_FAULT);
        let fault = fault.filter(|fault| !fault.is_empty() && peer.liveness == Liveness::Up)?;
        let (name, context) = (name_of(peer), self.coordinator.context());
        let (level, effect) = match peer.node == context.node && context.check_clock().is_err() {
            true => (HealthLevel::Critical, "writes fail"),
            false => (HealthLevel::Warn, "automatic deletions are paused"),
        };
        let finding = HealthCode::TimeUnconfirmed.conditional_finding(
            level,
            format!("{effect} on node {name}, which {fault}"),
            format!(
                "correct the clocks and start any member that is down; if the clock of node {name} \
                 is right, run 'quorate cluster confirm-time' on it"
            ),
        );
        Some(Diagnosis::about(&name, finding))
    }
}

/// Formats an offset in the largest unit of which it has at least two.
fn offset_text(millis: i64) -> String {
    let units = [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000)];
    let size = millis.unsigned_abs();
    let (unit, length) = units.into_iter().find(|it| size >= 2 * it.1).unwrap_or(("second", 1_000));
    format!("{}{}", if millis < 0 { '-' } else { '+' }, counted((size + length / 2) / length, unit))
}

/// Compares the clock of `node` with a reference, of which the local clock is `own_error` ms ahead.
fn skew_finding(node: &NodeStatus, (own_error, reference): &(i64, String)) -> Option<Diagnosis> {
    let (name, offset) = (&node.name, node.clock_offset_ms?.saturating_add(*own_error));
    (u128::from(offset.unsigned_abs()) > CLOCK_OFFSET_MAX.as_millis()).then(|| {
        HealthCode::ClockSkew.diagnosis(
            name,
            format!("the clock of node {name} differs from {reference} by {}", offset_text(offset)),
            format!("synchronize the clock of node {name} (chronyc tracking; chronyc makestep)"),
        )
    })
}
