//! The workload for the counters, sets and expiring keys of the key-value API.

use http::{Method, StatusCode};
use quorate_network::client::{ClientRequest, HttpResponse, target};
use serde_json::{Value, json};

use super::worker::{Target, Worker};
use crate::checker::key_types::{Request, TTL};
use crate::client::{classify_write, classify_write_with_prefix, describe};
use crate::history::{CONDITION, Kind};

/// The number of recent writes whose keys the clients read.
const RECENT_WRITES: u64 = 150;

/// Runs one step. `level` is the consistency level of the bucket.
pub(super) async fn step(worker: &mut Worker, node: usize, level: &str) {
    let number = worker.ground().next_write();
    let (key, write) = Request::write(number);
    let bucket = worker.bucket();
    worker.send_write(Target { node, bucket, key: &key }, write, (level, None)).await;

    let (key, read) = Request::read(number.saturating_sub(worker.draw(RECENT_WRITES)));
    let at = worker.on_random_node(Target { node, bucket, key: &key });
    let is_sloppy = level != "strong";
    let reads_all = is_sloppy && read == Request::Probe && worker.draw(2) == 0;
    let level = if reads_all { "all" } else { level };
    let Some((value, context)) = worker.send_read(at, read, level).await else { return };
    let members: Vec<u64> =
        value.as_array().into_iter().flatten().filter_map(Value::as_u64).collect();
    if let Some(member) = worker.pick(&members).filter(|_| worker.draw(2) == 0) {
        let at = worker.on_random_node(at);
        worker
            .send_write(at, Request::Remove(member), (level, context.filter(|_| is_sloppy)))
            .await;
    }
}

pub(super) async fn read_all(worker: &mut Worker, node: usize, level: &str) {
    for (key, read) in Request::final_reads(worker.ground().next_write()) {
        worker.send_read(Target { node, bucket: worker.bucket(), key: &key }, read, level).await;
    }
}

fn path(at: Target<'_>) -> String {
    format!("/kv/v1/{}/{}", at.bucket, at.key)
}

/// Returns the value of a response in the form of the history.
fn value_of(reply: &HttpResponse) -> Option<Value> {
    if reply.status == StatusCode::NOT_FOUND && describe(reply).contains("no_such_key") {
        return Some(Value::Null);
    }
    let body: Value = serde_json::from_slice(&reply.body).ok().filter(|_| reply.status == 200)?;
    match body.get("value").unwrap_or(&body) {
        Value::Array(members) => members
            .iter()
            .map(|it| it.as_str()?.parse::<u64>().ok())
            .collect::<Option<Vec<_>>>()
            .map(Value::from),
        number => Some(number.clone()),
    }
}

impl Worker {
    async fn send_write(
        &mut self,
        at: Target<'_>,
        write: Request,
        (bucket_level, context): (&str, Option<String>),
    ) {
        let (function, value) = write.describe();
        let mut operation = self.operation(function, at);
        operation.value = value;
        let mut headers: Vec<_> = context.map(|it| ("x-quorate-context", it)).into_iter().collect();
        let (method, body, level) = match write {
            Request::Increment(amount) => (Method::POST, json!({ "increment": amount }), None),
            Request::Insert(member) => (Method::POST, json!({ "add": member.to_string() }), None),
            Request::Remove(member) => {
                (Method::POST, json!({ "remove": member.to_string() }), None)
            }
            _ => {
                headers.push(("x-quorate-ttl", TTL.as_secs().to_string()));
                // The write must reach a replica, so that a read of all replicas finds it.
                (Method::PUT, operation.value.clone(), Some("strict"))
            }
        };
        let level = level.filter(|_| bucket_level != "strong");
        let query: Vec<_> = level.map(|level| ("level", level)).into_iter().collect();
        let body = bytes::Bytes::from(body.to_string()).into();
        let request = ClientRequest { method, target: target(&path(at), &query), headers, body };
        self.invoke(&operation);
        let reply =
            self.ground().client.send(self.ground().locations[at.node - 1].kv, request).await;
        let outcome = match &reply {
            Ok(it) if it.status == StatusCode::PRECONDITION_FAILED => {
                classify_write_with_prefix(CONDITION, reply)
            }
            _ => classify_write(reply),
        };
        self.record_completion(operation, outcome, |_, _| ());
    }

    /// Reads a key, and returns its value and context.
    async fn send_read(
        &mut self,
        at: Target<'_>,
        read: Request,
        level: &str,
    ) -> Option<(Value, Option<String>)> {
        let mut operation = self.operation(read.describe().0, at);
        operation.mode = Some(level.to_owned());
        let target = target(&path(at), &[("level", level)]);
        let request = ClientRequest { target, ..ClientRequest::default() };
        self.invoke(&operation);
        let reply =
            self.ground().client.send(self.ground().locations[at.node - 1].kv, request).await;
        let read = reply.map_err(|error| error.to_string()).and_then(|reply| {
            let value = value_of(&reply).ok_or_else(|| describe(&reply))?;
            Ok((value, reply.header("x-quorate-context")))
        });
        match &read {
            Ok((value, _)) => {
                operation.value = value.clone();
                self.record(&operation, Kind::Ok, None);
            }
            Err(reason) => self.record(&operation, Kind::Fail, Some(reason.clone())),
        }
        read.ok()
    }
}
