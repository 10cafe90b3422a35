//! Authorization tests that cover every action and every operation.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Case, Object};
use crate::catalog::{ObjectLock, ObjectSettings, VersionId};
use crate::env::UnixMillis;
use crate::registry::settings::policy::Policy;
use crate::registry::settings::{
    Acl, BucketSettings, CannedAcl, Grantee, Ownership, Permission, PublicAccessBlock, Right,
    Rights, Tags,
};
use crate::registry::{BucketRecord, Credential, OwnerId};
use crate::replication::Level;
use crate::s3::access::caller::Caller;
use crate::s3::access::circumstances::Circumstances;
use crate::s3::access::permission::{Action, Need, needed};
use crate::s3::operation::Operation;
use crate::s3::request::{FormSignature, Request};

/// The owner of the bucket in all tests.
const OWNER: &str = "o";

fn signed(owner: &str) -> Caller {
    Caller::Signed(Arc::new(Credential {
        access_key_id: format!("QK{owner}"),
        secret_access_key: "hush".into(),
        owner: OwnerId(owner.into()),
        name: format!("name-of-{owner}"),
        created: UnixMillis(0),
    }))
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

fn case(caller: Caller, settings: BucketSettings) -> Case {
    let bucket =
        BucketRecord { settings: Arc::new(settings), ..BucketRecord::example(Level::Strict) };
    let circumstances = Circumstances {
        request: Arc::new(request("GET", "/bucket/dir/key")),
        peer: None,
        now: UnixMillis(0),
        copy_source: None,
        tags: Some(Tags::default()),
        lock: Some(ObjectLock::default()),
        upload: None,
    };
    let key = Some("dir/key".into());
    Case { bucket: Arc::new(bucket), caller, key, version: None, etag: None, circumstances }
}

fn with_policy(statements: &str) -> BucketSettings {
    let text = format!(r#"{{"Version": "2012-10-17", "Statement": [{statements}]}}"#);
    let policy = Some(Policy::parse(&text, "bucket").unwrap());
    BucketSettings { policy, ..BucketSettings::default() }
}

fn list(canned: CannedAcl, owner: &str) -> Option<Acl> {
    canned.list(&OwnerId(owner.into()), &OwnerId(OWNER.into()))
}

/// Returns the actions that `caller` may perform on a private object of the bucket owner.
fn may(caller: &Caller, settings: &BucketSettings) -> Vec<Action> {
    let case = case(caller.clone(), settings.clone());
    let object = ObjectSettings::default();
    let actions = Action::ALL.iter().copied();
    actions.filter(|action| case.allows(*action, Object::Found(&object))).collect()
}

#[test]
fn where_nothing_is_set_the_owner_may_everything_and_nobody_else_anything() {
    let none = BucketSettings::default();

    assert_eq!(may(&signed(OWNER), &none), Action::ALL);
    assert_eq!(may(&signed("stranger"), &none), []);
    assert_eq!(may(&Caller::Anonymous, &none), []);
}

/// One request for each operation.
const REQUESTS: &[(&str, &str)] = &[
    ("GET", "/"),
    ("PUT", "/bucket"),
    ("HEAD", "/bucket"),
    ("DELETE", "/bucket"),
    ("GET", "/bucket?location"),
    ("GET", "/bucket?versioning"),
    ("PUT", "/bucket?versioning"),
    ("GET", "/bucket?object-lock"),
    ("PUT", "/bucket?object-lock"),
    ("DELETE", "/bucket?website"),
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
    ("GET", "/bucket?ownershipControls"),
    ("PUT", "/bucket?ownershipControls"),
    ("DELETE", "/bucket?ownershipControls"),
    ("GET", "/bucket"),
    ("GET", "/bucket?list-type=2"),
    ("GET", "/bucket?versions"),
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
fn every_operation_in_a_bucket_is_refused_to_strangers() {
    let mut seen = BTreeSet::new();
    for (method, uri) in REQUESTS {
        let operation = Operation::parse(&request(method, uri)).unwrap();
        seen.insert(operation.name());
        let (Need::Permission(action) | Need::PermissionOnKeys(action)) = needed(&operation) else {
            continue;
        };
        for caller in [Caller::Anonymous, signed("stranger")] {
            let case = case(caller, BucketSettings::default());
            let object = ObjectSettings::default();
            let allowed = case.allows(action, Object::Found(&object));
            assert!(!allowed, "{method} {uri} {:?}", case.caller);
            assert!(!case.allows(action, Object::Absent), "{method} {uri} {:?}", case.caller);
        }
    }
    let all: BTreeSet<&str> = Operation::NAMES.iter().copied().collect();
    assert_eq!(seen, all, "every operation needs an entry in REQUESTS");
}

#[test]
fn a_grant_gives_its_part_of_the_owners_rights_in_the_owners_name() {
    let granted = |right| BucketSettings {
        grants: [(OwnerId("a".into()), Rights::only(right))].into(),
        ..BucketSettings::default()
    };
    let reads = may(&signed("a"), &granted(Right::Read));
    let writes = may(&signed("a"), &granted(Right::Write));

    assert!(reads.contains(&Action::GetObject) && reads.contains(&Action::ListBucket));
    assert!(!reads.contains(&Action::PutObject) && !reads.contains(&Action::GetBucketPolicy));
    assert!(writes.contains(&Action::PutObject) && writes.contains(&Action::DeleteObject));
    assert!(!writes.contains(&Action::GetObject) && !writes.contains(&Action::PutObjectAcl));
    // A permanent lock would prevent deletion of both the object and its bucket.
    assert!(!writes.contains(&Action::RetainNewObject));
    assert!(!writes.contains(&Action::HoldNewObject));
    assert_eq!(may(&signed("a"), &granted(Right::Owner)), Action::ALL);
    assert_eq!(may(&signed("b"), &granted(Right::Owner)), []);
}

#[test]
fn a_denial_binds_the_owner_too_but_the_policy_stays_in_its_hands() {
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*"}"#;

    let left = may(&signed(OWNER), &with_policy(deny));

    let policy = [Action::DeleteBucketPolicy, Action::GetBucketPolicy, Action::PutBucketPolicy];
    assert_eq!(left, policy);
    assert_eq!(may(&signed("a"), &with_policy(deny)), []);
}

#[test]
fn no_policy_gives_itself_to_anybody_but_the_owner() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "*"}"#;

    let given = may(&signed("a"), &with_policy(allow));

    let kept = [Action::DeleteBucketPolicy, Action::GetBucketPolicy, Action::PutBucketPolicy];
    assert!(given.contains(&Action::DeleteBucket) && !kept.iter().any(|own| given.contains(own)));
    assert_eq!(may(&signed(OWNER), &with_policy(allow)), Action::ALL);
}

#[test]
fn a_policy_can_let_objects_be_created_and_none_be_replaced() {
    // This policy is from the S3 user guide ("Enforce conditional writes").
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "*",
        "Condition": {"Null": {"s3:if-none-match": "true"},
        "Bool": {"s3:ObjectCreationOperation": "true"}}}"#;
    let may = |method: &str, uri: &str, unless: Option<&'static str>| {
        let mut write = request(method, uri);
        if let Some(tags) = unless {
            let tags = http::HeaderValue::from_static(tags);
            write.head.headers.insert("if-none-match", tags);
        }
        let mut case = case(signed(OWNER), with_policy(deny));
        case.circumstances.request = Arc::new(write);
        case.allows(Action::PutObject, Object::Unread)
    };
    let upload = "uploadId=00112233445566778899aabbccddeeff";
    let (part, whole) =
        (format!("/bucket/key?partNumber=1&{upload}"), format!("/bucket/key?{upload}"));

    let writes = [("PUT", "/bucket/key"), ("PUT", "/bucket/copied"), ("POST", whole.as_str())];
    for (method, uri) in writes {
        assert!(may(method, uri, Some("*")), "{method} {uri}");
        assert!(!may(method, uri, None), "{method} {uri}");
        assert!(!may(method, uri, Some("\"x\"")), "{method} {uri}");
    }
    assert!(may("POST", "/bucket/key?uploads", None) && may("PUT", &part, None));
}

