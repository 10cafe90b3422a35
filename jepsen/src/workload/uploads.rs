//! The multipart workload. Clients upload objects in parts under a few keys. Each upload is then
//! completed once, completed twice, or aborted. Some writes are plain PUTs.

use super::worker::{Completion, Target, Worker};
use crate::content::{BodySizes, PART_BYTES};
use crate::history::Operation;

const KEYS: u64 = 6;

fn key(number: u64) -> String {
    format!("m{number}")
}

impl Worker {
    pub(super) async fn multipart_step(&mut self, node: usize) {
        let key = key(self.draw(KEYS));
        let at = Target { node, bucket: self.bucket(), key: &key };
        match self.draw(100) {
            0..50 => {
                self.get(at, BodySizes::Parts, None).await;
            }
            50..60 => {
                self.put(at, BodySizes::Parts).await;
            }
            _ => self.upload(at).await,
        }
    }

    pub(super) async fn read_uploads(&mut self, node: usize) {
        for number in 0..KEYS {
            let key = key(number);
            let at = Target { node, bucket: self.bucket(), key: &key };
            self.get(at, BodySizes::Parts, None).await;
        }
    }

    /// Performs a multipart upload, sending each request to a random node.
    async fn upload(&mut self, at: Target<'_>) {
        let client = self.ground().client.clone();
        let path = at.path();
        let operation = self.operation("mpu-create", at);
        self.invoke(&operation);
        let s3 = self.ground().locations[at.node - 1].s3;
        let outcome = client.create_upload(s3, &path).await;
        let Completion::Ok(upload) = self.record_completion(operation, outcome, |_, _| ()) else {
            return;
        };
        let number = self.ground().next_write();
        let body = BodySizes::Parts.of(number).bytes();
        let mut etags = Vec::new();
        let mut from = 0;
        while from < body.len() {
            let part = body.slice(from..body.len().min(from + PART_BYTES));
            from += part.len();
            let at = self.on_random_node(at);
            let operation = self.operation("mpu-part", at);
            self.invoke(&operation);
            let s3 = self.ground().locations[at.node - 1].s3;
            let part_target = (path.as_str(), upload.as_str(), etags.len() + 1);
            let outcome = client.upload_part(s3, part_target, part).await;
            let Completion::Ok(etag) = self.record_completion(operation, outcome, |_, _| ()) else {
                return;
            };
            etags.push(etag);
        }
        if self.draw(10) == 0 {
            self.abort(at, &upload).await;
            return;
        }
        let mut operation = self.operation("mpu-complete", at);
        operation.value = number.into();
        operation.bytes = Some(body.len());
        let ended = self.complete(operation, at, (&upload, &etags)).await;
        // Repeat the completion, as a client does after a lost response. The repetition must change
        // nothing.
        if !matches!(ended, Completion::Fail) && self.draw(4) == 0 {
            let operation = self.operation("mpu-complete-again", at);
            let again = self.complete(operation, at, (&upload, &etags)).await;
            if let (Completion::Ok(one), Completion::Ok(other)) = (&ended, &again)
                && one != other
            {
                let context = self.ground();
                context.violation(format!(
                    "upload {upload} was completed with two different ETags: {one:?} and {other:?}"
                ));
            }
        }
    }

    async fn complete(
        &mut self,
        mut operation: Operation,
        at: Target<'_>,
        (upload, etags): (&str, &[String]),
    ) -> Completion<Option<String>> {
        let at = self.on_random_node(at);
        operation.node = Some(at.node);
        operation.process = self.process();
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.complete_upload(s3, (&at.path(), upload), etags).await;
        self.record_completion(operation, outcome, |operation, etag| {
            operation.etag.clone_from(etag)
        })
    }

    async fn abort(&mut self, at: Target<'_>, upload: &str) {
        let at = self.on_random_node(at);
        let operation = self.operation("mpu-abort", at);
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.abort_upload(s3, (&at.path(), upload)).await;
        self.record_completion(operation, outcome, |_, ()| ());
    }
}
