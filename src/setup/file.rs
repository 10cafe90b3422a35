//! The parser of setup files. It checks everything that does not depend on the state of a cluster.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use quorate_registry::settings::Ownership;

use super::bucket_state::BucketState;
use super::error::SetupError;
use super::history::Digest;
use super::input::{Input, Parsed, Problem, join, or_null};
use super::pitfalls::invisible_character;
use super::policies::PublicAccess;
use super::schema::{Entity, Fields, Kind, Source, State};
use super::{identities, targets};

/// The maximum size of a setup file, and of all the values that it refers to together.
pub(super) const BYTES_MAX: usize = 2 << 20;

/// The maximum number of entities and fields. The history of one account must fit into a document.
const ITEMS_MAX: usize = 5_000;

/// A function that returns the value of `env:NAME` or `file:PATH`, or the reason why it cannot.
pub(super) type Resolver<'a> = dyn FnMut(&str) -> Result<String, String> + 'a;

/// The line of each path in a file.
#[derive(Default)]
pub(super) struct Lines(BTreeMap<String, usize>);

/// The contents of a valid setup file.
pub(super) struct Declaration {
    /// The account that owns the buckets and identities, if it is not the root account.
    pub(super) account: Option<String>,
    /// The name that identifies the file instead of its path.
    pub(super) name: Option<String>,
    pub(super) state: State,
    pub(super) lines: Lines,
    /// Whether the text has not even a comment, as after a failed attempt to write it.
    pub(super) is_blank: bool,
    /// The digest of the text.
    pub(super) digest: Digest,
    /// The digest of all declared values, including those from variables and other files.
    pub(super) content: Digest,
    /// The digests of the names and of the values of the variables that the file refers to.
    pub(super) variables: [Digest; 2],
}

impl Lines {
    /// Returns the line of `path`, or else that of the closest table around it.
    pub(super) fn of(&self, mut path: &str) -> Option<usize> {
        while !self.0.contains_key(path) {
            path = &path[..path.rfind(['.', '['])?];
            // The line of a section belongs to another entity.
            path.find('.')?;
        }
        self.0.get(path).copied()
    }

    pub(super) fn error(&self, Problem { path, message }: Problem) -> SetupError {
        SetupError::Invalid { line: self.of(&path), message: format!("{path}: {message}") }
    }

    /// Gives `path` the line of the shorthand at `written`.
    fn alias(&mut self, path: String, written: &str) {
        self.0.extend(self.of(written).map(|line| (path, line)));
    }
}

/// The conversion of TOML into JSON values, which records the line of each value.
struct Conversion {
    /// The offsets of the line feeds.
    breaks: Vec<usize>,
    lines: Lines,
}

impl Conversion {
    fn line_at(&self, offset: usize) -> usize {
        self.breaks.partition_point(|it| *it < offset) + 1
    }

    fn table(&mut self, table: &DeTable<'_>, parent: &str) -> Value {
        let mut entries = Map::new();
        for (key, value) in table {
            let path = join(parent, key.get_ref());
            entries.insert(key.get_ref().to_string(), self.value(value, &path));
            self.lines.0.insert(path, self.line_at(key.span().start));
        }
        Value::Object(entries)
    }

    fn value(&mut self, value: &Spanned<DeValue<'_>>, path: &str) -> Value {
        match value.get_ref() {
            DeValue::String(text) => text.as_ref().into(),
            DeValue::Boolean(flag) => (*flag).into(),
            DeValue::Datetime(time) => time.to_string().into(),
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map_or(json!(f64::MAX), Value::from),
            // Helm writes every number as a float.
            DeValue::Float(number) => {
                let whole = number.as_str().parse::<f64>().ok().map(|it| it.to_string());
                whole.and_then(|it| it.parse::<i64>().ok()).map_or(json!(0.5), Value::from)
            }
            DeValue::Table(table) => self.table(table, path),
            DeValue::Array(items) => {
                let items = items.iter().zip(1..).map(|(item, number)| {
                    let path = format!("{path}[{number}]");
                    self.lines.0.insert(path.clone(), self.line_at(item.span().start));
                    self.value(item, &path)
                });
                items.collect()
            }
        }
    }
}

/// Names what pasting has left in `line`. It never quotes the line, which may be secret.
fn paste_damage(line: &str) -> Option<String> {
    if ["```", "~~~"].iter().any(|it| line.trim().starts_with(it) || line.trim().ends_with(it)) {
        Some("a Markdown fence; remove it".to_owned())
    } else if line.contains(['“', '”', '„', '‘', '’', '«', '»']) {
        Some("typographic quotes; replace them with straight ones".to_owned())
    } else {
        invisible_character(line)
    }
}

