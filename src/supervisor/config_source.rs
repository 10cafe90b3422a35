//! Resolution of the local node's configuration from flags, environment variables and files. The
//! server and the client commands share this code, so the same flags and variables always select
//! the same node.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{anyhow, bail, ensure};
use rustix::process::geteuid;
use rustix::system::uname;

use quorate_base::env::OsEntropy;
use quorate_cluster::membership::IDENTITY_FILE;
use quorate_migration::OWN_DIRECTORY;
use quorate_node::config::{
    CompletedConfig, Config, DirectoryChoice, FilelessMode, GeneratedSettings, InitialResources,
    Log, MinioVariables, StartingUser, with_minio_env_file,
};
use quorate_node::drive_of;

use super::assignment::DiskAssignment;
use super::directory::{check_node_location, reject_server_disk};
use super::near_misses::{reject_as_data_directory, reject_near_misses};
use super::place_record::remember;
use super::startup::{ExistingNode, ServerPlan};
use super::volumes::{Volumes, names_server};

/// The name of the environment variable for the data directory, and the value that Quorate's
/// container image gives it. That value counts as a default, not as an explicit choice.
const IMAGE_DATA_DIR: (&str, &str) = ("QUORATE_NODE__DATA_DIR", "/data");

/// Sources of a node's configuration, in addition to environment variables.
#[derive(Clone, Debug, Default)]
pub struct ConfigSource {
    /// The configuration file.
    config: Option<PathBuf>,
    /// Whether a node without a file runs in development mode.
    dev: bool,
    /// The value of `--data`, which is a directory or a range of disks.
    data: Option<PathBuf>,
    /// The directories that were given as the positional arguments of `server`.
    positional: Vec<PathBuf>,
    /// The settings from the server, if this is the source of one of its nodes.
    disk: Option<Box<DiskAssignment>>,
    /// The settings from other flags, as pairs of an environment variable name and its value.
    overrides_from_flags: Vec<(String, String)>,
    /// Whether the directories are MinIO's drives, on which the nodes run in a subdirectory.
    pub(super) takes_over: bool,
}

/// Fully resolved configuration of a node.
pub struct ResolvedConfig {
    /// The validated settings.
    pub config: Config,
    /// The generated values that the node must store in its data directory.
    pub generated: Option<GeneratedSettings>,
    /// The credential and the buckets that the node creates at startup.
    pub initial_resources: InitialResources,
    /// Mode of a node that runs without a configuration file, or `None` if the node has a file.
    pub fileless: Option<FilelessMode>,
}

/// The kind of service that a configuration describes.
pub enum Deployment {
    /// A separate node.
    Node(Box<ResolvedConfig>),
    /// A server with one node for each disk.
    Server(Box<ServerPlan>),
}

/// The job of the process that an operator has started.
pub enum Role {
    /// The process runs a separate node.
    Node(Box<ResolvedConfig>),
    /// The process supervises a server, and logs with these settings.
    Supervisor(Log),
}

impl Deployment {
    /// Checks that the contents of the directories suit this kind of service.
    ///
    /// # Errors
    /// Returns an error if the service could not start on these directories.
    pub fn checked(self, existing: ExistingNode) -> anyhow::Result<Self> {
        match &self {
            Self::Node(resolved) => {
                reject_server_disk(&resolved.config.node.data_dir)?;
                check_node_location(&resolved.config.node)?;
            }
            Self::Server(plan) => plan.check(existing)?,
        }
        Ok(self)
    }

    /// Returns the configuration of the node or of the server.
    #[must_use]
    pub fn into_config(self) -> ResolvedConfig {
        match self {
            Self::Node(resolved) => *resolved,
            Self::Server(plan) => plan.resolved,
        }
    }
}

impl ResolvedConfig {
    /// Returns whether the cluster secret was just generated, which means that no node has run in
    /// this data directory.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.generated.as_ref().is_some_and(GeneratedSettings::has_secret)
    }
}

impl ConfigSource {
    /// Creates a source without a file, for a node that is reachable only from this machine.
    #[must_use]
    pub fn development() -> Self {
        Self { dev: true, ..Self::default() }
    }

