"""Lists what the facade exposes, one item per line. Each line starts with the item's path.

The line of an exhaustive type names all its members, and that of a trait its required items. An
addition that would break a program therefore changes a line; a harmless one only adds a line.

A type that appears in a signature but has no public path is listed with its fields or variants.
Its impls are not listed, because rustdoc omits them.
"""

from collections import defaultdict
from collections.abc import Iterator

from .syntax import Printer, enclose
from .workspace import Item, Workspace, tagged

IMPLEMENTS = " implements "
TRAIT_SEPARATOR = " | "
AUTO_TRAITS = ("Send", "Sync")
# Derives emit these unstable traits, which vary with the compiler.
UNSTABLE_TRAITS = ("StructuralPartialEq", "TrivialClone")


def list_items(workspace: Workspace) -> list[str]:
    """The sorted lines of the list."""
    lines: set[str] = set()
    pending = set(workspace.paths)
    traits = defaultdict(set)
    for impl, printer, subject in exposed_impls(workspace):
        if impl.body["trait"] is None:
            for member in workspace.children(impl, impl.body["items"]):
                context = enclose(" in impl", [printer.generics(impl.body)])
                lines.add(f"{subject}::{member.name} {declaration(printer, member)}{context}")
        elif trait := implemented_trait(printer, impl):
            traits[subject].add(trait)
        pending |= printer.mentioned
    for subject, names in traits.items():
        lines.add(subject + IMPLEMENTS + TRAIT_SEPARATOR.join(sorted(names)))

    done = set()
    while pending:
        item = pending.pop()
        done.add(item)
        printer = Printer(workspace, item.crate)
        path = printer.name(item)
        if item.kind in ("struct", "enum"):
            printer.substitutions["Self"] = path
        lines.update(describe(printer, item, path))
        lines.update(f"{alias} = {path}" for alias in workspace.paths.get(item, [])[1:])
        pending |= printer.mentioned - done
    return sorted(lines)


def exposed_impls(workspace: Workspace) -> Iterator[tuple[Item, Printer, str]]:
    """The impls whose headers name only what the facade exports, with their implementing types."""
    for impl in workspace.items.values():
        if impl.kind != "impl" or impl.body["blanket_impl"] or impl.body["is_negative"]:
            continue
        printer = Printer(workspace, impl.crate)
        subject = printer.substitutions["Self"] = printer.type(impl.body["for"])
        if impl.body["trait"]:
            printer.path(impl.body["trait"])
        if all(item in workspace.paths for item in printer.mentioned):
            yield impl, printer, subject


def implemented_trait(printer: Printer, impl: Item) -> str | None:
    """The trait of an impl with its conditions and associated types, if it belongs in the list."""
    name = printer.path(impl.body["trait"])
    if name in UNSTABLE_TRAITS or (impl.body["is_synthetic"] and name not in AUTO_TRAITS):
        return None
    members = printer.workspace.children(impl, impl.body["items"])
    types = [it for it in members if it.kind == "assoc_type"]
    bindings = sorted(f"{it.name} = {printer.type(it.body['type'])}" for it in types)
    generics = printer.generics(impl.body)
    conditions = f" in impl{generics}" if ":" in generics else ""
    return name + enclose(" { ", bindings, " }") + conditions


def describe(printer: Printer, item: Item, path: str) -> Iterator[str]:
    """The lines of an item and of its fields, variants or trait items."""
    if item.kind in ("struct", "variant"):
        text, members = fields(printer, item)
    elif item.kind == "enum":
        members = printer.workspace.children(item, item.body["variants"])
        names = ", ".join(member.name for member in members) if item.is_exhaustive else ".."
        text = f" {{ {names} }}"
    elif item.kind == "trait":
        members = printer.workspace.children(item, item.body["items"])
        text = enclose(": ", [printer.bounds(item.body["bounds"])])
        text += enclose(" requires { ", sorted(it.name for it in members if is_required(it)), " }")
        text += " unsafe" * item.body["is_unsafe"]
        text += " dyn_compatible" * item.body["is_dyn_compatible"]
    else:
        yield f"{path} {declaration(printer, item)}"
        return
    attribute = "" if item.is_exhaustive else " non_exhaustive"
    yield f"{path} {item.kind}{printer.generics(item.body)}{text}{attribute}"
    for member in members:
        separator = "." if member.kind == "struct_field" else "::"
        yield from describe(printer, member, path + separator + member.name)


def fields(printer: Printer, item: Item) -> tuple[str, list[Item]]:
    """The shape of a struct or a variant, and the fields that need lines of their own."""
    kind, body = tagged(item.body["kind"])
    if body is None:
        discriminant = item.body.get("discriminant")
        return (f" = {discriminant['value']}" if discriminant else ""), []
    if kind == "tuple":
        public = {it.id: printer.type(it.body) for it in printer.workspace.children(item, body)}
        if body and not public:
            return " { private fields }", []
        return f"({', '.join(public.get(field_id, 'private') for field_id in body)})", []
    members = printer.workspace.children(item, body["fields"])
    if body["has_stripped_fields"]:
        return " { private fields }", members
    names = ", ".join(member.name for member in members) if item.is_exhaustive else ".."
    return f" {{ {names} }}", members


def is_required(member: Item) -> bool:
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
    return not member.body[default]


def declaration(printer: Printer, item: Item) -> str:
    """What follows the path of an item that has no members."""
    body = item.body
    match item.kind:
        case "module" | "macro":
            return item.kind
        case "function":
            return printer.function(body)
        case "struct_field":
            return f"field: {printer.type(body)}"
        case "constant" | "assoc_const":
            return f"const: {printer.type(body['type'])}"
        case "static":
            return f"static{' mut' * body['is_mutable']}: {printer.type(body['type'])}"
        case "type_alias":
            return f"type{printer.generics(body)} = {printer.type(body['type'])}"
        case "assoc_type":
            return f"type{printer.generics(body)}" + enclose(": ", [printer.bounds(body["bounds"])])
        case "use":
            return f"= {printer.path(body)}{'::*' * body['is_glob']}"
    raise ValueError(f"unknown kind of item: {item.kind}")
