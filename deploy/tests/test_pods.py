"""Runs the rendered job and workloads against real servers."""

import json
import os
import re
import tempfile
import threading
import time
import unittest
import urllib.error
import urllib.parse
import urllib.request
import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from chart import WORKLOADS, Manifest, free_port, render, run
from container import Container, Secrets

TOKEN = "0123456789abcdef0123456789abcdef"
POSTGRES = urllib.parse.urlsplit(os.environ["SENDOFF_TEST_POSTGRES_URL"])
MYSQL = urllib.parse.urlsplit(os.environ["SENDOFF_TEST_MYSQL_URL"])


def postgres(statement: str) -> None:
    run("psql", "-X", POSTGRES.geturl(), "-c", statement)


def mysql(statement: str) -> None:
    login = [f"--host={MYSQL.hostname}", f"--port={MYSQL.port}", f"--user={MYSQL.username}"]
    run("mariadb", "--no-defaults", *login, f"--password={MYSQL.password or ''}", "-e", statement)


class Pod(Container):
    def __init__(self, deployment: Manifest, secrets: Secrets) -> None:
        pod = deployment["spec"]["template"]
        self.grace_seconds: int = pod["spec"]["terminationGracePeriodSeconds"]
        (self._spec,) = pod["spec"]["containers"]
        super().__init__(pod, self._spec, secrets)

    def request(self, port: str, path: str, token: str = "", body: bytes | None = None) -> tuple[int, str]:
        """Requests a path on a named port, with POST if there is a body. The status is 0 if nothing listens."""
        (number,) = (entry["containerPort"] for entry in self._spec["ports"] if entry["name"] == port)
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(f"http://127.0.0.1:{number}{path}", body, headers)
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()
        except urllib.error.URLError:
            return 0, ""

    def probe(self, name: str) -> int:
        return self.request(**self._spec[f"{name}Probe"]["httpGet"])[0]


