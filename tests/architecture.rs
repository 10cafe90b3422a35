//! Architecture rules that the compiler does not check: layering, purity, direct I/O, file names
//! and file sizes. The checker reads `src/` as text, and its own tests are at the end of this file.

#![expect(clippy::expect_used, reason = "a check that cannot read the sources must fail")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Every directory of `src/` and its layer. A directory may import only strictly lower layers, so
/// this table is also a good order in which to read the code.
const LAYERS: &[(&str, u32)] = &[
    ("codec", 0),
    ("types", 1),
    ("causality", 2),
    ("cipher", 2),
    ("ring", 2),
    ("merkle", 2),
    ("env", 2),
    ("consensus", 3),
    ("store", 3),
    ("net", 3),
    ("http", 3),
    ("auth", 3),
    ("client", 4),
    ("membership", 4),
    ("reconfiguration", 4),
    ("replication", 5),
    ("blob", 6),
    ("registry", 6),
    ("audit", 7),
    ("catalog", 7),
    ("rate_limit", 7),
    ("federation", 7),
    ("topology", 7),
    ("events", 8),
    ("bucket_replication", 8),
    ("import", 9),
    ("sites", 9),
    ("object_health", 10),
    ("kv", 10),
    ("minio_admin", 10),
    ("s3", 10),
    ("iam", 10),
    ("admin", 10),
    ("console", 10),
    ("node", 11),
    ("cli", 12),
    ("main.rs", 13),
];

/// Directories that have sublayers, listed lowest first.
///
/// A sublayer may use itself, lower sublayers and the directory's other files. Those other files
/// may not use any sublayer. The rule covers imports and method calls. The directory's `mod.rs` is
/// exempt, because it re-exports the sublayers.
const SUBLAYERS: &[(&str, &[&str])] = &[
    ("replication", &["replica", "quorum", "paxos", "repair"]),
    (
        "catalog",
        &[
            "versions",
            "objects",
            "uploads",
            "values",
            "dispatch",
            "replicas",
            "rotation",
            "pack",
            "gc",
            "reencode",
            "start",
            "write_hook",
            "compat",
        ],
    ),
];

/// Directories that perform no I/O, so that they behave identically in the simulation.
const PURE: &[&str] =
    &["codec", "types", "causality", "cipher", "ring", "merkle", "consensus", "reconfiguration"];

/// Keywords and crates that a pure directory must not use.
const IMPURE: &[&str] = &["async", "await", "tokio"];

/// APIs for file and network access, which only [`IO_MODULES`] may use.
const IO_APIS: &[&str] = &[
    "std::fs",
    "tokio::fs",
    "tokio::net",
    "std::os::unix::net",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
];

/// Path prefixes of the production implementations of the I/O traits, and of code that the
/// simulation does not run.
const IO_MODULES: &[&str] = &[
    "store/direct_io.rs",
    "store/os_disk.rs",
    "store/page_cache.rs",
    "store/rocks.rs",
    "membership/identity.rs",
    "net/runtime.rs",
    "net/endpoint.rs",
    "net/tcp/",
    "net/quic.rs",
    "http/",
    "client/",
    "node/",
    "cli/",
    "main.rs",
];

/// Ring methods that return a partition's replicas. Only [`PLACEMENT_MODULES`] may call them; all
/// other code uses `ReplicaSet`.
const PLACEMENT_LOOKUPS: &[&str] = &["preference_list", "owned_by"];

/// Path prefixes of the modules that compute or change replica placement.
const PLACEMENT_MODULES: &[&str] = &[
    "ring/",
    "reconfiguration/splits.rs",
    "reconfiguration/steps.rs",
    "replication/replica/replica_set.rs",
];

/// File names that describe no concept. A helper belongs with its only caller, or in a file that is
/// named after its purpose.
const GENERIC_NAMES: &[&str] = &["utils.rs", "helpers.rs", "common.rs", "misc.rs", "manager.rs"];

