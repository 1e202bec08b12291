"""What one scenario has at hand, and the list of all scenarios."""

import asyncio
import contextlib
import itertools
import shlex
import socket
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from urllib.parse import quote

from local_node import free_port
from proxy import (
    Proxy,
)
from relay import start_relay
from stage import Driver, Json, Node, run, until

TTL_MS = 3000
TTL = TTL_MS / 1000
# For a lock that must outlive failed renewals on a busy machine.
ROOMY_TTL_MS = 6000
ROOMY_TTL = ROOMY_TTL_MS / 1000
HOUR_MS = 3_600_000
_numbers = itertools.count()
# The start of a runtime takes a whole core, which running scenarios need for their renewals.
_starts = asyncio.Semaphore(2)


class Scene:
    """One scenario with its clients. It has a resource of its own on a node that all share."""

    def __init__(self, node: Node, commands: dict[str, str], is_full: bool) -> None:
        """The commands start the drivers, by language. Most scenarios get only one."""
        self.language = next(iter(commands))
        self.drivers: list[Driver] = []
        self.node, self.commands, self.is_full = node, commands, is_full
        self.resource = f"scene-{next(_numbers)}/lock"
        self.home = node.dir.parent / self.resource.split("/")[0]
        self.home.mkdir()
        self.exits, self.note = contextlib.AsyncExitStack(), ""

    async def proxy(
        self,
        node: Node | None = None,
        tls: ssl.SSLContext | None = None,
        listener: socket.socket | None = None,
    ) -> Proxy:
        proxy = await Proxy(node or self.node).start(tls, listener)
        self.exits.callback(proxy.server.close)
        return proxy

    async def ca(self, name: str = "ours") -> Path:
        """Returns the file of a CA. A certificate for localhost lies beside it."""
        if not (self.home / name).exists():
            await run(self.node.binary, "generate", "certificates", self.home / name)
        return self.home / name / "ca.pem"

    async def tls(self, ca: str = "ours", certificate: str = "node") -> ssl.SSLContext:
        stem = (await self.ca(ca)).with_name(certificate)
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(f"{stem}.pem", f"{stem}.key")
        return tls

    async def tls_proxy(self, ca: str = "ours", certificate: str = "node") -> Proxy:
        return await self.proxy(tls=await self.tls(ca, certificate))

    async def driver(
        self, *servers: Proxy | Node, through: str = "", language: str = "", **env: object
    ) -> Driver:
        env = {"LEASEHOLD_SERVER": ",".join(it.url for it in servers), "TIMEOUT_MS": 20_000, **env}
        command = [*shlex.split(through), *shlex.split(self.commands[language or self.language])]
        driver = Driver(self.home / f"driver-{len(self.drivers)}.log")
        self.drivers.append(driver)
        async with _starts:
            await driver.start(command, {key: str(it) for key, it in env.items()})
            self.exits.push_async_callback(driver.stop)
            await driver.ask("clock", id="start")
        return driver

    async def begin(self) -> tuple[Proxy, Driver]:
        proxy = await self.proxy()
        return proxy, await self.driver(proxy)

    def own_node(self, *flags: object) -> Node:
        node = Node(self.node.binary, self.home, *flags)
        self.exits.push_async_callback(node.kill)
        return node

    async def cluster(self, is_distant: bool = True) -> list[Node]:
        """Distant nodes are 30 ms apart. The leader is last."""
        ports = {id: free_port() for id in (1, 2, 3)}
        peers = ",".join(f"{id}=127.0.0.1:{port}" for id, port in ports.items())
        nodes = []
        for id, port in ports.items():
            own_port = port
            if is_distant:
                own_port = free_port()
                relay = await start_relay(port, own_port)
                self.exits.callback(relay.close)
            listen = ["--peer-listen", f"127.0.0.1:{own_port}"]
            nodes.append(self.own_node("--node-id", id, "--peers", peers, *listen))
        for node in nodes:
            await node.ready()
        leader = await nodes[0].leader()
        nodes.append(nodes.pop(leader - 1))
        self.node = nodes[0]
        return nodes

    async def kill_leader(self, nodes: list[Node]) -> None:
        leader = await self.node.leader()
        victim = next(node for node in nodes if node.flags[1] == leader)
        self.node = next(node for node in nodes if node is not victim)
        await victim.kill()

    async def until_all_are_fit(self) -> None:
        async def are_fit() -> bool:
            self.note = await self.node.command("cluster", "status")
            return "3 of 3 voters are reachable, 1 more" in self.note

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

    async def lock(self, resource: str = "") -> Json:
        return await self.node.call(f"/v1/lock?resource={quote(resource or self.resource)}")

    async def until_in_line(self, count: int, holders: int = 1, within: float = 60) -> None:
        async def holds() -> bool:
            lock = await self.lock()
            return bool(lock.get("queue_length") == count and len(lock["holders"]) == holders)

        await until(f"{count} wait behind {holders}", holds, within)

    async def history(self, resource: str = "") -> list[Json]:
        """The live grants and then the ended ones, each newest first."""
        path = f"/v1/grants?resource={quote(resource or self.resource)}"
        page = await self.node.call(path)
        grants: list[Json] = page["items"]
        while cursor := page.get("next_cursor"):
            page = await self.node.call(f"{path}&cursor={quote(cursor)}")
            grants += page["items"]
        return grants

    async def ends(self, resource: str = "") -> list[str]:
        """How each grant has ended."""
        return [grant.get("how", "held") for grant in await self.history(resource)]

    async def until_released(self, resource: str, times: int = 1) -> None:
        async def is_released() -> bool:
            return await self.ends(resource) == ["released"] * times

        await until(f"{resource} is released", is_released, within=20)

    async def is_cleaned_up(self, resource: str = "") -> bool:
        """Whether its only grant is withdrawn, or released as on a node that cannot withdraw."""
        return await self.ends(resource) in (["passed_on"], ["released"])

    async def until_cleaned_up(self, resource: str) -> None:
        await until(f"{resource} is cleaned up", lambda: self.is_cleaned_up(resource), within=20)

    async def bind(self, policy: str, setting: str) -> None:
        await self.enforce("--policy", policy, "--set", setting)

    async def enforce(self, *flags: str) -> None:
        """Takes the flags of `policy bind`."""
        name = self.resource.split("/")[0]
        await self.node.command("policy", "bind", name, "--pattern", f"{name}/**", *flags)
        await self.node.command("policy", "enforce", name)


