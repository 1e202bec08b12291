"""What the chart makes of its values, as the API server accepts it."""

import json

from api import DIR, Object, helm, kubectl
from rig import TOP

(CHART,) = DIR.glob("packages/*.tgz")


def dry_run(flags: str) -> list[Object]:
    """A pod that the profile `restricted` would refuse gets a warning."""
    text = helm(f"template leasehold {CHART} {flags}")
    apply = "apply --dry-run=server --server-side --warnings-as-errors -o json -f -"
    return list(json.loads(kubectl(apply, input=text))["items"])


def spec_of(objects: list[Object], kind: str, name: str) -> Object:
    (found,) = [it for it in objects if it["kind"] == kind and it["metadata"]["name"] == name]
    return dict(found["spec"])


def pod_template(flags: str) -> Object:
    return dict(spec_of(dry_run(flags), "StatefulSet", "leasehold")["template"])


def define_operator_kinds() -> None:
    """Stand-ins: only the names of the Prometheus operator's kinds are checked."""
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


def all_values_take_effect() -> None:
    define_operator_kinds()
    helm(f"lint --strict {CHART}")
    dry_run("--set tls.enabled=false,serviceAccountSignIn.enabled=false,backup.enabled=false")
    full = dry_run(f"-f {TOP}/tests/suites/kubernetes/full.yaml")
    kinds = [one["kind"] for one in full]
    dashboards = len(list(TOP.glob("dashboards/grafana/*.json")))
    counts = [kinds.count(kind) for kind in ["PrometheusRule", "ConfigMap", "Secret"]]
    assert counts == [2, dashboards + 1, 0], kinds

    node = spec_of(full, "StatefulSet", "mutex")["template"]["spec"]
    (container,) = node["containers"]
    env = {it["name"]: it.get("value") for it in container["env"]}
    got = [env[f"LEASEHOLD_{name}"] for name in ["GRANTS_MAX", "LOG_REQUESTS", "TRUSTED_PROXIES"]]
    assert got == ["5000000", "true", "10.0.0.0/8,192.168.0.1"], got
    assert node["volumes"][-1]["name"] == container["volumeMounts"][-1]["name"] == "clients"
    assert node["nodeSelector"] == {"disk": "ssd", "kubernetes.io/arch": "riscv64"}
    assert node["terminationGracePeriodSeconds"] == 45 + 30

    job = spec_of(full, "CronJob", "mutex-backup")["jobTemplate"]["spec"]["template"]["metadata"]
    assert job["labels"]["sidecar.istio.io/inject"] == "false"
    assert job["annotations"] == {"linkerd.io/inject": "disabled"}
    (endpoint,) = spec_of(full, "ServiceMonitor", "mutex")["endpoints"]
    assert endpoint["relabelings"][0]["replacement"] == "mutex-leasehold"

    network = spec_of(full, "NetworkPolicy", "mutex-nodes")
    own_pods, clients = network["ingress"][1]["from"]
    assert own_pods["podSelector"]["matchLabels"].items() <= job["labels"].items()
    assert clients == {"namespaceSelector": {"matchLabels": {"team": "payments"}}}
    assert [rule["ports"][0]["port"] for rule in network["egress"]] == [7171, 443, 5432]


def wrong_values_are_refused() -> None:
    settings = ["settings.auth=off", "settings.peers=1=a:1", "settings.join=a:1"]
    for wrong in ["replicas=2", "tls.enable=false", "fullnameOverride=A.b", *settings]:
        said = helm(f"template x {CHART} --set {wrong}", code=1)
        assert wrong.split("=")[0].split(".")[-1] in said, said


def an_old_kubernetes_gets_nothing_that_it_lacks() -> None:
    old = f"template x {CHART} --kube-version 1.29.0"
    assert "preStop" not in helm(old)
    assert "needs Kubernetes 1.30" in helm(f"{old} --set guard.admissionPolicy=true", code=1)


def replicas_leaves_the_pod_template_alone() -> None:
    assert pod_template("--set replicas=3") == pod_template("--set replicas=5")
