"""The programs of releases in tests/data build and run with today's packages and node."""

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
JAVAC = ["javac", "-Xlint:all,-deprecation", "-Werror"]
JAVA = ["java", "-XX:TieredStopAtLevel=1"]


class Release030(unittest.TestCase):
    programs = TOP / "tests/data/clients-0.3.0"

    @classmethod
    def setUpClass(cls):
        cls.home = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.node_env = {
            "LEASEHOLD_SERVER": cls.start_node(),
            "LEASEHOLD_SERVER_CA": str(cls.home / "tls/ca.pem"),
        }
        run(BINARY, "health", "--wait", "1m", env=cls.node_env)

    @classmethod
    def start_node(cls):
        """Starts a node that requires TLS and credentials, and returns its URL."""
        tls = cls.home / "tls"
        run(BINARY, "generate", "certificates", tls)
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
        (jar,) = BUILT.glob("*.jar")
        source = self.programs / "Main.java"
        run(*JAVAC, "-cp", jar, "-d", self.project, source)
        self.assert_it_runs("java/", *JAVA, "-cp", f"{jar}:.", "Main")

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
        (package,) = BUILT.glob("*.tgz")
        shutil.copy(self.programs / "main.mts", self.project)
        (self.project / "package.json").write_text("{}")
        run("npm", "install", "--offline", "--no-audit", package, cwd=self.project)
        options = ["--strict", "--target", "es2022", "--module", "nodenext"]
        options += ["--types", "node", "--typeRoots", NODE_MODULES / "@types"]
        run(NODE_MODULES / ".bin/tsc", *options, "main.mts", cwd=self.project)
        self.assert_it_runs("node/", "node", "main.mjs")


class Release040(Release030):
    programs = TOP / "tests/data/clients-0.4.0"

    def test_spring(self):
        (starter,) = STARTER.glob("target/*.jar")
        class_path = ":".join([str(starter), *libraries_of_the_starter(), str(self.project)])
        source = self.programs / "SpringMain.java"
        # ShedLock's annotations refer to absent classes.
        run(*JAVAC, "-Xlint:-classfile", "-cp", class_path, "-d", self.project, source)
        self.assert_it_runs("spring/", *JAVA, "-cp", class_path, "SpringMain")


class Release050(Release040):
    programs = TOP / "tests/data/clients-0.5.0"


@functools.cache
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
