//! Authorization tests that cover every action and every operation.

#[cfg(test)]
#[path = "authorize_user_tests.rs"]
mod user_tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{AccessContext, ObjectState};
use crate::s3::access::attributes::RequestAttributes;
use crate::s3::access::caller::Caller;
use crate::s3::access::permission::{Action, Requirement, requirement};
use crate::s3::operation::Operation;
use crate::s3::request::{FormSignature, Request};
use quorate_base::env::UnixMillis;
use quorate_catalog::{ObjectLock, ObjectSettings, VersionId};
use quorate_cluster::tables::Level;
use quorate_registry::settings::policy::Policy;
use quorate_registry::settings::{
    Acl, BucketSettings, CannedAcl, Grantee, Ownership, Permission, PublicAccessBlock, Right,
    Rights, Tags,
};
use quorate_registry::{BucketRecord, Credential, OwnerId};

/// The owner of the bucket in all tests.
const OWNER: &str = "o";

fn signed(owner: &str) -> Caller {
    Caller::Signed(Arc::new(
        Arc::new(Credential {
            access_key_id: format!("QK{owner}"),
            secret_access_key: "hush".into(),
            owner: OwnerId(owner.into()),
            name: format!("name-of-{owner}"),
            created: UnixMillis(0),
        })
        .into(),
    ))
}

fn request(method: &str, uri: &str) -> Request {
    let mut request = http::Request::builder().method(method).uri(uri);
    for (name, value) in [("x-amz-copy-source", "bucket/key"), ("x-amz-object-attributes", "ETag")]
    {
        let copies = uri.ends_with("copied") || uri.contains("copied&");
        if name != "x-amz-copy-source" || copies {
            request = request.header(name, value);
        }
    }
    Request::parse(request.body(()).unwrap().into_parts().0, &[]).unwrap()
}

fn case(caller: Caller, settings: BucketSettings) -> AccessContext {
    let bucket =
        BucketRecord { settings: Arc::new(settings), ..BucketRecord::example(Level::Strict) };
    let attributes = RequestAttributes {
        request: Arc::new(request("GET", "/bucket/dir/key")),
        peer: None,
        now: UnixMillis(0),
        copy_source: None,
        tags: Some(Tags::default()),
        lock: Some(ObjectLock::default()),
        upload: None,
    };
    let key = Some("dir/key".into());
    AccessContext { bucket: Arc::new(bucket), caller, key, version: None, etag: None, attributes }
}

