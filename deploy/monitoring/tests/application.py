"""A worker with the subscribers that its arguments name.

`report` is a schedule, and `audit` accepts everything. The others obey each body until `fixed` exists.
`remote` reads from the URL in the file `broker`. The file `rate` limits `mail` to that many starts a minute.
"""

import sqlite3
import sys
import time
from datetime import timedelta
from pathlib import Path

import sendoff


def report(_pool: object, _tick: sendoff.Tick) -> None:
    if Path("report-fails").exists():
        raise sendoff.Reject("the token has expired")


def obey(_pool: object, message: sendoff.Message) -> None:
    fixed = Path("fixed").exists
    match b"" if fixed() else message.body:
        case b"fail":
            raise RuntimeError("the mailer is down")
        case b"hang":
            time.sleep(10)
            raise TimeoutError("the mailer does not answer")
        case b"reject":
            raise sendoff.Reject("no such address")
        case b"snooze":
            raise sendoff.RetryAfter(timedelta(seconds=3))
        case b"sleep":
            raise sendoff.RetryAfter(timedelta(hours=1))
        case b"throttle":
            raise sendoff.RetryAfter(timedelta(seconds=20), pause=True)
        case b"slow":
            time.sleep(5)
        case b"long":
            while not fixed():
                time.sleep(1)


if __name__ == "__main__":
    concurrency, *names = sys.argv[1:]
    worker = sendoff.Worker(lambda: sqlite3.connect("shop.db", timeout=60, check_same_thread=False))
    for name in names:
        if name == "report":
            worker.schedule(name, report, every=timedelta(days=1), transaction=False)
            continue
        handler = obey if name != "audit" else lambda _pool, _message: None
        broker = Path("broker").read_text() if name == "remote" else None
        hour = timedelta(hours=1)
        limit = None
        if name == "mail" and Path("rate").exists():
            limit = sendoff.Limit("mailer", rate=int(Path("rate").read_text()), per=timedelta(minutes=1))
        worker.subscribe(
            name,
            "orders",
            handler,
            transaction=False,
            concurrency=int(concurrency),
            timeout=hour,
            broker=broker,
            limit=limit,
        )
    worker.run()