/// The maximum number of lines in a file, not counting its inline tests.
const LINES_MAX: usize = 600;

/// One file of `src/`.
struct Source {
    /// The path relative to `src/`.
    path: String,
    /// The contents of the file.
    text: String,
    /// The contents without comments and literals. Line numbers are preserved.
    code: String,
    /// Whether the whole file is compiled for tests only.
    is_test: bool,
}

impl Source {
    fn new(path: &str, text: &str) -> Self {
        Self {
            path: path.to_owned(),
            text: text.to_owned(),
            code: without_comments_and_literals(text),
            is_test: false,
        }
    }

    /// Returns the top-level directory in `src/`, or the file name for a file directly in `src/`.
    fn directory(&self) -> &str {
        self.path.split('/').next().unwrap_or_default()
    }

    /// Returns the code that precedes the inline tests.
    fn production(&self) -> &str {
        if self.is_test {
            return "";
        }
        let mut at = 0;
        let mut lines = self.code.split_inclusive('\n').peekable();
        while let Some(line) = lines.next() {
            let opens_tests =
                lines.peek().is_some_and(|next| next.contains("mod ") && next.contains('{'));
            if line.trim() == "#[cfg(test)]" && opens_tests {
                break;
            }
            at += line.len();
        }
        &self.code[..at]
    }

    fn violation(&self, at: usize, message: &str) -> String {
        let line = self.code[..at].matches('\n').count() + 1;
        format!("src/{}:{line}: {message}", self.path)
    }
}

#[test]
fn the_sources_follow_the_architecture_rules() {
    let found = violations(&read_sources());

    assert!(found.is_empty(), "{} violations:\n{}", found.len(), found.join("\n"));
}

#[test]
fn the_architecture_page_names_every_directory() {
    let Ok(page) = fs::read_to_string(root().join("ARCHITECTURE.md")) else { return };

    for directory in read_sources().iter().map(Source::directory).collect::<BTreeSet<_>>() {
        let named = directory.ends_with(".rs") || page.contains(&format!("{directory}/"));
        assert!(named, "ARCHITECTURE.md does not mention {directory}/: describe it there");
    }
}

#[test]
fn every_link_in_the_manual_resolves() {
    let mut pages = pages_in(&root());
    let mut directories = vec![root().join("docs")];
    while let Some(directory) = directories.pop() {
        pages.extend(pages_in(&directory));
        directories.extend(entries_of(&directory).filter(|path| path.is_dir()));
    }

    let broken: Vec<String> = pages.iter().flat_map(|page| broken_links(page)).collect();

    assert!(broken.is_empty(), "{} links are broken:\n{}", broken.len(), broken.join("\n"));
}

fn entries_of(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).expect("a directory can be listed").flatten().map(|entry| entry.path())
}

fn pages_in(directory: &Path) -> Vec<PathBuf> {
    entries_of(directory).filter(|path| path.extension().is_some_and(|it| it == "md")).collect()
}

fn broken_links(page: &Path) -> Vec<String> {
    let text = prose(page);
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let resolves = |link: &&str| {
        let (file, heading) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
        let has_heading = || prose(&target).lines().filter_map(anchor).any(|made| made == heading);
        link.contains("://") || target.exists() && (heading.is_empty() || has_heading())
    };
    links.filter(|link| !resolves(link)).map(|link| format!("{}: {link}", page.display())).collect()
}

/// Returns the text of a page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap_or_default().split("```").step_by(2).collect()
}

