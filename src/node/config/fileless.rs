//! Defaults for a node that starts without a configuration file.
//!
//! The defaults are applied as if they were environment variables, so real variables override them
//! just as they override a file.

use std::path::Path;

use super::load::ConfigError;
use super::sections::Config;

const PEERS: &str = "QUORATE_CLUSTER__PEERS";

/// The mode of a node that starts without a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fileless {
    /// A production server.
    Server,
    /// A development server: it listens only on loopback, enables HTTPS, and logs only warnings and
    /// errors.
    Dev,
}

/// The user who starts the node, which determines the default data directory.
#[derive(Clone, Copy, Debug)]
pub struct Starter<'a> {
    /// Whether the user is root.
    pub is_root: bool,
    /// The user's home directory.
    pub home: Option<&'a Path>,
}

impl Config {
    /// Builds the configuration from the defaults of `fileless` and the variables in `environment`.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the invalid variable.
    pub fn without_file(
        fileless: Fileless,
        starter: Starter<'_>,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let environment: Vec<(String, String)> = environment.collect();
        let has_peers =
            |(name, value): &(String, String)| name == PEERS && !value.trim().is_empty();
        let mut defaults = fileless.defaults(starter);
        if !environment.iter().any(has_peers) {
            defaults.push(("QUORATE_CLUSTER__EXPECT", "1".to_owned()));
        }
        let defaults = defaults.into_iter().map(|(variable, value)| (variable.to_owned(), value));
        Self::load(None, defaults.chain(environment))
    }
}

impl Fileless {
    /// Returns the defaults that differ from those of a configuration file.
    fn defaults(self, starter: Starter<'_>) -> Vec<(&'static str, String)> {
        let mut defaults: Vec<(&'static str, String)> = Vec::new();
        let mut say = |variable, value: &str| defaults.push((variable, value.to_owned()));
        if self == Self::Dev {
            say("QUORATE_NODE__NAME", "dev");
            say("QUORATE_NODE__CAPACITY", "10GiB");
            say("QUORATE_S3__LISTEN", "127.0.0.1:9000");
            say("QUORATE_S3__TLS_LISTEN", "127.0.0.1:9003");
            say("QUORATE_S3__ROOT_DOMAINS", "localhost");
            say("QUORATE_KV__LISTEN", "127.0.0.1:9004");
            say("QUORATE_PEER__LISTEN", "127.0.0.1:9002");
            say("QUORATE_LOG__FILTER", "warn");
        }
        let folder = match self {
            Self::Server if starter.is_root => None,
            Self::Server => Some("quorate"),
            Self::Dev => Some("quorate-dev"),
        };
        if let (Some(folder), Some(home)) = (folder, starter.home.and_then(Path::to_str)) {
            let data = Path::new(home).join(".local/share").join(folder);
            say("QUORATE_NODE__DATA_DIR", &data.to_string_lossy());
        }
        defaults
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{Fileless, Starter};
    use crate::node::config::Config;

    fn config(fileless: Fileless, user: &str, said: &[(&str, &str)]) -> Config {
        let home = Some(Path::new("/home/ada"));
        let starter = Starter { is_root: user == "root", home };
        let said = said.iter().map(|(variable, value)| ((*variable).into(), (*value).into()));
        Config::without_file(fileless, starter, said).unwrap()
    }

    #[test]
    fn data_lies_where_its_owner_may_write() {
        let folder = |fileless, user| config(fileless, user, &[]).node.data_dir;

        assert_eq!(folder(Fileless::Server, "root"), Path::new("/var/lib/quorate"));
        assert_eq!(folder(Fileless::Server, "ada"), Path::new("/home/ada/.local/share/quorate"));
        assert_eq!(folder(Fileless::Dev, "root"), Path::new("/home/ada/.local/share/quorate-dev"));
    }

    #[test]
    fn only_a_node_without_peers_founds_a_cluster_alone() {
        let expect = |said| config(Fileless::Server, "root", said).cluster.expect;

        assert_eq!(expect(&[]), 1);
        assert_eq!(expect(&[("QUORATE_CLUSTER__PEERS", "q2:9002")]), 0);
        assert_eq!(expect(&[("QUORATE_CLUSTER__EXPECT", "3")]), 3);
    }

    #[test]
    fn a_node_for_trying_things_out_is_for_this_machine_unless_variables_say_else() {
        let said = [("QUORATE_S3__LISTEN", "0.0.0.0:8000"), ("QUORATE_LOG__FILTER", "debug")];

        let config = config(Fileless::Dev, "ada", &said);

        assert!(config.kv.listen.ip().is_loopback() && config.admin.listen.ip().is_loopback());
        assert!(config.peer.listen.ip().is_loopback());
        assert_eq!(config.s3.listen.to_string(), "0.0.0.0:8000");
        assert_eq!(config.log.filter, "debug");
    }
}
