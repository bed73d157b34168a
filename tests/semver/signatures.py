#!/usr/bin/env python3
"""Finds the breaks of holdfast-volume that cargo-semver-checks misses: changed types, and changes of re-exported ones.

Takes two directories of rustdoc's JSON, the old and the new. Each public path of the old one must be in the new one,
with the same types. A type may move or get a new name, as long as an old path leads to it.
"""

import gc
import json
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

# The name of a crate, and the id of an item in it.
Ref = tuple[str, int]
Namer = Callable[[Ref], str]

TYPES = ("struct", "enum", "union", "trait", "type_alias")
LIBRARY = "holdfast_volume"


class Workspace:
    def __init__(self, directory: str) -> None:
        self.crates = {path.stem: json.loads(path.read_text()) for path in sorted(Path(directory).glob("*.json"))}
        self.defined = {
            (tuple(entry["path"]), entry["kind"]): (name, int(number))
            for name, crate in self.crates.items()
            for number, entry in crate["paths"].items()
            if entry["crate_id"] == 0
        }
        # A function and a module may have the same path, so the key has the namespace too.
        self.public: dict[tuple[str, bool], Ref] = {}
        self.walk(LIBRARY, (LIBRARY, self.crates[LIBRARY]["root"]), ())

    def item(self, ref: Ref) -> dict | None:
        return self.crates[ref[0]]["index"].get(str(ref[1]))

    def kind(self, ref: Ref) -> str:
        item = self.item(ref)
        return next(iter(item["inner"])) if item else "foreign"

    def resolve(self, ref: Ref) -> Ref:
        """The item in the crate that defines it, if that is one of ours."""
        entry = self.crates[ref[0]]["paths"].get(str(ref[1]))
        return self.defined.get((tuple(entry["path"]), entry["kind"]), ref) if entry else ref

    def name(self, ref: Ref) -> str:
        """Our own types go without their module, because they may move."""
        path = self.crates[ref[0]]["paths"].get(str(ref[1]), {"path": ["?"]})["path"]
        return path[-1] if self.item(ref) else "::".join(path)

    def visible(self, crate: str, numbers: list, inherit: bool = False) -> Iterator[tuple[Ref, dict]]:
        for ref in ((crate, number) for number in numbers if number is not None):
            item = self.item(ref)
            if item and (inherit or item["visibility"] == "public") and "doc(hidden)" not in str(item["attrs"]):
                yield ref, item

    def exports(self, module: Ref, within: tuple = ()) -> dict[tuple[str, bool], Ref]:
        globbed, named = {}, {}
        for ref, item in self.visible(module[0], self.item(module)["inner"]["module"]["items"]):
            use = item["inner"].get("use")
            target = self.resolve((module[0], use["id"])) if use else ref
            if not (use and use["is_glob"]):
                named[(use or item)["name"], self.kind(target) in (*TYPES, "module")] = target
            elif self.kind(target) == "module" and target not in within:
                globbed |= self.exports(target, (*within, module))
        return globbed | named

    def walk(self, path: str, module: Ref, within: tuple) -> None:
        for (name, is_type), ref in self.exports(module).items():
            self.public[f"{path}::{name}", is_type] = ref
            if self.kind(ref) == "module" and ref not in within:
                self.walk(f"{path}::{name}", ref, (*within, module))

    def show(self, crate: str, value: object, name: Namer) -> str:
        """A type as text, without lifetimes."""
        if isinstance(value, list):
            return ", ".join(filter(None, (self.show(crate, part, name) for part in value)))
        if not isinstance(value, dict):
            return "" if value is None else str(value)
        if "id" in value:
            ref, arguments = self.resolve((crate, value["id"])), self.show(crate, value.get("args"), name)
            if self.kind(ref) == "type_alias" and not arguments:
                return self.show(ref[0], self.item(ref)["inner"]["type_alias"]["type"], name)
            return name(ref) + (f"<{arguments}>" if arguments else "")
        if "is_mutable" in value:
            return ("&mut " if value["is_mutable"] else "&") + self.show(crate, value["type"], name)
        if "generic" in value:
            # The bounds of a parameter are compared with its function.
            return "impl" if value["generic"].startswith("impl ") else value["generic"]
        parts = [part for key, part in value.items() if key not in ("lifetime", "outlives", "modifier", "is_synthetic")]
        text = self.show(crate, parts, name)
        return f"({text})" if "tuple" in value else f"[{text}]" if "slice" in value else text

    def members(self, ref: Ref) -> Iterator[tuple[Ref, dict]]:
        """Fields, variants, methods and associated items."""
        kind = self.kind(ref)
        inner = self.item(ref)["inner"][kind]
        shape = inner.get("kind")
        if isinstance(shape, dict):
            fields = next(iter(shape.values()))
            yield from self.visible(ref[0], fields if "tuple" in shape else fields["fields"], kind == "variant")
        yield from self.visible(ref[0], inner.get("variants", []) + inner.get("items", []), inherit=True)
        for number in inner.get("impls", []):
            block = self.item((ref[0], number))["inner"]["impl"]
            if block["trait"] is None:
                yield from self.visible(ref[0], block["items"])

    def signatures(self, path: str, ref: Ref, name: Namer) -> Iterator[tuple[str, str]]:
        kind = self.kind(ref)
        inner = self.item(ref)["inner"][kind] if kind != "foreign" else None
        if kind == "function":
            inputs = self.show(ref[0], [each for _, each in inner["sig"]["inputs"]], name)
            generics = inner["generics"]
            bounds = [each["kind"] for each in generics["params"]] + generics["where_predicates"]
            text = f"fn({inputs}) -> {self.show(ref[0], inner['sig']['output'], name) or '()'}"
            where = self.show(ref[0], bounds, name)
            yield path, "async " * inner["header"]["is_async"] + text + (f" where {where}" if where else "")
        elif kind == "struct_field":
            yield path, self.show(ref[0], inner, name)
        elif kind in ("constant", "static", "assoc_const", "type_alias"):
            yield path, self.show(ref[0], inner["type"], name)
        elif kind == "enum" and "non_exhaustive" not in str(self.item(ref)["attrs"]):
            # A program may match all variants, so a new one is a break.
            variants = self.visible(ref[0], inner["variants"], inherit=True)
            yield path, "enum of " + ", ".join(sorted(item["name"] for _, item in variants))
        else:
            yield path, kind
        if kind in ("struct", "enum", "variant", "trait"):
            for member, item in self.members(ref):
                separator = "." if self.kind(member) == "struct_field" else "::"
                yield from self.signatures(f"{path}{separator}{item['name']}", member, name)


def breaks(old: Workspace, new: Workspace) -> Iterator[str]:
    successors = {ref: new.public[key] for key, ref in old.public.items() if key in new.public}

    def old_name(ref: Ref) -> str:
        return new.name(successors[ref]) if ref in successors else old.name(ref)

    for key, ref in old.public.items():
        if key not in new.public:
            yield f"{key[0]} is gone"
            continue
        found = dict(new.signatures(key[0], new.public[key], new.name))
        for path, was in old.signatures(key[0], ref, old_name):
            if path not in found:
                yield f"{path} is gone"
            elif found[path] != was:
                yield f"{path}\n    was {was}\n    is  {found[path]}"


if __name__ == "__main__":
    # Looking for cycles among millions of new objects would take most of the time.
    gc.disable()
    before, after = Workspace(sys.argv[1]), Workspace(sys.argv[2])
    complaints = list(breaks(before, after))
    print(*complaints, f"{len(complaints)} breaks in {len(before.public)} public paths", sep="\n")
    sys.exit(bool(complaints) or not before.public)
