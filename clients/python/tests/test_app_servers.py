"""The manual's start under uWSGI, gunicorn and uvicorn, while they replace their processes and stop."""

import os
import signal
import subprocess
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest
from drivers import PATIENCE_SECONDS, with_sqlalchemy_2
from processes import command_line, eventually, free_port, post, relays, running

# As in web_app.py.
HANGS = 1_000_000
OUTLASTS = 1_000_001
# Below the times after which a worker gives up on its handlers, and a server on its processes.
STOP_SECONDS_MAX = 24


class Site:
    def __init__(self, store, folder):
        self.store = store
        self.folder = folder
        self.port = free_port()
        self.processes_by_session = defaultdict(set)
        store.query("CREATE TABLE orders (n integer)")

    def uwsgi(self, framework, options, **variables):
        tools = Path(os.environ["SENDOFF_TEST_TOOLS"])
        command = [tools / "uwsgi/bin/uwsgi", f"--home={tools / 'uwsgi'}", "--module=web_app", "--need-app"]
        command += [f"--http-socket=127.0.0.1:{self.port}", "--processes=2", "--die-on-term", "--disable-logging"]
        return self._serve([*command, *options.split()], framework, variables)

    def gunicorn(self, framework, options):
        command = [sys.executable, "-m", "gunicorn", "web_app", f"--bind=127.0.0.1:{self.port}", "--no-control-socket"]
        if framework == "fastapi":
            command.append("--worker-class=uvicorn.workers.UvicornWorker")
        return self._serve([*command, "--workers=2", *options.split()], framework, {})

    def uvicorn(self, framework):
        command = [sys.executable, "-m", "uvicorn", "web_app:application", "--host=127.0.0.1", f"--port={self.port}"]
        # By default, a new process has 5 s for its imports.
        command.append(f"--timeout-worker-healthcheck={PATIENCE_SECONDS}")
        return self._serve([*command, "--workers=2", "--no-access-log"], framework, {"ASGI": "1"})

    @contextmanager
    def _serve(self, command, framework, variables):
        path = os.pathsep.join([os.environ["PYTHONPATH"], str(Path(__file__).parent)])
        variables = {"DATABASE_URL": self.store.url, "FRAMEWORK": framework, "PYTHONPATH": path, **variables}
        with open(self.folder / "log", "w") as log:
            try:
                with running(command, variables, cwd=self.folder, stdout=log, stderr=subprocess.STDOUT) as self.server:
                    yield
            finally:
                print(self.log())

    def log(self):
        return (self.folder / "log").read_text()

    def warnings(self):
        return [line for line in self.log().splitlines() if "Sendoff's" in line]

    def order(self, number):
        """Returns the id of the process that answered. A server may drop a connection as it replaces a process."""

        def ask():
            assert self.server.poll() is None
            connection = HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_SECONDS)
            with closing(connection), suppress(ConnectionError, HTTPException):
                connection.request("POST", f"/{number}")
                response = connection.getresponse()
                assert response.status == 200
                return response.read()

        echo, session, process = map(int, eventually(ask).split())
        assert echo == number
        self.processes_by_session[session].add(process)
        return process

    def check_orders(self):
        with ThreadPoolExecutor(4) as clients:
            processes = set(clients.map(self.order, range(30)))
        assert all(len(users) == 1 for users in self.processes_by_session.values())

        eventually(lambda: not self.store.query(f"SELECT 1 FROM {self.store.unfinished}"))
        self.check_effects()
        return processes

    def check_effects(self):
        assert self.store.effects() == sorted(n for (n,) in self.store.query("SELECT n FROM orders"))

    def relays(self):
        """Also finds those whose parent has ended."""
        found = set()
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if command_line(process.name)[1:] == [b"worker"] and (process / "cwd").samefile(self.folder):
                    found.add(int(process.name))
        return found

    def replace_all(self):
        earlier = self.relays()
        self.server.send_signal(signal.SIGHUP)
        eventually(lambda: not earlier & self.relays())

    def check_stop(self, relay_count):
        """The server lets a running handler finish, and leaves no relay."""
        eventually(lambda: len(self.relays()) == relay_count)
        self.store.query(f"INSERT INTO orders VALUES ({OUTLASTS})")
        self.store.query(f"SELECT sendoff.send_json('t', body => '{OUTLASTS}')")
        eventually((self.folder / "entered").exists)

        self.server.terminate()
        self.server.wait(STOP_SECONDS_MAX)
        eventually(lambda: not self.relays())
        self.check_effects()


@pytest.fixture
def site(new_store, tmp_path):
    return Site(new_store("postgres").prepare(), tmp_path)


@with_sqlalchemy_2
@pytest.mark.parametrize("loading", ["", "--lazy-apps"], ids=["preload", "lazy"])
@pytest.mark.parametrize(
    ("framework", "options"),
    [("django", "--threads=2"), ("flask", ""), ("flask", "--threads=2 --skip-atexit-teardown")],
)
def test_uwsgi_replaces_and_reloads(site, framework, options, loading):
    with site.uwsgi(framework, f"--master --max-requests=12 --min-worker-lifetime=1 {options} {loading}"):
        processes = set()
        eventually(lambda: processes.update(site.check_orders()) or len(processes) > 2)
        site.replace_all()
        site.check_orders()
    assert not site.warnings()


