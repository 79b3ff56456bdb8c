"""Writes the types, bounds and generics of rustdoc's JSON as Rust source."""

from dataclasses import dataclass, field
from typing import Any

Json = Any

# Foreign items that are not at `crate::Name`, or at `std::module::Name`. Keys are prefixes of the defining path.
FOREIGN_MODULES = {
    "aya::maps": "aya::maps",
    "aya::programs": "aya::programs",
    "clap_builder::": "clap",
    "core::sync::atomic": "std::sync::atomic",
    "std::os::fd": "std::os::fd",
    "std::os::unix::net": "std::os::unix::net",
    "std::sync::mpsc": "std::sync::mpsc",
    "futures_core::future": "futures_util::future",
    "futures_core::stream": "futures_util::stream",
    "http::": "axum::http",
    "rustix::pid": "rustix::process",
    "rustls::crypto::signer": "rustls::sign",
    "rustls::crypto::CryptoProvider": "rustls::crypto",
    "rustls::server": "rustls::server",
    "rustls::verify::ClientCertVerifier": "rustls::server::danger",
    "rustls::verify::ServerCertVerifier": "rustls::client::danger",
    "rustls::webpki::VerifierBuilderError": "rustls::server",
    "serde_core::de::DeserializeOwned": "serde::de",
    "serde_core::": "serde",
    "tokio::net": "tokio::net",
    "tokio::runtime::task": "tokio::task",
    "tokio::sync::watch": "tokio::sync::watch",
    "tracing_subscriber::filter": "tracing_subscriber::filter",
}


class UnnameableError(Exception):
    """One of our types appears in a public item and has no public path, so no program can name it."""


def foreign_path(defined: list[str]) -> str:
    """The public path of another project's item; rustdoc gives the path of its definition."""
    for prefix, module in FOREIGN_MODULES.items():
        if "::".join(defined).startswith(prefix):
            return f"{module}::{defined[-1]}"
    if defined[0] in ("std", "core", "alloc"):
        return f"std::{defined[1]}::{defined[-1]}"
    return f"{defined[0]}::{defined[-1]}"


@dataclass(frozen=True)
class Syntax:
    """The context in which a type is written."""

    # rustdoc's `paths` of the crate.
    paths: Json
    # The public path of each of our items, by its defining path.
    public: dict[str, str]
    # What `Self` stands for.
    this: str = "Self"
    # Replacements of lifetimes; "'_" is an elided one.
    lifetimes: dict[str, str] = field(default_factory=dict)

    def lifetime(self, name: str | None) -> str:
        """A lifetime, or nothing if it stays elided."""
        return self.lifetimes.get(name or "'_", name or "")

    def path(self, path: Json) -> str:
        """A path with its generic arguments."""
        if str(path["id"]) not in self.paths:
            raise UnnameableError(path["path"])
        defined = self.paths[str(path["id"])]["path"]
        is_ours = defined[0].startswith("guideway_")
        name = self.public.get("::".join(defined)) if is_ours else foreign_path(defined)
        if name is None:
            raise UnnameableError("::".join(defined))
        return name + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        """`<A, B = C>` or `(A) -> B`."""
        if not arguments:
            return ""
        if call := arguments.get("parenthesized"):
            return self.call(call["inputs"], call["output"])
        parts = []
        for argument in arguments["angle_bracketed"]["args"]:
            ((kind, value),) = argument.items()
            parts.append(
                self.lifetime(value) if kind == "lifetime" else self.type(value) if kind == "type" else value["expr"]
            )
        for constraint in arguments["angle_bracketed"]["constraints"]:
            parts.append(f"{constraint['name']} = {self.type(constraint['binding']['equality']['type'])}")
        return f"<{', '.join(parts)}>" if parts else ""

    def call(self, inputs: list[Json], output: Json) -> str:
        """The signature of a closure or function pointer, whose elided lifetimes are its own."""
        inner = Syntax(self.paths, self.public, self.this, {k: v for k, v in self.lifetimes.items() if k != "'_"})
        return f"({', '.join(map(inner.type, inputs))})" + (f" -> {inner.type(output)}" if output else "")

    def bounds(self, bounds: list[Json]) -> str:
        """`A + 'b + ?C`."""
        parts = []
        for bound in bounds:
            ((kind, value),) = bound.items()
            if kind == "trait_bound":
                parts.append(("?" if value["modifier"] == "maybe" else "") + self.path(value["trait"]))
            elif kind == "outlives":
                parts.append(self.lifetime(value))
            else:
                captured = (
                    self.lifetime(entry["lifetime"]) if "lifetime" in entry else entry["param"] for entry in value
                )
                parts.append(f"use<{', '.join(captured)}>")
        return " + ".join(parts)

    def type(self, written: Json) -> str:
        """Any type."""
        ((kind, value),) = written.items()
        match kind:
            case "resolved_path":
                return self.path(value)
            case "generic" | "primitive":
                return {"Self": self.this, "never": "!"}.get(value, str(value))
            case "tuple":
                return "(" + "".join(f"{self.type(part)}, " for part in value).rstrip() + ")"
            case "slice":
                return f"[{self.type(value)}]"
            case "array":
                return f"[{self.type(value['type'])}; {value['len']}]"
            case "borrowed_ref":
                target = self.type(value["type"])
                parts = [self.lifetime(value["lifetime"]), "mut" if value["is_mutable"] else ""]
                return "&" + " ".join([*filter(None, parts), f"({target})" if " + " in target else target])
            case "impl_trait":
                return f"impl {self.bounds(value)}"
            case "dyn_trait":
                traits = [self.path(entry["trait"]) for entry in value["traits"]]
                return "dyn " + " + ".join(traits + ([self.lifetime(value["lifetime"])] if value["lifetime"] else []))
            case "function_pointer":
                return "fn" + self.call([entry[1] for entry in value["sig"]["inputs"]], value["sig"]["output"])
            case "qualified_path":
                owner = self.type(value["self_type"])
                has_trait = value["trait"] and value["trait"]["path"]
                return (
                    f"<{owner} as {self.path(value['trait'])}>::{value['name']}"
                    if has_trait
                    else f"{owner}::{value['name']}"
                )
        raise ValueError(f"no syntax for a type of kind {kind}")

    def generics(self, *scopes: Json) -> tuple[list[str], list[str]]:
        """The parameters and the where clauses of nested scopes; lifetimes come first."""
        parameters, clauses = [], []
        for scope in scopes:
            for parameter in scope["params"]:
                name, ((kind, value),) = parameter["name"], parameter["kind"].items()
                if kind == "const":
                    parameters.append(f"const {name}: {self.type(value['type'])}")
                elif kind == "lifetime" and name not in self.lifetimes:
                    parameters.append(name + (f": {' + '.join(value['outlives'])}" if value["outlives"] else ""))
                elif kind == "type" and not value["is_synthetic"]:
                    parameters.append(name + (f": {self.bounds(value['bounds'])}" if value["bounds"] else ""))
            for predicate in scope["where_predicates"]:
                if bound := predicate.get("bound_predicate"):
                    clauses.append(f"{self.type(bound['type'])}: {self.bounds(bound['bounds'])}")
        return sorted(parameters, key=lambda parameter: not parameter.startswith("'")), clauses
