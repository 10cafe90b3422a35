//! Generator of `docs/openapi-kv.json`. The routes, query parameters, error codes, limits and
//! response schemas come from the `kv` module; this file adds their descriptions.

use std::any::type_name;

use http::Method;
use serde_json::{Map, Value, json};

use quorate_base::causality::CONTEXT_TEXT_MAX;
use quorate_reference::assert_up_to_date;
use quorate_reference::openapi::{Direction, Document, Schemas, info, reference};
use quorate_values::KV_VALUE_MAX;

use super::batch::{BatchDocument, DeletionDocument, ResultsDocument};
use super::documents::{TypedDocument, ValuesDocument};
use super::error::Kind;
use super::headers::TTL_SECONDS_MAX;
use super::response::ErrorDocument;
use super::route::{Operation, ROUTES, route};
use super::scan::{LIMIT_DEFAULT, LIMIT_MAX, PageDocument};
use super::update::UpdateDocument;
use super::waiting::WAIT_SECONDS_MAX;

const DESCRIPTION: &str = "\
The key-value API stores opaque values of up to 256 KiB under keys of up to 1,024 bytes. Keys belong to buckets, which you \
create and delete with the S3 API or `quorate bucket`.

By default, concurrent writes are retained as siblings, and a write supersedes only the values that its causal context \
covers. The context is an opaque string. Every read returns one, and the client sends it with the write that is based on \
that read.

In a strong bucket, which is created with `--kv strong`, a key has one value, and reads and writes are linearizable. A \
write whose context does not match the current value is rejected with 412.

A key can expire, and it can hold a counter or a set, whose concurrent updates merge by themselves.";

/// The error responses: component name, the errors that it covers, and additional notes.
const ERRORS: &[(&str, &[Kind], &str)] = &[
    (
        "Invalid",
        &[Kind::InvalidRequest, Kind::InvalidKey, Kind::InvalidContext, Kind::InvalidLevel],
        "",
    ),
    ("Unauthenticated", &[Kind::Unauthenticated], ""),
    ("AccessDenied", &[Kind::AccessDenied, Kind::QuotaExceeded], ""),
    ("NoSuchBucket", &[Kind::NoSuchBucket], ""),
    (
        "NoSuchKey",
        &[Kind::NoSuchKey, Kind::NoSuchBucket],
        "`x-quorate-context` is present if the key has tombstones, and always in a strong bucket.",
    ),
    ("RequestTimeout", &[Kind::RequestTimeout], ""),
    (
        "Conflict",
        &[Kind::TooManySiblings, Kind::BucketChanging, Kind::WrongType, Kind::LimitExceeded],
        "The request changed nothing. A key with too many siblings remains readable.",
    ),
    ("BucketExists", &[Kind::BucketExists, Kind::BucketChanging], "The request changed nothing."),
    ("BatchTooLarge", &[Kind::BatchTooLarge], "The limits are 1,000 operations and 4 MiB."),
    (
        "ConditionFailed",
        &[Kind::ConditionFailed],
        "The request changed nothing, but an earlier attempt \
         whose response was lost may have taken effect, so read the key.",
    ),
    ("ValueTooLarge", &[Kind::ValueTooLarge], "The limit is 256 KiB."),
    (
        "InternalError",
        &[Kind::InternalError, Kind::Undecryptable],
        "A corrupt record is reported as `internal_error`. If a read of one key fails with \
         `undecryptable`, `x-quorate-context` contains the key's context.",
    ),
    ("NotImplemented", &[Kind::NotImplemented], "Examples are unsupported headers and conditions."),
    ("Unavailable", &[Kind::Unavailable, Kind::SlowDown], ""),
    ("InsufficientStorage", &[Kind::InsufficientStorage], "The request changed nothing."),
];

/// The error responses that every authenticated operation can return.
const COMMON_ERRORS: [&str; 6] = [
    "Invalid",
    "Unauthenticated",
    "AccessDenied",
    "InternalError",
    "NotImplemented",
    "Unavailable",
];

