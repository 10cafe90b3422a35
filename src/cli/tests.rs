//! Tests of argument parsing and output formatting.

use clap::{CommandFactory, Parser};

use super::{Cli, Command, OutputFormat, next_step, ring, status, workers};
use quorate_admin::admin_api::{
    AdminError, ClusterStatus, DiskState, ErrorKind, Finding, Health, HealthLevel, LastStepInfo,
    Location, MemberState, NodeStatus, Replica, ReplicaContent, RingNode, RingReport, Role,
    WithoutQuorum, WorkerActivity, WorkerInfo, WorkersReport,
};
use quorate_base::types::{ByteCount, ClusterId, NodeId, Zone};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::Level;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split_whitespace())
}

fn usage_error(line: &str) -> String {
    let error = parse(line).err().unwrap();
    assert_eq!(error.exit_code(), 2, "{line}");
    error.to_string()
}

#[test]
fn clap_definitions_are_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn documented_commands_parse() {
    for line in [
        "quorate server --config /etc/quorate.toml",
        "quorate server --config /etc/quorate.toml --rebuild",
        "quorate server --dev --data /tmp/q",
        "quorate server /data",
        "quorate health --url http://127.0.0.1:9000",
        "quorate env",
        "quorate cluster init --expect 3",
        "quorate status -o json",
        "quorate --admin-url http://n2:9001 --token t ring",
        "quorate workers -o json",
        "quorate locate bucket a/b",
        "quorate node add n4 n5 --yes --wait --timeout 2h",
        "quorate node remove n2",
        "quorate node rebuild n2",
        "quorate node replace n2 n5 --force -y -o json",
        "quorate layout stage add n4",
        "quorate layout stage remove n2 n3",
        "quorate layout stage replace n2 n5",
        "quorate layout stage set n1 --capacity 4TiB --zone b",
        "quorate layout show -o json",
        "quorate layout plan",
        "quorate layout commit --force --wait",
        "quorate layout clear",
        "quorate layout cancel --wait",
        "quorate layout history",
        "quorate transfers --watch",
        "quorate bucket create b --level quorum --owner QK1",
        "quorate bucket info b",
        "quorate bucket set b --read-rate 100 --write-bandwidth 10MiB",
        "quorate key set QK1 --quota 1TiB --list-rate none",
        "quorate repair start --wait --timeout 10m",
        "quorate repair start --partition 7",
        "quorate repair status -o json",
        "quorate repair pause",
        "quorate repair resume",
        "quorate key create app --access-key-id ID --secret-access-key -S_ -o json",
        "quorate config check quorate.toml",
        "quorate kv get b a/b --level eventual --access-key-id i --secret-access-key s -o json",
        "quorate kv put b k v --w 3 --context c --access-key-id i --secret-access-key s",
        "quorate kv delete b k --endpoint https://n2:9005 --access-key-id i --secret-access-key s",
        "quorate kv list b --prefix a/ --delimiter / --access-key-id i --secret-access-key s",
        "quorate bench mixed --endpoint http://a:9000 --endpoint http://b:9000 --bucket b \
         --size 4KiB --concurrency 16 --duration 10s --pid 1 2 --access-key-id i \
         --secret-access-key s -o json",
        "quorate check s3-cas http://a:9000 http://b:9000 --keys 50 --clients 8 --bucket b \
         --access-key-id i --secret-access-key s -o json",
    ] {
        if let Err(error) = parse(line) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn usage_errors_name_the_problem() {
    assert!(usage_error("quorate server --dev --config f").contains("--config"));
    assert!(
        usage_error("quorate key create app --access-key-id ID").contains("--secret-access-key")
    );
    assert!(usage_error("quorate cluster init --expect 0").contains("--expect"));
    assert!(usage_error("quorate bucket create b --level strongest").contains("strongest"));
    assert!(usage_error("quorate stauts").contains("status"));
    assert!(usage_error("quorate node add").contains("NODE"));
    assert!(usage_error("quorate node replace n2").contains("NODE"));
    assert!(usage_error("quorate layout stage set n1").contains("--capacity"));
    assert!(
        usage_error("quorate layout stage set n1 --capacity much").contains("not a valid size")
    );
    assert!(usage_error("quorate repair start --timeout 10m").contains("--wait"));
}

#[test]
fn status_shows_a_full_disk() {
    let full = NodeStatus { disk: DiskState::Full, ..node("n1", Liveness::Up, ByteCount::gib(1)) };
    let down = NodeStatus { liveness: Liveness::Down, ..full.clone() };

    assert_eq!(status::row(&full)[0], "DISK FULL");
    assert_eq!(status::row(&down)[0], "DOWN");
}

#[test]
fn status_shows_membership_state() {
    let up = |member| NodeStatus { member, ..node("n4", Liveness::Up, ByteCount(0)) };

    assert_eq!(status::row(&up(MemberState::Waiting))[0], "waiting to join");
    assert_eq!(status::row(&up(MemberState::Removed))[0], "removed");
    assert_eq!(status::row(&up(MemberState::Leaving))[0], "up, leaving");
}

#[test]
fn output_format_defaults_to_table() {
    let cli = parse("quorate status").unwrap();

    assert_eq!(cli.global.output, OutputFormat::Table);
    assert!(matches!(cli.command, Command::Status));
}

fn node(name: &str, liveness: Liveness, capacity: ByteCount) -> NodeStatus {
    NodeStatus {
        name: name.to_owned(),
        node_id: NodeId::from_bytes([7; 16]),
        zone: Zone::new("a"),
        address: "10.0.0.1:9002".to_owned(),
        capacity,
        used: Some(ByteCount::gib(1)),
        free: None,
        liveness,
        owns: Some(1.0 / 3.0),
        layout_version: 1,
        software_version: "0.1.0".to_owned(),
        uptime_seconds: Some(421),
        clock_offset_ms: Some(-3),
        rebuilding: None,
        votes: true,
        disk: DiskState::Ok,
        member: MemberState::Member,
    }
}

#[test]
fn status_shows_health_then_nodes_then_the_next_step() {
    let status = ClusterStatus {
        health: Health {
            level: HealthLevel::Warn,
            summary: "1/2 nodes up".to_owned(),
            findings: vec![Finding {
                code: "NODE_DOWN".to_owned(),
                level: HealthLevel::Warn,
                summary: "n2 is silent".to_owned(),
                next: "start it".to_owned(),
            }],
        },
        cluster_id: Some(ClusterId::from_bytes([1; 16])),
        layout_version: 1,
        partitions: 256,
        default_level: Level::Quorum,
        redundancy: None,
        objects: None,
        without_quorum: WithoutQuorum::default(),
        plan: None,
        answered_by: NodeId::from_bytes([7; 16]),
        nodes: vec![
            node("n1", Liveness::Up, ByteCount::gib(100)),
            node("n2", Liveness::Down, ByteCount(0)),
        ],
        next: Some("quorate key create NAME".to_owned()),
    };

    let output = status::render(&status, &<_>::default(), &[]);

    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(lines[0], "HEALTH_WARN  1/2 nodes up");
    assert_eq!(lines[1], "  NODE_DOWN: n2 is silent");
    assert_eq!(lines[2], "    Fix: start it");
    assert!(lines[3].contains("layout version 1 · 256 partitions"));
    assert!(lines[5].starts_with("State  Name  Zone  Address"));
    assert!(lines[6].contains("33.3%") && lines[6].contains("7m 1s") && lines[6].contains("-3 ms"));
    assert!(lines[7].starts_with("DOWN   n2"));
    assert_eq!(lines[9], "Next: quorate key create NAME");
}

#[test]
fn locate_reports_whether_replicas_agree() {
    let replica = |name: &str, stamp: &str| Replica {
        name: name.to_owned(),
        node_id: NodeId::from_bytes([7; 16]),
        zone: Zone::new("a"),
        role: Role::Owner,
        liveness: Liveness::Up,
        holding: ReplicaContent::Object,
        stamp: Some(stamp.to_owned()),
    };
    let mut location = Location {
        bucket: "b".to_owned(),
        key: "k".to_owned(),
        token: "ff".to_owned(),
        partition: 255,
        layout_version: 1,
        replicas: vec![replica("n1", "5"), replica("n2", "5")],
    };

    let agreed = ring::render_location(&location);
    location.replicas.push(replica("n3", "4"));
    let diverged = ring::render_location(&location);

    assert!(agreed.contains("All responding replicas agree (2 responded)."), "{agreed}");
    assert!(diverged.contains("The replicas differ"), "{diverged}");
}

#[test]
fn the_ring_shows_each_share() {
    let report = RingReport {
        layout_version: 1,
        partitions: 256,
        n: 3,
        balance: 1.02,
        zone_spread: 256,
        nodes: vec![RingNode {
            name: "n1".to_owned(),
            node_id: NodeId::from_bytes([7; 16]),
            zone: Zone::new("a"),
            capacity: ByteCount::gib(100),
            partitions: 128,
            owns: 0.5,
            fair: 0.5,
            scatter_width: 2,
        }],
    };

    let output = ring::render_ring(&report);

    assert!(output.contains("balance 1.020"), "{output}");
    assert!(output.contains("████████████············"), "{output}");
}

#[test]
fn workers_output_shows_state_and_last_result() {
    let waiting = WorkerInfo {
        name: "extent fetcher".to_owned(),
        activity: WorkerActivity::Waiting,
        working_ms: None,
        next_in_ms: Some(4_200),
        is_called: true,
        steps: 9,
        errors: 1,
        error: Some("the disk is full".to_owned()),
        last: Some(LastStepInfo { ago_ms: 61_000, took_ms: 12, count: 3 }),
        counts: Some("extents".to_owned()),
        total: 40,
    };
    let scrubber = WorkerInfo {
        name: "scrubber".to_owned(),
        activity: WorkerActivity::Working,
        working_ms: Some(273_600_000),
        next_in_ms: None,
        is_called: false,
        error: None,
        last: None,
        counts: Some("bytes".to_owned()),
        total: 2 << 20,
        ..waiting.clone()
    };
    let report = WorkersReport { node: "n1".to_owned(), workers: vec![waiting, scrubber] };

    let output = workers::render(&report);

    let lines: Vec<&str> = output.lines().collect();
    let [_, _, fetcher, scrubber, error] = lines[..] else { panic!("{output}") };
    for expected in ["idle, next within 4s", "1m 1s ago", "12 ms", "3 extents", "40 extents"] {
        assert!(fetcher.contains(expected), "{output}");
    }
    assert!(scrubber.contains("running for 3d 4h") && scrubber.ends_with("2 MiB"), "{output}");
    assert_eq!(error, "extent fetcher failed and will retry: the disk is full");
}

#[test]
fn next_step_is_extracted_from_admin_error() {
    let admin_error =
        AdminError::new(ErrorKind::NotFound, "there is no bucket 'b'").next("list them");

    let error = anyhow::Error::from(admin_error);

    assert_eq!(next_step(&error), Some("list them"));
    assert_eq!(format!("{error:#}"), "there is no bucket 'b'");
}
