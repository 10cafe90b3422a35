//! Tests of the parts of the identity routes that need no registry.

use quorate_registry::OwnerId;
use quorate_registry::identities::Account;

use super::changes::version_number;
use super::deletion::conflict_message;
use super::view::mentions;
use crate::admin_api::{CreateAccessKeyRequest, SetUserRequest};

#[test]
fn a_policy_mentions_only_complete_arns() {
    let account = Account::new(OwnerId("abcd".to_owned()));
    let arn = account.arn("user/ann");
    let names = |arn: &str| format!(r#"{{"Principal": {{"AWS": "{arn}"}}}}"#);

    assert!(mentions(&names(&arn), &account, &arn));
    assert!(mentions(&names("arn:aws:iam::abcd:user\\/Ann"), &account, &arn));
    assert!(!mentions(&names(&account.arn("user/anna")), &account, &arn));
    assert!(!mentions(&names("arn:aws:iam::111111111111:user/ann"), &account, &arn));
}

#[test]
fn a_long_list_of_dependents_is_shortened() {
    let dependents: Vec<String> = (1..=25).map(|number| format!("user/u{number}")).collect();

    let message = conflict_message("group 'staff'", &dependents);

    assert!(message.ends_with("user/u19, user/u20 and 5 more"), "{message}");
}

#[test]
fn version_ids_are_strict() {
    assert_eq!(version_number("v12").ok(), Some(12));
    for invalid in ["", "v", "2", "v+2", "v99999999999"] {
        assert!(version_number(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn misspelled_fields_are_rejected() {
    let key = r#"{"user": "ann", "settings": {"polcy": "{}"}}"#;
    let user = r#"{"policies": {"dettach": ["readwrite"]}}"#;

    assert!(serde_json::from_str::<CreateAccessKeyRequest>(key).is_err());
    assert!(serde_json::from_str::<SetUserRequest>(user).is_err());
}
