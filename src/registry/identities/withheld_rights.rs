//! The rights that a later form of an account has taken from its users, groups, roles and providers.
//!
//! A right is removed where that lifts no `Deny`. A later `Deny` becomes an inline policy. An identity that
//! still has more than its later form is disabled.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::settings::policy::{GROUPS_KEY, IdentityPolicy, Statements};

use super::account::{Account, Identity, IdentityKind, InlinePolicy, PolicyId};
use super::builtin;

/// The name of the inline policy with the later denials.
const DENIALS: &str = "denied-after-the-backup";

fn statements(policies: &[IdentityPolicy]) -> Statements {
    Statements::of(policies.iter().map(IdentityPolicy::text))
}

/// The values of identities that some policy reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct UsedValues {
    tags: bool,
    groups: bool,
}

impl UsedValues {
    pub(super) fn add_policy(&mut self, text: &str) {
        let text = text.to_ascii_lowercase();
        self.tags |= text.contains("principaltag") || text.contains("resourcetag");
        self.groups |= text.contains(GROUPS_KEY);
    }

    pub(super) fn add_account(&mut self, account: &Account) {
        account.custom_policies().for_each(|it| self.add_policy(it.document().text()));
        account.keys().flat_map(|it| &it.policy).for_each(|it| self.add_policy(it.text()));
        for holder in IdentityKind::ALL.into_iter().flat_map(|kind| account.identities(kind)) {
            holder.inline.values().for_each(|it| self.add_policy(it.document.text()));
            holder.role.iter().for_each(|it| self.add_policy(it.trust.text()));
        }
    }
}

impl Account {
    /// Returns the policies of an identity and of its groups, whether or not those are disabled.
    fn policies_of(&self, identity: &Identity) -> Vec<IdentityPolicy> {
        let mut policies = Vec::new();
        for holder in self.groups_of(identity).map(|it| &**it).chain([identity]) {
            policies.extend(holder.inline.values().map(|it| it.document.clone()));
            policies.extend(self.attached_to(holder).map(|it| it.document()));
        }
        policies
    }

    /// Narrows the managed policies, which people from identity providers get by name.
    fn withhold_policies(&mut self, later: &Self) -> Vec<String> {
        let newer = BTreeMap::from_iter(later.custom_policies().map(|it| (&it.id, it.document())));
        let (mut subjects, mut removed) = (Vec::new(), Vec::new());
        self.policies.retain(|name, policy| {
            let namesake = later.policies.get(name).map(|it| it.document());
            let own = policy.document();
            let left = own.narrowed(newer.get(&policy.id).or(namesake.as_ref()));
            if left.as_ref() != Some(&own) {
                subjects.push(format!("the policy {}", policy.name));
            }
            removed.extend(left.is_none().then(|| policy.reference()));
            // Its removal would give the name to the built-in policy that it hides.
            let cover = || builtin::find(name).map(|_| IdentityPolicy::denying_everything());
            let Some(left) = left.or_else(cover) else { return false };
            let policy = Arc::make_mut(policy);
            let number = policy.default_version;
            policy
                .versions
                .iter_mut()
                .filter(|it| it.number == number)
                .for_each(|it| it.document = left.clone());
            true
        });
        let holders = [&mut self.users, &mut self.groups, &mut self.roles];
        for holder in holders.into_iter().flat_map(BTreeMap::values_mut) {
            Arc::make_mut(holder).attached.retain(|it| !removed.contains(it));
        }
        subjects
    }

    /// Returns `own` without the rights that `newer`, its form in `later`, lacks.
    fn left_of(
        &self,
        own: &Identity,
        (later, newer): (&Self, Option<&Identity>),
        used: UsedValues,
    ) -> Identity {
        let allowed = statements(&newer.map(|it| later.policies_of(it)).unwrap_or_default());
        let stays = |it: &IdentityPolicy| {
            it.may_deny() || !Statements::of([it.text()]).allow_more_than(&allowed)
        };
        let is_kept = |id: &PolicyId| self.policy(id).ok().is_none_or(|it| stays(&it.document()));
        let mut left = own.clone();
        left.inline.retain(|_, it| stays(&it.document));
        left.attached.retain(is_kept);
        // A bucket policy can name a group, so even one without policies gives rights.
        left.groups.retain(|name| {
            let Some(group) = self.groups.get(name) else { return true };
            newer.is_some_and(|it| later.groups_of(it).any(|it| it.id == group.id))
                || group.is_disabled
                || self.policies_of(group).iter().any(IdentityPolicy::may_deny)
        });
        let denials = statements(&self.policies_of(&left)).denials_added_by(&allowed);
        if let Some(document) = denials.and_then(|it| IdentityPolicy::parse(&it).ok()) {
            let denials = InlinePolicy { name: DENIALS.to_owned(), document };
            left.inline.entry(DENIALS.to_owned()).or_insert(denials);
        }
        // The members of a group are judged one by one.
        let Some(newer) = newer.filter(|_| own.kind != IdentityKind::Group) else { return left };
        // A policy can allow or deny by such a value, so neither the earlier nor the later one is safe.
        let is_conditional =
            (own.tags != newer.tags && used.tags) || (own.groups != newer.groups && used.groups);
        if is_conditional || self.has_more(&left, (later, newer)) {
            (left.is_disabled, left.sessions_from) = (true, self.revision);
        }
        left
    }