#[test]
fn a_policy_allows_what_it_names_to_whom_it_names() {
    let allow = r#"{"Effect": "Allow", "Principal": {"AWS": "a"}, "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::bucket/dir/*"}"#;

    let allowed = may(&signed("a"), &with_policy(allow));

    // Permission to write an object includes managing its multipart upload.
    let wanted =
        [Action::AbortMultipartUpload, Action::ListMultipartUploadParts, Action::PutObject];
    assert_eq!(allowed, wanted);
    assert_eq!(may(&signed("b"), &with_policy(allow)), []);
}

#[test]
fn a_restricted_bucket_keeps_public_policies_from_everybody_but_its_owner() {
    let allow =
        r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "*"}"#;
    let restrict =
        Some(PublicAccessBlock { restrict_public_buckets: true, ..PublicAccessBlock::default() });

    assert_eq!(may(&Caller::Anonymous, &with_policy(allow)), [Action::GetObject]);
    let settings = BucketSettings { public_access: restrict, ..with_policy(allow) };
    assert_eq!(may(&Caller::Anonymous, &settings), []);
    assert_eq!(may(&signed("a"), &settings), []);
    assert_eq!(may(&signed(OWNER), &settings), Action::ALL);
}

#[test]
fn a_buckets_list_opens_the_bucket_and_not_its_objects() {
    let acl = list(CannedAcl::PublicReadWrite, OWNER);
    let settings = BucketSettings { acl, ..BucketSettings::default() };

    let allowed = may(&Caller::Anonymous, &settings);

    assert!(allowed.contains(&Action::ListBucket) && allowed.contains(&Action::PutObject));
    assert!(!allowed.contains(&Action::GetObject) && !allowed.contains(&Action::GetBucketAcl));
    assert!(
        !allowed.contains(&Action::PutObjectTagging) && !allowed.contains(&Action::DeleteBucket)
    );
    assert!(!allowed.contains(&Action::RetainNewObject));
    for closed in [
        BucketSettings { ownership: Some(Ownership::BucketOwnerEnforced), ..settings.clone() },
        BucketSettings {
            public_access: Some(PublicAccessBlock {
                ignore_public_acls: true,
                ..PublicAccessBlock::default()
            }),
            ..settings
        },
    ] {
        assert_eq!(may(&Caller::Anonymous, &closed), []);
    }
}

