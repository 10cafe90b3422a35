//! Parsing of the `[classes]` section, which assigns replication or an erasure code, and a medium,
//! to each S3 storage class.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};

use quorate_base::types::Medium;
use quorate_catalog::{AutomaticClasses, ClassMedia, ClassSettings, RedundancyScheme};
use quorate_registry::settings::StorageClass;

/// The `[classes]` section: replication or an erasure code for each S3 storage class.
///
/// A class is set either as `STANDARD_IA = "4+2"`, or in its own table, `[classes.STANDARD_IA]`,
/// with `code = "4+2"`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Classes {
    /// The scheme of each class that sets one.
    pub schemes: ClassSettings,
    /// The medium of each class that sets one.
    pub media: ClassMedia,
    /// The classes with `code = "auto"`.
    pub automatic: AutomaticClasses,
}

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

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut classes = Classes::default();
        while let Some(name) = map.next_key::<String>()? {
            let class: StorageClass = name.parse().map_err(de::Error::custom)?;
            let Setting { scheme, medium } = map.next_value()?;
            match scheme {
                Some(Scheme::Fixed(scheme)) => drop(classes.schemes.0.insert(class, scheme)),
                Some(Scheme::Automatic) => drop(classes.automatic.0.insert(class)),
                None => {}
            }
            classes.media.0.extend(medium.map(|medium| (class, medium)));
        }
        Ok(classes)
    }
}

enum Scheme {
    Fixed(RedundancyScheme),
    Automatic,
}

#[derive(Default)]
struct Setting {
    scheme: Option<Scheme>,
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
        f.write_str("an erasure code such as \"4+2\", \"auto\" or \"copies\"")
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

fn parse_scheme<E: de::Error>(text: &str) -> Result<Scheme, E> {
    let hint = "for replication, specify \"copies\", and to let the cluster choose, \"auto\"";
    match text.trim() {
        "auto" => Ok(Scheme::Automatic),
        text => text.parse().map(Scheme::Fixed).map_err(|it| E::custom(format!("{it}; {hint}"))),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn a_class_sets_a_scheme_or_a_medium_or_both() {
        let parse = |value: &str| {
            Config::from_table(format!("classes.STANDARD = {value}").parse().unwrap())
        };
        for (value, schemes, media) in [
            ("'4+2'", "STANDARD=4+2", ""),
            ("'fast'", "", "STANDARD=fast"),
            ("'4+2 fast'", "STANDARD=4+2", "STANDARD=fast"),
            ("{ media = 'fast' }", "", "STANDARD=fast"),
            ("{ code = 'copies', media = 'regular' }", "STANDARD=copies", "STANDARD=regular"),
        ] {
            let parsed = parse(value).unwrap();
            assert_eq!(parsed.classes.schemes.to_string(), schemes);
            assert_eq!(parsed.classes.media.to_string(), media);
        }
        for value in ["'auto'", "'auto fast'", "{ code = 'auto' }"] {
            let parsed = parse(value).unwrap();
            assert_eq!(parsed.classes.automatic.to_string(), "STANDARD=auto");
        }
        for value in ["{}", "{ media = 'ssd' }", "{ code = 'fast' }", "'4+2 ssd'"] {
            assert!(parse(value).is_err(), "{value}");
        }
    }
}
