//! The server's access to the directory of a disk. Any call here may block indefinitely, except
//! for [`in_parallel`].

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::fs::{AtFlags, Mode, OFlags, openat, unlinkat};

use quorate_base::codec::TextIntegrity;
use quorate_base::env::DiskWait;
use quorate_base::types::SortedMap;
use quorate_cluster::membership::IDENTITY_FILE;
use quorate_migration::OWN_DIRECTORY;
use quorate_node::config::{GeneratedSettings, Node};
use quorate_node::{drive_of, minio_drive_fault};
use quorate_store::create_durable_directory;

use super::label::{Label, ServerRecord, Stage};
use super::mounts::reject_unmounted;
use super::place_record::reject_displaced;
use super::state_files::{Certificate, Directory, LABEL_COPY_FILE, LABEL_FILE};

const PROBE_FILE: &str = ".server.probe";
/// A file that exists once a node has opened its metadata store.
const METADATA_FILE: &str = "meta/CURRENT";
/// The starts of the names that a file system or a NAS puts on an empty disk.
const SYSTEM_NAMES: [&str; 5] = [".", "lost+found", "@eaDir", "#recycle", "#snapshot"];
/// The shortest pause between two checks of a disk that has not responded yet.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// The contents of a directory, apart from its label.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Contents {
    /// The directory has not responded.
    #[default]
    Unknown,
    /// The directory does not exist.
    Missing,
    /// The directory cannot be read, for this cause.
    Unreadable(String),
    /// The directory has no files.
    Empty,
    /// The data directory of a node.
    Node,
    /// Other files, with the name of one of them.
    Other(String),
}

/// The evidence that one disk has about its own label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LabelEvidence {
    /// The label matches its checksum.
    #[default]
    Verified,
    /// An earlier release wrote the label without a checksum.
    Unchecked,
    /// The label has no checksum, and the settings beside it have another secret.
    Contradicted,
}

/// The result of one look at a directory.
#[derive(Clone, Default)]
pub struct Inspection {
    /// The files apart from the label.
    pub contents: Contents,
    /// The label, if the directory has one.
    pub label: Option<Label>,
    /// The evidence that the label is intact.
    pub evidence: LabelEvidence,
    /// The self-signed certificate and its key, if the directory has either. A missing file is empty.
    pub certificate: Option<[String; 2]>,
    /// The device number and the inode number of the directory.
    pub inode: Option<(u64, u64)>,
    /// Whether the disk has completed a write, which is tried only while its node reports a failure.
    pub has_recovered: bool,
    /// Whether the directory is a drive that was taken over, whose node is in a subdirectory.
    pub is_taken_over: bool,
}

impl Contents {
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Unknown => "the disk does not respond".to_owned(),
            Self::Missing => "the directory does not exist".to_owned(),
            Self::Unreadable(cause) => format!("the directory cannot be read: {cause}"),
            Self::Empty => "the directory is empty".to_owned(),
            Self::Node => "the directory is not empty: it holds the data of a node".to_owned(),
            Self::Other(name) => format!("the directory is not empty: it contains '{name}'"),
        }
    }
}

fn contents_of(path: &Path) -> io::Result<Contents> {
    if path.join(IDENTITY_FILE).try_exists()? && path.join(METADATA_FILE).try_exists()? {
        return Ok(Contents::Node);
    }
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // A node whose disk is erased may save its identity once more before it is stopped.
        let own = [LABEL_FILE, IDENTITY_FILE];
        if !SYSTEM_NAMES.iter().chain(&own).any(|prefix| name.starts_with(prefix)) {
            return Ok(Contents::Other(name));
        }
    }
    Ok(Contents::Empty)
}

