//! The parts that both OpenAPI documents share: JSON schemas of Rust types, and the outer
//! structure.
//!
//! A schema is derived from the type's definition, serde attributes and doc comments in the source,
//! so the API types need no annotations. The generator fails on a serde attribute that it does not
//! support and on a field without a doc comment. The end-to-end tests validate real responses
//! against the admin API's schemas.

use std::any::type_name;
use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value, json};
use syn::{Attribute, Fields, GenericArgument, Item, ItemEnum, LitStr, PathArguments, Token, Type};

use crate::source::{Source, split_path, string_literal};
use quorate_base::types::{BucketId, ByteCount, ClusterId, Code, DiskId, NodeId, Zone};
use quorate_cluster::tables::Level;
use quorate_registry::{BucketName, KeyName};

/// An OpenAPI 3.1 document. A struct, unlike a JSON map, keeps the sections in the usual order.
#[derive(Serialize)]
#[expect(missing_docs, reason = "the OpenAPI specification defines each field")]
pub struct Document {
    pub openapi: &'static str,
    pub info: Value,
    pub servers: Value,
    pub security: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub tags: Value,
    pub paths: Value,
    pub components: Value,
}

impl Document {
    /// Returns the document as JSON, after checking that every reference has a target.
    pub fn render(&self) -> String {
        let root = serde_json::to_value(self).unwrap();
        let mut pending = vec![&root];
        while let Some(value) = pending.pop() {
            if let Some(target) = value["$ref"].as_str() {
                assert!(root.pointer(&target[1..]).is_some(), "{target} does not exist");
            }
            pending.extend(value.as_object().into_iter().flat_map(Map::values));
            pending.extend(value.as_array().into_iter().flatten());
        }
        serde_json::to_string_pretty(self).unwrap() + "\n"
    }
}

/// Returns the `info` section of a document.
pub fn info(title: &str, version: &str, description: &str) -> Value {
    let license = env!("CARGO_PKG_LICENSE");
    json!({
        "title": title,
        "version": version,
        "description": description,
        "license": { "name": license, "identifier": license },
        "x-generated-by": "`make reference` generates this document from the code. Do not edit it by hand.",
    })
}

/// Returns a reference to the component `name` in `section`.
pub fn reference(section: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{section}/{name}") })
}

/// The direction in which a type is sent, which determines its required fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// A field is required unless it is an `Option` or has a default.
    Request,
    /// A field is required unless its serialization can be skipped.
    Response,
}

/// A collection of named schemas.
pub struct Schemas {
    source: Source,
    components: Map<String, Value>,
}

impl Schemas {
    /// Parses the source and returns an empty collection.
    pub fn load() -> Self {
        Self { source: Source::load(), components: Map::new() }
    }

    /// Returns the schema of the type with this [`type_name`], and collects the schemas it refers
    /// to.
    pub fn add(&mut self, rust_type: &str, direction: Direction) -> Value {
        self.builder(direction).type_schema("", &syn::parse_str(rust_type).unwrap())
    }

    /// Returns one query parameter for each field of the struct with this [`type_name`].
    pub fn query_parameters(&mut self, rust_type: &str) -> Vec<Value> {
        let object = self.builder(Direction::Request).definition_schema(rust_type).1;
        let required = object["required"].as_array().cloned().unwrap_or_default();
        let parameter = |(name, field): (&String, &Value)| {
            let mut schema = field.clone();
            let description = schema.as_object_mut().unwrap().remove("description");
            // A query string cannot express null.
            if let Some(types) = field["type"].as_array() {
                schema["type"] = types[0].clone();
            }
            let is_required = required.contains(&json!(name));
            json!({
                "name": name, "in": "query", "required": is_required,
                "description": description, "schema": schema,
            })
        };
        object["properties"].as_object().unwrap().iter().map(parameter).collect()
    }

    /// Returns the `components.schemas` section of a document.
    pub fn finish(self) -> Value {
        Value::Object(self.components)
    }

    fn builder(&mut self, direction: Direction) -> Builder<'_> {
        Builder { source: &self.source, components: &mut self.components, direction }
    }
}

