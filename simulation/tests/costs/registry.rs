//! The cost of many identities and buckets, and the faults of the log that keeps that cost flat.

use std::ops::Range;
use std::time::Duration;

use quorate_base::codec::murmur128;
use quorate_cluster::tables::Level;
use quorate_registry::identities::{AccountEdit, IamError, IdentityKind, NewAccessKey};
use quorate_registry::settings::SettingsChange;
use quorate_registry::settings::policy::IdentityPolicy;
use quorate_registry::{EntryKey, OnConflict, OwnerId};
use quorate_simulation::cluster::ClusterOptions;

use super::{TestCluster, assert_flat, cost_of, options, run};

/// Returns a policy that shares none of its `resources` with the policy of another `number`.
fn policy(number: u32, resources: u32) -> IdentityPolicy {
    let hash = |index| murmur128(format!("{number}/{index}").as_bytes());
    let resources: Vec<_> =
        (0..resources).map(|it| format!("arn:aws:s3:::{:x}", hash(it))).collect();
    let statement = format!(r#"{{"Effect":"Allow","Action":"s3:*","Resource":{resources:?}}}"#);
    IdentityPolicy::parse(&format!(r#"{{"Version":"2012-10-17","Statement":[{statement}]}}"#))
        .unwrap()
}

/// Adds a user with an access key for each number, and a managed policy for every fourth.
fn add_users(account: &mut AccountEdit<'_>, numbers: Range<u32>) -> Result<(), IamError> {
    for number in numbers {
        let name = format!("user{number}");
        account.create_user(&name, "/")?;
        account.create_key(NewAccessKey { user: Some(name.clone()), ..<_>::default() })?;
        if number % 4 == 0 {
            account.create_policy(&name, "/", "", policy(number, 1))?;
        }
    }
    Ok(())
}

async fn new_account(harness: &TestCluster) -> OwnerId {
    let given = Some(("ADMIN".to_owned(), "a secret".to_owned()));
    harness.node(0).registry().create_credential("admin", given).await.unwrap().owner.clone()
}

async fn create_users(harness: &TestCluster, owner: &OwnerId, numbers: Range<u32>) {
    let node = harness.node(0);
    Box::pin(node.registry().change_account(owner, |it| add_users(it, numbers.clone())))
        .await
        .unwrap();
}

/// Returns the bytes that are written and sent while `work` runs.
async fn bytes_of(work: impl Future) -> [u64; 2] {
    let cost = cost_of(work).await.total;
    [cost.row_bytes_written, cost.bytes_sent]
}

#[track_caller]
fn assert_similar([small, large]: [[u64; 2]; 2]) {
    let is_flat = small.iter().zip(large).all(|(small, large)| large <= small * 3 / 2);
    assert!(is_flat, "the bytes written and sent grow from {small:?} to {large:?}");
}

#[test]
fn the_2000th_user_costs_as_much_as_the_100th() {
    assert_similar([100, 2_000].map(|users| {
        run(options(), async |harness| {
            let owner = new_account(harness).await;
            create_users(harness, &owner, 1..users).await;
            create_users(harness, &owner, 0..1).await;
            harness.sleep(5).await;
            bytes_of(async {
                for number in users..users + 8 {
                    create_users(harness, &owner, number..number + 1).await;
                }
            })
            .await
        })
    }));
}

#[test]
fn a_large_account_is_exported_whole_and_deleted_with_its_log() {
    run(options(), async |harness| {
        let (owner, registry) = (new_account(harness).await, harness.node(1).registry().clone());
        for first in (0..60).step_by(10) {
            create_users(harness, &owner, first..first + 10).await;
        }
        let live_slots = || {
            let key = |slot| EntryKey::Credential(format!("key:#account-log:{}/{slot}", owner.0));
            (0..9).filter(|slot| registry.entry(&key(*slot)).digest.is_some()).count()
        };
        let (before, file) =
            (registry.account(&owner).unwrap(), registry.export(None).await.unwrap());
        assert!(live_slots() > 1);

        registry.delete_credential("ADMIN").await.unwrap();
        assert_eq!(live_slots(), 0);

        let entries = registry.open_export(&file, None, None).await.unwrap();
        registry.restore(&registry.plan_restore(entries, OnConflict::Refuse)).await.unwrap();
        let after = registry.account(&owner).unwrap();
        assert!(after.identities(IdentityKind::User).eq(before.identities(IdentityKind::User)));
        assert!(after.custom_policies().eq(before.custom_policies()));
        let keys = after.keys().map(|it| (&it.id, &it.secret, &it.user, it.is_disabled));
        assert!(keys.eq(before.keys().map(|it| (&it.id, &it.secret, &it.user, true))));
        assert_eq!(live_slots(), 0);
    });
}

/// Replaces a policy that is large enough to fill one slot of the log. Retries until it succeeds.
async fn fill_slot(harness: &TestCluster, index: usize, owner: &OwnerId, number: u32) {
    let registry = harness.node(index).registry().clone();
    let change = |it: &mut AccountEdit<'_>| {
        it.put_inline_policy(IdentityKind::User, "user0", "p", policy(number, 90))
    };
    for _ in 0..1_000 {
        if Box::pin(registry.change_account(owner, change)).await.is_ok() {
            return;
        }
        harness.cluster.world().time().sleep(Duration::from_millis(20)).await;
    }
    panic!("the log is unreadable");
}

#[test]
fn a_stale_node_cannot_corrupt_the_log_of_an_account() {
    run(options(), async |harness| {
        let owner = new_account(harness).await;
        create_users(harness, &owner, 0..1).await;
        let (network, nodes) = (harness.cluster.world().network(), harness.cluster.founders());
        let links = [(0, 2), (2, 0), (1, 2), (2, 1)].map(|(from, to)| (nodes[from], nodes[to]));
        for round in 1..10 {
            links.iter().for_each(|(from, to)| network.cut(*from, *to));
            for number in 0..round {
                fill_slot(harness, 0, &owner, round * 100 + number).await;
            }
            links.iter().for_each(|(from, to)| network.heal(*from, *to));
            fill_slot(harness, 2, &owner, round).await;
            harness.sleep(10).await;

            // A node that starts has only the rows.
            harness.crash(1);
            harness.start(1).await;
            let [restarted, writer] = [1, 2].map(|it| harness.node(it).registry().account(&owner));
            assert!(restarted.ok() == Some(writer.unwrap()), "the log is unreadable");
            harness.sleep(5).await;
        }
    });
}

#[test]
fn idling_and_one_more_bucket_do_not_depend_on_the_number_of_buckets() {
    let code = "2+1".parse().unwrap();
    let [small, large] = [20, 200].map(|buckets| {
        run(ClusterOptions { code: Some(code), ..options() }, async |harness| {
            let registry = harness.node(0).registry().clone();
            for number in 0..buckets {
                let bucket = harness.bucket(&format!("bucket-{number}"), Level::Strong).await;
                registry.change_settings(&bucket, SettingsChange::Code(code)).await.unwrap();
                harness.put(&bucket, 0..1, 2_000).await;
            }
            // The packer looks at each written shard once, within ten minutes.
            harness.sleep(620).await;
            let idle = cost_of(harness.sleep(700)).await;
            harness.crash(2);
            harness.sleep(20).await;
            let creation = bytes_of(async {
                harness.bucket("missed", Level::Strong).await;
                harness.start(2).await;
                harness.sleep(5).await;
            })
            .await;
            assert!(harness.node(2).registry().bucket("missed").is_some());
            (idle, creation)
        })
    });
    assert_flat("idling", &small.0, &large.0);
    assert_similar([small.1, large.1]);
}
