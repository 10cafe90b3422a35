//! Tests of parsing and evaluating complete policies.

use super::{Fact, Facts, Named, Opinion, Policy, Question, Stage, Who};

const BUCKET: &str = "photos";

/// Request with values for these condition keys. All other keys are not known yet.
#[derive(Default)]
struct Known(Vec<(Fact, Vec<String>)>);

impl Known {
    fn with(mut self, fact: Fact, values: &[&str]) -> Self {
        self.0.push((fact, values.iter().map(|value| (*value).to_owned()).collect()));
        self
    }
}

impl Facts for Known {
    fn values(&self, fact: &Fact) -> Option<Vec<String>> {
        self.0.iter().find(|(known, _)| known == fact).map(|(_, values)| values.clone())
    }
}

/// Builds a policy from statements that are given without their enclosing braces.
fn policy(statements: &[&str]) -> Policy {
    let listed = statements.iter().map(|statement| format!("{{{statement}}}")).collect::<Vec<_>>();
    let text = format!(r#"{{"Version": "2012-10-17", "Statement": [{}]}}"#, listed.join(","));
    Policy::parse(&text, BUCKET).unwrap()
}

fn ask<'a>(
    who: Option<&'a str>,
    action: &'a str,
    resource: &'a str,
    facts: &'a Known,
) -> Question<'a> {
    let who = who.map(|owner| Who { owner, name: "ann", access_key_id: "QKANN" });
    Question { who, action, resource: Some(resource), facts, stage: Stage::Final }
}

const READ_ALL: &str = r#""Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::photos/*""#;

#[test]
fn a_statement_speaks_of_its_principals_actions_and_resources_alone() {
    let policy = policy(&[
        r#""Effect": "Allow", "Principal": {"AWS": ["arn:aws:iam::a1:root", "b2"]},
        "Action": ["s3:Get*", "s3:listbucket"], "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/p?/*"]"#,
    ]);
    let nothing = Known::default();
    let says = |who, action, resource| policy.opinion(&ask(who, action, resource, &nothing));

    assert_eq!(says(Some("a1"), "s3:GetObject", "photos/p1/x"), Opinion::Allowed);
    assert_eq!(says(Some("b2"), "s3:ListBucket", "photos"), Opinion::Allowed);
    assert_eq!(says(Some("c3"), "s3:GetObject", "photos/p1/x"), Opinion::Silent);
    assert_eq!(says(None, "s3:GetObject", "photos/p1/x"), Opinion::Silent);
    assert_eq!(says(Some("a1"), "s3:PutObject", "photos/p1/x"), Opinion::Silent);
    assert_eq!(says(Some("a1"), "s3:GetObject", "photos/q1/x"), Opinion::Silent);
}

#[test]
fn a_denial_wins_over_all_that_allow() {
    let deny = r#""Effect": "Deny", "NotPrincipal": {"CanonicalUser": "a1"},
        "NotAction": "s3:ListBucket", "NotResource": "arn:aws:s3:::photos/open/*""#;
    let policy = policy(&[READ_ALL, deny]);
    let nothing = Known::default();
    let says = |who, resource| policy.opinion(&ask(who, "s3:GetObject", resource, &nothing));

    assert_eq!(says(Some("a1"), "photos/x"), Opinion::Allowed);
    assert_eq!(says(Some("b2"), "photos/x"), Opinion::Denied);
    assert_eq!(says(None, "photos/x"), Opinion::Denied);
    assert_eq!(says(None, "photos/open/x"), Opinion::Allowed);
}

#[test]
fn all_conditions_of_a_statement_must_hold() {
    let statement = format!(
        r#"{READ_ALL}, "Condition": {{"StringEquals": {{"s3:ExistingObjectTag/class": "open"}},
        "Bool": {{"aws:SecureTransport": true}}}}"#
    );
    let policy = policy(&[&statement]);
    let tag = || Fact::ExistingObjectTag("class".into());
    let says = |facts: &Known| policy.opinion(&ask(None, "s3:GetObject", "photos/x", facts));
    let with =
        |class, secure| Known::default().with(tag(), class).with(Fact::SecureTransport, &[secure]);

    assert_eq!(says(&with(&["open"], "true")), Opinion::Allowed);
    assert_eq!(says(&with(&["open"], "false")), Opinion::Silent);
    assert_eq!(says(&with(&["closed"], "true")), Opinion::Silent);
    assert_eq!(says(&with(&[], "true")), Opinion::Silent);
}

