//! An attacker with all credentials of a cluster, and an operator who restores its backup to an earlier
//! time with the commands that ship. `BACKUP_SEEDS=FIRST..END` selects other seeds.

mod attacker;
mod callers;
mod evidence;
mod retention;
pub(crate) mod workload;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;

use quorate_cli::{Environment, run_backup_command};
use quorate_node::config::Config;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{ACCESS_KEY, Deployment, REGION, SECRET_KEY, Site};
use quorate_simulation::world::{WorldOptions, simulate};

use attacker::Attacker;
use workload::{BUCKETS, State, create_bucket, observe, work};

const DAY_SECONDS: u64 = 100;
/// The retention, which is longer than the time from the attack to the last restore.
const RETENTION_DAYS: u64 = 4;

/// The part of the backup from which versioned buckets are restored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Archive,
    Copies,
}

struct Run<'a> {
    seed: Seed,
    deployment: &'a Deployment,
    source: &'a Site,
    backup: &'a Site,
    /// The cluster that replaces the source.
    fresh: &'a Site,
    files: &'a Path,
}

/// Returns the URLs of the admin, S3 and key-value APIs.
fn urls(site: &Site) -> [String; 3] {
    let host = &site.hosts()[0];
    [format!("http://{host}:9001"), format!("https://{host}"), format!("http://{host}:9003")]
}

impl Run<'_> {
    async fn sleep(&self, seconds: u64) {
        self.deployment.time.sleep(Duration::from_secs(seconds)).await;
    }

    /// Runs `quorate backup` against `site`.
    async fn command(&self, site: &Site, words: &str) -> anyhow::Result<String> {
        let [admin, s3, kv] = urls(site);
        let [profile, passphrase] = ["backup.env", "passphrase"].map(|it| self.files.join(it));
        let mut arguments = vec![admin.as_str(), SECRET_KEY];
        arguments.extend(words.split(' '));
        arguments.extend(["--endpoint", &s3, "--kv-endpoint", &kv, "--region", REGION]);
        arguments.extend(["--backup", profile.to_str().unwrap()]);
        arguments.extend(["--passphrase-file", passphrase.to_str().unwrap()]);
        let (clock, network) = (Arc::clone(&self.deployment.clock), Some(site.client(0).network()));
        let result = run_backup_command(&arguments, Environment { clock, network }).await;
        result.map_err(|error| anyhow::anyhow!("{words}, {:?}: {error:#}", self.seed))
    }

    /// Restores into the fresh cluster. Only a restore from copies warns, and only of what every copy lacks.
    async fn restore(&self, words: &str, source: Source) {
        let result = self.command(self.fresh, words).await;
        if source == Source::Archive {
            result.unwrap();
        } else if let Err(error) = result {
            let text = error.to_string();
            let is_expected =
                |it: &str| it.contains("is from a copy") || it.contains("restored earlier");
            let mut remarks =
                text.lines().filter(|it| it.contains("Warning") || it.contains("Withheld"));
            assert!(text.contains("the result is Warn") && remarks.all(is_expected), "{text}");
        }
    }

    /// Returns the state of the buckets of `site`, and a second in which the backup had that state.
    async fn checkpoint(&self, site: &Site) -> (Vec<State>, u64) {
        self.sleep(40).await;
        let mut states = Vec::new();
        for bucket in BUCKETS {
            states.push(observe(site, bucket.name, bucket).await);
        }
        let second = self.deployment.clock.wall().0 / 1_000;
        self.sleep(12).await;
        (states, second)
    }

    /// Backs up one present and some future buckets, whose oldest objects outlast the retention.
    async fn prepare(&self) {
        let [admin, s3, kv] = urls(self.backup);
        let profile = format!(
            "QUORATE_ADMIN_URL={admin} QUORATE_ADMIN_TOKEN={SECRET_KEY} QUORATE_KV_URL={kv} \
             AWS_ENDPOINT_URL={s3} AWS_ACCESS_KEY_ID={ACCESS_KEY} AWS_SECRET_ACCESS_KEY={SECRET_KEY}"
        );
        std::fs::write(self.files.join("backup.env"), profile).unwrap();
        std::fs::write(self.files.join("passphrase"), "correct horse").unwrap();
        self.source.create_key(ACCESS_KEY).await.unwrap();
        self.backup.create_key(ACCESS_KEY).await.unwrap();

        create_bucket(self.source, BUCKETS[0]).await;
        work(self.source, BUCKETS[0], self.seed.of("old"), 15).await;
        self.command(self.source, &format!("setup --retention-days {RETENTION_DAYS}"))
            .await
            .unwrap();
        for bucket in &BUCKETS[1..] {
            create_bucket(self.source, *bucket).await;
            work(self.source, *bucket, self.seed.of("old"), 15).await;
        }
        Attacker::prepare(self.source).await;
        self.sleep(20).await;
        self.command(self.source, "test --all").await.unwrap();
        self.sleep((RETENTION_DAYS + 1) * DAY_SECONDS).await;

        self.command(self.source, "test").await.unwrap();
        self.deployment.internet.lose_responses(100);
        for bucket in BUCKETS {
            work(self.source, bucket, self.seed.of("recent"), 12).await;
        }
        self.deployment.internet.heal();
    }

    async fn assert_restored(&self, name: &str, index: usize, model: &[State], source: Source) {
        let found = observe(self.fresh, name, BUCKETS[index]).await;
        let mut expected = model[index].clone();
        // A copy expires the versions that were replaced before its retention, and lone markers.
        expected.retain(|item, state| {
            source == Source::Archive
                || (state.is_current && !state.is_marker())
                || found.contains_key(item)
        });
        let only = |one: &State, other: &State| {
            let items = one.iter().filter(|(item, state)| other.get(*item) != Some(state));
            items.map(|it| format!("{it:?}")).collect::<Vec<_>>()
        };
        let (unexpected, missing) = (only(&found, &expected), only(&expected, &found));
        assert!(
            found == expected,
            "{name}, {:?}: has {unexpected:#?}, lacks {missing:#?}",
            self.seed
        );
    }

    async fn run(&self, source: Source) {
        self.prepare().await;
        let (model, time) = self.checkpoint(self.source).await;
        Attacker::new(self).attack().await;
        self.sleep(DAY_SECONDS).await;

        let verb = if source == Source::Copies { "restore --from-copy" } else { "restore" };
        if source == Source::Copies {
            let refusal =
                self.command(self.fresh, &format!("{verb} --to @{time}")).await.unwrap_err();
            assert!(refusal.to_string().contains("--arrived-by"), "{refusal:#}");
        }
        let restore = format!("{verb} --to @{time} --arrived-by @{time} --undo-revocations");
        for attempt in 0..2 {
            let pause = Duration::from_millis(self.seed.of("kill").with(attempt).between(0, 6_000));
            let (command, kill) =
                (self.restore(&restore, source), self.deployment.time.sleep(pause));
            drop(select(Box::pin(command), Box::pin(kill)).await);
        }
        self.restore(&restore, source).await;
        for (index, bucket) in BUCKETS.iter().enumerate() {
            self.assert_restored(bucket.name, index, &model, source).await;
        }

        // The old cluster still runs. The resumed backup must forget everything that it has sent.
        self.command(self.fresh, "setup").await.unwrap();
        for bucket in BUCKETS {
            work(self.fresh, bucket, self.seed.of("resumed"), 4).await;
        }
        let (model, time) = self.checkpoint(self.fresh).await;
        for (index, bucket) in BUCKETS.iter().enumerate() {
            let name = format!("{}-again", bucket.name);
            let restore = format!("{verb} {} --as {name} --to @{time}", bucket.name);
            self.restore(&restore, source).await;
            self.assert_restored(&name, index, &model, source).await;
        }
    }
}