/// Returns the anchor that GitHub generates for a heading.
fn anchor(line: &str) -> Option<String> {
    let heading = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase();
    let is_allowed = |character: &char| is_word_char(character) || matches!(character, ' ' | '-');
    Some(heading.replace(' ', "-").chars().filter(is_allowed).collect())
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read_sources() -> Vec<Source> {
    let mut sources = Vec::new();
    read_directory(&root().join("src"), "", &mut sources);
    mark_tests(&mut sources);
    sources
}

fn read_directory(directory: &Path, below: &str, sources: &mut Vec<Source>) {
    let entries = fs::read_dir(directory).expect("a source directory can be listed");
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("a source directory can be listed").path()).collect();
    paths.sort();
    for path in paths {
        let name = path.file_name().and_then(|name| name.to_str()).expect("names are UTF-8");
        let name = format!("{below}{name}");
        if path.is_dir() {
            read_directory(&path, &format!("{name}/"), sources);
        } else if has_extension(&name, "rs") {
            let text = fs::read_to_string(&path).expect("a source file can be read");
            sources.push(Source::new(&name, &text));
        }
    }
}

fn has_extension(name: &str, extension: &str) -> bool {
    Path::new(name).extension().is_some_and(|found| found == extension)
}

/// Marks the files that are declared as `#[cfg(test)] mod name;`.
fn mark_tests(sources: &mut [Source]) {
    let mut modules = BTreeSet::new();
    for source in sources.iter() {
        let directory = source.path.strip_suffix("mod.rs").map_or_else(
            || source.path.strip_suffix(".rs").map_or(String::new(), |stem| format!("{stem}/")),
            str::to_owned,
        );
        let mut lines = source.code.lines();
        while let Some(line) = lines.next() {
            if line.trim() != "#[cfg(test)]" {
                continue;
            }
            let declared = lines.next().and_then(|next| next.trim().strip_suffix(';'));
            if let Some((_, module)) = declared.and_then(|next| next.split_once("mod ")) {
                modules.insert(format!("{directory}{module}"));
            }
        }
    }
    for source in sources {
        let of = |module: &String| {
            let rest = source.path.strip_prefix(module.as_str());
            rest.is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
        };
        source.is_test = modules.iter().any(of);
    }
}

fn violations(sources: &[Source]) -> Vec<String> {
    let rules: [fn(&Source) -> Vec<String>; 9] = [
        imports,
        purity,
        direct_io,
        placement_lookups,
        module_comments,
        ancestors,
        names,
        test_file_names,
        sizes,
    ];
    let of_each = sources.iter().flat_map(|source| rules.iter().flat_map(|rule| rule(source)));
    of_each
        .chain(
            SUBLAYERS.iter().flat_map(|(directory, layers)| layering(sources, directory, layers)),
        )
        .collect()
}

/// Reports each use of a higher sublayer by a lower one.
fn layering(sources: &[Source], directory: &str, layers: &[&str]) -> Vec<String> {
    let below =
        |source: &Source| source.path.strip_prefix(directory)?.strip_prefix('/').map(str::to_owned);
    let layer_of = |source: &Source| {
        let name = below(source)?;
        let name = name.split('/').next().unwrap_or_default().trim_end_matches(".rs").to_owned();
        layers.iter().position(|layer| *layer == name)
    };
    let exported = exports_of_layers(sources, directory, layers);
    let methods = methods_of_layers(sources, directory, &layer_of);
    let mut found = Vec::new();
    for source in sources {
        let Some(rest) = below(source).filter(|rest| rest != "mod.rs") else { continue };
        let own = layer_of(source);
        let mut targets = names_after(&source.code, directory);
        if rest.matches('/').count() == 1 && rest.ends_with("/mod.rs") {
            targets.extend(names_after(source.production(), "super"));
        }
        for (at, target) in targets {
            let position = layers.iter().position(|layer| *layer == target);
            if let Some(position) = position
                .or_else(|| exported.get(&target).copied())
                .filter(|position| Some(*position) > own)
            {
                let message =
                    format!("{target} belongs to the layer {}, which is higher", layers[position]);
                found.push(source.violation(at, &message));
            }
        }
        for (at, called) in calls(source.production()) {
            if let Some(position) = methods.get(called).filter(|position| Some(**position) > own) {
                let message =
                    format!("calls {called} in the layer {}, which is higher", layers[*position]);
                found.push(source.violation(at, &message));
            }
        }
    }
    found
}

