"""Prints the types and signatures of rustdoc JSON as Rust, independently of the defining crate.

A workspace type is named by its canonical public path, or as `unnamed::Name` if it has none.
Parameter names and elided lifetimes are left out.
"""

from collections.abc import Iterable
from typing import Any

from .workspace import Item, Workspace, tagged

STANDARD_CRATES = ("std", "core", "alloc")
# Names that several modules of the standard library define.
AMBIGUOUS_NAMES = ("Error", "Write", "Iter", "IntoIter", "Drain", "Ordering", "Entry")


def enclose(before: str, parts: Iterable[str], after: str = "") -> str:
    """A comma-separated list between two delimiters, or nothing if the list is empty."""
    text = ", ".join(part for part in parts if part)
    return before + text + after if text else ""


class Printer:
    """Prints the JSON of one crate, and collects in `mentioned` the workspace items it named."""

    def __init__(self, workspace: Workspace, crate: str) -> None:
        self.workspace, self.crate = workspace, crate
        self.mentioned: set[Item] = set()
        # The text that replaces `Self`, or a parameter of a type alias.
        self.substitutions: dict[str, str] = {}

    def type(self, node: Any) -> str:
        kind, body = tagged(node)
        match kind:
            case "primitive":
                return "!" if body == "never" else body
            case "generic":
                return self.substitutions.get(body, body)
            case "resolved_path":
                return self.path(body)
            case "tuple":
                return f"({', '.join(map(self.type, body))}{',' * (len(body) == 1)})"
            case "slice":
                return f"[{self.type(body)}]"
            case "array":
                return f"[{self.type(body['type'])}; {body['len']}]"
            case "borrowed_ref":
                lifetime = enclose("", [self._lifetime(body["lifetime"])], " ")
                return f"&{lifetime}{'mut ' * body['is_mutable']}{self.type(body['type'])}"
            case "raw_pointer":
                return f"*{'mut' if body['is_mutable'] else 'const'} {self.type(body['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(body)}"
            case "dyn_trait":
                parts = [*map(self._trait_bound, body["traits"]), body["lifetime"]]
                return f"dyn {' + '.join(filter(None, parts))}"
            case "function_pointer":
                return self._binder(body) + self.function(body)
            case "qualified_path":
                return f"{self.type(body['self_type'])}::{body['name']}"
        raise ValueError(f"unknown kind of type: {kind}")

    def name(self, item: Item) -> str:
        self.mentioned.add(item)
        return self.workspace.paths.get(item, [f"unnamed::{item.name}"])[0]

    def path(self, path: Any) -> str:
        item = self.workspace.resolve(self.crate, path["id"])
        if item and item.kind == "type_alias" and item not in self.workspace.paths:
            return self._expand_alias(item, path["args"])
        name = self.name(item) if item else self._external_name(path["id"])
        return name + self._arguments(path.get("args"))

    def function(self, function: Any) -> str:
        header, signature = function["header"], function["sig"]
        words = [word for word in ("const", "async", "unsafe") if header[f"is_{word}"]]
        inputs = ", ".join(self._input(*pair) for pair in signature["inputs"])
        generics = self.generics(function)
        return f"{' '.join([*words, 'fn'])}{generics}({inputs}){self._output(signature)}"

    def generics(self, body: Any) -> str:
        """The parameters of an item followed by its `where` clause, in angle brackets."""
        if "generics" not in body:
            return ""
        parameters = map(self._parameter, body["generics"]["params"])
        predicates = sorted(map(self._predicate, body["generics"]["where_predicates"]))
        return enclose("<", [*parameters, enclose("where ", predicates)], ">")

    def bounds(self, bounds: list[Any]) -> str:
        return " + ".join(sorted(map(self._bound, bounds)))

    def _external_name(self, item_id: int) -> str:
        """Leaves out inner modules, which change between versions of a dependency."""
        summary = self.workspace.summary(self.crate, item_id)
        crate, name = summary["path"][0], summary["path"][-1]
        if crate not in STANDARD_CRATES:
            return f"{crate.removesuffix('_core')}::{name}"
        if name in AMBIGUOUS_NAMES or summary["kind"] == "type_alias":
            return f"std::{summary['path'][1]}::{name}"
        return name

    def _expand_alias(self, alias: Item, arguments: Any) -> str:
        """Expands an alias that the facade does not export, as rustdoc expands a private one."""
        inner = Printer(self.workspace, alias.crate)
        inner.mentioned = self.mentioned
        names = [parameter["name"] for parameter in alias.body["generics"]["params"]]
        values = arguments["angle_bracketed"]["args"] if arguments else []
        inner.substitutions = dict(zip(names, map(self._argument, values), strict=False))
        return inner.type(alias.body["type"])

    def _arguments(self, arguments: Any) -> str:
        if arguments is None:
            return ""
        kind, body = tagged(arguments)
        if kind == "parenthesized":
            return f"({', '.join(map(self.type, body['inputs']))}){self._output(body)}"
        constraints = map(self._constraint, body["constraints"])
        return enclose("<", [*map(self._argument, body["args"]), *constraints], ">")

    def _argument(self, argument: Any) -> str:
        kind, body = tagged(argument)
        if kind == "lifetime":
            return self._lifetime(body)
        return self.type(body) if kind == "type" else body["expr"]

    def _lifetime(self, name: str | None) -> str:
        return "" if name in (None, "'_") else self.substitutions.get(name, name)

    def _constraint(self, constraint: Any) -> str:
        kind, body = tagged(constraint["binding"])
        text = f" = {self._argument(body)}" if kind == "equality" else f": {self.bounds(body)}"
        return constraint["name"] + text

    def _input(self, name: str, node: Any) -> str:
        if name == "self":
            return self.type(node).replace(self.type({"generic": "Self"}), "self")
        return self.type(node)

    def _output(self, signature: Any) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    def _bound(self, bound: Any) -> str:
        kind, body = tagged(bound)
        if kind == "use":
            return f"use<{', '.join(tagged(captured)[1] for captured in body)}>"
        return body if kind == "outlives" else self._trait_bound(body)

    def _trait_bound(self, bound: Any) -> str:
        modifier = "?" if bound.get("modifier") == "maybe" else ""
        return self._binder(bound) + modifier + self.path(bound["trait"])

    def _binder(self, body: Any) -> str:
        return enclose("for<", map(self._parameter, body["generic_params"]), "> ")

    def _parameter(self, parameter: Any) -> str:
        name, (kind, body) = parameter["name"], tagged(parameter["kind"])
        if kind == "lifetime":
            return name + enclose(": ", [" + ".join(body["outlives"])])
        if kind == "const":
            return f"const {name}: {self.type(body['type'])}" + enclose(" = ", [body["default"]])
        if body["is_synthetic"]:  # An `impl Trait` argument, which is printed in its place.
            return ""
        default = f" = {self.type(body['default'])}" if body["default"] else ""
        return name + enclose(": ", [self.bounds(body["bounds"])]) + default

    def _predicate(self, predicate: Any) -> str:
        kind, body = tagged(predicate)
        if kind == "lifetime_predicate":
            return f"{body['lifetime']}: {' + '.join(body['outlives'])}"
        return f"{self._binder(body)}{self.type(body['type'])}: {self.bounds(body['bounds'])}"
