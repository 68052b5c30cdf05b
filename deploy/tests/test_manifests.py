"""Checks what the chart renders."""

import json
import re
import tempfile
import unittest
from pathlib import Path

import kubernetes_validate
import yaml
from chart import (
    CHART,
    EXAMPLE,
    WORKLOADS,
    CommandError,
    Manifest,
    render,
    run,
    template,
)

DIGEST = "sha256:" + "0" * 64
EVERYTHING: Manifest = {
    **WORKLOADS,
    "image": {"digest": DIGEST},
    "commonLabels": {"app.kubernetes.io/name": "other", "cost": "1"},
    "commonAnnotations": {"owner": "shop"},
    "envFrom": [{"secretRef": {"name": "shop"}}],
    "service": {"type": "NodePort", "port": 80, "nodePort": 30080},
    "ingress": {
        "enabled": True,
        "className": "internal",
        "hosts": [{"host": "*.example.com", "paths": [{"path": "/console"}]}],
        "tls": [{"secretName": "tls"}],
    },
    "livenessProbe": {"failureThreshold": 9},
    "serviceAccount": {"create": True},
    "env": {"PGAPPNAME": "1"},
    "migration": {"hook": False, "roles": {"relay": "shop_relay"}, "podLabels": {"mesh": "off"}},
    "monitoring": {"enabled": True, "labels": {"release": "prometheus"}},
    "podDisruptionBudget": {"maxUnavailable": "50%"},
    "serviceAccountName": "shop",
    "imagePullSecrets": [{"name": "registry"}],
    "podAnnotations": {"prometheus.io/scrape": "true"},
    "podLabels": {"app.kubernetes.io/component": "outbox", "team": "7"},
    "priorityClassName": "high",
    "nodeSelector": {"pool": "services"},
    "tolerations": [{"operator": "Exists"}],
    "affinity": {"podAntiAffinity": {}},
    "initContainers": [{"name": "proxy", "image": "proxy", "restartPolicy": "Always"}],
    "volumes": [{"name": "ca", "secret": {"secretName": "ca"}}],
    "volumeMounts": [{"name": "ca", "mountPath": "/etc/sendoff/ca"}],
    "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}],
}


def pod_spec(manifest: Manifest) -> Manifest:
    return dict(manifest["spec"]["template"]["spec"])


