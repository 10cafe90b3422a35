//! Parsing and rendering of `LifecycleConfiguration` documents.
//!
//! MinIO's clients omit an element whose value is zero or empty, so the parser supplies such values.

use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use crate::s3::xml::{self, Element, Schema, malformed};
use quorate_network::xml::Xml;
use quorate_registry::settings::Tags;
use quorate_registry::settings::lifecycle::{
    Expiration, LifecycleFilter, LifecycleRule, NoncurrentExpiration, NoncurrentTransition,
    Transition, TransitionTime,
};

use super::tagging;

/// The alternative to MinIO's actions that delete all versions of a key at once.
const ALL_VERSIONS_REMEDY: &str = "Use Expiration together with NoncurrentVersionExpiration \
    (mc ilm rule add --expire-days N --noncurrent-expire-days N).";
const MARKER_REMEDY: &str = "Use ExpiredObjectDeleteMarker together with \
    NoncurrentVersionExpiration (mc ilm rule add --expire-delete-marker --noncurrent-expire-days N).";

const PREFIX: Schema = Schema::text("Prefix");
const TAGS: Schema = tagging::TAG.repeated();
const LARGER: Schema = Schema::text("ObjectSizeGreaterThan");
const SMALLER: Schema = Schema::text("ObjectSizeLessThan");
const FILTER: Schema = Schema::of(
    "Filter",
    &[Schema::of("And", &[PREFIX, TAGS, LARGER, SMALLER]), PREFIX, TAGS, LARGER, SMALLER],
);
const EXPIRATION: Schema = Schema::of(
    "Expiration",
    &[
        Schema::text("Days"),
        Schema::text("Date"),
        Schema::text("ExpiredObjectDeleteMarker"),
        Schema::unsupported_with("ExpiredObjectAllVersions", ALL_VERSIONS_REMEDY),
    ],
);
const RULE: Schema = Schema::of(
    "Rule",
    &[
        Schema::text("ID"),
        Schema::text("Status"),
        PREFIX,
        FILTER,
        EXPIRATION,
        Schema::unsupported_with("AllVersionsExpiration", ALL_VERSIONS_REMEDY),
        Schema::unsupported_with("DelMarkerExpiration", MARKER_REMEDY),
        Schema::of(
            "NoncurrentVersionExpiration",
            &[Schema::text("NoncurrentDays"), Schema::text("NewerNoncurrentVersions")],
        ),
        Schema::of("AbortIncompleteMultipartUpload", &[Schema::text("DaysAfterInitiation")]),
        Schema::of(
            "Transition",
            &[Schema::text("Days"), Schema::text("Date"), Schema::text("StorageClass")],
        )
        .repeated(),
        Schema::of(
            "NoncurrentVersionTransition",
            &[
                Schema::text("NoncurrentDays"),
                Schema::text("NewerNoncurrentVersions"),
                Schema::text("StorageClass"),
            ],
        )
        .repeated(),
    ],
);
const SCHEMA: Schema = Schema::of("LifecycleConfiguration", &[RULE.repeated()]);

/// Parses the rules of a `LifecycleConfiguration`. A rule without an ID gets an empty ID.
///
/// # Errors
/// Returns `MalformedXML`, `InvalidArgument` or `InvalidRequest`, matching AWS for each kind of
/// mistake.
pub(crate) fn parse(document: &[u8]) -> Result<Vec<LifecycleRule>, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let rules = root.children.iter().map(rule).collect::<Result<Vec<_>, _>>()?;
    LifecycleRule::validate_all(&rules)?;
    Ok(rules)
}

