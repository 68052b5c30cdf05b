"""A signal reaches its handler, however busy the worker is and whichever thread takes it."""

import signal
import subprocess
import sys

import drivers
import pytest
from drivers import PATIENCE_SECONDS
from processes import running

pytestmark = pytest.mark.parametrize("driver", [drivers.PLAIN[2]], ids=["sqlite3"])

PROGRAM = """
import asyncio, os, signal, sqlite3, sys, threading, time, sendoff
path = os.environ["SENDOFF_STORE"].removeprefix("sqlite:")
connect = lambda: sqlite3.connect(path, timeout=60, check_same_thread=False)

def subscribed(worker):
    worker.subscribe("s", "t", handle, transaction=False)
    return worker

def run():
    subscribed(sendoff.Worker(connect)).run()

def run_async():
    asyncio.run(subscribed(sendoff.aio.Worker(connect)).run())

def django_command():
    import django.conf, django.core.management
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": path}
    django.conf.settings.configure(INSTALLED_APPS=["sendoff.django"], DATABASES={"default": database})
    django.setup()
    subscribed(sendoff.django.worker)
    django.core.management.call_command("sendoff_worker")

def own_handler():
    stopped = threading.Lock()
    stopped.acquire()
    signal.signal(signal.SIGTERM, lambda *_: stopped.release())
    with subscribed(sendoff.Worker(connect)):
        stopped.acquire()

def own_handler_in_a_loop():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with subscribed(sendoff.Worker(connect)):
        asyncio.new_event_loop().run_forever()

def handler_of_a_loop():
    loop = asyncio.new_event_loop()
    loop.add_signal_handler(signal.SIGTERM, loop.stop)
    with subscribed(sendoff.Worker(connect)):
        loop.run_forever()
    loop.close()

def run_beside_an_idle_loop():
    loop = asyncio.new_event_loop()
    loop.add_signal_handler(signal.SIGHUP, print)
    run()
    loop.close()
"""
MAINS = ["own_handler", "run_beside_an_idle_loop"]
if drivers.FULL:
    MAINS += ["run", "run_async", "django_command", "own_handler_in_a_loop", "handler_of_a_loop"]


def program(shop, text):
    command = [sys.executable, "-c", PROGRAM + text]
    return running(command, {"SENDOFF_STORE": shop.url}, stdout=subprocess.PIPE, bufsize=0)


@pytest.mark.parametrize("main", MAINS)
def test_a_signal_that_another_thread_takes_is_handled(shop, main):
    text = f"""
def handle(pool, message):
    # By then the main thread is asleep.
    threading.Timer(0.2, signal.raise_signal, [signal.SIGTERM]).start()
{main}()
"""
    shop.send("t", 1)
    with program(shop, text) as app:
        assert app.wait(PATIENCE_SECONDS) == 0


@pytest.mark.parametrize("main", MAINS if drivers.FULL else ["run"])
def test_a_busy_worker_stops_at_every_signal(shop, main):
    text = f"""
def handle(pool, message):
    os.write(1, message.id.encode() + b"\\n")
{main}()
"""
    handled = []
    sent = 0
    for _ in range(20 if drivers.FULL else 1):
        backlog = range(sent, len(handled) + 300)
        shop.send("t", *backlog)
        sent = backlog.stop

        with program(shop, text) as app:
            handled += [int(app.stdout.readline()) for _ in range(30)]
            app.terminate()
            handled += map(int, app.communicate(timeout=PATIENCE_SECONDS)[0].split())
        assert app.returncode == 0

    assert len(set(handled)) == len(handled)
    shop.left(sent - len(handled))


def test_a_handler_blocks_no_signal_and_a_stop_restores_the_settings(shop):
    masks = []
    # A program that the handler starts would inherit its mask.
    shop.own.subscribe("s", "t", lambda *_: masks.append(signal.pthread_sigmask(signal.SIG_BLOCK, [])))
    shop.send("t", 1)
    with shop.own:
        shop.left(0)

    assert masks == [set()]
    assert (signal.getsignal(signal.SIGURG), signal.set_wakeup_fd(-1)) == (signal.SIG_DFL, -1)
