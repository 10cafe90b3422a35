//! Tests of the admin API's authentication, routing and error responses.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use quorate_macros::boxed;

use super::{
    AdminError, AdminToken, BucketInfo, BytesReport, ClusterControl, ClusterStatus,
    CreateBucketRequest, CreateKeyRequest, EncryptionChange, EncryptionReport, ErrorKind,
    GrantInfo, GrantRequest, Health, HealthLevel, HintsReport, HistoryQuery, HistoryReport,
    InitReport, InitRequest, KeyCreated, KeyInfo, LayoutChange, LocateQuery, Location,
    RepairReport, RepairRequest, RewrapReport, RewrapRequest, RingReport, SetBucketRequest,
    SetKeyRequest, WithoutQuorum, WorkersReport, routes,
};
use quorate_base::types::{BucketId, ClusterId, NodeId};
use quorate_cluster::tables::Level;
use quorate_registry::settings::{Quota, StorageClass};
use quorate_topology::{LayoutInfo, PlanPreview, StageRequest, StagedInfo, Transfers};

/// A fake cluster that reports the given health level.
struct FakeCluster(HealthLevel);

fn not_found<T>(what: &str) -> Result<T, AdminError> {
    Err(AdminError::new(ErrorKind::NotFound, format!("not found: {what}")))
}

#[boxed]
impl ClusterControl for FakeCluster {
    async fn init(&self, request: InitRequest) -> Result<InitReport, AdminError> {
        let nodes = (1..=request.expect).map(|i| format!("n{i}")).collect();
        let (cluster_id, missed) = (ClusterId::from_bytes([1; 16]), Vec::new());
        Ok(InitReport { cluster_id, layout_version: 1, nodes, missed })
    }

    async fn status(&self) -> Result<ClusterStatus, AdminError> {
        Ok(ClusterStatus {
            health: Health {
                level: self.0,
                summary: "fake summary".to_owned(),
                findings: Vec::new(),
            },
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
        })
    }

    fn unready(&self) -> Option<String> {
        (self.0 != HealthLevel::Ok).then(|| "still starting".to_owned())
    }

    async fn ring(&self) -> Result<RingReport, AdminError> {
        not_found("ring")
    }

    async fn partitions(&self) -> Result<super::PartitionMap, AdminError> {
        not_found("ring")
    }

    fn traffic(&self) -> super::TrafficReport {
        super::TrafficReport { step_seconds: 10, samples: Vec::new() }
    }

    async fn rotate_key(&self, access_key_id: &str) -> Result<KeyCreated, AdminError> {
        not_found(access_key_id)
    }

    async fn layout(&self) -> Result<LayoutInfo, AdminError> {
        Ok(LayoutInfo {
            version: 1,
            partitions: 256,
            members: Vec::new(),
            is_moving: false,
            partitions_left: 0,
            staged: Vec::new(),
            history: Vec::new(),
        })
    }

    async fn change_layout(&self, change: LayoutChange) -> Result<LayoutInfo, AdminError> {
        let staged = vec![StagedInfo { what: format!("{change:?}") }];
        Ok(LayoutInfo { staged, ..self.layout().await? })
    }

    async fn plan(&self, _more: Option<StageRequest>) -> Result<PlanPreview, AdminError> {
        not_found("plan")
    }

    async fn transfers(&self) -> Result<Transfers, AdminError> {
        not_found("transfers")
    }

    async fn hints(&self) -> Result<HintsReport, AdminError> {
        Ok(HintsReport { hints: Vec::new(), unheard: vec!["n2".to_owned()] })
    }

    async fn disks(&self, _: Option<super::DiskChange>) -> Result<super::DisksReport, AdminError> {
        not_found("disk")
    }

    fn workers(&self) -> WorkersReport {
        WorkersReport { node: "n1".to_owned(), workers: Vec::new() }
    }

    async fn locate(&self, query: LocateQuery) -> Result<Location, AdminError> {
        Ok(Location {
            bucket: query.bucket,
            key: query.key,
            token: "00".to_owned(),
            partition: 0,
            layout_version: 1,
            replicas: Vec::new(),
        })
    }

    async fn repair(&self, _request: Option<RepairRequest>) -> Result<RepairReport, AdminError> {
        not_found("repair")
    }