Scenario = Callable[[Scene], Awaitable[None]]
SCENARIOS: dict[str, Scenario] = {}
ALONE: set[str] = set()
HEAVY: set[str] = set()
TOGETHER: set[str] = set()
WITH_A_CLUSTER: set[str] = set()
NEED_NAMESPACES: set[str] = set()
NEED_JOBS: set[str] = set()


def scenario(function: Scenario) -> Scenario:
    SCENARIOS[function.__name__] = function
    return function


def alone(function: Scenario) -> Scenario:
    """It fills the machine, so nothing runs beside it."""
    ALONE.add(function.__name__)
    return function


def heavy(function: Scenario) -> Scenario:
    """Only one such scenario runs at a time. Several would make the others miss their renewals."""
    HEAVY.add(function.__name__)
    return function


def together(function: Scenario) -> Scenario:
    """It runs once, with the clients of all languages, and fills the machine."""
    TOGETHER.add(function.__name__)
    return alone(function)


def with_a_cluster(function: Scenario) -> Scenario:
    """It waits for the scenarios on the shared node, which would miss renewals while it starts."""
    WITH_A_CLUSTER.add(function.__name__)
    return function


def needs_namespaces(function: Scenario) -> Scenario:
    NEED_NAMESPACES.add(function.__name__)
    return function


def needs_jobs(function: Scenario) -> Scenario:
    """It is left out if the node is of release 0.8.0, which has no jobs."""
    NEED_JOBS.add(function.__name__)
    return function
