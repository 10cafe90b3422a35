//! Tests of parsing and evaluating complete policies.

use super::{
    CallerIdentity, ConditionContext, ConditionKey, EvaluationStage, Policy, PolicyDecision,
    PolicyRequest, PrincipalRef,
};

const BUCKET: &str = "photos";

/// Request with values for these condition keys. All other keys are not known yet.
#[derive(Default)]
struct TestContext(Vec<(ConditionKey, Vec<String>)>);

impl TestContext {
    fn with(mut self, key: ConditionKey, values: &[&str]) -> Self {
        self.0.push((key, values.iter().map(|value| (*value).to_owned()).collect()));
        self
    }
}

impl ConditionContext for TestContext {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        self.0.iter().find(|(known, _)| known == key).map(|(_, values)| values.clone())
    }
}

/// Builds a policy from statements that are given without their enclosing braces.
fn policy(statements: &[&str]) -> Policy {
    let listed = statements.iter().map(|statement| format!("{{{statement}}}")).collect::<Vec<_>>();
    let text = format!(r#"{{"Version": "2012-10-17", "Statement": [{}]}}"#, listed.join(","));
    Policy::parse(&text, BUCKET).unwrap()
}

fn request_for<'a>(
    caller: Option<&'a str>,
    action: &'a str,
    resource: &'a str,
    context: &'a TestContext,
) -> PolicyRequest<'a> {
    let caller = caller.map(|owner| CallerIdentity { owner, name: "ann", access_key_id: "QKANN" });
    PolicyRequest {
        who: caller,
        action,
        resource: Some(resource),
        facts: context,
        stage: EvaluationStage::Final,
    }
}

const READ_ALL: &str = r#""Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::photos/*""#;

#[test]
fn statement_applies_only_to_its_principals_actions_and_resources() {
    let policy = policy(&[
        r#""Effect": "Allow", "Principal": {"AWS": ["arn:aws:iam::a1:root", "b2"]},
        "Action": ["s3:Get*", "s3:listbucket"], "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/p?/*"]"#,
    ]);
    let no_keys = TestContext::default();
    let decide =
        |caller, action, resource| policy.opinion(&request_for(caller, action, resource, &no_keys));

    assert_eq!(decide(Some("a1"), "s3:GetObject", "photos/p1/x"), PolicyDecision::Allowed);
    assert_eq!(decide(Some("b2"), "s3:ListBucket", "photos"), PolicyDecision::Allowed);
    assert_eq!(decide(Some("c3"), "s3:GetObject", "photos/p1/x"), PolicyDecision::Silent);
    assert_eq!(decide(None, "s3:GetObject", "photos/p1/x"), PolicyDecision::Silent);
    assert_eq!(decide(Some("a1"), "s3:PutObject", "photos/p1/x"), PolicyDecision::Silent);
    assert_eq!(decide(Some("a1"), "s3:GetObject", "photos/q1/x"), PolicyDecision::Silent);
}

#[test]
fn deny_overrides_allow() {
    let deny = r#""Effect": "Deny", "NotPrincipal": {"CanonicalUser": "a1"},
        "NotAction": "s3:ListBucket", "NotResource": "arn:aws:s3:::photos/open/*""#;
    let policy = policy(&[READ_ALL, deny]);
    let no_keys = TestContext::default();
    let decide =
        |caller, resource| policy.opinion(&request_for(caller, "s3:GetObject", resource, &no_keys));

    assert_eq!(decide(Some("a1"), "photos/x"), PolicyDecision::Allowed);
    assert_eq!(decide(Some("b2"), "photos/x"), PolicyDecision::Denied);
    assert_eq!(decide(None, "photos/x"), PolicyDecision::Denied);
    assert_eq!(decide(None, "photos/open/x"), PolicyDecision::Allowed);
}

#[test]
fn all_conditions_of_a_statement_must_hold() {
    let statement = format!(
        r#"{READ_ALL}, "Condition": {{"StringEquals": {{"s3:ExistingObjectTag/class": "open"}},
        "Bool": {{"aws:SecureTransport": true}}}}"#
    );
    let policy = policy(&[&statement]);
    let tag = || ConditionKey::ExistingObjectTag("class".into());
    let decide = |context: &TestContext| {
        policy.opinion(&request_for(None, "s3:GetObject", "photos/x", context))
    };
    let with = |class, secure| {
        TestContext::default().with(tag(), class).with(ConditionKey::SecureTransport, &[secure])
    };

    assert_eq!(decide(&with(&["open"], "true")), PolicyDecision::Allowed);
    assert_eq!(decide(&with(&["open"], "false")), PolicyDecision::Silent);
    assert_eq!(decide(&with(&["closed"], "true")), PolicyDecision::Silent);
    assert_eq!(decide(&with(&[], "true")), PolicyDecision::Silent);
}