fn with_policy(statements: &str) -> BucketSettings {
    let text = format!(r#"{{"Version": "2012-10-17", "Statement": [{statements}]}}"#);
    let policy = Some(Policy::parse(&text, "bucket").unwrap());
    BucketSettings { policy, ..BucketSettings::default() }
}

fn canned_acl(canned: CannedAcl, owner: &str) -> Option<Acl> {
    canned.list(&OwnerId(owner.into()), &OwnerId(OWNER.into()))
}

/// Returns the actions that `caller` may perform on a private object of the bucket owner.
fn evaluate(caller: &Caller, settings: &BucketSettings) -> Vec<Action> {
    let case = case(caller.clone(), settings.clone());
    let object = ObjectSettings::default();
    let actions = Action::ALL.iter().copied();
    actions.filter(|action| case.allows(*action, ObjectState::Found(&object))).collect()
}

#[test]
fn by_default_only_the_owner_has_access() {
    let none = BucketSettings::default();

    assert_eq!(evaluate(&signed(OWNER), &none), Action::ALL);
    assert_eq!(evaluate(&signed("stranger"), &none), []);
    assert_eq!(evaluate(&Caller::Anonymous, &none), []);
}

/// One request for each operation.
const REQUESTS: &[(&str, &str)] = &[
    ("GET", "/"),
    ("PUT", "/bucket"),
    ("HEAD", "/bucket"),
    ("DELETE", "/bucket"),
    ("GET", "/bucket?location"),
    ("GET", "/bucket?notification"),
    ("PUT", "/bucket?notification"),
    ("GET", "/bucket?logging"),
    ("PUT", "/bucket?logging"),
    ("GET", "/bucket?versioning"),
    ("PUT", "/bucket?versioning"),
    ("GET", "/bucket?object-lock"),
    ("PUT", "/bucket?object-lock"),
    ("GET", "/bucket?replication"),
    ("PUT", "/bucket?replication"),
    ("DELETE", "/bucket?replication"),
    ("GET", "/bucket?website"),
    ("PUT", "/bucket?website"),
    ("DELETE", "/bucket?website"),
    ("POST", "/bucket/key?restore"),
    (
        "POST",
        "/bucket?quorate-replication=hello-0000000000000000000000000000000000000000000000000000000000000000",
    ),
    ("GET", "/bucket?acl"),
    ("PUT", "/bucket?acl"),
    ("GET", "/bucket?cors"),
    ("PUT", "/bucket?cors"),
    ("DELETE", "/bucket?cors"),
    ("GET", "/bucket?lifecycle"),
    ("PUT", "/bucket?lifecycle"),
    ("DELETE", "/bucket?lifecycle"),
    ("GET", "/bucket?tagging"),
    ("PUT", "/bucket?tagging"),
    ("DELETE", "/bucket?tagging"),
    ("GET", "/bucket?policy"),
    ("PUT", "/bucket?policy"),
    ("DELETE", "/bucket?policy"),
    ("GET", "/bucket?policyStatus"),
    ("GET", "/bucket?publicAccessBlock"),
    ("PUT", "/bucket?publicAccessBlock"),
    ("DELETE", "/bucket?publicAccessBlock"),
    ("GET", "/bucket?encryption"),
    ("PUT", "/bucket?encryption"),
    ("DELETE", "/bucket?encryption"),
    ("GET", "/bucket?default-storage-class"),
    ("PUT", "/bucket?default-storage-class"),
    ("GET", "/bucket?ownershipControls"),
    ("PUT", "/bucket?ownershipControls"),
    ("DELETE", "/bucket?ownershipControls"),
    ("GET", "/bucket"),
    ("GET", "/bucket?list-type=2"),
    ("GET", "/bucket?versions"),
    ("GET", "/bucket?events=s3:ObjectCreated:*"),
    ("GET", "/?events=s3:ObjectCreated:*"),
    ("GET", "/bucket?uploads"),
    ("POST", "/bucket?delete"),
    ("PUT", "/bucket/key"),
    ("PUT", "/bucket/copied"),
    ("GET", "/bucket/key"),
    ("HEAD", "/bucket/key"),
    ("DELETE", "/bucket/key"),
    ("GET", "/bucket/key?attributes"),
    ("GET", "/bucket/key?acl"),
    ("PUT", "/bucket/key?acl"),
    ("GET", "/bucket/key?tagging"),
    ("PUT", "/bucket/key?tagging"),
    ("DELETE", "/bucket/key?tagging"),
    ("GET", "/bucket/key?retention"),
    ("PUT", "/bucket/key?retention"),
    ("GET", "/bucket/key?annotation"),
    ("GET", "/bucket/key?legal-hold"),
    ("PUT", "/bucket/key?legal-hold"),
    ("POST", "/bucket/key?uploads"),
    ("PUT", "/bucket/key?partNumber=1&uploadId=00112233445566778899aabbccddeeff"),
    ("PUT", "/bucket/key?x=copied&partNumber=1&uploadId=00112233445566778899aabbccddeeff"),
    ("GET", "/bucket/key?uploadId=00112233445566778899aabbccddeeff"),
    ("POST", "/bucket/key?uploadId=00112233445566778899aabbccddeeff"),
    ("DELETE", "/bucket/key?uploadId=00112233445566778899aabbccddeeff"),
];

#[test]
fn every_bucket_operation_is_denied_to_other_accounts() {
    let mut seen = BTreeSet::new();
    for (method, uri) in REQUESTS {
        let operation = Operation::parse(&request(method, uri)).unwrap();
        seen.insert(operation.name());
        let (Requirement::Permission(action) | Requirement::PermissionOnKeys(action)) =
            requirement(&operation)
        else {
            continue;
        };
        for caller in [Caller::Anonymous, signed("stranger")] {
            let case = case(caller, BucketSettings::default());
            let object = ObjectSettings::default();
            let allowed = case.allows(action, ObjectState::Found(&object));
            assert!(!allowed, "{method} {uri} {:?}", case.caller);
            assert!(!case.allows(action, ObjectState::Absent), "{method} {uri} {:?}", case.caller);
        }
    }
    let all: BTreeSet<&str> = Operation::NAMES.iter().copied().collect();
    assert_eq!(seen, all, "every operation needs an entry in REQUESTS");
}

#[test]
fn a_grant_gives_a_subset_of_the_owners_rights() {
    let granted = |right| BucketSettings {
        grants: [(OwnerId("a".into()), Rights::only(right))].into(),
        ..BucketSettings::default()
    };
    let reads = evaluate(&signed("a"), &granted(Right::Read));
    let writes = evaluate(&signed("a"), &granted(Right::Write));

    assert!(reads.contains(&Action::GetObject) && reads.contains(&Action::ListBucket));
    assert!(!reads.contains(&Action::PutObject) && !reads.contains(&Action::GetBucketPolicy));
    assert!(writes.contains(&Action::PutObject) && writes.contains(&Action::DeleteObject));
    assert!(!writes.contains(&Action::GetObject) && !writes.contains(&Action::PutObjectAcl));
    // A permanent lock would prevent deletion of both the object and its bucket.
    assert!(!writes.contains(&Action::RetainNewObject));
    assert!(!writes.contains(&Action::HoldNewObject));
    assert_eq!(evaluate(&signed("a"), &granted(Right::Owner)), Action::ALL);
    assert_eq!(evaluate(&signed("b"), &granted(Right::Owner)), []);
}

#[test]
fn a_deny_applies_to_the_owner_except_for_policy_management() {
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*"}"#;

    let remaining = evaluate(&signed(OWNER), &with_policy(deny));

    let policy = [Action::DeleteBucketPolicy, Action::GetBucketPolicy, Action::PutBucketPolicy];
    assert_eq!(remaining, policy);
    assert_eq!(evaluate(&signed("a"), &with_policy(deny)), []);
}

#[test]
fn a_policy_cannot_delegate_policy_management() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "*"}"#;

    let allowed = evaluate(&signed("a"), &with_policy(allow));

    let owner_only = [Action::DeleteBucketPolicy, Action::GetBucketPolicy, Action::PutBucketPolicy];
    assert!(
        allowed.contains(&Action::DeleteBucket)
            && !owner_only.iter().any(|own| allowed.contains(own))
    );
    assert_eq!(evaluate(&signed(OWNER), &with_policy(allow)), Action::ALL);
}

