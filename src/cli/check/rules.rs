//! Sequential checks, which test whether the store honors each kind of condition.
//!
//! Requests rotate through the endpoints, so each condition is evaluated against data written
//! through another endpoint.

use quorate_base::types::with_causes;
use quorate_network::client::Condition;

use super::client::{CheckClient, Object, WriteOutcome};
use super::finding::{CheckFailure, CheckResult, Finding, Requirement, Verdict, conclude};

/// Runs all sequential checks. The first check is a prerequisite for all the others.
pub(super) async fn check_all(client: &CheckClient) -> Vec<Finding> {
    let (required, optional) = (Requirement::Required, Requirement::Optional);
    vec![
        conclude("create if absent", required, create_if_absent(client).await),
        conclude("replace if unchanged", required, replace_if_unchanged(client).await),
        conclude("replace what is not there", required, replace_missing_object(client).await),
        conclude("unknown conditions", required, unknown_condition(client).await),
        conclude("delete if unchanged", optional, delete_if_unchanged(client).await),
    ]
}

async fn create_if_absent(client: &CheckClient) -> CheckResult {
    let key = client.key("created");
    expect_applied("first create", client.put(&key, text("first"), Condition::Absent).await)?;
    let second = client.put(&key, text("second"), Condition::Absent).await;
    let rejection = expect_rejected("an existing object was overwritten", second)?;
    expect_content(client, &key, Some("first")).await?;
    Ok(format!("second create: {rejection}"))
}

async fn replace_if_unchanged(client: &CheckClient) -> CheckResult {
    let key = client.key("replaced");
    expect_applied("unconditional write", client.put(&key, text("first"), Condition::None).await)?;
    let first = expect_content(client, &key, Some("first")).await?;
    let fresh = client.put(&key, text("second"), Condition::Matches(&first)).await;
    expect_applied("write with the current ETag", fresh)?;
    let stale = client.put(&key, text("third"), Condition::Matches(&first)).await;
    let rejection = expect_rejected("a write with a stale ETag succeeded", stale)?;
    expect_content(client, &key, Some("second")).await?;
    Ok(format!("stale ETag: {rejection}"))
}

async fn replace_missing_object(client: &CheckClient) -> CheckResult {
    let key = client.key("never");
    let etag = "\"0123456789abcdef0123456789abcdef\"";
    let outcome = client.put(&key, text("first"), Condition::Matches(etag)).await;
    let rejection = expect_rejected("If-Match succeeded on a nonexistent object", outcome)?;
    expect_content(client, &key, None).await?;
    Ok(rejection)
}

/// Checks that an unsupported condition is rejected, not ignored. On writes, S3 supports
/// `If-None-Match` only with `*`.
async fn unknown_condition(client: &CheckClient) -> CheckResult {
    let key = client.key("kept");
    expect_applied("unconditional write", client.put(&key, text("first"), Condition::None).await)?;
    let etag = expect_content(client, &key, Some("first")).await?;
    let outcome = client.put(&key, text("second"), Condition::Differs(&etag)).await;
    let rejection =
        match expect_rejected("If-None-Match with the object's ETag was ignored", outcome) {
            Err(CheckFailure(Verdict::NotServed, kind)) => kind,
            other => other?,
        };
    expect_content(client, &key, Some("first")).await?;
    Ok(format!("If-None-Match with an ETag: {rejection}"))
}

async fn delete_if_unchanged(client: &CheckClient) -> CheckResult {
    let key = client.key("deleted");
    expect_applied("unconditional write", client.put(&key, text("first"), Condition::None).await)?;
    let first = expect_content(client, &key, Some("first")).await?;
    expect_applied("second write", client.put(&key, text("second"), Condition::None).await)?;
    let stale = client.delete(&key, Condition::Matches(&first)).await;
    let rejection = expect_rejected("a delete with a stale ETag succeeded", stale)?;
    let second = expect_content(client, &key, Some("second")).await?;
    let fresh = client.delete(&key, Condition::Matches(&second)).await;
    expect_applied("delete with the current ETag", fresh)?;
    expect_content(client, &key, None).await?;
    Ok(format!("stale ETag: {rejection}"))
}

fn text(text: &str) -> String {
    text.to_owned()
}

/// Fails the check unless the write took effect.
fn expect_applied(step: &str, outcome: WriteOutcome) -> Result<(), CheckFailure> {
    match outcome {
        WriteOutcome::Applied => Ok(()),
        WriteOutcome::ConditionFailed(kind) => {
            Err(CheckFailure(Verdict::Broken, format!("{step}: {kind}")))
        }
        WriteOutcome::Unsupported(kind) => {
            Err(CheckFailure(Verdict::NotServed, format!("{step}: {kind}")))
        }
        WriteOutcome::Unknown(kind) => {
            Err(CheckFailure(Verdict::Unclear, format!("{step}: {kind}")))
        }
    }
}

/// Fails the check unless the write was rejected because of its condition. Returns the status and
/// error code of the rejection.
fn expect_rejected(failure_message: &str, outcome: WriteOutcome) -> CheckResult {
    match outcome {
        WriteOutcome::Applied => Err(CheckFailure(Verdict::Ignored, failure_message.to_owned())),
        WriteOutcome::ConditionFailed(kind) => Ok(kind),
        WriteOutcome::Unsupported(kind) => Err(CheckFailure(Verdict::NotServed, kind)),
        WriteOutcome::Unknown(kind) => Err(CheckFailure(Verdict::Unclear, kind)),
    }
}

/// Fails the check unless every endpoint returns `expected` for `key`. Returns the object's ETag.
async fn expect_content(client: &CheckClient, key: &str, expected: Option<&str>) -> CheckResult {
    let mut etag = String::new();
    let reads = client.read_everywhere(key).await;
    for (via, read) in
        reads.map_err(|error| CheckFailure(Verdict::Unclear, with_causes(error.as_ref())))?
    {
        if read.as_ref().map(|object| &*object.text) != expected {
            let (found, expected) = (describe_read(read.as_ref()), expected.unwrap_or("nothing"));
            return Err(CheckFailure(
                Verdict::Broken,
                format!("{via} returned {found}, expected {expected}"),
            ));
        }
        etag = read.map(|object| object.etag).unwrap_or_default();
    }
    Ok(etag)
}

/// Formats the result of a read for a message.
pub(super) fn describe_read(read: Option<&Object>) -> String {
    read.map_or_else(|| "nothing".to_owned(), |object| format!("'{}'", object.text))
}
