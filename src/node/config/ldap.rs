//! The `[ldap]` section of the configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Deserializer, de};
use toml::Value;

use quorate_access::identity_providers::ldap::{LdapTransport, check_filter};
use quorate_registry::ldap_names::is_valid_dn;

use super::check::Fault;
use super::oidc::inline_toml;
use super::values::{HostPort, Secret};

/// The `[ldap]` section: the directory for `AssumeRoleWithLDAPIdentity`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Ldap {
    /// The server's URL. `ldaps://` uses TLS, and `ldap://` uses StartTLS.
    pub url: Option<String>,
    /// A file with the CA certificates to trust instead of the system's certificates.
    pub ca_file: Option<PathBuf>,
    /// The distinguished name under which the node searches. Without it, searches are anonymous.
    pub bind_dn: Option<String>,
    /// The password of `bind_dn`.
    pub bind_password: Option<Secret>,
    /// A file that contains that password.
    pub bind_password_file: Option<PathBuf>,
    /// The subtrees of the users, separated by semicolons.
    pub user_base_dn: Option<String>,
    /// The filter that finds a user. `%s` stands for the user name.
    pub user_filter: String,
    /// The subtrees of the groups, separated by semicolons. Without it, groups are not read.
    pub group_base_dn: Option<String>,
    /// The filter that finds a user's groups. `%d` stands for the user's distinguished name.
    pub group_filter: String,
    /// The account of the sessions: its number, or the ID of its root access key.
    pub account: Option<String>,
    /// The policy names for the distinguished names of users and groups.
    #[serde(deserialize_with = "policies")]
    pub policies: BTreeMap<String, Vec<String>>,
}

impl Default for Ldap {
    fn default() -> Self {
        Self {
            url: None,
            ca_file: None,
            bind_dn: None,
            bind_password: None,
            bind_password_file: None,
            user_base_dn: None,
            user_filter: "(uid=%s)".to_owned(),
            group_base_dn: None,
            group_filter: "(member=%d)".to_owned(),
            account: None,
            policies: BTreeMap::new(),
        }
    }
}

