//! Tests of the rate limiter on a paused clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use http::Response;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;

use super::limiter::{LimitSource, REJECTION_DELAY};
use super::{Footprint, Pacer, RATE_LIMIT_HEADER, RateLimited, RateLimiter, Tenants};
use quorate_base::env::{Clock, OsClock};
use quorate_registry::OwnerId;
use quorate_registry::settings::{RateKind, RateLimits};

/// The limits of accounts and buckets by name.
#[derive(Clone, Default)]
struct Limits(Arc<Mutex<BTreeMap<String, RateLimits>>>);

impl LimitSource for Limits {
    fn account_limits(&self, owner: &OwnerId) -> RateLimits {
        self.bucket_limits(&owner.0)
    }

    fn bucket_limits(&self, name: &str) -> RateLimits {
        self.0.lock().get(name).copied().unwrap_or_default()
    }
}

/// The limiter of a node with 512 request slots and 128 body buffers.
struct Node {
    limiter: RateLimiter,
    limits: Limits,
    clock: Arc<OsClock>,
}

impl Node {
    fn new(tenants: &[(&str, RateLimits)]) -> Self {
        let (limits, clock) = (Limits::default(), Arc::new(OsClock::new()));
        limits.0.lock().extend(tenants.iter().map(|(name, limits)| ((*name).to_owned(), *limits)));
        let limiter = RateLimiter::with_source(
            (Box::new(limits.clone()), &<_>::default()),
            clock.clone(),
            512,
            128,
        );
        Self { limiter, limits, clock }
    }

