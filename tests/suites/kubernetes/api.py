"""Talks to the kube-apiserver that `run` has started."""

import http.client
import json
import os
import shlex
import ssl
from pathlib import Path
from typing import Any

import rig
from rig import run

Object = dict[str, Any]

# The bridge of the pods, where the API server and DNS listen.
HOST = "10.77.0.1"
DIR = Path(os.environ["KUBECONFIG"]).parent
CA = DIR / "certs/apiserver.crt"
TLS = ssl.create_default_context(cafile=CA)
TOKEN = (DIR / "tokens.csv").read_text().split(",")[0]
rig.CLEAN |= {"KUBECONFIG": os.environ["KUBECONFIG"], "HOME": str(DIR)}


def kubectl(line: str, **options: Any) -> str:
    return run("kubectl", "-n", "locks", *shlex.split(line), **options)


def helm(line: str, **options: Any) -> str:
    return run("helm", "-n", "locks", *shlex.split(line), **options)


def call(method: str, path: str, body: Object | None = None) -> Object:
    """For loops, in which kubectl would cost too much CPU."""
    kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"}
    connection = http.client.HTTPSConnection(HOST, context=TLS, timeout=60)
    connection.request(method, path, json.dumps(body) if body else None, headers)
    response = connection.getresponse()
    answer: Object = json.load(response)
    connection.close()
    assert response.status < 300, f"{method} {path}: {answer}"
    return answer