/// Returns the schema of the type at `path` if the type has a custom serialization.
fn custom_schema(path: &str) -> Option<Value> {
    if path == type_name::<ByteCount>() {
        let description = "A size in bytes. Responses contain a number. \
                           Requests can also use a string with a unit, such as `10GiB`.";
        return Some(json!({ "type": ["integer", "string"], "description": description }));
    }
    let strings = [
        (type_name::<BucketId>(), "The unique ID of a bucket."),
        (type_name::<BucketName>(), "The name of a bucket."),
        (type_name::<ClusterId>(), "The unique ID of a cluster."),
        (type_name::<DiskId>(), "The unique ID of a disk."),
        (type_name::<NodeId>(), "The unique ID of a node."),
        (type_name::<Zone>(), "The name of a failure domain, such as a rack or a data centre."),
        (type_name::<KeyName>(), "The name of an encryption key."),
        (type_name::<Code>(), "An erasure code, written as data and parity fragments: `4+2`."),
        (
            type_name::<Level>(),
            "A consistency level: `strong`, `strict`, `all`, `quorum`, `eventual`, \
             or explicit replica counts such as `r=1,w=2`.",
        ),
    ];
    let (_, description) = strings.into_iter().find(|(name, _)| *name == path)?;
    Some(json!({ "type": "string", "description": description }))
}

/// A converter from Rust types to schemas for one direction. In its methods, `module` is the module
/// in which the type is written.
struct Builder<'a> {
    source: &'a Source,
    components: &'a mut Map<String, Value>,
    direction: Direction,
}

