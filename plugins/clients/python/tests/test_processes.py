"""What takes a process of its own: forks, exits, threads and gevent."""

import contextlib
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from signal import SIGINT, SIGTERM

import leasehold_client
import pytest
from scripted import TIMEOUT, Scripted, due_soon, problem, reply, silence

GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"
NO_FORK_HOOKS = "import os; os.register_at_fork = lambda **_: None"


@contextlib.contextmanager
def running(server: Scripted, code: str, first: str = "") -> Iterator[subprocess.Popen[str]]:
    lines = [
        first,
        "import asyncio, os, signal, sys, threading, time, leasehold_client",
        f"client = leasehold_client.Client({server.url!r})",
        textwrap.dedent(code),
    ]
    with subprocess.Popen(
        [sys.executable, "-B", "-c", "\n".join(lines)],
        cwd=Path(leasehold_client.__file__).parents[1],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def output(process: subprocess.Popen[str]) -> str:
    return process.communicate("\n", TIMEOUT)[0].strip()


@pytest.mark.parametrize("first", ["", NO_FORK_HOOKS, GEVENT])
def test_a_child_shares_nothing_with_its_parent(server: Scripted, first: str) -> None:
    code = """
        made_early = client.lock("a", wait=1)
        with client.lock("a", ttl=3600) as inherited:
            if os.fork():
                os.wait()
            else:
                with made_early:
                    print(inherited.state)
    """
    with running(server, code, first) as process:
        assert output(process) == "lost"
    parent, child = server.seen["acquire"]
    assert parent.port not in (child.port, server.seen["release"][0].port)
    assert parent.body["client_id"] != child.body["client_id"]
    assert parent.headers["Leasehold-Correlation-Id"] != child.headers["Leasehold-Correlation-Id"]
    assert [seen.body["token"] for seen in server.seen["release"]] == [2, 1]


@pytest.mark.parametrize("first", ["", GEVENT])
def test_a_child_combines_its_own_calls_and_none_of_its_parent(
    server: Scripted, first: str
) -> None:
    code = """
        leasehold_client._combiner.COMPANY_MIN = 1
        leasehold_client._combiner.BLOCKED_MAX = 3600

        def acquire(name):
            try:
                client.lock(name, ttl=3600).acquire()
            except leasehold_client.Unavailable:
                pass

        def queue(*names):
            transport = client._runtime()._service
            transport._young += 2
            threads = [threading.Thread(target=acquire, args=(name,)) for name in names]
            for thread in threads:
                thread.start()
            while len(transport._queue) < len(names):
                time.sleep(0.001)

            def flush():
                transport._young -= 2
                transport._plan_flush()
                for thread in threads:
                    thread.join()

            return flush

        flush = queue("parent/1", "parent/2")
        if os.fork():
            os.wait()
            flush()
        else:
            queue("child/1", "child/2")()
            os._exit(0)
    """
    with running(server, code, first) as process:
        output(process)
    batches = [seen.body["operations"] for seen in server.seen["combined"]]
    names = [sorted(operation["resource"] for operation in batch) for batch in batches]
    assert names == [["child/1", "child/2"], ["parent/1", "parent/2"]]


def test_the_renewing_greenlet_does_not_live_on_in_a_child(server: Scripted) -> None:
    code = """
        client.lock("parent", ttl=3600).acquire()
        if os.fork():
            os._exit(0)
        guard = client.lock("child", ttl=3600).acquire()
        while guard.remaining < 3000:
            time.sleep(0.01)
        print(guard.state)
    """
    server.script("acquire", due_soon, due_soon)
    with running(server, code, GEVENT) as process:
        assert output(process) == "held"
    assert [seen.body["resource"] for seen in server.seen["renew"]] == ["child"]


def test_under_gevent_a_loop_that_checks_is_renewed(server: Scripted) -> None:
    code = """
        with client.lock("a", ttl=3600) as guard:
            while guard.remaining < 3000:
                guard.check()
            gevent.spawn(lambda: client.lock("a", wait=1).acquire()).get()
        print("renewed, and another greenlet may wait")
    """
    server.script("acquire", due_soon)
    with running(server, code, GEVENT) as process:
        assert output(process).startswith("renewed")


def test_renewals_need_no_new_thread_and_outlive_the_main_one(server: Scripted) -> None:
    code = """
        def refuse(_):
            raise RuntimeError("can't create new thread at interpreter shutdown")

        def work():
            threading.main_thread().join()
            with client.lock("a", ttl=3600):
                threading.Thread.start = refuse
                input()

        threading.Thread(target=work).start()
    """
    server.script("acquire", due_soon)
    server.script("renew", problem(503, "no_leader"))
    with running(server, code):
        server.wait_for("renew", 2)


def test_asynchronous_waiters_take_no_threads(server: Scripted) -> None:
    code = """
        async def wait():
            async with client.lock("a", wait=3600):
                pass

        async def main():
            waiters = [asyncio.create_task(wait()) for _ in range(50)]
            await asyncio.sleep(0)
            input()
            print(threading.active_count(), flush=True)
            os._exit(0)

        asyncio.run(main())
    """
    server.script("acquire", *[silence] * 50)
    with running(server, code) as process:
        server.wait_for("acquire", 50)
        assert output(process) == "3"


def test_ctrl_c_in_a_wait_leaves_the_line_before_the_exit(server: Scripted) -> None:
    code = """
        signal.signal(signal.SIGINT, signal.default_int_handler)
        client.lock("a", wait=1).acquire()
    """
    server.script("acquire", silence)
    server.script("withdraw", problem(503, "overloaded", retry_after_ms=200))
    with running(server, code) as process:
        server.wait_for("acquire")
        process.send_signal(SIGINT)
        output(process)
    assert len(server.seen["withdraw"]) == 2


def test_sigterm_frees_the_locks_of_other_threads(server: Scripted) -> None:
    code = """
        def work():
            with client.lock("a", ttl=3600) as guard:
                guard.wait_lost()

        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        with client:
            threading.Thread(target=work, daemon=True).start()
            input()
    """
    server.script("acquire", due_soon)
    with running(server, code) as process:
        server.wait_for("renew")
        process.send_signal(SIGTERM)
        output(process)
    assert server.seen["release"]


def test_a_broken_log_handler_stops_no_renewal(server: Scripted) -> None:
    code = """
        import logging
        logging.basicConfig(handlers=[logging.Handler()], level=logging.DEBUG)
        with client.lock("a", ttl=3600):
            input()
    """
    server.script("acquire", due_soon)
    server.script("renew", problem(503, "no_leader"))
    with running(server, code):
        server.wait_for("renew", 2)


@pytest.mark.parametrize("first", ["", GEVENT])
def test_a_failed_release_neither_passes_to_a_child_nor_delays_the_exit(
    server: Scripted, first: str
) -> None:
    code = """
        leasehold_client._process.CLEAN_UP_WAIT = 3600
        client.lock("a", ttl=3600).acquire().release()
        if os.fork():
            os.wait()
        else:
            print(client.shutdown(timeout=3600), flush=True)
            os._exit(0)
    """
    server.script("release", *[reply(404, "")] * 1000)
    with running(server, code, first) as process:
        assert output(process) == "True"
        assert process.returncode == 0


def test_the_threads_of_the_client_inherit_no_context(server: Scripted) -> None:
    as_under_opentelemetry = """
import contextvars, functools, threading
trace = contextvars.ContextVar("trace", default="nobody")
start = threading.Thread.start

def start_in_this_context(thread):
    thread.run = functools.partial(contextvars.copy_context().run, thread.run)
    start(thread)

threading.Thread.start = start_in_this_context
"""
    code = f"""
        trace.set("first")
        add = lambda headers: headers.update(trace=trace.get())
        with leasehold_client.Client({server.url!r}, headers=add).lock("a", ttl=3600):
            input()
    """
    server.script("acquire", due_soon)
    with running(server, code, as_under_opentelemetry):
        server.wait_for("renew")
    assert server.seen["acquire"][0].headers["trace"] == "first"
    assert server.seen["renew"][0].headers["trace"] == "nobody"
