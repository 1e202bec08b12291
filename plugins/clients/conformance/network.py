"""A driver in a network of its own, where the runner is the name server and every server."""

import asyncio
import shlex
import socket
import ssl
import struct
import sys
from typing import Literal

import enter_network
from enter_network import ADDRESSES, HANDOVER, PORT
from proxy import Proxy, with_connection_close
from scene import Scene
from stage import Driver

# These are from RFC 1035.
HEADER_BYTES = 12
TYPE_A = 1
CLASS_IN = 1
RECURSIVE_RESPONSE = 0x8180
SERVER_FAILURE = 2
NAME_OF_THE_QUESTION = 0xC000 | HEADER_BYTES


class NameServer(asyncio.DatagramProtocol):
    """Gives the same addresses for every name, with a TTL of 0."""

    def __init__(self, udp: socket.socket) -> None:
        self.udp = udp
        self.addresses = ADDRESSES[:2]
        self.state: Literal["well", "failing", "silent"] = "well"

    def datagram_received(self, query: bytes, sender: tuple[str, int]) -> None:
        if self.state != "silent":
            self.udp.sendto(self._response(query), sender)

    def _response(self, query: bytes) -> bytes:
        name_end = query.index(0, HEADER_BYTES) + 1
        (record_type,) = struct.unpack_from("!H", query, name_end)
        question = query[HEADER_BYTES : name_end + 4]
        is_well = self.state == "well"
        addresses = self.addresses if is_well and record_type == TYPE_A else []
        flags = RECURSIVE_RESPONSE if is_well else RECURSIVE_RESPONSE | SERVER_FAILURE
        head = query[:2] + struct.pack("!5H", flags, 1, len(addresses), 0, 0)
        record = struct.pack("!3HIH", NAME_OF_THE_QUESTION, TYPE_A, CLASS_IN, 0, 4)
        return head + question + b"".join(record + socket.inet_aton(it) for it in addresses)


class Network:
    """The server's name begins with the first two of ADDRESSES."""

    def __init__(self, scene: Scene, client: Driver, sockets: list[socket.socket]) -> None:
        udp, self._spare, *listeners = sockets
        self._listeners = dict(zip(ADDRESSES, listeners, strict=True))
        self._scene = scene
        self.client = client
        self.dns = NameServer(udp)

    @classmethod
    async def start(cls, scene: Scene, scheme: str = "http") -> Network:
        enter = shlex.join([sys.executable, enter_network.__file__, str(scene.home)])
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as handover:
            handover.bind(str(scene.home / HANDOVER))
            client = await scene.driver(
                through=f"unshare --map-root-user --net --mount {enter}",
                LEASEHOLD_SERVER=f"{scheme}://leasehold.test:{PORT}",
                LEASEHOLD_SERVER_CA=await scene.ca(),
                # The JVM's own cache would hide a failure for 30 s.
                JAVA_TOOL_OPTIONS="-Dsun.net.inetaddr.ttl=0 -Dsun.net.inetaddr.negative.ttl=0",
            )
            _, descriptors, _, _ = socket.recv_fds(handover, 1, 2 + len(ADDRESSES))
        sockets = [scene.exits.enter_context(socket.socket(fileno=it)) for it in descriptors]
        network = cls(scene, client, sockets)
        loop = asyncio.get_running_loop()
        endpoint, _ = await loop.create_datagram_endpoint(lambda: network.dns, sock=network.dns.udp)
        scene.exits.callback(endpoint.close)
        return network

    async def serve(self, address: str, tls: ssl.SSLContext | None = None) -> Proxy:
        """Each request there needs a new connection, and so an address."""
        proxy = await self._scene.proxy(tls=tls, listener=self._listeners[address])
        proxy.otherwise = with_connection_close
        return proxy

    def drop_packets(self, address: str) -> None:
        """A listener with a full backlog is as silent as a dead machine."""
        self._listeners[address].listen(0)
        self._spare.connect((address, PORT))
