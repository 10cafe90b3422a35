#!/usr/bin/env python3
"""Prints a CycloneDX software bill of materials with the crates from which the binary is built.

C and C++ libraries, such as RocksDB, appear as the `-sys` crates that contain their sources.
"""

import json
import tomllib
from pathlib import Path
from typing import Any
from urllib.parse import quote

import licences


def component(package: dict[str, Any], checksum: str | None) -> dict[str, Any]:
    """Describes one package of `cargo metadata`. Only the crates from the registry have a checksum."""
    name, version = package["name"], package["version"]
    described = {"type": "application" if name == "quorate" else "library", "name": name, "version": version}
    if package["license"]:
        # Older crates separate alternatives with a slash, which SPDX does not allow.
        described["licenses"] = [{"expression": " OR ".join(it.strip() for it in package["license"].split("/"))}]
    if checksum:
        described["purl"] = f"pkg:cargo/{name}@{quote(version)}"
        described["hashes"] = [{"alg": "SHA-256", "content": checksum}]
    return described


def main() -> None:
    locked = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    checksums = {(it["name"], it["version"]): it.get("checksum") for it in locked}
    components = [component(it, checksums[it["name"], it["version"]]) for it in licences.shipped()]
    (binary,) = (it for it in components if it["type"] == "application")
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": binary},
        "components": [it for it in components if it is not binary],
    }
    print(json.dumps(document, indent=2))


if __name__ == "__main__":
    main()
