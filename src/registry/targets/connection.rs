//! The proxy of a target, and the credentials that expire or change.

use serde::{Deserialize, Serialize};

use quorate_network::client::HttpProxy;

use crate::backup::TargetRole;
use crate::identities::Secret;

use super::url::{Protocol, TargetUrl};
use super::{Target, TargetError, is_printable};

/// The optional settings with which nodes connect to a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectionSettings {
    /// The HTTP proxy of a webhook or an S3 target.
    pub proxy: Option<TargetUrl>,
    /// The session token that belongs to the stored access key.
    pub session_token: Option<Secret>,
    /// The path, on every node, of a file with credentials.
    pub credentials_file: Option<String>,
    /// The profile in that file. The default is `default`.
    pub profile: Option<String>,
    /// The path, on every node, of a token for AssumeRoleWithWebIdentity.
    pub web_identity_token_file: Option<String>,
    /// The role that the token assumes.
    pub role_arn: Option<String>,
    /// The STS endpoint that receives the token.
    pub sts_url: Option<TargetUrl>,
    /// Whether nodes never write to the S3 target.
    pub read_only: bool,
    /// Whether an event target receives nothing. Writes cause no event for it, and the events that
    /// are already pending wait.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
    /// The part that the target has in a backup or a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<TargetRole>,
}

impl ConnectionSettings {
    /// Returns the proxy in the form that HTTP clients use.
    #[must_use]
    pub fn http_proxy(&self) -> Option<HttpProxy> {
        let url = self.proxy.as_ref()?;
        let login = url.user().map(|user| (user, url.password().unwrap_or_default()));
        Some(HttpProxy::new(url.without_credentials(), login))
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

fn require(rules: &[(bool, &str)]) -> Result<(), TargetError> {
    let violated = rules.iter().find(|rule| !rule.0);
    violated.map_or(Ok(()), |rule| Err(TargetError::Invalid(rule.1.to_owned())))
}

impl Target {
    /// Checks the proxy, and that an S3 target has exactly one source of credentials.
    pub(super) fn validate_connection(&self) -> Result<(), TargetError> {
        let settings = &self.connection;
        let is_http = |url: &TargetUrl| url.protocol() == Protocol::Http && !url.has_query();
        if let Some(proxy) = &settings.proxy {
            let is_valid = is_http(proxy) && !proxy.is_encrypted() && proxy.resource().is_empty();
            require(&[
                (self.url.protocol() == Protocol::Http, "a broker cannot use an HTTP proxy"),
                (is_valid, "the proxy must have the form http://[USER:PASSWORD@]HOST:PORT"),
            ])?;
        }
        let Some(remote) = &self.s3 else {
            let others = ConnectionSettings { proxy: None, disabled: false, ..settings.clone() };
            let problem = "credentials and read-only mode apply only to an S3 target; set a bucket";
            return require(&[(others.is_default(), problem)]);
        };
        let (id, secret) = (&remote.access_key_id, &remote.secret_access_key.0);
        let (file, token) = (&settings.credentials_file, &settings.web_identity_token_file);
        let has_one_source = match (file, token) {
            (None, None) => is_printable(id) && !secret.is_empty(),
            (Some(_), Some(_)) => false,
            _ => id.is_empty() && secret.is_empty() && settings.session_token.is_none(),
        };
        let sources = "an S3 target needs an access key ID and a secret access key, or else either \
                       a credentials file or a web identity token file";
        require(&[
            (has_one_source, sources),
            (!settings.disabled, "an S3 target cannot be disabled; disable its replication rules"),
            (
                settings.session_token.iter().all(|it| is_printable(&it.0)),
                "the session token must consist of printable ASCII characters",
            ),
            (
                file.iter().chain(token).all(|path| path.starts_with('/')),
                "the path of a file on the nodes must be absolute",
            ),
            (settings.profile.is_none() || file.is_some(), "a profile needs a credentials file"),
            (
                settings.sts_url.is_some() == token.is_some(),
                "a web identity needs both a token file and an STS URL",
            ),
            (settings.role_arn.is_none() || token.is_some(), "a role needs a web identity"),
            (
                settings.sts_url.iter().all(|url| is_http(url) && url.user().is_none()),
                "the STS URL must be an http(s) URL without a user, password or query",
            ),
        ])
    }
}
