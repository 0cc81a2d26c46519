"""Lists what a program that uses a released Rust API would miss in a later version.

Usage: compare.py RELEASED CURRENT CRATE..., where the first two are directories that describe.sh has written.

An item is known by the paths at which the named crates export it, so it may move to any module or crate. Each version is
reduced to facts about these paths, and every released fact must still hold. Signatures are compared as they are written,
apart from the names of parameters. The members of types that are not exported are not compared.
"""

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
# What rustdoc lists for a type, but no program on stable Rust can name.
UNSTABLE_TRAITS = ("::Freeze", "::UnsafeUnpin", "::StructuralPartialEq", "::TrivialClone")
# Marks a type or trait of the workspace that is not exported.
INTERNAL = "internal "
# Begins the one kind of fact whose addition breaks a program, and whose loss does not.
REQUIRED = "required item "


class Crate:
    """rustdoc's description of one crate."""

    def __init__(self, file: Path) -> None:
        self.json: Json = json.loads(file.read_text(encoding="utf-8"))
        own = ((number, summary) for number, summary in self.json["paths"].items() if summary["crate_id"] == 0)
        self.definitions = {(tuple(summary["path"]), summary["kind"]): number for number, summary in own}


@dataclass(frozen=True)
class Item:
    crate: Crate
    number: str

    @property
    def json(self) -> Json:
        return self.crate.json["index"][self.number]

    @property
    def name(self) -> str:
        return str(self.json["name"])

    @property
    def kind(self) -> str:
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Json:
        return self.json["inner"][self.kind]

    @property
    def is_hidden(self) -> bool:
        return any("#[doc(hidden)]" in str(attribute) for attribute in self.json["attrs"])

    @property
    def is_public(self) -> bool:
        # Variants, their fields, and the items of traits have the visibility of their owner.
        return self.json["visibility"] in ("public", "default") and not self.is_hidden

    @property
    def place(self) -> str:
        span = self.json["span"]
        return f"{span['filename']}:{span['begin'][0]}" if span else ""

    def members(self, numbers: list[int]) -> list["Item"]:
        return [Item(self.crate, str(number)) for number in numbers]


@dataclass(frozen=True)
class Foreign:
    """An item of a dependency, by its path there."""

    path: str


@dataclass(frozen=True)
class Fact:
    path: str
    aspect: str
    value: str = ""


class Api:
    """The items that some crates of a workspace export."""

    def __init__(self, directory: Path, roots: list[str]) -> None:
        self.crates = {file.stem: Crate(file) for file in directory.glob("*.json")}
        # A function and a type may have the same path.
        self.exports: dict[tuple[str, bool], Item | Foreign] = {}
        for root in roots:
            if root not in self.crates:
                sys.exit(f"{directory} has no description of {root}")
            crate = self.crates[root]
            self.export(root, Item(crate, str(crate.json["root"])), ())

    def resolve(self, crate: Crate, number: int) -> Item | Foreign:
        """Finds an item in the crate that defines it."""
        summary = crate.json["paths"].get(str(number))
        if summary is None or summary["crate_id"] == 0:
            return Item(crate, str(number))
        path = tuple(summary["path"])
        if path[0] not in self.crates:
            return Foreign("::".join(path))
        owner = self.crates[path[0]]
        return Item(owner, owner.definitions[path, summary["kind"]])

    def export(self, path: str, item: Item | Foreign, parents: tuple[Item, ...]) -> None:
        is_value = isinstance(item, Item) and item.kind in ("function", "constant", "static")
        self.exports[path, is_value] = item
        if isinstance(item, Item) and item.kind == "module" and item not in parents:
            for name, child in self.children(item, ()):
                self.export(f"{path}::{name}", child, (*parents, item))

    def children(self, module: Item, importers: tuple[Item, ...]) -> Iterator[tuple[str, Item | Foreign]]:
        """The public names of a module. Those of glob imports come first, since the others shadow them."""
        items = module.members(module.inner["variants" if module.kind == "enum" else "items"])
        for item in sorted(items, key=lambda item: not (item.kind == "use" and item.inner["is_glob"])):
            if not item.is_public or item.kind == "impl":
                continue
            if item.kind != "use":
                yield item.name, item
                continue
            target = self.resolve(item.crate, item.inner["id"])
            if isinstance(target, Foreign):
                yield "*" if item.inner["is_glob"] else item.inner["name"], target
            elif item.inner["is_glob"]:
                if target not in importers:
                    yield from self.children(target, (*importers, module))
            elif not target.is_hidden:
                yield item.inner["name"], target


