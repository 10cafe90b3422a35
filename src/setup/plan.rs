//! The rules that decide which differences between a file and the registry are written. This module
//! performs no I/O.
//!
//! # Invariants
//! 1. A starting node writes a value only if no file has declared it before, if the field still has
//!    the value that a file last gave it, and if no newer file has declared that field.
//! 2. Only [`Mode::Command`] with `force` gives a key a secret that the key has had and lost.
//! 3. Only [`Mode::Command`] with `prune` deletes, and only what an earlier file declared.

use serde_json::Value;

use super::history::{Digest, History};
use super::schema::{Entity, Fields, Kind, State};

/// The origin of a file, which determines how much it may override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// A node is starting with the file.
    Startup,
    /// An operator applies the file.
    Command { prune: bool, force: bool },
}

/// The treatment of one difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Update,
    /// Deletes an entity, or resets a field.
    Delete,
    /// Leaves the registry as it is, for this reason.
    Keep(&'static str),
    /// Leaves something that an earlier file declared and this file does not.
    Undeclared,
}

const OLDER_FILE: &str = "a newer file has declared or pruned it";
const OVERRIDDEN: &str = "a newer file or an operator has changed it";
const DELETED: &str = "it was deleted or transferred after a file declared it";
pub(super) const REVOKED: &str =
    "this secret was revoked; choose a new secret, or run 'quorate apply --force'";

/// A difference in one field.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct FieldPlan {
    pub(super) field: &'static str,
    pub(super) action: Action,
    pub(super) before: Value,
    pub(super) after: Value,
}

/// The differences in one entity.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct EntityPlan {
    pub(super) entity: Entity,
    /// The action on the entity itself; `None` if it is declared and exists.
    pub(super) action: Option<Action>,
    pub(super) fields: Vec<FieldPlan>,
    /// The declared fields that already have their values, or that belong to a skipped entity.
    pub(super) unwritten: Fields,
}

impl Action {
    pub(super) const fn writes(self) -> bool {
        matches!(self, Self::Create | Self::Update | Self::Delete)
    }
}

impl EntityPlan {
    pub(super) fn creates(&self) -> bool {
        self.action == Some(Action::Create)
    }

    /// Returns the fields to store, in the order of the schema.
    pub(super) fn writes(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.fields.iter().filter(|it| it.action.writes()).map(|it| (it.field, &it.after))
    }

    pub(super) fn changes_registry(&self) -> bool {
        self.action.is_some_and(Action::writes) || self.writes().next().is_some()
    }
}

/// The comparison of a file with the registry.
pub(super) struct Planner<'a> {
    pub(super) history: &'a History,
    pub(super) mode: Mode,
    /// The values with which the cluster creates a bucket. They are not an operator's change.
    pub(super) bucket_defaults: Fields,
}