#[test]
fn a_policy_can_allow_creation_but_deny_overwrites() {
    // This policy is from the S3 user guide ("Enforce conditional writes").
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "*",
        "Condition": {"Null": {"s3:if-none-match": "true"},
        "Bool": {"s3:ObjectCreationOperation": "true"}}}"#;
    let evaluate = |method: &str, uri: &str, if_none_match: Option<&'static str>| {
        let mut write = request(method, uri);
        if let Some(tags) = if_none_match {
            let tags = http::HeaderValue::from_static(tags);
            write.base.headers.insert("if-none-match", tags);
        }
        let mut case = case(signed(OWNER), with_policy(deny));
        case.attributes.request = Arc::new(write);
        case.allows(Action::PutObject, ObjectState::Unread)
    };
    let upload = "uploadId=00112233445566778899aabbccddeeff";
    let (part, complete) =
        (format!("/bucket/key?partNumber=1&{upload}"), format!("/bucket/key?{upload}"));

    let writes = [("PUT", "/bucket/key"), ("PUT", "/bucket/copied"), ("POST", complete.as_str())];
    for (method, uri) in writes {
        assert!(evaluate(method, uri, Some("*")), "{method} {uri}");
        assert!(!evaluate(method, uri, None), "{method} {uri}");
        assert!(!evaluate(method, uri, Some("\"x\"")), "{method} {uri}");
    }
    assert!(evaluate("POST", "/bucket/key?uploads", None) && evaluate("PUT", &part, None));
}

#[test]
fn a_policy_allows_only_its_actions_and_principals() {
    let allow = r#"{"Effect": "Allow", "Principal": {"AWS": "a"}, "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::bucket/dir/*"}"#;

    let allowed = evaluate(&signed("a"), &with_policy(allow));

    // Permission to write an object includes managing its multipart upload.
    let expected =
        [Action::AbortMultipartUpload, Action::ListMultipartUploadParts, Action::PutObject];
    assert_eq!(allowed, expected);
    assert_eq!(evaluate(&signed("b"), &with_policy(allow)), []);
}

