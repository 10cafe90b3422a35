//! The sandbox: private process, mount and network namespaces for the runner.
//!
//! # Invariants
//! 1. The kernel cleans up regardless of how the runner exits. When the first process in the
//!    namespaces exits, the kernel kills the other processes and removes the mounts, devices and
//!    networks.
//! 2. The sandbox changes no interface, mount, rule or name outside its namespaces.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use rustix::process::geteuid;

use super::command::{exists, run};

/// Environment variable that is set inside the sandbox.
const INSIDE_VARIABLE: &str = "QUORATE_JEPSEN_INSIDE";

/// The required commands and the Debian packages that provide them.
const COMMANDS: [(&str, &str); 5] = [
    ("ip", "iproute2"),
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("mount", "mount"),
    ("mkfs.ext4", "e2fsprogs"),
];

/// Returns whether this process runs inside the sandbox.
#[must_use]
pub fn is_inside() -> bool {
    std::env::var_os(INSIDE_VARIABLE).is_some()
}

/// Returns the sandbox prerequisites that this machine lacks.
#[must_use]
pub fn missing() -> Vec<String> {
    let mut missing = Vec::new();
    if !geteuid().is_root() {
        missing.push("root privileges".to_owned());
    }
    for (command, package) in COMMANDS {
        if !exists(command) {
            missing.push(format!("the command {command} (Debian: {package})"));
        }
    }
    if !Path::new("/dev/net/tun").exists() {
        missing.push("the device /dev/net/tun".to_owned());
    }
    if missing.is_empty()
        && let Err(error) = run("unshare", &["--net", "--mount", "--pid", "--fork", "true"])
    {
        missing.push(format!("permission to create namespaces: {error}"));
    }
    missing
}

/// Re-executes this program with the same arguments inside new namespaces.
///
/// # Errors
/// Returns an error if the exec fails. On success, the function does not return.
pub fn enter() -> anyhow::Result<()> {
    let program =
        std::env::current_exe().context("cannot determine the path of this executable")?;
    let error = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .args(["--propagation", "private", "--"])
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(INSIDE_VARIABLE, "1")
        .exec();
    Err(error).context("cannot run unshare")
}

/// Prepares the namespaces for use. Call this once inside the sandbox.
///
/// # Errors
/// Returns an error if a mount or network command fails.
pub fn prepare() -> anyhow::Result<()> {
    // `ip netns` registers namespaces in this directory. A private tmpfs hides them from the host.
    std::fs::create_dir_all("/run/netns").context("cannot create /run/netns")?;
    run("mount", &["-t", "tmpfs", "tmpfs", "/run/netns"])?;
    run("ip", &["link", "set", "lo", "up"])
}