fn rule(element: &Element) -> Result<LifecycleRule, S3Error> {
    let id = element.child("ID").unwrap_or_default().trim().to_owned();
    let mut rule = LifecycleRule { id, ..LifecycleRule::default() };
    for child in &element.children {
        match child.name {
            "Expiration" => (rule.expiration, rule.keeps_markers) = expiration(child)?,
            "NoncurrentVersionExpiration" => {
                let (days, kept) = noncurrent(child)?;
                rule.noncurrent = Some(NoncurrentExpiration::new(days, kept)?);
            }
            "Transition" => {
                let (days, date) = (integer(child, "Days")?, child.child("Date"));
                rule.transitions.push(Transition::new(days, date, class(child))?);
            }
            "NoncurrentVersionTransition" => {
                let (days, kept) = noncurrent(child)?;
                rule.noncurrent_transitions.push(NoncurrentTransition::new(
                    days,
                    kept,
                    class(child),
                )?);
            }
            "AbortIncompleteMultipartUpload" => {
                rule.abort_uploads_after(integer(child, "DaysAfterInitiation")?)?;
            }
            // The other elements of the schema are not actions.
            _ => {}
        }
    }
    rule.enabled = match element.child("Status").map(str::trim) {
        Some("Enabled") => true,
        Some("Disabled") => false,
        _ => return Err(malformed("Status must be Enabled or Disabled")),
    };
    rule.filter = rule_filter(element)?;
    rule.validate()?;
    Ok(rule)
}

/// Parses the `Filter` of a rule, or its legacy `Prefix`.
fn rule_filter(rule: &Element) -> Result<LifecycleFilter, S3Error> {
    let filter = rule.all("Filter").next().map(parse_filter).transpose()?;
    let Some(prefix) = rule.child("Prefix") else {
        let reason = "each Rule needs a Filter; use an empty Filter to select all objects";
        return filter.ok_or_else(|| malformed(reason));
    };
    // `mc` adds this filter to a legacy rule whenever it writes the configuration back.
    let blank = LifecycleFilter { prefix: Some(String::new()), ..LifecycleFilter::default() };
    if filter.is_some_and(|filter| filter != blank) {
        return Err(malformed(
            "a Rule has both Prefix and Filter; move the Prefix into the Filter",
        ));
    }
    Ok(LifecycleFilter { prefix: Some(prefix.to_owned()), is_bare: true, ..blank })
}

/// Parses a `Filter`, which has no criteria, one criterion, or several inside an `And`. AWS
/// requires the `And`, but other stores accept several criteria without it, so this parser does
/// too. All criteria must match in either form.
fn parse_filter(element: &Element) -> Result<LifecycleFilter, S3Error> {
    let and = element.all("And").next();
    if and.is_some_and(|and| and.children.is_empty()) {
        return Err(malformed("And is empty; remove it from the Filter"));
    }
    let is_and = and.is_some();
    let mut filter = LifecycleFilter { is_and, ..LifecycleFilter::default() };
    let mut pairs = Vec::new();
    let size = |element: &Element| {
        let size = element.text.trim().parse::<u64>().map(Some);
        size.map_err(|_| malformed(format!("{} must be a number of bytes", element.name)))
    };
    let repeated = |name: &str| malformed(format!("specify {name} only once in a Filter"));
    let and = and.into_iter().flat_map(|and| &and.children);
    for element in element.children.iter().filter(|child| child.name != "And").chain(and) {
        match element.name {
            "Prefix" => {
                let longer = match filter.prefix.take() {
                    Some(other) if other.starts_with(&element.text) => other,
                    Some(other) if !element.text.starts_with(&other) => {
                        return Err(repeated("Prefix"));
                    }
                    _ => element.text.clone(),
                };
                filter.prefix = Some(longer);
            }
            "Tag" => {
                let key = element.child("Key").ok_or_else(|| malformed("each Tag needs a Key"))?;
                pairs.push((key.to_owned(), element.child("Value").unwrap_or_default().to_owned()));
            }
            "ObjectSizeGreaterThan" if filter.larger_than.is_none() => {
                filter.larger_than = size(element)?;
            }
            "ObjectSizeLessThan" if filter.smaller_than.is_none() => {
                filter.smaller_than = size(element)?;
            }
            name => return Err(repeated(name)),
        }
    }
    let tags = Tags::new(pairs, Tags::OBJECT_MAX);
    filter.tags = tags.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()))?;
    Ok(filter)
}

