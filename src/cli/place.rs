//! Resolution of the local node's configuration from flags, environment variables and files. The
//! server and the client commands share this code, so the same flags and variables always select
//! the same node.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;
use rustix::process::geteuid;
use rustix::system::uname;

use crate::env::OsEntropy;
use crate::node::config::{
    Beginning, Completed, Config, DirectoryChoice, Fileless, Kept, MIGRATION_GUIDE, MinioVariables,
    RootCredential, Secret, Starter,
};

use super::config::overrides;
use super::given;

/// Configuration file of the packaged system service.
const SERVICE: &str = "/etc/quorate/quorate.toml";
/// The data directory variable and its value in Quorate's container image. That value counts as a
/// default, not as an explicit choice.
const IMAGE_DATA_DIR: (&str, &str) = ("QUORATE_NODE__DATA_DIR", "/data");

/// Sources of a node's configuration, in addition to environment variables.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct Place {
    /// Path of the configuration file [default: none; use environment variables and built-in
    /// defaults]
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", value_parser = given::path, conflicts_with = "dev")]
    config: Option<PathBuf>,
    /// Use development mode: a node that is reachable only from this machine
    #[arg(long)]
    dev: bool,
    /// Data directory; overrides node.data_dir
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Data directory given as the positional argument of `server`
    #[arg(skip)]
    positional: Option<PathBuf>,
    /// Settings from other flags, expressed as environment variables
    #[arg(skip)]
    said: Vec<(String, String)>,
}

/// Fully resolved configuration of a node.
pub(super) struct Settled {
    pub(super) config: Config,
    pub(super) drawn: Option<Kept>,
    pub(super) beginning: Beginning,
    /// Mode of a node that runs without a configuration file, or `None` if it has a file.
    pub(super) fileless: Option<Fileless>,
}

impl Settled {
    /// Returns whether the cluster secret was just generated, which means that no node has run in
    /// this data directory.
    fn is_new(&self) -> bool {
        self.drawn.as_ref().is_some_and(Kept::has_secret)
    }

    /// Returns the shell exports that a client needs to use this node.
    ///
    /// # Errors
    /// Returns an error if the node has never been started.
    pub(super) fn shell_lines(&self) -> anyhow::Result<String> {
        if self.is_new() {
            bail!(
                "no node has been started in '{}' yet; run 'quorate server', or select another \
                 data directory with --data DIR",
                self.config.node.data_dir.display()
            );
        }
        Ok(shell_lines(&self.config, self.beginning.root.as_ref()))
    }
}

impl Place {
    /// Creates a source that reads the configuration from `file`.
    pub(super) fn of_file(file: PathBuf) -> Self {
        Self { config: Some(file), ..Self::default() }
    }

    /// Sets the data directory from the positional argument.
    pub(super) fn with_data(mut self, folder: PathBuf) -> Self {
        self.positional = Some(folder);
        self
    }

    /// Overrides the value of an environment variable.
    pub(super) fn with(mut self, variable: &str, value: &str) -> Self {
        self.said.push((variable.to_owned(), value.to_owned()));
        self
    }

    /// Returns whether `--data` was given.
    pub(super) fn has_data(&self) -> bool {
        self.data.is_some()
    }

    fn fileless(&self) -> Option<Fileless> {
        let fileless = if self.dev { Fileless::Dev } else { Fileless::Server };
        self.config.is_none().then_some(fileless)
    }

