"""Compares the public Rust items of the crate `peerage` with `public_items.txt`.

The list holds everything that a program can reach, including items hidden from the documentation.
Any difference fails the test, so that a new item is visible in review. `--update` adds new items,
but never drops or changes one: to withdraw an item that was not released, delete its line.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from rustdoc.listing import IMPLEMENTS, TRAIT_SEPARATOR, list_items
from rustdoc.workspace import Workspace

LIST = Path(__file__).resolve().with_suffix(".txt")
ROOT = LIST.parents[2]
FACADE = "peerage"
JSON_FILES = f"{FACADE}*.json"
RUSTDOC_FLAGS = "-Zunstable-options --output-format json --document-hidden-items --cap-lints allow"
# JSON output is unstable. Only rustdoc may see the variable that allows it: build scripts watch
# that variable, and cargo would rebuild their crates.
RUSTDOC_WRAPPER = '#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n'


def document_workspace() -> Path:
    """Writes the rustdoc JSON of every library in the workspace, and returns its folder."""
    metadata = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    target = Path(json.loads(subprocess.check_output(metadata, cwd=ROOT))["target_directory"])
    folder = target / "doc"
    for stale in folder.glob(JSON_FILES):
        stale.unlink()
    with tempfile.TemporaryDirectory() as scratch:
        wrapper = Path(scratch) / "rustdoc"
        wrapper.write_text(RUSTDOC_WRAPPER)
        wrapper.chmod(0o755)
        command = ["cargo", "doc", "--locked", "--workspace", "--lib", "--no-deps"]
        command += ["--exclude", "peerage-fuzz"]
        environment = {**os.environ, "RUSTDOC": str(wrapper), "RUSTDOCFLAGS": RUSTDOC_FLAGS}
        if subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode != 0:
            sys.exit("cargo doc failed")
    return folder


def entries(lines: list[str]) -> set[str]:
    """Splits each line of traits, so that one more trait is an addition and not a change."""
    found = set()
    for line in lines:
        subject, verb, traits = line.partition(IMPLEMENTS)
        found.update(subject + verb + trait for trait in traits.split(TRAIT_SEPARATOR))
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--update", action="store_true", help="add new items to the list")
    parser.add_argument("--json", type=Path, metavar="DIR", help="read existing rustdoc JSON")
    options = parser.parse_args()

    folder = options.json or document_workspace()
    lines = list_items(Workspace(FACADE, sorted(folder.glob(JSON_FILES))))
    listed, actual = entries(LIST.read_text().splitlines()), entries(lines)
    for entry in sorted(listed ^ actual):
        print("-" if entry in listed else "+", entry)
    if lost := listed - actual:
        sys.exit(f"public items removed or changed (-): {len(lost)}. That breaks programs.")
    if options.update:
        LIST.write_text("".join(f"{line}\n" for line in lines))
    elif new := actual - listed:
        sys.exit(f"new public items (+): {len(new)}. Make them private, or run with --update.")
    print(f"{LIST.name} is up to date: {len(lines)} lines")


if __name__ == "__main__":
    main()