/// Looks at `path` without changing it.
pub(super) fn inspect(path: &Path) -> Inspection {
    let inspected = Directory::open(path).and_then(|directory| {
        let metadata = directory.file.metadata()?;
        let stored = directory.label()?;
        let unchecked = stored.as_ref().filter(|it| it.integrity == TextIntegrity::Unchecked);
        let evidence = unchecked.map_or(LabelEvidence::Verified, |stored| {
            let own = &stored.label.server.settings;
            // The settings are written first, so they may already have the next secret.
            let agrees = |it: GeneratedSettings| {
                it.retains_secret_of(own) && it.has_secret() == own.has_secret()
            };
            match directory.settings().is_none_or(agrees) {
                true => LabelEvidence::Unchecked,
                false => LabelEvidence::Contradicted,
            }
        });
        Ok(Inspection {
            label: stored.map(|it| it.label),
            evidence,
            contents: contents_of(path)?,
            certificate: directory.certificate(),
            inode: Some((metadata.dev(), metadata.ino())),
            has_recovered: false,
            is_taken_over: path.join(OWN_DIRECTORY).is_dir(),
        })
    });
    inspected.unwrap_or_else(|error| {
        let is_new_drive = || contents_of(drive_of(path)).is_ok_and(|it| it == Contents::Empty);
        let contents = match error.kind() {
            ErrorKind::NotFound if path.ends_with(OWN_DIRECTORY) && is_new_drive() => {
                Contents::Empty
            }
            ErrorKind::NotFound => Contents::Missing,
            _ => Contents::Unreadable(error.to_string()),
        };
        Inspection { contents, ..Inspection::default() }
    })
}

/// Brings the files in `path` up to date, if it is a disk of `server`.
pub(super) fn update(
    path: &Path,
    server: &ServerRecord,
    certificate: Option<&Certificate>,
) -> io::Result<()> {
    Directory::open(path)?.update(server, certificate)
}

/// Fails if `path` belongs to MinIO, or if its disk is not mounted.
pub(super) fn check_location(path: &Path, disks: &[PathBuf]) -> anyhow::Result<()> {
    match minio_drive_fault(path) {
        Some(reason) => bail!("{reason}"),
        None => {
            let drives: Vec<PathBuf> = disks.iter().map(|it| drive_of(it).to_owned()).collect();
            reject_bare_mount_point(drive_of(path), &drives)
        }
    }
}

fn reject_bare_mount_point(path: &Path, disks: &[PathBuf]) -> anyhow::Result<()> {
    reject_displaced(path)?;
    reject_unmounted(path, disks)
}

/// Fails if a separate node would create its store although one of its disks is not mounted.
pub(super) fn check_node_location(node: &Node) -> anyhow::Result<()> {
    if [IDENTITY_FILE, "meta"].iter().any(|name| node.data_dir.join(name).exists()) {
        return Ok(());
    }
    for path in [&node.data_dir].into_iter().chain(&node.disks).chain(&node.fast_disks) {
        reject_bare_mount_point(&std::path::absolute(drive_of(path))?, &[])
            .with_context(|| format!("cannot start a new node on '{}'", path.display()))?;
    }
    Ok(())
}

/// Labels a disk at the first start of its server.
pub(super) fn initialize(path: &Path, label: &Label) -> io::Result<()> {
    create_durable_directory(path)?;
    Directory::open(path)?.write_label(label)
}

/// Labels the empty directory `path` for a running server.
pub(super) fn claim(path: &Path, label: &Label) -> anyhow::Result<()> {
    let disks: Vec<PathBuf> = label.server.active().map(|(_, it)| it.path.clone()).collect();
    check_location(path, &disks)?;
    let contents = inspect(if path.exists() { path } else { drive_of(path) }).contents;
    ensure!(contents == Contents::Empty, "{}; mount an empty disk there", contents.describe());
    create_durable_directory(path).context("cannot write to the directory")?;
    let directory = Directory::open(path)?;
    // An update of the label can coincide with the erasure of the disk.
    let is_same = |it: Label| it.server.id == label.server.id && it.disk == label.disk;
    ensure!(
        directory.label()?.is_none_or(|it| is_same(it.label)),
        "the directory has another disk's label"
    );
    directory.write_label(label).context("cannot write to the directory")
}

