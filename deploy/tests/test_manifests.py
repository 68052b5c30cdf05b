"""Checks what the chart renders."""

import json
import tempfile
import unittest
from pathlib import Path

import kubernetes_validate
import yaml
from chart import CHART, EXAMPLE, CommandError, Manifest, render, run, template

EVERYTHING: Manifest = {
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


class Manifests(unittest.TestCase):
    def test_helm_lint_passes(self) -> None:
        for values in [{}, EVERYTHING]:
            run("helm", "lint", "--strict", CHART, "--values", EXAMPLE, "--values", "-", stdin=json.dumps(values))

    def test_manifests_match_the_kubernetes_schemas(self) -> None:
        # A container's restartPolicy needs 1.29. The Prometheus Operator's kinds are not in these schemas.
        for version, manifests in [("1.27", render()), ("1.37", render()), ("1.37", render("1", **EVERYTHING))]:
            for kind in ["Deployment", "Job", "Service", "PodDisruptionBudget"]:
                kubernetes_validate.validate(manifests[kind], version, strict=True)

    def test_selectors_match_the_relays_but_not_the_job(self) -> None:
        manifests = render(**EVERYTHING)
        relay, job = (manifests[kind]["spec"]["template"]["metadata"]["labels"] for kind in ["Deployment", "Job"])
        for kind in ["Deployment", "Service", "PodDisruptionBudget", "PodMonitor"]:
            selector = manifests[kind]["spec"]["selector"]
            wanted = selector.get("matchLabels", selector).items()
            self.assertTrue(wanted <= relay.items(), kind)
            self.assertFalse(wanted <= job.items(), kind)

    def test_the_hook_needs_nothing_that_the_chart_creates(self) -> None:
        manifests = render(monitoring={"enabled": True})
        self.assertEqual(manifests["Job"]["metadata"]["annotations"]["helm.sh/hook"], "pre-install,pre-upgrade")
        self.assertFalse(manifests.keys() & {"ConfigMap", "Secret", "ServiceAccount"})

    def test_a_subchart_does_not_migrate_before_its_parent_creates_the_database(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "Chart.yaml").write_text("{ apiVersion: v2, name: shop, version: 1.0.0 }")
            run("helm", "package", CHART, "--destination", Path(folder, "charts"))
            job = template("shop", folder, values={"sendoff": yaml.safe_load(EXAMPLE.read_text())})["Job"]
        self.assertNotIn("annotations", job["metadata"])

    def test_an_ordinary_job_is_renamed_when_it_changes(self) -> None:
        old, new = (render(migration={"hook": False}, image={"tag": tag})["Job"] for tag in ["1", "2"])
        self.assertNotEqual(old["metadata"]["name"], new["metadata"]["name"])

    def test_a_new_configuration_replaces_the_pods(self) -> None:
        old, new = (render(config=f"to = 'nats://{host}/A'")["Deployment"] for host in ["a", "b"])
        self.assertNotEqual(old["spec"]["template"], new["spec"]["template"])

    def test_the_longest_release_name_fits(self) -> None:
        for hook in [True, False]:
            for manifest in render("x" * 53, migration={"hook": hook}).values():
                self.assertLessEqual(len(manifest["metadata"]["name"]), 63)

    def test_parts_can_be_left_out(self) -> None:
        off = {"enabled": False}
        self.assertEqual(render(migration=off, podDisruptionBudget=off).keys(), {"Deployment", "Service"})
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
            ({"replicaCount": 3}, "replicaCount"),
        ]
        for values, advice in cases:
            with self.assertRaisesRegex(CommandError, advice):
                render(**values)
        with self.assertRaisesRegex(CommandError, "no store"):
            template("shop", CHART, values={"image": {"repository": "sendoff", "tag": "1"}})
