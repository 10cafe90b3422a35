//! The `[oidc]` section of the configuration.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Deserializer, de};
use toml::{Table, Value};

use quorate_access::identity_providers::oidc::{Origin, UserInfoSource};
use quorate_base::types::format_duration;

use super::check::Fault;
use super::values::{Secret, duration, list};

/// Maximum number of issuers.
const ISSUERS_MAX: usize = 64;
/// The longest refresh interval. It is well below the time for which cached keys stay in use.
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(6 * 3_600);

/// The `[oidc]` section: the trusted OpenID Connect issuers, and single sign-on for the console.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Oidc {
    /// The issuers whose tokens this node verifies.
    #[serde(deserialize_with = "issuers")]
    pub issuers: Vec<OidcIssuer>,
    /// Time between two downloads of an issuer's signing keys.
    #[serde(deserialize_with = "duration::deserialize")]
    pub refresh_interval: Duration,
    /// The URL of the issuer through which users sign in to the console.
    pub console_issuer: Option<String>,
    /// The console's client ID at that issuer.
    pub console_client_id: Option<String>,
    /// The console's client secret, if it is a confidential client.
    pub console_client_secret: Option<Secret>,
    /// A file that contains the client secret.
    pub console_client_secret_file: Option<PathBuf>,
    /// The scopes that the console requests in addition to `openid`.
    #[serde(deserialize_with = "list")]
    pub console_scopes: Vec<String>,
    /// The role that console users assume. Without it, the issuer's policy claim applies.
    pub console_role_arn: Option<String>,
    /// The claim that identifies operators.
    pub operator_claim: Option<String>,
    /// The values of that claim that make a console user an operator.
    #[serde(deserialize_with = "list")]
    pub operator_values: Vec<String>,
    /// The endpoint from which the console reads the claims that an ID token lacks.
    pub console_userinfo: UserInfoSource,
}

/// One entry of `oidc.issuers`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OidcIssuer {
    /// The issuer identifier, which the `iss` claim of a token must equal.
    pub url: String,
    /// The address of the discovery document, if it is not at the standard path below `url`.
    pub discovery_url: Option<String>,
    /// The address of the signing keys, which overrides the discovery document.
    pub jwks_url: Option<String>,
    /// A file with the signing keys, which replaces requests to the issuer.
    pub jwks_file: Option<PathBuf>,
    /// The address of the token endpoint, which overrides the discovery document.
    pub token_url: Option<String>,
    /// A file with the CA certificates to trust instead of the system's certificates.
    pub ca_file: Option<PathBuf>,
    /// A file with a bearer token for the discovery document and the signing keys.
    pub token_file: Option<PathBuf>,
    /// The claim that names the policies of a session without a role.
    pub policy_claim: Option<String>,
    /// The account of sessions without a role: its number, or the ID of its root access key.
    pub account: Option<String>,
    /// The audiences that are accepted for sessions without a role.
    #[serde(deserialize_with = "list")]
    pub client_ids: Vec<String>,
}

impl Default for Oidc {
    fn default() -> Self {
        Self {
            issuers: Vec::new(),
            refresh_interval: Duration::from_secs(300),
            console_issuer: None,
            console_client_id: None,
            console_client_secret: None,
            console_client_secret_file: None,
            console_scopes: vec!["profile".to_owned()],
            console_role_arn: None,
            operator_claim: None,
            operator_values: Vec::new(),
            console_userinfo: UserInfoSource::default(),
        }
    }
}

/// Parses an environment variable that contains a TOML array or an inline table.
pub(super) fn inline_toml(text: &str) -> Result<Value, String> {
    let parsed = format!("value = {text}").parse::<Table>();
    let mut table = parsed.map_err(|error| format!("invalid TOML: {}", error.message()))?;
    table.remove("value").ok_or_else(|| "invalid TOML".to_owned())
}

