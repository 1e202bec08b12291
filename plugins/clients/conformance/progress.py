"""Counts the work of clients that run together, so that faults come by work and not by time."""

import asyncio
import time
from collections.abc import Iterable


class Progress:
    def __init__(self, languages: Iterable[str]) -> None:
        self.is_over = False
        self._done = dict.fromkeys(languages, 0)
        self._has_grown = asyncio.Event()
        self._began = time.monotonic()

    @property
    def total(self) -> int:
        return sum(self._done.values())

    def count(self, language: str) -> None:
        self._done[language] += 1
        self._has_grown.set()

    async def until_more(self, count: int) -> None:
        """Every language must add to them. A worker that is stuck fails by its own time limit."""
        goal = self.total + count
        before = self._done.copy()
        while self.total < goal or any(self._done[it] == before[it] for it in before):
            self._has_grown.clear()
            await self._has_grown.wait()

    def describe(self, unit: str) -> str:
        shares = ", ".join(f"{language} {count}" for language, count in self._done.items())
        return f"{self.total} {unit} in {time.monotonic() - self._began:.1f} s ({shares})"
