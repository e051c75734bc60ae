"""Links the rustdoc JSON of several crates, and finds the paths that the facade gives their items.

An id is valid within one file only. Across files, an item is identified by its kind and by the
path of its definition.
"""

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

FORMAT_VERSION = 57  # Rust 1.95
VALUE_KINDS = ("function", "constant", "static")


def tagged(value: Any) -> tuple[str, Any]:
    """The variant and the content of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


@dataclass(frozen=True)
class Item:
    """An entry in the index of a crate."""

    crate: str
    id: int
    name: str = field(compare=False)
    kind: str = field(compare=False)
    body: Any = field(compare=False)
    is_exhaustive: bool = field(compare=False)


class Workspace:
    """The items of all crates. `paths` has the public paths of each, the canonical one first."""

    def __init__(self, facade: str, files: list[Path]) -> None:
        self.facade = facade
        self.crates = {file.stem: json.loads(file.read_bytes()) for file in files}
        if facade not in self.crates:
            sys.exit(f"{facade}.json is missing")
        self.items: dict[tuple[str, int], Item] = {}
        self.definitions: dict[tuple[str, ...], Item] = {}
        for crate in self.crates:
            self._load(crate)
        self.paths: dict[Item, list[str]] = {}
        self._visit(self.items[facade, self.crates[facade]["root"]], "", ())
        for paths in self.paths.values():
            paths.sort(key=lambda path: (path.count("::"), path))

    def resolve(self, crate: str, item_id: int) -> Item | None:
        """The item that `crate` means by an id, or None if it belongs to a dependency."""
        if item := self.items.get((crate, item_id)):
            return item
        summary = self.summary(crate, item_id)
        item = self.definitions.get((summary["kind"], *summary["path"]))
        if item is None and summary["path"][0].startswith(self.facade):
            sys.exit(f"no rustdoc JSON describes {'::'.join(summary['path'])}")
        return item

    def summary(self, crate: str, item_id: int) -> Any:
        """The `kind` of an item and the `path` of its definition."""
        return self.crates[crate]["paths"][str(item_id)]

    def children(self, parent: Item, ids: list[int | None]) -> list[Item]:
        """The public members of an item. A private field of a tuple has no id."""
        return [self.items[parent.crate, item_id] for item_id in ids if item_id is not None]

    def _load(self, crate: str) -> None:
        document = self.crates[crate]
        if (version := document["format_version"]) != FORMAT_VERSION:
            print(f"warning: rustdoc format {version}, expected {FORMAT_VERSION}", file=sys.stderr)
        for key, entry in document["index"].items():
            if entry["crate_id"] != 0:
                continue
            is_exhaustive = "non_exhaustive" not in entry["attrs"]
            item = Item(crate, entry["id"], entry["name"], *tagged(entry["inner"]), is_exhaustive)
            self.items[crate, item.id] = item
            if summary := document["paths"].get(key):
                self.definitions[summary["kind"], *summary["path"]] = item

    def _visit(self, module: Item, prefix: str, ancestors: tuple[Item, ...]) -> None:
        # A later export shadows an earlier one of the same name and namespace.
        exports = {(name, it.kind in VALUE_KINDS): it for name, it in self._exports(module, ())}
        for (name, _), item in exports.items():
            self.paths.setdefault(item, []).append(prefix + name)
            if item.kind == "module" and item not in ancestors:
                self._visit(item, f"{prefix}{name}::", (*ancestors, item))

    def _exports(self, parent: Item, importers: tuple[Item, ...]) -> Iterator[tuple[str, Item]]:
        """The names in a module or an enum, starting with those that globs import."""
        named = []
        ids = parent.body["variants" if parent.kind == "enum" else "items"]
        for item in self.children(parent, ids):
            if item.kind != "use":
                named.append((item.name, item))
                continue
            target = self.resolve(item.crate, item.body["id"])
            if target is None or not item.body["is_glob"]:
                named.append((item.body["name"], target or item))
            elif target not in importers:
                yield from self._exports(target, (*importers, parent))
        yield from named
