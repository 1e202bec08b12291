"""Both services on loopback. Each has three servers, which sync before they answer."""

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

HOST = "127.0.0.1"
IDS = (1, 2, 3)
# Three JVMs start slowly on a busy machine.
TIMEOUT_S = 120
POLL_S = 0.2
ENVIRONMENT = {
    name: value for name, value in os.environ.items() if not name.startswith("LEASEHOLD_")
}
# The timing is that of ZooKeeper's sample configuration.
ZOOKEEPER_SETTINGS = [
    "tickTime=2000",
    "initLimit=10",
    "syncLimit=5",
    "forceSync=yes",
    "admin.enableServer=false",
    "dataDir=./data",
    f"clientPortAddress={HOST}",
]


def zookeeper_status(port: int) -> dict[str, str]:
    """Is empty until the server has a role."""
    try:
        with socket.create_connection((HOST, port), timeout=2) as connection:
            connection.sendall(b"srvr")
            lines = connection.makefile().read().splitlines()
    except OSError:
        return {}
    return dict(line.split(": ", 1) for line in lines if ": " in line)


class Clusters:
    """Starts servers, which end with the exit stack."""

    def __init__(self, home: Path, exits: contextlib.ExitStack) -> None:
        self.home = home
        self.exits = exits
        self.servers_by_log: dict[Path, subprocess.Popen[bytes]] = {}

    def start_leasehold(self, binary: Path) -> str:
        """Prints the version, and returns the URLs of the nodes."""
        peers = ",".join(f"{id}={HOST}:{self._free_port()}" for id in IDS)
        addresses = {id: f"{HOST}:{self._free_port()}" for id in IDS}
        for id, address in addresses.items():
            directory = self.home / f"leasehold-{id}"
            directory.mkdir()
            flags = ["--node-id", str(id), "--peers", peers, "--listen", address]
            self._start(directory, str(binary), "serve", "--data-dir", "data", *flags)

        def is_ready(url: str) -> bool:
            health = [str(binary), "health", "--server", url]
            return subprocess.run(health, env=ENVIRONMENT, capture_output=True).returncode == 0

        urls = [f"http://{address}" for address in addresses.values()]
        self._until("Leasehold is ready", lambda: all(map(is_ready, urls)))
        version = subprocess.check_output([binary, "--version"], text=True).splitlines()[0]
        print(f"{version}: {len(IDS)} nodes, default settings", flush=True)
        return ",".join(urls)

    def start_zookeeper(self, jar: Path) -> str:
        """Prints the version, and returns the address of the leader.

        Our client finds its leader, so Curator is spared the way through a follower too.
        """
        members = [f"server.{id}={HOST}:{self._free_port()}:{self._free_port()}" for id in IDS]
        ports = {id: self._free_port() for id in IDS}
        for id, port in ports.items():
            directory = self.home / f"zookeeper-{id}"
            (directory / "data").mkdir(parents=True)
            (directory / "data/myid").write_text(str(id))
            settings = [*ZOOKEEPER_SETTINGS, *members, f"clientPort={port}"]
            (directory / "zoo.cfg").write_text("\n".join(settings))
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            self._start(directory, "java", "-cp", str(jar), main, "./zoo.cfg")
        self._until("ZooKeeper is ready", lambda: all(map(zookeeper_status, ports.values())))
        leader = next(port for port in ports.values() if zookeeper_status(port)["Mode"] == "leader")
        version = zookeeper_status(leader)["Zookeeper version"].split("-")[0]
        print(f"ZooKeeper {version}: {len(IDS)} servers, forceSync=yes", flush=True)
        return f"{HOST}:{leader}"

    def _free_port(self) -> int:
        """A bound socket keeps other processes off the port. A server can still listen on it."""
        reservation = self.exits.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind((HOST, 0))
        return int(reservation.getsockname()[1])

    def _start(self, directory: Path, *command: str) -> None:
        log = directory / "log"
        with log.open("w") as output:
            server = subprocess.Popen(
                command, cwd=directory, env=ENVIRONMENT, stdout=output, stderr=output
            )
        self.exits.callback(server.wait)
        self.exits.callback(server.kill)
        self.servers_by_log[log] = server

    def _until(self, what: str, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not holds():
            for log, server in self.servers_by_log.items():
                if server.poll() is not None:
                    raise SystemExit(f"{log.parent.name} has ended:\n{log.read_text()}")
            if time.monotonic() > deadline:
                raise SystemExit(f"not within {TIMEOUT_S} s: {what}")
            time.sleep(POLL_S)
