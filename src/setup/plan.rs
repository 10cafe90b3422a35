//! The rules that decide which differences between a file and the registry are written. They compare
//! what a file last declared, what it declares now, and what the registry has. This module performs no
//! I/O.
//!
//! # Invariants
//! 1. A starting node writes a value only if the field still has the value that a file last gave it,
//!    and if no newer file has declared that field. It reports every other difference as skipped.
//! 2. A file withdraws the [grants] that its earlier versions declared and it omits, and
//!    disables the keys and event targets that it omits. It leaves those of operators and other files.
//! 3. Only [`Mode::Command`] with `force` gives a key a secret that the key has had and lost.
//! 4. Only [`Mode::Command`] with `prune` deletes, and only what an earlier file declared.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::author::Relation;
use super::grants;
use super::history::{Digest, History};
use super::schema::{Entity, Field, Fields, Kind, State};

/// The field with which a key or an event target is withdrawn.
pub(super) const DISABLED: &str = "disabled";

/// The origin of a file, which determines how much it may override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// A node is starting with the file.
    Startup,
    /// A node is starting, and the file stands for its variables.
    Variables,
    /// An operator applies the file.
    Command { prune: bool, force: bool },
}

/// The reason why a difference stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    Older,
    Changed,
    Deleted,
    Revoked,
    Unattributed,
    DeclaredByFile,
    Upgrading,
    Blank,
    #[serde(other)]
    Rejected,
}

impl Reason {
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Older => "a newer file has declared or pruned it",
            Self::Changed => "an operator has changed it",
            Self::Deleted => "it was deleted or transferred after a file declared it",
            Self::Revoked => {
                "this secret was revoked; choose a new secret, or run 'quorate apply --force'"
            }
            Self::Unattributed => {
                "an unknown file gave this access; apply that file again, or add --prune"
            }
            Self::DeclaredByFile => "a setup file declares another value than the variables",
            Self::Upgrading => "disabling a target needs a finished upgrade",
            Self::Blank => "the file is blank; to withdraw everything, leave a comment in it",
            Self::Rejected => "the value conflicts with another setting",
        }
    }
}

/// The treatment of one difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Update,
    /// Takes back grants that the file no longer declares.
    Withdraw,
    /// Deletes an entity, or resets a field.
    Delete,
    /// Leaves the registry as it is.
    Keep(Reason),
    /// Leaves something that an earlier file declared and this file does not.
    Undeclared,
    /// Leaves a value that no file has declared.
    Drift,
}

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
    /// The action on the entity itself; `None` if it is declared and exists, or is neither.
    pub(super) action: Option<Action>,
    pub(super) is_declared: bool,
    /// Whether the entity is not declared, and keeps access that another file may have given it.
    pub(super) keeps_access: bool,
    pub(super) fields: Vec<FieldPlan>,
    /// The declared fields that already have their values.
    pub(super) unwritten: Fields,
    /// The fields that no file speaks for any more. The empty name stands for the entity.
    pub(super) released: Vec<&'static str>,
    /// The fields that this file leaves to another file.
    pub(super) disclaimed: Vec<&'static str>,
}

impl Action {
    pub(super) const fn writes(self) -> bool {
        matches!(self, Self::Create | Self::Update | Self::Withdraw | Self::Delete)
    }
}

impl EntityPlan {
    fn new(entity: &Entity, action: Option<Action>) -> Self {
        Self {
            entity: entity.clone(),
            action,
            is_declared: false,
            keeps_access: false,
            fields: Vec::new(),
            unwritten: Fields::new(),
            released: Vec::new(),
            disclaimed: Vec::new(),
        }
    }

    fn push(&mut self, field: &'static str, action: Action, before: &Value, after: &Value) {
        self.fields.push(FieldPlan { field, action, before: before.clone(), after: after.clone() });
    }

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

    /// Skips the writes for which `is_skipped` holds.
    pub(super) fn skip(&mut self, reason: Reason, is_skipped: impl Fn(&FieldPlan) -> bool) {
        for it in self.fields.iter_mut().filter(|it| it.action.writes() && is_skipped(it)) {
            it.action = Action::Keep(reason);
            self.released.retain(|field| *field != it.field);
        }
    }
}

/// The comparison of a file with the registry.
pub(super) struct Planner<'a> {
    pub(super) history: &'a History,
    pub(super) mode: Mode,
    /// The values with which the cluster creates a bucket. They are not an operator's change.
    pub(super) bucket_defaults: Fields,
    /// The attachments and memberships that allow nothing, which an omission leaves in place.
    pub(super) restrictions: Vec<Digest>,
}