impl Builder<'_> {
    fn type_schema(&mut self, module: &str, rust_type: &Type) -> Value {
        if let Type::Tuple(tuple) = rust_type {
            let items: Vec<_> =
                tuple.elems.iter().map(|item| self.type_schema(module, item)).collect();
            let count = items.len();
            return json!({
                "type": "array", "prefixItems": items, "minItems": count, "maxItems": count,
            });
        }
        let (path, argument) = path_and_argument(rust_type);
        match (split_path(&path).1, argument) {
            ("String" | "str", _) => json!({ "type": "string" }),
            ("bool", _) => json!({ "type": "boolean" }),
            ("u8" | "u16" | "u32" | "u64" | "usize", _) => {
                json!({ "type": "integer", "minimum": 0 })
            }
            ("i32" | "i64", _) => json!({ "type": "integer" }),
            ("f64", _) => json!({ "type": "number" }),
            ("Vec", Some(item)) => {
                json!({ "type": "array", "items": self.type_schema(module, item) })
            }
            ("BTreeMap", Some(value)) => {
                json!({ "type": "object", "additionalProperties": self.type_schema(module, value) })
            }
            ("Option", Some(inner)) => nullable(self.type_schema(module, inner)),
            _ => {
                let (name, schema) = self.definition_schema(&self.source.resolve(module, &path));
                let stored = self.components.entry(&name).or_insert_with(|| schema.clone());
                assert_eq!(*stored, schema, "two different schemas are named {name}");
                reference("schemas", &name)
            }
        }
    }

    /// Returns the component name and the schema of the type that is defined at `path`.
    fn definition_schema(&mut self, path: &str) -> (String, Value) {
        let (module, name) = split_path(path);
        if let Some(schema) = custom_schema(path) {
            return (name.to_owned(), schema);
        }
        let (attributes, schema) = match self.source.definition(path) {
            Item::Struct(item) => {
                let attributes = Attributes::parse(&item.attrs, path);
                let mut schema = self.object_schema(module, &item.fields, &attributes);
                schema["description"] = json!(attributes.doc);
                (attributes, schema)
            }
            Item::Enum(item) => {
                let attributes = Attributes::parse(&item.attrs, path);
                let schema = self.enum_schema(module, item, &attributes);
                (attributes, schema)
            }
            Item::Type(alias) => {
                let target = self.source.resolve(module, &path_and_argument(&alias.ty).0);
                return self.definition_schema(&target);
            }
            _ => unreachable!("{path} is not a type"),
        };
        (attributes.value("rename").unwrap_or(name).to_owned(), schema)
    }

    fn object_schema(&mut self, module: &str, fields: &Fields, container: &Attributes) -> Value {
        if let Fields::Unnamed(newtype) = fields
            && newtype.unnamed.len() == 1
        {
            return self.field_schema(module, &newtype.unnamed[0].ty, container);
        }
        let (mut properties, mut required) = (Map::new(), Vec::new());
        for field in fields {
            let ident = field.ident.as_ref().expect("add tuple structs to `custom_schema`");
            let attributes = Attributes::parse(&field.attrs, &format!("{ident} in {module}"));
            if attributes.has("flatten") {
                let path = self.source.resolve(module, &path_and_argument(&field.ty).0);
                let inner = self.definition_schema(&path).1;
                properties.extend(inner["properties"].as_object().unwrap().clone());
                required.extend(inner["required"].as_array().cloned().unwrap_or_default());
                continue;
            }
            let is_required = match self.direction {
                Direction::Request => {
                    let has_default = attributes.has("default") || container.has("default");
                    !has_default && path_and_argument(&field.ty).0 != "Option"
                }
                Direction::Response => !attributes.has("skip_serializing_if"),
            };
            let name = attributes.serialized_name(&ident.to_string(), container);
            let mut schema = self.field_schema(module, &field.ty, &attributes);
            schema["description"] = json!(attributes.doc);
            required.extend(is_required.then(|| json!(name)));
            properties.insert(name, schema);
        }
        let mut schema = json!({ "type": "object", "properties": properties });
        if !required.is_empty() {
            schema["required"] = json!(required);
        }
        if container.has("deny_unknown_fields") {
            schema["additionalProperties"] = json!(false);
        }
        schema
    }

    fn field_schema(&mut self, module: &str, rust_type: &Type, attributes: &Attributes) -> Value {
        let (path, argument) = path_and_argument(rust_type);
        let omits_none = attributes.value("skip_serializing_if") == Some("Option::is_none");
        let has_type_default = attributes.has("default") && attributes.value("default").is_none();
        match (self.direction, argument) {
            (Direction::Response, Some(inner)) if omits_none => self.type_schema(module, inner),
            (Direction::Request, None) if path == "bool" && has_type_default => {
                json!({ "type": "boolean", "default": false })
            }
            _ => self.type_schema(module, rust_type),
        }
    }

    fn enum_schema(&mut self, module: &str, item: &ItemEnum, container: &Attributes) -> Value {
        let (mut names, mut list, mut alternatives) = (Vec::new(), String::new(), Vec::new());
        for variant in &item.variants {
            let ident = variant.ident.to_string();
            let attributes = Attributes::parse(&variant.attrs, &format!("{}::{ident}", item.ident));
            let name = attributes.serialized_name(&ident, container);
            let content = match &variant.fields {
                Fields::Unit if attributes.has("other") => continue,
                Fields::Unit => {
                    list += &format!("\n- `{name}`: {}", attributes.doc);
                    names.push(name);
                    continue;
                }
                Fields::Unnamed(fields) => {
                    assert_eq!(fields.unnamed.len(), 1, "{ident} must have one field");
                    self.type_schema(module, &fields.unnamed[0].ty)
                }
                Fields::Named(_) => self.object_schema(module, &variant.fields, &attributes),
            };
            let mut schema = if container.has("untagged") {
                content
            } else {
                json!({ "type": "object", "required": [&name], "properties": { &name: content } })
            };
            schema["description"] = json!(attributes.doc);
            alternatives.push(schema);
        }
        if alternatives.is_empty() {
            let description = format!("{}\n{list}", container.doc);
            return json!({ "type": "string", "enum": names, "description": description });
        }
        assert!(names.is_empty(), "{} mixes variants with and without data", item.ident);
        json!({ "oneOf": alternatives, "description": container.doc })
    }
}

/// Returns the path of a named type and its last type argument, ignoring any reference.
fn path_and_argument(rust_type: &Type) -> (String, Option<&Type>) {
    let named = match rust_type {
        Type::Path(named) => named,
        Type::Reference(reference) => return path_and_argument(&reference.elem),
        _ => panic!("the schema generator needs a named type"),
    };
    let segments = &named.path.segments;
    let path: Vec<_> = segments.iter().map(|segment| segment.ident.to_string()).collect();
    let last = match segments.last().map(|segment| &segment.arguments) {
        Some(PathArguments::AngleBracketed(arguments)) => arguments.args.last(),
        _ => None,
    };
    match last {
        Some(GenericArgument::Type(argument)) => (path.join("::"), Some(argument)),
        _ => (path.join("::"), None),
    }
}

