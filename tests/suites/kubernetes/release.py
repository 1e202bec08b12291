"""The installed chart, as its operator and its clients see it."""

import json
import re
import socket
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from api import DIR, HOST, Object, call, helm, kubectl
from container import Container
from kubelet import POLL_S, Kubelet, Pod
from rig import until
from values import CHART

KUBELET = Kubelet()
# Of all grants so far, in their order.
TOKENS: list[int] = []


def pod(number: int) -> Pod:
    name = f"leasehold-{number}"
    until(f"{name} runs", lambda: name in KUBELET.running)
    return KUBELET.running[name]


def host(number: int) -> str:
    return f"leasehold-{number}.leasehold-peers.{pod(number).namespace}.svc.cluster.local"


def leasehold(line: str, **options: Any) -> str:
    """Runs in the second pod, which no test damages."""
    return pod(1).container.exec(line, **options)


def members() -> list[Object]:
    return list(json.loads(leasehold("cluster status --output json"))["nodes"])


def id_of(number: int) -> int:
    (member,) = [it for it in members() if it["peer_addr"].startswith(host(number))]
    return int(member["id"])


def upgrade(flags: str, code: int = 0) -> str:
    return helm(f"upgrade leasehold {CHART} --reset-then-reuse-values {flags}", code=code)


def apply_template(flags: str, code: int = 0) -> str:
    """As Argo CD does it, without `lookup`. As the same manager, Helm meets no conflict later."""
    values = helm("get values leasehold -o yaml")
    nodes = f"template leasehold {CHART} -f - --show-only templates/nodes.yaml {flags}"
    text = helm(nodes, input=values)
    return kubectl("apply --server-side --field-manager helm -f -", input=text, code=code)


def until_status(namespace: str = "locks", **counts: int) -> None:
    def is_reached() -> bool:
        time.sleep(POLL_S)
        nodes = call("GET", f"/apis/apps/v1/namespaces/{namespace}/statefulsets/leasehold")
        status = nodes["status"]
        is_current = status.get("observedGeneration") == nodes["metadata"]["generation"]
        return is_current and all(status.get(name, 0) == it for name, it in counts.items())

    until(f"the StatefulSet has {counts}", is_reached)


def until_ready(count: int = 3, namespace: str = "locks") -> None:
    until_status(namespace, replicas=count, readyReplicas=count, updatedReplicas=count)


def until_it_waits_for(number: int, what: str) -> None:
    until(f"pod {number} waits for {what}", lambda: what in pod(number).probe("readinessProbe")[1])
    assert [pod(number).probe(f"{it}Probe")[0] for it in ["liveness", "readiness"]] == [200, 503]


def promote(number: int) -> None:
    until_it_waits_for(number, "cluster promote")
    advice = re.findall(r"cluster promote \d+", pod(number).probe("readinessProbe")[1])[0]
    pod(0).container.exec(f"{advice} --wait 1m")


def crash(*numbers: int) -> None:
    """The controller replaces these pods, and each gets a new address."""
    pods = [pod(number) for number in numbers]
    for one in pods:
        one.process.kill()
    kubectl("delete pod " + " ".join(one.name for one in pods))


def look_up(number: int) -> tuple[str, int]:
    """The pod's address in DNS, and the seconds for which that stays cached."""
    name = b"".join(bytes([len(label)]) + label.encode() for label in host(number).split("."))
    one_question = struct.pack("!6H", 1, 0, 1, 0, 0, 0)
    an_ipv4_address = struct.pack("!2H", 1, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as dns:
        dns.settimeout(30)
        dns.sendto(one_question + name + b"\0" + an_ipv4_address, (HOST, 53))
        answer = dns.recv(512)
    (records,) = struct.unpack_from("!H", answer, 6)
    if records == 0:
        return "", 0
    ttl, _length, address = struct.unpack("!IH4s", answer[-10:])
    return socket.inet_ntoa(address), ttl


def until_dns_is_current() -> None:
    until(
        "DNS is current", lambda: all(look_up(n)[0] == pod(n).container.address for n in range(3))
    )


def take_a_lock(container: Container) -> None:
    answer = container.exec(f"acquire payments/{len(TOKENS)} --ttl 1h --output json")
    token = json.loads(answer)["token"]
    assert token > max(TOKENS, default=0), f"{token} follows {TOKENS}"
    TOKENS.append(token)


@contextmanager
def no_call_fails() -> Iterator[None]:
    """Takes locks meanwhile, with the token of a service account and the names of the pods."""
    env = {
        "LEASEHOLD_SERVER": ",".join(f"https://{host(number)}:7070" for number in range(3)),
        "LEASEHOLD_SERVER_CA": "/etc/leasehold/ca.crt",
        "LEASEHOLD_CREDENTIAL": (DIR / "worker").read_text(),
    }
    tls = pod(1).container.mounts["/etc/leasehold/tls"]
    worker = Container("worker", env, {"/etc/leasehold": tls})
    is_over = threading.Event()

    def work() -> None:
        while not is_over.wait(POLL_S):
            take_a_lock(worker)
        take_a_lock(worker)

    take_a_lock(worker)
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    yield
    is_over.set()
    thread.join()
