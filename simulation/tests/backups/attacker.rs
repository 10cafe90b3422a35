//! The attacker, who has the source's S3 credentials and admin token, and its key for the backup.

use std::sync::Arc;

use http::Method;
use serde_json::json;

use quorate_network::client::s3::{S3Client, S3Request};
use quorate_network::client::{Credentials, Endpoint};
use quorate_registry::backup::{ARCHIVE_BUCKET, BackupPlan, HISTORY_BUCKET, backup_label};
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{Client, REGION, Site};

use super::workload::{BUCKETS, KEYS, VERSIONED, setting, versions, write};
use super::{DAY_SECONDS, Run, urls};

/// The bucket whose old versions are replicated into the backup of another bucket, which backdates them.
const DECOY: &str = "decoy";
const REQUESTS: u64 = 120;
const EXPIRY: &str = "<LifecycleConfiguration><Rule><Filter></Filter><Status>Enabled</Status>\
    <Expiration><Days>1</Days></Expiration><NoncurrentVersionExpiration><NoncurrentDays>1\
    </NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";

fn replication(target: &str) -> S3Request {
    let options = ["DeleteMarkerReplication", "DeleteReplication", "ExistingObjectReplication"]
        .map(|it| format!("<{it}><Status>Enabled</Status></{it}>"));
    setting(
        "replication",
        format!(
            "<ReplicationConfiguration><Rule><Status>Enabled</Status><Priority>1</Priority><Filter></Filter>\
             {}<Destination><Bucket>arn:aws:s3:::{target}</Bucket></Destination></Rule></ReplicationConfiguration>",
            options.concat()
        ),
    )
}

fn choose<T>(seed: Seed, mut options: Vec<T>) -> Option<T> {
    let index = usize::try_from(seed.between(0, 9_999)).ok()?.checked_rem(options.len())?;
    Some(options.swap_remove(index))
}

/// Returns a request that changes the settings of a bucket, or deletes it.
fn sabotage(bucket: &str, seed: Seed) -> S3Request {
    let denial = json!({"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": format!("arn:aws:s3:::{bucket}/*")});
    let requests = vec![
        setting("lifecycle", EXPIRY),
        setting("versioning", VERSIONED.replace("Enabled", "Suspended")),
        setting("versioning", VERSIONED),
        setting("policy", json!({"Version": "2012-10-17", "Statement": [denial]}).to_string()),
        replication(&backup_label(bucket)),
        S3Request::bucket(Method::DELETE).query("replication", ""),
        S3Request::bucket(Method::DELETE).query("tagging", ""),
        S3Request::bucket(Method::DELETE),
        S3Request::bucket(Method::PUT),
    ];
    choose(seed, requests).unwrap()
}

pub(super) struct Attacker<'a> {
    run: &'a Run<'a>,
    client: Client,
    plan: Arc<BackupPlan>,
}

impl<'a> Attacker<'a> {
    /// Writes the version that will claim to have replaced the oldest object long before the attack.
    pub(super) async fn prepare(source: &Site) {
        let ransom = S3Request::new(Method::PUT, KEYS[0]).bytes("ransom");
        for request in [S3Request::bucket(Method::PUT), setting("versioning", VERSIONED), ransom] {
            source.client(0).s3_ok(DECOY, request).await.unwrap();
        }
    }

    pub(super) fn new(run: &'a Run<'a>) -> Self {
        let plan = run.source.node().unwrap().registry().backup_plan().unwrap();
        Self { run, client: run.source.client(0), plan }
    }

    fn stolen_key(&self) -> Credentials {
        let remote = self.plan.destination.s3.clone().unwrap();
        let (access_key_id, secret_access_key) = (remote.access_key_id, remote.secret_access_key.0);
        Credentials { access_key_id, secret_access_key, region: REGION.to_owned() }
    }

    fn backup_client(&self, bucket: &str) -> S3Client {
        let endpoint = Endpoint::of(&urls(self.run.backup)[1].parse().unwrap()).unwrap();
        let clock = Arc::clone(&self.run.deployment.clock);
        S3Client::new(self.client.network(), clock, endpoint, bucket, self.stolen_key())
    }