class Facts:
    """What programs can rely on in one version. Types are named by their shortest released path."""

    def __init__(self, api: Api, released: Api) -> None:
        self.api = api
        self.names: dict[Item | Foreign, str] = {}
        for key in sorted(released.exports, key=lambda key: (len(key[0]), key)):
            if key in api.exports:
                self.names.setdefault(api.exports[key], key[0])
        # Each with the place of its item in the source.
        self.places: dict[Fact, str] = {}
        for (path, _), item in api.exports.items():
            if isinstance(item, Foreign):
                self.places[Fact(path, "re-export", item.path)] = ""
            else:
                self.describe(path, item)
        # An implementation may be in the crate of its type, of its trait, or of one of their arguments.
        for crate in api.crates.values():
            for item in (Item(crate, number) for number in crate.json["index"]):
                if item.kind == "impl" and item.inner["trait"]:
                    self.describe_implementation(item)

    def add(self, path: str, item: Item, aspect: str, value: Json = None) -> None:
        self.places[Fact(path, aspect, self.text(item.crate, value))] = item.place

    def text(self, crate: Crate, value: Json) -> str:
        return json.dumps(self.normalize(crate, value), sort_keys=True)

    def normalize(self, crate: Crate, value: Json) -> Json:
        """Replaces each reference to an item by a name that does not depend on where the item is defined."""
        if isinstance(value, list):
            return [self.normalize(crate, element) for element in value]
        if not isinstance(value, dict):
            return value
        if "id" in value and "path" in value:
            return [self.name(crate, value), self.normalize(crate, value["args"])]
        # The name of an `impl Trait` parameter is its source text, in which a type has the name of its definition.
        if "name" in value and '"is_synthetic": true' in json.dumps(value.get("kind")):
            return self.normalize(crate, value["kind"])
        return {key: self.normalize(crate, element) for key, element in value.items()}

    def name(self, crate: Crate, reference: Json) -> str:
        target = self.api.resolve(crate, reference["id"])
        if isinstance(target, Foreign):
            return target.path
        return self.names.get(target) or INTERNAL + target.name

    def describe(self, path: str, item: Item) -> None:
        inner = item.inner
        match item.kind:
            case "function":
                header = inner["header"]
                signature = [[type_ for _, type_ in inner["sig"]["inputs"]], inner["sig"]["output"], inner["generics"]]
                self.add(path, item, "signature", [signature, header["is_async"], header["is_unsafe"]])
                if header["is_const"]:
                    self.add(path, item, "const")
            case "struct" | "enum":
                self.add(path, item, item.kind, inner["generics"])
                if item.kind == "struct":
                    self.describe_fields(path, item)
                self.describe_members(path, item, inner.get("variants", []))
                self.describe_methods(path, item)
            case "variant":
                self.add(path, item, "variant", inner["discriminant"])
                self.describe_fields(path, item)
            case "struct_field":
                self.add(path, item, "type", inner)
            case "trait":
                self.add(path, item, "trait", [inner["generics"], inner["bounds"], inner["is_unsafe"]])
                required = [member.name for member in item.members(inner["items"]) if is_required(member)]
                for name in required:
                    self.add(path, item, REQUIRED + name)
                if inner["is_dyn_compatible"]:
                    self.add(path, item, "use with dyn")
                self.describe_members(path, item, inner["items"])
            case "constant" | "static" | "assoc_const":
                self.add(path, item, "type", inner["type"])
            case "type_alias" | "assoc_type":
                self.add(path, item, "type", inner)
            case kind:
                self.add(path, item, kind)

    def describe_members(self, path: str, owner: Item, numbers: list[int]) -> None:
        for member in owner.members(numbers):
            if member.is_public:
                self.describe(f"{path}::{member.name}", member)

    def describe_fields(self, path: str, item: Item) -> None:
        shape = item.inner["kind"]
        numbers = []
        if isinstance(shape, dict):
            shape, content = next(iter(shape.items()))
            numbers = content if shape == "tuple" else content["fields"]
        self.describe_members(path, item, numbers)
        fields = item.members(numbers)
        # A program can then construct it, and match it without `..`.
        if all(field.is_public for field in fields) and "non_exhaustive" not in item.json["attrs"]:
            self.add(path, item, "complete list of fields", [shape, sorted(field.name for field in fields)])

    def describe_methods(self, path: str, owner: Item) -> None:
        for block in owner.members(owner.inner["impls"]):
            if block.is_hidden or block.inner["trait"]:
                continue
            self.describe_members(path, block, block.inner["items"])
            for member in block.members(block.inner["items"]):
                if member.is_public:
                    self.add(f"{path}::{member.name}", block, "impl header", [block.inner["for"], block.inner["generics"]])

    def describe_implementation(self, block: Item) -> None:
        inner = block.inner
        if block.is_hidden or inner["is_negative"] or inner["blanket_impl"]:
            return
        trait = self.name(block.crate, inner["trait"])
        subject = [inner["for"], inner["trait"]]
        words = self.text(block.crate, subject).split('"')
        exported = [word for word in words if (word, False) in self.api.exports]
        if not exported or trait.endswith(UNSTABLE_TRAITS) or any(word.startswith(INTERNAL) for word in words):
            return
        types = [member for member in block.members(inner["items"]) if member.kind == "assoc_type"]
        associated = {member.name: member.inner["type"] for member in types}
        self.add(exported[0], block, f"implementation of {trait}", [subject, inner["generics"], associated])


