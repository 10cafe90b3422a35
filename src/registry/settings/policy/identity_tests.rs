//! Tests of identity policies, trust policies, and the principals that name users and roles.

use super::{
    AccountNumber, CallerIdentity, EvaluationStage, IdentityPolicy, Policy, PolicyDecision,
    PolicyQuery, Requester, ResourceDecision, TrustPolicy,
};
use crate::identities::CallContext;
use quorate_base::env::UnixMillis;

const ROOT: CallerIdentity<'_> =
    CallerIdentity { owner: "a1", name: "team", access_key_id: "QKTEAM" };
const ANN: Requester<'_> = Requester::User { root: ROOT, name: "ann", unique_id: "ann" };

fn document(statement: &str) -> String {
    let statement = statement.replace("NUMBER", &AccountNumber::of("a1").to_string());
    format!(r#"{{"Version": "2012-10-17", "Statement": [{{{statement}}}]}}"#)
}

fn query<'a>(requester: Requester<'a>, action: &'a str, facts: &'a CallContext) -> PolicyQuery<'a> {
    let (resource, stage) = (Some("arn:aws:s3:::photos/blue/x"), EvaluationStage::Final);
    PolicyQuery { requester, action, resource, facts, stage }
}

fn call() -> CallContext {
    CallContext::new(UnixMillis(0), None)
}

