//! The lifecycle, CORS, website and replication rules of a setup file. The registry validates them as
//! it does for the S3 API.
//!
//! The history stores digests of what the `*_value` functions return, so their results must not change.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde_json::Value;

use quorate_network::signature::dates;
use quorate_registry::parse_target_arn;
use quorate_registry::settings::lifecycle::{
    Expiration, LifecycleFilter, NoncurrentExpiration, NoncurrentTransition, Transition,
    TransitionTime,
};
use quorate_registry::settings::{
    CorsRule, KeyReplacement, LifecycleRule, RedirectInput, ReplicationRule, ReplicationRuleForm,
    RoutingRule, RoutingRuleInput, StorageClass, Tags, Website, WebsiteInput, WebsiteProtocol,
};

use super::input::{Input, Parsed, size, table, unless};
use super::pitfalls::SEVERAL_VALUES;

/// Returns the items of a list, or else the value itself, without those that are off.
fn values<'a>(input: &Input<'a>) -> Parsed<Vec<Input<'a>>> {
    let mut values = if input.value.is_array() { input.items()? } else { vec![input.clone()] };
    values.retain(|it| !it.is_off());
    Ok(values)
}

fn single<'a>(input: &Input<'a>) -> Parsed<Option<Input<'a>>> {
    let mut values = values(input)?;
    let last = values.pop();
    if values.is_empty() { Ok(last) } else { Err(input.problem("expected a single value")) }
}

/// Returns a value as text. In a rule, quotes around a number or a flag make no difference.
fn spelled(input: &Input<'_>) -> Parsed<String> {
    Ok(match input.value {
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        _ => input.number()?.unwrap_or(0).to_string(),
    })
}

fn text(table: &Input<'_>, key: &str) -> Parsed<Option<String>> {
    single(&table.get(key))?.as_ref().map(spelled).transpose()
}

fn parsed<T: FromStr>(table: &Input<'_>, key: &str, expected: &str) -> Parsed<Option<T>> {
    let value = text(table, key)?.map(|text| text.trim().parse()).transpose();
    value.map_err(|_| table.get(key).problem(format!("expected {expected}")))
}

fn integer<T: FromStr>(table: &Input<'_>, key: &str) -> Parsed<Option<T>> {
    parsed(table, key, "a whole number that is not too large")
}

/// Returns a time in the form of RFC 3339. A date alone stands for its midnight.
fn date(table: &Input<'_>, key: &str) -> Parsed<Option<String>> {
    let is_day = |text: &str| text.len() == "2030-01-31".len();
    Ok(text(table, key)?.map(|text| if is_day(&text) { text + "T00:00:00Z" } else { text }))
}

fn read_tags(rule: &Input<'_>) -> Parsed<Tags> {
    let tags = rule.get("tags");
    Tags::new(tags.pairs()?, Tags::OBJECT_MAX).map_err(|error| tags.problem(error))
}

pub(super) fn default_id(number: usize) -> String {
    format!("rule-{number}")
}

pub(super) fn tags_value(tags: &Tags) -> Value {
    Value::Object(tags.iter().map(|(key, value)| (key.to_owned(), value.into())).collect())
}

fn read_filter(rule: &Input<'_>) -> Parsed<LifecycleFilter> {
    let size = |key| single(&rule.get(key))?.map_or(Ok(None), |it| it.size());
    let (prefix, tags) = (text(rule, "prefix")?, read_tags(rule)?);
    let (larger_than, smaller_than) = (size("larger_than")?, size("smaller_than")?);
    let sizes = larger_than.iter().chain(&smaller_than).count();
    let is_and = usize::from(prefix.is_some()) + tags.len() + sizes > 1;
    Ok(LifecycleFilter { prefix, tags, larger_than, smaller_than, is_bare: false, is_and })
}

