"""Rust statements that compile only while an exported item remains compatible."""

import dataclasses
import re
import string
from collections.abc import Iterator

from rustdoc import Json, tagged
from syntax import Syntax, angled, declared, identifier, is_complete, tupled, where

NO_GENERICS: Json = {"params": [], "where_predicates": []}
# These traits are unstable, or follow from private details on which a program should not rely.
SKIPPED_TRAITS = {"Drop", "Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"}


def item_checks(syntax: Syntax, item: Json) -> Iterator[str]:
    """Yields the checks of one exported item."""
    kind, inner = tagged(item["inner"])
    name = str(syntax.crate.name(item["id"]))
    match kind:
        case "function":
            yield function(syntax, name, item, NO_GENERICS)
        case "constant":
            yield f"{name}.has_type::<{syntax.type(inner['type'])}>();"
        case "static":
            yield f"(&{name}).has_type::<&{syntax.type(inner['type'])}>();"
        case "type_alias":
            yield with_value(syntax, name, inner, f"it.has_type::<&({syntax.type(inner['type'])})>();")
        case "struct" | "enum":
            yield from shape(dataclasses.replace(syntax, self_type=applied(name, inner)), name, item)
            impls = [syntax.crate.items[key]["inner"]["impl"] for key in inner["impls"]]
            yield from implemented_traits(syntax, [impl for impl in impls if impl["trait"]], inner["generics"])
            for impl in impls:
                if not impl["trait"]:
                    yield from inherent_items(syntax, impl)
        case "trait":
            yield from trait(syntax, name, inner)
        case _:
            raise NotImplementedError(f"cannot check the {kind} {name}")
    yield from aliases(syntax, name, item)


def applied(name: str, definition: Json) -> str:
    """Returns the name of a type or trait, with its own parameters as arguments."""
    return name + angled(parameter["name"] for parameter in declared(definition["generics"]))


def with_value(syntax: Syntax, name: str, definition: Json, body: str, function_name: str = "_shape") -> str:
    """Returns a function in whose body `it` refers to a value of the type."""
    parameters, predicates = syntax.generics(definition["generics"])
    return f"fn {function_name}{angled(parameters)}(it: &{applied(name, definition)}){where(predicates)} {{ {body} }}"


def aliases(syntax: Syntax, name: str, item: Json) -> Iterator[str]:
    """Checks that the other paths of an item lead to the same type, or to a value of the same type."""
    kind, inner = tagged(item["inner"])
    paths = [export.path for export in syntax.crate.exports[item["id"]][1:]]
    if not paths:
        return
    if kind in ("struct", "enum", "type_alias"):
        body = " ".join(f"it.has_type::<&{applied(path, inner)}>();" for path in paths)
        yield with_value(syntax, name, inner, body, "_aliases")
    elif kind == "trait":
        parameters, predicates = syntax.generics(inner["generics"])
        bounds = " + ".join(applied(path, inner) for path in paths)
        signature = f"(it: impl {applied(name, inner)}) -> impl {bounds}"
        yield f"fn _aliases{angled(parameters)}{signature}{where(predicates)} {{ it }}"
    elif kind == "constant" or (kind == "function" and not inner["generics"]["params"]):
        yield f"let _ = [{', '.join([name, *paths])}];"


def shape(syntax: Syntax, name: str, item: Json) -> Iterator[str]:
    """Checks the fields of a struct or the variants of an enum, exhaustively unless a program could not do so."""
    kind, inner = tagged(item["inner"])
    if kind == "struct":
        pattern, check = destructure(syntax, name, item)
        if pattern != f"{name} {{ .. }}":
            yield with_value(syntax, name, inner, f"let {pattern} = it; {check}")
        return
    variants = [syntax.crate.items[key] for key in inner["variants"]]
    arms = [destructure(syntax, f"{name}::{variant['name']}", variant) for variant in variants]
    plain = [pattern for pattern, check in arms if check == "()"]
    if "non_exhaustive" in item["attrs"] or inner["has_stripped_variants"]:
        plain.append("_")
    lines = [f"{pattern} => {check}" for pattern, check in arms if check != "()"]
    lines += [f"{' | '.join(plain)} => ()"] if plain else []
    body = "".join(f"    {line},\n" for line in lines)
    yield with_value(syntax, name, inner, f"match it {{\n{body}}}" if lines else "match *it {}")