#[test]
fn identity_policy_accepts_what_opens_nothing_and_rejects_a_deny_that_is_not_enforced() {
    for accepted in [
        r#""Effect": "Allow", "Action": "admin:*""#,
        r#""Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*", "Condition": {"StringLike": {"kms:ViaService": "s3.*"}}"#,
        r#""Effect": "Allow", "Action": "s3:HeadBucket", "Resource": "*""#,
        r#""Effect": "Deny", "Action": ["ec2:*", "s3:ForceDeleteBucket"], "Resource": "*""#,
    ] {
        let policy = IdentityPolicy::parse(&document(accepted)).unwrap();
        assert_eq!(policy.evaluate(&query(ANN, "s3:GetObject", &call())), PolicyDecision::Silent);
    }
    for (rejected, reason) in [
        (r#""Effect": "Deny", "Action": "kms:Decrypt", "Resource": "*""#, "not enforced"),
        (r#""Effect": "Deny", "Action": "s3:DeleteObjects", "Resource": "*""#, "not enforced"),
        (r#""Effect": "Allow", "NotAction": "s3:DeleteObjects", "Resource": "*""#, "not enforced"),
        (r#""Effect": "Allow", "Action": "s3:*""#, "Resource"),
        (r#""Effect": "Allow", "Action": "GetObject", "Resource": "*""#, "GetObject"),
        (r#""Effect": "Allow", "Action": "s3:*", "Resource": "photos/*""#, "photos/*"),
        (r#""Effect": "Allow", "Action": "s3:*", "Resource": "*", "Principal": "*""#, "Principal"),
    ] {
        let error = IdentityPolicy::parse(&document(rejected)).unwrap_err();
        assert!(error.0.contains(reason), "{rejected}: {error}");
    }
}

#[test]
fn variable_is_text_and_not_a_pattern() {
    let statement = r#""Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::photos/${aws:PrincipalTag/Team}/*""#;
    let policy = IdentityPolicy::parse(&format!("\u{feff}{}\r\n", document(statement))).unwrap();
    let decide = |call: CallContext| policy.evaluate(&query(ANN, "s3:GetObject", &call));

    assert_eq!(decide(call().with("aws:PrincipalTag/team", "blue")), PolicyDecision::Allowed);
    assert_eq!(decide(call().with("aws:PrincipalTag/team", "*")), PolicyDecision::Silent);
    assert_eq!(decide(call()), PolicyDecision::Silent);
}

#[test]
fn bucket_policy_distinguishes_a_caller_from_its_account() {
    use ResourceDecision::{AllowedForAccount, AllowedForCaller, Silent};
    let worker =
        Requester::Role { root: ROOT, name: "worker", unique_id: "worker", session: "job" };
    let stranger = Requester::User {
        root: CallerIdentity { owner: "b2", ..ROOT },
        name: "ann",
        unique_id: "other",
    };
    for (principal, expected) in [
        ("*", [AllowedForCaller; 3]),
        ("a1", [AllowedForAccount, AllowedForAccount, Silent]),
        ("arn:aws:iam::NUMBER:root", [AllowedForAccount, AllowedForAccount, Silent]),
        ("arn:aws:iam::NUMBER:user/team/Ann", [AllowedForCaller, Silent, Silent]),
        ("arn:aws:iam::NUMBER:role/worker", [Silent, AllowedForCaller, Silent]),
        ("arn:aws:iam::NUMBER:role/ann", [Silent; 3]),
        ("arn:aws:sts::NUMBER:assumed-role/worker/job", [Silent, AllowedForCaller, Silent]),
        ("arn:aws:sts::NUMBER:assumed-role/worker/other", [Silent; 3]),
    ] {
        let statement = format!(
            r#""Effect": "Allow", "Principal": {{"AWS": "{principal}"}}, "Action": "s3:*", "Resource": "*""#
        );
        let policy = Policy::parse(&document(&statement), "photos").unwrap();

        let decisions = [ANN, worker, stranger]
            .map(|who| policy.evaluate(&query(who, "s3:GetObject", &call())));

        assert_eq!(decisions, expected, "{principal}");
    }
}

#[test]
fn federated_trust_needs_a_condition_and_the_named_provider() {
    let provider =
        format!("arn:aws:iam::{}:oidc-provider/localhost:8080/realm", AccountNumber::of("a1"));
    let statement = format!(
        r#""Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": {{"Federated": "{provider}"}}"#
    );
    assert!(TrustPolicy::parse(&document(&statement)).unwrap_err().0.contains("condition"));
    let condition = r#""Condition": {"StringEquals": {"localhost:8080/realm:sub": "ann"}}"#;
    let policy = TrustPolicy::parse(&document(&format!("{statement}, {condition}"))).unwrap();
    let is_allowed = |who, subject: &str| {
        let call = call().with("localhost:8080/realm:sub", subject);
        policy.evaluate(&query(who, "sts:AssumeRoleWithWebIdentity", &call))
            != ResourceDecision::Silent
    };

    assert!(is_allowed(Requester::Federated(&provider), "ann"));
    assert!(!is_allowed(Requester::Federated(&provider), "bob"));
    assert!(!is_allowed(Requester::Federated("arn:aws:iam::1:oidc-provider/other"), "ann"));
    assert!(!is_allowed(ANN, "ann"));
}

#[test]
fn trust_in_everyone_does_not_include_web_identities() {
    let policy =
        TrustPolicy::parse(&document(r#""Effect": "Allow", "Action": "sts:*", "Principal": "*""#))
            .unwrap();

    let call = call();
    let query = query(Requester::Federated("any"), "sts:AssumeRoleWithWebIdentity", &call);

    assert_eq!(policy.evaluate(&query), ResourceDecision::Silent);
}

fn is_denied(principal: &str, requester: Requester<'_>) -> bool {
    let statement = format!(r#""Effect": "Deny", {principal}, "Action": "s3:*", "Resource": "*""#);
    let policy = Policy::parse(&document(&statement), "photos").unwrap();
    policy.evaluate(&query(requester, "s3:GetObject", &call())) == ResourceDecision::Denied
}

#[test]
fn deny_for_a_credential_covers_the_users_of_its_account() {
    for name in ["arn:aws:iam::a1:user/team", "a1", "QKTEAM", "team"] {
        assert!(is_denied(&format!(r#""Principal": {{"AWS": "{name}"}}"#), ANN), "{name}");
    }
}

#[test]
fn account_in_not_principal_exempts_only_its_root_keys() {
    let except =
        r#""NotPrincipal": {"AWS": ["arn:aws:iam::NUMBER:user/ann", "arn:aws:iam::NUMBER:root"]}"#;
    let callers =
        [Requester::Root(ROOT), ANN, Requester::User { root: ROOT, name: "bob", unique_id: "bob" }];

    assert_eq!(callers.map(|caller| is_denied(except, caller)), [false, false, true]);
}

#[test]
fn deny_for_everyone_includes_web_identities() {
    assert!(is_denied(r#""Principal": "*""#, Requester::Federated("any")));
}
