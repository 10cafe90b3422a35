//! Architecture rules that the compiler does not check: layering, purity, direct I/O, file names
//! and file sizes. The checker reads `src/` as text, and its own tests are at the end of this file.

#![expect(clippy::expect_used, reason = "a check that cannot read the sources must fail")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Every component of `src/` and its layer. A component is a whole crate or a top-level module of a
/// crate, and may import only strictly lower layers. The compiler enforces the order of the crates;
/// this table also orders the modules inside them.
const LAYERS: &[(&str, u32)] = &[
    ("macros", 0),
    ("base/codec", 0),
    ("base/types", 1),
    ("base/causality", 2),
    ("base/cipher", 2),
    ("base/compression", 2),
    ("base/ring", 2),
    ("base/merkle", 2),
    ("base/env", 2),
    ("network/headers", 2),
    ("network/xml", 2),
    ("base/consensus", 3),
    ("minio", 3),
    ("store", 3),
    ("network/net", 3),
    ("network/http", 3),
    ("network/signature", 3),
    ("network/client", 4),
    ("cluster/membership", 4),
    ("base/reconfiguration", 4),
    ("cluster/tables", 5),
    ("blob", 6),
    ("registry", 6),
    ("access/audit", 7),
    ("catalog", 7),
    ("access/rate_limit", 7),
    ("access/identity_providers", 7),
    ("topology", 7),
    ("sync/target_clients", 7),
    ("values", 8),
    ("delivery", 9),
    ("maintenance", 9),
    ("sync/events", 10),
    ("sync/bucket_replication", 10),
    ("sync/archive", 10),
    ("sync/restore", 11),
    ("sync/bucket_import", 11),
    ("sync/sites", 11),
    ("sync/backup", 12),
    ("admin/object_health", 13),
    ("api/kv", 13),
    ("admin/minio_admin", 13),
    ("api/s3", 13),
    ("access/iam_api", 13),
    ("admin/admin_api", 13),
    ("admin/console", 13),
    ("admin/backend", 14),
    ("migration", 15),
    ("setup", 15),
    ("node", 16),
    ("salvage", 17),
    ("supervisor", 17),
    ("cli", 18),
    ("main.rs", 19),
];

/// Directories that have sublayers, listed lowest first.
///
/// A sublayer may use itself, lower sublayers and the directory's other files. Those other files
/// may not use any sublayer. The rule covers imports and method calls. The directory's `mod.rs` is
/// exempt, because it re-exports the sublayers.
const SUBLAYERS: &[(&str, &[&str])] = &[
    ("cluster/tables", &["replica", "quorum", "paxos", "repair"]),
    ("catalog", &["versions", "objects", "uploads", "garbage", "start", "write_hook"]),
    ("delivery", &["exact_replication", "outbox"]),
    ("maintenance", &["rotation", "pack", "gc", "reencode", "start"]),
];

/// Directories that perform no I/O, so that they behave identically in the simulation.
const PURE: &[&str] = &[
    "base/codec",
    "base/types",
    "base/causality",
    "base/cipher",
    "base/compression",
    "base/ring",
    "base/merkle",
    "base/consensus",
    "base/reconfiguration",
];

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
    "base/env/bulk_runtime.rs",
    "base/env/os_thread.rs",
    "base/env/syscall_filter.rs",
    "store/direct_io.rs",
    "store/file_system.rs",
    "store/offline_meta.rs",
    "store/os_disk.rs",
    "store/page_cache.rs",
    "store/private_directory.rs",
    "store/record_reads.rs",
    "store/rocks.rs",
    "store/rocks_files.rs",
    "store/rocks_opener.rs",
    "store/rocks_tuner.rs",
    "store/segment/lost_files.rs",
    "store/sync_record.rs",
    "cluster/membership/identity.rs",
    "network/net/runtime.rs",
    "network/net/endpoint.rs",
    "network/net/tcp/",
    "network/net/quic.rs",
    "network/http/",
    "network/client/",
    "minio/",
    "migration/",
    "setup/source.rs",
    "node/",
    "salvage/",
    "supervisor/",
    "cli/",
    "main.rs",
];

/// Ring methods that return a partition's replicas. Only [`PLACEMENT_MODULES`] may call them; all
/// other code uses `ReplicaSet`.
const PLACEMENT_LOOKUPS: &[&str] = &["preference_list", "owned_by"];