/// Parses the child `name` of an action as an integer, if it is present.
fn integer(action: &Element, name: &str) -> Result<Option<i64>, S3Error> {
    let number = action.child(name).map(|text| text.trim().parse::<i64>()).transpose();
    number.map_err(|_| malformed(format!("{name} in {} must be an integer", action.name)))
}

/// Parses an `Expiration`. The returned flag is true if `ExpiredObjectDeleteMarker` is explicitly
/// false.
fn expiration(element: &Element) -> Result<(Option<Expiration>, bool), S3Error> {
    let marker = match element.child("ExpiredObjectDeleteMarker").map(str::trim) {
        Some("true") => Some(true),
        Some("false") => Some(false),
        Some(_) => return Err(malformed("ExpiredObjectDeleteMarker must be true or false")),
        None => None,
    };
    let expiration = Expiration::new(integer(element, "Days")?, element.child("Date"), marker)?;
    Ok((expiration, marker == Some(false)))
}

fn class(transition: &Element) -> &str {
    transition.child("StorageClass").unwrap_or_default()
}

/// Returns the days of an action on noncurrent versions, and the number of versions that it exempts.
fn noncurrent(action: &Element) -> Result<(Option<i64>, Option<i64>), S3Error> {
    let kept = integer(action, "NewerNoncurrentVersions")?;
    Ok((integer(action, "NoncurrentDays")?, kept))
}

/// Renders `rules` as a `LifecycleConfiguration` document.
pub(crate) fn document(rules: &[LifecycleRule]) -> Xml {
    let mut xml = Xml::document("LifecycleConfiguration");
    for rule in rules {
        xml.open("Rule").text("ID", &rule.id);
        write_filter(&mut xml, &rule.filter);
        xml.text("Status", if rule.enabled { "Enabled" } else { "Disabled" });
        if rule.expiration.is_some() || rule.keeps_markers {
            xml.open("Expiration");
            if let Some(expiration) = rule.expiration {
                match expiration {
                    Expiration::Days(days) => xml.value("Days", days),
                    Expiration::Date(date) => xml.text("Date", &dates::iso(date)),
                    Expiration::DeleteMarker => xml.value("ExpiredObjectDeleteMarker", true),
                };
            }
            if rule.keeps_markers {
                xml.value("ExpiredObjectDeleteMarker", false);
            }
            xml.close();
        }
        for transition in &rule.transitions {
            xml.open("Transition");
            match transition.after {
                TransitionTime::Days(days) => xml.value("Days", days),
                TransitionTime::Date(date) => xml.text("Date", &dates::iso(date)),
            };
            xml.text("StorageClass", transition.class.name()).close();
        }
        if let Some(noncurrent) = rule.noncurrent {
            xml.open("NoncurrentVersionExpiration");
            if noncurrent.days > 0 {
                xml.value("NoncurrentDays", noncurrent.days);
            }
            write_kept(&mut xml, noncurrent);
            xml.close();
        }
        for transition in &rule.noncurrent_transitions {
            xml.open("NoncurrentVersionTransition");
            xml.value("NoncurrentDays", transition.after.days);
            write_kept(&mut xml, transition.after);
            xml.text("StorageClass", transition.class.name()).close();
        }
        if let Some(days) = rule.abort_uploads {
            xml.open("AbortIncompleteMultipartUpload").value("DaysAfterInitiation", days).close();
        }
        xml.close();
    }
    xml
}

fn write_kept(xml: &mut Xml, noncurrent: NoncurrentExpiration) {
    if let Some(retained) = noncurrent.kept {
        xml.value("NewerNoncurrentVersions", retained);
    }
}

