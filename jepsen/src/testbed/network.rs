//! The test network: one network namespace per node, all connected to one switch.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_base::env::OsClock;

use super::command::run;
use super::kernel::open_tun;
use super::switch::{CLIENTS, Switch, address};

/// A large MTU reduces the load on the switch, whose cost is per packet.
const MTU: &str = "8000";

/// A set of hosts, each with its own IP address. Dropping the network removes them.
pub(super) struct Network {
    switch: Switch,
    nodes: usize,
}

impl Network {
    /// Creates a host for each of `nodes` nodes. The current process is the host of the clients.
    /// Call this only inside the sandbox, and create only one network at a time.
    ///
    /// # Errors
    /// Returns an error if a device or namespace cannot be created.
    pub(super) fn build(nodes: usize, seed: u64, clock: Arc<OsClock>) -> anyhow::Result<Self> {
        let mut devices = BTreeMap::new();
        for host in 0..=nodes {
            let device = format!("tun{host}");
            devices.insert(host, open_tun(&device)?);
            let own = format!("{}/24", address(host));
            let mut at: Vec<&str> = Vec::new();
            let name = namespace(host);
            if host != CLIENTS {
                run("ip", &["netns", "add", &name])?;
                run("ip", &["link", "set", &device, "netns", &name])?;
                at.extend(["-n", &name]);
                run("ip", &[&at[..], &["link", "set", "lo", "up"]].concat())?;
            }
            run("ip", &[&at[..], &["addr", "add", &own, "dev", &device]].concat())?;
            let up = ["link", "set", &device, "mtu", MTU, "txqueuelen", "4000", "up"];
            run("ip", &[&at[..], &up].concat())?;
        }
        Ok(Self { switch: Switch::start(devices, seed, clock)?, nodes })
    }

    #[must_use]
    pub(super) fn switch(&self) -> &Switch {
        &self.switch
    }

    /// Returns the command prefix that runs a program in a node's network namespace.
    #[must_use]
    pub(super) fn launcher(node: usize) -> Vec<String> {
        let namespace = format!("--net=/run/netns/{}", namespace(node));
        ["nsenter", &namespace, "--"].map(str::to_owned).to_vec()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for node in 1..=self.nodes {
            // If this fails, the namespace disappears with the sandbox.
            drop(run("ip", &["netns", "del", &namespace(node)]));
        }
    }
}

fn namespace(node: usize) -> String {
    format!("n{node}")
}
