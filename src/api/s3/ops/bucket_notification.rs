//! The GetBucketNotificationConfiguration and PutBucketNotificationConfiguration operations.
//!
//! A configuration names targets by ARN. No response reveals a target's address or state, or
//! whether a target exists that the bucket may not use.

use http::StatusCode;
use ring::digest::{SHA256, digest};

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::event_filters::{as_written, to_stored};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Element, Schema};
use quorate_base::types::SortSmall;
use quorate_cluster::tables::Level;
use quorate_network::xml::Xml;
use quorate_registry::settings::{
    BucketSettings, DestinationKind, NotificationRule, Purpose, SubscriptionRules,
};
use quorate_registry::{BucketRecord, Registry, TargetKind};

/// The size limit for the document, in bytes. Every member stores the rules with the bucket.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;

/// Each kind of rule, with the names of its element and of the child that holds its ARN.
const KINDS: [(DestinationKind, &str, &str); 3] = [
    (DestinationKind::Topic, "TopicConfiguration", "Topic"),
    (DestinationKind::Queue, "QueueConfiguration", "Queue"),
    (DestinationKind::Lambda, "CloudFunctionConfiguration", "CloudFunction"),
];

const ID: Schema = Schema::text("Id");
const EVENT: Schema = Schema::text("Event").repeated();
const FILTER: Schema = Schema::of(
    "Filter",
    &[Schema::of(
        "S3Key",
        &[Schema::of("FilterRule", &[Schema::text("Name"), Schema::text("Value")]).repeated()],
    )],
);

const SCHEMA: Schema = Schema::of(
    "NotificationConfiguration",
    &[
        Schema::of("TopicConfiguration", &[ID, Schema::text("Topic"), EVENT, FILTER]).repeated(),
        Schema::of("QueueConfiguration", &[ID, Schema::text("Queue"), EVENT, FILTER]).repeated(),
        Schema::of(
            "CloudFunctionConfiguration",
            &[ID, Schema::text("CloudFunction"), EVENT, FILTER],
        )
        .repeated(),
        Schema::unsupported("EventBridgeConfiguration"),
    ],
);

/// The GetBucketNotificationConfiguration operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketNotificationConfiguration;

impl GetBucketNotificationConfiguration {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let mut rules: Vec<_> = stored_rules(call.bucket()?).iter().map(as_written).collect();
        rules.sort_small_by_key(|rule| rule.position);
        Ok(reply::xml(render(&rules)))
    }
}

fn stored_rules(bucket: &BucketRecord) -> Vec<NotificationRule> {
    let mut rules = Vec::new();
    for subscription in bucket.settings.subscriptions.iter() {
        if let SubscriptionRules::Notification(own) = &subscription.rules {
            rules.extend(own.iter().cloned());
        }
    }
    rules
}

fn render(rules: &[NotificationRule]) -> Xml {
    let mut xml = Xml::document("NotificationConfiguration");
    for (kind, element, destination) in KINDS {
        for rule in rules.iter().filter(|rule| rule.kind == kind) {
            xml.open(element).text("Id", &rule.id).text(destination, &rule.arn);
            for event in &rule.events {
                xml.text("Event", event);
            }
            render_filter(&mut xml, rule);
            xml.close();
        }
    }
    xml
}

fn render_filter(xml: &mut Xml, rule: &NotificationRule) {
    if rule.prefix.is_empty() && rule.suffix.is_empty() {
        return;
    }
    xml.open("Filter").open("S3Key");
    // Amazon S3 capitalizes the names, but `mc event rm` recognizes only lowercase names.
    for (name, value) in [("prefix", &rule.prefix), ("suffix", &rule.suffix)] {
        if !value.is_empty() {
            xml.open("FilterRule").text("Name", name).text("Value", value).close();
        }
    }
    xml.close().close();
}

/// The PutBucketNotificationConfiguration operation, whose parameters are in the request body. A
/// document without rules turns notifications off.
#[derive(Debug)]
pub(crate) struct PutBucketNotificationConfiguration;

