"""Whichever package installed it, `sendoff` behaves like the binary."""

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
from support import TIMEOUT_S, run, wait_until


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 0), (signal.SIGTERM, 0), (signal.SIGKILL, -9)])
def test_the_demo_stops_on_a_signal_and_verifies(sendoff: Path, number: int, code: int) -> None:
    delivered = Path("sendoff-data/delivered.jsonl")
    demo = subprocess.Popen([sendoff, "up", "--port", "0"], stdout=subprocess.DEVNULL, process_group=0)
    try:
        wait_until(lambda: demo.poll() is not None or (delivered.exists() and delivered.stat().st_size))
        demo.send_signal(number)
        assert demo.wait(TIMEOUT_S) == code
        # A launcher must leave no process behind.
        with pytest.raises(ProcessLookupError):
            os.killpg(demo.pid, 0)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(demo.pid, signal.SIGKILL)
    assert "OK: every committed order" in run(sendoff, "verify")


def test_arguments_input_and_exit_codes_pass_through(sendoff: Path) -> None:
    store = ("--store", "sqlite:a shop.db")
    run(sendoff, "--eval", code=2)
    run(sendoff, "status", *store, code=5)
    run(sendoff, "migrate", *store)
    run(sendoff, "show", "missing", *store, code=6)
    run(sendoff, "send", *store, "--topic", "orders", "--key", "$a *", "--lines", stdin="a tent\n")
    relayed = run(sendoff, "relay", *store, "--to", "stdout:", "--once")
    assert '"key":"$a *"' in relayed
    assert '"body":"a tent"' in relayed
