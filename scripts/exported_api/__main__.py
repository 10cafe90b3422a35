"""Generates a Rust module that compiles only while the library is compatible with the exported API of a commit.

To regenerate a module, run the first command with Rust 1.95 in a checkout of that commit, and the second one here:

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS="-Z unstable-options --output-format json --document-hidden-items" \\
        cargo doc --workspace --lib --no-deps --exclude quorate-simulation --exclude quorate-jepsen
    python3 scripts/exported_api e010cb8 CHECKOUT/target/doc --after tests/compatibility/api_0e08512.rs \\
        > tests/compatibility/api_e010cb8.rs

The script lists on standard error the types that appear in exported signatures but have no exported path. It checks
only the path of an item that is re-exported from a third-party crate, and lists those too.
If the output names a third-party item by a wrong path, extend `PUBLIC_MODULES` in `rustdoc.py`.
"""

import argparse
import json
import pathlib
import sys
import textwrap
from collections.abc import Iterator

from checks import item_checks
from rustdoc import Crate
from syntax import Syntax
from workspace import merge

HEADER = """\
//! The exported API of commit COMMIT, as code that is compiled but never run.
//!
//! `scripts/exported_api` generates this file. Do not edit it: a compile error here means that a
//! change breaks programs that were written against that commit.

#![allow(
    deprecated, non_snake_case, unused,
    clippy::all, clippy::fn_params_excessive_bools, clippy::large_futures, clippy::too_many_lines,
    reason = "generated code that repeats every exported name and signature, and is never run"
)]

const fn any<T>() -> T { panic!() }

trait SameType<T> {}
impl<T> SameType<T> for T {}

/// A check of a value's exact type. A type annotation would also accept coercions.
trait HasType: Sized { fn has_type<T>(self) where Self: SameType<T> {} }
impl<T> HasType for T {}
"""


def imports(crate: Crate) -> Iterator[str]:
    """Yields one `use` declaration for each module, with all of the module's exported names."""
    modules: dict[str, set[str]] = {}
    for exports in crate.exports.values():
        for export in exports:
            # The tildes prevent line breaks within an entry.
            entry = export.name if export in crate.imported else f"{export.name}~as~_"
            modules.setdefault(export.module, set()).add(entry)
    for module, entries in sorted(modules.items()):
        declaration = f"use {module}::{{{', '.join(sorted(entries))}}};"
        yield textwrap.fill(declaration, 120, subsequent_indent="    ").replace("~", " ")


def functions(syntax: Syntax, earlier: str) -> Iterator[str]:
    """Yields one function for each exported item, without the checks that the text `earlier` contains."""
    earlier = " ".join(earlier.split())
    for key, (export, *_) in sorted(syntax.crate.exports.items(), key=lambda entry: entry[1]):
        item = syntax.crate.items.get(key)
        if not item or item["crate_id"] != 0:
            print(f"defined in another crate: {export.path}", file=sys.stderr)
        elif "module" not in item["inner"]:
            checks = list(item_checks(syntax, item))
            added = [check for check in checks if f" {' '.join(check.split())} " not in earlier]
            if not added:
                continue
            # The checks of a trait refer to each other.
            body = "\n".join(checks if "trait" in item["inner"] else added)
            body = f"\n{textwrap.indent(body, '    ')}\n" if "\n" in body else f" {body} "
            yield f"fn {'_'.join(export.path.split('::')[1:])}() {{{body}}}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="the commit that the module's comment names")
    parser.add_argument("directory", type=pathlib.Path, help="rustdoc's output for that commit")
    parser.add_argument("--after", type=pathlib.Path, nargs="+", default=[], help="modules whose checks are omitted")
    arguments = parser.parse_args()
    documents = {path.stem: json.loads(path.read_bytes()) for path in sorted(arguments.directory.glob("quorate*.json"))}
    facade = documents.pop("quorate")
    syntax = Syntax(Crate(merge(facade, list(documents.values()))), set())
    checks = functions(syntax, "".join(path.read_text() for path in arguments.after))
    print(HEADER.replace("COMMIT", arguments.commit), *imports(syntax.crate), "", *checks, sep="\n")
    for name in sorted(syntax.unnameable):
        print(f"not nameable: {name}", file=sys.stderr)


if __name__ == "__main__":
    main()