/// Maps each name that a directory's `mod.rs` re-exports to the sublayer that defines it.
fn exports_of_layers(
    sources: &[Source],
    directory: &str,
    layers: &[&str],
) -> BTreeMap<String, usize> {
    let mod_file = sources.iter().find(|source| source.path == format!("{directory}/mod.rs"));
    let mut exported = BTreeMap::new();
    for statement in mod_file.map_or("", |mod_file| &mod_file.code).split(';') {
        let Some((_, path)) = statement.split_once("pub use ") else { continue };
        let names = path.split(|character| !is_word_char(&character));
        let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
        let Some((first, names)) = names.split_first() else { continue };
        if let Some(position) = layers.iter().position(|layer| layer == first) {
            exported.extend(names.iter().map(|name| ((*name).to_owned(), position)));
        }
    }
    exported
}

/// Maps each method that only the sublayers of a directory define to the lowest sublayer that
/// defines it. A name that lower directories also call is excluded, because it must refer to a
/// different method there.
fn methods_of_layers(
    sources: &[Source],
    directory: &str,
    layer_of: &impl Fn(&Source) -> Option<usize>,
) -> BTreeMap<String, usize> {
    let (mut methods, mut others) = (BTreeMap::new(), BTreeSet::new());
    for source in sources {
        let names = words(&source.code, "fn")
            .into_iter()
            .map(|at| word_at(source.code[at + 2..].trim_start()));
        match layer_of(source) {
            Some(position) => names.for_each(|name| {
                let first = methods.entry(name.to_owned()).or_insert(position);
                *first = position.min(*first);
            }),
            None => others.extend(names.map(str::to_owned)),
        }
        if layer_number(source.directory()) < layer_number(directory) {
            others.extend(calls(&source.code).into_iter().map(|(_, name)| name.to_owned()));
        }
    }
    methods.retain(|name, _| !others.contains(name));
    methods
}

/// Returns the offset and name of every method call in `code`.
fn calls(code: &str) -> Vec<(usize, &str)> {
    let dots = code.match_indices('.').map(|(at, _)| (at, word_at(&code[at + 1..])));
    dots.filter(|(at, name)| !name.is_empty() && code[at + 1 + name.len()..].starts_with('('))
        .collect()
}

fn word_at(code: &str) -> &str {
    let end = code.find(|character| !is_word_char(&character)).unwrap_or(code.len());
    &code[..end]
}

/// Returns the offset and name of each path segment that follows `name::`, including those in
/// import groups.
fn names_after(code: &str, name: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for at in words(code, name) {
        let Some(rest) = code[at + name.len()..].trim_start().strip_prefix("::") else { continue };
        let rest = rest.trim_start();
        let targets = rest.strip_prefix('{').map_or_else(|| vec![rest], group_entries);
        found.extend(
            targets.into_iter().map(|target| (at, word_at(target.trim_start()).to_owned())),
        );
    }
    found.retain(|(_, target)| !target.is_empty());
    found
}

/// Requires that a file imports only from its own directory and from lower layers.
fn imports(source: &Source) -> Vec<String> {
    if source.path == "lib.rs" || source.path == "aliases.rs" {
        return Vec::new();
    }
    let directory = source.directory();
    let Some(own) = layer_number(directory) else {
        return vec![source.violation(0, "its directory has no layer: add it to LAYERS")];
    };
    let mut found = Vec::new();
    for (at, target) in imported(&source.code) {
        // `generated` checks the reference pages in tests, and `aliases` holds former names.
        if target == directory || target == "generated" || target == "aliases" {
            continue;
        }
        match layer_number(&target) {
            Some(layer_number) if layer_number < own => {}
            Some(layer_number) => found.push(source.violation(
                at,
                &format!("{directory} (layer {own}) imports {target} (layer {layer_number}); only lower layers are allowed"),
            )),
            // `lib.rs` exports no other items, so the target is probably misspelled.
            None => found.push(source.violation(at, &format!("imports {target}, which has no layer"))),
        }
    }
    found
}