fn write_filter(xml: &mut Xml, filter: &LifecycleFilter) {
    if filter.is_bare {
        xml.text("Prefix", filter.prefix.as_deref().unwrap_or_default());
        return;
    }
    let sizes = [filter.larger_than, filter.smaller_than].into_iter().flatten().count();
    let several = usize::from(filter.prefix.is_some()) + filter.tags.len() + sizes > 1;
    let is_and = filter.is_and || several;
    xml.open("Filter");
    if is_and {
        xml.open("And");
    }
    if let Some(prefix) = &filter.prefix {
        xml.text("Prefix", prefix);
    }
    for (key, value) in filter.tags.iter() {
        xml.open("Tag").text("Key", key).text("Value", value).close();
    }
    if let Some(size) = filter.larger_than {
        xml.value("ObjectSizeGreaterThan", size);
    }
    if let Some(size) = filter.smaller_than {
        xml.value("ObjectSizeLessThan", size);
    }
    if is_and {
        xml.close();
    }
    xml.close();
}

#[cfg(test)]
mod tests {
    use super::{Code, LifecycleRule, document, parse};
    use quorate_base::codec::{decode_message, encode_message};

    fn parsed(rule: &str) -> Result<String, Code> {
        let text = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
        let rules = parse(text.as_bytes()).map_err(|error| error.code)?;
        let rules: Vec<LifecycleRule> = decode_message(&encode_message(&rules).unwrap()).unwrap();
        let rendered = document(&rules).finish();
        assert_eq!(parse(rendered.as_bytes()).unwrap(), rules, "{rendered}");
        Ok(rendered)
    }

    fn rule(inner: &str) -> String {
        format!("<Rule><Status>Enabled</Status>{inner}</Rule>")
    }

    const LEGACY_PREFIX: &str = "<Prefix>a</Prefix>";
    const DAYS: &str = "<Expiration><Days>1</Days></Expiration>";

    #[test]
    fn rules_round_trip() {
        let tag = "<Tag><Key>k</Key><Value>v</Value></Tag>";
        for (inner, expected) in [
            (LEGACY_PREFIX.to_owned(), "<Prefix>a</Prefix><Status>"),
            ("<Filter/>".to_owned(), "<Filter></Filter>"),
            (
                "<Filter><Prefix>a</Prefix></Filter>".to_owned(),
                "<Filter><Prefix>a</Prefix></Filter>",
            ),
            (
                format!("<Filter><And><Prefix>a</Prefix>{tag}</And></Filter>"),
                "<Filter><And><Prefix>a</Prefix><Tag>",
            ),
            (
                "<Filter><ObjectSizeLessThan>5</ObjectSizeLessThan></Filter>".to_owned(),
                "<Filter><ObjectSizeLessThan>5</ObjectSizeLessThan></Filter>",
            ),
        ] {
            let text = parsed(&rule(&format!("{inner}{DAYS}"))).unwrap();
            assert!(text.contains(expected), "{text}");
        }
        let others = "<NoncurrentVersionExpiration><NoncurrentDays>2</NoncurrentDays>\
            <NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration>\
            <AbortIncompleteMultipartUpload><DaysAfterInitiation>4</DaysAfterInitiation>\
            </AbortIncompleteMultipartUpload><Expiration><Date>2017-09-27T00:00:00Z</Date>\
            </Expiration>";
        assert!(
            parsed(&rule(&format!("{LEGACY_PREFIX}{others}")))
                .unwrap()
                .contains("2017-09-27T00:00:00")
        );
    }

    /// Terraform reads the configuration back and waits until it is identical to the one that it
    /// sent.
    #[test]
    fn equivalent_forms_of_a_rule_are_preserved() {
        let tag = |key: &str| format!("<Tag><Key>{key}</Key><Value></Value></Tag>");
        let (prefix, days) = ("<Prefix></Prefix>", "<Days>1</Days>");
        let larger = "<ObjectSizeGreaterThan>0</ObjectSizeGreaterThan>";
        let marker =
            |is: bool| format!("<ExpiredObjectDeleteMarker>{is}</ExpiredObjectDeleteMarker>");
        for (filter, expiration) in [
            (String::new(), days.to_owned()),
            (prefix.to_owned(), days.to_owned()),
            (tag("k"), days.to_owned()),
            (format!("<And>{prefix}</And>"), days.to_owned()),
            (format!("<And>{}</And>", tag("k")), days.to_owned()),
            (
                format!("<And>{prefix}{}{}{}{larger}</And>", tag("b"), tag("a"), tag("C")),
                days.to_owned(),
            ),
            (prefix.to_owned(), marker(true)),
            (prefix.to_owned(), marker(false)),
            (prefix.to_owned(), format!("{days}{}", marker(false))),
        ] {
            let sent = format!(
                "<Rule><ID>a</ID><Filter>{filter}</Filter><Status>Enabled</Status>\
                 <Expiration>{expiration}</Expiration></Rule>"
            );
            let rendered = parsed(&sent).unwrap();
            assert!(rendered.contains(&sent), "{sent}\n{rendered}");
        }
    }