    async fn create_bucket(&self, request: CreateBucketRequest) -> Result<BucketInfo, AdminError> {
        Ok(BucketInfo {
            name: request.name,
            id: BucketId::from_bytes([3; 16]),
            owner_id: request.owner.unwrap_or_default(),
            created_unix_ms: 0,
            level: request.level.unwrap_or(Level::Quorum),
            kv: request.kv.unwrap_or_default(),
            epoch: 1,
            n: request.n.unwrap_or(3),
            r: 2,
            w: 2,
            label: "fake label".to_owned(),
            survives: 1,
            write_acks: 2,
            index_shards: 16,
            class: StorageClass::default(),
            kept_as: "copies".to_owned(),
            to_reencode: None,
            packing: None,
            quota: Quota::default(),
            holds: None,
            open_uploads: None,
            grants: Vec::new(),
            public: false,
        })
    }

    async fn buckets(&self) -> Result<Vec<BucketInfo>, AdminError> {
        Ok(Vec::new())
    }

    async fn bucket(&self, name: &str) -> Result<BucketInfo, AdminError> {
        not_found(name)
    }

    async fn set_bucket(
        &self,
        name: &str,
        request: SetBucketRequest,
    ) -> Result<BucketInfo, AdminError> {
        let (name, level, owner, n) = (name.to_owned(), request.level, None, None);
        self.create_bucket(CreateBucketRequest { name, level, n, owner, kv: None }).await
    }

    async fn change_grant(
        &self,
        name: &str,
        request: GrantRequest,
    ) -> Result<BucketInfo, AdminError> {
        let (name, level, n) = (name.to_owned(), None, None);
        let grant = GrantInfo {
            bucket: name.clone(),
            access_key_id: Some(request.access_key_id),
            name: None,
            owner_id: "o".to_owned(),
            rights: request.grant,
        };
        let bucket = CreateBucketRequest { name, level, n, owner: None, kv: None };
        Ok(BucketInfo { grants: vec![grant], ..self.create_bucket(bucket).await? })
    }

    async fn bytes(&self, query: HistoryQuery) -> Result<BytesReport, AdminError> {
        let HistoryQuery { bucket, key } = query;
        Ok(BytesReport {
            bucket,
            key,
            size: 0,
            copies: 3,
            pack_offset: None,
            extents_count: 0,
            extents: Vec::new(),
        })
    }

    async fn history(&self, query: HistoryQuery) -> Result<HistoryReport, AdminError> {
        let (bucket, key) = (query.bucket, query.key);
        let (lost, unheard) = (Vec::new(), Vec::new());
        Ok(HistoryReport { bucket, key, encrypted: None, current: None, lost, unheard })
    }

    async fn delete_bucket(&self, _name: &str) -> Result<(), AdminError> {
        Ok(())
    }

    async fn create_key(&self, request: CreateKeyRequest) -> Result<KeyCreated, AdminError> {
        Ok(KeyCreated {
            access_key_id: request.access_key_id.unwrap_or_else(|| "QK1".to_owned()),
            secret_access_key: request.secret_access_key.unwrap_or_else(|| "hush".to_owned()),
            owner_id: "o".to_owned(),
            name: request.name,
        })
    }

    async fn encryption(
        &self,
        _change: Option<EncryptionChange>,
    ) -> Result<EncryptionReport, AdminError> {
        not_found("key")
    }

    async fn rewrap(&self, _request: RewrapRequest) -> Result<RewrapReport, AdminError> {
        not_found("bucket")
    }

    async fn keys(&self) -> Result<Vec<KeyInfo>, AdminError> {
        Ok(Vec::new())
    }

    async fn key(&self, access_key_id: &str) -> Result<KeyInfo, AdminError> {
        not_found(access_key_id)
    }

    async fn set_key(&self, id: &str, _request: SetKeyRequest) -> Result<KeyInfo, AdminError> {
        not_found(id)
    }

    async fn delete_key(&self, _access_key_id: &str) -> Result<(), AdminError> {
        Ok(())
    }
}

fn api(health: HealthLevel) -> Router {
    routes(Arc::new(FakeCluster(health)), AdminToken::new("right").with_read_only(Some("monitor")))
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
    let response = api(HealthLevel::Ok).oneshot(request).await.unwrap();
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
    let (status, body) = get("/v1/status", Some("right")).await;

    assert_eq!(status, StatusCode::OK);
    let parsed: ClusterStatus = serde_json::from_str(&body).unwrap();
    assert_eq!(parsed.partitions, 256);
}

#[tokio::test]
async fn metrics_and_health_need_no_token() {
    for path in ["/metrics", "/health/live", "/health/ready", "/health/cluster"] {
        assert_eq!(get(path, None).await.0, StatusCode::OK, "{path}");
    }
}

#[tokio::test]
async fn health_checks_return_503_when_requests_cannot_be_served() {
    for (path, level) in
        [("/health/ready", HealthLevel::Warn), ("/health/cluster", HealthLevel::Critical)]
    {
        let request = Request::builder().uri(path).body(Body::empty()).unwrap();
        let response = api(level).oneshot(request).await.unwrap();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE, "{path}");
    }
}

