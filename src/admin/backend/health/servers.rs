//! Findings in terms of servers and disks. This module performs no I/O.
//!
//! The health checks know only nodes, and write their subject as `node NAME`. For the nodes of a
//! supervisor, this module names the disk instead, substitutes the commands for servers, and reports a
//! fault of the whole machine once.

use crate::admin_api::{StorageDisk, StorageServer};
use quorate_base::types::{SortedSet, counted};

use super::codes::HealthCode;
use super::diagnosis::{Diagnosis, Remedy};
use super::node_checks::LOST_DIRECTORY;
use super::stalls::as_whole_disk;

/// The faults that all nodes of a machine share.
const MACHINE_FAULTS: [HealthCode; 5] = [
    HealthCode::AuditLogIncomplete,
    HealthCode::CertificateExpired,
    HealthCode::ClockSkew,
    HealthCode::ClusterMismatch,
    HealthCode::TimeUnconfirmed,
];

/// Returns the server and the disk of the node called `name`.
pub(crate) fn disk_named<'a>(
    servers: &'a [StorageServer],
    name: &str,
) -> Option<(&'a StorageServer, &'a StorageDisk)> {
    servers.iter().find_map(|server| {
        Some((server, server.disks.iter().find(|disk| !name.is_empty() && disk.node == name)?))
    })
}

/// Returns the disk's path as one word of a shell command.
fn argument(disk: &StorageDisk) -> String {
    let path = disk.path.as_deref().unwrap_or("PATH");
    match path.chars().all(|it| it.is_alphanumeric() || "/-_.".contains(it)) {
        true => path.to_owned(),
        false => format!("'{}'", path.replace('\'', r"'\''")),
    }
}

fn replacement(disk: &StorageDisk) -> String {
    format!("mount a new disk in its place and run: quorate disk replace {}", argument(disk))
}

/// Returns the step that the state of a disk of a running server calls for.
fn next_step(server: &str, disk: &StorageDisk) -> Option<String> {
    let (path, replace) = (argument(disk), replacement(disk));
    let step = match disk.state.as_str() {
        "ok" | "rebuilding" | "leaving" => return None,
        "waiting" => return Some(format!("on a member, run: quorate node add {server}")),
        "nearfull" | "full" => "delete objects, or add a disk: quorate disk add PATH".to_owned(),
        "unused" => format!("to use the disk, run: quorate disk add {path}"),
        "removed" => format!("to release the disk, run: quorate disk retire {path}"),
        "starting" => format!("wait until {path} has started, and check the log"),
        "empty" => format!(
            "mount the disk of {path}; if the empty disk there is its replacement, run: quorate \
             disk replace {path}"
        ),
        "missing" | "foreign" => format!("mount the disk of {path}; if it is lost, {replace}"),
        "stopped" => {
            format!("check the kernel log and restart the server; if {path} is faulty, {replace}")
        }
        _ => format!("check the server's log and the kernel log; if {path} is faulty, {replace}"),
    };
    Some(format!("on server {server}: {step}"))
}

/// Sets the next step of each disk of a running server. One command replaces all empty disks, because
/// separate rebuilds would delay each other.
pub(crate) fn set_next_steps(server: &mut StorageServer) {
    let is_empty = |disk: &StorageDisk| disk.state == "empty";
    let empty: Vec<String> = server.disks.iter().filter(|it| is_empty(it)).map(argument).collect();
    for disk in &mut server.disks {
        disk.next = match is_empty(disk) && empty.len() > 1 {
            true => Some(format!(
                "on server {}: mount the disks of {}; if the empty disks there are their \
                 replacements, run: quorate disk replace {}",
                server.name,
                empty.join(", "),
                empty.join(" ")
            )),
            false => next_step(&server.name, disk),
        };
    }
}