#[test]
fn an_object_of_another_writer_is_that_writers_unless_ownership_is_enforced() {
    let theirs = ObjectSettings {
        owner: Some(OwnerId("writer".into())),
        acl: Some(Acl(vec![(Grantee::User(OwnerId("friend".into())), Permission::Read)])),
        ..ObjectSettings::default()
    };
    let may = |who: &str, action, ownership| {
        let settings = BucketSettings { ownership, ..BucketSettings::default() };
        case(signed(who), settings).allows(action, Object::Found(&theirs))
    };

    assert!(may("writer", Action::GetObject, None));
    assert!(may("writer", Action::PutObjectAcl, None));
    assert!(!may(OWNER, Action::GetObject, None));
    assert!(may(OWNER, Action::DeleteObject, None));
    assert!(may("friend", Action::GetObject, None));
    assert!(!may("friend", Action::GetObjectAcl, None));
    let enforced = Some(Ownership::BucketOwnerEnforced);
    assert!(may(OWNER, Action::GetObject, enforced));
    assert!(!may("writer", Action::GetObject, enforced));
    assert!(!may("friend", Action::GetObject, enforced));
}

#[test]
fn a_policy_opens_no_objects_of_other_owners_but_may_close_them() {
    let theirs =
        ObjectSettings { owner: Some(OwnerId("writer".into())), ..ObjectSettings::default() };
    let may = |who: &str, effect: &str, ownership| {
        let statement = format!(
            r#"{{"Effect": "{effect}", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "*"}}"#
        );
        let settings = BucketSettings { ownership, ..with_policy(&statement) };
        case(signed(who), settings).allows(Action::GetObject, Object::Found(&theirs))
    };

    let writers_own = Some(Ownership::ObjectWriter);
    assert!(!may("reader", "Allow", writers_own) && !may(OWNER, "Allow", writers_own));
    assert!(may("writer", "Allow", writers_own) && !may("writer", "Deny", writers_own));
    // Object ownership is not configured, so a public bucket exposes the objects of every writer.
    assert!(may("reader", "Allow", None));
    assert!(may("reader", "Allow", Some(Ownership::BucketOwnerEnforced)));
}

