//! Authorization tests for users and sessions, which have policies of their own.

use std::sync::Arc;

use super::{OWNER, REQUESTS, case, evaluate, request, signed, with_policy};
use crate::s3::access::account_actions;
use crate::s3::access::caller::Caller;
use crate::s3::access::context::ObjectState;
use crate::s3::access::permission::{Action, Requirement, requirement};
use crate::s3::operation::Operation;
use quorate_catalog::ObjectSettings;
use quorate_registry::Principal;
use quorate_registry::settings::BucketSettings;
use quorate_registry::settings::policy::{AccountNumber, IdentityPolicy};

fn identity_policy(element: &str) -> IdentityPolicy {
    let statement = format!(r#"{{"Effect": "Allow", {element}, "Resource": "*"}}"#);
    IdentityPolicy::parse(&format!(r#"{{"Statement": {statement}}}"#)).unwrap()
}

fn limited(owner: &str, limit: impl FnOnce(Principal) -> Principal) -> Caller {
    Caller::Signed(Arc::new(limit(signed(owner).principal().unwrap().clone())))
}

fn user(owner: &str, policies: &[&str]) -> Caller {
    let policies = policies.iter().map(|element| identity_policy(element)).collect();
    limited(owner, |root| root.into_user("ann", policies))
}

#[test]
fn every_operation_needs_its_own_action_from_a_user_or_a_session() {
    for (method, uri) in REQUESTS {
        let operation = Operation::parse(&request(method, uri)).unwrap();
        let allows = |caller: Caller| {
            let mut case = case(caller, BucketSettings::default());
            case.attributes.request = Arc::new(request(method, uri));
            match requirement(&operation) {
                Requirement::Permission(action) | Requirement::PermissionOnKeys(action) => {
                    case.allows(action, ObjectState::Found(&ObjectSettings::default()))
                }
                Requirement::Nothing | Requirement::Signature => account_actions::check(
                    Vec::new,
                    &case.caller,
                    &operation,
                    case.attributes.clone(),
                )
                .is_ok(),
            }
        };
        let name = match requirement(&operation) {
            Requirement::Permission(action) | Requirement::PermissionOnKeys(action) => {
                action.name()
            }
            Requirement::Nothing => "s3:ListAllMyBuckets",
            Requirement::Signature if matches!(operation, Operation::ListenNotification(_)) => {
                "s3:ListenNotification"
            }
            Requirement::Signature => "s3:CreateBucket",
        };
        let (only, others) =
            (format!(r#""Action": "{name}""#), format!(r#""NotAction": "{name}""#));
        let session =
            |element: &str| limited(OWNER, |root| root.narrowed(identity_policy(element)));

        assert!(allows(user(OWNER, &[&only])) && allows(session(&only)), "{method} {uri}");
        assert!(!allows(user(OWNER, &[])), "{method} {uri}");
        assert!(!allows(user(OWNER, &[&others])), "{method} {uri}");
        assert!(!allows(session(&others)), "{method} {uri}");
    }
}

#[test]
fn a_bucket_policy_replaces_an_allow_only_for_a_named_user_of_the_same_account() {
    let may_read = |caller: Caller, owner: &str, resource: &str| {
        let arn = format!("arn:aws:iam::{}:{resource}", AccountNumber::of(owner));
        let settings = with_policy(&format!(
            r#"{{"Effect": "Allow", "Principal": {{"AWS": "{arn}"}}, "Action": "s3:*", "Resource": "*"}}"#
        ));
        let allowed = evaluate(&caller, &settings);
        assert!(!allowed.contains(&Action::PutBucketPolicy));
        allowed.contains(&Action::GetObject)
    };
    let read = [r#""Action": "s3:GetObject""#];
    let narrowed = limited(OWNER, |root| {
        root.into_user("ann", Vec::new()).narrowed(identity_policy(r#""Action": "s3:PutObject""#))
    });

    assert!(may_read(user(OWNER, &[]), OWNER, "user/ann"));
    assert!(!may_read(user(OWNER, &[]), OWNER, "root"));
    assert!(!may_read(narrowed, OWNER, "user/ann"));
    assert!(!may_read(user("other", &[]), "other", "user/ann"));
    assert!(may_read(user("other", &read), "other", "root"));
    assert!(!may_read(user("other", &read), OWNER, "root"));
}

#[test]
fn a_deny_in_a_bucket_policy_stops_a_user_from_replacing_that_policy() {
    let settings =
        with_policy(r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*"}"#);

    assert_eq!(evaluate(&user(OWNER, &[r#""Action": "*""#]), &settings), []);
}

#[test]
fn a_user_needs_permission_to_share_a_new_object() {
    let may_write = |acl: &'static str, policy: &str| {
        let mut put = request("PUT", "/bucket/key");
        put.base.headers.insert("x-amz-acl", http::HeaderValue::from_static(acl));
        let mut case = case(user(OWNER, &[policy]), BucketSettings::default());
        case.attributes.request = Arc::new(put);
        case.check_new_acl().is_ok()
    };

    assert!(may_write("private", r#""Action": "s3:PutObject""#));
    assert!(!may_write("public-read", r#""Action": "s3:PutObject""#));
    assert!(may_write("public-read", r#""Action": "s3:PutObject*""#));
}

#[test]
fn another_account_cannot_choose_its_name_or_its_id_by_creating_a_user() {
    let may_read = |owner: &str, operator: &str, key: &str, value: &str| {
        let settings = with_policy(&format!(
            r#"{{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "*",
            "Condition": {{"{operator}": {{"{key}": "{value}"}}}}}}"#
        ));
        let policies: &[&str] = if owner == OWNER { &[] } else { &[r#""Action": "s3:*""#] };
        evaluate(&user(owner, policies), &settings).contains(&Action::GetObject)
    };

    assert!(may_read(OWNER, "StringEquals", "aws:username", "ann"));
    assert!(!may_read("other", "StringEquals", "aws:username", "ann"));
    assert!(may_read("other", "StringEquals", "aws:username", "name-of-other"));
    assert!(!may_read("other", "StringNotEquals", "aws:userid", "other"));
}
