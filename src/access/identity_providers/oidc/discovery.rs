//! The configuration of an issuer, and its OpenID Connect discovery document.
//!
//! A node follows an address from the document only if the operator configured an address with the
//! same scheme, host and port. The issuer therefore cannot direct a node to another server.

use std::path::PathBuf;

use http::Uri;
use serde::Deserialize;

/// The operator's settings for one issuer.
#[derive(Clone, Debug, Default)]
pub struct IssuerSettings {
    /// The issuer identifier, which the `iss` claim must equal.
    pub url: String,
    /// The address of the discovery document, if it is not at the standard path below `url`.
    pub discovery_url: Option<String>,
    /// The address of the key set, which overrides the discovery document.
    pub jwks_url: Option<String>,
    /// A file with the key set, which replaces requests to the issuer.
    pub jwks_file: Option<PathBuf>,
    /// The address of the token endpoint, which overrides the discovery document.
    pub token_url: Option<String>,
    /// The rules for sessions without a role, or `None` if the issuer's tokens need a role.
    pub policy_claim: Option<PolicyClaim>,
    /// Whether the console signs users in through this issuer.
    pub serves_console: bool,
    /// The endpoint from which the console reads further claims.
    pub user_info: UserInfoSource,
}

/// The operator's choice of a UserInfo endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum UserInfoSource {
    /// The endpoint in the discovery document, if it is on a configured server.
    #[default]
    Discovered,
    /// No endpoint.
    Off,
    /// The endpoint with this URL.
    Url(String),
}

impl UserInfoSource {
    /// Returns the value as it is written in the configuration.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Discovered => "auto",
            Self::Off => "off",
            Self::Url(url) => url,
        }
    }
}

impl TryFrom<String> for UserInfoSource {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.as_str() {
            "auto" => Ok(Self::Discovered),
            "off" => Ok(Self::Off),
            url if Origin::of(url).is_some() => Ok(Self::Url(text)),
            _ => Err("expected auto, off, or an HTTP or HTTPS URL"),
        }
    }
}

/// The way in which a confidential client sends its secret (RFC 6749, section 2.3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientAuthentication {
    /// The `Authorization` header.
    Basic,
    /// The form in the request body.
    Post,
}

/// The rules for sessions whose policies a claim names.
#[derive(Clone, Debug)]
pub struct PolicyClaim {
    /// The name of the claim.
    pub claim: String,
    /// The account of the sessions and their policies: its number, or a root access key ID.
    pub account: String,
    /// The accepted audiences.
    pub client_ids: Vec<String>,
}

/// The error for a discovery document that cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DiscoveryError {
    #[error("the response is not an OpenID Connect discovery document")]
    Malformed,
    #[error("the discovery document names a different issuer, {0:?}")]
    OtherIssuer(String),
    #[error("the discovery document has no valid {0}")]
    Missing(&'static str),
    #[error("the discovered address {url:?} is on another server; set {key} to allow it")]
    OtherOrigin { url: String, key: &'static str },
}

/// The fields of a discovery document that a node uses.
#[derive(Deserialize)]
pub(super) struct Discovery {
    issuer: String,
    jwks_uri: Option<String>,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    userinfo_endpoint: Option<String>,
}

/// The endpoints of the authorization code flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FlowEndpoints {
    /// The address to which the browser is sent. A node never connects to it.
    pub(super) authorization: String,
    /// The address at which a node exchanges a code for tokens.
    pub(super) token: String,
    /// The methods of client authentication to try, in order. The list is never empty.
    pub(super) authentication: &'static [ClientAuthentication],
    /// The address at which a node reads further claims.
    pub(super) user_info: Option<String>,
}

/// The scheme, host and port of an HTTP or HTTPS URL.
#[derive(Debug, PartialEq, Eq)]
pub struct Origin {
    /// Whether the scheme is `https`.
    pub is_encrypted: bool,
    /// The host in lower case. An IPv6 address has brackets.
    pub host: String,
    port: u16,
}