fn layer_number(directory: &str) -> Option<u32> {
    LAYERS.iter().find(|(name, _)| *name == directory).map(|(_, layer_number)| *layer_number)
}

/// Returns the offset and name of each top-level module that `code` refers to.
fn imported(code: &str) -> Vec<(usize, String)> {
    ["crate", "quorate"].into_iter().flat_map(|root| names_after(code, root)).collect()
}

/// Splits an import group into its entries. `group` starts after the opening brace.
fn group_entries(group: &str) -> Vec<&str> {
    let (mut depth, mut start, mut entries) = (0_u32, 0, Vec::new());
    for (at, character) in group.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            '}' => {
                entries.push(&group[start..at]);
                break;
            }
            ',' if depth == 0 => {
                entries.push(&group[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    entries
}

/// Rejects asynchronous code in pure directories.
fn purity(source: &Source) -> Vec<String> {
    if !PURE.contains(&source.directory()) {
        return Vec::new();
    }
    let violation = |word: &str| {
        let at = words(source.production(), word).into_iter();
        let message =
            format!("{word} in a pure module: move the I/O to a driver in a higher layer");
        at.map(|at| source.violation(at, &message)).collect::<Vec<_>>()
    };
    IMPURE.iter().flat_map(|word| violation(word)).collect()
}

/// Requires that only the I/O modules open files and sockets.
fn direct_io(source: &Source) -> Vec<String> {
    let is_io_module = |prefix: &&str| source.path.starts_with(*prefix);
    if IO_MODULES.iter().any(is_io_module) {
        return Vec::new();
    }
    let code = source.production();
    let violation = |api: &&str| {
        let message = format!("{api} outside the I/O modules: use Disk, MetaStore or Transport");
        words(code, api).into_iter().map(|at| source.violation(at, &message)).collect::<Vec<_>>()
    };
    IO_APIS.iter().flat_map(violation).collect()
}

/// Requires that replica placement is looked up in one place.
fn placement_lookups(source: &Source) -> Vec<String> {
    if PLACEMENT_MODULES.iter().any(|path| source.path.starts_with(*path)) {
        return Vec::new();
    }
    let violation = |api: &&str| {
        let message =
            format!("{api} outside ReplicaSet: use ReplicaSet to find the replicas of a partition");
        let at = words(source.production(), api).into_iter();
        at.map(|at| source.violation(at, &message)).collect::<Vec<_>>()
    };
    PLACEMENT_LOOKUPS.iter().flat_map(violation).collect()
}

/// Requires a module comment at the top of every file.
fn module_comments(source: &Source) -> Vec<String> {
    let has_comment = source.text.starts_with("//!");
    if has_comment { Vec::new() } else { vec![source.violation(0, "does not start with //!")] }
}

/// Rejects `super::super`, which makes the reader count directory levels.
fn ancestors(source: &Source) -> Vec<String> {
    let at = words(&source.code, "super::super").into_iter();
    at.map(|at| source.violation(at, "super::super: write the path from crate::")).collect()
}

/// Rejects generic file names.
fn names(source: &Source) -> Vec<String> {
    let name = source.path.rsplit('/').next().unwrap_or_default();
    let is_generic = GENERIC_NAMES.contains(&name);
    if is_generic {
        vec![source.violation(0, "has a generic name: name the file after its concept")]
    } else {
        Vec::new()
    }
}

/// Requires that a test-only file is recognizable by its name.
fn test_file_names(source: &Source) -> Vec<String> {
    let is_test_name = |part: &str| part.ends_with("tests") || part.ends_with("test_support");
    if !source.is_test || source.path.trim_end_matches(".rs").split('/').any(is_test_name) {
        return Vec::new();
    }
    vec![source.violation(0, "is test-only: end its name in tests.rs or test_support.rs")]
}

/// Limits the size of a file, so that each file has one job.
fn sizes(source: &Source) -> Vec<String> {
    let lines = source.production().lines().count();
    if lines <= LINES_MAX {
        return Vec::new();
    }
    vec![source.violation(0, &format!("{lines} production lines, at most {LINES_MAX}: split it"))]
}

/// Returns the offsets at which `word` occurs in `code` as a whole word.
fn words(code: &str, word: &str) -> Vec<usize> {
    let alone = |at: &usize| {
        let before = code[..*at].chars().next_back();
        let after = code[at + word.len()..].chars().next();
        !before.as_ref().is_some_and(is_word_char) && !after.as_ref().is_some_and(is_word_char)
    };
    code.match_indices(word).map(|(at, _)| at).filter(alone).collect()
}

fn is_word_char(character: &char) -> bool {
    character.is_alphanumeric() || *character == '_'
}

/// Replaces comments and literals with spaces, and keeps every line break.
fn without_comments_and_literals(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    let mut rest = text;
    let mut after_word = false;
    while let Some(character) = rest.chars().next() {
        // `r` and `b` start a literal only if they are not the end of a longer word.
        let skipped = if after_word { quoted_length(rest) } else { literal_length(rest) };
        let skipped = comment_length(rest).or(skipped);
        let length = skipped.unwrap_or(character.len_utf8());
        let (taken, left) = rest.split_at(length);
        if skipped.is_some() {
            code.push(' ');
            code.extend(taken.chars().filter(|character| *character == '\n'));
        } else {
            code.push_str(taken);
        }
        after_word = skipped.is_none() && is_word_char(&character);
        rest = left;
    }
    code
}

fn comment_length(rest: &str) -> Option<usize> {
    if rest.starts_with("//") {
        return Some(rest.find('\n').unwrap_or(rest.len()));
    }
    if !rest.starts_with("/*") {
        return None;
    }
    let mut depth = 0_u32;
    let mut at = 0;
    while at < rest.len() {
        if rest[at..].starts_with("/*") {
            depth += 1;
            at += 2;
        } else if rest[at..].starts_with("*/") {
            depth -= 1;
            at += 2;
        } else {
            at += rest[at..].chars().next().map_or(1, char::len_utf8);
        }
        if depth == 0 {
            break;
        }
    }
    Some(at)
}

/// Returns the length of a literal that may have a prefix (`b"`, `r#"`, `br"`, `c"`).
fn literal_length(rest: &str) -> Option<usize> {
    let bare = rest.trim_start_matches(['b', 'c']);
    let prefix = rest.len() - bare.len();
    if prefix > 1 {
        return None;
    }
    if let Some(raw) = bare.strip_prefix('r') {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        let body = raw[hashes..].strip_prefix('"')?;
        let end = format!("\"{}", "#".repeat(hashes));
        let closed = body.find(&end).map_or(body.len(), |at| at + end.len());
        return Some(prefix + 1 + hashes + 1 + closed);
    }
    quoted_length(bare).map(|length| prefix + length)
}

/// Returns the length of an unprefixed string or character literal, or `None` for a lifetime.
fn quoted_length(rest: &str) -> Option<usize> {
    let quote = rest.chars().next().filter(|first| matches!(first, '"' | '\''))?;
    if quote == '\'' {
        let mut inner = rest[1..].chars();
        let first = inner.next()?;
        if first != '\\' && inner.next() != Some('\'') {
            return None;
        }
    }
    let mut escaped = false;
    for (at, character) in rest.char_indices().skip(1) {
        if escaped {
            escaped = false;
        } else if character == '\\' {
            escaped = true;
        } else if character == quote {
            return Some(at + 1);
        }
    }
    Some(rest.len())
}

#[cfg(test)]
mod checker {
    use super::{Source, mark_tests, violations, without_comments_and_literals};

    fn check(path: &str, text: &str, expected: &[&str]) {
        let mut sources = [Source::new(path, &format!("//! Module comment.\n{text}"))];
        mark_tests(&mut sources);
        let found = violations(&sources);
        assert_eq!(found.len(), expected.len(), "{path}: {found:?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.contains(expected), "{found} does not contain {expected}");
        }
    }

    #[test]
    fn an_import_from_a_higher_layer_is_reported() {
        check(
            "ring/a.rs",
            "\nuse crate::store::Disk;\n",
            &["src/ring/a.rs:3: ring (layer 2) imports"],
        );
        check("net/a.rs", "fn f() { crate::node::start() }", &["imports node (layer 11)"]);
        check("net/a.rs", "use crate::{types::{Key, Zone}, kv::Face};", &["imports kv (layer 10)"]);
        check("net/a.rs", "use crate::{\n  codec, // crate::s3\n  blob,\n};", &["imports blob"]);
        check("cli/a.rs", "use quorate::node::Node;\nuse quorate::main;", &["main, which has no"]);
    }

    #[test]
    fn modules_in_one_layer_may_not_import_each_other() {
        check("s3/a.rs", "use crate::kv::Face;", &["s3 (layer 10) imports kv (layer 10)"]);
        check(
            "ring/a.rs",
            "use crate::causality::Dot;",
            &["ring (layer 2) imports causality (layer 2)"],
        );
    }

    #[test]
    fn imports_from_lower_layers_and_the_same_directory_are_allowed() {
        check("replication/a.rs", "use crate::{codec::Crc32c, net::Call};", &[]);
        check("replication/a/b.rs", "use crate::replication::Level;", &[]);
        check("main.rs", "fn main() { quorate::cli::run() }", &[]);
        check("ring/a.rs", "pub(crate) fn crate_name() {}", &[]);
    }

    #[test]
    fn a_dependency_on_a_higher_sublayer_is_reported() {
        check(
            "replication/replica/a.rs",
            "use crate::replication::quorum::Level;",
            &["to the layer quorum"],
        );
        check("replication/replica/mod.rs", "use super::repair::Hints;", &["to the layer repair"]);
        check(
            "replication/paxos/a.rs",
            "use crate::replication::{replica::Row, quorum::Level};",
            &[],
        );
        check(
            "replication/shared.rs",
            "use crate::replication::replica::Row;",
            &["to the layer replica"],
        );
        let mut sources = [
            Source::new(
                "replication/mod.rs",
                "//! Module comment.\npub use quorum::level::{Level, Served};",
            ),
            Source::new(
                "replication/replica/a.rs",
                "//! Module comment.\nfn f(level: crate::replication::Level) {}",
            ),
            Source::new(
                "replication/replica/b.rs",
                "//! Module comment.\nfn f(a: A) { a.restore().take() }",
            ),
            Source::new(
                "replication/repair/b.rs",
                "//! Module comment.\nfn restore(&self) {} fn take(&self) {}",
            ),
            Source::new("codec/a.rs", "//! Module comment.\nfn f(a: Option<u8>) { a.take() }"),
        ];
        mark_tests(&mut sources);

        let found = violations(&sources);

        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("Level belongs to the layer quorum"), "{found:?}");
        assert!(found[1].contains("calls restore in the layer repair"), "{found:?}");
    }

    #[test]
    fn comments_and_strings_import_nothing() {
        check("ring/a.rs", "// [`x`](crate::store::Disk)\n/// crate::node\n", &[]);
        check("ring/a.rs", "/* crate::s3 /* tokio */ async */", &[]);
        check("ring/a.rs", "const A: &str = \"crate::s3 \\\" async\";", &[]);
        check("ring/a.rs", "const A: &str = r#\"crate::s3 \" async\"#;", &[]);
        check("ring/a.rs", "const A: char = '\"'; use crate::s3::B; // \"", &["imports s3"]);
        check("ring/a.rs", "fn f<'a>(a: &'a u8) { crate::s3::b('a') }", &["imports s3"]);
    }

    #[test]
    fn a_directory_without_a_layer_is_reported() {
        check("magic/a.rs", "", &["has no layer"]);
        check("ring/a.rs", "use crate::magic::Wand;", &["imports magic, which has no layer"]);
    }

    #[test]
    fn async_code_in_a_pure_module_is_reported() {
        check("ring/a.rs", "async fn f() {}", &["async in a pure module"]);
        check("codec/a.rs", "use tokio::sync::mpsc;", &["tokio in a pure module"]);
        check("store/a.rs", "async fn f() {}", &[]);
        check("ring/a.rs", "fn asynchronous() {}", &[]);
    }

    #[test]
    fn only_io_modules_may_open_files_and_sockets() {
        check("blob/a.rs", "fn f() { std::fs::read(p) }", &["std::fs outside the I/O modules"]);
        check("types/a.rs", "use std::net::{IpAddr, UdpSocket};", &["UdpSocket outside"]);
        check("net/a.rs", "use std::net::SocketAddr;", &[]);
        check("store/os_disk.rs", "use std::fs::File;", &[]);
        check("node/config/load.rs", "use std::fs;", &[]);
        check("blob/a.rs", "#[cfg(test)]\nmod tests {\n    use std::fs;\n}", &[]);
    }

    #[test]
    fn only_placement_modules_may_query_the_ring() {
        check("node/a.rs", "fn f() { layout.preference_list(p) }", &["preference_list outside"]);
        check("replication/replica/replica_set.rs", "fn f() { layout.owned_by(node, 3) }", &[]);
    }

    #[test]
    fn test_only_files_may_do_io() {
        let mut sources = [
            Source::new("blob/mod.rs", "//! Module comment.\n#[cfg(test)]\nmod tests;\n"),
            Source::new("blob/tests.rs", "//! Module comment.\nuse std::fs;\n"),
            Source::new("blob/tests/deep.rs", "//! Module comment.\nuse std::fs;\n"),
            Source::new("blob/testset.rs", "//! Module comment.\nuse std::fs;\n"),
        ];
        mark_tests(&mut sources);

        let found = violations(&sources);

        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("testset"));
    }

    #[test]
    fn missing_module_comments_super_chains_and_generic_names_are_reported() {
        let uncommented = [Source::new("ring/a.rs", "use std::fmt;\n")];
        assert!(violations(&uncommented)[0].contains("does not start with //!"));
        check("ring/a.rs", "use super::super::b;", &["super::super"]);
        check("ring/utils.rs", "", &["generic name"]);
        check("ring/deep/manager.rs", "", &["generic name"]);
    }

    #[test]
    fn a_test_only_file_with_another_name_is_reported() {
        let mut sources = [
            Source::new("blob/mod.rs", "//! Module comment.\n#[cfg(test)]\nmod trials;\n"),
            Source::new("blob/trials.rs", "//! Module comment.\n"),
        ];
        mark_tests(&mut sources);

        let found = violations(&sources);

        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("is test-only"));
    }

    #[test]
    fn only_production_lines_count_towards_the_size_of_a_file() {
        let lines = "fn f() {}\n".repeat(599);
        check("ring/a.rs", &lines, &[]);
        check("ring/a.rs", &format!("{lines}fn g() {{}}\n"), &["601 production lines"]);
        check("ring/a.rs", &format!("{lines}#[cfg(test)]\nmod tests {{\nfn g() {{}}\n}}\n"), &[]);
    }

    #[test]
    fn stripping_comments_preserves_line_numbers() {
        let text = "a /* \n */ b\n\"x\ny\" // z\nc";

        let code = without_comments_and_literals(text);

        assert_eq!(code.lines().count(), text.lines().count());
        assert!(code.ends_with("\nc"));
    }
}
