//! Tests of the parser and of the rules that protect later changes.

use proptest::prelude::{any, prop, proptest};
use serde_json::Value;

use super::author::{Author, Edition};
use super::error::SetupError;
use super::file::Declaration;
use super::history::{Digest, History, PendingSecrets};
use super::plan::{Action, EntityPlan, Mode, Planner, Reason};
use super::render::is_secret;
use super::schema::{Kind, State};
use super::{export, outcome};

pub(super) const EXAMPLE: &str = include_str!("../../tests/fixtures/setup.toml");

const COMMAND: Mode = Mode::Command { prune: false, force: false };

/// Parses a file in which each variable has the value `value-of-NAME`.
pub(super) fn parse(text: &str) -> Result<Declaration, SetupError> {
    Declaration::parse(text, &mut |reference| match reference.split_once(':') {
        Some(("env", "HOOK_URL")) => Ok("http://127.0.0.1:9/hook".to_owned()),
        Some(("env", name)) => Ok(format!("value-of-{name}")),
        _ => Err("no such file".to_owned()),
    })
}

/// Asserts that a state, without its secrets and defaults, survives an export.
pub(super) fn assert_round_trip(state: &State) {
    let text: String = state.iter().map(|(entity, fields)| export::table(entity, fields)).collect();
    let visible = |state: &State| {
        let mut state = state.clone();
        for (entity, fields) in &mut state {
            fields.retain(|field, value| {
                let is_default = *field == "replicas" && *value == 3;
                !value.is_null() && !is_default && !is_secret(entity, field, value)
            });
        }
        state
    };
    let parsed = parse(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    assert_eq!(visible(&parsed.state), visible(state), "{text}");
}

/// A registry that stores whatever a plan writes.
#[derive(Default)]
struct Cluster {
    state: State,
    history: History,
    /// The number of applied files, which serves as the clock.
    step: u64,
}

impl Cluster {
    fn apply(&mut self, text: &str, mode: Mode) -> Vec<EntityPlan> {
        self.step += 1;
        let (file, now) = (parse(text).unwrap(), 1_800_000_000_000 + self.step);
        let edition = Edition { file: &file, path: Some("/setup.toml"), mtime: now };
        self.history.author = match mode {
            Mode::Command { .. } => Author::of_command(edition, &self.history, now),
            _ => Author::of_start(edition, &self.history, "node".to_owned(), now),
        };
        let planner = Planner {
            history: &self.history,
            mode,
            bucket_defaults: <_>::default(),
            restrictions: Vec::new(),
        };
        let plans = planner.plan(&file.state, &self.state);
        for plan in plans.iter().filter(|it| it.changes_registry()) {
            let fields = self.state.entry(plan.entity.clone()).or_default();
            fields.extend(plan.writes().map(|(field, value)| (field, value.clone())));
            if plan.action == Some(Action::Delete) {
                self.state.remove(&plan.entity);
            }
        }
        outcome::record(&mut self.history, &plans);
        outcome::record_start(&mut self.history, &plans);
        plans
    }
}

#[test]
fn every_field_survives_an_export() {
    let state = parse(EXAMPLE).unwrap().state;
    for kind in [Kind::Bucket, Kind::User, Kind::Key] {
        for field in kind.fields() {
            let has = |(entity, fields): (&super::schema::Entity, &super::schema::Fields)| {
                entity.kind == kind && fields.contains_key(field.name)
            };
            assert!(state.iter().any(has), "the example lacks {}", field.name);
        }
    }
    assert_round_trip(&state);
}

#[test]
fn errors_name_the_line_and_the_cause() {
    for (text, expected) in [
        (
            "[buckets.site]\n\nversoning = true",
            "line 3: buckets.site.versoning: unknown key; did you mean 'versioning'?",
        ),
        ("[buckets.Site]", "line 1: buckets.Site: "),
        ("[buckets.example.com]", "write [buckets.\"example.com\"]"),
        ("buckets:\n  site: {}", "TOML, not YAML"),
        ("```toml\n[buckets.site]", "Markdown fence"),
        ("[buckets.site]\npublic = “list”", "line 2: invalid TOML"),
        (
            "[buckets.site]\n[[buckets.site.lifecycle]]\nexpire_days = 1\n[[buckets.site.lifecycle]]\nexpire_days = 0",
            "line 4: buckets.site.lifecycle[2]: ",
        ),
        (
            "[buckets.site]\nlifecycle = [{ expire_days = 1.5 }]",
            "line 2: buckets.site.lifecycle[1].expire_days: expected a whole",
        ),
        (
            "[buckets.site]\ncors = { origins = '*', methods = 'PATCH' }",
            "line 2: buckets.site.cors: Found unsupported HTTP method",
        ),
        (
            "[buckets.site]\nnotifications = { target = 'a', events = 's3:Put' }",
            "The event is not supported for notifications (\"s3:Put\")",
        ),
        (
            "[users.app]\nsecret = 'hunter2-hunter2'",
            "line 2: users.app.secret: a secret must not be in this file",
        ),
        ("[users.app]\n\nsecret = { file = 'x' }", "line 3: users.app.secret: no such file"),
        ("[users.app]\nbuckets = { site = 'rw' }", "line 2: users.app.buckets.site: expected"),
        ("[keys.ABC]\nsecret = { env = 'A' }", "line 1: keys.ABC: set either 'user'"),
        ("[policies.p]\ndocument = '{}'", "line 2: policies.p.document: "),
    ] {
        let message = parse(text).err().unwrap().to_string();
        assert!(message.contains(expected) && !message.contains("hunter2"), "{text}: {message}");
    }
}

/// Stored histories hold digests of these texts, so another text would look like a changed file.
#[test]
fn the_recorded_form_of_rules_is_stable() {
    let state = parse(EXAMPLE).unwrap().state;
    for (bucket, field, expected) in [
        (
            "example.com",
            "cors",
            r#"[{"headers":["*"],"max_age_seconds":600,"methods":["GET","PUT"],"origins":["https://*.example.com"]}]"#,
        ),
        (
            "example.com",
            "website",
            r#"{"error":"404.html","index":"index.html","rules":[{"prefix":"old/","replace_prefix":""}]}"#,
        ),
        (
            "media",
            "notifications",
            r#"[{"events":["s3:ObjectCreated:*"],"prefix":"new scans+/","target":"hook"}]"#,
        ),
        (
            "media",
            "replication",
            r#"[{"delete_markers":true,"prefix":"keep/","priority":2,"target":"mirror"}]"#,
        ),
        (
            "media",
            "lifecycle",
            concat!(
                r#"[{"expire_days":30,"larger_than":"1 KiB","prefix":"a&b<c>/","tags":{"kind":"log"},"#,
                r#""transitions":[{"class":"GLACIER_IR","days":7}]},"#,
                r#"{"abort_uploads_days":2,"expire_delete_markers":true,"id":"versions","#,
                r#""noncurrent_expire_days":14,"noncurrent_keep":3},"#,
                r#"{"disabled":true,"expire_date":"2040-01-31T00:00:00.000Z"}]"#
            ),
        ),
        ("vault", "object_lock", r#"{"days":1,"mode":"governance"}"#),
    ] {
        assert_eq!(state[&Kind::Bucket.named(bucket)][field].to_string(), expected);
    }
}

#[test]
fn quotes_around_the_numbers_of_a_rule_make_no_difference() {
    let state = |rule: &str| parse(&format!("[buckets.site]\nlifecycle = {rule}")).unwrap().state;

    assert_eq!(
        state("{ prefix = 2030, expire_days = '7', noncurrent_keep = false }"),
        state("{ prefix = '2030', expire_days = 7 }")
    );
}

#[test]
fn a_tag_called_env_is_not_a_variable() {
    let state = parse("[buckets.site]\ntags = { env = 'prod' }").unwrap().state;
    assert_eq!(state[&Kind::Bucket.named("site")]["tags"]["env"], "prod");
}

#[test]
fn only_force_restores_a_revoked_secret() {
    let (file, key) = ("[users.app]\nsecret = { env = 'A' }", Kind::Key.named("app"));
    let mut cluster = Cluster::default();
    cluster.apply(file, Mode::Startup);
    cluster.state.remove(&key);
    for mode in [Mode::Startup, COMMAND, Mode::Command { prune: true, force: false }] {
        assert_eq!(cluster.apply(file, mode)[1].action, Some(Action::Keep(Reason::Revoked)));
    }
    cluster.apply(file, Mode::Command { prune: false, force: true });
    assert_eq!(cluster.state[&key]["secret"], "value-of-A");
}

#[test]
fn pruning_removes_only_what_a_file_declared() {
    let (site, mut cluster) = (Kind::Bucket.named("site"), Cluster::default());
    cluster.apply("[buckets.site]\npublic = true\nquota = 9\n[buckets.old]", Mode::Startup);
    cluster.state.insert(Kind::Bucket.named("manual"), <_>::default());
    cluster.state.get_mut(&site).unwrap().insert("quota", 7.into());
    cluster.apply("[buckets.site]", COMMAND);
    assert_eq!(cluster.state.len(), 3);

    cluster.apply("[buckets.site]", Mode::Command { prune: true, force: false });

    assert_eq!(
        cluster.state.keys().map(|it| it.name.as_str()).collect::<Vec<_>>(),
        ["manual", "site"]
    );
    assert_eq!(cluster.state[&site]["policy"], Value::Null);
    assert_eq!(cluster.state[&site]["quota"], 7);
}

#[test]
fn an_omission_lifts_no_restriction() {
    let statement = |effect| {
        format!(
            r#"{{"Action":"s3:*","Effect":"{effect}","Principal":"*","Resource":"arn:aws:s3:::site/*"}}"#
        )
    };
    let policy =
        |statements: &str| format!(r#"{{"Statement":[{statements}],"Version":"2012-10-17"}}"#);
    let both = policy(&format!("{},{}", statement("Allow"), statement("Deny")));
    let (file, mut cluster) =
        (format!("[buckets.site]\nencryption = true\npolicy = '{both}'"), Cluster::default());
    cluster.apply(&file, Mode::Startup);

    cluster.apply("[buckets.site]", Mode::Startup);

    let site = &cluster.state[&Kind::Bucket.named("site")];
    assert_eq!(site["policy"], policy(&statement("Deny")));
    assert_eq!(site["encryption"], true);
    cluster.apply(&file, Mode::Startup);
    assert_eq!(cluster.state[&Kind::Bucket.named("site")]["policy"], both);
}

#[test]
fn a_secret_counts_as_used_if_the_account_changed_after_its_intent() {
    let [before, after] = [1, 2].map(|revision| Digest::of("", &revision.into()));
    for (account, expected) in [(before, Action::Create), (after, Action::Keep(Reason::Revoked))] {
        let mut cluster = Cluster::default();
        let secrets = [("app".to_owned(), Digest::of("secret", &"value-of-A".into()))].into();
        cluster.history.pending = Some(PendingSecrets { account: before, secrets });
        cluster.history.settle(account);
        let plans = cluster.apply("[users.app]\nsecret = { env = 'A' }", Mode::Startup);
        assert_eq!(plans[1].action, Some(expected));
    }
}

#[test]
fn a_full_history_forgets_pruned_settings_before_secrets() {
    let (mut history, key) = (History::default(), Kind::Key.named("KEY"));
    history.record(&key, "secret", &"revoked".into());
    history.release(&key, "secret");
    for bucket in (0..30_000).map(|it| Kind::Bucket.named(&format!("branch-{it}"))) {
        history.record(&bucket, "lifecycle", &1.into());
        history.release(&bucket, "lifecycle");
    }
    history.shrink();
    assert!(serde_json::to_vec(&history).unwrap().len() < 1 << 20);
    assert_eq!(history.of(&key, "secret").applied.len(), 1);
}

proptest! {
    /// Nodes start with any of six files, and an operator changes or deletes the key in between.
    #[test]
    fn a_start_keeps_an_operators_values_and_reports_what_it_skips(
        steps in prop::collection::vec((0..5_u8, 0..6_u8, any::<bool>()), 1..30),
    ) {
        let (key, mut cluster) = (Kind::Key.named("KEY"), Cluster::default());
        let mut seen = Vec::new();
        for (step, number, flag) in steps {
            let file = format!("[keys.KEY]\nroot = true\nsecret = {{ env = 'S{}' }}\nname = 'n{}'", number % 3, number / 3);
            let before = cluster.state.clone();
            match step {
                0 => drop(cluster.state.remove(&key)),
                1 => cluster.state.values_mut().for_each(|it| drop(it.insert(if flag { "secret" } else { "name" }, "manual".into()))),
                _ => {
                    let plans = cluster.apply(&file, if step == 2 { COMMAND } else { Mode::Startup });
                    let manual = |state: &State| state.values().flat_map(|it| it.values()).filter(|it| *it == "manual").count();
                    if step > 2 {
                        assert_eq!(manual(&cluster.state), manual(&before));
                        let is_skipped = |it: &EntityPlan| it.action.iter().chain(it.fields.iter().map(|it| &it.action)).any(|it| matches!(it, Action::Keep(_)));
                        let has_file = parse(&file).unwrap().state[&key].iter().all(|(field, value)| cluster.state.get(&key).is_some_and(|it| it[field] == *value));
                        assert_eq!(plans.iter().any(is_skipped), !has_file);
                        assert_eq!(cluster.state.is_empty(), before.is_empty() && !seen.is_empty());
                    }
                    seen.push(number);
                }
            }
        }
    }
}
