//! Tests of the refusal of older sites. A site imitates another release through replaced routes.

use std::collections::BTreeSet;

use quorate_cluster::membership::facts::PREVIOUS_REVISION;
use quorate_registry::{Entry, EntryDigest, UpgradeHold};
use quorate_sync::sites::{AddSite, Removal, Sites};
use serde::Serialize;
use serde::de::IgnoredAny;

use super::{Network, address, with_sites};

const STEP: &str = "stop all of its nodes, upgrade them, and start them";
const OLDER_ERROR: &str = "<Error><Code>MethodNotAllowed</Code></Error>";
const PREVIOUS_ERROR: &str =
    "<Error><Code>MethodNotAllowed</Code><ResourceType>SERVICE</ResourceType></Error>";

#[derive(Default, Serialize)]
struct Status {
    unapplied: Vec<String>,
    lost_changes: Vec<String>,
    revision: Option<u32>,
}

#[derive(Serialize)]
struct Inspection {
    cluster: &'static str,
    digest: EntryDigest,
    entries: Vec<Entry>,
}

fn report_revision(site: &Sites, revision: Option<u32>) {
    site.add_route("status", move |sites, _, _: IgnoredAny| async move {
        Ok((sites.list(), Status { revision, ..Status::default() }))
    });
}

/// Returns the reason why site `a` cannot reach site `b`.
async fn error_of_b(network: &Network) -> Option<String> {
    network.site("a").poll().await;
    network.site("a").report().sites.remove(1).error
}

#[test]
fn an_older_site_is_refused_and_catches_up_after_its_upgrade() {
    with_sites(1, async |network| {
        report_revision(&network.site("b"), Some(PREVIOUS_REVISION - 1));
        let expected = format!("site 'b' runs a release before 0.4.0; {STEP}");
        assert_eq!(error_of_b(&network).await.unwrap(), expected);

        network.insert("a", 1).await.unwrap();
        let error = network.insert("b", 2).await.unwrap_err().to_string();
        assert!(error.contains(&expected), "{error}");
        assert_eq!((network.set("b"), network.set("c")), (BTreeSet::new(), BTreeSet::from([1])));

        report_revision(&network.site("b"), None);
        *network.method_error.lock() = PREVIOUS_ERROR;
        network.sleep(11_000).await;
        assert_eq!(error_of_b(&network).await, None);
        network.start_workers();
        network.sleep(5_000).await;
        assert_eq!(network.set("b"), BTreeSet::from([1]));
    });
}

#[test]
fn a_site_without_a_revision_is_refused_only_during_an_older_hold() {
    with_sites(2, async |network| {
        report_revision(&network.site("b"), None);
        network.sleep(11_000).await;
        assert_eq!(error_of_b(&network).await, None);

        let hold = |stored: &mut Option<UpgradeHold>| {
            *stored = Some(UpgradeHold { limit: Some(PREVIOUS_REVISION - 1), finalized: 0 });
            Ok::<_, quorate_registry::RegistryError>(())
        };
        network.registry("a").change_document("upgrade", hold).await.unwrap();
        network.sleep(11_000).await;
        let error = error_of_b(&network).await.unwrap();
        assert!(error.contains("quorate upgrade finalize") && error.ends_with(STEP), "{error}");

        network.registry("a").finalize_upgrade().await.unwrap();
        network.sleep(11_000).await;
        assert_eq!(error_of_b(&network).await, None);
    });
}

#[test]
fn an_older_cluster_cannot_be_added() {
    with_sites(3, async |network| {
        network.site("a").remove("c", Removal::Safe).await.unwrap();
        network.site("c").poll().await;
        network.site("c").add_route("join-inspect", |sites, _, _: IgnoredAny| async move {
            let digest = sites.registry().manifest().digest;
            Ok(Inspection { cluster: "older", digest, entries: Vec::new() })
        });
        *network.method_error.lock() = OLDER_ERROR;

        let (invitation, _) = network.site("c").invite().await.unwrap();
        let request = AddSite { site: address("c"), invitation, local: None };
        let error = network.site("a").add(request).await.unwrap_err();

        assert_eq!(error.to_string(), format!("site 'c' runs a release before 0.4.0; {STEP}"));
        assert_eq!(network.site("a").report().sites.len(), 2);
    });
}
