//! A user-space network switch. It reads packets from each host's TUN device, applies the fault
//! rules, and writes the packets to the destination's device.
//!
//! # Invariants
//! 1. Only packets between two nodes are dropped, delayed, duplicated or corrupted. Clients can
//!    always reach every node.
//! 2. A rule change applies to the next packet that the switch reads.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::File;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::Context;
use futures_util::FutureExt;
use parking_lot::Mutex;
use quorate_base::env::{Clock, Monotonic, OsClock, Tasks, TokioTasks};
use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, oneshot};

use super::kernel::register;
use super::link::{Bottleneck, LinkQuality, LinkRng};
use super::packet;

/// Host number of the clients. Nodes are numbered from 1.
pub(super) const CLIENTS: usize = 0;

/// Size of the receive buffer in bytes, which exceeds the largest packet.
const BUFFER_BYTES: usize = 65_536;

/// The last byte of the clients' address.
const CLIENTS_ADDRESS: u8 = 254;

/// Returns the IP address at which the nodes reach the clients. No fault affects it.
#[must_use]
pub fn clients_address() -> Ipv4Addr {
    address(CLIENTS)
}

/// Returns the IP address of a host.
#[must_use]
pub(super) fn address(host: usize) -> Ipv4Addr {
    let last = match host {
        CLIENTS => CLIENTS_ADDRESS,
        node => u8::try_from(node).unwrap_or(u8::MAX),
    };
    Ipv4Addr::new(10, 77, 0, last)
}

fn host(address: Ipv4Addr) -> Option<usize> {
    match address.octets() {
        [10, 77, 0, CLIENTS_ADDRESS] => Some(CLIENTS),
        [10, 77, 0, node] => Some(usize::from(node)),
        _ => None,
    }
}

/// Counters for packets between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketStats {
    /// All packets sent from one node to another.
    pub packets: u64,
    /// Packets dropped on a cut link.
    pub cut: u64,
    /// Packets lost on a degraded link.
    pub lost: u64,
    /// Packets delivered twice.
    pub doubled: u64,
    /// Packets delivered with a delay.
    pub held: u64,
    /// Packets delivered with a flipped bit.
    pub damaged: u64,
}

impl PacketStats {
    /// Returns the sum of both sets of counters.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            packets: self.packets + other.packets,
            cut: self.cut + other.cut,
            lost: self.lost + other.lost,
            doubled: self.doubled + other.doubled,
            held: self.held + other.held,
            damaged: self.damaged + other.damaged,
        }
    }

    /// Returns the increase of each counter since `before`.
    #[must_use]
    pub const fn since(self, before: Self) -> Self {
        Self {
            packets: self.packets - before.packets,
            cut: self.cut - before.cut,
            lost: self.lost - before.lost,
            doubled: self.doubled - before.doubled,
            held: self.held - before.held,
            damaged: self.damaged - before.damaged,
        }
    }
}

#[derive(Default)]
struct Rules {
    /// Number of active cuts on each link.
    cuts: BTreeMap<(usize, usize), usize>,
    qualities: BTreeMap<(usize, usize), LinkQuality>,
    bottlenecks: BTreeMap<(usize, usize), Bottleneck>,
    datagrams_to_clients: u64,
    rngs: BTreeMap<(usize, usize), LinkRng>,
    stats: BTreeMap<(usize, usize), PacketStats>,
}

impl Rules {
    fn stats(&mut self, link: (usize, usize)) -> &mut PacketStats {
        self.stats.entry(link).or_default()
    }
}

/// A delayed packet: due time, sequence number, destination host and bytes.
type DelayedPacket = Reverse<(Monotonic, u64, usize, Vec<u8>)>;

#[derive(Default)]
struct DelayQueue {
    packets: BinaryHeap<DelayedPacket>,
    /// The next sequence number. It preserves the arrival order of packets with the same due time.
    next_sequence: u64,
}

struct Shared {
    clock: Arc<OsClock>,
    seed: u64,
    ports: BTreeMap<usize, AsyncFd<File>>,
    rules: Arc<Mutex<Rules>>,
    delayed: Mutex<DelayQueue>,
    sooner: Notify,
}

