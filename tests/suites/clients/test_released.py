"""The programs of releases in tests/data build and run with today's packages and node.

Each release has a node of its own, because the programs use the same locks. Installing a package
and starting a compiler are slow, so the first test of a language does that for all releases.
"""

import functools
import os
import re
import shutil
import socket
import sys
import tempfile
import unittest
from pathlib import Path

from local_node import local_node
from rig import TOP, run

BINARY = os.environ["BINARY"]
BUILT = Path(os.environ["BUILT"])
NODE_MODULES = TOP / "plugins/clients/node/node_modules"
STARTER = TOP / "plugins/clients/spring"
DATA = TOP / "tests/data"
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


class Release030(unittest.TestCase):
    programs = DATA / "clients-0.3.0"

    @classmethod
    def setUpClass(cls):
        cls.home = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.node_env = {
            "LEASEHOLD_SERVER": cls.start_node(),
            "LEASEHOLD_SERVER_CA": str(certificates() / "ca.pem"),
        }
        run(BINARY, "health", "--wait", "1m", env=cls.node_env)

    @classmethod
    def start_node(cls):
        """Starts a node that requires TLS and credentials, and returns its URL."""
        tls = certificates()
        flags = ["--tls-cert", tls / "node.pem", "--tls-key", tls / "node.key"]
        return cls.enterClassContext(local_node(BINARY, cls.home, "--auth", "required", *flags))

    def setUp(self):
        self.project = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def create_credential(self, scope):
        """Returns the file with the secret."""
        admin = ["--credential-file", self.home / "data/admin-credential"]
        rights = ["--role", "client", "--scope", scope]
        file = self.project / "secret"
        file.write_text(run(BINARY, "credential", "create", *admin, *rights, env=self.node_env))
        return file

    def dead_server(self):
        """Returns the URL of a port that is ours and refuses connections."""
        reserved = self.enterContext(socket.socket())
        reserved.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{reserved.getsockname()[1]}"

    def assert_it_runs(self, scope, *command, **env):
        env["LEASEHOLD_CREDENTIAL_FILE"] = str(self.create_credential(scope))
        env["DEAD_SERVER"] = self.dead_server()
        self.assertEqual(run(*command, cwd=self.project, env=self.node_env | env), "done\n")

    def test_java(self):
        class_path = java_class_paths()[self.programs]
        self.assert_it_runs("java/", *JAVA, "-cp", class_path, "Main")

    def test_python(self):
        (wheel,) = BUILT.glob("*.whl")
        source = self.programs / "main.py"
        self.assert_it_runs("python/", sys.executable, source, PYTHONPATH=str(wheel))

    def test_go(self):
        # With the settings of `run`, Go finds the client in its build cache.
        env = {name: value for name, value in os.environ.items() if name.startswith(("GO", "CGO"))}
        program = self.project / "main"
        run("go", "build", "-buildvcs=false", "-o", program, cwd=self.programs, env=env)
        self.assert_it_runs("go/", program)

    def test_node(self):
        program = node_project() / self.programs.name / "main.mjs"
        self.assert_it_runs("node/", "node", program)


class Release040(Release030):
    programs = DATA / "clients-0.4.0"

    def test_spring(self):
        class_path = spring_class_paths()[self.programs]
        self.assert_it_runs("spring/", *JAVA, "-cp", class_path, "SpringMain")


class Release050(Release040):
    programs = DATA / "clients-0.5.0"


class Release060(Release050):
    programs = DATA / "clients-0.6.0"


def shared_directory() -> Path:
    """A new directory that lasts until the last test of this file has ended."""
    return Path(unittest.enterModuleContext(tempfile.TemporaryDirectory()))


@functools.cache
def certificates() -> Path:
    """The directory with the certificates of all nodes."""
    directory = shared_directory() / "tls"
    run(BINARY, "generate", "certificates", directory)
    return directory


@functools.cache
def node_project() -> Path:
    """A project with today's package, and a directory with the compiled program of each release."""
    project = shared_directory()
    (package,) = BUILT.glob("*.tgz")
    (project / "package.json").write_text("{}")
    run("npm", "install", "--offline", "--no-audit", package, cwd=project)
    for source in DATA.glob("clients-*/main.mts"):
        directory = project / source.parent.name
        directory.mkdir()
        shutil.copy(source, directory)
    options: list[object] = ["--strict", "--target", "es2022", "--module", "nodenext"]
    options += ["--types", "node", "--typeRoots", NODE_MODULES / "@types"]
    run(NODE_MODULES / ".bin/tsc", *options, *project.glob("clients-*/main.mts"), cwd=project)
    return project


@functools.cache
def java_class_paths() -> dict[Path, str]:
    (jar,) = BUILT.glob("*.jar")
    return compile_java("Main.java", [str(jar)])


@functools.cache
def spring_class_paths() -> dict[Path, str]:
    (starter,) = STARTER.glob("target/*.jar")
    libraries = [str(starter), *libraries_of_the_starter()]
    # ShedLock's annotations refer to absent classes.
    return compile_java("SpringMain.java", libraries, "-Xlint:-classfile")


def compile_java(name: str, libraries: list[str], *options: str) -> dict[Path, str]:
    """Compiles each release's file of this name, and returns its class path by its directory."""
    class_paths: dict[Path, str] = {}
    runs: list[str] = []
    for source in DATA.glob(f"clients-*/{name}"):
        classes = str(shared_directory())
        class_path = ":".join([*libraries, classes])
        class_paths[source.parent] = class_path
        arguments = ["-Xlint:all,-deprecation", "-Werror", *options]
        arguments += ["-cp", class_path, "-d", classes, str(source)]
        runs.append("\n".join(arguments))
    run(*JAVA, Path(__file__).with_name("CompileEach.java"), *runs)
    return class_paths


def libraries_of_the_starter() -> list[str]:
    """The jars that its build has fetched for its tests, and today's client.

    Maven's debug output has them, so no plugin has to be downloaded to list them.
    """
    repository = f"-Dmaven.repo.local={TOP / 'target/tools/maven'}"
    maven = ["mvn", "-B", "--offline", "-X", repository, "-f", STARTER]
    output = run(*maven, "-Dmaven.test.skip", "compiler:testCompile")
    (entries,) = re.findall(r"testPath = \[(.*)\]", output)
    jars = [entry for entry in entries.split(", ") if entry.endswith(".jar")]
    # It is an optional dependency for Boot 4, which a Boot 3 application does not have.
    return [jar for jar in jars if "spring-boot-health" not in jar]