const SCAN_HEADERS: &[&str] = &["x-request-id", "x-quorate-level", "x-quorate-degraded"];
const KEY_HEADERS: &[&str] =
    &["x-quorate-context", "x-quorate-siblings", "etag", "x-quorate-expires", "x-quorate-ttl"];
const VALUE_HEADERS: &[&str] = &["x-quorate-stamp", "x-quorate-crc32c", "x-quorate-type"];

/// Returns the tag, summary and description of an operation.
const fn describe(operation: Operation) -> (&'static str, &'static str, &'static str) {
    match operation {
        Operation::Get => (
            "keys",
            "Read a key",
            "A single value is returned as raw bytes with its content type, or as JSON if `Accept` prefers \
             `application/json` to the wildcard range. A counter or a set is always returned as JSON. \
             Several values are returned with status 300 as JSON, or as `multipart/mixed` if the \
             client accepts that type.",
        ),
        Operation::Head => {
            ("keys", "Read a key's headers", "Returns the same headers as GET, without a body.")
        }
        Operation::Put => (
            "keys",
            "Write a value",
            "The write supersedes the values that the context covers. Without a context, it adds a \
             sibling. The request fails with 409 if the key would then have more than 16 values or \
             more than 1 MiB of values.\n\nIn a strong bucket, the write replaces the current value. \
             With a context, it succeeds only if the context matches that value.",
        ),
        Operation::Delete => (
            "keys",
            "Delete a key",
            "Deletes the values that the context covers. Without a context, deletes the values that \
             a read at the same consistency level returns. A concurrently written value is retained. \
             Deleting a key that does not exist succeeds.",
        ),
        Operation::Update => (
            "keys",
            "Update a counter or a set",
            "The first update creates the key. Concurrent updates merge, and an addition wins over a \
             concurrent removal. An increment is not idempotent, so a retry may count twice.",
        ),
        Operation::Batch => (
            "scans",
            "Run a batch of operations",
            "Each operation is authorized separately and has its own result. The batch is not atomic.",
        ),
        Operation::DeletePrefix => (
            "scans",
            "Delete the keys with a prefix",
            "Deletes up to `limit` keys, which is 1,000 by default. Either `prefix` or `all` is required.",
        ),
        Operation::CreateBucket => {
            ("scans", "Create a bucket", "The caller's account becomes the owner of the bucket.")
        }
        Operation::Scan => (
            "scans",
            "List keys in order",
            "Returns one page of keys in byte order, with their sizes and optionally their values. \
             A page can have fewer entries than `limit` even if more pages follow. The pages are not \
             a consistent snapshot.",
        ),
        Operation::Document => {
            ("api", "Get this OpenAPI document", "The request needs no authentication.")
        }
    }
}

fn query_parameter(name: &str) -> Value {
    let string = json!({ "type": "string" });
    let replicas = json!({ "type": "integer", "minimum": 1 });
    let (description, schema) = match name {
        "level" => (
            "The consistency level of this request. The default is the bucket's level, except that \
             `strict` and `strong` become `quorum`. A strong bucket uses and accepts only `strong`. \
             This parameter cannot be combined with `r` or `w`.",
            json!({ "type": "string", "examples": ["eventual", "quorum", "strict", "all", "r=1,w=2"] }),
        ),
        "r" => ("The number of replicas that must respond to a read.", replicas),
        "w" => ("The number of replicas that must store a write durably.", replicas),
        "prefix" => ("Lists only the keys that start with this prefix.", string),
        "from" => ("Starts the listing at this key, inclusive.", string),
        "after" => (
            "Starts the listing after this key. If the value is a common prefix of this scan, all \
             keys with that prefix are skipped. It cannot be combined with `from`.",
            string,
        ),
        "delimiter" => (
            "Groups the keys that are identical up to the first delimiter after `prefix` into one \
             common prefix.",
            string,
        ),
        "limit" => (
            "The maximum number of entries in the page.",
            json!({ "type": "integer", "minimum": 1, "maximum": LIMIT_MAX, "default": LIMIT_DEFAULT }),
        ),
        "token" => ("The `next` value of the previous page.", string),
        "values" => (
            "Whether to include the values. A page contains at most 4 MiB of values.",
            json!({ "type": "boolean", "default": false }),
        ),
        _ => option_parameter(name),
    };
    json!({ "name": name, "in": "query", "description": description, "schema": schema })
}