/// Returns the error for a file that is not TOML. It starts with the usual cause, if there is one.
fn syntax_error(text: &str, line: Option<usize>, message: &str) -> SetupError {
    let (text, index) = (text.trim_start_matches('\u{feff}'), line.unwrap_or(1) - 1);
    let faulty = text.lines().nth(index).unwrap_or_default();
    let before_value = faulty.split('=').next().unwrap_or_default().trim();
    let cause = if let Some(damage) = paste_damage(faulty) {
        format!("the line has {damage}")
    } else if before_value.starts_with("//") {
        "a comment starts with #".to_owned()
    } else if before_value.starts_with(['{', '-']) || before_value.contains(':') {
        "a setup file is TOML, not YAML or JSON".to_owned()
    } else {
        // The parser may notice the damage only on another line.
        let mut lines = text.lines().zip(1..).filter(|it| !it.0.trim_start().starts_with('#'));
        let other =
            lines.find_map(|(it, at)| Some(format!("; line {at} has {}", paste_damage(it)?)));
        format!("{message}{}", other.unwrap_or_default())
    };
    SetupError::Invalid { line, message: format!("invalid TOML: {cause}") }
}

fn content_of(state: &State) -> Digest {
    Digest::of("", &state.iter().map(|(entity, fields)| json!([entity.path(""), fields])).collect())
}

impl Declaration {
    /// Returns a declaration that has no text.
    pub(super) fn of_state(state: State) -> Self {
        let (lines, content) = (Lines::default(), content_of(&state));
        Self {
            account: None,
            name: None,
            state,
            lines,
            is_blank: false,
            digest: content,
            content,
            variables: <_>::default(),
        }
    }

    /// Parses a file. `resolve` supplies the variables and files that it refers to.
    pub(super) fn parse(text: &str, resolve: &mut Resolver<'_>) -> Result<Self, SetupError> {
        if text.len() > BYTES_MAX {
            return Err(SetupError::without_line("the file is larger than 2 MiB"));
        }
        let breaks = text.match_indices('\n').map(|(offset, _)| offset).collect();
        let mut conversion = Conversion { breaks, lines: Lines::default() };
        let document = DeTable::parse(text).map_err(|error| {
            syntax_error(text, error.span().map(|it| conversion.line_at(it.start)), error.message())
        })?;
        let root = conversion.table(document.get_ref(), "");
        let mut file = Self {
            lines: conversion.lines,
            is_blank: text.trim().is_empty(),
            digest: Digest::of("", &text.into()),
            ..Self::of_state(State::new())
        };
        let read = file.read(&Input { value: &root, path: String::new() }, resolve);
        read.map_err(|mut problem| {
            let line = file.lines.of(&problem.path).and_then(|it| text.lines().nth(it - 1));
            let damage = line.and_then(|it| invisible_character(it.trim_start_matches('\u{feff}')));
            problem.message.extend(damage.map(|it| format!("; the line has {it}")));
            file.lines.error(problem)
        })?;
        file.content = content_of(&file.state);
        if file.state.values().map(|fields| fields.len() + 1).sum::<usize>() > ITEMS_MAX {
            let message = format!("the file has more than {ITEMS_MAX} entities and settings");
            return Err(SetupError::without_line(message));
        }
        Ok(file)
    }

    fn read(&mut self, root: &Input<'_>, resolve: &mut Resolver<'_>) -> Parsed<()> {
        root.only(&[&Kind::ALL.map(Kind::section)[..], &["account", "name"]].concat())?;
        self.account = Some(root.get("account").text()?.to_owned()).filter(|it| !it.is_empty());
        self.name = Some(root.get("name").text()?.to_owned()).filter(|it| !it.is_empty());
        for kind in Kind::ALL {
            for (name, input) in root.get(kind.section()).entries()? {
                self.read_entity(kind.named(name), &input, resolve)?;
            }
        }
        Ok(())
    }

    fn read_entity(
        &mut self,
        entity: Entity,
        input: &Input<'_>,
        resolve: &mut Resolver<'_>,
    ) -> Parsed<()> {
        let mut known: Vec<&str> = entity.kind.fields().iter().map(|it| it.name).collect();
        known.extend(match entity.kind {
            Kind::Bucket => Some("public"),
            Kind::User => Some("secret"),
            Kind::Key => Some("root"),
            _ => None,
        });
        if entity.kind == Kind::Bucket {
            let table = input.entries()?.into_iter().find(|it| it.1.value.is_object());
            if let Some((key, input)) = table.filter(|it| !known.contains(&it.0)) {
                let name = format!("{}.{key}", entity.name);
                return Err(input.problem(format!(
                    "unknown key; for a bucket with a dot in its name, write [buckets.\"{name}\"]"
                )));
            }
        }
        input.only(&known)?;
        let mut fields = Fields::new();
        for field in entity.kind.fields() {
            let input = input.get(field.name);
            if !input.is_absent() {
                let value = resolved(&input, field.name, field.source, resolve)?;
                fields.insert(field.name, canonical(&entity, field.name, &value)?);
            }
        }
        self.expand_shorthands(&entity, input, &mut fields, resolve)?;
        match self.state.insert(entity, fields) {
            None => Ok(()),
            Some(_) => {
                Err(input
                    .problem("the secret of the user with this name already declares this key"))
            }
        }
    }