def destructure(syntax: Syntax, name: str, item: Json) -> tuple[str, str]:
    """Returns a pattern for a struct or variant, and an expression that checks the types of the bound fields."""
    form, content = tagged(tagged(item["inner"])[1]["kind"])
    is_open = "non_exhaustive" in item["attrs"]
    if content is None:
        return f"{name} {{ .. }}" if is_open else name, "()"
    keys = content if form == "tuple" else content["fields"]
    is_open = is_open or (None in keys if form == "tuple" else content["has_stripped_fields"])
    fields = [syntax.crate.items[key] for key in keys if key is not None]
    bindings = [f"f{field['name']}" if form == "tuple" else identifier(field["name"]) for field in fields]
    if form == "tuple" and not is_open:
        pattern = f"{name}({', '.join(bindings)})"
    else:
        entries = [f"{binding[1:]}: {binding}" for binding in bindings] if form == "tuple" else bindings
        pattern = f"{name} {{ {', '.join(entries + ['..'] * is_open)} }}"
    types = [f"&{syntax.type(field['inner']['struct_field'])}" for field in fields]
    if len(fields) == 1:
        return pattern, f"{bindings[0]}.has_type::<{types[0]}>()"
    return pattern, f"{tupled(bindings)}.has_type::<{tupled(types)}>()" if fields else "()"


def inherent_items(syntax: Syntax, impl: Json) -> Iterator[str]:
    """Checks the methods and constants of an impl block."""
    owner = dataclasses.replace(syntax, elided="'i").type(impl["for"])
    generics = impl["generics"]
    if re.search(r"'i\b", owner):
        generics = {**generics, "params": [{"name": "'i", "kind": {"lifetime": {"outlives": []}}}, *generics["params"]]}
    syntax = dataclasses.replace(syntax, self_type=owner)
    for key in impl["items"]:
        item = syntax.crate.items[key]
        path = (f"<{owner}>" if "<" in owner or " " in owner else owner) + f"::{identifier(item['name'])}"
        if "function" in item["inner"]:
            yield function(syntax, path, item, generics)
            continue
        check = f"{path}.has_type::<{syntax.type(item['inner']['assoc_const']['type'])}>();"
        parameters, predicates = syntax.generics(generics)
        yield f"{{ fn f{angled(parameters)}(){where(predicates)} {{ {check} }} }}" if parameters else check


def function(syntax: Syntax, path: str, item: Json, outer_generics: Json) -> str:
    """Checks a signature with a function pointer, or else with a wrapper that has the same signature."""
    inner = item["inner"]["function"]
    signature, header = inner["sig"], inner["header"]
    parameters, predicates = syntax.generics(outer_generics, inner["generics"])
    is_generic = bool(parameters)
    inputs = [syntax.type(argument) for _, argument in signature["inputs"]]
    result = signature["output"] or {"tuple": []}
    output = syntax.type(result)
    if inputs and signature["inputs"][0][0] == "self" and inputs[0].startswith("&"):
        # Outside a method, the result does not borrow from the first argument implicitly.
        receiver = signature["inputs"][0][1]
        borrowing = dataclasses.replace(syntax, elided=receiver["borrowed_ref"]["lifetime"] or "'s")
        if borrowing.type(result) != output and (is_generic or len(inputs) > 1):
            inputs[0], output = borrowing.type(receiver), borrowing.type(result)
            parameters = parameters if receiver["borrowed_ref"]["lifetime"] else ["'s", *parameters]
    returns = "" if output == "()" else f" -> {output}"
    qualifiers = "".join(f"{word} " for word in ("const", "async", "unsafe") if header[f"is_{word}"])
    if path == "quorate::env::mutation::is_planted":
        # The function is const only without the feature `mutations`, and the test must compile with and without it.
        qualifiers = ""
    pointer = f"fn({', '.join(inputs)}){returns}"
    if not (is_generic or qualifiers or "impl " in pointer) and is_complete(pointer):
        return f"let _: {f'for{angled(parameters)} ' if parameters else ''}{pointer} = {path};"
    if "impl Into<_>" in inputs:
        return f"// {path} is not checked here, because its signature does not name the argument's type."

    named = list(zip(string.ascii_lowercase, inputs, strict=False))
    arguments = ", ".join(f"{name}: {text}" for name, text in named if is_complete(text))
    explicit = angled(it["name"] for it in declared(inner["generics"]) if "lifetime" not in it["kind"])
    values = ", ".join(name if is_complete(text) else unnameable_argument(text) for name, text in named)
    body = f"{path}{explicit and '::'}{explicit}({values})" + (".await" if header["is_async"] else "")
    if not is_complete(output):
        returns, body = "", f"let _: {'_' if 'impl ' in output else output} = {body};"
    return f"{{ {qualifiers}fn f{angled(parameters)}({arguments}){returns}{where(predicates)} {{ {body} }} }}"


def unnameable_argument(text: str) -> str:
    """Returns an expression for an argument whose type the compiler must infer in part."""
    closure = re.match(r"impl Fn\w*(\(.*\) -> _)", text)
    return f"any::<fn{closure[1]}>()" if closure else f"any::<{text}>()"


