//! Tests of changes to the identities of an account, with concurrent changes and network partitions.

use futures_util::future::join_all;
use quorate_registry::identities::{
    IdentityKind, NewAccessKey, PrincipalError, SessionCredentials, SessionRequest, SessionSubject,
};
use quorate_registry::{OwnerId, Registry};

use super::{TestCluster, with_cluster};

async fn new_account(harness: &TestCluster) -> OwnerId {
    harness.sleep(5).await;
    harness.node(1).registry().create_credential("team", None).await.unwrap().owner.clone()
}

async fn add_user(registry: &Registry, owner: &OwnerId, name: &str) -> bool {
    let key = NewAccessKey { user: Some(name.into()), id: Some(name.into()), ..<_>::default() };
    let change = registry.change_account(owner, |account| {
        account.create_user(name, "/")?;
        account.create_key(key.clone()).map(drop)
    });
    change.await.is_ok()
}

fn session_of(registry: &Registry, key: &str) -> SessionCredentials {
    let (caller, (tags, claims)) = (registry.principal(key, None).unwrap(), <_>::default());
    let subject = SessionSubject::Caller(&caller);
    let request = SessionRequest { subject, name: "", seconds: 900, policy: None, tags, claims };
    registry.issue_session(request).unwrap()
}

#[test]
fn concurrent_changes_through_all_nodes_lose_no_acknowledged_user() {
    with_cluster(3, 1, |harness| async move {
        let owner = new_account(&harness).await;
        let names: Vec<String> = (0..24).map(|number| format!("user-{number}")).collect();

        let changes = names.iter().zip((1..=3).cycle()).map(|(name, via)| {
            let (node, owner) = (harness.node(via), &owner);
            async move { add_user(node.registry(), owner, name).await.then_some(name) }
        });
        let acknowledged: Vec<&String> = join_all(changes).await.into_iter().flatten().collect();

        assert!(acknowledged.len() > names.len() / 2, "{acknowledged:?}");
        for (number, name) in (1..=3).flat_map(|it| acknowledged.iter().map(move |name| (it, name)))
        {
            assert!(
                harness.node(number).registry().principal(name, None).is_ok(),
                "{number} {name}"
            );
        }
    });
}

#[test]
fn node_that_missed_changes_defers_new_tokens_and_then_learns_of_revocations() {
    with_cluster(3, 2, |harness| async move {
        let (owner, first, third) = (new_account(&harness).await, harness.node(1), harness.node(3));
        assert!(add_user(first.registry(), &owner, "ann").await);
        let revoked = session_of(first.registry(), "ann");
        let at_third = |session: &SessionCredentials| {
            third.registry().principal(&session.access_key_id, Some(&session.token.0)).err()
        };
        assert_eq!(at_third(&revoked), None);

        harness.partition(&[1, 2], &[3]);
        harness.sleep(15).await;
        let revoke = first
            .registry()
            .change_account(&owner, |it| it.revoke_sessions(IdentityKind::User, "ann"));
        revoke.await.unwrap();
        let fresh = session_of(first.registry(), "ann");
        assert_eq!(at_third(&fresh), Some(PrincipalError::Behind));
        assert!(!add_user(third.registry(), &owner, "bob").await, "a minority changed the account");

        harness.heal(&[1, 2], &[3]);
        harness.sleep(20).await;
        assert_eq!(
            (at_third(&fresh), at_third(&revoked)),
            (None, Some(PrincipalError::InvalidToken))
        );
    });
}
