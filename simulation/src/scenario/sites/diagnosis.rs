//! The state of all clusters after a violation, which ends the log of a failed run.

use serde_json::Value;

use super::audit::list_versions;
use super::operator::placement_at;
use super::{BUCKET, Run, SECOND_BUCKET};
use crate::sites::Site;

/// The admin requests, each with a JSON pointer to the useful part of its response.
const REPORTS: [(&str, &str); 6] = [
    ("STATUS -", "/health/findings"),
    ("WORKERS -", "/workers"),
    ("LIST_SITES -", ""),
    ("LIST_PLACEMENTS -", ""),
    ("REPLICATION -", "/replications"),
    ("REPLICATION_VERIFICATION data", "/targets"),
];

impl Run {
    pub(super) async fn diagnose(&self) {
        if self.violations.borrow().is_empty() {
            return;
        }
        for site in self.deployment.clusters.iter().filter(|site| site.node().is_ok()) {
            Box::pin(self.note_state(site)).await;
        }
    }

    async fn note_state(&self, site: &Site) {
        let note = |text: String| self.note(&format!("state of {}: {text}", site.name));
        for (request, pointer) in REPORTS {
            let text = self
                .commands
                .observe(site, 0, request)
                .await
                .unwrap_or_else(|error| error.to_string());
            let mut report: Value = serde_json::from_str(&text).unwrap_or_else(|_| text.into());
            if let Some(Value::Array(workers)) = report.get_mut("workers") {
                workers.retain(|worker| !worker["error"].is_null());
            }
            note(format!("{request} {}", report.pointer(pointer).unwrap_or(&report)));
        }
        for bucket in [BUCKET, SECOND_BUCKET] {
            note(format!("{bucket} has {:?}", placement_at(site, bucket).ok()));
        }
        for listed in list_versions(site, BUCKET).await.unwrap_or_default() {
            let (head, rank) = (&listed.head, if listed.is_latest { "current" } else { "older" });
            let contents = if listed.is_marker { "marker" } else { head.etag.as_str() };
            let (lock, tags) = (head.lock, &head.settings.tags);
            note(format!("{:?} {} {rank} {contents} {lock:?} {tags:?}", head.key, listed.id));
        }
    }
}