#[test]
fn what_is_not_known_yet_refuses_nothing_early_and_opens_nothing_at_last() {
    let tagged = r#""Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "x"}}"#;
    let deny = r#""Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*""#;
    let nothing = Known::default();
    let at = |policy: &Policy, stage| {
        policy.opinion(&Question { stage, ..ask(None, "s3:GetObject", "photos/x", &nothing) })
    };

    let allows = policy(&[&format!("{READ_ALL}, {tagged}")]);
    assert_eq!(at(&allows, Stage::Early), Opinion::Allowed);
    assert_eq!(at(&allows, Stage::Final), Opinion::Silent);

    let denies = policy(&[READ_ALL, &format!("{deny}, {tagged}")]);
    assert_eq!(at(&denies, Stage::Early), Opinion::Allowed);
    assert_eq!(at(&denies, Stage::Final), Opinion::Denied);
}

#[test]
fn a_stored_policy_that_cannot_be_read_denies_everything_and_keeps_its_text() {
    let newer = r#"{"Statement": [], "Exception": {}}"#;

    let policy = Policy::from(newer.to_owned());

    let nothing = Known::default();
    let says = policy.opinion(&ask(Some("a1"), "s3:GetObject", "photos/x", &nothing));
    assert_eq!((says, policy.text()), (Opinion::Denied, newer));
}