fn read_transitions(input: &Input<'_>, rule: &mut LifecycleRule) -> Parsed<()> {
    let class = |item: &Input<'_>| text(item, "class").map(Option::unwrap_or_default);
    for item in input.get("transitions").items()?.iter().filter(|it| !it.is_off()) {
        item.only(&["days", "date", "class"])?;
        let (days, date) = (integer(item, "days")?, date(item, "date")?);
        rule.transitions.push(item.checked(Transition::new(
            days,
            date.as_deref(),
            &class(item)?,
        ))?);
    }
    for item in input.get("noncurrent_transitions").items()?.iter().filter(|it| !it.is_off()) {
        item.only(&["days", "keep", "class"])?;
        let (days, kept) = (integer(item, "days")?, integer(item, "keep")?);
        let transition = NoncurrentTransition::new(days, kept, &class(item)?);
        rule.noncurrent_transitions.push(item.checked(transition)?);
    }
    Ok(())
}

fn read_lifecycle_rule(input: &Input<'_>, number: usize) -> Parsed<LifecycleRule> {
    input.only(&[
        "id",
        "disabled",
        "prefix",
        "tags",
        "larger_than",
        "smaller_than",
        "expire_days",
        "expire_date",
        "expire_delete_markers",
        "noncurrent_expire_days",
        "noncurrent_keep",
        "abort_uploads_days",
        "transitions",
        "noncurrent_transitions",
    ])?;
    let id = Some(input.get("id").text()?).filter(|it| !it.is_empty());
    let markers = parsed(input, "expire_delete_markers", "true or false")?;
    let mut rule = LifecycleRule {
        id: id.map_or_else(|| default_id(number), |id| id.trim().to_owned()),
        enabled: !input.get("disabled").flag()?,
        filter: read_filter(input)?,
        keeps_markers: markers == Some(false),
        ..LifecycleRule::default()
    };
    let (days, date) = (integer(input, "expire_days")?, date(input, "expire_date")?);
    if days.is_some() || date.is_some() || markers.is_some() {
        rule.expiration = input.checked(Expiration::new(days, date.as_deref(), markers))?;
    }
    let (days, kept) =
        (integer(input, "noncurrent_expire_days")?, integer(input, "noncurrent_keep")?);
    if days.is_some() || kept.is_some() {
        rule.noncurrent = Some(input.checked(NoncurrentExpiration::new(days, kept))?);
    }
    if let Some(days) = integer(input, "abort_uploads_days")? {
        input.checked(rule.abort_uploads_after(Some(days)))?;
    }
    read_transitions(input, &mut rule)?;
    input.checked(rule.validate()).map(|()| rule)
}

pub(super) fn read_lifecycle(input: &Input<'_>) -> Parsed<Vec<LifecycleRule>> {
    let mut rules = Vec::new();
    for (rule, number) in input.items()?.iter().zip(1..) {
        rules.push(read_lifecycle_rule(rule, number)?);
    }
    if !rules.is_empty() {
        input.checked(LifecycleRule::validate_all(&rules))?;
    }
    Ok(rules)
}

pub(super) fn lifecycle_value(rule: &LifecycleRule, number: usize) -> Value {
    let date = |time| Value::from(dates::iso_seconds(time));
    let positive = |days: u32| Value::from(Some(days).filter(|it| *it > 0));
    let expiration = match rule.expiration {
        Some(Expiration::Days(days)) => ("expire_days", days.into()),
        Some(Expiration::Date(time)) => ("expire_date", date(time)),
        other => ("expire_delete_markers", other.is_some().into()),
    };
    let transitions = rule.transitions.iter().map(|it| {
        let after = match it.after {
            TransitionTime::Days(days) => ("days", days.into()),
            TransitionTime::Date(time) => ("date", date(time)),
        };
        table(vec![after, ("class", it.class.name().into())])
    });
    let noncurrent_transitions = rule.noncurrent_transitions.iter().map(|it| {
        let (days, class) = (it.after.days.into(), it.class.name().into());
        table(vec![("days", days), ("keep", it.after.kept.into()), ("class", class)])
    });
    table(vec![
        ("id", unless(&rule.id, &default_id(number))),
        ("disabled", (!rule.enabled).into()),
        ("prefix", unless(rule.filter.prefix.as_deref().unwrap_or_default(), "")),
        ("tags", tags_value(&rule.filter.tags)),
        ("larger_than", size(rule.filter.larger_than)),
        ("smaller_than", size(rule.filter.smaller_than)),
        expiration,
        ("noncurrent_expire_days", positive(rule.noncurrent.map_or(0, |it| it.days))),
        ("noncurrent_keep", rule.noncurrent.and_then(|it| it.kept).into()),
        ("abort_uploads_days", rule.abort_uploads.into()),
        ("transitions", transitions.collect()),
        ("noncurrent_transitions", noncurrent_transitions.collect()),
    ])
}

