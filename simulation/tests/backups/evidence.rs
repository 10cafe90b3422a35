//! Histories in which an archive could lack something without saying so.

use http::Method;

use quorate_network::client::s3::S3Request;
use quorate_simulation::entropy::Seed;
use quorate_simulation::faults::isolate_nodes;

use super::workload::{BUCKETS, versions};
use super::{Run, run};

const BUCKET: &str = BUCKETS[2].name;
/// The seeds whose source has one node, and three.
const ONE_NODE: Seed = Seed(1);
const THREE_NODES: Seed = Seed(2);

impl Run<'_> {
    async fn put(&self, key: &str, body: Vec<u8>) {
        self.source
            .client(0)
            .s3_ok(BUCKET, S3Request::new(Method::PUT, key).bytes(body))
            .await
            .unwrap();
    }

    /// Restores the bucket, and returns the output, or the error for an exit code other than 0, and the keys.
    async fn restored_keys(&self, to: &str) -> (anyhow::Result<String>, Vec<String>) {
        let result = self.command(self.fresh, &format!("restore --to {to}")).await;
        (
            result,
            versions(&self.fresh.client(0), BUCKET).await.into_iter().map(|it| it.key).collect(),
        )
    }

    fn jump_source_clock(&self, millis: i64) {
        let world = self.source.cluster.world();
        world.with_wall(world.nodes()[0], |wall| wall.jump(millis));
        self.source.node().unwrap().coordinator.context().time().accept_system_clock();
    }
}

#[test]
fn a_setup_after_a_stop_keeps_the_retention() {
    run(ONE_NODE, async |it| {
        it.start_archive("--retention-days 365").await;
        it.source.client(0).admin((Method::DELETE, "/v1/backup"), "").await.unwrap();

        let refusal = it.command(it.source, "setup --retention-days 30").await.unwrap_err();
        let output = it.command(it.source, "setup").await.unwrap();

        assert!(refusal.to_string().contains("--force"), "{refusal:#}");
        assert!(output.contains(" 365d "), "{output}");
    });
}

#[test]
fn an_object_that_came_and_went_during_an_outage_leaves_a_doubt() {
    run(THREE_NODES, async |it| {
        it.start_archive("--retention-days 3").await;
        it.deployment.internet.cut("source", "backup");
        it.put("brief", vec![1; 8]).await;
        let (_, second) = it.checkpoint(it.source).await;
        it.source.client(0).s3_ok(BUCKET, S3Request::new(Method::DELETE, "brief")).await.unwrap();
        it.sleep(30).await;
        it.deployment.internet.heal();
        it.command(it.source, "setup").await.unwrap();

        let (result, keys) = it.restored_keys(&format!("@{second}")).await;

        assert_eq!(keys, ["ancient"]);
        assert!(result.unwrap_err().to_string().contains("known to be complete only until"));
    });
}

#[test]
fn writes_reach_the_archive_after_the_clock_was_set_back() {
    run(ONE_NODE, async |it| {
        it.start_archive("--retention-days 3").await;
        for (key, millis) in [("early", 800_000), ("later", -800_000)] {
            it.jump_source_clock(millis);
            it.sleep(20).await;
            it.put(key, vec![1]).await;
            it.sleep(40).await;
        }

        let (result, keys) = it.restored_keys("latest").await;

        assert_eq!(keys, ["ancient", "early", "later"], "{result:?}");
    });
}

#[test]
fn a_key_that_is_overwritten_faster_than_it_is_uploaded_lets_others_pass() {
    run(ONE_NODE, async |it| {
        it.start_archive("--bandwidth 1MiB").await;
        for round in 0..6 {
            // Compression must not shorten the upload.
            let seed = it.seed.of("busy").with(round);
            let block = Vec::from_iter((0..1 << 20).flat_map(|it| seed.with(it).0.to_le_bytes()));
            it.put("busy", block.repeat(9)).await;
            it.sleep(2).await;
            if round == 0 {
                it.put("other", vec![1; 1 << 20]).await;
            }
            it.sleep(30).await;
        }
        it.source.kill();

        let (result, keys) = it.restored_keys("latest").await;

        assert_eq!(keys, ["ancient", "other"], "{result:?}");
        assert!(result.is_err());
    });
}

#[test]
fn a_bucket_that_is_deleted_between_two_commits_is_restored_without_a_doubt() {
    run(THREE_NODES, async |it| {
        it.start_archive("--retention-days 3").await;
        let (_, second) = it.checkpoint(it.source).await;
        it.deployment.internet.cut("source", "backup");
        for request in
            [S3Request::new(Method::DELETE, "ancient"), S3Request::bucket(Method::DELETE)]
        {
            it.source.client(0).s3_ok(BUCKET, request).await.unwrap();
        }
        it.sleep(30).await;
        it.deployment.internet.heal();
        it.sleep(60).await;

        let (result, keys) = it.restored_keys(&format!("@{second}")).await;

        result.unwrap();
        assert_eq!(keys, ["ancient"]);
    });
}

#[test]
fn an_isolated_node_does_not_call_the_backup_sound() {
    run(THREE_NODES, async |it| {
        it.start_archive("--retention-days 3").await;
        let world = it.source.cluster.world();
        isolate_nodes(world, &world.nodes()[..1]);
        it.sleep(20).await;

        let response = it.source.client(0).admin((Method::GET, "/v1/backup"), "").await.unwrap();

        let status: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
        let states = status["buckets"].as_array().unwrap().iter().map(|it| it["state"].as_str());
        assert_eq!(Vec::from_iter(states), [Some("failing"); 3]);
    });
}
