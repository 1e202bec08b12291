"""The servers, on loopback. Each syncs a write before it answers."""

import contextlib
import socket
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from clusters import HOST, ZOOKEEPER_SETTINGS, Clusters, zookeeper_status
from local_node import LocalNode, free_port

ZOOKEEPER_JAR = Path("/usr/share/java/zookeeper.jar")
REDIS_SETTINGS = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]


class Server(NamedTuple):
    address: str
    pids: Sequence[int]


def answers(port: int, question: str, expected: str) -> bool:
    try:
        with socket.create_connection((HOST, port), timeout=2) as connection:
            connection.sendall(question.encode())
            return expected in connection.makefile().readline()
    except OSError:
        return False


def version_of(program: str) -> str:
    return subprocess.check_output([program, "--version"], text=True).splitlines()[0]


class Servers(Clusters):
    """Each method starts a service, and prints its version as an item of a list."""

    def leasehold(
        self, side: str, binary: str, size: int, prefix: list[str], arguments: list[str]
    ) -> Server:
        ids = range(1, size + 1)
        peers = ",".join(f"{id}={HOST}:{free_port()}" for id in ids)
        nodes = []
        for id in ids:
            flags = ["--node-id", str(id), "--peers", peers] if size > 1 else []
            data = self.home / f"{side}-{id}"
            node = LocalNode(binary, data, *flags, *arguments, port=free_port(), through=prefix)
            nodes.append(self.exits.enter_context(contextlib.closing(node)))
        urls = [node.wait_until_ready() for node in nodes]
        print(f"- {side}: {size} × {' '.join([*prefix, version_of(binary), *arguments])}")
        return Server(",".join(urls), [node.process.pid for node in nodes])

    def redis(self) -> Server:
        port = free_port()
        command = ["redis-server", "--bind", HOST, "--port", str(port), *REDIS_SETTINGS]
        server = self._single("redis", port, command, lambda: answers(port, "PING\r\n", "PONG"))
        print(f"- {version_of('redis-server').split(' sha=')[0]}, with appendfsync always")
        return server

    def etcd(self) -> Server:
        port = free_port()
        url, peer_url = f"http://{HOST}:{port}", f"http://{HOST}:{free_port()}"
        command = ["etcd", "--log-level", "error", "--initial-cluster", f"default={peer_url}"]
        command += ["--listen-client-urls", url, "--advertise-client-urls", url]
        command += ["--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url]
        health = "GET /health HTTP/1.0\r\n\r\n"
        server = self._single("etcd", port, command, lambda: answers(port, health, "200"))
        print(f"- {version_of('etcd')}")
        return server

    def zookeeper(self) -> Server:
        port = free_port()
        settings = self.home / "zoo.cfg"
        settings.write_text("\n".join([*ZOOKEEPER_SETTINGS, f"clientPort={port}"]))
        main = "org.apache.zookeeper.server.ZooKeeperServerMain"
        command = ["java", "-cp", str(ZOOKEEPER_JAR), main, str(settings)]
        server = self._single("zookeeper", port, command, lambda: bool(zookeeper_status(port)))
        version = zookeeper_status(port)["Zookeeper version"].split("-")[0]
        print(f"- ZooKeeper {version}, with forceSync=yes")
        return server

    def _single(
        self, name: str, port: int, command: list[str], is_ready: Callable[[], bool]
    ) -> Server:
        directory = self.home / name
        directory.mkdir()
        self._start(directory, *command)
        self._until(f"{name} is ready", is_ready)
        return Server(f"{HOST}:{port}", [self.servers_by_log[directory / "log"].pid])