fn run(seed: Seed, story: impl AsyncFn(&Run<'_>)) {
    let files = tempfile::tempdir().unwrap();
    simulate(Box::pin(async {
        let mut one = ClusterOptions { nodes: 1, partitions: 8, ..ClusterOptions::default() };
        one.collection.lifecycle_day = Duration::from_secs(DAY_SECONDS);
        let source = ClusterOptions { nodes: if seed.0.is_multiple_of(2) { 3 } else { 1 }, ..one };
        let clusters = [("source", source), ("backup", one), ("fresh", one)];
        let world =
            WorldOptions { blocking_max: Duration::from_millis(4), ..WorldOptions::default() };
        let deployment =
            Deployment::start(seed, &clusters, (&Config::default(), world)).await.unwrap();
        let [source, backup, fresh] = [0, 1, 2].map(|it| &deployment.clusters[it]);
        let run = Run { seed, deployment: &deployment, source, backup, fresh, files: files.path() };
        Box::pin(story(&run)).await;
        assert_eq!(deployment.shut_down(), Vec::<String>::new());
    }))
    .unwrap();
}

fn seeds() -> impl Iterator<Item = Seed> {
    let seeds = std::env::var("BACKUP_SEEDS").unwrap_or_else(|_| "1..3".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    (first.parse().unwrap()..end.parse().unwrap()).map(Seed)
}

#[test]
fn restore_equals_the_state_before_the_attack() {
    seeds().for_each(|seed| run(seed, async |it| it.run(Source::Archive).await));
}

#[test]
fn restore_from_copies_has_the_current_state_before_the_attack() {
    seeds().skip(1).for_each(|seed| run(seed, async |it| it.run(Source::Copies).await));
}

#[test]
fn archive_keeps_each_state_of_its_retention_through_crashes_and_frees_the_others() {
    seeds().for_each(|seed| run(seed, async |it| it.outlast_retention().await));
}
