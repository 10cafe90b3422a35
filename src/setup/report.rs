//! The report of a plan, as `quorate apply` prints it and a starting node logs it.

use prometheus::IntCounterVec;
use serde_json::Value;

use quorate_admin::admin_api::{HIDDEN, SetupAction, SetupChange, SetupReport};
use quorate_base::env::{PerNode, metrics};

use super::file::Lines;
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

fn change(item: String, action: Action, lines: &Lines) -> SetupChange {
    let (action, reason) = match action {
        Action::Create => (SetupAction::Create, None),
        Action::Update => (SetupAction::Update, None),
        Action::Delete => (SetupAction::Delete, None),
        Action::Keep(reason) => (SetupAction::Keep, Some(reason.to_owned())),
        Action::Undeclared => (SetupAction::Undeclared, None),
    };
    let is_declared = !matches!(action, SetupAction::Delete | SetupAction::Undeclared);
    SetupChange {
        line: lines.of(&item).filter(|_| is_declared),
        item,
        action,
        before: None,
        after: None,
        reason,
    }
}

pub(super) fn of(plans: &[EntityPlan], lines: &Lines) -> SetupReport {
    let mut changes = Vec::new();
    for EntityPlan { entity, action, fields, .. } in plans {
        changes.extend(action.map(|action| change(entity.path(""), action, lines)));
        for it in fields.iter().filter(|it| it.before != it.after) {
            let (before, after) =
                (shown(entity, it.field, &it.before), shown(entity, it.field, &it.after));
            changes.push(SetupChange {
                before,
                after,
                ..change(entity.path(it.field), it.action, lines)
            });
        }
    }
    SetupReport { changes }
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
