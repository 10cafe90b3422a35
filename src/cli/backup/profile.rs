//! The file with the variables of a backup. It has the shell's quoting, but is never executed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use quorate_base::types::decode_text;
use quorate_network::client::Trust;
use quorate_node::config::Secret;

use crate::Environment;
use crate::client::AdminClient;

use super::cluster::{AccessKey, Addresses};

/// Maximum size of the file, in bytes.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The access to a backup.
pub(super) struct Profile {
    /// The admin API, if the backup is a Quorate cluster.
    pub(super) admin: Option<AdminClient>,
    pub(super) addresses: Addresses,
    pub(super) owner: AccessKey,
    /// The bucket of the archive, and the key for the cluster, if the backup is at any other provider.
    pub(super) provided: Option<(String, AccessKey)>,
}

/// Returns the variables that `text` assigns. An error names the line, but never repeats its secrets.
fn parse(text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (line, number) in text.lines().zip(1_u64..) {
        let words =
            shlex::split(line).with_context(|| format!("line {number} has an unclosed quote"))?;
        for word in words.iter().filter(|word| *word != "export") {
            let Some((name, value)) = word.split_once('=').filter(|it| !it.0.is_empty()) else {
                bail!("line {number} must have the form NAME=VALUE, without spaces around '='");
            };
            variables.insert(name.to_owned(), value.to_owned());
        }
    }
    variables.retain(|_, value| !value.is_empty());
    Ok(variables)
}

pub(super) fn read(path: &Path, environment: &Environment) -> anyhow::Result<Profile> {
    use std::io::Read as _;

    let mut bytes = Vec::new();
    let length = std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(length as u64 <= FILE_BYTES_MAX, "it is larger than 64 KiB");
    let variables = parse(&decode_text(bytes)?)?;
    let optional = |name: &str| variables.get(name).cloned();
    let required = |name: &str| {
        optional(name).with_context(|| format!("it lacks {name}; see 'quorate env' at the backup"))
    };
    let trust =
        optional("QUORATE_ADMIN_CA_FILE").map_or(Trust::System, |it| Trust::File(it.into()));
    let token = optional("QUORATE_ADMIN_TOKEN").map(Secret::new);
    // A file with any of Quorate's variables is not meant for MinIO.
    let bucket = optional("BACKUP_BUCKET");
    let is_quorate = bucket.is_none() && variables.keys().any(|it| it.starts_with("QUORATE_"));
    let address = |name| is_quorate.then(|| required(name)).transpose();
    let admin =
        address("QUORATE_ADMIN_URL")?.map(|url| AdminClient::with_trust(&url, token, &trust));
    let mut admin = admin.transpose()?;
    admin.iter_mut().for_each(|it| it.environment = environment.clone());
    let owner = AccessKey {
        id: required("AWS_ACCESS_KEY_ID")?,
        secret: required("AWS_SECRET_ACCESS_KEY")?,
    };
    let sender = match (optional("BACKUP_ACCESS_KEY_ID"), optional("BACKUP_SECRET_ACCESS_KEY")) {
        (None, None) => owner.clone(),
        (Some(id), Some(secret)) if bucket.is_some() => AccessKey { id, secret },
        _ => bail!(
            "BACKUP_ACCESS_KEY_ID, BACKUP_SECRET_ACCESS_KEY and BACKUP_BUCKET need one another"
        ),
    };
    Ok(Profile {
        admin,
        addresses: Addresses {
            s3_url: required("AWS_ENDPOINT_URL")?,
            kv_url: address("QUORATE_KV_URL")?.unwrap_or_default(),
            environment: environment.clone(),
            region: optional("AWS_DEFAULT_REGION").unwrap_or_else(|| "us-east-1".to_owned()),
            ca_file: optional("AWS_CA_BUNDLE").map(PathBuf::from),
        },
        owner,
        provided: bucket.map(|it| (it, sender)),
    })
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn exports_comments_quotes_and_line_ends_are_understood() {
        let text = "# backup\r\nexport A=1 B='x y'\\''z' # note\r\n\r\n  C=\"a=b#c\"\nD=\n";

        let found: Vec<_> = parse(text).unwrap().into_iter().collect();

        let expected = [("A", "1"), ("B", "x y'z"), ("C", "a=b#c")];
        assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn an_error_names_the_line_but_no_secret() {
        for text in ["A=1\nB = secret", "A=1\nB='secret"] {
            let message = parse(text).unwrap_err().to_string();
            assert!(message.starts_with("line 2 ") && !message.contains("secret"), "{message}");
        }
    }
}