#[test]
fn a_write_may_bring_a_list_unless_the_policy_denies_it() {
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectAcl",
        "Resource": "*"}"#;
    let may = |header: &'static str, settings| {
        let mut put = request("PUT", "/bucket/dir/key");
        put.head.headers.insert(header, http::HeaderValue::from_static("private"));
        let mut case = case(signed(OWNER), settings);
        case.circumstances.request = Arc::new(put);
        case.check_new_list().is_ok()
    };

    assert!(may("x-amz-acl", BucketSettings::default()));
    assert!(!may("x-amz-acl", with_policy(deny)) && !may("x-amz-grant-read", with_policy(deny)));
    assert!(may("x-amz-meta-a", with_policy(deny)));
}

#[test]
fn a_form_is_judged_by_the_signature_that_it_brings() {
    let may = |condition: &str, is_version_2: bool| {
        let allow = format!(
            r#"{{"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "*",
            "Condition": {{{condition}}}}}"#
        );
        let mut put = request("PUT", "/bucket/dir/key");
        let date = (!is_version_2).then(|| "19700101T000000Z".to_owned());
        put.form = Some(FormSignature { is_version_2, date });
        let mut case = case(signed("a"), with_policy(&allow));
        case.circumstances.request = Arc::new(put);
        case.circumstances.now = UnixMillis(5_000);
        case.allows(Action::PutObject, Object::Unread)
    };

    let (post, old) = (
        r#""StringEquals": {"s3:authType": "POST"}"#,
        r#""StringEquals": {"s3:signatureversion": "AWS"}"#,
    );
    assert!(may(post, false) && may(post, true));
    assert!(may(old, true) && !may(old, false));
    assert!(may(r#""NumericEquals": {"s3:signatureAge": 5000}"#, false));
    assert!(may(r#""Null": {"s3:signatureAge": true}"#, true));
}

#[test]
fn a_header_that_is_too_long_to_compare_opens_nothing() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject",
        "Resource": "*", "Condition": {"StringLike": {"aws:Referer": "https://*"}}}"#;
    let may = |length: usize| {
        let mut put = request("PUT", "/bucket/dir/key");
        let page = format!("https://{}", "a".repeat(length));
        put.head.headers.insert("referer", page.parse().unwrap());
        let mut case = case(signed("a"), with_policy(allow));
        case.circumstances.request = Arc::new(put);
        case.allows(Action::PutObject, Object::Unread)
    };

    assert!(may(1_000) && !may(4 << 10));
}

/// Returns the access for a DeleteObjects request, in which each key is checked separately.
fn deleting(caller: Caller, settings: BucketSettings) -> super::Access {
    let case = Arc::new(Case { key: None, ..case(caller, settings) });
    let permit = super::Permit { case, action: Action::DeleteObject, extent: super::Extent::ByKey };
    super::Access { target: Some(permit), ..super::Access::default() }
}

#[test]
fn who_may_delete_one_version_is_heard_and_may_delete_nothing_else() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:DeleteObjectVersion",
        "Resource": "*", "Condition": {"StringEquals": {"s3:VersionId": "null"}}}"#;
    let access = deleting(signed("a"), with_policy(allow));
    let heard = |settings| {
        let case = Case { key: None, ..case(signed("a"), settings) };
        case.check_early(Action::DeleteObject, super::Extent::ByKey).is_ok()
    };

    assert!(heard(with_policy(allow)) && !heard(BucketSettings::default()));
    assert!(access.bucket_for("dir/key", Some(VersionId::Null), None).is_ok());
    assert!(access.bucket_for("dir/key", None, None).is_err());
    assert!(access.bucket_for("dir/key", Some("0".repeat(32).parse().unwrap()), None).is_err());
}

#[test]
fn each_key_of_a_document_has_the_condition_that_a_policy_asks_for() {
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "*",
        "Condition": {"Null": {"s3:if-match": "true"}}}"#;
    let mut case = case(signed(OWNER), with_policy(deny));
    case.circumstances.request = Arc::new(request("POST", "/bucket?delete"));
    let case = Case { key: None, ..case };
    let heard = case.check_early(Action::DeleteObject, super::Extent::ByKey);
    let (case, extent) = (Arc::new(case), super::Extent::ByKey);
    let permit = super::Permit { case, action: Action::DeleteObject, extent };
    let access = super::Access { target: Some(permit), ..super::Access::default() };

    assert!(heard.is_ok());
    assert!(access.bucket_for("dir/key", None, Some("\"abc\"")).is_ok());
    assert!(access.bucket_for("dir/key", None, None).is_err());
}