/// Checks the disk on which this process is about to run a node.
pub(super) fn prepare_for_node(path: &Path, stage: Stage) -> anyhow::Result<()> {
    let found = inspect(path);
    ensure!(found.label.is_some(), "{}", found.contents.describe());
    if found.contents == Contents::Node {
        return Ok(());
    }
    ensure!(
        stage == Stage::New,
        "the disk has lost {IDENTITY_FILE} or {METADATA_FILE}; put the file back, or if 'quorate \
         status' shows that all data is readable, empty the disk and run: quorate disk replace {}",
        drive_of(path).display()
    );
    // The node rejects the remains of a store.
    if ["meta", "segments"].iter().any(|name| path.join(name).exists()) {
        return Ok(());
    }
    // With its identity but without its data, a member would count toward quorums.
    match fs::remove_file(path.join(IDENTITY_FILE)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns once the disk in `path` has completed or rejected a synced write.
pub(super) fn probe(path: &Path) -> io::Result<()> {
    let directory = Directory::open(path)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::CLOEXEC;
    let mut file =
        File::from(openat(&directory.file, PROBE_FILE, flags, Mode::from_raw_mode(0o600))?);
    let written = file.write_all(b"probe").and_then(|()| file.sync_all());
    unlinkat(&directory.file, PROBE_FILE, AtFlags::empty())?;
    written
}

/// Fails if `path`, which holds the data of a node, was a disk of a server and has lost its label.
pub(super) fn reject_lost_label(path: &Path) -> anyhow::Result<()> {
    ensure!(
        path.join(LABEL_FILE).exists() || !path.join(LABEL_COPY_FILE).exists(),
        "the disk '{}' has lost its label; put {LABEL_FILE} back, or copy {LABEL_COPY_FILE} to it",
        path.display()
    );
    Ok(())
}

/// Fails if `path` is a disk of a server, which must not run as a separate node.
pub(super) fn reject_server_disk(path: &Path) -> anyhow::Result<()> {
    reject_lost_label(path)?;
    let Some(label) = inspect(path).label.filter(|it| it.server.generation > 0) else {
        return Ok(());
    };
    let disks: Vec<_> =
        label.server.active().map(|(_, it)| drive_of(&it.path).to_string_lossy()).collect();
    bail!(
        "'{}' is one disk of the server {}; list all of its disks, as arguments or in \
         node.volumes: {}",
        drive_of(path).display(),
        label.server.name,
        disks.join(" ")
    )
}

/// Runs `work` for each path on its own thread, and returns the results that arrive before the work
/// has waited `timeout` for its disk.
pub(super) fn in_parallel<T: Send + 'static>(
    paths: &[PathBuf],
    timeout: Duration,
    work: impl Fn(&Path) -> T + Send + Sync + 'static,
) -> io::Result<SortedMap<PathBuf, T>> {
    let ((sender, results), work) = (mpsc::sync_channel(paths.len()), Arc::new(work));
    let waits: Vec<_> = paths.iter().map(|path| (path.clone(), DiskWait::of_threads())).collect();
    for (path, wait) in waits.clone() {
        let (sender, work) = (sender.clone(), Arc::clone(&work));
        let run = move || {
            // Work that panics has no result, but must end the wait.
            let result = catch_unwind(AssertUnwindSafe(|| wait.measure(|| work(&path))));
            drop(sender.send((path, result.ok())));
        };
        std::thread::Builder::new().spawn(run)?;
    }
    let mut ended = SortedMap::new();
    for (path, wait) in &waits {
        while !ended.contains_key(path) {
            let Some(left) = timeout.checked_sub(wait.total()) else { break };
            ended.extend(results.recv_timeout(left.max(CHECK_INTERVAL_MIN)).ok());
        }
    }
    ended.extend(results.try_iter());
    Ok(ended.into_iter().filter_map(|(path, result)| Some((path, result?))).collect())
}
