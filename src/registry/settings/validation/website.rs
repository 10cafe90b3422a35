//! The validation of a website configuration.

use quorate_base::types::KEY_BYTES_MAX;

use super::{Checked, InvalidSetting, argument, rejected};
use crate::settings::{KeyReplacement, RoutingRule, Website, WebsiteDocuments, WebsiteProtocol};

const RULES_MAX: usize = 50;
const HOST_BYTES_MAX: usize = 255;
/// The statuses that browsers follow as redirects.
const REDIRECT_STATUSES: [u16; 5] = [301, 302, 303, 307, 308];

/// A website configuration as its author wrote it.
#[derive(Debug)]
pub struct WebsiteInput {
    /// The host and the protocol to which every request is redirected.
    pub redirect_all: Option<RedirectInput>,
    /// The name of the index documents.
    pub index_suffix: Option<String>,
    /// The key of the error page.
    pub error_key: Option<String>,
    /// The routing rules.
    pub rules: Option<Vec<RoutingRuleInput>>,
}

/// A routing rule as its author wrote it.
#[derive(Debug)]
pub struct RoutingRuleInput {
    /// The prefix that the requested key must have.
    pub key_prefix: Option<String>,
    /// The status with which the request must have failed.
    pub error_status: Option<String>,
    /// The redirect.
    pub redirect: RedirectInput,
}

/// A redirect as its author wrote it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RedirectInput {
    /// The target host.
    pub host: Option<String>,
    /// The target protocol.
    pub protocol: Option<String>,
    /// The text that replaces the rule's prefix.
    pub replace_prefix: Option<String>,
    /// The text that replaces the whole key.
    pub replace_key: Option<String>,
    /// The status of the response.
    pub status: Option<String>,
}

impl WebsiteInput {
    /// Returns the configuration in its stored form.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate(self) -> Result<Website, InvalidSetting> {
        if let Some(redirect) = self.redirect_all {
            if self.index_suffix.is_some() || self.error_key.is_some() || self.rules.is_some() {
                let message = "RedirectAllRequestsTo cannot be provided in conjunction with other \
                               Routing/Redirect rules.";
                return Err(argument("RedirectAllRequestsTo", "", message));
            }
            let missing = InvalidSetting::OutsideSchema("a redirect of all requests needs a host");
            let host = redirect.host()?.ok_or(missing)?;
            return Ok(Website::RedirectAll { host, protocol: redirect.protocol()? });
        }
        let Some(index_suffix) = key_text("Suffix", self.index_suffix)? else {
            let message = "A value for IndexDocument Suffix must be provided if \
                           RedirectAllRequestsTo is empty";
            return Err(argument("IndexDocument", "", message));
        };
        if index_suffix.is_empty() || index_suffix.contains('/') {
            let message = "The IndexDocument Suffix is not well formed. It must not be empty or \
                           contain a slash.";
            return Err(argument("IndexDocument", &index_suffix, message));
        }
        let error_key = key_text("Key", self.error_key)?;
        if error_key.as_deref() == Some("") {
            let message = "The ErrorDocument Key is not well formed. It must not be empty.";
            return Err(argument("ErrorDocument", "", message));
        }
        let rules = self.rules.unwrap_or_default();
        if rules.len() > RULES_MAX {
            return Err(rejected(format!(
                "{} routing rules provided, the number of routing rules in a website configuration \
                 is limited to {RULES_MAX}.",
                rules.len()
            )));
        }
        let rules = rules.into_iter().map(RoutingRuleInput::validate).collect::<Checked<_>>()?;
        Ok(Website::Objects(WebsiteDocuments { index_suffix, error_key, rules }))
    }
}

impl RoutingRuleInput {
    fn validate(self) -> Checked<RoutingRule> {
        let Self { key_prefix, error_status, redirect } = self;
        if redirect == RedirectInput::default() {
            return Err(rejected("Redirect must contain at least one element."));
        }
        Ok(RoutingRule {
            replacement: redirect.replacement()?,
            host: redirect.host()?,
            protocol: redirect.protocol()?,
            redirect_status: status(
                redirect.status,
                |it| REDIRECT_STATUSES.contains(it),
                "HttpRedirectCode must be 301, 302, 303, 307 or 308.",
            )?,
            key_prefix: key_text("KeyPrefixEquals", key_prefix)?,
            error_status: status(
                error_status,
                |it| (400..=599).contains(it),
                "HttpErrorCodeReturnedEquals must be between 400 and 599.",
            )?,
        })
    }
}

impl RedirectInput {
    fn replacement(&self) -> Checked<Option<KeyReplacement>> {
        let prefix = key_text("ReplaceKeyPrefixWith", self.replace_prefix.clone())?;
        match (prefix, key_text("ReplaceKeyWith", self.replace_key.clone())?) {
            (Some(_), Some(_)) => {
                Err(rejected("You can only define ReplaceKeyPrefix or ReplaceKey but not both."))
            }
            (prefix, key) => {
                Ok(prefix.map(KeyReplacement::Prefix).or(key.map(KeyReplacement::Key)))
            }
        }
    }

    fn host(&self) -> Checked<Option<String>> {
        let Some(host) = self.host.as_deref().map(str::trim) else { return Ok(None) };
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
        if (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_allowed) {
            return Ok(Some(host.to_owned()));
        }
        Err(rejected(
            "HostName must be a host name with an optional port, without a protocol or a path.",
        ))
    }

    fn protocol(&self) -> Checked<Option<WebsiteProtocol>> {
        match self.protocol.as_deref().map(str::trim) {
            None => Ok(None),
            Some("http") => Ok(Some(WebsiteProtocol::Http)),
            Some("https") => Ok(Some(WebsiteProtocol::Https)),
            Some(_) => Err(rejected(
                "Invalid protocol, protocol can be http or https. If not defined the protocol will \
                 be selected automatically.",
            )),
        }
    }
}

/// Checks the length of a key, or of a part of one.
fn key_text(name: &'static str, text: Option<String>) -> Checked<Option<String>> {
    if text.as_ref().is_some_and(|it| it.len() > KEY_BYTES_MAX) {
        let message = format!("{name} must not be longer than {KEY_BYTES_MAX} bytes.");
        return Err(argument(name, "", message));
    }
    Ok(text)
}

/// Parses an HTTP status, and fails with `message` unless it is allowed.
fn status(
    text: Option<String>,
    is_allowed: fn(&u16) -> bool,
    message: &str,
) -> Checked<Option<u16>> {
    let status = text.map(|text| text.trim().parse().ok().filter(is_allowed));
    status.map(|status| status.ok_or_else(|| rejected(message))).transpose()
}
