//! The settings of a restored bucket that could reject or alter its objects. A restore records each of
//! them before it lifts it, and puts them back at the end.

use http::Method;
use serde_json::json;

use quorate_admin::admin_api::{SetBucketRequest, endpoints};
use quorate_macros::boxed;
use quorate_network::client::s3::{S3Client, S3Request};
use quorate_registry::settings::Quota;

use super::Pair;
use super::cluster::{LOCK_WITHOUT_RULE, NO_LOCK, configure, read};
use super::inventory::Restoration;

/// A configuration of a bucket.
struct Obstacle {
    resource: &'static str,
    /// The error code for a bucket without it.
    absent: &'static str,
    /// The text that a document contains if it has an effect.
    effect: &'static str,
    /// The document that has no effect, or `None` if it is deleted or closed.
    neutral: Option<&'static str>,
}

/// The obstacles in the order in which they are lifted. A policy can deny the other requests.
const OBSTACLES: [Obstacle; 4] = [
    Obstacle { resource: "policy", absent: "NoSuchBucketPolicy", effect: "Deny", neutral: None },
    Obstacle {
        resource: "object-lock",
        absent: NO_LOCK,
        effect: "<Rule>",
        neutral: Some(LOCK_WITHOUT_RULE),
    },
    Obstacle {
        resource: "notification",
        absent: "NoSuchConfiguration",
        effect: "<Event>",
        neutral: Some("<NotificationConfiguration></NotificationConfiguration>"),
    },
    // It would reject the return of a public policy.
    Obstacle {
        resource: "publicAccessBlock",
        absent: "NoSuchPublicAccessBlockConfiguration",
        effect: "<BlockPublicPolicy>true",
        neutral: None,
    },
];
/// The order in which they return.
const RETURN_ORDER: [&str; 4] = ["object-lock", "notification", "policy", "publicAccessBlock"];

/// The ID of the statement in a [`closed_policy`].
const CLOSED: &str = "QuorateRestoreInProgress";

/// Returns the policy that stands in for one with a `Deny`. It admits only the root keys of `account`, which
/// could remove any policy anyway.
fn closed_policy(bucket: &str, account: &str) -> String {
    let resources = [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")];
    let statement = json!({
        "Sid": CLOSED, "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": resources,
        "Condition": {"StringNotEquals": {"aws:userid": account}},
    });
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

impl Pair {
    async fn set_quota(&self, bucket: &str, quota: Quota) -> anyhow::Result<()> {
        let (max_bytes, max_objects) = (quota.bytes.or(Some(0)), quota.objects.or(Some(0)));
        let request = SetBucketRequest {
            level: None,
            class: None,
            max_bytes,
            max_objects,
            object_acls: None,
        };
        self.local.admin.call(endpoints::SET_BUCKET, [bucket], &request).await.map(drop)
    }

    #[boxed]
    pub(super) async fn lift_obstacles(
        &self,
        client: &S3Client,
        account: &str,
        state: &mut Restoration,
    ) -> anyhow::Result<()> {
        for Obstacle { resource, absent, effect, neutral } in OBSTACLES {
            if resource == "publicAccessBlock" && !state.lifted.iter().any(|it| it.0 == "policy") {
                continue;
            }
            let request = |method| S3Request::bucket(method).query(resource, "");
            let stored = read(client, request(Method::GET), absent).await?;
            let Some(document) = stored.filter(|it| it.contains(effect) && !it.contains(CLOSED))
            else {
                continue;
            };
            state.lifted.retain(|it| it.0 != resource);
            state.lifted.push((resource.to_owned(), document));
            self.inventory.set_restoration(&self.local, client.bucket(), state).await?;
            match neutral {
                _ if resource == "policy" => {
                    configure(client, resource, closed_policy(client.bucket(), account)).await?;
                }
                Some(document) => configure(client, resource, document.to_owned()).await?,
                None => drop(client.execute(request(Method::DELETE)).await?),
            }
        }
        self.set_quota(client.bucket(), Quota::default()).await
    }

    #[boxed]
    pub(super) async fn return_obstacles(
        &self,
        client: &S3Client,
        state: &Restoration,
    ) -> anyhow::Result<()> {
        for resource in RETURN_ORDER {
            if let Some((_, document)) = state.lifted.iter().find(|it| it.0 == resource) {
                configure(client, resource, document.clone()).await?;
            }
        }
        self.set_quota(client.bucket(), state.quota).await
    }
}
