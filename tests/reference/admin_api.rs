//! Generator of `docs/openapi-admin.json`, and the check that it covers exactly the routed
//! endpoints.

use std::any::type_name;
use std::collections::BTreeSet;

use serde_json::{Value, json};
use syn::visit::{self, Visit};
use syn::{Expr, ExprMethodCall};

use crate::admin_api::{
    AdminError, BucketInfo, BucketOverview, BucketSummary, BytesReport, ClusterStatus,
    CommitRequest, CreateBucketRequest, CreateKeyRequest, DeleteQuery, DiskChange, DisksReport,
    EncryptionChange, EncryptionReport, GrantRequest, HintsReport, HistoryQuery, HistoryReport,
    IamImportReport, IamImportRequest, InitReport, InitRequest, KeyCreated, KeyReport,
    KeyUsageQuery, KeyUsageReport, LocateQuery, Location, LossReport, MaintenanceRequest,
    ObjectList, ObjectListQuery, PartitionMap, RebuildApproval, RepairReport, RepairRequest,
    RetireReport, RetireRequest, RewrapReport, RewrapRequest, RingReport, SecretChange,
    SecretReport, SetBucketRequest, SetKeyRequest, TrafficReport, WorkersReport,
};
use quorate_reference::assert_up_to_date;
use quorate_reference::openapi::{Direction, Document, Schemas, info, reference};
use quorate_reference::source::{Source, callee, string_literal};
use quorate_registry::settings::RateLimitsChange;
use quorate_sync::bucket_replication::{
    ReplicaVerification, ReplicationReport, ResyncRequest, VerifyReplicasRequest,
};
use quorate_topology::{HealingReport, LayoutInfo, PlanReport, StageRequest, Transfers};

#[path = "admin_identities.rs"]
mod identities;
#[path = "admin_placements.rs"]
mod placements;
#[path = "admin_sites.rs"]
mod sites;
#[path = "admin_targets.rs"]
mod targets;

/// The plain-text endpoints that need no token: path, operation ID, summary, and the meaning
/// of 200.
const MONITORING: [(&str, &str, &str, &str); 4] = [
    (
        "/metrics",
        "metrics",
        "Get the metrics of this node",
        "The metrics in the Prometheus text format.",
    ),
    ("/health/live", "live", "Check that the process is running", "The process is running."),
    ("/health/ready", "ready", "Check that this node is ready", "The node serves requests."),
    (
        "/health/cluster",
        "clusterHealth",
        "Check the cluster's health",
        "The cluster serves clients.",
    ),
];

/// The description of each path parameter, keyed by the path up to that parameter.
const PATH_PARAMETERS: [(&str, &str, &str); 13] = [
    (
        "/v1/accounts/{account}",
        "account",
        "The account's number or owner ID, the access key ID or name of its credential, or `-` for \
         the root credential's account.",
    ),
    ("/v1/accounts/{account}/users/{name}", "name", "The user name."),
    ("/v1/accounts/{account}/groups/{name}", "name", "The group name."),
    ("/v1/accounts/{account}/roles/{name}", "name", "The role name."),
    ("/v1/accounts/{account}/policies/{name}", "name", "The policy's name or ARN."),
    ("/v1/accounts/{account}/oidc-providers/{name}", "name", "The provider's URL or ARN."),
    ("/v1/accounts/{account}/access-keys/{name}", "name", "The access key ID."),
    ("/v1/buckets/{name}", "name", "The bucket name."),
    ("/v1/targets/{name}", "name", "The target's name."),
    ("/v1/keys/{id}", "id", "The access key ID."),
    ("/v1/sites/{name}", "name", "The site name."),
    ("/v1/site/disabled-keys/{id}", "id", "The access key ID."),
    ("/v1/nodes/{name}", "name", "The member's name or node ID."),
];

