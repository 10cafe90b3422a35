//! The GetBucketWebsite, PutBucketWebsite and DeleteBucketWebsite operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Element, Schema};
use quorate_network::xml::Xml;
use quorate_registry::settings::{
    KeyReplacement, RedirectInput, RoutingRule, RoutingRuleInput, SettingsChange, Website,
    WebsiteDocuments, WebsiteInput, WebsiteProtocol,
};

/// Size limit for a website document, as in AWS.
const DOCUMENT_BYTES_MAX: usize = 128 << 10;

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
    let part = |name| root.all(name).next();
    let text = |parent, name| part(parent).map(|it| it.child(name).unwrap_or_default().to_owned());
    let rules = part("RoutingRules").map(|rules| rules.children.iter().map(rule).collect());
    let input = WebsiteInput {
        redirect_all: part("RedirectAllRequestsTo").map(redirect),
        index_suffix: text("IndexDocument", "Suffix"),
        error_key: text("ErrorDocument", "Key"),
        rules: rules.transpose()?,
    };
    Ok(input.validate()?)
}

fn rule(element: &Element) -> Result<RoutingRuleInput, S3Error> {
    let redirect = redirect(element.all("Redirect").next().ok_or(Code::MalformedXml)?);
    let condition = element.all("Condition").next();
    if condition.is_some_and(|it| it.children.is_empty()) {
        let message = "Condition cannot be empty. To redirect all requests without a condition, omit \
                       the Condition element.";
        return Err(S3Error::with(Code::InvalidRequest, message));
    }
    let text = |name| condition?.child(name).map(str::to_owned);
    let (key_prefix, error_status) = (text("KeyPrefixEquals"), text("HttpErrorCodeReturnedEquals"));
    Ok(RoutingRuleInput { key_prefix, error_status, redirect })
}

fn redirect(element: &Element) -> RedirectInput {
    let text = |name| element.child(name).map(str::to_owned);
    RedirectInput {
        host: text("HostName"),
        protocol: text("Protocol"),
        replace_prefix: text("ReplaceKeyPrefixWith"),
        replace_key: text("ReplaceKeyWith"),
        status: text("HttpRedirectCode"),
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