fn value_of<'a>(fields: &'a Fields, field: &str) -> &'a Value {
    fields.get(field).unwrap_or(&Value::Null)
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
        let omitted = self.history.entities().into_iter().filter(|it| !declared.contains_key(it));
        plans.extend(omitted.filter_map(|it| self.omitted_entity(&it, current.get(&it))));
        plans.sort_by(|a, b| a.entity.cmp(&b.entity));
        plans
    }

    const fn is_command(&self) -> bool {
        matches!(self.mode, Mode::Command { .. })
    }

    const fn prunes(&self) -> bool {
        matches!(self.mode, Mode::Command { prune: true, .. })
    }

    /// Returns whether a starting node's file is older than one that declared a field.
    fn is_outdated(&self, entity: &Entity, field: &str) -> bool {
        self.history.author.is_older_than(self.history.of(entity, field).origin)
    }

    /// Returns whether variables must leave an item to a setup file.
    fn yields(&self, entity: &Entity, field: &str) -> bool {
        self.mode == Mode::Variables && self.history.is_declared_by_peer(entity, field)
    }

    fn relation(&self, entity: &Entity, field: &str) -> Relation {
        let record = self.history.local(entity, field).filter(|_| !self.yields(entity, field));
        record.map_or(Relation::Foreign, |it| self.history.author.relation_to(it))
    }

    fn default_of(&self, entity: &Entity, field: &str) -> &Value {
        if entity.kind == Kind::Bucket {
            value_of(&self.bucket_defaults, field)
        } else {
            &Value::Null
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
                Action::Keep(Reason::Revoked)
            }
            _ if self.is_outdated(entity, "") => Action::Keep(Reason::Older),
            Mode::Startup if self.history.of(entity, "").current.is_some() => {
                Action::Keep(Reason::Deleted)
            }
            _ => Action::Create,
        };
        let mut plan = EntityPlan { is_declared: true, ..EntityPlan::new(entity, Some(action)) };
        for field in entity.kind.fields().iter().filter(|_| action == Action::Create) {
            if let Some(after) = declared.get(field.name) {
                plan.push(field.name, action, &Value::Null, after);
            }
        }
        plan
    }

    fn existing(&self, entity: &Entity, declared: &Fields, stored: &Fields) -> EntityPlan {
        let mut plan = EntityPlan { is_declared: true, ..EntityPlan::new(entity, None) };
        for schema in entity.kind.fields() {
            let (field, before) = (schema.name, value_of(stored, schema.name));
            match declared.get(field) {
                Some(after) if Digest::of(field, after) == Digest::of(field, before) => {
                    plan.unwritten.insert(field, after.clone());
                }
                Some(after) => self.difference(&mut plan, field, before, after),
                None if self.history.of(entity, field).is_withdrawn => {
                    self.restore(&mut plan, before)
                }
                None => {
                    // The entity's file is the best guess for a field whose file is unknown.
                    let relation = match self.relation(entity, field) {
                        Relation::Unknown => Relation::Own,
                        known => known,
                    };
                    self.omitted_field(&mut plan, schema, before, relation);
                }
            }
        }
        plan
    }

    /// Plans a field that the file declares with another value.
    fn difference(
        &self,
        plan: &mut EntityPlan,
        field: &'static str,
        before: &Value,
        after: &Value,
    ) {
        let entity = &plan.entity.clone();
        let action = match self.mode {
            _ if self.revives(entity, field, after) => Action::Keep(Reason::Revoked),
            Mode::Command { .. } => Action::Update,
            _ if self.yields(entity, field) => Action::Keep(Reason::DeclaredByFile),
            _ if self.is_outdated(entity, field) => Action::Keep(Reason::Older),
            _ if self.is_untouched(entity, field, before, after) => Action::Update,
            _ => Action::Keep(Reason::Changed),
        };
        // An operator's addition to a list does not preserve what the file has taken out of it.
        if action == Action::Keep(Reason::Changed) && grants::gives_access(field) {
            let (given, kept) =
                (self.history.of(entity, field).grants, grants::of(entity.kind, field, after));
            let mut keeps = |it: Digest| kept.contains(&it) || !given.contains(&it);
            let rest = grants::retain(entity.kind, field, before, &mut keeps);
            if rest != *before {
                plan.push(field, Action::Withdraw, before, &rest);
                return plan.push(field, action, &rest, after);
            }
        }
        plan.push(field, action, before, after);
    }

    /// Returns whether no operator has chosen `before`.
    fn is_untouched(&self, entity: &Entity, field: &str, before: &Value, after: &Value) -> bool {
        let record = self.history.of(entity, field);
        if self.history.has_declared(entity, field, before) {
            true
        } else if self.mode == Mode::Variables && self.history.local(entity, "").is_none() {
            // Every start has set the webhooks, but only its creation has made a bucket public.
            entity.kind == Kind::Target
        } else {
            record.current.is_none()
                && !record.declined.contains(&Digest::of(field, after))
                && (before.is_null() || before == self.default_of(entity, field))
        }
    }

    /// Enables an entity that was disabled because a file omitted it, and that is declared again.
    fn restore(&self, plan: &mut EntityPlan, before: &Value) {
        match (self.is_outdated(&plan.entity, DISABLED), before.is_null()) {
            (true, true) => {}
            (true, false) => plan.push(DISABLED, Action::Keep(Reason::Older), before, &Value::Null),
            (false, true) => plan.released.push(DISABLED),
            (false, false) => plan.push(DISABLED, Action::Update, before, &Value::Null),
        }
    }

    /// Plans a field that the file does not declare.
    fn omitted_field(
        &self,
        plan: &mut EntityPlan,
        schema: &Field,
        before: &Value,
        relation: Relation,
    ) {
        let (entity, field) = (&plan.entity.clone(), schema.name);
        let (record, default) = (self.history.of(entity, field), self.default_of(entity, field));
        let is_untouched = record.current == Some(Digest::of(field, before));
        let is_own = relation == Relation::Own && record.current.is_some() && schema.is_pruned;
        let mut rest = before.clone();
        if relation == Relation::Shared {
            plan.disclaimed.push(field);
        } else if is_untouched && schema.is_pruned && relation != Relation::Foreign && self.prunes()
        {
            return match before.is_null() || before == default {
                true => plan.released.push(field),
                false => plan.push(field, Action::Delete, before, default),
            };
        } else if is_own {
            let mut keeps = |it: Digest| {
                self.restrictions.contains(&it) || !(is_untouched || record.grants.contains(&it))
            };
            rest = grants::retain(entity.kind, field, before, &mut keeps);
            if field == "allow" && rest.is_null() {
                rest = grants::bucket_names(before);
            }
            if rest != *before {
                let after = if rest.is_null() { default } else { &rest };
                plan.push(field, Action::Withdraw, before, after);
            }
            if self.is_outdated(entity, field) {
                return plan.skip(Reason::Older, |it| it.field == field);
            } else if !is_untouched || rest.is_null() {
                plan.released.push(field);
            }
        }
        if !plan.is_declared || rest.is_null() || rest == *default {
            return;
        }
        if !is_untouched && (schema.is_pruned || matches!(field, "versioning" | "object_lock")) {
            plan.push(field, Action::Drift, &rest, &Value::Null);
        } else if is_untouched && schema.is_pruned && relation != Relation::Foreign {
            plan.push(field, Action::Undeclared, &rest, &Value::Null);
        }
    }

    /// Plans an entity that an earlier file declared and this file does not.
    fn omitted_entity(&self, entity: &Entity, stored: Option<&Fields>) -> Option<EntityPlan> {
        let (relation, is_outdated) = (self.relation(entity, ""), self.is_outdated(entity, ""));
        let mut plan = EntityPlan::new(entity, None);
        match (relation, stored) {
            (Relation::Foreign, _) => None,
            (Relation::Similar, _) if !self.is_command() => None,
            (_, None) => {
                plan.released.push("");
                (relation == Relation::Own && !is_outdated).then_some(plan)
            }
            (Relation::Shared, Some(stored)) => {
                (plan.action, plan.keeps_access) = (Some(Action::Undeclared), true);
                plan.disclaimed.push("");
                for schema in entity.kind.fields() {
                    let (before, relation) =
                        (value_of(stored, schema.name), self.relation(entity, schema.name));
                    self.omitted_field(&mut plan, schema, before, relation);
                }
                Some(plan)
            }
            (_, Some(_)) if self.prunes() => Some(EntityPlan::new(entity, Some(Action::Delete))),
            (_, Some(stored)) => {
                plan.action = (!is_outdated).then_some(Action::Undeclared);
                self.withdraw(&mut plan, stored, relation);
                if relation != Relation::Own || is_outdated {
                    let is_unknown = relation == Relation::Unknown;
                    plan.skip(
                        if is_unknown { Reason::Unattributed } else { Reason::Older },
                        |_| true,
                    );
                    plan.released.clear();
                }
                if relation != Relation::Own && self.is_command() {
                    plan.keeps_access = !std::mem::take(&mut plan.fields).is_empty();
                }
                Some(plan)
            }
        }
    }

    /// Plans the end of all access through an entity, as if this file had declared it.
    fn withdraw(&self, plan: &mut EntityPlan, stored: &Fields, relation: Relation) {
        let entity = &plan.entity.clone();
        for schema in entity.kind.fields().iter().filter(|it| it.name != DISABLED) {
            let of_field = self.relation(entity, schema.name);
            let of_field = if of_field == relation { Relation::Own } else { of_field };
            self.omitted_field(plan, schema, value_of(stored, schema.name), of_field);
        }
        let is_event_target = entity.kind == Kind::Target && value_of(stored, "bucket").is_null();
        // After a withdrawal, only an operator can have enabled the entity.
        if (entity.kind == Kind::Key || is_event_target)
            && value_of(stored, DISABLED).is_null()
            && !self.history.of(entity, DISABLED).is_withdrawn
        {
            plan.push(DISABLED, Action::Withdraw, &Value::Null, &Value::Bool(true));
        }
    }
}
