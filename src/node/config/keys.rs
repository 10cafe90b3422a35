//! Introspection of the configuration's section and key names through their `Deserialize`
//! implementations.

use serde::de::{self, Deserialize, Deserializer, Visitor};
use serde::forward_to_deserialize_any;

use super::audit::Audit;
use super::classes::Classes;
use super::index::Index;
use super::ldap::Ldap;
use super::oidc::Oidc;
use super::packing::Packing;
use super::sections::{
    Admin, Cluster, Config, Console, Hints, Kv, Limits, Log, Node, Peer, Repair, S3, Store, Vault,
};
use super::website::Website;

/// Returns the names of all sections.
pub(super) fn sections() -> &'static [&'static str] {
    fields_of::<Config>()
}

/// Returns the keys of `section`, or `None` if the section does not exist.
pub(super) fn keys_of(section: &str) -> Option<&'static [&'static str]> {
    Some(match section {
        "node" => fields_of::<Node>(),
        "cluster" => fields_of::<Cluster>(),
        "peer" => fields_of::<Peer>(),
        "s3" => fields_of::<S3>(),
        "classes" => fields_of::<Classes>(),
        "website" => fields_of::<Website>(),
        "kv" => fields_of::<Kv>(),
        "admin" => fields_of::<Admin>(),
        "console" => fields_of::<Console>(),
        "oidc" => fields_of::<Oidc>(),
        "ldap" => fields_of::<Ldap>(),
        "vault" => fields_of::<Vault>(),
        "store" => fields_of::<Store>(),
        "packing" => fields_of::<Packing>(),
        "hints" => fields_of::<Hints>(),
        "index" => fields_of::<Index>(),
        "repair" => fields_of::<Repair>(),
        "limits" => fields_of::<Limits>(),
        "log" => fields_of::<Log>(),
        "audit" => fields_of::<Audit>(),
        _ => return None,
    })
}

/// Returns the name in `known` that is most similar to `unknown`, or `None` if no name is similar.
pub(super) fn nearest(unknown: &str, known: &[&'static str]) -> Option<&'static str> {
    known
        .iter()
        .map(|name| (strsim::jaro_winkler(unknown, name), *name))
        .filter(|(similarity, _)| *similarity > 0.7)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}

/// A deserializer that records the field names that a struct requests, and then fails.
struct FieldNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("not a struct"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        _visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = fields;
        Err(de::Error::custom("only the field names are needed"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

fn fields_of<T: for<'de> Deserialize<'de>>() -> &'static [&'static str] {
    let mut fields: &'static [&'static str] = &[];
    // The deserializer always fails, but only after it has recorded the names.
    drop(T::deserialize(FieldNames(&mut fields)));
    fields
}

#[cfg(test)]
mod tests {
    use super::{keys_of, nearest, sections};

    #[test]
    fn every_section_has_keys() {
        assert_eq!(sections().len(), 20);
        for section in sections() {
            assert!(!keys_of(section).unwrap().is_empty(), "{section}");
        }
    }

    #[test]
    fn typo_suggests_the_intended_key() {
        assert_eq!(nearest("listn", keys_of("s3").unwrap()), Some("listen"));
        assert_eq!(nearest("secretfile", keys_of("cluster").unwrap()), Some("secret_file"));
        assert_eq!(nearest("zzz", sections()), None);
    }
}
