//! Tests of a server's start with one damaged state file.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_fuzz::damaged_copies;
use quorate_network::http::Tls;

use super::directory::{inspect, update};
use super::inventory::Inventory;
use super::label::ServerRecord;
use super::state_files::Certificate;
use super::tests::{absences, start, try_plan};

/// A server with three disks, and the files that its first start wrote.
struct Server {
    root: tempfile::TempDir,
    record: ServerRecord,
    certificate: Certificate,
}

impl Server {
    fn new() -> Self {
        // Every start syncs several files.
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let mut plan = try_plan(root.path()).unwrap();
        plan.initialize().unwrap();
        let (record, certificate) = (plan.record, Tls::generate_pem(&[]).unwrap());
        let server = Self { root, record, certificate };
        server.restart();
        server
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Starts the server, and visits each disk as its event loop does.
    fn restart(&self) -> Inventory {
        let mut inventory = start(self.root.path());
        for path in inventory.paths() {
            inventory.observe(path.clone(), inspect(&path));
        }
        for path in inventory.paths() {
            update(&path, &inventory.record, Some(&self.certificate)).unwrap();
        }
        inventory
    }

    /// Gives all files the form that version 0.3.0 writes.
    fn remove_checksums(&self) {
        for disk in ["d1", "d2", "d3"].map(|it| self.path(it)) {
            for file in ["server.json", "node.toml"].map(|it| disk.join(it)) {
                let text = fs::read_to_string(&file).unwrap();
                let kept = text.lines().filter(|line| !line.contains("checksum"));
                fs::write(file, kept.flat_map(|line| [line, "\n"]).collect::<String>()).unwrap();
            }
            drop(fs::remove_file(disk.join("server.json.copy")));
        }
    }
}

/// Removes the files that were set aside beside `file`, and returns their contents.
fn take_set_aside(file: &Path) -> Vec<Vec<u8>> {
    let paths = fs::read_dir(file.parent().unwrap()).unwrap().map(|it| it.unwrap().path());
    let kept = paths.filter(|it| it.to_string_lossy().contains(".differing-"));
    kept.map(|path| (fs::read(&path).unwrap(), fs::remove_file(path).unwrap()).0).collect()
}

#[test]
fn every_damaged_file_is_restored_from_intact_copies() {
    let server = Server::new();
    for name in ["d3/server.json", "d3/server.json.copy", "d3/node.toml"] {
        let (file, intact) = (server.path(name), fs::read(server.path(name)).unwrap());
        for damaged in damaged_copies(&intact) {
            fs::write(&file, &damaged).unwrap();

            let inventory = server.restart();

            assert!(inventory.record == server.record, "{}", String::from_utf8_lossy(&damaged));
            assert_eq!(absences(&inventory), [None; 3]);
            assert_eq!(fs::read(&file).unwrap(), intact);
            assert!(take_set_aside(&file).iter().all(|kept| *kept == damaged));
        }
    }
}

#[test]
fn damaged_label_of_an_earlier_release_is_outvoted() {
    let server = Server::new();
    server.remove_checksums();
    for file in ["d1/server.json", "d3/server.json"].map(|it| server.path(it)) {
        let intact = fs::read(&file).unwrap();
        for damaged in damaged_copies(&intact) {
            fs::write(&file, &damaged).unwrap();

            let mut inventory = start(server.root.path());
            let disk = file.parent().unwrap();
            inventory.observe(disk.to_owned(), inspect(disk));

            let record = &inventory.record;
            assert!(record.settings == server.record.settings && record.name == server.record.name);
            assert!(record.disks.keys().eq(server.record.disks.keys()));
        }
        fs::write(&file, intact).unwrap();
    }
}

#[test]
fn newer_labels_of_an_earlier_release_count_if_they_are_mounted_late() {
    let mut server = Server::new();
    server.record.update_disk(2, |entry| entry.stage = super::Stage::Joined);
    let late = ["d2", "d3"].map(|disk| server.path(disk));
    late.iter().for_each(|disk| update(disk, &server.record, None).unwrap());
    server.remove_checksums();
    late.iter().for_each(|disk| fs::rename(disk, disk.with_extension("absent")).unwrap());
    let mut inventory = start(server.root.path());

    for disk in late {
        fs::rename(disk.with_extension("absent"), &disk).unwrap();
        update(&disk, &inventory.record, None).unwrap();
        inventory.observe(disk.clone(), inspect(&disk));
    }

    assert!(inventory.record == server.record);
}

#[test]
fn lone_label_with_another_secret_stops_the_start() {
    let server = Server::new();
    server.remove_checksums();
    ["d1", "d2"].into_iter().for_each(|disk| fs::remove_dir_all(server.path(disk)).unwrap());
    assert!(try_plan(server.root.path()).unwrap().record == server.record);
    let label = server.path("d3/server.json");
    let text = fs::read_to_string(&label).unwrap();
    fs::write(&label, text.replace("cluster_secret\": \"", "cluster_secret\": \"0")).unwrap();

    let error = try_plan(server.root.path()).err().unwrap().to_string();

    assert!(error.contains("nothing was changed"), "{error}");
}

#[test]
fn stale_label_is_replaced_and_another_secret_or_key_is_kept() {
    let mut server = Server::new();
    let (label, stale) = (server.path("d3/server.json"), fs::read(server.path("d3/server.json")));
    server.record.update_disk(2, |entry| entry.stage = super::Stage::Joined);
    update(&server.path("d1"), &server.record, None).unwrap();
    let others = [("d3/node.toml", "cluster_secret = \"another\""), ("d3/tls/key.pem", "another")];
    others.iter().for_each(|(name, text)| fs::write(server.path(name), text).unwrap());

    assert!(server.restart().record == server.record);

    assert_ne!(fs::read(label).unwrap(), stale.unwrap());
    for (name, text) in others {
        assert_eq!(take_set_aside(&server.path(name)), [text.as_bytes()]);
    }
    assert_eq!(inspect(&server.path("d3")).certificate, Some(server.certificate.clone()));
}
