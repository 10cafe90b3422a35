//! The loss of exactly what the status promises now, at a random moment of a growth or a rebuild.

use std::cell::Cell;

use anyhow::{Context, bail, ensure};
use futures_util::future::join;
use quorate_admin::admin_api::ToleratedFailures;
use quorate_base::types::Code;

use super::Run;
use super::ledger::KINDS;
use crate::cluster::server::Mount;
use crate::faults::pick;

/// The time within which the survivors must notice the failures, and finish the joins that they began.
const SETTLE_MILLIS: u64 = 15_000;

impl Run {
    /// Adds the other servers, and fails disks while the data moves or is rewritten, or afterwards.
    pub(super) async fn grow(&self, disks: &[usize]) -> anyhow::Result<()> {
        for _ in 0..3 {
            self.ledger.write_each_kind(&self.client()).await?;
        }
        self.servers.grow().await?;
        if self.seed.of("finish").happens(300) {
            self.await_margin(4, 1).await?;
        } else {
            self.write_for(1 << self.seed.of("moment").between(8, 17)).await?;
        }
        self.fail_what_is_promised(disks).await
    }

    /// Replaces some of the first `promised` of `disks`, and fails others during the rebuild.
    pub(super) async fn rebuild(&self, disks: &[usize], promised: usize) -> anyhow::Result<()> {
        self.ledger.write_each_kind(&self.client()).await?;
        let count = self.seed.of("erased").between(1, promised as u64) as usize;
        let (erased, others) = disks.split_at(count.min(promised));
        let lost = self.most_pieces_on(erased).await?;
        for disk in erased {
            let (server, number) = self.locate(*disk);
            server.erase(number)?;
        }
        self.sleep(SETTLE_MILLIS).await;
        let left = self.margin().await?.disks as usize;
        ensure!(left + lost <= promised, "{left} more disks are promised without {lost} pieces");
        for disk in erased {
            let (server, number) = self.locate(*disk);
            server.replace(number).await?;
        }
        self.write_for(1 << self.seed.of("moment").between(6, 16)).await?;
        self.fail_what_is_promised(others).await
    }

    /// Returns the most pieces that one body has on `disks`. If the cluster is wider than its code, no
    /// partition may use all of them.
    async fn most_pieces_on(&self, disks: &[usize]) -> anyhow::Result<usize> {
        let Some(code) = self.summary().await?.code else { return Ok(disks.len()) };
        let width = code.parse::<Code>().ok().context("the code is invalid")?.fragments();
        let node = self.servers.all[0].gateway_nodes().pop().context("the server has no node")?;
        let layout = node.membership.holder().current().context("the node has no layout")?;
        let located = disks.iter().map(|disk| self.locate(*disk));
        let nodes: Vec<_> = located.map(|(server, number)| server.node_of(number)).collect();
        let pieces = layout.ring_partitions().map(|partition| {
            let list = layout.preference_list(partition);
            list.all().iter().take(width).filter(|it| nodes.contains(it)).count()
        });
        pieces.max().context("the layout has no partitions")
    }

    async fn margin(&self) -> anyhow::Result<ToleratedFailures> {
        let now = self.summary().await?.now.context("the status has no assessment")?;
        Ok(now.survives.unwrap_or(ToleratedFailures { disks: 0, servers: 0, zones: 0 }))
    }

    /// Waits until all data survives this many disks or servers.
    pub(super) async fn await_margin(&self, disks: u32, servers: u32) -> anyhow::Result<()> {
        for _ in 0..300 {
            let now = self.margin().await?;
            if now.disks == disks && now.servers >= servers {
                return Ok(());
            }
            self.sleep(3_000).await;
        }
        bail!("the protection stays at {:?}", self.summary().await?.now)
    }

    async fn write_for(&self, millis: u64) -> anyhow::Result<()> {
        let is_over = Cell::new(false);
        let writer = async {
            while !is_over.get() {
                let kind = pick(self.seed.of("kind").with(self.ledger.count() as u64), &KINDS);
                // Only acknowledged writes count.
                drop(self.ledger.write(&self.client(), kind).await);
                self.sleep(millis / 8).await;
            }
        };
        let timer = async {
            self.sleep(millis).await;
            is_over.set(true);
        };
        join(writer, timer).await;
        Ok(())
    }

    async fn fail_what_is_promised(&self, disks: &[usize]) -> anyhow::Result<()> {
        let now = self.margin().await?;
        if now.servers > 0 && self.seed.of("server").happens(500) {
            self.locate(disks[0]).0.crash();
        } else {
            disks
                .iter()
                .take(now.disks as usize)
                .for_each(|it| self.set_mount(*it, Mount::Unplugged));
        }
        self.sleep(SETTLE_MILLIS).await;
        self.ledger.audit(&self.client()).await.with_context(|| format!("without {now:?}"))
    }
}
