//! The root credential and the initial buckets, read from Quorate's or MinIO's environment
//! variables.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_base::types::decode_text;
use quorate_network::net::ClusterSecret;
use quorate_registry::{BucketName, check_credential};
use quorate_setup::PublicAccess;

use super::values::Secret;

const ID: VariableNames = VariableNames {
    quorate: "QUORATE_ROOT_ACCESS_KEY_ID",
    minio: "MINIO_ROOT_USER",
    deprecated: Some("MINIO_ACCESS_KEY"),
};
const SECRET: VariableNames = VariableNames {
    quorate: "QUORATE_ROOT_SECRET_ACCESS_KEY",
    minio: "MINIO_ROOT_PASSWORD",
    deprecated: Some("MINIO_SECRET_KEY"),
};
const BUCKETS: VariableNames =
    VariableNames { quorate: "QUORATE_BUCKETS", minio: "MINIO_DEFAULT_BUCKETS", deprecated: None };
/// The MinIO variables that this module reads. Each variable also has a variant with the suffix
/// `_FILE`.
pub(super) const CREDENTIAL_VARIABLES: [&str; 5] =
    [ID.minio, SECRET.minio, BUCKETS.minio, "MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"];
/// The default values of the `_FILE` variables in MinIO's image. The image sets these file names
/// even if the files do not exist.
const IMAGE_DEFAULT_FILES: [&str; 2] = ["access_key", "secret_key"];
/// The directory for container secrets, in which MinIO looks up relative file names.
const CONTAINER_SECRETS: &str = "/run/secrets";

/// The credential that is created automatically when the cluster starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RootCredential {
    /// The access key id.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: Secret,
    /// Whether the operator configured the credential. The node does not need to display a
    /// configured credential.
    pub is_given: bool,
}

/// The resources and settings to provision once the cluster is serving.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InitialResources {
    /// The root credential, if there is one.
    pub root: Option<RootCredential>,
    /// The buckets to create, which the root credential owns.
    pub buckets: Vec<BucketName>,
    /// Whether to turn on encryption of all new objects, as `quorate encryption on` does.
    pub encrypts_all: bool,
}

/// An error in the variables that specify the root credential or the initial buckets.
#[derive(Debug, thiserror::Error)]
pub enum InitialResourcesError {
    /// Two variables for the same setting have different values.
    #[error("{one} and {other} have different values: set only one of them")]
    Twice {
        /// The name of the first variable.
        one: String,
        /// The name of the second variable.
        other: String,
    },
    /// Only one of the access key id and the secret access key is set.
    #[error("{given} is set and {missing} is not: a credential needs both")]
    Half {
        /// The variable that is set.
        given: String,
        /// The variable that is missing.
        missing: &'static str,
    },
    /// A file cannot be read.
    #[error("{variable}: cannot read '{}': {source}", path.display())]
    Unreadable {
        /// The variable that names the file.
        variable: String,
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A value is invalid.
    #[error("{variable}: {reason}")]
    Refused {
        /// The variable that has the invalid value.
        variable: String,
        /// The reason why the value is invalid.
        reason: String,
    },
}

struct VariableNames {
    quorate: &'static str,
    minio: &'static str,
    /// MinIO's deprecated name, which is used only if no current variable specifies a credential.
    deprecated: Option<&'static str>,
}

/// A value and the variable that supplied it, either directly or through a file.
struct VariableValue {
    variable: String,
    value: String,
}

impl RootCredential {
    /// Creates a credential from values that a node generated or derived.
    pub(super) fn generated(access_key_id: &str, secret: &str) -> Self {
        let (access_key_id, secret) = (access_key_id.to_owned(), Secret::new(secret));
        Self { access_key_id, secret_access_key: secret, is_given: false }
    }

