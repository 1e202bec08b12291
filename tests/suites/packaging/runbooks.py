"""Reads the commands of the manual, and the roles that the runbooks name for them."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from rig import TOP

BLOCK = re.compile(r"(?s)```\w*\n(.*?)```")
OPENING, *SECTIONS = (TOP / "docs/runbooks.md").read_text().split("\n## ")


@dataclass(frozen=True)
class Step:
    """A paragraph, a list item or a table's row of a runbook."""

    alert: str
    text: str
    roles: frozenset[str]


def blocks(page: str, heading: str) -> list[str]:
    """The blocks of commands between a heading and the next."""
    below = (TOP / "docs" / page).read_text().split(f"# {heading}\n")[1]
    return BLOCK.findall(below.split("\n##")[0])


def commands(text: str) -> list[str]:
    """Each line of a block, and all code in the prose that has several words and is no flag."""
    lines = [line.strip() for block in BLOCK.findall(text) for line in block.splitlines()]
    spans = [" ".join(span.split()) for span in BLOCK.sub("", text).split("`")[1::2]]
    return lines + [span for span in spans if " " in span and not span.startswith("--")]


def steps() -> Iterator[Step]:
    """An operator looks. The roles of a fix also hold for the rows below it that name none."""
    for section in SECTIONS:
        alert, body = section.split("\n", 1)
        roles = "operator"
        for text in re.split(r"\n(?=[-|] )", body):
            if text.startswith("- **Fix"):
                fix = re.match(r"- \*\*Fix \((.+?)\):", text)
                assert fix, f"a fix of {alert} names no role"
                roles = fix[1]
            row = re.search(r"\| \((.+?)\) ", text)
            named = row[1] if row else roles
            yield Step(alert, text, frozenset(named.split(", ")))
