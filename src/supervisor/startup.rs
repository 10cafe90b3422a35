//! The start of a server: recognition of its disks, and their labelling at the first start.
//!
//! The first start labels all disks with generation 0, and only then with generation 1. After a
//! crash, either no label counts and the start is repeated, or every disk has a label.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use quorate_base::types::SortedMap;
use quorate_cluster::membership::MEMBERS_MAX;
use quorate_migration::OWN_DIRECTORY;
use quorate_network::http::Tls;
use quorate_node::config::{Config, GeneratedSettings};
use quorate_node::drive_of;
use quorate_store::OfflineMeta;

use super::config_source::{ConfigSource, ResolvedConfig};
use super::directory::{self, Contents, Inspection, in_parallel, inspect};
use super::label::{DiskEntry, ServerRecord, Stage, random_id};
use super::label_vote::stored_record;
use super::mounts::{Naming, reject_shared_file_system};
use super::near_misses::reject_other_padding;
use super::peering::{Peering, host_name, peer_port};
use super::state_files::Certificate;
use super::volumes::Volumes;

/// The wait for a disk without which the server can start.
const SHORT_WAIT: Duration = Duration::from_secs(2);
/// The wait for a disk that is needed. It covers the time that a hard disk takes to spin up.
const LONG_WAIT: Duration = Duration::from_secs(30);
/// The maximum length of a server's name, which leaves room for the suffix of its nodes.
const NAME_MAX: usize = 59;

/// The treatment of a node's data directory among the disks of a new server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExistingNode {
    /// The server does not start.
    Reject,
    /// The node becomes the first disk of the server.
    Adopt,
}

/// A server's configuration and the state of its disks. Creating a plan writes nothing.
pub struct ServerPlan {
    /// The configuration from which those of the nodes are derived.
    pub resolved: ResolvedConfig,
    pub(super) volumes: Volumes,
    pub(super) record: ServerRecord,
    pub(super) found: SortedMap<PathBuf, Inspection>,
    /// The data directory of a node that the same command would run without the list of disks.
    displaced: Option<PathBuf>,
}

impl ServerPlan {
    /// Reads the disks that `config` lists, and completes the configuration from their labels.
    pub(super) fn read(source: &ConfigSource, mut config: Config) -> anyhow::Result<Self> {
        ensure!(
            config.node.disks.is_empty() && config.node.fast_disks.is_empty(),
            "a server with several disks cannot use node.disks or node.fast_disks; remove them"
        );
        let mut volumes = Volumes::parse(&config.node.volumes, config.s3.listen)?;
        ensure!(volumes.total <= MEMBERS_MAX, "a cluster has at most {MEMBERS_MAX} such disks");
        let mut found = survey(&volumes.local)?;
        if source.takes_over || found.values().any(|it| it.is_taken_over) {
            // A disk that was added later has its label at the top.
            let has_label = |path: &PathBuf| found.get(path).is_some_and(|it| it.label.is_some());
            let own = |path: &PathBuf| {
                if has_label(path) { path.clone() } else { drive_of(path).join(OWN_DIRECTORY) }
            };
            volumes.local = volumes.local.iter().map(own).collect();
            found = survey(&volumes.local)?;
        }
        let stored = stored_record(found.values())?;
        let adopted = found.iter().find(|(_, it)| it.contents == Contents::Node).map(|it| it.0);
        let settings = match (&stored, adopted) {
            (Some(record), _) => record.settings.clone(),
            (None, Some(path)) => GeneratedSettings::read(path)?,
            (None, None) => GeneratedSettings::default(),
        };
        let node_name = Some(std::mem::take(&mut config.node.name)).filter(|it| !it.is_empty());
        let name = config.node.server.clone().or(node_name);
        config.node.server.clone_from(&name);
        let is_alone = config.cluster.peers.is_empty() && volumes.others.is_empty();
        let displaced = (is_alone && !source.lists_disks()).then(|| config.node.data_dir.clone());
        config.node.data_dir = adopted.or(volumes.local.first()).cloned().unwrap_or_default();
        // Only a new cluster of one server may generate its secret.
        let expect = config.cluster.expect;
        config.cluster.expect = u32::from(stored.is_none() && is_alone && expect <= 1);
        let default_name = volumes.server_name().unwrap_or_else(host_name);
        let mut resolved = source.complete(config, settings.clone(), &default_name)?;
        resolved.config.cluster.expect = expect;
        let record = stored.unwrap_or_else(|| ServerRecord {
            id: random_id(),
            name: name.clone().unwrap_or_else(|| resolved.config.node.name.clone()),
            generation: 0,
            settings: resolved.generated.clone().unwrap_or(settings),
            disks: first_disks(&volumes.local, adopted),
        });
        if let Some(name) = name.filter(|name| *name != record.name) {
            bail!(
                "the disks belong to the server {}, not to {name}; correct the list of disks or \
                 the name",
                record.name
            );
        }
        resolved.config.node.name.clone_from(&record.name);
        Ok(Self { resolved, volumes, record, found, displaced })
    }

    /// Returns the configured directories of this server's disks.
    #[must_use]
    pub fn disks(&self) -> &[PathBuf] {
        &self.volumes.local
    }

    pub(super) fn disk_count(&self) -> usize {
        self.record.active().count()
    }

