//! Resolution of the local node's configuration from flags, environment variables and files. The
//! server and the client commands share this code, so the same flags and variables always select
//! the same node.

use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use rustix::process::geteuid;
use rustix::system::uname;
use serde::{Deserialize, Serialize};

use quorate_base::env::OsEntropy;
use quorate_node::config::{
    CompletedConfig, Config, DirectoryChoice, FilelessMode, GeneratedSettings, InitialResources,
    MinioVariables, RootCredential, Secret, StartingUser,
};

use super::config::relevant_variables;
use super::supervisor::{
    DiskAssignment, ExistingNode, ServerPlan, names_server, reject_server_disk,
};
use super::value_parsers;

/// Configuration file of the packaged system service.
const SERVICE_CONFIG_FILE: &str = "/etc/quorate/quorate.toml";
/// The name of the environment variable for the data directory, and the value that Quorate's
/// container image gives it. That value counts as a default, not as an explicit choice.
const IMAGE_DATA_DIR: (&str, &str) = ("QUORATE_NODE__DATA_DIR", "/data");

/// Sources of a node's configuration, in addition to environment variables.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ConfigSource {
    /// Path of the configuration file [default: none; use environment variables and built-in
    /// defaults]
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", value_parser = value_parsers::path, conflicts_with = "dev")]
    config: Option<PathBuf>,
    /// Use development mode: a node that is reachable only from this machine
    #[arg(long)]
    dev: bool,
    /// Data directory, or a range of disks such as /mnt/d{1...4}; overrides node.data_dir
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Directories given as the positional arguments of `server`
    #[arg(skip)]
    positional: Vec<PathBuf>,
    /// Settings from the supervisor, if this process runs one disk of a server
    #[arg(skip)]
    disk: Option<Box<DiskAssignment>>,
    /// Settings from other flags, as pairs of an environment variable name and its value
    #[arg(skip)]
    overrides_from_flags: Vec<(String, String)>,
}

/// Fully resolved configuration of a node.
pub(crate) struct ResolvedConfig {
    pub(super) config: Config,
    pub(super) generated: Option<GeneratedSettings>,
    pub(super) initial_resources: InitialResources,
    /// Mode of a node that runs without a configuration file, or `None` if the node has a file.
    pub(super) fileless: Option<FilelessMode>,
}

/// The kind of service that a configuration describes.
pub(super) enum Deployment {
    Node(Box<ResolvedConfig>),
    /// A server with one node for each disk.
    Server(Box<ServerPlan>),
}

impl Deployment {
    /// Checks that the contents of the directories suit this kind of service.
    pub(super) fn checked(self, existing: ExistingNode) -> anyhow::Result<Self> {
        match &self {
            Self::Node(resolved) => reject_server_disk(&resolved.config.node.data_dir)?,
            Self::Server(plan) => plan.check(existing)?,
        }
        Ok(self)
    }

    pub(super) fn into_config(self) -> ResolvedConfig {
        match self {
            Self::Node(resolved) => *resolved,
            Self::Server(plan) => plan.resolved,
        }
    }
}

impl ResolvedConfig {
    /// Returns whether the cluster secret was just generated, which means that no node has run in
    /// this data directory.
    fn is_new(&self) -> bool {
        self.generated.as_ref().is_some_and(GeneratedSettings::has_secret)
    }

    /// Returns the shell exports that a client needs to use this node.
    ///
    /// # Errors
    /// Returns an error if the node has never been started.
    pub(super) fn shell_exports(&self) -> anyhow::Result<String> {
        if self.is_new() {
            bail!(
                "no node has been started in '{}' yet; run 'quorate server', or select another \
                 data directory with --data DIR",
                self.config.node.data_dir.display()
            );
        }
        Ok(shell_exports(&self.config, self.initial_resources.root.as_ref()))
    }
}

impl ConfigSource {
    /// Creates a source that reads the configuration from `file`.
    pub(super) fn from_file(file: PathBuf) -> Self {
        Self { config: Some(file), ..Self::default() }
    }