class Pods(unittest.TestCase):
    def setUp(self) -> None:
        self.name = f"chart_{uuid.uuid4().hex}"
        self.pods: list[Pod] = []
        self.received: list[bytes] = []
        received, ended = self.received, threading.Event()

        class Webhook(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                received.append(body)
                if body == b"hang":
                    ended.wait()
                    return
                self.send_response_only(204)
                self.end_headers()

        server = ThreadingHTTPServer(("127.0.0.1", 0), Webhook)
        threading.Thread(target=server.serve_forever).start()
        for cleanup in [server.server_close, server.shutdown, ended.set]:
            self.addCleanup(cleanup)
        self.webhook = f"http://127.0.0.1:{server.server_port}/"
        self.config = f'to = "{self.webhook}"\n'

        postgres(f"CREATE DATABASE {self.name}")
        self.addCleanup(postgres, f"DROP DATABASE {self.name} WITH (FORCE)")
        self.store = POSTGRES._replace(path=self.name).geturl()
        self.secrets: Secrets = {"sendoff": {"store": self.store, "operators": f"on-call:{TOKEN}"}}

    def render(self, **values: Any) -> dict[str, Manifest]:
        listen = {"address": "127.0.0.1", "port": free_port()}
        return render(config=self.config, listen=listen, monitoring={"enabled": True}, **values)

    def migrate(self, **values: Any) -> None:
        pod = self.render(**values)["Job"]["spec"]["template"]
        for spec in pod["spec"].get("initContainers", []) + pod["spec"]["containers"]:
            container = Container(pod, spec, self.secrets)
            self.addCleanup(container.remove)
            self.assertEqual(container.wait(120), 0, container.log())
            self.assertNotIn("SENDOFF_", container.log())

    def start(self, deployment: str, **values: Any) -> Pod:
        pod = Pod(self.render(**values)[deployment], self.secrets)
        self.addCleanup(pod.remove)
        self.pods.append(pod)
        self.wait_until(lambda: pod.probe("readiness") == 200)
        self.assertEqual(pod.probe("liveness"), 200)
        self.assertNotIn("SENDOFF_", pod.log())
        return pod

    def start_relay(self, **values: Any) -> Pod:
        return self.start("Deployment", **values)

    def stop(self, pod: Pod) -> None:
        self.pods.remove(pod)
        pod.terminate()
        self.assertEqual(pod.wait(pod.grace_seconds), 0, pod.log())

    def wait_until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 90
        while not condition():
            if time.monotonic() > deadline or not all(pod.is_running() for pod in self.pods):
                self.fail("\n".join(pod.log() for pod in self.pods))
            time.sleep(0.1)

    def deliver(self, body: str) -> None:
        run("sendoff", "send", "--store", self.store, "--topic", "orders.placed", "--key", "ada", body)
        self.wait_until(lambda: body.encode() in self.received)

    def install_and_upgrade(self) -> None:
        self.migrate()
        old = [self.start_relay(), self.start_relay()]
        self.deliver("before")
        self.migrate()
        for number, relay in enumerate(old):
            self.start_relay()
            self.stop(relay)
            self.deliver(f"after {number}")
        self.assertEqual(self.received, [b"before", b"after 0", b"after 1"])

    def test_install_and_upgrade_on_postgres(self) -> None:
        self.install_and_upgrade()

    def test_install_and_upgrade_on_mysql(self) -> None:
        mysql(f"CREATE DATABASE {self.name}")
        self.addCleanup(mysql, f"DROP DATABASE {self.name}")
        self.store = self.secrets["sendoff"]["store"] = MYSQL._replace(path=self.name).geturl()
        self.install_and_upgrade()

    def test_the_owner_migrates_and_grants_the_relay_its_role(self) -> None:
        postgres(f"CREATE ROLE {self.name} LOGIN PASSWORD 'secret'")
        self.addCleanup(run, "psql", "-X", self.store, "-c", f"DROP OWNED BY {self.name}; DROP ROLE {self.name}")
        self.secrets |= {"owner": {"uri": self.store}, "relay": {"password": "secret"}}
        del self.secrets["sendoff"]["store"]
        values = {
            "secrets": {"SENDOFF_STORE": None, "PASSWORD": {"name": "relay", "key": "password"}},
            "env": {
                "SENDOFF_STORE": f"postgres://{self.name}:$(PASSWORD)@{POSTGRES.hostname}:{POSTGRES.port}/{self.name}"
            },
            "migration": {"secrets": {"SENDOFF_STORE": {"name": "owner", "key": "uri"}}, "roles": {"relay": self.name}},
        }
        self.migrate(**values)
        self.start_relay(**values)
        self.deliver("a tent")

    def test_a_database_outage_fails_readiness_but_not_liveness(self) -> None:
        self.migrate()
        stopped, kept = self.start_relay(), self.start_relay()
        postgres(f"ALTER DATABASE {self.name} ALLOW_CONNECTIONS false")
        postgres(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{self.name}'")
        self.wait_until(lambda: kept.probe("readiness") == 503)
        self.assertEqual(kept.probe("liveness"), 200)
        self.stop(stopped)
        postgres(f"ALTER DATABASE {self.name} ALLOW_CONNECTIONS true")
        self.wait_until(lambda: kept.probe("readiness") == 200)
        self.deliver("a tent")

    def test_a_hung_publish_ends_within_the_grace_period(self) -> None:
        self.config += 'webhook.answer_timeout = "5m"\n[relay]\nlease = "6m"\npublish_timeout = "5m"\n'
        self.migrate()
        relay = self.start_relay(cancelAfterSeconds=1)
        self.deliver("hang")
        self.stop(relay)

    def test_the_console_needs_the_token(self) -> None:
        self.migrate()
        relay = self.start_relay()
        port = self.render()["Service"]["spec"]["ports"][0]["targetPort"]
        self.assertIn('type="password"', relay.request(port, "/console")[1])
        self.assertEqual(relay.request(port, "/v1/status")[0], 401)
        self.assertEqual(relay.request(port, "/v1/status", TOKEN)[0], 200)

    def test_the_console_works_under_a_prefix(self) -> None:
        self.migrate()
        relay = self.start_relay(env={"SENDOFF_ADMIN_BASE_PATH": "/sendoff"})
        self.assertIn('"/sendoff/console', relay.request("http", "/sendoff")[1])
        self.assertEqual(relay.request("http", "/sendoff/v1/status", TOKEN)[0], 200)
        self.assertNotEqual(relay.request("http", "/sendoff/metrics")[0], 200)

    def test_each_consumer_gets_the_message(self) -> None:
        stream = f"{os.environ['SENDOFF_TEST_NATS_URL']}/{self.name}"
        self.config = f'to = "{stream}?create=true"'
        self.migrate()
        run("sendoff", "send", "--store", self.store, "--topic", "orders.placed", "a tent")
        relay = self.start_relay()
        self.wait_until(lambda: "messages_settled_total 1" in relay.request("http", "/metrics")[1])
        self.secrets["mail"] = {"SENDOFF_CONSUME_FROM": stream, "SENDOFF_CONSUME_TO": self.webhook}
        consumers = {"billing": {"env": self.secrets["mail"]}, "mail": {"envFrom": [{"secretRef": {"name": "mail"}}]}}
        pods = [self.start(f"Deployment-consume-{name}", consumers=consumers) for name in consumers]
        self.wait_until(lambda: self.received == [b"a tent"] * 2)
        # A rolling update waits for the standby to be ready.
        pods.append(self.start("Deployment-consume-billing", consumers=consumers))
        for pod in pods:
            self.assertEqual(pod.request("http", "/metrics")[0], 200)
            self.stop(pod)

    def test_serve_creates_a_barrier_and_can_drop_the_console(self) -> None:
        self.migrate()
        token = self.secrets["sendoff"]["clients"] = TOKEN[::-1]
        env = {"SENDOFF_SERVE_CALLBACK_SECRET": "s" * 32, "SENDOFF_ADMIN_OPERATOR_TOKENS": ""}
        pod = self.start("Deployment-serve", serve=WORKLOADS["serve"] | {"env": env})
        self.assertEqual(pod.request("http", "/v1/barriers", token, b'{"members": ["a"]}')[0], 201)
        self.assertNotEqual(pod.request("http", "/v1/status", TOKEN)[0], 200)
        self.stop(pod)

    def test_hosts_migrate_and_run_a_script_from_a_config_map(self) -> None:
        token = TOKEN[::-1]
        self.secrets["scripts"] = {"password": POSTGRES.password or "", "clients": token}
        self.secrets["acme-scripts"] = {"echo.lua": "function on_callback(ctx, request) return request.body end"}
        address = f"{POSTGRES.username}@{POSTGRES.hostname}:{POSTGRES.port}/{self.name}"
        host = WORKLOADS["host"] | {"config": WORKLOADS["host"]["config"].replace("scripts@db/scripts", address)}
        for pod in [self.start("Deployment-host", host=host) for _ in range(2)]:
            self.assertEqual(pod.request("http", "/v1/tenants/acme/callbacks/echo", token, b"hello"), (200, "hello"))
            self.stop(pod)

    def test_alerts_use_real_metrics_of_their_own_release(self) -> None:
        self.migrate()
        relay = self.start_relay()
        self.deliver("a tent")
        manifests = self.render()
        (endpoint,) = manifests["PodMonitor"]["spec"]["podMetricsEndpoints"]
        job = endpoint["relabelings"][0]["replacement"]
        rules = manifests["PrometheusRule"]["spec"]
        metrics = relay.request(endpoint["port"], endpoint["path"])[1]
        samples = re.findall(r"^(\w+)\{?(.*?)\}? (\S+)$", metrics, re.MULTILINE)
        used = set(re.findall(r"sendoff_\w+", json.dumps(rules)))
        self.assertLessEqual(used, set(re.findall(r"^# TYPE (\w+)", metrics, re.MULTILINE)))

        def scraped_as(label: str, firing: list[Manifest]) -> Manifest:
            series = [
                {"series": f'{name}{{job="{label}",{labels}}}', "values": f"{value}+0x10"}
                for name, labels, value in samples
                if name in used
            ]
            query = {"expr": "count by (alertname) (ALERTS)", "eval_time": "10m", "exp_samples": firing}
            return {"interval": "1m", "input_series": series, "promql_expr_test": [query]}

        tests = [scraped_as(job, []), scraped_as("another", [{"labels": '{alertname="NoRelayReady"}', "value": 1}])]
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "rules").write_text(json.dumps(rules))
            Path(folder, "tests").write_text(json.dumps({"rule_files": ["rules"], "tests": tests}))
            run("promtool", "test", "rules", Path(folder, "tests"))