impl Planner<'_> {
    /// Returns the differences. `current` has the declared and the recorded entities that exist.
    pub(super) fn plan(&self, declared: &State, current: &State) -> Vec<EntityPlan> {
        let mut plans: Vec<EntityPlan> = declared
            .iter()
            .map(|(entity, fields)| match current.get(entity) {
                Some(stored) => self.existing(entity, fields, stored),
                None => self.missing(entity, fields),
            })
            .collect();
        for entity in self.history.entities().into_iter().filter(|it| !self.is_outdated(it, "")) {
            if !declared.contains_key(&entity) && current.contains_key(&entity) {
                let (action, fields, unwritten) = (Some(self.removal()), Vec::new(), Fields::new());
                plans.push(EntityPlan { entity, action, fields, unwritten });
            }
        }
        plans.sort_by(|a, b| a.entity.cmp(&b.entity));
        plans
    }

    /// Returns whether a starting node's file is older than one that declared a field.
    fn is_outdated(&self, entity: &Entity, field: &str) -> bool {
        self.mode == Mode::Startup
            && self.history.file.is_older_than(self.history.of(entity, field).origin)
    }

    const fn removal(&self) -> Action {
        if matches!(self.mode, Mode::Command { prune: true, .. }) {
            Action::Delete
        } else {
            Action::Undeclared
        }
    }

    /// Returns whether `value`, which the field does not have, would revive a revoked secret.
    fn revives(&self, entity: &Entity, field: &str, value: &Value) -> bool {
        entity.kind == Kind::Key
            && field == "secret"
            && !matches!(self.mode, Mode::Command { force: true, .. })
            && self.history.of(entity, field).applied.contains(&Digest::of(field, value))
    }

    fn missing(&self, entity: &Entity, declared: &Fields) -> EntityPlan {
        let action = match self.mode {
            _ if declared.iter().any(|(field, value)| self.revives(entity, field, value)) => {
                Action::Keep(REVOKED)
            }
            Mode::Startup if !self.history.of(entity, "").applied.is_empty() => {
                Action::Keep(DELETED)
            }
            _ => Action::Create,
        };
        let fields =
            entity.kind.fields().iter().filter(|_| action == Action::Create).filter_map(|it| {
                let after = declared.get(it.name)?.clone();
                Some(FieldPlan { field: it.name, action, before: Value::Null, after })
            });
        let unwritten = if action == Action::Create { Fields::new() } else { declared.clone() };
        EntityPlan {
            entity: entity.clone(),
            action: Some(action),
            fields: fields.collect(),
            unwritten,
        }
    }

    fn existing(&self, entity: &Entity, declared: &Fields, stored: &Fields) -> EntityPlan {
        let (mut fields, mut unwritten) = (Vec::new(), Fields::new());
        for schema in entity.kind.fields() {
            let (field, before) =
                (schema.name, stored.get(schema.name).cloned().unwrap_or_default());
            let (record, digest) = (self.history.of(entity, field), Digest::of(field, &before));
            let action = match declared.get(field) {
                Some(after) if Digest::of(field, after) == digest => {
                    unwritten.insert(field, after.clone());
                    continue;
                }
                Some(after) => self.difference(entity, field, after, digest),
                None if self.is_outdated(entity, field) => continue,
                None if schema.is_pruned && !before.is_null() && record.current == Some(digest) => {
                    self.removal()
                }
                None => continue,
            };
            let after = declared.get(field).cloned().unwrap_or_default();
            fields.push(FieldPlan { field, action, before, after });
        }
        EntityPlan { entity: entity.clone(), action: None, fields, unwritten }
    }

    fn difference(&self, entity: &Entity, field: &str, declared: &Value, stored: Digest) -> Action {
        let (record, digest) = (self.history.of(entity, field), Digest::of(field, declared));
        let is_new = !record.applied.contains(&digest) && !record.declined.contains(&digest);
        let initial = [&Value::Null].into_iter().chain(self.bucket_defaults.get(field));
        let mut initial = initial.map(|value| Digest::of(field, value));
        let is_untouched =
            record.current.map_or_else(|| initial.any(|it| it == stored), |it| it == stored);
        match self.mode {
            _ if self.revives(entity, field, declared) => Action::Keep(REVOKED),
            _ if self.is_outdated(entity, field) => Action::Keep(OLDER_FILE),
            Mode::Startup if !(is_new && is_untouched) => Action::Keep(OVERRIDDEN),
            _ => Action::Update,
        }
    }
}

/// Records in `history` the values that the registry already has.
pub(super) fn record_matches(history: &mut History, plans: &[EntityPlan]) {
    for plan in plans.iter().filter(|it| it.action.is_none()) {
        history.record(&plan.entity, "", &Value::Null);
        plan.unwritten.iter().for_each(|(field, value)| history.record(&plan.entity, field, value));
    }
}

/// Records in `history` that `plans` were carried out.
pub(super) fn record_success(history: &mut History, plans: &[EntityPlan]) {
    record_matches(history, plans);
    for EntityPlan { entity, action, fields, unwritten } in plans {
        if matches!(action, Some(Action::Create | Action::Delete)) {
            history.release(entity, "");
            entity.kind.fields().iter().for_each(|field| history.release(entity, field.name));
        }
        if matches!(action, Some(Action::Keep(_))) {
            unwritten.iter().for_each(|(field, value)| history.decline(entity, field, value));
        }
        if *action == Some(Action::Create) {
            history.record(entity, "", &Value::Null);
        }
        for FieldPlan { field, action, after, .. } in fields {
            match action {
                Action::Create | Action::Update => history.record(entity, field, after),
                Action::Delete => history.release(entity, field),
                // A newer file may declare the same value.
                Action::Keep(OLDER_FILE) | Action::Undeclared => {}
                Action::Keep(_) => history.decline(entity, field, after),
            }
        }
    }
}
