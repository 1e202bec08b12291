"""Installs packages of conda-forge into a directory, which it replaces unless it has just those."""

import argparse
import asyncio
import os
import shutil
import tempfile
from pathlib import Path

import rattler


async def install(directory: Path, packages: list[str], no_deps: bool) -> None:
    # On the same file system, so that the files are linked and not copied.
    with tempfile.TemporaryDirectory(dir=directory) as cache:
        records = await rattler.solve(
            ["conda-forge"],
            packages,
            gateway=rattler.Gateway(cache_dir=directory.parent / "conda-index"),
            virtual_packages=rattler.VirtualPackage.detect(),
        )
        if no_deps:
            names = {package.partition("=")[0] for package in packages}
            records = [record for record in records if record.name.normalized in names]
        await rattler.install(records, directory, cache_dir=Path(cache), show_progress=False)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--no-deps", action="store_true", help="leave out their dependencies")
    tools = Path(__file__).resolve().parents[3] / "target/tools"
    parser.add_argument("--below", type=Path, default=tools, help="the default is target/tools")
    parser.add_argument("name", help="the name of the directory")
    parser.add_argument("packages", nargs="+", metavar="PACKAGE[=VERSION]")
    options = parser.parse_intermixed_args()
    if not options.name.replace("-", "").isalnum():
        parser.error(f"{options.name!r} may contain only letters, digits and hyphens")

    directory = options.below / options.name
    mark = directory / "installed"
    wanted = f"{directory} {options.packages}\n"
    if mark.exists() and mark.read_text() == wanted:
        return
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    asyncio.run(install(directory, options.packages, options.no_deps))
    mark.write_text(wanted)
    # The threads of rattler may still call into Python, which is unsafe while it shuts down.
    os._exit(0)


if __name__ == "__main__":
    main()