/// Returns the operations that require the token, grouped by tag.
fn operations() -> [(&'static str, Vec<Operation>); 13] {
    [
        ("cluster", cluster_operations()),
        ("export", sites::export_operations()),
        ("sites", sites::site_operations()),
        ("placements", placements::operations()),
        ("membership", membership_operations()),
        ("repair", repair_operations()),
        ("buckets", bucket_operations()),
        ("bucket replication", replication_operations()),
        ("targets", targets::operations()),
        ("objects", object_operations()),
        ("encryption", encryption_operations()),
        ("credentials", credential_operations()),
        ("identities", identities::operations()),
    ]
}

fn cluster_operations() -> Vec<Operation> {
    vec![
        op("post /v1/cluster/init", "init", "Initialize the cluster by creating its first layout.")
            .body::<InitRequest>()
            .returns::<InitReport>(),
        op(
            "get /v1/status",
            "status",
            "Get the health of the cluster and the status of its nodes.",
        )
        .returns::<ClusterStatus>(),
        op("get /v1/ring", "ring", "Get each node's share of the ring.").returns::<RingReport>(),
        op(
            "get /v1/ring/partitions",
            "partitions",
            "List each partition's replicas and latest verification.",
        )
        .returns::<PartitionMap>(),
        op(
            "get /v1/traffic",
            "traffic",
            "Get the requests, errors, latency and bytes of the last hour.",
        )
        .returns::<TrafficReport>(),
        op("get /v1/workers", "workers", "List the background workers of this node.")
            .returns::<WorkersReport>(),
        op("get /v1/disks", "disks", "List the disks of this node.").returns::<DisksReport>(),
        op(
            "post /v1/disks",
            "changeDisk",
            "Retire or replace a disk of this node, or cancel a retirement.",
        )
        .body::<DiskChange>()
        .returns::<DisksReport>(),
    ]
}

fn membership_operations() -> Vec<Operation> {
    vec![
        op("get /v1/layout", "layout", "Get the members, the staged changes and the recent plans.")
            .returns::<LayoutInfo>(),
        op("post /v1/layout/stage", "stage", "Stage membership changes.")
            .body::<StageRequest>()
            .returns::<LayoutInfo>(),
        op(
            "post /v1/layout/stage/double-partitions",
            "stageDoubling",
            "Stage a doubling of the ring.",
        )
        .returns::<LayoutInfo>(),
        op("post /v1/layout/clear", "clear", "Discard the staged changes.").returns::<LayoutInfo>(),
        op("get /v1/layout/plan", "plan", "Preview a commit of the staged changes.")
            .returns::<PlanReport>(),
        op(
            "post /v1/layout/plan",
            "planWith",
            "Preview a commit with additional changes. The additional changes are not staged.",
        )
        .body::<StageRequest>()
        .returns::<PlanReport>(),
        op("post /v1/layout/commit", "commit", "Commit the staged changes.")
            .body::<CommitRequest>()
            .returns::<LayoutInfo>(),
        op(
            "post /v1/layout/cancel",
            "cancel",
            "Cancel the running plan and restore the previous membership. Without `force`, a \
                 dangerous cancellation is rejected with `DANGEROUS`.",
        )
        .optional_body::<CommitRequest>()
        .returns::<LayoutInfo>(),
        op(
            "post /v1/layout/cancel/plan",
            "cancelPlan",
            "Preview the cancellation of the running plan. The request changes nothing.",
        )
        .returns::<PlanReport>(),
        op("get /v1/transfers", "transfers", "Get each node's progress on the running plan.")
            .returns::<Transfers>(),
        op(
            "post /v1/nodes/{name}/rebuild",
            "approveRebuild",
            "Approve the rebuild of a member that is down. The member is rebuilt if it next \
                 starts with an empty data directory.",
        )
        .returns::<RebuildApproval>(),
        op("get /v1/nodes", "listNodes", "List the members with their self-healing state.")
            .returns::<HealingReport>(),
        op(
            "post /v1/nodes/{name}/maintenance",
            "setMaintenance",
            "Start, change or end a member's maintenance period, during which the member is \
                 neither marked out nor taken back in.",
        )
        .body::<MaintenanceRequest>()
        .returns::<HealingReport>(),
    ]
}

fn repair_operations() -> Vec<Operation> {
    vec![
        op(
            "get /v1/hints",
            "hints",
            "List the hints that nodes store for replicas that were unreachable.",
        )
        .returns::<HintsReport>(),
        op("get /v1/repair", "repairStatus", "Get the status of anti-entropy repair.")
            .returns::<RepairReport>(),
        op("post /v1/repair", "repair", "Start, pause or resume repair.")
            .body::<RepairRequest>()
            .returns::<RepairReport>(),
        op("get /v1/losses", "losses", "List the buckets that have lost data.")
            .returns::<LossReport>(),
        op(
            "post /v1/losses/acknowledge",
            "acknowledgeLosses",
            "Acknowledge all known losses. The request clears the health finding `DATA_LOST`, \
                 returns the losses, and changes no data.",
        )
        .returns::<LossReport>(),
    ]
}

fn bucket_operations() -> Vec<Operation> {
    vec![
        op("get /v1/buckets", "listBuckets", "List all buckets.").returns::<Vec<BucketSummary>>(),
        op("post /v1/buckets", "createBucket", "Create a bucket.")
            .body::<CreateBucketRequest>()
            .creates::<BucketInfo>(),
        op("get /v1/buckets/{name}", "getBucket", "Get a bucket's settings and usage.")
            .returns::<BucketOverview>(),
        op(
            "patch /v1/buckets/{name}",
            "setBucket",
            "Change a bucket's consistency level, storage class or quota.",
        )
        .body::<SetBucketRequest>()
        .returns::<BucketSummary>(),
        op(
            "patch /v1/buckets/{name}/rate-limits",
            "setBucketRateLimits",
            "Change a bucket's rate limits.",
        )
        .body::<RateLimitsChange>()
        .returns::<BucketSummary>(),
        op("post /v1/buckets/{name}/owner", "setBucketOwner", "Change a bucket's owner.")
            .body::<crate::admin_api::SetOwnerRequest>()
            .returns::<crate::admin_api::OwnerReport>(),
        op("get /v1/imports", "listImports", "List the running and ended imports.")
            .returns::<Vec<quorate_sync::bucket_import::ImportStatus>>(),
        op("post /v1/buckets/{name}/import", "startImport", "Import a bucket from a target.")
            .body::<crate::admin_api::StartImportRequest>()
            .returns::<crate::admin_api::StartImportReport>(),
        op("get /v1/buckets/{name}/import", "getImport", "Show the progress of an import.")
            .returns::<quorate_sync::bucket_import::ImportStatus>(),
        op("post /v1/buckets/{name}/import/finish", "finishImport", "Start the last comparison.")
            .returns::<quorate_sync::bucket_import::ImportStatus>(),
        op("post /v1/buckets/{name}/import/cancel", "cancelImport", "End an import early.")
            .body::<crate::admin_api::CancelImportRequest>()
            .returns::<quorate_sync::bucket_import::CancelReport>(),
        op("delete /v1/buckets/{name}", "deleteBucket", "Delete an empty bucket."),
        op(
            "patch /v1/buckets/{name}/grants",
            "changeGrant",
            "Change a credential's permissions on a bucket that it does not own.",
        )
        .body::<GrantRequest>()
        .returns::<BucketInfo>(),
    ]
}

fn replication_operations() -> Vec<Operation> {
    vec![
        op("get /v1/replication", "replication", "Get the replication state of all buckets.")
            .returns::<ReplicationReport>(),
        op(
            "get /v1/buckets/{name}/replication",
            "bucketReplication",
            "Get the replication state of a bucket.",
        )
        .returns::<ReplicationReport>(),
        op(
            "post /v1/buckets/{name}/replication/verify",
            "verifyReplication",
            "Start comparing a bucket with its destinations on this node.",
        )
        .body::<VerifyReplicasRequest>()
        .returns::<ReplicaVerification>(),
        op(
            "get /v1/buckets/{name}/replication/verify",
            "replicationVerification",
            "Get this node's latest comparison of a bucket with its destinations.",
        )
        .returns::<ReplicaVerification>(),
        op(
            "post /v1/buckets/{name}/replication/resync",
            "resyncReplication",
            "Queue every object that a bucket's replication rules select.",
        )
        .body::<ResyncRequest>()
        .returns::<ReplicationReport>(),
    ]
}

fn object_operations() -> Vec<Operation> {
    vec![
        op(
            "get /v1/locate",
            "locate",
            "Get the replicas of a key and the version that each one stores.",
        )
        .query::<LocateQuery>()
        .returns::<Location>(),
        op(
            "get /v1/objects",
            "objectsAtRisk",
            "List one page of the objects that are not at full redundancy.",
        )
        .query::<ObjectListQuery>()
        .returns::<ObjectList>(),
        op(
            "get /v1/object/bytes",
            "objectBytes",
            "Get the encoding and location of an object's data.",
        )
        .query::<HistoryQuery>()
        .returns::<BytesReport>(),
        op(
            "get /v1/object/history",
            "objectHistory",
            "Get the current write of a key and the writes that lost a conflict.",
        )
        .query::<HistoryQuery>()
        .returns::<HistoryReport>(),
    ]
}

fn encryption_operations() -> Vec<Operation> {
    vec![
        op("get /v1/encryption", "encryption", "Get the encryption settings and keys.")
            .returns::<EncryptionReport>(),
        op(
            "post /v1/encryption",
            "changeEncryption",
            "Change the encryption settings, or create, rotate or retire a key.",
        )
        .body::<EncryptionChange>()
        .returns::<EncryptionReport>(),
        op(
            "post /v1/encryption/rewrap",
            "rewrap",
            "Rewrap one page of a bucket's objects, versions, open uploads and values.",
        )
        .body::<RewrapRequest>()
        .returns::<RewrapReport>(),
        op(
            "post /v1/encryption/retire",
            "retire",
            "Delete a key generation. Without `force`, the request fails with 409 if records \
                 depend on the generation, and with 503 if the records cannot all be counted.",
        )
        .body::<RetireRequest>()
        .returns::<RetireReport>(),
        op(
            "get /v1/encryption/usage",
            "keyUsage",
            "Count the records that depend on each key generation. The request reads every \
                 record on every node.",
        )
        .query::<KeyUsageQuery>()
        .returns::<KeyUsageReport>(),
        op(
            "get /v1/secret",
            "secret",
            "Get the state of the cluster secret on all members. The response also reports \
                 the data that depends on the previous secret.",
        )
        .returns::<SecretReport>(),
        op(
            "post /v1/secret",
            "changeSecret",
            "Apply one step of a cluster secret rotation. A `rewrap` handles up to 100 rows, \
                 so repeat it while the stage is `needs_rewrap`.",
        )
        .body::<SecretChange>()
        .returns::<SecretReport>(),
    ]
}

fn credential_operations() -> Vec<Operation> {
    vec![
        op(
            "post /v1/iam-import",
            "importIam",
            "Import users, groups, policies and access keys from MinIO into one account atomically.",
        )
        .body::<IamImportRequest>()
        .returns::<IamImportReport>(),
        op("get /v1/keys", "listKeys", "List all credentials.").returns::<Vec<KeyReport>>(),
        op("post /v1/keys", "createKey", "Create a credential.")
            .body::<CreateKeyRequest>()
            .creates::<KeyCreated>(),
        op("get /v1/keys/{id}", "getKey", "Get a credential without its secret access key.")
            .returns::<KeyReport>(),
        op(
            "patch /v1/keys/{id}",
            "setKey",
            "Change the combined quota of all buckets that a credential owns.",
        )
        .body::<SetKeyRequest>()
        .returns::<KeyReport>(),
        op(
            "patch /v1/keys/{id}/rate-limits",
            "setKeyRateLimits",
            "Change the rate limits of a credential's account.",
        )
        .body::<RateLimitsChange>()
        .returns::<KeyReport>(),
        op(
            "delete /v1/keys/{id}",
            "deleteKey",
            "Delete a credential. Its buckets are not deleted. Without `force`, the request fails \
             with `DANGEROUS` if the credential's account has identities, which would be deleted.",
        )
        .query::<DeleteQuery>(),
        op(
            "post /v1/keys/{id}/rotate",
            "rotateKey",
            "Replace a credential's secret access key. The old secret stops working.",
        )
        .returns::<KeyCreated>(),
    ]
}

/// One operation. Rust types are stored as their [`type_name`].
#[derive(Default)]
struct Operation {
    method: &'static str,
    path: &'static str,
    id: &'static str,
    /// The summary sentence, optionally followed by a description.
    text: &'static str,
    query: Option<&'static str>,
    body: Option<&'static str>,
    is_body_optional: bool,
    /// The status and body type of a successful response; `None` for 204 without a body.
    response: Option<(&'static str, &'static str)>,
}

fn op(route: &'static str, id: &'static str, text: &'static str) -> Operation {
    let (method, path) = route.split_once(' ').unwrap();
    Operation { method, path, id, text, ..Operation::default() }
}

impl Operation {
    fn query<T>(self) -> Self {
        Self { query: Some(type_name::<T>()), ..self }
    }

    fn body<T>(self) -> Self {
        Self { body: Some(type_name::<T>()), ..self }
    }

    fn optional_body<T>(self) -> Self {
        Self { is_body_optional: true, ..self.body::<T>() }
    }

    fn returns<T>(self) -> Self {
        Self { response: Some(("200", type_name::<T>())), ..self }
    }

    fn creates<T>(self) -> Self {
        Self { response: Some(("201", type_name::<T>())), ..self }
    }

    fn to_json(&self, tag: &str, schemas: &mut Schemas) -> Value {
        let mut operation = json!({
            "operationId": self.id,
            "tags": [tag],
            "summary": self.text.trim_end_matches('.'),
            "responses": { "default": reference("responses", "Refusal") },
        });
        if let Some((summary, description)) = self.text.split_once(". ") {
            operation["summary"] = json!(summary);
            operation["description"] = json!(description);
        }
        let mut parameters = path_parameters(self.path);
        parameters.extend(self.query.into_iter().flat_map(|query| schemas.query_parameters(query)));
        // `state` has the type of an object's availability, but the server rejects `complete`.
        if let Some(state) = parameters.iter_mut().find(|parameter| parameter["name"] == "state") {
            state["schema"] = json!({ "enum": ["degraded", "unreadable", "lost"] });
        }
        if !parameters.is_empty() {
            operation["parameters"] = json!(parameters);
        }
        if let Some(body) = self.body {
            let content = json_content(&schemas.add(body, Direction::Request));
            operation["requestBody"] =
                json!({ "required": !self.is_body_optional, "content": content });
        }
        let mut success = json!({ "description": "The request succeeded." });
        if let Some((_, body)) = self.response {
            success["content"] = json_content(&schemas.add(body, Direction::Response));
        }
        operation["responses"][self.response.map_or("204", |(status, _)| status)] = success;
        operation
    }
}

fn json_content(schema: &Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

fn path_parameters(path: &str) -> Vec<Value> {
    let parameters: Vec<_> = PATH_PARAMETERS
        .iter()
        .filter(|(prefix, ..)| path.starts_with(prefix))
        .map(|(_, name, description)| {
            json!({
                "name": name, "in": "path", "required": true,
                "description": description, "schema": { "type": "string" },
            })
        })
        .collect();
    assert_eq!(parameters.len(), path.matches('{').count(), "describe the parameters of {path}");
    parameters
}

fn monitoring_paths() -> Value {
    let text = |description: &str| {
        let content = json!({ "text/plain": { "schema": { "type": "string" } } });
        json!({ "description": description, "content": content })
    };
    let mut paths = json!({});
    for (path, id, summary, success) in MONITORING {
        paths[path]["get"] = json!({
            "operationId": id,
            "tags": ["monitoring"],
            "summary": summary,
            "security": [],
            "responses": { "200": text(success) },
        });
    }
    for path in ["/health/ready", "/health/cluster"] {
        paths[path]["get"]["responses"]["503"] =
            text("The check failed. The body gives the reason.");
    }
    paths
}

fn document() -> Document {
    let mut schemas = Schemas::new();
    let mut paths = monitoring_paths();
    let mut tags = Vec::new();
    for (tag, operations) in operations() {
        tags.push(json!({ "name": tag }));
        for operation in operations {
            paths[operation.path][operation.method] = operation.to_json(tag, &mut schemas);
        }
    }
    tags.push(json!({ "name": "monitoring" }));
    let error = json!({
        "description": "The request failed. The body describes the failure and the remedy.",
        "content": json_content(&schemas.add(type_name::<AdminError>(), Direction::Response)),
    });
    let token = json!({
        "type": "http", "scheme": "bearer",
        "description": "The admin token: the node's `admin.token`, or the token derived from `cluster.secret` if that key is not set.",
    });
    Document {
        openapi: "3.1.0",
        info: info(
            "Quorate admin API",
            "1",
            "The API that the `quorate` command and the web console use to manage a cluster. \
             Every node serves it. Later releases may add fields to responses.",
        ),
        servers: json!([{ "url": "http://127.0.0.1:9001" }]),
        security: json!([{ "token": [] }]),
        tags: json!(tags),
        paths,
        components: json!({
            "securitySchemes": { "token": token },
            "responses": { "Refusal": error },
            "schemas": schemas.finish(),
        }),
    }
}

/// A source visitor that collects the method and path of each `.route(path, get(..).post(..))`.
#[derive(Default)]
struct Routes(BTreeSet<String>);

impl<'a> Visit<'a> for Routes {
    fn visit_expr_method_call(&mut self, call: &'a ExprMethodCall) {
        if call.method == "route" {
            let path = string_literal(&call.args[0]).expect("a route's path is a string literal");
            let mut handlers = &call.args[1];
            while let Expr::MethodCall(chained) = handlers {
                self.0.insert(format!("{} {path}", chained.method));
                handlers = &chained.receiver;
            }
            let Expr::Call(first) = handlers else { panic!("cannot read the methods of {path}") };
            self.0.insert(format!("{} {path}", callee(first).unwrap()));
        }
        visit::visit_expr_method_call(self, call);
    }
}

#[test]
fn admin_openapi_document_is_up_to_date() {
    assert_up_to_date("docs/openapi-admin.json", &document().render());
}

#[test]
fn documented_operations_match_the_router() {
    let mut routes = Routes::default();
    Source::load().visit("quorate_admin::admin_api", &mut routes);
    let documented: BTreeSet<String> = operations()
        .into_iter()
        .flat_map(|(_, operations)| operations)
        .map(|operation| format!("{} {}", operation.method, operation.path))
        .chain(MONITORING.map(|(path, ..)| format!("get {path}")))
        .collect();

    let differing: Vec<_> = documented.symmetric_difference(&routes.0).collect();

    assert!(differing.is_empty(), "only documented or only routed: {differing:?}");
}