#[test]
fn public_is_what_everybody_is_allowed_from_everywhere() {
    for (more, is_public) in [
        ("", true),
        (r#", "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/32"}}"#, false),
        (r#", "Condition": {"IpAddress": {"aws:SourceIp": ["10.0.0.0/32", "0.0.0.0/1"]}}"#, true),
        (r#", "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}"#, false),
        (r#", "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/0"}}"#, true),
        (r#", "Condition": {"NotIpAddress": {"aws:SourceIp": "10.0.0.0/32"}}"#, true),
        (r#", "Condition": {"IpAddressIfExists": {"aws:SourceIp": "10.0.0.0/32"}}"#, true),
        (r#", "Condition": {"StringEquals": {"aws:userid": "a1"}}"#, false),
        (r#", "Condition": {"StringLike": {"aws:userid": "a*"}}"#, true),
        (r#", "Condition": {"StringLike": {"aws:Referer": "https://example.org/*"}}"#, true),
    ] {
        assert_eq!(policy(&[&format!("{READ_ALL}{more}")]).is_public(), is_public, "{more}");
    }
    assert!(!policy(&[&READ_ALL.replace("Allow", "Deny")]).is_public());
    assert!(!policy(&[&READ_ALL.replace(r#""*""#, r#"{"AWS": "a1"}"#)]).is_public());
}

#[test]
fn what_is_not_understood_is_refused_by_name() {
    let whole =
        |statement: &str| format!(r#"{{"Version": "2012-10-17", "Statement": {{{statement}}}}}"#);
    assert!(Policy::parse(&whole(READ_ALL), BUCKET).is_ok());

    for (text, wanted) in [
        ("".to_owned(), "JSON"),
        ("[]".to_owned(), "JSON object"),
        (r#"{"Version": "2012-10-17"}"#.to_owned(), "Statement"),
        (r#"{"Version": "2012-10-17", "Statement": []}"#.to_owned(), "Statement"),
        (whole(READ_ALL).replace("2012", "2013"), "version"),
        (whole(READ_ALL).replace("Statement", "Statements"), "Statements"),
        (whole(&READ_ALL.replace("Allow", "Permit")), "Permit"),
        (whole(&READ_ALL.replace("GetObject", "GetObjects")), "GetObjects"),
        (whole(&READ_ALL.replace("s3:", "ec2:")), "ec2:"),
        (whole(&READ_ALL.replace("arn:aws:s3:::photos", "arn:aws:s3:::other")), "resource"),
        (whole(&READ_ALL.replace("arn:aws:s3:::photos/*", "photos/*")), "photos/*"),
        (whole(&READ_ALL.replace("Principal", "NotPrincipal")), "NotPrincipal"),
        (whole(&READ_ALL.replace(r#""*""#, r#"{"Service": "x"}"#)), "Service"),
        (whole(&READ_ALL.replace(r#""*""#, r#"{"AWS": "arn:aws:iam::*:root"}"#)), "arn:aws:iam"),
        (whole(&format!(r#"{READ_ALL}, "Conditions": {{}}"#)), "Conditions"),
        (whole(&format!(r#"{READ_ALL}, "NotAction": "s3:PutObject""#)), "both"),
        (whole(&format!(r#"{READ_ALL}, "Effect": "Allow""#)), "twice"),
        (whole(&format!(r#"{READ_ALL}, "Condition": {{"Bool": {{"a:b": true}}}}"#)), "a:b"),
        (whole(&format!(r#"{READ_ALL}, "Condition": {{"Bool": {{"s3:prefix": []}}}}"#)), "value"),
        (whole(&format!(r#"{READ_ALL}, "Sid": "{}""#, "s".repeat(20 << 10))), "size"),
    ] {
        let refused = Policy::parse(&text, BUCKET).unwrap_err();
        assert!(refused.0.contains(wanted), "{text}: {refused}");
    }
}

#[test]
fn patterns_that_take_long_are_few_and_others_may_be_many() {
    let with = |count: usize, pattern: &str| {
        let listed = vec![format!("\"{pattern}\""); count].join(",");
        let condition = format!(r#""Condition": {{"StringLike": {{"aws:Referer": [{listed}]}}}}"#);
        let text = format!(r#"{{"Statement": {{{READ_ALL}, {condition}}}}}"#);
        Policy::parse(&text, BUCKET).map(drop).map_err(|refused| refused.0)
    };

    assert_eq!(with(256, "*a*"), Ok(()));
    assert_eq!(with(1_000, "https://a*?"), Ok(()));
    assert!(with(257, "*a*").unwrap_err().contains("wildcard"));
    assert!(with(60, "*a?b?c*").unwrap_err().contains("wildcard"));
}

#[test]
fn a_resource_may_be_everything_or_a_pattern_that_has_the_bucket_in_it() {
    for resource in ["*", "arn:aws:s3:::*", "arn:aws:s3:::ph*/a", "arn:aws:s3:::photos"] {
        let text = READ_ALL.replace("arn:aws:s3:::photos/*", resource);
        assert!(!policy(&[&text]).text().is_empty());
    }
}

/// Resolves the test account from its access key ID or its owner ID.
fn owner_of(named: Named<'_>) -> Option<String> {
    (named.id == "QKANN" || named.id == "a1")
        .then(|| "a1".to_owned())
        .filter(|_| named.name != Some("bob"))
}

#[test]
fn a_principal_is_the_owner_behind_it_and_nobody_is_refused() {
    let text = |principal: &str| {
        format!(
            r#"{{"Statement": [{{"Effect": "Deny", "Principal": {{"AWS": {principal}}}, "Action": "s3:*",
            "Resource": "arn:aws:s3:::photos/*"}}]}}"#
        )
    };
    let resolved = |principal: &str| {
        Policy::parse(&text(principal), BUCKET).unwrap().with_owner_ids(&owner_of)
    };
    let nothing = Known::default();
    let renamed = Who { owner: "a1", name: "ann", access_key_id: "QKNEW" };
    for principal in [r#""QKANN""#, r#"["a1", "arn:aws:iam::QKANN:user/ann"]"#] {
        let policy = resolved(principal).unwrap().unwrap();
        let question = ask(None, "s3:GetObject", "photos/x", &nothing);
        assert_eq!(policy.opinion(&Question { who: Some(renamed), ..question }), Opinion::Denied);
        assert_eq!(policy.opinion(&question), Opinion::Silent);
    }
    for principal in
        [r#""*""#, r#""a1""#, r#"["arn:aws:iam::a1:root", "arn:aws:iam::a1:user/ann"]"#]
    {
        assert_eq!(resolved(principal).unwrap(), None);
    }
    for nobody in ["ann", "QKOTHER", "arn:aws:iam::123456789012:root", "arn:aws:iam::a1:user/bob"] {
        let refused = resolved(&format!(r#"["a1", "{nobody}"]"#)).unwrap_err();
        assert!(refused.0.contains(&format!("{nobody} does not exist")), "{refused}");
    }
}

#[test]
fn a_stored_denial_of_a_name_or_of_a_shown_id_denies_and_a_permission_opens_nothing() {
    let (id, short) = ("0123456789abcdef0123456789abcdef", "0123456789abcdef");
    let statement = |effect: &str, field: &str, principal: &str| {
        format!(
            r#""Effect": "{effect}", "{field}": {{"AWS": "{principal}"}}, "Action": "s3:*", "Resource": "*""#
        )
    };
    let nothing = Known::default();
    let says = |who: &str, statement: &str| {
        policy(&[statement]).opinion(&ask(Some(who), "s3:GetObject", "photos/x", &nothing))
    };
    for principal in ["QKANN", "ann", short, &format!("arn:aws:iam::{short}:user/ann")] {
        assert_eq!(
            says(id, &statement("Deny", "Principal", principal)),
            Opinion::Denied,
            "{principal}"
        );
        assert_eq!(says(id, &statement("Allow", "Principal", principal)), Opinion::Silent);
        assert_eq!(says(id, &statement("Deny", "NotPrincipal", principal)), Opinion::Denied);
    }
    assert_eq!(says(id, &statement("Deny", "Principal", "0")), Opinion::Silent);
}