fn nullable(mut schema: Value) -> Value {
    if !schema["type"].is_string() {
        return json!({ "anyOf": [schema, { "type": "null" }] });
    }
    schema["type"] = json!([schema["type"], "null"]);
    schema
}

/// The doc comment and the serde options of a type, field or variant.
struct Attributes {
    doc: String,
    serde: BTreeMap<String, Option<String>>,
}

impl Attributes {
    const SUPPORTED: [&str; 9] = [
        "alias",
        "default",
        "deny_unknown_fields",
        "flatten",
        "other",
        "rename",
        "rename_all",
        "skip_serializing_if",
        "untagged",
    ];

    /// Parses the attributes of `item`, whose name is used only in failure messages.
    fn parse(attributes: &[Attribute], item: &str) -> Self {
        let mut serde = BTreeMap::new();
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("serde")) {
            let parsed = attribute.parse_nested_meta(|option| {
                let name = option.path.require_ident()?.to_string();
                assert!(
                    Self::SUPPORTED.contains(&name.as_str()),
                    "{item} uses serde({name}); support it here or add the type to `custom_schema`"
                );
                let has_value = option.input.peek(Token![=]);
                let value = has_value.then(|| option.value()?.parse::<LitStr>()).transpose()?;
                serde.insert(name, value.map(|literal| literal.value()));
                Ok(())
            });
            parsed.unwrap_or_else(|error| panic!("cannot parse the attributes of {item}: {error}"));
        }
        let lines: Vec<String> = attributes
            .iter()
            .filter(|attribute| attribute.path().is_ident("doc"))
            .filter_map(|attribute| {
                string_literal(&attribute.meta.require_name_value().ok()?.value)
            })
            .collect();
        assert!(!lines.is_empty(), "{item} needs a doc comment for the OpenAPI document");
        Self { doc: description(&lines), serde }
    }

    fn has(&self, option: &str) -> bool {
        self.serde.contains_key(option)
    }

    fn value(&self, option: &str) -> Option<&str> {
        self.serde.get(option)?.as_deref()
    }

    /// Returns the JSON name of the field or variant `ident`.
    fn serialized_name(&self, ident: &str, container: &Self) -> String {
        if let Some(name) = self.value("rename") {
            return name.to_owned();
        }
        let mut words = String::new();
        for character in ident.chars() {
            if character.is_uppercase() && !words.is_empty() {
                words.push('_');
            }
            words.push(character);
        }
        match container.value("rename_all") {
            None => ident.to_owned(),
            Some("lowercase") => ident.to_lowercase(),
            Some("snake_case") => words.to_lowercase(),
            Some("kebab-case") => words.to_lowercase().replace('_', "-"),
            Some("SCREAMING_SNAKE_CASE") => words.to_uppercase(),
            Some(rule) => panic!("the schema generator does not support rename_all = {rule:?}"),
        }
    }
}

/// Converts a doc comment for API users: unwraps its lines, removes rustdoc links and replaces
/// `None` with `null`.
fn description(lines: &[String]) -> String {
    let lines: Vec<_> = lines.iter().map(|line| line.trim()).collect();
    let paragraphs: Vec<_> = lines.split(|line| line.is_empty()).map(|it| it.join(" ")).collect();
    let mut text = paragraphs.join("\n\n");
    while let Some((before, link)) = text.split_once("`](") {
        text = format!("{before}`]{}", link.split_once(')').map_or("", |(_, after)| after));
    }
    text.replace("[`", "`").replace("`]", "`").replace("`None`", "`null`")
}

#[test]
fn descriptions_contain_no_rust_notation() {
    let lines = [" A [`Plan`](crate::Plan) or", " a [`Step`].", "", " `None` if idle."];

    assert_eq!(description(&lines.map(str::to_owned)), "A `Plan` or a `Step`.\n\n`null` if idle.");
}
