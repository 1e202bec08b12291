"""Acquires several locks, all or none, for `Client.lock_all`.

The service grants one lock at a time, so the client acquires them one after another, and releases
those that it has if one fails. The clients of all languages use the same order, so two such calls
cannot deadlock each other. The result is a `MultiGuard`, which has the guard (the handle of a held
lock) for each name.
"""

import contextlib
import dataclasses
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from ._clock import boot
from ._guard import BaseGuard, Guard
from ._keeper import Keeper
from ._lock import BaseLock
from ._requests import LockOptions
from ._runtime import Runtime

# The earlier locks block other clients while the later ones are awaited. A job that needs more
# locks than this should use one coarser lock.
RESOURCES_MAX = 16


def lock_order(resources: Iterable[str]) -> list[str]:
    """Checks the names, and returns them without duplicates, sorted by their UTF-8 bytes."""
    is_list = isinstance(resources, Iterable) and not isinstance(resources, str)
    names = list(resources) if is_list else []
    if not is_list or not all(isinstance(name, str) and name for name in names):
        raise ValueError(f"resources={resources!r} is not a list of lock names")
    distinct = set(names)
    if not 1 <= len(distinct) <= RESOURCES_MAX:
        raise ValueError(
            f"a request for several locks must name 1 to {RESOURCES_MAX} different resources, "
            f"not {len(distinct)}"
        )
    return sorted(distinct, key=str.encode)


class MultiGuard(BaseGuard, Mapping[str, Guard]):
    """Maps the name of each lock to its guard. It counts as lost as soon as any lock is lost."""

    def __init__(self, keeper: Keeper, guards: Sequence[Guard]) -> None:
        super().__init__(keeper, [hold for guard in guards for hold in guard._holds])
        self._guards = {guard.resource: guard for guard in guards}

    def __repr__(self) -> str:
        return f"<MultiGuard {list(self)!r} {self.state}>"

    def __getitem__(self, resource: str) -> Guard:
        if resource not in self._guards:
            raise KeyError(
                f"the resource {resource!r} is not one of the acquired locks {list(self)!r}"
            )
        return self._guards[resource]

    def __iter__(self) -> Iterator[str]:
        return iter(self._guards)

    def __len__(self) -> int:
        return len(self._guards)

    def _members(self) -> Iterable[Guard]:
        return self._guards.values()


class MultiLock(BaseLock[MultiGuard]):
    """A request for several locks, all or none. Callers may share it."""

    def __init__(
        self,
        runtime: Callable[[], Runtime],
        options: LockOptions,
        holding: Sequence[Guard],
        resources: Sequence[str],
    ) -> None:
        super().__init__(runtime, options, holding)
        self._resources = resources

    def acquire(self) -> MultiGuard:
        """Takes the locks without a block. The caller must release them."""
        runtime = self._runtime()
        holding = self._all_holding(runtime)
        taken: list[Guard] = []
        try:
            for options in self._options_of_each():
                # `needed` ends the wait for this lock if one of the earlier locks is lost.
                taken.append(runtime.acquire(options, [*taken, *holding], needed=taken))
            return _checked(runtime, taken)
        except Exception:
            # A release that is refused has been logged, and must not hide why the call failed.
            with contextlib.suppress(ValueError):
                MultiGuard(runtime.keeper, taken)._release("unused")
            raise
        except BaseException:
            # An interruption, such as KeyboardInterrupt, must not wait for the releases.
            MultiGuard(runtime.keeper, taken)._release_in_background("unused")
            raise

    async def acquire_async(self) -> MultiGuard:
        """Like `acquire`. If cancelled, it returns at once and cleans up in the background."""
        runtime = self._runtime()
        holding = self._all_holding(runtime)
        taken: list[Guard] = []
        try:
            for options in self._options_of_each():
                taken.append(await runtime.acquire_async(options, [*taken, *holding], needed=taken))
            return _checked(runtime, taken)
        except Exception:
            with contextlib.suppress(ValueError):
                await MultiGuard(runtime.keeper, taken)._release_async("unused")
            raise
        except BaseException:
            MultiGuard(runtime.keeper, taken)._release_in_background("unused")
            raise

    def _options_of_each(self) -> Iterator[LockOptions]:
        """Yields the options for each lock in order, with what is then left of the total wait."""
        wait_ends = boot() + self._options.wait
        for resource in self._resources:
            wait = max(wait_ends - boot(), 0)
            yield dataclasses.replace(self._options, resource=resource, wait=wait)


def _checked(runtime: Runtime, taken: Sequence[Guard]) -> MultiGuard:
    """Combines the guards, or raises LockLost if a lock was lost while the later ones were taken.

    Each acquire names the earlier grants in `holding`, but the service does not refuse it if one of
    them has ended. So the last grant does not prove that the others are still held.
    """
    guard = MultiGuard(runtime.keeper, taken)
    guard.check()
    return guard
