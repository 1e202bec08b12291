"""The client, and the requests for locks."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import os
import random
import socket
import ssl
import sys
import threading
import time
import uuid
import weakref
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

from ._errors import Json, LeaseholdError, LockLost, NotAcquired, Unavailable
from ._guard import Guard, Keeper
from ._transport import Cancel, Credential, Transport

# Proxies cut a request that is silent for 30 s or more.
PART_MAX = 25.0
# Long enough to pass over a frozen server.
CLEAN_UP = 2.5

T = TypeVar("T")

_keepers: "weakref.WeakSet[Keeper]" = weakref.WeakSet()


def _after_fork() -> None:
    for keeper in _keepers:
        keeper.after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


class Client:
    """Make one for a process. What is left out comes from the LEASEHOLD_* variables.

    `timeout` limits a call with its retries, beyond its wait for the lock.
    """

    def __init__(
        self,
        servers: str | Sequence[str] | None = None,
        *,
        client_id: str | None = None,
        credential: str | None = None,
        credential_file: str | Path | None = None,
        ca_file: str | Path | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: float = 15,
    ) -> None:
        env = os.environ.get
        if servers is None:
            servers = env("LEASEHOLD_SERVER") or "http://127.0.0.1:7070"
        listed = servers if isinstance(servers, str) else ",".join(servers)
        if not (urls := [url.strip() for url in listed.split(",") if url.strip()]):
            raise ValueError(f"{servers!r} names no server")
        if credential is None and credential_file is None:
            credential, credential_file = (
                env("LEASEHOLD_CREDENTIAL"),
                env("LEASEHOLD_CREDENTIAL_FILE"),
            )
        if tls is None and (ca_file := ca_file or env("LEASEHOLD_SERVER_CA")):
            # An empty text would mean the machine's authorities.
            if not (authorities := Path(ca_file).read_text("utf-8-sig").strip()):
                raise ValueError(f"{ca_file} is empty")
            tls = ssl.create_default_context(cadata=authorities)
        self._client_id, self._timeout = client_id, _seconds("timeout", timeout)
        self._keeper = Keeper(Transport(urls, Credential(credential, credential_file), tls))
        _keepers.add(self._keeper)

    def lock(
        self,
        resource: str,
        *,
        ttl: float = 10,
        wait: float = 0,
        shared: bool = False,
        max_hold: float | None = None,
        shed_early: bool = False,
        metadata: Mapping[str, str] | None = None,
    ) -> "Lock":
        """A request for `with` or `async with`, which raise NotAcquired, Denied or Unavailable.

        Others get the lock `ttl` after this process has died. It is lost after `max_hold`.
        With `shed_early`, a wait that the service expects to be in vain is refused at once.
        """
        wait, hold = (
            _seconds("wait", wait, 0),
            _seconds("max_hold", 1e9 if max_hold is None else max_hold),
        )
        body = {
            "resource": resource,
            "client_id": self._client_id or f"{socket.gethostname()}/{os.getpid()}",
            "ttl_ms": round(_seconds("ttl", ttl) * 1000),
            "mode": "shared" if shared else "exclusive",
            **({"metadata": dict(metadata)} if metadata else {}),
        }
        return Lock(self._keeper, body, wait, self._timeout, hold, shed_early)

    def run_if_free(
        self, resource: str, task: Callable[[Guard], object], *, at_least: float, **options: Any
    ) -> bool:
        """Runs the task unless the lock is held, and returns whether it did.

        Nobody gets the lock until `at_least` after its start, even if the task fails or this
        process dies: the TTL is raised to that. Takes the options of `lock`.
        """
        options["ttl"] = max(
            _seconds("ttl", options.get("ttl", 10)), _seconds("at_least", at_least, 0) * 1.04
        )
        try:
            guard = self.lock(resource, **options).acquire()
        except NotAcquired as error:
            if error.code == "shed":
                raise
            return False
        try:
            if inspect.isawaitable(task(guard)):
                at_least = 0
                raise TypeError("the task has not run, since nobody awaits it: use asyncio.run")
        except BaseException:
            with contextlib.suppress(LockLost):
                guard._close(at_least)
            raise
        guard._close(at_least)
        return True

    def close(self) -> None:
        """Closes the idle connections. Locks stay held."""
        self._keeper.transport.close()


class Lock:
    """A request for a lock, for one block at a time. Leaving it after a loss raises LockLost."""

    def __init__(
        self, keeper: Keeper, body: Json, wait: float, timeout: float, hold: float, shed: bool
    ) -> None:
        self._keeper, self._body, self._wait, self._timeout = keeper, body, wait, timeout
        self._max_hold, self._shed_early = hold, shed
        self._in_use = threading.Lock()

    def acquire(self) -> Guard:
        """Takes the lock without a block. The caller must release it."""
        return self._acquire(Cancel())

    def __enter__(self) -> Guard:
        self._use()
        try:
            self._guard = self.acquire()
        except BaseException:
            self._in_use.release()
            raise
        return self._guard

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        guard = self._guard
        self._in_use.release()
        with contextlib.suppress(*[LockLost] if error else []):
            guard.release()

    async def __aenter__(self) -> Guard:
        """A loss cancels the block."""
        self._use()
        cancel = Cancel()
        asked = _in_thread(lambda: self._acquire(cancel))
        try:
            guard = self._guard = await asyncio.wrap_future(asked)
        except BaseException:
            self._in_use.release()
            cancel()
            # The grant may have raced the cancellation.
            freed = _in_thread(lambda: asked.result().release())
            with contextlib.suppress(Exception):
                await asyncio.wrap_future(freed)
            raise
        loop, task, self._was_cancelled = asyncio.get_running_loop(), asyncio.current_task(), False

        self._cancels = getattr(task, "cancelling", int)()

        def stop() -> None:
            if task and not guard._is_closed and self._guard is guard and self._in_use.locked():
                self._was_cancelled = task.cancel()

        guard.on_lost(lambda _: loop.is_closed() or loop.call_soon_threadsafe(stop))
        return guard

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        guard, task, is_ours = self._guard, asyncio.current_task(), self._was_cancelled
        self._in_use.release()
        if is_ours and task and sys.version_info >= (3, 11):
            is_ours = task.uncancel() <= self._cancels
        if is_ours and isinstance(error, asyncio.CancelledError):
            error = None
        with contextlib.suppress(*[LockLost] if error else []):
            await asyncio.wrap_future(_in_thread(guard.release))

    def _use(self) -> None:
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError("this request is in use: call lock() for each block")

    def _acquire(self, cancel: Cancel) -> Guard:
        request: Json = {"request_id": uuid.uuid4().hex}
        wait_ends = time.monotonic() + self._wait

        def body() -> Json:
            left = wait_ends - time.monotonic()
            part = max(1, round(min(left, PART_MAX) * 1000)) if self._wait else 0
            request.update(wait_ms=part, keep_place=left > PART_MAX)
            sheds = {"shed_early": True} if self._shed_early and part and left <= PART_MAX else {}
            return {**self._body, **request, **sheds}

        try:
            while time.monotonic() < (deadline := wait_ends + self._timeout):
                try:
                    grant, sent = self._keeper.transport.call(
                        "/v1/acquire-lock", body, deadline, cancel
                    )
                except NotAcquired as error:
                    left = wait_ends - time.monotonic()
                    if error.code == "grant_ended":
                        request["request_id"] = uuid.uuid4().hex
                    elif (
                        error.code == "shed"
                        and 0 < error.retry_after < left
                        and not self._shed_early
                    ):
                        cancel.sleep(error.retry_after + random.uniform(0, 0.1))
                    # A policy may have shortened the wait.
                    elif (
                        error.code != "wait_timeout"
                        or not request["keep_place"]
                        or "policy" in error.problem
                    ):
                        raise
                    continue
                guard = Guard(self._keeper, grant, sent, self._max_hold)
                # If the validity has ended on the way, a repeat renews the grant.
                if guard.remaining:
                    self._keeper.keep(guard)
                    return guard
            raise Unavailable("the grant came too late to be of use")
        except BaseException as error:
            is_refusal = isinstance(error, ValueError | LeaseholdError)
            if isinstance(error, Unavailable) or not is_refusal or cancel.is_in_doubt:
                self._clean_up(request["request_id"])
            raise

    def _clean_up(self, request_id: str) -> None:
        """Leaves the queue. If the request is not there, a repeat finds its grant."""
        deadline = time.monotonic() + CLEAN_UP

        def post(path: str, **body: object) -> Json:
            return self._keeper.transport.call(path, lambda: body, deadline)[0]

        with contextlib.suppress(LeaseholdError, ValueError):
            left = post("/v1/cancel-wait", client_id=self._body["client_id"], request_id=request_id)
            if not left["cancelled"]:
                grant = post("/v1/acquire-lock", **self._body, request_id=request_id)
                post("/v1/release-lock", resource=grant["resource"], token=grant["token"])


def _seconds(name: str, value: object, least: float = 0.001) -> float:
    if not (isinstance(value, int | float) and value >= least):
        raise ValueError(f"{name}={value!r} is not a number of seconds from {least} on")
    return min(value, 1e9)


def _in_thread(work: Callable[[], T]) -> "concurrent.futures.Future[T]":
    """Not in the loop's pool: long waits would fill it, and hold up the releases that end them."""
    future: concurrent.futures.Future[T] = concurrent.futures.Future()
    # From now on a cancelled await does not cancel the work.
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future