/// Returns the description and the schema of a query parameter that selects a variant of a request.
fn option_parameter(name: &str) -> (&'static str, Value) {
    let flag = json!({ "type": "boolean", "default": false });
    match name {
        "end" => ("Lists only the keys before this key.", json!({ "type": "string" })),
        "reverse" => ("Whether to list the same range in descending order.", flag),
        "all" => ("Deletes every key of the bucket. It cannot be combined with `prefix`.", flag),
        "wait" => (
            "The number of seconds to wait until the entity tag differs from `if-none-match`, or \
             without that header, until a key exists. The tag of a scan then covers the whole range.",
            json!({ "type": "integer", "minimum": 0, "maximum": WAIT_SECONDS_MAX }),
        ),
        "format" => (
            "The format of a single value, instead of the one that `Accept` selects.",
            json!({ "type": "string", "enum": ["raw", "json"] }),
        ),
        "resolve" => (
            "With `lww`, a read returns only the latest value, and a PUT replaces all earlier values.",
            json!({ "type": "string", "enum": ["siblings", "lww"], "default": "siblings" }),
        ),
        "partial" => (
            "Whether a page may omit the keys of unreachable replicas. Such a page has the header \
             `x-quorate-partial: true`.",
            flag,
        ),
        "kv" => (
            "The mode of the new bucket. With `auto`, it follows the cluster's default level, and the response header `x-quorate-kv` reports it. This parameter is required.",
            json!({ "type": "string", "enum": ["auto", "siblings", "strong"] }),
        ),
        _ => panic!("the query parameter {name} has no description"),
    }
}

/// Returns the parameters that are sent in the path or in headers.
fn path_and_header_parameters() -> Value {
    json!({
        "bucket": {
            "name": "bucket", "in": "path", "required": true,
            "description": "The bucket name.",
            "schema": { "type": "string", "minLength": 3, "maxLength": 63 },
        },
        "key": {
            "name": "key", "in": "path", "required": true,
            "description": "The key: the rest of the path, including slashes. After percent-decoding, it must be 1 to 1,024 bytes of UTF-8.",
            "schema": { "type": "string", "minLength": 1 },
        },
        "x-quorate-context": {
            "name": "x-quorate-context", "in": "header",
            "description": "The causal context from an earlier read or write of this key.",
            "schema": { "type": "string", "maxLength": CONTEXT_TEXT_MAX },
        },
        "if-none-match": {
            "name": "if-none-match", "in": "header",
            "description": "Entity tags, or `*` for any existing key. If one matches, a read returns 304 and a write fails with 412. A write with this header requires a strong bucket.",
            "schema": { "type": "string" },
        },
        "if-match": {
            "name": "if-match", "in": "header",
            "description": "Entity tags, or `*` for any existing key. The request fails with 412 unless one matches. A write with this header requires a strong bucket.",
            "schema": { "type": "string" },
        },
        "x-quorate-ttl": {
            "name": "x-quorate-ttl", "in": "header",
            "description": "The number of seconds after which the value expires.",
            "schema": { "type": "integer", "minimum": 1, "maximum": TTL_SECONDS_MAX },
        },
        "x-quorate-level": {
            "name": "x-quorate-level", "in": "header",
            "description": "The consistency level, as an alternative to the parameter `level`.",
            "schema": { "type": "string" },
        },
    })
}

