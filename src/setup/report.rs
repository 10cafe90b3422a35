//! The report of a plan, as `quorate apply` prints it and a starting node logs it.

use prometheus::IntCounterVec;
use serde_json::Value;

use quorate_admin::admin_api::{HIDDEN, SetupAction, SetupChange, SetupReport};
use quorate_base::env::{PerNode, metrics};

use super::file::Lines;
use super::grants;
use super::history::History;
use super::plan::{Action, EntityPlan};
use super::render::{inline, is_secret, public_access};
use super::schema::Entity;

static CHANGES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_setup_changes_total",
        "Entities and settings that this node changed for a setup file, by action (create, update or \
         delete).",
        &["action"],
    )
});

fn shown(entity: &Entity, field: &str, value: &Value) -> Option<String> {
    match public_access(entity, field, value) {
        Some(access) => Some(format!("public ({})", access.name())),
        None if is_secret(entity, field, value) => Some(HIDDEN.to_owned()),
        None => (!value.is_null()).then(|| inline(value)),
    }
}

/// Returns the change of an item that the cluster keeps, and that needs the operator's attention.
pub(super) fn remaining(item: String, action: SetupAction, reason: String) -> SetupChange {
    let (line, before, after) = (None, None, None);
    SetupChange { item, action, line, before, after, reason: Some(reason), needs_attention: true }
}

fn change(
    entity: &Entity,
    field: &str,
    action: Action,
    history: &History,
    lines: &Lines,
) -> SetupChange {
    let item = entity.path(field);
    let is_declared = matches!(action, Action::Create | Action::Update | Action::Keep(_));
    let others = || match history.other_files(entity, field).join(", ") {
        _ if history.local(entity, field).is_some_and(|it| it.files.is_empty()) => {
            Some("declared by an unknown file".to_owned())
        }
        files => (!files.is_empty()).then(|| format!("declared by {files}")),
    };
    let (action, reason) = match action {
        Action::Create => (SetupAction::Create, None),
        Action::Update => (SetupAction::Update, None),
        Action::Withdraw => (SetupAction::Update, Some("no longer declared".to_owned())),
        Action::Delete => (SetupAction::Delete, others()),
        Action::Keep(reason) => (SetupAction::Keep, Some(reason.text().to_owned())),
        Action::Undeclared => (SetupAction::Undeclared, others()),
        Action::Drift => (SetupAction::Undeclared, Some("set outside the file".to_owned())),
    };
    let (line, needs_attention) =
        (lines.of(&item).filter(|_| is_declared), action == SetupAction::Keep);
    SetupChange { item, action, line, before: None, after: None, reason, needs_attention }
}

/// Returns the report of `plans`. `history` must not have recorded them yet.
pub(super) fn of(plans: &[EntityPlan], history: &History, lines: &Lines) -> SetupReport {
    let mut changes = Vec::new();
    for EntityPlan { entity, action, fields, keeps_access, .. } in plans {
        if let Some(action) = *action {
            let mut change = change(entity, "", action, history, lines);
            change.needs_attention |= *keeps_access;
            changes.push(change);
        }
        for it in fields.iter().filter(|it| it.before != it.after) {
            let mut change = change(entity, it.field, it.action, history, lines);
            change.before = shown(entity, it.field, &it.before);
            change.after = shown(entity, it.field, &it.after);
            change.needs_attention |= change.action == SetupAction::Undeclared
                && grants::gives_access(it.field)
                && !grants::of(entity.kind, it.field, &it.before).is_empty();
            changes.push(change);
        }
    }
    SetupReport { changes }
}

pub(super) const fn is_write(change: &SetupChange) -> bool {
    matches!(change.action, SetupAction::Create | SetupAction::Update | SetupAction::Delete)
}

/// Counts the changes of a report that was carried out.
pub(super) fn count(report: &SetupReport) {
    for (action, label) in [
        (SetupAction::Create, "create"),
        (SetupAction::Update, "update"),
        (SetupAction::Delete, "delete"),
    ] {
        let count = report.changes.iter().filter(|it| it.action == action).count();
        CHANGES.with_label_values(&[label]).inc_by(count as u64);
    }
}