def is_required(member: Item) -> bool:
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
    return not member.inner[default]


def find_breaks(released: Facts, current: Facts) -> set[str]:
    breaks = set()
    paths = {fact.path for fact in current.places}
    changed = {(fact.path, fact.aspect): place for fact, place in current.places.items() if fact not in released.places}
    for fact in released.places.keys() - current.places.keys():
        if fact.path not in paths:
            # Only the outermost item is reported.
            if fact.path.rpartition("::")[0] in paths:
                breaks.add(f"{fact.path} is removed or hidden")
        elif (fact.path, fact.aspect) in changed:
            breaks.add(f"{fact.path} has another {fact.aspect} {changed[fact.path, fact.aspect]}".rstrip())
        elif not fact.aspect.startswith(REQUIRED):
            breaks.add(f"{fact.path} has lost its {fact.aspect}")
    traits = {fact.path for fact in released.places if fact.aspect == "trait"}
    for (path, aspect), place in changed.items():
        if path in traits and aspect.startswith(REQUIRED):
            breaks.add(f"{path} has the new {aspect} {place}")
    return breaks


def main() -> None:
    breaks: dict[str, str] = {}
    paths = set()
    for features, remark in (("all-features", ""), ("no-default-features", " (without default features)")):
        released = Api(Path(sys.argv[1], features), sys.argv[3:])
        current = Api(Path(sys.argv[2], features), sys.argv[3:])
        before = Facts(released, released)
        paths |= {fact.path for fact in before.places}
        for line in find_breaks(before, Facts(current, released)):
            breaks.setdefault(line, remark)
    for line, remark in sorted(breaks.items()):
        print(line + remark)
    print(f"{len(paths)} released paths, {len(breaks)} breaking changes")
    sys.exit(1 if breaks else 0)


if __name__ == "__main__":
    main()