    /// Converts the keys that are not fields, and checks that the required fields are present.
    fn expand_shorthands(
        &mut self,
        entity: &Entity,
        input: &Input<'_>,
        fields: &mut Fields,
        resolve: &mut Resolver<'_>,
    ) -> Parsed<()> {
        let (public, secret) = (input.get("public"), input.get("secret"));
        match entity.kind {
            Kind::Bucket => {
                BucketState::new(entity)?;
                if !public.is_absent() {
                    let access = PublicAccess::read(&public)?;
                    let policy = access.map(|it| it.policy(&entity.name));
                    if fields.insert("policy", policy.into()).is_some() {
                        return Err(
                            public.problem("'public' sets the policy, so remove it or 'policy'")
                        );
                    }
                    self.lines.alias(entity.path("policy"), &public.path);
                    if access.is_some_and(PublicAccess::writes) {
                        fields.entry("ownership").or_insert(json!(Ownership::BucketOwnerEnforced));
                    }
                }
                if fields.get("object_lock").is_some_and(|it| !it.is_null()) {
                    fields.entry("versioning").or_insert(true.into());
                }
            }
            Kind::Policy if fields.is_empty() => {
                return Err(input.problem("'document' is required"));
            }
            Kind::User if !secret.is_absent() => {
                let key = Kind::Key.named(&entity.name);
                self.lines.alias(key.path(""), &secret.path);
                let value = resolved(&secret, "secret", Source::Secret, resolve)?;
                let value = canonical(&key, "secret", &value);
                let value = value.map_err(|problem| secret.problem(problem.message))?;
                let user = Value::from(entity.name.as_str());
                self.state.insert(key, Fields::from([("user", user), ("secret", value)]));
            }
            // A key without a user has all rights in the account, which must not be the default.
            Kind::Key if input.get("root").flag()? == fields.contains_key("user") => {
                return Err(input.problem("set either 'user', or 'root = true' for all rights"));
            }
            Kind::Key => drop(fields.entry("user").or_insert(Value::Null)),
            _ => {}
        }
        Ok(())
    }
}

/// Returns the value of a field, with the contents of each variable or file in place of its name.
fn resolved(
    input: &Input<'_>,
    field: &str,
    source: Source,
    resolve: &mut Resolver<'_>,
) -> Parsed<Value> {
    if field == "inline_policies" {
        let policy = |(name, it): (&str, Input<'_>)| {
            Ok((name.to_owned(), resolved(&it, "", Source::Text, resolve)?))
        };
        return input
            .entries()?
            .into_iter()
            .map(policy)
            .collect::<Parsed<Map<_, _>>>()
            .map(Value::Object);
    }
    let is_given = |kind: &&str| source != Source::Literal && !input.get(kind).is_absent();
    let Some(kind) = ["env", "file"].into_iter().find(is_given) else {
        return match source == Source::Secret && input.value != "" {
            true => Err(input.problem(
                "a secret must not be in this file; write { env = \"NAME\" } or { file = \"PATH\" }",
            )),
            false => Ok(input.value.clone()),
        };
    };
    input.only(&[kind, "dialect"])?;
    let text = resolve(&format!("{kind}:{}", input.get(kind).required()?));
    let text = text.map_err(|reason| input.problem(reason))?;
    Ok(match input.get("dialect").value {
        Value::Null => text.into(),
        dialect => json!({ "dialect": dialect, "text": text }),
    })
}

/// Checks a value, and returns the form that the same setting has when it is read from the registry.
fn canonical(entity: &Entity, field: &'static str, value: &Value) -> Parsed<Value> {
    let input = entity.input(field, value);
    let value = match entity.kind {
        Kind::Target => targets::canonical(field, &input)?,
        Kind::Bucket => {
            let mut bucket = BucketState::new(entity)?;
            bucket.set(field, &input)?;
            bucket.get(field)
        }
        _ => identities::canonical(entity, field, &input)?,
    };
    Ok(or_null(value))
}
