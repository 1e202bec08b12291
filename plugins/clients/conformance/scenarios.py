"""What every client must do. The proxy's log and the service judge, not the client's word alone.

A scenario sleeps only where the passing of a TTL is what it tests.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import ssl
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from urllib.parse import quote

from relay import start_relay
from stage import (
    Call,
    Driver,
    Json,
    Node,
    Proxy,
    answer,
    drop_answer,
    free_port,
    header,
    run,
    swallow,
    until,
)

TTL_MS = 3000
TTL = TTL_MS / 1000
HOUR_MS = 3_600_000
_numbers = itertools.count()


class Scene:
    """One scenario with one client. It has a resource of its own on a node that all share."""

    def __init__(self, node: Node, command: list[str], is_full: bool) -> None:
        self.node, self.command, self.is_full = node, command, is_full
        self.resource = f"scene-{next(_numbers)}/lock"
        self.home = node.dir.parent / self.resource.split("/")[0]
        self.home.mkdir()
        self.exits, self.note = contextlib.AsyncExitStack(), ""

    async def proxy(self, node: Node | None = None, tls: ssl.SSLContext | None = None) -> Proxy:
        proxy = await Proxy(node or self.node).start(tls)
        self.exits.callback(proxy.server.close)
        return proxy

    async def driver(self, *servers: Proxy | Node, through: str = "", **env: object) -> Driver:
        env = {"LEASEHOLD_SERVER": ",".join(it.url for it in servers), "TIMEOUT_MS": 20_000, **env}
        driver = Driver()
        await driver.start(
            [*through.split(), *self.command], {key: str(it) for key, it in env.items()}
        )
        self.exits.push_async_callback(driver.stop)
        return driver

    async def begin(self) -> tuple[Proxy, Driver]:
        proxy = await self.proxy()
        return proxy, await self.driver(proxy)

    async def own_node(self, *flags: object) -> Node:
        node = await Node(self.node.binary, self.home, *flags).start()
        self.exits.push_async_callback(node.kill)
        return node

    async def cluster(self) -> list[Node]:
        """Its nodes are 30 ms apart. The leader is last."""
        ports = {id: free_port() for id in (1, 2, 3)}
        peers = ",".join(f"{id}=127.0.0.1:{port}" for id, port in ports.items())
        nodes = []
        for id, port in ports.items():
            own_port = free_port()
            relay = await start_relay(port, own_port)
            self.exits.callback(relay.close)
            listen = ["--peer-listen", f"127.0.0.1:{own_port}"]
            nodes.append(await self.own_node("--node-id", id, "--peers", peers, *listen))
        for node in nodes:
            await node.ready()
        leader = (await nodes[0].call("/v1/cluster"))["leader"]
        nodes.append(nodes.pop(leader - 1))
        self.node = nodes[0]
        return nodes

    async def until_all_are_fit(self) -> None:
        async def are_fit() -> bool:
            self.note = await self.node.command("cluster", "status")
            return "3 of 3 voters answer, 1 more" in self.note

        await until("all nodes are fit", are_fit)
        self.note = ""

    def ask(self, **more: object) -> Json:
        return {"resource": self.resource, "ttl_ms": TTL_MS, **more}

    async def rival(self, **more: object) -> Json:
        return await self.node.call(
            "/v1/acquire-lock", **self.ask(client_id="rival", ttl_ms=HOUR_MS, **more)
        )

    async def free(self, grant: Json) -> None:
        async def is_released() -> bool:
            return "released" in await self.node.call(
                "/v1/release-lock", resource=grant["resource"], token=grant["token"]
            )

        await until("the rival has released", is_released)

    async def lock(self) -> Json:
        return await self.node.call(f"/v1/lock?resource={quote(self.resource)}")

    async def until_in_line(self, count: int, holders: int = 1, within: float = 60) -> None:
        async def holds() -> bool:
            lock = await self.lock()
            return bool(lock.get("queue_length") == count and len(lock["holders"]) == holders)

        await until(f"{count} wait behind {holders}", holds, within)

    async def ends(self) -> list[str]:
        """How each grant has ended."""
        grants = await self.node.call(f"/v1/grants?resource={quote(self.resource)}")
        return [grant.get("how", "held") for grant in grants["items"]]

    async def bind(self, policy: str, setting: str) -> None:
        name = self.resource.split("/")[0]
        await self.node.command(
            "policy", "bind", name, "--pattern", f"{name}/**", "--policy", policy, "--set", setting
        )
        await self.node.command("policy", "enforce", name)


Scenario = Callable[[Scene], Awaitable[None]]
SCENARIOS: dict[str, Scenario] = {}
# These fill the machine, so nothing runs beside them.
ALONE = {"a_thousand_locks_outlive_a_failover", "cycles"}


def scenario(function: Scenario) -> Scenario:
    SCENARIOS[function.__name__] = function
    return function


@scenario
async def a_wait_of_several_parts_keeps_its_place(s: Scene) -> None:
    (proxy, client), first = await s.begin(), await s.rival()
    client.tell("acquire", **s.ask(wait_ms=HOUR_MS))
    await s.until_in_line(1)
    second = asyncio.create_task(s.rival(wait_ms=60_000))
    await until("a second part", lambda: len(proxy.seen("acquire")) > 1)
    assert proxy.seen("acquire")[0].body["wait_ms"] < 30_000, "a proxy would cut it"
    # Longer than the claim window, after which a place that was not taken up again is gone.
    await asyncio.sleep(2.5)
    await s.free(first)
    await client.hear(event="acquired")
    assert (await client.ask("state"))["remaining_ms"] <= TTL_MS
    await client.ask("release")
    assert "token" in await second


@scenario
async def a_lock_is_renewed_and_released_once(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask())
    await asyncio.sleep(3 * TTL)
    assert await client.state() != "lost" and (await s.rival())["code"] == "held"
    # Just after a renewal, no other is under way that could arrive behind the release.
    earlier = len(proxy.seen("renew"))
    await until("the next renewal", lambda: len(proxy.seen("renew")) > earlier)
    await client.ask("release")
    await client.ask("release")
    assert await s.ends() == ["released"]
    renewals = len(proxy.seen("renew"))
    await asyncio.sleep(TTL / 2)
    assert await client.state() == "lost" and not client.losses
    assert len(proxy.seen("release")) == 1
    assert len(proxy.seen("renew")) == renewals, "it renews after the release"
    assert 3 <= renewals <= 20
    assert all(header(call.head, "leasehold-timeout-ms") for call in proxy.calls), (
        "the gate needs a deadline"
    )


@scenario
async def dropped_answers_make_one_grant_and_no_error(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", drop_answer)
    proxy.next("release", drop_answer)
    await client.ask("acquire", **s.ask())
    await client.ask("release")
    assert len({call.body["request_id"] for call in proxy.seen("acquire")}) == 1
    assert await s.ends() == ["released"]


@scenario
async def the_time_left_counts_from_the_sending(s: Scene) -> None:
    async def late(call: Call) -> Json:
        return await asyncio.sleep(1.5, await call.forward())

    proxy, client = await s.begin()
    proxy.next("acquire", late)
    proxy.next("renew", swallow, 100)
    await client.ask("acquire", **s.ask(ttl_ms=10_000))
    assert 0 < (await client.ask("state"))["remaining_ms"] <= 8500


@scenario
async def a_grant_that_comes_after_its_validity_is_never_handed_out(s: Scene) -> None:
    async def void(call: Call) -> Json:
        return await call.forward() | {"valid_for_ms": 0, "remaining_ms": 0}

    proxy, client = await s.begin()
    proxy.next("acquire", void)
    await client.ask("acquire", **s.ask())
    assert await client.state() == "held" and await s.ends() == ["held"]


@scenario
async def a_failed_renewal_makes_it_uncertain_until_one_succeeds(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("renew", answer(status=502, page="<h1>Bad Gateway</h1>"), 1000)
    await client.ask("acquire", **s.ask(ttl_ms=2 * TTL_MS))
    for wanted in ("uncertain", "held"):

        async def has_state(wanted: str = wanted) -> bool:
            assert (state := await client.state()) != "lost"
            return state == wanted

        await until(wanted, has_state)
        proxy.rules.clear()


@scenario
async def silence_loses_it_before_a_rival_gets_it_and_for_good(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("renew", swallow, 1000)
    await client.ask("acquire", **s.ask())
    await s.free(await s.rival(wait_ms=60_000))
    assert await client.state() == "lost"
    await until("it reports the loss unasked", lambda: client.losses)
    proxy.rules.clear()
    client.tell("release")
    await client.hear(kind="lost")


@scenario
async def a_late_renewal_revives_nothing(s: Scene) -> None:
    async def late(call: Call) -> Json:
        renewed = await call.forward()
        await until("it is lost", lambda: client.losses)
        return renewed

    proxy, client = await s.begin()
    proxy.next("renew", late, 1000)
    await client.ask("acquire", **s.ask())
    await until("it is lost", lambda: client.losses)
    await s.until_in_line(0, holders=0)
    assert await client.state() == "lost"


@scenario
async def the_first_look_after_a_stop_finds_it_lost(s: Scene) -> None:
    _, client = await s.begin()
    await client.ask("acquire", **s.ask())
    client.process.send_signal(signal.SIGSTOP)
    assert "token" in await s.rival(wait_ms=60_000)
    client.tell("state")
    client.process.send_signal(signal.SIGCONT)
    await client.hear(state="lost")


@scenario
async def the_first_look_after_a_busy_loop_finds_it_lost(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("renew", swallow, 1000)
    await client.ask("acquire", **s.ask(ttl_ms=1500))
    assert await client.state(spin_ms=1500) == "lost"


@scenario
async def the_clock_counts_a_suspend(s: Scene) -> None:
    ahead = 100_000_000
    through = f"unshare --map-root-user --time --boottime {ahead} --fork --kill-child"
    client = await s.driver(s.node, through=through)
    assert (await client.ask("clock"))["boot_ms"] > ahead * 1000


@scenario
async def a_cancel_in_line_leaves_nothing(s: Scene) -> None:
    (proxy, client), _ = await s.begin(), await s.rival()
    client.tell("acquire", **s.ask(wait_ms=HOUR_MS))
    await s.until_in_line(1)
    client.tell("cancel")
    await client.hear(kind="cancelled")
    await until(
        "it has left the line itself", lambda: [it for it in proxy.seen("cancel-wait") if it.answer]
    )
    await s.until_in_line(0, within=1)


@scenario
async def a_cancel_against_the_grant_leaves_nothing(s: Scene) -> None:
    async def held_up(call: Call) -> None:
        await call.forward()
        await swallow(call)

    proxy, client = await s.begin()
    proxy.next("acquire", held_up)
    client.tell("acquire", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS))
    await s.until_in_line(0)
    client.tell("cancel")
    await client.hear(kind="cancelled")
    await s.until_in_line(0, holders=0, within=10)


@scenario
async def an_expiry_that_only_the_release_shows_is_a_loss(s: Scene) -> None:
    """As after a pause of the machine, in which all its clocks stood still."""
    proxy, client = await s.begin()
    problem = {"type": "t", "title": "t", "detail": "d", "how": "expired"}
    proxy.next("release", answer(status=410, code="grant_ended", **problem))
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    client.tell("release")
    await client.hear(kind="lost")


@scenario
async def the_failures_are_told_apart(s: Scene) -> None:
    (proxy, client), _ = await s.begin(), await s.rival()
    client.tell("acquire", **s.ask())
    await client.hear(kind="not_acquired", code="held", holders=["rival"])
    client.tell("acquire", **s.ask(wait_ms=200, shed_early=True))
    await client.hear(kind="not_acquired", code="wait_timeout")
    assert proxy.seen("acquire")[-1].body["shed_early"]
    client.tell("acquire", **s.ask(ttl_ms=1))
    assert "ttl_ms" in (await client.hear(kind="invalid"))["detail"]
    alone = await s.driver(LEASEHOLD_SERVER=f"http://127.0.0.1:{free_port()}", TIMEOUT_MS=300)
    alone.tell("acquire", **s.ask())
    await alone.hear(kind="unavailable")


@scenario
async def readers_share_a_lock(s: Scene) -> None:
    _, client = await s.begin()
    for id in "ab":
        assert (await client.ask("acquire", id, **s.ask(shared=True)))["headers"][
            "Fencing-Mode"
        ] == "shared"
    assert (await s.rival())["code"] == "held"


@scenario
async def a_page_of_a_proxy_is_retried_and_retry_after_is_obeyed(s: Scene) -> None:
    proxy, client = await s.begin()
    problem = {"type": "t", "title": "t", "detail": "d", "retry_after_ms": 700}
    proxy.next("acquire", answer(status=502, page="<h1>Bad Gateway</h1>"))
    proxy.next("acquire", answer(status=429, code="shed", **problem))
    proxy.next("acquire", answer(status=503, code="overloaded", **problem))
    await client.ask("acquire", **s.ask(wait_ms=20_000))
    calls = proxy.seen("acquire")
    assert [later.at - call.at >= 0.7 for call, later in itertools.pairwise(calls)][1:] == [
        True,
        True,
    ]
    assert len({call.body["request_id"] for call in calls}) == 1


@scenario
async def renewals_follow_the_ttl_that_a_policy_has_shortened(s: Scene) -> None:
    await s.bind("ttl-limits", f"max_ttl_ms={TTL_MS}")
    _, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    await asyncio.sleep(1.5 * TTL)
    assert await client.state() != "lost" and await s.ends() == ["held"]


@scenario
async def a_denial_is_not_retried(s: Scene) -> None:
    await s.bind("ttl-limits", f"max_ttl_ms={TTL_MS}")
    await s.node.command("policy", "bind", s.home.name, "--set", f"min_ttl_ms={TTL_MS}")
    proxy, client = await s.begin()
    client.tell("acquire", **s.ask(ttl_ms=1000, wait_ms=20_000))
    await client.hear(kind="denied", code="policy_denied")
    assert len(proxy.calls) == 1


@scenario
async def a_forced_release_loses_it_with_the_reason(s: Scene) -> None:
    _, client = await s.begin()
    for id, when in [("a", "now"), ("b", "drain")]:
        token = (await client.ask("acquire", id, **s.ask()))["token"]
        await s.node.call(
            "/v1/lock/force-release", resource=s.resource, token=token, reason="r", when=when
        )
        await s.free(await s.rival(wait_ms=60_000))
        assert when == "now" or await client.state(id) == "lost"
        await until("it is lost", lambda id=id: id in client.losses)  # type: ignore[misc]
    assert "forced" in client.losses["a"]["detail"]


@scenario
async def the_longest_hold_ends_it(s: Scene) -> None:
    _, client = await s.begin()
    await client.ask("acquire", **s.ask(max_hold_ms=TTL_MS // 2))
    assert (await client.ask("state"))["remaining_ms"] <= TTL_MS // 2
    assert "token" in await s.rival(wait_ms=60_000)
    assert await client.state() == "lost" and client.losses


@scenario
async def a_run_keeps_the_lock_at_least_so_long_even_if_its_process_ends(s: Scene) -> None:
    _, client = await s.begin()
    for dies in (False, True):
        began = time.monotonic()
        for ran in (True, False):
            assert (
                await client.ask(
                    "once", **s.ask(ttl_ms=1000 if dies else HOUR_MS, at_least_ms=4000)
                )
            )["ran"] == ran
        if dies:
            await client.stop()
        await s.free(await s.rival(wait_ms=60_000))
        assert time.monotonic() - began >= 4


@scenario
async def names_and_tokens_are_exact_and_unknown_fields_are_ignored(s: Scene) -> None:
    async def large(call: Call) -> Json:
        return await call.forward() | {
            "token": 2**53 - 1,
            "new": [{"a": None, "b": -1.5e3}, "]}\\"],
        }

    proxy, client = await s.begin()
    s.resource += "/a b+c%2F\"'\\*~(é)🔒"
    proxy.next("acquire", large)
    granted = await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    headers = {
        "Fencing-Resource": quote(s.resource),
        "Fencing-Token": str(2**53 - 1),
        "Fencing-Mode": "exclusive",
    }
    assert (granted["token"], granted["headers"], await s.ends()) == (2**53 - 1, headers, ["held"])
    client.tell("release")
    await client.hear()
    assert (
        proxy.seen("release")[0].body | {"resource": s.resource, "token": 2**53 - 1}
        == proxy.seen("release")[0].body
    )


@scenario
async def a_child_process_neither_renews_nor_releases(s: Scene) -> None:
    _, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS))
    client.tell("fork", resource=f"{s.resource}/child")
    forked = await client.hear()
    s.note = "the language has no fork" if forked["event"] == "unsupported" else ""
    assert s.note or forked["is_lost"]
    assert await client.state() == "held" and await s.ends() == ["held"]


@scenario
async def no_credential_goes_to_a_server_with_a_wrong_authority_or_name(s: Scene) -> None:
    for name in ("ours", "theirs"):
        await run(s.node.binary, "generate", "certificates", s.home / name)
    request = """req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=other
        -addext subjectAltName=DNS:other.example -addext basicConstraints=CA:FALSE
        -CA ca.pem -CAkey ca.key -out other.pem -keyout other.key"""
    await run("openssl", *request.split(), cwd=s.home / "ours")
    proxies = []
    for stem in ("theirs/node", "ours/other", "ours/node"):
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(s.home / f"{stem}.pem", s.home / f"{stem}.key")
        proxies.append(await s.proxy(tls=tls))
    client = await s.driver(
        *proxies, LEASEHOLD_SERVER_CA=s.home / "ours/ca.pem", LEASEHOLD_CREDENTIAL="secret"
    )
    await client.ask("acquire", **s.ask())
    assert [bool(proxy.calls) for proxy in proxies] == [False, False, True]
    assert header(proxies[2].calls[0].head, "authorization") == "Bearer secret"


@scenario
async def a_lock_outlives_the_replacement_of_the_credential_file(s: Scene) -> None:
    node = await (await s.own_node("--auth", "required")).ready()
    admin, file = ["--credential-file", node.dir / "admin-credential"], s.home / "credential"
    create = ["credential", "create", "--role", "client", "--principal", "worker", *admin]
    old, new = await node.command(*create), await node.command(*create)
    file.write_text(f"\ufeff{old.strip()}\r\n")
    client = await s.driver(node, LEASEHOLD_CREDENTIAL_FILE=file)
    await client.ask("acquire", **s.ask())
    who = await node.command("whoami", "--credential-file", file, "--output", "json")
    file.write_text(new)
    await node.command("credential", "revoke", who.split('"credential":"')[1].split('"')[0], *admin)
    await asyncio.sleep(1.5 * TTL)
    await client.ask("release")
    stranger = await s.driver(node, LEASEHOLD_CREDENTIAL=old.strip())
    stranger.tell("acquire", **s.ask())
    assert old.strip() not in (await stranger.hear(kind="denied", code="unauthenticated"))["detail"]


@scenario
async def lock_and_place_outlive_a_frozen_node_and_a_killed_leader(s: Scene) -> None:
    nodes = await s.cluster()
    proxies = [await s.proxy(node) for node in nodes]
    client = await s.driver(*proxies)

    async def asks_the_leader() -> bool:
        await client.ask("acquire", "probe", **s.ask())
        await client.ask("release", "probe")
        return bool(proxies[2].seen("release"))

    await until("it prefers the leader", asks_the_leader)
    await client.ask("acquire", "held", resource=f"{s.resource}/held", ttl_ms=10_000)
    for harm in (signal.SIGSTOP, signal.SIGKILL):
        leader = (await s.node.call("/v1/cluster"))["leader"]
        victim = next(node for node in nodes if node.flags[1] == leader)
        s.node = next(node for node in nodes if node is not victim)
        first = await s.rival()
        client.tell("acquire", harm.name, **s.ask(ttl_ms=10_000, wait_ms=HOUR_MS))
        await s.until_in_line(1)
        victim.process.send_signal(harm)
        # Longer than an election and the claim window together, and than a third of the TTL.
        await asyncio.sleep(7)
        (waiter,) = (await s.lock())["queue"]
        assert waiter["attached"], "it still waits at the node that is gone"
        assert waiter["waiting_ms"] >= 6900, "it has a new place in line"
        await s.free(first)
        await client.hear(harm.name, event="acquired")
        await client.ask("release", harm.name)
        if harm == signal.SIGSTOP:
            victim.process.send_signal(signal.SIGCONT)
            await s.until_all_are_fit()
    await client.ask("release", "held")


@scenario
async def a_thousand_locks_outlive_a_failover(s: Scene) -> None:
    nodes, ids = await s.cluster(), [str(n) for n in range(1000)]
    client = await s.driver(*nodes)
    for start in range(0, len(ids), 10):
        asks = (
            client.ask("acquire", id, resource=f"many/{id}", ttl_ms=10_000, many=True)
            for id in ids[start : start + 10]
        )
        await asyncio.gather(*asks)
    await nodes[2].kill()
    most, process = [0, 0], Path(f"/proc/{client.process.pid}")
    for _ in range(600 if s.is_full else 110):
        await asyncio.sleep(0.1)
        with contextlib.suppress(FileNotFoundError):
            sockets = sum("socket:" in os.readlink(it) for it in (process / "fd").iterdir())
            most = [max(most[0], len(os.listdir(process / "task"))), max(most[1], sockets)]
    assert not client.losses and "lost" not in [await client.state(id) for id in ids]
    assert (await nodes[0].call("/v1/stats"))["grants"] == len(ids)
    s.note = "at most {} threads and {} sockets".format(*most)
    assert 0 < max(most) < 100, s.note


@scenario
async def cycles(s: Scene) -> None:
    client, rates = await s.driver(s.node), []
    for workers, count in [(16, 50), (1, 500), (16, 100)]:
        count, began = count * (10 if s.is_full else 1), time.monotonic()
        await client.ask("cycles", **s.ask(workers=workers, cycles=count))
        rates.append(workers * count / (time.monotonic() - began))
    # The first run warms the runtime up.
    s.note = f"{rates[1]:.0f} cycles a second with one worker, {rates[2]:.0f} with 16"