    /// Derives the credential from the cluster secret. The access key ID has 20 characters and the
    /// secret access key has 40, as S3 clients expect.
    pub(crate) fn derive(keys: &ClusterSecret) -> Self {
        let id = hex::encode_upper(&keys.derive("root access key id")[..9]);
        let secret = hex::encode(&keys.derive("root secret access key")[..20]);
        Self::generated(&format!("QK{id}"), &secret)
    }
}

impl InitialResources {
    /// Reads the root credential and the initial buckets from `environment`. An empty variable
    /// counts as unset.
    ///
    /// # Errors
    /// Returns an [`InitialResourcesError`] that names the invalid variable.
    pub fn read(
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, InitialResourcesError> {
        let environment: BTreeMap<String, String> = environment.collect();
        let incomplete =
            |given: &VariableValue, names: &VariableNames| InitialResourcesError::Half {
                given: given.variable.clone(),
                missing: names.matching_name(given),
            };
        let given = match (ID.read(&environment)?, SECRET.read(&environment)?) {
            (None, None) => {
                (ID.read_deprecated(&environment), SECRET.read_deprecated(&environment))
            }
            given => given,
        };
        let root = match given {
            (None, None) => None,
            (Some(id), None) => return Err(incomplete(&id, &SECRET)),
            (None, Some(secret)) => return Err(incomplete(&secret, &ID)),
            (Some(id), Some(secret)) => Some(credential(id, secret)?),
        };
        let buckets =
            BUCKETS.read(&environment)?.map(|variables| buckets(&variables)).transpose()?;
        let buckets = buckets.into_iter().flatten().map(|(name, _)| name).collect();
        Ok(Self { root, buckets, encrypts_all: false })
    }
}

/// Returns the initial buckets that anonymous clients may use. [`InitialResources::read`] reports the
/// errors in their variable.
pub(crate) fn public_buckets(
    environment: impl Iterator<Item = (String, String)>,
) -> Vec<(BucketName, PublicAccess)> {
    let setting = BUCKETS.read(&environment.collect()).ok().flatten();
    let buckets = setting.and_then(|it| buckets(&it).ok()).unwrap_or_default();
    buckets.into_iter().filter_map(|(name, access)| Some((name, access?))).collect()
}

impl VariableNames {
    /// Returns this setting's variable name in the naming scheme that `given` uses: Quorate's,
    /// MinIO's current one, or MinIO's deprecated one.
    fn matching_name(&self, given: &VariableValue) -> &'static str {
        match (given.variable.as_str(), self.deprecated) {
            ("MINIO_ACCESS_KEY" | "MINIO_SECRET_KEY", Some(deprecated)) => deprecated,
            (variable, _) if variable.starts_with("MINIO_") => self.minio,
            _ => self.quorate,
        }
    }

    fn read(
        &self,
        environment: &BTreeMap<String, String>,
    ) -> Result<Option<VariableValue>, InitialResourcesError> {
        let quorate = [
            variable_value(environment, self.quorate),
            value_from_file(environment, self.quorate)?,
        ];
        let mut given = quorate.into_iter().chain([self.read_minio(environment)?]).flatten();
        let Some(first) = given.next() else { return Ok(None) };
        match given.find(|other| other.value != first.value) {
            Some(other) => {
                Err(InitialResourcesError::Twice { one: first.variable, other: other.variable })
            }
            None => Ok(Some(first)),
        }
    }

    /// Reads MinIO's variables with MinIO's precedence: a file overrides the plain variable, and a
    /// missing or empty file is skipped. There is one difference from MinIO: if the user specified
    /// a file that is missing and no other source has a value, this method returns an error.
    fn read_minio(
        &self,
        environment: &BTreeMap<String, String>,
    ) -> Result<Option<VariableValue>, InitialResourcesError> {
        let mut missing = None;
        for name in [self.minio].into_iter().chain(self.deprecated) {
            match value_from_file(environment, name) {
                Ok(Some(found)) if !found.value.is_empty() => {
                    return Ok(Some(found));
                }
                Ok(_) => {}
                Err(InitialResourcesError::Unreadable { variable, path, source })
                    if source.kind() == std::io::ErrorKind::NotFound =>
                {
                    let is_default = IMAGE_DEFAULT_FILES.iter().any(|it| path == Path::new(it));
                    let error = InitialResourcesError::Unreadable { variable, path, source };
                    missing = missing.or((!is_default).then_some(error));
                }
                Err(error) => return Err(error),
            }
        }
        match (variable_value(environment, self.minio), missing) {
            (None, Some(error)) if self.read_deprecated(environment).is_none() => Err(error),
            (plain, _) => Ok(plain),
        }
    }

