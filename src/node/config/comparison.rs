//! A whole configuration as keys and values, for comparison between files and between nodes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_admin::admin_api::{HIDDEN, redact_urls};

use super::normalized::file;
use super::oidc::OidcIssuer;
use super::sections::Config;
use super::values::Secret;

impl Config {
    /// Returns every key with its value, in which secrets are hidden. An unset key has an empty value.
    pub(crate) fn redacted(&self) -> BTreeMap<String, String> {
        let mut values = self.plain_values();
        values.values_mut().for_each(|value| *value = redact_urls(value));
        for (key, secret) in self.secrets() {
            values
                .entry(key.to_owned())
                .or_insert_with(|| secret.map_or("", |_| HIDDEN).to_owned());
        }
        values
    }

    /// Returns the keys whose values differ in `other`, even if only a hidden part differs.
    pub(crate) fn differing_keys(&self, other: &Self) -> BTreeSet<String> {
        let (ours, theirs) = (self.plain_values(), other.plain_values());
        let plain =
            ours.keys().chain(theirs.keys()).filter(|key| ours.get(*key) != theirs.get(*key));
        let secrets = self.secrets().into_iter().zip(other.secrets()).filter(|(a, b)| a != b);
        plain.cloned().chain(secrets.map(|((key, _), _)| key.to_owned())).collect()
    }

    fn plain_values(&self) -> BTreeMap<String, String> {
        let mut settings = self.settings();
        settings.extend(self.unset.capacity.then(|| ("node.capacity", String::new())));
        let issuers = self.oidc.issuers.iter().enumerate().flat_map(issuer_fields);
        settings.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(issuers).collect()
    }

    fn secrets(&self) -> Vec<(&'static str, Option<&Secret>)> {
        vec![
            ("cluster.secret", self.cluster.secret.as_ref()),
            ("cluster.previous_secret", self.cluster.previous_secret.as_ref()),
            ("admin.token", self.admin.token.as_ref()),
            ("admin.read_only_token", self.admin.read_only_token.as_ref()),
            // The Vault client follows its token file, so a new token there needs no restart.
            ("vault.token", self.vault.token.as_ref().filter(|_| self.vault.token_file.is_none())),
            ("oidc.console_client_secret", self.oidc.console_client_secret.as_ref()),
            ("ldap.bind_password", self.ldap.bind_password.as_ref()),
            ("audit.webhook_url", self.audit.webhook_url.as_ref()),
            ("audit.webhook_authorization", self.audit.webhook_authorization.as_ref()),
        ]
    }
}

/// Returns the fields that are set in an entry of `oidc.issuers`. That key shows only the URLs.
fn issuer_fields((index, issuer): (usize, &OidcIssuer)) -> Vec<(String, String)> {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let fields = [
        ("discovery_url", text(&issuer.discovery_url)),
        ("jwks_url", text(&issuer.jwks_url)),
        ("jwks_file", file(issuer.jwks_file.as_ref())),
        ("token_url", text(&issuer.token_url)),
        ("ca_file", file(issuer.ca_file.as_ref())),
        ("token_file", file(issuer.token_file.as_ref())),
        ("policy_claim", text(&issuer.policy_claim)),
        ("account", text(&issuer.account)),
        ("client_ids", issuer.client_ids.join(", ")),
    ];
    let set = fields.into_iter().filter(|(_, value)| !value.is_empty());
    set.map(|(name, value)| (format!("oidc.issuers[{index}].{name}"), value)).collect()
}

#[cfg(test)]
mod tests {
    use crate::config::Config;
    use crate::config::keys::{keys_of, sections};

    #[test]
    fn every_key_is_listed() {
        let listed = Config::default().redacted();
        for section in sections().iter().filter(|section| **section != "classes") {
            for key in keys_of(section).unwrap() {
                assert!(listed.contains_key(&format!("{section}.{key}")), "{section}.{key}");
            }
        }
    }

    #[test]
    fn a_changed_secret_is_noticed_but_never_shown() {
        let default = Config::default();
        let secrets = default.secrets().into_iter().map(|(key, _)| (key, "https://host/hush"));
        let urls = [
            ("vault.url", "https://me:hush@vault"),
            ("oidc.issuers", "[{ url = 'https://id', jwks_url = 'https://id/keys?key=hush' }]"),
        ];
        for (key, value) in secrets.chain(urls) {
            let variable = format!("QUORATE_{}", key.replace('.', "__").to_uppercase());
            let load = |value: String| {
                Config::load(None, [(variable.clone(), value)].into_iter()).unwrap()
            };
            let (old, new) = (load(value.to_owned()), load(value.replace("hush", "other")));

            assert_eq!(old.redacted(), new.redacted(), "{key}");
            assert!(old.differing_keys(&new).first().unwrap().starts_with(key), "{key}");
        }
    }
}
