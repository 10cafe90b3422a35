//! The GetBucketWebsite, PutBucketWebsite and DeleteBucketWebsite operations.

use std::ops::RangeInclusive;

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Element, Schema, Xml};
use quorate_registry::settings::{
    KeyReplacement, RoutingRule, SettingsChange, Website, WebsiteDocuments, WebsiteProtocol,
};

/// Size limit for a website document, as in AWS.
const DOCUMENT_BYTES_MAX: usize = 128 << 10;
const RULES_MAX: usize = 50;
/// Maximum length of a key, a prefix or a replacement, in bytes.
const KEY_BYTES_MAX: usize = 1024;
const HOST_BYTES_MAX: usize = 255;
/// The statuses that browsers follow as redirects.
const REDIRECT_STATUSES: [u16; 5] = [301, 302, 303, 307, 308];
const ERROR_STATUSES: RangeInclusive<u16> = 400..=599;

const CONDITION: Schema = Schema::of(
    "Condition",
    &[Schema::text("HttpErrorCodeReturnedEquals"), Schema::text("KeyPrefixEquals")],
);

const REDIRECT: Schema = Schema::of(
    "Redirect",
    &[
        Schema::text("HostName"),
        Schema::text("HttpRedirectCode"),
        Schema::text("Protocol"),
        Schema::text("ReplaceKeyPrefixWith"),
        Schema::text("ReplaceKeyWith"),
    ],
);

const SCHEMA: Schema = Schema::of(
    "WebsiteConfiguration",
    &[
        Schema::of("RedirectAllRequestsTo", &[Schema::text("HostName"), Schema::text("Protocol")]),
        Schema::of("IndexDocument", &[Schema::text("Suffix")]),
        Schema::of("ErrorDocument", &[Schema::text("Key")]),
        Schema::of("RoutingRules", &[Schema::of("RoutingRule", &[CONDITION, REDIRECT]).repeated()]),
    ],
);

/// The GetBucketWebsite operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketWebsite;

impl GetBucketWebsite {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        match &bucket.settings.website {
            None => Err(S3Error::for_bucket(Code::NoSuchWebsiteConfiguration, bucket)),
            Some(website) => Ok(reply::xml(document(website))),
        }
    }
}

/// The PutBucketWebsite operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketWebsite;