    fn read_deprecated(&self, environment: &BTreeMap<String, String>) -> Option<VariableValue> {
        variable_value(environment, self.deprecated?)
    }
}

/// Returns the value of `variable`, or `None` if it is unset or blank.
///
/// MinIO's variables are trimmed of all surrounding white space, as MinIO does. Quorate's variables
/// lose only a trailing line ending, which `echo` and editors add to Kubernetes secrets. Spaces are
/// kept, so an existing secret that ends with a space stays valid.
fn variable_value(environment: &BTreeMap<String, String>, variable: &str) -> Option<VariableValue> {
    let value = environment.get(variable).filter(|value| !value.trim().is_empty())?;
    let value = match variable.starts_with("MINIO_") {
        true => value.trim(),
        false => value.trim_end_matches(['\r', '\n']),
    };
    Some(VariableValue { variable: variable.to_owned(), value: value.to_owned() })
}

/// Resolves the value of a `_FILE` variable to a path. A container secret with that name takes
/// precedence.
pub(super) fn secret_path(name: &str) -> PathBuf {
    let secret = Path::new(CONTAINER_SECRETS).join(name);
    if secret.is_file() { secret } else { PathBuf::from(name) }
}

fn value_from_file(
    environment: &BTreeMap<String, String>,
    variable: &str,
) -> Result<Option<VariableValue>, InitialResourcesError> {
    let Some(file) = variable_value(environment, &format!("{variable}_FILE")) else {
        return Ok(None);
    };
    let path = secret_path(&file.value);
    match std::fs::read(&path).and_then(|bytes| decode_text(bytes).map_err(std::io::Error::other)) {
        Ok(text) => {
            Ok(Some(VariableValue { variable: file.variable, value: text.trim().to_owned() }))
        }
        Err(source) => {
            Err(InitialResourcesError::Unreadable { variable: file.variable, path, source })
        }
    }
}

fn credential(
    id: VariableValue,
    secret: VariableValue,
) -> Result<RootCredential, InitialResourcesError> {
    check_credential(&id.value, &secret.value).map_err(|error| {
        let variable = format!("{} and {}", id.variable, secret.variable);
        InitialResourcesError::Refused { variable, reason: error.to_string() }
    })?;
    let secret_access_key = Secret::new(secret.value);
    Ok(RootCredential { access_key_id: id.value, secret_access_key, is_given: true })
}

/// Parses bucket names separated by commas, semicolons or white space. A name may be followed by a
/// colon and a policy of `mc anonymous set`.
fn buckets(
    setting: &VariableValue,
) -> Result<Vec<(BucketName, Option<PublicAccess>)>, InitialResourcesError> {
    let invalid = |reason: String| InitialResourcesError::Refused {
        variable: setting.variable.clone(),
        reason,
    };
    let mut found = Vec::new();
    let items = setting.value.split([',', ';', ' ', '\t', '\n', '\r']);
    for item in items.filter(|item| !item.is_empty()) {
        let (name, policy) = item.split_once(':').unwrap_or((item, "none"));
        let access = match policy {
            "none" | "private" => None,
            "download" => Some(PublicAccess::List),
            "upload" => Some(PublicAccess::Upload),
            "public" => Some(PublicAccess::All),
            _ => {
                return Err(invalid(format!(
                    "'{item}': the policy after the colon must be none, download, upload or public"
                )));
            }
        };
        let name: BucketName = name
            .parse()
            .map_err(|error: quorate_registry::InvalidBucketName| invalid(error.to_string()))?;
        if !found.iter().any(|(other, _)| *other == name) {
            found.push((name, access));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::InitialResources;

    fn read(variables: &[(&str, &str)]) -> Result<InitialResources, String> {
        let variables =
            variables.iter().map(|(variable, value)| ((*variable).into(), (*value).into()));
        InitialResources::read(variables).map_err(|error| error.to_string())
    }

    #[test]
    fn minio_variables_are_parsed() {
        let variables = [
            ("MINIO_ROOT_USER", "minioadmin"),
            ("MINIO_ROOT_PASSWORD", "12345678"),
            ("MINIO_DEFAULT_BUCKETS", "one:none, two;three\nfour two"),
        ];

        let resources = read(&variables).unwrap();

        let root = resources.root.unwrap();
        assert_eq!(root.access_key_id, "minioadmin");
        assert_eq!(root.secret_access_key.reveal(), "12345678");
        let names: Vec<&str> = resources.buckets.iter().map(|name| name.as_str()).collect();
        assert_eq!(names, ["one", "two", "three", "four"]);
    }

    #[test]
    fn empty_variables_count_as_unset() {
        let variables = [("QUORATE_ROOT_ACCESS_KEY_ID", ""), ("QUORATE_BUCKETS", " ")];

        assert_eq!(read(&variables).unwrap(), InitialResources::default());
    }

    #[test]
    fn secrets_are_read_from_their_files() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("password");
        std::fs::write(&file, "long enough\n").unwrap();
        let read_with_file =
            |file: &str| read(&[("MINIO_ROOT_USER", "ada"), ("MINIO_ROOT_PASSWORD_FILE", file)]);

        let root = read_with_file(file.to_str().unwrap()).unwrap().root.unwrap();
        let missing = read_with_file("/nowhere/password").unwrap_err();

        assert_eq!(root.secret_access_key.reveal(), "long enough");
        assert!(missing.starts_with("MINIO_ROOT_PASSWORD_FILE: cannot read '/nowhere/password'"));
    }

    #[test]
    fn invalid_value_is_rejected_with_its_variable() {
        let (id, secret) = ("QUORATE_ROOT_ACCESS_KEY_ID", "QUORATE_ROOT_SECRET_ACCESS_KEY");
        for (variables, words) in [
            (&[(id, "ada")][..], "QUORATE_ROOT_ACCESS_KEY_ID is set and QUORATE_ROOT_SECRET"),
            (&[("MINIO_ROOT_PASSWORD", "12345678")], "MINIO_ROOT_USER is not"),
            (&[(id, "ada"), (secret, "short")], "at least 8 characters"),
            (&[(id, "ada"), ("MINIO_ROOT_USER", "bob")], "have different values"),
            (&[("QUORATE_BUCKETS", "ok,No_Good")], "QUORATE_BUCKETS: "),
            (&[("MINIO_DEFAULT_BUCKETS", "site:open")], "'site:open'"),
        ] {
            let error = read(variables).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
