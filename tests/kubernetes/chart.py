"""The chart before a real kube-apiserver, and real nodes as a kubelet would start its pods.

`run` calls this with its directory, in which the packages are, and the server's issuer.
"""

import base64
import itertools
import json
import os
import re
import shlex
import shutil
import sys
import threading
from pathlib import Path

import rig
from rig import TOP, contained, get, run, start, stop, unpack_image, until

DIR, ISSUER = Path(sys.argv[1]), sys.argv[2]
(CHART,) = DIR.glob("packages/*.tgz")
rig.CLEAN |= {"KUBECONFIG": os.environ["KUBECONFIG"], "HOME": str(DIR)}
ADDRESSES = (f"10.77.1.{last}" for last in itertools.count(1))
MANUAL = (TOP / "docs/kubernetes.md").read_text()
HOSTS = DIR / "hosts"


def kubectl(line, **options):
    return run("kubectl", "-n", "locks", *shlex.split(line), **options)


def dry_run(*values):
    """A pod that the profile `restricted` would refuse gets a warning."""
    text = run("helm", "template", "leasehold", CHART, "-n", "locks", *values)
    apply = "apply --dry-run=server --server-side --warnings-as-errors -o json -f -"
    return json.loads(kubectl(apply, input=text))["items"]


def check_the_values():
    # Stand-ins: only the names of the operator's kinds are checked.
    for kind in ["ServiceMonitor", "PrometheusRule"]:
        group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
        anything = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        version = {"name": "v1", "served": True, "storage": True}
        definition = {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{group}"},
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": plural},
                "versions": [version | {"schema": {"openAPIV3Schema": anything}}],
            },
        }
        kubectl("create -f -", input=json.dumps(definition))
        kubectl(f"wait --for condition=established crd/{plural}.{group}")
    run("helm", "lint", "--strict", CHART)
    dry_run("--set", "tls.enabled=false,serviceAccountSignIn.enabled=false,backup.enabled=false")
    full = dry_run("-f", TOP / "tests/kubernetes/full.yaml")
    kinds = [one["kind"] for one in full]
    counts = [
        kinds.count(kind) for kind in ["ServiceMonitor", "PrometheusRule", "ConfigMap", "Secret"]
    ]
    assert counts == [1, 2, len(list(TOP.glob("dashboards/grafana/*.json"))), 0], kinds
    nodes = of_kind(full, "StatefulSet")["spec"]
    env = {it["name"]: it.get("value") for it in nodes["template"]["spec"]["containers"][0]["env"]}
    got = [env[f"LEASEHOLD_{name}"] for name in ["GRANTS_MAX", "LOG_REQUESTS", "TRUSTED_PROXIES"]]
    assert got == ["5000000", "true", "10.0.0.0/8,192.168.0.1"], got
    assert env["LEASEHOLD_JOIN"].count(":7171") == nodes["replicas"] == 5
    for wrong in ["replicas=2", "tls.enable=false", "settings.auth=off", "settings.peers=1=a:1"]:
        said = run("helm", "template", "x", CHART, "--set", wrong, code=1)
        assert wrong.split("=")[0].split(".")[-1] in said, said


def of_kind(objects, kind):
    return next(one for one in objects if one["kind"] == kind)


def secret_files(into, source):
    name = source.get("secretName") or source["name"]
    data = json.loads(kubectl(f"get secret {name} -o json"))["data"]
    for item in source.get("items") or [{"key": key, "path": key} for key in data]:
        (into / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))