/// A running switch. Dropping it stops the switch and removes the hosts' devices.
pub struct Switch {
    rules: Arc<Mutex<Rules>>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Switch {
    /// Starts a switch that connects the devices of these hosts.
    ///
    /// # Errors
    /// Returns an error if the runtime or the thread cannot be created.
    pub fn start(
        devices: BTreeMap<usize, File>,
        seed: u64,
        clock: Arc<OsClock>,
    ) -> anyhow::Result<Self> {
        let rules = Arc::new(Mutex::new(Rules::default()));
        let (stop, stopped) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let own = Arc::clone(&rules);
        let work = move || {
            runtime.block_on(async {
                let ports = devices.into_iter().map(|(host, file)| {
                    let port = register(file);
                    port.map(|port| (host, port))
                });
                let Ok(ports) = ports.collect::<Result<_, _>>() else { return };
                let shared = Shared {
                    clock,
                    seed,
                    ports,
                    rules: own,
                    delayed: Mutex::default(),
                    sooner: Notify::new(),
                };
                serve(Arc::new(shared), stopped).await;
            });
        };
        let thread = std::thread::Builder::new().name("switch".to_owned());
        let thread = thread.spawn(work).context("cannot start the switch thread")?;
        Ok(Self { rules, stop: Some(stop), thread: Some(thread) })
    }

    /// Drops all packets on these directed links. Cuts are counted, and each cut needs one call to
    /// [`Switch::mend`].
    pub fn cut(&self, links: &[(usize, usize)]) {
        let mut rules = self.rules.lock();
        for link in links {
            *rules.cuts.entry(*link).or_default() += 1;
        }
    }

    /// Removes one cut from each of these links.
    pub fn mend(&self, links: &[(usize, usize)]) {
        let mut rules = self.rules.lock();
        for link in links {
            if let Some(count) = rules.cuts.get_mut(link) {
                *count -= 1;
                if *count == 0 {
                    rules.cuts.remove(link);
                }
            }
        }
    }

    /// Sets the quality of these links.
    pub fn set_quality(&self, links: &[(usize, usize)], quality: LinkQuality) {
        let mut rules = self.rules.lock();
        rules.qualities.extend(links.iter().map(|link| (*link, quality)));
    }

    /// Resets these links to perfect quality.
    pub fn clear_quality(&self, links: &[(usize, usize)]) {
        let mut rules = self.rules.lock();
        rules.qualities.retain(|link, _| !links.contains(link));
    }

    /// Limits the bandwidth of each of these links until [`Switch::heal`]. The limit replaces the
    /// quality of the link.
    pub(crate) fn limit_bandwidth(&self, links: &[(usize, usize)], bytes_per_second: u32) {
        let limits = links.iter().map(|link| (*link, Bottleneck::new(bytes_per_second)));
        self.rules.lock().bottlenecks.extend(limits);
    }

    /// Returns the number of UDP packets that nodes have sent to the host of the clients.
    pub(crate) fn datagrams_to_clients(&self) -> u64 {
        self.rules.lock().datagrams_to_clients
    }

    /// Removes all cuts, quality settings and bandwidth limits.
    pub fn heal(&self) {
        let mut rules = self.rules.lock();
        rules.cuts.clear();
        rules.qualities.clear();
        rules.bottlenecks.clear();
    }

    /// Returns the packet counters summed over all links.
    #[must_use]
    pub fn figures(&self) -> PacketStats {
        let rules = self.rules.lock();
        rules.stats.values().fold(PacketStats::default(), |sum, one| sum.plus(*one))
    }

    /// Returns the packet counters summed over these links.
    #[must_use]
    pub fn figures_of(&self, links: &[(usize, usize)]) -> PacketStats {
        let rules = self.rules.lock();
        let stats = links.iter().filter_map(|link| rules.stats.get(link));
        stats.fold(PacketStats::default(), |sum, one| sum.plus(*one))
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.stop.take();
        if let Some(thread) = self.thread.take() {
            // The result is ignored because a thread that panicked has also stopped.
            drop(thread.join());
        }
    }
}

/// Returns the links between two groups of nodes, in both directions.
#[must_use]
pub fn between(one: &[usize], other: &[usize]) -> Vec<(usize, usize)> {
    let pairs = one.iter().flat_map(|one| other.iter().map(|other| (*one, *other)));
    pairs.filter(|(one, other)| one != other).flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}

async fn serve(shared: Arc<Shared>, stopped: oneshot::Receiver<()>) {
    let tasks = TokioTasks::current();
    let mut running = Vec::new();
    for host in shared.ports.keys().copied() {
        let port = Arc::clone(&shared);
        running.push(tasks.spawn("port", async move { port.read_from(host).await }.boxed()));
    }
    let pacer = Arc::clone(&shared);
    running.push(tasks.spawn("pacer", async move { pacer.pace().await }.boxed()));
    // Run until the sender signals or is dropped.
    drop(stopped.await);
}

impl Shared {
    async fn read_from(&self, from: usize) {
        let mut buffer = vec![0; BUFFER_BYTES];
        let Some(port) = self.ports.get(&from) else { return };
        while let Ok(mut ready) = port.readable().await {
            match ready.try_io(|port| port.get_ref().read(&mut buffer)) {
                Ok(Ok(length)) => self.forward(from, &buffer[..length]),
                // The device was removed.
                Ok(Err(_)) => return,
                Err(_would_block) => {}
            }
        }
    }

