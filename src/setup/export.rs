//! The setup file that describes an account as it is. It contains no secret, and applying it to the
//! same cluster changes nothing.

use serde_json::Value;

use quorate_registry::identities::IdentityKind;

use super::bucket_state::DEFAULT_REPLICAS;
use super::error::SetupError;
use super::input::{join, quoted};
use super::policies::PublicAccess;
use super::render::{inline, is_secret, public_access};
use super::schema::{Entity, Fields, Kind};
use super::scope::Scope;

/// Returns a policy as indented JSON in a multi-line string.
fn document(value: &Value) -> Option<String> {
    let parsed: Value = serde_json::from_str(value.as_str()?).ok()?;
    let text = format!("{parsed:#}");
    (!text.contains("'''") && !text.contains('\u{7f}')).then(|| format!("'''\n{text}\n'''"))
}

/// Returns the name of a variable that could hold a secret.
fn variable(entity: &Entity, field: &str) -> String {
    let name =
        format!("{}_{field}", entity.name).replace(|it: char| !it.is_ascii_alphanumeric(), "_");
    name.to_ascii_uppercase()
}

/// Returns the table of one entity.
pub(super) fn table(entity: &Entity, fields: &Fields) -> String {
    let (mut text, mut rules) = (format!("\n[{}]\n", entity.path("")), String::new());
    let public = fields.get("policy").and_then(|it| public_access(entity, "policy", it));
    for field in entity.kind.fields().iter().map(|it| it.name) {
        let value = fields.get(field).unwrap_or(&Value::Null);
        let tables = value.as_array().filter(|items| items.iter().all(Value::is_object));
        if let Some(access) = public_access(entity, field, value) {
            text += &format!("public = {}\n", quoted(access.name()));
        } else if is_secret(entity, field, value) {
            text += &format!("# {field} = {{ env = {} }}\n", quoted(&variable(entity, field)));
        } else if let Some(tables) = tables {
            for entries in tables.iter().filter_map(Value::as_object) {
                rules += &format!("\n[[{}]]\n", entity.path(field));
                rules.extend(
                    entries.iter().map(|(key, it)| format!("{} = {}\n", join("", key), inline(it))),
                );
            }
        } else {
            text += &match (field, value) {
                ("user", Value::Null) => "root = true\n".to_owned(),
                ("ownership", Value::Null) if public.is_some_and(PublicAccess::writes) => {
                    "ownership = false\n".to_owned()
                }
                // Another cluster may block public access to new buckets.
                ("block_public_access", Value::Null)
                    if fields.get("policy").is_some_and(|it| !it.is_null()) =>
                {
                    format!("{field} = false\n")
                }
                // The mode of a new bucket would follow its level.
                ("kv", Value::Null) if fields.contains_key(field) => {
                    "kv = \"siblings\"\n".to_owned()
                }
                (_, Value::Null) => continue,
                ("replicas", _) if *value == DEFAULT_REPLICAS => continue,
                ("policy" | "document", _) => {
                    format!("{field} = {}\n", document(value).unwrap_or_else(|| inline(value)))
                }
                _ => format!("{field} = {}\n", inline(value)),
            };
        }
    }
    text + &rules
}

impl Scope<'_> {
    /// Returns the file. `account` is the name by which the operator selected the account.
    pub(super) fn export(&self, account: Option<&str>) -> Result<String, SetupError> {
        if let Some(name) = self.registry().unreadable_targets().first() {
            return Err(SetupError::without_line(format!(
                "cannot export the target '{name}', because this node cannot decrypt it; set \
                 cluster.previous_secret to the secret that encrypted it, or remove the target"
            )));
        }
        let mut text = "# Secrets are omitted. For another cluster, uncomment their lines and set the variables.\n".to_owned();
        text.extend(self.omissions()?.iter().map(|it| format!("# Not included: {it}.\n")));
        text.extend(account.map(|account| format!("\naccount = {}\n", quoted(account))));
        text.extend(
            self.state(self.entities()?)?.iter().map(|(entity, fields)| table(entity, fields)),
        );
        Ok(text)
    }

    /// Describes what the cluster has and a setup file cannot declare.
    fn omissions(&self) -> Result<Vec<String>, SetupError> {
        let (account, mut omitted) = (self.account()?, Vec::new());
        for bucket in self.registry().buckets() {
            let (settings, path) =
                (&bucket.settings, Kind::Bucket.named(bucket.name.as_str()).path(""));
            if bucket.owner != self.owner {
                omitted.push(format!("{path}, which another account owns"));
                continue;
            }
            let others = [
                ("ACL", settings.acl.is_some()),
                ("object ACLs", settings.ownership.is_none() && settings.heeds_object_acls()),
                ("grants", !settings.grants.is_empty()),
                ("access logging", settings.logging.is_some()),
                ("sites", settings.placement.is_some()),
            ];
            omitted.extend(
                others.iter().filter(|it| it.1).map(|it| format!("the {} of {path}", it.0)),
            );
        }
        omitted.extend(
            account.identities(IdentityKind::Role).map(|it| format!("the role {}", it.name)),
        );
        omitted
            .extend(account.providers().map(|it| format!("the OIDC provider {}", quoted(&it.url))));
        let identities =
            account.identities(IdentityKind::User).chain(account.identities(IdentityKind::Group));
        omitted.extend(
            identities.filter(|it| it.path != "/").map(|it| format!("the path of {}", it.name)),
        );
        Ok(omitted)
    }
}
