//! Sequential checks, which test whether the store honors each kind of condition.
//!
//! Requests rotate through the endpoints, so each condition is evaluated against data written
//! through another endpoint.

use crate::client::Condition;
use crate::types::with_causes;

use super::client::{CheckClient, Ending, Object};
use super::finding::{Finding, Need, Seen, Stopped, Verdict, conclude};

/// Runs all sequential checks. The first check is a prerequisite for all the others.
pub(super) async fn check_all(client: &CheckClient) -> Vec<Finding> {
    let (must, may) = (Need::Required, Need::Optional);
    vec![
        conclude("create if absent", must, create_if_absent(client).await),
        conclude("replace if unchanged", must, replace_if_unchanged(client).await),
        conclude("replace what is not there", must, replace_nothing(client).await),
        conclude("unknown conditions", must, unknown_condition(client).await),
        conclude("delete if unchanged", may, delete_if_unchanged(client).await),
    ]
}

async fn create_if_absent(client: &CheckClient) -> Seen {
    let key = client.key("created");
    done("first create", client.put(&key, text("first"), Condition::Absent).await)?;
    let second = client.put(&key, text("second"), Condition::Absent).await;
    let refusal = refused("an existing object was overwritten", second)?;
    expect(client, &key, Some("first")).await?;
    Ok(format!("second create: {refusal}"))
}

async fn replace_if_unchanged(client: &CheckClient) -> Seen {
    let key = client.key("replaced");
    done("unconditional write", client.put(&key, text("first"), Condition::None).await)?;
    let first = expect(client, &key, Some("first")).await?;
    let fresh = client.put(&key, text("second"), Condition::Matches(&first)).await;
    done("write with the current ETag", fresh)?;
    let stale = client.put(&key, text("third"), Condition::Matches(&first)).await;
    let refusal = refused("a write with a stale ETag succeeded", stale)?;
    expect(client, &key, Some("second")).await?;
    Ok(format!("stale ETag: {refusal}"))
}

async fn replace_nothing(client: &CheckClient) -> Seen {
    let key = client.key("never");
    let etag = "\"0123456789abcdef0123456789abcdef\"";
    let ending = client.put(&key, text("first"), Condition::Matches(etag)).await;
    let refusal = refused("If-Match succeeded on a nonexistent object", ending)?;
    expect(client, &key, None).await?;
    Ok(refusal)
}

/// Checks that an unsupported condition is rejected, not ignored. On writes, S3 supports
/// `If-None-Match` only with `*`.
async fn unknown_condition(client: &CheckClient) -> Seen {
    let key = client.key("kept");
    done("unconditional write", client.put(&key, text("first"), Condition::None).await)?;
    let etag = expect(client, &key, Some("first")).await?;
    let ending = client.put(&key, text("second"), Condition::Differs(&etag)).await;
    let refusal = match refused("If-None-Match with the object's ETag was ignored", ending) {
        Err(Stopped(Verdict::NotServed, kind)) => kind,
        other => other?,
    };
    expect(client, &key, Some("first")).await?;
    Ok(format!("If-None-Match with an ETag: {refusal}"))
}

async fn delete_if_unchanged(client: &CheckClient) -> Seen {
    let key = client.key("deleted");
    done("unconditional write", client.put(&key, text("first"), Condition::None).await)?;
    let first = expect(client, &key, Some("first")).await?;
    done("second write", client.put(&key, text("second"), Condition::None).await)?;
    let stale = client.delete(&key, Condition::Matches(&first)).await;
    let refusal = refused("a delete with a stale ETag succeeded", stale)?;
    let second = expect(client, &key, Some("second")).await?;
    let fresh = client.delete(&key, Condition::Matches(&second)).await;
    done("delete with the current ETag", fresh)?;
    expect(client, &key, None).await?;
    Ok(format!("stale ETag: {refusal}"))
}

fn text(text: &str) -> String {
    text.to_owned()
}

/// Fails the check unless the write took effect.
fn done(what: &str, ending: Ending) -> Result<(), Stopped> {
    match ending {
        Ending::Done => Ok(()),
        Ending::NotMet(kind) => Err(Stopped(Verdict::Broken, format!("{what}: {kind}"))),
        Ending::NotServed(kind) => Err(Stopped(Verdict::NotServed, format!("{what}: {kind}"))),
        Ending::InDoubt(kind) => Err(Stopped(Verdict::Unclear, format!("{what}: {kind}"))),
    }
}

/// Fails the check unless the write was rejected because of its condition. Returns the status and
/// error code of the rejection.
fn refused(otherwise: &str, ending: Ending) -> Seen {
    match ending {
        Ending::Done => Err(Stopped(Verdict::Ignored, otherwise.to_owned())),
        Ending::NotMet(kind) => Ok(kind),
        Ending::NotServed(kind) => Err(Stopped(Verdict::NotServed, kind)),
        Ending::InDoubt(kind) => Err(Stopped(Verdict::Unclear, kind)),
    }
}

/// Fails the check unless every endpoint returns `wanted` for `key`. Returns the object's ETag.
async fn expect(client: &CheckClient, key: &str, wanted: Option<&str>) -> Seen {
    let mut etag = String::new();
    let reads = client.read_everywhere(key).await;
    for (via, read) in
        reads.map_err(|error| Stopped(Verdict::Unclear, with_causes(error.as_ref())))?
    {
        if read.as_ref().map(|object| &*object.text) != wanted {
            let (found, wanted) = (shown(read.as_ref()), wanted.unwrap_or("nothing"));
            return Err(Stopped(
                Verdict::Broken,
                format!("{via} returned {found}, expected {wanted}"),
            ));
        }
        etag = read.map(|object| object.etag).unwrap_or_default();
    }
    Ok(etag)
}

/// Formats the result of a read for a message.
pub(super) fn shown(read: Option<&Object>) -> String {
    read.map_or_else(|| "nothing".to_owned(), |object| format!("'{}'", object.text))
}