    fn forward(&self, from: usize, packet: &[u8]) {
        let Some(to) = packet::addresses(packet).and_then(|(_, target)| host(target)) else {
            return;
        };
        if to == CLIENTS && packet::is_udp(packet) {
            self.rules.lock().datagrams_to_clients += 1;
        }
        if from == CLIENTS || to == CLIENTS {
            self.write_to(to, packet);
            return;
        }
        let deliveries = {
            let mut rules = self.rules.lock();
            let is_cut = rules.cuts.contains_key(&(from, to));
            let stats = rules.stats((from, to));
            stats.packets += 1;
            if is_cut {
                stats.cut += 1;
                return;
            }
            if let Some(bottleneck) = rules.bottlenecks.get_mut(&(from, to)) {
                match bottleneck.admit(self.clock.monotonic(), packet.len()) {
                    Some(due) => {
                        rules.stats((from, to)).held += 1;
                        self.delay(due, to, packet.to_vec());
                    }
                    None => rules.stats((from, to)).lost += 1,
                }
                return;
            }
            let Some(quality) = rules.qualities.get(&(from, to)).copied() else {
                drop(rules);
                self.write_to(to, packet);
                return;
            };
            let rng = rules.rngs.entry((from, to));
            let rng = rng.or_insert_with(|| LinkRng::of(self.seed, from, to));
            let is_dropped = quality.drops_tcp && packet::is_tcp(packet);
            let deliveries = if is_dropped { Vec::new() } else { quality.deliveries(rng) };
            let stats = rules.stats((from, to));
            stats.lost += u64::from(deliveries.is_empty());
            stats.doubled += u64::from(deliveries.len() > 1);
            deliveries
        };
        for delivery in deliveries {
            let mut copy = packet.to_vec();
            let corrupted =
                delivery.corruption.is_some_and(|random| packet::corrupt(&mut copy, random));
            {
                let mut rules = self.rules.lock();
                let stats = rules.stats((from, to));
                stats.damaged += u64::from(corrupted);
                stats.held += u64::from(!delivery.after.is_zero());
            }
            if delivery.after.is_zero() {
                self.write_to(to, &copy);
            } else {
                self.delay(self.clock.monotonic() + delivery.after, to, copy);
            }
        }
    }

    fn delay(&self, due: Monotonic, to: usize, packet: Vec<u8>) {
        let mut delayed = self.delayed.lock();
        let sooner = delayed.packets.peek().is_none_or(|Reverse(first)| due < first.0);
        let sequence = delayed.next_sequence;
        delayed.next_sequence += 1;
        delayed.packets.push(Reverse((due, sequence, to, packet)));
        if sooner {
            self.sooner.notify_one();
        }
    }

    /// Delivers delayed packets when they are due.
    async fn pace(&self) {
        loop {
            let next = self.delayed.lock().packets.peek().map(|Reverse(first)| first.0);
            match next {
                None => self.sooner.notified().await,
                Some(due) if due <= self.clock.monotonic() => self.deliver_one(),
                Some(due) => {
                    let wait = self.clock.sleep_until(due);
                    futures_util::future::select(wait, Box::pin(self.sooner.notified())).await;
                }
            }
        }
    }

    fn deliver_one(&self) {
        let first = self.delayed.lock().packets.pop();
        let Some(Reverse((_, _, to, packet))) = first else { return };
        self.write_to(to, &packet);
    }

    /// Writes a packet to a host. If the kernel rejects the packet, it is lost, as on a real
    /// network.
    fn write_to(&self, to: usize, packet: &[u8]) {
        if let Some(port) = self.ports.get(&to) {
            drop(port.get_ref().write(packet));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CLIENTS, address, between, host};

    #[test]
    fn host_and_address_round_trip() {
        for number in [CLIENTS, 1, 2, 7] {
            assert_eq!(host(address(number)), Some(number));
        }
        assert_eq!(host(std::net::Ipv4Addr::new(10, 78, 0, 1)), None);
    }

    #[test]
    fn between_excludes_self_links() {
        assert_eq!(between(&[1], &[1, 2, 3]), [(1, 2), (2, 1), (1, 3), (3, 1)]);
    }
}
