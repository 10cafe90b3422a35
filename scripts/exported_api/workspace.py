"""The merging of rustdoc's JSON documents, so that a facade and its internal crates appear as one crate."""

from rustdoc import FORMAT_VERSION, HIDDEN, Json

# The fields whose integers are item ids.
ID_FIELDS = {"fields", "id", "implementations", "impls", "items", "tuple", "variants"}


def merge(facade: Json, internal: list[Json]) -> Json:
    """Returns one document with the items of all crates, and the root of the facade."""
    documents = [facade, *internal]
    for document in documents:
        if document["format_version"] != FORMAT_VERSION:
            raise SystemExit(f"cannot read rustdoc format {document['format_version']}: use Rust 1.95")
    for document in internal:
        drop_hidden_methods(document)
    crates = {crate_name(document) for document in documents}
    items, paths = {}, {}
    for document in documents:
        for key, entry in document["paths"].items():
            paths[global_id(document, key)] = {**entry, "crate_id": 0 if entry["path"][0] in crates else 1}
        for key, item in document["index"].items():
            # A document may contain copies of foreign items. The defining crate has the complete one.
            if item["crate_id"] == 0 or global_id(document, key) not in items:
                items[global_id(document, key)] = with_global_ids(document, item, "")
    return {"root": global_id(facade, facade["root"]), "index": items, "paths": paths}


def crate_name(document: Json) -> str:
    return str(document["index"][str(document["root"])]["name"])


def global_id(document: Json, key: int | str) -> str:
    """Returns an id that is the same in all documents, each of which numbers the items in its own way."""
    if entry := document["paths"].get(str(key)):
        return f"{entry['kind']} {'::'.join(entry['path'])}"
    return f"{crate_name(document)} {key}"


def with_global_ids(document: Json, value: Json, field: str) -> Json:
    if isinstance(value, dict):
        return {name: with_global_ids(document, member, name) for name, member in value.items()}
    if isinstance(value, list):
        return [with_global_ids(document, member, field) for member in value]
    return global_id(document, value) if isinstance(value, int) and field in ID_FIELDS else value


def drop_hidden_methods(document: Json) -> None:
    """Removes the methods that are public only for other internal crates, or that forward from an earlier name."""
    index = document["index"]
    for item in index.values():
        impl = item["inner"].get("impl")
        if impl and item["crate_id"] == 0 and not impl["trait"]:
            impl["items"] = [key for key in impl["items"] if HIDDEN not in item["attrs"] + index[str(key)]["attrs"]]