class Pod:
    def __init__(self, name, spec):
        self.name, self.spec, self.dir = name, spec, DIR / name
        (self.container,) = spec["containers"]
        self.env = {}
        for one in self.container["env"]:
            value = one["value"] if "value" in one else name
            self.env[one["name"]] = re.sub(r"\$\((\w+)\)", lambda it: self.env[it[1]], value)
        self.mounts = {"/etc/hosts": HOSTS, "/etc/leasehold": self.dir / "etc"}
        for mount in self.container["volumeMounts"]:
            (self.dir / "etc" / Path(mount["mountPath"]).name).mkdir(parents=True)
            self.mounts[mount["mountPath"]] = self.volume(mount["name"])
        if spec["automountServiceAccountToken"]:
            account = self.dir / "secrets/kubernetes.io/serviceaccount"
            account.mkdir(parents=True)
            (account / "token").write_text(kubectl(f"create token {spec['serviceAccountName']}"))
            shutil.copy(DIR / "certs/apiserver.crt", account / "ca.crt")
            self.mounts["/var/run/secrets"] = self.dir / "secrets"

    def volume(self, name):
        path, group = self.dir / name, self.spec["securityContext"]["fsGroup"]
        shutil.rmtree(path, ignore_errors=True)
        path.mkdir()
        volume = next((one for one in self.spec["volumes"] if one["name"] == name), {})
        files = volume.get("secret") or volume.get("projected")
        for source in files.get("sources", [{"secret": files}]) if files else []:
            secret_files(path, source["secret"])
        for one in [path, *path.iterdir()]:
            os.chown(one, 0, group)
            one.chmod(0o2775 if one == path else files["defaultMode"])
        return path

    def inside(self):
        user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        return [*contained(ROOT, user, self.mounts), *PROCESS["args"][:1]]

    def start(self):
        """Each start has a new network namespace and a new address."""
        self.address = next(ADDRESSES)
        link = f"veth{self.address.split('.')[-1]}"
        script = f"""ip link add eth0 up type veth peer name {link} netns 1
            nsenter -t 1 -n ip link set {link} up master pods
            ip link set eth0 up; ip link set lo up; ip address add {self.address}/16 dev eth0
            exec "$@" """
        command = ["unshare", "--net", "sh", "-ec", script, "sh", *self.inside()]
        image = dict(it.split("=", 1) for it in PROCESS["env"] if it.startswith("LEASEHOLD"))
        log = DIR / f"{self.name}.log"
        self.process = start(log, *command, *self.container["args"], env=image | self.env)
        publish()

    def probe(self, kind):
        assert self.process.poll() is None, f"{self.name} has ended"
        probe = self.container[kind]["httpGet"]
        port = next(it for it in self.container["ports"] if it["name"] == probe["port"])
        return get(f"http://{self.address}:{port['containerPort']}{probe['path']}")

    def until_ready(self):
        until(f"{self.name} is ready", lambda: self.probe("readinessProbe")[0] == 200)

    def until_it_waits_for(self, what):
        until(f"{self.name} waits for {what}", lambda: what in self.probe("readinessProbe")[1])
        assert [self.probe(f"{it}Probe")[0] for it in ["liveness", "readiness"]] == [200, 503]

    def exec(self, line, env=None, **options):
        return run(*self.inside(), *line.split(), env=self.env | (env or {}), **options)

    def voters(self):
        nodes = json.loads(self.exec("cluster status --output json"))["nodes"]
        return sorted(node["voter"] for node in nodes)


def publish():
    """The cluster's DNS. The file is mounted, so it is written in place, and never cut short."""
    domain = f"{NODES['serviceName']}.locks.svc.cluster.local"
    lines = ["10.77.0.1 kubernetes.default.svc"]
    for pod in PODS:
        if hasattr(pod, "address"):
            lines.append(f"{pod.address} {pod.name}.{domain} leasehold.locks.svc")
    with open(HOSTS, "r+") as hosts:
        hosts.write("".join(f"{line:<120}\n" for line in lines))


class Worker(threading.Thread):
    """Takes locks with the token of a service account, through all pods."""

    def __init__(self):
        super().__init__(daemon=True)
        servers = ",".join(pod.env["LEASEHOLD_SERVER"] for pod in PODS)
        token = (DIR / "worker").read_text()
        self.env = {"LEASEHOLD_SERVER": servers, "LEASEHOLD_CREDENTIAL": token}
        self.tokens, self.is_over = [], False

    def run(self):
        while not self.is_over:
            line = f"acquire payments/{len(self.tokens)} --ttl 1h --output json"
            self.tokens.append(json.loads(PODS[0].exec(line, self.env))["token"])

    def goes_on(self):
        before = len(self.tokens)
        until("the worker gets locks", lambda: len(self.tokens) > before + 1 or not self.is_alive())
        assert self.is_alive(), "a call of the worker has failed"


