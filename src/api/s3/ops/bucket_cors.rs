//! The GetBucketCors, PutBucketCors and DeleteBucketCors operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Element, Schema};
use quorate_network::xml::Xml;
use quorate_registry::settings::{CorsRule, SettingsChange};

/// Size limit for a CORS document, as in AWS.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

const SCHEMA: Schema = Schema::of(
    "CORSConfiguration",
    &[Schema::of(
        "CORSRule",
        &[
            Schema::text("ID"),
            Schema::text("AllowedOrigin").repeated(),
            Schema::text("AllowedMethod").repeated(),
            Schema::text("AllowedHeader").repeated(),
            Schema::text("ExposeHeader").repeated(),
            Schema::text("MaxAgeSeconds"),
        ],
    )
    .repeated()],
);

/// The GetBucketCors operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketCors;

impl GetBucketCors {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        match &bucket.settings.cors[..] {
            [] => Err(S3Error::for_bucket(Code::NoSuchCorsConfiguration, bucket)),
            rules => Ok(reply::xml(document(rules))),
        }
    }
}

/// The PutBucketCors operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketCors;

impl PutBucketCors {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let rules = SettingsChange::Cors(parse(&document)?);
        call.registry().change_settings(call.bucket()?, rules).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// The DeleteBucketCors operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketCors;

impl DeleteBucketCors {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let none = SettingsChange::Cors(Vec::new());
        call.registry().change_settings(call.bucket()?, none).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// Parses the rules of a `CORSConfiguration`.
pub(super) fn parse(document: &[u8]) -> Result<Vec<CorsRule>, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    CorsRule::check_count(root.children.len())?;
    root.children.iter().map(rule).collect()
}

fn rule(element: &Element) -> Result<CorsRule, S3Error> {
    let texts = |name| element.all(name).map(|child| child.text.trim().to_owned()).collect();
    let max_age = element.child("MaxAgeSeconds").map(|text| text.trim().parse());
    let rule = CorsRule {
        id: element.child("ID").map(|id| id.trim().to_owned()),
        origins: texts("AllowedOrigin"),
        methods: texts("AllowedMethod"),
        headers: texts("AllowedHeader"),
        exposed: texts("ExposeHeader"),
        max_age: max_age.transpose().map_err(|_| Code::MalformedXml)?,
    };
    rule.validate()?;
    Ok(rule)
}

fn document(rules: &[CorsRule]) -> Xml {
    let mut xml = Xml::document("CORSConfiguration");
    for rule in rules {
        xml.open("CORSRule");
        if let Some(id) = &rule.id {
            xml.text("ID", id);
        }
        let lists = [
            ("AllowedMethod", &rule.methods),
            ("AllowedOrigin", &rule.origins),
            ("AllowedHeader", &rule.headers),
            ("ExposeHeader", &rule.exposed),
        ];
        for (name, texts) in lists {
            for text in texts {
                xml.text(name, text);
            }
        }
        if let Some(seconds) = rule.max_age {
            xml.value("MaxAgeSeconds", seconds);
        }
        xml.close();
    }
    xml
}

#[cfg(test)]
mod tests {
    use super::{document, parse};

    fn configuration(rule: &str) -> String {
        format!("<CORSConfiguration><CORSRule>{rule}</CORSRule></CORSConfiguration>")
    }

    #[test]
    fn rules_round_trip() {
        let text = configuration(
            "<ID>a</ID><AllowedMethod>GET</AllowedMethod><AllowedMethod>PUT</AllowedMethod>\
             <AllowedOrigin>https://*.example.org</AllowedOrigin><AllowedHeader>*</AllowedHeader>\
             <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>3000</MaxAgeSeconds>",
        );

        let rules = parse(text.as_bytes()).unwrap();

        assert_eq!(parse(document(&rules).finish().as_bytes()).unwrap(), rules);
        assert_eq!((rules[0].methods.len(), rules[0].max_age), (2, Some(3000)));
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let valid = "<AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin>";
        let code = |rule: &str| match parse(configuration(rule).as_bytes()) {
            Ok(_) => "",
            Err(error) => error.code.text(),
        };

        assert_eq!(code(valid), "");
        assert_eq!(code("<AllowedMethod>GET</AllowedMethod>"), "MalformedXML");
        assert_eq!(code(&format!("{valid}<Allowed>x</Allowed>")), "MalformedXML");
        assert_eq!(code(&format!("{valid}<MaxAgeSeconds>x</MaxAgeSeconds>")), "MalformedXML");
        assert_eq!(code(&valid.replace("GET", "PATCH")), "InvalidRequest");
        assert_eq!(code(&valid.replace('*', "*a*")), "InvalidRequest");
        assert_eq!(code(&format!("{valid}<ExposeHeader>x-*</ExposeHeader>")), "InvalidRequest");
        assert!(parse(b"<CORSConfiguration/>").is_err());
    }
}
