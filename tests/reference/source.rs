//! The parsed production code of all crates.
//!
//! The generators read the source for facts that a running program cannot report: doc comments, the
//! routes of an axum router, and metrics that are registered only on first use.

use std::collections::BTreeMap;
use std::path::Path;

use syn::visit::Visit;
use syn::{Attribute, Expr, ExprLit, Item, Lit, UseTree};

/// The name of the root crate, and the prefix of the names of the internal crates.
const CRATE: &str = "quorate";

/// The items of every module that is compiled without `cfg(test)`.
#[derive(Default)]
pub struct Source {
    /// The items by module path, such as `quorate_admin::admin_api::model`.
    modules: BTreeMap<String, Vec<Item>>,
    /// The path in each `use` of a type, keyed by the full path of the name that it introduces.
    imports: BTreeMap<String, String>,
}

impl Source {
    /// Parses the module tree of every crate in `src/`.
    pub fn load() -> Self {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src");
        let mut source = Self::default();
        for entry in std::fs::read_dir(&directory).unwrap().flatten() {
            let root = entry.path().join("lib.rs");
            if root.exists() {
                let name = format!("{CRATE}_{}", entry.file_name().display());
                source.add_module(&name, &entry.path(), parse_file(&root));
            }
        }
        source
    }

    /// Runs `visitor` over every module whose path starts with `prefix`.
    pub fn visit<'a>(&'a self, prefix: &str, visitor: &mut impl Visit<'a>) {
        for (module, items) in &self.modules {
            if module.starts_with(prefix) {
                items.iter().for_each(|item| visitor.visit_item(item));
            }
        }
    }

    /// Returns the full path at which a type is defined, given its `path` as written in `module`.
    pub fn resolve(&self, module: &str, path: &str) -> String {
        match path.split_once("::") {
            Some(("crate", rest)) => self.resolve(module.split("::").next().unwrap(), rest),
            Some((name, rest)) if name.starts_with(CRATE) => self.resolve(name, rest),
            Some(("self", rest)) => self.resolve(module, rest),
            Some(("super", rest)) => self.resolve(split_path(module).0, rest),
            Some((child, rest)) => self.resolve(&format!("{module}::{child}"), rest),
            None => {
                let local = format!("{module}::{path}");
                self.imports.get(&local).map_or(local, |target| self.resolve(module, target))
            }
        }
    }

    /// Returns the struct, enum or type alias that is defined at the full `path`.
    pub fn definition(&self, path: &str) -> &Item {
        let (module, name) = split_path(path);
        let found = self.modules.get(module).into_iter().flatten().find(|item| match item {
            Item::Struct(item) => item.ident == name,
            Item::Enum(item) => item.ident == name,
            Item::Type(item) => item.ident == name,
            _ => false,
        });
        found.unwrap_or_else(|| panic!("cannot find the definition of {path}"))
    }

    fn add_module(&mut self, module: &str, directory: &Path, items: Vec<Item>) {
        for item in items {
            match item {
                Item::Mod(child) if is_test_only(&child.attrs) => {}
                Item::Mod(child) => {
                    let directory = directory.join(child.ident.to_string());
                    let items = match child.content {
                        Some((_, items)) => items,
                        None if directory.join("mod.rs").exists() => {
                            parse_file(&directory.join("mod.rs"))
                        }
                        None => parse_file(&directory.with_extension("rs")),
                    };
                    self.add_module(&format!("{module}::{}", child.ident), &directory, items);
                }
                Item::Use(import) => self.add_imports(module, "", &import.tree),
                item => self.modules.entry(module.to_owned()).or_default().push(item),
            }
        }
    }

    fn add_imports(&mut self, module: &str, prefix: &str, tree: &UseTree) {
        let (name, target) = match tree {
            UseTree::Path(path) => {
                return self.add_imports(module, &format!("{prefix}{}::", path.ident), &path.tree);
            }
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.add_imports(module, prefix, tree));
            }
            UseTree::Name(name) => (&name.ident, &name.ident),
            UseTree::Rename(rename) => (&rename.rename, &rename.ident),
            UseTree::Glob(_) => return,
        };
        self.imports.insert(format!("{module}::{name}"), format!("{prefix}{target}"));
    }
}

/// Splits a full path into its module and its last segment.
pub fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once("::").unwrap_or(("", path))
}

/// Returns the value of `expression` if it is a string literal.
pub fn string_literal(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => Some(text.value()),
        _ => None,
    }
}

/// Returns the last path segment of the function that `call` invokes.
pub fn callee(call: &syn::ExprCall) -> Option<String> {
    let Expr::Path(function) = &*call.func else { return None };
    function.path.segments.last().map(|segment| segment.ident.to_string())
}

fn parse_file(path: &Path) -> Vec<Item> {
    let text = std::fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
    let file = syn::parse_file(&text)
        .unwrap_or_else(|error| panic!("cannot parse {}: {error}", path.display()));
    file.items
}

fn is_test_only(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        attribute.path().is_ident("cfg")
            && attribute.parse_args::<syn::Ident>().is_ok_and(|condition| condition == "test")
    })
}