/// Deserializes a list of URLs and tables. An environment variable contains either URLs that are
/// separated by commas, or the list in TOML syntax.
pub(crate) fn issuers<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<OidcIssuer>, D::Error> {
    let value = match Value::deserialize(deserializer)? {
        Value::String(text) if text.starts_with('[') => {
            inline_toml(&text).map_err(<D::Error as de::Error>::custom)?
        }
        Value::String(text) => {
            let urls = text.split(',').map(str::trim).filter(|url| !url.is_empty());
            Value::Array(urls.map(|url| Value::String(url.to_owned())).collect())
        }
        other => other,
    };
    let Value::Array(items) = value else {
        return Err(de::Error::custom("expected a list of issuer URLs or tables"));
    };
    let issuer = |item: Value| -> Result<OidcIssuer, D::Error> {
        match item {
            Value::String(url) => Ok(OidcIssuer { url, ..OidcIssuer::default() }),
            table => OidcIssuer::deserialize(table).map_err(|it| de::Error::custom(it.message())),
        }
    };
    items.into_iter().map(issuer).collect()
}

impl OidcIssuer {
    /// Returns every address that the operator configured for this issuer.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        let overrides = [&self.discovery_url, &self.jwks_url, &self.token_url];
        std::iter::once(&self.url).chain(overrides.into_iter().flatten())
    }

    /// Returns the first problem of this entry.
    fn problem(&self) -> Option<String> {
        if let Some(url) = self.addresses().find(|url| Origin::of(url).is_none()) {
            return Some(format!(
                "'{url}' is not a valid URL: expected a value such as \
                 https://id.example.org/realms/main"
            ));
        }
        let is_plain = |url: &String| Origin::of(url).is_some_and(|it| !it.is_encrypted);
        let has_claim = self.policy_claim.is_some();
        let problem = if self.jwks_file.is_some() && self.jwks_url.is_some() {
            "set only one of jwks_file and jwks_url"
        } else if self.token_file.is_some() && self.addresses().any(is_plain) {
            "token_file requires HTTPS addresses, so that the token is not sent unencrypted"
        } else if has_claim != self.account.is_some() {
            "policy_claim and account must be set together"
        } else if !has_claim && !self.client_ids.is_empty() {
            "client_ids applies only with policy_claim; the client IDs for roles belong to the \
             account's OpenID Connect provider"
        } else {
            return None;
        };
        Some(format!("{}: {problem}", self.url))
    }
}

impl Oidc {
    /// Returns the invalid values of this section.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let mut found = self.console_faults();
        if self.issuers.len() > ISSUERS_MAX {
            found.push(("oidc.issuers", format!("must have at most {ISSUERS_MAX} entries")));
        }
        for (position, issuer) in self.issuers.iter().enumerate().take(ISSUERS_MAX) {
            let url = &issuer.url;
            found.extend(issuer.problem().map(|problem| ("oidc.issuers", problem)));
            if self.issuers[..position].iter().any(|earlier| earlier.url == *url) {
                found.push(("oidc.issuers", format!("{url} is listed twice")));
            }
            let is_used =
                !issuer.client_ids.is_empty() || self.console_issuer.as_ref() == Some(url);
            if issuer.policy_claim.is_some() && !is_used {
                found.push(("oidc.issuers", format!("{url}: policy_claim requires client_ids")));
            }
        }
        if !(Duration::from_secs(1)..=REFRESH_INTERVAL_MAX).contains(&self.refresh_interval) {
            found.push(("oidc.refresh_interval", "must be between 1s and 6h".to_owned()));
        }
        found.into_iter().map(|(key, reason)| Fault { key, reason }).collect()
    }

    fn console_faults(&self) -> Vec<(&'static str, String)> {
        let issuer = self.issuers.iter().find(|it| self.console_issuer.as_ref() == Some(&it.url));
        let is_enabled = self.console_issuer.is_some();
        let grants_access = self.console_role_arn.is_some() || self.operator_claim.is_some();
        let has_options = grants_access
            || self.console_client_id.is_some()
            || self.console_client_secret.is_some();
        let checks = [
            (
                has_options && !is_enabled,
                "oidc.console_issuer",
                "is required by the other console and operator keys of this section",
            ),
            (
                is_enabled && issuer.is_none(),
                "oidc.console_issuer",
                "must equal the URL of an entry in oidc.issuers",
            ),
            (
                issuer.is_some_and(|it| it.policy_claim.is_none() && !grants_access),
                "oidc.console_issuer",
                "would give users no access: set oidc.console_role_arn, oidc.operator_claim or the \
                 issuer's policy_claim",
            ),
            (
                is_enabled && self.console_client_id.is_none(),
                "oidc.console_client_id",
                "is required with oidc.console_issuer",
            ),
            (
                self.console_role_arn.as_ref().is_some_and(|arn| !is_role_arn(arn)),
                "oidc.console_role_arn",
                "must have the form arn:aws:iam::ACCOUNT:role/NAME",
            ),
            (
                self.operator_claim.is_some() == self.operator_values.is_empty(),
                "oidc.operator_claim",
                "oidc.operator_claim and oidc.operator_values must be set together",
            ),
        ];
        let failed = checks.into_iter().filter(|(is_fault, ..)| *is_fault);
        failed.map(|(_, key, reason)| (key, reason.to_owned())).collect()
    }

    /// Returns the keys and their formatted values, without the secret.
    pub(super) fn shown(&self) -> Vec<(&'static str, String)> {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let urls: Vec<&str> = self.issuers.iter().map(|issuer| issuer.url.as_str()).collect();
        let secret_file = self.console_client_secret_file.clone().unwrap_or_default();
        vec![
            ("oidc.issuers", urls.join(", ")),
            ("oidc.refresh_interval", format_duration(self.refresh_interval)),
            ("oidc.console_issuer", text(&self.console_issuer)),
            ("oidc.console_client_id", text(&self.console_client_id)),
            ("oidc.console_client_secret_file", secret_file.display().to_string()),
            ("oidc.console_scopes", self.console_scopes.join(", ")),
            ("oidc.console_role_arn", text(&self.console_role_arn)),
            ("oidc.console_userinfo", self.console_userinfo.as_str().to_owned()),
            ("oidc.operator_claim", text(&self.operator_claim)),
            ("oidc.operator_values", self.operator_values.join(", ")),
        ]
    }
}

