//! Another account, with which a bucket's policy shares some keys.

use http::Method;
use serde_json::json;

use quorate_network::client::s3::S3Request;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::Site;

use super::workload::{KEYS, setting};

pub(super) const GUEST: &str = "GUESTGUESTGUEST";

/// A policy that lets the guest read the keys with a prefix, except one.
pub(super) struct Sharing {
    prefix: &'static str,
    denied: &'static str,
}

impl Sharing {
    pub(super) fn of(seed: Seed) -> Self {
        let pick = |label, all: &[&'static str]| {
            all[usize::try_from(seed.of(label).between(0, 999)).unwrap() % all.len()]
        };
        Self { prefix: pick("prefix", &["", "a", "a/", "c"]), denied: pick("denied", &KEYS[..3]) }
    }

    pub(super) fn allows(&self, key: &str) -> bool {
        key.starts_with(self.prefix) && key != self.denied
    }

    pub(super) async fn apply(&self, site: &Site, bucket: &str) {
        let statements = [("Allow", format!("{}*", self.prefix)), ("Deny", self.denied.to_owned())].map(|(effect, keys)| {
            let resource = format!("arn:aws:s3:::{bucket}/{keys}");
            json!({"Effect": effect, "Principal": {"AWS": GUEST}, "Action": "s3:GetObject", "Resource": resource})
        });
        let policy = json!({"Version": "2012-10-17", "Statement": statements});
        site.client(0).s3_ok(bucket, setting("policy", policy.to_string())).await.unwrap();
    }
}

pub(super) async fn readable_by_guest(site: &Site, bucket: &str) -> Vec<&'static str> {
    let (client, mut keys) = (site.client(0).with_key(GUEST), Vec::new());
    for key in KEYS {
        let response = client.s3(bucket, S3Request::new(Method::GET, key)).await.unwrap();
        keys.extend(response.status.is_success().then_some(key));
    }
    keys
}