    /// Returns the local node's configuration, as far as the current user can read it. The
    /// configuration file is `QUORATE_CONFIG` if that is set, and otherwise the file of the system
    /// service if it is readable.
    pub(super) fn of_variables() -> Config {
        let of_service = || Some(PathBuf::from(SERVICE)).filter(|file| File::open(file).is_ok());
        let config = std::env::var_os("QUORATE_CONFIG").map(PathBuf::from).or_else(of_service);
        let place = Self { config, ..Self::default() };
        let started = place.settle().ok().filter(|node| !node.is_new());
        let config = started.map(|node| node.config);
        config.or_else(|| place.read(std::env::vars_os()).ok()).unwrap_or_default()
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
        let starter = Starter { is_root: geteuid().is_root(), home: home.as_deref() };
        let environment: Vec<_> = overrides(environment)?.collect();
        let minio = MinioVariables::new(environment.iter().cloned());
        let choice = self.directory_choice(&environment);
        let variables = minio.defaults().into_iter().chain(environment).chain(self.said.clone());
        let mut config = match self.fileless() {
            None => Config::load(self.config.as_deref(), variables)?,
            Some(fileless) => Config::without_file(fileless, starter, variables)?,
        };
        let given = self.data.as_ref().or(self.positional.as_ref());
        config.node.data_dir = minio.data_dir(given.unwrap_or(&config.node.data_dir), choice)?;
        Ok(config)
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

    /// Resolves the configuration like [`settle`](Self::settle), and also applies the MinIO
    /// variables that matter only at startup.
    ///
    /// # Errors
    /// Returns an error if a node could not start with this configuration.
    pub(super) fn settle_for_start(&self) -> anyhow::Result<Settled> {
        let minio = MinioVariables::new(overrides(std::env::vars_os())?);
        minio.check()?;
        let mut settled = self.settle()?;
        settled.beginning.encrypts_all = minio.encrypts_all()?;
        Ok(settled)
    }

    /// Resolves the full configuration, including the values that the node has saved or generates
    /// itself.
    ///
    /// # Errors
    /// Returns an error if a node could not start with this configuration.
    pub(super) fn settle(&self) -> anyhow::Result<Settled> {
        let config = self.read(std::env::vars_os())?;
        let mut beginning = Beginning::read(overrides(std::env::vars_os())?)?;
        let machine = uname().nodename().to_string_lossy().into_owned();
        let Completed { config, drawn, root } = config.complete(&machine, &OsEntropy::new())?;
        config.check()?;
        let fileless = self.fileless();
        if beginning.root.is_none() && (fileless.is_some() || !beginning.buckets.is_empty()) {
            beginning.root = root;
        }
        Ok(Settled { config, drawn, beginning, fileless })
    }
}

/// Returns the data directory among the positional arguments, if there is one. Rejects MinIO's
/// syntax for multiple drives or servers with an explanation.
pub(super) fn one_folder(folders: &[PathBuf]) -> anyhow::Result<Option<&Path>> {
    let is_many = |folder: &&PathBuf| {
        let text = folder.to_string_lossy();
        text.contains("...") || text.contains("://")
    };
    if folders.len() > 1 || folders.iter().any(|folder| is_many(&folder)) {
        bail!(
            "a node accepts only one data directory; run a separate node for each directory. Set \
             QUORATE_CLUSTER__PEERS so that the nodes find each other, and \
             QUORATE_CLUSTER__EXPECT so that they initialize a cluster (see {MIGRATION_GUIDE})"
        );
    }
    Ok(folders.first().map(PathBuf::as_path))
}

/// Returns the shell exports that point clients at a node.
pub(super) fn shell_lines(config: &Config, root: Option<&RootCredential>) -> String {
    let token = config.admin.token.as_ref().map(Secret::reveal).unwrap_or_default();
    let credential = match root {
        None => "# To create an S3 credential, run: quorate key create NAME\n".to_owned(),
        Some(root) => format!(
            "export AWS_ACCESS_KEY_ID={}\nexport AWS_SECRET_ACCESS_KEY={}\n",
            quoted(&root.access_key_id),
            quoted(root.secret_access_key.reveal())
        ),
    };
    format!(
        "export AWS_ENDPOINT_URL={s3} AWS_DEFAULT_REGION={region}\n\
         {credential}export QUORATE_ADMIN_URL={admin} QUORATE_ADMIN_TOKEN={token}\n\
         export QUORATE_KV_URL={kv}\n",
        s3 = local_url(config.s3.listen),
        region = config.s3.region.as_deref().unwrap_or("us-east-1"),
        admin = local_url(config.admin.listen),
        token = quoted(token),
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
fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./+@%".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::{local_url, one_folder, quoted};

    #[test]
    fn a_secret_is_one_word_of_a_shell_whatever_is_in_it() {
        assert_eq!(quoted("abc+/123"), "abc+/123");
        assert_eq!(quoted("a b;$(x)'"), r"'a b;$(x)'\'''");
        assert_eq!(quoted(""), "''");
    }

    #[test]
    fn what_listens_everywhere_is_reached_on_this_machine() {
        assert_eq!(local_url("0.0.0.0:9000".parse().unwrap()), "http://127.0.0.1:9000");
        assert_eq!(local_url("[::]:9000".parse().unwrap()), "http://127.0.0.1:9000");
        assert_eq!(local_url("192.0.2.1:80".parse().unwrap()), "http://192.0.2.1:80");
    }

    #[test]
    fn the_folders_of_a_minio_with_several_are_refused() {
        let folders = |names: &[&str]| names.iter().map(PathBuf::from).collect::<Vec<_>>();

        assert!(one_folder(&folders(&["/data"])).unwrap().is_some());
        for names in [&["/a", "/b"][..], &["/data{1...4}"], &["http://minio{1...4}/data"]] {
            assert!(one_folder(&folders(names)).is_err(), "{names:?}");
        }
    }
}
