//! The `quorate health` command, a readiness probe for container images that lack curl. It prints
//! one line and exits with 0 or 1.

use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use http::Uri;

use quorate_macros::boxed;
use quorate_network::client::Trust;

use super::client::AdminClient;
use super::local_node::{ConfigArgs, local_url};
use super::report::Report;

/// Timeout of the probe. Orchestrators retry soon, and by default they do not wait longer than
/// this.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const READY_PATH: &str = "/health/ready";

#[derive(Args, Debug)]
pub(super) struct HealthArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// URL of a node's admin or S3 port [default: --admin-url, or else the local node]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
}

/// Checks whether the node is ready.
#[boxed]
pub(super) async fn run(
    args: HealthArgs,
    admin: Option<String>,
    trust: &Trust,
) -> anyhow::Result<Report> {
    let url = match args.url.or(admin) {
        Some(url) => url,
        None => local_url(args.config.source().read(std::env::vars_os())?.admin.listen),
    };
    let (base, path) = split_url(&url);
    let client = AdminClient::with_trust(&base, None, trust)?.with_timeout(PROBE_TIMEOUT);
    // Orchestrators display only one line.
    client.probe(&path).await.map_err(|error| {
        let error = error.to_string();
        anyhow!("{}", error.lines().next().unwrap_or_default())
    })?;
    Ok(Report::text("ready\n"))
}

/// Splits `url` into the server and the path to probe. The path defaults to the readiness check.
fn split_url(url: &str) -> (String, String) {
    let path = url.parse::<Uri>().map(|uri| uri.path().to_owned()).unwrap_or_default();
    match path.trim_end_matches('/') {
        "" => (url.to_owned(), READY_PATH.to_owned()),
        path => (url.replacen(path, "", 1), path.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::split_url;

    #[test]
    fn probe_path_defaults_to_readiness() {
        let base = "http://127.0.0.1:9000";
        for (url, path) in [
            ("http://127.0.0.1:9000", "/health/ready"),
            ("http://127.0.0.1:9000/", "/health/ready"),
            ("http://127.0.0.1:9000/minio/health/live", "/minio/health/live"),
        ] {
            let (server, probed_path) = split_url(url);
            assert_eq!((server.trim_end_matches('/'), probed_path.as_str()), (base, path));
        }
    }
}