impl Origin {
    /// Returns `None` unless `url` is an absolute HTTP or HTTPS URL without user information and
    /// without a fragment.
    pub fn of(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok().filter(|_| !url.contains('#'))?;
        let authority = uri.authority().filter(|it| !it.as_str().contains('@'))?;
        let (is_encrypted, default_port) = match uri.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let has_port = authority.as_str() != authority.host();
        let port = if has_port { authority.port_u16()? } else { default_port };
        let host = authority.host().to_ascii_lowercase();
        (!host.is_empty()).then_some(Self { is_encrypted, host, port })
    }
}

impl IssuerSettings {
    pub(super) fn discovery_address(&self) -> String {
        let standard =
            || format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        self.discovery_url.clone().unwrap_or_else(standard)
    }

    /// Returns a discovered address if it is on a server that the operator configured. `key` is the
    /// configuration key with which the operator can allow a different address.
    fn allow(&self, url: &str, key: &'static str) -> Result<String, DiscoveryError> {
        let origin = Origin::of(url);
        let mut configured = std::iter::once(&self.url).chain(&self.discovery_url);
        match origin.is_some() && configured.any(|own| Origin::of(own) == origin) {
            true => Ok(url.to_owned()),
            false => Err(DiscoveryError::OtherOrigin { url: url.to_owned(), key }),
        }
    }
}

impl Discovery {
    pub(super) fn parse(document: &[u8], issuer: &IssuerSettings) -> Result<Self, DiscoveryError> {
        let found: Self =
            serde_json::from_slice(document).map_err(|_| DiscoveryError::Malformed)?;
        match found.issuer == issuer.url {
            true => Ok(found),
            false => Err(DiscoveryError::OtherIssuer(found.issuer)),
        }
    }

    pub(super) fn jwks_address(&self, issuer: &IssuerSettings) -> Result<String, DiscoveryError> {
        let url = self.jwks_uri.as_deref().ok_or(DiscoveryError::Missing("jwks_uri"))?;
        issuer.allow(url, "jwks_url")
    }

    pub(super) fn flow(&self, issuer: &IssuerSettings) -> Result<FlowEndpoints, DiscoveryError> {
        let token = match (&issuer.token_url, &self.token_endpoint) {
            (Some(configured), _) => configured.clone(),
            (None, Some(discovered)) => issuer.allow(discovered, "token_url")?,
            (None, None) => return Err(DiscoveryError::Missing("token_endpoint")),
        };
        // The console navigates to this address, so a scheme such as `javascript` must be rejected.
        let authorization =
            self.authorization_endpoint.clone().filter(|url| Origin::of(url).is_some());
        let authorization =
            authorization.ok_or(DiscoveryError::Missing("authorization_endpoint"))?;
        let user_info = match &issuer.user_info {
            UserInfoSource::Discovered => self.user_info_address(issuer, &token),
            UserInfoSource::Off => None,
            UserInfoSource::Url(url) => Some(url.clone()),
        };
        Ok(FlowEndpoints { authorization, token, authentication: self.authentication(), user_info })
    }

    fn authentication(&self) -> &'static [ClientAuthentication] {
        let listed = self.token_endpoint_auth_methods_supported.as_deref().unwrap_or_default();
        let supports = |method: &str| listed.iter().any(|it| it == method);
        match (supports("client_secret_basic"), supports("client_secret_post")) {
            (true, true) => &[ClientAuthentication::Basic, ClientAuthentication::Post],
            (false, true) => &[ClientAuthentication::Post],
            (_, false) => &[ClientAuthentication::Basic],
        }
    }

    /// Returns the UserInfo endpoint if it is on a configured server. If it shares a server with the
    /// token endpoint, the node reaches it at the server of `token`, which may be an internal address.
    fn user_info_address(&self, issuer: &IssuerSettings, token: &str) -> Option<String> {
        let url = self.userinfo_endpoint.as_deref()?;
        if Some(Origin::of(url)?) != self.token_endpoint.as_deref().and_then(Origin::of) {
            return issuer.allow(url, "oidc.console_userinfo").ok();
        }
        let mut parts = token.parse::<Uri>().ok()?.into_parts();
        parts.path_and_query = url.parse::<Uri>().ok()?.into_parts().path_and_query;
        Some(Uri::from_parts(parts).ok()?.to_string())
    }
}
