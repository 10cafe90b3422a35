//! Which node a command is for: the one that the same flags and variables start.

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

/// What the service of a package reads.
const SERVICE: &str = "/etc/quorate/quorate.toml";
/// The data directory variable with the value that Quorate's image gives it, which is a default and not a choice.
const IMAGE_DATA_DIR: (&str, &str) = ("QUORATE_NODE__DATA_DIR", "/data");

/// Where a node's settings come from, beside variables.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct Place {
    /// The configuration file; without one variables are enough
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", value_parser = given::path, conflicts_with = "dev")]
    config: Option<PathBuf>,
    /// A node for trying things out: this machine alone can use it
    #[arg(long)]
    dev: bool,
    /// The data folder, instead of node.data_dir
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The positional argument of `server`
    #[arg(skip)]
    positional: Option<PathBuf>,
    /// What other flags say, as variables
    #[arg(skip)]
    said: Vec<(String, String)>,
}

/// A node as it is started, or was.
pub(super) struct Settled {
    pub(super) config: Config,
    pub(super) drawn: Option<Kept>,
    pub(super) beginning: Beginning,
    /// How, unless by a file.
    pub(super) fileless: Option<Fileless>,
}

impl Settled {
    /// Whether its secret was drawn just now: no node was started there before.
    fn is_new(&self) -> bool {
        self.drawn.as_ref().is_some_and(Kept::has_secret)
    }

    /// What a terminal needs to use it.
    ///
    /// # Errors
    /// If it was never started.
    pub(super) fn shell_lines(&self) -> anyhow::Result<String> {
        if self.is_new() {
            bail!(
                "no node was started in '{}' yet: quorate server, or say which folder with --data DIR",
                self.config.node.data_dir.display()
            );
        }
        Ok(shell_lines(&self.config, self.beginning.root.as_ref()))
    }
}

impl Place {
    /// The node that a file describes.
    pub(super) fn of_file(file: PathBuf) -> Self {
        Self { config: Some(file), ..Self::default() }
    }

    /// The same place with another data folder.
    pub(super) fn with_data(mut self, folder: PathBuf) -> Self {
        self.positional = Some(folder);
        self
    }

    /// The same place with another value of this variable.
    pub(super) fn with(mut self, variable: &str, value: &str) -> Self {
        self.said.push((variable.to_owned(), value.to_owned()));
        self
    }

    /// Whether the data folder is given.
    pub(super) fn has_data(&self) -> bool {
        self.data.is_some()
    }

    fn fileless(&self) -> Option<Fileless> {
        let fileless = if self.dev { Fileless::Dev } else { Fileless::Server };
        self.config.is_none().then_some(fileless)
    }

    /// The settings of the node that variables alone start here, or else the service, as far as this user may
    /// know them.
    pub(super) fn of_variables() -> Config {
        let of_service = || Some(PathBuf::from(SERVICE)).filter(|file| File::open(file).is_ok());
        let config = std::env::var_os("QUORATE_CONFIG").map(PathBuf::from).or_else(of_service);
        let place = Self { config, ..Self::default() };
        let started = place.settle().ok().filter(|node| !node.is_new());
        let config = started.map(|node| node.config);
        config.or_else(|| place.read(std::env::vars_os()).ok()).unwrap_or_default()
    }

    /// What flags and variables say, with defaults for the rest.
    ///
    /// # Errors
    /// If they say what cannot be used.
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

    /// Like [`settle`](Self::settle), with the MinIO variables that concern only a starting node.
    ///
    /// # Errors
    /// If the node could not start.
    pub(super) fn settle_for_start(&self) -> anyhow::Result<Settled> {
        let minio = MinioVariables::new(overrides(std::env::vars_os())?);
        minio.check()?;
        let mut settled = self.settle()?;
        settled.beginning.encrypts_all = minio.encrypts_all()?;
        Ok(settled)
    }

    /// The node of this place, with all that it says or draws by itself.
    ///
    /// # Errors
    /// If it could not start.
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

/// A folder as MinIO's users write it, too: what cannot be meant here is refused by name.
pub(super) fn one_folder(folders: &[PathBuf]) -> anyhow::Result<Option<&Path>> {
    let is_many = |folder: &&PathBuf| {
        let text = folder.to_string_lossy();
        text.contains("...") || text.contains("://")
    };
    if folders.len() > 1 || folders.iter().any(|folder| is_many(&folder)) {
        bail!(
            "a node has one folder; each further one is for a node of its own. Nodes find each other by \
             QUORATE_CLUSTER__PEERS and found a cluster by QUORATE_CLUSTER__EXPECT (see {MIGRATION_GUIDE})"
        );
    }
    Ok(folders.first().map(PathBuf::as_path))
}

/// Lines for a shell that is to use a node.
pub(super) fn shell_lines(config: &Config, root: Option<&RootCredential>) -> String {
    let token = config.admin.token.as_ref().map(Secret::reveal).unwrap_or_default();
    let credential = match root {
        None => "# An S3 credential: quorate key create NAME\n".to_owned(),
        Some(root) => format!(
            "export AWS_ACCESS_KEY_ID={}\nexport AWS_SECRET_ACCESS_KEY={}\n",
            quoted(&root.access_key_id),
            quoted(root.secret_access_key.reveal())
        ),
    };
    format!(
        "export AWS_ENDPOINT_URL={s3} AWS_DEFAULT_REGION={region}\n\
         {credential}\
         export QUORATE_ADMIN_URL={admin} QUORATE_ADMIN_TOKEN={token}\n\
         export QUORATE_KV_URL={kv}\n",
        s3 = local_url(config.s3.listen),
        region = config.s3.region.as_deref().unwrap_or("us-east-1"),
        admin = local_url(config.admin.listen),
        token = quoted(token),
        kv = local_url(config.kv.listen),
    )
}

/// Where this machine reaches what listens at `address`.
pub(super) fn local_url(address: std::net::SocketAddr) -> String {
    use std::net::{Ipv4Addr, SocketAddr};
    // `[::]` accepts IPv4 too, and containers without IPv6 have no `::1`.
    let ip = if address.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { address.ip() };
    format!("http://{}", SocketAddr::new(ip, address.port()))
}

/// `text` as one word of a shell.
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
