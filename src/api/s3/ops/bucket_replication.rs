//! The GetBucketReplication, PutBucketReplication and DeleteBucketReplication operations.
//!
//! A rule with a `Filter` uses the current schema. A rule without one uses the first schema, which
//! has a top-level `Prefix` and replicates delete markers. MinIO's clients send every optional
//! element, so an empty element counts as absent.

use std::collections::BTreeMap;

use http::StatusCode;
use quorate_network::xml::Xml;
use quorate_registry::identities::CallContext;
use quorate_registry::settings::policy::S3_ARN_PREFIX;

use crate::s3::access::permission::Action;
use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::tagging::TAG;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Element, Schema};
use quorate_base::types::SortSmall;
use quorate_registry::settings::{
    Purpose, ReplicationRule, ReplicationRuleForm, StorageClass, Tags,
};
use quorate_registry::{BucketRecord, TargetKind};

/// Size limit for the document. Every node keeps the rules in memory.
const DOCUMENT_BYTES_MAX: usize = 512 << 10;

const STATUS: &[Schema] = &[Schema::text("Status")];

const FILTER: Schema = Schema::of(
    "Filter",
    &[Schema::text("Prefix"), TAG, Schema::of("And", &[Schema::text("Prefix"), TAG.repeated()])],
);

const DESTINATION: Schema = Schema::of(
    "Destination",
    &[
        Schema::text("Bucket"),
        Schema::text("StorageClass"),
        Schema::of("EncryptionConfiguration", &[Schema::text("ReplicaKmsKeyID")]),
        Schema::unsupported("Account"),
        Schema::unsupported("AccessControlTranslation"),
        Schema::unsupported("Metrics"),
        Schema::unsupported("ReplicationTime"),
    ],
);

const RULE: Schema = Schema::of(
    "Rule",
    &[
        Schema::text("ID"),
        Schema::text("Priority"),
        Schema::text("Prefix"),
        Schema::text("Status"),
        FILTER,
        DESTINATION,
        Schema::of("DeleteMarkerReplication", STATUS),
        Schema::of("DeleteReplication", STATUS),
        Schema::of("ExistingObjectReplication", STATUS),
        Schema::of(
            "SourceSelectionCriteria",
            &[
                Schema::of("SseKmsEncryptedObjects", STATUS),
                Schema::of("ReplicaModifications", STATUS),
            ],
        ),
    ],
);

const SCHEMA: Schema =
    Schema::of("ReplicationConfiguration", &[Schema::text("Role"), RULE.repeated()]);

/// The GetBucketReplication operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketReplication;

impl GetBucketReplication {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        let subscriptions = bucket.settings.subscriptions.of(Purpose::Replication);
        let mut rules: Vec<_> = subscriptions.flat_map(|it| it.replication_rules()).collect();
        rules.sort_small_by_key(|rule| rule.form.position);
        match rules.is_empty() {
            true => Err(S3Error::for_bucket(Code::ReplicationNotFound, bucket)),
            false => Ok(reply::xml(render(&rules))),
        }
    }
}

/// The PutBucketReplication operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketReplication;