fn response_headers() -> Value {
    json!({
        "x-quorate-context": {
            "description": "The opaque causal context of the values that the client has read or written. It is omitted after a write that left other siblings; read the key to get them.",
            "schema": { "type": "string", "maxLength": CONTEXT_TEXT_MAX },
        },
        "etag": {
            "description": "The entity tag, which changes with every write. It is omitted after a write that left other siblings.",
            "schema": { "type": "string" },
        },
        "x-quorate-expires": {
            "description": "The time at which the key expires, in Unix milliseconds.",
            "schema": { "type": "integer" },
        },
        "x-quorate-ttl": {
            "description": "The number of seconds until the key expires, rounded up.",
            "schema": { "type": "integer" },
        },
        "x-quorate-type": {
            "description": "Present if the key holds a counter or a set.",
            "schema": { "type": "string", "enum": ["counter", "set"] },
        },
        "x-quorate-siblings": {
            "description": "The number of concurrent values and deletions.",
            "schema": { "type": "integer", "minimum": 0 },
        },
        "x-quorate-level": {
            "description": "The consistency level at which the request was served.",
            "schema": { "type": "string" },
        },
        "x-quorate-degraded": {
            "description": "Present if a replica was unavailable or a fallback node took its place.",
            "schema": { "type": "string", "const": "true" },
        },
        "x-quorate-outcome": {
            "description": "The outcome of a failed operation: `none` if it did not take effect, or `unknown` if it may have taken effect.",
            "schema": { "type": "string", "enum": ["none", "unknown"] },
        },
        "x-quorate-stamp": {
            "description": "The timestamp of the write: Unix milliseconds, a logical counter and the node ID.",
            "schema": { "type": "string" },
        },
        "x-quorate-crc32c": {
            "description": "The CRC-32C of the value, in hexadecimal.",
            "schema": { "type": "string", "pattern": "^[0-9a-f]{8}$" },
        },
        "x-request-id": {
            "description": "The request ID, which also appears in error bodies and logs.",
            "schema": { "type": "string" },
        },
        "retry-after": {
            "description": "The time to wait before a retry, in seconds. It is omitted if a write may have taken effect; read the key before retrying such a write.",
            "schema": { "type": "integer" },
        },
    })
}

fn response(description: &str, headers: &[&[&str]]) -> Value {
    let headers: Map<String, Value> = headers
        .concat()
        .iter()
        .map(|name| ((*name).to_owned(), reference("headers", name)))
        .collect();
    json!({ "description": description, "headers": headers })
}

fn raw_value() -> Value {
    json!({ "schema": { "type": "string", "format": "binary", "maxLength": KV_VALUE_MAX.as_usize() } })
}

fn json_body<T>(schemas: &mut Schemas) -> Value {
    json!({ "schema": schemas.add(type_name::<T>(), Direction::Response) })
}

fn error_responses(schemas: &mut Schemas) -> Value {
    let body = json_body::<ErrorDocument<'_>>(schemas);
    let mut responses = json!({});
    for (name, kinds, notes) in ERRORS {
        assert!(
            kinds.iter().all(|kind| kind.status() == kinds[0].status()),
            "{name} mixes statuses"
        );
        let codes: Vec<_> = kinds
            .iter()
            .map(|kind| format!("- `{}`: {}", kind.text(), kind.description()))
            .collect();
        let extra_headers: &[&str] = match kinds[0] {
            Kind::NoSuchKey | Kind::InternalError => &["x-quorate-context"],
            Kind::Unavailable => &["retry-after"],
            _ => &[],
        };
        let description = format!("{}\n\n{notes}", codes.join("\n"));
        responses[name] = response(
            description.trim_end(),
            &[&["x-request-id", "x-quorate-outcome"], extra_headers],
        );
        responses[name]["content"]["application/json"] = body.clone();
    }
    responses
}

fn json_response<T>(description: &str, headers: &[&[&str]], schemas: &mut Schemas) -> Value {
    let mut response = response(description, headers);
    response["content"]["application/json"] = json_body::<T>(schemas);
    response
}

