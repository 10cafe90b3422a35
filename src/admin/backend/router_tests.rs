//! Tests of the admin API's authentication, routing and decoding.

use axum::Router;
use axum::body::Body;
use axum::routing::{MethodFilter, on};
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use tower::ServiceExt;

use quorate_base::types::NodeId;
use quorate_cluster::tables::Level;
use quorate_topology::StageRequest;

use super::dispatch::Decode;
use super::handlers;
use super::router::{AdminToken, health_response, protect};
use crate::admin_api::{
    self, AdminError, ClusterStatus, CommitRequest, CreateKeyRequest, ErrorKind, Health,
    HealthLevel, LocateQuery, OptionalBody, Query, WithoutQuorum, endpoints, read_only,
};

/// Returns a router on which every endpoint responds with its name.
fn api() -> Router {
    let routes = endpoints::ALL.iter().fold(Router::new(), |routes, operation| {
        let (method, name) =
            (MethodFilter::try_from(operation.method.clone()).unwrap(), operation.name);
        routes.route(operation.path, on(method, move || async move { name }))
    });
    protect(routes, AdminToken::new("right").with_read_only(Some("monitor")))
}

fn status(level: HealthLevel) -> ClusterStatus {
    ClusterStatus {
        health: Health { level, summary: "fake summary".to_owned(), findings: Vec::new() },
        cluster_id: None,
        layout_version: 1,
        partitions: 256,
        default_level: Level::Quorum,
        redundancy: None,
        objects: None,
        without_quorum: WithoutQuorum::default(),
        plan: None,
        answered_by: NodeId::from_bytes([2; 16]),
        nodes: Vec::new(),
        next: None,
    }
}

async fn send(method: Method, path: &str, token: Option<&str>, body: &str) -> (StatusCode, String) {
    let mut request = Request::builder().method(method).uri(path);
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let request = request
        .header("content-type", "application/json")
        .body(Body::from(body.to_owned()))
        .unwrap();
    let response = api().oneshot(request).await.unwrap();
    let status = response.status();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(bytes.to_vec()).unwrap())
}

async fn get(path: &str, token: Option<&str>) -> (StatusCode, String) {
    send(Method::GET, path, token, "").await
}

#[tokio::test]
async fn requests_without_a_valid_token_are_rejected() {
    for token in [None, Some("wrong"), Some(""), Some("righ"), Some("right ")] {
        for path in ["/v1/status", "/v1/keys", "/v1/nothing", "/"] {
            let (status, body) = get(path, token).await;
            assert_eq!(status, StatusCode::UNAUTHORIZED, "{path} {token:?}");
            let error: AdminError = serde_json::from_str(&body).unwrap();
            assert_eq!(error.code, ErrorKind::Unauthorized);
            assert!(error.next.contains("QUORATE_ADMIN_TOKEN"));
        }
    }
}

#[tokio::test]
async fn request_with_the_token_succeeds() {
    assert_eq!(get("/v1/status", Some("right")).await, (StatusCode::OK, "STATUS".to_owned()));
}

#[test]
fn every_declared_endpoint_has_one_handler() {
    let served = handlers::routes().served;
    for operation in endpoints::ALL {
        let count = served.iter().filter(|name| **name == operation.name).count();
        assert_eq!(count, 1, "{}", operation.name);
    }
}

#[test]
fn cluster_health_has_details_in_headers_and_fails_when_requests_cannot_be_served() {
    let response = health_response(&status(HealthLevel::Warn));

    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers()["x-quorate-health"], "HEALTH_WARN");
    assert_eq!(response.headers()["x-quorate-layout-version"], "1");
    let response = health_response(&status(HealthLevel::Critical));
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
}

async fn decode<I: Decode>(path: &str, body: &'static str) -> I::Value {
    let request = Request::builder().uri(path).header("content-type", "application/json");
    I::decode(request.body(Body::from(body)).unwrap()).await.unwrap().unwrap()
}

#[tokio::test]
async fn layout_requests_are_decoded() {
    let body = r#"{"wishes":[{"add":{"node":"n4"}},{"set":{"node":"n1","capacity":"4TiB"}}]}"#;
    let stage = format!("{:?}", decode::<admin_api::Body<StageRequest>>("/", body).await);
    assert!(stage.contains(r#"Add { node: "n4" }"#), "{stage}");
    assert!(stage.contains("capacity: Some(ByteCount(4398046511104)), zone: None"), "{stage}");
    for (body, force) in [("", false), ("{}", false), (r#"{"force":true}"#, true)] {
        assert_eq!(decode::<OptionalBody<CommitRequest>>("/", body).await.force, force, "{body}");
    }
}

#[tokio::test]
async fn locate_decodes_percent_encoded_keys() {
    let query = decode::<Query<LocateQuery>>("/?bucket=b&key=a%2Fb%20%26c%3D%C3%A9", "").await;

    assert_eq!(query.key, "a/b &c=é");
}

#[test]
fn debug_output_omits_the_secret() {
    let request = CreateKeyRequest {
        name: "app".to_owned(),
        access_key_id: None,
        secret_access_key: Some("hush".to_owned()),
    };

    assert!(!format!("{request:?}").contains("hush"));
}

#[tokio::test]
async fn read_only_token_is_denied_everything_that_is_not_listed() {
    for operation in endpoints::ALL {
        if read_only::ALLOWED.iter().any(|it| it.name == operation.name) {
            // The stop check is a POST only because its question needs a body.
            let is_read = operation.method == Method::GET || operation.name == "OK_TO_STOP";
            assert!(is_read, "{}", operation.name);
            let sensitive =
                ["credentials", "identities", "encryption", "export", "objects", "targets"];
            assert!(!sensitive.contains(&operation.tag), "{}", operation.name);
            continue;
        }
        let path = operation.path.replace(['{', '}'], "");
        let (status, _) = send(operation.method.clone(), &path, Some("monitor"), "{}").await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{}", operation.name);
    }
    assert_eq!(get("/v1/status", Some("monitor")).await, get("/v1/status", Some("right")).await);
}
