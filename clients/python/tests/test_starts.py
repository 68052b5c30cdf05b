"""What the client decides before it starts its relay."""

import base64
import json
import os
import re
import sqlite3
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import psycopg
import pytest

import sendoff

CLIENTS = Path(__file__).parents[2]
VECTORS = json.loads((CLIENTS / "vectors.json").read_bytes())


@pytest.mark.parametrize("case", VECTORS["starts"], ids=lambda case: case["name"])
def test_the_start_line_is_that_of_every_client(case):
    url = os.environ["SENDOFF_TEST_POSTGRES_URL"]
    pool = SimpleNamespace(connection=partial(psycopg.connect, url), max_size=case["pool_size"])

    with pytest.raises(sendoff.SendoffError) as refusal:
        worker = sendoff.Worker(pool, store=url, binary=CLIENTS / "echo-start", concurrency=case.get("concurrency"))
        if case.get("around_transaction"):
            worker.around_transaction = nullcontext
        worker.subscribe("billing", "t", lambda *_: None, batch_max=10)
        worker.start()

    if "error" in case:
        assert refusal.value.code == case["error"]
        return
    line = json.loads(base64.b64decode(re.search("<(.+)>", str(refusal.value))[1]))
    batch_max = line["subscribers"][0].get("batch_max", 1)
    assert {"concurrency": line["concurrency"], "batch_max": batch_max} == case["start"]


def expand(text):
    return text.replace("HERE", os.getcwd().lstrip("/"))


def check_opens(url, name, others):
    """Only the file `name` has Sendoff's tables, so a worker can start on no other."""
    for file in (name, *others):
        path = Path(expand(file))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()

    connect = partial(sqlite3.connect, expand(name), check_same_thread=False)
    with connect() as db:
        sendoff.migrate(db)
    db.close()

    worker = sendoff.Worker(connect, store=expand(url))
    worker.subscribe("billing", "t", lambda *_: None)
    with worker:
        assert worker.is_ready


@pytest.mark.parametrize("case", VECTORS["sqlite_files"], ids=lambda case: case["url"])
def test_a_worker_opens_the_same_sqlite_file_as_the_commands(case, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    check_opens(case["url"], case["opens"], case["files"])


def test_a_url_that_can_name_two_sqlite_files_is_refused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(sendoff.SendoffError, match=expand("can mean .* or sqlite:/HERE/shop.db")):
        check_opens("sqlite:///HERE/shop.db", "HERE/shop.db", ["shop.db"])