/// Path prefixes of the modules that compute or change replica placement.
const PLACEMENT_MODULES: &[&str] = &[
    "base/ring/",
    "base/reconfiguration/splits.rs",
    "base/reconfiguration/steps.rs",
    "cluster/tables/replica/replica_set.rs",
];

/// File names that describe no concept. A helper belongs with its only caller, or in a file that is
/// named after its purpose.
const GENERIC_NAMES: &[&str] = &["utils.rs", "helpers.rs", "common.rs", "misc.rs", "manager.rs"];

/// The maximum number of lines in a file, not counting its inline tests.
const LINES_MAX: usize = 600;

/// The maximum number of lines in a crate, not counting its tests. An edit recompiles its whole crate.
const CRATE_LINES_MAX: usize = 45_000;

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

    /// Returns the component that contains the file, or the file's path if it is in none.
    fn directory(&self) -> &str {
        let mut components = LAYERS.iter().map(|(name, _)| *name);
        components.find(|name| Path::new(&self.path).starts_with(name)).unwrap_or(&self.path)
    }

    /// Returns the first part of the path, which is the name of the file's internal crate.
    fn crate_name(&self) -> &str {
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
        let named = directory.ends_with(".rs") || page.contains(&format!("`{directory}/`"));
        assert!(named, "ARCHITECTURE.md does not mention {directory}/: describe it there");
    }
}

#[test]
fn no_crate_is_too_large() {
    let mut lines = crate_sizes(&read_sources());

    lines.retain(|_, lines| *lines > CRATE_LINES_MAX);

    assert!(lines.is_empty(), "split these crates by concept: {lines:?}");
}

/// Returns the number of lines in each crate, without test-only files and inline tests.
fn crate_sizes(sources: &[Source]) -> BTreeMap<String, usize> {
    let mut lines = BTreeMap::new();
    for source in sources {
        *lines.entry(source.crate_name().to_owned()).or_insert(0) +=
            source.production().lines().count();
    }
    lines
}

/// Cargo does not discover the tests of these directories, because they share executables.
#[test]
fn every_test_file_is_compiled() {
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap_or_default();
    let mut declarations: String = read_sources().into_iter().map(|source| source.text).collect();
    declarations
        .extend(["", "src/base/", "src/cluster/"].map(|at| read(&format!("{at}Cargo.toml"))));
    for directory in ["tests", "tests/fuzz", "simulation/tests", "jepsen/tests"] {
        let own =
            read(&format!("{directory}/main.rs")) + &read(&format!("{directory}/../Cargo.toml"));
        for path in entries_of(&root().join(directory)) {
            let name = path.file_stem().expect("a file has a name").display();
            let is_module = [path.with_extension("rs"), path.join("mod.rs"), path.join("main.rs")]
                .iter()
                .any(|file| file.exists());
            let is_declared = own.contains(&format!("mod {name};"))
                || own.contains(&format!("name = \"{name}\""))
                || declarations.contains(&format!("../{directory}/{name}.rs\""))
                || declarations.contains(&format!("../{directory}/{name}/main.rs\""));
            let is_harness = ["main.rs", "harness.rs", "fuzz/rows.rs", "guided.rs", "guided.sh"]
                .iter()
                .any(|file| path.ends_with(file));

            assert!(
                !is_module || is_declared || is_harness,
                "{} is never compiled",
                path.display()
            );
        }
    }
}

/// Without this, `make test PACKAGE=NAME` would rebuild a dependency with fewer features.
#[test]
fn the_features_crate_names_every_dependency() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect("a manifest can be read");
    let (workspace, features) = (read("Cargo.toml"), read("tests/features/Cargo.toml"));
    let section = workspace.lines().skip_while(|line| *line != "[workspace.dependencies]").skip(1);

    for line in section.take_while(|line| !line.starts_with('[')) {
        let name = line.split([' ', '.']).next().unwrap_or_default();
        let is_exempt = ["", "#", "libfuzzer-sys"].contains(&name) || name.starts_with("quorate-");
        let is_named = features.lines().any(|line| line.split([' ', '.']).next() == Some(name));
        assert!(is_exempt || is_named, "add {name} to tests/features/Cargo.toml");
    }
}

