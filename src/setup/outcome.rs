//! The comparison of a plan with its result, and the entries that a plan leaves in the history. This
//! module performs no I/O.

use serde_json::Value;

use super::author::Skip;
use super::history::{Digest, History, key};
use super::plan::{Action, DISABLED, EntityPlan, FieldPlan, Reason};
use super::schema::State;

/// The number of skipped values that are remembered for each node.
const SKIPPED_MAX: usize = 100;

/// Returns the part of `plans` that `state` shows to be carried out, and the paths of the other writes.
pub(super) fn compare(plans: &[EntityPlan], state: &State) -> (Vec<EntityPlan>, Vec<String>) {
    let (mut done, mut missing) = (Vec::new(), Vec::new());
    for plan in plans {
        let (mut plan, stored) = (plan.clone(), state.get(&plan.entity));
        if (plan.creates() && stored.is_none())
            || (plan.action == Some(Action::Delete) && stored.is_some())
        {
            missing.push(plan.entity.path(""));
            continue;
        }
        plan.fields.retain(|FieldPlan { field, action, after, .. }| {
            let value = stored.and_then(|it| it.get(field)).unwrap_or(&Value::Null);
            let is_done = !action.writes() || Digest::of(field, value) == Digest::of(field, after);
            if !is_done {
                missing.push(plan.entity.path(field));
                plan.released.retain(|it| it != field);
            }
            is_done
        });
        done.push(plan);
    }
    (done, missing)
}

/// Records in `history` that `plans` were carried out.
pub(super) fn record(history: &mut History, plans: &[EntityPlan]) {
    for plan @ EntityPlan { entity, action, .. } in plans {
        if matches!(action, Some(Action::Create | Action::Delete)) || plan.released.contains(&"") {
            history.release(entity, "");
            entity.kind.fields().iter().for_each(|field| history.release(entity, field.name));
        }
        if plan.is_declared && matches!(action, None | Some(Action::Create)) {
            history.record(entity, "", &Value::Null);
        } else if matches!(action, Some(Action::Keep(Reason::Deleted | Reason::Revoked))) {
            history.claim(entity, "");
        }
        plan.unwritten.iter().for_each(|(field, value)| history.record(entity, field, value));
        for FieldPlan { field, action, before, after } in &plan.fields {
            match action {
                Action::Create | Action::Update => history.record(entity, field, after),
                Action::Withdraw if *field == DISABLED => history.record_disabling(entity),
                Action::Withdraw if history.has_declared(entity, field, before) => {
                    history.record(entity, field, after);
                }
                Action::Delete => history.release(entity, field),
                Action::Keep(Reason::Changed) => history.decline(entity, field, after),
                Action::Withdraw | Action::Keep(_) | Action::Undeclared | Action::Drift => {}
            }
        }
        plan.released.iter().for_each(|field| history.release(entity, field));
        plan.disclaimed.iter().for_each(|field| history.disclaim(entity, field));
    }
}

/// Records the file of a starting node, and the values that the node has skipped.
pub(super) fn record_start(history: &mut History, plans: &[EntityPlan]) {
    let Some((node, mut start)) = history.author.start.clone() else { return };
    for EntityPlan { entity, action, fields, .. } in plans {
        if let Some(Action::Keep(reason)) = *action {
            start.skipped.push(Skip { key: key(entity, ""), wanted: None, reason });
        }
        for FieldPlan { field, action, after, .. } in fields {
            if let Action::Keep(reason) = *action {
                let wanted = Some(Digest::of(field, after));
                start.skipped.push(Skip { key: key(entity, field), wanted, reason });
            }
        }
    }
    start.skipped.truncate(SKIPPED_MAX);
    history.starts.insert(node, start);
}
