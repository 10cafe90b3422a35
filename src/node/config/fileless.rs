//! Defaults for a node that starts without a configuration file.
//!
//! The defaults are applied as if they were environment variables. Real environment variables
//! override these defaults, just as they override a configuration file.

use std::path::Path;

use super::load::ConfigError;
use super::sections::Config;

const PEERS: &str = "QUORATE_CLUSTER__PEERS";

/// The mode of a node that starts without a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilelessMode {
    /// A production server.
    Server,
    /// A development server: it listens only on loopback, enables HTTPS, and logs only warnings and
    /// errors.
    Dev,
}

/// The user who starts the node, which determines the default data directory.
#[derive(Clone, Copy, Debug)]
pub struct StartingUser<'a> {
    /// Whether the user is root.
    pub is_root: bool,
    /// The user's home directory.
    pub home: Option<&'a Path>,
}

impl Config {
    /// Builds the configuration from the defaults of `mode` and the variables in `environment`.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the invalid variable.
    pub fn without_file(
        mode: FilelessMode,
        user_info: StartingUser<'_>,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let environment: Vec<(String, String)> = environment.collect();
        let has_peers =
            |(name, value): &(String, String)| name == PEERS && !value.trim().is_empty();
        let mut defaults = mode.defaults(user_info);
        if !environment.iter().any(has_peers) {
            defaults.push(("QUORATE_CLUSTER__EXPECT", "1".to_owned()));
        }
        let defaults = defaults.into_iter().map(|(variable, value)| (variable.to_owned(), value));
        Self::load(None, defaults.chain(environment))
    }
}

impl FilelessMode {
    /// Returns the defaults that are specific to running without a configuration file.
    fn defaults(self, user_info: StartingUser<'_>) -> Vec<(&'static str, String)> {
        let mut defaults: Vec<(&'static str, String)> = Vec::new();
        let mut set = |variable, value: &str| defaults.push((variable, value.to_owned()));
        if self == Self::Dev {
            set("QUORATE_NODE__NAME", "dev");
            set("QUORATE_NODE__CAPACITY", "10GiB");
            set("QUORATE_S3__LISTEN", "127.0.0.1:9000");
            set("QUORATE_S3__TLS_LISTEN", "127.0.0.1:9003");
            set("QUORATE_S3__ROOT_DOMAINS", "localhost");
            set("QUORATE_KV__LISTEN", "127.0.0.1:9004");
            set("QUORATE_PEER__LISTEN", "127.0.0.1:9002");
            set("QUORATE_LOG__FILTER", "warn");
        }
        let directory = match self {
            Self::Server if user_info.is_root => None,
            Self::Server => Some("quorate"),
            Self::Dev => Some("quorate-dev"),
        };
        if let (Some(directory), Some(home)) = (directory, user_info.home.and_then(Path::to_str)) {
            let data = Path::new(home).join(".local/share").join(directory);
            set("QUORATE_NODE__DATA_DIR", &data.to_string_lossy());
        }
        defaults
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{FilelessMode, StartingUser};
    use crate::config::Config;

    fn config(mode: FilelessMode, user: &str, variables: &[(&str, &str)]) -> Config {
        let home = Some(Path::new("/home/ada"));
        let user_info = StartingUser { is_root: user == "root", home };
        let variables =
            variables.iter().map(|(variable, value)| ((*variable).into(), (*value).into()));
        Config::without_file(mode, user_info, variables).unwrap()
    }

    #[test]
    fn default_data_directory_depends_on_the_user() {
        let directory = |mode, user| config(mode, user, &[]).node.data_dir;

        assert_eq!(directory(FilelessMode::Server, "root"), Path::new("/var/lib/quorate"));
        assert_eq!(
            directory(FilelessMode::Server, "ada"),
            Path::new("/home/ada/.local/share/quorate")
        );
        assert_eq!(
            directory(FilelessMode::Dev, "root"),
            Path::new("/home/ada/.local/share/quorate-dev")
        );
    }

    #[test]
    fn only_a_node_without_peers_defaults_to_a_single_node_cluster() {
        let expect = |variables| config(FilelessMode::Server, "root", variables).cluster.expect;

        assert_eq!(expect(&[]), 1);
        assert_eq!(expect(&[("QUORATE_CLUSTER__PEERS", "q2:9002")]), 0);
        assert_eq!(expect(&[("QUORATE_CLUSTER__EXPECT", "3")]), 3);
    }

    #[test]
    fn dev_mode_listens_on_loopback_unless_overridden() {
        let variables = [("QUORATE_S3__LISTEN", "0.0.0.0:8000"), ("QUORATE_LOG__FILTER", "debug")];

        let config = config(FilelessMode::Dev, "ada", &variables);

        assert!(config.kv.listen.ip().is_loopback() && config.admin.listen.ip().is_loopback());
        assert!(config.peer.listen.ip().is_loopback());
        assert_eq!(config.s3.listen.to_string(), "0.0.0.0:8000");
        assert_eq!(config.log.filter, "debug");
    }
}
