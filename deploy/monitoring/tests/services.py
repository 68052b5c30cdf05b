"""The processes that the monitoring test runs, all on loopback."""

import json
import os
import shutil
import socket
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

TESTS = Path(__file__).resolve().parent
ROOT = TESTS.parents[2]
Process = subprocess.Popen[bytes]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def get(port: int, path: str) -> str:
    """Returns the response's body, or nothing while the server is not ready."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with suppress(OSError), opener.open(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
        return str(response.read().decode())
    return ""


def wait_until(what: str, condition: Callable[[], object], seconds: float = 120) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(1)


def run(*command: str | Path, **options: Any) -> str:
    return str(subprocess.check_output(command, text=True, timeout=120, **options))


def spawn(stack: ExitStack, log: Path, *command: str | Path) -> Process:
    output = stack.enter_context(log.open("a"))
    process = stack.enter_context(subprocess.Popen(command, cwd=log.parent, stdout=output, stderr=output))
    stack.callback(process.kill)
    return process


def stop(process: Process) -> None:
    process.terminate()
    process.wait(60)


def temporary_folder(stack: ExitStack) -> Path:
    return Path(stack.enter_context(tempfile.TemporaryDirectory()))


class Receiver(ThreadingHTTPServer):
    """A webhook that responds with the status in each body until it is `fixed`. A `hold` waits for that, and fails."""

    request_queue_size = 128

    def __init__(self, stack: ExitStack, *, listening: bool = True) -> None:
        holding, fixed = threading.Event(), threading.Event()
        self.stack, self.holding, self.fixed = stack, holding, fixed

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                status = b"204" if fixed.is_set() else body
                if status == b"hold":
                    holding.set()
                    fixed.wait()
                self.send_response_only(500 if status == b"hold" else int(status))
                self.end_headers()

        super().__init__(("127.0.0.1", 0), Handler, bind_and_activate=False)
        stack.enter_context(self).server_bind()
        self.url = f"http://127.0.0.1:{self.server_port}/"
        if listening:
            self.listen()

    def listen(self) -> None:
        self.server_activate()
        threading.Thread(target=self.serve_forever).start()
        for cleanup in [self.shutdown, self.fixed.set]:
            self.stack.callback(cleanup)


def start_postgres(stack: ExitStack) -> str:
    """Starts a server with logical replication, and returns its URL."""
    newest = max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda folder: int(folder.parent.name))
    programs = Path(os.environ.get("SENDOFF_TEST_POSTGRES_BIN", newest))
    folder, port = temporary_folder(stack), free_port()
    owner: dict[str, Any] = {"cwd": folder}
    # PostgreSQL refuses to run as root.
    if os.geteuid() == 0:
        shutil.chown(folder, "postgres")
        owner["user"] = "postgres"
    run(programs / "initdb", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "-N", "data", **owner)
    control: list[str | Path] = [programs / "pg_ctl", "--wait", "--pgdata", "data", "--log", "log"]
    run(*control, "start", "-o", f"-h 127.0.0.1 -p {port} -k {folder} -c wal_level=logical", **owner)
    stack.callback(run, *control, "stop", "--mode", "immediate", **owner)
    return f"postgres://postgres@127.0.0.1:{port}/postgres"


class Prometheus:
    """Scrapes each job, and evaluates a copy of the rules for it, as the Helm chart does."""

    def __init__(self, stack: ExitStack, rules: str, jobs: Iterable[str], common_rules: str) -> None:
        folder, self.port = temporary_folder(stack), free_port()
        self.folder = folder
        (folder / "common.rules").write_text(common_rules)
        for job in jobs:
            own = rules.replace('job="sendoff"', f'job="{job}"').replace("labels: {", f"labels: {{ job: {job},")
            (folder / f"{job}.rules").write_text(own)
        configuration = {
            "global": {"scrape_interval": "4s", "evaluation_interval": "4s"},
            "rule_files": ["*.rules"],
            "scrape_configs": [{"job_name": "all", "file_sd_configs": [{"files": [f"{folder}/*.json"]}]}],
        }
        (folder / "prometheus.yml").write_text(json.dumps(configuration))
        spawn(stack, folder / "log", "prometheus", f"--web.listen-address=127.0.0.1:{self.port}")
        wait_until("Prometheus is ready", lambda: get(self.port, "/-/ready"))

    def api(self, path: str, parameters: dict[str, str] | None = None) -> Any:
        response = get(self.port, f"/api/v1/{path}?{urllib.parse.urlencode(parameters or {})}")
        assert response, f"Prometheus refused {path} with {parameters}"
        return json.loads(response)["data"]

    def query(self, expression: str, at: float | None = None) -> list[dict[str, Any]]:
        return list(self.api("query", {"query": expression, "time": str(at or time.time())})["result"])

    def scrape(self, job: str, port: int) -> None:
        file, instance = self.folder / str(port), f"127.0.0.1:{port}"
        file.write_text(json.dumps([{"targets": [instance], "labels": {"job": job}}]))
        file.rename(file.with_suffix(".json"))
        wait_until("it is scraped", lambda: self.query(f'sendoff_ready{{instance="{instance}"}} == 1'))


class Outbox:
    """A store, its target, and the relays and workers that Prometheus scrapes as one job."""

    def __init__(self, stack: ExitStack, prometheus: Prometheus, job: str) -> None:
        self.stack, self.prometheus, self.job = stack, prometheus, job
        self.folder, self.target = temporary_folder(stack), Receiver(stack)
        self.ports: list[int] = []
        self.watched_since = 0.0
        self.use("sqlite:shop.db")

    def use(self, store: str) -> None:
        # Dozens of processes share the machine, so they poll less often.
        (self.folder / "sendoff.toml").write_text(f"store = '{store}'\nrelay.poll = '1s'\n")
        self.sendoff("migrate")

    def sendoff(self, command: str, **options: Any) -> str:
        return run("sendoff", "--log-level", "error", *command.split(), cwd=self.folder, **options)

    def send(self, *bodies: str, options: str = "", topic: str = "orders") -> None:
        self.sendoff(f"send --topic {topic} --lines {options}", input="\n".join(bodies))

    def log(self) -> str:
        return (self.folder / "log").read_text()

    @contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        with closing(sqlite3.connect(self.folder / "shop.db", timeout=60)) as database, database:
            database.execute("BEGIN IMMEDIATE")
            yield database

    def sql(self, statement: str) -> None:
        with self.transaction() as database:
            database.execute(statement)

    def relay(self, options: str = "", *, scraped: bool = True) -> Process:
        return self.start("sendoff", "relay", "--to", self.target.url, *options.split(), scraped=scraped)

    def worker(self, names: str = "mail audit", concurrency: int = 4, *, scraped: bool = True) -> Process:
        python = [f"PYTHONPATH={ROOT}/clients/python/src", sys.executable, "-B"]
        return self.start(*python, TESTS / "application.py", str(concurrency), *names.split(), scraped=scraped)

    def consumer(self, broker: str, handler: Receiver) -> Process:
        return self.start("sendoff", "consume", "--from", broker, "--to", handler.url, "--consumer", "billing", scraped=True)

    def fix_handler(self) -> None:
        (self.folder / "fixed").touch()

    def start(self, *command: str | Path, scraped: bool) -> Process:
        self.ports.append(port := free_port())
        addresses = [f"SENDOFF_{role}_LISTEN=127.0.0.1:{port}" for role in ["RELAY", "CONSUME"]]
        process = spawn(self.stack, self.folder / "log", "env", *addresses, *command)
        wait_until("the process is ready", lambda: get(port, "/health/ready"))
        if scraped:
            self.prometheus.scrape(self.job, port)
            # The rules are evaluated before the job's first process starts.
            wait_until("the rules have seen it", lambda: "NoRelayReady" not in self.alerts("pending|firing"))
            self.watched_since = self.watched_since or time.time()
        return process

    def alerts(self, states: str = "firing", *, ever: bool = False) -> set[str]:
        """Each alert's name, followed by its subscriber or cause."""
        series = f'ALERTS{{job="{self.job}", alertstate=~"{states}"}}'
        if ever:
            series = f"count_over_time({series}[{int(time.time() - self.watched_since)}s])"
        return {
            ":".join(one["metric"][label] for label in ["alertname", "subscriber", "cause"] if label in one["metric"])
            for one in self.prometheus.query(series)
        }
