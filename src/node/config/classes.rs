//! Parsing of the `[classes]` section, which assigns replication or an erasure code to each S3
//! storage class.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};

use quorate_catalog::{ClassSettings, RedundancyScheme};
use quorate_registry::settings::StorageClass;

/// The `[classes]` section: replication or an erasure code for each S3 storage class.
///
/// A class is set either as `STANDARD_IA = "4+2"`, or in its own table, `[classes.STANDARD_IA]`,
/// with `code = "4+2"`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Classes(pub ClassSettings);

const NAMES: [&str; StorageClass::ALL.len()] = {
    let mut names = [""; StorageClass::ALL.len()];
    let mut index = 0;
    while index < names.len() {
        names[index] = StorageClass::ALL[index].name();
        index += 1;
    }
    names
};

impl<'de> Deserialize<'de> for Classes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("Classes", &NAMES, SectionVisitor)
    }
}

struct SectionVisitor;

impl<'de> Visitor<'de> for SectionVisitor {
    type Value = Classes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("storage classes")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Classes, A::Error> {
        let mut settings = ClassSettings::default();
        while let Some(name) = map.next_key::<String>()? {
            let class: StorageClass = name.parse().map_err(de::Error::custom)?;
            let Setting(encoding) = map.next_value()?;
            settings.0.insert(class, encoding);
        }
        Ok(Classes(settings))
    }
}

struct Setting(RedundancyScheme);

impl<'de> Deserialize<'de> for Setting {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SettingVisitor).map(Self)
    }
}

struct SettingVisitor;

impl<'de> Visitor<'de> for SettingVisitor {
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
        let mut encoding = None;
        while let Some(key) = map.next_key::<String>()? {
            if key != "code" {
                return Err(de::Error::unknown_field(&key, &["code"]));
            }
            let text: String = map.next_value()?;
            encoding = Some(Self.visit_str(&text)?);
        }
        encoding.ok_or_else(|| de::Error::missing_field("code"))
    }
}