impl PutBucketReplication {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let rules = parse(&read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?)?;
        let bucket: &BucketRecord = call.bucket()?;
        let mut by_target: BTreeMap<String, Vec<ReplicationRule>> = BTreeMap::new();
        for rule in rules {
            check_readable(&call, bucket, &rule)?;
            check_values_readable(&call, bucket, &rule)?;
            by_target.entry(target_of(&call, bucket, &rule)?).or_default().push(rule);
        }
        by_target.values().try_for_each(|rules| ReplicationRule::check_priorities(rules))?;
        call.registry().set_replication(bucket, &by_target).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// The DeleteBucketReplication operation, which also discards the pending changes.
#[derive(Debug)]
pub(crate) struct DeleteBucketReplication;

impl DeleteBucketReplication {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        call.registry().set_replication(call.bucket()?, &BTreeMap::new()).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// Checks that the caller may read everything that `rule` would copy. Otherwise the permission to
/// configure replication would include the permission to read any object, by way of the target.
fn check_readable(
    call: &Call,
    bucket: &BucketRecord,
    rule: &ReplicationRule,
) -> Result<(), S3Error> {
    let copies_history = bucket.is_versioned() && rule.existing_objects;
    let actions = [Some(Action::GetObject), copies_history.then_some(Action::GetObjectVersion)];
    for action in actions.into_iter().flatten().filter(|_| rule.enabled) {
        if !call.access.target()?.allows_prefix(action, &rule.prefix) {
            let message = format!(
                "The rule '{}' requires the permission {} for every object whose key starts with \
                 '{}'.",
                rule.id,
                action.name(),
                rule.prefix
            );
            return Err(S3Error::with(Code::AccessDenied, message));
        }
    }
    Ok(())
}

/// Rejects a rule that would copy key-value entries which a policy withholds from the caller.
fn check_values_readable(
    call: &Call,
    bucket: &BucketRecord,
    rule: &ReplicationRule,
) -> Result<(), S3Error> {
    let context = CallContext::new(call.shared.clock.wall(), call.peer)
        .with_request(&call.request)
        .with_resource_account(&bucket.owner.0);
    let range = format!("{S3_ARN_PREFIX}{}/{}", bucket.name, rule.prefix);
    let caller = call.caller.principal().filter(|_| rule.enabled && rule.tags.is_empty());
    if !caller.is_some_and(|it| it.withholds_under("kv:GetValue", &range, &context)) {
        return Ok(());
    }
    let message = format!(
        "The rule '{}' also copies key-value entries, and a policy withholds kv:GetValue on some \
         keys that start with '{}'.",
        rule.id, rule.prefix
    );
    Err(S3Error::with(Code::AccessDenied, message))
}

/// Returns the name of the rule's target. The error does not reveal whether the target exists.
fn target_of(
    call: &Call,
    bucket: &BucketRecord,
    rule: &ReplicationRule,
) -> Result<String, S3Error> {
    let target = call.registry().target_by_arn(&rule.arn);
    let target = target.filter(|target| target.kind() == TargetKind::S3 && target.allows(bucket));
    target.map(|target| target.name.clone()).ok_or_else(|| {
        let message = "The destination must be the ARN of an S3 target that this bucket may use. \
                       An operator creates a target with 'quorate target add NAME URL --bucket'.";
        S3Error::argument("Bucket", &rule.arn, message)
    })
}

/// Parses a `ReplicationConfiguration`.
///
/// # Errors
/// Returns `MalformedXML`, `InvalidRequest`, `InvalidArgument`, `InvalidTag` or `NotImplemented`.
fn parse(document: &[u8]) -> Result<Vec<ReplicationRule>, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let mut rules = Vec::new();
    for (position, element) in root.all("Rule").enumerate() {
        let rule = parse_rule(element, position)?;
        rule.validate(&rules)?;
        rules.push(rule);
    }
    let first: &mut ReplicationRule = rules.first_mut().ok_or(Code::MalformedXml)?;
    first.form.role = name_in(&root, "Role")?.unwrap_or_default();
    Ok(rules)
}

fn parse_rule(rule: &Element, position: usize) -> Result<ReplicationRule, S3Error> {
    let filter = descendant(rule, &["Filter"]);
    let (prefix, tags) = match (filter, rule.child("Prefix")) {
        (Some(filter), None | Some("")) => parse_filter(filter)?,
        (Some(_), Some(_)) => return Err(Code::MalformedXml.into()),
        (None, prefix) => (prefix.map(str::to_owned), Tags::default()),
    };
    let destination = descendant(rule, &["Destination"]).ok_or(Code::MalformedXml)?;
    let class = name_in(destination, "StorageClass")?.map(|name| {
        let invalid = S3Error::new(Code::InvalidStorageClass);
        name.parse::<StorageClass>()
            .map_err(|_| invalid.detail("StorageClassRequested", name.as_str()))
    });
    let encryption = descendant(destination, &["EncryptionConfiguration"]);
    let priority = rule.child("Priority").map(|text| text.trim().parse::<i32>());
    let priority = priority.transpose().map_err(|_| Code::MalformedXml)?;
    let criterion = |name| status(rule, &["SourceSelectionCriteria", name]);
    let form = ReplicationRuleForm {
        position,
        role: String::new(),
        has_filter: filter.is_some(),
        has_prefix: prefix.is_some(),
        has_priority: priority.is_some(),
        delete_markers: status(rule, &["DeleteMarkerReplication"])?,
        version_deletions: status(rule, &["DeleteReplication"])?,
        existing_objects: status(rule, &["ExistingObjectReplication"])?,
        kms_objects: criterion("SseKmsEncryptedObjects")?,
        replica_modifications: criterion("ReplicaModifications")?,
    };
    Ok(ReplicationRule {
        id: name_in(rule, "ID")?.unwrap_or_else(|| format!("rule-{}", position + 1)),
        arn: name_in(destination, "Bucket")?.ok_or(Code::MalformedXml)?,
        enabled: status(rule, &[])?.ok_or(Code::MalformedXml)?,
        priority: priority.unwrap_or_default(),
        prefix: prefix.unwrap_or_default(),
        tags,
        delete_markers: form.delete_markers.unwrap_or(filter.is_none()),
        version_deletions: form.version_deletions == Some(true),
        existing_objects: form.existing_objects == Some(true),
        storage_class: class.transpose()?,
        kms_key: encryption.map(|it| name_in(it, "ReplicaKmsKeyID")).transpose()?.flatten(),
        form,
        ..ReplicationRule::default()
    })
}

/// Returns the prefix and the tags of a filter.
fn parse_filter(filter: &Element) -> Result<(Option<String>, Tags), S3Error> {
    let mut used = filter.children.iter().filter(|child| !is_blank(child));
    let scope = match (used.next(), used.next()) {
        (_, Some(_)) => return Err(Code::MalformedXml.into()),
        (Some(and), None) if and.name == "And" => and,
        _ => filter,
    };
    let pair = |tag: &Element| {
        let text = |name| tag.child(name).unwrap_or_default().to_owned();
        (text("Key"), text("Value"))
    };
    let tags = Tags::new(scope.all("Tag").filter(|tag| !is_blank(tag)).map(pair), Tags::OBJECT_MAX)
        .map_err(|error| S3Error::with(Code::InvalidTag, error.to_string()))?;
    Ok((scope.child("Prefix").map(str::to_owned), tags))
}

fn is_blank(element: &Element) -> bool {
    element.text.is_empty() && element.children.iter().all(is_blank)
}

fn descendant<'a>(element: &'a Element, path: &[&str]) -> Option<&'a Element> {
    path.iter().try_fold(element, |parent, name| parent.children.iter().find(|it| it.name == *name))
}

