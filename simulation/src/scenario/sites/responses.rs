//! The judgement of each response. A failure needs a fault that explains it, and an answer needs a
//! write in the ledger that explains it.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use http::Method;

use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;

use super::features::{DAY, EXPIRY_DAYS, NONCURRENT_DAYS};
use super::ledger::{Action, Write};
use super::workload::{PutStyle, terms_at};
use super::{BUCKET, Run};
use crate::sites::Site;

/// The gateway and the start of a request to [`BUCKET`].
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) site: &'a Site,
    /// The argument of [`Site::client`].
    pub(super) member: u64,
    pub(super) started: Duration,
}

/// A key as one site served it to a request.
#[derive(Clone, Copy)]
pub(super) struct Observation<'a> {
    pub(super) key: &'a str,
    pub(super) server: &'a str,
    pub(super) started: Duration,
}

impl Attempt<'_> {
    pub(super) fn server(&self, response: &HttpResponse) -> String {
        response.header("x-quorate-served-by").unwrap_or(self.site.name.to_owned())
    }
}

/// Returns the status and the body of a response, or the reason why there is none.
pub(super) fn describe(response: &anyhow::Result<HttpResponse>) -> String {
    match response {
        Ok(it) => {
            let message = it.elements("Message").pop();
            let message = message.unwrap_or_else(|| String::from_utf8_lossy(&it.body).into_owned());
            format!("{}: {message:.400}", it.kind())
        }
        Err(error) => format!("{error:#}"),
    }
}

/// Returns whether a response reports on the data, as opposed to a failure of the server.
pub(super) fn is_answer(response: &HttpResponse) -> bool {
    // The clients' clocks are correct, so a skew is the fault of the server.
    !response.status.is_server_error() && response.kind() != "403 RequestTimeTooSkewed"
}

