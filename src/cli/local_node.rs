//! The flags that select the local node, and the settings with which clients reach it. The server
//! and the client commands share these flags, so the same flags always select the same node.

use std::fs::File;
use std::path::PathBuf;

use anyhow::bail;
use clap::Args;

use quorate_macros::boxed;
use quorate_node::config::{Config, RootCredential, Secret};
use quorate_supervisor::ConfigSource;

use super::report::Report;
use super::root_check::{self, Verdict};
use super::terminal::{print_notice, shell_quote};
use super::value_parsers;

/// Configuration file of the packaged system service.
const SERVICE_CONFIG_FILE: &str = "/etc/quorate/quorate.toml";

/// Sources of a node's configuration, in addition to environment variables.
#[derive(Args, Debug)]
pub(super) struct ConfigArgs {
    /// Path of the configuration file [default: none; use environment variables and built-in
    /// defaults]
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", value_parser = value_parsers::path, conflicts_with = "dev")]
    config: Option<PathBuf>,
    /// Use development mode: a node that is reachable only from this machine
    #[arg(long)]
    dev: bool,
    /// Data directory, or a range of disks such as /mnt/d{1...4}; overrides node.data_dir
    #[arg(long, value_name = "DIR")]
    pub(super) data: Option<PathBuf>,
}

impl ConfigArgs {
    pub(super) fn source(&self) -> ConfigSource {
        let source = match &self.config {
            Some(file) => ConfigSource::from_file(file.clone()),
            None if self.dev => ConfigSource::development(),
            None => ConfigSource::default(),
        };
        source.with_data_flag(self.data.clone())
    }
}

/// Runs `quorate env`, which fails if the node has never been started. Without a working credential,
/// it still prints the endpoints and the admin token, with which the user can create one.
#[boxed]
pub(super) async fn print_exports(args: &ConfigArgs) -> anyhow::Result<Report> {
    let node = args.source().resolve()?;
    if node.is_new() {
        bail!(
            "no node has been started in '{}' yet; run 'quorate server', or select another data \
             directory with --data DIR",
            node.config.node.data_dir.display()
        );
    }
    let mut root = node.initial_resources.root.as_ref();
    if let Some(expected) = root {
        match root_check::check(&node.config, expected).await {
            Verdict::Accepted => {}
            Verdict::Unchecked(reason) => print_notice(&format!("warning: {reason}")),
            Verdict::Rejected(reason) => {
                print_notice(&format!("warning: printed no S3 credential, because {reason}"));
                root = None;
            }
        }
    }
    Ok(Report::text(shell_exports(&node.config, root)))
}

/// Returns the local node's configuration file. That file is `QUORATE_CONFIG` if the variable is
/// set, and otherwise the file of the system service if it is readable.
fn local_file() -> Option<PathBuf> {
    let service_file =
        || Some(PathBuf::from(SERVICE_CONFIG_FILE)).filter(|file| File::open(file).is_ok());
    std::env::var_os("QUORATE_CONFIG").map(PathBuf::from).or_else(service_file)
}

/// Returns the local node's configuration, as far as the current user can read it.
pub(super) fn local_config() -> Config {
    let source = local_file().map(ConfigSource::from_file).unwrap_or_default();
    let started = |source: &ConfigSource| source.resolve().ok().filter(|node| !node.is_new());
    let development = || local_file().is_none().then(|| started(&ConfigSource::development()));
    let config = started(&source).or_else(|| development()?).map(|node| node.config);
    config.or_else(|| source.read(std::env::vars_os()).ok()).unwrap_or_default()
}

/// Returns the error in the local node's configuration file, which hides that node's token from
/// [`local_config`].
pub(super) fn check_local_file() -> anyhow::Result<()> {
    if let Some(file) = local_file() {
        ConfigSource::from_file(file).resolve()?;
    }
    Ok(())
}

/// Returns the shell exports that point clients at a node.
pub(super) fn shell_exports(config: &Config, root: Option<&RootCredential>) -> String {
    let token = config.admin.token.as_ref().map(Secret::reveal).unwrap_or_default();
    let credential = root.map_or_else(String::new, |root| {
        format!(
            "export AWS_ACCESS_KEY_ID={}\nexport AWS_SECRET_ACCESS_KEY={}\n",
            shell_quote(&root.access_key_id),
            shell_quote(root.secret_access_key.reveal())
        )
    });
    // The comment comes last, because `eval $(quorate env)` without quotes joins the lines.
    let comment = match root {
        Some(_) => "",
        None => "# To create an S3 credential, run: quorate key create NAME\n",
    };
    // Several SDKs read only AWS_REGION, and clients that use the Rust crate `object_store` refuse
    // plain HTTP without AWS_ALLOW_HTTP.
    format!(
        "export AWS_ENDPOINT_URL={s3} AWS_DEFAULT_REGION={region}\n\
         export AWS_REGION={region} AWS_ALLOW_HTTP=true\n\
         {credential}export QUORATE_ADMIN_URL={admin} QUORATE_ADMIN_TOKEN={token}\n\
         export QUORATE_KV_URL={kv}\n{comment}",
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

#[cfg(test)]
mod tests {
    use super::local_url;

    #[test]
    fn wildcard_address_maps_to_loopback() {
        assert_eq!(local_url("0.0.0.0:9000".parse().unwrap()), "http://127.0.0.1:9000");
        assert_eq!(local_url("[::]:9000".parse().unwrap()), "http://127.0.0.1:9000");
        assert_eq!(local_url("192.0.2.1:80".parse().unwrap()), "http://192.0.2.1:80");
    }
}