    /// Creates a source that reads the configuration from `file`.
    #[must_use]
    pub fn from_file(file: PathBuf) -> Self {
        Self { config: Some(file), ..Self::default() }
    }

    /// Sets the data directory or the range of disks from the flag `--data`.
    #[must_use]
    pub fn with_data_flag(mut self, data: Option<PathBuf>) -> Self {
        self.data = data;
        self
    }

    /// Sets the data directory or the disks from the positional arguments.
    #[must_use]
    pub fn with_data(mut self, directories: Vec<PathBuf>) -> Self {
        self.positional = directories;
        self
    }

    /// Treats the directories as MinIO's drives.
    #[must_use]
    pub fn taking_over(self) -> Self {
        Self { takes_over: true, ..self }
    }

    /// Returns the `MINIO_*` variables that the node must apply or reject.
    ///
    /// # Errors
    /// Returns an error if the environment cannot be read.
    pub fn minio_variables(&self) -> anyhow::Result<MinioVariables> {
        let variables = MinioVariables::new(relevant_variables(std::env::vars_os())?);
        Ok(if self.takes_over { variables.after_take_over() } else { variables })
    }

    /// Returns the absolute paths of the drives that the configuration lists.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid or lists several servers.
    pub fn drives(&self) -> anyhow::Result<Vec<PathBuf>> {
        let config = self.read(std::env::vars_os())?;
        if config.node.volumes.is_empty() {
            return Ok(vec![std::path::absolute(drive_of(&config.node.data_dir))?]);
        }
        let volumes = Volumes::parse(&config.node.volumes, config.s3.listen)?;
        ensure!(
            volumes.others.is_empty(),
            "cannot take over the drives of several servers; run 'quorate migrate start URL' on new disks instead"
        );
        Ok(volumes.local.iter().map(|it| drive_of(it).to_owned()).collect())
    }

    /// Returns the directory of a separate node that the operator has given `directory`.
    fn own_directory(&self, directory: PathBuf) -> PathBuf {
        let own = drive_of(&directory).join(OWN_DIRECTORY);
        let is_taken_over =
            self.takes_over || (own.is_dir() && !directory.join(IDENTITY_FILE).exists());
        if is_taken_over && self.disk.is_none() { own } else { directory }
    }

    /// Selects the node of one disk of the server.
    pub(super) fn for_disk(mut self, disk: DiskAssignment) -> Self {
        self.disk = Some(Box::new(disk));
        self
    }

    fn directory_arguments(&self) -> Vec<String> {
        self.data.iter().chain(&self.positional).map(|it| it.display().to_string()).collect()
    }

    /// Returns whether the command line lists the disks of a server.
    #[must_use]
    pub fn lists_disks(&self) -> bool {
        names_server(&self.directory_arguments())
    }

    /// Overrides the value of an environment variable.
    #[must_use]
    pub fn with_variable(mut self, variable: &str, value: &str) -> Self {
        self.overrides_from_flags.push((variable.to_owned(), value.to_owned()));
        self
    }

    /// Returns whether the node or the server runs in development mode.
    #[must_use]
    pub fn is_development(&self) -> bool {
        self.fileless() == Some(FilelessMode::Dev)
    }

    fn fileless(&self) -> Option<FilelessMode> {
        let fileless = if self.dev { FilelessMode::Dev } else { FilelessMode::Server };
        self.config.is_none().then_some(fileless)
    }