impl Run {
    /// Returns the response if it is an answer. Otherwise, checks that a fault explains the failure.
    pub(super) fn answer<'a>(
        &self,
        (attempt, request): (Attempt<'_>, &str),
        response: &'a anyhow::Result<HttpResponse>,
    ) -> Option<&'a HttpResponse> {
        let answer = response.as_ref().ok().filter(|it| is_answer(it));
        if self.must_succeed(attempt) {
            self.count("required");
            if answer.is_none() {
                let (site, failure) = (attempt.site.name, describe(response));
                self.judge(Err(anyhow!(
                    "I17: a healthy gateway of {site} failed {request}: {failure}"
                )));
            }
        }
        answer
    }

    fn must_succeed(&self, Attempt { site, member, started }: Attempt<'_>) -> bool {
        let ledger = self.ledger.borrow();
        let is_healthy = match &ledger.faulty {
            None => true,
            Some((at, nodes)) if *at == site.name => !nodes.contains(&site.member(member)),
            // The gateway of a forwarded request may be any node of the home.
            Some((at, _)) => self.home().is_ok_and(|home| home.name != *at),
        };
        is_healthy && ledger.calm_since.is_some_and(|since| since <= started)
    }

    pub(super) async fn read(&self, attempt: Attempt<'_>, key: &str) -> anyhow::Result<()> {
        let client = attempt.site.client(attempt.member);
        let response = client.s3(BUCKET, S3Request::new(Method::GET, key)).await;
        let Some(answer) = self.answer((attempt, "a GET"), &response) else { return Ok(()) };
        let seen = Observation { key, server: &attempt.server(answer), started: attempt.started };
        self.count("reads");
        match answer.kind().as_str() {
            "200" => Box::pin(self.check_read(seen, answer)).await,
            "404 NoSuchKey" => self.check_absent(seen, "a GET"),
            _ => bail!("I9: a GET of {key} was rejected with {}", describe(&response)),
        }
    }

    pub(super) async fn list(&self, attempt: Attempt<'_>) -> anyhow::Result<()> {
        let request = S3Request::bucket(Method::GET).query("list-type", "2");
        let response = attempt.site.client(attempt.member).s3(BUCKET, request).await;
        let Some(answer) = self.answer((attempt, "a listing"), &response) else { return Ok(()) };
        ensure!(answer.status.is_success(), "I9: a listing got {}", describe(&response));
        let (listed, etags) = (answer.elements("Key"), answer.elements("ETag"));
        ensure!(listed.is_sorted_by(|a, b| a < b), "I5: a listing is out of order: {listed:?}");
        let (server, started) = (&attempt.server(answer), attempt.started);
        self.count("listings");
        for (key, etag) in listed.iter().zip(&etags) {
            self.check_present(Observation { key, server, started }, Some(etag), "a listing")?;
        }
        for key in self.keys().iter().filter(|key| !listed.contains(key)) {
            self.check_absent(Observation { key, server, started }, "a listing")?;
        }
        Ok(())
    }

    /// Checks the answer to a write whose outcome is already in the ledger.
    pub(super) fn check_write(
        &self,
        attempt: Attempt<'_>,
        (write, style): (&Write, PutStyle),
        answer: &HttpResponse,
    ) -> anyhow::Result<()> {
        let (key, started) = (write.key.as_str(), attempt.started);
        let seen = Observation { key, server: &attempt.server(answer), started };
        let ledger = self.ledger.borrow();
        let is_disturbed = ledger.calm_since.is_none();
        let is_raced = self.features.expires(key)
            || ledger.of(key).any(|it| it.id != write.id && !self.is_known(it, seen));
        let is_explained = match (write.action, style, answer.kind().as_str()) {
            (Action::Put(_), PutStyle::IfAbsent, "200") => {
                return self.check_absent(seen, "a conditional PUT");
            }
            _ if answer.status.is_success() => true,
            (Action::Put(_), PutStyle::IfAbsent, "412 PreconditionFailed") => {
                return self.check_present(seen, None, "a conditional PUT");
            }
            (
                Action::Put(_),
                PutStyle::IfAbsent | PutStyle::Append,
                "409 ConditionalRequestConflict",
            ) => is_raced,
            // The offset may come from a read at the receiving site.
            (Action::Put(_), PutStyle::Append, "400 InvalidWriteOffset" | "404 NoSuchKey") => {
                let local = Observation { server: attempt.site.name, ..seen };
                is_raced || ledger.of(key).any(|it| !self.is_known(it, local))
            }
            // A plaintext object cannot grow while new data must be encrypted.
            (Action::Put(_), PutStyle::Append, "400 EncryptionTypeMismatch") => {
                ["default-encryption", "encrypt-all"].iter().any(|it| self.commands.has_changed(it))
            }
            // Uploads do not follow a bucket to its new home.
            (Action::Put(_), PutStyle::Multipart, "404 NoSuchUpload") => is_disturbed,
            (Action::DeleteVersion, _, "403 AccessDenied") => ledger.of(key).any(|it| {
                it.version == write.version && matches!(it.action, Action::Hold | Action::Retain)
            }),
            (
                Action::Tag | Action::Retain | Action::Hold | Action::Release,
                _,
                "404 NoSuchKey" | "404 NoSuchVersion" | "405 MethodNotAllowed",
            ) => match self.features.keeps_versions() {
                true => self.may_lack_version(seen, write),
                false => return self.check_absent(seen, "a change of tags"),
            },
            _ => false,
        };
        let body = String::from_utf8_lossy(&answer.body);
        let is_over_quota = self.commands.has_changed("quota")
            && ledger.faulty.is_none()
            && (body.contains("QuotaExceeded") || body.contains("quota_exceeded"));
        ensure!(
            is_explained || is_over_quota,
            "I9: nothing explains {} for {style:?} {write:?}: {body}",
            answer.kind()
        );
        Ok(())
    }

    /// Returns whether no site has entered a later term than that of `write`.
    pub(super) fn is_of_latest_term(&self, write: &Write) -> bool {
        self.sites().iter().flat_map(terms_at).all(|term| term <= *write.terms.start())
    }

    /// Returns whether the server certainly had `write` when the request started.
    fn is_known(&self, write: &Write, seen: Observation<'_>) -> bool {
        let ledger = self.ledger.borrow();
        let is_local = write.site == seen.server && self.is_of_latest_term(write);
        let is_shared = ledger.has_audit_in(write.time.end..seen.started);
        write.is_acknowledged()
            && write.time.end < seen.started
            && (is_local || (is_shared && !ledger.saved.contains(&write.id)))
    }

    fn may_lack_version(&self, seen: Observation<'_>, change: &Write) -> bool {
        let ledger = self.ledger.borrow();
        !ledger.of(seen.key).filter(|it| it.is_put() && it.version == change.version).any(|put| {
            let is_old = put.time.start + DAY * NONCURRENT_DAYS <= self.now();
            self.is_known(put, seen)
                && !ledger.may_be_undone(put)
                && !(is_old && self.features.expires(seen.key))
        })
    }

    /// Checks that the key may have had no current object.
    fn check_absent(&self, seen: Observation<'_>, request: &str) -> anyhow::Result<()> {
        let (ledger, expires) = (self.ledger.borrow(), self.features.expires(seen.key));
        let may_be_gone = |put: &Write| {
            let mut rivals =
                ledger.of(seen.key).filter(|it| it.id != put.id && !put.supersedes(it));
            rivals.any(|it| it.action == Action::Delete || (expires && it.is_put()))
                || ledger.may_be_undone(put)
                || (expires && put.time.start + DAY * EXPIRY_DAYS <= self.now())
        };
        let put = ledger
            .of(seen.key)
            .find(|it| it.is_put() && self.is_known(it, seen) && !may_be_gone(it));
        ensure!(put.is_none(), "I9: {request} at {} found no object after {put:?}", seen.server);
        Ok(())
    }

    /// Checks that the key may have had a current object, with `etag` if it is given.
    fn check_present(
        &self,
        seen: Observation<'_>,
        etag: Option<&str>,
        request: &str,
    ) -> anyhow::Result<()> {
        let ledger = self.ledger.borrow();
        let is_possible = ledger.of(seen.key).any(|put| {
            put.is_put()
                && etag.zip(put.etag.as_deref()).is_none_or(|(quoted, own)| quoted.contains(own))
                && self.replacement_of(put, seen).is_none()
        });
        ensure!(
            is_possible,
            "I4: {request} at {} found a former {} {etag:?}",
            seen.server,
            seen.key
        );
        Ok(())
    }

    /// Returns a write that the server had to prefer to `put`.
    pub(super) fn replacement_of(&self, put: &Write, seen: Observation<'_>) -> Option<Write> {
        let ledger = self.ledger.borrow();
        // The deletion of a version makes an older one current, and those between may have expired.
        let is_undone = |newer: &Write| match self.features.expires(seen.key) {
            true => ledger.of(seen.key).any(|it| !it.precedes(newer) && ledger.may_be_undone(it)),
            false => ledger.may_be_undone(newer),
        };
        let mut newer = ledger.of(seen.key).filter(|it| it.replaces() && it.supersedes(put));
        let is_local = |it: &Write| it.site == seen.server && it.time.end < seen.started;
        newer.find(|it| (is_local(it) || self.is_known(it, seen)) && !is_undone(it)).cloned()
    }
}
