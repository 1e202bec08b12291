"""Runs inside new namespaces: enter_network.py DIRECTORY COMMAND...

It makes the runner the only name server, hands it the sockets of this network, and becomes COMMAND.
"""

import os
import socket
import subprocess
import sys
from pathlib import Path

# They share equally many bits with 127.0.0.1, so a resolver keeps their order (RFC 6724).
ADDRESSES = ["127.0.0.4", "127.0.0.5", "127.0.0.6"]
PORT = 7070
HANDOVER = "handover"
RESOLVER_FILES = {
    # A lookup that gets no answer takes longer than any TTL of the scenarios.
    "resolv.conf": "nameserver 127.0.0.1\noptions timeout:30\n",
    "nsswitch.conf": "hosts: files dns\n",
}


def replace_resolver(directory: Path) -> None:
    for name, content in RESOLVER_FILES.items():
        (directory / name).write_text(content)
        subprocess.run(["mount", "--bind", directory / name, f"/etc/{name}"], check=True)
    # The machine's cache would ask the machine's name server.
    if os.path.isdir("/run/nscd"):
        subprocess.run(["mount", "-t", "tmpfs", "empty", "/run/nscd"], check=True)


def hand_over_sockets(directory: Path) -> None:
    name_server = socket.socket(type=socket.SOCK_DGRAM)
    name_server.bind(("127.0.0.1", 53))
    listeners = [socket.create_server((address, PORT)) for address in ADDRESSES]
    sockets = [name_server, socket.socket(), *listeners]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as runner:
        runner.connect(str(directory / HANDOVER))
        socket.send_fds(runner, [b"."], [it.fileno() for it in sockets])


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    replace_resolver(Path(sys.argv[1]))
    hand_over_sockets(Path(sys.argv[1]))
    os.execvp(sys.argv[2], sys.argv[2:])