    /// Returns whether a user or a role may have a right that `newer` lacks, or a suspension that it never had.
    fn has_more(&self, own: &Identity, (later, newer): (&Self, &Identity)) -> bool {
        let trust = |it: &Identity| Statements::of(it.role.as_ref().map(|it| it.trust.text()));
        let policies = self.policies_of(own);
        let is_disabled_later =
            |id: &String| later.groups.values().any(|it| it.is_disabled && it.id == *id);
        let is_suspended = self.groups_of(own).any(|it| is_disabled_later(&it.id));
        statements(&policies).are_narrowed_by(&statements(&later.policies_of(newer)))
            || trust(own).are_narrowed_by(&trust(newer))
            || (self.suspension(own).is_none() && is_suspended != later.suspension(newer).is_some())
    }

    fn withhold_providers(&mut self, later: &Self) -> Vec<String> {
        let mut subjects = Vec::new();
        self.providers.retain(|name, provider| {
            let (newer, count) = (later.providers.get(name), provider.client_ids.len());
            provider.client_ids.retain(|id| newer.is_some_and(|it| it.client_ids.contains(id)));
            if newer.is_none() || provider.client_ids.len() < count {
                subjects.push(format!("the OIDC provider {name}"));
            }
            newer.is_some()
        });
        subjects
    }