#[test]
fn unknown_values_pass_early_and_fail_closed_at_the_end() {
    let tagged = r#""Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "x"}}"#;
    let deny = r#""Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*""#;
    let no_keys = TestContext::default();
    let at = |policy: &Policy, stage| {
        policy.opinion(&PolicyRequest {
            stage,
            ..request_for(None, "s3:GetObject", "photos/x", &no_keys)
        })
    };

    let allows = policy(&[&format!("{READ_ALL}, {tagged}")]);
    assert_eq!(at(&allows, EvaluationStage::Early), PolicyDecision::Allowed);
    assert_eq!(at(&allows, EvaluationStage::Final), PolicyDecision::Silent);

    let denies = policy(&[READ_ALL, &format!("{deny}, {tagged}")]);
    assert_eq!(at(&denies, EvaluationStage::Early), PolicyDecision::Allowed);
    assert_eq!(at(&denies, EvaluationStage::Final), PolicyDecision::Denied);
}

#[test]
fn unparsable_stored_policy_denies_everything_and_keeps_its_text() {
    let newer = r#"{"Statement": [], "Exception": {}}"#;

    let policy = Policy::from(newer.to_owned());

    let no_keys = TestContext::default();
    let decide = policy.opinion(&request_for(Some("a1"), "s3:GetObject", "photos/x", &no_keys));
    assert_eq!((decide, policy.text()), (PolicyDecision::Denied, newer));
}