/// Returns the step that brings back a disk that is down.
pub(super) fn return_step(server: &StorageServer, disk: &StorageDisk) -> String {
    let name = &server.name;
    disk.next.clone().unwrap_or_else(|| {
        format!(
            "start server {name} if it is not running, and check its log; if its disks are lost, \
             run 'quorate node rebuild {name}' and start it with new disks"
        )
    })
}

/// Returns the code and the summary for a disk that is down.
pub(super) fn outage(server: &StorageServer, disk: &StorageDisk) -> (HealthCode, String) {
    let name = &server.name;
    if !server.is_up() {
        let disks = counted(server.disks.len() as u64, "disk");
        return (HealthCode::ServerDown, format!("server {name} is down, with its {disks}"));
    }
    let state = match disk.state.as_str() {
        "failed" => "has failed".to_owned(),
        "foreign" => "holds other data".to_owned(),
        state => format!("is {state}"),
    };
    let reason = disk.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    (HealthCode::DiskDown, format!("disk {} of server {name} {state}{reason}", disk.label()))
}

/// Returns the remedy for a finding about `disk`, if it differs from that for an ordinary node.
fn remedy(code: HealthCode, server: &StorageServer, disk: &StorageDisk) -> Option<String> {
    let (name, path) = (&server.name, argument(disk));
    let step = match code {
        HealthCode::HealingBlocked | HealthCode::NodeOut if !disk.is_up => {
            return Some(return_step(server, disk));
        }
        HealthCode::DiskFull | HealthCode::DiskNearlyFull | HealthCode::DiskStopped => {
            return disk.next.clone();
        }
        HealthCode::DiskSlow | HealthCode::DiskHung | HealthCode::DiskSyncSlow => format!(
            "check the kernel log, and the disk's load and SMART data; if {path} is failing, {}",
            replacement(disk)
        ),
        HealthCode::DataDamaged => format!(
            "keep all disks running while intact copies are fetched; if {path} stays damaged, {}",
            replacement(disk)
        ),
        _ => return None,
    };
    Some(format!("on server {name}: {step}"))
}

/// Rewrites the findings about the nodes of `servers`.
pub(crate) fn translate(findings: &mut Vec<Diagnosis>, servers: &[StorageServer]) {
    let mut reported = SortedSet::new();
    findings.retain_mut(|finding| {
        if HealthCode::of(finding) == Some(HealthCode::NoLayout) && !servers.is_empty() {
            let next = "start all servers with all their disks, and check their peers and secrets";
            next.clone_into(&mut finding.next);
        }
        let found = finding.node.as_deref().and_then(|name| disk_named(servers, name));
        let (Some(code), Some((server, disk))) = (HealthCode::of(finding), found) else {
            return true;
        };
        let is_machine = !server.is_up() || MACHINE_FAULTS.contains(&code);
        let (node, path) = (format!("node {}", disk.node), disk.label());
        let name = match is_machine {
            true => format!("server {}", server.name),
            false => format!("disk {path} of server {}", server.name),
        };
        if matches!(code, HealthCode::DiskHung | HealthCode::DiskSyncSlow) {
            finding.summary = as_whole_disk(&finding.summary, &node);
        }
        for phrase in [
            format!("the disk of {path} on {node}"),
            format!("disk {path} of {node}"),
            format!("the disk of {node}"),
            node.clone(),
        ] {
            finding.summary = finding.summary.replace(&phrase, &name);
        }
        finding.summary = finding.summary.replace(LOST_DIRECTORY, "was replaced");
        // The advice to salvage a last replica must not give way to a replacement.
        match remedy(code, server, disk).filter(|_| finding.remedy != Remedy::Salvage) {
            Some(next) => (finding.finding.next, finding.remedy) = (next, Remedy::Plain),
            None => finding.next = finding.next.replace(&node, &name),
        }
        !is_machine || reported.insert((code.name(), name))
    });
}

