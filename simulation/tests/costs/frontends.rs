//! The cost of small requests through the production S3 and key-value frontends, from the parsed
//! HTTP request to the end of its background work. `frontends.txt` has the baseline.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use http::Method;
use quorate_base::types::ByteCount;
use quorate_catalog::CatalogLimits;
use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_registry::Target;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{Client, Deployment, WEBHOOK};
use quorate_simulation::world::{WorldOptions, simulate};

use super::baseline::{Counts, assert_within, in_own_process, measure};

/// The number of requests in one measurement.
const REQUESTS: usize = 100;
/// The duration of one measurement. It is fixed, so that periodic jobs always add the same cost.
const PERIOD: Duration = Duration::from_secs(3);

/// A cluster of three nodes, and the costs that have been measured on it.
struct Bench {
    deployment: Deployment,
    measured: Vec<(&'static str, Counts)>,
}

impl Bench {
    /// Starts an idle cluster with the buckets `plain`, `subscribed` and `values`.
    async fn start() -> Self {
        let defaults = ClusterOptions::default();
        let limits = CatalogLimits {
            inline_max: ByteCount::kib(16),
            attached_max: ByteCount::mib(1),
            ..defaults.limits
        };
        let (upkeep, collection) = (<_>::default(), <_>::default());
        let clusters = [("costs", ClusterOptions { limits, upkeep, collection, ..defaults })];
        let settings = (&Config::default(), WorldOptions::default());
        let deployment = Box::pin(Deployment::start(Seed(1), &clusters, settings)).await.unwrap();
        Box::pin(deployment.join(1)).await.unwrap();
        let (site, client) = (&deployment.clusters[0], deployment.clusters[0].client(0));
        for bucket in ["plain", "subscribed"] {
            client.s3_ok(bucket, S3Request::bucket(Method::PUT)).await.unwrap();
        }
        kv(&client, (Method::PUT, "values?kv=strong"), &[], "").await;
        let target =
            Target::new("hook", format!("https://{WEBHOOK}/").parse().unwrap()).open_to_all();
        let added = site.command(|node| async move { node.registry().add_target(target).await });
        let rules = format!(
            "<NotificationConfiguration><QueueConfiguration><Queue>{}</Queue>\
             <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>",
            Box::pin(added).await.unwrap().arn()
        );
        let request = S3Request::bucket(Method::PUT).query("notification", "").bytes(rules);
        client.s3_ok("subscribed", request).await.unwrap();
        deployment.time.sleep(Duration::from_secs(127) - deployment.time.elapsed()).await;
        Self { deployment, measured: Vec::new() }
    }

    /// Measures [`REQUESTS`] requests, of which `clients` are in flight at a time.
    async fn run(&mut self, name: &'static str, clients: usize, request: impl AsyncFn(usize)) {
        let (time, started) = (self.deployment.time, self.deployment.time.elapsed());
        let period = async {
            stream::iter(0..REQUESTS).for_each_concurrent(clients, |number| request(number)).await;
            let taken = time.elapsed() - started;
            assert!(
                taken < PERIOD * 9 / 10,
                "{name} took {taken:?}, which leaves no time to settle"
            );
            time.sleep(PERIOD - taken).await;
        };
        self.measured.push((name, measure(period).await));
    }

    async fn run_objects(&mut self, client: &Client) {
        let send = async |bucket: &str, method: Method, number: usize, bytes: usize| {
            let request = S3Request::new(method, &format!("object/{number:03}"));
            let request = if bytes > 0 { request.bytes(vec![7; bytes]) } else { request };
            Box::pin(client.s3_ok(bucket, request)).await.unwrap();
        };
        let put =
            async |bucket: &str, number: usize| send(bucket, Method::PUT, number, 4 << 10).await;
        self.run("put 4 KiB", 1, async |it| put("plain", it).await).await;
        self.run("put 4 KiB, 16 clients", 16, async |it| put("plain", REQUESTS + it).await).await;
        self.run("get 4 KiB", 1, async |it| send("plain", Method::GET, it, 0).await).await;
        self.run("delete", 1, async |it| send("plain", Method::DELETE, it, 0).await).await;
        let before = self.deployment.internet.webhook_bodies().len();
        self.run("subscribed put", 1, async |it| put("subscribed", it).await).await;
        let concurrent = async |it: usize| put("subscribed", REQUESTS + it).await;
        self.run("subscribed put, 16 clients", 16, concurrent).await;
        assert_eq!(self.deployment.internet.webhook_bodies().len() - before, 2 * REQUESTS);
    }

    async fn run_values(&mut self, client: &Client) {
        let value = "v".repeat(1 << 10);
        for (name, method, body) in [
            ("kv put 1 KiB", Method::PUT, value.as_str()),
            ("kv get 1 KiB", Method::GET, ""),
            ("kv delete", Method::DELETE, ""),
        ] {
            let request = async |number: usize| {
                kv(client, (method.clone(), &format!("values/{number:03}")), &[], body).await;
            };
            self.run(name, 1, request).await;
        }
        let tag = RefCell::new(kv(client, (Method::PUT, "values/lock"), &[], &value).await);
        let swap = async |_: usize| {
            let expected = tag.take().unwrap();
            let headers = [("if-match", expected.as_str())];
            tag.replace(kv(client, (Method::PUT, "values/lock"), &headers, &value).await);
        };
        self.run("kv compare-and-swap", 1, swap).await;
    }
}

/// Sends a key-value request that must succeed, and returns the ETag of the response.
async fn kv(
    client: &Client,
    request: (Method, &str),
    headers: &[(&str, &str)],
    body: &str,
) -> Option<String> {
    let response = Box::pin(client.kv(request, headers, body)).await.unwrap();
    assert!(response.status.is_success(), "{}: {:?}", response.status, response.body);
    response.header("etag")
}

#[test]
fn request_costs_stay_within_the_baseline() {
    in_own_process("costs::frontends::request_costs_stay_within_the_baseline", || {
        let run = async {
            let mut bench = Box::pin(Bench::start()).await;
            let client = bench.deployment.clusters[0].client(0);
            bench.run("idle", 1, async |_| {}).await;
            Box::pin(bench.run_objects(&client)).await;
            Box::pin(bench.run_values(&client)).await;
            assert_within("tests/costs/frontends.txt", &bench.measured);
            assert_eq!(bench.deployment.shut_down(), Vec::<String>::new());
        };
        simulate(Box::pin(run)).unwrap();
    });
}
