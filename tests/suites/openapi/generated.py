"""Checks that clients from OpenAPI Generator compile, and carry a token above 2^32."""

import contextlib
import os
import shutil
import subprocess
import tempfile
import urllib.request
from collections.abc import Callable
from pathlib import Path

from local_node import LocalNode

HERE = Path(__file__).parent
TOOLS = HERE.parents[2] / "target/tools"
VERSION = "7.27.0"
GENERATOR = TOOLS / f"openapi-generator-cli-{VERSION}.jar"
MAVEN = ("mvn", "-B", "-q", f"-Dmaven.repo.local={TOOLS / 'maven'}")
DEPENDENCY_PLUGIN = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0"
TOKEN = 5_000_000_001


def run(home: Path, *command: object) -> str:
    """Returns what the command prints, and fails with that if the command fails."""
    environment = {**os.environ, "GOTOOLCHAIN": "local", "CGO_ENABLED": "0"}
    # It would name another Go than ours.
    environment.pop("GOROOT", None)
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd=home, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, f"{' '.join(words)} failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def generate(home: Path, language: str, *options: str) -> None:
    if not GENERATOR.exists():
        artifact = f"-Dartifact=org.openapitools:openapi-generator-cli:{VERSION}"
        run(home, *MAVEN, f"{DEPENDENCY_PLUGIN}:copy", artifact, f"-DoutputDirectory={TOOLS}")
    generator = ("java", "-jar", GENERATOR, "generate")
    run(home, *generator, "--input-spec", "openapi.json", "--generator-name", language, *options)


def java(home: Path, url: str) -> str:
    generate(home, "java")
    write_classpath = (f"{DEPENDENCY_PLUGIN}:build-classpath", "-Dmdep.outputFile=classpath")
    run(home, *MAVEN, "compiler:compile", *write_classpath)
    classpath = os.pathsep.join(["target/classes", (home / "classpath").read_text()])
    return run(home, "java", "-cp", classpath, HERE / "Carry.java", url)


def go(home: Path, url: str) -> str:
    module = ("--git-host", "example.com", "--git-user-id", "generated", "--git-repo-id", "client")
    # Go's constants share one namespace, and several enums have the same word.
    generate(home, "go", *module, "--additional-properties", "enumClassPrefix=true")
    (home / "carry").mkdir()
    shutil.copy(HERE / "carry.go", home / "carry")
    return run(home, TOOLS / "bin/go", "run", "-mod=mod", "./carry", url)


def ruby(home: Path, url: str) -> str:
    generate(home, "ruby")
    return run(home, "ruby", "-I", "lib", HERE / "carry.rb", url)


def php(home: Path, url: str) -> str:
    generate(home, "php")
    return run(home, "php", HERE / "carry.php", url)


def carries_the_token(binary: str, program: Callable[[Path, str], str]) -> bool:
    with tempfile.TemporaryDirectory(prefix="leasehold-generated-") as name:
        home = Path(name)
        flags = ("--token-floor", TOKEN - 1, "--token-jump", "off")
        with contextlib.closing(LocalNode(binary, home / "data", *flags)) as node:
            url = node.wait_until_ready()
            with urllib.request.urlopen(f"{url}/v1/openapi.json", timeout=30) as answer:
                (home / "openapi.json").write_bytes(answer.read())
            tokens = program(home, url).split()
    print(f"{program.__name__} has read the token {TOKEN} as {' and '.join(tokens)}", flush=True)
    return tokens == [str(TOKEN)] * 2


def check(binary: str) -> bool:
    outcomes = [carries_the_token(binary, program) for program in (java, go, ruby, php)]
    return all(outcomes)
