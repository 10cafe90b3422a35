//! Fuzz target for the redaction of URLs in the audit log.

use serde_json::Value;

use super::Event;
use super::redaction::{redact_path, redact_query, redact_url};
use quorate_fuzz::Target;

const URLS: [&str; 3] = [
    "prefix=a%2F&versionId=1&X-Amz-Date=20260101T000000Z&X-Amz-Signature=0123",
    "https://user:password@example.org/a/b?c=d#e",
    "/bucket/key%3FAWSAccessKeyId%3Da%26Signature%3Db",
];

const DICTIONARY: [&str; 10] = ["&", "=", "?", "#", "@", "://", "%3F", "\n", "\u{2028}", "é"];

#[test]
fn audit_redaction() {
    Target::text("audit redaction", URLS.map(str::to_owned), DICTIONARY).run(|input| {
        let text = String::from_utf8_lossy(input);
        let secret = format!("secret{}", text.len());
        let query = redact_query(&format!("{text}&X-Amz-Signature={secret}"));
        assert!(text.contains(&secret) || !query.contains(&secret));
        let redactions = query.matches("REDACTED").count().min(8);
        let event = Event {
            path: redact_path(&text),
            query: Some(query),
            referer: Some(redact_url(&text)),
            ..Event::default()
        };
        let line = event.to_line().unwrap();
        assert_eq!(line.iter().filter(|byte| byte.is_ascii_control()).count(), 1);
        assert_eq!(serde_json::from_slice::<Value>(&line).unwrap()["path"], event.path.as_str());
        redactions.to_string()
    });
}
