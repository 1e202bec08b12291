"""Stands in for the kubelets: runs the pods that the scheduler has placed, and reports on them.

It restarts no container. Nothing routes a Service's address, so a job gets a ready node's instead.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import threading
import time
from pathlib import Path

from api import CA, DIR, Object, call, kubectl
from container import USER, Container
from rig import get, run

# A pod with any other image stays pending.
REPOSITORY = "registry.example/leasehold"
# Enough for every claim that the tests make.
VOLUMES = 16
POLL_S = 0.5


def add_machine(name: str, architecture: str | None = None) -> None:
    labels = {
        "kubernetes.io/hostname": name,
        "kubernetes.io/arch": architecture or run("dpkg", "--print-architecture").strip(),
    }
    status = {"capacity": {"cpu": "8", "memory": "32Gi", "pods": "20"}}
    call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})


def add_volumes() -> None:
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    storage_class = {
        "metadata": {"name": "local", "annotations": default},
        "provisioner": "kubernetes.io/no-provisioner",
        "allowVolumeExpansion": True,
    }
    call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
    for number in range(VOLUMES):
        name = f"volume-{number}"
        (DIR / name).mkdir()
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "20Gi"},
            "accessModes": ["ReadWriteOnce"],
            "hostPath": {"path": str(DIR / name)},
        }
        call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})


def volume_of(claim: str, namespace: str = "locks") -> Path:
    found = call("GET", f"/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}")
    return DIR / str(found["spec"]["volumeName"])


class Pod(threading.Thread):
    def __init__(self, kubelet: Kubelet, pod: Object) -> None:
        super().__init__(name=pod["metadata"]["name"], daemon=True)
        self.kubelet = kubelet
        self.spec = pod["spec"]
        (self.wanted,) = self.spec["containers"]
        self.namespace = pod["metadata"]["namespace"]
        self.api = f"/api/v1/namespaces/{self.namespace}"
        self.dir: Path = DIR / pod["metadata"]["uid"]
        self.deleted = threading.Event()
        self.is_ready = False

    def run(self) -> None:
        if self.wanted["image"].startswith(f"{REPOSITORY}:"):
            self.run_container()
        self.deleted.wait()
        call("DELETE", f"{self.api}/pods/{self.name}", {"gracePeriodSeconds": 0})

    def run_container(self) -> None:
        user = [self.spec["securityContext"].get(it, USER) for it in ["runAsUser", "runAsGroup"]]
        assert user == [USER, USER], user
        self.container = Container(self.name, self.environment(), self.mounts())
        (self.dir / "hosts").write_text(self.hosts())
        self.process = self.container.start(self.wanted["args"])
        self.report("Running")
        self.kubelet.running[self.name] = self
        if self.spec["restartPolicy"] == "Never":
            self.report("Failed" if self.process.wait() else "Succeeded")
        else:
            self.follow_readiness()
            self.stop()
        del self.kubelet.running[self.name]

    def follow_readiness(self) -> None:
        while not self.deleted.wait(POLL_S):
            is_ready = self.probe("readinessProbe")[0] == 200
            if is_ready != self.is_ready:
                self.is_ready = is_ready
                self.report("Running")

    def stop(self) -> None:
        pause = 0
        if "lifecycle" in self.wanted and self.kubelet.runs_hooks:
            pause = self.wanted["lifecycle"]["preStop"]["sleep"]["seconds"]
        try:
            self.process.wait(pause)
        except subprocess.TimeoutExpired:
            self.process.terminate()
            code = self.process.wait(self.spec["terminationGracePeriodSeconds"] - pause)
            assert code == 0, f"{self.name} stopped with {code}"

    def probe(self, kind: str) -> tuple[int, str]:
        probe = self.wanted[kind]["httpGet"]
        port = next(it for it in self.wanted["ports"] if it["name"] == probe["port"])
        return get(f"http://{self.container.address}:{port['containerPort']}{probe['path']}")

    def report(self, phase: str) -> None:
        ready = {"type": "Ready", "status": str(self.is_ready)}
        status = {"phase": phase, "podIP": self.container.address, "conditions": [ready]}
        call("PATCH", f"{self.api}/pods/{self.name}/status", {"status": status})

    def hosts(self) -> str:
        if "subdomain" in self.spec:
            domain = f"{self.spec['subdomain']}.{self.namespace}.svc.cluster.local"
            return f"{self.container.address} {self.name}.{domain}\n"
        ready = [pod.container for pod in list(self.kubelet.running.values()) if pod.is_ready]
        return "".join(f"{it.address} leasehold.{self.namespace}.svc\n" for it in ready)

    def environment(self) -> dict[str, str]:
        env: dict[str, str] = {}
        for variable in self.wanted.get("env", []):
            match variable:
                case {"value": text}:
                    value = re.sub(r"\$\((\w+)\)", lambda it: env[it[1]], text)
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    value = self.name
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = call("GET", f"{self.api}/configmaps/{name}")["data"][key]
                case _:
                    raise AssertionError(f"cannot read {json.dumps(variable)}")
            env[variable["name"]] = value
        return env

    def mounts(self) -> dict[str, Path]:
        mounts = {"/etc/hosts": self.dir / "hosts", "/etc/leasehold": self.dir / "etc"}
        for mount in self.wanted["volumeMounts"]:
            (self.dir / "etc" / Path(mount["mountPath"]).name).mkdir(parents=True)
            if mount["name"].startswith("kube-api-access"):
                mounts["/var/run/secrets"] = self.service_account()
            else:
                mounts[mount["mountPath"]] = self.volume(mount["name"])
        return mounts

    def service_account(self) -> Path:
        account = self.dir / "secrets/kubernetes.io/serviceaccount"
        account.mkdir(parents=True)
        token = kubectl(f"-n {self.namespace} create token {self.spec['serviceAccountName']}")
        (account / "token").write_text(token)
        shutil.copy(CA, account / "ca.crt")
        return self.dir / "secrets"

    def volume(self, name: str) -> Path:
        volume = next(it for it in self.spec["volumes"] if it["name"] == name)
        if claim := volume.get("persistentVolumeClaim"):
            path = volume_of(claim["claimName"], self.namespace)
        elif "emptyDir" in volume:
            path = self.dir / name
            path.mkdir(exist_ok=True)
        else:
            path = self.dir / name
            path.mkdir()
            files = volume.get("secret") or volume["projected"]
            for source in files.get("sources", [{"secret": files}]):
                self.write_secret(path, source["secret"], files["defaultMode"])
        self.give_to_group(path, 0o2775)
        return path

    def write_secret(self, into: Path, source: Object, mode: int) -> None:
        name = source.get("secretName") or source["name"]
        data = call("GET", f"{self.api}/secrets/{name}")["data"]
        for item in source.get("items") or [{"key": key, "path": key} for key in data]:
            (into / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))
            self.give_to_group(into / item["path"], mode)

    def give_to_group(self, path: Path, mode: int) -> None:
        os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
        path.chmod(mode)


class Kubelet(threading.Thread):
    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.running: dict[str, Pod] = {}
        # The chart's preStop hook takes half a minute, so only the test of it turns this on.
        self.runs_hooks = False

    def run(self) -> None:
        known: dict[str, Pod] = {}
        while True:
            for pod in call("GET", "/api/v1/pods?fieldSelector=spec.nodeName!=")["items"]:
                uid = pod["metadata"]["uid"]
                if uid not in known:
                    known[uid] = Pod(self, pod)
                    known[uid].start()
                # The API server itself removes a pod that has ended, without a grace period.
                if pod["metadata"].get("deletionGracePeriodSeconds"):
                    known[uid].deleted.set()
            time.sleep(POLL_S)
