//! Tests for the assumptions that Quorate makes about chitchat in its production configuration: the
//! failure detection time, and the number of node incarnations that fit in one message.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat::transport::{ChannelTransport, Socket, Transport};
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, Deserializable,
    FailureDetectorConfig, spawn_chitchat,
};
use quorate_base::types::NodeId;
use quorate_cluster::membership::GossipConfig;
use quorate_simulation::clock::WorldTime;
use quorate_simulation::world::simulate;

const CLUSTER: &str = "0123456789abcdef";

fn address(number: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 1_000 + number))
}

fn id(number: u16, boot: u64) -> ChitchatId {
    let mut bytes = [0; 16];
    bytes[..2].copy_from_slice(&number.to_be_bytes());
    ChitchatId::new(NodeId::from_bytes(bytes).to_string(), boot, address(number))
}

/// Starts a gossip node with the production configuration and the given `seeds`.
async fn start(
    transport: &ChannelTransport,
    number: u16,
    boot: u64,
    seeds: &[u16],
) -> ChitchatHandle {
    let config = ChitchatConfig {
        chitchat_id: id(number, boot),
        cluster_id: CLUSTER.to_owned(),
        gossip_interval: GossipConfig::INTERVAL,
        listen_addr: address(number),
        seed_nodes: seeds.iter().map(|seed| address(*seed).to_string()).collect(),
        failure_detector_config: FailureDetectorConfig::new(
            GossipConfig::PHI_THRESHOLD,
            GossipConfig::WINDOW,
            GossipConfig::INTERVAL_MAX,
            GossipConfig::INTERVAL,
            GossipConfig::FORGOTTEN_AFTER,
        ),
        marked_for_deletion_grace_period: GossipConfig::FORGOTTEN_AFTER,
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    spawn_chitchat(config, Vec::new(), transport).await.unwrap()
}

async fn live(handle: &ChitchatHandle) -> usize {
    handle.chitchat().lock().await.live_nodes().count()
}

#[test]
fn failure_is_detected_within_four_seconds_without_false_positives() {
    let counted = simulate(async {
        let (transport, time) = (ChannelTransport::default(), WorldTime::begin());
        let all: Vec<u16> = (0..20).collect();
        let mut nodes = Vec::new();
        for number in &all {
            nodes.push(start(&transport, *number, 1, &all).await);
            // Staggers the gossip rounds of the nodes.
            time.sleep(GossipConfig::INTERVAL / 5).await;
        }
        time.sleep(Duration::from_secs(10)).await;
        nodes.remove(0).abort();
        let mut counted = Vec::new();
        for pause in [Duration::from_secs(1), Duration::from_secs(3)] {
            time.sleep(pause).await;
            for node in &nodes {
                counted.push(live(node).await);
            }
        }
        counted
    })
    .unwrap();

    assert_eq!(counted[..19], [20; 19], "one second of silence must not mark a node as down");
    assert_eq!(counted[19..], [19; 19]);
}

/// Builds a SYN message in chitchat's wire format that lists `known` nodes.
fn syn_of(known: u16) -> ChitchatMessage {
    let mut bytes = 45_139_u16.to_le_bytes().to_vec();
    bytes.extend([0, 0]);
    bytes.extend(known.to_le_bytes());
    for number in 1..=known {
        let name = id(number, 1).node_id;
        bytes.extend((name.len() as u16).to_le_bytes());
        bytes.extend(name.as_bytes());
        bytes.extend(1_u64.to_le_bytes());
        bytes.extend([4, 10, 0, 0, 1]);
        bytes.extend((1_000 + number).to_le_bytes());
        bytes.extend([1_u64, 0, 0].iter().flat_map(|version| version.to_le_bytes()));
    }
    bytes.extend((CLUSTER.len() as u16).to_le_bytes());
    bytes.extend(CLUSTER.as_bytes());
    ChitchatMessage::deserialize(&mut &bytes[..]).unwrap()
}

async fn gets_response(known: u16) -> bool {
    let (transport, time) = (ChannelTransport::default(), WorldTime::begin());
    let _node = start(&transport, 0, 1, &[]).await;
    let mut peer: Box<dyn Socket> = transport.open(address(1)).await.unwrap();
    peer.send(address(0), syn_of(known)).await.unwrap();
    let mut gets_response = false;
    for _ in 0..10 {
        let pause = std::pin::pin!(time.sleep(Duration::from_millis(100)));
        let message = std::pin::pin!(peer.recv());
        if let futures_util::future::Either::Left((message, _)) =
            futures_util::future::select(message, pause).await
        {
            gets_response |= matches!(message.unwrap().1, ChitchatMessage::SynAck { .. });
        }
    }
    gets_response
}

#[test]
fn message_holds_at_most_895_incarnations() {
    // The response also lists the responding node itself.
    assert!(simulate(gets_response(894)).unwrap());
    assert!(!simulate(gets_response(895)).unwrap());
}

#[test]
fn old_incarnations_are_tracked_until_they_expire() {
    let known = simulate(async {
        let (transport, time) = (ChannelTransport::default(), WorldTime::begin());
        let watcher = start(&transport, 0, 1, &[]).await;
        for boot in 1..=5 {
            let node = start(&transport, 1, boot, &[0]).await;
            time.sleep(Duration::from_secs(1)).await;
            node.abort();
            time.sleep(Duration::from_secs(1)).await;
        }
        let mut known = Vec::new();
        for pause in [Duration::from_secs(60), GossipConfig::FORGOTTEN_AFTER] {
            time.sleep(pause).await;
            known.push(watcher.chitchat().lock().await.node_states().len());
        }
        known
    })
    .unwrap();

    assert_eq!(known, [6, 1]);
}
