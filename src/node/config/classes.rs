//! Parsing of the `[classes]` section, which assigns replication or an erasure code to each S3
//! storage class.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};

use crate::catalog::{ClassSettings, RedundancyScheme};
use crate::registry::settings::StorageClass;

/// The `[classes]` section: replication or an erasure code for each S3 storage class.
///
/// A class is set either as `STANDARD_IA = "4+2"`, or in its own table, `[classes.STANDARD_IA]`,
/// with `code = "4+2"`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Classes(pub ClassSettings);

const NAMES: [&str; StorageClass::ALL.len()] = {
    let mut names = [""; StorageClass::ALL.len()];
    let mut at = 0;
    while at < names.len() {
        names[at] = StorageClass::ALL[at].name();
        at += 1;
    }
    names
};

impl<'de> Deserialize<'de> for Classes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("Classes", &NAMES, Section)
    }
}

struct Section;

impl<'de> Visitor<'de> for Section {
    type Value = Classes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("storage classes")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Classes, A::Error> {
        let mut said = ClassSettings::default();
        while let Some(name) = map.next_key::<String>()? {
            let class: StorageClass = name.parse().map_err(de::Error::custom)?;
            let Setting(keeping) = map.next_value()?;
            said.0.insert(class, keeping);
        }
        Ok(Classes(said))
    }
}

struct Setting(RedundancyScheme);

impl<'de> Deserialize<'de> for Setting {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OneSetting).map(Self)
    }
}

struct OneSetting;

impl<'de> Visitor<'de> for OneSetting {
    type Value = RedundancyScheme;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an erasure code such as \"4+2\", or \"copies\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<RedundancyScheme, E> {
        text.trim()
            .parse()
            .map_err(|error| E::custom(format!("{error}; for replication, specify \"copies\"")))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RedundancyScheme, A::Error> {
        let mut keeping = None;
        while let Some(key) = map.next_key::<String>()? {
            if key != "code" {
                return Err(de::Error::unknown_field(&key, &["code"]));
            }
            let text: String = map.next_value()?;
            keeping = Some(Self.visit_str(&text)?);
        }
        keeping.ok_or_else(|| de::Error::missing_field("code"))
    }
}
