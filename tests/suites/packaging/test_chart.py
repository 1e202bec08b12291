"""Where the chart's nodes get their secrets and the keys for JWTs, and null as a value."""

import re
import unittest
from typing import NamedTuple

from rig import TOP, run

CHART = TOP / "server/packaging/chart"
EKS = "https://oidc.eks.eu-west-1.amazonaws.com/id/0123456789ABCDEF"
EKS_ISSUERS = [
    EKS,
    "https://oidc.eks.cn-north-1.amazonaws.com.cn/id/0123456789ABCDEF",
    "https://oidc-eks.eu-west-1.api.aws/id/0123456789ABCDEF",
]
OTHER_ISSUERS = [
    "https://kubernetes.default.svc.cluster.local",
    "https://container.googleapis.com/v1/projects/shop/locations/europe-west1/clusters/eks",
    "https://westeurope.oic.prod-aks.azure.com/tenant/cluster/",
    "https://oidc.eks.corp.example/id/0123456789ABCDEF",
    "kubernetes/serviceaccount",
]
# What the policy of the nodes allows towards any address, as a rule without `to`.
OPEN_EGRESS = re.compile(r"(?m)^    - ports: \[(.*)\]$")


class SignIn(NamedTuple):
    settings: set[str]
    mounts_token: bool
    egress_ports: set[int]


FROM_API_SERVER = SignIn(
    {"issuer", "audience", "keys", "ca_file", "bearer_file"}, True, {443, 6443}
)
FROM_ISSUER = SignIn({"issuer", "audience"}, False, {443})


def render(*values: str, code: int = 0) -> str:
    flags = [f"--set={value}" for value in ("networkPolicy.enabled=true", *values)]
    return run("helm", "template", "locks", CHART, *flags, code=code)


def sign_in(*values: str, **sign_in_values: str) -> SignIn:
    own = [f"serviceAccountSignIn.{key}={value}" for key, value in sign_in_values.items()]
    manifests = render(*values, *own).split("\n---\n")
    (nodes,) = [text for text in manifests if "\nkind: StatefulSet\n" in text]
    (policy,) = [text for text in manifests if "\n  name: locks-leasehold-nodes\n" in text]
    rules = OPEN_EGRESS.findall(policy.split("\n  egress:\n")[1])
    return SignIn(
        settings={name.lower() for name in re.findall(r"name: LEASEHOLD_JWT_(\w+)", nodes)},
        mounts_token="automountServiceAccountToken: false" not in nodes,
        egress_ports={int(port) for rule in rules for port in re.findall(r"\d+", rule)},
    )


class Keys(unittest.TestCase):
    def test_on_eks_they_come_from_the_issuer(self) -> None:
        for issuer in EKS_ISSUERS:
            with self.subTest(issuer):
                self.assertEqual(sign_in(issuer=issuer), FROM_ISSUER)

    def test_elsewhere_they_come_from_the_api_server(self) -> None:
        for issuer in OTHER_ISSUERS:
            with self.subTest(issuer):
                self.assertEqual(sign_in(issuer=issuer), FROM_API_SERVER)

    def test_the_value_overrides_the_choice(self) -> None:
        self.assertEqual(sign_in(issuer=EKS, keys="apiServer"), FROM_API_SERVER)
        self.assertEqual(sign_in(issuer="https://issuer.example", keys="issuer"), FROM_ISSUER)

    def test_the_policy_allows_the_port_of_the_issuer(self) -> None:
        found = sign_in(issuer="https://issuer.example:8443/cluster", keys="issuer")
        self.assertEqual(found.egress_ports, {443, 8443})

    def test_an_issuer_may_have_a_private_ca(self) -> None:
        found = sign_in("settings.jwt_ca_file=/ca.pem", issuer="https://a.example", keys="issuer")
        self.assertIn("ca_file", found.settings)

    def test_null_means_auto(self) -> None:
        self.assertEqual(sign_in(issuer=EKS, keys="null"), FROM_ISSUER)
        self.assertEqual(sign_in(keys="null"), FROM_API_SERVER)

    def test_an_issuer_can_still_be_set_by_hand(self) -> None:
        found = sign_in(f"settings.jwt_issuer={EKS}", enabled="false")
        self.assertEqual(found, SignIn({"issuer"}, False, set()))

    def test_a_misspelt_value_is_refused(self) -> None:
        self.assertIn("apiServer", render("serviceAccountSignIn.keys=apiserver", code=1))


class Secrets(unittest.TestCase):
    def test_one_secret_serves_all_unless_another_is_named(self) -> None:
        for values, expected in [
            ([], {"locks-leasehold-keys", "locks-leasehold-tls"}),
            (["secrets=all"], {"all"}),
            (["secrets=all", "tls.secret=issued"], {"all", "issued"}),
            (["secrets=all", "keysSecret=keys"], {"keys", "all"}),
        ]:
            with self.subTest(values):
                text = render("serviceMonitor.enabled=true", *values)
                self.assertEqual(set(re.findall(r'secretName: "(.*?)"', text)), expected)
                # The nodes, the backup job and Prometheus must find the CA under the same key.
                is_generated = "all" in expected and "issued" not in expected
                keys = set(re.findall(r"key: (ca\.\w+)", text))
                self.assertEqual(keys, {"ca.pem" if is_generated else "ca.crt"})

    def test_nodes_are_insecure_only_if_the_values_drop_a_protection(self) -> None:
        variable = "extraEnv[0].name=LEASEHOLD_{},extraEnv[0].value={}".format
        for values, count in [
            ([], 0),
            ([variable("AUTH", "required")], 0),
            ([variable("AUTH", "transitional")], 1),
            (["tls.enabled=false"], 1),
            (["tls.enabled=false", "settings.insecure=true"], 1),
            (["tls.enabled=false", variable("INSECURE", "true")], 1),
        ]:
            with self.subTest(values):
                self.assertEqual(render(*values).count("name: LEASEHOLD_INSECURE"), count)


class Null(unittest.TestCase):
    def test_a_section_that_is_null_is_named(self) -> None:
        for section in ["guard", "networkPolicy", "tls"]:
            with self.subTest(section):
                self.assertIn(f"missing property '{section}'", render(f"{section}=null", code=1))

    def test_a_switch_that_is_null_is_off(self) -> None:
        self.assertIn('leasehold/skip-guard: "false"', render("guard.skip=null"))
        self.assertNotIn("kind: NetworkPolicy", render("networkPolicy.enabled=null"))