#[test]
fn every_link_in_the_manual_resolves() {
    let beside_code = ["", "benchmarks", "jepsen", "simulation", "src", "src/store", "tests/e2e"];
    let mut pages: Vec<PathBuf> =
        beside_code.iter().flat_map(|directory| pages_in(&root().join(directory))).collect();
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

/// Returns the directory of `path`, with a trailing slash, if the file is that directory's module.
fn module_directory(path: &str) -> Option<&str> {
    path.strip_suffix("mod.rs").or_else(|| path.strip_suffix("lib.rs"))
}

fn has_extension(name: &str, extension: &str) -> bool {
    Path::new(name).extension().is_some_and(|found| found == extension)
}

/// Marks the files that are declared as `#[cfg(test)] mod name;`.
fn mark_tests(sources: &mut [Source]) {
    let mut modules = BTreeSet::new();
    for source in sources.iter() {
        let directory = module_directory(&source.path).map_or_else(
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
    let rules: [fn(&Source) -> Vec<String>; 10] = [
        imports,
        purity,
        direct_io,
        placement_lookups,
        time_sources,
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
        let Some(rest) = below(source).filter(|rest| module_directory(rest) != Some("")) else {
            continue;
        };
        let own = layer_of(source);
        let module = directory.split_once('/').map_or("crate", |(_, module)| module);
        let mut targets = names_after(&source.code, module);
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
    let mod_file = sources
        .iter()
        .find(|source| module_directory(&source.path) == Some(&format!("{directory}/")));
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
    if source.path.ends_with("lib.rs") {
        return Vec::new();
    }
    let directory = source.directory();
    let Some(own) = layer_number(directory) else {
        return vec![source.violation(0, "its directory has no layer: add it to LAYERS")];
    };
    let mut found = Vec::new();
    for (at, target) in imported(source) {
        if target == directory {
            continue;
        }
        match layer_number(&target) {
            Some(layer_number) if layer_number < own => {}
            Some(layer_number) => found.push(source.violation(
                at,
                &format!("{directory} (layer {own}) imports {target} (layer {layer_number}); only lower layers are allowed"),
            )),
            // The target is in the same component, or is a test crate.
            None => {}
        }
    }
    found
}

fn layer_number(directory: &str) -> Option<u32> {
    LAYERS.iter().find(|(name, _)| *name == directory).map(|(_, layer_number)| *layer_number)
}

/// Returns the offset and path of each top-level module of a crate that `source` refers to.
fn imported(source: &Source) -> Vec<(usize, String)> {
    let crates: BTreeSet<&str> =
        LAYERS.iter().filter_map(|(name, _)| name.split('/').next()).collect();
    let mut found = Vec::new();
    for name in crates {
        let root = if name == source.crate_name() {
            "crate".to_owned()
        } else {
            format!("quorate_{name}")
        };
        for (at, module) in names_after(&source.code, &root) {
            let is_component = layer_number(name).is_some();
            found.push((
                at,
                if is_component { name.to_owned() } else { format!("{name}/{module}") },
            ));
        }
    }
    found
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

/// The modules that delete data when its time has come.
const DELETING_MODULES: &[&str] = &[
    "catalog/garbage/",
    "maintenance/gc/",
    "values/expiry.rs",
    "values/listing.rs",
    "values/registers.rs",
    "values/sibling",
    "catalog/versions/remove.rs",
    "topology/healing/write_off.rs",
];
/// The calls that return a time that may not be confirmed.
const UNCONFIRMED_TIMES: &[&str] = &[".wall()", ".time_of_day()", "self.now()", ".kv().now()"];
/// The modules that may name the system clock, because they store no date from it.
const SYSTEM_CLOCK_MODULES: &[&str] = &[
    "base/env/",
    "cli/",
    "node/serve.rs",
    "salvage/",
    "store/page_cache.rs",
    "store/sync_record.rs",
    "supervisor/",
];

/// Requires cluster time inside a node, and confirmed time for deletions.
fn time_sources(source: &Source) -> Vec<String> {
    let is_in = |modules: &[&str]| modules.iter().any(|path| source.path.starts_with(path));
    let (code, mut found) = (source.production(), Vec::new());
    if !is_in(SYSTEM_CLOCK_MODULES) {
        let message = "OsClock inside a node: use the injected clock, which has cluster time";
        found.extend(words(code, "OsClock").into_iter().map(|at| source.violation(at, message)));
    }
    if is_in(DELETING_MODULES) {
        let message = "unconfirmed time in a module that deletes: use NodeContext::confirmed_time";
        let calls = UNCONFIRMED_TIMES.iter().flat_map(|call| code.match_indices(call));
        found.extend(calls.map(|(at, _)| source.violation(at, message)));
    }
    found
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
    use super::{Source, crate_sizes, mark_tests, violations, without_comments_and_literals};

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
            "base/ring/a.rs",
            "\nuse quorate_store::Disk;\n",
            &["src/base/ring/a.rs:3: base/ring (layer 2) imports"],
        );
        check("network/net/a.rs", "fn f() { quorate_node::start() }", &["imports node (layer 16)"]);
        check(
            "network/net/a.rs",
            "use crate::{net::{Call, Frame}, client::Client};",
            &["imports network/client (layer 4)"],
        );
        check(
            "network/net/a.rs",
            "use crate::{\n  net, // crate::http\n  client,\n};",
            &["imports network/client"],
        );
    }

    #[test]
    fn modules_in_one_layer_may_not_import_each_other() {
        check("api/s3/a.rs", "use crate::kv::Face;", &["s3 (layer 13) imports api/kv (layer 13)"]);
        check(
            "base/ring/a.rs",
            "use crate::causality::Dot;",
            &["ring (layer 2) imports base/causality (layer 2)"],
        );
    }

    #[test]
    fn imports_from_lower_layers_and_the_same_directory_are_allowed() {
        check("cluster/tables/a.rs", "use quorate_base::{codec::Crc32c, env::Clock};", &[]);
        check("cluster/tables/a/b.rs", "use crate::tables::Level;", &[]);
        check("main.rs", "fn main() { quorate_cli::run() }", &[]);
        check("base/ring/a.rs", "pub(crate) fn crate_name() {}", &[]);
    }

    #[test]
    fn a_dependency_on_a_higher_sublayer_is_reported() {
        check("maintenance/pack/a.rs", "use crate::gc::Queue;", &["to the layer gc"]);
        check(
            "cluster/tables/replica/a.rs",
            "use crate::tables::quorum::Level;",
            &["to the layer quorum"],
        );
        check(
            "cluster/tables/replica/mod.rs",
            "use super::repair::Hints;",
            &["to the layer repair"],
        );
        check(
            "cluster/tables/paxos/a.rs",
            "use crate::tables::{replica::Row, quorum::Level};",
            &[],
        );
        check(
            "cluster/tables/shared.rs",
            "use crate::tables::replica::Row;",
            &["to the layer replica"],
        );
        let mut sources = [
            Source::new(
                "cluster/tables/mod.rs",
                "//! Module comment.\npub use quorum::level::{Level, Served};",
            ),
            Source::new(
                "cluster/tables/replica/a.rs",
                "//! Module comment.\nfn f(level: crate::tables::Level) {}",
            ),
            Source::new(
                "cluster/tables/replica/b.rs",
                "//! Module comment.\nfn f(a: A) { a.restore().take() }",
            ),
            Source::new(
                "cluster/tables/repair/b.rs",
                "//! Module comment.\nfn restore(&self) {} fn take(&self) {}",
            ),
            Source::new("base/codec/a.rs", "//! Module comment.\nfn f(a: Option<u8>) { a.take() }"),
        ];
        mark_tests(&mut sources);

        let found = violations(&sources);

        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("Level belongs to the layer quorum"), "{found:?}");
        assert!(found[1].contains("calls restore in the layer repair"), "{found:?}");
    }

    #[test]
    fn comments_and_strings_import_nothing() {
        check("base/ring/a.rs", "// [`x`](crate::env::Clock)\n/// crate::env\n", &[]);
        check("base/ring/a.rs", "/* crate::env /* tokio */ async */", &[]);
        check("base/ring/a.rs", "const A: &str = \"crate::env \\\" async\";", &[]);
        check("base/ring/a.rs", "const A: &str = r#\"crate::env \" async\"#;", &[]);
        check(
            "base/ring/a.rs",
            "const A: char = '\"'; use crate::env::B; // \"",
            &["imports base/env"],
        );
        check(
            "base/ring/a.rs",
            "fn f<'a>(a: &'a u8) { crate::env::b('a') }",
            &["imports base/env"],
        );
    }

    #[test]
    fn a_directory_without_a_layer_is_reported() {
        check("magic/a.rs", "", &["has no layer"]);
        check("base/magic/a.rs", "", &["has no layer"]);
    }

    #[test]
    fn async_code_in_a_pure_module_is_reported() {
        check("base/ring/a.rs", "async fn f() {}", &["async in a pure module"]);
        check("base/codec/a.rs", "use tokio::sync::mpsc;", &["tokio in a pure module"]);
        check("store/a.rs", "async fn f() {}", &[]);
        check("base/ring/a.rs", "fn asynchronous() {}", &[]);
    }

    #[test]
    fn only_io_modules_may_open_files_and_sockets() {
        check("blob/a.rs", "fn f() { std::fs::read(p) }", &["std::fs outside the I/O modules"]);
        check("base/types/a.rs", "use std::net::{IpAddr, UdpSocket};", &["UdpSocket outside"]);
        check("network/net/a.rs", "use std::net::SocketAddr;", &[]);
        check("store/os_disk.rs", "use std::fs::File;", &[]);
        check("node/config/load.rs", "use std::fs;", &[]);
        check("blob/a.rs", "#[cfg(test)]\nmod tests {\n    use std::fs;\n}", &[]);
    }

    #[test]
    fn only_placement_modules_may_query_the_ring() {
        check("node/a.rs", "fn f() { layout.preference_list(p) }", &["preference_list outside"]);
        check("cluster/tables/replica/replica_set.rs", "fn f() { layout.owned_by(node, 3) }", &[]);
    }

    #[test]
    fn the_system_clock_and_deletions_by_unconfirmed_time_are_reported() {
        check("blob/a.rs", "fn f() { OsClock::new() }", &["OsClock inside a node"]);
        check("topology/healing/write_off.rs", "fn f() { clock.wall() }", &["unconfirmed time"]);
        check("blob/a.rs", "fn f() { clock.wall() }", &[]);
    }

    #[test]
    fn test_only_files_may_do_io() {
        let mut sources = [
            Source::new("blob/lib.rs", "//! Module comment.\n#[cfg(test)]\nmod tests;\n"),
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
        let uncommented = [Source::new("base/ring/a.rs", "use std::fmt;\n")];
        assert!(violations(&uncommented)[0].contains("does not start with //!"));
        check("base/ring/a.rs", "use super::super::b;", &["super::super"]);
        check("base/ring/utils.rs", "", &["generic name"]);
        check("base/ring/deep/manager.rs", "", &["generic name"]);
    }

    #[test]
    fn a_test_only_file_with_another_name_is_reported() {
        let mut sources = [
            Source::new("blob/lib.rs", "//! Module comment.\n#[cfg(test)]\nmod trials;\n"),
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
        check("base/ring/a.rs", &lines, &[]);
        check("base/ring/a.rs", &format!("{lines}fn g() {{}}\n"), &["601 production lines"]);
        check(
            "base/ring/a.rs",
            &format!("{lines}#[cfg(test)]\nmod tests {{\nfn g() {{}}\n}}\n"),
            &[],
        );
    }

    #[test]
    fn only_production_lines_count_towards_the_size_of_a_crate() {
        let mut sources = [
            Source::new("blob/lib.rs", "mod a;\n#[cfg(test)]\nmod tests;\n"),
            Source::new("blob/a.rs", "fn f() {}\n#[cfg(test)]\nmod tests {\nfn g() {}\n}\n"),
            Source::new("blob/tests.rs", "fn g() {}\n"),
            Source::new("store/lib.rs", "fn f() {}\n"),
        ];
        mark_tests(&mut sources);

        assert_eq!(crate_sizes(&sources), [("blob".into(), 4), ("store".into(), 1)].into());
    }

    #[test]
    fn stripping_comments_preserves_line_numbers() {
        let text = "a /* \n */ b\n\"x\ny\" // z\nc";

        let code = without_comments_and_literals(text);

        assert_eq!(code.lines().count(), text.lines().count());
        assert!(code.ends_with("\nc"));
    }
}