#[test]
fn restrict_public_buckets_limits_a_public_policy_to_the_owner() {
    let allow =
        r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "*"}"#;
    let restrict =
        Some(PublicAccessBlock { restrict_public_buckets: true, ..PublicAccessBlock::default() });

    assert_eq!(evaluate(&Caller::Anonymous, &with_policy(allow)), [Action::GetObject]);
    let settings = BucketSettings { public_access: restrict, ..with_policy(allow) };
    assert_eq!(evaluate(&Caller::Anonymous, &settings), []);
    assert_eq!(evaluate(&signed("a"), &settings), []);
    assert_eq!(evaluate(&signed(OWNER), &settings), Action::ALL);
}

#[test]
fn a_bucket_acl_does_not_grant_access_to_objects() {
    let acl = canned_acl(CannedAcl::PublicReadWrite, OWNER);
    let settings = BucketSettings { acl, ..BucketSettings::default() };

    let allowed = evaluate(&Caller::Anonymous, &settings);

    assert!(allowed.contains(&Action::ListBucket) && allowed.contains(&Action::PutObject));
    assert!(!allowed.contains(&Action::GetObject) && !allowed.contains(&Action::GetBucketAcl));
    assert!(
        !allowed.contains(&Action::PutObjectTagging) && !allowed.contains(&Action::DeleteBucket)
    );
    assert!(!allowed.contains(&Action::RetainNewObject));
    for restricted in [
        BucketSettings { ownership: Some(Ownership::BucketOwnerEnforced), ..settings.clone() },
        BucketSettings {
            public_access: Some(PublicAccessBlock {
                ignore_public_acls: true,
                ..PublicAccessBlock::default()
            }),
            ..settings
        },
    ] {
        assert_eq!(evaluate(&Caller::Anonymous, &restricted), []);
    }
}

#[test]
fn the_writer_owns_an_object_unless_ownership_is_enforced() {
    let foreign_object = ObjectSettings {
        owner: Some(OwnerId("writer".into())),
        acl: Some(Acl(vec![(Grantee::User(OwnerId("friend".into())), Permission::Read)])),
        ..ObjectSettings::default()
    };
    let evaluate = |account: &str, action, ownership| {
        let settings = BucketSettings { ownership, ..BucketSettings::default() };
        case(signed(account), settings).allows(action, ObjectState::Found(&foreign_object))
    };

    assert!(evaluate("writer", Action::GetObject, None));
    assert!(evaluate("writer", Action::PutObjectAcl, None));
    assert!(!evaluate(OWNER, Action::GetObject, None));
    assert!(evaluate(OWNER, Action::DeleteObject, None));
    assert!(evaluate("friend", Action::GetObject, None));
    assert!(!evaluate("friend", Action::GetObjectAcl, None));
    let enforced = Some(Ownership::BucketOwnerEnforced);
    assert!(evaluate(OWNER, Action::GetObject, enforced));
    assert!(!evaluate("writer", Action::GetObject, enforced));
    assert!(!evaluate("friend", Action::GetObject, enforced));
}

#[test]
fn a_policy_can_deny_but_not_allow_access_to_objects_of_other_owners() {
    let foreign_object =
        ObjectSettings { owner: Some(OwnerId("writer".into())), ..ObjectSettings::default() };
    let evaluate = |account: &str, effect: &str, ownership| {
        let statement = format!(
            r#"{{"Effect": "{effect}", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "*"}}"#
        );
        let settings = BucketSettings { ownership, ..with_policy(&statement) };
        case(signed(account), settings)
            .allows(Action::GetObject, ObjectState::Found(&foreign_object))
    };

    let object_writer = Some(Ownership::ObjectWriter);
    assert!(
        !evaluate("reader", "Allow", object_writer) && !evaluate(OWNER, "Allow", object_writer)
    );
    assert!(
        evaluate("writer", "Allow", object_writer) && !evaluate("writer", "Deny", object_writer)
    );
    // Object ownership is not configured, so a public bucket exposes the objects of every writer.
    assert!(evaluate("reader", "Allow", None));
    assert!(evaluate("reader", "Allow", Some(Ownership::BucketOwnerEnforced)));
}

#[test]
fn a_write_may_set_an_acl_unless_the_policy_denies_it() {
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectAcl",
        "Resource": "*"}"#;
    let evaluate = |header: &'static str, settings| {
        let mut put = request("PUT", "/bucket/dir/key");
        put.base.headers.insert(header, http::HeaderValue::from_static("private"));
        let mut case = case(signed(OWNER), settings);
        case.attributes.request = Arc::new(put);
        case.check_new_acl().is_ok()
    };

    assert!(evaluate("x-amz-acl", BucketSettings::default()));
    assert!(
        !evaluate("x-amz-acl", with_policy(deny))
            && !evaluate("x-amz-grant-read", with_policy(deny))
    );
    assert!(evaluate("x-amz-meta-a", with_policy(deny)));
}