fn not_modified() -> Value {
    response("The entity tag matches `if-none-match`.", &[SCAN_HEADERS, &["etag"]])
}

fn request_body(operation: Operation, schemas: &mut Schemas) -> Option<Value> {
    let mut document = |rust_type| json!({ "application/json": { "schema": schemas.add(rust_type, Direction::Request) } });
    let (description, content) = match operation {
        Operation::Put => {
            ("The value as raw bytes. Its content type is stored.", json!({ "*/*": raw_value() }))
        }
        Operation::Update => ("The update.", document(type_name::<UpdateDocument>())),
        Operation::Batch => ("The operations.", document(type_name::<BatchDocument>())),
        _ => return None,
    };
    Some(json!({ "required": true, "description": description, "content": content }))
}

fn success_responses(operation: Operation, schemas: &mut Schemas) -> Value {
    match operation {
        Operation::Get | Operation::Head => {
            let mut one =
                response("The key has one value.", &[SCAN_HEADERS, KEY_HEADERS, VALUE_HEADERS]);
            let mut several = response(
                "The key has several concurrent values. Merge them, and write the result with the \
                 context from this response.",
                &[SCAN_HEADERS, KEY_HEADERS],
            );
            if operation == Operation::Get {
                let values = json_body::<ValuesDocument<'_>>(schemas);
                let parts = json!({ "schema": { "type": "string", "format": "binary" } });
                let typed = json_body::<TypedDocument<'_>>(schemas);
                let either = json!({ "schema": { "anyOf": [values["schema"], typed["schema"]] } });
                one["content"] = json!({ "*/*": raw_value(), "application/json": either });
                several["content"] =
                    json!({ "application/json": values, "multipart/mixed": parts });
            }
            json!({ "200": one, "300": several, "304": not_modified() })
        }
        Operation::Put | Operation::Delete => {
            let description =
                "The write is durable on as many replicas as the consistency level requires.";
            json!({ "204": response(description, &[SCAN_HEADERS, KEY_HEADERS]) })
        }
        Operation::Scan => {
            let headers = [SCAN_HEADERS, &["etag"]];
            let page = json_response::<PageDocument<'_>>("One page of keys.", &headers, schemas);
            json!({ "200": page, "304": not_modified() })
        }
        Operation::Update => {
            let headers = [SCAN_HEADERS, KEY_HEADERS, &["x-quorate-type"]];
            let value = json_response::<TypedDocument<'_>>("The new value.", &headers, schemas);
            let hidden = "The update succeeded, but the caller may not read the key.";
            json!({ "200": value, "204": response(hidden, &[SCAN_HEADERS, KEY_HEADERS]) })
        }
        Operation::Batch => {
            let description = "The batch ran. Each operation has its own status.";
            json!({ "200": json_response::<ResultsDocument>(description, &[SCAN_HEADERS], schemas) })
        }
        Operation::DeletePrefix => {
            let description = "One page of keys was processed.";
            json!({ "200": json_response::<DeletionDocument>(description, &[SCAN_HEADERS], schemas) })
        }
        Operation::CreateBucket => json!({
            "200": response("The caller already owns this bucket.", &[&["x-request-id"]]),
            "201": response("The bucket was created.", &[&["x-request-id"]]),
        }),
        Operation::Document => {
            let content = json!({ "application/json": { "schema": { "type": "object" } } });
            json!({ "200": { "description": "This document.", "content": content } })
        }
    }
}