impl PutBucketWebsite {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let website = SettingsChange::Website(Some(parse(&document)?));
        call.registry().change_settings(call.bucket()?, website).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// The DeleteBucketWebsite operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketWebsite;

impl DeleteBucketWebsite {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        call.registry().change_settings(call.bucket()?, SettingsChange::Website(None)).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// Parses a `WebsiteConfiguration`.
pub(in crate::s3) fn parse(document: &[u8]) -> Result<Website, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    if let Some(redirect) = root.all("RedirectAllRequestsTo").next() {
        if root.children.len() > 1 {
            let message = "RedirectAllRequestsTo cannot be provided in conjunction with other \
                           Routing/Redirect rules.";
            return Err(S3Error::argument("RedirectAllRequestsTo", "", message));
        }
        let host = host(redirect)?.ok_or(Code::MalformedXml)?;
        return Ok(Website::RedirectAll { host, protocol: protocol(redirect)? });
    }
    let Some(index) = root.all("IndexDocument").next() else {
        let message = "A value for IndexDocument Suffix must be provided if RedirectAllRequestsTo \
                       is empty";
        return Err(S3Error::argument("IndexDocument", "", message));
    };
    let index_suffix = key_text(index, "Suffix")?.unwrap_or_default();
    if index_suffix.is_empty() || index_suffix.contains('/') {
        let message = "The IndexDocument Suffix is not well formed. It must not be empty or \
                       contain a slash.";
        return Err(S3Error::argument("IndexDocument", &index_suffix, message));
    }
    let error_key = root.all("ErrorDocument").next().map(|error| {
        let message = "The ErrorDocument Key is not well formed. It must not be empty.";
        let key = key_text(error, "Key")?.filter(|key| !key.is_empty());
        key.ok_or_else(|| S3Error::argument("ErrorDocument", "", message))
    });
    let error_key = error_key.transpose()?;
    let rules = root.all("RoutingRules").next().map_or(&[][..], |rules| &rules.children[..]);
    if rules.len() > RULES_MAX {
        let message = format!(
            "{} routing rules provided, the number of routing rules in a website configuration is \
             limited to {RULES_MAX}.",
            rules.len()
        );
        return Err(S3Error::with(Code::InvalidRequest, message));
    }
    let rules = rules.iter().map(rule).collect::<Result<_, _>>()?;
    Ok(Website::Objects(WebsiteDocuments { index_suffix, error_key, rules }))
}

fn rule(element: &Element) -> Result<RoutingRule, S3Error> {
    let invalid = |message: &'static str| S3Error::with(Code::InvalidRequest, message);
    let redirect = element.all("Redirect").next().ok_or(Code::MalformedXml)?;
    if redirect.children.is_empty() {
        return Err(invalid("Redirect must contain at least one element."));
    }
    let replacements =
        (key_text(redirect, "ReplaceKeyPrefixWith")?, key_text(redirect, "ReplaceKeyWith")?);
    let replacement = match replacements {
        (Some(_), Some(_)) => {
            return Err(invalid(
                "You can only define ReplaceKeyPrefix or ReplaceKey but not both.",
            ));
        }
        (prefix, key) => prefix.map(KeyReplacement::Prefix).or(key.map(KeyReplacement::Key)),
    };
    let is_redirect = |status| REDIRECT_STATUSES.contains(&status);
    let mut rule = RoutingRule {
        host: host(redirect)?,
        protocol: protocol(redirect)?,
        replacement,
        redirect_status: status(
            redirect,
            "HttpRedirectCode",
            (is_redirect, "301, 302, 303, 307 or 308"),
        )?,
        ..RoutingRule::default()
    };
    if let Some(condition) = element.all("Condition").next() {
        if condition.children.is_empty() {
            return Err(invalid(
                "Condition cannot be empty. To redirect all requests without a condition, omit \
                 the Condition element.",
            ));
        }
        let errors = (|status| ERROR_STATUSES.contains(&status), "between 400 and 599");
        rule.key_prefix = key_text(condition, "KeyPrefixEquals")?;
        rule.error_status = status(condition, "HttpErrorCodeReturnedEquals", errors)?;
    }
    Ok(rule)
}

/// Returns the text of the child `name`, which is a key or a part of one.
fn key_text(parent: &Element, name: &str) -> Result<Option<String>, S3Error> {
    match parent.child(name) {
        Some(text) if text.len() > KEY_BYTES_MAX => {
            let message = format!("{name} must not be longer than {KEY_BYTES_MAX} bytes.");
            Err(S3Error::argument(name, "", message))
        }
        text => Ok(text.map(str::to_owned)),
    }
}

/// Parses the HTTP status in the child `name`. `allowed` describes the statuses that `is_allowed`
/// accepts.
fn status(
    parent: &Element,
    name: &str,
    (is_allowed, allowed): (impl Fn(u16) -> bool, &str),
) -> Result<Option<u16>, S3Error> {
    let Some(text) = parent.child(name) else { return Ok(None) };
    match text.trim().parse::<u16>() {
        Ok(status) if is_allowed(status) => Ok(Some(status)),
        _ => Err(S3Error::with(Code::InvalidRequest, format!("{name} must be {allowed}."))),
    }
}

fn host(parent: &Element) -> Result<Option<String>, S3Error> {
    let Some(host) = parent.child("HostName").map(str::trim) else { return Ok(None) };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    if (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_allowed) {
        return Ok(Some(host.to_owned()));
    }
    let message =
        "HostName must be a host name with an optional port, without a protocol or a path.";
    Err(S3Error::with(Code::InvalidRequest, message))
}

fn protocol(parent: &Element) -> Result<Option<WebsiteProtocol>, S3Error> {
    match parent.child("Protocol").map(str::trim) {
        None => Ok(None),
        Some("http") => Ok(Some(WebsiteProtocol::Http)),
        Some("https") => Ok(Some(WebsiteProtocol::Https)),
        Some(_) => {
            let message = "Invalid protocol, protocol can be http or https. If not defined the \
                           protocol will be selected automatically.";
            Err(S3Error::with(Code::InvalidRequest, message))
        }
    }
}

/// Renders a `WebsiteConfiguration`.
pub(in crate::s3) fn document(website: &Website) -> Xml {
    let mut xml = Xml::document("WebsiteConfiguration");
    match website {
        Website::RedirectAll { host, protocol } => {
            xml.open("RedirectAllRequestsTo").text("HostName", host);
            optional(&mut xml, "Protocol", protocol.map(WebsiteProtocol::scheme));
            xml.close();
        }
        Website::Objects(WebsiteDocuments { index_suffix, error_key, rules }) => {
            xml.open("IndexDocument").text("Suffix", index_suffix).close();
            if let Some(key) = error_key {
                xml.open("ErrorDocument").text("Key", key).close();
            }
            if !rules.is_empty() {
                xml.open("RoutingRules");
                rules.iter().for_each(|rule| write_rule(&mut xml, rule));
                xml.close();
            }
        }
    }
    xml
}

fn write_rule(xml: &mut Xml, rule: &RoutingRule) {
    let number = |status: Option<u16>| status.map(|status| status.to_string());
    xml.open("RoutingRule");
    if rule.key_prefix.is_some() || rule.error_status.is_some() {
        xml.open("Condition");
        optional(xml, "HttpErrorCodeReturnedEquals", number(rule.error_status).as_deref());
        optional(xml, "KeyPrefixEquals", rule.key_prefix.as_deref());
        xml.close();
    }
    xml.open("Redirect");
    optional(xml, "HostName", rule.host.as_deref());
    optional(xml, "HttpRedirectCode", number(rule.redirect_status).as_deref());
    optional(xml, "Protocol", rule.protocol.map(WebsiteProtocol::scheme));
    match &rule.replacement {
        Some(KeyReplacement::Prefix(text)) => optional(xml, "ReplaceKeyPrefixWith", Some(text)),
        Some(KeyReplacement::Key(text)) => optional(xml, "ReplaceKeyWith", Some(text)),
        None => {}
    }
    xml.close().close();
}

fn optional(xml: &mut Xml, name: &'static str, text: Option<&str>) {
    if let Some(text) = text {
        xml.text(name, text);
    }
}

#[cfg(test)]
mod tests {
    use super::{document, parse};

