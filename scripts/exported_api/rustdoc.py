"""The items in rustdoc's JSON output, and the paths under which a program can import them."""

import collections
from collections.abc import Iterator
from typing import Any, NamedTuple

Json = Any
FORMAT_VERSION = 57
HIDDEN = {"other": "#[doc(hidden)]"}
STANDARD_CRATES = ("std", "core", "alloc")
PRELUDE = set(
    "AsRef Box Clone Copy Default DoubleEndedIterator Eq ExactSizeIterator Extend Fn FnMut FnOnce From FromIterator "
    "Future Into IntoIterator Iterator Option Ord PartialEq PartialOrd Send Sized String Sync TryFrom Unpin Vec".split()
)
# Rustdoc reports the module that defines a foreign item, which is often private. By default, this script assumes that
# the item is exported as `std::MODULE::NAME` or `CRATE::NAME`. These are the exceptions, by prefix of the definition.
PUBLIC_MODULES = {
    "axum_core::body": "axum::body",
    "axum_core::extract": "axum::extract",
    "axum_core::response": "axum::response",
    "futures_core::future": "futures_util::future",
    "futures_core::stream": "futures_util::stream",
    "http_body_util::combinators": "http_body_util::combinators",
    "hyper::body": "hyper::body",
    "rmp_serde::decode": "rmp_serde::decode",
    "rmp_serde::encode": "rmp_serde::encode",
    "serde_core": "serde",
    "serde_core::de::DeserializeOwned": "serde::de",
    "tokio::runtime": "tokio::runtime",
    "tokio::sync": "tokio::sync",
    "tokio::sync::mpsc": "tokio::sync::mpsc",
    "tokio::sync::oneshot": "tokio::sync::oneshot",
    "tokio::sync::watch": "tokio::sync::watch",
}


class Export(NamedTuple):
    """One path of an item. The paths of an item sort from the most preferred to the least preferred."""

    is_hidden: bool
    module: str
    name: str

    @property
    def path(self) -> str:
        return f"{self.module}::{self.name}"


def tagged(value: Json) -> tuple[str, Json]:
    """Returns the variant and the content of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Crate:
    """A documented library, as `workspace.merge` returns it."""

    def __init__(self, document: Json) -> None:
        self.items: dict[str, Json] = document["index"]
        self.definitions: dict[str, Json] = document["paths"]
        self.exports: dict[str, list[Export]] = {}
        root = self.items[document["root"]]
        self._walk(root, root["name"], is_hidden=False)
        for exports in self.exports.values():
            exports.sort()
        types = {key: exports[0] for key, exports in self.exports.items() if self._is_type(key)}
        counts = collections.Counter([export.name for export in types.values()] + [*PRELUDE, "Result"])
        # The test imports the types whose names are unambiguous, and spells out the paths of the others.
        self.imported = {export for export in types.values() if counts[export.name] == 1}

    def _is_type(self, key: str) -> bool:
        return key in self.items and tagged(self.items[key]["inner"])[0] in ("struct", "enum", "trait", "type_alias")

    def _members(self, module: Json, is_hidden: bool) -> Iterator[tuple[str, str, bool]]:
        """Yields the id, the name and the hidden flag of each member. An explicit name shadows a glob."""
        explicit: list[tuple[str, str, bool]] = []
        globbed: list[tuple[str, str, bool]] = []
        for key in module["inner"]["module"]["items"]:
            item = self.items[key]
            hidden = is_hidden or HIDDEN in item["attrs"]
            use = item["inner"].get("use")
            if not use:
                explicit.append((key, item["name"], hidden))
            elif use["is_glob"]:
                globbed += self._members(self.items[use["id"]], hidden)
            else:
                explicit.append((use["id"], use["name"], hidden))
        names = {name for _, name, _ in explicit}
        yield from explicit
        yield from (member for member in globbed if member[1] not in names)

    def _walk(self, module: Json, path: str, is_hidden: bool) -> None:
        for key, name, hidden in self._members(module, is_hidden):
            self.exports.setdefault(key, []).append(Export(hidden, path, name))
            if key in self.items and "module" in self.items[key]["inner"]:
                self._walk(self.items[key], f"{path}::{name}", hidden)

    def name(self, key: str) -> str | None:
        """Returns the name of an item in the test, or None if a program cannot name the item."""
        if key in self.exports:
            export = self.exports[key][0]
            return export.name if export in self.imported else export.path
        definition = self.definitions.get(key)
        if not definition or definition["crate_id"] == 0:
            return None
        parts: list[str] = definition["path"]
        name = parts[-1]
        for length in range(len(parts), 0, -1):
            if module := PUBLIC_MODULES.get("::".join(parts[:length])):
                return f"{module}::{name}"
        if parts[0] not in STANDARD_CRATES:
            return f"{parts[0]}::{name}"
        return name if name in PRELUDE or parts[1:] == ["result", "Result"] else f"std::{parts[1]}::{name}"
