#!/usr/bin/env python3
"""Prints a Rust program that uses the public items of the product's crates: generate.py CHECKOUT [EARLIER_FILE...].

The program names each item by every public path and states its type, so the compiler of any later version checks
that it is still there. It leaves out the lines that the files of earlier releases have.
Only this script depends on rustdoc's unstable JSON format; it is written for that of Rust 1.95.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from rust_syntax import Json, Syntax, UnnameableError

CRATES = [
    "accounting",
    "acme",
    "admin",
    "api",
    "cli",
    "client",
    "config",
    "consensus",
    "dataplane",
    "demo",
    "duties",
    "forwarding",
    "haproxy",
    "health",
    "host_check",
    "identity",
    "import",
    "kubernetes",
    "maglev",
    "model",
    "netlink",
    "node",
    "oidc",
    "system",
    "vip",
    "x509",
]

# Of these crates, only the items that one of the above re-exports are stable.
INTERNAL_CRATES = ["compiler", "plan", "resources", "state", "status"]

# Traits that the compiler implements and that programs cannot name or do not rely on.
UNCHECKED_TRAITS = {
    "Drop",
    "Freeze",
    "RefUnwindSafe",
    "StructuralPartialEq",
    "TrivialClone",
    "Unpin",
    "UnsafeUnpin",
    "UnwindSafe",
}

NO_GENERICS: Json = {"params": [], "where_predicates": []}


@dataclass(frozen=True)
class Export:
    """A public path, with its item and the JSON of the crate that defines it. A foreign or hidden item is None."""

    path: str
    crate: Json
    item: Json | None


def document(checkout: Path) -> dict[str, Json]:
    """rustdoc's JSON for each crate, by the crate's name."""
    # Only rustdoc gets the unstable switch: in cargo's environment it would rebuild dependencies.
    with tempfile.TemporaryDirectory() as directory:
        rustdoc = Path(directory) / "rustdoc"
        rustdoc.write_text('#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc -Z unstable-options --output-format json "$@"\n')
        rustdoc.chmod(0o700)
        command = ["cargo", "doc", "--workspace", "--lib", "--no-deps", "--locked"]
        subprocess.run(command, cwd=checkout, env=os.environ | {"RUSTDOC": str(rustdoc)}, check=True)
    target = checkout / os.environ.get("CARGO_TARGET_DIR", "target")
    names = [f"guideway_{crate}" for crate in CRATES + INTERNAL_CRATES]
    return {name: json.loads((target / f"doc/{name}.json").read_text()) for name in names}


def definition(crates: dict[str, Json], crate: Json, number: int) -> tuple[Json, Json | None]:
    """The item that a crate refers to, with the crate that defines it."""
    wanted = crate["paths"].get(str(number))
    if str(number) in crate["index"] or not wanted or wanted["path"][0] not in crates:
        return crate, crate["index"].get(str(number))
    owner = crates[wanted["path"][0]]
    for key, summary in owner["paths"].items():
        if (summary["path"], summary["kind"]) == (wanted["path"], wanted["kind"]):
            return owner, owner["index"].get(key)
    return owner, None


def exported(crates: dict[str, Json], crate: Json, module: Json, prefix: str) -> Iterator[Export]:
    """Every public path below a module."""
    for child in (crate["index"][str(number)] for number in module["inner"]["module"]["items"]):
        name, owner, item = child["name"], crate, child
        if use := child["inner"].get("use"):
            if use["is_glob"]:
                raise ValueError(f"{prefix}: name the items of `{use['source']}::*`")
            name, (owner, item) = use["name"], definition(crates, crate, use["id"])
        yield Export(f"{prefix}::{name}", owner, item)
        if item and "module" in item["inner"]:
            yield from exported(crates, owner, item, f"{prefix}::{name}")


@contextmanager
def skipping_unnameable(path: str) -> Iterator[None]:
    """Reports a signature that cannot be written, because one of its types has no stable path."""
    try:
        yield
    except UnnameableError as error:
        print(f"{path}: not checked, because {error} has no stable path", file=sys.stderr)


def signature(parameters: list[str], inputs: str, output: str, clauses: list[str]) -> str:
    """What follows the name of a function."""
    generics = f"<{', '.join(parameters)}>" if parameters else ""
    returns = f" -> {output}" if output else ""
    return f"{generics}({inputs}){returns}" + (f" where {', '.join(clauses)}" if clauses else "")


def turbofish(parameters: list[str]) -> str:
    """Passes the type and const parameters on."""
    names = [entry.removeprefix("const ").split(":")[0] for entry in parameters if not entry.startswith("'")]
    return f"::<{', '.join(names)}>" if names else ""


def function(syntax: Syntax, path: str, inner: Json, outer: Json, extra: str = "") -> str:
    """A function with the released signature that calls the item."""
    parameters, clauses = syntax.generics(outer, inner["generics"])
    inputs = [syntax.type(written) for _, written in inner["sig"]["inputs"]]
    returning = syntax
    if (
        inputs
        and inner["sig"]["inputs"][0][0] == "self"
        and inputs[0].startswith("&")
        and not inputs[0].startswith("&'")
    ):
        # An elided lifetime in the result is that of `&self`.
        returning = replace(syntax, lifetimes={"'_": "'s"})
        parameters, inputs[0] = ["'s", *parameters], f"&'s {inputs[0][1:]}"
    output = returning.type(inner["sig"]["output"]) if inner["sig"]["output"] else ""
    names = [f"a{number}" for number in range(len(inputs))]
    declared = ", ".join(f"{name}: {written}" for name, written in zip(names, inputs, strict=True))
    call = f"{path}{turbofish(syntax.generics(inner['generics'])[0])}({', '.join(names)})"
    header = inner["header"]
    qualifier = "async " if header["is_async"] else "const " if header["is_const"] else ""
    head = signature(parameters + ([extra] if extra else []), declared, output, clauses)
    return f"{qualifier}fn f{head} {{ {call}{'.await' if header['is_async'] else ''} }}"


def own_type(path: str, generics: Json) -> str:
    """A type with its own parameters as arguments."""
    names = [parameter["name"] for parameter in generics["params"]]
    return path + (f"<{', '.join(names)}>" if names else "")


def fields(crate: Json, syntax: Syntax, path: str, shape: Json, generics: Json) -> str:
    """Takes a struct or a variant apart, and states the type of each public field."""
    listed: list[Json] = []
    if isinstance(shape, dict):
        ((_, value),) = shape.items()
        listed = value if isinstance(value, list) else value["fields"]
    members = [crate["index"][str(number)] for number in listed if number is not None]
    pattern = "".join(f"{member['name']}: f{place}, " for place, member in enumerate(members))
    checks = ""
    for place, member in enumerate(members):
        with suppress(UnnameableError):
            checks += f"let _: &({syntax.type(member['inner']['struct_field'])}) = f{place}; "
    parameters, clauses = syntax.generics(generics)
    head = signature(parameters, f"x: &{syntax.this}", "", clauses)
    return f"fn f{head} {{ if let {path} {{ {pattern}.. }} = x {{ {checks}}} }}"


def implementations(crate: Json, syntax: Syntax, numbers: list[int]) -> Iterator[str]:
    """The methods, constants and traits of a type."""
    plain: dict[str, list[str]] = {}
    for block in (crate["index"][str(number)]["inner"]["impl"] for number in numbers):
        if block["blanket_impl"] or block["is_negative"]:
            continue
        if not block["trait"]:
            inside = replace(syntax, this=syntax.type(block["for"]))
            for member in (crate["index"][str(number)] for number in block["items"]):
                path = f"<{inside.this}>::{member['name']}"
                with skipping_unnameable(path):
                    if constant := member["inner"].get("assoc_const"):
                        parameters, clauses = inside.generics(block["generics"])
                        head = signature(parameters, "", "", clauses)
                        yield f"fn f{head} {{ let _: {inside.type(constant['type'])} = {path}; }}"
                    else:
                        yield function(inside, path, member["inner"]["function"], block["generics"])
        elif block["trait"]["path"].split("::")[-1] not in UNCHECKED_TRAITS:
            names = [entry["name"] for entry in block["generics"]["params"] if entry["name"].startswith("'")]
            static = replace(syntax, lifetimes=dict.fromkeys([*names, "'_"], "'static"))
            try:
                owner, trait = static.type(block["for"]), static.path(block["trait"])
            except UnnameableError:
                continue
            parameters, clauses = static.generics(block["generics"])
            if parameters:
                needs = signature(parameters, "", "", [*clauses, f"{owner}: {trait}"])
                yield f"fn f{signature(parameters, '', '', clauses)} {{ fn g{needs} {{}} g{turbofish(parameters)}() }}"
            else:
                plain.setdefault(owner, []).append(trait)
    for owner, traits in plain.items():
        yield f"fn f() where {owner}: {' + '.join(traits)} {{}}"


def trait(crate: Json, syntax: Syntax, path: str, inner: Json) -> Iterator[str]:
    """Calls each method, and implements the trait with only those that the release required."""
    required = []
    for member in (crate["index"][str(number)] for number in inner["items"]):
        method = member["inner"]["function"]
        yield function(replace(syntax, this="S"), f"<S as {path}>::{member['name']}", method, NO_GENERICS, f"S: {path}")
        if not method["has_body"]:
            inputs = ", ".join(f"{name}: {syntax.type(written)}" for name, written in method["sig"]["inputs"])
            output = syntax.type(method["sig"]["output"]) if method["sig"]["output"] else ""
            parameters, clauses = syntax.generics(method["generics"])
            required.append(f"fn {member['name']}{signature(parameters, inputs, output, clauses)} {{ loop {{}} }}")
    yield f"impl {path} for Implementor {{ {' '.join(required)} }}"


def uses(crate: Json, syntax: Syntax, path: str, item: Json) -> Iterator[str]:
    """The checks of one item."""
    ((kind, inner),) = item["inner"].items()
    if kind in ("struct", "enum"):
        syntax = replace(syntax, this=own_type(path, inner["generics"]))
        if kind == "struct":
            yield fields(crate, syntax, path, inner["kind"], inner["generics"])
        for variant in (crate["index"][str(number)] for number in inner.get("variants", [])):
            yield fields(
                crate, syntax, f"{path}::{variant['name']}", variant["inner"]["variant"]["kind"], inner["generics"]
            )
        yield from implementations(crate, syntax, inner["impls"])
    elif kind == "function":
        yield function(syntax, path, inner, NO_GENERICS)
    elif kind in ("constant", "static"):
        yield f"fn f() {{ let _: &{syntax.type(inner['type'])} = &{path}; }}"
    elif kind == "type_alias":
        parameters, clauses = syntax.generics(inner["generics"])
        alias, meant = own_type(path, inner["generics"]), syntax.type(inner["type"])
        yield f"fn f{signature(parameters, f'x: Box<{alias}>', f'Box<{meant}>', clauses)} {{ x }}"
    elif kind == "trait":
        yield from trait(crate, syntax, path, inner)
    elif kind != "module":
        raise ValueError(f"{path}: no check for an item of kind {kind}")


def program(crates: dict[str, Json]) -> Iterator[str]:
    """The lines that check every public path."""
    exports: list[Export] = []
    for name in CRATES:
        crate = crates[f"guideway_{name}"]
        exports += exported(crates, crate, crate["index"][str(crate["root"])], f"guideway_{name}")
    defined = {
        export.path: "::".join(export.crate["paths"][str(export.item["id"])]["path"])
        for export in exports
        if export.item
    }
    # Each item is checked at its shortest path, but accounting's at their older ones, so that earlier lines recur.
    public: dict[str, str] = {}
    for path in sorted(defined, key=lambda path: (path.startswith("guideway_accounting::"), len(path))):
        public.setdefault(defined[path], path)
    for export in exports:
        yield f"use {export.path} as _;"
        if export.item and public[defined[export.path]] == export.path:
            with skipping_unnameable(export.path):
                for check in uses(export.crate, Syntax(export.crate["paths"], public), export.path, export.item):
                    yield f"const _: () = {{ {check} }};"


def main() -> None:
    """Prints the program."""
    checkout, *earlier = map(Path, sys.argv[1:])
    known = {line for file in earlier for line in file.read_text().splitlines()}
    print("// Generated by generate.py. Longer than 600 lines because it has a line for every public item.")
    print("#[derive(Debug)] struct Implementor;")
    for line in program(document(checkout.resolve())):
        if line not in known:
            print(line)


if __name__ == "__main__":
    main()
