//! The scenario `server`: one server with four to six disks, or three servers with two disks each,
//! under one fault at a time.
//!
//! Only a crash, or the restart of a sole server, excuses a failed request. After each fault, every
//! disk must return to service without a restart of the server, and no acknowledged write may be lost.

use std::time::Duration;

use super::{Plan, Report, RunOptions};
use crate::cluster::server::{Mount, Server, ServerOptions, Servers, Workload};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::trace::Event;
use crate::world::{World, WorldOptions, simulate};

/// The share of the run's span for each fault.
const ROUND: Duration = Duration::from_secs(20);

/// The time within which the node of an unplugged disk must stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Fault {
    Disk(Mount),
    Erasure,
    Restart,
    Crash,
}

const FAULTS: [(&str, Fault); 7] = [
    ("disk renamed", Fault::Disk(Mount::Renamed)),
    ("disk unplugged", Fault::Disk(Mount::Unplugged)),
    ("disk frozen", Fault::Disk(Mount::Frozen)),
    ("disk hung", Fault::Disk(Mount::Hung)),
    ("disk erased", Fault::Erasure),
    ("server restarted", Fault::Restart),
    ("server crashed", Fault::Crash),
];

/// Generates a plan whose nodes are the disks of each server. The faults follow from the seed.
pub(super) fn generate_plan(seed: Seed, _span: Duration) -> Plan {
    Plan::sized(seed, pick(seed.of("disks"), &[2, 4, 4, 5, 6]))
}

pub(super) fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(async {
        let world = World::new(seed, WorldOptions { text: options.text, ..<_>::default() });
        let size = ServerOptions {
            servers: if plan.nodes < 4 { 3 } else { 1 },
            disks: plan.nodes,
            blocking_max: Duration::from_millis(plan.blocking_millis),
        };
        let servers = Servers::start(&world, size).await?;
        let (workload, mut violations) = (Workload::prepare(&servers).await?, Vec::new());
        for round in 0..options.span.as_secs().div_ceil(ROUND.as_secs()) {
            let played = Box::pin(play(&servers, &workload, size, seed.with(round))).await;
            violations.extend(played.err().map(|error| format!("{error:#}")));
            violations.extend(workload.audit().await);
            if !violations.is_empty() {
                break;
            }
        }
        violations.extend(servers.shut_down());
        let coverage = servers.cluster.coverage();
        Ok(Report {
            seed,
            trace: world.trace().summary(),
            operations: workload.operations.take(),
            passed: coverage.passed(),
            died: coverage.died(),
            violations,
            lines: world.trace().lines(),
        })
    }))?
}

/// Unplugs a disk, and mounts an empty one once its node has stopped. Erasing the disk of a running
/// node would also cut that node's network, which a real disk cannot do.
async fn swap_for_empty_disk(world: &World, server: &Server, disk: usize) -> anyhow::Result<()> {
    server.set_mount(disk, Mount::Unplugged);
    let deadline = world.time().elapsed() + STOP_TIMEOUT;
    while world.is_up(server.node_of(disk)) {
        anyhow::ensure!(world.time().elapsed() < deadline, "the node of disk {disk} did not stop");
        world.time().sleep(Duration::from_millis(50)).await;
    }
    server.erase(disk)?;
    server.set_mount(disk, Mount::Healthy);
    Ok(())
}

/// Injects and heals one fault while the clients run, and waits for the recovery.
async fn play(
    servers: &Servers,
    workload: &Workload<'_>,
    size: ServerOptions,
    seed: Seed,
) -> anyhow::Result<()> {
    let (world, (name, fault)) = (servers.cluster.world(), pick(seed.of("fault"), &FAULTS));
    let number = |label, most: u8| seed.of(label).between(1, most.into()) as usize;
    let (server, disk) =
        (&servers.all[number("server", size.servers) - 1], number("disk", size.disks));
    let pause = |label, least, most| Duration::from_millis(seed.of(label).between(least, most));
    let faults = async {
        world.time().sleep(pause("before", 100, 2_000)).await;
        world.trace().record(Event::at(server.node_of(disk), "fault", 0, name));
        match fault {
            Fault::Disk(mount) => server.set_mount(disk, mount),
            Fault::Erasure => swap_for_empty_disk(world, server, disk).await?,
            Fault::Restart => server.stop().await,
            Fault::Crash => server.crash(),
        }
        world.time().sleep(pause("during", 2_000, 12_000)).await;
        match fault {
            Fault::Disk(_) => server.set_mount(disk, Mount::Healthy),
            Fault::Erasure => server.replace(disk).await?,
            Fault::Restart | Fault::Crash => server.start()?,
        }
        world.time().sleep(pause("after", 1_000, 3_000)).await;
        anyhow::Ok(())
    };
    workload.during(faults).await?;
    if matches!((fault, size.servers), (Fault::Crash, _) | (Fault::Restart, 1)) {
        workload.failures.borrow_mut().clear();
    }
    servers.recover().await
}