/// Returns the part of the health line that counts servers and disks.
pub(crate) fn headline(servers: &[StorageServer]) -> Option<String> {
    let members = || servers.iter().filter(|it| it.disks.iter().any(|disk| disk.is_member));
    let disks = || members().flat_map(|it| &it.disks).filter(|disk| disk.is_member);
    members().next()?;
    Some(format!(
        "{}/{} servers up · {}/{} disks up",
        members().filter(|it| it.is_up()).count(),
        members().count(),
        disks().filter(|it| it.is_working()).count(),
        disks().count()
    ))
}

#[cfg(test)]
pub(super) mod tests {
    use super::{HealthCode, Remedy, StorageDisk, StorageServer, next_step, translate};

    /// Returns a server with the nodes `n1`, `n2` and so on, whose disks are in `states`.
    pub(crate) fn server(states: &[&str]) -> StorageServer {
        let disk = |(state, number): (&&str, u8)| {
            let disk = StorageDisk {
                path: Some(format!("/d{number}")),
                node: format!("n{number}"),
                is_up: *state == "ok",
                state: (*state).to_owned(),
                ..<_>::default()
            };
            StorageDisk { next: next_step("s1", &disk).filter(|_| states.contains(&"ok")), ..disk }
        };
        StorageServer { name: "s1".to_owned(), disks: states.iter().zip(1..).map(disk).collect() }
    }

    #[test]
    fn a_fault_of_the_machine_is_reported_once_and_a_fault_of_a_disk_names_its_path() {
        let mut findings = vec![
            HealthCode::ClockSkew.diagnosis("n1", "the clock of node n1 differs", "set node n1"),
            HealthCode::ClockSkew.diagnosis("n2", "the clock of node n2 differs", "set node n2"),
            HealthCode::ClockSkew.diagnosis("n12", "the clock of node n12 differs", "set node n12"),
            HealthCode::DiskSlow.diagnosis("n2", "reads from disk /d2 of node n2 are slow", ""),
        ];

        translate(&mut findings, &[server(&["ok", "ok"])]);

        let summaries: Vec<&str> = findings.iter().map(|it| it.summary.as_str()).collect();
        assert_eq!(
            summaries,
            [
                "the clock of server s1 differs",
                "the clock of node n12 differs",
                "reads from disk /d2 of server s1 are slow"
            ]
        );
        assert_eq!(findings[0].next, "set server s1");
        assert!(findings[2].next.ends_with("quorate disk replace /d2"), "{findings:?}");
    }

    #[test]
    fn one_command_replaces_all_empty_disks() {
        let mut server = server(&["empty", "ok", "empty", "missing"]);

        super::set_next_steps(&mut server);

        let commands = server.disks.iter().map(|it| it.next.as_deref()?.rsplit("replace ").next());
        let expected = [Some("/d1 /d3"), None, Some("/d1 /d3"), Some("/d4")];
        assert_eq!(commands.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_hung_disk_is_named_once_and_without_its_directories() {
        let summary = "the disk of /d2/meta on node n2 (one of 2 such directories) has not \
            responded for at least 10 s; the node cannot store writes";
        let mut findings = vec![HealthCode::DiskHung.diagnosis("n2", summary, "")];

        translate(&mut findings, &[server(&["ok", "ok"])]);

        assert_eq!(
            findings[0].summary,
            "disk /d2 of server s1 has not responded for at least 10 s; it cannot store writes"
        );
    }

    #[test]
    fn the_remedy_and_not_its_wording_protects_the_advice_to_salvage() {
        let damaged = |next| HealthCode::DataDamaged.diagnosis("n1", "data is damaged", next);
        let mut findings = vec![
            damaged("export the data").with_remedy(Remedy::Salvage),
            damaged("no need for quorate salvage"),
        ];

        translate(&mut findings, &[server(&["ok"])]);

        assert_eq!(findings[0].next, "export the data");
        assert!(findings[1].next.ends_with("quorate disk replace /d1"), "{findings:?}");
    }
}
