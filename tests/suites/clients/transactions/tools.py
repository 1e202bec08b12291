"""How each worker is built, with its whole snippet or with a line taken out."""

import json
import os
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from rig import TOP, run

HERE = Path(__file__).resolve().parent
BUILT = Path(os.environ["BUILT"])
CLIENTS = TOP / "plugins/clients"

Command = list[str | Path]
# A text of the snippet, and what replaces it.
Edit = tuple[str, str]

# A snippet has the short wait of a request handler, but a successor must outwait a stopped worker.
LONG_WAIT: dict[str, Edit] = {
    "python": ("wait=2", "wait=60"),
    "node": ("waitMs: 2000", "waitMs: 60_000"),
    "go": ("2 * time.Second", "time.Minute"),
    "java": ("ofSeconds(2)", "ofSeconds(60)"),
}


@dataclass(frozen=True)
class Tool:
    client: str
    file: str
    # Takes that file in a copy of its directory.
    compile: Callable[[Path], Command]

    def snippet(self) -> str:
        source = (HERE / self.client / self.file).read_text()
        return source.split("The client's README shows the rest of this file.\n")[1]

    def build(self, home: Path, *edits: Edit) -> Command:
        libraries = shutil.ignore_patterns("node_modules")
        shutil.copytree(HERE / self.client, home, ignore=libraries, dirs_exist_ok=True)
        copy = home / self.file
        for old, new in (LONG_WAIT[self.client], *edits):
            source = copy.read_text()
            assert source.count(old) == 1, f"{self.file} must have {old!r} once"
            copy.write_text(source.replace(old, new))
        return self.compile(copy)


def python(copy: Path) -> Command:
    worker = copy.with_name(copy.name.replace("pay", "worker"))
    return [TOP / "target/tools/lint/bin/python", worker]


def node(copy: Path) -> Command:
    copy.with_name("node_modules").symlink_to(HERE / "node/node_modules")
    run(CLIENTS / "node/node_modules/.bin/tsc", "--noCheck", cwd=copy.parent)
    return ["node", copy.with_name("worker.js")]


def go(copy: Path) -> Command:
    # The module finds the client by a relative path, so it is built in its place.
    overlay = copy.with_name("overlay.json")
    overlay.write_text(json.dumps({"Replace": {copy.name: str(copy)}}))
    worker = copy.with_name("worker")
    run("go", "build", "-overlay", overlay, "-o", worker, cwd=HERE / "go", env=dict(os.environ))
    return [worker]


def java(copy: Path) -> Command:
    home = copy.parent
    (client,) = BUILT.glob("*.jar")
    class_path = f"{home}:{client}:{(BUILT / 'jpa-libraries').read_text()}"
    run("javac", "-proc:none", "-cp", class_path, "-d", home, *home.glob("*.java"))
    flags = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={home}"]
    return ["java", *flags, "-cp", class_path, "billing.Worker"]


SQLALCHEMY = Tool("python", "pay_sqlalchemy.py", python)
SQLALCHEMY_ASYNC = Tool("python", "pay_sqlalchemy_async.py", python)
DJANGO = Tool("python", "pay_django.py", python)
DRIZZLE = Tool("node", "pay.ts", node)
PGX = Tool("go", "pay.go", go)
JPA = Tool("java", "Payments.java", java)
