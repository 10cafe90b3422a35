//! An archive at a plain provider over several days, in which both sides crash and responses get lost.

use std::time::Duration;

use http::Method;

use quorate_network::client::s3::S3Request;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{ACCESS_KEY, SECRET_KEY, Site};

use super::callers::{GUEST, Sharing, readable_by_guest};
use super::workload::{BUCKETS, Bucket, State, create_bucket, observe, versions, work};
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
    pub(super) async fn files(&self) -> Vec<String> {
        let all = versions(&self.backup.client(0), ARCHIVE).await;
        all.into_iter().map(|it| it.key).collect()
    }

    /// Creates the buckets, and backs them up at a plain provider with these options.
    pub(super) async fn start_archive(&self, options: &str) {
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
        self.command(self.source, &format!("setup {options}")).await.unwrap();
    }

    pub(super) async fn outlast_retention(&self) {
        self.start_archive(&format!("--retention-days {RETENTION_DAYS}")).await;
        self.source.create_key(GUEST).await.unwrap();

        let (mut days, mut views, mut first_files) = (Vec::new(), Vec::new(), Vec::new());
        let sharing =
            |day: usize, bucket: Bucket| Sharing::of(self.seed.of(bucket.name).with(day as u64));
        for day in 0..DAYS {
            for bucket in BUCKETS {
                sharing(day, bucket).apply(self.source, bucket.name).await;
            }
            days.push(self.work_for_a_day(self.seed.of("day").with(day as u64)).await);
            for bucket in BUCKETS {
                views.push(readable_by_guest(self.source, bucket.name).await);
            }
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
            for ((bucket, expected), view) in
                BUCKETS.into_iter().zip(model).zip(&views[day * BUCKETS.len()..])
            {
                let name = format!("{}-{day}", bucket.name);
                let restore = format!("restore {} --to @{time} --as {name}", bucket.name);
                self.command(self.fresh, &format!("{restore} --undo-revocations")).await.unwrap();
                let found = (
                    observe(self.fresh, &name, bucket).await,
                    readable_by_guest(self.fresh, &name).await,
                );
                assert_eq!((&found.0, &found.1), (expected, view), "{name}, {:?}", self.seed);

                let result = self.command(self.fresh, &format!("{restore}-safe")).await;
                let mut left = view.clone();
                left.retain(|key| sharing(DAYS - 1, bucket).allows(key));
                assert_eq!(
                    readable_by_guest(self.fresh, &format!("{name}-safe")).await,
                    left,
                    "{name}, {:?}",
                    self.seed
                );
                match result {
                    Ok(_) => assert_eq!(left, *view),
                    Err(error) => {
                        assert!(error.to_string().contains("Withheld: bucket"), "{error}")
                    }
                }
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