#[test]
fn policy_is_public_unless_callers_are_restricted() {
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
fn errors_name_the_invalid_element() {
    let document =
        |statement: &str| format!(r#"{{"Version": "2012-10-17", "Statement": {{{statement}}}}}"#);
    assert!(Policy::parse(&document(READ_ALL), BUCKET).is_ok());

    for (text, expected) in [
        ("".to_owned(), "JSON"),
        ("[]".to_owned(), "JSON object"),
        (r#"{"Version": "2012-10-17"}"#.to_owned(), "Statement"),
        (r#"{"Version": "2012-10-17", "Statement": []}"#.to_owned(), "Statement"),
        (document(READ_ALL).replace("2012", "2013"), "version"),
        (document(READ_ALL).replace("Statement", "Statements"), "Statements"),
        (document(&READ_ALL.replace("Allow", "Permit")), "Permit"),
        (document(&READ_ALL.replace("GetObject", "GetObjects")), "GetObjects"),
        (document(&READ_ALL.replace("s3:", "ec2:")), "ec2:"),
        (document(&READ_ALL.replace("arn:aws:s3:::photos", "arn:aws:s3:::other")), "resource"),
        (document(&READ_ALL.replace("arn:aws:s3:::photos/*", "photos/*")), "photos/*"),
        (document(&READ_ALL.replace("Principal", "NotPrincipal")), "NotPrincipal"),
        (document(&READ_ALL.replace(r#""*""#, r#"{"Service": "x"}"#)), "Service"),
        (document(&READ_ALL.replace(r#""*""#, r#"{"AWS": "arn:aws:iam::*:root"}"#)), "arn:aws:iam"),
        (document(&format!(r#"{READ_ALL}, "Conditions": {{}}"#)), "Conditions"),
        (document(&format!(r#"{READ_ALL}, "NotAction": "s3:PutObject""#)), "both"),
        (document(&format!(r#"{READ_ALL}, "Effect": "Allow""#)), "twice"),
        (document(&format!(r#"{READ_ALL}, "Condition": {{"Bool": {{"a:b": true}}}}"#)), "a:b"),
        (
            document(&format!(r#"{READ_ALL}, "Condition": {{"Bool": {{"s3:prefix": []}}}}"#)),
            "value",
        ),
        (document(&format!(r#"{READ_ALL}, "Sid": "{}""#, "s".repeat(20 << 10))), "size"),
    ] {
        let error = Policy::parse(&text, BUCKET).unwrap_err();
        assert!(error.0.contains(expected), "{text}: {error}");
    }
}

#[test]
fn only_expensive_patterns_are_limited() {
    let with = |count: usize, pattern: &str| {
        let listed = vec![format!("\"{pattern}\""); count].join(",");
        let condition = format!(r#""Condition": {{"StringLike": {{"aws:Referer": [{listed}]}}}}"#);
        let text = format!(r#"{{"Statement": {{{READ_ALL}, {condition}}}}}"#);
        Policy::parse(&text, BUCKET).map(drop).map_err(|error| error.0)
    };

    assert_eq!(with(256, "*a*"), Ok(()));
    assert_eq!(with(1_000, "https://a*?"), Ok(()));
    assert!(with(257, "*a*").unwrap_err().contains("wildcard"));
    assert!(with(60, "*a?b?c*").unwrap_err().contains("wildcard"));
}

#[test]
fn resource_may_be_any_pattern_that_covers_the_bucket() {
    for resource in ["*", "arn:aws:s3:::*", "arn:aws:s3:::ph*/a", "arn:aws:s3:::photos"] {
        let text = READ_ALL.replace("arn:aws:s3:::photos/*", resource);
        assert!(!policy(&[&text]).text().is_empty());
    }
}

/// Resolves the test account from its access key ID or its owner ID.
fn owner_of(named: PrincipalRef<'_>) -> Option<String> {
    (named.id == "QKANN" || named.id == "a1")
        .then(|| "a1".to_owned())
        .filter(|_| named.name != Some("bob"))
}

#[test]
fn principals_resolve_to_owner_ids_or_are_rejected() {
    let text = |principal: &str| {
        format!(
            r#"{{"Statement": [{{"Effect": "Deny", "Principal": {{"AWS": {principal}}}, "Action": "s3:*",
            "Resource": "arn:aws:s3:::photos/*"}}]}}"#
        )
    };
    let resolved = |principal: &str| {
        Policy::parse(&text(principal), BUCKET).unwrap().with_owner_ids(&owner_of)
    };
    let no_keys = TestContext::default();
    let renamed = CallerIdentity { owner: "a1", name: "ann", access_key_id: "QKNEW" };
    for principal in [r#""QKANN""#, r#"["a1", "arn:aws:iam::QKANN:user/ann"]"#] {
        let policy = resolved(principal).unwrap().unwrap();
        let request = request_for(None, "s3:GetObject", "photos/x", &no_keys);
        assert_eq!(
            policy.opinion(&PolicyRequest { who: Some(renamed), ..request }),
            PolicyDecision::Denied
        );
        assert_eq!(policy.opinion(&request), PolicyDecision::Silent);
    }
    for principal in
        [r#""*""#, r#""a1""#, r#"["arn:aws:iam::a1:root", "arn:aws:iam::a1:user/ann"]"#]
    {
        assert_eq!(resolved(principal).unwrap(), None);
    }
    for unknown in ["ann", "QKOTHER", "arn:aws:iam::123456789012:root", "arn:aws:iam::a1:user/bob"]
    {
        let error = resolved(&format!(r#"["a1", "{unknown}"]"#)).unwrap_err();
        assert!(error.0.contains(&format!("{unknown} does not exist")), "{error}");
    }
}

#[test]
fn legacy_principal_forms_match_denials_but_not_grants() {
    let (id, short) = ("0123456789abcdef0123456789abcdef", "0123456789abcdef");
    let statement = |effect: &str, field: &str, principal: &str| {
        format!(
            r#""Effect": "{effect}", "{field}": {{"AWS": "{principal}"}}, "Action": "s3:*", "Resource": "*""#
        )
    };
    let no_keys = TestContext::default();
    let decide = |caller: &str, statement: &str| {
        policy(&[statement]).opinion(&request_for(
            Some(caller),
            "s3:GetObject",
            "photos/x",
            &no_keys,
        ))
    };
    for principal in ["QKANN", "ann", short, &format!("arn:aws:iam::{short}:user/ann")] {
        assert_eq!(
            decide(id, &statement("Deny", "Principal", principal)),
            PolicyDecision::Denied,
            "{principal}"
        );
        assert_eq!(decide(id, &statement("Allow", "Principal", principal)), PolicyDecision::Silent);
        assert_eq!(
            decide(id, &statement("Deny", "NotPrincipal", principal)),
            PolicyDecision::Denied
        );
    }
    assert_eq!(decide(id, &statement("Deny", "Principal", "0")), PolicyDecision::Silent);
}
