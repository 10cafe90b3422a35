//! An archive at a plain provider over several days, in which both sides crash and responses get lost.

use std::time::Duration;

use http::Method;

use quorate_network::client::s3::S3Request;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{ACCESS_KEY, SECRET_KEY, Site};

use super::workload::{BUCKETS, State, create_bucket, observe, versions, work};
use super::{Run, urls};

const ARCHIVE: &str = "archive";
const DAY: Duration = Duration::from_secs(86_400 + 600);
const DAYS: usize = 6;
const RETENTION_DAYS: usize = 3;

impl Run<'_> {
    async fn crash_one_of(&self, site: &Site, seed: Seed) {
        let pause = |label| Duration::from_millis(seed.of(label).between(0, 4_000));
        self.deployment.time.sleep(pause("before")).await;
        let nodes = site.cluster.world().nodes();
        let index = usize::try_from(seed.between(0, 99)).unwrap() % nodes.len();
        site.cluster.crash(nodes[index]);
        self.deployment.time.sleep(pause("down")).await;
        site.start();
        self.sleep(10).await;
    }

    /// Returns the state at the end of a day of work, and a second for which the archive proves it.
    async fn work_for_a_day(&self, seed: Seed) -> (Vec<State>, u64) {
        self.deployment.internet.lose_responses(100);
        for bucket in BUCKETS {
            let seed = seed.of(bucket.name);
            work(self.source, bucket, seed, 10).await;
            let site = if seed.of("side").happens(700) { self.source } else { self.backup };
            self.crash_one_of(site, seed.of("crash")).await;
        }
        self.deployment.internet.heal();
        self.sleep(30).await;
        let checkpoint = self.checkpoint(self.source).await;
        self.command(self.source, "test --sample 1").await.unwrap();
        checkpoint
    }

    /// Returns the paths of the files at the provider.
    async fn files(&self) -> Vec<String> {
        let all = versions(&self.backup.client(0), ARCHIVE).await;
        all.into_iter().map(|it| it.key).collect()
    }

    pub(super) async fn outlast_retention(&self) {
        let profile = format!(
            "AWS_ENDPOINT_URL={} AWS_ACCESS_KEY_ID={ACCESS_KEY} AWS_SECRET_ACCESS_KEY={SECRET_KEY} \
             BACKUP_BUCKET={ARCHIVE}",
            urls(self.backup)[1]
        );
        std::fs::write(self.files.join("backup.env"), profile).unwrap();
        std::fs::write(self.files.join("passphrase"), "correct horse").unwrap();
        self.source.create_key(ACCESS_KEY).await.unwrap();
        self.backup.create_key(ACCESS_KEY).await.unwrap();
        // Without versioning, the provider does not cover up the deletion of a file that is needed.
        let create = S3Request::bucket(Method::PUT);
        self.backup.client(0).s3_ok(ARCHIVE, create).await.unwrap();
        for bucket in BUCKETS {
            create_bucket(self.source, bucket).await;
        }
        self.command(self.source, &format!("setup --retention-days {RETENTION_DAYS}"))
            .await
            .unwrap();

        let (mut days, mut first_files) = (Vec::new(), Vec::new());
        for day in 0..DAYS {
            days.push(self.work_for_a_day(self.seed.of("day").with(day as u64)).await);
            if day == 0 {
                first_files = self.files().await;
            }
            self.deployment.skip(DAY);
            self.sleep(60).await;
        }

        let files = self.files().await;
        let kept =
            |kind| first_files.iter().filter(|it| it.contains(kind) && files.contains(it)).count();
        let written = first_files.iter().filter(|it| it.contains("/files/")).count();
        assert!(kept("/commits/") == 0 && kept("/files/") < written, "{files:#?}");
        let expired = format!("restore --to @{}", days[0].1);
        let refusal = self.command(self.fresh, &expired).await.unwrap_err();
        assert!(refusal.to_string().contains("has nothing from"), "{refusal:#}");
        self.command(self.fresh, "restore --to latest").await.unwrap();
        for (day, (model, time)) in days.iter().enumerate().skip(DAYS + 1 - RETENTION_DAYS) {
            for (bucket, expected) in BUCKETS.iter().zip(model) {
                let name = format!("{}-{day}", bucket.name);
                let restore = format!("restore {} --as {name} --to @{time}", bucket.name);
                self.command(self.fresh, &restore).await.unwrap();
                assert_eq!(
                    observe(self.fresh, &name, *bucket).await,
                    *expected,
                    "{name}, {:?}",
                    self.seed
                );
            }
        }
        for (bucket, expected) in BUCKETS.iter().zip(&days[DAYS - 1].0) {
            assert_eq!(
                observe(self.fresh, bucket.name, *bucket).await,
                *expected,
                "{:?}",
                self.seed
            );
        }
    }
}
