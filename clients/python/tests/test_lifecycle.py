"""The worker lives and dies with its application."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import drivers
import pytest
from drivers import PATIENCE_SECONDS
from processes import command_line, eventually, free_port, post, relays, running

import sendoff

PROGRAM = """
import asyncio, os, signal, sqlite3, sys, time, sendoff
path = os.environ["SENDOFF_STORE"].removeprefix("sqlite:")
worker = sendoff.Worker(lambda: sqlite3.connect(path, timeout=60, check_same_thread=False))
"""


@pytest.fixture
def store(new_store):
    store = new_store("sqlite").prepare()
    store.query("BEGIN")
    sendoff.send(store.connection, "t")
    store.query("COMMIT")
    return store


def program(store, text):
    command = [sys.executable, "-uc", PROGRAM + text]
    return running(command, {"SENDOFF_STORE": store.url}, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


@pytest.mark.parametrize("number", [signal.SIGTERM, *[signal.SIGINT] * drivers.FULL], ids=lambda number: number.name)
def test_run_finishes_its_handlers_at_a_signal(store, number):
    text = """
@worker.subscribe("s", "t")
def apply(db, message):
    print("entered")
    input()
    db.execute("INSERT INTO effects VALUES (1)")
worker.run()
"""
    with program(store, text) as app:
        assert app.stdout.readline() == "entered\n"
        os.killpg(app.pid, number)
        app.communicate("go\n", PATIENCE_SECONDS)
    assert (app.returncode, store.effects(), sendoff.testing.sent(store.connection)) == (0, [1], [])


def test_an_asynchronous_run_ends_at_a_signal(store):
    text = """
worker = sendoff.aio.Worker(lambda: sqlite3.connect(path, timeout=60))
worker.subscribe("s", "t", lambda *_: os.kill(os.getpid(), signal.SIGTERM))
asyncio.run(worker.run())
"""
    with program(store, text) as app:
        assert app.wait(PATIENCE_SECONDS) == 0
    assert sendoff.testing.sent(store.connection) == []


@pytest.mark.parametrize("ending", ["pass", "await worker.stop(timedelta(0))", "await cancel_stop()"])
def test_the_end_of_an_event_loop_is_neither_an_attempt_nor_a_crash(store, ending):
    text = f"""
from datetime import timedelta
worker, entered = sendoff.aio.Worker(lambda: sqlite3.connect(path, timeout=60)), asyncio.Event()
@worker.subscribe("s", "t", transaction=False, attempts_max=1)
async def apply(db, message):
    entered.set()
    await asyncio.sleep(1000)
async def cancel_stop():
    stop = asyncio.create_task(worker.stop())
    while not stop.done():
        await asyncio.sleep(0)
        stop.cancel()
async def main():
    await worker.start()
    await entered.wait()
    {ending}
asyncio.run(main())
"""
    with program(store, text) as app:
        assert app.wait(PATIENCE_SECONDS) == 0
    assert store.query("SELECT attempts, suspicion, quarantined_at FROM sendoff_outbox_delivery") == [(0, 0, None)]


@pytest.mark.parametrize("hangs", [False, *[True] * drivers.FULL])
def test_an_exit_without_stop_waits_for_a_handler_within_a_limit(store, hangs):
    text = f"""
from concurrent.futures import ThreadPoolExecutor
if {hangs}:
    sendoff._worker.blocking._EXIT_TIMEOUT /= 250
@worker.subscribe("s", "t")
def apply(db, message):
    print("entered")
    worker._relay._stopping.wait()
    time.sleep({1000 if hangs else 0.2})
    ThreadPoolExecutor().submit(int).result()
    db.execute("INSERT INTO effects VALUES (1)")
worker.start()
input()
"""
    with program(store, text) as app:
        assert app.stdout.readline() == "entered\n"
        [relay] = relays(app.pid)
        app.communicate("exit\n", PATIENCE_SECONDS)
    assert (app.returncode, command_line(relay), store.effects()) == (0, [], [] if hangs else [1])
    assert not store.query("SELECT 1 FROM sendoff_lane WHERE owner IS NOT NULL")


@drivers.slow
def test_the_worker_goes_on_with_a_thread_that_outlives_the_main_thread(store):
    text = """
import threading
worker.subscribe("s", "t", lambda *_: None)
worker.start()
threading.Thread(target=lambda: (threading.main_thread().join(), print(worker.running))).start()
"""
    with program(store, text) as app:
        assert app.communicate(timeout=PATIENCE_SECONDS)[0] == "True\n"


@drivers.slow
def test_uvicorn_waits_for_a_handler_and_still_ends_by_its_signal(store, tmp_path):
    text = """
@worker.subscribe("s", "t")
def apply(db, message):
    open("entered", "w").close()
    worker._relay._stopping.wait()
    db.execute("INSERT INTO effects VALUES (1)")
worker.start()
async def app(scope, receive, send):
    raise NotImplementedError
