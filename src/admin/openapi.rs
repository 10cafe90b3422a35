//! The API's document (OpenAPI 3.1) is kept by hand in `docs/`; these tests hold it against the router.

use std::collections::BTreeSet;

use serde_json::Value;

const DOCUMENT: &str = include_str!("../../docs/openapi-admin.json");
/// A router does not tell its routes, so they are read from the files that have some.
const ROUTER: &str = concat!(
    include_str!("router.rs"),
    include_str!("rebuild.rs"),
    include_str!("disks.rs"),
    include_str!("secret.rs"),
    include_str!("object_health.rs")
);

const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];

#[test]
fn the_document_and_the_router_have_the_same_routes() {
    let document: Value = serde_json::from_str(DOCUMENT).unwrap();
    let mut documented = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        let methods = METHODS.iter().filter(|method| item.get(method).is_some());
        documented.extend(methods.map(|method| format!("{method} {path}")));
    }
    let mut routed = BTreeSet::new();
    for route in ROUTER.split(".route(").skip(1) {
        let (path, rest) = route.trim_start().trim_start_matches('"').split_once('"').unwrap();
        let handlers = rest.lines().next().unwrap();
        let is_routed = |method: &&&str| {
            [' ', '.'].iter().any(|before| handlers.contains(&format!("{before}{method}(")))
        };
        routed.extend(METHODS.iter().filter(is_routed).map(|method| format!("{method} {path}")));
    }

    let differing: Vec<_> = documented.symmetric_difference(&routed).collect();
    assert!(differing.is_empty(), "only in docs/openapi-admin.json or the router: {differing:?}");
}
