//! Gray failures of the network: a slow link, a blocked TCP port and a partial partition.

use std::time::Duration;

use super::Trial;
use crate::testbed::{LinkQuality, between};

/// Bandwidth of a slow link in bytes per second, which equals 5 Mbit/s.
const SLOW_LINK_RATE: u32 = 625_000;

/// Length in bytes of a body that needs longer than the client's timeout to cross a slow link.
const LARGE_BYTES: usize = 12_000_000;

/// The queueing delay in each direction of a saturated link.
const SATURATED_DELAY: Duration = Duration::from_millis(250);

impl Trial<'_> {
    /// Returns all links of the faulty node.
    pub(super) fn victim_links(&self) -> Vec<(usize, usize)> {
        between(&[self.victim], &self.gateways())
    }

    pub(super) async fn limit_bandwidth(&self) -> u64 {
        let (switch, links) = (self.testbed.switch(), self.victim_links());
        let before = switch.figures_of(&links);
        switch.limit_bandwidth(&links, SLOW_LINK_RATE);
        self.require(self.probe(self.observer(), LARGE_BYTES).await);
        self.probe_gateways().await;
        switch.heal();
        let packets = switch.figures_of(&links).since(before);
        // Nodes notice a slow link only while its queue is full. The clients cannot keep the queue
        // full on a busy machine, so a fixed delay takes its place.
        switch
            .set_quality(&links, LinkQuality { delay: SATURATED_DELAY, ..LinkQuality::default() });
        self.require_report(self.victim).await;
        switch.heal();
        packets.held + packets.lost
    }

    pub(super) async fn block_tcp(&self) -> u64 {
        let (switch, links) = (self.testbed.switch(), self.victim_links());
        let before = switch.figures_of(&links);
        switch.set_quality(&links, LinkQuality { drops_tcp: true, ..LinkQuality::default() });
        self.require_report(self.victim).await;
        switch.heal();
        switch.figures_of(&links).since(before).lost
    }

    pub(super) async fn cut_one_link(&self) -> u64 {
        let (switch, links) = (self.testbed.switch(), between(&[self.victim], &[self.peer()]));
        let before = switch.figures_of(&links);
        switch.cut(&links);
        self.require_report(self.victim).await;
        self.require(self.check_reported(self.peer(), self.fault.codes()).await);
        switch.heal();
        switch.figures_of(&links).since(before).cut
    }
}
