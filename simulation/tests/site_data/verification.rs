//! The verification and the resync of a backup whose source has lifecycle rules.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use http::Method;
use serde_json::json;

use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::Deployment;
use quorate_simulation::world::{WorldOptions, simulate};

use super::{BUCKET, Pair, TIMEOUT, one_node, request, send};

#[test]
fn backup_needs_only_the_delete_markers_of_clients() {
    with_short_days(async |pair| Box::pin(repair_backup_without_markers(pair)).await);
}

#[test]
fn resync_hides_an_expired_object_only_if_it_expired_before_the_rule() {
    with_short_days(async |pair| {
        let east = &pair.all.clusters[0];
        Box::pin(create_backup_without_markers(pair)).await?;
        assert_eq!(Box::pin(resync(pair)).await?, ["expired"], "the wrong markers are stored");

        let rules = |method: Method| S3Request::bucket(method).query("replication", "");
        let saved = send(east, rules(Method::GET)).await?.body;
        send(east, rules(Method::DELETE)).await?;
        send(east, rules(Method::PUT).bytes(saved)).await?;
        assert!(Box::pin(resync(pair)).await?.is_empty(), "a first copy shows an expired object");
        Ok(())
    });
}

/// Runs a resync, and returns the keys that have a current object in the backup.
async fn resync(pair: &Pair) -> Result<Vec<&'static str>> {
    let (services, west) = (pair.all.clusters[0].services()?, &pair.all.clusters[1]);
    let replicator = services.replicator().context("no replicator")?;
    replicator.start_resync(BUCKET, &<_>::default()).await?;
    pair.sleep(10).await;
    let mut current = Vec::new();
    for key in ["deleted", "expired"] {
        let read = Box::pin(west.client(0).s3(BUCKET, request(Method::GET, key))).await?;
        current.extend(read.status.is_success().then_some(key));
    }
    Ok(current)
}

fn with_short_days(test: impl AsyncFnOnce(&Pair) -> Result<()>) {
    let run = async move {
        let (mut options, config) = (one_node(), Config::default());
        options.collection.lifecycle_day = Duration::from_secs(4);
        let clusters = [("east", options), ("west", options)];
        let all = Deployment::start(Seed(1), &clusters, (&config, WorldOptions::default())).await?;
        let pair = Pair { all, versions: Vec::new() };
        let result = Box::pin(test(&pair)).await;
        assert_eq!(pair.all.shut_down(), Vec::<String>::new());
        result
    };
    simulate(Box::pin(run)).unwrap().unwrap();
}

/// Creates a backup that lacks the marker of a client and the marker of a lifecycle rule.
async fn create_backup_without_markers(pair: &Pair) -> Result<()> {
    let (east, west) = (&pair.all.clusters[0], &pair.all.clusters[1]);
    pair.create_backup().await?;
    for key in ["deleted", "expired"] {
        send(east, request(Method::PUT, key).bytes("data")).await?;
    }
    let marker = send(east, request(Method::DELETE, "deleted")).await?.header("x-amz-version-id");
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status>\
                 <Filter><Prefix>expired</Prefix></Filter>\
                 <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
    send(east, S3Request::bucket(Method::PUT).query("lifecycle", "").bytes(rules)).await?;
    let has_expired = async || {
        let read = Box::pin(east.client(0).s3(BUCKET, request(Method::GET, "expired"))).await?;
        ensure!(read.status.as_u16() == 404, "the object has not expired");
        Ok(())
    };
    pair.all.eventually(TIMEOUT, has_expired).await?;
    pair.sleep(5).await;
    let undo = request(Method::DELETE, "deleted").optional_query("versionId", marker.as_deref());
    send(west, undo).await.map(drop)
}

async fn repair_backup_without_markers(pair: &Pair) -> Result<()> {
    let (east, west) = (&pair.all.clusters[0], &pair.all.clusters[1]);
    Box::pin(create_backup_without_markers(pair)).await?;

    let services = east.services()?;
    let replicator = services.replicator().context("no replicator")?;
    replicator.verify_replicas(BUCKET, serde_json::from_value(json!({"repair": true}))?)?;
    pair.sleep(10).await;

    let report = replicator.latest_verification(BUCKET)?;
    let differences = report.targets.iter().flat_map(|it| &it.differences);
    let keys: Vec<&str> = differences.map(|it| it.key.as_str()).collect();
    assert_eq!(keys, ["deleted"], "the wrong markers are missing: {report:?}");
    assert_eq!(send(west, request(Method::GET, "expired")).await?.body, "data");
    Ok(())
}