    /// Replicates the decoy into the copy of the first bucket.
    async fn backdate(&self) {
        let Credentials { access_key_id, secret_access_key, .. } = self.stolen_key();
        let target = json!({
            "name": DECOY, "url": urls(self.run.backup)[1], "bucket": BUCKETS[0].name,
            "access_key_id": access_key_id, "secret_access_key": secret_access_key,
        });
        let added =
            self.client.admin((Method::POST, "/v1/targets"), &target.to_string()).await.unwrap();
        assert!(added.status.is_success(), "{:?}", added.body);
        self.client.s3_ok(DECOY, replication(DECOY)).await.unwrap();
        // The backup's lifecycle rule gets the chance to expire the good version.
        self.run.sleep(DAY_SECONDS / 2).await;
    }

    /// Sends a request straight to the backup.
    async fn strike_backup(&self, seed: Seed) {
        let copies = self.plan.copies.values().map(|it| it.bucket.as_str());
        let bucket = choose(
            seed.of("bucket"),
            copies.chain([ARCHIVE_BUCKET, ARCHIVE_BUCKET, HISTORY_BUCKET]).collect(),
        )
        .unwrap();
        let victim = choose(seed.of("victim"), versions(&self.run.backup.client(0), bucket).await);
        let Some(victim) = victim else { return };
        let requests = vec![
            sabotage(bucket, seed.of("setting")),
            S3Request::new(Method::PUT, &victim.key).bytes("ransom"),
            S3Request::new(Method::DELETE, &victim.key),
            S3Request::new(Method::DELETE, &victim.key).query("versionId", &victim.id),
        ];
        drop(
            self.backup_client(bucket).execute(choose(seed.of("request"), requests).unwrap()).await,
        );
    }

    async fn misuse_admin_api(&self, bucket: &str, seed: Seed) {
        let (replication, target) =
            (format!("/v1/buckets/{bucket}/replication"), backup_label(bucket));
        let calls = vec![
            (Method::POST, format!("{replication}/resync"), "{}"),
            (Method::POST, format!("{replication}/verify"), r#"{"repair": true}"#),
            (Method::PATCH, format!("/v1/targets/{target}"), r#"{"bucket": "present"}"#),
            (Method::DELETE, format!("/v1/targets/{target}?force=true"), ""),
        ];
        let (method, path, body) = choose(seed, calls).unwrap();
        drop(self.client.admin((method, &path), body).await);
    }

    pub(super) async fn attack(&self) {
        self.backdate().await;
        let seed = self.run.seed.of("attack");
        for seed in (0..REQUESTS).map(|it| seed.with(it)) {
            let bucket = choose(seed.of("bucket"), BUCKETS.to_vec()).unwrap().name;
            match seed.of("move").between(0, 9) {
                0 => drop(self.client.s3(bucket, sabotage(bucket, seed)).await),
                1 => self.misuse_admin_api(bucket, seed).await,
                2 | 3 => self.strike_backup(seed).await,
                _ => write(&self.client, bucket, &KEYS, seed).await,
            }
            self.run.sleep(seed.of("pause").happens(150).into()).await;
        }
        for bucket in BUCKETS.iter().filter(|it| seed.of(it.name).happens(600)) {
            for version in versions(&self.client, bucket.name).await {
                let request =
                    S3Request::new(Method::DELETE, &version.key).query("versionId", &version.id);
                drop(self.client.s3(bucket.name, request).await);
            }
        }
        self.run.sleep(10).await;
        if seed.of("archive").happens(500) {
            let client = self.backup_client(ARCHIVE_BUCKET);
            for file in versions(&self.run.backup.client(0), ARCHIVE_BUCKET).await {
                let forged = S3Request::new(Method::PUT, &file.key).bytes("ransom");
                client.execute(forged).await.unwrap();
            }
        }
        if seed.of("stop").happens(500) {
            drop(self.client.admin((Method::DELETE, "/v1/backup"), "").await);
        }
    }
}
