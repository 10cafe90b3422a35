//! Registry tests: the cost of buckets and credentials while nothing changes, and the data that
//! remains after they are deleted.

use quorate::registry::settings::{Right, Rights, SettingsChange};
use quorate::registry::{CreateBucket, OwnerId};
use quorate::replication::Level;
use quorate::store::Family;

use crate::lab::{Lab, id, with_lab};

fn whole_reads(lab: &Lab) -> u64 {
    lab.cluster
        .coverage()
        .passed()
        .get("a fully replicated table is read in full")
        .copied()
        .unwrap_or(0)
}

/// Returns whether any row of a family on the node contains these bytes.
fn stores(lab: &Lab, number: u8, of: Family, wanted: &[u8]) -> bool {
    let mut rows =
        lab.cluster.rows(id(number)).into_iter().filter(|((family, _), _)| *family == of);
    rows.any(|(_, row)| row.windows(wanted.len()).any(|bytes| bytes == wanted))
}

#[test]
fn members_compare_buckets_without_reading_them_and_still_notice_a_change() {
    with_lab(50, Level::Strong, |lab| async move {
        lab.pause(20).await;
        let before = whole_reads(&lab);

        lab.pause(60).await;

        assert!(before > 0);
        assert_eq!(whole_reads(&lab), before);
        lab.cut(3);
        let wanted =
            CreateBucket::new("later".parse().unwrap(), OwnerId("o".into()), Level::Strong);
        lab.node(1).directory.create_bucket(wanted).await.unwrap();
        lab.pause(30).await;
        assert!(lab.node(3).directory.bucket("later").is_none());
        lab.heal(3, 1);
        lab.heal(3, 2);
        lab.pause(20).await;
        assert!(lab.node(3).directory.bucket("later").is_some());
    });
}

#[test]
fn a_deleted_bucket_leaves_no_setting_and_a_deleted_credential_no_secret() {
    with_lab(51, Level::Strong, |lab| async move {
        let directory = lab.node(1).directory.clone();
        let grant = SettingsChange::Grant(OwnerId("a guest".into()), Rights::only(Right::Read));
        let bucket = directory.change_settings(&lab.bucket, grant).await.unwrap();
        let credential = directory.create_credential("app", None).await.unwrap();
        // The MessagePack field name followed by an empty byte string.
        let no_secret = b"sealed_secret\xc4\x00";
        assert!(stores(&lab, 2, Family::Buckets, b"a guest"));
        assert!(!stores(&lab, 2, Family::Credentials, no_secret));

        directory.delete_bucket(&bucket).await.unwrap();
        directory.delete_credential(&credential.access_key_id).await.unwrap();

        for number in 1..=3 {
            assert!(!stores(&lab, number, Family::Buckets, b"a guest"), "node {number}");
            assert!(stores(&lab, number, Family::Credentials, no_secret), "node {number}");
        }
    });
}