    #[test]
    fn each_invalid_rule_returns_the_aws_error_code() {
        let expires =
            |inner: &str| rule(&format!("{LEGACY_PREFIX}<Expiration>{inner}</Expiration>"));
        let named = |id: &str| rule(&format!("<ID>{id}</ID>{LEGACY_PREFIX}{DAYS}"));
        for (text, code) in [
            (String::new(), Code::MalformedXml),
            (rule(DAYS), Code::MalformedXml),
            (rule(LEGACY_PREFIX), Code::InvalidRequest),
            (rule(&format!("{LEGACY_PREFIX}<Filter/>{DAYS}")), Code::MalformedXml),
            (
                rule(&format!("<Filter><Prefix>a</Prefix><Prefix>b</Prefix></Filter>{DAYS}")),
                Code::MalformedXml,
            ),
            (
                format!("<Rule><Status>enabled</Status>{LEGACY_PREFIX}{DAYS}</Rule>"),
                Code::MalformedXml,
            ),
            (expires("<Days>0</Days>"), Code::InvalidArgument),
            (expires("<Date>1970-08-22T19:08:21Z</Date>"), Code::InvalidArgument),
            (expires("<Days>1</Days><Date>2017-09-27T00:00:00Z</Date>"), Code::MalformedXml),
            (named(&"a".repeat(256)), Code::InvalidArgument),
            (format!("{}{}", named("a"), named("a")), Code::InvalidArgument),
            (rule(&format!("{LEGACY_PREFIX}<Transition/>")), Code::MalformedXml),
        ] {
            assert_eq!(parsed(&text).err(), Some(code), "{text}");
        }
    }

    #[test]
    fn unknown_misplaced_or_duplicate_elements_are_rejected() {
        let old = "<NoncurrentDays>1</NoncurrentDays>";
        let retained = |name: &str| {
            let inner = format!("{old}<{name}>3</{name}>");
            rule(&format!(
                "{LEGACY_PREFIX}<NoncurrentVersionExpiration>{inner}</NoncurrentVersionExpiration>"
            ))
        };
        let filtered = |inner: &str| rule(&format!("<Filter>{inner}</Filter>{DAYS}"));
        let larger = "<ObjectSizeGreaterThan>9</ObjectSizeGreaterThan>";
        parsed(&retained("NewerNoncurrentVersions")).unwrap();
        parsed(&filtered(larger)).unwrap();
        for text in [
            retained("NewerNonCurrentVersions"),
            retained("NoncurrentDays"),
            filtered("logs/"),
            filtered("<Prefix>logs/<Suffix>a</Suffix></Prefix>"),
            filtered("<And>logs/</And>"),
            filtered("<And/>"),
            filtered("<Tag><Key>k</Key><Value>v</Value><Prefix>logs/</Prefix></Tag>"),
            filtered(&format!("{larger}<And>{larger}</And>")),
            rule(&format!("logs/{LEGACY_PREFIX}{DAYS}")),
            rule(&format!("{LEGACY_PREFIX}{DAYS}{DAYS}")),
            format!("logs/{}", rule(&format!("{LEGACY_PREFIX}{DAYS}"))),
        ] {
            assert_eq!(parsed(&text).err(), Some(Code::MalformedXml), "{text}");
        }
    }

