//! Tests of a server's rules. `tests/e2e/test_supervisor.py` tests its processes.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_admin::admin_api::ServerDiskState;
use quorate_base::env::NodeSlot;
use quorate_node::config::Config;

use super::directory::{claim, initialize, inspect, prepare_for_node, update};
use super::inventory::Inventory;
use super::label::Stage;
use super::node_log::{label_line, set_disk};
use super::volumes::{Volumes, expand, names_server};
use super::{ConfigSource, ExistingNode, ServerPlan};

pub(super) fn try_plan(root: &Path) -> anyhow::Result<ServerPlan> {
    let mut loaded = Config::default();
    loaded.node.data_dir = root.join("unused");
    loaded.node.volumes = vec![format!("{}/d{{1...3}}", root.display())];
    ServerPlan::read(&ConfigSource::default(), loaded)
}

fn plan(root: &Path) -> ServerPlan {
    try_plan(root).unwrap()
}

pub(super) fn start(root: &Path) -> Inventory {
    let mut plan = plan(root);
    plan.check(ExistingNode::Reject).unwrap();
    plan.initialize().unwrap();
    Inventory::new(plan.record, plan.volumes.local, plan.found)
}

pub(super) fn absences(inventory: &Inventory) -> Vec<Option<ServerDiskState>> {
    inventory.record.active().map(|(it, entry)| Some(inventory.absence(it, entry)?.0)).collect()
}

#[test]
fn ranges_are_expanded_and_bounded() {
    assert_eq!(expand("/{a...b}/{09...10}x").unwrap(), ["/a/09x", "/a/10x", "/b/09x", "/b/10x"]);
    for (pattern, values) in [
        ("{08...010}", "008 009 010"),
        ("{9...010}", "009 010"),
        ("{099...100}", "099 100"),
        ("{001...02}", "01 02"),
        ("{0...2}", "0 1 2"),
        ("{9...b}", "9 a b"),
        ("{0f...0f}", "0f"),
        ("{65535...65536}", "65535 65536"),
        ("{f...h}", "f g h"),
    ] {
        assert_eq!(expand(pattern).unwrap().join(" "), values, "{pattern}");
    }
    assert!(!names_server(&["a...b".to_owned()]));
    for invalid in [
        "/d{4...1}",
        "/d{1..4}",
        "/d{1...4",
        "/d{+1...4}",
        "/{0...99999999999}",
        "/{1...99}{1...99}",
    ] {
        assert!(expand(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn a_server_finds_its_disks_among_urls() {
    let parse = |text: &str| Volumes::parse(&[text.to_owned()], "127.0.0.2:9000".parse().unwrap());

    let volumes = parse("http://127.0.0.{1...3}/d{1...2}").unwrap();
    let by_port = parse("http://127.0.0.2:9{0...1}00/d").unwrap();

    assert_eq!(volumes.local, ["/d1", "/d2"].map(PathBuf::from));
    assert_eq!((volumes.total, volumes.others.len()), (6, 2));
    assert_eq!(volumes.server_name().unwrap(), "127.0.0.2");
    assert_eq!(by_port.server_name().unwrap(), "127.0.0.2-9000");
    for invalid in ["http://127.0.0.3/d", "https://127.0.0.2/d", "http://127.0.0.2"] {
        assert!(parse(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn a_crash_after_any_label_of_the_first_start_is_recoverable() {
    for written in 0..6 {
        let root = tempfile::tempdir().unwrap();
        let mut record = plan(root.path()).record;
        for (generation, disk) in [(0, 1), (0, 2), (0, 3), (1, 1), (1, 2)].into_iter().take(written)
        {
            record.generation = generation;
            initialize(&record.disks[&disk].path, &record.label(disk)).unwrap();
        }

        assert_eq!(absences(&start(root.path())), [None; 3], "after {written} labels");
    }
}

#[test]
fn disks_are_found_in_any_order_and_an_empty_one_stays_empty() {
    let root = tempfile::tempdir().unwrap();
    let (first, third) = (root.path().join("d1"), root.path().join("d3"));
    let before = start(root.path());
    fs::rename(third.join("server.json"), first.join("server.json")).unwrap();

    let after = start(root.path());
    update(&third, &after.record, None).unwrap();

    assert!(after.record.settings == before.record.settings && after.record.settings.has_secret());
    assert_eq!((after.expected_at(&first), after.expected_at(&third)), (Some(3), Some(1)));
    assert_eq!(absences(&after), [Some(ServerDiskState::Empty), None, None]);
    assert_eq!(fs::read_dir(third).unwrap().count(), 0);
}

#[test]
fn a_replaced_disk_stays_replaced_even_if_its_label_has_a_later_generation() {
    let root = tempfile::tempdir().unwrap();
    let (mut inventory, path) = (start(root.path()), root.path().join("d1"));
    let (mut old, mut new) = (inspect(&path), inventory.record.label(1));
    old.label.as_mut().unwrap().server.generation = 100;
    new.server.disks.insert(1, inventory.record.disks[&1].replacement());

    claim(&path, &new).unwrap();
    inventory.observe(path.clone(), inspect(&path));
    assert_eq!(absences(&inventory), [None; 3]);
    inventory.observe(path, old);

    assert_eq!(absences(&inventory), [Some(ServerDiskState::Foreign), None, None]);
}

#[test]
fn a_node_never_starts_with_its_identity_but_without_its_data() {
    let root = tempfile::tempdir().unwrap();
    start(root.path());
    let path = root.path().join("d1");
    fs::write(path.join("identity.json"), "{}").unwrap();

    assert!(prepare_for_node(&path, Stage::Joined).is_err());
    prepare_for_node(&path, Stage::New).unwrap();

    assert!(!path.join("identity.json").exists());
}

#[test]
fn log_lines_keep_their_format_and_name_the_disk_of_their_node() {
    let labelled = |line| NodeSlot(7).enter(|| label_line(line).into_owned());
    NodeSlot(7).enter(|| set_disk("/d\"".to_owned()));

    assert_eq!(labelled("{\"a\":1}\n"), "{\"disk\":\"/d\\\"\",\"a\":1}\n");
    assert_eq!(labelled("12:00Z  INFO a\n"), "12:00Z [/d\\\"]  INFO a\n");
    assert_eq!(label_line("12:00Z  INFO a\n"), "12:00Z  INFO a\n");
}