class Manifests(unittest.TestCase):
    def test_helm_lint_passes(self) -> None:
        for values in [{}, EVERYTHING]:
            run("helm", "lint", "--strict", CHART, "--values", EXAMPLE, "--values", "-", stdin=json.dumps(values))

    def test_manifests_match_the_kubernetes_schemas(self) -> None:
        # A container's restartPolicy needs 1.29. The Prometheus Operator's kinds are not in these schemas.
        for version, manifests in [("1.27", render()), ("1.37", render()), ("1.37", render("1", **EVERYTHING))]:
            for manifest in manifests.values():
                if "coreos" not in manifest["apiVersion"]:
                    kubernetes_validate.validate(manifest, version, strict=True)

    def test_selectors_match_only_their_own_workload(self) -> None:
        specs = {key: manifest.get("spec", {}) for key, manifest in render(**EVERYTHING).items()}
        pods = {key: spec["template"]["metadata"]["labels"] for key, spec in specs.items() if "template" in spec}
        self.assertEqual([labels["cost"] for labels in pods.values()], ["1"] * 5)
        for key, spec in specs.items():
            if selector := spec.get("selector"):
                wanted = selector.get("matchLabels", selector).items()
                selected = [name for name, labels in pods.items() if wanted <= labels.items()]
                self.assertEqual(selected, [re.sub(r"^\w+", "Deployment", key)])
        jobs = [specs[key]["podMetricsEndpoints"][0]["relabelings"][0] for key in specs if "PodMonitor" in key]
        self.assertEqual(len({job["replacement"] for job in jobs}), 2)

    def test_only_the_overrides_change_the_relays_name_and_selector(self) -> None:
        for values, name, label in [
            (EVERYTHING, "shop-sendoff", "sendoff"),
            ({"nameOverride": "outbox"}, "shop-outbox", "outbox"),
            ({"fullnameOverride": "outbox"}, "outbox", "sendoff"),
        ]:
            deployment = render(**values)["Deployment"]
            self.assertEqual(deployment["metadata"]["name"], name)
            labels = {"name": label, "instance": "shop", "component": "relay"}
            selector = {f"app.kubernetes.io/{key}": value for key, value in labels.items()}
            self.assertEqual(deployment["spec"]["selector"]["matchLabels"], selector)

    def test_workloads_inherit_values_but_not_the_relays_exposure(self) -> None:
        serve = {"enabled": True, "replicas": 0, "podDisruptionBudget": {"enabled": False}, "tolerations": []}
        manifests = render("shop", **EVERYTHING | {"replicaCount": 3, "serve": serve})
        replicas = [manifests[f"Deployment{suffix}"]["spec"]["replicas"] for suffix in ["", "-host", "-serve"]]
        self.assertEqual(replicas, [3, 3, 0])
        self.assertNotIn("tolerations", pod_spec(manifests["Deployment-serve"]))
        self.assertEqual({key for key in manifests if "-serve" in key}, {"Deployment-serve", "Service-serve"})
        self.assertEqual(manifests["Service-serve"]["spec"]["type"], "ClusterIP")

    def test_the_values_of_helm_create_work(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            run("helm", "create", Path(folder, "stock"))
            values = yaml.safe_load(Path(folder, "stock", "values.yaml").read_text()) | WORKLOADS
        del values["image"]
        before = render(**values)
        self.assertEqual(pod_spec(before["Deployment"])["containers"], pod_spec(render()["Deployment"])["containers"])

        values["autoscaling"]["enabled"] = values["httpRoute"]["enabled"] = True
        values["readinessProbe"]["httpGet"] = {"path": "/health/live"}
        manifests = render(**values)
        self.assertEqual(manifests.keys() - before.keys(), {"HorizontalPodAutoscaler", "HTTPRoute"})
        kubernetes_validate.validate(manifests["HorizontalPodAutoscaler"], "1.27", strict=True)
        self.assertEqual(manifests["HorizontalPodAutoscaler"]["spec"]["metrics"][0]["resource"]["name"], "cpu")
        self.assertNotIn("replicas", manifests["Deployment"]["spec"])
        rule = values["httpRoute"]["rules"][0] | {"backendRefs": [{"name": "shop-sendoff", "port": 80}]}
        self.assertEqual(manifests["HTTPRoute"]["spec"]["rules"], [rule])
        probe = pod_spec(manifests["Deployment"])["containers"][0]["readinessProbe"]
        self.assertEqual(probe["httpGet"], {"path": "/health/live", "port": "http"})

    def test_global_values_choose_the_registry_and_its_secret(self) -> None:
        values: Manifest = {"global": {"imageRegistry": "mirror", "imagePullSecrets": ["a", {"name": "b"}]}}
        for image, expected in [
            ({}, "registry.example.com/sendoff:1"),
            ({"registry": "origin", "repository": "sendoff", "digest": DIGEST}, f"mirror/sendoff@{DIGEST}"),
        ]:
            pod = pod_spec(render(image=image, **values)["Job"])
            self.assertEqual(pod["containers"][0]["image"], expected)
            self.assertEqual(pod["imagePullSecrets"], [{"name": "a"}, {"name": "b"}])

    def test_the_hook_gets_an_account_before_it_runs(self) -> None:
        manifests = render(serviceAccount={"create": True, "annotations": {"role": "shop"}})
        hook: Manifest = manifests["Job"]["metadata"]["annotations"] | {"helm.sh/hook-weight": "-1"}
        for user, key, annotations in [("Job", "ServiceAccount-migrate", hook), ("Deployment", "ServiceAccount", {})]:
            account = manifests[key]["metadata"]
            self.assertEqual(pod_spec(manifests[user])["serviceAccountName"], account["name"])
            self.assertEqual(account["annotations"], annotations | {"role": "shop"})

    def test_the_hook_needs_nothing_that_the_chart_creates(self) -> None:
        manifests = render(monitoring={"enabled": True})
        self.assertEqual(manifests["Job"]["metadata"]["annotations"]["helm.sh/hook"], "pre-install,pre-upgrade")
        self.assertFalse(manifests.keys() & {"ConfigMap", "Secret", "ServiceAccount"})

    def test_a_subchart_does_not_migrate_before_its_parent_creates_the_database(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "Chart.yaml").write_text("{ apiVersion: v2, name: shop, version: 1.0.0 }")
            run("helm", "package", CHART, "--destination", Path(folder, "charts"))
            job = template("shop", folder, values={"sendoff": yaml.safe_load(EXAMPLE.read_text()) | WORKLOADS})["Job"]
        self.assertNotIn("annotations", job["metadata"])

    def test_an_ordinary_job_is_renamed_when_it_changes(self) -> None:
        old, new = (render(migration={"hook": False}, image={"tag": tag})["Job"] for tag in ["1", "2"])
        self.assertNotEqual(old["metadata"]["name"], new["metadata"]["name"])

    def test_a_new_configuration_replaces_the_pods(self) -> None:
        old, new = (render(config=f"to = 'nats://{host}/A'")["Deployment"] for host in ["a", "b"])
        self.assertNotEqual(old["spec"]["template"], new["spec"]["template"])

    def test_the_longest_release_name_fits(self) -> None:
        for hook in [True, False]:
            for manifest in render("x" * 53, migration={"hook": hook}, **WORKLOADS).values():
                self.assertLessEqual(len(manifest["metadata"]["name"]), 63)

    def test_parts_can_be_left_out(self) -> None:
        off = {"enabled": False}
        self.assertEqual(render(migration=off, podDisruptionBudget=off).keys(), {"Deployment", "Service"})
        values: Manifest = {"relay": off, "consumers": {"billing": off}, "config": ""}
        self.assertEqual(render(migration=off, monitoring={"enabled": True}, **values), {})
        rules = render(monitoring={"enabled": True, "disabledAlerts": ["OutboxLags"]})["PrometheusRule"]
        self.assertIn("OutboxStalled", str(rules))
        self.assertNotIn("OutboxLags", str(rules))

    def test_mistakes_are_refused_with_advice(self) -> None:
        cases: list[tuple[Manifest, str]] = [
            ({"image": {"repository": ""}}, "set image.repository"),
            ({"image": {"tag": ""}}, "set image.tag"),
            ({"config": ""}, "no target"),
            ({"config": "to = 'stdout:'\n[relay]\ncancel_after = '1m'"}, "set cancelAfterSeconds"),
            ({"env": {"SENDOFF_RELAY_LISTEN": "0.0.0.0:80"}}, "set listen.address"),
            ({"secrets": {"SENDOFF_TO": "nats://broker"}}, "SENDOFF_TO"),
            ({"replica": 3}, "replica"),
            ({"serve": {"replica": 3}}, "replica"),
            ({"serve": {"migration": {}}}, "migration"),
            ({"consumers": {"billing": {}}}, "consume-billing: set SENDOFF_CONSUME_FROM"),
            ({"host": {"enabled": True}}, "set host.config"),
            ({"host": {"enabled": True, "config": "[http]"}}, "the chart sets http.listen"),
            ({"ingress": {"enabled": True}}, "set ingress.hosts"),
            ({"httpRoute": {"enabled": True}}, "set httpRoute.parentRefs"),
            ({"httpRoute": {"enabled": True, "parentRefs": [{"name": "gateway"}]}}, "set httpRoute.rules"),
            ({"autoscaling": {"enabled": True}}, "set autoscaling.maxReplicas"),
        ]
        for values, advice in cases:
            with self.assertRaisesRegex(CommandError, advice):
                render(**values)
        with self.assertRaisesRegex(CommandError, "no store"):
            template("shop", CHART, values={"image": {"repository": "sendoff", "tag": "1"}})