#[tokio::test]
async fn cluster_health_reports_details_in_headers() {
    let request = Request::builder().uri("/health/cluster").body(Body::empty()).unwrap();
    let response = api(HealthLevel::Warn).oneshot(request).await.unwrap();

    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers()["x-quorate-health"], "HEALTH_WARN");
    assert_eq!(response.headers()["x-quorate-layout-version"], "1");
}

#[tokio::test]
async fn created_key_has_its_secret_and_exactly_four_fields() {
    let request = r#"{"name":"app","access_key_id":"QKX","secret_access_key":"s"}"#;

    let (status, body) = send(Method::POST, "/v1/keys", Some("right"), request).await;

    assert_eq!(status, StatusCode::CREATED);
    let parsed: Value = serde_json::from_str(&body).unwrap();
    let expected = json!({
        "access_key_id": "QKX", "secret_access_key": "s", "owner_id": "o", "name": "app"
    });
    assert_eq!(parsed, expected);
}

#[tokio::test]
async fn invalid_requests_are_rejected_with_a_reason() {
    let half = r#"{"name":"app","access_key_id":"QKX"}"#;
    let unknown = r#"{"name":"b-1","levle":"quorum"}"#;
    let cases = [
        (Method::POST, "/v1/keys", half, StatusCode::BAD_REQUEST, "must be set together"),
        (Method::POST, "/v1/buckets", unknown, StatusCode::BAD_REQUEST, "levle"),
        (Method::POST, "/v1/buckets", "{", StatusCode::BAD_REQUEST, "JSON"),
        (Method::GET, "/v1/locate?bucket=b", "", StatusCode::BAD_REQUEST, "key"),
        (Method::GET, "/v1/object/history?key=k", "", StatusCode::BAD_REQUEST, "bucket"),
        (Method::PATCH, "/v1/buckets/b", r#"{"level":"best"}"#, StatusCode::BAD_REQUEST, "best"),
        (Method::GET, "/v1/buckets/gone", "", StatusCode::NOT_FOUND, "not found: gone"),
        (Method::POST, "/v1/layout/stage", r#"{"wishes":[]}"#, StatusCode::BAD_REQUEST, "wishes"),
        (Method::POST, "/v1/layout/commit", r#"{"farce":1}"#, StatusCode::BAD_REQUEST, "farce"),
        (Method::GET, "/v1/moon", "", StatusCode::NOT_FOUND, "/v1/moon"),
        (Method::PUT, "/v1/status", "", StatusCode::NOT_FOUND, "PUT /v1/status"),
    ];

    for (method, path, body, expected, word) in cases {
        let (status, response) = send(method, path, Some("right"), body).await;
        assert_eq!(status, expected, "{path}: {response}");
        let error: AdminError = serde_json::from_str(&response).unwrap();
        assert!(error.message.contains(word), "{path}: {}", error.message);
    }
}

#[tokio::test]
async fn layout_routes_apply_the_matching_change() {
    let stage_body =
        r#"{"wishes":[{"add":{"node":"n4"}},{"set":{"node":"n1","capacity":"4TiB"}}]}"#;
    for (path, body, expected) in [
        ("/v1/layout/stage", stage_body, "Add { node: \\\"n4\\\" }"),
        ("/v1/layout/stage", stage_body, "capacity: Some(ByteCount(4398046511104)), zone: None"),
        ("/v1/layout/commit", "{}", "force: false"),
        ("/v1/layout/commit", r#"{"force":true}"#, "force: true"),
        ("/v1/layout/clear", "", "Clear"),
        ("/v1/layout/cancel", "", "Cancel(CommitRequest { force: false"),
        ("/v1/layout/cancel", "{}", "Cancel(CommitRequest { force: false"),
        ("/v1/layout/cancel", r#"{"force":true}"#, "Cancel(CommitRequest { force: true"),
    ] {
        let (status, response) = send(Method::POST, path, Some("right"), body).await;

        assert_eq!(status, StatusCode::OK, "{path}: {response}");
        assert!(response.contains(expected), "{path}: {response}");
    }
}

#[tokio::test]
async fn locate_decodes_percent_encoded_keys() {
    let (_, body) = get("/v1/locate?bucket=b&key=a%2Fb%20%26c%3D%C3%A9", Some("right")).await;

    let location: Location = serde_json::from_str(&body).unwrap();
    assert_eq!(location.key, "a/b &c=é");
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
    for operation in super::endpoints::ALL {
        if super::read_only::ALLOWED.iter().any(|it| it.name == operation.name) {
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