impl PutBucketNotificationConfiguration {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let rules = parse(&read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?)?;
        let current = call.registry().bucket_at_principal(call.bucket()?).await?;
        let bucket: &BucketRecord = &current;
        if bucket.level != Level::Strong {
            return match rules.is_empty() {
                true => Ok(reply::empty(StatusCode::OK)),
                false => Err(S3Error::needs_strong(&format!(
                    "Notifications require the consistency level 'strong', not '{}'",
                    bucket.level
                ))),
            };
        }
        let (stored, agent) =
            (stored_rules(bucket), call.request.header("user-agent").unwrap_or_default());
        let rules: Vec<_> = rules
            .into_iter()
            .map(|rule| to_stored(rule, &stored, agent))
            .collect::<Result<_, _>>()?;
        let wanted = group_by_target(call.registry(), bucket, rules)?;
        let edit = |settings: &mut BucketSettings| {
            settings.subscriptions.replace(Purpose::Notification, wanted.clone());
            Ok(())
        };
        call.registry().change_settings_fenced(bucket, edit).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// Resolves the ARNs, and returns the rules of each target.
fn group_by_target(
    registry: &Registry,
    bucket: &BucketRecord,
    rules: Vec<NotificationRule>,
) -> Result<Vec<(String, SubscriptionRules)>, S3Error> {
    let mut groups: Vec<(String, Vec<NotificationRule>)> = Vec::new();
    for rule in rules {
        let target = registry.target_by_arn(&rule.arn);
        let target = target.filter(|it| it.kind() != TargetKind::S3 && it.allows(bucket));
        let target = target.ok_or_else(|| {
            let message = "Unable to validate the following destination configurations: the ARN \
                           does not name an event target that this bucket may use. Ask the operator \
                           for the ARN that 'quorate target list' shows.";
            S3Error::argument("ARN", &rule.arn, message)
        })?;
        match groups.iter_mut().find(|(name, _)| *name == target.name) {
            None => groups.push((target.name.clone(), vec![rule])),
            // Unlike Amazon S3, Quorate lets rules overlap if their targets differ.
            Some((_, others)) if others.iter().any(|other| other.overlaps(&rule)) => {
                return Err(rule.overlap_error().into());
            }
            Some((_, others)) => others.push(rule),
        }
    }
    let subscription = |(name, rules)| (name, SubscriptionRules::Notification(rules));
    Ok(groups.into_iter().map(subscription).collect())
}

pub(super) fn parse(document: &[u8]) -> Result<Vec<NotificationRule>, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    NotificationRule::check_count(root.children.len())?;
    let mut rules: Vec<NotificationRule> = Vec::new();
    for (element, position) in root.children.iter().zip(0..) {
        let rule = parse_rule(element, position)?;
        // A derived ID repeats only if the whole rule does.
        let is_derived = element.child("Id").is_none_or(str::is_empty);
        if is_derived && rules.iter().any(|other| other.id == rule.id) {
            return Err(rule.overlap_error().into());
        }
        rule.validate(&rules)?;
        rules.push(rule);
    }
    Ok(rules)
}

fn parse_rule(element: &Element, position: u16) -> Result<NotificationRule, S3Error> {
    let found = KINDS.into_iter().find(|kind| kind.1 == element.name);
    let (kind, _, destination) = found.ok_or(Code::MalformedXml)?;
    let arn = element.child(destination).ok_or(Code::MalformedXml)?.trim().to_owned();
    let events: Vec<_> = element.all("Event").map(|event| event.text.trim().to_owned()).collect();
    let (prefix, suffix) = parse_filter(element)?;
    let id = match element.child("Id").filter(|id| !id.is_empty()) {
        Some(id) => id.to_owned(),
        // A derived ID makes a repeated request leave the configuration unchanged.
        None => {
            let identity = format!("{:?}", (&arn, &events, &prefix, &suffix));
            hex::encode(&digest(&SHA256, identity.as_bytes()).as_ref()[..16])
        }
    };
    Ok(NotificationRule { id, arn, events, prefix, suffix, kind, position, ..<_>::default() })
}

/// Returns the prefix and the suffix of a rule.
fn parse_filter(rule: &Element) -> Result<(String, String), S3Error> {
    let (mut prefix, mut suffix) = (None, None);
    let keys = rule.all("Filter").flat_map(|filter| filter.all("S3Key"));
    for filter in keys.flat_map(|key| key.all("FilterRule")) {
        let name = filter.child("Name").unwrap_or_default().trim();
        let invalid = |message: String| S3Error::argument("FilterRule.Name", name, message);
        let slot = match name.to_ascii_lowercase().as_str() {
            "prefix" => &mut prefix,
            "suffix" => &mut suffix,
            _ => return Err(invalid("The filter rule name must be prefix or suffix.".to_owned())),
        };
        let value = filter.child("Value").unwrap_or_default();
        if slot.replace(value.to_owned()).is_some() {
            return Err(invalid(format!("Cannot specify more than one {name} rule in a filter.")));
        }
    }
    Ok((prefix.unwrap_or_default(), suffix.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::{Code, parse, render};

    fn document(rules: &str) -> Vec<u8> {
        format!("<NotificationConfiguration>{rules}</NotificationConfiguration>").into_bytes()
    }

    fn filter(name: &str) -> String {
        format!("<FilterRule><Name>{name}</Name><Value> a&amp;/</Value></FilterRule>")
    }

    #[test]
    fn rendered_rules_parse_to_the_same_rules() {
        let rules = parse(&document(&format!(
            "<TopicConfiguration><Topic>t</Topic><Event>s3:ObjectRemoved:*</Event>\
             <Filter><S3Key>{}</S3Key></Filter></TopicConfiguration>\
             <CloudFunctionConfiguration><Id>x</Id><CloudFunction>f</CloudFunction>\
             <Event>s3:ObjectAccessed:*</Event><Filter><S3Key/></Filter>\
             </CloudFunctionConfiguration>",
            filter("Prefix")
        )));
        let rules = rules.unwrap();

        assert_eq!((rules[0].prefix.as_str(), rules[0].id.len()), (" a&/", 32));
        assert_eq!(parse(render(&rules).finish().as_bytes()).unwrap(), rules);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let put = "<Event>s3:ObjectCreated:Put</Event>";
        let filtered = |rules: String| format!("{put}<Filter><S3Key>{rules}</S3Key></Filter>");
        for (inner, code) in [
            (String::new(), Code::MalformedXml),
            ("<Event>s3:Object*</Event>".to_owned(), Code::InvalidArgument),
            ("<Event>s3:Replication:*</Event>".to_owned(), Code::NotImplemented),
            (filtered(filter("infix")), Code::InvalidArgument),
            (filtered(filter("suffix") + &filter("Suffix")), Code::InvalidArgument),
        ] {
            let rule = format!("<QueueConfiguration><Queue>q</Queue>{inner}</QueueConfiguration>");
            assert_eq!(parse(&document(&rule)).unwrap_err().code, code, "{inner}");
        }
    }
}