    const INDEX: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";

    fn configuration(content: &str) -> String {
        format!("<WebsiteConfiguration>{content}</WebsiteConfiguration>")
    }

    fn with_rules(rule: &str, count: usize) -> String {
        let rules = format!("<RoutingRule>{rule}</RoutingRule>").repeat(count);
        format!("{INDEX}<RoutingRules>{rules}</RoutingRules>")
    }

    #[test]
    fn a_configuration_is_rendered_as_it_was_given() {
        let rule = "<Condition><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>\
            <KeyPrefixEquals>a&amp;b</KeyPrefixEquals></Condition><Redirect>\
            <HostName>example.org:8443</HostName><HttpRedirectCode>302</HttpRedirectCode>\
            <Protocol>https</Protocol><ReplaceKeyWith>c</ReplaceKeyWith></Redirect>";
        let redirect = "<RedirectAllRequestsTo><HostName>a</HostName></RedirectAllRequestsTo>";
        for content in [with_rules(rule, 50), redirect.to_owned()] {
            let website = parse(configuration(&content).as_bytes()).unwrap();

            assert!(document(&website).finish().contains(&content), "{content}");
        }
    }

    #[test]
    fn invalid_configurations_are_rejected() {
        let redirect = |content: &str| with_rules(&format!("<Redirect>{content}</Redirect>"), 1);
        let to_host = "<Redirect><HostName>a</HostName></Redirect>";
        for (content, code) in [
            (String::new(), "InvalidArgument"),
            (INDEX.replace("index", "a/b"), "InvalidArgument"),
            (INDEX.replace("index", &"a".repeat(1024)), "InvalidArgument"),
            (format!("{INDEX}<ErrorDocument/>"), "InvalidArgument"),
            (format!("{INDEX}<RedirectAllRequestsTo/>"), "InvalidArgument"),
            ("<RedirectAllRequestsTo/>".to_owned(), "MalformedXML"),
            (with_rules("", 1), "MalformedXML"),
            (with_rules(to_host, 51), "InvalidRequest"),
            (with_rules(&format!("<Condition/>{to_host}"), 1), "InvalidRequest"),
            (redirect(""), "InvalidRequest"),
            (redirect("<HostName>a&#10;b</HostName>"), "InvalidRequest"),
            (redirect("<Protocol>ftp</Protocol>"), "InvalidRequest"),
            (redirect("<HttpRedirectCode>200</HttpRedirectCode>"), "InvalidRequest"),
            (redirect("<ReplaceKeyWith/><ReplaceKeyPrefixWith/>"), "InvalidRequest"),
        ] {
            let error = parse(configuration(&content).as_bytes()).unwrap_err();

            assert_eq!(error.code.text(), code, "{content}");
        }
    }
}