/// Deserializes a table, which an environment variable contains in TOML syntax.
fn policies<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, Vec<String>>, D::Error> {
    let table = match Value::deserialize(deserializer)? {
        Value::String(text) => inline_toml(&text).map_err(<D::Error as de::Error>::custom)?,
        other => other,
    };
    BTreeMap::deserialize(table).map_err(|_| {
        de::Error::custom(r#"expected a table such as { "cn=dev,dc=example" = ["readwrite"] }"#)
    })
}

impl Ldap {
    /// Returns the server's address and transport, or `None` if `url` is missing or invalid.
    pub(crate) fn server(&self) -> Option<(HostPort, LdapTransport)> {
        let (scheme, address) = self.url.as_deref()?.trim_end_matches('/').split_once("://")?;
        let (transport, port) = match scheme {
            "ldaps" => (LdapTransport::Tls, 636),
            "ldap" => (LdapTransport::StartTls, 389),
            _ => return None,
        };
        let address: HostPort =
            address.parse().or_else(|_| format!("{address}:{port}").parse()).ok()?;
        Some((address, transport))
    }

    /// Returns the invalid values of this section.
    pub(super) fn faults(&self) -> Vec<Fault> {
        if *self == Self::default() {
            return Vec::new();
        }
        let has_password = self.bind_password.as_ref().is_some_and(|it| !it.reveal().is_empty());
        let checks = [
            (self.server().is_none(), "ldap.url", "must be a URL such as ldaps://ldap.example.org"),
            (
                self.bind_dn.is_some() != has_password,
                "ldap.bind_dn",
                "ldap.bind_dn and ldap.bind_password must be set together",
            ),
            (self.user_base_dn.is_none(), "ldap.user_base_dn", "is required"),
            (self.account.is_none(), "ldap.account", "is required"),
            (
                self.policies.is_empty(),
                "ldap.policies",
                "is required; without it nobody has access",
            ),
            (
                !self.user_filter.contains("%s") || self.user_filter.contains("%d"),
                "ldap.user_filter",
                "must contain %s for the user name, and cannot contain %d",
            ),
            (
                !self.group_filter.contains("%s") && !self.group_filter.contains("%d"),
                "ldap.group_filter",
                "must contain %d for the user's distinguished name or %s for the user name",
            ),
        ];
        let failed = checks.into_iter().filter(|(is_fault, ..)| *is_fault);
        let mut faults: Vec<Fault> =
            failed.map(|(_, key, reason)| Fault { key, reason: reason.to_owned() }).collect();
        for (key, filter) in
            [("ldap.user_filter", &self.user_filter), ("ldap.group_filter", &self.group_filter)]
        {
            faults
                .extend(check_filter(filter).err().map(|it| Fault { key, reason: it.to_string() }));
        }
        for dn in self.policies.keys().filter(|dn| !is_valid_dn(dn)) {
            let reason = format!(
                "'{dn}' is not a valid distinguished name: expected a value such as \
                 'cn=Guests\\, EU,dc=example', with a backslash before a comma inside a value"
            );
            faults.push(Fault { key: "ldap.policies", reason });
        }
        faults
    }

    /// Returns the keys and their formatted values, without the password.
    pub(super) fn shown(&self) -> Vec<(&'static str, String)> {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let file = |path: &Option<PathBuf>| path.clone().unwrap_or_default().display().to_string();
        let policies =
            self.policies.iter().map(|(dn, names)| format!("{dn}: {}", names.join(", ")));
        vec![
            ("ldap.url", text(&self.url)),
            ("ldap.ca_file", file(&self.ca_file)),
            ("ldap.bind_dn", text(&self.bind_dn)),
            ("ldap.bind_password_file", file(&self.bind_password_file)),
            ("ldap.user_base_dn", text(&self.user_base_dn)),
            ("ldap.user_filter", self.user_filter.clone()),
            ("ldap.group_base_dn", text(&self.group_base_dn)),
            ("ldap.group_filter", self.group_filter.clone()),
            ("ldap.account", text(&self.account)),
            ("ldap.policies", policies.collect::<Vec<_>>().join("; ")),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::{Ldap, LdapTransport};
    use crate::config::Config;

    #[test]
    fn url_selects_the_transport_and_the_default_port() {
        let server = |url: &str| {
            let ldap = Ldap { url: Some(url.to_owned()), ..Ldap::default() };
            ldap.server().map(|(address, transport)| (address.to_string(), transport))
        };

        assert_eq!(server("ldaps://a/"), Some(("a:636".to_owned(), LdapTransport::Tls)));
        assert_eq!(server("ldap://[::1]"), Some(("[::1]:389".to_owned(), LdapTransport::StartTls)));
        assert_eq!(server("ldaps://a:1"), Some(("a:1".to_owned(), LdapTransport::Tls)));
        assert_eq!(
            [server("a:636"), server("ldap://a/dc=x"), server("ldap://a:x")],
            [None, None, None]
        );
    }

    #[test]
    fn incomplete_settings_are_rejected() {
        let variables = [
            ("QUORATE_LDAP__BIND_DN", "cn=reader"),
            ("QUORATE_LDAP__USER_FILTER", "(uid=%s"),
            ("QUORATE_LDAP__POLICIES", "{ 'cn=a,dc=b' = ['readonly'] }"),
        ];
        let variables = variables.into_iter().map(|(name, it)| (name.to_owned(), it.to_owned()));

        let ldap = Config::load(None, variables).unwrap().ldap;

        assert_eq!(ldap.policies["cn=a,dc=b"], ["readonly"]);
        let keys: Vec<&str> = ldap.faults().iter().map(|fault| fault.key).collect();
        let required = ["ldap.url", "ldap.bind_dn", "ldap.user_base_dn", "ldap.account"];
        assert_eq!(keys, [&required[..], &["ldap.user_filter"]].concat());
    }
}
