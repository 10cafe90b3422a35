//! Fuzz targets for requests to the key-value API.

use super::request;
use super::route::{self, Operation};
use super::scan::{ScanQuery, decode_token, token};
use quorate_base::causality::{CausalContext, HybridTime};
use quorate_base::types::Key;
use quorate_cluster::tables::Level;
use quorate_fuzz::{Target, parse_request_headers};
use quorate_network::signature::RequestParts;
use quorate_registry::BucketRecord;
use quorate_values::{KvBase, kv_context_scope};

const REQUESTS: [&str; 6] = [
    "GET /kv/v1/bucket/a%2Fkey?level=quorum\nhost: h",
    "PUT /kv/v1/bucket/key?r=1&w=2\nhost: h\nx-quorate-context: CONTEXT\ncontent-length: 5",
    "DELETE /kv/v1/bucket/key\nhost: h\nx-quorate-context: CONTEXT",
    "GET /kv/v1/bucket?prefix=a%2F&delimiter=%2F&limit=10&values=true&after=a%2Fb\nhost: h",
    "GET /kv/v1/bucket?token=TOKEN&from=\nhost: h\nauthorization: Bearer id:secret",
    "GET /kv/v1/openapi.json\nhost: h",
];

const DICTIONARY: [&str; 18] = [
    "%2F",
    "%",
    "%00",
    "%ff",
    "&",
    "=",
    "/",
    "?",
    "r=255",
    "w=256",
    "level=r%3D9,w%3D9",
    "limit=0",
    "limit=18446744073709551616",
    "after=%ff",
    "delimiter=",
    "x-quorate-context: x\n",
    "\n",
    "é",
];

#[test]
fn requests() {
    let bucket = BucketRecord::example(Level::Quorum);
    let key = Key::new("key").unwrap();
    let given = CausalContext { time: HybridTime(7), ..CausalContext::default() };
    let text = given.encode(&kv_context_scope(&bucket, &key)).unwrap();
    let corpus = REQUESTS.map(|request_parts| {
        request_parts.replace("CONTEXT", &text).replace("TOKEN", &token(b"a/b"))
    });
    Target::text("key-value requests", corpus, DICTIONARY).run(|input| {
        let Some(parts) = parse_request_headers(input) else { return "invalid request".to_owned() };
        let Ok(request_parts) = RequestParts::parse(parts, |_| None) else {
            return "undecodable".to_owned();
        };
        let routed = route::route(&request_parts.method, &request_parts.path).is_ok();
        let accepted = [Operation::Get, Operation::Put, Operation::Delete]
            .map(|operation| request::check(operation, &request_parts).is_ok());
        let level = request::level(&request_parts, &bucket).is_ok();
        let base =
            request::base(&request_parts, &bucket, &key).map(|base| base != KvBase::Anything);
        let name = request::key(request_parts.path.trim_start_matches('/')).is_ok();
        let scan = ScanQuery::parse(&request_parts).map(|scan| scan.delimiter.is_some());
        format!(
            "{routed} {accepted:?} {level} {} {name} {}",
            base.map_or_else(|error| format!("{:?}", error.kind), |some| some.to_string()),
            scan.map_or_else(|error| format!("{:?}", error.kind), |some| some.to_string()),
        )
    });
}

#[test]
fn updates() {
    let corpus = [r#"{"increment": -5}"#, r#"{"add": ["a"], "remove_all": "b", "context": "c"}"#];
    let dictionary = ["\"decrement\":", "-9223372036854775808", "null", "[]", "\"\"", "1e9", ","];
    Target::text("counter and set updates", corpus.map(str::to_owned), dictionary).run(|input| {
        match super::update::UpdateDocument::parse(input).map(|update| update.into_change()) {
            Ok(Ok(change)) => change.kind().name().to_owned(),
            Ok(Err(_)) => "invalid".to_owned(),
            Err(_) => "malformed".to_owned(),
        }
    });
}

#[test]
fn scan_tokens() {
    let corpus = [&b"a/b"[..], b"", &[0xff; 9]].map(token);
    Target::text("scan tokens", corpus, ["=", "-", "_", "AA", "é"]).run(|input| {
        let Ok(text) = std::str::from_utf8(input) else { return "invalid UTF-8".to_owned() };
        match decode_token(text) {
            Ok(next) => {
                assert_eq!(decode_token(&token(&next)).unwrap(), next);
                "accepted".to_owned()
            }
            Err(error) => format!("{:?}", error.kind),
        }
    });
}