    /// Checks that the server can start.
    pub(super) fn check(&self, existing: ExistingNode) -> anyhow::Result<()> {
        let (config, name) = (&self.resolved.config, &self.record.name);
        ensure!(name.len() <= NAME_MAX, "'{name}' is too long; set a shorter node.server");
        for (number, _) in self.record.active() {
            peer_port(config.peer.listen.port(), number)?;
        }
        if self.record.generation > 0 {
            return Ok(());
        }
        if let Some(path) = self.displaced.as_ref().filter(|it| !self.found.contains_key(*it)) {
            ensure!(
                inspect(path).contents != Contents::Node,
                "a new server would not serve the data of the node in '{}'; list that directory \
                 as a disk and start once with --adopt, or change node.data_dir",
                path.display()
            );
        }
        for (_, entry) in self.record.active() {
            self.check_new_disk(entry, existing).with_context(|| {
                format!("cannot start a new server on '{}'", drive_of(&entry.path).display())
            })?;
        }
        let is_relative = self.volumes.own.is_none()
            && config.node.volumes.iter().all(|it| Path::new(it).is_relative());
        // MinIO's files show that the directories are not bare mount points.
        let is_taken_over = self.volumes.local.iter().any(|it| it.ends_with(OWN_DIRECTORY));
        if is_taken_over || config.node.accept_no_redundancy {
            return Ok(());
        }
        let naming = if is_relative { Naming::Relative } else { Naming::Absolute };
        reject_shared_file_system(&self.volumes.local, naming)
    }

    fn check_new_disk(&self, entry: &DiskEntry, existing: ExistingNode) -> anyhow::Result<()> {
        let found = self.found.get(&entry.path).with_context(|| Contents::Unknown.describe())?;
        let mut others = self.found.iter().filter(|(path, _)| **path != entry.path);
        if let Some((other, _)) =
            others.find(|(_, it)| it.inode.is_some() && it.inode == found.inode)
        {
            bail!("it is the same directory as '{}'", other.display());
        }
        if entry.stage == Stage::Joined {
            directory::reject_lost_label(&entry.path)?;
            let disks = OfflineMeta::open(&entry.path.join("meta"))?.data_disks()?;
            ensure!(
                disks.is_empty(),
                "its node also stores objects in {}, which a server would not read; keep the \
                 node's configuration, start a server on empty directories beside it, and run \
                 'quorate node replace NODE SERVER'",
                disks.join(", ")
            );
            ensure!(
                existing == ExistingNode::Adopt,
                "the directory holds the data of a node; to make that node the first disk of \
                 this server, start once with --adopt (or QUORATE_ADOPT=1)"
            );
            return Ok(());
        }
        directory::check_location(&entry.path, &self.volumes.local)?;
        reject_other_padding(drive_of(&entry.path))?;
        match &found.contents {
            Contents::Empty | Contents::Missing => Ok(()),
            other => bail!("{}", other.describe()),
        }
    }

    pub(super) fn peering(&self) -> anyhow::Result<Peering> {
        Peering::of(&self.resolved.config, &self.volumes)
    }

    /// Labels the disks of a new server that has passed [`Self::check`].
    pub(super) fn initialize(&mut self) -> anyhow::Result<()> {
        if self.record.generation > 0 {
            return Ok(());
        }
        for generation in [0, 1] {
            self.record.generation = generation;
            let record = self.record.clone();
            let mut results = in_parallel(&self.volumes.local, LONG_WAIT, move |path: &Path| {
                let mut entries = record.active().filter(|(_, entry)| entry.path == path);
                entries.try_for_each(|(disk, _)| directory::initialize(path, &record.label(disk)))
            })?;
            for path in &self.volumes.local {
                let failed = || format!("cannot write to '{}'", path.display());
                results.remove(path).with_context(failed)?.with_context(failed)?;
            }
        }
        self.found = survey(&self.volumes.local)?;
        Ok(())
    }

    /// Returns the self-signed certificate of the server, if it needs one.
    pub(super) fn certificate(&self) -> anyhow::Result<Option<Certificate>> {
        let config = &self.resolved.config;
        if !config.serves_https() || config.s3.tls_cert.is_some() {
            return Ok(None);
        }
        let is_own = |it: &&Inspection| it.label.as_ref().is_some_and(|it| self.record.owns(it));
        let stored: Vec<&Certificate> =
            self.found.values().filter(is_own).filter_map(|it| it.certificate.as_ref()).collect();
        // One corrupt copy must not replace the others.
        let votes = |one: &Certificate| stored.iter().filter(|it| **it == one).count();
        let common = stored.iter().max_by_key(|it| (Tls::from_generated(it).is_ok(), votes(it)));
        let domains = [&config.s3.root_domains[..], &config.website.root_domains[..]].concat();
        Ok(Some(match common {
            Some(&certificate) => {
                Tls::from_generated(certificate).context(
                    "no disk has an intact tls/cert.pem and tls/key.pem; restore them, or delete \
                     tls/ on every disk to renew the certificate",
                )?;
                certificate.clone()
            }
            None => Tls::generate_pem(&domains)?,
        }))
    }
}

fn survey(paths: &[PathBuf]) -> std::io::Result<SortedMap<PathBuf, Inspection>> {
    let found = in_parallel(paths, SHORT_WAIT, inspect)?;
    let labels = found.values().filter(|it| it.label.is_some() || it.is_taken_over).count();
    match labels >= paths.len() - found.len() {
        true => Ok(found),
        false => in_parallel(paths, LONG_WAIT, inspect),
    }
}

/// Numbers the disks of a new server. An adopted node is the first, so that it keeps its port.
fn first_disks(paths: &[PathBuf], adopted: Option<&PathBuf>) -> SortedMap<u16, DiskEntry> {
    let first = adopted.map(|it| DiskEntry { stage: Stage::Joined, ..DiskEntry::new(it.clone()) });
    let others = paths.iter().filter(|path| Some(*path) != adopted).cloned().map(DiskEntry::new);
    (1..).zip(first.into_iter().chain(others)).collect()
}