fn read_cors_rule(input: &Input<'_>) -> Parsed<CorsRule> {
    input.only(&["id", "origins", "methods", "headers", "expose_headers", "max_age_seconds"])?;
    let trimmed = |text: String| text.trim().to_owned();
    let list = |key| -> Parsed<Vec<String>> {
        values(&input.get(key))?.iter().map(|it| spelled(it).map(trimmed)).collect()
    };
    let rule = CorsRule {
        id: text(input, "id")?.map(trimmed),
        origins: list("origins")?,
        methods: list("methods")?,
        headers: list("headers")?,
        exposed: list("expose_headers")?,
        max_age: integer(input, "max_age_seconds")?,
    };
    if rule.methods.iter().any(|it| it.contains([',', ' '])) {
        return Err(input.get("methods").problem(SEVERAL_VALUES));
    }
    input.checked(rule.validate()).map(|()| rule)
}

pub(super) fn read_cors(input: &Input<'_>) -> Parsed<Vec<CorsRule>> {
    let items = input.items()?;
    if !items.is_empty() {
        input.checked(CorsRule::check_count(items.len()))?;
    }
    items.iter().map(read_cors_rule).collect()
}

pub(super) fn cors_value(rule: &CorsRule) -> Value {
    table(vec![
        ("id", rule.id.clone().into()),
        ("origins", rule.origins.clone().into()),
        ("methods", rule.methods.clone().into()),
        ("headers", rule.headers.clone().into()),
        ("expose_headers", rule.exposed.clone().into()),
        ("max_age_seconds", rule.max_age.into()),
    ])
}

fn read_redirect(input: &Input<'_>) -> Parsed<RedirectInput> {
    Ok(RedirectInput {
        host: text(input, "host")?,
        protocol: text(input, "protocol")?,
        replace_prefix: text(input, "replace_prefix")?,
        replace_key: text(input, "replace_key")?,
        status: text(input, "redirect_code")?,
    })
}

fn read_routing_rule(input: &Input<'_>) -> Parsed<RoutingRuleInput> {
    let redirect = ["host", "protocol", "replace_prefix", "replace_key", "redirect_code"];
    input.only(&[&["prefix", "error_code"][..], &redirect].concat())?;
    let (key_prefix, error_status) = (text(input, "prefix")?, text(input, "error_code")?);
    Ok(RoutingRuleInput { key_prefix, error_status, redirect: read_redirect(input)? })
}

pub(super) fn read_website(input: &Input<'_>) -> Parsed<Option<Website>> {
    if input.is_off() {
        return Ok(None);
    }
    input.only(&["index", "error", "redirect_all", "rules"])?;
    let all = input.get("redirect_all");
    all.only(&["host", "protocol"])?;
    let rules: Parsed<Vec<_>> = input.get("rules").items()?.iter().map(read_routing_rule).collect();
    let website = WebsiteInput {
        redirect_all: Some(read_redirect(&all)?).filter(|it| *it != RedirectInput::default()),
        index_suffix: text(input, "index")?,
        error_key: text(input, "error")?,
        rules: Some(rules?).filter(|it| !it.is_empty()),
    };
    input.checked(website.validate()).map(Some)
}

pub(super) fn website_value(website: &Website) -> Value {
    let scheme =
        |protocol: Option<WebsiteProtocol>| Value::from(protocol.map(WebsiteProtocol::scheme));
    let rule = |rule: &RoutingRule| {
        let replacement = match &rule.replacement {
            Some(KeyReplacement::Prefix(prefix)) => ("replace_prefix", prefix.as_str().into()),
            Some(KeyReplacement::Key(key)) => ("replace_key", key.as_str().into()),
            None => ("replace_key", Value::Null),
        };
        table(vec![
            ("prefix", rule.key_prefix.clone().into()),
            ("error_code", rule.error_status.into()),
            ("host", rule.host.clone().into()),
            ("protocol", scheme(rule.protocol)),
            replacement,
            ("redirect_code", rule.redirect_status.into()),
        ])
    };
    match website {
        Website::RedirectAll { host, protocol } => {
            let all = table(vec![("host", host.as_str().into()), ("protocol", scheme(*protocol))]);
            table(vec![("redirect_all", all)])
        }
        Website::Objects(documents) => table(vec![
            ("index", documents.index_suffix.as_str().into()),
            ("error", documents.error_key.clone().into()),
            ("rules", documents.rules.iter().map(rule).collect()),
        ]),
    }
}

