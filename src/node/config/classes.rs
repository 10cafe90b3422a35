//! Parsing of the `[classes]` section, which assigns replication or an erasure code, and a medium,
//! to each S3 storage class.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};

use quorate_base::types::Medium;
use quorate_catalog::{ClassMedia, ClassSettings, RedundancyScheme};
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
        deserializer
            .deserialize_struct("Classes", &NAMES, SectionVisitor)
            .map(|(schemes, _)| Self(schemes))
    }
}

/// Deserializes the media in the `[classes]` section, which [`Classes`] cannot hold.
pub(super) fn media<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ClassMedia, D::Error> {
    deserializer.deserialize_struct("Classes", &NAMES, SectionVisitor).map(|(_, media)| media)
}

struct SectionVisitor;

impl<'de> Visitor<'de> for SectionVisitor {
    type Value = (ClassSettings, ClassMedia);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("storage classes")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut schemes, mut media) = (ClassSettings::default(), ClassMedia::default());
        while let Some(name) = map.next_key::<String>()? {
            let class: StorageClass = name.parse().map_err(de::Error::custom)?;
            let Setting { scheme, medium } = map.next_value()?;
            schemes.0.extend(scheme.map(|scheme| (class, scheme)));
            media.0.extend(medium.map(|medium| (class, medium)));
        }
        Ok((schemes, media))
    }
}

#[derive(Default)]
struct Setting {
    scheme: Option<RedundancyScheme>,
    medium: Option<Medium>,
}

impl<'de> Deserialize<'de> for Setting {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SettingVisitor)
    }
}

struct SettingVisitor;

impl<'de> Visitor<'de> for SettingVisitor {
    type Value = Setting;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an erasure code such as \"4+2\", or \"copies\"")
    }

    /// Parses a scheme, a medium, or both as in `4+2 fast`. A variable cannot hold a table.
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Setting, E> {
        let (rest, last) = text.trim().rsplit_once(' ').unwrap_or(("", text.trim()));
        Ok(match Medium::named(last) {
            None => Setting { scheme: Some(parse_scheme::<E>(text)?), medium: None },
            medium if rest.is_empty() => Setting { scheme: None, medium },
            medium => Setting { scheme: Some(parse_scheme::<E>(rest)?), medium },
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Setting, A::Error> {
        let mut setting = Setting::default();
        while let Some(key) = map.next_key::<String>()? {
            match key.as_str() {
                "code" => {
                    setting.scheme = Some(parse_scheme::<A::Error>(&map.next_value::<String>()?)?)
                }
                "media" => setting.medium = Some(map.next_value()?),
                _ => return Err(de::Error::unknown_field(&key, &["code", "media"])),
            }
        }
        match setting {
            Setting { scheme: None, medium: None } => Err(de::Error::missing_field("code")),
            setting => Ok(setting),
        }
    }
}

fn parse_scheme<E: de::Error>(text: &str) -> Result<RedundancyScheme, E> {
    text.trim()
        .parse()
        .map_err(|error| E::custom(format!("{error}; for replication, specify \"copies\"")))
}

#[cfg(test)]
mod tests {
    use crate::config::ExtendedConfig;

    #[test]
    fn a_class_sets_a_scheme_or_a_medium_or_both() {
        let parse = |value: &str| {
            ExtendedConfig::from_table(format!("classes.STANDARD = {value}").parse().unwrap())
        };
        for (value, schemes, media) in [
            ("'4+2'", "STANDARD=4+2", ""),
            ("'fast'", "", "STANDARD=fast"),
            ("'4+2 fast'", "STANDARD=4+2", "STANDARD=fast"),
            ("{ media = 'fast' }", "", "STANDARD=fast"),
            ("{ code = 'copies', media = 'regular' }", "STANDARD=copies", "STANDARD=regular"),
        ] {
            let parsed = parse(value).unwrap();
            assert_eq!(parsed.config.classes.0.to_string(), schemes);
            assert_eq!(parsed.extensions.classes.to_string(), media);
            assert_eq!(parsed.into_config().is_ok(), media.is_empty(), "a medium is never ignored");
        }
        for value in ["{}", "{ media = 'ssd' }", "{ code = 'fast' }", "'4+2 ssd'"] {
            assert!(parse(value).is_err(), "{value}");
        }
    }
}