def drill(objects):
    for pod in PODS:
        pod.start()
    for pod in PODS:
        pod.until_it_waits_for("cluster found")
    PODS[0].exec("cluster found")
    for pod in PODS:
        pod.until_ready()
    assert get(f"http://{PODS[0].address}:7070/v1/locks")[0] in (401, 403)
    assert "unauthenticated" in PODS[0].exec("locks", {"LEASEHOLD_CREDENTIAL": "x"}, code=1)
    subject = "system:serviceaccount:pay:worker"
    PODS[0].exec(f"credential create --role client --scope payments/ --jwt-subject {subject}")
    worker = Worker()
    worker.start()
    worker.goes_on()
    print("chart: the pods are a closed cluster, and a service account signs in")

    for pod in reversed(PODS):
        stop(pod.process)
        pod.start()
        pod.until_ready()
        worker.goes_on()
    print("chart: no call fails in a rolling restart")

    for loses_its_volume in [True, False]:
        PODS[2].process.kill()
        PODS[2].process.wait()
        if loses_its_volume:
            PODS[2].volume("data")
        PODS[2].start()
        PODS[2].until_it_waits_for("cluster replace")
        assert PODS[0].voters() == [False, True, True, True]
    PODS[0].exec("cluster replace")
    PODS[2].until_ready()
    assert PODS[0].voters() == [True] * 3
    worker.goes_on()
    worker.is_over = True
    worker.join()
    print("chart: one command replaces a lost volume")

    for pod in PODS:
        pod.process.kill()
        pod.process.wait()
    for pod in PODS:
        pod.start()
    for pod in PODS:
        pod.until_ready()
    last = json.loads(PODS[2].exec("acquire last --output json"))["token"]
    assert [*worker.tokens, last] == sorted({*worker.tokens, last})
    PODS[2].exec("acquire payments/0", code=75)
    print("chart: locks and tokens outlive new addresses for all")

    job = Pod("job", of_kind(objects, "CronJob")["spec"]["jobTemplate"]["spec"]["template"]["spec"])
    job.exec(" ".join(job.container["args"]))
    assert len(list(job.dir.glob("backups/*.backup"))) == 1
    print("chart: the CronJob's pod saves a backup")
    for pod in PODS:
        stop(pod.process)

    for manifest in re.findall(r"(?s)```yaml\n(.*?)```", MANUAL):
        run(
            "kubectl",
            "apply",
            "--dry-run=server",
            "--warnings-as-errors",
            "-f",
            "-",
            input=manifest,
        )
    for pod in PODS:
        pod.volume("data")
    (backup,) = job.dir.glob("backups/*.backup")
    arguments = re.search(r"args: \[(restore.*)\]", MANUAL)[1].replace("NAME", backup.name)
    PODS[0].mounts["/backups"] = backup.parent
    PODS[0].exec(arguments.replace(",", "").replace("1m", "1s"))
    for pod in PODS:
        pod.start()
    for pod in PODS[1:]:
        pod.until_it_waits_for("cluster promote")
        PODS[0].exec(
            re.search(r"cluster promote \d+", pod.probe("readinessProbe")[1])[0] + " --wait 1m"
        )
        pod.until_ready()
    assert json.loads(PODS[2].exec("acquire payments/0 --output json"))["token"] > last
    print("chart: the manual's steps restore it")
    for pod in PODS:
        stop(pod.process)


def compose():
    """The nodes of the Compose file are pods with less."""
    file = TOP / "server/packaging/compose.yaml"
    services = json.loads(run("docker-compose", "-f", file, "config", "--format", "json"))[
        "services"
    ]
    pods = []
    for name in ["node1", "node2", "node3"]:
        container = {
            "args": services[name]["command"],
            "env": [
                {"name": key, "value": it} for key, it in services[name]["environment"].items()
            ],
            "volumeMounts": [{"name": "data", "mountPath": services[name]["volumes"][0]["target"]}],
        }
        spec = NODES["template"]["spec"] | {"containers": [container]}
        pods.append(Pod(name, spec))
        pods[-1].start()
    HOSTS.write_text("".join(f"{pod.address} {pod.name}\n" for pod in pods))
    pods[0].exec("acquire first --wait 1m", {"LEASEHOLD_SERVER": "http://node2:7070"})
    print("chart: the nodes of the Compose file grant a lock")
    for pod in pods:
        stop(pod.process)


HOSTS.touch()
ROOT, PROCESS = unpack_image(DIR / "packages", DIR / "image")
# The manual's own commands make the namespace and the Secrets.
(DIR / "secrets").mkdir()
script = next(
    block for block in re.findall(r"(?s)```sh\n(.*?)```", MANUAL) if "create secret" in block
)
run("sh", "-ec", script, cwd=DIR / "secrets", env={"PATH": f"{ROOT}/usr/bin:{os.environ['PATH']}"})
kubectl("label namespace locks pod-security.kubernetes.io/warn=restricted")
# The controller that makes this account does not run.
kubectl("create serviceaccount default")
check_the_values()
OBJECTS = dry_run("--set", f"serviceAccountSignIn.issuer={ISSUER}")
run("helm", "install", "leasehold", CHART, "-n", "locks")
ready = json.dumps({"status": {"replicas": 5, "readyReplicas": 5}})
kubectl(f"patch statefulset leasehold --subresource status --type merge -p '{ready}'")
assert "cluster remove" in run("helm", "upgrade", "leasehold", CHART, "-n", "locks", code=1)
print("chart: kube-apiserver accepts the default, the least and the full values")
NODES = of_kind(OBJECTS, "StatefulSet")["spec"]
PODS = [Pod(f"leasehold-{n}", NODES["template"]["spec"]) for n in range(NODES["replicas"])]
drill(OBJECTS)
compose()
