"""A worker replaces a relay that has stopped responding, and no other."""

import signal
import threading
import time
from datetime import timedelta

import drivers
import pytest
from processes import QUICK, eventually

from sendoff._worker.watchdog import Watchdog

on_postgres = pytest.mark.parametrize("driver", drivers.PLAIN[:1], ids=["psycopg"])


def test_slow_work_on_a_line_is_not_silence(monkeypatch):
    monkeypatch.setattr("sendoff._worker.watchdog._CHECK_SECONDS", 0.001)
    killed = threading.Event()
    watchdog = Watchdog(killed.set)

    with watchdog.receiving():
        watchdog.expect(2000)
        assert not killed.wait(0.05)
    assert killed.wait(drivers.PATIENCE_SECONDS)


@pytest.fixture
def child(shop, monkeypatch):
    for name, value in QUICK.items():
        monkeypatch.setenv(name, value)
    shop.subscribe("billing", "t", lambda db, *_: shop.write(db, 1))
    shop.own.start()
    return shop.own._relay._child


def freeze_with_full_pipe(child):
    child.process.send_signal(signal.SIGSTOP)
    while child.process.stdin.write(b"\n"):
        pass


@drivers.slow
@on_postgres
def test_an_idle_relay_stays_and_a_frozen_one_is_replaced(shop, child, caplog):
    # With this lease, the limit is 10 s.
    time.sleep(13)
    assert child.process.poll() is None

    freeze_with_full_pipe(child)
    shop.send("t", 1)
    assert child.process.poll() is None

    assert eventually(shop.store.effects) == [1]
    assert child.process.poll() == -signal.SIGKILL
    eventually(lambda: shop.own.is_ready)
    assert {"event": "relay_frozen"} in [getattr(record, "sendoff", None) for record in caplog.records]


@drivers.slow
@on_postgres
def test_a_full_pipe_loses_no_line_and_blocks_neither_an_answer_nor_the_stop(shop, child):
    freeze_with_full_pipe(child)
    child.send({"type": "unknown", "text": "x" * 200_000})
    child.process.send_signal(signal.SIGCONT)
    shop.send("t", 1)
    assert shop.own.drain(shop.store.connection) == 1
    assert child.process.poll() is None

    freeze_with_full_pipe(child)
    shop.own.stop(timedelta(0))
    assert child.process.poll() == -signal.SIGKILL