    /// Reads the configuration from flags, variables and the file, and applies defaults for the
    /// remaining settings.
    ///
    /// # Errors
    /// Returns an error if a setting is invalid.
    pub fn read(
        &self,
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> anyhow::Result<Config> {
        let home = std::env::home_dir();
        let user = StartingUser { is_root: geteuid().is_root(), home: home.as_deref() };
        let environment: Vec<_> = relevant_variables(environment)?.collect();
        let minio = MinioVariables::new(environment.iter().cloned());
        let choice = self.directory_choice(&environment);
        let variables = minio
            .defaults()
            .into_iter()
            .chain(environment)
            .chain(self.overrides_from_flags.clone());
        let mut config = match self.fileless() {
            None => Config::load(self.config.as_deref(), variables)?,
            Some(fileless) => Config::without_file(fileless, user, variables)?,
        };
        if config.cluster.secret.is_none() {
            config.cluster.secret = minio.cluster_secret()?;
            config.cluster.secret_file = config.cluster.secret.as_ref().and(minio.kms_key_file());
        }
        config.node.volumes = self.volumes(minio.volumes(), &config.node.volumes)?;
        let data_dir = self.data.as_ref().or(self.positional.first());
        let data_dir = data_dir.unwrap_or(&config.node.data_dir);
        config.node.data_dir = match config.node.volumes.is_empty() {
            true => self.own_directory(minio.data_dir(data_dir, choice)?),
            false => data_dir.clone(),
        };
        Ok(config)
    }

    /// Returns the disks of a server, or nothing for a node with one data directory.
    fn volumes(&self, minio: Vec<String>, configured: &[String]) -> anyhow::Result<Vec<String>> {
        let arguments = self.directory_arguments();
        // As in MinIO, its variable overrides the arguments, unless that would end the redundancy.
        let given = match minio.is_empty() {
            true => arguments,
            false if names_server(&arguments) && !names_server(&minio) => bail!(
                "the command lists several disks, but MINIO_VOLUMES names one directory; remove \
                 one of the two settings"
            ),
            false => minio,
        };
        if configured.is_empty() {
            return Ok(if names_server(&given) { given } else { Vec::new() });
        }
        if !given.is_empty() && given != configured {
            bail!("node.volumes contradicts '{}'; remove one of the two settings", given.join(" "));
        }
        Ok(configured.to_vec())
    }

    fn directory_choice(&self, environment: &[(String, String)]) -> DirectoryChoice {
        let (variable, default) = IMAGE_DATA_DIR;
        let is_set = |(name, value): &(String, String)| {
            name == variable && ![default, ""].contains(&value.trim())
        };
        match self.config.is_some() || self.data.is_some() || environment.iter().any(is_set) {
            true => DirectoryChoice::Explicit,
            false => DirectoryChoice::Overridable,
        }
    }

    /// Resolves the configuration like [`resolve`](Self::resolve), and also applies the MinIO
    /// variables that matter only at startup.
    ///
    /// # Errors
    /// Returns an error if a node could not start with this configuration.
    pub fn resolve_for_start(&self) -> anyhow::Result<Deployment> {
        self.complete_for_start(self.read_for_start()?)
    }

    /// Returns the role of a process that an operator has started. This reads the configuration only
    /// once, because its file may be a pipe, and reads no disk of a server.
    ///
    /// # Errors
    /// Returns an error if a separate node could not start with this configuration.
    pub fn role(&self) -> anyhow::Result<Role> {
        let loaded = self.read_for_start()?;
        if !loaded.node.volumes.is_empty() {
            return Ok(Role::Supervisor(loaded.log));
        }
        let deployment = self.complete_for_start(loaded)?.checked(ExistingNode::Reject)?;
        let resolved = deployment.into_config();
        remember(&std::path::absolute(drive_of(&resolved.config.node.data_dir))?);
        Ok(Role::Node(Box::new(resolved)))
    }

    fn read_for_start(&self) -> anyhow::Result<Config> {
        if let Err(error) = self.minio_variables()?.check() {
            ensure!(self.minio_variables()?.after_take_over().check().is_ok(), error);
            bail!("{error}. To start on MinIO's drives, keep the setting and add --take-over");
        }
        let config = self.read(std::env::vars_os())?;
        match &config.node.volumes[..] {
            _ if self.disk.is_some() => {}
            [] => reject_as_data_directory(&config.node.data_dir)?,
            volumes => reject_near_misses(volumes)?,
        }
        Ok(config)
    }

    fn complete_for_start(&self, loaded: Config) -> anyhow::Result<Deployment> {
        let minio = MinioVariables::new(relevant_variables(std::env::vars_os())?);
        let mut deployment = self.deployment(loaded)?;
        let resolved = match &mut deployment {
            Deployment::Node(resolved) => &mut **resolved,
            Deployment::Server(plan) => &mut plan.resolved,
        };
        resolved.initial_resources.encrypts_all = minio.encrypts_all()?;
        Ok(deployment)
    }

    /// Resolves and validates the configuration again for a running node.
    ///
    /// # Errors
    /// Returns an error if a node could not start with this configuration.
    pub fn reload(&self) -> anyhow::Result<Config> {
        let ResolvedConfig { config, .. } = self.resolve_for_start()?.into_config();
        config.node.clone().add_fast_disks()?;
        Ok(config)
    }

    /// Resolves the full configuration, including the values that the node has saved or generates
    /// itself.
    ///
    /// # Errors
    /// Returns an error if a node could not start with this configuration.
    pub fn resolve(&self) -> anyhow::Result<ResolvedConfig> {
        self.deployment(self.read(std::env::vars_os())?).map(Deployment::into_config)
    }

    fn deployment(&self, mut loaded: Config) -> anyhow::Result<Deployment> {
        let hostname = uname().nodename().to_string_lossy().into_owned();
        if let Some(disk) = &self.disk {
            disk.apply(&mut loaded)?;
            let mut resolved = self.complete(loaded, disk.settings.clone(), &hostname)?;
            resolved.config.cluster.expect = disk.expect;
            return Ok(Deployment::Node(Box::new(resolved)));
        }
        if !loaded.node.volumes.is_empty() {
            return Ok(Deployment::Server(Box::new(ServerPlan::read(self, loaded)?)));
        }
        let stored = GeneratedSettings::read(&loaded.node.data_dir)?;
        Ok(Deployment::Node(Box::new(self.complete(loaded, stored, &hostname)?)))
    }

    /// Fills in the stored and generated values, and validates the result.
    pub(super) fn complete(
        &self,
        config: Config,
        stored: GeneratedSettings,
        hostname: &str,
    ) -> anyhow::Result<ResolvedConfig> {
        let mut initial_resources =
            InitialResources::read(relevant_variables(std::env::vars_os())?)?;
        let CompletedConfig { config, generated, root } =
            config.complete_from(stored, hostname, &OsEntropy::new())?;
        config.check()?;
        let fileless = self.fileless();
        if initial_resources.root.is_none()
            && (fileless.is_some() || self.takes_over || !initial_resources.buckets.is_empty())
        {
            initial_resources.root = root;
        }
        Ok(ResolvedConfig { config, generated, initial_resources, fileless })
    }
}

/// Returns the environment variables of Quorate and MinIO. Other variables are ignored, so they
/// need not be valid UTF-8.
///
/// # Errors
/// Returns an error if a selected value is not valid UTF-8, or if MinIO's environment file cannot
/// be read.
pub fn relevant_variables(
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> anyhow::Result<impl Iterator<Item = (String, String)>> {
    let mut found = Vec::new();
    for (variable, value) in environment {
        let is_relevant = |name: &&str| {
            name.starts_with("QUORATE_") || quorate_migration::is_minio_variable(name)
        };
        let Some(name) = variable.to_str().filter(is_relevant) else {
            continue;
        };
        let value =
            value.into_string().map_err(|_| anyhow!("the value of {name} is not valid UTF-8"))?;
        found.push((name.to_owned(), value));
    }
    Ok(with_minio_env_file(found)?.into_iter())
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    use super::relevant_variables;

    #[test]
    fn unrelated_non_utf8_variable_is_ignored() {
        let variable =
            |name: &str, value: &[u8]| (OsString::from(name), OsString::from_vec(value.to_owned()));
        let others = [variable("GREETING", b"gr\xfc\xdfe"), variable("QUORATE_S3__REGION", b"eu")];
        let ours = [variable("QUORATE_NODE__DATA_DIR", b"/srv/\xfc")];

        let found: Vec<(String, String)> =
            relevant_variables(others.into_iter()).unwrap().collect();
        let error = relevant_variables(ours.into_iter()).err().unwrap().to_string();

        assert_eq!(found, [("QUORATE_S3__REGION".to_owned(), "eu".to_owned())]);
        assert!(error.contains("QUORATE_NODE__DATA_DIR"), "{error}");
    }
}