    /// Takes away what `later` has taken away, and describes each change. Users and roles that are disabled
    /// or deleted stay as they are.
    pub(super) fn withhold_rights(&mut self, later: &Self, used: UsedValues) -> Vec<String> {
        let (number, mut subjects) = (self.number(), self.withhold_policies(later));
        subjects.extend(self.withhold_providers(later));
        let mut notes = Vec::from_iter(
            subjects
                .iter()
                .map(|it| format!("{it} of account {number} was restricted or deleted later")),
        );
        for kind in [IdentityKind::Group, IdentityKind::User, IdentityKind::Role] {
            let newer = BTreeMap::from_iter(later.identities(kind).map(|it| (&it.id, &**it)));
            let mut table = self.table(kind).clone();
            for own in table.values_mut().filter(|it| !it.is_disabled) {
                let newer = newer.get(&own.id).copied();
                let left = self.left_of(own, (later, newer), used);
                if left == **own
                    || (kind != IdentityKind::Group && newer.is_none_or(|it| it.is_disabled))
                {
                    continue;
                }
                let (noun, name) = (kind.noun(), &own.name);
                let effect = if left.is_disabled { ", so it is disabled" } else { "" };
                notes.push(format!(
                    "the {noun} {name} of account {number} lost rights later{effect}"
                ));
                *own = Arc::new(left);
            }
            *self.table_mut(kind) = table;
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use quorate_base::env::{OsEntropy, UnixMillis};

    use super::{Account, IdentityKind, IdentityPolicy, PolicyId, UsedValues};
    use crate::identities::{AccountEdit, NewAccessKey, RoleSettings};
    use crate::settings::policy::TrustPolicy;

    const USER: IdentityKind = IdentityKind::User;

    fn policy(effect: &str, actions: &[&str]) -> IdentityPolicy {
        let statement = json!({"Effect": effect, "Action": actions, "Resource": "*"});
        IdentityPolicy::parse(
            &json!({"Version": "2012-10-17", "Statement": [statement]}).to_string(),
        )
        .unwrap()
    }

    fn trusting(principal: &str) -> RoleSettings {
        let statement =
            json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": principal}});
        let text = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
        RoleSettings {
            trust: TrustPolicy::parse(&text).unwrap(),
            description: String::new(),
            max_session_seconds: 3_600,
        }
    }

    /// Returns the actions that the policies of a user mention, or `None` if the user is disabled.
    fn actions(account: &Account, user: &str) -> Option<Vec<&'static str>> {
        let user = account.identity(USER, user).unwrap();
        let text =
            String::from_iter(account.effective_policies(user).iter().map(IdentityPolicy::text));
        (!user.is_disabled)
            .then(|| ["Get", "Put"].into_iter().filter(|it| text.contains(it)).collect())
    }

    #[test]
    fn rights_that_were_taken_away_later_do_not_return() {
        let (entropy, both) = (OsEntropy::new(), ["s3:GetObject", "s3:PutObject"]);
        let mut edit = AccountEdit::trial(UnixMillis(1), &entropy);
        let [edited, kept] = ["edited", "kept"].map(|name| {
            edit.create_policy(name, "/", "", policy("Allow", &both)).unwrap();
            PolicyId::Custom(name.to_owned())
        });
        edit.create_group("staff", "/").unwrap();
        edit.attach_policy(IdentityKind::Group, "staff", &kept).unwrap();
        let users = ["denied", "detached", "promoted", "reader", "removed"];
        for (user, id) in
            users.into_iter().zip([Some(&kept), Some(&kept), None, Some(&edited), None])
        {
            edit.create_user(user, "/").unwrap();
            id.into_iter().for_each(|it| edit.attach_policy(USER, user, it).unwrap());
        }
        edit.add_member("staff", "removed").unwrap();
        edit.put_inline_policy(USER, "promoted", "own", policy("Allow", &both[..1])).unwrap();
        edit.create_role("open", "/", trusting("*")).unwrap();
        edit.create_provider("https://id.example.com", vec!["app".to_owned()], Vec::new()).unwrap();
        let mut account = edit.account.clone();
        assert_eq!(account.withhold_rights(&edit.account, UsedValues::default()), [""; 0]);
        edit.put_inline_policy(USER, "denied", "own", policy("Deny", &both[..1])).unwrap();
        edit.detach_policy(USER, "detached", &kept).unwrap();
        edit.delete_inline_policy(USER, "promoted", "own").unwrap();
        edit.attach_policy(USER, "promoted", &kept).unwrap();
        edit.put_policy("edited", policy("Allow", &both[..1])).unwrap();
        edit.remove_member("staff", "removed").unwrap();
        edit.set_role_settings("open", trusting("arn:aws:iam::123456789012:root")).unwrap();
        edit.delete_provider("id.example.com").unwrap();

        let notes = account.withhold_rights(&edit.account, UsedValues::default());

        let (nothing, reads) = (Some(Vec::new()), Some(vec!["Get"]));
        assert_eq!(
            users.map(|it| actions(&account, it)),
            [Some(vec!["Get", "Put"]), nothing.clone(), reads.clone(), reads, nothing]
        );
        assert!(
            account.identity(USER, "denied").unwrap().inline[super::DENIALS].document.may_deny()
        );
        assert!(account.identity(IdentityKind::Role, "open").unwrap().is_disabled);
        assert_eq!((account.providers().count(), notes.len()), (0, 6), "{notes:?}");
    }

    #[test]
    fn a_restricted_policy_keeps_hiding_the_built_in_one() {
        let entropy = OsEntropy::new();
        let mut edit = AccountEdit::trial(UnixMillis(1), &entropy);
        edit.put_policy("readwrite", policy("Allow", &["s3:GetObject"])).unwrap();
        let mut account = edit.account.clone();
        edit.put_policy("readwrite", policy("Allow", &["s3:PutObject"])).unwrap();

        account.withhold_rights(&edit.account, UsedValues::default());

        let document = account.policy_by_name("readwrite").unwrap().document();
        assert_eq!(document, IdentityPolicy::denying_everything());
    }

    #[test]
    fn suspensions_and_tags_follow_the_later_account() {
        let entropy = OsEntropy::new();
        let mut edit = AccountEdit::trial(UnixMillis(1), &entropy);
        let users = ["joined", "left", "untagged"];
        for user in users {
            edit.create_user(user, "/").unwrap();
        }
        edit.create_group("retired", "/").unwrap();
        edit.add_member("retired", "left").unwrap();
        edit.set_tags(USER, "untagged", [("team".to_owned(), "finance".to_owned())].into())
            .unwrap();
        let mut account = edit.account.clone();
        edit.add_member("retired", "joined").unwrap();
        edit.remove_member("retired", "left").unwrap();
        edit.disable(IdentityKind::Group, "retired").unwrap();
        edit.set_tags(USER, "untagged", <_>::default()).unwrap();

        let mut unread = account.clone();
        unread.withhold_rights(&edit.account, UsedValues::default());
        account.withhold_rights(&edit.account, UsedValues { tags: true, groups: false });

        let [joined, left, untagged] = users.map(|it| account.identity(USER, it).unwrap());
        assert_eq!([joined, left, untagged].map(|it| it.is_disabled), [true, false, true]);
        assert!(left.groups.is_empty() && !unread.identity(USER, "untagged").unwrap().is_disabled);
    }

    #[test]
    fn a_tag_counts_wherever_a_policy_reads_it() {
        let entropy = OsEntropy::new();
        let mut edit = AccountEdit::trial(UnixMillis(1), &entropy);
        let condition = json!({"StringEquals": {"aws:PrincipalTag/state": "away"}});
        let statement =
            json!({"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition});
        let text = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
        edit.create_user("ann", "/").unwrap();
        let (user, policy) = (Some("ann".to_owned()), Some(IdentityPolicy::parse(&text).unwrap()));
        edit.create_key(NewAccessKey { user, policy, ..<_>::default() }).unwrap();
        let mut used = [UsedValues::default(); 3];

        used[0].add_account(&edit.account);
        used[1].add_policy("arn:aws:s3:::b/${aws:PrincipalTag/team}/*");
        used[2].add_policy("iam:ResourceTag/env");

        assert_eq!(used, [UsedValues { tags: true, groups: false }; 3]);
    }
}