#[test]
fn who_may_only_write_may_not_read_what_it_deletes() {
    let may = |rights| {
        let grants = [(OwnerId("a".into()), rights)].into();
        let access = deleting(signed("a"), BucketSettings { grants, ..BucketSettings::default() });
        let reading = access.to_read("dir/key", None);
        reading.and_then(|permit| permit.judge(&ObjectSettings::default())).is_ok()
    };

    assert!(!may(Rights::only(Right::Write)));
    assert!(may(Rights::only(Right::Write).with(Rights::only(Right::Read))));
}

#[test]
fn nobody_looks_for_an_object_that_could_refuse_nothing() {
    let any = |who: &str, settings: &BucketSettings| {
        case(signed(who), settings.clone()).allows(Action::GetObject, Object::Any)
    };
    let read_all =
        r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "*"}"#;
    let deny_some = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "*", "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "closed"}}}"#;
    let writers_own =
        BucketSettings { ownership: Some(Ownership::ObjectWriter), ..with_policy(read_all) };

    assert!(any(OWNER, &BucketSettings::default()) && !any("a", &BucketSettings::default()));
    assert!(any("a", &with_policy(read_all)) && !any("a", &writers_own));
    assert!(!any(OWNER, &with_policy(deny_some)));
}

#[test]
fn only_who_could_list_a_key_is_told_that_it_is_absent() {
    let told = |caller, prefix: &str| {
        let allow = format!(
            r#"{{"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": "*",
            "Condition": {{"StringLike": {{"s3:prefix": "{prefix}"}}}}}}"#
        );
        let case = Arc::new(case(caller, with_policy(&allow)));
        let permit =
            super::Permit { case, action: Action::GetObject, extent: super::Extent::ByObject };
        permit.absent().code.text()
    };

    assert_eq!(told(signed(OWNER), "x"), "NoSuchKey");
    assert_eq!(told(Caller::Anonymous, "dir/*"), "NoSuchKey");
    assert_eq!(told(Caller::Anonymous, "other/*"), "AccessDenied");
}

#[test]
fn what_objects_decide_is_left_to_them_only_if_they_could_allow_it() {
    let may = |caller, settings: BucketSettings| {
        case(caller, settings).allows(Action::GetObject, Object::Unread)
    };
    let enforced = BucketSettings {
        ownership: Some(Ownership::BucketOwnerEnforced),
        ..BucketSettings::default()
    };

    assert!(may(Caller::Anonymous, BucketSettings::default()));
    assert!(!may(Caller::Anonymous, enforced.clone()));
    assert!(!may(signed("a"), enforced));
    let tagged = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "*",
        "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "open"}}}"#;
    let settings =
        BucketSettings { ownership: Some(Ownership::BucketOwnerEnforced), ..with_policy(tagged) };
    assert!(may(Caller::Anonymous, settings));
}

#[test]
fn a_condition_on_a_version_is_asked_of_the_version_that_is_meant() {
    let allow = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObjectVersion",
        "Resource": "*", "Condition": {"StringEquals": {"s3:VersionId": "null"}}}"#;
    let mut asked = case(signed("a"), with_policy(allow));
    // In a copy, the request's own query parameters do not apply to the source.
    asked.circumstances.request = Arc::new(request("PUT", "/bucket/dir/key?versionId=null"));
    let may = |version| {
        let found = ObjectSettings::default();
        let case = asked.of_key("dir/key", version);
        case.allows(Action::GetObjectVersion, Object::Found(&found))
    };

    assert!(may(Some(VersionId::Null)));
    assert!(!may(None));
    assert!(!may(Some("0".repeat(32).parse().unwrap())));
}

#[test]
fn what_is_denied_of_versions_is_denied_wherever_a_version_is_named() {
    let deny = r#"{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObjectVersionTagging",
        "Resource": "*"}"#;
    let may = |version| {
        let case = Arc::new(case(signed(OWNER), with_policy(deny)).of_key("dir/key", version));
        let (action, extent) = (Action::GetObject, super::Extent::ByObject);
        let permit = super::Permit { case, action, extent };
        permit.also(Action::GetObjectTagging, &ObjectSettings::default()).is_ok()
    };

    assert!(may(None) && !may(Some(VersionId::Null)));
}