#[test]
fn policy_conditions_see_the_signature_of_a_form() {
    let evaluate = |condition: &str, is_version_2: bool| {
        let allow = format!(
            r#"{{"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "*",
            "Condition": {{{condition}}}}}"#
        );
        let mut put = request("PUT", "/bucket/dir/key");
        let date = (!is_version_2).then(|| "19700101T000000Z".to_owned());
        put.form = Some(FormSignature { is_version_2, date });
        let mut case = case(signed("a"), with_policy(&allow));
        case.attributes.request = Arc::new(put);
        case.attributes.now = UnixMillis(5_000);
        case.allows(Action::PutObject, ObjectState::Unread)
    };

    let (post, old) = (
        r#""StringEquals": {"s3:authType": "POST"}"#,
        r#""StringEquals": {"s3:signatureversion": "AWS"}"#,
    );
    assert!(evaluate(post, false) && evaluate(post, true));
    assert!(evaluate(old, true) && !evaluate(old, false));
    assert!(evaluate(r#""NumericEquals": {"s3:signatureAge": 5000}"#, false));
    assert!(evaluate(r#""Null": {"s3:signatureAge": true}"#, true));
}

#[test]
fn an_oversized_header_satisfies_no_allow_condition() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject",
        "Resource": "*", "Condition": {"StringLike": {"aws:Referer": "https://*"}}}"#;
    let evaluate = |length: usize| {
        let mut put = request("PUT", "/bucket/dir/key");
        let page = format!("https://{}", "a".repeat(length));
        put.base.headers.insert("referer", page.parse().unwrap());
        let mut case = case(signed("a"), with_policy(allow));
        case.attributes.request = Arc::new(put);
        case.allows(Action::PutObject, ObjectState::Unread)
    };

    assert!(evaluate(1_000) && !evaluate(4 << 10));
}

/// Returns the access for a DeleteObjects request, in which each key is checked separately.
fn delete_objects_access(caller: Caller, settings: BucketSettings) -> super::Access {
    let case = Arc::new(AccessContext { key: None, ..case(caller, settings) });
    let permit = super::Permit {
        context: case,
        action: Action::DeleteObject,
        pending: super::PendingCheck::ByKey,
    };
    super::Access { target: Some(permit), ..super::Access::default() }
}

#[test]
fn permission_to_delete_one_version_applies_only_to_that_version() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:DeleteObjectVersion",
        "Resource": "*", "Condition": {"StringEquals": {"s3:VersionId": "null"}}}"#;
    let access = delete_objects_access(signed("a"), with_policy(allow));
    let early_check = |settings| {
        let case = AccessContext { key: None, ..case(signed("a"), settings) };
        case.check_early(Action::DeleteObject, super::PendingCheck::ByKey).is_ok()
    };

    assert!(early_check(with_policy(allow)) && !early_check(BucketSettings::default()));
    assert!(access.bucket_for("dir/key", Some(VersionId::Null), None).is_ok());
    assert!(access.bucket_for("dir/key", None, None).is_err());
    assert!(access.bucket_for("dir/key", Some("0".repeat(32).parse().unwrap()), None).is_err());
}

#[test]
fn etag_conditions_are_evaluated_for_each_key() {
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "*",
        "Condition": {"Null": {"s3:if-match": "true"}}}"#;
    let mut case = case(signed(OWNER), with_policy(deny));
    case.attributes.request = Arc::new(request("POST", "/bucket?delete"));
    let case = AccessContext { key: None, ..case };
    let early_check = case.check_early(Action::DeleteObject, super::PendingCheck::ByKey);
    let (case, pending) = (Arc::new(case), super::PendingCheck::ByKey);
    let permit = super::Permit { context: case, action: Action::DeleteObject, pending };
    let access = super::Access { target: Some(permit), ..super::Access::default() };

    assert!(early_check.is_ok());
    assert!(access.bucket_for("dir/key", None, Some("\"abc\"")).is_ok());
    assert!(access.bucket_for("dir/key", None, None).is_err());
}

