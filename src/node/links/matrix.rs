//! The backend of `quorate node links`, which collects one row of the peer matrix from each node.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use quorate_admin::admin_api::{LinkFault, LinkState, LinksReport, MissingResponse, NodeLinks};
use quorate_admin::backend::published::published_faults;
use quorate_base::types::{NodeId, SortedMap};
use quorate_macros::boxed;

use super::service::LinkQuery;
use crate::start::Node;

/// One cell of the matrix.
#[derive(Serialize, Deserialize)]
pub(super) struct Link {
    state: LinkState,
    micros: Option<u32>,
    loss: Option<u8>,
}

type Row = SortedMap<NodeId, Link>;

impl Node {
    pub(super) fn link_row(&self) -> Row {
        let (transport, histories) = (self.coordinator.transport(), self.links.histories.lock());
        let links = histories.iter().map(|(peer, history)| {
            let micros = transport.round_trip(*peer).and_then(|it| it.as_micros().try_into().ok());
            (*peer, Link { state: history.state(), micros, loss: history.loss_percent() })
        });
        links.collect()
    }

    /// Returns the peer matrix.
    #[boxed]
    pub async fn links_report(&self) -> LinksReport {
        let nodes = self.admin().queried_nodes();
        let queries = nodes.iter().map(|(_, node)| self.query_links::<Row>(*node, LinkQuery::Row));
        let rows = join_all(queries).await;
        let (mut report, peers) = (LinksReport::default(), self.live_peers());
        for ((name, node), row) in nodes.iter().zip(rows) {
            let row = row.unwrap_or_else(|error| {
                let (name, reason) = (name.clone(), error.to_string());
                report.missing.push(MissingResponse { name, reason });
                // The faults of a node behind a broken link still arrive through gossip.
                let faults = peers.iter().filter(|it| it.node == *node).flat_map(published_faults);
                faults.map(|(to, state)| (to, Link { state, micros: None, loss: None })).collect()
            });
            report.faults.extend(nodes.iter().filter_map(|(to, peer)| {
                let link = row.get(peer).filter(|link| link.state != LinkState::Ok)?;
                let (from, to) = (name.clone(), to.clone());
                Some(LinkFault { from, to, state: link.state, loss_percent: link.loss })
            }));
            let round_trip_micros = nodes.iter().map(|(_, peer)| row.get(peer)?.micros).collect();
            report.nodes.push(NodeLinks { name: name.clone(), round_trip_micros });
        }
        report
    }
}
