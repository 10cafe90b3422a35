//! Changes to the OpenID Connect providers of an account. Registering a provider fetches nothing,
//! because only the operator decides which addresses a node connects to.

use std::sync::Arc;

use serde_json::Value;

use super::account::{OidcProvider, RoleSettings, TagMap};
use super::edit::AccountEdit;
use super::error::IamError;
use super::limits::PROVIDERS_MAX;
use super::names::check_tags;

const TEXT_BYTES_MAX: usize = 255;
const CLIENT_IDS_MAX: usize = 100;
const THUMBPRINTS_MAX: usize = 5;

impl AccountEdit<'_> {
    /// Registers a provider.
    ///
    /// # Errors
    /// Returns an error if a value is invalid, the provider exists, or the account is full.
    pub fn create_provider(
        &mut self,
        url: &str,
        client_ids: Vec<String>,
        thumbprints: Vec<String>,
    ) -> Result<OidcProvider, IamError> {
        let (url, created, tags) = (url.to_owned(), self.now, TagMap::new());
        let provider = OidcProvider { url, client_ids, thumbprints, created, tags };
        check_provider(&provider)?;
        if self.provider(provider.name()).is_ok() {
            return Err(IamError::exists("provider", provider.name()));
        }
        IamError::check_room(self.account.providers.len(), PROVIDERS_MAX, "OIDC providers")?;
        self.account.providers.insert(provider.name().to_owned(), provider.clone());
        Ok(provider)
    }

    /// Changes the client IDs, thumbprints or tags of the provider with this
    /// [name](OidcProvider::name). Changes to its other fields are ignored.
    ///
    /// # Errors
    /// Returns an error if the provider does not exist, or if a value is invalid.
    pub fn update_provider(
        &mut self,
        name: &str,
        update: impl FnOnce(&mut OidcProvider),
    ) -> Result<(), IamError> {
        let old = self.provider(name)?.clone();
        let mut provider = old.clone();
        update(&mut provider);
        (provider.url, provider.created) = (old.url, old.created);
        check_provider(&provider)?;
        self.account.providers.insert(name.to_owned(), provider);
        Ok(())
    }

    /// Deletes a provider, and revokes the sessions of the roles whose trust policy names it.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if the provider does not exist.
    pub fn delete_provider(&mut self, name: &str) -> Result<(), IamError> {
        let arn = Value::from(self.provider_arn(self.provider(name)?)).to_string();
        // Parsing the text removes optional escapes.
        let names_provider = |settings: &RoleSettings| {
            let trust = settings.trust.text().parse::<Value>().unwrap_or_default();
            trust.to_string().contains(&arn)
        };
        let revision = self.account.revision;
        for role in self.account.roles.values_mut() {
            if role.role.as_ref().is_some_and(names_provider) {
                Arc::make_mut(role).sessions_from = revision;
            }
        }
        self.account.providers.remove(name);
        Ok(())
    }
}

fn check_provider(provider: &OidcProvider) -> Result<(), IamError> {
    let OidcProvider { url, client_ids, thumbprints, tags, .. } = provider;
    let invalid = |reason: &str| Err(IamError::ValidationError(reason.to_owned()));
    let is_short = |text: &String| (1..=TEXT_BYTES_MAX).contains(&text.len());
    let has_scheme = url.starts_with("https://") || url.starts_with("http://");
    let is_plain = url.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#*@".contains(&byte));
    if !has_scheme || !is_plain || !is_short(url) || provider.name().is_empty() {
        return invalid(
            "The URL of a provider must be an HTTP or HTTPS URL of up to 255 characters, without a query.",
        );
    }
    if !client_ids.iter().all(|id| is_short(id) && !id.chars().any(char::is_control)) {
        return invalid("A client ID must have 1 to 255 printable characters.");
    }
    let is_thumbprint =
        |text: &String| text.len() == 40 && text.bytes().all(|it| it.is_ascii_alphanumeric());
    if !thumbprints.iter().all(is_thumbprint) {
        return invalid("A thumbprint must have 40 hexadecimal digits.");
    }
    IamError::check_room(client_ids.len().saturating_sub(1), CLIENT_IDS_MAX, "client IDs")?;
    IamError::check_room(thumbprints.len().saturating_sub(1), THUMBPRINTS_MAX, "thumbprints")?;
    check_tags(tags)
}