fn operation_json(operation: Operation, schemas: &mut Schemas) -> Value {
    let (tag, summary, description) = describe(operation);
    let mut item = json!({
        "operationId": operation.name(),
        "tags": [tag],
        "summary": summary,
        "description": description,
        "responses": success_responses(operation, schemas),
    });
    let (parameters, errors): (&[&str], &[&str]) = match operation {
        Operation::Get | Operation::Head => (&["bucket", "key"], &["NoSuchKey", "ConditionFailed"]),
        Operation::Put | Operation::Update => (
            &["bucket", "key"],
            &[
                "NoSuchBucket",
                "RequestTimeout",
                "Conflict",
                "ConditionFailed",
                "ValueTooLarge",
                "InsufficientStorage",
            ],
        ),
        Operation::Delete => (
            &["bucket", "key"],
            &["NoSuchBucket", "Conflict", "ConditionFailed", "InsufficientStorage"],
        ),
        Operation::Scan => (&["bucket"], &["NoSuchBucket", "ConditionFailed"]),
        Operation::DeletePrefix => (&["bucket"], &["NoSuchBucket"]),
        Operation::Batch => (&["bucket"], &["NoSuchBucket", "RequestTimeout", "BatchTooLarge"]),
        Operation::CreateBucket => (&["bucket"], &["BucketExists"]),
        Operation::Document => {
            item["security"] = json!([]);
            return item;
        }
    };
    let parameters = parameters.iter().chain(operation.headers()).chain(operation.parameters());
    item["parameters"] = parameters.map(|name| reference("parameters", name)).collect();
    for name in COMMON_ERRORS.iter().chain(errors) {
        let (_, kinds, _) = ERRORS.iter().find(|(known, ..)| known == name).unwrap();
        item["responses"][kinds[0].status().as_str()] = reference("responses", name);
    }
    if let Some(body) = request_body(operation, schemas) {
        item["requestBody"] = body;
    }
    item
}

fn security_schemes() -> Value {
    json!({
        "bearer": {
            "type": "http", "scheme": "bearer", "bearerFormat": "ACCESS_KEY_ID:SECRET_ACCESS_KEY",
            "description": "The access key ID and the secret access key, separated by a colon. The token is accepted only over TLS or loopback.",
        },
        "signature": {
            "type": "apiKey", "in": "header", "name": "Authorization",
            "description": "AWS Signature Version 4 for the service `s3`, in the header or as a presigned URL. aws-chunked bodies are not supported.",
        },
    })
}

fn document() -> Document {
    let mut schemas = Schemas::load();
    let mut paths = json!({});
    let mut parameters = path_and_header_parameters();
    for (method, path, operation) in ROUTES {
        paths[path][method] = operation_json(operation, &mut schemas);
        for name in operation.parameters() {
            parameters[name] = query_parameter(name);
        }
    }
    let responses = error_responses(&mut schemas);
    let mut schemas = schemas.finish();
    // The Rust type of these two fields is a plain string, which does not express the constraint.
    schemas.pointer_mut("/Error/properties/code").unwrap()["enum"] =
        Kind::ALL.iter().map(|kind| kind.text()).collect();
    schemas.pointer_mut("/Sibling/properties/value").unwrap()["contentEncoding"] = json!("base64");
    Document {
        openapi: "3.1.0",
        info: info("Quorate key-value API", "1.0.0", DESCRIPTION),
        servers: json!([
            { "url": "http://127.0.0.1:9004", "description": "The first node of a local cluster." },
        ]),
        security: json!([{ "bearer": [] }, { "signature": [] }]),
        tags: json!([
            { "name": "keys", "description": "Operations on a single key." },
            { "name": "scans", "description": "Operations on a bucket or on many keys." },
            { "name": "api", "description": "The description of the API." },
        ]),
        paths,
        components: json!({
            "securitySchemes": security_schemes(),
            "parameters": parameters,
            "headers": response_headers(),
            "responses": responses,
            "schemas": schemas,
        }),
    }
}

#[test]
fn kv_openapi_document_is_up_to_date() {
    assert_up_to_date("docs/openapi-kv.json", &document().render());
}

#[test]
fn documented_operations_match_the_router() {
    for (method, path, operation) in ROUTES {
        let method = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
        let path = path.replace("{bucket}", "b").replace("{key}", "k");
        assert_eq!(route(&method, &path).unwrap().operation, operation, "{method} {path}");
    }
}