    /// Sets the data directory or the disks from the positional arguments.
    pub(super) fn with_data(mut self, directories: Vec<PathBuf>) -> Self {
        self.positional = directories;
        self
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
    pub(super) fn lists_disks(&self) -> bool {
        names_server(&self.directory_arguments())
    }

    /// Overrides the value of an environment variable.
    pub(super) fn with_variable(mut self, variable: &str, value: &str) -> Self {
        self.overrides_from_flags.push((variable.to_owned(), value.to_owned()));
        self
    }

    /// Returns whether `--data` was given.
    pub(super) fn has_data(&self) -> bool {
        self.data.is_some()
    }

    fn fileless(&self) -> Option<FilelessMode> {
        let fileless = if self.dev { FilelessMode::Dev } else { FilelessMode::Server };
        self.config.is_none().then_some(fileless)
    }

    /// Returns the local node's configuration, as far as the current user can read it. The
    /// configuration file is `QUORATE_CONFIG` if that is set, and otherwise the file of the system
    /// service if it is readable.
    pub(super) fn local_config() -> Config {
        let source = Self::local();
        let started = source.resolve().ok().filter(|node| !node.is_new());
        let config = started.map(|node| node.config);
        config.or_else(|| source.read(std::env::vars_os()).ok()).unwrap_or_default()
    }

    fn local() -> Self {
        let service_file =
            || Some(PathBuf::from(SERVICE_CONFIG_FILE)).filter(|file| File::open(file).is_ok());
        let config = std::env::var_os("QUORATE_CONFIG").map(PathBuf::from).or_else(service_file);
        Self { config, ..Self::default() }
    }

    /// Returns the error in the local node's configuration file, which hides that node's token from
    /// [`local_config`](Self::local_config).
    pub(super) fn check_local_file() -> anyhow::Result<()> {
        let source = Self::local();
        if source.config.is_some() {
            source.resolve()?;
        }
        Ok(())
    }

    /// Reads the configuration from flags, variables and the file, and applies defaults for the
    /// remaining settings.
    ///
    /// # Errors
    /// Returns an error if a setting is invalid.
    pub(super) fn read(
        &self,
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> anyhow::Result<Config> {
        let home = std::env::home_dir();
        let user = StartingUser { is_root: geteuid().is_root(), home: home.as_deref() };
        let environment: Vec<_> = relevant_variables(environment)?.collect();
        let minio = MinioVariables::new(environment.iter().cloned());
        let choice = self.directory_choice(&environment);
        let variables = minio
            .all_defaults()
            .into_iter()
            .chain(environment)
            .chain(self.overrides_from_flags.clone());
        let mut config = match self.fileless() {
            None => Config::load(self.config.as_deref(), variables)?,
            Some(fileless) => Config::without_file(fileless, user, variables)?,
        };
        config.node.volumes = self.volumes(minio.volumes(), &config.node.volumes)?;
        let data_dir = self.data.as_ref().or(self.positional.first());
        let data_dir = data_dir.unwrap_or(&config.node.data_dir);
        config.node.data_dir = match config.node.volumes.is_empty() {
            true => minio.data_dir(data_dir, choice)?,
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
    pub(super) fn resolve_for_start(&self) -> anyhow::Result<Deployment> {
        let minio = MinioVariables::new(relevant_variables(std::env::vars_os())?);
        minio.check()?;
        let mut deployment = self.deployment()?;
        let resolved = match &mut deployment {
            Deployment::Node(resolved) => &mut **resolved,
            Deployment::Server(plan) => &mut plan.resolved,
        };
        resolved.initial_resources.encrypts_all = minio.encrypts_all()?;
        Ok(deployment)
    }

    /// Resolves and validates the configuration again for a running node.
    pub(super) fn reload(&self) -> anyhow::Result<Config> {
        let ResolvedConfig { config, .. } = self.resolve_for_start()?.into_config();
        config.node.clone().add_fast_disks()?;
        Ok(config)
    }

    /// Resolves the full configuration, including the values that the node has saved or generates
    /// itself.
    ///
    /// # Errors
    /// Returns an error if a node could not start with this configuration.
    pub(super) fn resolve(&self) -> anyhow::Result<ResolvedConfig> {
        self.deployment().map(Deployment::into_config)
    }

    fn deployment(&self) -> anyhow::Result<Deployment> {
        let mut loaded = self.read(std::env::vars_os())?;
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
            && (fileless.is_some() || !initial_resources.buckets.is_empty())
        {
            initial_resources.root = root;
        }
        Ok(ResolvedConfig { config, generated, initial_resources, fileless })
    }
}

/// Returns the shell exports that point clients at a node.
pub(super) fn shell_exports(config: &Config, root: Option<&RootCredential>) -> String {
    let token = config.admin.token.as_ref().map(Secret::reveal).unwrap_or_default();
    let credential = match root {
        None => "# To create an S3 credential, run: quorate key create NAME\n".to_owned(),
        Some(root) => format!(
            "export AWS_ACCESS_KEY_ID={}\nexport AWS_SECRET_ACCESS_KEY={}\n",
            shell_quote(&root.access_key_id),
            shell_quote(root.secret_access_key.reveal())
        ),
    };
    format!(
        "export AWS_ENDPOINT_URL={s3} AWS_DEFAULT_REGION={region}\n\
         {credential}export QUORATE_ADMIN_URL={admin} QUORATE_ADMIN_TOKEN={token}\n\
         export QUORATE_KV_URL={kv}\n",
        s3 = local_url(config.s3.listen),
        region = config.s3.region.as_deref().unwrap_or("us-east-1"),
        admin = local_url(config.admin.listen),
        token = shell_quote(token),
        kv = local_url(config.kv.listen),
    )
}

/// Returns the URL at which this machine can reach a listener on `address`.
pub(super) fn local_url(address: std::net::SocketAddr) -> String {
    use std::net::{Ipv4Addr, SocketAddr};
    // `[::]` accepts IPv4 too, and containers without IPv6 have no `::1`.
    let ip = if address.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { address.ip() };
    format!("http://{}", SocketAddr::new(ip, address.port()))
}

/// Quotes `text` as a single shell word.
fn shell_quote(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./+@%".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::{local_url, shell_quote};

    #[test]
    fn any_secret_is_quoted_as_one_shell_word() {
        assert_eq!(shell_quote("abc+/123"), "abc+/123");
        assert_eq!(shell_quote("a b;$(x)'"), r"'a b;$(x)'\'''");
        assert_eq!(shell_quote(""), "''");
    }

    #[test]
    fn wildcard_address_maps_to_loopback() {
        assert_eq!(local_url("0.0.0.0:9000".parse().unwrap()), "http://127.0.0.1:9000");
        assert_eq!(local_url("[::]:9000".parse().unwrap()), "http://127.0.0.1:9000");
        assert_eq!(local_url("192.0.2.1:80".parse().unwrap()), "http://192.0.2.1:80");
    }
}