    fn with<T>(&self, account: &str, bucket: &str, run: impl FnOnce(Tenants<'_>) -> T) -> T {
        let (owner, limits) = (OwnerId(account.to_owned()), self.limits.bucket_limits(bucket));
        run(Tenants { account: Some(&owner), bucket: Some((bucket, &limits)) })
    }

    /// Sends 100 requests at once, and returns how many are admitted.
    fn flood(&self, account: &str, bucket: &str, kind: RateKind) -> usize {
        self.with(account, bucket, |tenants| {
            (0..100).filter(|_| self.limiter.admit(tenants, kind).is_ok()).count()
        })
    }

    fn transfer(
        &self,
        (account, bucket): (&str, &str),
        length: u64,
        footprint: Footprint,
    ) -> Result<Option<Pacer>, RateLimited> {
        self.with(account, bucket, |tenants| {
            self.limiter.start_transfer(&[(tenants, RateKind::ReadBytes)], Some(length), footprint)
        })
    }

    fn pacer(&self, account: &str, bucket: &str) -> Pacer {
        self.transfer((account, bucket), u64::MAX, Footprint::Request).unwrap().unwrap()
    }

    /// Starts paced transfers until one is rejected.
    fn fill(&self, account: &str, bucket: &str, footprint: Footprint) -> Vec<Pacer> {
        let start = || self.transfer((account, bucket), u64::MAX, footprint).ok().flatten();
        std::iter::from_fn(start).take(1_000).collect()
    }

    /// Returns the time that `work` takes, rounded to tenths of a second.
    async fn tenths(&self, work: impl Future) -> u128 {
        let started = self.clock.monotonic();
        work.await;
        (self.clock.monotonic().since(started).as_millis() + 50) / 100
    }
}

fn reads(rate: u64) -> RateLimits {
    RateLimits { reads: Some(rate), ..RateLimits::default() }
}

fn bytes(rate: u64) -> RateLimits {
    RateLimits { read_bytes: Some(rate), ..RateLimits::default() }
}

#[tokio::test(start_paused = true)]
async fn a_limit_affects_only_its_own_tenant_and_kind() {
    let node = Node::new(&[("noisy", reads(10))]);

    assert_eq!(node.flood("noisy", "b", RateKind::Reads), 10);
    assert_eq!(node.flood("noisy", "b", RateKind::Writes), 100);
    assert_eq!(node.flood("quiet", "b", RateKind::Reads), 100);
    node.clock.sleep(Duration::from_millis(550)).await;
    assert_eq!(node.flood("noisy", "other", RateKind::Reads), 5);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_the_bucket_rejects_costs_the_account_nothing() {
    let node = Node::new(&[("app", reads(10)), ("hot", reads(3))]);

    assert_eq!(node.flood("app", "hot", RateKind::Reads), 3);
    let error = node.with("app", "hot", |it| node.limiter.admit(it, RateKind::Reads)).unwrap_err();
    assert_eq!(error.limit_name(), "bucket.reads");
    assert_eq!(node.flood("app", "cold", RateKind::Reads), 7);
}

#[tokio::test(start_paused = true)]
async fn listings_count_as_reads_unless_they_have_their_own_limit() {
    let node =
        Node::new(&[("one", reads(10)), ("two", RateLimits { lists: Some(2), ..reads(10) })]);
    let flood = |account| [RateKind::Lists, RateKind::Reads].map(|it| node.flood(account, "b", it));

    assert_eq!(flood("one"), [10, 0]);
    assert_eq!(flood("two"), [2, 10]);
}

#[tokio::test(start_paused = true)]
async fn a_debt_blocks_requests_until_it_is_repaid_and_survives_a_sweep() {
    let node = Node::new(&[("app", reads(10)), ("idle", reads(10))]);
    node.flood("idle", "b", RateKind::Reads);
    node.with("app", "b", |tenants| {
        assert!((0..100).all(|_| node.limiter.check(tenants, RateKind::Reads).is_ok()));
        node.limiter.charge(tenants, RateKind::Reads, 10);
        assert!(node.limiter.check_debt(tenants, RateKind::Reads).is_ok());
        node.limiter.charge(tenants, RateKind::Reads, 1_000);
        assert!(node.limiter.check_debt(tenants, RateKind::Reads).is_err());
    });

    node.clock.sleep(Duration::from_secs(100)).await;
    assert_eq!(node.flood("app", "b", RateKind::Reads), 0);
    assert_eq!(node.limiter.token_buckets(), 1);
    node.clock.sleep(Duration::from_secs(1)).await;
    assert_eq!(node.flood("app", "b", RateKind::Reads), 10);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_is_paced_only_if_the_available_tokens_do_not_cover_it() {
    let node = Node::new(&[("app", bytes(10_000))]);
    let is_paced = |account, length| {
        node.transfer((account, "b"), length, Footprint::Request).unwrap().is_some()
    };

    assert!(!is_paced("unlimited", u64::MAX));
    assert_eq!(node.limiter.token_buckets(), 0);
    assert!(!is_paced("app", 6_000));
    assert!(is_paced("app", 6_000));
    assert!(!is_paced("app", 4_000));
}

#[tokio::test(start_paused = true)]
async fn the_lower_of_two_limits_paces_a_transfer() {
    let node = Node::new(&[("app", bytes(64_000)), ("slow", bytes(32_000))]);

    assert_eq!(node.tenths(node.pacer("app", "slow").pass(320_000)).await, 90);
}

#[tokio::test(start_paused = true)]
async fn concurrent_downloads_share_the_rate_and_never_pause_for_long() {
    let node = Node::new(&[("app", bytes(1_024))]);
    let data: Vec<u8> = (0..=255).cycle().take(2_048).collect();
    let (node, data) = (&node, &data);
    let download = |pacer: Pacer| async move {
        let (mut body, mut received) = (pacer.pace(Body::from(data.clone())), Vec::new());
        while !body.is_end_stream() {
            assert_eq!(body.size_hint().exact(), Some((data.len() - received.len()) as u64));
            let started = node.clock.monotonic();
            received.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
            assert!(node.clock.monotonic().since(started) < Duration::from_millis(4_100));
        }
        assert_eq!(received, *data);
    };

    let downloads = node.fill("app", "b", Footprint::Request).into_iter().map(download);

    // The 128 downloads need the tokens of 256 seconds, and the bucket starts with those of one.
    assert_eq!(node.tenths(join_all(downloads)).await, 2_550);
}

#[tokio::test(start_paused = true)]
async fn a_running_transfer_follows_changes_of_its_limit() {
    let node = Node::new(&[("app", bytes(32_000))]);
    let mut pacer = node.pacer("app", "b");
    pacer.pass(32_000).await;

    node.limits.0.lock().insert("app".to_owned(), bytes(320_000));
    assert_eq!(node.tenths(pacer.pass(640_000)).await, 20);
    node.limits.0.lock().clear();
    assert_eq!(node.tenths(pacer.pass(u64::MAX)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn abandoned_transfers_leave_no_debt() {
    let node = Node::new(&[("app", bytes(32_000))]);

    for _ in 0..1_000 {
        assert!(node.pacer("app", "b").pass(64_000).now_or_never().is_none());
    }

    assert_eq!(node.tenths(node.pacer("app", "b").pass(32_000)).await, 10);
}

#[tokio::test(start_paused = true)]
async fn paced_transfers_leave_slots_for_other_tenants() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let node = Node::new(&names.map(|name| (name, bytes(1_024))));

    let uploads = names.map(|name| node.fill(name, "bucket", Footprint::Buffer));

    assert_eq!(uploads.each_ref().map(Vec::len), [32, 16, 8, 4, 2, 1, 1, 0]);
    assert!(matches!(node.transfer(("other", "bucket"), u64::MAX, Footprint::Buffer), Ok(None)));
    assert!(matches!(node.transfer(("h", "bucket"), 1_024, Footprint::Buffer), Ok(None)));
    drop(uploads);
    assert_eq!(node.fill("h", "bucket", Footprint::Request).len(), 128);
    assert_eq!(node.fill("h", "bucket", Footprint::Buffer).len(), 32);
}

#[tokio::test(start_paused = true)]
async fn an_account_gains_no_slots_by_using_several_limited_buckets() {
    let node = Node::new(&[("first", bytes(1_024)), ("second", bytes(1_024))]);

    let _held = node.fill("app", "first", Footprint::Request);

    assert!(node.fill("app", "second", Footprint::Request).is_empty());
    assert_eq!(node.fill("other", "second", Footprint::Request).len(), 64);
}

#[tokio::test(start_paused = true)]
async fn only_a_bounded_number_of_rejections_is_delayed() {
    let node = Node::new(&[]);
    let respond = |header: &str| {
        let response = Response::builder().status(503).header(header, "account.reads");
        node.limiter.delay_rejection(response.body(Body::from("slow down")).unwrap()).into_body()
    };
    let is_immediate = |mut body: Body| body.frame().now_or_never().is_some();

    assert!(is_immediate(respond("x-other")));
    let mut delayed: Vec<Body> = (0..1_024).map(|_| respond(RATE_LIMIT_HEADER)).collect();
    assert!(is_immediate(respond(RATE_LIMIT_HEADER)));

    let (body, started) = (delayed.pop().unwrap(), node.clock.monotonic());
    assert_eq!(body.size_hint().exact(), Some(9));
    assert_eq!(body.collect().await.unwrap().to_bytes(), "slow down");
    assert!(node.clock.monotonic().since(started) >= REJECTION_DELAY);
    assert!(!is_immediate(respond(RATE_LIMIT_HEADER)));
}