#[test]
fn write_permission_does_not_allow_reading_a_deleted_key() {
    let evaluate = |rights| {
        let grants = [(OwnerId("a".into()), rights)].into();
        let access = delete_objects_access(
            signed("a"),
            BucketSettings { grants, ..BucketSettings::default() },
        );
        let reading = access.read_permit("dir/key", None);
        reading.and_then(|permit| permit.check_object(&ObjectSettings::default())).is_ok()
    };

    assert!(!evaluate(Rights::only(Right::Write)));
    assert!(evaluate(Rights::only(Right::Write).with(Rights::only(Right::Read))));
}

#[test]
fn no_lookup_is_needed_if_no_object_could_deny_access() {
    let any = |account: &str, settings: &BucketSettings| {
        case(signed(account), settings.clone()).allows(Action::GetObject, ObjectState::Any)
    };
    let read_all =
        r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "*"}"#;
    let deny_some = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "*", "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "closed"}}}"#;
    let object_writer =
        BucketSettings { ownership: Some(Ownership::ObjectWriter), ..with_policy(read_all) };

    assert!(any(OWNER, &BucketSettings::default()) && !any("a", &BucketSettings::default()));
    assert!(any("a", &with_policy(read_all)) && !any("a", &object_writer));
    assert!(!any(OWNER, &with_policy(deny_some)));
}

#[test]
fn no_such_key_requires_permission_to_list_the_key() {
    let error_code = |caller, prefix: &str| {
        let allow = format!(
            r#"{{"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": "*",
            "Condition": {{"StringLike": {{"s3:prefix": "{prefix}"}}}}}}"#
        );
        let case = Arc::new(case(caller, with_policy(&allow)));
        let permit = super::Permit {
            context: case,
            action: Action::GetObject,
            pending: super::PendingCheck::ByObject,
        };
        permit.missing_object_error().code.text()
    };

    assert_eq!(error_code(signed(OWNER), "x"), "NoSuchKey");
    assert_eq!(error_code(Caller::Anonymous, "dir/*"), "NoSuchKey");
    assert_eq!(error_code(Caller::Anonymous, "other/*"), "AccessDenied");
}

#[test]
fn a_decision_is_deferred_only_if_an_object_could_allow_it() {
    let evaluate = |caller, settings: BucketSettings| {
        case(caller, settings).allows(Action::GetObject, ObjectState::Unread)
    };
    let enforced = BucketSettings {
        ownership: Some(Ownership::BucketOwnerEnforced),
        ..BucketSettings::default()
    };

    assert!(evaluate(Caller::Anonymous, BucketSettings::default()));
    assert!(!evaluate(Caller::Anonymous, enforced.clone()));
    assert!(!evaluate(signed("a"), enforced));
    let tagged = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "*",
        "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "open"}}}"#;
    let settings =
        BucketSettings { ownership: Some(Ownership::BucketOwnerEnforced), ..with_policy(tagged) };
    assert!(evaluate(Caller::Anonymous, settings));
}

#[test]
fn a_version_condition_tests_the_accessed_version() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObjectVersion",
        "Resource": "*", "Condition": {"StringEquals": {"s3:VersionId": "null"}}}"#;
    let mut context = case(signed("a"), with_policy(allow));
    // In a copy, the request's own query parameters do not apply to the source.
    context.attributes.request = Arc::new(request("PUT", "/bucket/dir/key?versionId=null"));
    let evaluate = |version| {
        let found = ObjectSettings::default();
        let case = context.for_key("dir/key", version);
        case.allows(Action::GetObjectVersion, ObjectState::Found(&found))
    };

    assert!(evaluate(Some(VersionId::Null)));
    assert!(!evaluate(None));
    assert!(!evaluate(Some("0".repeat(32).parse().unwrap())));
}

#[test]
fn a_deny_on_a_version_action_applies_when_a_version_is_specified() {
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObjectVersionTagging",
        "Resource": "*"}"#;
    let evaluate = |version| {
        let case = Arc::new(case(signed(OWNER), with_policy(deny)).for_key("dir/key", version));
        let (action, pending) = (Action::GetObject, super::PendingCheck::ByObject);
        let permit = super::Permit { context: case, action, pending };
        permit.check_action(Action::GetObjectTagging, &ObjectSettings::default()).is_ok()
    };

    assert!(evaluate(None) && !evaluate(Some(VersionId::Null)));
}
