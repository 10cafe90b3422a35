//! Generator of `docs/openapi-admin.json`, and the check that no route bypasses the declarations.

use std::any::type_name;
use std::collections::BTreeSet;

use http::StatusCode;
use serde_json::{Value, json};
use syn::visit::Visit;
use syn::{Expr, ExprMethodCall, visit};

use quorate_reference::assert_up_to_date;
use quorate_reference::openapi::{Direction, Document, Schemas, info, reference};
use quorate_reference::source::{Source, callee, string_literal};

use crate::admin_api::{AdminError, InputKind, Operation, endpoints, read_only};

/// The plain-text endpoints: path, operation ID, summary, and the meaning
/// of 200.
const MONITORING: [(&str, &str, &str, &str); 7] = [
    (
        "/metrics/buckets",
        "bucketMetrics",
        "Get the metrics of each bucket",
        "The metrics in the Prometheus text format.",
    ),
    (
        "/metrics",
        "metrics",
        "Get the metrics of this node",
        "The metrics in the Prometheus text format.",
    ),
    ("/health/live", "live", "Check that the process is running", "The process is running."),
    ("/health/ready", "ready", "Check that this node is ready", "The node serves requests."),
    (
        "/minio/health/live",
        "minioLive",
        "Check liveness at MinIO's path",
        "The process is running.",
    ),
    (
        "/minio/health/ready",
        "minioReady",
        "Check readiness at MinIO's path",
        "The node serves requests.",
    ),
    (
        "/health/cluster",
        "clusterHealth",
        "Check the cluster's health",
        "The cluster serves clients.",
    ),
];

/// The description of each path parameter, keyed by the path up to that parameter.
const PATH_PARAMETERS: [(&str, &str, &str); 15] = [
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
    ("/v1/backup/restores/{bucket}", "bucket", "The name of the restored bucket."),
    ("/v1/buckets/{name}", "name", "The bucket name."),
    ("/v1/targets/{name}", "name", "The target's name."),
    ("/v1/keys/{id}", "id", "The access key ID."),
    ("/v1/sites/{name}", "name", "The site name."),
    ("/v1/site/disabled-keys/{id}", "id", "The access key ID."),
    ("/v1/zones/{zone}", "zone", "The name of the zone."),
    ("/v1/nodes/{name}", "name", "The member's name or node ID."),
];

/// Converts the name of an endpoint's constant to camel case.
fn operation_id(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap().to_lowercase();
    words.fold(first, |id, word| format!("{id}{}{}", &word[..1], word[1..].to_lowercase()))
}

fn operation_json(declared: &Operation, schemas: &mut Schemas) -> Value {
    let (text, input) = (declared.text.trim(), (declared.input_type)());
    let mut operation = json!({
        "operationId": operation_id(declared.name),
        "tags": [declared.tag],
        "summary": text.trim_end_matches('.'),
        "responses": { "default": reference("responses", "Refusal") },
    });
    if let Some((summary, description)) = text.split_once(". ") {
        operation["summary"] = json!(summary);
        operation["description"] = json!(description);
    }
    if read_only::ALLOWED.iter().any(|it| it.name == declared.name) {
        operation["security"] = json!([{ "token": [] }, { "readOnlyToken": [] }]);
    }
    let mut parameters = path_parameters(declared.path);
    // Nothing depends on an access key, so its deletion accepts `force` but ignores it.
    if declared.input == InputKind::Query && declared.name != "DELETE_ACCESS_KEY" {
        parameters.extend(schemas.query_parameters(input));
    }
    // `state` has the type of an object's availability, but the server rejects `complete`.
    if let Some(state) = parameters.iter_mut().find(|parameter| parameter["name"] == "state") {
        state["schema"] = json!({ "enum": ["degraded", "unreadable", "lost"] });
    }
    if !parameters.is_empty() {
        operation["parameters"] = json!(parameters);
    }
    if matches!(declared.input, InputKind::Body | InputKind::OptionalBody) {
        let content = json_content(&schemas.add(input, Direction::Request));
        operation["requestBody"] =
            json!({ "required": declared.input == InputKind::Body, "content": content });
    }
    let mut success = json!({ "description": "The request succeeded." });
    if declared.status != StatusCode::NO_CONTENT {
        success["content"] =
            json_content(&schemas.add((declared.response_type)(), Direction::Response));
    }
    operation["responses"][declared.status.as_str()] = success;
    operation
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
    paths["/metrics/buckets"]["get"]["security"] =
        json!([{ "token": [] }, { "readOnlyToken": [] }]);
    for path in ["/health/ready", "/minio/health/ready", "/health/cluster"] {
        paths[path]["get"]["responses"]["503"] =
            text("The check failed. The body gives the reason.");
    }
    paths
}

fn document() -> Document {
    let mut schemas = Schemas::load();
    let mut paths = monitoring_paths();
    let mut tags = Vec::new();
    for operation in endpoints::ALL {
        tags.push(json!({ "name": operation.tag }));
        let method = operation.method.as_str().to_lowercase();
        paths[operation.path][method] = operation_json(operation, &mut schemas);
    }
    tags.dedup();
    tags.push(json!({ "name": "monitoring" }));
    let error = json!({
        "description": "The request failed. The body describes the failure and the remedy.",
        "content": json_content(&schemas.add(type_name::<AdminError>(), Direction::Response)),
    });
    let token = json!({
        "type": "http", "scheme": "bearer",
        "description": "The admin token: the node's `admin.token`, or the token derived from `cluster.secret` if that key is not set.",
    });
    let read_only_token = json!({ "type": "http", "scheme": "bearer", "description": "The node's `admin.read_only_token`." });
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
            "securitySchemes": { "token": token, "readOnlyToken": read_only_token },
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
        if call.method == "route"
            && let Some(path) = string_literal(&call.args[0])
        {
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

/// Generated clients name their types after the schemas.
#[test]
fn schemas_keep_their_published_names() {
    let published = include_str!("admin_schemas_0e08512.txt").split_whitespace();
    let components = document().components;

    let missing: Vec<_> = published.filter(|name| components["schemas"][*name].is_null()).collect();

    assert!(missing.is_empty(), "add #[serde(rename)] to the types that replaced {missing:?}");
}

#[test]
fn only_the_monitoring_endpoints_are_routed_without_a_declaration() {
    let mut routes = Routes::default();
    Source::load().visit("quorate_admin::backend", &mut routes);
    let documented = BTreeSet::from(MONITORING.map(|(path, ..)| format!("get {path}")));

    let differing: Vec<_> = documented.symmetric_difference(&routes.0).collect();

    assert!(differing.is_empty(), "only documented or only routed: {differing:?}");
}
