//! Tests of accounts, principals and sessions, on one node's view of the registry.

use std::sync::Arc;

use bytes::Bytes;

use super::limits::{POLICY_VERSIONS_MAX, TOKEN_BYTES_MAX};
use super::storage::{decode, encode};
use super::{
    Account, AccountEdit, CallContext, IamError, IdentityKind, NewAccessKey, PolicyId, Principal,
    PrincipalError, PrincipalKind, RoleSettings, Secret, SessionRequest, SessionSubject,
    builtin_policies,
};
use crate::cache::RegistryCache;
use crate::records::OwnerId;
use crate::rows::CredentialRow;
use crate::secret_box::{SecretBox, SecretRole};
use crate::settings::policy::{AccountNumber, IdentityPolicy, TrustPolicy};
use quorate_base::codec::encode_format;
use quorate_base::env::{OsEntropy, UnixMillis};
use quorate_cluster::tables::{TableId, Version};

use IdentityKind::{Group, Role, User};

const NOW: UnixMillis = UnixMillis(1_000_000);
const OWNER: &str = "owner";
const OBJECT: &str = "arn:aws:s3:::bucket/key";

fn policy(effect: &str, action: &str) -> IdentityPolicy {
    let statement = format!(r#"{{"Effect": "{effect}", "Action": "{action}", "Resource": "*"}}"#);
    IdentityPolicy::parse(&format!(r#"{{"Version": "2012-10-17", "Statement": {statement}}}"#))
        .unwrap()
}

fn trusting(principal: &str) -> RoleSettings {
    let statement = format!(
        r#"{{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {{"AWS": "{principal}"}}}}"#
    );
    let trust = TrustPolicy::parse(&format!(r#"{{"Statement": {statement}}}"#)).unwrap();
    RoleSettings { trust, description: String::new(), max_session_seconds: 7_200 }
}

fn key(id: &str, user: Option<&str>) -> NewAccessKey {
    NewAccessKey { id: Some(id.to_owned()), user: user.map(str::to_owned), ..<_>::default() }
}

fn allows(principal: &Principal, action: &str) -> bool {
    principal.allows_iam(action, OBJECT, &CallContext::new(NOW, None))
}

/// An access key ID and its token.
type Token = (String, String);

/// One node's view of an account that has the root key `ROOT`, and the user `ann` with the key `ANN`.
struct Node(Arc<RegistryCache>);

impl Node {
    fn empty() -> Self {
        let node = Self(RegistryCache::new(SecretBox::new(b"cluster secret").unwrap()));
        node.store("ROOT", OWNER, "root secret");
        node
    }

    fn new() -> Self {
        let node = Self::empty();
        node.edit(|account| {
            account.create_user("Ann", "/team/")?;
            account.put_inline_policy(User, "ann", "all", policy("Allow", "s3:*"))?;
            account.create_key(key("ANN", Some("ann"))).map(drop)
        })
        .unwrap();
        node
    }

    fn store(&self, id: &str, owner: &str, secret: &str) {
        let row = CredentialRow {
            version: Version::unminted(),
            access_key_id: id.to_owned(),
            sealed_secret: self.0.secrets().seal(id, secret, &OsEntropy::new()).unwrap(),
            owner: OwnerId(owner.to_owned()),
            name: "admin".to_owned(),
            created: NOW,
            deleted: secret.is_empty(),
            quota: <_>::default(),
            rate_limits: <_>::default(),
            entry_changed: None,
            administers: false,
        };
        self.0.apply(TableId::Credentials, &Bytes::from(encode_format(&row).unwrap()));
    }

    fn account(&self) -> Arc<Account> {
        self.0.account(&OwnerId(OWNER.to_owned())).unwrap().1
    }

    fn edit<T>(
        &self,
        change: impl FnOnce(&mut AccountEdit<'_>) -> Result<T, IamError>,
    ) -> Result<T, IamError> {
        let mut account = Account::clone(&self.account());
        account.revision += 1;
        let (is_key_taken, entropy) = (|id: &str| id == "ROOT", OsEntropy::new());
        let mut edit = AccountEdit {
            account,
            now: NOW,
            entropy: &entropy,
            root_name: "admin",
            is_key_taken: &is_key_taken,
            is_withdrawal: false,
        };
        let result = change(&mut edit)?;
        self.store(&format!("key:#account:{OWNER}"), "row", &encode(&edit, [0; 16])?);
        Ok(result)
    }

    fn key(&self, id: &str) -> Result<Principal, PrincipalError> {
        self.0.principal(id, None, NOW)
    }

    fn session(&self, (id, token): &Token) -> Result<Principal, PrincipalError> {
        self.0.principal(id, Some(token), NOW)
    }

    fn issue(
        &self,
        subject: SessionSubject<'_>,
        policy: Option<IdentityPolicy>,
    ) -> Result<Token, IamError> {
        let (tags, claims) = <_>::default();
        let request = SessionRequest { subject, name: "job", seconds: 900, policy, tags, claims };
        let session = request.into_session(NOW, &OsEntropy::new())?;
        let token = session.seal(self.0.secrets(), SecretRole::Current, &OsEntropy::new())?;
        Ok((session.access_key_id, token))
    }

    fn session_of(&self, id: &str) -> Token {
        self.issue(SessionSubject::Caller(&self.key(id).unwrap()), None).unwrap()
    }

    fn add_role(&self) {
        self.edit(|account| {
            account.create_role("worker", "/", trusting(&account.arn("root")))?;
            account.put_inline_policy(Role, "worker", "all", policy("Allow", "*"))
        })
        .unwrap();
    }

    fn assume(&self, caller: &Principal) -> Token {
        let account = self.account();
        let role = account.identity(Role, "worker").unwrap();
        self.issue(SessionSubject::Role { account: &account, role, caller: Some(caller) }, None)
            .unwrap()
    }
}

#[test]
fn user_has_only_the_rights_of_its_policies_and_enabled_groups() {
    let node = Node::new();
    let may_put_values = || allows(&node.key("ANN").unwrap(), "kv:PutValue");
    assert!(allows(&node.key("ROOT").unwrap(), "kv:PutValue"));
    assert!(allows(&node.key("ANN").unwrap(), "s3:GetObject"));
    assert!(!may_put_values());

    node.edit(|account| {
        account.create_group("devs", "/")?;
        account.attach_policy(
            Group,
            "devs",
            &account.policy_by_name("KeyValueFullAccess")?.reference(),
        )?;
        account.add_member("DEVS", "ann")
    })
    .unwrap();
    assert!(may_put_values());

    node.edit(|account| account.disable(Group, "devs")).unwrap();
    assert!(!may_put_values());
    assert!(!allows(&node.key("ANN").unwrap(), "s3:GetObject"));
}

#[test]
fn deny_in_any_policy_wins() {
    let node = Node::new();
    node.edit(|account| {
        account.create_group("careful", "/")?;
        account.put_inline_policy(Group, "careful", "keep", policy("Deny", "s3:Delete*"))?;
        account.add_member("careful", "ann")
    })
    .unwrap();

    let ann = node.key("ANN").unwrap();
    assert!(allows(&ann, "s3:PutObject"));
    assert!(!allows(&ann, "s3:DeleteObject"));
}

#[test]
fn policies_of_keys_and_sessions_narrow_every_later_session() {
    let node = Node::new();
    node.add_role();
    let narrowed = NewAccessKey { policy: Some(policy("Allow", "s3:Get*")), ..key("NARROW", None) };
    node.edit(|account| account.create_key(narrowed)).unwrap();
    let narrow = node.key("NARROW").unwrap();
    let first =
        node.issue(SessionSubject::Caller(&narrow), Some(policy("Allow", "s3:*Object"))).unwrap();
    let first = node.session(&first).unwrap();

    for principal in [&first, &node.session(&node.assume(&first)).unwrap()] {
        assert!(allows(principal, "s3:GetObject"));
        assert!(!allows(principal, "s3:PutObject"), "the key does not allow it");
        assert!(!allows(principal, "s3:GetObjectAcl"), "the first session does not allow it");
        assert!(principal.is_restricted());
    }
    let shed = node.issue(SessionSubject::Caller(&first), None);
    assert!(matches!(shed, Err(IamError::AccessDenied(_))));
}

#[test]
fn session_ends_with_its_key_user_or_role() {
    type Change = fn(&mut AccountEdit<'_>) -> Result<(), IamError>;
    let changes: [Change; 7] = [
        |account| account.revoke_sessions(User, "ann"),
        |account| account.disable(User, "ann").and_then(|()| account.enable(User, "ann")),
        |account| account.delete_identity_and_dependents(User, "ann"),
        |account| account.delete_key("ANN"),
        |account| account.update_key("ANN", |key| key.is_disabled = true).map(drop),
        |account| {
            account.update_key("ANN", |key| key.secret = Secret("new secret".into())).map(drop)
        },
        |account| {
            account.revoke_all_sessions();
            Ok(())
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let node = Node::new();
        node.add_role();
        let tokens = [node.session_of("ANN"), node.assume(&node.key("ANN").unwrap())];
        assert!(tokens.iter().all(|token| node.session(token).is_ok()));

        node.edit(change).unwrap();

        for token in &tokens {
            assert_eq!(node.session(token).err(), Some(PrincipalError::InvalidToken), "{number}");
        }
    }
}

#[test]
fn role_that_is_created_again_does_not_revive_sessions() {
    let node = Node::new();
    node.add_role();
    let token = node.assume(&node.key("ROOT").unwrap());

    node.edit(|account| account.delete_identity_and_dependents(Role, "worker")).unwrap();
    node.add_role();

    assert_eq!(node.session(&token).err(), Some(PrincipalError::InvalidToken));
    let again = node.session(&node.assume(&node.key("ROOT").unwrap())).unwrap();
    assert_eq!(again.kind(), PrincipalKind::Role);
}

#[test]
fn root_key_takes_its_sessions_and_its_account_with_it() {
    let node = Node::new();
    let token = node.session_of("ROOT");

    node.store("ROOT", OWNER, "rotated secret");
    assert_eq!(node.session(&token).err(), Some(PrincipalError::InvalidToken));
    assert!(node.key("ANN").is_ok());

    node.store("ROOT", OWNER, "");
    assert_eq!(node.key("ANN").err(), Some(PrincipalError::UnknownKey));
}

#[test]
fn token_is_bound_to_its_key_its_lifetime_and_its_bytes() {
    let node = Node::new();
    let (id, token) = node.session_of("ANN");
    let at = |millis| node.0.principal(&id, Some(&token), UnixMillis(NOW.0 + millis)).err();
    assert_eq!((at(899_999), at(900_000)), (None, Some(PrincipalError::ExpiredToken)));

    assert_eq!(node.key(&id).err(), Some(PrincipalError::UnknownKey));
    assert!(node.session(&("ROOT".to_owned(), token.clone())).is_err());
    for index in 0..token.len() {
        let mut changed = token.clone();
        changed
            .replace_range(index..=index, if token.as_bytes()[index] == b'A' { "B" } else { "A" });
        assert!(node.session(&(id.clone(), changed)).is_err(), "byte {index}");
    }
}

#[test]
fn node_that_lacks_the_latest_change_does_not_reject_the_token_as_invalid() {
    let token = Node::new().session_of("ANN");

    assert_eq!(Node::empty().session(&token).err(), Some(PrincipalError::Behind));
}

#[test]
fn token_is_invalid_and_not_ahead_once_a_new_account_has_the_id_of_its_key() {
    let node = Node::new();
    node.add_role();
    let token = node.assume(&node.key("ANN").unwrap());

    node.store("ANN", "successor", "another secret");

    assert_eq!(node.session(&token).err(), Some(PrincipalError::InvalidToken));
}

#[test]
fn key_expires_and_takes_its_sessions_with_it() {
    let node = Node::new();
    let end = UnixMillis(NOW.0 + 5_000);
    node.edit(|account| account.update_key("ANN", |key| key.expires = Some(end))).unwrap();

    assert!(node.key("ANN").unwrap().is_restricted());
    assert_eq!(node.0.principal("ANN", None, end).err(), Some(PrincipalError::UnknownKey));
    assert_eq!(node.session(&node.session_of("ANN")).unwrap().expires(), Some(end));
}

#[test]
fn oversized_session_policy_is_rejected() {
    let node = Node::new();
    let long = policy("Allow", &format!("s3:{}", "x".repeat(TOKEN_BYTES_MAX)));

    let issued = node.issue(SessionSubject::Caller(&node.key("ANN").unwrap()), Some(long));

    assert!(matches!(issued, Err(IamError::PackedPolicyTooLarge(_))));
}

#[test]
fn trust_in_an_account_also_needs_an_allow_but_trust_in_a_user_does_not() {
    let node = Node::new();
    node.add_role();
    let may_assume = |id: &str| {
        let (account, call) = (node.account(), CallContext::new(NOW, None));
        let role = account.identity(Role, "worker").unwrap();
        node.key(id).unwrap().may_assume(&account, role, "sts:AssumeRole", &call)
    };
    assert_eq!((may_assume("ROOT"), may_assume("ANN")), (true, false));

    node.edit(|account| {
        account.set_role_settings("worker", trusting(&account.arn("user/team/Ann")))
    })
    .unwrap();
    assert_eq!((may_assume("ROOT"), may_assume("ANN")), (false, true));

    node.edit(|account| account.put_inline_policy(User, "ann", "no", policy("Deny", "sts:*")))
        .unwrap();
    assert!(!may_assume("ANN"));
}

#[test]
fn renamed_user_keeps_its_keys_and_a_deleted_user_leaves_no_root_key() {
    let node = Node::new();
    node.edit(|account| account.rename(User, "ANN", Some("Bea"), None)).unwrap();
    assert_eq!(node.key("ANN").unwrap().arn(), node.account().arn("user/team/Bea"));

    let conflict = node.edit(|account| account.delete_identity(User, "bea")).unwrap_err();
    assert!(conflict.to_string().contains("access key ANN"), "{conflict}");
    node.edit(|account| account.delete_identity_and_dependents(User, "bea")).unwrap();

    assert_eq!(node.account().keys().count(), 0);
    assert!(node.0.accounts_with_key("ANN").is_empty());
}

#[test]
fn invalid_changes_get_the_error_codes_of_iam() {
    let node = Node::new();
    let code = |change: &dyn Fn(&mut AccountEdit<'_>) -> Result<(), IamError>| {
        node.edit(change).unwrap_err().code()
    };
    let custom = PolicyId::Custom("p".to_owned());
    node.edit(|account| account.put_policy("p", policy("Allow", "s3:*"))).unwrap();
    node.edit(|account| account.attach_policy(User, "ann", &custom)).unwrap();

    for name in ["ANN", "Admin"] {
        assert_eq!(code(&|it| it.create_user(name, "/").map(drop)), "EntityAlreadyExists");
    }
    for (name, path) in [("", "/"), ("a/b", "/"), ("a*", "/"), ("a", "b"), ("a", "/*/")] {
        assert_eq!(code(&|it| it.create_user(name, path).map(drop)), "ValidationError");
    }
    assert_eq!(code(&|it| it.create_key(key("ROOT", None)).map(drop)), "EntityAlreadyExists");
    assert_eq!(code(&|it| it.create_key(key("NEW", Some("bob"))).map(drop)), "NoSuchEntity");
    assert_eq!(code(&|it| it.create_key(key("key:x", None)).map(drop)), "ValidationError");
    assert_eq!(code(&|it| it.delete_policy(&custom)), "DeleteConflict");
    assert_eq!(code(&|it| it.delete_policy_version(&custom, 1)), "DeleteConflict");
    assert_eq!(code(&|it| it.delete_policy(&PolicyId::Builtin("readonly".into()))), "AccessDenied");
    let add_versions = |account: &mut AccountEdit<'_>| {
        (0..POLICY_VERSIONS_MAX).try_for_each(|_| {
            account.create_policy_version(&custom, policy("Allow", "*")).map(drop)
        })
    };
    assert_eq!(code(&add_versions), "LimitExceeded");
}

#[test]
fn key_that_two_accounts_have_authenticates_neither() {
    let node = Node::new();
    let other = Account { owner: OwnerId("other".to_owned()), ..Account::clone(&node.account()) };
    node.store("OTHER", "other", "other secret");

    node.store("key:#account:other", "row", &encode(&other, [0; 16]).unwrap());

    assert_eq!(node.key("ANN").err(), Some(PrincipalError::UnknownKey));
}

#[test]
fn row_of_an_account_is_no_credential() {
    let node = Node::new();

    assert_eq!(node.key("key:#account:owner").err(), Some(PrincipalError::UnknownKey));
    assert_eq!(node.0.credentials().len(), 1);
}

#[test]
fn account_of_an_unknown_format_authenticates_no_user() {
    let node = Node::new();
    let later = encode(&node.account(), [0; 16]).unwrap().replace("\"format\":1", "\"format\":2");

    node.store("key:#account:owner", "row", &later);

    assert_eq!(node.key("ANN").err(), Some(PrincipalError::UnknownKey));
    assert!(node.key("ROOT").is_ok());
}

#[test]
fn stored_format_is_stable() {
    let text = include_str!("../../../tests/fixtures/account.json").trim_end();

    let account = decode(text).unwrap();

    assert_eq!(encode(&account, [0; 16]).unwrap(), text);
    assert_eq!(account.effective_policies(account.identity(User, "ann").unwrap()).len(), 3);
    assert_eq!(AccountNumber::of(OWNER).to_string(), "908007478837");
}

#[test]
fn builtin_policies_are_valid_and_sorted() {
    for policy in builtin_policies() {
        assert!(IdentityPolicy::parse(policy.document().text()).is_ok(), "{}", policy.name);
    }
    assert!(builtin_policies().is_sorted_by_key(|policy| policy.name.to_ascii_lowercase()));
}

#[test]
fn policies_of_one_caller_and_keys_of_one_user_are_bounded() {
    let (node, large) = (Node::new(), policy("Allow", &format!("s3:{}", "x".repeat(20_000))));
    let add_key = |number| {
        let new = NewAccessKey {
            policy: Some(large.clone()),
            ..key(&format!("KEY{number}"), Some("ann"))
        };
        node.edit(|account| account.create_key(new)).is_ok()
    };
    assert_eq!((0..10).take_while(|number| add_key(*number)).count(), 6);

    for number in 0..14 {
        assert!(allows(&node.key("ANN").unwrap(), "s3:GetObject"), "{number}");
        let name = format!("large-{number}");
        node.edit(|account| account.put_inline_policy(User, "ann", &name, large.clone())).unwrap();
    }

    assert!(!allows(&node.key("ANN").unwrap(), "s3:GetObject"));
}

#[test]
fn revoking_a_role_ends_the_sessions_that_its_sessions_assumed() {
    let node = Node::new();
    node.add_role();
    node.edit(|account| account.create_role("next", "/", trusting("*"))).unwrap();
    let worker = node.session(&node.assume(&node.key("ROOT").unwrap())).unwrap();
    let account = node.account();
    let (role, caller) = (account.identity(Role, "next").unwrap(), Some(&worker));
    let token = node.issue(SessionSubject::Role { account: &account, role, caller }, None).unwrap();
    assert!(node.session(&token).is_ok());

    node.edit(|account| account.revoke_sessions(Role, "worker")).unwrap();

    assert_eq!(node.session(&token).err(), Some(PrincipalError::InvalidToken));
}