def implemented_traits(syntax: Syntax, impls: list[Json], type_generics: Json) -> Iterator[str]:
    """Checks trait implementations and their associated types. Those with the same conditions share a function."""
    groups: dict[tuple[str, str, str], list[str]] = {}
    for impl in impls:
        if impl["blanket_impl"] or impl["is_negative"] or impl["trait"]["path"].split("::")[-1] in SKIPPED_TRAITS:
            continue
        # An implementation that involves a private type or trait is not a part of any exported signature.
        scoped = dataclasses.replace(syntax, unnameable=set(), elided="'static")
        owner = scoped.type(impl["for"])
        scoped = dataclasses.replace(scoped, self_type=owner)
        members = [syntax.crate.items[key] for key in impl["items"] if key in syntax.crate.items]
        types = {it["name"]: it["inner"]["assoc_type"]["type"] for it in members if "assoc_type" in it["inner"]}
        bindings = [f"{name} = {scoped.type(value)}" for name, value in types.items()]
        bound = scoped.path(impl["trait"], filter(is_complete, bindings))
        parameters, predicates = scoped.generics(impl["generics"])
        if impl["is_synthetic"]:
            # Rustdoc omits the type's own bounds from the implementation of an auto trait.
            parameters, predicates = scoped.generics(type_generics, {**impl["generics"], "params": []})
        if parameters == ["'de"] and bound == "serde::Deserialize<'de>":
            parameters, bound = [], "serde::de::DeserializeOwned"
        group = (angled(parameters), owner, where(predicates))
        if is_complete(" ".join([*group, bound])):
            groups.setdefault(group, []).append(bound)
    for (generics, owner, conditions), bounds in sorted(groups.items()):
        yield f"{{ fn f{generics}(it: {owner}) -> impl {' + '.join(sorted(bounds))}{conditions} {{ it }} }}"


def trait(syntax: Syntax, name: str, inner: Json) -> Iterator[str]:
    """Implements a trait once with only its required items, and once with all of its items."""
    members = [syntax.crate.items[key] for key in inner["items"]]
    parameters, predicates = syntax.generics(inner["generics"])
    bound, supertraits = applied(name, inner), syntax.bounds(inner["bounds"])
    types = {f"Any{it['name']}": it["inner"]["assoc_type"] for it in members if "assoc_type" in it["inner"]}
    if supertraits:
        yield f"fn _supertraits{angled(parameters)}(it: impl {bound}) -> impl {supertraits}{where(predicates)} {{ it }}"
    if inner["is_dyn_compatible"] and not types:
        yield f"fn _dyn{angled(parameters)}(_: &dyn {bound}){where(predicates)} {{}}"

    # The implementing type is generic, so it satisfies only the bounds that the trait has now.
    parameters += ["AnyState", *(f"{key}: {syntax.bounds(value['bounds'])}" for key, value in types.items())]
    predicates += [f"Self: {supertraits}"] if supertraits else []
    required = [member for member in members if not has_default(member)]
    # A program cannot override a method whose signature it cannot write.
    writable = [member for member in members if member in required or is_complete(trait_item(syntax, member))]
    implementers = {"OnlyRequired": required} | ({"AllItems": writable} if writable != required else {})
    for implementer, items in implementers.items():
        yield f"struct {implementer}<T>(T);"
        target = f"{implementer}<{tupled(['AnyState', *types])}>"
        body = "".join(f"    {trait_item(syntax, item)}\n" for item in items)
        yield f"impl{angled(parameters)} {bound} for {target}{where(predicates)} {{\n{body}}}"

    impls = [syntax.crate.items[key]["inner"]["impl"] for key in inner["implementations"]]
    for impl in impls:
        if not impl["trait"]:
            yield from inherent_items(syntax, impl)
        elif impl["for"].get("resolved_path", {}).get("id") not in syntax.crate.exports:
            yield from implemented_traits(syntax, [impl], NO_GENERICS)


def has_default(member: Json) -> bool:
    inner = tagged(member["inner"])[1]
    return bool(inner.get("has_body") or inner.get("value"))


def trait_item(syntax: Syntax, member: Json) -> str:
    kind, inner = tagged(member["inner"])
    name = identifier(member["name"])
    if kind == "assoc_type":
        return f"type {name} = Any{name};"
    if kind == "assoc_const":
        return f"const {name}: {syntax.type(inner['type'])} = any();"
    parameters, predicates = syntax.generics(inner["generics"])
    signature = inner["sig"]
    inputs = ", ".join(f"{key if key == 'self' else '_'}: {syntax.type(value)}" for key, value in signature["inputs"])
    returns = f" -> {syntax.type(signature['output'])}" if signature["output"] else ""
    body = "async { any() }" if returns.startswith(" -> impl Future") else "any()"
    qualifier = "async " if inner["header"]["is_async"] else ""
    return f"{qualifier}fn {name}{angled(parameters)}({inputs}){returns}{where(predicates)} {{ {body} }}"