"""
    (tmp_path / "web.py").write_text(PROGRAM + text)
    port = free_port()
    command = [sys.executable, "-m", "uvicorn", "web:app", "--host=127.0.0.1", f"--port={port}"]
    with running(command, {"SENDOFF_STORE": store.url}, cwd=tmp_path) as server:
        eventually(lambda: (tmp_path / "entered").exists() and post(port, "/") == 500)
        server.terminate()
        assert (server.wait(PATIENCE_SECONDS), store.effects()) == (-signal.SIGTERM, [1])


RELOADERS = {
    "werkzeug": "werkzeug.run_simple('127.0.0.1', 0, print, use_reloader=True)",
    "django.utils.autoreload": "django.conf.settings.configure(); django.utils.autoreload.run_with_reloader(int)",
    "uvicorn": "uvicorn.run('builtins:print', host='127.0.0.1', port=0, reload=True, lifespan='off')",
}


@drivers.slow
@pytest.mark.parametrize("module", RELOADERS)
def test_only_a_reloaders_child_keeps_its_worker(store, tmp_path, module):
    text = f"""
import django.conf, {module}
worker.subscribe("s", "t", lambda *_: None)
worker.start()
print(os.getpid(), flush=True)
if __name__ == "__main__":
    {RELOADERS[module]}
"""
    (tmp_path / "web.py").write_text(PROGRAM + text)
    with running([sys.executable, "web.py"], {"SENDOFF_STORE": store.url}, cwd=tmp_path, stdout=subprocess.PIPE) as app:
        parent, child = (int(app.stdout.readline()) for _ in range(2))
        assert relays(parent) == relays(child) != []


@drivers.slow
def test_a_fork_does_not_run_the_worker_or_keep_its_relay_and_can_start_its_own(new_store):
    store = new_store("postgres").prepare()
    text = """
import psycopg
worker = sendoff.Worker(lambda: psycopg.connect(path))
worker.subscribe("s", "t", lambda db, _: db.execute(f"INSERT INTO effects VALUES ({os.getpid()})"))
worker.start()
if not os.fork():
    worker.stop()
    sys.exit()
os.wait()
if os.fork():
    time.sleep(1000)
pipes = [fd for fd in range(3, 100) if os.path.exists(f"/proc/self/fd/{fd}")]
print(os.getpid(), worker.running, pipes)
input()
worker.run()
"""
    with program(store, text) as app:
        fork, *state = app.stdout.readline().split()
        assert state == ["False", "[]"]
        [relay] = relays(app.pid)
        app.kill()
        eventually(lambda: not command_line(relay))
        print("start", file=app.stdin, flush=True)
        store.query("SELECT sendoff.send_json('t', '1')")
        assert eventually(store.effects) == [int(fork)]


@drivers.slow
@pytest.mark.parametrize("victims", ["application", "both"])
def test_a_message_that_kills_the_process_is_quarantined_alone(new_store, victims):
    store = new_store("postgres").prepare()
    store.query("SELECT sendoff.send_json('t', body => to_jsonb(n)) FROM generate_series(0, 3) n")
    text = f"""
import psycopg
worker = sendoff.Worker(lambda: psycopg.connect(path))
@worker.subscribe("s", "t")
def apply(db, message):
    db.execute("INSERT INTO effects VALUES (%s)", [message.json()])
    if message.json() == 1:
        if {victims == "both"}:
            worker._relay._child.process.kill()
        os.kill(os.getpid(), signal.SIGKILL)
    time.sleep(0.1)
worker.run()
"""

    def is_settled():
        return store.query(f"SELECT body, quarantined_at IS NOT NULL FROM {store.unfinished}") == [(b"1", True)]

    for _ in range(10):
        with program(store, text) as app:
            eventually(lambda: app.poll() is not None or is_settled())
            if is_settled():
                break
    assert (is_settled(), store.effects()) == (True, [0, 2, 3])


if drivers.FULL:

    @drivers.with_sqlalchemy_2
    @pytest.mark.parametrize("scheme", ["postgresql+asyncpg", "mysql+aiomysql", "sqlite+aiosqlite"])
    def test_fastapi_under_uvicorn(new_store, scheme):
        store, port = new_store(scheme.partition("+")[0].replace("postgresql", "postgres")).prepare(), free_port()
        store.query("CREATE TABLE invoices (item varchar(10))")
        url = scheme + (":///" if store.dialect == "sqlite" else ":") + store.url.partition(":")[2]
        command = [sys.executable, "-m", "uvicorn", "fastapi_app:app", "--port", str(port), "--workers", "2"]
        with running(command, {"DATABASE_URL": url}, cwd=Path(__file__).parents[1] / "example") as server:
            eventually(lambda: len(relays(server.pid)) == 2 and post(port, "/orders/tent") == 201)
            assert eventually(lambda: store.query("SELECT item FROM invoices")) == [("tent",)]
            started = relays(server.pid)
            server.terminate()
            server.wait(PATIENCE_SECONDS)
            assert not any(map(command_line, started))
