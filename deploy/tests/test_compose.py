"""Runs the Compose file's services as local processes, with the tests' PostgreSQL in place of its own."""

import json
import os
import re
import subprocess
import tempfile
import time
import unittest
import urllib.parse
from collections.abc import Callable
from graphlib import TopologicalSorter
from pathlib import Path

from chart import Manifest, free_port, run

DEPLOY = Path(__file__).resolve().parent.parent
POSTGRES = urllib.parse.urlsplit(os.environ["SENDOFF_TEST_POSTGRES_URL"])


def sql(statement: str, url: str = POSTGRES.geturl()) -> str:
    return run("psql", "-XAt", url, "-c", statement)


def get(url: str, *options: str) -> str:
    return run("wget", "--no-proxy", "-qO-", *options, url)


def instruction(name: str, service: Manifest) -> list[str]:
    """Returns the command of an instruction in the service's Dockerfile."""
    path = Path(service["build"]["context"], service["build"]["dockerfile"]).resolve()
    (command,) = re.findall(rf"^{name} .*(\[.*\])$", path.read_text(), re.MULTILINE)
    return list(json.loads(command))


class Compose(unittest.TestCase):
    def setUp(self) -> None:
        text = run("docker-compose", "--file", DEPLOY / "compose.yaml", "config", "--format", "json")
        self.services: dict[str, Manifest] = json.loads(text)["services"]
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        nats = free_port()
        self.replacements = {
            "$$": "$",
            "postgres:5432": f"{POSTGRES.hostname}:{POSTGRES.port}",
            "127.0.0.1:5432": f"{POSTGRES.hostname}:{POSTGRES.port}",
            "0.0.0.0:9464": f"127.0.0.1:{free_port()}",
            "nats:4222": f"127.0.0.1:{nats}",
            "4222": str(nats),
            "8222": str(free_port()),
            "shop": f"compose_{os.getpid()}",
            self.services["nats"]["volumes"][0]["target"]: self.folder,
        }
        self.services["nats"]["command"] += ["--addr", "127.0.0.1"]

    def local(self, text: str) -> str:
        return re.sub("|".join(map(re.escape, self.replacements)), lambda found: self.replacements[found[0]], text)

    def variables(self, name: str) -> dict[str, str]:
        return {key: self.local(value) for key, value in self.services[name].get("environment", {}).items()}

    def execute(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        variables = {"PATH": os.environ["PATH"], **self.variables(name)}
        with Path(self.folder, "log").open("a") as log:
            process = subprocess.Popen([*map(self.local, command)], env=variables, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def log(self) -> str:
        return Path(self.folder, "log").read_text()

    def is_healthy(self, name: str) -> bool:
        service = self.services[name]
        command = instruction("HEALTHCHECK", service) if "build" in service else service["healthcheck"]["test"][1:]
        return self.execute(name, command).wait(30) == 0

    def wait_until(self, condition: Callable[..., bool], *arguments: object) -> None:
        deadline = time.monotonic() + 60
        while not condition(*arguments):
            self.assertLess(time.monotonic(), deadline, self.log())
            time.sleep(0.2)

    def up(self) -> dict[str, subprocess.Popen[bytes]]:
        started: dict[str, subprocess.Popen[bytes]] = {}
        needs = {name: service.get("depends_on", {}) for name, service in self.services.items()}
        for name in TopologicalSorter(needs).static_order():
            for other, need in needs[name].items():
                if need["condition"] == "service_healthy":
                    self.wait_until(self.is_healthy, other)
                elif need["condition"] == "service_completed_successfully":
                    self.assertEqual(started[other].wait(120), 0, self.log())
            if name != "postgres":
                service = self.services[name]
                entrypoint = instruction("ENTRYPOINT", service) if "build" in service else []
                started[name] = self.execute(name, entrypoint + service["command"])
        self.wait_until(self.is_healthy, "relay")
        return started

    def published(self) -> int:
        return int(json.loads(get(self.local("http://127.0.0.1:8222/jsz")))["messages"])

    def test_ports_are_published_on_loopback_only(self) -> None:
        ports = [port for service in self.services.values() for port in service.get("ports", [])]
        self.assertEqual({port.get("host_ip") for port in ports}, {"127.0.0.1"})

    def test_every_order_reaches_the_stream_across_a_restart(self) -> None:
        login, relay = self.variables("postgres"), self.variables("relay")
        sql(f"CREATE USER {login['POSTGRES_USER']} PASSWORD '{login['POSTGRES_PASSWORD']}'")
        self.addCleanup(sql, f"DROP USER {login['POSTGRES_USER']}")
        sql(f"CREATE DATABASE {login['POSTGRES_DB']} OWNER {login['POSTGRES_USER']}")
        self.addCleanup(sql, f"DROP DATABASE {login['POSTGRES_DB']} WITH (FORCE)")
        console, token = f"http://{relay['SENDOFF_RELAY_LISTEN']}", relay["SENDOFF_ADMIN_OPERATOR_TOKENS"].split(":")[1]

        orders = 0
        for _ in range(2):
            started = self.up()
            self.wait_until(lambda before: self.published() > before, orders)
            # Each `up` migrates again, even while the rest is running.
            self.assertEqual(self.execute("migrate", ["sendoff", *self.services["migrate"]["command"]]).wait(120), 0)
            self.assertIn('type="password"', get(f"{console}/"))
            get(f"{console}/v1/status", f"--header=Authorization: Bearer {token}")

            started["sender"].terminate()
            self.assertEqual(started["sender"].wait(10), 0, self.log())
            orders = int(sql("SELECT count(*) FROM orders", relay["SENDOFF_STORE"]))
            self.wait_until(lambda expected: self.published() == expected, orders)
            for name in ["relay", "nats"]:
                started[name].terminate()
                started[name].wait(30)
                self.assertFalse(self.is_healthy(name))
