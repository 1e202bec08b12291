#!/usr/bin/env python3
"""Prints the licences of the third-party crates and dashboard files that are in the binary.

The packages ship the output as LICENSES-OF-OTHERS. Crates with the same licence text share one
entry. Run this in the root of the repository.
"""

import json
import subprocess
from collections import defaultdict
from pathlib import Path

NAMES = ("LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE")


def cargo(command: str) -> str:
    return subprocess.check_output(["cargo", *command.split(), "--locked", "-q"], text=True)


def main() -> None:
    tree = cargo("tree -p leasehold --edges normal,no-proc-macro --prefix none")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(cargo("metadata --format-version 1 --filter-platform host-tuple"))
    crates_of: dict[str, list[str]] = defaultdict(list)
    for crate in metadata["packages"]:
        name = f"{crate['name']} v{crate['version']}"
        if crate["source"] and name in linked:
            # Search subdirectories too, because bundled C code has its licence in one.
            found = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
            files = [it for it in found if it.is_file() and it.name.upper().startswith(NAMES)]
            texts = {it.read_text(errors="replace").strip() for it in files}
            for text in texts or {f"{crate['license']}. The crate includes no text of it."}:
                crates_of[text].append(name)
    for path in sorted(Path("web").rglob("*")):
        if any(name in path.name.upper() for name in NAMES):
            crates_of[path.read_text().strip()].append(f"the dashboard: {path.name}")
    for names, text in sorted((sorted(names), text) for text, names in crates_of.items()):
        print("=" * 80, *names, "", text, "", sep="\n")


if __name__ == "__main__":
    main()