    #[test]
    fn documents_from_real_clients_are_accepted() {
        let s3cmd = "  <Rule>\n    <ID>a</ID>\n    <Prefix/>\n    <Status>Enabled</Status>\n    \
            <Expiration>\n      <Days>1</Days>\n    </Expiration>\n  </Rule>\n";
        let tags = "<Tag><Key>k</Key><Value/></Tag><Tag><Key>l</Key><Value/></Tag>";
        let several = format!("<Prefix></Prefix><And><Prefix>a</Prefix>{tags}</And>");
        for text in [
            s3cmd.to_owned(),
            rule(&format!("<ID/><Filter> </Filter>{DAYS}")),
            rule(&format!("<Filter><Prefix></Prefix></Filter>{DAYS}")),
            rule(&format!("<Filter>{several}</Filter>{DAYS}")),
        ] {
            parsed(&text).unwrap();
        }
    }

    #[test]
    fn transitions_round_trip_and_are_validated_as_in_aws() {
        let to = |when: &str, class: &str| {
            format!("<Transition>{when}<StorageClass>{class}</StorageClass></Transition>")
        };
        let old = |days: i8, class: &str| {
            format!(
                "<NoncurrentVersionTransition><NoncurrentDays>{days}</NoncurrentDays>\
                 <StorageClass>{class}</StorageClass></NoncurrentVersionTransition>"
            )
        };
        let (zero, one) = ("<Days>0</Days>", "<Days>1</Days>");
        let date = "<Date>2017-09-27T00:00:00Z</Date>";
        for inner in [
            to(zero, "GLACIER"),
            old(0, "GLACIER"),
            to(one, "STANDARD_IA") + &to("<Days>2</Days>", "DEEP_ARCHIVE"),
            old(1, "ONEZONE_IA") + &old(2, "GLACIER_IR"),
        ] {
            let rendered = parsed(&rule(&format!("{LEGACY_PREFIX}{inner}"))).unwrap();
            assert!(rendered.contains(&inner), "{inner}\n{rendered}");
        }
        let ends = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
                    </NoncurrentVersionExpiration>";
        for (inner, code) in [
            (to(one, "STANDARD"), Code::MalformedXml),
            (to(one, "glacier"), Code::MalformedXml),
            (to(&format!("{one}{date}"), "GLACIER"), Code::MalformedXml),
            (to("<Days>-1</Days>", "GLACIER"), Code::InvalidArgument),
            (to(one, "GLACIER") + &to(zero, "GLACIER"), Code::InvalidRequest),
            (to(one, "STANDARD_IA") + &to(date, "GLACIER"), Code::InvalidRequest),
            (to(date, "GLACIER") + DAYS, Code::InvalidRequest),
            (to(one, "GLACIER") + DAYS, Code::InvalidArgument),
            (old(-1, "GLACIER"), Code::InvalidArgument),
            (old(1, "GLACIER") + ends, Code::InvalidArgument),
        ] {
            assert_eq!(
                parsed(&rule(&format!("{LEGACY_PREFIX}{inner}"))).err(),
                Some(code),
                "{inner}"
            );
        }
    }

    #[test]
    fn only_a_version_count_replaces_the_noncurrent_days() {
        let action = |inner: &str| {
            format!("<NoncurrentVersionExpiration>{inner}</NoncurrentVersionExpiration>")
        };
        let of = |inner: &str| parsed(&rule(&format!("<Filter/>{}", action(inner))));
        let count = "<NewerNoncurrentVersions>3</NewerNoncurrentVersions>";

        assert!(of(count).unwrap().contains(&action(count)));
        assert_eq!(of(""), Err(Code::MalformedXml));
        assert_eq!(of("<NoncurrentDays>0</NoncurrentDays>"), Err(Code::InvalidArgument));
        assert_eq!(of(&count.replace('3', "0")), Err(Code::InvalidArgument));
    }

    #[test]
    fn a_blank_filter_does_not_widen_a_legacy_prefix() {
        let text = parsed(&rule(&format!("<Filter><Prefix/></Filter>{LEGACY_PREFIX}{DAYS}")));

        assert!(text.unwrap().contains("<Prefix>a</Prefix><Status>"));
    }
}
