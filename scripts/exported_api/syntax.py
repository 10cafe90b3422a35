"""Rust syntax for the types, bounds and generics in rustdoc's JSON output."""

import dataclasses
import re
from collections.abc import Iterable

from rustdoc import Crate, Json, tagged


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


def tupled(parts: list[str]) -> str:
    return f"({', '.join(parts)}{',' if len(parts) == 1 else ''})"


def identifier(name: str) -> str:
    return f"r#{name}" if name in ("type", "match", "ref", "in", "for", "use", "move", "gen") else name


def is_complete(text: str) -> bool:
    """Returns whether the text is free of the placeholder `_`, which stands for an item that cannot be named."""
    return not re.search(r"(?<![\w'])_(?![\w:])", text)


@dataclasses.dataclass(frozen=True)
class Syntax:
    """A printer. It adds each item that it cannot name to `unnameable`, and prints `_` instead."""

    crate: Crate
    unnameable: set[str]
    self_type: str = "Self"
    # The lifetime that replaces elided lifetimes.
    elided: str = "'_"

    def type(self, value: Json) -> str:
        kind, inner = tagged(value)
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic" | "primitive":
                return {"Self": self.self_type, "never": "!"}.get(inner, str(inner))
            case "tuple":
                return tupled([self.type(part) for part in inner])
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                return self._reference(inner)
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                lifetimes = [self._lifetime(inner["lifetime"])] if inner["lifetime"] else []
                parts = [self._trait(trait) for trait in inner["traits"]] + lifetimes
                return "_" if "_" in parts else f"dyn {' + '.join(parts)}"
            case "function_pointer":
                inputs = [argument for _, argument in inner["sig"]["inputs"]]
                return f"{self._binder(inner)}fn{self._call(inputs, inner['sig']['output'])}"
            case "qualified_path":
                owner = self.type(inner["self_type"])
                owner = f"<{owner} as {self.path(inner['trait'])}>" if inner["trait"]["path"] else owner
                return f"{owner}::{inner['name']}"
        raise NotImplementedError(f"cannot print the type {value}")

    def path(self, value: Json, more_arguments: Iterable[str] = ()) -> str:
        name = self.crate.name(value["id"])
        if not name:
            self.unnameable.add("::".join(self.crate.definitions.get(value["id"], {"path": [value["path"]]})["path"]))
            return "_"
        if not value["args"]:
            return name + angled(more_arguments)
        kind, inner = tagged(value["args"])
        if kind == "parenthesized":
            return name + self._call(inner["inputs"], inner["output"])
        arguments = [*map(self._argument, inner["args"]), *map(self._constraint, inner["constraints"])]
        return name + angled([*arguments, *more_arguments])

    def bounds(self, values: Json) -> str:
        return " + ".join(map(self._bound, values))

    def generics(self, *scopes: Json) -> tuple[list[str], list[str]]:
        """Returns the parameters and the `where` predicates of nested scopes, such as an impl and its method."""
        parameters = [self._parameter(parameter) for scope in scopes for parameter in declared(scope)]
        predicates = [self._predicate(predicate) for scope in scopes for predicate in scope["where_predicates"]]
        return sorted(parameters, key=lambda parameter: not parameter.startswith("'")), predicates

    def _lifetime(self, name: str | None) -> str:
        return name if name and name != "'_" else self.elided

    def _reference(self, value: Json) -> str:
        lifetime, target = self._lifetime(value["lifetime"]), self.type(value["type"])
        if target.startswith(("dyn ", "impl ")) and " + " in target:
            target = f"({target})"
        return "&" + ("" if lifetime == "'_" else f"{lifetime} ") + ("mut " if value["is_mutable"] else "") + target

    def _call(self, inputs: Json, output: Json) -> str:
        # A function type has its own scope for elision.
        nested = dataclasses.replace(self, elided="'_")
        return f"({', '.join(map(nested.type, inputs))})" + (f" -> {nested.type(output)}" if output else "")

    def _argument(self, value: Json) -> str:
        kind, inner = tagged(value)
        if kind == "const":
            return str(inner["expr"])
        return self._lifetime(inner) if kind == "lifetime" else self.type(inner)

    def _constraint(self, value: Json) -> str:
        kind, inner = tagged(value["binding"])
        binding = f" = {self.type(inner['type'])}" if kind == "equality" else f": {self.bounds(inner)}"
        return f"{value['name']}{binding}"

    def _binder(self, value: Json) -> str:
        return f"for{angled(map(self._parameter, value['generic_params']))} " if value["generic_params"] else ""

    def _trait(self, value: Json) -> str:
        return self._binder(value) + ("?" if value.get("modifier") == "maybe" else "") + self.path(value["trait"])

    def _bound(self, value: Json) -> str:
        kind, inner = tagged(value)
        if kind == "use":
            return f"use<{', '.join(self._lifetime(tagged(captured)[1]) for captured in inner)}>"
        return self._lifetime(inner) if kind == "outlives" else self._trait(inner)

    def _parameter(self, value: Json) -> str:
        kind, inner = tagged(value["kind"])
        if kind == "const":
            return f"const {value['name']}: {self.type(inner['type'])}"
        bounds = " + ".join(inner["outlives"]) if kind == "lifetime" else self.bounds(inner["bounds"])
        return f"{value['name']}: {bounds}" if bounds else str(value["name"])

    def _predicate(self, value: Json) -> str:
        kind, inner = tagged(value)
        if kind == "lifetime_predicate":
            return f"{inner['lifetime']}: {' + '.join(inner['outlives'])}"
        return f"{self._binder(inner)}{self.type(inner['type'])}: {self.bounds(inner['bounds'])}"


def declared(generics: Json) -> list[Json]:
    """Returns the generic parameters, without those that stand for `impl Trait` arguments."""
    return [parameter for parameter in generics["params"] if not tagged(parameter["kind"])[1].get("is_synthetic")]


def where(predicates: list[str]) -> str:
    return f" where {', '.join(predicates)}" if predicates else ""
