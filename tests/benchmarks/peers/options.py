"""The command line, and the choice of what to measure."""

import argparse
import re
import shlex
import shutil
import subprocess
from typing import NamedTuple

from builds import TOP
from rounds import LOADS, Load
from servers import ZOOKEEPER_JAR

ROUND_MIN_S = 3


class Language(NamedTuple):
    folder: str
    title: str
    servers_by_rival: dict[str, str]


LANGUAGES = {
    "java": Language("java", "Java", {"curator": "zookeeper", "redisson": "redis"}),
    "go": Language("go", "Go", {"etcd": "etcd", "redsync": "redis"}),
    "python": Language("python", "Python, threads", {"kazoo": "zookeeper", "redis-py": "redis"}),
    "asyncio": Language("python", "Python, asyncio", {"redis-py": "redis"}),
    "node": Language("node", "Node.js", {"redis-semaphore": "redis"}),
}
RIVALS = sorted({rival for it in LANGUAGES.values() for rival in it.servers_by_rival})
SIDE_OPTIONS = ("client", "binary", "node_args", "node_prefix", "client_prefix")


class Threshold(NamedTuple):
    text: str
    contender: str | None
    load: str | None
    ratio: float

    def applies_to(self, contender: str, load: Load) -> bool:
        return self.contender in (None, contender) and self.load in (None, load.name)


def threshold(text: str) -> Threshold:
    found = re.fullmatch(r"(?:([\w-]+)(?:@(\w+))?=)?(\d+(?:\.\d+)?)", text)
    if not found:
        raise argparse.ArgumentTypeError(f"{text!r} is not like 0.95, etcd=2 or curator@64=2.4")
    return Threshold(text, found[1], found[2], float(found[3]))


def commit(text: str) -> str:
    verify = ["git", "rev-parse", "-q", "--verify", "--end-of-options", f"{text}^{{commit}}"]
    done = subprocess.run(verify, cwd=TOP, capture_output=True, text=True)
    if done.returncode != 0:
        raise argparse.ArgumentTypeError(f"{text!r} is no commit")
    return done.stdout.strip()


def executable(text: str) -> str:
    if not shutil.which(text):
        raise argparse.ArgumentTypeError(f"{text!r} is no executable file")
    return text


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="tests/benchmarks/peers/run",
        description="Compares each client with its language's usual lock libraries, or with an "
        "earlier client or node. tests/benchmarks/README.md has the method and examples.",
    )
    add = parser.add_argument_group("what to measure; repeat an option for several").add_argument
    add("--only", action="append", choices=LANGUAGES, help="a language")
    add("--load", action="append", choices=[load.name for load in LOADS])
    add(
        "--rival",
        action="append",
        choices=[*RIVALS, "none"],
        help="default: all, but none with --server or the side `before`",
    )
    add("--at-least", action="append", type=threshold, default=[], metavar="[RIVAL[@LOAD]=]RATIO")

    add = parser.add_argument_group("how to measure").add_argument
    add("--rounds", type=int, default=7, help="of each contender at each load (%(default)s)")
    add("--seconds", type=float, default=ROUND_MIN_S, help="of one round (%(default)s)")
    add("--warm-up", type=int, metavar="ROUNDS", help="default: 10 with a JVM, 3 for Node.js")
    add("--nodes", type=int, choices=(1, 3), default=1, help="of Leasehold; a rival has one")

    group = parser.add_argument_group("our side")
    node = group.add_mutually_exclusive_group(required=True)
    node.add_argument("--binary", type=executable, help="an optimised leasehold")
    node.add_argument("--server", metavar="URL", help="a running service instead")
    group.add_argument("--client", type=commit, metavar="COMMIT", help="default: the work tree")
    add_side_options(group, "--")

    group = parser.add_argument_group("the side `before`, which any of these options adds")
    add = group.add_argument
    add("--before", dest="before_client", type=commit, metavar="COMMIT", help="default: ours")
    add("--before-binary", type=executable, metavar="BINARY", help="default: ours")
    add_side_options(group, "--before-")
    return parser


def add_side_options(group: argparse._ArgumentGroup, start: str) -> None:
    for name, text in [
        ("node-args", "more arguments of `serve`; write = between the option and them"),
        ("node-prefix", "a command that executes the node, such as 'env NAME=VALUE'"),
        ("client-prefix", "the same for the client"),
    ]:
        group.add_argument(start + name, type=shlex.split, metavar="WORDS", help=text)


def loads_of(language: str, options: argparse.Namespace) -> list[Load]:
    """Java has no fleet, because a JVM usually is one large process."""
    chosen = [load for load in LOADS if not options.load or load.name in options.load]
    return [load for load in chosen if language != "java" or load.processes == 1]


def others_of(language: str, options: argparse.Namespace) -> list[str]:
    """Returns the contenders beside ours."""
    rivals = [it for it in LANGUAGES[language].servers_by_rival if it in options.rival]
    return ["before", *rivals] if options.has_before else rivals


def check_choice(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    if options.rounds < 1:
        parser.error(f"--rounds must be at least 1, and is {options.rounds}")
    if not ROUND_MIN_S <= options.seconds <= 600:
        parser.error(f"--seconds must be from {ROUND_MIN_S} to 600, and is {options.seconds}")
    if (options.warm_up or 0) < 0:
        parser.error(f"--warm-up must be at least 0, and is {options.warm_up}")
    has_node_options = options.node_args or options.node_prefix or options.nodes > 1
    if options.server and (has_node_options or options.has_before):
        parser.error("--server takes neither options for a node nor the side `before`")
    if not options.only:
        parser.error("Java has no fleet, so there is nothing to measure")
    pairs = [
        (other, load)
        for language in options.only
        for other in others_of(language, options)
        for load in loads_of(language, options)
    ]
    for limit in options.at_least:
        if not any(limit.applies_to(*pair) for pair in pairs):
            parser.error(f"--at-least {limit.text} applies to nothing that this run measures")
    is_installed = {
        "zookeeper": ZOOKEEPER_JAR.exists(),
        "etcd": shutil.which("etcd"),
        "redis": shutil.which("redis-server"),
    }
    for language in options.only:
        for rival, server in LANGUAGES[language].servers_by_rival.items():
            if rival in options.rival and not is_installed[server]:
                parser.error(f"{server} is missing. `tests/run --tier full peers` installs it.")


def parse_options() -> argparse.Namespace:
    parser = make_parser()
    options = parser.parse_args()
    options.has_before = any(getattr(options, f"before_{it}") is not None for it in SIDE_OPTIONS)
    options.rival = options.rival or ([] if options.has_before or options.server else RIVALS)
    chosen = options.only or LANGUAGES
    options.only = [it for it in LANGUAGES if it in chosen and loads_of(it, options)]
    check_choice(parser, options)
    return options