/// Returns the name of the target that a rule's ARN refers to.
pub(super) fn target_of(arn: &str) -> &str {
    parse_target_arn(arn).map_or(arn, |(name, _)| name)
}

/// Groups rules by the name of their target.
pub(super) fn by_target<T: Clone>(rules: &[T], arn: fn(&T) -> &str) -> BTreeMap<String, Vec<T>> {
    let mut groups: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for rule in rules {
        groups.entry(target_of(arn(rule)).to_owned()).or_default().push(rule.clone());
    }
    groups
}

fn read_replication_rule(input: &Input<'_>, position: usize) -> Parsed<ReplicationRule> {
    let flags = ["delete_markers", "version_deletions", "existing_objects"];
    let known = ["target", "id", "disabled", "prefix", "tags", "priority", "class", "kms_key"];
    input.only(&[&known[..], &flags].concat())?;
    let name = |field, text: Option<String>| {
        input.checked(ReplicationRule::checked_name(field, text.as_deref()))
    };
    let [delete_markers, version_deletions, existing_objects] =
        flags.map(|it| input.get(it).flag());
    let (prefix, priority) = (text(input, "prefix")?, integer(input, "priority")?);
    let form = ReplicationRuleForm {
        position,
        has_filter: true,
        has_prefix: prefix.is_some(),
        has_priority: priority.is_some(),
        delete_markers: Some(delete_markers?),
        version_deletions: Some(version_deletions?),
        existing_objects: Some(existing_objects?),
        ..ReplicationRuleForm::default()
    };
    let id = name("ID", Some(input.get("id").text()?.to_owned()))?;
    let arn = format!("arn:aws:s3:::{}", input.get("target").required()?);
    let class = name("StorageClass", text(input, "class")?)?.map(|it| it.parse::<StorageClass>());
    Ok(ReplicationRule {
        id: id.unwrap_or_else(|| default_id(position + 1)),
        arn: name("Bucket", Some(arn))?.unwrap_or_default(),
        enabled: !input.get("disabled").flag()?,
        priority: priority.unwrap_or_default(),
        prefix: prefix.unwrap_or_default(),
        tags: read_tags(input)?,
        delete_markers: form.delete_markers == Some(true),
        version_deletions: form.version_deletions == Some(true),
        existing_objects: form.existing_objects == Some(true),
        storage_class: class.transpose().map_err(|error| input.get("class").problem(error))?,
        kms_key: name("ReplicaKmsKeyID", text(input, "kms_key")?)?,
        form,
        ..ReplicationRule::default()
    })
}

pub(super) fn read_replication(input: &Input<'_>) -> Parsed<Vec<ReplicationRule>> {
    let mut rules = Vec::new();
    for (position, item) in input.items()?.iter().enumerate() {
        let rule = read_replication_rule(item, position)?;
        item.checked(rule.validate(&rules))?;
        rules.push(rule);
    }
    for rules in by_target(&rules, |rule| &rule.arn).values() {
        input.checked(ReplicationRule::check_priorities(rules))?;
    }
    Ok(rules)
}

pub(super) fn replication_value(rule: &ReplicationRule, number: usize) -> Value {
    table(vec![
        ("target", target_of(&rule.arn).into()),
        ("id", unless(&rule.id, &default_id(number))),
        ("disabled", (!rule.enabled).into()),
        ("prefix", unless(&rule.prefix, "")),
        ("tags", tags_value(&rule.tags)),
        ("priority", Some(rule.priority).filter(|it| *it != 0).into()),
        ("class", rule.storage_class.map(|it| it.name()).into()),
        ("kms_key", rule.kms_key.clone().into()),
        ("delete_markers", rule.delete_markers.into()),
        ("version_deletions", rule.version_deletions.into()),
        ("existing_objects", rule.existing_objects.into()),
    ])
}
