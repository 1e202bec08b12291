"""The programs from the last release's guides build and run with today's packages and node."""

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
(PROGRAMS,) = TOP.glob("tests/data/clients-*")
QUICK_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


class LastRelease(unittest.TestCase):
    """The programs share a node that requires TLS and credentials. Each has a scope of its own."""

    @classmethod
    def setUpClass(cls):
        cls.home = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        tls = cls.home / "tls"
        run(BINARY, "generate", "certificates", tls)
        flags = ["--auth", "required"]
        flags += ["--tls-cert", tls / "node.pem", "--tls-key", tls / "node.key"]
        cls.node_env = {
            "LEASEHOLD_SERVER": cls.enterClassContext(local_node(BINARY, cls.home, *flags)),
            "LEASEHOLD_SERVER_CA": str(tls / "ca.pem"),
        }
        run(BINARY, "health", "--wait", "1m", env=cls.node_env)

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
        return f"https://127.0.0.1:{reserved.getsockname()[1]}"

    def assert_it_runs(self, scope, *command, **env):
        env["LEASEHOLD_CREDENTIAL_FILE"] = str(self.create_credential(scope))
        env["DEAD_SERVER"] = self.dead_server()
        self.assertEqual(run(*command, cwd=self.project, env=self.node_env | env), "done\n")

    def compile_java(self, name, libraries, *options):
        """Returns the command that runs the class."""
        class_path = ":".join(map(str, [*libraries, self.project]))
        javac = ["javac", *(f"-J{flag}" for flag in QUICK_JVM), "-Xlint:all", "-Werror", *options]
        run(*javac, "-cp", class_path, "-d", self.project, PROGRAMS / f"{name}.java")
        return ["java", *QUICK_JVM, "-cp", class_path, name]

    def test_java(self):
        self.assert_it_runs("java/", *self.compile_java("Main", BUILT.glob("*.jar")))

    def test_spring(self):
        libraries = [*STARTER.glob("target/*.jar"), *libraries_of_the_starter()]
        # ShedLock's annotations refer to absent classes.
        command = self.compile_java("SpringMain", libraries, "-Xlint:-classfile")
        self.assert_it_runs("spring/", *command)

    def test_python(self):
        (wheel,) = BUILT.glob("*.whl")
        program = (PROGRAMS / "main.py").read_text()
        # 0.8.0 refused an at-least time beyond the longest TTL. It is now allowed on purpose,
        # because the service remembers the run and no lock is held for that time.
        weekly = 'locks.run_if_free("python/weekly", {}, at_least=7 * 24 * HOUR)'.format
        refused = f"    raised(ValueError, lambda: {weekly('print')})\n"
        self.assertEqual(program.count(refused), 1)
        source = self.project / "main.py"
        source.write_text(program.replace(refused, f"    assert {weekly('Guard.check')}\n"))
        self.assert_it_runs("python/", sys.executable, source, PYTHONPATH=str(wheel))

    def test_go(self):
        # With the settings of `run`, Go finds the client in its build cache.
        env = {name: value for name, value in os.environ.items() if name.startswith(("GO", "CGO"))}
        program = self.project / "main"
        run("go", "build", "-buildvcs=false", "-o", program, cwd=PROGRAMS, env=env)
        self.assert_it_runs("go/", program)

    def test_node(self):
        (package,) = BUILT.glob("*.tgz")
        (self.project / "package.json").write_text("{}")
        run("npm", "install", "--offline", "--no-audit", package, cwd=self.project)
        shutil.copy(PROGRAMS / "main.mts", self.project)
        # The package's types are part of what the guide promises, so the compiler checks them.
        options = ["--strict", "--target", "es2022", "--module", "nodenext"]
        options += ["--types", "node", "--typeRoots", NODE_MODULES / "@types"]
        run(NODE_MODULES / ".bin/tsc", *options, "main.mts", cwd=self.project)
        self.assert_it_runs("node/", "node", "main.mjs")


def libraries_of_the_starter() -> list[str]:
    """The jars that its build has fetched for its tests, and today's client.

    Maven's debug output has them, so no plugin has to be downloaded to list them.
    """
    repository = f"-Dmaven.repo.local={TOP / 'target/tools/maven'}"
    maven = ["mvn", "-B", "--offline", "-X", repository, "-f", STARTER]
    env = {"MAVEN_OPTS": " ".join(QUICK_JVM)}
    output = run(*maven, "-Dmaven.test.skip", "compiler:testCompile", env=env)
    (entries,) = re.findall(r"testPath = \[(.*)\]", output)
    return [entry for entry in entries.split(", ") if entry.endswith(".jar")]