@with_sqlalchemy_2
@pytest.mark.parametrize(
    "options",
    [
        "--master",
        "--master --threads=2",
        "--master --lazy-apps",
        "--master --skip-atexit-teardown",
        "--master --py-call-uwsgi-fork-hooks",
        "--master --mule",
    ],
)
def test_uwsgi_runs_a_worker_in_each_process_and_finishes_its_handlers(site, options):
    with site.uwsgi("django", options):
        site.check_orders()
        if "--py-call" not in options:
            assert len(os.listdir(f"/proc/{site.server.pid}/task")) == 1
        site.check_stop(2)
    assert not site.warnings()


@with_sqlalchemy_2
def test_uwsgi_without_a_master(site):
    with site.uwsgi("django", ""):
        site.check_orders()
        eventually(lambda: len(site.relays()) == 2)
        os.killpg(site.server.pid, signal.SIGINT)
        eventually(lambda: not site.relays())


@with_sqlalchemy_2
def test_uwsgis_harakiri_leaves_no_relay(site):
    with site.uwsgi("flask", "--master --harakiri=3"):
        site.check_orders()
        eventually(lambda: len(site.relays()) == 2)
        earlier = site.relays()
        assert post(site.port, f"/{HANGS}") == 502
        eventually(lambda: earlier - site.relays())
        site.check_orders()
        site.check_stop(2)


@with_sqlalchemy_2
def test_uwsgi_stops_while_a_forked_process_starts_its_worker(site):
    # Only the master gets an answer from this program.
    program = site.folder / "slow-sendoff"
    program.write_text(f"""#!/bin/sh
if [ "$1" = worker ] && ! mkdir first 2>/dev/null; then touch starting; grep -q stop; exit; fi
exec {os.environ["SENDOFF_BINARY"]} "$@"
""")
    program.chmod(0o755)

    with site.uwsgi("flask", "--master", SENDOFF_BINARY=str(program)):
        eventually((site.folder / "starting").exists)
        site.server.terminate()
        site.server.wait(STOP_SECONDS_MAX)


@with_sqlalchemy_2
def test_the_applications_own_uwsgi_hooks_run_beside_the_workers(site):
    with site.uwsgi("flask", "--master --skip-atexit-teardown", OWN_HOOKS="1"):
        site.check_orders()
        site.check_stop(2)
    assert {"forked", "exited"} <= set(os.listdir(site.folder))


@with_sqlalchemy_2
def test_only_uwsgis_first_process_runs_a_worker_that_listens(site):
    with site.uwsgi("flask", "--master", SENDOFF_RELAY_LISTEN=f"127.0.0.1:{free_port()}"):
        site.check_orders()
        site.check_stop(1)
    assert "the relay ended" not in site.log()


@with_sqlalchemy_2
def test_a_start_that_fails_in_uwsgis_master_fails_the_application(site):
    site.store.query("DROP SCHEMA sendoff CASCADE")
    with site.uwsgi("django", "--master"):
        assert site.server.wait(PATIENCE_SECONDS) != 0
    assert "manage.py migrate" in site.log()


@with_sqlalchemy_2
def test_uwsgis_skip_atexit_gets_a_warning_and_loses_nothing(site):
    with site.uwsgi("flask", "--master --skip-atexit"):
        site.check_orders()
        site.server.terminate()
        site.server.wait(STOP_SECONDS_MAX)
        eventually(lambda: not site.relays())
    [warning] = site.warnings()
    assert "skip-atexit-teardown" in warning


@with_sqlalchemy_2
def test_an_idle_uwsgi_gets_a_warning_and_handles_messages_after_a_request(site):
    with site.uwsgi("flask", "--master --cheap"):
        [warning] = eventually(site.warnings)
        assert "cheaper" in warning
        site.check_orders()


@with_sqlalchemy_2
def test_an_application_in_a_second_interpreter_of_uwsgi_gets_a_warning(site):
    (site.folder / "first.py").write_text("application = print")
    # The Flask application uses psycopg2, which does not load in a second interpreter.
    with site.uwsgi("django", "--master --module=first --mount=/second=web_app:application"):
        assert "lazy-apps" in eventually(site.warnings)[0]


@pytest.mark.parametrize("loading", ["", "--preload"], ids=["plain", "preload"])
@pytest.mark.parametrize("framework", ["django", "flask", "fastapi"])
def test_gunicorn_replaces_reloads_and_stops(site, framework, loading):
    with site.gunicorn(framework, f"--max-requests=12 {loading}"):
        processes = set()
        eventually(lambda: processes.update(site.check_orders()) or len(processes) > 2)
    assert not site.warnings()

    with site.gunicorn(framework, loading):
        processes = site.check_orders()
        site.server.send_signal(signal.SIGHUP)
        eventually(lambda: not any(map(command_line, processes)))
        site.check_orders()
        site.check_stop(2)


def test_one_of_gunicorns_preloaded_processes_runs_a_worker_that_listens(site, monkeypatch):
    monkeypatch.setenv("SENDOFF_RELAY_LISTEN", f"127.0.0.1:{free_port()}")
    with site.gunicorn("django", "--preload"):
        site.check_orders()
        site.replace_all()
        site.check_orders()
        site.check_stop(1)


@with_sqlalchemy_2
@pytest.mark.parametrize("framework", ["django", "fastapi"])
def test_uvicorn_replaces_reloads_and_stops(site, framework):
    with site.uvicorn(framework):
        process = site.check_orders().pop()
        [relay] = relays(process)
        os.kill(process, signal.SIGKILL)
        eventually(lambda: not command_line(relay))
        site.check_orders()

        eventually(lambda: len(site.relays()) == 2)
        site.replace_all()
        site.check_orders()
        site.check_stop(2)
    assert not site.warnings()
