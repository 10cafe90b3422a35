//! Tests of target URLs, ARNs and allow lists.

use proptest::prelude::{ProptestConfig, prop_assert, prop_assert_eq, proptest};
use proptest::test_runner::RngSeed;

use crate::records::BucketRecord;
use crate::settings::policy::AccountNumber;
use quorate_cluster::tables::Level;

use super::{Target, TargetUrl, parse_target_arn};

fn url(text: &str) -> TargetUrl {
    text.parse().unwrap()
}

#[test]
fn broker_urls_name_their_servers_and_destination() {
    let kafka = url("kafka://u:p%40ss@a,[::1]:19092/events?sasl=scram-sha-512");
    assert_eq!(kafka.servers(), [("a".to_owned(), 9092), ("[::1]".to_owned(), 19092)]);
    assert_eq!((kafka.password(), kafka.resource().as_str()), (Some("p@ss"), "events"));
    assert_eq!(url("nats://h?subject=a.b").resource(), "a.b");
    assert_eq!(url("amqps://h/%2F?queue=q").resource(), "/");
}

#[test]
fn invalid_urls_are_rejected_with_the_cause() {
    for (text, cause) in [
        ("ftp://h/x", "must start with"),
        ("http://", "host or port"),
        ("http://a,b/", "exactly one host"),
        ("kafka://h:9092", "no topic"),
        ("kafka://h/t?acks=0", "only topic, sasl"),
        ("kafka://u@h/t", "USER:PASSWORD"),
        ("nats://h/a.*", "wildcard"),
        ("nats://h/a?jetstream=maybe", "auto, on, off"),
        ("amqp://h/v", "neither a queue nor an exchange"),
        ("amqp://h?queue=q&exchange=e", "excludes"),
    ] {
        let message = text.parse::<TargetUrl>().unwrap_err().to_string();
        assert!(message.contains(cause), "{text}: {message}");
    }
}

#[test]
fn secrets_in_urls_are_not_shown() {
    assert_eq!(url("amqp://u:p@h/v?queue=q").to_string(), "amqp://u:***@h/v?queue=q");
    assert_eq!(url("nats://token@h/s").to_string(), "nats://***@h/s");
    assert_eq!(format!("{:?}", url("https://h/hook?code=s")), "https://h/***?***");
    assert_eq!(url("https://token:@h/").to_string(), "https://***@h/");
}

#[test]
fn arns_of_aws_and_minio_name_a_target() {
    assert_eq!(parse_target_arn(&Target::new("t", url("http://h")).arn()), Some(("t", None)));
    assert_eq!(parse_target_arn("arn:minio:sqs::_:webhook"), Some(("_", Some("webhook"))));
    assert_eq!(parse_target_arn("arn:aws:lambda:r:1:function:t"), Some(("t", None)));
    assert_eq!(parse_target_arn("arn:aws:s3:::t"), Some(("t", Some("s3"))));
    assert_eq!(parse_target_arn("http://h:1:2:3:4"), None);
}

#[test]
fn allow_list_matches_names_patterns_and_accounts() {
    let bucket = BucketRecord::example(Level::Strong);
    let allows = |entry: &str| {
        Target { allow: vec![entry.to_owned()], ..Target::new("t", url("http://h")) }
            .allows(&bucket)
    };
    let own = format!("account:{}", AccountNumber::of(&bucket.owner.0));
    assert!(["bucket", "b*", "*", "b*ck*t", own.as_str()].into_iter().all(allows));
    assert!(!["buck", "b*x*t", "account:000000000001"].into_iter().any(allows));
    assert!(!super::access::matches_pattern("ab*ba", "aba"));
}

#[test]
fn names_and_patterns_match_only_the_buckets_of_their_accounts() {
    let bucket = BucketRecord::example(Level::Strong);
    let allows = |entry: &str, owner: &str| {
        let (allow, owners) = (vec![entry.to_owned()], vec![AccountNumber::of(owner).to_string()]);
        Target { allow, owners, ..Target::new("t", url("http://h")) }.allows(&bucket)
    };
    assert!(allows("b*", &bucket.owner.0) && allows("*", "another"));
    assert!(!["bucket", "b*", "**"].into_iter().any(|entry| allows(entry, "another")));
    assert!(!Target::new("t", url("http://h")).allows(&bucket));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), ..ProptestConfig::default() })]

    #[test]
    fn any_url_round_trips_and_hides_its_password(
        scheme in "https?|kafka|nats|amqps?",
        password in "[a-z%:@]{0,4}",
        rest in "[a-z\\[\\]:,0-9]{0,6}(/[a-z.%é]{0,5})?(\\?(queue|topic|x)=[a-z%&]{0,4})?",
    ) {
        let text = format!("{scheme}://u:HUNTER{password}@{rest}");
        match text.parse::<TargetUrl>() {
            Ok(parsed) => {
                prop_assert!(!parsed.to_string().contains("HUNTER"));
                prop_assert_eq!(String::from(parsed), text);
            }
            Err(error) => prop_assert!(!error.to_string().contains("HUNTER")),
        }
    }
}