/// Returns whether the `Status` of the element at `path` is `Enabled`, or `None` if it is absent.
fn status(rule: &Element, path: &[&str]) -> Result<Option<bool>, S3Error> {
    match descendant(rule, path).and_then(|it| it.child("Status")).map(str::trim) {
        None | Some("") => Ok(None),
        Some("Enabled") => Ok(Some(true)),
        Some("Disabled") => Ok(Some(false)),
        Some(_) => Err(Code::MalformedXml.into()),
    }
}

/// Returns the text of the child `name`, or `None` if it is absent or empty.
fn name_in(parent: &Element, name: &str) -> Result<Option<String>, S3Error> {
    Ok(ReplicationRule::checked_name(name, parent.child(name))?)
}

fn render(rules: &[&ReplicationRule]) -> Xml {
    let mut xml = Xml::document("ReplicationConfiguration");
    xml.text("Role", rules.first().map_or("", |rule| &rule.form.role));
    for rule in rules {
        let form = &rule.form;
        xml.open("Rule").text("ID", &rule.id);
        if form.has_priority {
            xml.value("Priority", rule.priority);
        }
        render_selection(&mut xml, rule);
        xml.text("Status", status_name(Some(rule.enabled)));
        if form.kms_objects.or(form.replica_modifications).is_some() {
            xml.open("SourceSelectionCriteria");
            render_status(&mut xml, "SseKmsEncryptedObjects", form.kms_objects);
            render_status(&mut xml, "ReplicaModifications", form.replica_modifications);
            xml.close();
        }
        render_status(&mut xml, "ExistingObjectReplication", form.existing_objects);
        xml.open("Destination").text("Bucket", &rule.arn);
        if let Some(class) = rule.storage_class {
            xml.text("StorageClass", class.name());
        }
        if let Some(key) = &rule.kms_key {
            xml.open("EncryptionConfiguration").text("ReplicaKmsKeyID", key).close();
        }
        xml.close();
        render_status(&mut xml, "DeleteMarkerReplication", form.delete_markers);
        render_status(&mut xml, "DeleteReplication", form.version_deletions);
        xml.close();
    }
    xml
}