fn is_role_arn(text: &str) -> bool {
    text.strip_prefix("arn:aws:iam::").is_some_and(|rest| rest.contains(":role/"))
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    fn faults(section: &str) -> String {
        let config: Config = toml::from_str(&format!("[oidc]\n{section}")).unwrap();
        config.oidc.faults().iter().map(|fault| format!("{fault}\n")).collect()
    }

    #[test]
    fn issuers_are_read_from_tables_and_variables() {
        let from_variable = |value: &str| {
            let variable = ("QUORATE_OIDC__ISSUERS".to_owned(), value.to_owned());
            Config::load(None, std::iter::once(variable)).map(|config| config.oidc.issuers)
        };
        let file = "[[oidc.issuers]]\nurl = 'https://a'\n[[oidc.issuers]]\nurl = 'https://b'";
        let expected = toml::from_str::<Config>(file).unwrap().oidc.issuers;

        assert_eq!(expected[1].url, "https://b");
        assert_eq!(from_variable("https://a, https://b").unwrap(), expected);
        assert_eq!(from_variable("['https://a', { url = 'https://b' }]").unwrap(), expected);
        let error = from_variable("[{ url = 'https://a', cafile = 'x' }]").unwrap_err();
        assert!(error.to_string().contains("cafile"), "{error}");
    }

    #[test]
    fn contradictory_settings_are_rejected() {
        let console = "issuers = ['https://a']\nconsole_issuer = 'https://a'\n";
        for (section, words) in [
            ("issuers = ['a.example']", "not a valid URL"),
            ("issuers = ['https://user@a']", "not a valid URL"),
            ("issuers = ['https://a', 'https://a']", "listed twice"),
            ("issuers = [{ url = 'http://a', token_file = 't' }]", "requires HTTPS"),
            ("issuers = [{ url = 'https://a', policy_claim = 'p' }]", "set together"),
            ("issuers = [{ url = 'https://a', policy_claim = 'p', account = '1' }]", "client_ids"),
            ("console_client_id = 'c'", "oidc.console_issuer: is required"),
            ("console_issuer = 'https://a'", "must equal the URL"),
            (console, "would give users no access"),
            ("operator_values = ['admins']", "must be set together"),
            ("refresh_interval = '0s'", "between 1s and 6h"),
        ] {
            assert!(faults(section).contains(words), "{section}: {}", faults(section));
        }
        let operators = "console_client_id = 'c'\noperator_claim = 'g'\noperator_values = ['x']";
        assert_eq!(faults(&format!("{console}{operators}")), "");
    }
}