fn render_selection(xml: &mut Xml, rule: &ReplicationRule) {
    let has_and = rule.tags.len() + usize::from(rule.form.has_prefix) > 1;
    let wrappers = [rule.form.has_filter.then_some("Filter"), has_and.then_some("And")];
    for wrapper in wrappers.into_iter().flatten() {
        xml.open(wrapper);
    }
    if rule.form.has_prefix {
        xml.text("Prefix", &rule.prefix);
    }
    for (name, value) in rule.tags.iter() {
        xml.open("Tag").text("Key", name).text("Value", value).close();
    }
    for _ in wrappers.into_iter().flatten() {
        xml.close();
    }
}

fn render_status(xml: &mut Xml, name: &'static str, status: Option<bool>) {
    if status.is_some() {
        xml.open(name).text("Status", status_name(status)).close();
    }
}

const fn status_name(status: Option<bool>) -> &'static str {
    if matches!(status, Some(true)) { "Enabled" } else { "Disabled" }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{parse, render};
    use crate::s3::error::{Code, S3Error};
    use quorate_registry::settings::ReplicationRule;

    fn rules(bodies: &[&str]) -> Result<Vec<ReplicationRule>, S3Error> {
        let rule = |body: &&str| {
            format!(
                "<Rule><Status>Enabled</Status>{body}\
                 <Destination><Bucket>arn:aws:s3:::dr</Bucket></Destination></Rule>"
            )
        };
        let all: String = bodies.iter().map(rule).collect();
        let document =
            format!("<ReplicationConfiguration><Role>r</Role>{all}</ReplicationConfiguration>");
        parse(document.as_bytes())
    }

    #[test]
    fn only_the_first_schema_replicates_delete_markers_by_default() {
        let parsed = rules(&["<Prefix>a</Prefix>", "<Filter><Prefix>b</Prefix></Filter>"]).unwrap();

        assert_eq!((parsed[0].delete_markers, parsed[1].delete_markers), (true, false));
    }

    #[test]
    fn the_empty_elements_of_minio_clients_count_as_absent() {
        let body = "<Filter><Prefix>a</Prefix><And></And><Tag></Tag></Filter>\
                    <DeleteReplication><Status></Status></DeleteReplication>";

        let rule = rules(&[body]).unwrap().remove(0);

        assert_eq!((rule.prefix.as_str(), rule.tags.len()), ("a", 0));
        assert!(!rule.version_deletions);
    }

    #[test]
    fn ambiguous_rules_are_rejected() {
        let both = "<Filter><Prefix>a</Prefix><Tag><Key>k</Key><Value>v</Value></Tag></Filter>";
        assert_eq!(rules(&[both]).unwrap_err().code, Code::MalformedXml);
        let overlapping = rules(&["<Prefix>a</Prefix>", "<Prefix>ab</Prefix>"]).unwrap();
        let error = ReplicationRule::check_priorities(&overlapping).unwrap_err();
        assert_eq!(S3Error::from(error).code, Code::InvalidRequest);
        let disjoint = rules(&["<Prefix>a</Prefix>", "<Prefix>b</Prefix>"]).unwrap();
        assert!(ReplicationRule::check_priorities(&disjoint).is_ok());
    }

    proptest! {
        #[test]
        fn a_configuration_survives_a_round_trip(
            prefix in "[a-z /]{0,6}",
            tags in 0..3_usize,
            priority in any::<i32>(),
            status in "Enabled|Disabled|",
        ) {
            let tags: String =
                (0..tags).map(|n| format!("<Tag><Key>k{n}</Key><Value></Value></Tag>")).collect();
            let body = format!(
                "<Priority>{priority}</Priority><Filter><And><Prefix>{prefix}</Prefix>{tags}</And>\
                 </Filter><DeleteReplication><Status>{status}</Status></DeleteReplication>"
            );
            let parsed = rules(&[&body, "<Prefix/>"]).unwrap();

            let document = render(&parsed.iter().collect::<Vec<_>>()).finish();

            prop_assert_eq!(parse(document.as_bytes()).unwrap(), parsed);
        }
    }
}
